"""Check a history while it grows, so that a run can end at its first violation.

A check covers a prefix of the history, in which pending operations are indeterminate. Some checkers
can check any prefix, and others only one that ends with the checkpoint after a visit. No verdict of
a run rests on these checks alone, because its whole history is checked again at the end.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from operator import attrgetter

from msgspec import Struct

from weaklink.checker.base.budget import default_budget
from weaklink.checker.interface import (
    Checker,
    CheckResult,
    Detail,
    Verdict,
    ViolationAlarm,
    iter_check_stages,
    worst_verdict,
)
from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.proof.symptoms import classify_finding
from weaklink.checker.run.node_reports import add_node_report_checkers
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, Op, ProcessId
from weaklink.harness.history.values import value_key

# An optional check waits until this fraction of the events that it would read is new. All checks
# together then cost as much as a few dozen checks of the whole history.
MIN_NEW_FRACTION = 1 / 32


class CheckRequest(Struct, frozen=True):
    """When a check takes place, and whether it may be put off as too costly."""

    is_at_checkpoint: bool = False
    is_required: bool = False


class PrefixVerdict(Struct, frozen=True):
    """The result of one check. It has an `alarm` if the verdict is invalid."""

    verdict: Verdict
    alarm: ViolationAlarm | None = None


class PrefixChecker:
    """Collects the events of a run, and checks those that it has so far.

    Args:
        checkers: The workload's checkers, by name.
        for_any_prefix: The names of those that need no checkpoint.
        time_limit: The CPU time of one check. A checker that needs more is not asked again.
        checks_reports: Whether to check the nodes' logs, assertions and claims to lead as well.
        full_read: The operation that reads all data, if any. A check omits those that two
            checkpoints have passed, which can only make it more lenient.
    """

    def __init__(
        self,
        checkers: Mapping[str, Checker],
        for_any_prefix: Collection[str],
        time_limit: Nanos,
        *,
        checks_reports: bool,
        full_read: str = "",
    ) -> None:
        self._checkers = checkers
        self._for_any_prefix = for_any_prefix
        self._time_limit = time_limit
        self._checks_reports = checks_reports
        self._full_read = full_read
        self._has_independent_keys = all(map(_checks_each_key, checkers.values()))
        self._abandoned: set[str] = set()
        self._ops: list[Op] = []
        self._checked_count = 0
        self._ops_by_key: dict[Hashable, list[Op]] = {}
        self._changed_keys: set[Hashable] = set()
        self._observations: list[Op] = []
        self._old_ops: list[Op] = []  # The first `_old_count` events, without the full reads.
        self._old_count = 0
        self._checkpoint_count = 0  # The number of events at the last checkpoint that passed.

    def extend(self, ops: Iterable[Op]) -> None:
        """Append events to the history."""
        for op in ops:
            self._ops.append(op)
            if not op.is_client:
                self._observations.append(op)
            elif self._has_independent_keys:
                key = value_key(op.key)
                self._ops_by_key.setdefault(key, []).append(op)
                self._changed_keys.add(key)

    def check(self, request: CheckRequest) -> PrefixVerdict:
        """Check the history so far. The verdict is unknown if the check is put off."""
        new_count = len(self._ops) - self._checked_count
        if not request.is_required and new_count < MIN_NEW_FRACTION * self._count_events_to_read():
            return PrefixVerdict(Verdict.UNKNOWN)
        history = History(self._select_events())
        self._checked_count = len(self._ops)
        self._changed_keys.clear()

        verdicts = []
        for name, checker in self._checkers.items():
            if request.is_at_checkpoint or name in self._for_any_prefix:
                verdicts.append(self._decide(name, checker, history))
                if verdicts[-1] is Verdict.INVALID:
                    return self._explain(name, checker)
        if self._checks_reports and request.is_at_checkpoint:
            reports = History(self._observations)
            for name, checker in add_node_report_checkers({}, reports).items():
                if self._decide(name, checker, reports) is Verdict.INVALID:
                    return self._explain(name, checker)
        verdict = worst_verdict(verdicts)
        if self._full_read and request.is_at_checkpoint and verdict is Verdict.VALID:
            self._retire_reads()
        return PrefixVerdict(verdict)

    def _retire_reads(self) -> None:
        """Omit the full reads before the previous checkpoint from all later checks."""
        retired = self._ops[self._old_count : self._checkpoint_count]
        self._old_ops += _omit_calls(retired, self._full_read)
        self._old_count = self._checkpoint_count
        self._checkpoint_count = len(self._ops)

    def _count_events_to_read(self) -> int:
        if not self._has_independent_keys:
            return len(self._ops)
        return sum(len(self._ops_by_key[key]) for key in self._changed_keys)

    def _select_events(self) -> list[Op]:
        """Return the events whose verdict may have changed since the last check."""
        if not self._has_independent_keys:
            return self._old_ops + self._ops[self._old_count :]
        changed = [op for key in self._changed_keys for op in self._ops_by_key[key]]
        return sorted(changed, key=attrgetter("index"))

    def _decide(self, name: str, checker: Checker, history: History) -> Verdict:
        if name in self._abandoned:
            return Verdict.UNKNOWN
        budget = default_budget(self._time_limit)
        try:
            result = next(iter_check_stages(checker, history, budget))
        except Exception:  # The check at the end of the run reports a checker that crashes.
            self._abandoned.add(name)
            return Verdict.UNKNOWN
        if result.verdict is Verdict.UNKNOWN and budget.exceeded_limit():
            self._abandoned.add(name)
        return result.verdict

    def _explain(self, name: str, checker: Checker) -> PrefixVerdict:
        """Return the verdict with its alarm, for a checker that has found a violation."""
        alarm = ViolationAlarm(self._ops[-1].time, f"`{name}` is invalid")
        if result := self._find_counterexample(checker):
            headline = next((anomaly.headline for anomaly in result.anomalies), "")
            description = headline or result.summary or result.message or alarm.description
            symptom = classify_finding(name, result.findings[0]) if result.findings else None
            alarm = ViolationAlarm(alarm.time, description, symptom)
        return PrefixVerdict(Verdict.INVALID, alarm)

    def _find_counterexample(self, checker: Checker) -> CheckResult | None:
        """Check the whole history until the findings are final. Return None if that fails."""
        budget = default_budget(self._time_limit)
        with suppress(Exception):  # The verdict stands, even if its explanation crashes.
            for result in iter_check_stages(checker, History(self._ops), budget):
                if Detail.COUNTEREXAMPLE not in result.omitted:
                    return result if result.verdict is Verdict.INVALID else None
        return None


def _omit_calls(ops: Sequence[Op], operation: str) -> list[Op]:
    """Return `ops` without the calls of `operation` that begin and end among them."""
    invocations: dict[ProcessId, Op] = {}
    omitted: set[int] = set()
    for op in ops:
        if not op.is_client or op.f != operation:
            continue
        if op.type == INVOKE:
            invocations[op.process] = op
        elif invocation := invocations.pop(op.process, None):
            omitted.update((invocation.index, op.index))
    return [op for op in ops if op.index not in omitted]


def _checks_each_key(checker: Checker) -> bool:
    """Return whether a checker's verdict on a key depends on the operations of no other key."""
    if not isinstance(checker, LinearizabilityChecker):
        return False
    return checker.split == "key" and not checker.model.multi_key
