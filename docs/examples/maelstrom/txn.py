#!/usr/bin/env python3
"""Transactions for the txn-list-append and txn-rw-register workloads.

The database is one value in the lin-kv service. A transaction replaces it with compare-and-set.

Seeded bug: a transaction overwrites the value unconditionally.
"""

from node import Node

node = Node()


def apply_txn(txn, data):
    """Return the completed micro-operations of a transaction, and the updated data."""
    data = dict(data)
    results = []
    for f, key, value in txn:
        name = str(key)
        if f == "append":
            data[name] = [*data.get(name, []), value]
        elif f == "w":
            data[name] = value
        results.append([f, key, data.get(name) if f == "r" else value])
    return results, data


@node.on("txn")
def txn(body):
    while True:
        read = node.rpc("lin-kv", {"type": "read", "key": "data"})
        before = read.get("value", {})
        results, after = apply_txn(body["txn"], before)
        if after == before:
            return {"txn": results}
        if node.buggy:
            node.rpc("lin-kv", {"type": "write", "key": "data", "value": after})
            return {"txn": results}
        change = {"key": "data", "from": before, "to": after, "create_if_not_exists": True}
        if node.rpc("lin-kv", {"type": "cas", **change})["type"] == "cas_ok":
            return {"txn": results}


node.run()
