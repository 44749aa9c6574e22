import os
from contextlib import asynccontextmanager
from typing import Annotated

import asyncpg
import leasehold
from fastapi import Depends, FastAPI, HTTPException
from fastapi.responses import JSONResponse
from leasehold.fence import claim_async


@asynccontextmanager
async def lifespan(app):
    app.state.locks = leasehold.connect(wait=5)  # reads LEASEHOLD_URL
    async with asyncpg.create_pool(os.environ["DATABASE_URL"]) as app.state.pool:
        yield  # resumes after the last request
        await app.state.locks.drain_async(8)  # waits for background work, and closes


app = FastAPI(lifespan=lifespan)


async def lock_account(account: int):  # the annotation makes FastAPI parse the id
    async with app.state.locks.lock(f"accounts/{account}") as guard:
        yield guard


# With this scope the lock is released, and a loss reported, before the response is sent.
AccountLock = Annotated[leasehold.Guard, Depends(lock_account, scope="function")]


@app.post("/accounts/{account}/deposit")
async def deposit(account: int, guard: AccountLock):
    async with app.state.pool.acquire() as db, db.transaction():
        await claim_async(db, guard)
        balance = await db.fetchval("SELECT balance FROM accounts WHERE id = $1", account)
        if balance is None:
            raise HTTPException(404)
        await db.execute("UPDATE accounts SET balance = $1 WHERE id = $2", balance + 1, account)
    return {"balance": balance + 1}


@app.exception_handler(leasehold.Busy)
async def busy(request, error):
    return JSONResponse({"error": "busy"}, 409)
