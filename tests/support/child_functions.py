"""Functions that a child process can import without importing pytest."""

from __future__ import annotations

import os
import sys

from weaklink.harness.base.child_process import Channel


def echo(parent: Channel) -> None:
    while True:
        parent.send(parent.receive())


def print_and_read(parent: Channel) -> None:
    sys.stdout.write("printed\n")
    os.write(1, b"written\n")
    parent.send((sys.stdin.read(), parent.receive()))
