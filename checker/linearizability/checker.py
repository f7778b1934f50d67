"""Linearizability: is there one order of all operations that a single copy could have given?"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from copy import copy
from typing import Any

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.base.budget import DEFAULT_MEMORY_LIMIT, default_budget, explaining
from weaklink.checker.base.jit import may_pay
from weaklink.checker.base.op_queries import Unfit, tally
from weaklink.checker.base.violation import of_wrong_keys
from weaklink.checker.linearizability.dispatch.portfolio import KeyVerdict
from weaklink.checker.linearizability.dispatch.scheduler import Reached, Rounds, deciding
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.checker.linearizability.encode.operations import Encoded, Tasks
from weaklink.checker.linearizability.explain.explain import explain, finding_at
from weaklink.checker.linearizability.explain.messages.generic import NO_ORDER
from weaklink.checker.linearizability.explain.messages.phrases import call_at, say_at
from weaklink.checker.linearizability.explain.messages.undecided import say_undecided, undecided
from weaklink.checker.models.base import DIFFERED, Model, as_model, is_bundled, tag
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history import formatting
from weaklink.harness.history.formats.assumptions import repeats_amounts
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE

Watch = Callable[[int, int], None]  # keys decided, and keys in all

EXPLAINED = 5  # at most so many invalid keys get a picture; the rest are counted


class Linearizable:
    """The checker `linearizable`.

    `split="key"` judges each key by itself, which is right where every operation touches one key;
    None takes all as one object. `memory_limit` is in bytes, counted by what the searches remember.
    `explain=False` leaves out why an invalid history is invalid: the verdict is there sooner, and
    has no anomalies. `unique=True` says that no value is written to a key twice: a history in which
    one is, is not what it should be, and its verdict unknown. `cas_mismatch=True` says that every
    compare-and-set that failed without a reason met another value; otherwise it says nothing of the
    value. `foreign=True` is for histories of others, whose increments may be answered with what was
    added instead of the new number: where that alone explains them, it counts. Keys that are not
    decided soon are decided in `jobs` processes; `watch` is told how many are decided, of how many.
    """

    name = "linearizable"

    def __init__(
        self,
        model: object,
        *,
        split: str | None = "key",
        memory_limit: int = DEFAULT_MEMORY_LIMIT,
        explain: bool = True,
        unique: bool = False,
        cas_mismatch: bool = False,
        foreign: bool = False,
        jobs: int = 1,
        watch: Watch | None = None,
    ) -> None:
        self.model = as_model(model)
        self.split = split
        self.memory_limit = memory_limit
        self.explain = explain
        self.unique = unique
        self.cas_mismatch = cas_mismatch
        self.foreign = foreign
        self.jobs = jobs
        self.watch = watch

    def check(self, history: History, budget: Budget) -> Result:
        """Valid, invalid with an anomaly for each of the first bad keys, or unknown with what was
        decided."""
        with gc_paused():  # what a check makes is in no cycles, but there is much of it
            return self._check(history, budget)

    def _check(self, history: History, budget: Budget) -> Result:
        model, split = division(history, self.model, self.split)
        model = _comparing(model) if self.cas_mismatch else model
        result = self._judge(history, model, split, budget)
        if not self.foreign or result.verdict != Verdict.INVALID:
            return result
        repeats = repeats_amounts(history, model.amounts)
        if repeats is False:
            return result
        model = copy(model)
        model.repeats = model.amounts
        result = self._judge(history, model, split, budget)
        if repeats is None and result.verdict == Verdict.VALID:
            cause = (
                "increments were answered with what was added, or else one was lost: no read tells"
            )
            return Result.unknown(Code.AMBIGUOUS_HISTORY.finding(cause))
        return replace(result, data=dict(result.data) | {"repeats_amounts": True})

    def _judge(self, history: History, model: Model, split: str | None, budget: Budget) -> Result:
        try:
            encoded = encode(history, model, split)
            _ask_for_states(model, encoded)
            if self.unique:
                ask_for_unique_values(encoded)
        except Unfit as error:
            return Result.unknown(error.finding())
        keys, tasks = encoded.keys, encoded.tasks
        verdicts, reached, stopped = self._decide(model, tasks, budget)
        bad = [place for place, verdict in verdicts.items() if not verdict.valid]
        if len(bad) > 1:
            bad.sort(key=lambda place: _when(history, verdicts[place].at))
        data = {
            "operations": encoded.ops,
            "ok": encoded.ok,
            "keys": len(tasks),
            "decided": len(verdicts),
            "invalid_keys": [keys[p] for p in bad],
            "algorithms": tally(verdict.algorithm for verdict in verdicts.values()),
        }
        if not bad and len(verdicts) == len(tasks):
            return Result(Verdict.VALID, None, data)
        if not bad:
            left = [undecided(history, keys[p], tasks[p], reached[p]) for p in sorted(reached)]
            data["undecided"] = msgspec.to_builtins(left)
            assert stopped is not None
            message = say_undecided(stopped.message, history, len(keys), left)
            return Result.unknown(replace(stopped, message=message), data)
        if not self.explain:
            at = verdicts[bad[0]].at
            message = say_at(history, at).whole + NO_ORDER
            finding = finding_at(Code.NOT_LINEARIZABLE, message, call_at(history, at))
            return Result.invalid(finding, data)
        budget, first = explaining(budget), bad[:EXPLAINED]
        told = [explain(history, model, keys[p], tasks[p], verdicts[p], budget) for p in first]
        return of_wrong_keys(told, len(bad), data)

    def _decide(
        self, model: Model, tasks: Sequence[Tasks], budget: Budget
    ) -> tuple[dict[int, KeyVerdict], dict[int, Reached], Finding | None]:
        """The verdicts by the place of their key, how far the other keys came, and why there are
        others. Easy keys come first."""
        verdicts: dict[int, KeyVerdict] = {}

        def report(place: int, verdict: KeyVerdict) -> None:
            verdicts[place] = verdict
            if self.watch:
                self.watch(len(verdicts), len(tasks))

        def left() -> dict[int, Tasks]:
            return {place: tasks[place] for place in range(len(tasks)) if place not in verdicts}

        if len(tasks) > 1 and may_pay(0):
            from weaklink.checker.linearizability.dispatch.batch import decide_together

            decide_together(model, tasks, report, budget)
        rounds = Rounds(deciding(model, left()), self.memory_limit, report)
        if self.jobs > 1 and len(tasks) - len(verdicts) > 1:
            from weaklink.checker.linearizability.dispatch.workers import PATIENCE, Workers

            rounds.run(budget, default_budget(PATIENCE))
            if len(rounds.reached) > 1 and not rounds.stopped:
                rounds.close()
                workers = Workers(self.jobs, report, rounds.reached)
                workers.run(model, left(), self.memory_limit, budget)
                if not workers.failed:
                    return verdicts, workers.reached, workers.stopped
                rounds = Rounds(deciding(model, left()), self.memory_limit, report)
        rounds.run(budget)
        return verdicts, rounds.reached, rounds.stopped

    def online(self, *, apart: bool) -> Any:
        """What judges by the same terms while a history is recorded
        (checker/linearizability/online.py); `apart` in a process of its own."""
        from weaklink.checker.linearizability.online import Online

        online = Online(self.model, self.split)
        if not apart:
            return online
        from weaklink.checker.linearizability.online_process import Watcher

        return Watcher(online)


def _when(history: History, at: int) -> tuple[int, int]:
    """When the violation at this operation was complete."""
    return history.ops[history.partner[at]].time, at


def _comparing(model: Model) -> Any:
    """Copy the model so that it takes a refusal without a reason as a failed comparison."""
    if DIFFERED not in model.refusals:
        return model
    comparing = copy(model)
    comparing.refusals = model.refusals | {None}
    return comparing


def _ask_for_states(model: Model, encoded: Encoded) -> None:
    """Raises Unfit where a model returns (legal, state), as other checkers have it: as a state,
    each would be legal, and nothing ever accused."""
    if is_bundled(model) or not (encoded.tasks and encoded.tasks[0]):
        return
    first, task = model.initial(), encoded.tasks[0][0]
    after = model.step(first, task.f, task.value, task.result)
    if _has_verdict(after, first):
        raise Unfit(
            f"the model's step returned {after!r}: it should return the state alone, or None where "
            "the operation is not legal"
        )


def _has_verdict(after: Any, first: Any) -> bool:
    """Whether this is (legal, state), and no state of a model that begins with `first`: the (value,
    version) of a register may hold true."""
    if type(after) is not tuple or len(after) != 2 or type(after[0]) is not bool:
        return False
    if type(first) is not tuple or len(first) != 2:
        return True
    return type(first[0]) is not bool and type(after[1]) is tuple


# Whether a history is judged key by key, or all keys as one object.


def division(history: History, model: Model, split: str | None) -> tuple[Any, str | None]:
    """The model to judge a history by, and how to split it.

    A model of many keys judges them as one object, unless every operation has a key and is one of
    the model of a single key: then each touches one key, and what holds of every key holds of all
    together (Herlihy and Wing 1990, locality).
    """
    if not model.keyed:
        return model, split
    if model.single is None:
        return model, None
    single = as_model(model.single)
    touches_one = all(
        op.key is not UNSET and single.aliases.get(op.f, op.f) in (single.fs or ())
        for op in history.ops
        if op.type == INVOKE and isinstance(op.process, int)
    )
    return (single, "key") if split and touches_one else (model, None)


# Values that a workload says are written once each: whether they were.

WRITES = frozenset({"write", "put", "append", "add", "enqueue", "push", "insert"})


def ask_for_unique_values(encoded: Encoded) -> None:
    """Raises Unfit, naming both operations, where a value was written to one key twice. Whether
    the first took effect is not asked: a workload knows what it asks for, not what comes of it."""
    for key, tasks in zip(encoded.keys, encoded.tasks, strict=True):
        written: dict[Any, int] = {}
        _, _, classes, places = tasks.lists()
        for c, at in zip(classes, places, strict=True):
            f, value, _ = tasks.classes[c]
            if f not in WRITES and f != "cas":
                continue
            value = value[1] if f == "cas" else value
            first = written.setdefault(tag(value), at)
            if first != at:
                of = "" if key is None else f" to key {formatting.value(key)}"
                raise Unfit(
                    f"operations {first} and {at} both write {formatting.value(value)}{of}, where "
                    "every value should be written once"
                )
