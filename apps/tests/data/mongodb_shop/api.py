"""An API that stores an order and its invoice. With BUG set, it uses no transaction."""

import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from pymongo import MongoClient


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        with client.start_session() as session:
            if os.environ["BUG"]:
                self.store(session)
            else:
                session.with_transaction(self.store)
        self.send_response(204)
        self.end_headers()

    def store(self, session: Any) -> None:
        db.orders.insert_one({"ref": int(self.path[1:])}, session=session)
        db.invoices.insert_one({"ref": int(self.path[1:])}, session=session)


if __name__ == "__main__":
    client = MongoClient[Any](sys.argv[2], serverSelectionTimeoutMS=2000)
    db = client.get_default_database()
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
