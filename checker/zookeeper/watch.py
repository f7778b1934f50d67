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
from collections import defaultdict
from collections.abc import Iterator, Mapping

from msgspec import UNSET, Struct

from weaklink.checker.base.op_queries import greatest_so_far, grouped, is_list, zxid_of
from weaklink.checker.base.violation import Rule, Violation, edge
from weaklink.checker.zookeeper.request import READ, SYNC, Request, what, who
from weaklink.checker.zookeeper.tree import CHILD, DELETED, OF_CHILDREN, OF_DATA, Replay
from weaklink.checker.zookeeper.write_matching import Witness
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.op import WATCH

NEVER_LEFT = frozenset({"no-node", "refused"})  # a read that was so refused left no watch

LATE = Rule(
    Code.WATCH_EVENT_LATE,
    "event after reply",
    "a client saw a change before its watch told it",
    "W1",
)
TWICE = Rule(Code.WATCH_EVENT_DUPLICATED, "event twice", "a watch fired twice", "W2")
WRONG = Rule(Code.WATCH_EVENT_WRONG, "wrong event", "a watch reported the wrong change", "W2")
DISORDER = Rule(
    Code.WATCH_EVENTS_REORDERED, "events out of order", "watches fired out of order", "W3"
)
LOST = Rule(
    Code.WATCH_EVENT_LOST, "lost watch", "a watch never fired, though its znode changed", "W4"
)
UNASKED = Rule(
    Code.WATCH_EVENT_UNREQUESTED,
    "event that nobody asked for",
    "a client got an event without a watch",
    "W5",
)
UNTRUE = Rule(
    Code.WATCH_EVENT_WITHOUT_CHANGE,
    "event without a change",
    "a watch fired, though nothing had changed",
    "W5",
)
AFTER_END = Rule(
    Code.WATCH_EVENT_AFTER_SESSION_END,
    "event after its session's end",
    "a watch fired after its session had ended",
    "W6",
)

Slot = tuple[str, tuple[str, ...]]  # what a watch is on: a path, and OF_DATA or OF_CHILDREN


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
        return [(self.path, fires) for fires in (OF_DATA, OF_CHILDREN) if self.type in fires]

    @property
    def news(self) -> str:
        """What it says: "/a was deleted at zxid 1:5"."""
        return _news(self.path, self.type, self.position)


class Watches:
    """What a history's sessions were told besides replies. `births` are the zxids at which sessions
    were made. `count` is the number of events, and `expected` that of the watches that had to fire,
    once `rules` has run."""

    def __init__(self, known: Witness, replay: Replay) -> None:
        self.known, self.replay = known, replay
        self.events: dict[str, list[Event]] = defaultdict(list)
        self.moves: dict[str, list[int]] = defaultdict(list)  # lines
        self.births: dict[str, int] = {}
        for line, op in enumerate(known.history.ops):
            if op.process != WATCH or op.session is UNSET:
                continue
            session, is_placed = str(op.session), type(op.position) is int
            if op.f == "session" and op.value == "moved":
                self.moves[session].append(line)
            elif op.f == "session" and op.value == "opened" and is_placed:
                self.births.setdefault(session, op.position)
            elif op.f == "watch" and is_list(op.value, 2) and is_placed:
                type_, path = map(str, op.value)
                self.events[session].append(Event(line, type_, path, op.position, op.node or None))
        self.count, self.expected = sum(map(len, self.events.values())), 0
        self.left: dict[str, list[Request]] = defaultdict(list)  # the reads that left a watch
        self.perhaps: set[tuple[str | None, str | None]] = set()  # session and path
        for r in (r for r in known.requests if r.watches):
            if r.is_ok and r.position is not None and r.session is not None:
                self.left[r.session].append(r)
            elif not (r.is_failed and r.code in NEVER_LEFT):
                self.perhaps.add((r.session, r.path))

    def rules(self, closed: Mapping[str, int]) -> Iterator[Violation]:
        """What breaks W1 to W6, once the log is replayed. `closed`: when each session ended."""
        shown = (r for r in self.known.told if r.kind != SYNC and r.f != "close")
        replies = grouped(shown, lambda r: r.session)
        for name in sorted({*self.events, *self.left}):
            session = _Session(self, name, replies.get(name, []))
            yield from session.wrong_events(closed.get(name))
            yield from session.missing_events()


