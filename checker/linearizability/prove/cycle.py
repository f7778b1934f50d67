"""Prove a violation by a cycle of orders, each of which follows from a few operations.

An order "a precedes b" means: if b takes effect, then a takes effect before it. The *source* of an
observation (see cells.py) is the last operation before it that wrote its cell, or else the initial
state. A write cannot be the source if it follows the observer, or is overwritten before it. These
rules derive orders:

- REAL_TIME: a returned before b was called.
- REPORTED: the results state the order, for example with version numbers.
- SOURCE: only one write can be the source, so it precedes the observer.
- BEFORE_CONFLICT: every possible source precedes an operation that leaves another value in the
  cell, so the observer precedes that operation too.
- BEFORE_SOURCE: an operation that leaves another value precedes the observer, so it precedes the
  only possible source too.
- OVERTAKING: a dequeue took one element, and nothing can have removed another one before, so the
  first element was enqueued first.

These are the reads-from, anti-dependency and version orders of Adya, "Weak Consistency" (1999),
section 3.1, inferred as in Gibbons and Korach, "Testing Shared Memories" (1997). They are sound but
not complete: a violation that needs a distinction of cases, or counting, has no cycle.

Only a few operations near the violation are ordered, but every write in the history counts as a
possible source. A cycle therefore stays a contradiction if any omitted operations take effect
within their intervals.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from enum import Enum
from itertools import islice
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation, group_by_class
from weaklink.checker.linearizability.prove.cells import (
    ANY_CELL,
    CellObservation,
    CellView,
    CellWrite,
    ReportedOrder,
)
from weaklink.checker.linearizability.prove.counterexample import MAX_LISTED_OPS

MAX_ORDERED_OPS = 40
SOURCES_PER_OBSERVATION = 3  # The latest ones are ordered. Only real time can exclude the others.
MAX_ROUNDS = 3  # Each round uses the orders of the previous ones.
MAX_EXPLAINED_ORDERS = 2  # For one arrow, including its own. More would be unreadable.


class OrderRule(Enum):
    """The rule that derived an order. See the module's docstring."""

    REAL_TIME = "real time"
    REPORTED = "reported"
    SOURCE = "source"
    BEFORE_CONFLICT = "before conflict"
    BEFORE_SOURCE = "before source"
    OVERTAKING = "overtaking"


# How hard each rule is to read. Of two proofs with equally many operations, the easier one wins.
_EFFORT = {
    OrderRule.REAL_TIME: 1,
    OrderRule.SOURCE: 1,
    OrderRule.REPORTED: 2,
    OrderRule.BEFORE_CONFLICT: 2,
    OrderRule.OVERTAKING: 2,
    OrderRule.BEFORE_SOURCE: 3,
}


class CellConflict(Struct, frozen=True):
    """An operation after which a cell has a value that an observation does not accept.

    Attributes:
        op: The operation.
        reason: Its write or its own observation of the cell.
        supplier: For an observation, a write of that value, unless it is the initial one.
    """

    op: Operation
    reason: CellWrite | CellObservation
    supplier: Operation | None = None


class OrderChain(Struct, frozen=True):
    """Orders in sequence. A chain without steps is a fact that needs no further operations.

    Attributes:
        steps: The orders. Each begins where the previous one ends.
        op_ids: All operations that they and their premises use.
        effort: The sum of the efforts of their rules.
    """

    steps: tuple[InferredOrder, ...] = ()
    op_ids: frozenset[int] = frozenset()
    effort: int = 0

    @property
    def cost(self) -> tuple[int, int, int]:
        """A key that sorts the most readable chain first. It prefers recent operations."""
        return len(self.op_ids), self.effort, -sum(self.op_ids)

    def __add__(self, other: OrderChain) -> OrderChain:
        steps = self.steps + other.steps
        return OrderChain(steps, self.op_ids | other.op_ids, self.effort + other.effort)


