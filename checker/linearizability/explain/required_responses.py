"""Which answers a violation rests on.

An answer says that an operation happened or failed, by when, and with what result. Without it the
operation may have happened at any time after its call, with any result, or not at all. Some answers
are *enough* if the history has no order even without all the others. Then none of the others
matters: whatever it is, it only rules out more orders.

All answers together are enough. `fewest` leaves them out by trial, as long as the checker still
finds no order. So what remains is always enough, however soon the trials end.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import islice

from msgspec.structs import replace

from weaklink.checker.base.minimize import fewest
from weaklink.checker.linearizability.encode.encode import unanswered
from weaklink.checker.linearizability.encode.operations import FOREVER, Task, known_at
from weaklink.checker.linearizability.explain.bounded_check import Trials
from weaklink.checker.linearizability.explain.counterexample import MOST_NAMED, Core
from weaklink.checker.linearizability.explain.irrelevant_ops import without_idle
from weaklink.checker.linearizability.explain.messages.phrases import say
from weaklink.checker.models.base import OBSERVER, UNKNOWN, Model, as_model, is_bundled
from weaklink.checker.models.lock import FencedLock, LeasedLock
from weaklink.checker.models.register import VersionedRegister
from weaklink.harness.contracts.checker import Anomaly, Budget
from weaklink.harness.history import formatting
from weaklink.harness.history.formats.assumptions import parts
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, OK, TYPES

MOST_WORK = 40_000  # tasks and configurations that all trials may look at
FEW_KINDS = 100  # of operations; among more it takes too long to find those that nobody can see
OTHERS = "this may also rest on the answers to other operations{}, which are not shown"


class Answers:
    """The answers of one key whose violation is complete when `last` returns. Operations are named
    by `at`. `model` is as the user gave it, since failed operations may change which one fits."""

    def __init__(
        self, history: History, model: Model, tasks: Sequence[Task], last: Task, budget: Budget
    ) -> None:
        self._history, self._model, self._last = history, model, last
        self._tasks = {task.at: task for task in tasks if task.call <= last.ret}
        self._fs = {task.f for task in tasks}
        self._trials = Trials(budget, MOST_WORK)
        self._failed = unanswered(history, model, _failures(history, model, last))

    def needed(self, named: Collection[int], likely: Collection[int] = ()) -> set[int]:
        """The `named` operations, and few others, whose answers together are enough. Answers that
        are not `likely` are left out first, and of both kinds the early ones. More than MOST_NAMED
        are not reduced any further."""
        answered = {at for at, task in self._tasks.items() if task.must} | self._failed.keys()
        others = answered.difference(named)
        if others.intersection(likely) and self._are_enough({*named, *likely}):
            others.intersection_update(likely)
        if len(self._tasks) > MOST_WORK:
            return {*named, *others}
        in_turn = sorted(others, key=lambda at: (at in likely, at))
        kept = fewest(in_turn, lambda some: self._are_enough({*named, *some}), MOST_NAMED)
        return {*named, *kept}

    def _are_enough(self, kept: set[int]) -> bool:
        """Whether it is known that there is no order with only these answers."""
        self._trials.work -= len(self._tasks)
        if self._trials.are_over:
            return False
        # Which model fits a key depends on what was done with it, and so on what failed.
        sure = {self._tasks[at].f for at in kept if at in self._tasks}
        fs = self._fs | {head[0] for at, head in self._failed.items() if at not in kept}
        models = (self._model.of(some) for some in (fs, *({*sure, f} for f in sorted(fs))))
        distinct = {type(model): model for model in models}.values()
        return all(self._has_no_order(as_model(model), kept) for model in distinct)

    def _has_no_order(self, model: Model, kept: set[int]) -> bool:
        try:
            tasks, starts = _ranked(list(self._with_only(model, kept))), [model.initial()]
            if len({(task.f, task.value) for task in tasks}) <= FEW_KINDS:
                tasks = without_idle(model, tasks, starts)
            return bool(self._trials.has_no_order(model, Core(tasks, starts)))
        except Exception:
            if is_bundled(model):
                raise
            return False  # a user's model need not know UNKNOWN if all operations have answers

    def _with_only(self, model: Model, kept: set[int]) -> Iterator[Task]:
        """The tasks with only these answers. What only observes is nothing without its answer."""
        free = [
            Task(task.f, task.value, UNKNOWN, task.call, FOREVER, at)
            for at, task in self._tasks.items()
            if at not in kept and at not in self._failed
        ]
        for at, head in self._failed.items():
            if at not in kept:
                free.append(Task(*head, self._call(at), FOREVER, at))
        if model is not self._model and model.fs is not None:
            free = [task for task in free if task.f in model.fs]
        yield from (t for t in free if model.kind(t.f, t.value, UNKNOWN) != OBSERVER)
        yield from (known_at(self._tasks[at], self._last.ret) for at in kept & self._tasks.keys())

    def _call(self, at: int) -> int:
        """The rank of a failed operation's call: that of the last return before it."""
        if at in self._tasks:  # a refusal
            return self._tasks[at].call
        before = bisect_left(self._returns, (self._history.times[at],))
        return self._returns[before - 1][1] if before else -1

    @cached_property
    def _returns(self) -> list[tuple[int, int]]:
        """The time and the rank of each return, in order."""
        times, partner = self._history.times, self._history.partner
        return sorted((times[partner[t.at]], t.ret) for t in self._tasks.values() if t.must)


