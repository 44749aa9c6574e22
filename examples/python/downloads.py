from typing import Annotated

import leasehold
from fastapi import Depends
from fastapi.responses import StreamingResponse

from api import app
from statements import read_lines  # yours


async def lock_for_download(account: int):
    async with app.state.locks.lock(f"accounts/{account}", progress_within="30s") as guard:
        yield guard


@app.get("/accounts/{account}/statement")
async def statement(account: int, guard: Annotated[leasehold.Guard, Depends(lock_for_download)]):
    def lines():
        for line in read_lines(account):
            guard.progress()  # raises Lost, as check() does
            yield line
        yield "end of statement\n"

    return StreamingResponse(lines())
