"""A wallet service that pays merchants from the accounts of customers."""

from contextlib import nullcontext

from common import FIXED, lifespan, serve
from fastapi import FastAPI
from pydantic import BaseModel

app = FastAPI(lifespan=lifespan)


class Payment(BaseModel):
    customer: int
    merchant: int
    amount: int


@app.post("/payments", status_code=201)
async def pay(payment: Payment):
    async with app.state.pool.acquire() as db, db.transaction() if FIXED else nullcontext():
        await db.execute(
            "update accounts set balance = balance - $1 where id = $2",
            payment.amount,
            payment.customer,
        )
        await db.execute(
            "update accounts set balance = balance + $1 where id = $2",
            payment.amount,
            payment.merchant,
        )
    return payment


if __name__ == "__main__":
    serve(app)
