"""The depth-first search (Wing and Gong 1993, with Lowe's memo): finds an order fast, if any.

A configuration is (step, state, the open tasks linearized so far). Tasks that returned before the
step are linearized in every configuration, so they need no bit: the memo is of configurations, not
of whole pasts.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from weaklink.checker.encode.tasks import Task
from weaklink.checker.model import Model
from weaklink.checker.search.common import (
    SLICE,
    VALID_DECISION,
    Decision,
    Meter,
    Progress,
    Scan,
    Search,
)
from weaklink.checker.search.state_table import ILLEGAL


def depth_first(
    scan: Scan,
    meter: Meter,
    progress: Progress | None = None,
    *,
    states: dict[int, None] | None = None,
    since: int = 0,
) -> Search:
    """Search for an order. Uses two rules of the frontier search (see checker/search/frontier.py),
    R1 and R2, which need nothing of the model; so it is a second opinion on R3 to R5. `states` is
    filled with those seen from step `since` on."""
    seen: set[tuple[int, int, int]] = set()
    stack = [_settle(scan, 0, 0, 0)]
    deepest = 0
    try:
        while stack:
            k, state, done = stack.pop()
            if k > deepest:
                deepest = k
                if progress is not None:
                    progress.passed(scan, k)
            if k == len(scan.returns):
                return VALID_DECISION
            if (k, state, done) in seen:
                continue
            seen.add((k, state, done))
            meter.held += 1
            if states is not None and k >= since:
                states[state] = None
            stack += _successors(scan, k, state, done)
            if len(seen) % SLICE == 0:
                yield
    finally:
        meter.held -= len(seen)
    return Decision(deepest)


def states_since(model: Model, tasks: Sequence[Task], last: Task, slices: int) -> list[Any] | None:
    """The states that an object whose history has no order can come to while `last` is open, and
    perhaps some more; None where that takes more than so many slices of work."""
    scan = Scan(model, tasks, drop=False)
    since = sum(scan.tasks[i].ret < last.call for i in scan.returns)
    states: dict[int, None] = {}
    search = depth_first(scan, Meter(1 << 40), states=states, since=since)
    for _ in range(slices):
        try:
            next(search)
        except StopIteration:
            return [scan.table.states[s] for s in sorted(states)]
    search.close()
    return None


def states_passed(scan: Scan, slices: int) -> list[set[int]] | None:
    """For each step the states in which some order comes to it: once all that returned before it is
    done, perhaps with some of what was open then. None where that takes more than so many slices of
    work."""
    last = len(scan.returns)
    states: list[set[int]] = [set() for _ in range(last + 1)]
    first = _settle(scan, 0, 0, 0)
    for step in range(first[0] + 1):
        states[step].add(first[1])
    seen, stack = {first}, [first]
    while stack:
        k, state, done = stack.pop()
        if k == last:
            continue
        if len(seen) > slices * SLICE:
            return None
        for after in _successors(scan, k, state, done):
            for step in range(k + 1, after[0] + 1):
                states[step].add(after[1])
            if after not in seen:
                seen.add(after)
                stack.append(after)
    return states


def _successors(scan: Scan, k: int, state: int, done: int) -> list[tuple[int, int, int]]:
    """The configurations after one more task; the one to try first is last: the task that must
    return, then those that return soon."""
    view, step = scan.view(k), scan.table.next
    moves = []
    for groups in (view.updates, view.blind):
        for group in groups:
            for bit in group.bits:
                if not done & bit:
                    after = step(state, group.c)
                    if after != ILLEGAL:
                        moves.append((bit == view.bit, -bit, after))
                    break
    moves.sort()
    return [_settle(scan, k, after, done | -bit) for _, bit, after in moves]


def _settle(scan: Scan, k: int, state: int, done: int) -> tuple[int, int, int]:
    """A configuration with every observer linearized that the state allows (R1), moved on to the
    first step whose task is not linearized."""
    last, step = len(scan.returns), scan.table.next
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
