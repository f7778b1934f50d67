"""The linearizability checker: could a single copy of the object have produced this history?"""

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

# Takes the numbers of decided keys and of all keys.
KeyProgressCallback = Callable[[int, int], None]

MAX_EXPLAINED_KEYS = 5  # Further invalid keys are only counted.


class LinearizabilityChecker:
    """Checks whether a history is linearizable with respect to a model.

    See Herlihy and Wing, "Linearizability: A Correctness Condition for Concurrent Objects" (TOPLAS
    1990). In plans, this checker is named `linearizable`.

    Args:
        model: A Model, or any object with `initial` and `step` methods.
        split: "key" checks each key independently, which is sound if every operation touches one
            key. None treats all keys as one object.
        memory_limit: The limit on the estimated size of the search state, in bytes.
        explain: Whether to find counterexamples. If False, the verdict is reached sooner and the
            result has no anomalies.
        require_unique_values: Whether to return unknown if a value is written to a key twice.
        cas_mismatch: Whether a compare-and-set that failed without a reason implies that the value
            differed. If False, such a failure implies nothing about the value.
        imported: Whether the history comes from another tool, whose increments may return the
            amount added instead of the new total. That interpretation is used if only it explains
            the history.
        jobs: The number of worker processes for keys that are not decided quickly.
        on_progress: Called with the number of decided keys and the total number of keys.
        find_linearization: Whether to add a verified linearization of each key to a valid result,
            as `data["linearization"]`.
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
        find_linearization: bool = False,
    ) -> None:
        """Create a linearizability checker for `model`.

        `model` is a Model, or any object with `initial` and `step` methods. By default, each key is
        checked independently and no worker processes are used. The class docstring describes each
        option.
        """
        self.model = as_model(model)
        self.split = split
        self.memory_limit = memory_limit
        self.explain = explain
        self.require_unique_values = require_unique_values
        self.cas_mismatch = cas_mismatch
        self.imported = imported
        self.jobs = jobs
        self.on_progress = on_progress
        self.find_linearization = find_linearization

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check whether a history is linearizable.

        Args:
            history: The history to check.
            budget: The time and memory limits.

        Returns:
            The result. An invalid result has an anomaly for each of the first few invalid keys. If
                a limit was reached, the result is unknown and reports the progress on each
                undecided key.
        """
        with gc_paused():  # A check allocates many objects, but creates no reference cycles.
            return self._check(history, budget)

    def _check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check a history for linearizability, retrying if its increments may be misinterpreted.

        In a history from another tool, increments may return the amount added instead of the new
        total. If such a history is invalid, it is checked again with those results ignored.
        """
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
                "either increments return the amount added instead of the new total, or an "
                "increment was lost; no read distinguishes the two"
            )
            return CheckResult.unknown(FindingCode.AMBIGUOUS_HISTORY.finding(cause))
        return replace(result, data=dict(result.data) | {"repeats_amounts": True})

    def _check_with_model(
        self, history: History, model: Model, split: str | None, budget: CheckBudget
    ) -> CheckResult:
        """Check a history for linearizability under `model`, and explain any violations.

        `split` is "key" to check each key independently, or None to treat all keys as one object.
        """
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
            if self.find_linearization:
                from weaklink.checker.linearizability.witness import find_linearizations

                found = find_linearizations(history, model, encoded, budget)
                data["linearization"] = msgspec.to_builtins(found)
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
        """Decide for as many keys as the budget allows whether they are linearizable.

        Easy keys are decided first.

        Returns:
            The verdicts by key index, the progress on undecided keys by key index, and the reason
                why keys were left undecided, if any.
        """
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
        """Create a checker with the same model that checks a history as it is recorded.

        Args:
            in_subprocess: Whether to check in a separate process, so as not to delay a live run.

        Returns:
            An object with the methods `feed(op)` and `close()`. Its `alarm` attribute is set when a
                violation is found.
        """
        from weaklink.checker.linearizability.online import OnlineLinearizabilityChecker

        checker = OnlineLinearizabilityChecker(self.model, self.split)
        if not in_subprocess:
            return checker
        from weaklink.checker.linearizability.online_process import OnlineCheckerProcess

        return OnlineCheckerProcess(checker)


def _violation_time(history: History, op_id: int) -> tuple[int, int]:
    """Return a sort key that orders violations by the completion time of operation `op_id`."""
    return history.ops[history.partner[op_id]].time, op_id


def _assume_cas_mismatch(model: Model) -> Any:
    """Return a model that treats an unexplained compare-and-set failure as a mismatch.

    A failure is unexplained if it has no error code. A mismatch means that the stored value
    differed from the expected one. `model` is not modified.
    """
    if PRECONDITION_FAILED not in model.informative_errors:
        return model
    copied = copy(model)
    copied.informative_errors = model.informative_errors | {None}
    return copied


def _validate_step_result(model: Model, encoded: EncodedHistory) -> None:
    """Raise MalformedHistoryError if a custom model's `step` returns `(legal, state)`.

    Other checkers use that convention. Here the pair would be taken for a state, so every operation
    would be legal and no violation would ever be reported.
    """
    if is_bundled(model) or not (encoded.ops_by_key and encoded.ops_by_key[0]):
        return
    initial, op = model.initial(), encoded.ops_by_key[0][0]
    next_state = model.step(initial, op.f, op.value, op.result)
    if _is_legal_state_pair(next_state, initial):
        raise MalformedHistoryError(
            f"the model's step returned {next_state!r}: it should return only the next state, or "
            "None if the operation is not legal"
        )


def _is_legal_state_pair(step_result: Any, initial: Any) -> bool:
    """Return whether a model's `step` wrongly returned `(legal, state)` instead of a state.

    The `initial` state shows what a real state looks like. For example, the `(value, version)`
    state of a register may also start with a bool.
    """
    if type(step_result) is not tuple or len(step_result) != 2 or type(step_result[0]) is not bool:
        return False
    if type(initial) is not tuple or len(initial) != 2:
        return True
    return type(initial[0]) is not bool and type(step_result[1]) is tuple


def choose_partitioning(
    history: History, model: Model, split: str | None
) -> tuple[Any, str | None]:
    """Decide whether to check a history key by key, or as a whole.

    Returns the model to use, and "key" to check each key independently or None to check all keys
    together. `split` is the requested setting, in the same form.

    A multi-key model normally needs all keys together. If every operation touches only one key, the
    model's single-key counterpart can be used instead. This is sound by the locality theorem of
    Herlihy and Wing (1990).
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


# Validation of `require_unique_values`.

WRITE_OPS = frozenset({"write", "put", "append", "add", "enqueue", "push", "insert"})


def ensure_unique_values(encoded: EncodedHistory) -> None:
    """Raise MalformedHistoryError if two operations write the same value to one key.

    Writes that may not have taken effect count too, because a workload controls only its requests
    and not their outcomes.
    """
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
                    f"operations {first_id} and {op_id} both write "
                    f"{formatting.format_value(value)}{key_text}, but written values must be "
                    "unique"
                )
