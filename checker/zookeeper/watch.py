"""The rules for watches: an event comes once, in order, before the change is seen, and is true.

W1 before any reply of its session from a state at or after the change
W2 exactly one for each watch, of the right type
W3 in the order of the changes
W4 not lost, also where the session moves to another server
W5 none without a change, and none that nobody asked for
W6 none after the session's end

Source: the ZooKeeper paper (USENIX ATC 2010), sections 2.1 and 2.3. An event must have come only
where a later reply of its session shows that the server had seen the change. A sync reply does not
show that: it names an index that the server may not have applied yet.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.calls import greatest_so_far, grouped
from weaklink.checker.violation import Rule, Violation, edge
from weaklink.checker.zookeeper.log import INDEX
from weaklink.checker.zookeeper.place import Witness
from weaklink.checker.zookeeper.request import READ, SYNC, Request, what, who, zxid_of
from weaklink.checker.zookeeper.tree import CHANGED, CHILD, CREATED, DELETED, Replay
from weaklink.harness.history import History
from weaklink.harness.op import WATCH
from weaklink.harness.wording import zxid

DATA, CHILDREN = "data", "children"  # what a watch is on
KIND_OF = {"exists": DATA, "getData": DATA, "getChildren": CHILDREN}
FIRES = {
    DATA: frozenset({CREATED, CHANGED, DELETED}),
    CHILDREN: frozenset({CHILD, DELETED}),
}
NEVER_LEFT = frozenset({"no-node", "refused"})  # a read that was so refused left no watch

LATE = Rule("event after reply", "a client saw a change before its watch told it", "W1")
TWICE = Rule("event twice", "a watch fired twice", "W2")
WRONG = Rule("wrong event", "a watch reported the wrong change", "W2")
DISORDER = Rule("events out of order", "watches fired out of order", "W3")
LOST = Rule("lost watch", "a watch never fired, though its znode changed", "W4")
UNASKED = Rule("event that nobody asked for", "a client got an event without a watch", "W5")
UNTRUE = Rule("event without a change", "a watch fired, though nothing had changed", "W5")
AFTER_END = Rule("event after its session's end", "a watch fired after its session had ended", "W6")


class Event(Struct, frozen=True, gc=False):
    """One watch event that a client was sent: the change's type, path and zxid."""

    line: int
    type: str
    path: str
    position: int
    node: str | None

    @property
    def slots(self) -> list[Slot]:
        """The kinds of watch that it may be of."""
        return [(self.path, kind) for kind in (DATA, CHILDREN) if self.type in FIRES[kind]]


Slot = tuple[str, str]  # path, DATA or CHILDREN


class Watches:
    """All of a history's watches and events, by session."""

    def __init__(self, history: History, requests: Sequence[Request]) -> None:
        self.events: dict[str, list[Event]] = {}
        self.moves: dict[str, list[int]] = {}
        self.births: dict[str, int] = {}  # zxids at which sessions were made
        self.left: dict[str, dict[Slot, list[Request]]] = {}  # the reads that left a watch
        self.maybe: set[tuple[str | None, str]] = set()  # session, path: left perhaps
        self.expected = 0
        self.changes: dict[Slot, tuple[list[int], list[str]]] = {}  # zxids and types, of each slot
        for line, op in enumerate(history.ops):
            if op.process == WATCH:
                self._line(line, op)
        for r in requests:
            if r.watches:
                self._register(r)

    def _line(self, line: int, op: Any) -> None:
        session = None if op.session is UNSET else str(op.session)
        if session is None:
            return
        if op.f == "session" and op.value == "moved":
            self.moves.setdefault(session, []).append(line)
        if op.f == "session" and op.value == "opened" and type(op.position) is int:
            self.births.setdefault(session, op.position)
        good = op.f == "watch" and isinstance(op.value, (list, tuple)) and len(op.value) == 2
        if good and type(op.position) is int:
            type_, path = op.value
            node = None if op.node is UNSET else op.node
            event = Event(line, str(type_), str(path), op.position, node)
            self.events.setdefault(session, []).append(event)

    def _register(self, r: Request) -> None:
        path = r.path
        if path is None or (r.is_failed and r.code in NEVER_LEFT):
            return
        if r.is_ok and r.position is not None and r.session is not None:
            watches = self.left.setdefault(r.session, {})
            slot = (path, KIND_OF.get(r.f, DATA))
            watches.setdefault(slot, []).append(r)
        else:
            self.maybe.add((r.session, path))

    @property
    def paths(self) -> set[str]:
        """The paths whose changes bear on a watch."""
        watched = {path for of_session in self.left.values() for path, _ in of_session}
        watched |= {event.path for of_session in self.events.values() for event in of_session}
        return watched | {path for _, path in self.maybe}

    @property
    def count(self) -> int:
        """How many events there were."""
        return sum(map(len, self.events.values()))


