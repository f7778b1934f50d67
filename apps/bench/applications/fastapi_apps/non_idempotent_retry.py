"""A checkout that retries its call to the payment provider."""

import asyncio
import os

import httpx
from common import FIXED, serve
from fastapi import Body, FastAPI, HTTPException

app = FastAPI()
payments = httpx.AsyncClient(base_url=os.environ["PAYMENTS_URL"], timeout=5)


@app.post("/orders", status_code=201)
async def create_order(id: int = Body(embed=True)):
    headers = {"Idempotency-Key": f"order-{id}"} if FIXED else {}
    for attempt in range(3):
        try:
            response = await payments.post("/charges", json={"order": id}, headers=headers)
            return {"charge": response.raise_for_status().json()["id"]}
        except httpx.HTTPError:
            await asyncio.sleep(0.2 * 2**attempt)
    raise HTTPException(502, "the payment provider is unavailable")


if __name__ == "__main__":
    serve(app)
