"""The rules about watch events, and the terms in which their checkers state them."""

from __future__ import annotations

from weaklink.checker.base.violation import ConsistencyRule
from weaklink.checker.proof.findings import FindingCode
from weaklink.checker.zookeeper.request import ZooKeeperCall
from weaklink.checker.zookeeper.tree_model import CHILD, CHILD_EVENTS, DATA_EVENTS
from weaklink.harness.history.formatting import format_zxid

DISCONNECTED = "disconnected"  # The session event of a client that may have dropped its watches.

EVENT_LATE = ConsistencyRule(
    FindingCode.WATCH_EVENT_LATE,
    "event after reply",
    "a client saw a change before it was notified of it (late watch event)",
    "W1",
)
EVENT_DUPLICATED = ConsistencyRule(
    FindingCode.WATCH_EVENT_DUPLICATED,
    "event twice",
    "a client asked for one notification, and got two (duplicate watch event)",
    "W2",
)
EVENT_WRONG = ConsistencyRule(
    FindingCode.WATCH_EVENT_WRONG,
    "wrong event",
    "a client was notified of the wrong kind of change (wrong watch event)",
    "W2",
)
EVENTS_REORDERED = ConsistencyRule(
    FindingCode.WATCH_EVENTS_REORDERED,
    "events out of order",
    "a client was notified of two changes in the wrong order (reordered watch events)",
    "W3",
)
EVENT_LOST = ConsistencyRule(
    FindingCode.WATCH_EVENT_LOST,
    "lost watch",
    "a client asked to be notified of a change, but never was (lost watch)",
    "W4",
)
EVENT_UNREQUESTED = ConsistencyRule(
    FindingCode.WATCH_EVENT_UNREQUESTED,
    "event without a watch",
    "a client got a notification that it had not asked for (unrequested watch event)",
    "W5",
)
EVENT_WITHOUT_CHANGE = ConsistencyRule(
    FindingCode.WATCH_EVENT_WITHOUT_CHANGE,
    "event without a change",
    "a client was notified of a change that had not happened (spurious watch event)",
    "W5",
)
EVENT_AFTER_SESSION_END = ConsistencyRule(
    FindingCode.WATCH_EVENT_AFTER_SESSION_END,
    "event after its session's end",
    "a client was notified of a change after its session had ended (expired watch)",
    "W6",
)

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
