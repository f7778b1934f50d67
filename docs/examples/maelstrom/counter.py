#!/usr/bin/env python3
"""A state-based CRDT counter for the g-counter and pn-counter workloads.

Each node tracks the additions of every node. A merge keeps the more recent entry.

Seeded bug: a merge also accepts older entries.
"""

from node import Node

node = Node()
added = {}  # For each node, the number of additions at that node and their sum.


@node.on("add")
def add(body):
    count, total = added.get(node.id, (0, 0))
    added[node.id] = (count + 1, total + body["delta"])
    return {}


@node.on("read")
def read(body):
    return {"value": sum(total for _, total in added.values())}


@node.on("merge")
def merge(body):
    for name, (count, total) in body["added"].items():
        if node.buggy or count > added.get(name, (0, 0))[0]:
            added[name] = (count, total)


@node.every(0.1)
def send_state():
    for peer in node.peers:
        node.send(peer, {"type": "merge", "added": added})


node.run()
