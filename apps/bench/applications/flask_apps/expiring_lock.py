"""A shared shopping cart, whose updates are serialized by a Redis lock."""

from common import FIXED, cache, connect, main
from flask import Flask, request

app = Flask(__name__)


@app.post("/cart/items")
def add_item():
    with connect() as db, cache.lock("cart:1", timeout=2, blocking_timeout=0.5):
        items, version = db.execute("select items, version from carts where id = 1").fetchone()
        items.append(request.json["id"])
        if FIXED:
            update = db.execute(
                "update carts set items = %s, version = version + 1 where id = 1 and version = %s",
                [items, version],
            )
            if update.rowcount == 0:
                return {"error": "the cart has changed"}, 409
        else:
            db.execute("update carts set items = %s where id = 1", [items])
    return {"items": items}, 201


if __name__ == "__main__":
    main(app)
