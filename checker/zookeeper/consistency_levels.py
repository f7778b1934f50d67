"""Determine the strongest consistency model that a history satisfies.

From strongest to weakest, the models are linearizability, ZooKeeper's guarantee (ordered sequential
consistency), sequential consistency, and the session guarantees. Each implies the weaker ones.

Linearizability is checked by the register checker if the history has only register operations, and
by zxid otherwise. Sequential consistency follows from the zxid order if only real-time rules were
violated; otherwise a bounded search decides it. The session guarantees are violated if the zxids of
a session go back. Otherwise they are checked by the values, if the written values are unique.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from graphlib import CycleError, TopologicalSorter
from itertools import combinations, pairwise
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.base.op_queries import MalformedHistoryError, call_zxid
from weaklink.checker.interface import CheckBudget, CheckResult, Detail, Verdict
from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.models.register import CasRegisterModel
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.zookeeper.order_search import MAX_CONFIGS, check_by_search
from weaklink.checker.zookeeper.replay.checker import UPDATE_TYPES
from weaklink.checker.zookeeper.request import (
    READ,
    SYNC,
    WRITE,
    ZooKeeperCall,
    format_request_origin,
)
from weaklink.checker.zookeeper.session_order import REGISTER_OPS, SessionChains
from weaklink.checker.zookeeper.tree_model import CHILD, DATA_EVENTS, DELETED, ReplayTree
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex, group_by_session
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import History

LINEARIZABLE = "linearizable"
ZOOKEEPER = "zookeeper"
SEQUENTIAL = "sequential"
SESSION = "session guarantees"
NONE = "none"
CONSISTENCY_LEVELS = (LINEARIZABLE, ZOOKEEPER, SEQUENTIAL, SESSION)

WATCH_CLAUSES = frozenset({"W1", "W2", "W3", "W4", "W5", "W6"})
# Clauses whose violation rules out linearizability.
ORDER_CLAUSES = frozenset({"Z1", "Z2", "Z3", "Z4", "Z5", "Z6", "Z10", "Z11"})
REAL_TIME_CLAUSES = frozenset({"Z1", "Z4", "Z5"})
# The only violation of Z1 after which the zxids do not define a sequential order.
MAX_FALLBACK_CONFIGS = 3000  # The search limit once the zxids have shown a violation.

VALID_PHRASES = {
    LINEARIZABLE: "linearizable, which is more than ZooKeeper guarantees",
    ZOOKEEPER: "as consistent as ZooKeeper guarantees",
    SEQUENTIAL: "sequentially consistent",
    SESSION: "the session guarantees hold",
}
INVALID_PHRASES = {
    LINEARIZABLE: "not linearizable",
    ZOOKEEPER: "less consistent than ZooKeeper guarantees",
    SEQUENTIAL: "not sequentially consistent",
    SESSION: "not even the session guarantees hold",
}
UNKNOWN_PHRASES = {
    LINEARIZABLE: "whether it is linearizable is not known",
    ZOOKEEPER: "whether it is as consistent as ZooKeeper guarantees is not known",
    SEQUENTIAL: "whether it is sequentially consistent is not known",
    SESSION: "whether the session guarantees hold is not known",
}


def add_consistency_levels(
    zk_result: CheckResult, index: ZooKeeperHistoryIndex, budget: CheckBudget
) -> CheckResult:
    """Return `zk_result` with the verdicts of all consistency models added to its `data`.

    The new keys are `models` (a verdict for each), `strongest` (a model, "none" or "unknown"),
    `statement` (a one-sentence summary) and `why_not` (the reason for each model that is not
    valid).
    """
    results = dict(zip(CONSISTENCY_LEVELS, _check_levels(zk_result, index, budget), strict=True))
    verdicts = {name: result.verdict for name, result in results.items()}
    fallback = Verdict.UNKNOWN if results[SESSION].verdict == Verdict.UNKNOWN else NONE
    strongest = next(
        (name for name in CONSISTENCY_LEVELS if results[name].verdict == Verdict.VALID), fallback
    )
    level_data = {
        "strongest": strongest,
        "statement": format_level_summary(verdicts),
        "models": verdicts,
        "violated_levels": {
            name: result.message for name, result in results.items() if result.message
        },
    }
    result = replace(zk_result, data={**zk_result.data, **level_data})
    is_incomplete = zk_result.verdict != Verdict.UNKNOWN and Verdict.UNKNOWN in verdicts.values()
    if is_incomplete and (limit := budget.exceeded_limit()):
        return replace(result, omitted=(Detail.CONSISTENCY_LEVELS,), omitted_because=limit)
    return result


def format_level_summary(verdicts: dict[str, Verdict]) -> str:
    """Summarize the verdicts of all consistency models in one sentence.

    >>> verdicts = dict.fromkeys(CONSISTENCY_LEVELS, "valid")
    >>> format_level_summary(verdicts)
    'linearizable, which is more than ZooKeeper guarantees'
    >>> format_level_summary(verdicts | {"linearizable": "invalid"})
    'not linearizable, but as consistent as ZooKeeper guarantees'
    """
    strongest = next(
        (i for i, name in enumerate(CONSISTENCY_LEVELS) if verdicts[name] == Verdict.VALID),
        len(CONSISTENCY_LEVELS),
    )
    parts = []
    violated = [
        name for name in CONSISTENCY_LEVELS[:strongest] if verdicts[name] == Verdict.INVALID
    ]
    if violated:
        parts.append(INVALID_PHRASES[violated[-1]])
    if strongest < len(CONSISTENCY_LEVELS):
        parts.append(("but " if violated else "") + VALID_PHRASES[CONSISTENCY_LEVELS[strongest]])
    clauses = [", ".join(parts)] if parts else []
    # Models that are stronger than a violated one are violated too, so omit them.
    first = CONSISTENCY_LEVELS.index(violated[-1]) if violated else 0
    clauses += [
        UNKNOWN_PHRASES[name]
        for name in CONSISTENCY_LEVELS[first:strongest]
        if verdicts[name] == Verdict.UNKNOWN
    ]
    return "; ".join(clauses)


def _check_levels(
    zk_result: CheckResult, index: ZooKeeperHistoryIndex, budget: CheckBudget
) -> tuple[CheckResult, CheckResult, CheckResult, CheckResult]:
    """Return the results for four consistency models, from strongest to weakest.

    These are linearizability, ZooKeeper's guarantee (`zk_result` itself), sequential consistency
    and the session guarantees.
    """
    if zk_result.verdict == Verdict.VALID:
        return _check_linearizable(index, budget), zk_result, zk_result, zk_result
    session = _check_session_zxids(zk_result, index) or check_session_guarantees(index, budget)
    sequential = (
        session
        if session.verdict == Verdict.INVALID
        else _check_sequential(zk_result, index, budget)
    )
    return (
        _infer_linearizability(zk_result),
        zk_result,
        sequential,
        sequential if sequential.verdict == Verdict.VALID else session,
    )


def _check_session_zxids(
    zk_result: CheckResult, index: ZooKeeperHistoryIndex
) -> CheckResult | None:
    """Return an invalid result if the zxids or the log show a request out of its session's order.

    A zxid is part of a reply. It orders states that the values alone do not, such as those of two
    different znodes. A sync is exempt, because it neither reads nor writes.
    """
    for finding in zk_result.findings:
        if finding.code == FindingCode.SESSION_WRITE_SKIPPED:
            return CheckResult.invalid(finding)
    for chain in group_by_session(index):
        for first, second in pairwise(req for req in chain if req.kind != SYNC):
            is_same_state = second.kind == READ and second.position == first.position
            if call_zxid(second) <= call_zxid(first) and not is_same_state:
                pattern = (first.kind == WRITE, second.kind == WRITE)
                names = [name for name, kinds in SESSION_GUARANTEES.items() if kinds == pattern]
                message = f"{names[0]} does not hold"
                finding = FindingCode.NO_VALID_ORDER.finding(message, guarantees=names)
                return CheckResult.invalid(finding)
    return None


def _infer_linearizability(zk_result: CheckResult) -> CheckResult:
    """Derive a linearizability verdict from a ZooKeeper check that did not pass.

    `zk_result` is the invalid or unknown result of checking ZooKeeper's weaker guarantee. If it
    shows operations out of order, the history is not linearizable either. Otherwise the verdict is
    unknown: violations that concern watches, logs or session expiry imply nothing.
    """
    violated = zk_result.data.get("violations")
    if zk_result.verdict == Verdict.INVALID and (violated is None or ORDER_CLAUSES & set(violated)):
        return zk_result
    return replace(zk_result, verdict=Verdict.UNKNOWN)


def _check_linearizable(index: ZooKeeperHistoryIndex, budget: CheckBudget) -> CheckResult:
    """Check the linearizability of a history that satisfies ZooKeeper's guarantee."""
    history = index.history
    log = index.log
    if index.foreign_ops:
        message = (
            "the history does not record the ZooKeeper requests made by these operations: "
            f"{', '.join(index.foreign_ops)}"
        )
        return CheckResult.unknown(FindingCode.INCOMPLETE_HISTORY.finding(message))
    if (fs := {req.f for req in index.requests}) <= REGISTER_OPS:
        if "sync" in fs:  # A sync has no effect on a register.
            history = History([op for op in history.ops if op.f != "sync"])
        return LinearizabilityChecker(CasRegisterModel()).check(history, budget)
    if not index.with_zxid:
        return CheckResult.unknown(
            FindingCode.MISSING_FIELD.finding("the replies have no zxids", field="position")
        )
    if not log.is_complete:
        message = log.missing_reason or "the nodes' logs do not go back to the first entry"
        return CheckResult.unknown(FindingCode.INCOMPLETE_HISTORY.finding(message))
    if conflict := find_real_time_conflict(index):
        return CheckResult.invalid(FindingCode.REAL_TIME_CONFLICT.finding(conflict))
    return CheckResult(Verdict.VALID)


