"""The linearizability checker: could a single copy of the object have produced this history?"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from copy import copy
from itertools import chain
from typing import Any

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from weaklink.checker.base.budget import (
    DEFAULT_MEMORY_LIMIT,
    default_budget,
    explanation_budget,
    reserve_explanation_time,
)
from weaklink.checker.base.op_queries import MalformedHistoryError, count_sorted
from weaklink.checker.base.violation import result_for_invalid_keys
from weaklink.checker.interface import (
    CheckBudget,
    CheckResult,
    CheckStages,
    Detail,
    StagedChecker,
    Verdict,
)
from weaklink.checker.linearizability.decide.portfolio import KeyVerdict
from weaklink.checker.linearizability.decide.scheduler import (
    KeyProgress,
    KeyScheduler,
    make_key_jobs,
)
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import EncodedHistory, OperationTable
from weaklink.checker.linearizability.omissions import find_omissions
from weaklink.checker.linearizability.prove.messages.phrases import describe_op_at, get_call
from weaklink.checker.linearizability.prove.messages.undecided import (
    format_undecided,
    summarize_undecided_key,
)
from weaklink.checker.models.base import PRECONDITION_FAILED, Model, as_model, is_bundled
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history import formatting
from weaklink.harness.history.failed_cas import CasFailures, classify_cas_failures
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE
from weaklink.harness.history.values import to_json_data, value_key
from weaklink.harness.importers.import_assumptions import detect_echoed_increments

# Takes the numbers of decided keys and of all keys.
KeyProgressCallback = Callable[[int, int], None]


class LinearizabilityChecker(StagedChecker):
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
        cas_mismatch: Whether a compare-and-set that failed without an error, or else with the only
            unrecognized error, implies that the value differed. If False, it implies nothing.
        imported: Whether the history comes from another tool, whose increments may return the
            amount added instead of the new total. That interpretation is used if only it explains
            the history.
        jobs: The number of worker processes for keys that are not decided quickly.
        on_progress: Called with the number of decided keys and the total number of keys.
        find_linearization: Whether to add a verified linearization of each key to a valid result,
            as `data["linearization"]`.
        find_minimal_proof: Whether to add its `minimal_proof` to each anomaly.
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
        find_minimal_proof: bool = False,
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
        self.find_linearization = find_linearization
        self.find_minimal_proof = find_minimal_proof

    def check_in_stages(self, history: History, budget: CheckBudget) -> CheckStages:
        """Check whether a history is linearizable.

        Args:
            history: The history to check.
            budget: The time and memory limits.

        Yields:
            The verdict, and then the details. An invalid result gets an anomaly for each kind of
                violation, and for the first few invalid keys. If a limit was reached, the result is
                unknown and reports the progress on each undecided key.
        """
        with gc_paused():  # A check allocates many objects, but creates no reference cycles.
            yield from self._check(history, budget)

    def _check(self, history: History, budget: CheckBudget) -> CheckStages:
        """Check a history for linearizability, retrying if its increments may be misinterpreted.

        In a history from another tool, increments may return the amount added instead of the new
        total. If such a history is invalid, it is checked again with those results ignored.
        """
        model, split = choose_partitioning(history, self.model, self.split)
        if self.cas_mismatch and PRECONDITION_FAILED in model.informative_errors:
            failures = classify_cas_failures(history, model.informative_errors)
            if failures.is_ambiguous:
                yield CheckResult.unknown(_make_ambiguous_cas_finding(failures))
                return
            model = copy(model)
            model.informative_errors = model.informative_errors | {None, *failures.candidates}
        stages = self._check_with_model(history, model, split, budget)
        result = next(stages)
        is_suspect = self.imported and result.verdict == Verdict.INVALID
        echoes_amounts = is_suspect and detect_echoed_increments(history, model.increment_ops)
        if echoes_amounts is False:
            yield result
            yield from stages
            return
        stages.close()
        model = copy(model)
        model.ignored_result_ops = model.increment_ops
        stages = self._check_with_model(history, model, split, budget)
        result = next(stages)
        if echoes_amounts is None and result.verdict == Verdict.VALID:
            cause = (
                "either increments return the amount added instead of the new total, or an "
                "increment was lost; no read distinguishes the two"
            )
            yield CheckResult.unknown(FindingCode.AMBIGUOUS_HISTORY.finding(cause))
            return
        for stage in chain([result], stages):
            yield replace(stage, data=dict(stage.data) | {"repeats_amounts": True})

    def _check_with_model(
        self, history: History, model: Model, split: str | None, budget: CheckBudget
    ) -> CheckStages:
        """Check a history for linearizability under `model`, and explain any violations.

        `split` is "key" to check each key independently, or None to treat all keys as one object.
        """
        try:
            encoded = encode_history(history, model, split)
            _validate_step_result(model, encoded)
            if self.require_unique_values:
                ensure_unique_values(encoded)
        except MalformedHistoryError as error:
            yield CheckResult.unknown(error.finding(history))
            return

        keys = encoded.keys
        ops_by_key = encoded.ops_by_key
        decider = _KeyDecider(model, ops_by_key, self.memory_limit, self.jobs, self.on_progress)
        verdicts = decider.verdicts
        steps = decider.iter_decided(budget)
        first_invalid = next((i for i in steps if not verdicts[i].valid), None)
        if first_invalid is not None and self.explain:
            result = _make_unexplained_result(history, verdicts[first_invalid], {})
            yield replace(result, omitted=(Detail.COUNTEREXAMPLE,))
        with reserve_explanation_time(budget):
            deque(steps, maxlen=0)  # Decide the remaining keys.

        invalid = [i for i, verdict in verdicts.items() if not verdict.valid]
        if len(invalid) > 1:
            invalid.sort(key=lambda i: _violation_time(history, verdicts[i].op_id))
        data = {
            "operations": encoded.op_count,
            "ok": encoded.ok_count,
            "keys": len(ops_by_key),
            "decided": len(verdicts),
            "invalid_keys": [to_json_data(keys[i]) for i in invalid],
            "algorithms": count_sorted(verdict.algorithm for verdict in verdicts.values()),
        }

        if invalid and self.explain:
            invalid_keys = [(keys[i], ops_by_key[i], verdicts[i]) for i in invalid]
            budget = explanation_budget(budget, encoded.op_count)
            yield from _explain_keys(
                history,
                model,
                invalid_keys,
                data,
                budget,
                with_minimal_proof=self.find_minimal_proof,
            )
        elif invalid:
            yield _make_unexplained_result(history, verdicts[invalid[0]], data)
        elif len(verdicts) < len(ops_by_key):
            undecided_keys = [
                summarize_undecided_key(history, to_json_data(keys[i]), ops_by_key[i], progress)
                for i, progress in sorted(decider.undecided.items())
            ]
            data["undecided"] = msgspec.to_builtins(undecided_keys)
            stop_reason = decider.stop_reason
            assert stop_reason is not None
            message = format_undecided(stop_reason.message, history, len(keys), undecided_keys)
            yield CheckResult.unknown(replace(stop_reason, message=message), data)
        else:
            gaps = find_omissions(
                history, model, encoded, self.memory_limit, budget, is_imported=self.imported
            )
            result = CheckResult(Verdict.VALID, None, data, gaps=gaps)
            if self.find_linearization:
                yield replace(result, omitted=(Detail.LINEARIZATION,))
                from weaklink.checker.linearizability.witness import find_linearizations

                found = msgspec.to_builtins(find_linearizations(history, model, encoded, budget))
                result = replace(result, data=data | {"linearization": found})
            yield result


class _KeyDecider:
    """Decides for as many keys as the budget allows whether they are linearizable.

    Attributes:
        verdicts: The verdicts so far, by key index.
        undecided: At the end, the progress on each undecided key, by key index.
        stop_reason: At the end, why keys were left undecided, or None.
    """

    def __init__(
        self,
        model: Model,
        ops_by_key: Sequence[OperationTable],
        memory_limit: int,
        jobs: int,
        on_progress: KeyProgressCallback | None,
    ) -> None:
        self._model = model
        self._ops_by_key = ops_by_key
        self._memory_limit = memory_limit
        self._jobs = jobs
        self._on_progress = on_progress
        self.verdicts: dict[int, KeyVerdict] = {}
        self.undecided: dict[int, KeyProgress] = {}
        self.stop_reason: Finding | None = None

    def iter_decided(self, budget: CheckBudget) -> Iterator[int]:
        """Decide the keys, easy ones first, and yield the index of each after recording it."""
        scheduler = self._schedule_pending_keys()
        if self._jobs > 1 and len(self._ops_by_key) > 1:
            from weaklink.checker.linearizability.decide.workers import (
                SINGLE_PROCESS_TIME_LIMIT,
                CheckWorkerPool,
                count_affordable_workers,
            )

            yield from scheduler.iter_decided(budget, default_budget(SINGLE_PROCESS_TIME_LIMIT))
            worker_count = min(self._jobs, count_affordable_workers(budget))
            if min(worker_count, len(scheduler.undecided)) > 1 and not scheduler.stop_reason:
                scheduler.close()
                pool = CheckWorkerPool(worker_count, self._record, scheduler.undecided)
                yield from pool.iter_decided(
                    self._model, self._pending_keys(), self._memory_limit, budget
                )
                if not pool.error:
                    self.undecided = pool.undecided
                    self.stop_reason = pool.stop_reason
                    return
                scheduler = self._schedule_pending_keys()
        yield from scheduler.iter_decided(budget)
        self.undecided = scheduler.undecided
        self.stop_reason = scheduler.stop_reason

    def _record(self, key_index: int, verdict: KeyVerdict) -> None:
        self.verdicts[key_index] = verdict
        if self._on_progress:
            self._on_progress(len(self.verdicts), len(self._ops_by_key))

    def _pending_keys(self) -> dict[int, OperationTable]:
        """Return the undecided keys, smallest first, so that a hard key cannot starve them."""
        indices = sorted(range(len(self._ops_by_key)), key=lambda i: len(self._ops_by_key[i]))
        return {i: self._ops_by_key[i] for i in indices if i not in self.verdicts}

    def _schedule_pending_keys(self) -> KeyScheduler[KeyVerdict]:
        key_jobs = make_key_jobs(self._model, self._pending_keys())
        return KeyScheduler(key_jobs, self._memory_limit, self._record)


def _make_unexplained_result(
    history: History, verdict: KeyVerdict, data: dict[str, Any]
) -> CheckResult:
    """Build an invalid result that names only the operation at which a key's check failed."""
    from weaklink.checker.linearizability.prove.findings import make_op_finding
    from weaklink.checker.linearizability.prove.messages.generic import NO_ORDER_SUFFIX

    message = describe_op_at(history, verdict.op_id).full_text + NO_ORDER_SUFFIX
    call = get_call(history, verdict.op_id)
    return CheckResult.invalid(make_op_finding(FindingCode.NOT_LINEARIZABLE, message, call), data)


