"""Check ZooKeeper's guarantees for watch events.

- W1: An event arrives before any reply in its session that reflects the change.
- W2: Each watch fires exactly one event, of the right type.
- W3: Events arrive in the order of the changes.
- W4: No event is lost, even if the session moves to another server.
- W5: No event arrives without a change, or without a watch.
- W6: No event arrives after the end of its session.

See the ZooKeeper paper (USENIX ATC 2010), sections 2.1 and 2.3. An event is required only if a
later reply in its session shows that the server had applied the change. A sync reply does not show
that, because it names an index that the server may not have applied yet.

These rules need the zxid of each event, and the committed log. Where either is missing, those of
watch_evidence.py apply.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import cached_property

from msgspec import UNSET, Struct

from weaklink.checker.base.op_queries import call_zxid, group_by, is_list, running_max
from weaklink.checker.base.violation import Violation
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.checker.proof.rules import Rule
from weaklink.checker.zookeeper.request import (
    READ,
    SYNC,
    ZooKeeperCall,
    format_request,
    format_request_origin,
)
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.tree_model import (
    CHILD,
    CHILD_EVENTS,
    DATA_EVENTS,
    DELETED,
    ReplayTree,
)
from weaklink.checker.zookeeper.watch_evidence import (
    ReceivedEvent,
    RequestedChanges,
    SessionEvidenceChecker,
    SessionWatches,
)
from weaklink.checker.zookeeper.watch_rules import (
    DISCONNECTED,
    WatchTarget,
    format_change,
    format_event_verb,
    list_targets,
    watch_target,
)
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.op import WATCH, Op

NO_WATCH_ERRORS = frozenset({"no-node", "refused"})  # A read that failed with these set no watch.


class DeliveredWatchEvent(Struct, frozen=True, gc=False):
    """A watch event that a client received.

    Attributes:
        line: The event's index in `history.ops`.
        position: The zxid of the change.
    """

    line: int
    type: str
    path: str
    position: int
    node: str | None

    @property
    def targets(self) -> list[WatchTarget]:
        """The watches that could have produced this event."""
        return list_targets(self.type, self.path)

    @property
    def description(self) -> str:
        """The event as text, such as "/a was deleted at zxid 1:5"."""
        return format_change(self.path, self.type, self.position)


class ZooKeeperWatchChecker:
    """Collects the watches and events of all sessions, and checks rules W1 to W6.

    `index` is the parsed history. `tree` is a model of the znode tree. The caller must replay
    ZooKeeper's committed log on `tree` before calling `check`.

    Attributes:
        session_zxids: The zxid that created each session.
        event_count: The number of events that clients received.
        expected_count: The number of watches that had to fire. `check` computes it.
    """

    def __init__(self, index: ZooKeeperHistoryIndex, tree: ReplayTree) -> None:
        self.index = index
        self.tree = tree
        self.events: dict[str, list[DeliveredWatchEvent]] = defaultdict(list)
        self.moves: dict[str, list[int]] = defaultdict(list)  # Indexes in `history.ops`.
        self.session_zxids: dict[str, int] = {}
        self._received: dict[str, list[ReceivedEvent]] = defaultdict(list)  # Also without zxids.
        self._resets: dict[str, list[int]] = defaultdict(list)
        for line, op in enumerate(index.history.ops):
            if op.process != WATCH or op.session is UNSET:
                continue
            session = str(op.session)
            has_zxid = type(op.position) is int
            if op.f == "session" and op.value == "moved":
                self.moves[session].append(line)
            elif op.f == "session" and op.value == "opened" and has_zxid:
                self.session_zxids.setdefault(session, op.position)
            elif op.f == "session" and op.value == DISCONNECTED:
                self._resets[session].append(line)
            elif op.f == "watch" and is_list(op.value, 2):
                type_, path = map(str, op.value)
                self._received[session].append(ReceivedEvent(line, type_, path))
                if has_zxid and op.position > 0:  # Before version 3.9, it is -1.
                    self.events[session].append(
                        DeliveredWatchEvent(line, type_, path, op.position, op.node or None)
                    )
        self.event_count = sum(map(len, self._received.values()))
        self.expected_count = 0
        # By session, the reads that set a watch.
        self.registered: dict[str, list[ZooKeeperCall]] = defaultdict(list)
        # The reads that may have set a watch. A read without a reply may name no session.
        self.maybe_registered: dict[WatchTarget, list[ZooKeeperCall]] = defaultdict(list)
        for req in (req for req in index.requests if req.sets_watch):
            if req.is_ok and req.position is not None and req.session is not None:
                self.registered[req.session].append(req)
            elif not (req.is_failed and req.code in NO_WATCH_ERRORS):
                self.maybe_registered[watch_target(req)].append(req)

    def check(self, close_zxids: Mapping[str, int]) -> Iterator[Violation]:
        """Yield violations for watch events that were wrong, late, reordered or missing.

        This checks the watch rules W1 to W6. ZooKeeper's committed log must already have been
        replayed on the model tree. `close_zxids` maps each session ID to the zxid at which the
        session ended.
        """
        responses = (req for req in self.index.with_zxid if req.kind != SYNC and req.f != "close")
        replies = group_by(responses, lambda req: req.session)
        if _count_events_without_session(self.index):
            return
        for name in sorted({*self._received, *self.registered}):
            session_replies = sorted(replies.get(name, []), key=lambda req: req.completion_line)
            violations: list[Violation] = []
            has_zxids = len(self.events[name]) == len(self._received[name])
            is_exact = has_zxids and not self._resets[name]
            if is_exact:
                session = _SessionWatchChecker(self, name, session_replies)
                violations += session.check_delivered_events(close_zxids.get(name))
                violations += session.find_missing_events()
            yield from violations
            newest = max(map(call_zxid, session_replies), default=0)
            is_logged = bool(self.index.log.entries) and self.index.log.has_prefix_through(newest)
            if not violations and not (is_exact and is_logged):
                yield from self._check_without_log(name, session_replies, close_zxids.get(name))

    def _check_without_log(
        self, name: str, replies: list[ZooKeeperCall], close_zxid: int | None
    ) -> Iterator[Violation]:
        session = SessionWatches(
            name,
            self._received[name],
            self.registered[name],
            self.maybe_registered,
            replies,
            self.moves[name],
            self._resets[name],
            close_zxid,
        )
        checker = SessionEvidenceChecker(self.index, self._requested_changes, session)
        yield from checker.check()
        self.expected_count += checker.expected_count

    @cached_property
    def _requested_changes(self) -> RequestedChanges:
        return RequestedChanges(self.index)


def find_watch_gap(index: ZooKeeperHistoryIndex) -> Gap | None:
    """Return the gap for the watches that cannot be checked, if there are any."""
    reads = (req for req in index.requests if req.sets_watch and req.is_ok)
    if count := sum(req.position is None or req.session is None for req in reads):
        subject = f"the zxid or the session of {pluralize(count, 'read')} that set a watch"
    elif count := _count_events_without_session(index):
        subject = f"the session of {pluralize(count, 'watch event')}"
    elif not index.with_zxid and index.history.observations("watch"):
        subject = "the zxid of every reply"
    else:
        return None
    return Gap(
        GapCode.CHECK_SKIPPED,
        f"watches were not checked: the history lacks {subject}",
        "Record `position` and `session` in each reply, and `session` in each watch event.",
    )


def _count_events_without_session(index: ZooKeeperHistoryIndex) -> int:
    return sum(op.session is UNSET for op in index.history.observations("watch"))


class _SessionWatchChecker:
    """Checks the watches and events of one session.

    `watches` is the parent checker, which has collected the watches and events of all sessions.
    `replies` are this session's answered requests that have a zxid, excluding syncs and closes,
    in the order of their completions.
    """

    def __init__(
        self, watches: ZooKeeperWatchChecker, name: str, replies: list[ZooKeeperCall]
    ) -> None:
        self._parent = watches
        self._name = name
        self._events = watches.events[name]
        self._log = watches.index.log
        self._tree = watches.tree
        self._registered = group_by(sorted(watches.registered[name], key=call_zxid), watch_target)
        self._replies = replies
        self._reply_lines = [req.completion_line for req in self._replies]
        self._newest_replies = running_max(self._replies, call_zxid)
        self._last_fired: dict[WatchTarget, DeliveredWatchEvent] = {}
        self._reads = [req for req in self._replies if req.kind == READ]
        self._used_uncertain_watches: set[int] = set()  # By the line of the invocation.

    def check_delivered_events(self, close_zxid: int | None) -> Iterator[Violation]:
        """Yield violations for watch events that are wrong, unrequested, out of order or late.

        `close_zxid` is the zxid at which the session ended, or None if it did not.
        """
        maxima = running_max(self._events, lambda event: event.position)
        for event, newest in zip(self._events, maxima, strict=True):
            if violation := self._check_event_happened(event) or self._check_event_requested(event):
                yield violation
            if event.position < newest.position:
                yield self._explain_reordered_events(event, newest)
            if close_zxid is not None and event.position > close_zxid:
                yield self._explain_event_after_end(event, close_zxid)
            if reply := self._first_reply_since(event.position, event):
                yield self._explain_late_event(event, reply)

    def find_missing_events(self) -> Iterator[Violation]:
        """Yield a violation for each watch that should have fired but did not."""
        for target, watches in sorted(self._registered.items()):
            changes = self._tree.changes_for(*target)
            last = None
            for watch in watches:
                change = changes.first_after(call_zxid(watch))
                if change is None or change == last or not self._log.has_prefix_through(change[0]):
                    continue
                position, type_ = last = change
                self._parent.expected_count += 1
                event = self._find_fired_event(target, watch, position)
                reply = (
                    None
                    if event and event.position == position
                    else self._first_reply_since(position, event)
                )
                if reply and not self._was_created_and_deleted(target, watch, reply):
                    message = (
                        f"{format_request_origin(watch)} had set a watch, and "
                        f"{format_change(target[0], type_, position)}, but the session was never "
                        f"notified, even though its request {format_request_origin(reply)} was "
                        f"answered from zxid {format_zxid(reply.position)}"
                    )
                    proof = self._prove_lost_event(watch, position, type_, reply)
                    yield proof.build(
                        FindingCode.WATCH_EVENT_LOST.rule,
                        message,
                        detected_at=reply.completion_line,
                    )

    def _check_event_happened(self, event: DeliveredWatchEvent) -> Violation | None:
        """Return a violation if the event reports a change that did not happen at its zxid."""
        position = event.position
        path = event.path
        data, children = (
            self._tree.changes_for(path, kinds) for kinds in (DATA_EVENTS, CHILD_EVENTS)
        )
        happened = data.kinds_between(position - 1, position) + children.kinds_between(
            position - 1, position
        )
        if event.type in happened or not self._log.has_prefix_through(position):
            return None
        if self._is_missed_change(event):
            return None
        proof = self._start_event_proof(event)
        proof.quote_log(self._log, position)
        if not happened and (code := self._tree.rejections.get(position)):
            premise = "After the entries before it"
            misnumbered = self._tree.first_misnumbered_zxid
            if misnumbered is not None and misnumbered < position:
                premise += " (whose znodes keep the wrong numbers that they got)"
            proof.notes.append(f"{premise}, this one must fail ({code}), and change nothing.")
        actual = " and ".join(map(format_event_verb, dict.fromkeys(happened))) or "not touched"
        proof.notes.append(f"At zxid {format_zxid(position)}, {path} was {actual}.")
        proof.notes.append(
            "Each notification must name what happened at its zxid. This one says instead that "
            f"{path} was {format_event_verb(event.type)}."
        )
        if happened:
            detail = f", but the znode was actually {format_event_verb(happened[0])}"
            return self._explain_bad_event(FindingCode.WATCH_EVENT_WRONG.rule, proof, event, detail)
        detail = ", though no such change happened at that zxid"
        return self._explain_bad_event(
            FindingCode.WATCH_EVENT_WITHOUT_CHANGE.rule, proof, event, detail
        )

    def _is_missed_change(self, event: DeliveredWatchEvent) -> bool:
        """Return whether an event reports an earlier change, which its session missed in a move.

        The new server derives such events from its current tree, before it answers any read.
        """
        read = self._last_read_before(event.line)
        if not self._changed_server(read.completion_line if read else -1, event.line, event.node):
            return False
        kinds = CHILD_EVENTS if event.type == CHILD else DATA_EVENTS
        zxid, last_change = self._tree.changes_for(event.path, kinds).last_through(event.position)
        if zxid <= call_zxid(read):
            return False
        return event.type == CHILD or (last_change == DELETED) == (event.type == DELETED)

    def _last_read_before(self, line: int) -> ZooKeeperCall | None:
        count = bisect_left(self._reads, line, key=lambda req: req.completion_line)
        return self._reads[count - 1] if count else None

    def _use_uncertain_watch(self, event: DeliveredWatchEvent) -> bool:
        """Attribute `event` to an earlier read that may have set a watch, if one is left."""
        for target in event.targets:
            for read in self._parent.maybe_registered.get(target, ()):
                if (
                    read.session in (None, self._name)
                    and read.invoke_line < event.line
                    and read.invoke_line not in self._used_uncertain_watches
                ):
                    if event.type != DELETED:  # A deletion may have fired the other kind of watch.
                        self._used_uncertain_watches.add(read.invoke_line)
                    return True
        return False

    def _check_event_requested(self, event: DeliveredWatchEvent) -> Violation | None:
        """Return a violation if the session received `event` without a watch for it.

        A watch fires only once, so a watch that has already fired does not count. A deletion may
        produce either one event for the data and child watches together, or one event for each.
        """
        for target in event.targets:
            since = self._last_fired[target].position if target in self._last_fired else -1
            if any(
                since <= call_zxid(watch) < event.position
                for watch in self._registered.get(target, ())
            ):
                self._last_fired[target] = event
                return None
        # Recipes set watches that the history does not show.
        if self._use_uncertain_watch(event) or self._parent.index.foreign_ops:
            return None
        if watch := self._find_last_watch(event):
            proof = RequestProof(watch)
            proof.cite_event(self._to_op(self._last_fired[watch_target(watch)]))
            proof.cite_event(self._to_op(event))
            proof.notes.append(
                f"Each watch asks for one event. The session set no other watch on {event.path} "
                f"between {proof.name(watch)} and the second event, which must therefore not "
                "have been sent."
            )
            detail = f", though the watch set by {format_request_origin(watch)} had already fired"
            return self._explain_bad_event(
                FindingCode.WATCH_EVENT_DUPLICATED.rule, proof, event, detail
            )
        proof = self._start_event_proof(event)
        proof.notes.append(
            f"Session {self._name} had set no watch for this change of {event.path}. Only a "
            "watch may cause a notification, so it should have got none."
        )
        detail = ", though the session had set no such watch"
        return self._explain_bad_event(
            FindingCode.WATCH_EVENT_UNREQUESTED.rule, proof, event, detail
        )

    def _explain_event_after_end(self, event: DeliveredWatchEvent, close_zxid: int) -> Violation:
        """Build the violation for an event whose change follows the end of its session."""
        ended = format_zxid(close_zxid)
        close = self._parent.index.write_by_zxid.get(close_zxid)
        if close and close.f == "close" and close.session == self._name:
            proof = self._start_event_proof(event, close)
            proof.notes.append(
                f"Session {self._name} was closed by {proof.name(close)}, at zxid {ended}."
            )
        else:
            proof = self._start_event_proof(event)
            proof.quote_log(self._log, close_zxid)
            proof.notes.append(f"Session {self._name} was closed at zxid {ended}.")
        proof.notes.append(
            "Its watches ended with it, so it must not be notified of any later change. It was "
            f"notified of one at zxid {format_zxid(event.position)}."
        )
        detail = f", though the session had ended at zxid {ended}"
        return self._explain_bad_event(
            FindingCode.WATCH_EVENT_AFTER_SESSION_END.rule, proof, event, detail
        )

    def _explain_late_event(self, event: DeliveredWatchEvent, reply: ZooKeeperCall) -> Violation:
        """Build the violation for a watch event that was delivered too late.

        ZooKeeper must notify a session of a change before the session can see the change. Here
        `reply` already reflected the change, and arrived before `event`.
        """
        message = (
            f"{format_request_origin(reply)} was answered from zxid {format_zxid(reply.position)} "
            f"before its session was notified that {event.description}"
        )
        if watch := self._find_last_watch(event):
            message += f"; {format_request(watch)} had set a watch for that change"
        proof = RequestProof(reply)
        op = self._to_op(event)
        name = proof.name(reply)
        proof.add_edge(reply, op, "delivery", f"The client got the reply to {name} first.")
        label = (
            f"The event says that {event.path} was {format_event_verb(event.type)} at "
            f"{proof.cite_event(op)}. {name} saw the state at zxid {format_zxid(reply.position)}, "
            "which includes that change. Clients must be notified before they see it."
        )
        proof.add_edge(op, reply, "required", label)
        return proof.build(FindingCode.WATCH_EVENT_LATE.rule, message, detected_at=event.line)

    def _explain_reordered_events(
        self, event: DeliveredWatchEvent, newer: DeliveredWatchEvent
    ) -> Violation:
        """Build the violation for an event that arrived after that of a `newer` change."""
        old_op = self._to_op(event)
        new_op = self._to_op(newer)
        old_write = self._find_change(event)
        new_write = self._find_change(newer)
        proof = RequestProof(old_write or new_write, new_write)
        # A change for which the history has no request is represented by its event.
        first = old_write or old_op
        second = new_write or new_op
        label = (
            f"{event.path} was {format_event_verb(event.type)} at {proof.cite_event(old_op)}. "
            f"{newer.path} was {format_event_verb(newer.type)} later, at "
            f"{proof.cite_event(new_op)}."
        )
        proof.add_edge(first, second, "zxid", label)
        label = (
            f"The client was notified of the change at zxid {format_zxid(newer.position)} first. "
            "Events must arrive in the order of their changes."
        )
        evidence = [op for op, write in ((new_op, new_write), (old_op, old_write)) if write]
        proof.add_edge(second, first, "required", label, evidence)
        detail = f" only after it had been notified that {newer.description}"
        return self._explain_bad_event(
            FindingCode.WATCH_EVENTS_REORDERED.rule, proof, event, detail
        )

    def _prove_lost_event(
        self, watch: ZooKeeperCall, position: int, type_: str, reply: ZooKeeperCall
    ) -> RequestProof:
        """Prove that `reply` showed the change at zxid `position` before `watch` had fired."""
        change = self._parent.index.write_by_zxid.get(position)
        proof = RequestProof(reply, watch, change)
        if change is None:
            proof.quote_log(self._log, position)
        proof.notes.append(
            f"{proof.name(watch)} asked to be notified when {watch.path} changes. "
            f"{format_change(watch.path or '', type_, position)}. {proof.name(reply)}, in the "
            f"same session as {proof.name(watch)}, saw a state with that change, but no event for "
            "it had arrived."
        )
        return proof

    def _find_last_watch(self, event: DeliveredWatchEvent) -> ZooKeeperCall | None:
        """Return this session's last read that set a watch which `event` could have fired."""
        watches = (watch for target in event.targets for watch in self._registered.get(target, ()))
        earlier = (watch for watch in watches if call_zxid(watch) < event.position)
        return max(earlier, key=call_zxid, default=None)

    def _find_change(self, event: DeliveredWatchEvent) -> ZooKeeperCall | None:
        """Return the write that changed the event's znode at the event's zxid, if it is known."""
        changes = self._tree.changes_for(event.path, (*DATA_EVENTS, CHILD))
        if not changes.kinds_between(event.position - 1, event.position):
            return None
        return self._parent.index.write_by_zxid.get(event.position)

    def _to_op(self, event: DeliveredWatchEvent) -> Op:
        return self._parent.index.event_at(event.line)

    def _find_fired_event(
        self, target: WatchTarget, watch: ZooKeeperCall, position: int
    ) -> DeliveredWatchEvent | None:
        """Return the event that notified the session of a change, or None if none did.

        `position` is the zxid of the change. `watch` is the read that set the watch on `target`. If
        the session has since moved to another server, an event for a later change also counts.
        """
        path, event_types = target
        for event in self._events:
            if event.path == path and event.type in event_types and event.position >= position:
                if event.position == position or self._changed_server(
                    watch.completion_line, event.line, event.node
                ):
                    return event
        return None

    def _first_reply_since(
        self, position: int, before: DeliveredWatchEvent | None
    ) -> ZooKeeperCall | None:
        """Return the session's first reply whose zxid is at least `position`, or None."""
        end = bisect_left(self._reply_lines, before.line) if before else len(self._reply_lines)
        i = bisect_left(self._newest_replies, position, 0, end, key=call_zxid)
        return self._replies[i] if i < end else None

    def _was_created_and_deleted(
        self, target: WatchTarget, watch: ZooKeeperCall, reply: ZooKeeperCall
    ) -> bool:
        """Return whether a watch was allowed to miss the creation of a znode.

        ZooKeeper sends no event if the znode was created and deleted again while the session was
        moving to another server.

        `watch` is the `exists` call that set the watch on `target`. `reply` is the session's first
        reply at or after the zxid of the creation.
        """
        existed = watch.f != "exists" or watch.result is not None
        last_read = self._last_read_before(reply.completion_line) or watch
        if existed or not self._changed_server(
            last_read.completion_line, reply.completion_line, last_read.node
        ):
            return False
        i = bisect_left(self._reply_lines, reply.completion_line)
        reads = (req.position for req in self._replies[i:] if req.kind == READ)
        # Only a read shows the new server's state. A retried write may get a cached reply.
        read_zxid = next(reads, None)
        if read_zxid is None or not self._log.has_prefix_through(read_zxid):
            return True  # The znode may have been deleted by then.
        return DELETED in self._tree.changes_for(*target).kinds_between(call_zxid(watch), read_zxid)

    def _changed_server(self, start_line: int, end_line: int, node: str | None) -> bool:
        """Return whether the session reconnected between two positions in the history.

        A reconnection is either recorded in the history, or inferred because the replies between
        `start_line` and `end_line` came from different servers. `node` is one more server that the
        session used in that range, or None if unknown.
        """
        if any(start_line < line < end_line for line in self._parent.moves[self._name]):
            return True
        replies = self._replies[
            bisect_left(self._reply_lines, start_line) : bisect_right(self._reply_lines, end_line)
        ]
        return len({node, *(req.node for req in replies)} - {None}) > 1

    def _start_event_proof(
        self, event: DeliveredWatchEvent, *related: ZooKeeperCall
    ) -> RequestProof:
        """Show a wrong event with the write that caused it, or else the read that asked for it.

        If the history has neither, the event is shown without them.
        """
        proof = RequestProof(self._find_change(event) or self._find_last_watch(event), *related)
        proof.cite_event(self._to_op(event))
        return proof

    def _explain_bad_event(
        self, rule: Rule, proof: RequestProof, event: DeliveredWatchEvent, detail: str
    ) -> Violation:
        through = f" through {event.node}" if event.node else ""
        message = f"session {self._name} was notified{through} that {event.description}{detail}"
        return proof.build(rule, message, detected_at=event.line)
