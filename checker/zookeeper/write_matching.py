"""Find each write in the log: an acknowledged write must be there, and a rejected one must not.

- Z2: If a write is lost, so is every write that its session issued while it was pending. This is
  FIFO client order with several outstanding requests (ZooKeeper paper, section 2.3).
- Z7: The logs of all nodes agree, and their zxids increase.
- Z8: An acknowledged write is in the committed log, at the zxid in its reply.

Indeterminate writes are found by their session and sequence number.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import pairwise

from msgspec.structs import replace

from weaklink.checker.base.op_queries import call_zxid, group_by
from weaklink.checker.base.violation import Violation
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.exhibits import QuotedLogEntry
from weaklink.checker.proof.rules import Rule
from weaklink.checker.zookeeper.committed_log import CommittedEntry, CommittedLog, merge_node_logs
from weaklink.checker.zookeeper.request import (
    ADMIN_OPS,
    LOGGED_ERRORS,
    WRITE,
    ZooKeeperCall,
    format_request_origin,
    last_completion_line,
    parse_requests,
)
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.tree_model import create_flags, list_sub_ops
from weaklink.harness.base.text import pluralize
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import History
from weaklink.harness.history.op import WATCH, Op, error_code
from weaklink.harness.history.values import values_equal

ENTRY_TYPES_BY_OP = {
    "write": ("create", "setData"),
    "cas": ("create", "setData"),
    "close": ("closeSession",),
}
DEFINITE_TREE_ERRORS = frozenset({"no-node", "node-exists", "bad-version", "not-empty"})
NOT_APPLIED_ERRORS = LOGGED_ERRORS | {"unavailable"}


class ZooKeeperHistoryIndex:
    """The requests of a history, the merged log of its nodes, and the zxid of each write.

    Attributes:
        foreign_ops: The names of operations that are not ZooKeeper requests, such as those of
            recipes. They issue requests that the history does not show.
        with_zxid: The requests whose replies have a zxid.
        writes: The writes in zxid order. If a reply has no zxid, it is taken from the log.
        write_by_zxid: One write for each zxid.
        unplaced_writes: The writes whose zxid is in neither a reply nor the log.
    """

    def __init__(self, history: History) -> None:
        self.history = history
        self.requests = parse_requests(history)
        self.log = merge_node_logs(history.node_states)
        others = sorted(
            set(history.invocation_indices) - {req.invoke_line for req in self.requests}
        )
        names = dict.fromkeys(history.ops[line].f for line in others)
        self.foreign_ops = [f for f in names if f not in ADMIN_OPS]
        self.with_zxid = [req for req in self.requests if req.position is not None]
        self.writes: list[ZooKeeperCall] = []
        self.unplaced_writes: list[ZooKeeperCall] = []
        for req in self.requests:
            if req.kind != WRITE:
                continue
            if req.is_failed:
                if _entry_at_reported_zxid(req, self.log) or _is_rejected_outside_log(
                    req, self.log
                ):
                    self.writes.append(req)
            elif req.position is not None:
                self.writes.append(req)
            elif entry := self.log.find_request_entry(req.session, req.seq):
                self.writes.append(replace(req, position=entry.position))
            else:
                self.unplaced_writes.append(req)
        self.writes.sort(key=call_zxid)
        self.write_by_zxid = {
            zxid: group[0] for zxid, group in group_by(self.writes, call_zxid).items()
        }

    def event_at(self, line: int) -> Op:
        """Return the event `history.ops[line]`, with the index by which plots identify it."""
        return replace(self.history.ops[line], index=self.history.op_index(line))

    def find_session_event(self, session: str | None, change: str) -> Op | None:
        """Return the event that records a `change` of a session, such as "opened" or "expired"."""
        line = self._session_event_lines.get((session, change))
        return None if line is None else self.event_at(line)

    @cached_property
    def _session_event_lines(self) -> dict[tuple[str | None, str], int]:
        lines: dict[tuple[str | None, str], int] = {}
        for line, op in enumerate(self.history.ops):
            if op.process == WATCH and op.f == "session":
                lines.setdefault((str(op.session), str(op.value)), line)
        return lines


def group_by_session(index: ZooKeeperHistoryIndex) -> list[list[ZooKeeperCall]]:
    """Return one list of requests per ZooKeeper session, each in the order of sending.

    Only requests with a zxid are included. Requests without a sequence number are grouped by both
    session and process, because only the order within a process is known.

    If the history records session IDs, requests without one are omitted, because their process may
    have switched sessions.
    """
    has_sessions = any(req.session is not None for req in index.requests)
    with_zxid = (req for req in index.with_zxid if req.session is not None or not has_sessions)
    chains = group_by(
        with_zxid, lambda req: (req.session, req.invoke.process) if req.seq is None else req.session
    )
    return [sorted(chain, key=lambda req: req.seq or 0) for chain in chains.values()]


def check_log_consistency(index: ZooKeeperHistoryIndex) -> Iterator[Violation]:
    """Yield violations of the consistency of ZooKeeper's committed log (rule Z7).

    All nodes must have the same entry at each index. Along the log, the epoch must never decrease,
    and the zxid must always increase.
    """
    log = index.log
    if log.conflicts:
        (node_a, entry_a), (node_b, entry_b) = log.conflicts[0]
        first, second = _format_conflicting_entries(entry_a, entry_b)
        message = (
            f"at log index {entry_a.index}, {node_a} holds {first}, but {node_b} holds {second}; "
            f"the logs differ in {pluralize(len(log.conflicts), 'place')}"
        )
        notes = [
            f"Both servers had committed entry {entry_a.index}, so their copies must be equal. "
            "They are not."
        ]
        if (entry_a.error is None) != (entry_b.error is None):
            notes.append("One server applied its entry, and the other rejected its own.")
        quotes = [
            entry_a.quote(node_a, _format_hidden_differences(entry_a, entry_b)),
            entry_b.quote(node_b, _format_hidden_differences(entry_b, entry_a)),
        ]
        yield _make_log_violation(
            FindingCode.LOGS_DIVERGED.rule, message, (entry_a, entry_b), quotes, notes, index
        )
    for previous, entry in pairwise(log.entries):
        if entry.term < previous.term or entry.position <= previous.position:
            message = (
                f"entry {entry.index} of the log ({entry.type}) is at zxid "
                f"{format_zxid(entry.position)}, but the preceding entry {previous.index} "
                f"({previous.type}) is at zxid {format_zxid(previous.position)}"
            )
            yield _explain_log_regression(previous, entry, message, index)
            break


def _explain_log_regression(
    previous: CommittedEntry, entry: CommittedEntry, message: str, index: ZooKeeperHistoryIndex
) -> Violation:
    """Build the violation for an entry whose epoch or zxid cannot follow that of `previous`."""
    quotes = [item.quote(remark=f"in epoch {item.term}") for item in (previous, entry)]
    notes = []
    if entry.term < previous.term:
        rule = FindingCode.LOG_EPOCH_DECREASED.rule
        notes.append(
            f"Each new leader begins a higher epoch. So entry {entry.index} must be in epoch "
            f"{previous.term} or later, but it is in epoch {entry.term}."
        )
    else:
        rule = FindingCode.LOG_ZXID_REUSED.rule
        if entry.position < previous.position:
            rule = rule.reword(headline="the positions in the log go backward (zxid)")
        notes.append(
            f"Entry {entry.index} comes later, so its zxid must be higher than "
            f"{format_zxid(previous.position)}. It is {format_zxid(entry.position)}."
        )
    return _make_log_violation(rule, message, (previous, entry), quotes, notes, index)


def check_writes_against_log(index: ZooKeeperHistoryIndex) -> Iterator[Violation]:
    """Yield a violation for each write whose reply contradicts the committed log.

    Examples are an acknowledged write that is missing from the log, and a rejected write that the
    log shows as applied.
    """
    log = index.log
    writes = [req for req in index.requests if req.kind == WRITE]
    for req in writes:
        if (
            req.is_ok
            and req.position is not None
            and (reason := _describe_lost_write(req, req.position, log))
        ):
            message = (
                f"{format_request_origin(req)} was acknowledged at zxid "
                f"{format_zxid(req.position)}, but {reason}"
            )
            proof = RequestProof(req)
            proof.notes.append(
                f"{proof.name(req)} was acknowledged with zxid {format_zxid(req.position)}, so "
                "the servers' final log must show it there, as applied."
            )
            proof.quote_log(log, req.position)
            proof.notes.append(f"Instead, {reason}.")
            # If a new leader dropped the write, the next fault explains the change of leader.
            lost_write = req if log.is_superseded(req.position) else None
            yield proof.build(
                FindingCode.ACKNOWLEDGED_WRITE_LOST.rule, message, lost_write=lost_write
            )
        elif req.is_failed and req.code in NOT_APPLIED_ERRORS and req.f not in ("write", "cas"):
            entry = _entry_at_reported_zxid(req, log) or log.find_request_entry(
                req.session, req.seq
            )
            if entry and entry.error is None and not _is_rejected_outside_log(req, log):
                applied = f"it was applied, at zxid {format_zxid(entry.position)}"
                message = (
                    f"{format_request_origin(req)} was rejected ({req.code}), but the log says "
                    f"{applied}"
                )
                proof = RequestProof(req)
                proof.notes.append(
                    f"{proof.name(req)} was rejected ({req.code}), so it must have changed nothing."
                )
                proof.quote_log(log, entry.position)
                proof.notes.append(
                    f"The entry shown is {proof.name(req)}. It records no error, so it was applied."
                )
                yield proof.build(FindingCode.FAILED_WRITE_VISIBLE.rule, message)
    if log.is_complete:
        numbered = (req for req in writes if req.session is not None and req.seq)
        for session_writes in group_by(numbered, lambda req: req.session).values():
            yield from _find_skipped_writes(session_writes, log)


def matches_entry(req: ZooKeeperCall, entry: CommittedEntry) -> bool:
    """Return whether the ZooKeeper request `req` could have created the log `entry`.

    Session IDs and sequence numbers are compared if both sides have them. Otherwise the operation
    type and the path are compared.
    """
    if req.session is not None and req.seq is not None and entry.session is not None and entry.seq:
        return (entry.session, entry.seq) == (req.session, req.seq)
    if entry.type not in ENTRY_TYPES_BY_OP.get(req.f, (req.f,)):
        return False
    return req.f in ("multi", "close") or entry.value[0] == req.path


def _entry_at_reported_zxid(req: ZooKeeperCall, log: CommittedLog) -> CommittedEntry | None:
    entry = None if req.position is None else log.entry_at(req.position)
    return entry if entry and matches_entry(req, entry) else None


def _is_rejected_outside_log(req: ZooKeeperCall, log: CommittedLog) -> bool:
    """Return whether a write was rejected at a zxid that the saved log does not cover.

    Only errors that depend on the state of the tree count, such as no-node. The reply is then the
    only evidence that the write was ordered at that zxid.
    """
    return (
        req.position is not None
        and req.code in DEFINITE_TREE_ERRORS
        and not log.covers(req.position)
    )


def _describe_lost_write(req: ZooKeeperCall, position: int, log: CommittedLog) -> str | None:
    """Describe how the log contradicts a write that was acknowledged at zxid `position`.

    Returns None if the log has the write, or does not cover that zxid.
    """
    if entry := _entry_at_reported_zxid(req, log):
        if entry.error is not None:
            return f"the log says that it was rejected ({error_code(entry.error)})"
        if not _has_same_value(req, entry):
            return f"the log entry at that zxid is {entry.type} {entry.value}"
        return None
    if not (log.covers(position) or log.is_superseded(position)):
        return None
    if elsewhere := log.find_request_entry(req.session, req.seq):
        return f"it is in the log at zxid {format_zxid(elsewhere.position)}"
    if entry := log.entry_at(position):
        return f"the log has another entry at that zxid ({entry.type})"
    return "the committed log skips that zxid and does not contain the write"


def _find_skipped_writes(writes: Sequence[ZooKeeperCall], log: CommittedLog) -> Iterator[Violation]:
    """Yield a violation for each write that ZooKeeper skipped in a session's order.

    `writes` belong to one session. A write was skipped if it is missing from the log, but a later
    write that was sent while it was pending has been applied. This breaks FIFO client order.
    """
    entries = [(req, log.find_request_entry(req.session, req.seq)) for req in writes]
    applied = [req for req, entry in entries if entry and entry.error is None]
    for req, entry in entries:
        if entry is not None or not req.is_indeterminate:
            continue
        successors = (
            other
            for other in applied
            if (other.seq or 0) > (req.seq or 0)
            and (req.completion_line < 0 or other.invoke_line < req.completion_line)
        )
        if later := min(successors, key=lambda other: other.seq or 0, default=None):
            message = (
                f"{format_request_origin(req)} was lost, but {format_request_origin(later)}, "
                "which the same session sent while the lost write was pending, was applied"
            )
            proof = RequestProof(later, req)
            proof.notes.append(proof.format_session_order(req, later))
            proof.notes.append(
                f"The log is complete, and has no entry for {proof.name(req)}. It has one for "
                f"{proof.name(later)}."
            )
            proof.notes.append(
                f"{proof.name(req)} was still pending when {proof.name(later)} was sent. So the "
                f"servers had to apply {proof.name(req)} first, or else drop both."
            )
            line = last_completion_line(req, later)
            yield proof.build(FindingCode.SESSION_WRITE_SKIPPED.rule, message, detected_at=line)


def _has_same_value(req: ZooKeeperCall, entry: CommittedEntry) -> bool:
    """Return whether the log entry has the same arguments as the request."""
    if req.f == "close":
        return True
    if entry.type not in ENTRY_TYPES_BY_OP.get(req.f, (req.f,)):
        return False
    if req.f in ("write", "cas"):
        return values_equal(entry.value[:2], req.update[1])
    return values_equal(req.value, entry.value) or values_equal(
        _normalize_update(req.f, req.value), _normalize_update(req.f, entry.value)
    )


def _normalize_update(type_: str, value: object) -> object:
    """Return a ZooKeeper write as a list of `(name, *arguments)` tuples to compare."""
    sub_ops = list_sub_ops(type_, value)
    return [
        (f, *args[:2], create_flags(args)) if f == "create" else (f, *args) for f, args in sub_ops
    ]


def _format_conflicting_entries(a: CommittedEntry, b: CommittedEntry) -> tuple[str, str]:
    """Describe two conflicting entries, adding their differing fields if they look the same."""
    phrases = [f"{entry.description} at zxid {format_zxid(entry.position)}" for entry in (a, b)]
    if phrases[0] != phrases[1]:
        return phrases[0], phrases[1]
    fields_a = _format_hidden_differences(a, b)
    fields_b = _format_hidden_differences(b, a)
    return f"{phrases[0]} ({fields_a})", f"the same ({fields_b})"


def _format_hidden_differences(entry: CommittedEntry, other: CommittedEntry) -> str:
    """Return the fields in which `entry` differs from `other` if they look the same, or ""."""
    if (entry.description, entry.position) != (other.description, other.position):
        return ""
    return ", ".join(
        f"{name} {formatting.format_value(getattr(entry, name))}"
        for name in entry.differing_fields(other)
    )


def _make_log_violation(
    rule: Rule,
    message: str,
    entries: Sequence[CommittedEntry],
    quotes: Sequence[QuotedLogEntry],
    notes: Sequence[str],
    index: ZooKeeperHistoryIndex,
) -> Violation:
    """Build a violation of `rule` by the log `entries`, which `quotes` show.

    The requests that created the entries are plotted too, if the history has them.
    """
    writers = ((entry, index.write_by_zxid.get(entry.position)) for entry in entries)
    related = [
        req
        for entry, req in writers
        if req and (req.session, req.seq) == (entry.session, entry.seq or 0)
    ]
    line = (
        last_completion_line(*related)
        if related
        else max([0, *(req.completion_line for req in index.writes)])
    )
    proof = RequestProof(related[-1] if related else None, *related)
    proof.exhibits += quotes
    proof.notes += notes
    for name in dict.fromkeys(proof.name(req) for req in related):
        proof.notes.append(f"{name} is the request behind one of these entries.")
    return proof.build(rule, message, detected_at=line)