def _check_sequential(
    zk_result: CheckResult, index: ZooKeeperHistoryIndex, budget: CheckBudget
) -> CheckResult:
    """Check whether a history is sequentially consistent.

    This check is needed only if the history did not pass the check of ZooKeeper's own guarantee.
    `zk_result` is the result of that check.
    """
    violated = set(zk_result.data.get("violations", ())) - WATCH_CLAUSES
    if index.with_zxid and zk_result.verdict == Verdict.INVALID and violated <= REAL_TIME_CLAUSES:
        if not zk_result.has_code(FindingCode.ZXID_REUSED):
            return CheckResult(Verdict.VALID)  # The zxid order is a legal sequential order.
    return check_by_search(
        index, budget, MAX_FALLBACK_CONFIGS if index.with_zxid else MAX_CONFIGS, real_time=False
    )


def find_real_time_conflict(index: ZooKeeperHistoryIndex) -> str | None:
    """Describe the first request that violates linearizability, or return None.

    The log must be complete, and the history must satisfy ZooKeeper's guarantee.

    The zxids totally order the writes. A read's result is correct from the last change of its znode
    until the next, so the read can be linearized anywhere in that range of zxids. A read of an
    absent znode may have several ranges. The history is linearizable if and only if each read can
    be assigned a point in its range that respects real time. The earliest point that real time
    allows is always optimal, so one replay of the log and one O(n log n) sweep over the events
    suffice.
    """
    replay = ReplayTree()
    for entry in index.log.entries:
        if entry.error is None and entry.type in UPDATE_TYPES:
            replay.apply(entry.type, entry.value, entry.position, entry.session, entry.time)

    ordered_ops = [*index.writes, *(req for req in index.with_zxid if req.kind == READ)]
    events = [
        (time, is_return, req.invoke_line, req)
        for req in ordered_ops
        for is_return, time in enumerate((req.call_time, req.return_time))
    ]
    max_returned = 0  # The highest linearization point of any completed operation.
    lower_bounds: dict[int, int] = {}
    for _, is_return, line, req in sorted(events):
        point = req.position
        if not is_return:
            lower_bounds[line] = max_returned
            if req.kind != READ and call_zxid(req) <= max_returned:
                message = (
                    f"a client had seen zxid {format_zxid(max_returned)} or later before "
                    f"{format_request_origin(req)} was called"
                )
                return f"{message}, but that write was committed at zxid {format_zxid(point)}"
            continue
        if req.kind == READ:
            point = _earliest_valid_zxid(req, lower_bounds[line], replay)
        if point is None:
            message = (
                f"{format_request_origin(req)} returned the state at zxid "
                f"{format_zxid(req.position)}"
            )
            return (
                f"{message}, but a client had seen the newer zxid "
                f"{format_zxid(lower_bounds[line])} before that read was called"
            )
        max_returned = max(max_returned, point)
    return None


