#!/usr/bin/env python3
"""A grow-only set: each node periodically sends all its elements to its peers.

Seeded bug: nodes never send their elements.
"""

from node import Node

node = Node()
elements = set()


@node.on("add")
def add(body):
    elements.add(body["element"])
    return {}


@node.on("read")
def read(body):
    return {"value": sorted(elements)}


@node.on("merge")
def merge(body):
    elements.update(body["elements"])


@node.every(0.2)
def send_state():
    if node.buggy:
        return
    for peer in node.peers:
        node.send(peer, {"type": "merge", "elements": sorted(elements)})


node.run()
