"""Compare every linearizability algorithm with the brute-force oracle on a small history.

This covers the monitors in monitors/registry.py and the interpreted and compiled searches, wherever
each applies. It also runs the frontier search on a minimal model with only `initial` and `step`,
and the complete `LinearizabilityChecker`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any
from unittest import mock

from msgspec import Struct

from tests.support.oracles import linearizability
from tests.support.oracles.linearizability import are_ops_linearizable
from weaklink import LinearizabilityChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Verdict
from weaklink.checker.linearizability.checker import choose_partitioning
from weaklink.checker.linearizability.decide.monitors.bad_prefix import UNDECIDED
from weaklink.checker.linearizability.decide.monitors.registry import MONITORS
from weaklink.checker.linearizability.decide.search.common import (
    EventScan,
    MemoryMeter,
    SearchProgress,
    run_to_completion,
)
from weaklink.checker.linearizability.decide.search.depth_first import depth_first_search
from weaklink.checker.linearizability.decide.search.frontier import frontier_search
from weaklink.checker.linearizability.decide.search.lazy_insert import (
    PUT_OPERATIONS,
    LazyInsertScan,
    lazy_insert_search,
)
from weaklink.checker.linearizability.decide.search.native import depth_first as native_depth_first
from weaklink.checker.linearizability.decide.search.native.beam import beam_search
from weaklink.checker.linearizability.decide.search.native.tables import (
    TabulatedSteps,
    build_state_table,
)
from weaklink.checker.linearizability.decide.search.stack_dag import stack_dag_search
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import Operation, as_op_table, take_prefix
from weaklink.checker.models.base import Model
from weaklink.checker.models.collections import StackModel
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE
from weaklink.harness.history.values import value_key

MAX_TABLE_SIZE = 50, 500  # States and entries. Larger tables skip the compiled search.

SLOW_MODELS = ("priority-queue",)  # Each state is a set of states, so exploring them takes seconds.


class AlgorithmVerdict(Struct, frozen=True):
    """The result of one algorithm.

    Attributes:
        valid: Whether the history is linearizable.
        violation_rank: The rank of the return that ends a non-linearizable prefix, or -1.
        is_shortest: Whether the algorithm claims that this prefix is the shortest.
    """

    valid: bool
    violation_rank: int = -1
    is_shortest: bool = True


class AgreementReport(Struct, frozen=True):
    """The oracle's verdict, each algorithm's verdict, and any disagreement between them."""

    valid: bool
    verdicts: dict[str, AlgorithmVerdict]
    disagreement: str | None = None


class MinimalModel(Model):
    """A model without optimization hints, so that operation kinds must be inferred."""

    def __init__(self, model: Any) -> None:
        self._model = model
        self.interpret_failure = model.interpret_failure

    def initial(self) -> Any:
        return self._model.initial()

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        return self._model.step(state, f, value, result)


def compare_algorithms(
    registered_model: Any, history: History, thorough: bool = True
) -> AgreementReport:
    """Run every applicable algorithm, and compare its verdict with the oracle's.

    `thorough` also runs MinimalModel, and verifies that the violating prefix is the shortest.
    """
    valid = linearizability.is_linearizable(registered_model, history)
    verdict = (
        Verdict.VALID if _is_valid_by_key(registered_model, history, valid) else Verdict.INVALID
    )
    result = LinearizabilityChecker(registered_model).check(history, UnlimitedBudget())
    verdicts = {
        f"check: {name}": AlgorithmVerdict(valid) for name in result.data.get("algorithms", ())
    }
    if result.verdict != verdict:
        return AgreementReport(
            valid, verdicts, f"check says {result.verdict} ({result.message}), not {verdict}"
        )
    model, ops = encode_for_search(registered_model, history)
    verdicts.update(_run_searches(model, ops, thorough))
    verdicts.update(_run_monitors(model, ops))
    disagreement = _find_disagreement(model, ops, verdicts, valid, thorough)
    return AgreementReport(valid, verdicts, disagreement)


def _is_valid_by_key(registered_model: Any, history: History, valid: bool) -> bool:
    """Return the verdict that the checker should reach, given the whole-history verdict.

    The two can differ when the checker partitions by key, because it then orders more events with
    equal timestamps (see checker/linearizability/encode/operations.py).
    """
    keys = {value_key(op.key) for op in history.ops}
    if len(keys) < 2 or not choose_partitioning(history, registered_model, "key")[1]:
        return valid
    subhistories = [[op for op in history.ops if value_key(op.key) == key] for key in keys]
    return all(
        linearizability.is_linearizable(registered_model, History(subhistory))
        for subhistory in subhistories
    )


def encode_for_search(registered_model: Any, history: History) -> tuple[Any, Sequence[Operation]]:
    """Return the specialized model and the operations, as a single partition."""
    model, split = choose_partitioning(history, registered_model, "key")
    ops_by_key = encode_history(history, model, split).ops_by_key
    if len(ops_by_key) > 1:  # The individual algorithms get the unpartitioned history.
        model = registered_model
        ops_by_key = encode_history(history, registered_model, None).ops_by_key
    ops: Sequence[Operation] = ops_by_key[0] if ops_by_key else []
    return model.specialize([op.f for op in ops]), ops


def _run_searches(
    model: Any, ops: Sequence[Operation], thorough: bool
) -> dict[str, AlgorithmVerdict]:
    verdicts = {
        "frontier": run_search(frontier_search, model, ops),
        "depth-first": run_search(depth_first_search, model, ops),
    }
    verdicts.update(run_collection_searches(model, ops))
    scan = EventScan(model, ops)
    is_small = scan.table.expand_all(*MAX_TABLE_SIZE)
    if is_small:
        states = build_state_table(model, as_op_table(ops))
        scan_steps = TabulatedSteps(scan.table.to_arrays(), as_op_table(ops))
        for source, steps in (
            ("scan", scan_steps),
            ("steps", TabulatedSteps(states, as_op_table(ops)) if states else scan_steps),
        ):
            for suffix, setting, limit in (
                ("", "MAX_OPEN_OPS", native_depth_first.MAX_OPEN_OPS),
                (", without a dive", "MAX_OPEN_OPS", 0),
                (", with a pool", "MAX_UNPOOLED_OPS", 0),
            ):
                with mock.patch.object(native_depth_first, setting, limit):
                    verdict = run_compiled_search(model, steps)
                verdicts[f"frontier-native, by {source}{suffix}"] = verdict
    if thorough and (is_small or model.name not in SLOW_MODELS):
        verdicts["frontier, bare model"] = run_search(frontier_search, MinimalModel(model), ops)
    return verdicts


def run_collection_searches(model: Any, ops: Sequence[Operation]) -> dict[str, AlgorithmVerdict]:
    """Run the searches for queues, stacks and lists that apply to `model`."""
    verdicts = {}
    if type(model) in PUT_OPERATIONS:
        verdicts["lazy-insert"] = _finish_search(
            lazy_insert_search(LazyInsertScan(model, ops), SearchProgress())
        )
    if type(model) is StackModel:
        verdicts["stack-dag"] = run_search(stack_dag_search, model, ops)
    return verdicts


def run_search(
    search: Callable[..., Any], model: Any, ops: Sequence[Operation]
) -> AlgorithmVerdict:
    return _finish_search(search(EventScan(model, ops), SearchProgress()))


def run_compiled_search(model: Any, steps: TabulatedSteps) -> AlgorithmVerdict:
    """Run the compiled search.

    Its violation counts as the shortest only if it proved every earlier return linearizable.
    """
    progress = SearchProgress()
    end = run_to_completion(beam_search(model, steps, MemoryMeter(1 << 40), progress))
    if end is None:
        return AlgorithmVerdict(True)
    return AlgorithmVerdict(
        False, end, not any(progress.proved_rank < ret < end for ret in steps.return_ranks())
    )


def _finish_search(search: Any) -> AlgorithmVerdict:
    end = run_to_completion(search)
    return AlgorithmVerdict(True) if end is None else AlgorithmVerdict(False, end)


def _run_monitors(model: Any, ops: Sequence[Operation]) -> dict[str, AlgorithmVerdict]:
    verdicts = {}
    for name, monitor in MONITORS.items():
        if monitor.algorithm.is_applicable(model, ops):
            end = run_to_completion(monitor.algorithm.find_first_violation(model, ops))
            if end != UNDECIDED:
                verdicts[name] = AlgorithmVerdict(end is None, -1 if end is None else end)
    return verdicts


def _find_disagreement(
    model: Any,
    ops: Sequence[Operation],
    verdicts: dict[str, AlgorithmVerdict],
    valid: bool,
    thorough: bool,
) -> str | None:
    """Describe the first disagreement with the oracle or between algorithms, if any."""
    shortest_rank = verdicts["frontier"].violation_rank
    for name, verdict in verdicts.items():
        if verdict.valid != valid:
            return f"{name} says {'valid' if verdict.valid else 'invalid'}"
        if name.startswith("check: ") or valid:
            continue
        if verdict.is_shortest and verdict.violation_rank != shortest_rank:
            return (
                f"{name} says that rank {verdict.violation_rank} ends the violation, not "
                f"{shortest_rank}"
            )
        if (
            not verdict.is_shortest
            and verdict.violation_rank != shortest_rank
            and are_ops_linearizable(model, take_prefix(ops, verdict.violation_rank))
        ):
            return (
                f"{name} reports a violation at rank {verdict.violation_rank}, but that prefix is "
                "linearizable"
            )
    if thorough and not valid:
        if are_ops_linearizable(model, take_prefix(ops, shortest_rank)):
            return f"the prefix that ends at rank {shortest_rank} is linearizable"
        if not are_ops_linearizable(model, take_prefix(ops, shortest_rank - 1)):
            return f"the prefix that ends at rank {shortest_rank} is not the shortest violation"
    return None


def minimize_history(history: History, is_failing: Callable[[History], bool]) -> History:
    """Greedily remove operations for as long as the history still fails."""
    minimized = history
    invocations = [op.index for op in history.ops if op.type == INVOKE]
    for index in invocations:
        candidate = _remove_op(minimized, index)
        if is_failing(candidate):
            minimized = candidate
    return minimized


def _remove_op(history: History, index: int) -> History:
    """Return the history without the invocation at `index` and its completion."""
    removed = {index}
    for op, partner in zip(history.ops, history.partner, strict=True):
        if op.index == index and partner >= 0:
            removed.add(history.ops[partner].index)
    return History([op for op in history.ops if op.index not in removed])
