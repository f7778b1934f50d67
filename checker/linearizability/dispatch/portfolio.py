"""Deciding one key.

An exact algorithm decides it where one fits. Otherwise two searches in Python take turns, since one
is slow where the other is fast. The compiled search takes their place as soon as machine code pays
(checker/base/jit.py), if the key has so few states that they fit into a table.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from contextlib import closing

from msgspec import Struct

from weaklink.checker.base.jit import may_pay, pays
from weaklink.checker.linearizability.encode.operations import Task, Tasks, columns
from weaklink.checker.linearizability.monitors import registry
from weaklink.checker.linearizability.monitors.bad_prefix import UNDECIDED
from weaklink.checker.linearizability.search.common import Meter, Progress, Scan, Search
from weaklink.checker.linearizability.search.depth_first import depth_first
from weaklink.checker.linearizability.search.frontier import frontier
from weaklink.checker.linearizability.search.lazy_insert import PUTS, Answers, by_answers
from weaklink.checker.linearizability.search.stack_dag import all_stacks
from weaklink.checker.linearizability.search.state_table import MOST_ENTRIES
from weaklink.checker.models.base import Model, as_model
from weaklink.checker.models.collections import Stack

COMPILED = "frontier kernel"  # what results call the compiled search

# Microseconds that Python takes: to search a task of an easy key, for a turn of both searches, and
# to ask a model for an entry of its table.
A_TASK, A_TURN, AN_ENTRY = 24, 10_000, 3


class KeyVerdict(Struct, frozen=True):
    """A key's verdict, by which algorithm. Where it is invalid, `end` is the rank of the return
    that ends a violating prefix, and `at` the place in the history of the task that returns."""

    valid: bool
    algorithm: str
    end: int = -1
    at: int = -1


Deciding = Generator[None, None, KeyVerdict]  # yields now and then, returns what it found


def decide(
    model: Model, tasks: Sequence[Task], meter: Meter, progress: Progress | None = None
) -> Deciding:
    """Decide one key; `progress` is told how far it has come. Stop it at any yield by closing
    it."""
    progress = progress or Progress()
    tasks = columns(tasks)
    if model.defines(Model.of):
        model = as_model(model.of(tasks.fs()))
    if name := registry.find(model, tasks):
        end = yield from registry.EXACT[name].first_violation(model, tasks)
        if end != UNDECIDED:
            return verdict_of(tasks, end, name)
    search = _of_puts if type(model) in PUTS else _of_states
    return (yield from search(model, tasks, meter, progress))


def _of_puts(model: Model, tasks: Tasks, meter: Meter, progress: Progress) -> Deciding:
    """A queue, a stack or a list, which have too many states for a table. Only a stack can have
    too many places for the search by answers, so another search takes turns with that."""
    searches = {"by answers": by_answers(Answers(model, tasks), progress)}
    if type(model) is Stack:
        searches["all stacks"] = all_stacks(Scan(model, tasks), progress)
    return _in_turn(searches, tasks, meter)


def _of_states(model: Model, tasks: Tasks, meter: Meter, progress: Progress) -> Deciding:
    """Any other model. Its table is asked for only when that takes less than the searches in
    Python: at once for a long key whose operations repeat, else after some turns."""
    spent = A_TASK * len(tasks)
    most_asked = spent // AN_ENTRY if 2 * len(tasks.classes) <= len(tasks) else 0
    if _pays(spent) and (search := _compiled(model, tasks, meter, progress, most_asked)):
        return (yield from search)
    scan = Scan(model, tasks)
    searches = {"frontier": frontier(scan, progress), "depth-first": depth_first(scan, progress)}
    with closing(_in_turn(searches, tasks, meter)) as turns:
        stuck = 0  # turns without progress: a search that is stuck tends to stay so as long again
        while not _pays(A_TURN * stuck) or spent < AN_ENTRY * MOST_ENTRIES:
            proved = progress.proved
            if verdict := _slice(turns):
                return verdict
            stuck = 1 if progress.proved > proved else stuck + 1
            spent += A_TURN
            yield
        if not (search := _compiled(model, tasks, meter, progress, MOST_ENTRIES)):
            return (yield from turns)
    return (yield from search)


def _pays(work: int) -> bool:
    """Whether the compiled search pays; it always begins with `lay_out`."""
    if not may_pay(work):
        return False
    from weaklink.checker.linearizability.search.native.tables import lay_out

    return pays(lay_out, work)


def _compiled(
    model: Model, tasks: Tasks, meter: Meter, progress: Progress, most_asked: int
) -> Deciding | None:
    """The compiled search; None if the key has too many states for it."""
    from weaklink.checker.linearizability.search.native.beam import climb
    from weaklink.checker.linearizability.search.native.tables import laid_out

    if (steps := laid_out(model, tasks, most_asked)) is None:
        return None
    return _in_turn({COMPILED: climb(model, steps, meter, progress)}, tasks, meter)


def _in_turn(searches: dict[str, Search], tasks: Tasks, meter: Meter) -> Deciding:
    """Searches by their names, in turn, a slice each. The meter counts what they hold. When memory
    is short the first goes on alone."""
    held = dict.fromkeys(searches, 0)
    try:
        while True:
            for name, search in searches.items():
                try:
                    count = next(search)
                except StopIteration as stop:
                    return verdict_of(tasks, stop.value, name)
                meter.held, held[name] = meter.held + count - held[name], count
            if meter.full and len(searches) > 1:
                meter.held -= held.popitem()[1]
                searches.popitem()[1].close()
            yield
    finally:
        meter.held -= sum(held.values())
        for search in searches.values():
            search.close()


def verdict_of(tasks: Tasks, end: int | None, algorithm: str) -> KeyVerdict:
    """The verdict of an algorithm that found the rank which ends a violating prefix, or None."""
    if end is None:
        return KeyVerdict(True, algorithm)
    return KeyVerdict(False, algorithm, end, tasks.ending(end).at)


def _slice(work: Deciding) -> KeyVerdict | None:
    """Do a slice of the work; its verdict, if it has come to one."""
    try:
        next(work)
    except StopIteration as stop:
        verdict: KeyVerdict = stop.value
        return verdict
    return None


def now(
    model: Model, tasks: Sequence[Task], slices: int, memory: int = 1 << 40
) -> tuple[KeyVerdict | None, int]:
    """Decide within so many slices of work, or None; and how many it took. `memory` is in bytes,
    counted by what the searches remember."""
    with closing(decide(model, tasks, Meter(memory))) as work:
        for spent in range(slices):
            if verdict := _slice(work):
                return verdict, spent
    return None, slices
