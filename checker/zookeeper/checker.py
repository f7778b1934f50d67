"""The `zookeeper` checker, and its rules about the order of requests.

ZooKeeper's guarantees are weaker than linearizability (Hunt et al., USENIX ATC 2010, section 2.3).
Writes are linearizable, and each session's operations execute in FIFO order. A read may be stale,
but never older than what its session has already seen.

Every reply carries the zxid of the state that it was served from. The zxids determine the only
legal order, so each rule needs just a sort or one replay of the log.

- Z1: No two writes share a zxid. If one update returned before another was invoked, it has the
  smaller zxid. A sync counts as an update: its zxid covers every write that was acknowledged before
  it, and no write that was invoked after it.
- Z2: A session's zxids start at the zxid that created it, never decrease, and increase at a write.
- Z4: Every write that a reply reflects was invoked before the reply.
- Z5: A read after a sync in the same session reflects every write that was acknowledged before the
  sync was invoked.
- Z6: Z2 also holds when the session moves to another server.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import pairwise

from msgspec.structs import replace

from weaklink.checker.base.op_queries import (
    call_zxid,
    count_sorted,
    group_by,
    index_max_before,
    running_max,
)
from weaklink.checker.base.violation import (
    MAX_PLOTTED_VIOLATIONS,
    Violation,
    remaining_suffix,
    result_from_violations,
)
from weaklink.checker.interface import CheckBudget, CheckResult, CheckStages, Detail, StagedChecker
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.checker.zookeeper.committed_log import CommittedLog
from weaklink.checker.zookeeper.consistency_levels import add_consistency_levels
from weaklink.checker.zookeeper.order_search import check_by_search
from weaklink.checker.zookeeper.replay.checker import LogReplayChecker
from weaklink.checker.zookeeper.request import (
    READ,
    SYNC,
    WRITE,
    ZooKeeperCall,
    format_request_origin,
    last_completion_line,
    prepare_for_plot,
)
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.session_expiry import find_early_expirations
from weaklink.checker.zookeeper.tree_model import ReplayTree
from weaklink.checker.zookeeper.watch import ZooKeeperWatchChecker, find_watch_gap
from weaklink.checker.zookeeper.write_matching import (
    ZooKeeperHistoryIndex,
    check_log_consistency,
    check_writes_against_log,
    group_by_session,
)
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import History

WATCH_CLAUSES = tuple(f"W{i}" for i in range(1, 7))
CLAUSES = (*(f"Z{i}" for i in range(1, 12)), *WATCH_CLAUSES)
LOG_CLAUSES = ("Z7", "Z8", "Z9")


class ZooKeeperChecker(StagedChecker):
    """Checks rules Z1 to Z11 and W1 to W6.

    If the replies have no zxids, the checker searches for a legal order instead. The result's
    `data` has these keys:

    - `violations`, `names`: the number of violations by clause and by rule name.
    - `checked`: the clauses that were checked.
    - `not_checked`: the other clauses, each with the reason.
    - `strongest`, `statement`, `models`: see `consistency_levels`.
    """

    name = "zookeeper"

    def check_in_stages(self, history: History, budget: CheckBudget) -> CheckStages:
        """Yield an anomaly for each violated rule, and then the strongest model that holds."""
        with gc_paused():
            index = ZooKeeperHistoryIndex(history)
            result = (
                _check_by_zxid(index, budget) if index.with_zxid else check_by_search(index, budget)
            )
            if index.log.missing_reason is not None and result.has_code(
                FindingCode.SEQUENCE_NUMBER_WRONG
            ):
                # Without a log, the service may use the other numbering scheme for sequential
                # znodes.
                retry = _check_by_zxid(index, budget, number_by_cversion=True)
                result = result if retry.has_code(FindingCode.SEQUENCE_NUMBER_WRONG) else retry
            gaps = (find_watch_gap(index), _find_log_gap(index.log))
            result = replace(result, gaps=tuple(filter(None, gaps)))
            yield replace(result, omitted=(Detail.CONSISTENCY_LEVELS,))
            yield add_consistency_levels(result, index, budget)


def _check_by_zxid(
    index: ZooKeeperHistoryIndex, budget: CheckBudget, *, number_by_cversion: bool = False
) -> CheckResult:
    """Check ZooKeeper's guarantees by using the zxids in the replies to order the requests.

    The verdict is unknown if the budget runs out before a violation is found. `number_by_cversion`
    selects another numbering of sequential znodes; see `ZnodeTreeModel`.
    """
    log = index.log
    replay = ReplayTree(number_by_cversion=number_by_cversion)
    watches = ZooKeeperWatchChecker(index, replay)
    comparison = LogReplayChecker(index, replay)
    violations: list[Violation] = []
    unknown_reason = None
    for found in (  # These generators run lazily, in order. The last two need the replay.
        check_log_consistency(index),
        check_writes_against_log(index),
        check_ordering(index, log.session_zxids | watches.session_zxids),
        comparison.run(),
        find_early_expirations(index, comparison.close_zxids),
        watches.check(comparison.close_zxids),
    ):
        violations += found
        if limit := budget.exceeded_limit():
            message = f"{limit}: not all rules were checked, but those that were checked hold"
            unknown_reason = replace(limit, message=message)
            break

    violations.sort(key=_violation_sort_key)
    unchecked = _find_unchecked_clauses(log, watches)
    data = {
        "operations": len(index.requests),
        "ok": sum(req.is_ok for req in index.requests),
        "compared": comparison.compared_count,
        "log_entries": len(log.entries),
        "events": watches.event_count,
        "watches_fired": watches.expected_count,
        "checked": [clause for clause in CLAUSES if clause not in unchecked],
        "not_checked": unchecked,
        "violations": count_sorted(violation.rule.clause for violation in violations),
        "names": count_sorted(violation.rule.label for violation in violations),
    }
    plotted = [prepare_for_plot(violation) for violation in _select_for_plotting(violations)]
    result = result_from_violations(index.history, plotted, data, unknown_reason)
    if not plotted:
        return result
    result = replace(
        result, findings=tuple(violation.finding for violation in _first_of_each_rule(violations))
    )
    suffix = remaining_suffix(len(violations) - 1, "violation", "violations")
    return replace(result, message=result.anomalies[0].message + suffix)


def _find_log_gap(log: CommittedLog) -> Gap | None:
    if log.missing_reason is None:
        return None
    return Gap(
        GapCode.LOGS_NOT_CHECKED,
        "that the servers' logs agree, that they have every acknowledged write, and that ephemeral "
        f"znodes end with their session (Z7 to Z9) was not checked: {log.missing_reason}",
        "Save each server's committed log as NODE/log.jsonl, and check that directory. Apache "
        "ZooKeeper reports none.",
    )


def _find_unchecked_clauses(log: CommittedLog, watches: ZooKeeperWatchChecker) -> dict[str, str]:
    """Return the ZooKeeper guarantees that could not be checked, each with the reason.

    The keys are rule IDs such as "Z7". A rule cannot be checked if the nodes' logs are missing or
    incomplete, or if the rule concerns watches and none fired or can be checked.
    """
    reason = log.missing_reason
    if reason is None and not log.is_complete:
        spans = ", ".join(f"{first} to {last}" for first, last in log.spans)
        reason = f"the nodes' logs hold only entries {spans}"
    reasons = {} if reason is None else dict.fromkeys(LOG_CLAUSES, reason)
    if gap := find_watch_gap(watches.index):
        reasons |= dict.fromkeys(WATCH_CLAUSES, gap.message)
    elif not watches.event_count and not watches.expected_count:
        reasons |= dict.fromkeys(WATCH_CLAUSES, "no watch fired, and none had to")
    return reasons


def _violation_sort_key(violation: Violation) -> tuple[int, int]:
    """Return a key that sorts violations by the history line that revealed them, then by rule."""
    line = violation.detected_at
    culprit = violation.culprit
    if line < 0 and isinstance(culprit, ZooKeeperCall):
        line = last_completion_line(culprit)
    return line, CLAUSES.index(violation.rule.clause)


def _first_of_each_rule(violations: Sequence[Violation]) -> list[Violation]:
    return [group[0] for group in group_by(violations, lambda v: v.rule.label).values()]


def _select_for_plotting(violations: Sequence[Violation]) -> list[Violation]:
    """Select the violations to plot, starting with the first of each rule."""
    firsts = _first_of_each_rule(violations)
    return [*firsts, *(v for v in violations[: 2 * MAX_PLOTTED_VIOLATIONS] if v not in firsts)][
        :MAX_PLOTTED_VIOLATIONS
    ]


def check_ordering(
    index: ZooKeeperHistoryIndex, session_zxids: Mapping[str, int]
) -> Iterator[Violation]:
    """Yield violations of the real-time order of writes and syncs, and of each session's order.

    These are rules Z1, Z2, Z4, Z5 and Z6, checked in O(n log n) time. `session_zxids` has the zxid
    that created each session, where it is known.
    """
    last_write = index_max_before(
        (req for req in index.writes if not req.is_indeterminate), call_zxid
    )
    yield from _find_reused_zxids(index.writes)
    yield from _check_real_time_order(index, last_write)
    yield from _find_future_reads(index)
    for chain in group_by_session(index):
        session_zxid = session_zxids.get(chain[0].session or "", 0)
        for req in chain:
            if call_zxid(req) < session_zxid:
                yield _explain_older_than_session(index, req, session_zxid)
        yield from _check_session_order(chain, last_write)


# Returns the write with the highest zxid among those that completed before a call was invoked.
LastWriteLookup = Callable[[ZooKeeperCall], ZooKeeperCall | None]


def _find_reused_zxids(writes: Sequence[ZooKeeperCall]) -> Iterator[Violation]:
    """Yield a violation for each pair of writes with the same zxid. `writes` is in zxid order."""
    for pair in pairwise(writes):
        if pair[0].position == pair[1].position:
            first, second = sorted(pair, key=lambda req: req.return_time)
            shared = format_zxid(pair[0].position)
            message = (
                f"{format_request_origin(first)} and {format_request_origin(second)} were both "
                f"given zxid {shared}, but each write must have a unique zxid"
            )
            proof = RequestProof(second, first)
            objection = "They are different writes, so each needs a log entry of its own."
            proof.note_shared_position(first, second, objection)
            yield proof.build(
                FindingCode.ZXID_REUSED.rule,
                message,
                detected_at=last_completion_line(second, first),
            )


def _check_real_time_order(
    index: ZooKeeperHistoryIndex, last_write: LastWriteLookup
) -> Iterator[Violation]:
    """Yield a violation for each write or sync whose zxid contradicts real time (Z1).

    A request must not be ordered before a write or sync that had already returned when the request
    was invoked. `last_write(request)` returns the write with the highest zxid among those that had
    returned by then.
    """
    syncs = [req for req in index.with_zxid if req.kind == SYNC and req.is_ok]
    last_sync = index_max_before(syncs, call_zxid)
    for req in (*index.writes, *syncs):
        position = call_zxid(req)
        write = last_write(req)
        sync = last_sync(req)
        if write and position < call_zxid(write):  # `_find_reused_zxids` reports equal zxids.
            yield _explain_reordering(write, req)
        elif sync and (
            position < call_zxid(sync) or (position == call_zxid(sync) and req.kind != SYNC)
        ):
            yield _explain_reordering(sync, req)


def _explain_reordering(first: ZooKeeperCall, later: ZooKeeperCall) -> Violation:
    """Build the violation for two requests whose zxids contradict their real-time order.

    `first` returned before `later` was invoked, yet the zxids do not put `later` after `first`.
    """
    first_at = format_zxid(first.position)
    later_at = format_zxid(later.position)
    ended = "had completed" if first.kind == SYNC else "had been acknowledged"
    gap = f"{format_duration(later.call_time - first.return_time)} before"
    relation = "not after" if first_at == later_at else "before"
    if later.kind == SYNC:
        rule = FindingCode.STALE_SYNC.rule
        message = (
            f"{format_request_origin(later)} returned zxid {later_at}, though "
            f"{format_request_origin(first)} {ended} "
        )
        message += f"at zxid {first_at}, {gap} the sync was called"
    else:
        rule = FindingCode.WRITES_REORDERED.rule
        message = (
            f"{format_request_origin(later)} was committed at zxid {later_at}, {relation} "
            f"{format_request_origin(first)} "
        )
        message += f"at zxid {first_at}, though that request {ended} {gap} this write was called"
    if first.kind == SYNC and later.kind == SYNC:
        headline = "a request to catch up reached an older state than an earlier one (stale sync)"
        rule = rule.reword(headline=headline)
    elif first.kind == SYNC:
        headline = "a write was ordered before a sync that had already finished (real-time order)"
        rule = rule.reword(headline=headline)
    proof = RequestProof(later, first)
    proof.add_real_time(first, later)
    proof.add_zxid_order(later, first)
    return proof.build(rule, message, detected_at=last_completion_line(later, first))


def _find_future_reads(index: ZooKeeperHistoryIndex) -> Iterator[Violation]:
    """Yield replies whose zxid includes a write that was invoked after the reply (Z4)."""
    zxids = list(map(call_zxid, index.writes))
    latest = running_max(index.writes, lambda req: req.call_time)
    # Z1 covers the real-time order of two writes.
    for req in (req for req in index.with_zxid if req.kind != WRITE):
        i = bisect_right(zxids, call_zxid(req))
        if i and (write := latest[i - 1]).call_time > req.return_time:
            read_at = format_zxid(req.position)
            gap = format_duration(write.call_time - req.return_time)
            source = f"zxid {read_at}, which includes {format_request_origin(write)}"
            message = (
                f"{format_request_origin(req)} was answered from {source}, but the reply arrived "
                f"{gap} before that write was called"
            )
            proof = RequestProof(req, write)
            proof.add_real_time(req, write)
            proof.add_zxid_order(write, req)
            yield proof.build(
                FindingCode.FUTURE_VALUE.rule, message, detected_at=last_completion_line(req, write)
            )


def _check_session_order(
    chain: Sequence[ZooKeeperCall], last_write: LastWriteLookup
) -> Iterator[Violation]:
    """Yield a violation for each request of a ZooKeeper session whose zxid is too old.

    A request's zxid must not be older than that of an earlier request of the session. After a sync,
    it must also include every write that had returned before the sync was invoked.

    Args:
        chain: The session's requests, in order.
        last_write: Returns the newest write that had returned before a given sync was invoked.
    """
    highest: ZooKeeperCall | None = None  # The request with the highest zxid so far.
    newest_non_sync: ZooKeeperCall | None = None  # The same, excluding syncs.
    sync: ZooKeeperCall | None = None  # The sync that must cover the latest write.
    synced_write: ZooKeeperCall | None = None  # That write.
    for req in chain:
        position = call_zxid(req)
        if sync and synced_write and req.kind != SYNC and position < call_zxid(synced_write):
            yield _explain_stale_read(req, sync, synced_write)
            # Also report a violation of session order, which does not depend on real time.
            if newest_non_sync and _is_non_monotonic(req, newest_non_sync):
                yield _explain_non_monotonic(req, newest_non_sync)
        elif highest and _is_non_monotonic(req, highest):
            yield _explain_non_monotonic(req, highest)
        if position >= call_zxid(highest):
            highest = req
        if req.kind != SYNC and position >= call_zxid(newest_non_sync):
            newest_non_sync = req
        if (
            req.kind == SYNC
            and req.is_ok
            and call_zxid(write := last_write(req)) > call_zxid(synced_write)
        ):
            sync = req
            synced_write = write


def _operation_class(req: ZooKeeperCall) -> str:
    if req.kind == SYNC:
        return "sync"
    return "read" if req.kind == READ else "write"


def _explain_older_than_session(
    index: ZooKeeperHistoryIndex, req: ZooKeeperCall, session_zxid: int
) -> Violation:
    """Build the violation for a reply whose zxid is older than the creation of its session."""
    message = (
        f"{format_request_origin(req)} was answered from zxid {format_zxid(req.position)}, but "
        "its session was only created at "
    )
    op_class = _operation_class(req)
    subject = "client read data" if req.kind == READ else f"{op_class} was answered"
    rule = FindingCode.STATE_OLDER_THAN_SESSION.rule.reword(
        label=f"{op_class} older than its session",
        headline=f"a {subject} from before its session began (stale {op_class})",
    )
    proof = RequestProof(req)
    opened = index.find_session_event(req.session, "opened")
    if opened and opened.position == session_zxid:
        label = f"{proof.name(req)} was sent in this session, so the session was opened first."
        proof.add_edge(opened, req, "process", label)
        label = (
            f"{proof.name(req)} was answered at zxid {format_zxid(req.position)}. Its session was "
            f"opened later, at {proof.cite_event(opened)}."
        )
        proof.add_edge(req, opened, "zxid", label)
    else:
        proof.quote_log(index.log, session_zxid)
        proof.notes.append(
            f"{proof.name(req)} was sent in session {req.session}, which exists only from zxid "
            f"{format_zxid(session_zxid)} on. Its reply must name that zxid or a later one, but "
            f"names {format_zxid(req.position)}."
        )
    message += f"zxid {format_zxid(session_zxid)}"
    return proof.build(rule, message, fields={"operation": op_class})


def _is_non_monotonic(req: ZooKeeperCall, newest: ZooKeeperCall) -> bool:
    """Return whether the zxid of `req` goes backwards within a ZooKeeper session.

    `newest` is the session's earlier request with the highest zxid. A lower zxid always counts as
    going backwards. An equal zxid also counts if `req` is a write, because a write creates a new
    zxid. That second rule does not apply if `newest` is a sync.
    """
    position = call_zxid(req)
    newest_position = call_zxid(newest)
    return position < newest_position or (
        position == newest_position and req.kind == WRITE and newest.kind != SYNC
    )


def _explain_stale_read(req: ZooKeeperCall, sync: ZooKeeperCall, write: ZooKeeperCall) -> Violation:
    """Build the violation for a request whose reply did not reflect an earlier write.

    `write` had returned before the session called `sync`, and `req` followed that sync. The reply
    to `req` should therefore have included the write.
    """
    read_at = format_zxid(req.position)
    write_at = format_zxid(write.position)
    gap = format_duration(sync.call_time - write.return_time)
    message = (
        f"{format_request_origin(req)} was answered from zxid {read_at}, though it followed a "
        f"sync in the same session, and {format_request_origin(write)} had been answered at the "
        f"later zxid {write_at}, {gap} before that sync was called"
    )
    proof = RequestProof(req, write, sync)
    label = (
        f"{proof.name(write)} finished before {proof.name(sync)} began. Each sync makes the "
        "client's server catch up with all finished writes."
    )
    proof.add_edge(write, sync, "rt", label)
    proof.add_session_order(sync, req)
    proof.add_zxid_order(req, write)
    return proof.build(
        FindingCode.STALE_READ_AFTER_SYNC.rule, message, detected_at=last_completion_line(req, sync)
    )


def _explain_non_monotonic(req: ZooKeeperCall, newest: ZooKeeperCall) -> Violation:
    """Build the violation for a request whose zxid is older than what its session had seen.

    `newest` is the earlier request of the same session with the highest zxid.
    """
    at = format_zxid(req.position)
    newest_at = format_zxid(newest.position)
    verb = "had been committed at" if newest.kind == WRITE else "had seen"
    contrast = (
        f"though {format_request_origin(newest)}, an earlier request of the same session, {verb} "
        f"zxid {newest_at}"
    )
    if req.kind == WRITE:
        rule = FindingCode.SESSION_WRITES_REORDERED.rule
        if newest.kind != WRITE:
            headline = (
                f"a client's write was ordered before its earlier {_operation_class(newest)} "
                "(FIFO client order)"
            )
            rule = rule.reword(headline=headline)
        message = f"{format_request_origin(req)} was committed at zxid {at}, {contrast}"
    else:
        rule = (
            FindingCode.NON_MONOTONIC_SYNC.rule
            if req.kind == SYNC
            else FindingCode.NON_MONOTONIC_READ.rule
        )
        if req.kind == READ and newest.kind == SYNC:
            headline = "a client read older data than its sync had promised (stale read after sync)"
            rule = rule.reword(headline=headline)
        message = f"{format_request_origin(req)} was answered from zxid {at}, {contrast}"
        if req.node is not None and newest.node is not None and req.node != newest.node:
            headline = f"on another server, {rule.headline}"
            rule = FindingCode.NON_MONOTONIC_AFTER_MOVE.rule.reword(
                label=f"{rule.label} after a move", headline=headline
            )
        elif req.kind == READ and newest.kind == WRITE:
            rule = FindingCode.OWN_WRITE_MISSED.rule
    proof = RequestProof(req, newest)
    if req.position == newest.position and newest.kind == WRITE:
        objection = (
            f"{proof.format_session_order(newest, req)} So {proof.name(req)} needs a higher zxid."
        )
        proof.note_shared_position(newest, req, objection)
    else:
        proof.add_session_order(newest, req)
        proof.add_zxid_order(req, newest)
    return proof.build(
        rule,
        message,
        detected_at=last_completion_line(req, newest),
        fields={"operation": _operation_class(req)},
    )
