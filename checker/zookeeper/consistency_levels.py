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

from weaklink.checker.base.op_queries import Unfit, zxid_of
from weaklink.checker.base.violation import Rule
from weaklink.checker.linearizability.checker import Linearizable
from weaklink.checker.models.register import CasRegister
from weaklink.checker.zookeeper.replay import UPDATES
from weaklink.checker.zookeeper.request import READ, Request, who
from weaklink.checker.zookeeper.search import MOST_REMEMBERED, ordered
from weaklink.checker.zookeeper.session_order import REGISTER, Chains
from weaklink.checker.zookeeper.tree import CHILD, DELETED, OF_DATA, Replay
from weaklink.checker.zookeeper.write_matching import Witness
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.history import History

LINEARIZABLE = "linearizable"
ZOOKEEPER = "zookeeper"
SEQUENTIAL = "sequential"
SESSION = "session guarantees"
NONE = "none"
RUNGS = (LINEARIZABLE, ZOOKEEPER, SEQUENTIAL, SESSION)

OF_WATCHES = frozenset({"W1", "W2", "W3", "W4", "W5", "W6"})
OF_ORDER = frozenset({"Z1", "Z2", "Z3", "Z4", "Z5", "Z6", "Z10", "Z11"})  # no order explains it
OF_REAL_TIME = frozenset({"Z1", "Z4", "Z5"})
# The one way to break Z1 that leaves no order.
TWICE = Rule(Code.ZXID_REUSED, "zxid used twice", "two writes were given the same zxid", "Z1")
MOST_SEARCHED = 3000  # configurations, where zxids have shown the guarantee to be broken

HELD = {
    LINEARIZABLE: "linearizable, which is more than ZooKeeper promises",
    ZOOKEEPER: "all that ZooKeeper promises",
    SEQUENTIAL: "sequentially consistent",
    SESSION: "each session's own guarantees hold",
}
BROKEN = {
    LINEARIZABLE: "not linearizable",
    ZOOKEEPER: "less than ZooKeeper promises",
    SEQUENTIAL: "not sequentially consistent",
    SESSION: "not even each session's own guarantees hold",
}
OPEN = {
    LINEARIZABLE: "whether it is linearizable is not known",
    ZOOKEEPER: "whether it is all that ZooKeeper promises is not known",
    SEQUENTIAL: "whether it is sequentially consistent is not known",
    SESSION: "whether each session's own guarantees hold is not known",
}


def stated(own: Result, known: Witness, budget: Budget) -> Result:
    """The checker's result with the ladder in its data: `models` (a verdict each), `strongest` (one
    of them, "none" or "unknown"), and `statement`, one sentence."""
    rungs = dict(zip(RUNGS, _judge(own, known, budget), strict=True))
    verdicts = {name: rung.verdict for name, rung in rungs.items()}
    otherwise = Verdict.UNKNOWN if rungs[SESSION].verdict == Verdict.UNKNOWN else NONE
    strongest = next((name for name in RUNGS if rungs[name].verdict == Verdict.VALID), otherwise)
    ladder = {
        "strongest": strongest,
        "statement": statement(verdicts),
        "models": verdicts,
        "why_not": {name: rung.cause for name, rung in rungs.items() if rung.cause},
    }
    return replace(own, data={**own.data, **ladder})


def statement(verdicts: dict[str, Verdict]) -> str:
    """The ladder in one sentence.

    >>> statement({"linearizable": "invalid", "zookeeper": "valid", "sequential": "valid",
    ...            "session guarantees": "valid"})
    'not linearizable, but all that ZooKeeper promises'
    >>> statement(dict.fromkeys(RUNGS, "valid"))
    'linearizable, which is more than ZooKeeper promises'
    """
    held = next((i for i, name in enumerate(RUNGS) if verdicts[name] == Verdict.VALID), len(RUNGS))
    parts = []
    above = [name for name in RUNGS[:held] if verdicts[name] == Verdict.INVALID]
    if above:
        parts.append(BROKEN[above[-1]])
    if held < len(RUNGS):
        parts.append(("but " if above else "") + HELD[RUNGS[held]])
    clauses = [", ".join(parts)] if parts else []
    first = RUNGS.index(above[-1]) if above else 0  # of what is above that, nothing is to be asked
    clauses += [OPEN[name] for name in RUNGS[first:held] if verdicts[name] == Verdict.UNKNOWN]
    return "; ".join(clauses)


