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

from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.calls import Unfit
from weaklink.checker.encode.tasks import FOREVER
from weaklink.checker.search.common import SLICE
from weaklink.checker.violation import Rule, Violation, result_of
from weaklink.checker.zookeeper.chain import Chains, Link, chains, session
from weaklink.checker.zookeeper.request import Request, requests, shown, who
from weaklink.harness import wording
from weaklink.harness.clock import show
from weaklink.harness.contracts.checker import UNKNOWN, VALID, Budget, Result
from weaklink.harness.history import History

MOST_REMEMBERED = 2_000_000  # configurations; about 1 GB

Place = tuple[int, int]  # chain, link
Configuration = tuple[tuple[int, ...], Any]  # how far each chain has come, state


class _GaveUp(Exception):
    """The search may not go on; the message says why."""


def search(chains: Chains, budget: Budget, most: int = MOST_REMEMBERED) -> list[Request] | None:
    """None if there is a legal order of all that certainly took effect and some of what may have.
    Else the requests at the front of their chains where the search came furthest. Raises _GaveUp.
    """
    seeker = _Seeker(chains)
    first: Configuration = ((0,) * len(chains.chains), chains.model.initial)
    if seeker.is_done(first):
        return None
    seen, stack = {first}, [seeker.next(first)]
    best = first
    while stack:
        configuration = next(stack[-1], None)
        if configuration is None:
            stack.pop()
        elif configuration not in seen:
            if len(seen) % SLICE == 0 and (why := budget.expired()):
                raise _GaveUp(why)
            if len(seen) >= most:
                raise _GaveUp(f"limit of {most:,} configurations")
            if seeker.is_done(configuration):
                return None
            seen.add(configuration)
            if sum(configuration[0]) > sum(best[0]):
                best = configuration
            stack.append(seeker.next(configuration))
    return seeker.stuck(best)


class _Seeker:
    """The steps from one configuration to the next."""

    def __init__(self, chains: Chains) -> None:
        self._chains, self._model = chains.chains, chains.model
        self._ends = [
            max((i + 1 for i, link in enumerate(chain) if link.must), default=0)
            for chain in self._chains
        ]
        self._shown = self._read_from(chains.writers())

    def _read_from(
        self, writers: Mapping[tuple[Hashable, Any], Sequence[Place]]
    ) -> dict[Place, tuple[Hashable, Any, Place | None]]:
        """For each read of a value that was written once or never: what it saw, and by whom."""
        anywhere = {value for place, value in writers if place is None}
        reads: dict[Place, tuple[Hashable, Any, Place | None]] = {}
        for c, chain in enumerate(self._chains):
            for i, link in enumerate(chain):
                shown = link.shown
                if shown and shown[1] is not None and shown[1] not in anywhere:
                    links = writers.get(shown, ())
                    if len(links) < 2:
                        reads[c, i] = shown[0], shown[1], links[0] if links else None
        return reads

    def is_done(self, configuration: Configuration) -> bool:
        """Whether all that certainly took effect is in the order."""
        ends = zip(configuration[0], self._ends, strict=True)
        return all(at >= end for at, end in ends)

    def next(self, configuration: Configuration) -> Iterator[Configuration]:
        """The configurations after what can come next."""
        fronts, state = configuration
        if self._is_hopeless(fronts, state):
            return
        open_ = []
        for c, chain in enumerate(self._chains):
            for i in range(fronts[c], len(chain)):
                link = chain[i]
                if all(fronts[d] >= count for d, count in link.needs):
                    after = self._model.step(state, link)
                    if after is not None:
                        moved = (*fronts[:c], i + 1, *fronts[c + 1 :])
                        if i == fronts[c] and link.must and link.observes:
                            yield moved, after
                            return
                        open_.append((link, (moved, after)))
                if link.must:
                    break
        yield from (after for _, after in sorted(open_, key=_by_call))

    def _is_hopeless(self, fronts: tuple[int, ...], state: Any) -> bool:
        """Whether some chain's next read can never be legal again."""
        for c, chain in enumerate(self._chains):
            i = fronts[c]
            while i < len(chain) and not chain[i].must:
                i += 1
            shown = self._shown.get((c, i))
            if shown is None:
                continue
            place, value, writer = shown
            is_past = writer is None or fronts[writer[0]] > writer[1]
            if is_past and self._model.value(state, place) != value:
                return True
        return False

    def stuck(self, configuration: Configuration) -> list[Request]:
        """The requests that would come next, chain by chain, the first to return first."""
        waiting = []
        for c, chain in enumerate(self._chains):
            rest = (link for link in chain[configuration[0][c] :] if link.must)
            link = next(rest, None)
            if link is not None and link.request is not None:
                waiting.append(link.request)
        return sorted(waiting, key=lambda r: (r.ret, r.at))


