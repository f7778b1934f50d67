"""The depth-first search (Wing and Gong 1993, with Lowe's memo): finds an order fast, if any.

A configuration is (step, state, the open tasks linearized so far). Tasks that returned before the
step are linearized in every configuration, so they need no bit: the memo is of configurations, not
of whole pasts.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain, islice
from typing import Any

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.search.common import SLICE, Progress, Scan, Search
from weaklink.checker.linearizability.search.state_table import ILLEGAL
from weaklink.checker.models.base import Model

Configuration = tuple[int, int, int]


def depth_first(scan: Scan, progress: Progress) -> Search:
    """Search for an order. Uses two rules of the frontier search (see
    checker/linearizability/search/frontier.py), R1 and R2, which need nothing of the model; so it
    is a second opinion on R3 to R5."""
    deepest = 0
    for count, (k, _, _) in enumerate(_visits(scan), 1):
        if k > deepest:
            deepest = k
            progress.passed(scan, k)
        if k == len(scan.returns):
            return None
        if count % SLICE == 0:
            yield count
    return scan.ends(deepest)


def states_since(model: Model, tasks: Sequence[Task], last: Task, slices: int) -> list[Any] | None:
    """The states that an object whose history has no order can come to while `last` is open, and
    perhaps some more; None where that takes more than so many slices of work."""
    scan = Scan(model, tasks, drop=False)
    since = sum(scan.tasks[i].ret < last.call for i in scan.returns)
    visits = _visits(scan)
    states = {state for k, state, _ in islice(visits, slices * SLICE) if k >= since}
    return None if next(visits, None) else [scan.table.states[s] for s in sorted(states)]


def states_passed(scan: Scan, slices: int) -> list[set[int]] | None:
    """For each step the states in which some order comes to it: once all that returned before it is
    done, perhaps with some of what was open then. None where that takes more than so many slices of
    work."""
    states: list[set[int]] = [set() for _ in range(len(scan.returns) + 1)]
    visits = _visits(scan)
    beginning = -1, 0, [_settle(scan, 0, 0, 0)]
    for k, _, following in chain([beginning], islice(visits, slices * SLICE)):
        for later, state, _ in following:
            for step in range(k + 1, later + 1):
                states[step].add(state)
    return None if next(visits, None) else states


def _visits(scan: Scan) -> Iterator[tuple[int, int, list[Configuration]]]:
    """The step and the state of each configuration, depth first, and those that follow it."""
    seen: set[Configuration] = set()
    stack = [_settle(scan, 0, 0, 0)]
    while stack:
        k, state, done = here = stack.pop()
        if here not in seen:
            seen.add(here)
            following = _successors(scan, k, state, done) if k < len(scan.returns) else []
            stack += following
            yield k, state, following


def _successors(scan: Scan, k: int, state: int, done: int) -> list[Configuration]:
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


def _settle(scan: Scan, k: int, state: int, done: int) -> Configuration:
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
