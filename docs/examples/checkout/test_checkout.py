import os

import httpx

BASE_URL = os.environ.get("BASE_URL", "http://localhost:8000")


def test_checkout():
    order = httpx.post(f"{BASE_URL}/orders", json={"item": "book"}).json()
    assert httpx.get(f"{BASE_URL}/orders/{order['id']}").json()["item"] == "book"
