"""Check watches by the requests alone, if the servers' log or the zxids of events are unknown.

Apache ZooKeeper reports no log, and before version 3.9 its events have no zxid. An acknowledged
write is then a *certain* change at its zxid. A write without a reply, and the end of an ephemeral
znode, are *possible* changes at any zxid. The rules of watch.py become these:

- W1, W4: If a watch's znode certainly changed, and a reply in the session shows that change, an
  event arrived between the request for the watch and that reply. An earlier change may have caused
  it. Watches that a certain change separates need separate events.
- W2, W5: Each event has a separate watch that was requested before it. A certain or possible
  change of its type was requested before it too, and is not known to precede that watch.
- W3: An event does not precede one that was due at an earlier zxid than any change that can have
  caused it.
- W6: Some change that can have caused an event is not known to follow the end of its session.

After a reconnect, the server derives the missed events from its current tree. They are in any
order, any change can cause any type, and a znode that was created and deleted causes none.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise

from msgspec import Struct

from weaklink.checker.base.op_queries import call_zxid, group_by, running_max
from weaklink.checker.base.violation import Violation
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.rules import Rule
from weaklink.checker.zookeeper import watch_rules as rules
from weaklink.checker.zookeeper.reply_diff import created_path, zip_sub_op_results
from weaklink.checker.zookeeper.request import WRITE, ZooKeeperCall, format_request_origin
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.tree_model import (
    CHANGED,
    CHILD,
    CREATED,
    DELETED,
    SEQUENCE_DIGITS,
    create_flags,
    split_path,
)
from weaklink.checker.zookeeper.watch_rules import WatchTarget, format_change, watch_target
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex
from weaklink.harness.history.formatting import format_zxid

UNKNOWN_ZXID = -1
_KIND_BY_UPDATE = {"create": CREATED, "setData": CHANGED, "delete": DELETED}


class ReceivedEvent(Struct, frozen=True, gc=False):
    """A watch event, with its index in `history.ops`."""

    line: int
    type: str
    path: str


class _Change(Struct, frozen=True, gc=False):
    """A change that `write` made at `zxid`, or may have made if that is UNKNOWN_ZXID."""

    zxid: int
    kind: str
    write: ZooKeeperCall


class RequestedChanges:
    """The certain and the possible changes of each znode."""

    def __init__(self, index: ZooKeeperHistoryIndex) -> None:
        self._certain: dict[str, list[_Change]] = defaultdict(list)  # In zxid order.
        self._possible: dict[str, list[_Change]] = defaultdict(list)  # In invocation order.
        for write in index.requests:
            if write.kind == WRITE and not write.is_failed:
                for path, change in _iter_changes(write):
                    changes = self._possible if change.zxid == UNKNOWN_ZXID else self._certain
                    changes[path].append(change)
        for certain in self._certain.values():
            certain.sort(key=lambda change: change.zxid)

    def find_certain(self, path: str, kinds: Sequence[str], after: int) -> _Change | None:
        """Return the first certain change of one of `kinds` whose zxid is above `after`."""
        changes = self._certain.get(path, [])
        start = bisect_right(changes, after, key=lambda change: change.zxid)
        later = (changes[i] for i in range(start, len(changes)))
        return next((change for change in later if change.kind in kinds), None)

    def is_possible(self, path: str, kinds: Sequence[str], before_line: int) -> bool:
        """Return whether a request before that line may have made a change of one of `kinds`."""
        # The name of a sequential znode is unknown if its creation got no reply.
        for name in (path, path[:-SEQUENCE_DIGITS]):
            first = next((c for c in self._possible.get(name, ()) if c.kind in kinds), None)
            if first and first.write.invoke_line < before_line:
                return True
        return False


def _iter_changes(write: ZooKeeperCall) -> Iterator[tuple[str, _Change]]:
    """Yield the path and the change of each znode that a write affects."""
    zxid = write.position if write.is_ok and write.position is not None else UNKNOWN_ZXID
    steps = zip_sub_op_results(*write.update, write.result if write.is_ok else None)
    for type_, arguments, result in steps:
        path = arguments[0]
        parent, _ = split_path(path)
        if type_ == "put":  # It creates the znode of a register, or else changes it.
            yield path, _Change(zxid, CHANGED, write)
            yield path, _Change(UNKNOWN_ZXID, CREATED, write)
            yield parent, _Change(UNKNOWN_ZXID, CHILD, write)
        if type_ not in _KIND_BY_UPDATE:
            continue
        flags = create_flags(arguments) if type_ == "create" else ""
        name = created_path(result) if "s" in flags else path
        yield name or path, _Change(zxid if name else UNKNOWN_ZXID, _KIND_BY_UPDATE[type_], write)
        if type_ != "setData":
            yield parent, _Change(zxid, CHILD, write)
        if "e" in flags:
            yield name or path, _Change(UNKNOWN_ZXID, DELETED, write)
            yield parent, _Change(UNKNOWN_ZXID, CHILD, write)


class SessionWatches(Struct, frozen=True):
    """What a history shows about the watches of one session.

    Attributes:
        name: The session's ID.
        events: The events that it received, in order.
        watches: Its reads that certainly set a watch.
        possible_watches: The reads that may have set a watch, by its target.
        replies: Its answered requests that show a state, in the order of their completions.
        move_lines: The indexes in `history.ops` at which it reconnected.
        reset_lines: Those at which its client may have dropped its watches.
        close_zxid: The zxid at which it ended, if that is known.
    """

    name: str
    events: Sequence[ReceivedEvent]
    watches: Sequence[ZooKeeperCall]
    possible_watches: Mapping[WatchTarget, Sequence[ZooKeeperCall]]
    replies: Sequence[ZooKeeperCall]
    move_lines: Sequence[int]
    reset_lines: Sequence[int]
    close_zxid: int | None


class SessionEvidenceChecker:
    """Checks the watches of one session against the changes that clients requested.

    Attributes:
        expected_count: The number of watches that had to fire. `check` computes it.
    """

    def __init__(
        self, index: ZooKeeperHistoryIndex, changes: RequestedChanges, session: SessionWatches
    ) -> None:
        self._index = index
        self._changes = changes
        self._session = session
        self._watches = group_by(sorted(session.watches, key=call_zxid), watch_target)
        self._newest_replies = running_max(session.replies, call_zxid)
        # The first and the last line of each period in which the session may have reconnected.
        served = [reply for reply in session.replies if reply.node is not None]
        self._moves = [(line, line) for line in (*session.move_lines, *session.reset_lines)]
        self._moves += [
            (first.completion_line, second.completion_line)
            for first, second in pairwise(served)
            if first.node != second.node
        ]
        self._earliest_causes: dict[int, _Change] = {}  # By the line of an event.
        self._due: dict[int, tuple[ZooKeeperCall, _Change]] = {}  # Its watch, and latest cause.
        self.expected_count = 0

    def check(self) -> Iterator[Violation]:
        """Yield a violation for each event that is missing, late, spurious or out of order."""
        events_by_target = defaultdict[WatchTarget, list[ReceivedEvent]](list)
        for event in self._session.events:
            for target in rules.list_targets(event.type, event.path):
                events_by_target[target].append(event)
        for target, watches in sorted(self._watches.items()):
            yield from self._check_due_events(target, watches, events_by_target[target])
        if not self._index.foreign_ops:  # Those set watches and make changes that are not shown.
            yield from self._check_causes()
            yield from self._check_order()

    def _check_due_events(
        self, target: WatchTarget, watches: Sequence[ZooKeeperCall], events: Sequence[ReceivedEvent]
    ) -> Iterator[Violation]:
        """Give each watch that had to fire the first unused event after its request (W1, W4)."""
        last_watches: dict[int, tuple[ZooKeeperCall, _Change]] = {}
        for watch in watches:
            if change := self._changes.find_certain(*target, call_zxid(watch)):
                last_watches[change.zxid] = watch, change
        unused = 0
        for watch, change in last_watches.values():
            i = bisect_left(self._newest_replies, change.zxid, key=call_zxid)
            reply = self._session.replies[i] if i < len(self._newest_replies) else None
            if reply is None or self._may_be_missed(watch, reply):
                continue
            self.expected_count += 1
            unused = bisect_left(events, watch.invoke_line, unused, key=lambda event: event.line)
            event = events[unused] if unused < len(events) else None
            if event and event.line < reply.completion_line:
                self._due[event.line] = watch, change
                unused += 1
                continue
            # An event after the request for another watch may belong to that one.
            later = (other.invoke_line for other in watches if call_zxid(other) >= change.zxid)
            is_late = event is not None and event.line < min(later, default=event.line + 1)
            yield self._explain_missing_event(watch, change, reply, event if is_late else None)

    def _may_be_missed(self, watch: ZooKeeperCall, reply: ZooKeeperCall) -> bool:
        """Return whether a reconnect before `reply` allows `watch` not to fire."""
        start = watch.invoke_line
        end = reply.completion_line
        if any(start < line < end for line in self._session.reset_lines):
            return True
        if watch.f != "exists" or watch.result is not None or not self._has_moved(start, end):
            return False
        path = watch.path or ""
        deletion = self._changes.find_certain(path, (DELETED,), call_zxid(watch))
        is_deleted = deletion is not None and deletion.write.invoke_line < end
        is_hidden = bool(self._index.foreign_ops)
        return is_deleted or is_hidden or self._changes.is_possible(path, (DELETED,), end)

    def _has_moved(self, start_line: int, end_line: int) -> bool:
        return any(first < end_line and start_line < last for first, last in self._moves)

    def _check_causes(self) -> Iterator[Violation]:
        """Give each event the earliest unused watch, and find a change after that (W2, W5, W6)."""
        unused: dict[WatchTarget, list[ZooKeeperCall]] = {}  # The earliest request is last.
        for event in self._session.events:
            candidates = []
            for target in rules.list_targets(event.type, event.path):
                if target not in unused:
                    unused[target] = self._list_requested_watches(target)[::-1]
                if unused[target] and unused[target][-1].invoke_line < event.line:
                    candidates.append(unused[target])
            if not candidates:
                yield self._explain_unrequested_event(event)
                continue
            watch = min((watches[-1] for watches in candidates), key=lambda read: read.invoke_line)
            after = min(_get_watch_zxid(watches[-1]) for watches in candidates)
            if len(candidates) == 1:  # Otherwise it is unknown which watch a deletion fired.
                candidates[0].pop()
            yield from self._check_change(event, watch, after)

    def _list_requested_watches(self, target: WatchTarget) -> list[ZooKeeperCall]:
        possible = self._session.possible_watches.get(target, ())
        reads = [read for read in possible if read.session in (None, self._session.name)]
        return sorted([*reads, *self._watches.get(target, ())], key=lambda read: read.invoke_line)

    def _check_change(
        self, event: ReceivedEvent, watch: ZooKeeperCall, after: int
    ) -> Iterator[Violation]:
        """Yield a violation unless a change after the zxid `after` can have caused `event`."""
        kinds: tuple[str, ...] = (event.type,)
        if event.type in (CHANGED, CHILD) and self._has_moved(watch.invoke_line, event.line):
            kinds = (event.type, CREATED)  # The znode may have been deleted and created again.
        if self._changes.is_possible(event.path, kinds, event.line):
            return
        change = self._changes.find_certain(event.path, kinds, after)
        # Z1 orders the writes in real time, so if this one was too late, so were the others.
        if change is None or change.write.invoke_line > event.line:
            proof = self._start_proof(event, watch)
            proof.notes.append(
                f"{proof.name(watch)} is the earliest watch that can have fired. No request before "
                f"the event can have made this change of {event.path} after that watch was set."
            )
            detail = "though no such change had happened"
            yield self._explain_event(
                FindingCode.WATCH_EVENT_WITHOUT_CHANGE.rule, proof, event, detail
            )
            return
        self._earliest_causes[event.line] = change
        close_zxid = self._session.close_zxid
        if close_zxid is not None and change.zxid > close_zxid:
            proof = self._start_proof(event, change.write, watch)
            ended = f"the session had ended at zxid {format_zxid(close_zxid)}"
            proof.notes.append(
                f"No change before {proof.name(change.write)} can have caused the event, and "
                f"{ended}."
            )
            rule = FindingCode.WATCH_EVENT_AFTER_SESSION_END.rule
            yield self._explain_event(rule, proof, event, f"though {ended}")

    def _check_order(self) -> Iterator[Violation]:
        """Yield a violation for each event that was due before the cause of an earlier one (W3)."""
        events = self._session.events

        def get_cause_zxid(event: ReceivedEvent) -> int:
            cause = self._earliest_causes.get(event.line)
            return cause.zxid if cause else UNKNOWN_ZXID

        for earlier, event in zip(running_max(events, get_cause_zxid), events[1:], strict=False):
            if event.line not in self._due:
                continue
            watch, change = self._due[event.line]
            if get_cause_zxid(earlier) <= change.zxid:
                continue
            if self._has_moved(min(watch.invoke_line, earlier.line), event.line):
                continue
            cause = self._earliest_causes[earlier.line]
            proof = self._start_proof(event, change.write, cause.write, watch)
            proof.events.append(self._index.event_at(earlier.line))
            proof.notes.append(
                f"The watch of {proof.name(watch)} had to fire by {proof.name(change.write)}. No "
                f"change before the later {proof.name(cause.write)} can have caused the other "
                "event. Events must arrive in the order of their changes."
            )
            newer = format_change(earlier.path, earlier.type, cause.zxid)
            detail = f"but only after it had been notified that {newer}"
            yield self._explain_event(FindingCode.WATCH_EVENTS_REORDERED.rule, proof, event, detail)

    def _explain_missing_event(
        self,
        watch: ZooKeeperCall,
        change: _Change,
        reply: ZooKeeperCall,
        late_event: ReceivedEvent | None,
    ) -> Violation:
        what = format_change(watch.path or "", change.kind, change.zxid)
        proof = RequestProof(reply, watch, change.write)
        proof.notes.append(
            f"{proof.name(watch)} asked to be notified when {watch.path} changes. {what}. "
            f"{proof.name(reply)}, in the same session as {proof.name(watch)}, saw a state with "
            "that change, but no event for it had arrived."
        )
        notified = "never notified, even though"
        if late_event:
            proof.events.append(self._index.event_at(late_event.line))
            notified = "notified only after"
        message = (
            f"{format_request_origin(watch)} had set a watch, and {what}, but the session was "
            f"{notified} its request {format_request_origin(reply)} was answered from zxid "
            f"{format_zxid(reply.position)}"
        )
        rule = (
            FindingCode.WATCH_EVENT_LATE.rule if late_event else FindingCode.WATCH_EVENT_LOST.rule
        )
        return proof.build(rule, message, detected_at=reply.completion_line)

    def _explain_unrequested_event(self, event: ReceivedEvent) -> Violation:
        targets = rules.list_targets(event.type, event.path)
        watches = (watch for target in targets for watch in self._watches.get(target, ()))
        earlier = (watch for watch in watches if watch.invoke_line < event.line)
        watch = max(earlier, key=call_zxid, default=None)
        proof = self._start_proof(event, watch)
        proof.notes.append(
            f"Each watch asks for one event. Session {self._session.name} got more such events "
            f"for {event.path} than it had set watches."
        )
        if watch:
            detail = f"though the watch set by {format_request_origin(watch)} had already fired"
            return self._explain_event(
                FindingCode.WATCH_EVENT_DUPLICATED.rule, proof, event, detail
            )
        detail = "though the session had set no such watch"
        return self._explain_event(FindingCode.WATCH_EVENT_UNREQUESTED.rule, proof, event, detail)

    def _start_proof(self, event: ReceivedEvent, *calls: ZooKeeperCall | None) -> RequestProof:
        proof = RequestProof(*calls)
        proof.events.append(self._index.event_at(event.line))
        return proof

    def _explain_event(
        self, rule: Rule, proof: RequestProof, event: ReceivedEvent, detail: str
    ) -> Violation:
        change = f"{event.path} was {rules.format_event_verb(event.type)}"
        message = f"session {self._session.name} was notified that {change}, {detail}"
        return proof.build(rule, message, detected_at=event.line)


def _get_watch_zxid(read: ZooKeeperCall) -> int:
    return read.position if read.is_ok and read.position is not None else UNKNOWN_ZXID