def _earliest_valid_zxid(req: ZooKeeperCall, lower_bound: int, replay: ReplayTree) -> int | None:
    """Return the first zxid from `lower_bound` on at which the read `req` is correct.

    A read is correct at a zxid if its result matches the znode's state at that point in the log.
    Return None if there is no such zxid. `replay` holds every change to every znode.
    """
    if req.f in REGISTER_OPS and req.observed_value is UNSET:
        return min(call_zxid(req), lower_bound)  # It observed no value.
    changes = replay.changes_for(
        req.path or "/", DATA_EVENTS if req.f in REGISTER_OPS else (*DATA_EVENTS, CHILD)
    )
    since, kind = changes.last_through(call_zxid(req))
    if kind != DELETED or req.path == "/":
        return max(lower_bound, since) if changes.last_through(lower_bound)[0] <= since else None
    # The read found no znode, so advance to the next zxid at which the znode is absent.
    while changes.last_through(lower_bound)[1] != DELETED:
        if (change := changes.first_after(lower_bound)) is None:
            return None
        lower_bound = change[0]
    return lower_bound


SESSION_GUARANTEES = {  # For two accesses of a session: (earlier is a write, later is a write).
    "read your writes": (True, False),
    "monotonic reads": (False, False),
    "monotonic writes": (True, True),
    "writes follow reads": (False, True),
}
MAX_COMPARED_PAIRS = 500_000  # The limit for checking one guarantee separately.
INITIAL_VERSION = ("initial",)  # The version before any write.

