"""Deciding one key: an exact algorithm where one applies, else two searches in turn."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import TYPE_CHECKING

from msgspec import Struct

from weaklink.checker.compiled import may_pay, pays
from weaklink.checker.encode.tasks import Task, Tasks, columns
from weaklink.checker.encode.values import prepare
from weaklink.checker.exact import registry, unique_values
from weaklink.checker.model import Model
from weaklink.checker.models.queue import Stack
from weaklink.checker.search.all_stacks import all_stacks
from weaklink.checker.search.by_answers import PUTS, Answers, by_answers
from weaklink.checker.search.common import Decision, Meter, Progress, Scan, Search
from weaklink.checker.search.depth_first import depth_first
from weaklink.checker.search.frontier import frontier

if TYPE_CHECKING:
    from weaklink.checker.kernels.steps import Steps

NAME = "frontier kernel"

FEW = 12  # tasks, for which Python is sooner done than the kernel is called
WORK = 40  # microseconds that the searches in Python take for an easy task
ALONE = 256  # slices of the kernel, after which another search competes with it
SELDOM = 4
SOON = 16  # slices of both searches, after which the kernel is asked
MOST_STEPS = 50_000  # entries of a state table that are worth asking a model for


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
        model = model.of(tasks.fs())
    fit = registry.find(model, tasks)
    if fit is not None:
        end = yield from fit.judge.first_violation(model, tasks)
        if end != unique_values.UNDECIDED:
            return verdict_of(tasks, end, fit.name)
    values = prepare(model, tasks)
    if values is not None:
        end = yield from unique_values.first_violation(values)
        if end != unique_values.UNDECIDED:
            return verdict_of(tasks, end, "unique values")
    verdict = yield from _search(model, tasks, meter, progress)
    return verdict


def _search(model: Model, tasks: Tasks, meter: Meter, progress: Progress) -> Deciding:
    """The kernel where it is loaded, or the key is long enough to be worth loading it at once; else
    the searches in Python, and the kernel for what they do not decide soon."""
    if type(model) in PUTS:
        verdict = yield from _of_puts(model, tasks, meter, progress)
        return verdict
    if len(tasks) >= FEW and may_pay(WORK * len(tasks)):
        from weaklink.checker.kernels.dive import dive

        steps = laid_out(model, tasks, soon=True) if pays(dive, WORK * len(tasks)) else None
        if steps is not None:
            kernel = compiled(model, tasks, steps, meter, progress)
            for _ in range(ALONE):
                decision = _slice(kernel)
                if decision is not None:
                    return _verdict(NAME, decision, tasks, steps)
                yield
            verdict = yield from _compete(model, tasks, meter, progress, kernel, steps)
            return verdict
    verdict = yield from _compete(model, tasks, meter, progress)
    return verdict


def _of_puts(model: Model, tasks: Tasks, meter: Meter, progress: Progress) -> Deciding:
    """A queue, a stack or a list, which have too many states for a table. Only a stack can have
    too many places for the search by answers, so another search takes turns with that."""
    answers = Answers(model, tasks)
    searches: list[tuple[str, Search, Scan]] = [
        ("by answers", by_answers(answers, meter, progress), answers)
    ]
    if type(model) is Stack:
        scan = Scan(model, tasks)
        searches.append(("all stacks", all_stacks(scan, meter, progress), scan))
    try:
        while True:
            for name, search, ends in searches:
                if (decision := _slice(search)) is not None:
                    return _verdict(name, decision, tasks, ends)
            yield
    finally:
        for _, search, _ in searches:
            search.close()


def _compete(
    model: Model,
    tasks: Tasks,
    meter: Meter,
    progress: Progress,
    kernel: Search | None = None,
    steps: Steps | None = None,
) -> Deciding:
    """Both searches in turn, a slice each, since one is slow where the other is fast. What is not
    decided soon is left to the kernel, which takes some time to be loaded."""
    scan = Scan(model, tasks)
    searches: list[tuple[str, Search, Scan | Steps]] = [
        ("frontier", frontier(scan, meter, progress), scan),
        ("depth-first", depth_first(scan, meter, progress), scan),
    ]
    turn = 0
    while True:
        turn += 1
        if turn == SOON and kernel is None and len(scan.table.classes) <= MOST_STEPS:
            steps = laid_out(model, tasks)
            if steps is not None:
                kernel = compiled(model, tasks, steps, meter, progress)
        if kernel is not None and steps is not None and searches[0][2] is scan:
            searches[0][1].close()
            searches[0] = (NAME, kernel, steps)
        for name, search, ends in searches:
            if search is not kernel and kernel is not None and turn % SELDOM:
                continue  # a slice of Python takes some times as long as one of the kernel
            decision = _slice(search)
            if decision is None:
                continue
            for _, other, _ in searches:
                other.close()
            return _verdict(name, decision, tasks, ends)
        if meter.full and len(searches) > 1:
            searches.pop()[1].close()  # the depth-first memo is what grows; the frontier goes on
        yield


def _verdict(name: str, decision: Decision, tasks: Tasks, steps: Scan | Steps) -> KeyVerdict:
    end = None if decision.valid else steps.ends(decision.step)
    return verdict_of(tasks, end, name)


def verdict_of(tasks: Tasks, end: int | None, algorithm: str) -> KeyVerdict:
    """The verdict of an algorithm that found the rank which ends a violating prefix, or None."""
    if end is None:
        return KeyVerdict(True, algorithm)
    return KeyVerdict(False, algorithm, end, tasks.ending(end).at)


def laid_out(model: Model, tasks: Tasks, *, soon: bool = False) -> Steps | None:
    """A key as the kernel goes through it; None where the table of its states would be too big, or
    could not be asked for soon."""
    from weaklink.checker.kernels.states import states_of
    from weaklink.checker.kernels.steps import Steps

    most_asked = MOST_STEPS
    if soon:  # where most operations are of their own kind, there are likely to be many states
        most_asked = 8 * len(tasks) if 2 * len(tasks.classes) <= len(tasks) else 0
    states = states_of(model, tasks, MOST_STEPS, most_asked)
    return Steps(states, tasks) if states else None


def compiled(
    model: Model,
    tasks: Sequence[Task],
    steps: Scan | Steps,
    meter: Meter,
    progress: Progress | None = None,
) -> Search:
    """The frontier search as a kernel."""
    from weaklink.checker.kernels.frontier import frontier

    return frontier(steps, meter, progress or Progress(), lambda: _easier(model, columns(tasks)))


def _easier(model: Model, tasks: Tasks) -> Steps | None:
    """The key laid out by a relaxed model, which allows more; None where there is none."""
    easier = model.relaxed(tasks.classes)
    if easier is None:
        return None
    model, heads = easier
    return laid_out(model, tasks.with_classes(heads))


def _slice(search: Search) -> Decision | None:
    """Let a search work for a slice; its decision, if it has come to one."""
    try:
        next(search)
    except StopIteration as stop:
        decision: Decision = stop.value
        return decision
    return None


def now(
    model: Model, tasks: Sequence[Task], slices: int, memory: int = 1 << 40
) -> tuple[KeyVerdict | None, int]:
    """Decide within so many slices of work, or None; and how many it took. `memory` is in bytes,
    counted by what the searches remember."""
    work = decide(model, tasks, Meter(memory))
    for spent in range(slices):
        try:
            next(work)
        except StopIteration as stop:
            return stop.value, spent
    work.close()
    return None, slices
