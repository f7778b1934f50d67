#!/usr/bin/env python3
"""Registers that are stored in the lin-kv service.

Seeded bug: a node serves reads from its local cache.
"""

from node import Node

node = Node()
cache = {}


def forward(body):
    response = node.rpc("lin-kv", {k: v for k, v in body.items() if k != "msg_id"})
    if response["type"] == "read_ok":
        cache[body["key"]] = response["value"]
    return {k: v for k, v in response.items() if k != "in_reply_to"}


@node.on("read")
def read(body):
    if node.buggy and body["key"] in cache:
        return {"value": cache[body["key"]]}
    return forward(body)


node.on("write")(forward)
node.on("cas")(forward)
node.run()
