"""One request at a time per invoice, with a fenced write: `uvicorn fastapi_app:app`."""

import os
import sqlite3
from collections.abc import AsyncIterator
from contextlib import closing
from typing import Annotated

from fastapi import Depends, FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse

import leasehold

app = FastAPI()
locks = leasehold.connect(os.environ["LEASEHOLD_URL"], wait=1)


async def lock_invoice(invoice: int) -> AsyncIterator[leasehold.Guard]:
    async with locks.lock(f"invoices/{invoice}") as guard:
        yield guard


# With this scope the lock is released, and a loss reported, before the response is sent.
InvoiceLock = Annotated[leasehold.Guard, Depends(lock_invoice, scope="function")]


@app.post("/invoices/{invoice}/charge")
def charge(invoice: int, guard: InvoiceLock) -> None:
    with closing(sqlite3.connect(os.environ["DATABASE"])) as db, db:
        update = db.execute(
            "UPDATE invoices SET state = 'charged', fence = :token"
            " WHERE id = :id AND coalesce(fence, 0) <= :token",
            {"id": invoice, "token": guard.fencing_token},
        )
    if update.rowcount == 0:
        raise HTTPException(412, "no such invoice, or a later holder has written it")


@app.exception_handler(leasehold.Error)
def lock_failed(_: Request, error: leasehold.Error) -> JSONResponse:
    return JSONResponse({"detail": error.code}, 409 if isinstance(error, leasehold.Busy) else 503)