class InferredOrder(Struct, frozen=True):
    """The fact that one operation precedes another, with its derivation.

    Attributes:
        earlier: The earlier operation.
        later: The later operation.
        rule: The rule that derived it.
        premises: The orders from which it follows.
        reported: For REPORTED, the statement.
        observation: For the rules about sources, the observation.
        sources: Its possible sources that the proof shows. Empty if the initial state is one.
        conflict: For BEFORE_CONFLICT and BEFORE_SOURCE, the operation with another value.
        witness: An order that shows that an indeterminate operation took effect.
    """

    earlier: Operation
    later: Operation
    rule: OrderRule
    premises: tuple[OrderChain, ...] = ()
    reported: ReportedOrder | None = None
    observation: CellObservation | None = None
    sources: tuple[Operation, ...] = ()
    conflict: CellConflict | None = None
    witness: OrderChain = OrderChain()

    @property
    def is_evident(self) -> bool:
        """Whether a timeline shows the order without an explanation."""
        if self.rule is OrderRule.SOURCE:
            return not self.premises and not self.witness.steps
        return self.rule is OrderRule.REAL_TIME

    @property
    def is_chain_link(self) -> bool:
        """Whether a compare-and-set evidently found what the earlier operation wrote."""
        return self.rule is OrderRule.SOURCE and self.later.f == "cas" and self.is_evident

    @property
    def explained_count(self) -> int:
        """The number of orders in the derivation that need an explanation."""
        return sum(not order.is_evident for order in self.iter_derivation())

    def iter_derivation(self) -> Iterator[InferredOrder]:
        """Yield the orders from which this one follows, premises first, and then itself."""
        for premise in (self.witness, *self.premises):
            for step in premise.steps:
                yield from step.iter_derivation()
        yield self

    def list_own_ops(self) -> list[Operation]:
        """Return the operations that the rule itself uses, without its premises."""
        ops = [self.earlier, self.later, *self.sources]
        if self.observation:
            ops.append(self.observation.op)
        if self.reported and self.reported.reader:
            ops.append(self.reported.reader)
        return ops

    def to_chain(self) -> OrderChain:
        """Return the chain with only this step."""
        op_ids = {op.op_id for op in self.list_own_ops()}
        effort = _EFFORT[self.rule]
        if self.conflict and isinstance(self.conflict.reason, CellObservation):
            effort += 2
            if self.conflict.supplier:
                op_ids.add(self.conflict.supplier.op_id)
        for premise in (self.witness, *self.premises):
            op_ids |= premise.op_ids
            effort += premise.effort
        return OrderChain((self,), frozenset(op_ids), effort)


class SourceIndex:
    """Finds the operations that may have stored what an observation found."""

    def __init__(self, cells: CellView) -> None:
        self.cells = cells
        self._writers: dict[Hashable, dict[Hashable, list[Operation]]] = defaultdict(dict)
        self._sorted: dict[Hashable, list[Operation]] = {}
        for ops in group_by_class(cells.ops):
            for write in cells.list_writes(ops[0]):
                self._writers[write.cell].setdefault(write.value, []).extend(ops)

    def find(self, observation: CellObservation) -> Iterator[Operation]:
        """Yield all of them except the observer, whenever they ran, the last to return first."""
        wanted = observation.cell, observation.value, observation.is_negated
        if wanted not in self._sorted:
            found = {}
            for cell in (observation.cell, ANY_CELL):
                by_value = self._writers[cell]
                values = by_value if observation.is_negated else [observation.value]
                for value in filter(observation.accepts, values):
                    found.update({op.op_id: op for op in by_value.get(value, ())})
            order = attrgetter("ret", "call")
            self._sorted[wanted] = sorted(found.values(), key=order, reverse=True)
        return (op for op in self._sorted[wanted] if op.op_id != observation.op.op_id)

    def accepts_initial(self, observation: CellObservation) -> bool:
        """Return whether the initial state can be the source."""
        return observation.accepts(self.cells.get_initial_value(observation.cell))


class ProofCycle(Struct, frozen=True):
    """A cycle of orders, and exactly the operations that it uses, sorted by call."""

    steps: tuple[InferredOrder, ...]
    ops: tuple[Operation, ...]


