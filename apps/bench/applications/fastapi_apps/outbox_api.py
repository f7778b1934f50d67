"""A shop that writes each order and its outbox row in one transaction."""

from common import lifespan, serve
from fastapi import Body, FastAPI

app = FastAPI(lifespan=lifespan)


@app.post("/orders", status_code=201)
async def create_order(id: int = Body(embed=True)):
    async with app.state.pool.acquire() as db, db.transaction():
        await db.execute("insert into orders (id) values ($1)", id)
        await db.execute("insert into outbox (order_id) values ($1)", id)
    return {"id": id}


if __name__ == "__main__":
    serve(app)
