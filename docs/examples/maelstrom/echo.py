#!/usr/bin/env python3
"""An echo server. Seeded bug: it converts the text to uppercase."""

from node import Node

node = Node()


@node.on("echo")
def echo(body):
    return {"echo": body["echo"].upper() if node.buggy else body["echo"]}


node.run()
