"""Linearizability: is there one order of all operations that a single copy could have given?"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from copy import copy
from typing import Any

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.base.budget import DEFAULT_MEMORY_LIMIT, default_budget, explanation_budget
from weaklink.checker.base.jit import may_compile
from weaklink.checker.base.op_queries import MalformedHistoryError, count_sorted
from weaklink.checker.base.violation import result_for_invalid_keys
from weaklink.checker.linearizability.dispatch.portfolio import KeyVerdict
from weaklink.checker.linearizability.dispatch.scheduler import (
    KeyProgress,
    KeyScheduler,
    make_key_jobs,
)
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import EncodedHistory, OperationTable
from weaklink.checker.linearizability.explain.explain import explain_key, make_op_finding
from weaklink.checker.linearizability.explain.messages.generic import NO_ORDER_SUFFIX
from weaklink.checker.linearizability.explain.messages.phrases import describe_op_at, get_call
from weaklink.checker.linearizability.explain.messages.undecided import (
    format_undecided,
    summarize_undecided_key,
)
from weaklink.checker.models.base import (
    PRECONDITION_FAILED,
    Model,
    as_model,
    is_bundled,
    strict_key,
)
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import Finding, FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.formats.import_assumptions import detect_echoed_increments
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE

KeyProgressCallback = Callable[[int, int], None]  # keys decided, and keys in all

MAX_EXPLAINED_KEYS = 5  # at most so many invalid keys get a picture; the rest are counted


class LinearizabilityChecker:
    """The checker `linearizable`.

    `split="key"` judges each key by itself, which is right where every operation touches one key;
    None takes all as one object. `memory_limit` is in bytes, counted by what the searches remember.
    `explain=False` leaves out why an invalid history is invalid: the verdict is there sooner, and
    has no anomalies. `unique=True` says that no value is written to a key twice: a history in which
    one is, is not what it should be, and its verdict unknown. `cas_mismatch=True` says that every
    compare-and-set that failed without a reason met another value; otherwise it says nothing of the
    value. `foreign=True` is for histories of others, whose increments may be answered with what was
    added instead of the new number: where that alone explains them, it counts. Keys that are not
    decided soon are decided in `jobs` processes; `on_progress` is told how many are decided, of how many.
    """

    name = "linearizable"

    def __init__(
        self,
        model: object,
        *,
        split: str | None = "key",
        memory_limit: int = DEFAULT_MEMORY_LIMIT,
        explain: bool = True,
        require_unique_values: bool = False,
        cas_mismatch: bool = False,
        imported: bool = False,
        jobs: int = 1,
        on_progress: KeyProgressCallback | None = None,
    ) -> None:
        self.model = as_model(model)
        self.split = split
        self.memory_limit = memory_limit
        self.explain = explain
        self.require_unique_values = require_unique_values
        self.cas_mismatch = cas_mismatch
        self.imported = imported
        self.jobs = jobs
        self.on_progress = on_progress

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Valid, invalid with an anomaly for each of the first bad keys, or unknown with what was
        decided."""
        with gc_paused():  # what a check makes is in no cycles, but there is much of it
            return self._check(history, budget)

    def _check(self, history: History, budget: CheckBudget) -> CheckResult:
        model, split = choose_partitioning(history, self.model, self.split)
        model = _assume_cas_mismatch(model) if self.cas_mismatch else model
        result = self._check_with_model(history, model, split, budget)
        if not self.imported or result.verdict != Verdict.INVALID:
            return result
        echoes_amounts = detect_echoed_increments(history, model.increment_ops)
        if echoes_amounts is False:
            return result
        model = copy(model)
        model.ignored_result_ops = model.increment_ops
        result = self._check_with_model(history, model, split, budget)
        if echoes_amounts is None and result.verdict == Verdict.VALID:
            cause = (
                "increments were answered with what was added, or else one was lost: no read tells"
            )
            return CheckResult.unknown(FindingCode.AMBIGUOUS_HISTORY.finding(cause))
        return replace(result, data=dict(result.data) | {"repeats_amounts": True})

    def _check_with_model(
        self, history: History, model: Model, split: str | None, budget: CheckBudget
    ) -> CheckResult:
        try:
            encoded = encode_history(history, model, split)
            _validate_step_result(model, encoded)
            if self.require_unique_values:
                ensure_unique_values(encoded)
        except MalformedHistoryError as error:
            return CheckResult.unknown(error.finding())
        keys, ops_by_key = encoded.keys, encoded.ops_by_key
        verdicts, progress, stop_reason = self._decide_keys(model, ops_by_key, budget)
        invalid = [i for i, verdict in verdicts.items() if not verdict.valid]
        if len(invalid) > 1:
            invalid.sort(key=lambda i: _violation_time(history, verdicts[i].op_id))
        data = {
            "operations": encoded.op_count,
            "ok": encoded.ok_count,
            "keys": len(ops_by_key),
            "decided": len(verdicts),
            "invalid_keys": [keys[i] for i in invalid],
            "algorithms": count_sorted(verdict.algorithm for verdict in verdicts.values()),
        }
        if not invalid and len(verdicts) == len(ops_by_key):
            return CheckResult(Verdict.VALID, None, data)
        if not invalid:
            undecided_keys = [
                summarize_undecided_key(history, keys[i], ops_by_key[i], progress[i])
                for i in sorted(progress)
            ]
            data["undecided"] = msgspec.to_builtins(undecided_keys)
            assert stop_reason is not None
            message = format_undecided(stop_reason.message, history, len(keys), undecided_keys)
            return CheckResult.unknown(replace(stop_reason, message=message), data)
        if not self.explain:
            op_id = verdicts[invalid[0]].op_id
            message = describe_op_at(history, op_id).full_text + NO_ORDER_SUFFIX
            finding = make_op_finding(
                FindingCode.NOT_LINEARIZABLE, message, get_call(history, op_id)
            )
            return CheckResult.invalid(finding, data)
        budget, to_explain = explanation_budget(budget), invalid[:MAX_EXPLAINED_KEYS]
        anomalies = [
            explain_key(history, model, keys[i], ops_by_key[i], verdicts[i], budget)
            for i in to_explain
        ]
        return result_for_invalid_keys(anomalies, len(invalid), data)

    def _decide_keys(
        self, model: Model, ops_by_key: Sequence[OperationTable], budget: CheckBudget
    ) -> tuple[dict[int, KeyVerdict], dict[int, KeyProgress], Finding | None]:
        """The verdicts by the place of their key, how far the other keys came, and why there are
        others. Easy keys come first."""
        verdicts: dict[int, KeyVerdict] = {}

        def on_verdict(i: int, verdict: KeyVerdict) -> None:
            verdicts[i] = verdict
            if self.on_progress:
                self.on_progress(len(verdicts), len(ops_by_key))

        def pending_keys() -> dict[int, OperationTable]:
            return {i: ops_by_key[i] for i in range(len(ops_by_key)) if i not in verdicts}

        if len(ops_by_key) > 1 and may_compile(0):
            from weaklink.checker.linearizability.dispatch.batch import decide_keys_in_batches

            decide_keys_in_batches(model, ops_by_key, on_verdict, budget)
        scheduler = KeyScheduler(
            make_key_jobs(model, pending_keys()), self.memory_limit, on_verdict
        )
        if self.jobs > 1 and len(ops_by_key) - len(verdicts) > 1:
            from weaklink.checker.linearizability.dispatch.workers import (
                SINGLE_PROCESS_TIME_LIMIT,
                CheckWorkerPool,
            )

            scheduler.run(budget, default_budget(SINGLE_PROCESS_TIME_LIMIT))
            if len(scheduler.undecided) > 1 and not scheduler.stop_reason:
                scheduler.close()
                pool = CheckWorkerPool(self.jobs, on_verdict, scheduler.undecided)
                pool.run(model, pending_keys(), self.memory_limit, budget)
                if not pool.error:
                    return verdicts, pool.undecided, pool.stop_reason
                scheduler = KeyScheduler(
                    make_key_jobs(model, pending_keys()), self.memory_limit, on_verdict
                )
        scheduler.run(budget)
        return verdicts, scheduler.undecided, scheduler.stop_reason

    def create_online_checker(self, *, in_subprocess: bool) -> Any:
        """What judges by the same terms while a history is recorded
        (checker/linearizability/online.py); `in_subprocess` in a process of its own."""
        from weaklink.checker.linearizability.online import OnlineLinearizabilityChecker

        checker = OnlineLinearizabilityChecker(self.model, self.split)
        if not in_subprocess:
            return checker
        from weaklink.checker.linearizability.online_process import OnlineCheckerProcess

        return OnlineCheckerProcess(checker)


