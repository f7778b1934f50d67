#!/usr/bin/env python3
"""Generate unique IDs from the node's name and a counter.

Seeded bug: an ID omits the node's name.
"""

from itertools import count

from node import Node

node = Node()
numbers = count()


@node.on("generate")
def generate(body):
    number = next(numbers)
    return {"id": number if node.buggy else f"{node.id}-{number}"}


node.run()