def _explain_keys(
    history: History,
    model: Model,
    invalid_keys: Sequence[tuple[Any, OperationTable, KeyVerdict]],
    data: dict[str, Any],
    budget: CheckBudget,
    *,
    with_minimal_proof: bool,
) -> CheckStages:
    """Yield a result with the proofs of the violations, and then add their details.

    Each of `invalid_keys` is a key with its operations and its verdict.
    """
    from weaklink.checker.linearizability.prove.survey import ViolationSurvey

    survey = ViolationSurvey(history, model, invalid_keys, budget)
    result = result_for_invalid_keys(survey.list_anomalies(), len(invalid_keys), data)
    if result.findings[0].code == FindingCode.LOST_WRITE:  # It has its own count.
        first = result.anomalies[0]
        result = replace(result, message=first.message, summary=first.headline)
    result = replace(result, findings=(*result.findings, *survey.list_consequences()))
    if limit := budget.exceeded_limit():
        omitted = Detail.MINIMIZATION, Detail.PARTIAL_LINEARIZATIONS
        yield replace(result, omitted=omitted, omitted_because=limit)
        return
    details: tuple[Detail, ...] = (Detail.PARTIAL_LINEARIZATIONS,)
    if with_minimal_proof:
        details = (Detail.MINIMIZATION, *details)
    yield replace(result, omitted=details)
    anomalies = survey.list_detailed_anomalies(with_minimal_proof=with_minimal_proof)
    result = replace(result, anomalies=tuple(anomalies))
    if limit := budget.exceeded_limit():
        result = replace(result, omitted=details, omitted_because=limit)
    yield result