def _violation_time(history: History, op_id: int) -> tuple[int, int]:
    """When the violation at this operation was complete."""
    return history.ops[history.partner[op_id]].time, op_id


def _assume_cas_mismatch(model: Model) -> Any:
    """Copy the model so that it takes a refusal without a reason as a failed comparison."""
    if PRECONDITION_FAILED not in model.informative_errors:
        return model
    copied = copy(model)
    copied.informative_errors = model.informative_errors | {None}
    return copied


def _validate_step_result(model: Model, encoded: EncodedHistory) -> None:
    """Raises Unfit where a model returns (legal, state), as other checkers have it: as a state,
    each would be legal, and nothing ever accused."""
    if is_bundled(model) or not (encoded.ops_by_key and encoded.ops_by_key[0]):
        return
    initial, op = model.initial(), encoded.ops_by_key[0][0]
    next_state = model.step(initial, op.f, op.value, op.result)
    if _is_legal_state_pair(next_state, initial):
        raise MalformedHistoryError(
            f"the model's step returned {next_state!r}: it should return the state alone, or None where "
            "the operation is not legal"
        )


def _is_legal_state_pair(step_result: Any, initial: Any) -> bool:
    """Whether this is (legal, state), and no state of a model that begins with `initial`: the (value,
    version) of a register may hold true."""
    if type(step_result) is not tuple or len(step_result) != 2 or type(step_result[0]) is not bool:
        return False
    if type(initial) is not tuple or len(initial) != 2:
        return True
    return type(initial[0]) is not bool and type(step_result[1]) is tuple


