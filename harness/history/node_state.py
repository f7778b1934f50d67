"""Node identifiers, and the final node state that is recorded with a history."""

from __future__ import annotations

from typing import Any

from msgspec import Struct

NodeId = str


class NodeState(Struct, frozen=True):
    """The state of a node at the end of a run.

    Attributes:
        log: The committed log entries, JSON-compatible and oldest first.
        state: The replicated state, JSON-compatible.
        digest: A hash that is equal on two nodes exactly if their states are.
        group: The replica group. Only nodes in the same group are compared.
        is_missing: Whether the node is outside its group, although it is not an unused spare.
        is_changing: Whether the state was still changing when the run stopped waiting for the
            replicas to agree.
    """

    log: list[Any]
    state: Any
    digest: str
    group: str = ""
    is_missing: bool = False
    is_changing: bool = False
