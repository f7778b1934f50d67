"""A minimal Maelstrom client library, shared by the Python examples in this directory.

from node import Node

node = Node()

@node.on("echo")
def echo(body):
    return {"echo": body["echo"]}

node.run()
"""

import json
import os
import select
import sys
import time


class Node:
    """A Maelstrom node. The `init` message sets `id`, and `peers` (the other nodes)."""

    def __init__(self):
        self.id = ""
        self.peers = []
        self.buggy = "wrong" in sys.argv  # The argument `wrong` enables the seeded bug.
        self._handlers = {"init": self._init}
        self._ticks = []
        self._last_id = 0
        self._buffer = b""
        self._waiting = []

    def on(self, kind):
        """Return a decorator that registers the handler for a message type.

        The handler returns the fields of the response, or None to send no response.
        """
        return lambda function: self._handlers.setdefault(kind, function)

    def every(self, seconds):
        """Return a decorator that registers a function to be called periodically."""
        return lambda function: self._ticks.append({"last": 0, "period": seconds, "call": function})

    def send(self, dest, body):
        """Send a message without waiting for a response."""
        print(json.dumps({"src": self.id, "dest": dest, "body": body}), flush=True)

    def rpc(self, dest, body):
        """Send a request and return its response. Other messages are queued in the meantime."""
        self._last_id += 1
        self.send(dest, {**body, "msg_id": self._last_id})
        response = None
        while response is None:
            for message in self._read(None):  # One read can return several messages.
                if message["body"].get("in_reply_to") == self._last_id:
                    response = message["body"]
                else:
                    self._waiting.append(message)
        return response

    def run(self):
        """Handle messages until stdin is closed."""
        while True:
            waiting = self._waiting
            self._waiting = []
            for message in waiting or self._read(0.02):
                self._handle(message["src"], message["body"])
            if self.id:
                self._run_due_ticks()

    def _run_due_ticks(self):
        for tick in self._ticks:
            if time.monotonic() > tick["last"] + tick["period"]:
                tick["last"] = time.monotonic()
                tick["call"]()

    def _init(self, body):
        self.id = body["node_id"]
        self.peers = [node for node in body["node_ids"] if node != self.id]
        return {}

    def _handle(self, source, body):
        handler = self._handlers.get(body["type"])
        if handler is None:
            response = {"type": "error", "code": 10, "text": f"unsupported type: {body['type']}"}
        else:
            response = handler(body)
        if response is not None and "msg_id" in body:
            response = {"type": f"{body['type']}_ok", **response, "in_reply_to": body["msg_id"]}
            self.send(source, response)

    def _read(self, timeout):
        if not select.select([0], [], [], timeout)[0]:
            return []
        data = os.read(0, 1 << 16)
        if not data:
            sys.exit()
        *lines, self._buffer = (self._buffer + data).split(b"\n")
        return [json.loads(line) for line in lines]