def _judge(own: Result, known: Witness, budget: Budget) -> tuple[Result, Result, Result, Result]:
    """The result of each of the RUNGS. A model that holds also answers for those below it."""
    if own.verdict == Verdict.VALID:
        return _linearizable(known, budget), own, own, own
    session = session_guarantees(known, budget)
    sequential = session if session.verdict == Verdict.INVALID else _sequential(own, known, budget)
    return (
        _above(own),
        own,
        sequential,
        sequential if sequential.verdict == Verdict.VALID else session,
    )


def _above(own: Result) -> Result:
    """Linearizability where the guarantee is not known to hold. What breaks the order of the
    guarantee breaks it too; of watches, logs and the end of sessions it says nothing."""
    broken = own.data.get("violations")
    if own.verdict == Verdict.INVALID and (broken is None or OF_ORDER & set(broken)):
        return own
    return replace(own, verdict=Verdict.UNKNOWN)


def _linearizable(known: Witness, budget: Budget) -> Result:
    """Linearizability of a history that keeps the guarantee."""
    history, log = known.history, known.log
    if known.foreign:
        message = f"the requests of {', '.join(known.foreign)} are not in the history"
        return Result.unknown(Code.INCOMPLETE_HISTORY.finding(message))
    if (fs := {r.f for r in known.requests}) <= REGISTER:
        if "sync" in fs:  # it changes nothing that registers could tell
            history = History([op for op in history.ops if op.f != "sync"])
        return Linearizable(CasRegister()).check(history, budget)
    if not known.told:
        return Result.unknown(
            Code.MISSING_FIELD.finding("the answers name no zxid", field="position")
        )
    if not log.is_whole:
        message = log.why or "the nodes' logs do not go back to the first entry"
        return Result.unknown(Code.INCOMPLETE_HISTORY.finding(message))
    if stale := first_stale(known):
        return Result.invalid(Code.REAL_TIME_CONFLICT.finding(stale))
    return Result(Verdict.VALID)


def _sequential(own: Result, known: Witness, budget: Budget) -> Result:
    """Sequential consistency of a history that does not keep the guarantee."""
    broken = set(own.data.get("violations", ())) - OF_WATCHES
    if known.told and own.verdict == Verdict.INVALID and broken <= OF_REAL_TIME:
        if not own.has_code(TWICE.code):
            return Result(Verdict.VALID)  # the order of the zxids is one
    return ordered(known, budget, MOST_SEARCHED if known.told else MOST_REMEMBERED, real_time=False)


def first_stale(known: Witness) -> str | None:
    """Why the history is not linearizable, by the first request that shows it; None if it is. Asks
    for a log that is whole, and a history that keeps ZooKeeper's guarantee.

    The writes have one order, that of their zxids, which the answers name. A read's answer is right
    from the last change of its znode up to the next, and so has a stretch of zxids at which it may
    be placed (where a znode is not there: several). It is linearizable exactly if each can be given
    a place in its stretch so that real time is kept; the earliest place that real time allows is
    always the best one. One sweep over the events, O(n log n), after one replay of the log.
    """
    replay = Replay()
    for entry in known.log.entries:
        if entry.error is None and entry.type in UPDATES:
            replay.apply(entry.type, entry.value, entry.position, entry.session, entry.time)
    placed = [*known.writes, *(r for r in known.told if r.kind == READ)]
    events = [(time, i, r.at, r) for r in placed for i, time in enumerate((r.call, r.ret))]
    reached = 0  # the highest place of all that has returned
    floors: dict[int, int] = {}
    for _, is_return, at, r in sorted(events):
        place = r.position
        if not is_return:
            floors[at] = reached
            if r.kind != READ and zxid_of(r) <= reached:
                words = f"what was told before {who(r)} was called is of {zxid(reached)} or later"
                return f"{words}, and it is at zxid {zxid(place)}"
            continue
        if r.kind == READ:
            place = _earliest(r, floors[at], replay)
        if place is None:
            words = f"{who(r)} was told what was right at zxid {zxid(r.position)}"
            return f"{words}, but {zxid(floors[at])} had been told of before"
        reached = max(reached, place)
    return None


