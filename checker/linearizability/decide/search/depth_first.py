"""Depth-first search for a linearization (Wing and Gong 1993, with Lowe's memoization).

A configuration is (step, state, mask of linearized open operations). Operations that returned
before the step are linearized in every configuration, so they need no bit, and the memo does not
store whole paths.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain, islice
from typing import Any

from weaklink.checker.linearizability.decide.search.common import (
    CONFIGS_PER_SLICE,
    EventScan,
    ResumableSearch,
    SearchProgress,
)
from weaklink.checker.linearizability.decide.search.state_table import ILLEGAL
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.models.base import Model

DepthFirstConfig = tuple[int, int, int]


def depth_first_search(scan: EventScan, progress: SearchProgress) -> ResumableSearch:
    """Search depth-first for a linearization of the history in `scan`.

    This generator periodically yields the number of partial linearizations that it has visited.

    The search uses only the pruning rules that hold for any model (R1 and R2 in frontier.py). It
    therefore also serves as a cross-check of the other rules (R3 to R5).

    Returns:
        None if the history is linearizable. Otherwise, the event number of the first response that
            no linearization can include.
    """
    deepest = 0
    for count, (k, _, _) in enumerate(_visit_configs(scan), 1):
        if k > deepest:
            deepest = k
            progress.record_reached(scan, k)
        if k == len(scan.returns):
            return None
        if count % CONFIGS_PER_SLICE == 0:
            yield count
    return scan.return_rank(deepest)


def reachable_states_during(
    model: Model, ops: Sequence[Operation], last_op: Operation, max_slices: int
) -> list[Any] | None:
    """Return a superset of the model states that `ops` can reach while `last_op` is in progress.

    `ops` must be non-linearizable. Returns None if the search visits more than `max_slices *
    CONFIGS_PER_SLICE` partial linearizations.
    """
    scan = EventScan(model, ops, prune=False)
    first_step = sum(scan.ops[i].ret < last_op.call for i in scan.returns)
    visits = _visit_configs(scan)
    states = {
        state
        for step, state, _ in islice(visits, max_slices * CONFIGS_PER_SLICE)
        if step >= first_step
    }
    return None if next(visits, None) else [scan.table.states[state] for state in sorted(states)]


def reachable_states_by_step(scan: EventScan, max_slices: int) -> list[set[int]] | None:
    """Return the set of possible model state IDs just before each operation returns.

    Entry k has the states of all partial linearizations that include the first k operations to
    return. They may also include operations that are still in progress.

    Returns None if the search visits more than `max_slices * CONFIGS_PER_SLICE` partial
    linearizations.
    """
    states: list[set[int]] = [set() for _ in range(len(scan.returns) + 1)]
    visits = _visit_configs(scan)
    initial = -1, 0, [_advance(scan, 0, 0, 0)]
    for k, _, successors in chain([initial], islice(visits, max_slices * CONFIGS_PER_SLICE)):
        for next_step, state, _ in successors:
            for step in range(k + 1, next_step + 1):
                states[step].add(state)
    return None if next(visits, None) else states


def _visit_configs(scan: EventScan) -> Iterator[tuple[int, int, list[DepthFirstConfig]]]:
    """Visit every reachable partial linearization once, depth-first.

    For each, yields the number of returns that it has passed, its model state ID, and its
    successors.
    """
    seen: set[DepthFirstConfig] = set()
    stack = [_advance(scan, 0, 0, 0)]
    while stack:
        k, state, done = config = stack.pop()
        if config not in seen:
            seen.add(config)
            successors = _successors(scan, k, state, done) if k < len(scan.returns) else []
            stack += successors
            yield k, state, successors


def _successors(scan: EventScan, k: int, state: int, done: int) -> list[DepthFirstConfig]:
    """Return each way to extend a partial linearization by one more update.

    The results are sorted with the most promising last. The most promising update is the one that
    returns next.

    Args:
        scan: The calls and returns of the history.
        k: The number of returns that the partial linearization has passed.
        state: The ID of the model's current state.
        done: A bit mask of the in-progress operations that are already linearized.
    """
    view = scan.view(k)
    step = scan.table.next
    moves = []
    for groups in (view.updates, view.blind_writes):
        for group in groups:
            for bit in group.bits:
                if not done & bit:
                    next_state = step(state, group.op_class)
                    if next_state != ILLEGAL:
                        moves.append((bit == view.bit, -bit, next_state))
                    break
    moves.sort()
    return [_advance(scan, k, next_state, done | -bit) for _, bit, next_state in moves]


def _advance(scan: EventScan, k: int, state: int, done: int) -> DepthFirstConfig:
    """Advance a partial linearization as far as possible without applying a write.

    Every in-progress read that matches the current state is linearized. The search position then
    moves past the returns of operations that are already linearized.

    Args:
        scan: The calls and returns of the history.
        k: The index of the next return.
        state: The ID of the model's current state.
        done: A bit mask of the in-progress operations that are already linearized.

    Returns:
        The updated `(k, state, done)`.
    """
    last = len(scan.returns)
    step = scan.table.next
    while k < last:
        view = scan.view(k)
        for bit, c in view.observers:
            if not done & bit and step(state, c) == state:
                done |= bit
        if not done & view.bit:
            break
        done &= ~view.bit
        k += 1
    return k, state, done
