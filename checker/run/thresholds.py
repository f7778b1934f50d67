"""Turn a valid verdict into unknown if the history does not meet the plan's thresholds."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import NamedTuple

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from weaklink.checker.base.op_queries import group_by
from weaklink.checker.interface import (
    CheckBudget,
    Checker,
    CheckStages,
    StagedChecker,
    Verdict,
    iter_check_stages,
)
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.analysis.ledger import get_ledger, list_workload_calls
from weaklink.harness.base.text import join_with_conjunction, pluralize
from weaklink.harness.clients.served import (
    PLAIN_READ_OPS,
    WRITING_TXN,
    Outcome,
    classify_operation,
    is_read_micro_op,
)
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.service_check import RunStage
from weaklink.harness.plan.schema import DEFAULT_MIN_OK_OPS, Thresholds

_MANY_ATTEMPTS = 20


def _or_default(threshold: int | UnsetType, default: int) -> int:
    return default if threshold is UNSET else threshold


def describe_timeouts(history: History) -> list[str]:
    """Return a note about timeouts if they caused most unsuccessful operations, else `[]`."""
    errors = [
        call.last_op.error
        for call in list_workload_calls(history)
        if call.completion and not call.is_ok
    ]
    timeouts = sum(error == "timeout" for error in errors)
    return [f"{pluralize(timeouts, 'operation')} timed out"] if timeouts > len(errors) / 2 else []


def _find_broken_operation(history: History) -> str:
    """Return an operation that was tried often and never succeeded, or ""."""
    for kind, calls in group_by(
        list_workload_calls(history), lambda call: classify_operation(call.invoke)
    ).items():
        if len(calls) >= _MANY_ATTEMPTS and not any(call.is_ok for call in calls):
            return kind
    return ""


def _explain_broken_operation(history: History, kind: str) -> str:
    """Return the remedy, and account for the successes that a summary's counts include."""
    successes = sum(
        request.operation == kind and request.call.is_ok for request in get_ledger(history).requests
    )
    observation = f"Every `{kind}` failed."
    if successes:
        observation = (
            f"Every `{kind}` of the workload failed; only {successes:,} of the service check "
            "succeeded."
        )
    return f"{observation} Look for the cause in its errors and the nodes' logs."


def _find_followers(history: History) -> set[NodeId]:
    """Return the nodes of a program that leave their reads to a leader.

    They redirect them, or refuse them. A refusal counts only if one node served in the baseline.
    Where several did, the node that refused may have been broken from the start.
    """
    ledger = get_ledger(history)
    server_counts = ledger.report.server_counts
    followers = set()
    for read in ledger.requests:
        if read.operation not in PLAIN_READ_OPS or not server_counts:
            continue
        is_redirected = read.call.is_ok and read.call.served_by not in ("", read.node)
        is_refused = read.outcome is Outcome.REFUSED and server_counts.get(read.operation) == 1
        if is_redirected or is_refused:
            followers.add(read.node)
    return followers


def _format_thresholds(counts: Mapping[str, int]) -> str:
    values = ", ".join(f"{key}: {count}" for key, count in counts.items())
    return f"thresholds: {{{values}}}"


def suggest_lower_thresholds(reached: Mapping[str, int]) -> str:
    """Return the remedy for missed thresholds, given the count that the run reached for each."""
    only_faults = set(reached) == {"min_ok_ops_during_faults"}
    increase = "the faults' `duration`" if only_faults else "--time-limit"
    setting = _format_thresholds(reached)
    if reached == {"reads_per_node": 0}:
        return (
            "Look for the cause in the node's log. If it is not meant to serve reads, set "
            f"`{setting}` in the plan."
        )
    return f"Increase {increase}. If so few are expected, set `{setting}` in the plan."


class _Shortfall(NamedTuple):
    """A missed threshold. `counts` has each count below `minimum`, by the phrase that states it."""

    key: str
    minimum: int
    counts: Mapping[str, int]

    def __str__(self) -> str:
        return (
            f"{join_with_conjunction(list(self.counts), 'and')}, but `thresholds.{self.key}` "
            f"requires {self.minimum:,}{' each' if len(self.counts) > 1 else ''}"
        )


