"""A sign-up service on SQLite, with a thread that sends welcome emails through an HTTP API."""

import json
import logging
import os
import sqlite3
import threading
import time
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from urllib.parse import urlsplit

from common import DATA, FIXED, Handler, serve

db = sqlite3.connect(DATA / "users.db", isolation_level=None, check_same_thread=False)
db_lock = threading.Lock()


def execute(statement, *parameters):
    with db_lock:
        return db.execute(statement, parameters).fetchall()


def send_welcome_email(user_id):
    headers = {"Content-Type": "application/json", "Idempotency-Key": f"welcome-{user_id}"}
    with closing(HTTPConnection(urlsplit(os.environ["MAIL_URL"]).netloc, timeout=5)) as mail:
        mail.request("POST", "/emails", json.dumps({"user": user_id}), headers)
        response = mail.getresponse()
        response.read()
        if FIXED and response.status >= 300:
            raise HTTPException(f"status {response.status}")


def send_emails():
    while True:
        try:
            for (user_id,) in execute("select id from users where not welcomed"):
                send_welcome_email(user_id)
                execute("update users set welcomed = true where id = ?", user_id)
        except (OSError, HTTPException, sqlite3.Error) as error:
            logging.warning("retrying: %r", error)
        time.sleep(1)


class Users(Handler):
    def do_POST(self):
        execute("insert into users values (?, false)", json.loads(self.read_body())["id"])
        self.respond(201)


if __name__ == "__main__":
    execute("pragma synchronous = extra")
    execute("create table if not exists users (id integer primary key, welcomed boolean)")
    threading.Thread(target=send_emails, daemon=True).start()
    serve(Users)
