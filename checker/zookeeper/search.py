"""The search for one legal order of all requests, for histories whose answers name no zxid.

It is Wing and Gong's, with a memo. A configuration is how far each chain has come, and the state.
A link can come next if all that it needs is in the order, and only links of unknown outcome are
before it in its chain. These are then left out for good. Two rules keep the search small:

- *Eager observers.* A read, or a refused update, at the very front of its chain that is legal now
  is taken now. In any order that goes on from here it can be moved to this place: nothing else
  changes by that, nothing was left out for it, and whatever must come before it has.
- *Gone.* Where a value was written once, that write has been passed (or left out) and the value is
  not there any more, a read that is still to come can never see it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from weaklink.checker.base.op_queries import Unfit
from weaklink.checker.base.violation import Rule, Violation, result_of
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.linearizability.search.common import SLICE
from weaklink.checker.zookeeper.request import Request, shown, who
from weaklink.checker.zookeeper.session_order import Chains, Link, State, session
from weaklink.checker.zookeeper.write_matching import Witness
from weaklink.harness.base.durations import show
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history import formatting

MOST_REMEMBERED = 2_000_000  # configurations; about 1 GB
SHOWN = 5  # requests beside the one that cannot be placed

NO_ORDER = Rule(
    Code.NO_VALID_ORDER,
    "no order explains it",
    "a client got an answer that no order of the requests explains",
)

Configuration = tuple[tuple[int, ...], State]  # how far each chain has come, and the state


def ordered(
    known: Witness, budget: Budget, most: int = MOST_REMEMBERED, *, real_time: bool = True
) -> Result:
    """Whether all requests have one legal order. After `most` configurations it is unknown.

    The order must respect that of each session, which is sequential consistency (Lamport 1979).
    With `real_time`, an update or a sync must also come after all that had returned before its
    call, which is ZooKeeper's guarantee. Then the anomaly shows the shortest prefix of the history
    that has no order. Neither model composes, so all znodes or registers are judged as one object.
    """
    if foreign := ", ".join(known.foreign):
        message = f"the history has {foreign}, which are no requests of the service"
        return Result.unknown(Code.MALFORMED_HISTORY.finding(message))
    data = {"operations": len(known.requests), "algorithm": "search"}
    try:
        stuck = _search(Chains(known.requests, real_time=real_time), budget, most)
        if not stuck:
            return Result(Verdict.VALID, None, data)
        at, *others = _first_stuck(known.requests, stuck, budget) if real_time else stuck
    except Unfit as error:
        return Result.unknown(error.finding())
    except _GaveUp as why:
        message = f"{why.limit}: no order of the requests found, none excluded"
        return Result.unknown(replace(why.limit, message=message), data)
    words = f"{_answer(at)}; none keeps each session's own order"
    words += ", and real time among updates" if real_time else ""
    violation = Violation(NO_ORDER, words, at, [r for r in others if r.at != at.at][:SHOWN])
    result = result_of(known.history, [shown(violation, known.requests)], data)
    return replace(result, cause=result.anomalies[0].sentence)


class _GaveUp(Exception):
    """The search reached a limit."""

    def __init__(self, limit: Finding) -> None:
        super().__init__(limit)
        self.limit = limit


def _search(chains: Chains, budget: Budget, most: int = MOST_REMEMBERED) -> list[Request]:
    """Nothing if there is a legal order of all that certainly took effect and some of what may
    have. Else the requests that were due where the search came furthest, the first to return first.
    """
    best: Configuration = (0,) * len(chains.chains), chains.initial
    if not chains.due(best[0]):
        return []
    seen, stack = {best}, [_next(chains, *best)]
    while stack:
        configuration = next(stack[-1], None)
        if configuration is None:
            stack.pop()
        elif configuration not in seen:
            if len(seen) % SLICE == 0 and (why := budget.expired()):
                raise _GaveUp(why)
            if len(seen) >= most:
                message = f"limit of {most:,} configurations"
                raise _GaveUp(Code.SEARCH_LIMIT.finding(message, limit=most))
            if not chains.due(configuration[0]):
                return []
            seen.add(configuration)
            if sum(configuration[0]) > sum(best[0]):
                best = configuration
            stack.append(_next(chains, *configuration))
    return sorted((link.request for link in chains.due(best[0])), key=lambda r: (r.ret, r.at))


def _next(chains: Chains, fronts: tuple[int, ...], state: State) -> Iterator[Configuration]:
    """The configurations after what can come next: what certainly took effect first, and of that
    what was called first."""
    if any(_is_gone(chains, link, fronts, state) for link in chains.due(fronts)):
        return
    steps: list[tuple[Link, Configuration]] = []
    for c, chain in enumerate(chains.chains):
        for i in range(fronts[c], len(chain)):
            link = chain[i]
            is_free = all(fronts[d] >= count for d, count in link.needs)
            if is_free and (after := chains.step(state, link)) is not None:
                moved = (*fronts[:c], i + 1, *fronts[c + 1 :]), after
                if i == fronts[c] and link.must and link.observes:
                    yield moved
                    return
                steps.append((link, moved))
            if link.must:
                break
    steps.sort(key=lambda step: (not step[0].must, step[0].request.call))
    yield from (moved for _, moved in steps)


def _is_gone(chains: Chains, link: Link, fronts: tuple[int, ...], state: State) -> bool:
    """Whether the value that a link has seen can never be there again."""
    seen = chains.shown(link)
    if seen is None or seen[1] is None or len(writers := chains.writers.get(seen, ())) > 1:
        return False
    return all(fronts[c] > i for c, i in writers) and not chains.holds(state, seen)


def _first_stuck(asked: Sequence[Request], stuck: list[Request], budget: Budget) -> list[Request]:
    """The request whose answer completes the shortest violating prefix, the one before it in its
    session, and those in its way. Where the budget does not allow that, the first that is `stuck`.

    A prefix of a history that has an order has one too: whatever returned by some time comes before
    any update that is called later. So halving finds it.
    """
    ends = sorted({r.ret for r in asked if not r.is_unsure})
    found: dict[int, list[Request]] = {}

    def has_no_order(time: int) -> bool:
        found[time] = _search(Chains(_until(asked, time), real_time=True), budget)
        return bool(found[time])

    try:
        end = ends[bisect_left(ends, True, hi=len(ends) - 1, key=has_no_order)]
        front = found.get(end, [])
        at = min((r for r in asked if r.ret == end), key=lambda r: (r not in front, r.at))
    except _GaveUp:
        at, front = stuck[0], stuck
    before = [r for r in asked if session(r) == session(at) and r.ret <= at.call and r.at < at.at]
    return [at, *before[-1:], *front]


def _until(asked: Sequence[Request], time: int) -> list[Request]:
    """What was known at a time (ns)."""
    return [
        r if r.ret <= time else replace(r, completion=None, done=-1, ret=FOREVER)
        for r in asked
        if r.call <= time
    ]


def _answer(r: Request) -> str:
    """A request and what came of it, without its Stat."""
    came = formatting.say(r).came if r.f == "read" else "was acknowledged"
    if r.is_failed:
        came = f"was refused with {r.code}"
    elif r.f == "exists":
        came = "found no znode" if r.result is None else "found the znode"
    elif r.f in ("getData", "getChildren"):
        came = f"returned {formatting.value(r.result[0])}"
    return f"{who(r)} {came} at {show(r.ret)}"