def find_cycle(index: SourceIndex, culprit: Operation) -> ProofCycle | None:
    """Return a small cycle among the suspects and the writes that they saw, or None.

    It uses `culprit`, unless responses that came after the violation make that unnecessary.
    """
    facts = _collect_facts(index)
    best = _OrderInference(facts, facts.keys()).find_cycle(culprit)
    if best is None:
        return None
    # The inference stops at the first round that has a cycle, but a later one may have a smaller.
    for op_id in sorted(best.op_ids, key=lambda op_id: (op_id == culprit.op_id, op_id)):
        if op_id in best.op_ids and len(best.op_ids) > 2:
            best = _OrderInference(facts, best.op_ids - {op_id}).find_cycle(culprit) or best
    shown = {op_id: facts[op_id].op for op_id in best.op_ids}
    shown |= {op.op_id: op for op in _list_rival_sources(facts, best)}
    if len(shown) > MAX_LISTED_OPS:
        return None
    ops = sorted(shown.values(), key=lambda op: op.call)
    # Start with the earliest operation, unless that would split a chain of compare-and-sets.
    steps = best.steps
    is_inside_chain = [
        step.is_chain_link and steps[i - 1].is_chain_link for i, step in enumerate(steps)
    ]
    first = min(
        range(len(steps)),
        key=lambda i: (is_inside_chain[i], steps[i].earlier.call),
    )
    return ProofCycle(steps[first:] + steps[:first], tuple(ops))


class _SourcedObservation(Struct, frozen=True):
    """An observation, its latest sources, and the last return of the others that began in time.

    `others_end` is -1 if the only other source is the initial state, and None if there is none.
    """

    observation: CellObservation
    sources: list[Operation]
    others_end: int | None
    accepts_initial: bool


class _OperationFacts(Struct):
    op: Operation
    writes: dict[Hashable, CellWrite]
    observations: list[_SourcedObservation]
    reported_orders: list[ReportedOrder]  # Those that begin with this operation.


def _collect_facts(index: SourceIndex) -> dict[int, _OperationFacts]:
    """Return the facts about the suspects, the writes that they may have seen, and so on, by ID."""
    cells = index.cells
    facts: dict[int, _OperationFacts] = {}
    queue = list(cells.suspects)
    for op in queue:
        if op.op_id in facts or len(facts) >= MAX_ORDERED_OPS:
            continue
        observations = [_find_sources(index, item) for item in cells.list_observations(op)]
        writes = {write.cell: write for write in cells.list_writes(op)}
        facts[op.op_id] = _OperationFacts(op, writes, observations, [])
        for sourced in observations:
            queue += sourced.sources
    for order in cells.list_reported_orders([entry.op for entry in facts.values()]):
        facts[order.earlier.op_id].reported_orders.append(order)
    return facts


def _find_sources(index: SourceIndex, observation: CellObservation) -> _SourcedObservation:
    in_time = (op for op in index.find(observation) if op.call < observation.op.ret)
    latest = list(islice(in_time, SOURCES_PER_OBSERVATION + 1))
    accepts_initial = index.accepts_initial(observation)
    others_end = -1 if accepts_initial else None
    if len(latest) > SOURCES_PER_OBSERVATION:
        others_end = latest.pop().ret
    if not latest and not accepts_initial:  # The value came from the future, if from anywhere.
        latest = sorted(index.find(observation), key=lambda op: op.call)[:1]
    return _SourcedObservation(observation, latest, others_end, accepts_initial)


def _list_rival_sources(facts: dict[int, _OperationFacts], cycle: OrderChain) -> list[Operation]:
    """Return the writes that overlap a source that a cycle shows, and store the same value.

    Real time rules them out. But without them, the proof would look longer than necessary.
    """
    rivals = []
    for step in cycle.steps:
        for order in step.iter_derivation():
            if order.observation is None or not order.sources:
                continue
            for sourced in facts[order.observation.op.op_id].observations:
                if sourced.observation is order.observation:
                    rivals += _list_last_sources(sourced, order.sources)
    return rivals


