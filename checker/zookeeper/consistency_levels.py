"""Which consistency model a history keeps: the strongest of four, and why not the ones above it.

linearizable > zookeeper (ordered sequential consistency) > sequential > session guarantees > none

Each implies those below it. Linearizability is judged by the registers' own checker where a history
has only these, else by zxids; sequential consistency follows from the order of the zxids where only
real time was broken, else it is searched for, though not for long; the session guarantees are
judged where values are unique.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from graphlib import CycleError, TopologicalSorter
from itertools import combinations, pairwise
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.base.op_queries import MalformedHistoryError, call_zxid
from weaklink.checker.base.violation import ConsistencyRule
from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.models.register import CasRegisterModel
from weaklink.checker.zookeeper.log_replay import UPDATE_TYPES
from weaklink.checker.zookeeper.order_search import MAX_CONFIGS, check_by_search
from weaklink.checker.zookeeper.request import READ, ZooKeeperCall, format_request_origin
from weaklink.checker.zookeeper.session_order import REGISTER_OPS, SessionChains
from weaklink.checker.zookeeper.tree_model import CHILD, DATA_EVENTS, DELETED, ReplayTree
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import History

LINEARIZABLE = "linearizable"
ZOOKEEPER = "zookeeper"
SEQUENTIAL = "sequential"
SESSION = "session guarantees"
NONE = "none"
CONSISTENCY_LEVELS = (LINEARIZABLE, ZOOKEEPER, SEQUENTIAL, SESSION)

WATCH_CLAUSES = frozenset({"W1", "W2", "W3", "W4", "W5", "W6"})
# no order explains it
ORDER_CLAUSES = frozenset({"Z1", "Z2", "Z3", "Z4", "Z5", "Z6", "Z10", "Z11"})
REAL_TIME_CLAUSES = frozenset({"Z1", "Z4", "Z5"})
# The one way to break Z1 that leaves no order.
ZXID_REUSED = ConsistencyRule(
    FindingCode.ZXID_REUSED, "zxid used twice", "two writes were given the same zxid", "Z1"
)
MAX_FALLBACK_CONFIGS = 3000  # configurations, where zxids have shown the guarantee to be broken

VALID_PHRASES = {
    LINEARIZABLE: "linearizable, which is more than ZooKeeper promises",
    ZOOKEEPER: "all that ZooKeeper promises",
    SEQUENTIAL: "sequentially consistent",
    SESSION: "each session's own guarantees hold",
}
INVALID_PHRASES = {
    LINEARIZABLE: "not linearizable",
    ZOOKEEPER: "less than ZooKeeper promises",
    SEQUENTIAL: "not sequentially consistent",
    SESSION: "not even each session's own guarantees hold",
}
UNKNOWN_PHRASES = {
    LINEARIZABLE: "whether it is linearizable is not known",
    ZOOKEEPER: "whether it is all that ZooKeeper promises is not known",
    SEQUENTIAL: "whether it is sequentially consistent is not known",
    SESSION: "whether each session's own guarantees hold is not known",
}


def add_consistency_levels(
    zk_result: CheckResult, index: ZooKeeperHistoryIndex, budget: CheckBudget
) -> CheckResult:
    """The checker's result with the ladder in its data: `models` (a verdict each), `strongest` (one
    of them, "none" or "unknown"), and `format_level_summary`, one sentence."""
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
        "why_not": {name: result.cause for name, result in results.items() if result.cause},
    }
    return replace(zk_result, data={**zk_result.data, **level_data})


def format_level_summary(verdicts: dict[str, Verdict]) -> str:
    """The ladder in one sentence.

    >>> format_level_summary({"linearizable": "invalid", "zookeeper": "valid", "sequential": "valid",
    ...            "session guarantees": "valid"})
    'not linearizable, but all that ZooKeeper promises'
    >>> format_level_summary(dict.fromkeys(CONSISTENCY_LEVELS, "valid"))
    'linearizable, which is more than ZooKeeper promises'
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
    # of what is above that, nothing is to be asked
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
    """The result of each of the RUNGS. A model that holds also answers for those below it."""
    if zk_result.verdict == Verdict.VALID:
        return _check_linearizable(index, budget), zk_result, zk_result, zk_result
    session = check_session_guarantees(index, budget)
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


