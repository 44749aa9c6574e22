import os
from typing import Annotated

from fastapi import Depends, HTTPException
from leasehold.fence import claim_async
from sqlalchemy import make_url
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from api import app  # await engine.dispose() at the end of its lifespan
from auth import authenticated_id  # yours
from models import Account, User

engine = create_async_engine(make_url(os.environ["DATABASE_URL"]).set(drivername="postgresql+asyncpg"))


async def open_session():
    async with AsyncSession(engine, expire_on_commit=False) as session:
        yield session


Session = Annotated[AsyncSession, Depends(open_session)]


async def current_user(session: Session, user_id: Annotated[int, Depends(authenticated_id)]):
    return await session.get_one(User, user_id)


@app.post("/orm/accounts/{pk}/deposit")
async def deposit(pk: int, session: Session, user: Annotated[User, Depends(current_user)]):
    async with app.state.locks.lock(f"accounts/{pk}") as guard:
        await claim_async(session, guard)  # joins the transaction that current_user began
        if (account := await session.get(Account, pk)) is None:
            raise HTTPException(404)
        account.balance += 1
        await session.commit()
    return {"balance": account.balance, "by": user.name}