def _list_last_sources(sourced: _SourcedObservation, shown: Sequence[Operation]) -> list[Operation]:
    """Return the sources that real time does not put before a shown one, or overwrite in time."""
    observer = sourced.observation.op
    later = [*shown, *(source for source in sourced.sources if source.ret < observer.call)]
    last_call = max(source.call for source in later)
    return [source for source in sourced.sources if source.ret > last_call]


class _OrderInference:
    """Derives orders among the operations with the given IDs. The known orders stay acyclic."""

    def __init__(self, facts: dict[int, _OperationFacts], op_ids: Iterable[int]) -> None:
        self._facts = {op_id: facts[op_id] for op_id in sorted(op_ids)}
        # The cheapest chain between two operations, by the IDs of the earlier and the later one.
        self._chains: dict[int, dict[int, OrderChain]] = {op_id: {} for op_id in self._facts}
        self._writers: dict[Hashable, list[Operation]] = defaultdict(list)  # By cell.
        for entry in self._facts.values():
            for write in entry.writes.values():
                if write.is_sure:
                    self._writers[write.cell].append(entry.op)
        ops = [entry.op for entry in self._facts.values()]
        for earlier in ops:
            for later in ops:
                if earlier.ret < later.call:
                    step = InferredOrder(earlier, later, OrderRule.REAL_TIME)
                    chain = OrderChain((step,), frozenset((earlier.op_id, later.op_id)), 1)
                    self._chains[earlier.op_id][later.op_id] = chain

    def find_cycle(self, culprit: Operation) -> OrderChain | None:
        """Return the cheapest cycle of the first round that has one with `culprit`, or else any."""
        best: OrderChain | None = None
        other: OrderChain | None = None
        for _ in range(MAX_ROUNDS):
            has_progress = False
            derived = [
                order.to_chain()
                for order in self._derive_orders()
                if order.explained_count <= MAX_EXPLAINED_ORDERS
            ]
            for chain in sorted(derived, key=lambda chain: chain.cost):
                if best and len(chain.op_ids) > len(best.op_ids):
                    break
                (order,) = chain.steps
                way_back = self._get_chain(order.later, order.earlier)
                if way_back is None:
                    has_progress |= self._add_order(chain)
                elif cycle := self._prove_effect(chain + way_back):
                    if culprit.op_id in cycle.op_ids:
                        best = _find_cheapest([best or cycle, cycle])
                    else:
                        other = _find_cheapest([other or cycle, cycle])
            if best or not has_progress:
                break
        return best or other

    def _get_chain(self, earlier: Operation, later: Operation) -> OrderChain | None:
        return self._chains[earlier.op_id].get(later.op_id)

    def _add_order(self, chain: OrderChain) -> bool:
        """Add an order and what follows by transitivity, and return whether the order is new."""
        (order,) = chain.steps
        known = self._get_chain(order.earlier, order.later)
        if known and known.cost <= chain.cost:
            return False
        heads = {order.earlier.op_id: chain}
        for op_id, chains in self._chains.items():
            if head := chains.get(order.earlier.op_id):
                heads[op_id] = head + chain
        tails = {order.later.op_id: OrderChain(), **self._chains[order.later.op_id]}
        for first_id, head in heads.items():
            chains = self._chains[first_id]
            for last_id, tail in tails.items():
                old = chains.get(last_id)
                if old is None:
                    chains[last_id] = head + tail
                elif old.effort > 1:  # Nothing is cheaper than real time.
                    chains[last_id] = min(old, head + tail, key=lambda chain: chain.cost)
        return known is None

    def _find_witness(self, op: Operation) -> OrderChain | None:
        """Return the reason why an operation took effect, or None if it need not have."""
        if op.is_certain:
            return OrderChain()
        chains = self._chains[op.op_id].values()
        return _find_cheapest(chain for chain in chains if chain.steps[-1].later.is_certain)

    def _prove_effect(self, cycle: OrderChain) -> OrderChain | None:
        """Return `cycle` with the reason why one of its operations took effect, if there is one."""
        if any(step.earlier.is_certain or step.witness.steps for step in cycle.steps):
            return cycle
        for position, step in enumerate(cycle.steps):
            if witness := self._find_witness(step.earlier):
                steps = list(cycle.steps)
                steps[position] = replace(step, witness=witness)
                return replace(cycle + witness, steps=tuple(steps))
        return None

    def _derive_orders(self) -> Iterator[InferredOrder]:
        """Apply every rule once to the known orders."""
        for entry in self._facts.values():
            for reported in entry.reported_orders:
                needed = (reported.later, reported.reader or reported.later)
                if all(op.op_id in self._facts for op in needed):
                    yield InferredOrder(
                        reported.earlier, reported.later, OrderRule.REPORTED, reported=reported
                    )
            for sourced in entry.observations:
                yield from self._derive_from_observation(sourced)

    def _derive_from_observation(self, sourced: _SourcedObservation) -> Iterator[InferredOrder]:
        observation = sourced.observation
        observer = observation.op
        given: tuple[OrderChain, ...] = ()
        if observation.condition:
            first, second = observation.condition
            condition = self._chains.get(first.op_id, {}).get(second.op_id)
            if condition is None:
                return
            given = (condition,)

        conflicts = list(self._list_conflicts(observation))
        candidates = self._list_candidates(sourced)
        exclusions = {source.op_id: self._exclude_source(source, sourced) for source in candidates}
        if only := _find_only_source(candidates, exclusions):
            others = (chain for op_id, chain in exclusions.items() if op_id != only.op_id)
            premises = (*given, *(chain for chain in others if chain and chain.steps))
            reads_from = InferredOrder(
                only, observer, OrderRule.SOURCE, premises, observation=observation, sources=(only,)
            )
            yield reads_from
            yield from self._order_before_source(reads_from, conflicts)

        witness = self._find_witness(observer)
        for conflict in conflicts:
            if witness is None or observer.ret < conflict.op.call:
                continue
            order = self._order_before_conflict(sourced, conflict, candidates, exclusions)
            if order is None:
                continue
            if observation.condition and conflict.op.op_id == observation.condition[0].op_id:
                yield replace(order, earlier=observation.condition[1], rule=OrderRule.OVERTAKING)
            else:
                yield replace(order, premises=(*given, *order.premises), witness=witness)

    def _order_before_source(
        self, reads_from: InferredOrder, conflicts: Sequence[CellConflict]
    ) -> Iterator[InferredOrder]:
        """Apply BEFORE_SOURCE, given the order of an observer after its only source."""
        source = reads_from.earlier
        witness = self._find_witness(reads_from.later)
        for conflict in conflicts:
            before = self._get_chain(conflict.op, reads_from.later)
            if before and witness and conflict.op.ret > source.call:
                yield replace(
                    reads_from,
                    earlier=conflict.op,
                    later=source,
                    rule=OrderRule.BEFORE_SOURCE,
                    premises=(*reads_from.premises, before),
                    conflict=conflict,
                    witness=witness,
                )

    def _list_candidates(self, sourced: _SourcedObservation) -> list[Operation]:
        """Return the sources that are ordered here, and a stand-in with the ID -1 for the rest."""
        candidates = []
        ends = [] if sourced.others_end is None else [sourced.others_end]
        for source in sourced.sources:
            if source.op_id in self._facts:
                candidates.append(source)
            elif source.call < sourced.observation.op.ret:
                ends.append(source.ret)
        if ends:
            candidates.append(Operation("", None, None, -1, max(ends), -1))
        return candidates

    def _list_conflicts(self, observation: CellObservation) -> Iterator[CellConflict]:
        for entry in self._facts.values():
            if entry.op.op_id == observation.op.op_id:
                continue
            if write := entry.writes.get(observation.cell):
                if write.is_sure and not observation.accepts(write.value):
                    yield CellConflict(entry.op, write)
                continue
            if ANY_CELL in entry.writes:
                continue
            for sourced in entry.observations:
                other = sourced.observation
                if other.cell != observation.cell or not _contradicts(other, observation):
                    continue
                if self._looks_initial(sourced):
                    yield CellConflict(entry.op, other)
                elif supplier := self._find_supplier(sourced):
                    yield CellConflict(entry.op, other, supplier)

    def _find_supplier(self, sourced: _SourcedObservation) -> Operation | None:
        """Return a possible source, without which an observation would look wrong by itself."""
        for source in sourced.sources:
            if source.op_id in self._facts and not self._exclude_source(source, sourced):
                return source
        return None

    def _looks_initial(self, sourced: _SourcedObservation, ignored_id: int = -1) -> bool:
        """Return whether a picture needs no source for an observation of the initial value.

        It needs one if the history has one, and another write may have come before the observer.
        """
        observer = sourced.observation.op
        may_be_overwritten = any(
            writer.call < observer.ret and writer.op_id not in (observer.op_id, ignored_id)
            for writer in self._writers[sourced.observation.cell]
        )
        return sourced.accepts_initial and not (sourced.sources and may_be_overwritten)

    def _order_source(self, source: Operation, later: Operation) -> OrderChain | None:
        """Return why a source precedes an operation. If real time says so, it need not be shown."""
        if source.ret < later.call:
            return OrderChain()
        return self._chains.get(source.op_id, {}).get(later.op_id)

    def _exclude_source(self, source: Operation, sourced: _SourcedObservation) -> OrderChain | None:
        """Return why an observer cannot have seen a source, or None if it can."""
        observation = sourced.observation
        observer = observation.op
        if observer.ret < source.call:
            return OrderChain()
        reasons = []
        if after := self._get_chain(observer, source):
            reasons.append(after)
        for writer in self._writers[observation.cell]:
            value = self._facts[writer.op_id].writes[observation.cell].value
            if sourced.accepts_initial or observation.accepts(value):
                overwritten = self._order_source(source, writer)
            else:  # Without the source, a picture would not show why this writer matters.
                overwritten = self._chains.get(source.op_id, {}).get(writer.op_id)
            if overwritten and (before := self._get_chain(writer, observer)):
                reasons.append(overwritten + before)
        return _find_cheapest(reasons)

    def _order_before_conflict(
        self,
        sourced: _SourcedObservation,
        conflict: CellConflict,
        candidates: Sequence[Operation],
        exclusions: dict[int, OrderChain | None],
    ) -> InferredOrder | None:
        """Apply BEFORE_CONFLICT, or return None if a source may follow the conflict."""
        premises = []
        shown = []
        earlier = []  # The sources that real time puts before the conflict.
        for source in candidates:
            premise = self._order_source(source, conflict.op)
            if premise is None:
                premise = exclusions[source.op_id]
            elif premise.steps:
                shown.append(source)
            elif source.op_id >= 0:
                earlier.append(source)
            if premise is None:
                return None
            if premise.steps:
                premises.append(premise)
        if not shown and not self._looks_initial(sourced, conflict.op.op_id):
            if not earlier:
                return None
            shown.append(earlier[0])
            premises.append(self._chains[earlier[0].op_id][conflict.op.op_id])
        return InferredOrder(
            sourced.observation.op,
            conflict.op,
            OrderRule.BEFORE_CONFLICT,
            tuple(premises),
            observation=sourced.observation,
            sources=tuple(shown),
            conflict=conflict,
        )


def _find_only_source(
    candidates: Sequence[Operation], exclusions: dict[int, OrderChain | None]
) -> Operation | None:
    """Return the only source that is not excluded. If all are, any of them leads to a cycle."""
    remaining = [source for source in candidates if exclusions[source.op_id] is None]
    if not remaining:
        remaining = list(candidates[:1])
    if len(remaining) == 1 and remaining[0].op_id >= 0:
        return remaining[0]
    return None


def _contradicts(other: CellObservation, observation: CellObservation) -> bool:
    """Return whether `other` shows a value of the cell that `observation` does not accept."""
    if other.condition:
        return False
    if other.is_negated:
        return not observation.is_negated and other.value == observation.value
    return not observation.accepts(other.value)


def _find_cheapest(chains: Iterable[OrderChain]) -> OrderChain | None:
    return min(chains, key=lambda chain: chain.cost, default=None)
