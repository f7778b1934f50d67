"""Whether every algorithm says of a small history what trying every order says.

The algorithms are those that `decide` goes through: what is registered in monitors/registry.py,
unique values, both searches and the kernel, each where it applies; the searches once more on the
model as a user would write it, with nothing but `initial` and `step`; and `check` as a whole.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any
from unittest import mock

from msgspec import Struct

from tests.support.oracles import linearizability
from tests.support.oracles.linearizability import is_legal
from weaklink import Linearizable
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.linearizability.checker import division
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.checker.linearizability.encode.operations import Task, columns, until
from weaklink.checker.linearizability.monitors import register
from weaklink.checker.linearizability.monitors.bad_prefix import UNDECIDED
from weaklink.checker.linearizability.monitors.registry import EXACT
from weaklink.checker.linearizability.search.common import Meter, Progress, Scan, finished
from weaklink.checker.linearizability.search.depth_first import depth_first
from weaklink.checker.linearizability.search.frontier import frontier
from weaklink.checker.linearizability.search.lazy_insert import PUTS, Answers, by_answers
from weaklink.checker.linearizability.search.native import depth_first as dive
from weaklink.checker.linearizability.search.native.beam import climb
from weaklink.checker.linearizability.search.native.tables import Steps, states_of
from weaklink.checker.linearizability.search.stack_dag import all_stacks
from weaklink.checker.models.base import Model, freeze, tag
from weaklink.checker.models.collections import Stack
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE

TABLE = 50, 500  # states and entries of a table, beyond which the kernel is not asked

SLOW = ("priority-queue",)  # a state is a set of many: seconds to try so many states in


class Said(Struct, frozen=True):
    """What an algorithm says: whether it is linearizable, the rank of the return that ends a
    violating prefix (-1 for none), and whether that prefix is said to be the shortest."""

    valid: bool
    end: int = -1
    shortest: bool = True


class Judged(Struct, frozen=True):
    """What trying every order says of a history, and what each algorithm that applies to it; where
    they do not agree, `wrong` says how."""

    valid: bool
    by: dict[str, Said]
    wrong: str | None = None


class Bare(Model):
    """A model as a user writes it: only the two methods, so that kinds have to be found out."""

    def __init__(self, model: Any) -> None:
        self._model = model
        self.refused = model.refused

    def initial(self) -> Any:
        return self._model.initial()

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        return self._model.step(state, f, value, result)


def judge(named: Any, history: History, thorough: bool = True) -> Judged:
    """Ask all. `named` is a model as it is registered; `thorough` also asks the bare model and
    whether the violating prefix is the shortest."""
    valid = linearizability.is_linearizable(named, history)
    verdict = Verdict.VALID if _is_valid_by_key(named, history, valid) else Verdict.INVALID
    result = Linearizable(named).check(history, Unlimited())
    by = {f"check: {name}": Said(valid) for name in result.data.get("algorithms", ())}
    if result.verdict != verdict:
        return Judged(valid, by, f"check says {result.verdict} ({result.cause}), not {verdict}")
    model, tasks = tasks_of(named, history)
    by.update(_searched(model, tasks, thorough))
    by.update(_exactly(model, tasks))
    wrong = _differing(model, tasks, by, valid, thorough)
    return Judged(valid, by, wrong)


def _is_valid_by_key(named: Any, history: History, valid: bool) -> bool:
    """Whether the history is valid as `check` takes it. Where it judges each key by itself it knows
    more than the whole does of what was first at equal times
    (checker/linearizability/encode/operations.py)."""
    keys = {tag(freeze(op.key)) for op in history.ops}
    if len(keys) < 2 or not division(history, named, "key")[1]:
        return valid
    parts = [[op for op in history.ops if tag(freeze(op.key)) == key] for key in keys]
    return all(linearizability.is_linearizable(named, History(part)) for part in parts)


def tasks_of(named: Any, history: History) -> tuple[Any, Sequence[Task]]:
    """The model that judges the history, of one key at the most, and the tasks."""
    model, split = division(history, named, "key")
    keys = encode(history, model, split).tasks
    if len(keys) > 1:  # each key by itself: the others are asked of the whole
        model, keys = named, encode(history, named, None).tasks
    tasks: Sequence[Task] = keys[0] if keys else []
    return model.of([task.f for task in tasks]), tasks


def _searched(model: Any, tasks: Sequence[Task], thorough: bool) -> dict[str, Said]:
    """What the searches say."""
    verdicts = {
        "frontier": run(frontier, model, tasks),
        "depth-first": run(depth_first, model, tasks),
    }
    verdicts.update(of_puts(model, tasks))
    scan = Scan(model, tasks)
    is_small = scan.table.close(*TABLE)
    if is_small:
        states = states_of(model, columns(tasks))
        asked = Steps(scan.table.arrays(), columns(tasks))
        for by, steps in (
            ("scan", asked),
            ("steps", Steps(states, columns(tasks)) if states else asked),
        ):
            for way, bits in (("", dive.BITS), (", without a dive", 0)):
                with mock.patch.object(dive, "BITS", bits):
                    said = climbed(model, steps)
                verdicts[f"frontier kernel, by {by}{way}"] = said
    if thorough and (is_small or model.name not in SLOW):
        verdicts["frontier, bare model"] = run(frontier, Bare(model), tasks)
    return verdicts


def of_puts(model: Any, tasks: Sequence[Task]) -> dict[str, Said]:
    """What the searches for queues, stacks and lists say, where it is one."""
    verdicts = {}
    if type(model) in PUTS:
        verdicts["by answers"] = _told(by_answers(Answers(model, tasks), Progress()))
    if type(model) is Stack:
        verdicts["all stacks"] = run(all_stacks, model, tasks)
    return verdicts


def run(search: Callable[..., Any], model: Any, tasks: Sequence[Task]) -> Said:
    """What a search says."""
    return _told(search(Scan(model, tasks), Progress()))


def climbed(model: Any, steps: Steps) -> Said:
    """What the compiled search says. It claims the shortest violation if it proves all before."""
    progress = Progress()
    end = finished(climb(model, steps, Meter(1 << 40), progress))
    if end is None:
        return Said(True)
    return Said(False, end, not any(progress.proved < ret < end for ret in steps.end_ranks()))


def _told(search: Any) -> Said:
    end = finished(search)
    return Said(True) if end is None else Said(False, end)


def _exactly(model: Any, tasks: Sequence[Task]) -> dict[str, Said]:
    """What the algorithms without a search say, where they apply; kernels at both speeds."""
    verdicts = {}

    def ask(name: str, work: Any) -> None:
        end = finished(work)
        if end != UNDECIDED:
            verdicts[name] = Said(end is None, -1 if end is None else end)

    for name, judge in EXACT.items():
        if judge.is_fit(model, tasks):
            with mock.patch("weaklink.checker.base.jit.MODE", "never"):
                ask(name, judge.first_violation(model, tasks))
    if register.is_fit(model, tasks):
        with mock.patch("weaklink.checker.base.jit.MODE", "always"):
            ask("unique values, kernel", register.first_violation(model, tasks))
    return verdicts


def _differing(
    model: Any, tasks: Sequence[Task], by: dict[str, Said], valid: bool, thorough: bool
) -> str | None:
    """How what the algorithms say differs from what is true, or from one another."""
    shortest = by["frontier"].end
    for name, said in by.items():
        if said.valid != valid:
            return f"{name} says {'valid' if said.valid else 'invalid'}"
        if name.startswith("check: ") or valid:
            continue
        if said.shortest and said.end != shortest:
            return f"{name} says that rank {said.end} ends the violation, not {shortest}"
        if not said.shortest and said.end != shortest and is_legal(model, until(tasks, said.end)):
            return f"{name} says that rank {said.end} ends a violation, and it is none"
    if thorough and not valid:
        if is_legal(model, until(tasks, shortest)):
            return f"what ends at rank {shortest} is no violation"
        if not is_legal(model, until(tasks, shortest - 1)):
            return f"what ends at rank {shortest} is not the shortest violation"
    return None


def smallest(history: History, is_bad: Callable[[History], bool]) -> History:
    """The history without any operation that it is bad without as well."""
    smaller = history
    calls = [op.index for op in history.ops if op.type == INVOKE]
    for at in calls:
        less = _without(smaller, at)
        if is_bad(less):
            smaller = less
    return smaller


def _without(history: History, index: int) -> History:
    """The history without one operation."""
    gone = {index}
    for op, partner in zip(history.ops, history.partner, strict=True):
        if op.index == index and partner >= 0:
            gone.add(history.ops[partner].index)
    return History([op for op in history.ops if op.index not in gone])
