"""The terms in which the checkers of watch events state their rules."""

from __future__ import annotations

from weaklink.checker.zookeeper.request import ZooKeeperCall
from weaklink.checker.zookeeper.tree_model import CHILD, CHILD_EVENTS, DATA_EVENTS
from weaklink.harness.history.formatting import format_zxid

DISCONNECTED = "disconnected"  # The session event of a client that may have dropped its watches.

WatchTarget = tuple[str, tuple[str, ...]]  # A path, and DATA_EVENTS or CHILD_EVENTS.


def list_targets(type_: str, path: str) -> list[WatchTarget]:
    """Return the watches that can produce an event. A deletion fires data and child watches."""
    return [(path, kinds) for kinds in (DATA_EVENTS, CHILD_EVENTS) if type_ in kinds]


def watch_target(watch: ZooKeeperCall) -> WatchTarget:
    return watch.path or "", CHILD_EVENTS if watch.f == "getChildren" else DATA_EVENTS


def format_change(path: str, type_: str, position: int) -> str:
    return f"{path} was {format_event_verb(type_)} at zxid {format_zxid(position)}"


def format_event_verb(type_: str) -> str:
    """Return the phrase that completes "<path> was ..." for a type of event."""
    return "changed in its children" if type_ == CHILD else type_