# Whether a history is judged key by key, or all keys as one object.


def choose_partitioning(
    history: History, model: Model, split: str | None
) -> tuple[Any, str | None]:
    """The model to judge a history by, and how to split it.

    A model of many keys judges them as one object, unless every operation has a key and is one of
    the model of a single key: then each touches one key, and what holds of every key holds of all
    together (Herlihy and Wing 1990, locality).
    """
    if not model.multi_key:
        return model, split
    if model.single_key_model is None:
        return model, None
    single = as_model(model.single_key_model)
    is_single_key = all(
        op.key is not UNSET and single.aliases.get(op.f, op.f) in (single.operations or ())
        for op in history.ops
        if op.type == INVOKE and isinstance(op.process, int)
    )
    return (single, "key") if split and is_single_key else (model, None)


# Values that a workload says are written once each: whether they were.

WRITE_OPS = frozenset({"write", "put", "append", "add", "enqueue", "push", "insert"})


def ensure_unique_values(encoded: EncodedHistory) -> None:
    """Raises Unfit, naming both operations, where a value was written to one key twice. Whether
    the first took effect is not asked: a workload knows what it asks for, not what comes of it."""
    for key, ops in zip(encoded.keys, encoded.ops_by_key, strict=True):
        writer_by_value: dict[Any, int] = {}
        _, _, class_ids, op_ids = ops.as_lists()
        for class_id, op_id in zip(class_ids, op_ids, strict=True):
            f, value, _ = ops.classes[class_id]
            if f not in WRITE_OPS and f != "cas":
                continue
            value = value[1] if f == "cas" else value
            first_id = writer_by_value.setdefault(strict_key(value), op_id)
            if first_id != op_id:
                key_text = "" if key is None else f" to key {formatting.format_value(key)}"
                raise MalformedHistoryError(
                    f"operations {first_id} and {op_id} both write {formatting.format_value(value)}{key_text}, where "
                    "every value should be written once"
                )
