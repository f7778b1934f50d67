#!/usr/bin/env python3
"""Kafka-style logs, saved in the lin-kv service. A message's offset is its index in a list.

Seeded bug: a node overwrites a log without compare-and-set, which loses concurrent appends.
"""

from node import Node

node = Node()


def read_value(name, default):
    return node.rpc("lin-kv", {"type": "read", "key": name}).get("value", default)


def update_value(name, default, change):
    """Atomically apply `change` to the value of a key, and return the new value."""
    while True:
        before = read_value(name, default)
        after = change(before)
        if node.buggy:
            node.rpc("lin-kv", {"type": "write", "key": name, "value": after})
            return after
        cas = {"type": "cas", "key": name, "from": before, "to": after}
        if node.rpc("lin-kv", {**cas, "create_if_not_exists": True})["type"] == "cas_ok":
            return after


@node.on("send")
def send(body):
    log = update_value(f"log {body['key']}", [], lambda log: [*log, body["msg"]])
    return {"offset": len(log) - 1}


@node.on("poll")
def poll(body):
    logs = {}
    for key, first in body["offsets"].items():
        log = read_value(f"log {key}", [])
        logs[key] = [[offset, log[offset]] for offset in range(first, len(log))]
    return {"msgs": logs}


@node.on("commit_offsets")
def commit_offsets(body):
    for key, offset in body["offsets"].items():
        update_value(f"committed {key}", 0, lambda before, offset=offset: max(before, offset))
    return {}


@node.on("list_committed_offsets")
def list_committed_offsets(body):
    return {"offsets": {key: read_value(f"committed {key}", 0) for key in body["keys"]}}


node.run()