VersionAccess = tuple[bool, Any]  # Whether the access is a write, and the version.
AccessPairSelector = Callable[[list[VersionAccess]], Iterable[tuple[VersionAccess, VersionAccess]]]


def check_session_guarantees(index: ZooKeeperHistoryIndex, budget: CheckBudget) -> CheckResult:
    """Check the four session guarantees of Terry et al. (PDIS 1994).

    Each location (a register, or the data of a znode) has one version for each value written to it.
    A guarantee constrains the order of two versions that one session accessed:

    - *Read your writes*: a read is not older than the session's earlier writes.
    - *Monotonic reads*: a read is not older than the session's earlier reads.
    - *Monotonic writes*: a write is newer than the session's earlier writes.
    - *Writes follow reads*: a write is newer than the session's earlier reads.

    A guarantee holds if some order of each location's versions satisfies its constraints, which is
    the case if they have no cycle. The verdict is valid if one order satisfies all four, and `data`
    has the verdict for each separately. Monotonic writes can never fail alone, because only reads
    reveal the order.

    Locations to which a value was written twice are ignored, as are rejected requests and the
    existence and children of znodes. With such locations, or with znodes, the verdict is therefore
    unknown if no violation is found.
    """
    if index.foreign_ops:
        message = (
            "the history has operations that are not ZooKeeper requests: "
            f"{', '.join(index.foreign_ops)}"
        )
        return CheckResult.unknown(FindingCode.MALFORMED_HISTORY.finding(message))
    try:
        chains = SessionChains(index.requests, real_time=False)
    except MalformedHistoryError as error:
        return CheckResult.unknown(error.finding())

    ambiguous = {location for (location, _), writers in chains.writers.items() if len(writers) > 1}
    accesses: dict[Hashable, dict[int, list[VersionAccess]]] = {}  # By location and chain.
    required_steps = (
        (chain_id, step)
        for chain_id, chain in enumerate(chains.chains)
        for step in chain
        if step.is_required
    )
    for chain_id, step in required_steps:
        step_accesses = [(True, *written) for written in step.written]
        seen = chains.observed_value(step)
        if seen and seen[0] not in ambiguous:
            location, value = seen
            if value is not None and seen not in chains.writers:
                cause = (
                    f"{format_request_origin(step.request)} read a value that no client had written"
                )
                finding = FindingCode.UNWRITTEN_VALUE.finding(cause)
                return CheckResult.invalid(
                    finding, dict.fromkeys(SESSION_GUARANTEES, Verdict.INVALID)
                )
            if value is None and not chains.registers_only:
                continue
            step_accesses.insert(0, (False, location, INITIAL_VERSION if value is None else value))
        for is_write, location, version in step_accesses:
            if location is not None and location not in ambiguous:
                by_chain = accesses.setdefault(location, {})
                by_chain.setdefault(chain_id, []).append((is_write, version))

    locations = [list(by_chain.values()) for by_chain in accesses.values()]
    if all(_has_version_order(sessions, pairwise) for sessions in locations):
        return _conclude_without_violation(chains, len(ambiguous))

    verdicts = {
        name: _check_guarantee(locations, is_write, budget)
        for name, is_write in SESSION_GUARANTEES.items()
    }
    violated = [name for name, verdict in verdicts.items() if verdict == Verdict.INVALID]
    subject = ", ".join(violated) if violated else "together, the session guarantees"
    message = f"{subject} {'does' if len(violated) == 1 else 'do'} not hold"
    return CheckResult.invalid(
        FindingCode.NO_VALID_ORDER.finding(message, guarantees=violated), verdicts
    )


