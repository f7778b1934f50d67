"""Node identifiers, and the final node state that is recorded with a history."""

from __future__ import annotations

from typing import Any

from msgspec import Struct

NodeId = str


class NodeState(Struct, frozen=True):
    """What a node holds at the end of a run: its committed log (JSON-able entries, oldest first),
    its state (JSON-able), and `digest`, equal on two nodes exactly if their states are. Nodes hold
    replicas of one thing where their `group` is the same; others are not compared."""

    log: list[Any]
    state: Any
    digest: str
    group: str = ""
