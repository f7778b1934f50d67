"""A brute-force oracle over transition tables, cheap enough for very many small random cases.

The models are random too: state tables that have only the properties that the kernels' pruning
rules assume. The oracle uses none of those rules. At each return, it computes every reachable
configuration (set of linearized operations, state).
"""

from __future__ import annotations

from random import Random
from typing import NamedTuple

import numpy as np

from weaklink.checker.linearizability.decide.search.native.tables import TabulatedSteps
from weaklink.checker.linearizability.decide.search.state_table import StateArrays
from weaklink.checker.linearizability.encode.operations import FOREVER, OperationTable
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE

MAX_OPS = 8
MAX_STATES = 4
MAX_CLASSES = 6
VALID = -1
CASES_PER_SEED = 20_000


class TableCase(NamedTuple):
    """A random key, and the rank of the first return that no linearization explains, or VALID."""

    steps: TabulatedSteps
    first_bad_rank: int

    def __str__(self) -> str:
        tables = self.steps.tables
        return f"call, return, class: {self.steps.ops.columns[:3]}\n{tables.kinds}\n{tables.next}"


def _generate_model(rng: Random, state_count: int, class_count: int) -> StateArrays:
    """Generate a model.

    Observers preserve the state. Blind classes lead from every state to one fixed state. Updates
    are legal in some states, and lead either to one fixed state or to arbitrary states.
    """
    kinds = []
    targets = []
    table = [[-1] * class_count for _ in range(state_count)]
    for c in range(class_count):
        kind = rng.choice((OBSERVER, BLIND, UPDATE))
        target = rng.randrange(state_count)
        has_any_target = kind == UPDATE and rng.random() < 0.25
        kinds.append(kind)
        targets.append(-1 if has_any_target or kind == OBSERVER else target)
        for state, row in enumerate(table):
            if kind == BLIND or rng.random() < 1 / state_count:
                after = rng.randrange(state_count) if has_any_target else target
                row[c] = state if kind == OBSERVER else after
    return StateArrays(*(np.array(column, np.int32) for column in (kinds, targets, table)))


def generate_intervals(rng: Random, loss_probability: float) -> tuple[list[int], list[int], int]:
    """Return the call and return ranks of a few operations, and the number of events.

    Each operation never returns with probability `loss_probability`.
    """
    op_count = rng.randint(2, MAX_OPS)
    max_concurrency = rng.randint(1, 4)
    call: list[int] = []
    ret = [FOREVER] * op_count
    rank = 0
    open_ops: list[int] = []
    while len(call) < op_count or open_ops:
        if len(call) < op_count and rng.randint(0, max_concurrency) >= len(open_ops):
            if rng.random() >= loss_probability:
                open_ops.append(len(call))
            call.append(rank)
        else:
            ret[open_ops.pop(rng.randrange(len(open_ops)))] = rank
        rank += 1
    return call, ret, rank


def find_first_violation(
    call: list[int], ret: list[int], class_of: list[int], table: list[list[int]]
) -> int:
    """Return the rank of the first return that leaves no configuration, or VALID."""
    reachable = {(0, 0)}
    for rank, returning in sorted((rank, i) for i, rank in enumerate(ret) if rank != FOREVER):
        called = [(1 << i, c) for i, c in enumerate(class_of) if call[i] < rank]
        pending = list(reachable)
        for linearized, state in pending:
            for bit, c in called:
                if not linearized & bit and table[state][c] >= 0:
                    if (successor := (linearized | bit, table[state][c])) not in reachable:
                        reachable.add(successor)
                        pending.append(successor)
        reachable = {config for config in reachable if config[0] >> returning & 1}
        if not reachable:
            return rank
    return VALID


def generate_case(rng: Random, loss_probability: float) -> TableCase:
    """Generate a random model, and random operations on it."""
    class_count = rng.randint(2, MAX_CLASSES)
    states = _generate_model(rng, rng.randint(2, MAX_STATES), class_count)
    call, ret, event_count = generate_intervals(rng, loss_probability)
    class_of = [rng.randrange(class_count) for _ in call]
    ops = OperationTable(call, ret, class_of, call, (), event_count=event_count)
    first_bad_rank = find_first_violation(call, ret, class_of, states.next.tolist())
    return TableCase(TabulatedSteps(states, ops), first_bad_rank)