def _failures(history: History, model: Model, last: Task) -> Iterator[int]:
    """The operations on the same object that failed."""
    ops, partner, key = history.ops, history.partner, history.ops[last.at].key
    if history.columns is None:
        ends = [i for i, op in enumerate(ops) if op.type == FAIL]
    else:
        ends = (history.type_code == TYPES.index(FAIL)).nonzero()[0].tolist()
    for at in (partner[end] for end in ends if partner[end] >= 0):
        op = ops[at]
        if op.is_client and (op.key == key or model.keyed):
            yield at


def _ranked(tasks: list[Task]) -> list[Task]:
    """The tasks by call, with a rank of its own for each event. A call that has the rank of a
    return comes after it."""
    events = [(task.call, 1, task.at) for task in tasks]
    events += [(task.ret, 0, task.at) for task in tasks if task.must]
    rank = {event[1:]: place for place, event in enumerate(sorted(events))}
    ranked = (
        Task(t.f, t.value, t.result, rank[1, t.at], rank.get((0, t.at), FOREVER), t.at)
        for t in tasks
    )
    return sorted(ranked, key=lambda task: task.call)


# Naming the answers in an anomaly.


def naming(history: History, anomaly: Anomaly, needed: Collection[int], model: Model) -> Anomaly:
    """The anomaly with every operation (by `at`) whose answer it rests on. Where they are too many
    to list, a note says of which kinds they are."""
    if len(needed) > MOST_WORK:  # too many even to look at
        return replace(anomaly, forgotten=(), notes=(OTHERS.format(""),))
    ats = sorted({*needed, *_no_echo(history, model, needed)})
    ops = {history.index(at): history.ops[at] for at in ats}
    shown = {*anomaly.core, *(index for fold in anomaly.folded for index in fold.ops)}
    missing = [index for index in ops if index not in shown]
    anomaly = replace(anomaly, forgotten=tuple(i for i in anomaly.forgotten if i not in ops))
    if missing and len(anomaly.core) + len(missing) > MOST_NAMED:
        fs = ", ".join(sorted({ops[index].f for index in missing}))
        return replace(anomaly, notes=(OTHERS.format(f" ({fs})"),))
    times = [*anomaly.window, *(ops[index].time for index in missing)]
    return replace(
        anomaly,
        core=(*anomaly.core, *missing),
        ops=tuple(sorted({*anomaly.ops, *missing})),
        window=(min(times), max(times)),
        verified=anomaly.verified is not False,
    )


def _no_echo(history: History, model: Model, needed: Collection[int]) -> set[int]:
    """Where all these increments were answered with their own amounts: one (by `at`) that was not.
    It shows that answers are the new number, and do not just repeat the amount. It may be a part of
    a transaction. None is named where all these are in transactions."""
    amounts = set(model.amounts).difference(model.repeats)

    def answered(ats: Iterable[int]) -> Iterator[tuple[int, bool]]:
        for at, outcome, f, amount, answer in parts(history, ats if amounts else ()):
            if f in amounts and outcome == OK and answer is not None:
                yield at, answer == amount

    named = list(answered(needed))
    if not all(is_echo for _, is_echo in named) or all(
        history.ops[at].f == "txn" for at, _ in named
    ):
        return set()
    return set(islice((at for at, is_echo in answered(history.invoked) if not is_echo), 1))


def hidden_answers(
    history: History, model: Model, tasks: Sequence[Task], anomaly: Anomaly
) -> Iterator[str]:
    """The numbers, versions and tokens that a row shows as a mere "ok", since they equal the
    argument."""
    named = set(anomaly.core) - set(anomaly.forgotten)
    fs = {VersionedRegister: ("write", "cas"), FencedLock: ("acquire",), LeasedLock: ("acquire",)}
    for task in tasks:
        if task.f in fs.get(type(model), ("increment",)) and task.must and task.result is not None:
            asked, done = history.ops[task.at], history.ops[history.partner[task.at]]
            is_hidden = asked.value == done.value and asked.f != "increment"
            if history.index(task.at) in named and is_hidden:
                yield f"{say(history, task)} returned {formatting.value(done.value)}"