def _conclude_without_violation(chains: SessionChains, ambiguous_count: int) -> CheckResult:
    """Return the verdict on the session guarantees if the values that were compared obey them."""
    if ambiguous_count:
        message = (
            f"the same value was written more than once to {ambiguous_count} location(s), so reads "
            "cannot be matched to writes"
        )
        finding = FindingCode.AMBIGUOUS_HISTORY.finding(message, count=ambiguous_count)
        return CheckResult.unknown(finding)
    if not chains.registers_only:
        message = "only the data of znodes was compared, not their existence or their children"
        return CheckResult.unknown(FindingCode.AMBIGUOUS_HISTORY.finding(message))
    return CheckResult(Verdict.VALID, None, dict.fromkeys(SESSION_GUARANTEES, Verdict.VALID))


def _check_guarantee(
    locations: list[list[list[VersionAccess]]],
    write_pattern: tuple[bool, bool],
    budget: CheckBudget,
) -> Verdict:
    """Check one session guarantee, such as read your writes, on all registers.

    The verdict is unknown if there are too many accesses to compare, or if the budget runs out.

    Args:
        locations: For each register or znode, and then for each session, the reads and writes.
        write_pattern: Which two accesses of a session the guarantee orders, as
            `(earlier is a write, later is a write)`. Read your writes is `(True, False)`.
        budget: The limits on time and memory.
    """

    def select_pairs(accesses: list[VersionAccess]) -> set[tuple[VersionAccess, VersionAccess]]:
        return {(a, b) for a, b in combinations(accesses, 2) if (a[0], b[0]) == write_pattern}

    pairs_left = MAX_COMPARED_PAIRS
    for sessions in locations:
        pairs_left -= sum(len(accesses) ** 2 // 2 for accesses in sessions)
        if pairs_left < 0 or budget.exceeded_limit():
            return Verdict.UNKNOWN
        if not _has_version_order(sessions, select_pairs):
            return Verdict.INVALID
    return Verdict.VALID


def _has_version_order(
    sessions: list[list[VersionAccess]], select_pairs: AccessPairSelector
) -> bool:
    """Return whether the versions of one register have an order that fits all sessions.

    `sessions` lists each session's reads and writes of the register (or znode), in order.
    `select_pairs` returns the pairs of one session's accesses that must be ordered. In each pair,
    the second access must not have an older version than the first.
    """
    sorter = TopologicalSorter[Any]()
    for accesses in sessions:
        for _, version in accesses:
            if version != INITIAL_VERSION:
                sorter.add(version, INITIAL_VERSION)
        for (_, older), (is_write, newer) in select_pairs(accesses):
            if is_write or older != newer:
                sorter.add(newer, older)
    try:
        sorter.prepare()
    except CycleError:
        return False
    return True