def _by_call(step: tuple[Link, Configuration]) -> tuple[bool, int]:
    """What certainly took effect first, and of that what was called first."""
    link = step[0]
    return not link.must, link.request.call if link.request else FOREVER


SHOWN = 5  # requests beside the one that cannot be placed

NO_ORDER = Rule(
    "no order explains it", "a client got an answer that no order of the requests explains"
)


def ordered(history: History, budget: Budget) -> Result:
    """Whether there is an order that respects sessions, and real time among updates. Where there is
    none, the anomaly is of the shortest part of the history, from its begin, that has none.

    One legal order of all requests that respects each session's own order and, of two requests of
    which the later one is an update, real time; a sync counts as an update. A read may be as old as
    its session has seen nothing newer. This does not compose, so the tree, or all registers
    together, are judged as one object.
    """
    return _judged(history, budget, MOST_REMEMBERED, real_time=True)


def sequential(history: History, budget: Budget, most: int = MOST_REMEMBERED) -> Result:
    """Whether there is an order that respects sessions alone (Lamport 1979). `most` configurations
    are looked at before it is unknown."""
    return _judged(history, budget, most, real_time=False)


def _judged(history: History, budget: Budget, most: int, *, real_time: bool) -> Result:
    asked = requests(history)
    if foreign := ", ".join(asked.foreign):
        return Result(UNKNOWN, f"the history has {foreign}, which are no requests of the service")
    data = {"operations": len(asked.requests), "algorithm": "search"}
    try:
        stuck = search(chains(asked.requests, real_time=real_time), budget, most)
        if stuck is None:
            return Result(VALID, None, data)
        at, *others = _first_stuck(asked.requests, stuck, budget) if real_time else stuck
    except Unfit as error:
        return Result(UNKNOWN, str(error))
    except _GaveUp as why:
        return Result(UNKNOWN, f"{why}: no order of the requests found, none excluded", data)
    words = f"{_answer(at)}; none keeps each session's own order"
    words += ", and real time among updates" if real_time else ""
    violation = Violation(NO_ORDER, words, at, [r for r in others if r.at != at.at][:SHOWN])
    result = result_of(history, [shown(violation, asked.requests)], data)
    return replace(result, cause=result.anomalies[0].sentence)


def _first_stuck(asked: Sequence[Request], stuck: list[Request], budget: Budget) -> list[Request]:
    """The request whose answer completes the shortest violating prefix, the one before it in its
    session, and those in its way. Where the budget does not allow that, the first that is `stuck`.

    A prefix of a history that has an order has one too: whatever returned by some time comes before
    any update that is called later. So halving finds it.
    """
    ends = sorted({r.ret for r in asked if not r.is_unsure})
    low, high = 0, len(ends) - 1
    front: list[Request] = []
    try:
        while low < high:
            middle = (low + high) // 2
            found = search(chains(_until(asked, ends[middle]), real_time=True), budget)
            if found is None:
                low = middle + 1
            else:
                high, front = middle, found
        last = [r for r in asked if r.ret == ends[low]]
        at = min(last, key=lambda r: (r not in front, r.at))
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
    """A request and what came of it."""
    if r.is_failed:
        answer = f"was refused with {r.code}"
    elif r.f in ("create", "setData", "delete", "multi", "write", "cas", "sync", "close"):
        answer = "was done"
    else:
        answer = f"was told {wording.value(_brief(r.result))}"
    return f"{who(r)} {answer} at {show(r.ret)}"


def _brief(result: object) -> object:
    """An answer without its Stat."""
    if isinstance(result, (list, tuple)) and len(result) == 2 and isinstance(result[1], dict):
        return result[0]
    if isinstance(result, dict):
        return "a Stat"
    return result