def _earliest(r: Request, floor: int, replay: Replay) -> int | None:
    """The first zxid from `floor` on at which the answer to a read is right."""
    if r.f in REGISTER and r.seen is UNSET:
        return min(zxid_of(r), floor)  # it tells nothing
    changes = replay.changes_of(r.path or "/", OF_DATA if r.f in REGISTER else (*OF_DATA, CHILD))
    since, kind = changes.last(zxid_of(r))
    if kind != DELETED or r.path == "/":
        return max(floor, since) if changes.last(floor)[0] <= since else None
    while changes.last(floor)[1] != DELETED:  # it saw no znode, so it waits until there is none
        if (change := changes.first_after(floor)) is None:
            return None
        floor = change[0]
    return floor


GUARANTEES = {  # whether the earlier, and the later, of a session's two looks is a write
    "read your writes": (True, False),
    "monotonic reads": (False, False),
    "monotonic writes": (True, True),
    "writes follow reads": (False, True),
}
MOST_PAIRS = 500_000  # compared for a guarantee alone
INITIAL = ("initial",)  # the version before any write

Look = tuple[bool, Any]  # whether a session wrote a version or saw it, and which
Pairs = Callable[[list[Look]], Iterable[tuple[Look, Look]]]


def session_guarantees(known: Witness, budget: Budget) -> Result:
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
    if known.foreign:
        message = f"the history has {', '.join(known.foreign)}"
        return Result.unknown(Code.MALFORMED_HISTORY.finding(message))
    try:
        chains = Chains(known.requests, real_time=False)
    except Unfit as error:
        return Result.unknown(error.finding())
    twice = {place for (place, _), links in chains.writers.items() if len(links) > 1}
    looks: dict[Hashable, dict[int, list[Look]]] = {}  # by place and chain
    for c, link in ((c, one) for c, chain in enumerate(chains.chains) for one in chain if one.must):
        mine = [(True, *held) for held in link.written]
        if (seen := chains.shown(link)) and seen[0] not in twice:
            if seen[1] is not None and seen not in chains.writers:
                cause = f"{who(link.request)} was told what nobody had written"
                finding = Code.UNWRITTEN_VALUE.finding(cause)
                return Result.invalid(finding, dict.fromkeys(GUARANTEES, Verdict.INVALID))
            if seen[1] is None and not chains.is_plain:
                continue
            mine.insert(0, (False, seen[0], INITIAL if seen[1] is None else seen[1]))
        for wrote, place, version in mine:
            if place is not None and place not in twice:
                looks.setdefault(place, {}).setdefault(c, []).append((wrote, version))
    places = [list(by_chain.values()) for by_chain in looks.values()]
    if all(_has_order(sessions, pairwise) for sessions in places):
        if not twice:
            return Result(Verdict.VALID, None, dict.fromkeys(GUARANTEES, Verdict.VALID))
        message = f"at {len(twice)} places a value was written more than once"
        return Result.unknown(Code.AMBIGUOUS_HISTORY.finding(message, count=len(twice)))
    verdicts = {name: _judge_one(places, wrote, budget) for name, wrote in GUARANTEES.items()}
    broken = [name for name, verdict in verdicts.items() if verdict == Verdict.INVALID]
    what = ", ".join(broken) if broken else "together, the session guarantees"
    message = f"{what} {'does' if len(broken) == 1 else 'do'} not hold"
    return Result.invalid(Code.NO_VALID_ORDER.finding(message, guarantees=broken), verdicts)


def _judge_one(places: list[list[list[Look]]], wrote: tuple[bool, bool], budget: Budget) -> Verdict:
    """One guarantee by itself; unknown where that takes too long."""

    def pairs(looks: list[Look]) -> set[tuple[Look, Look]]:
        return {(a, b) for a, b in combinations(looks, 2) if (a[0], b[0]) == wrote}

    left = MOST_PAIRS
    for sessions in places:
        left -= sum(len(looks) ** 2 // 2 for looks in sessions)
        if left < 0 or budget.expired():
            return Verdict.UNKNOWN
        if not _has_order(sessions, pairs):
            return Verdict.INVALID
    return Verdict.VALID


def _has_order(sessions: list[list[Look]], pairs: Pairs) -> bool:
    """Whether the versions of a place have an order in which none of these pairs goes back."""
    sorter = TopologicalSorter[Any]()
    for looks in sessions:
        for _, version in looks:
            if version != INITIAL:
                sorter.add(version, INITIAL)
        for (_, older), (wrote, newer) in pairs(looks):
            if wrote or older != newer:
                sorter.add(newer, older)
    try:
        sorter.prepare()
    except CycleError:
        return False
    return True
