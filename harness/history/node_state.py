"""Node identifiers, and the node states and memberships that are recorded with a history."""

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


class MembershipChange(Struct, frozen=True, omit_defaults=True):
    """The value of a "members" observation.

    Attributes:
        before: The former voters of a replica group, or the former nodes of a chain, head first.
        after: The new ones.
        chain: The name of the chain, such as "chain 2", or "" for a group of voters.
        reasons: Why nodes were added or removed, each as a clause that follows the node's name.
    """

    before: list[NodeId]
    after: list[NodeId]
    chain: str = ""
    reasons: dict[NodeId, str] = {}