def watch_rules(
    watches: Watches, known: Witness, replay: Replay, closed: Mapping[str, int]
) -> Iterator[Violation]:
    """What breaks W1 to W6. `replay` has recorded the changes of all paths that are watched."""
    heard = grouped((r for r in known.requests if r.position is not None), lambda r: r.session)
    for session in sorted({*watches.events, *watches.left}):
        judge = _Session(watches, session, heard.get(session, []), replay, known)
        yield from judge.unasked()
        yield from judge.order()
        yield from judge.late(closed.get(session))
        yield from judge.early()
        yield from judge.expected()


class _Session:
    """One session's watches and events."""

    def __init__(
        self, watches: Watches, session: str, heard: list[Request], replay: Replay, known: Witness
    ) -> None:
        self._all, self._session = watches, session
        self._events = watches.events.get(session, [])
        self._left = watches.left.get(session, {})
        for reads in self._left.values():
            reads.sort(key=zxid_of)
        self._replay, self._log, self._by_zxid = replay, known.log, known.by_zxid
        self._all_known = not known.foreign  # recipes set watches that the history does not show
        self._changes = watches.changes
        replies = [r for r in heard if r.kind != SYNC and r.f != "close"]
        replies.sort(key=lambda r: r.done)
        self._replies = replies
        self._lines = [r.done for r in replies]
        self._tops = greatest_so_far(replies, zxid_of)
        self._nodes = [r.node for r in replies]

    # --- what happened to a path

    def _firing_changes(self, slot: Slot) -> tuple[list[int], list[str]]:
        """The changes that fire a watch: zxids and types."""
        changes = self._changes.get(slot)
        if changes is None:
            path, kind = slot
            firing = [c for c in self._replay.changes.get(path, ()) if c[1] in FIRES[kind]]
            changes = self._changes[slot] = ([z for z, _ in firing], [t for _, t in firing])
        return changes

    def _first_after(self, slot: Slot, position: int) -> int | None:
        zxids, _ = self._firing_changes(slot)
        i = bisect_right(zxids, position)
        return zxids[i] if i < len(zxids) else None

    def _types_at(self, slot: Slot, position: int) -> list[str]:
        zxids, types = self._firing_changes(slot)
        return types[bisect_left(zxids, position) : bisect_right(zxids, position)]

    def _known(self, position: int) -> bool:
        """Whether all that was done up to a zxid is known: after a gap in the log the replay may
        not know what an entry changed."""
        first, last = self._log.spans[0] if self._log.spans else (0, 0)
        return first <= 1 and position & INDEX <= last

    def _moved(self, low: int, high: int, node: str | None) -> bool:
        """Whether the session changed its server, or came back to it, between two lines."""
        moves = self._all.moves.get(self._session, ())
        if any(low < line < high for line in moves):
            return True
        i, j = bisect_left(self._lines, low), bisect_right(self._lines, high)
        return len({n for n in (node, *self._nodes[i:j]) if n is not None}) > 1

    # --- W2, W5: events that should not be

    def unasked(self) -> Iterator[Violation]:
        """Events that no watch can have fired."""
        fired: dict[Slot, int] = {}
        for event in self._events:
            slots = event.slots
            if untrue := self._untrue(event, slots):
                yield untrue
                continue
            if armed := next((slot for slot in slots if self._armed(slot, event, fired)), None):
                # A deletion may be told once for both kinds of watch, or once for each.
                fired[armed] = max(event.position, fired.get(armed, -1))
                continue
            perhaps_left = {(self._session, event.path), (None, event.path)} & self._all.maybe
            if perhaps_left or not self._all_known:
                continue
            yield self._without_watch(event)

    def _armed(self, slot: Slot, event: Event, fired: Mapping[Slot, int]) -> bool:
        since = fired.get(slot, -1)
        watches = self._left.get(slot, ())
        return any(since <= zxid_of(w) < event.position for w in watches)

    def _without_watch(self, event: Event) -> Violation:
        before = self._set_before(event)
        sentence = self._sentence(event)
        if before:
            setter = who(before[-1])
            text = f"{sentence}, a second time for the one watch that {setter} had set"
            return self._told(TWICE, text, event, before[-1])
        text = f"{sentence}, though it had set no watch on that"
        return self._told(UNASKED, text, event)

    def _untrue(self, event: Event, slots: Sequence[Slot]) -> Violation | None:
        """Whether an event tells of what did not happen at its zxid."""
        if not self._known(event.position):
            return None
        types = [t for slot in slots for t in self._types_at(slot, event.position)]
        if event.type in types or self._is_summary(event):
            return None
        both = ((event.path, DATA), (event.path, CHILDREN))
        other = [t for slot in both for t in self._types_at(slot, event.position)]
        if other:
            text = f"{self._sentence(event)}, when it was {_verb(other[0])}"
            return self._told(WRONG, text, event)
        text = f"{self._sentence(event)}, when nothing had changed there"
        return self._told(UNTRUE, text, event)

    def _is_summary(self, event: Event) -> bool:
        """Whether an event tells what is so at its zxid, as a server does to which a session has
        moved: it fires the watches that were missed from the tree as it is by then."""
        if not self._moved(-1, event.line, event.node):
            return False
        zxids, types = self._firing_changes((event.path, DATA))
        i = bisect_right(zxids, event.position)
        there = i > 0 and types[i - 1] != DELETED
        return event.type == CHILD or there == (event.type != DELETED)

    # --- W3, W6

    def order(self) -> Iterator[Violation]:
        """Events in the order of their changes."""
        top: Event | None = None
        for event in self._events:
            if top is not None and event.position < top.position:
                text = (
                    f"{self._sentence(event)} only after it had been told that {top.path} was "
                    f"{_verb(top.type)} at zxid {zxid(top.position)}"
                )
                yield self._told(DISORDER, text, event)
            if top is None or event.position > top.position:
                top = event

    def late(self, ended: int | None) -> Iterator[Violation]:
        """Events after the session's end."""
        for event in self._events:
            if ended is not None and event.position > ended:
                text = (
                    f"{self._sentence(event)}, though the session had ended at zxid {zxid(ended)}"
                )
                yield self._told(AFTER_END, text, event)

    # --- W1, W4: events that came late, or never

    def expected(self) -> Iterator[Violation]:
        """Watches that did not fire the event that they had to."""
        done: set[tuple[Slot, int]] = set()
        for slot, watches in sorted(self._left.items()):
            for watch in watches:
                z = self._first_after(slot, zxid_of(watch))
                if z is None or (slot, z) in done or not self._known(z):
                    continue
                done.add((slot, z))
                self._all.expected += 1
                if missing := self._missing(slot, watch, z):
                    yield missing

    def _missing(self, slot: Slot, watch: Request, z: int) -> Violation | None:
        event = self._served(slot, watch, z)
        if event is not None and event.position <= z:
            return None
        end = len(self._replies) if event is None else bisect_left(self._lines, event.line)
        reply = self._first_reply(z, end)
        if reply is None or self._came_and_went(slot, watch, reply):
            return None
        return self._lost(slot, watch, z, reply)

    def early(self) -> Iterator[Violation]:
        """Events that came after news they had to precede."""
        for event in self._events:
            i = bisect_left(self._lines, event.line)
            reply = self._first_reply(event.position, i)
            if reply is None:
                continue
            watch = max(self._set_before(event), key=zxid_of, default=None)
            text = (
                f"{who(reply)} was answered from zxid {zxid(reply.position)} before its "
                f"session was told that {event.path} was {_verb(event.type)} at zxid "
                f"{zxid(event.position)}"
            )
            if watch is None:
                yield self._told(LATE, text, event, reply)
                continue
            text += f", for which {what(watch)} had set a watch"
            yield self._story(LATE, text, watch, event.position, reply, event.line)

    def _set_before(self, event: Event) -> list[Request]:
        """The watches that an event may have been of."""
        watches = (watch for slot in event.slots for watch in self._left.get(slot, ()))
        return [watch for watch in watches if zxid_of(watch) < event.position]

    def _served(self, slot: Slot, watch: Request, z: int) -> Event | None:
        """The event that the watch fired: of the first change, or, where the session has moved or
        no log says which change was the first, of another after it."""
        path, kind = slot
        for event in self._events:
            if event.path != path or event.type not in FIRES[kind]:
                continue
            if event.position == z:
                return event
            if event.position > z and self._moved(watch.done, event.line, event.node):
                return event
        return None

    def _first_reply(self, z: int, end: int) -> Request | None:
        """The first reply of the session, of the first `end`, from a state at or after z."""
        place = bisect_left(self._tops, z, 0, end, key=zxid_of)
        return self._replies[place] if place < end else None

    def _came_and_went(self, slot: Slot, watch: Request, reply: Request) -> bool:
        """Whether the watch was for a znode that was not there, and was not there again by the time
        at which the session's next server looked: then there was nothing to tell."""
        if not self._moved(watch.done, reply.done, watch.node):
            return False
        if watch.f != "exists" or watch.result is not None:
            return False
        i = bisect_left(self._lines, reply.done)
        reads = (r.position for r in self._replies[i:] if r.kind == READ)
        looked = next(reads, None)  # not before: a write may be answered from what it once gave
        if looked is None or not self._known(looked):
            return True  # it may have gone by then
        zxids, types = self._firing_changes(slot)
        end = bisect_right(zxids, looked)
        return DELETED in types[bisect_right(zxids, zxid_of(watch)) : end]

    def _lost(self, slot: Slot, watch: Request, z: int, reply: Request) -> Violation:
        types = self._types_at(slot, z)
        text = (
            f"{who(watch)} had set a watch, and {slot[0]} was {_verb(types[0])} at "
            f"zxid {zxid(z)}, but its session never heard of it, though {who(reply)} was answered "
            f"from zxid {zxid(reply.position)}"
        )
        return self._story(LOST, text, watch, z, reply, reply.done)

    # --- words

    def _sentence(self, event: Event) -> str:
        through = f" through {event.node}" if event.node else ""
        return (
            f"session {self._session} was told{through} that {event.path} was "
            f"{_verb(event.type)} at zxid {zxid(event.position)}"
        )

    def _told(self, rule: Rule, text: str, event: Event, at: Request | None = None) -> Violation:
        """A violation by an event. Unless a request is given, the session's last reply before the
        event is marked, or else its first one."""
        if at is None and self._replies:
            at = self._replies[max(bisect_left(self._lines, event.line) - 1, 0)]
        z = event.position
        core = [self._by_zxid[z]] if z in self._by_zxid else []
        edges = [edge(r, at, "event", f"{event.type} at zxid {zxid(z)}") for r in core if at]
        return Violation(rule, text, at, core, edges, event.line, self._log.notes(z))

    def _story(
        self, rule: Rule, text: str, watch: Request, z: int, reply: Request, line: int
    ) -> Violation:
        """A watch, the change at zxid z that had to fire it, and a reply that saw the change."""
        core = [watch]
        if change := self._by_zxid.get(z):
            core.append(change)
            edges = [
                edge(watch, change, "rw", "set a watch before this"),
                edge(change, reply, "wr", f"{zxid(z)} is part of what it saw"),
            ]
        else:
            edges = [edge(watch, reply, "session", "set a watch before this")]
        return Violation(rule, text, reply, core, edges, line, self._log.notes(z))


def _verb(type_: str) -> str:
    """A type of event as it is said of a path."""
    return "given or rid of a child" if type_ == CHILD else type_