def _violation_time(history: History, op_id: int) -> tuple[int, int]:
    return history.ops[history.partner[op_id]].time, op_id


def _make_ambiguous_cas_finding(failures: CasFailures) -> Finding:
    """Build the finding for a history in which several errors may mean a mismatch."""
    return FindingCode.AMBIGUOUS_HISTORY.finding(
        "cannot tell which error of the failed compare-and-sets means a mismatch: "
        f"{failures.format_unrecognized()}",
        remedy=f"Record a mismatch with the error `{PRECONDITION_FAILED}`.",
    )


def _validate_step_result(model: Model, encoded: EncodedHistory) -> None:
    """Raise MalformedHistoryError if a custom model's `step` returns `(legal, state)`.

    Other checkers use that convention. Here the pair would be taken for a state, so every operation
    would be legal and no violation would ever be reported.
    """
    if is_bundled(model) or not (encoded.ops_by_key and encoded.ops_by_key[0]):
        return
    initial = model.initial()
    op = encoded.ops_by_key[0][0]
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
    and not their outcomes. Null does not count, because each delete writes it.
    """
    for key, ops in zip(encoded.keys, encoded.ops_by_key, strict=True):
        writer_by_value: dict[Any, int] = {}
        _, _, class_ids, op_ids = ops.as_lists()
        for class_id, op_id in zip(class_ids, op_ids, strict=True):
            f, value, _ = ops.classes[class_id]
            if f not in WRITE_OPS and f != "cas":
                continue
            value = value[1] if f == "cas" else value
            if value is None and f == "write":
                continue
            first_id = writer_by_value.setdefault(value_key(value), op_id)
            if first_id != op_id:
                key_text = "" if key is None else f" to key {formatting.format_value(key)}"
                raise MalformedHistoryError(
                    f"operations {first_id} and {op_id} both write "
                    f"{formatting.format_value(value)}{key_text}, but written values must be "
                    "unique"
                )
