"""Verify the picture of a linearizability violation by brute force, without the checker's code.

The *facts* of a picture are its real-time orders, and what each operation found. Together they are
contradictory, so they imply anything. An arrow is therefore justified only if a *consistent* subset
of the facts about its ends and its evidence implies it. The other drawn operations may then take
effect at any time, or not at all. An arrow from a to b says that a comes first if both take effect.
A reads-from arrow also says that a takes effect if b does.

What an operation found also implies weaker facts: the object was in such a state at some earlier
time, and after each operation that precedes it. They explain, for example, why each of two
compare-and-sets of one value follows the write of that value, although both cannot have found it.

A fact that no drawn operation can explain, such as the value that a compare-and-set replaced, is
ignored. Otherwise any picture without that write would be invalid for the wrong reason.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cache
from itertools import combinations
from math import inf
from typing import Any, NamedTuple

from weaklink.checker.proof.proof import Citation, ProofEdge

Fact = Callable[[Any], bool]  # About the state in which an operation took effect.
_Outcome = tuple[bool | None, frozenset[Any]]


class DrawnOp(NamedTuple):
    """An operation. Its outcome is "ok", "info", "fail", or "refused" if the value differed."""

    number: int  # By which arrows refer to it.
    start: float
    end: float
    f: str
    argument: Any
    result: Any = None
    outcome: str = "ok"
    client: int | None = None

    @property
    def is_certain(self) -> bool:
        return self.outcome in ("ok", "refused")

    def precedes(self, other: DrawnOp) -> bool:
        return (self.end if self.is_certain else inf) < other.start


class Specification:
    """An object whose operations have their effect even if they found the wrong state."""

    initial: Any = None

    def apply(self, state: Any, op: DrawnOp) -> Any:
        raise NotImplementedError

    def list_facts(self, op: DrawnOp, ops: Sequence[DrawnOp]) -> Iterator[Fact]:
        raise NotImplementedError


class RegisterSpecification(Specification):
    def apply(self, state: Any, op: DrawnOp) -> Any:
        if op.f == "read" or op.outcome == "refused":
            return state
        if op.f == "cas":
            return state if op.argument[0] == op.argument[1] else op.argument[1]
        return op.argument

    def list_facts(self, op: DrawnOp, ops: Sequence[DrawnOp]) -> Iterator[Fact]:
        if op.f == "read":
            yield lambda state: state == op.result
        elif op.f == "cas":
            yield lambda state: (state == op.argument[0]) != (op.outcome == "refused")


class SetSpecification(Specification):
    """A set, or a list of unique elements if `is_ordered`."""

    initial = ()

    def __init__(self, *, is_ordered: bool = False) -> None:
        self._is_ordered = is_ordered

    def apply(self, state: Any, op: DrawnOp) -> Any:
        if op.f == "append":
            return (*state, op.argument)
        if op.f == "add":
            return tuple(sorted({*state, op.argument}))
        return tuple(item for item in state if op.f != "remove" or item != op.argument)

    def list_facts(self, op: DrawnOp, ops: Sequence[DrawnOp]) -> Iterator[Fact]:
        if op.f == "contains":
            yield _has(op.argument, op.result)
        elif op.f == "read":
            for element in {other.argument for other in ops if other.f != "read"}:
                yield _has(element, element in op.result)
            if self._is_ordered:
                yield (
                    lambda state: (
                        [item for item in state if item in op.result]
                        == [item for item in op.result if item in state]
                    )
                )


def _has(element: Any, is_present: bool) -> Fact:
    return lambda state: (element in state) == is_present


class QueueSpecification(Specification):
    """A collection whose next element is the one that `choose` returns."""

    initial = ()

    def __init__(self, choose: Callable[[tuple[Any, ...]], Any]) -> None:
        self._choose = choose

    def apply(self, state: Any, op: DrawnOp) -> Any:
        if op.argument is not None:
            return (*state, op.argument)
        taken = self._choose(state) if op.outcome == "info" and state else op.result
        return tuple(item for item in state if item != taken)

    def list_facts(self, op: DrawnOp, ops: Sequence[DrawnOp]) -> Iterator[Fact]:
        if op.argument is not None or op.outcome == "info":
            return
        if op.result is None:
            yield lambda state: not state
            return
        yield _has(op.result, True)
        if self._choose is min:
            yield lambda state: all(item >= op.result for item in state)
        else:
            yield lambda state: op.result not in state or self._choose(state) == op.result


class LockSpecification(Specification):
    """A lock. Its state has an entry for each hold, and the highest fencing token."""

    initial = ((), 0)

    def __init__(self, *, is_reentrant: bool = False, is_leased: bool = False) -> None:
        self._is_reentrant = is_reentrant
        self._is_leased = is_leased

    def apply(self, state: Any, op: DrawnOp) -> Any:
        holders, highest = list(state[0]), state[1]
        if self._is_leased:
            holders = []
        elif op.client in holders and (op.f == "release" or not self._is_reentrant):
            holders.remove(op.client)
        if op.f == "acquire":
            holders.append(op.client)
        return tuple(sorted(holders, key=str)), max(highest, op.result or 0)

    def list_facts(self, op: DrawnOp, ops: Sequence[DrawnOp]) -> Iterator[Fact]:
        if op.f == "release":
            yield lambda state: op.client in state[0]
            return
        if op.result is not None:
            yield lambda state: op.result > state[1]
        if not self._is_leased:
            allowed = {op.client} if self._is_reentrant else set()
            yield lambda state: set(state[0]) <= allowed


class CounterSpecification(Specification):
    """A counter that only grows. Its state is the highest total that anyone has seen."""

    initial = 0

    def apply(self, state: Any, op: DrawnOp) -> Any:
        return max(state, op.result or 0)

    def list_facts(self, op: DrawnOp, ops: Sequence[DrawnOp]) -> Iterator[Fact]:
        if op.outcome == "ok":
            yield lambda state: op.result >= state + (op.argument or 0)


SPECIFICATIONS: dict[str, Specification] = {
    "register": RegisterSpecification(),
    "cas-register": RegisterSpecification(),
    "kv": RegisterSpecification(),
    "set": SetSpecification(),
    "append-list": SetSpecification(is_ordered=True),
    "fifo-queue": QueueSpecification(lambda state: state[0]),
    "stack": QueueSpecification(lambda state: state[-1]),
    "priority-queue": QueueSpecification(min),
    "mutex": LockSpecification(),
    "owner-mutex": LockSpecification(),
    "reentrant-mutex": LockSpecification(is_reentrant=True),
    "fenced-lock": LockSpecification(),
    "leased-lock": LockSpecification(is_leased=True),
    "counter": CounterSpecification(),
}


def find_flaw(
    spec: Specification, ops: Sequence[DrawnOp], arrows: Sequence[ProofEdge]
) -> str | None:
    """Return what is wrong with the drawn operations and arrows, or None if they are a proof."""
    sources = [arrow.source.op for arrow in arrows]
    if [arrow.target.op for arrow in arrows] != [*sources[1:], *sources[:1]]:
        return "the arrows are not a cycle"
    if len(set(sources)) < max(len(sources), 2):
        return "the arrows are not one simple cycle"
    if {cited.op for arrow in arrows for cited in arrow.citations} != {op.number for op in ops}:
        return "the cycle and its evidence are not the drawn operations"
    if has_valid_order(spec, ops):
        return "the operations are valid"

    for arrow in arrows:
        if not _is_justified(spec, ops, arrow):
            return f"the arrow from {arrow.source.op} to {arrow.target.op} does not follow"

    for op in ops:
        if not _is_needed_for_contradiction(spec, ops, op) and not _is_needed_as_source(
            spec, ops, arrows, op
        ):
            return f"operation {op.number} is superfluous"
    return None


def _is_justified(spec: Specification, ops: Sequence[DrawnOp], arrow: ProofEdge) -> bool:
    (source,) = (op for op in ops if op.number == arrow.source.op)
    (target,) = (op for op in ops if op.number == arrow.target.op)
    if arrow.kind == "rt":
        return source.precedes(target) and not arrow.evidence
    evidence = [op for op in ops if Citation(op.number) in arrow.evidence]
    return _follows_from_facts(spec, ops, source, target, evidence, arrow.kind)


def _is_needed_for_contradiction(spec: Specification, ops: Sequence[DrawnOp], op: DrawnOp) -> bool:
    """Return whether the others are valid without `op`, for some choice of contradictory facts.

    A proof may use an update's effect and ignore what it found, so each choice of those is tried.
    """
    others = [other for other in ops if other != op]
    updates = [other for other in others if other.f in ("cas", "acquire", "release")]
    for count in range(len(updates) + 1):
        for ignored in combinations(updates, count):
            is_invalid = not has_valid_order(spec, ops, ignored=ignored)
            if is_invalid and has_valid_order(spec, others, ignored=ignored):
                return True
    return False


def _is_needed_as_source(
    spec: Specification, ops: Sequence[DrawnOp], arrows: Sequence[ProofEdge], op: DrawnOp
) -> bool:
    """Return whether `op` is the last write that can explain what another operation found.

    A proof must show why that write does not help. One that began too late need not be shown.
    """
    states = [spec.initial, *(spec.apply(spec.initial, other) for other in ops)]
    is_on_cycle = any(arrow.source.op == op.number for arrow in arrows)
    for reader in ops:
        if reader == op or (reader.precedes(op) and not is_on_cycle):
            continue
        for fact in spec.list_facts(reader, ops):
            writes = [
                write
                for write in ops
                if any(fact(spec.apply(state, write)) and not fact(state) for state in states)
            ]
            if op in writes and not any(op.precedes(w) and w.precedes(reader) for w in writes):
                return True
    return False


def _list_explicable_facts(spec: Specification, op: DrawnOp, ops: Sequence[DrawnOp]) -> list[Fact]:
    others = (other for other in ops if other.number != op.number)
    states = [spec.initial, *(spec.apply(spec.initial, other) for other in others)]
    return [fact for fact in spec.list_facts(op, ops) if any(map(fact, states))]


def has_valid_order(
    spec: Specification,
    ops: Sequence[DrawnOp],
    optional: Sequence[DrawnOp] = (),
    ignored: Collection[DrawnOp] = (),
) -> bool:
    """Return whether `ops` have a valid order, into which any `optional` ones may be inserted.

    It does not matter what the `ignored` operations found.
    """
    everything = [*ops, *optional]
    facts = {op: _list_explicable_facts(spec, op, everything) for op in ops if op not in ignored}
    required = {op for op in ops if op.is_certain}

    @cache
    def search(state: Any, remaining: frozenset[DrawnOp]) -> bool:
        if not required & remaining:
            return True
        for op in remaining:
            skipped = {other for other in remaining if other.precedes(op)}
            is_legal = not skipped & required and all(fact(state) for fact in facts.get(op, ()))
            if is_legal and search(spec.apply(state, op), remaining - skipped - {op}):
                return True
        return False

    return search(spec.initial, frozenset(everything))


def _follows_from_facts(
    spec: Specification,
    ops: Sequence[DrawnOp],
    source: DrawnOp,
    target: DrawnOp,
    evidence: Collection[DrawnOp],
    kind: str,
) -> bool:
    """Return whether consistent facts about the ends and the evidence imply an arrow.

    That is so if some sequence obeys the arrow, and each one that does not breaks another fact.
    """
    scope = {source, target, *evidence}
    facts = {op: _list_explicable_facts(spec, op, ops) for op in scope}
    required = {op for op in scope if op.is_certain or (op == source and kind != "wr")}

    # Each weak fact is a fact, and the operation after which it held, or None for any time.
    weak_facts = {
        op: {(fact, y) for fact in facts[op] for y in (None, *scope) if not y or y.precedes(op)}
        for op in scope
    }

    @cache
    def search(state: Any, done: frozenset[DrawnOp], held: frozenset[Any]) -> set[_Outcome]:
        """Return whether each continuation obeys the arrow, and which facts it breaks."""
        held = frozenset(
            (fact, since)
            for op in scope - done
            for fact, since in weak_facts[op]
            if (fact, since) in held or (fact(state) and (since is None or since in done))
        )
        outcomes: set[_Outcome] = set()
        if required <= done:
            outcomes.add((None, frozenset()))
        for op in set(ops) - done:
            broken: set[Any] = set()
            if op in scope:
                broken.update(fact for fact in facts[op] if not fact(state))
                broken.update(weak_facts[op] - held)
                broken.update((op, other) for other in done & scope if op.precedes(other))
                broken.discard((source, target))
            for obeys, later in search(spec.apply(state, op), done | {op}, held):
                outcomes.add((source in done if op == target else obeys, later | broken))
        return {
            (obeys, broken)
            for obeys, broken in outcomes
            if not any(obeys == other[0] and other[1] < broken for other in outcomes)
        }

    outcomes = search(spec.initial, frozenset(), frozenset())
    against = [broken for obeys, broken in outcomes if obeys is False]
    return any(
        obeys and not any(other <= broken for other in against) for obeys, broken in outcomes
    )