def _infer_linearizability(zk_result: CheckResult) -> CheckResult:
    """Linearizability where the guarantee is not known to hold. What breaks the order of the
    guarantee breaks it too; of watches, logs and the end of sessions it says nothing."""
    violated = zk_result.data.get("violations")
    if zk_result.verdict == Verdict.INVALID and (violated is None or ORDER_CLAUSES & set(violated)):
        return zk_result
    return replace(zk_result, verdict=Verdict.UNKNOWN)


def _check_linearizable(index: ZooKeeperHistoryIndex, budget: CheckBudget) -> CheckResult:
    """Linearizability of a history that keeps the guarantee."""
    history, log = index.history, index.log
    if index.foreign_ops:
        message = f"the requests of {', '.join(index.foreign_ops)} are not in the history"
        return CheckResult.unknown(FindingCode.INCOMPLETE_HISTORY.finding(message))
    if (fs := {req.f for req in index.requests}) <= REGISTER_OPS:
        if "sync" in fs:  # it changes nothing that registers could tell
            history = History([op for op in history.ops if op.f != "sync"])
        return LinearizabilityChecker(CasRegisterModel()).check(history, budget)
    if not index.with_zxid:
        return CheckResult.unknown(
            FindingCode.MISSING_FIELD.finding("the answers name no zxid", field="position")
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
    """Sequential consistency of a history that does not keep the guarantee."""
    violated = set(zk_result.data.get("violations", ())) - WATCH_CLAUSES
    if index.with_zxid and zk_result.verdict == Verdict.INVALID and violated <= REAL_TIME_CLAUSES:
        if not zk_result.has_code(ZXID_REUSED.code):
            return CheckResult(Verdict.VALID)  # the order of the zxids is one
    return check_by_search(
        index, budget, MAX_FALLBACK_CONFIGS if index.with_zxid else MAX_CONFIGS, real_time=False
    )


def find_real_time_conflict(index: ZooKeeperHistoryIndex) -> str | None:
    """Why the history is not linearizable, by the first request that shows it; None if it is. Asks
    for a log that is whole, and a history that keeps ZooKeeper's guarantee.

    The writes have one order, that of their zxids, which the answers name. A read's answer is right
    from the last change of its znode up to the next, and so has a stretch of zxids at which it may
    be placed (where a znode is not there: several). It is linearizable exactly if each can be given
    a place in its stretch so that real time is kept; the earliest place that real time allows is
    always the best one. One sweep over the events, O(n log n), after one replay of the log.
    """
    replay = ReplayTree()
    for entry in index.log.entries:
        if entry.error is None and entry.type in UPDATE_TYPES:
            replay.apply(entry.type, entry.value, entry.position, entry.session, entry.time)
    ordered_ops = [*index.writes, *(req for req in index.with_zxid if req.kind == READ)]
    events = [
        (time, i, req.invoke_line, req)
        for req in ordered_ops
        for i, time in enumerate((req.call_time, req.return_time))
    ]
    max_returned = 0  # the highest place of all that has returned
    lower_bounds: dict[int, int] = {}
    for _, is_return, line, req in sorted(events):
        point = req.position
        if not is_return:
            lower_bounds[line] = max_returned
            if req.kind != READ and call_zxid(req) <= max_returned:
                message = f"what was told before {format_request_origin(req)} was called is of {format_zxid(max_returned)} or later"
                return f"{message}, and it is at zxid {format_zxid(point)}"
            continue
        if req.kind == READ:
            point = _earliest_valid_zxid(req, lower_bounds[line], replay)
        if point is None:
            message = f"{format_request_origin(req)} was told what was right at zxid {format_zxid(req.position)}"
            return f"{message}, but {format_zxid(lower_bounds[line])} had been told of before"
        max_returned = max(max_returned, point)
    return None


def _earliest_valid_zxid(req: ZooKeeperCall, lower_bound: int, replay: ReplayTree) -> int | None:
    """The first zxid from `lower_bound` on at which the answer to a read is right."""
    if req.f in REGISTER_OPS and req.observed_value is UNSET:
        return min(call_zxid(req), lower_bound)  # it tells nothing
    changes = replay.changes_for(
        req.path or "/", DATA_EVENTS if req.f in REGISTER_OPS else (*DATA_EVENTS, CHILD)
    )
    since, kind = changes.last_through(call_zxid(req))
    if kind != DELETED or req.path == "/":
        return max(lower_bound, since) if changes.last_through(lower_bound)[0] <= since else None
    # it saw no znode, so it waits until there is none
    while changes.last_through(lower_bound)[1] != DELETED:
        if (change := changes.first_after(lower_bound)) is None:
            return None
        lower_bound = change[0]
    return lower_bound


SESSION_GUARANTEES = {  # whether the earlier, and the later, of a session's two looks is a write
    "read your writes": (True, False),
    "monotonic reads": (False, False),
    "monotonic writes": (True, True),
    "writes follow reads": (False, True),
}
MAX_COMPARED_PAIRS = 500_000  # compared for a guarantee alone
INITIAL_VERSION = ("initial",)  # the version before any write

VersionAccess = tuple[bool, Any]  # whether a session wrote a version or saw it, and which
AccessPairSelector = Callable[[list[VersionAccess]], Iterable[tuple[VersionAccess, VersionAccess]]]


def check_session_guarantees(index: ZooKeeperHistoryIndex, budget: CheckBudget) -> CheckResult:
    """Whether all four hold together; data has each by itself.

    The guarantees are those of Terry et al. (PDIS 1994), judged where values are unique.

    Each place (a register, or the data of a znode) has versions, one for each value that was
    written there. A guarantee says which of two versions must be the older:

    - *read your writes*: what a session reads is not older than what it wrote before;
    - *monotonic reads*: what it reads is not older than what it read before;
    - *monotonic writes*: what it writes is newer than what it wrote before;
    - *writes follow reads*: what it writes is newer than what it read before.

    One holds if some order of each place's versions fits all that it says; all four hold together
    if one order fits everything. That is decided by looking for a cycle. (Monotonic writes are
    never broken alone: it takes reads to tell.) Places where a value was written twice are left
    out, and so are refusals and whether a znode is there at all.
    """
    if index.foreign_ops:
        message = f"the history has {', '.join(index.foreign_ops)}"
        return CheckResult.unknown(FindingCode.MALFORMED_HISTORY.finding(message))
    try:
        chains = SessionChains(index.requests, real_time=False)
    except MalformedHistoryError as error:
        return CheckResult.unknown(error.finding())
    ambiguous = {location for (location, _), writers in chains.writers.items() if len(writers) > 1}
    accesses: dict[Hashable, dict[int, list[VersionAccess]]] = {}  # by place and chain
    for c, step in (
        (c, s) for c, chain in enumerate(chains.chains) for s in chain if s.is_required
    ):
        step_accesses = [(True, *written) for written in step.written]
        if (seen := chains.observed_value(step)) and seen[0] not in ambiguous:
            if seen[1] is not None and seen not in chains.writers:
                cause = f"{format_request_origin(step.request)} was told what nobody had written"
                finding = FindingCode.UNWRITTEN_VALUE.finding(cause)
                return CheckResult.invalid(
                    finding, dict.fromkeys(SESSION_GUARANTEES, Verdict.INVALID)
                )
            if seen[1] is None and not chains.registers_only:
                continue
            step_accesses.insert(
                0, (False, seen[0], INITIAL_VERSION if seen[1] is None else seen[1])
            )
        for is_write, location, version in step_accesses:
            if location is not None and location not in ambiguous:
                accesses.setdefault(location, {}).setdefault(c, []).append((is_write, version))
    locations = [list(by_chain.values()) for by_chain in accesses.values()]
    if all(_has_version_order(sessions, pairwise) for sessions in locations):
        if not ambiguous:
            return CheckResult(
                Verdict.VALID, None, dict.fromkeys(SESSION_GUARANTEES, Verdict.VALID)
            )
        message = f"at {len(ambiguous)} places a value was written more than once"
        return CheckResult.unknown(
            FindingCode.AMBIGUOUS_HISTORY.finding(message, count=len(ambiguous))
        )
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


def _check_guarantee(
    locations: list[list[list[VersionAccess]]],
    write_pattern: tuple[bool, bool],
    budget: CheckBudget,
) -> Verdict:
    """One guarantee by itself; unknown where that takes too long."""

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
    """Whether the versions of a place have an order in which none of these pairs goes back."""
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
