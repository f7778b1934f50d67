import json
import os
from urllib.request import urlopen

BASE_URL = os.environ.get("BASE_URL", "http://localhost:8000")


def test_checkout():
    with urlopen(f"{BASE_URL}/orders", b'{"item": "book"}') as response:
        order = json.load(response)
    with urlopen(f"{BASE_URL}/orders/{order['id']}") as response:
        assert json.load(response)["item"] == "book"