class _Session:
    """One session's watches and events."""

    def __init__(self, watches: Watches, name: str, replies: list[Request]) -> None:
        self._all, self._name, self._events = watches, name, watches.events[name]
        self._log, self._replay = watches.known.log, watches.replay
        self._left = grouped(sorted(watches.left[name], key=zxid_of), _slot_of)
        self._replies = sorted(replies, key=lambda r: r.done)
        self._lines = [r.done for r in self._replies]
        self._tops = greatest_so_far(self._replies, zxid_of)
        self._fired: dict[Slot, int] = {}  # the zxid of the last event

    def wrong_events(self, ended: int | None) -> Iterator[Violation]:
        """Events that are untrue, unasked, out of order, or too late."""
        tops = greatest_so_far(self._events, lambda event: event.position)
        for event, top in zip(self._events, tops, strict=True):
            if wrong := self._untrue(event) or self._unasked(event):
                yield wrong
            if event.position < top.position:
                yield self._told(DISORDER, event, f" only after it had been told that {top.news}")
            if ended is not None and event.position > ended:
                how = f", though the session had ended at zxid {zxid(ended)}"
                yield self._told(AFTER_END, event, how)
            if reply := self._first_reply(event.position, event):
                yield self._late(event, reply)

    def missing_events(self) -> Iterator[Violation]:
        """Watches that did not fire the event that they had to."""
        for slot, watches in sorted(self._left.items()):
            changes, last = self._replay.changes_of(*slot), None
            for watch in watches:
                change = changes.first_after(zxid_of(watch))
                if change is None or change == last or not self._log.reaches(change[0]):
                    continue
                z, type_ = last = change
                self._all.expected += 1
                event = self._served(slot, watch, z)
                reply = None if event and event.position == z else self._first_reply(z, event)
                if reply and not self._came_and_went(slot, watch, reply):
                    text = (
                        f"{who(watch)} had set a watch, and {_news(slot[0], type_, z)}, but its "
                        f"session never heard of it, though {who(reply)} was answered from zxid "
                        f"{zxid(reply.position)}"
                    )
                    yield self._story(LOST, text, watch, z, reply, reply.done)

    def _untrue(self, event: Event) -> Violation | None:
        """Whether an event tells of what did not happen at its zxid."""
        z, path = event.position, event.path
        data, children = (self._replay.changes_of(path, of) for of in (OF_DATA, OF_CHILDREN))
        happened = data.between(z - 1, z) + children.between(z - 1, z)
        if event.type in happened or not self._log.reaches(z):
            return None
        # A server to which a session has moved fires the missed watches from the tree as it is.
        is_so = event.type == CHILD or (data.last(z)[1] == DELETED) == (event.type == DELETED)
        if is_so and self._moved(-1, event.line, event.node):
            return None
        if happened:
            return self._told(WRONG, event, f", when it was {_verb(happened[0])}")
        return self._told(UNTRUE, event, ", when nothing had changed there")

    def _unasked(self, event: Event) -> Violation | None:
        """Whether no watch can have fired an event. A deletion may be told once for both kinds of
        watch, or once for each."""
        for slot in event.slots:
            since = self._fired.get(slot, -1)
            if any(since <= zxid_of(watch) < event.position for watch in self._left.get(slot, ())):
                self._fired[slot] = event.position
                return None
        perhaps = {(self._name, event.path), (None, event.path)} & self._all.perhaps
        if perhaps or self._all.known.foreign:  # recipes set watches that the history does not show
            return None
        if before := self._set_before(event):
            how = f", a second time for the one watch that {who(before[-1])} had set"
            return self._told(TWICE, event, how, before[-1])
        return self._told(UNASKED, event, ", though it had set no watch on that")

    def _late(self, event: Event, reply: Request) -> Violation:
        text = (
            f"{who(reply)} was answered from zxid {zxid(reply.position)} before its session was "
            f"told that {event.news}"
        )
        if watch := max(self._set_before(event), key=zxid_of, default=None):
            text += f", for which {what(watch)} had set a watch"
            return self._story(LATE, text, watch, event.position, reply, event.line)
        return self._by_event(LATE, text, event, reply)

    def _set_before(self, event: Event) -> list[Request]:
        """The watches that an event may have been of."""
        watches = (watch for slot in event.slots for watch in self._left.get(slot, ()))
        return [watch for watch in watches if zxid_of(watch) < event.position]

    def _served(self, slot: Slot, watch: Request, z: int) -> Event | None:
        """The event that the watch fired: of the first change, or, where the session has moved, of
        another after it."""
        path, fires = slot
        for event in self._events:
            if event.path == path and event.type in fires and event.position >= z:
                if event.position == z or self._moved(watch.done, event.line, event.node):
                    return event
        return None

    def _first_reply(self, z: int, before: Event | None) -> Request | None:
        """The session's first reply from a state at or after z, unless the event came first."""
        end = bisect_left(self._lines, before.line) if before else len(self._lines)
        place = bisect_left(self._tops, z, 0, end, key=zxid_of)
        return self._replies[place] if place < end else None

    def _came_and_went(self, slot: Slot, watch: Request, reply: Request) -> bool:
        """Whether the watch was for a znode that was not there, and was not there again by the time
        at which the session's next server looked: then there was nothing to tell."""
        was_there = watch.f != "exists" or watch.result is not None
        if was_there or not self._moved(watch.done, reply.done, watch.node):
            return False
        i = bisect_left(self._lines, reply.done)
        reads = (r.position for r in self._replies[i:] if r.kind == READ)
        looked = next(reads, None)  # not before: a write may be answered from what it once gave
        if looked is None or not self._log.reaches(looked):
            return True  # it may have gone by then
        return DELETED in self._replay.changes_of(*slot).between(zxid_of(watch), looked)

    def _moved(self, low: int, high: int, node: str | None) -> bool:
        """Whether the session changed its server, or came back to it, between two lines."""
        if any(low < line < high for line in self._all.moves[self._name]):
            return True
        replies = self._replies[bisect_left(self._lines, low) : bisect_right(self._lines, high)]
        return len({node, *(r.node for r in replies)} - {None}) > 1

    def _told(self, rule: Rule, event: Event, how: str, at: Request | None = None) -> Violation:
        """An event, and `how` it is wrong. Unless a request is given, the session's last reply
        before the event is marked, or else its first one."""
        if at is None and self._replies:
            at = self._replies[max(bisect_left(self._lines, event.line) - 1, 0)]
        through = f" through {event.node}" if event.node else ""
        text = f"session {self._name} was told{through} that {event.news}{how}"
        return self._by_event(rule, text, event, at)

    def _by_event(self, rule: Rule, text: str, event: Event, at: Request | None) -> Violation:
        z, by_zxid = event.position, self._all.known.by_zxid
        core = [by_zxid[z]] if z in by_zxid else []
        edges = [edge(r, at, "event", f"{event.type} at zxid {zxid(z)}") for r in core if at]
        return Violation(rule, text, at, core, edges, event.line, self._log.notes(z))

    def _story(
        self, rule: Rule, text: str, watch: Request, z: int, reply: Request, line: int
    ) -> Violation:
        """A watch, the change at zxid z that had to fire it, and a reply that saw the change."""
        core, edges = [watch], [edge(watch, reply, "session", "set a watch before this")]
        if change := self._all.known.by_zxid.get(z):
            core.append(change)
            edges = [
                edge(watch, change, "rw", "set a watch before this"),
                edge(change, reply, "wr", f"{zxid(z)} is part of what it saw"),
            ]
        return Violation(rule, text, reply, core, edges, line, self._log.notes(z))


def _slot_of(watch: Request) -> Slot:
    return watch.path or "", OF_CHILDREN if watch.f == "getChildren" else OF_DATA


def _news(path: str, type_: str, position: int) -> str:
    return f"{path} was {_verb(type_)} at zxid {zxid(position)}"


def _verb(type_: str) -> str:
    """A type of event as it is said of a path."""
    return "given or rid of a child" if type_ == CHILD else type_
