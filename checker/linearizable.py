"""Linearizability: is there one order of all operations that a single copy could have given?"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from copy import copy
from typing import Any

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.budget import DEFAULT_MEMORY_LIMIT, explaining
from weaklink.checker.calls import Unfit
from weaklink.checker.compiled import may_pay
from weaklink.checker.decide.decide import KeyVerdict
from weaklink.checker.decide.rounds import Reached, Rounds, deciding
from weaklink.checker.encode.encode import encode
from weaklink.checker.encode.tasks import Encoded
from weaklink.checker.explain.explain import explain
from weaklink.checker.explain.words.any_model import NO_ORDER
from weaklink.checker.explain.words.phrases import say_at
from weaklink.checker.explain.words.undecided import say_undecided, undecided
from weaklink.checker.model import DIFFERED, Model, as_model, is_bundled, tag
from weaklink.checker.violation import of_keys
from weaklink.harness import wording
from weaklink.harness.contracts.checker import INVALID, UNKNOWN, VALID, Anomaly, Budget, Result
from weaklink.harness.fault_interval import background
from weaklink.harness.gc_paused import gc_paused
from weaklink.harness.history import History
from weaklink.harness.op import INVOKE
from weaklink.harness.readers.notes import repeats_amounts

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
        if not self.foreign or result.verdict != INVALID:
            return result
        repeats = repeats_amounts(history, model.amounts)
        if repeats is False:
            return result
        model = copy(model)
        model.repeats = model.amounts
        result = self._judge(history, model, split, budget)
        if repeats is None and result.verdict == VALID:
            cause = (
                "increments were answered with what was added, or else one was lost: no read tells"
            )
            return Result(UNKNOWN, cause)
        return replace(result, data=dict(result.data) | {"repeats_amounts": True})

    def _judge(self, history: History, model: Model, split: str | None, budget: Budget) -> Result:
        try:
            encoded = encode(history, model, split)
            _ask_for_states(model, encoded)
            if self.unique:
                ask_for_unique_values(encoded)
        except Unfit as error:
            return Result(UNKNOWN, str(error))
        judged = _Judged(encoded, model)
        judged.decide_all(budget, self.memory_limit, self.jobs, self.watch)
        return judged.result(history, budget, explained=EXPLAINED if self.explain else 0)

    def online(self, *, apart: bool) -> Any:
        """What judges by the same terms while a history is recorded (checker/online.py); `apart` in
        a process of its own."""
        from weaklink.checker.online import Online

        online = Online(self.model, self.split)
        if not apart:
            return online
        from weaklink.checker.watcher import Watcher

        return Watcher(online)


class _Judged:
    """The keys of one history and what was found of each."""

    def __init__(self, encoded: Encoded, model: Model) -> None:
        self._encoded = encoded
        self._model = model
        self.verdicts: dict[int, KeyVerdict] = {}
        self.reached: dict[int, Reached] = {}
        self.stopped: str | None = None

    def decide_all(self, budget: Budget, memory_limit: int, jobs: int, watch: Watch | None) -> None:
        """Decide every key, easy ones first, until the budget is spent; those that are not decided
        soon in processes of their own, where there may be several."""
        tasks = self._encoded.tasks
        count = len(tasks)

        def report(place: int, verdict: KeyVerdict) -> None:
            self.verdicts[place] = verdict
            if watch:
                watch(len(self.verdicts), count)

        if count > 1 and may_pay(0):
            from weaklink.checker.decide.together import decide_together

            decide_together(self._model, tasks, report, budget)
        keys = {place: tasks[place] for place in range(count) if place not in self.verdicts}
        if not keys:
            return
        rounds = Rounds(deciding(self._model, keys), memory_limit, report)
        if jobs > 1 and len(keys) > 1:
            from weaklink.checker.decide.workers import Workers, patience

            rounds.run(budget, patience())
            left = {place: keys[place] for place in rounds.reached}
            if len(left) > 1 and not rounds.stopped:
                rounds.close()
                workers = Workers(jobs, report, rounds.reached)
                workers.run(self._model, left, memory_limit, budget)
                if not workers.failed:
                    self.reached, self.stopped = workers.reached, workers.stopped
                    return
                left = {place: left[place] for place in workers.reached}
                rounds = Rounds(deciding(self._model, left), memory_limit, report)
        rounds.run(budget)
        self.reached, self.stopped = rounds.reached, rounds.stopped

    def result(self, history: History, budget: Budget, explained: int) -> Result:
        """The verdict over all keys; of the first `explained` invalid ones also why."""
        bad = [place for place, verdict in self.verdicts.items() if not verdict.valid]
        if len(bad) > 1:
            bad.sort(key=lambda place: self._when(history, place))
        data = self._data(bad)
        if bad and not explained:
            return Result(INVALID, say_at(history, self.verdicts[bad[0]].at).whole + NO_ORDER, data)
        if bad:
            anomalies = self._explain(history, bad[:explained], budget)
            left = len(bad) - 1
            more = f" (and {left} more {'key' if left == 1 else 'keys'})" if left else ""
            said = anomalies[0].headline + of_keys(anomalies[0].key, len(bad))
            return Result(INVALID, anomalies[0].sentence + more, data, anomalies, said)
        if len(self.verdicts) < len(self._encoded.tasks):
            return self._unknown(history)
        return Result(VALID, None, data)

    def _when(self, history: History, place: int) -> tuple[int, int]:
        """When a key's violation was complete."""
        at = self.verdicts[place].at
        return history.ops[history.partner[at]].time, at

    def _explain(
        self, history: History, places: Sequence[int], budget: Budget
    ) -> tuple[Anomaly, ...]:
        faults, budget = background(history), explaining(budget)
        keys, tasks = self._encoded.keys, self._encoded.tasks
        return tuple(
            explain(history, self._model, keys[p], tasks[p], self.verdicts[p], faults, budget)
            for p in places
        )

    def _data(self, bad: Sequence[int]) -> dict[str, Any]:
        encoded = self._encoded
        by = [verdict.algorithm for verdict in self.verdicts.values()]
        return {
            "operations": encoded.ops,
            "ok": encoded.ok,
            "keys": len(encoded.tasks),
            "decided": len(self.verdicts),
            "invalid_keys": [encoded.keys[p] for p in bad],
            "algorithms": {name: by.count(name) for name in sorted(set(by))},
        }

    def _unknown(self, history: History) -> Result:
        """What is known of a history that is not decided."""
        keys, tasks = self._encoded.keys, self._encoded.tasks
        left = [
            undecided(history, keys[place], tasks[place], reached)
            for place, reached in sorted(self.reached.items())
        ]
        data = self._data(()) | {"undecided": [msgspec.to_builtins(key) for key in left]}
        return Result(UNKNOWN, say_undecided(self.stopped or "", history, len(keys), left), data)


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
                of = "" if key is None else f" to key {wording.value(key)}"
                raise Unfit(
                    f"operations {first} and {at} both write {wording.value(value)}{of}, where "
                    "every value should be written once"
                )
