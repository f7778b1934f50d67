"""Registration for an event with few seats. Later registrations join a waiting list."""

from common import FIXED, lifespan, serve
from fastapi import Body, FastAPI

app = FastAPI(lifespan=lifespan)

REGISTER = """
    with seat as (update events set free_seats = free_seats - 1 where free_seats > 0 returning id)
    insert into registrations values ($1, exists (select from seat)) returning has_seat
"""


@app.post("/registrations", status_code=201)
async def register(id: int = Body(embed=True)):
    async with app.state.pool.acquire() as db:
        if FIXED:
            has_seat = await db.fetchval(REGISTER, id)
        else:
            async with db.transaction():
                has_seat = await db.fetchval("select free_seats > 0 from events")
                await db.execute("insert into registrations values ($1, $2)", id, has_seat)
                if has_seat:
                    await db.execute("update events set free_seats = free_seats - 1")
    return {"has_seat": has_seat}


if __name__ == "__main__":
    serve(app)