class ThresholdChecker(StagedChecker):
    """Wraps a checker so that a valid verdict requires enough successful operations.

    An invalid verdict is unchanged, because a violation needs no further evidence. The threshold
    for operations during faults belongs to the check `coverage`.

    Args:
        required_ops: The operations (values of `f`) that must have succeeded.
        nodes: The nodes that must have served reads. By default, a follower need not.
    """

    def __init__(
        self,
        checker: Checker,
        thresholds: Thresholds,
        required_ops: Sequence[str],
        nodes: Sequence[NodeId],
    ) -> None:
        self.checker = checker
        self.name = checker.name
        self._min_ok_ops = _or_default(thresholds.min_ok_ops, DEFAULT_MIN_OK_OPS)
        self._has_default_minimum = thresholds.min_ok_ops is UNSET
        self._reads_per_node = _or_default(thresholds.reads_per_node, 1)
        self._excuses_followers = thresholds.reads_per_node is UNSET
        self._required_ops = tuple(required_ops)
        self._nodes = tuple(nodes)

    def check_in_stages(self, history: History, budget: CheckBudget) -> CheckStages:
        """Run the wrapped checker; valid becomes unknown if too few operations succeeded."""
        stages = iter_check_stages(self.checker, history, budget)
        first = next(stages)
        shortfalls = self._find_missed(history) if first.verdict == Verdict.VALID else []
        if not shortfalls:
            yield first
            yield from stages
            return
        reasons = [*map(str, shortfalls), *describe_timeouts(history)]
        message = f"too little observed: {'; '.join(reasons)}"
        reached = {shortfall.key: min(shortfall.counts.values()) for shortfall in shortfalls}
        remedy = suggest_lower_thresholds(reached)
        if shortfalls[0].key == "min_ok_ops" and (kind := _find_broken_operation(history)):
            remedy = _explain_broken_operation(history, kind)
        elif shortfalls[0].key == "min_ok_ops" and (unsent := self._find_unsent_operation(history)):
            remedy = (
                f"The clients sent no `{unsent}`. Change the workload's options so that they do. "
                f"To measure only the other operations, set `{_format_thresholds(reached)}` in the "
                "plan."
            )
        succeeded = Counter(call.invoke.f for call in list_workload_calls(history) if call.is_ok)
        finding = FindingCode.TOO_FEW_OPERATIONS.finding(
            message, remedy=remedy, succeeded=dict(succeeded)
        )
        for result in chain([first], stages):
            # A statement such as "strict serializable" would read as a verdict.
            data = {key: value for key, value in result.data.items() if key != "statement"}
            yield replace(
                result, verdict=Verdict.UNKNOWN, message=message, data=data, findings=(finding,)
            )

    def _find_unsent_operation(self, history: History) -> str:
        """Return a required operation that is missing among many requests, or ""."""
        if len(list_workload_calls(history)) < _MANY_ATTEMPTS:
            return ""
        sent = {call.invoke.f for call in list_workload_calls(history)}
        return min(set(self._required_ops) - sent, default="")

    def _find_missed(self, history: History) -> list[_Shortfall]:
        ok_ops = [call.last_op for call in list_workload_calls(history) if call.is_ok]
        by_f = Counter(op.f for op in ok_ops)
        by_node = Counter(op.node for op in ok_ops if op.f in PLAIN_READ_OPS)
        operations = {
            f"{pluralize(by_f[f], f'`{f}` operation')} succeeded": by_f[f]
            for f in sorted(self._required_ops)
            if by_f[f] < self._min_ok_ops and not self._suffices_at_end(history, f)
        }
        if "txn" in self._required_ops and by_f["txn"] >= self._min_ok_ops:
            operations |= self._find_transaction_shortfalls(history)
        has_reads = any(f in PLAIN_READ_OPS for f in self._required_ops)
        idle = [node for node in self._nodes if has_reads and by_node[node] < self._reads_per_node]
        followers = _find_followers(history) if idle and self._excuses_followers else set()
        reads = {
            f"{node} served {pluralize(by_node[node], 'read')}": by_node[node]
            for node in idle
            if node not in followers
        }
        shortfalls = (
            _Shortfall("min_ok_ops", self._min_ok_ops, operations),
            _Shortfall("reads_per_node", self._reads_per_node, reads),
        )
        return [shortfall for shortfall in shortfalls if shortfall.counts]

    def _suffices_at_end(self, history: History, f: str) -> bool:
        """Return whether `f` reads a set only at the end, where one read shows every element."""
        if f != "elements" or not self._has_default_minimum:
            return False
        requests = get_ledger(history).select(RunStage.WORKLOAD, RunStage.FINAL_READS)
        reads = [request for request in requests if request.operation == f]
        is_final = all(read.stage is RunStage.FINAL_READS for read in reads)
        return is_final and any(read.call.is_ok for read in reads)

    def _find_transaction_shortfalls(self, history: History) -> dict[str, int]:
        """Return the number of successful transactions that write, and that read, if it is low.

        Transactions that only read an empty database are trivially serializable, and so are writes
        that no transaction observes.
        """
        transactions = [
            call
            for call in list_workload_calls(history)
            if call.invoke.f == "txn" and isinstance(call.invoke.value, list | tuple)
        ]
        writing = [call for call in transactions if classify_operation(call.invoke) == WRITING_TXN]
        reading = [call for call in transactions if any(map(is_read_micro_op, call.invoke.value))]
        counts = {}
        for access, calls in (("a write", writing), ("a read", reading)):
            count = sum(1 for call in calls if call.is_ok)
            # With `read_ratio: 0`, the few final reads are the only ones.
            if count < min(self._min_ok_ops, len(calls)):
                counts[f"{pluralize(count, 'transaction')} with {access} succeeded"] = count
        return counts
