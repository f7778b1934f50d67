"""Measure how a healthy system serves the rounds of the service check, before the first fault.

A system may serve an operation only at its leader. The baseline tells such refusals from the errors
that a fault leaves behind. The rules are in docs/recovery.md.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.served import EMPTY, Outcome, classify_outcome, identify_error
from weaklink.harness.generator.script import Script, ScriptRunner
from weaklink.harness.interfaces.service_check import (
    MIN_RECOVERY_TIME,
    ServiceFailure,
    ServiceReport,
    ServiceSequence,
)
from weaklink.workloads.service_rounds import (
    RETRY_DELAY,
    SETTLE_TIME,
    TIMEOUT,
    Round,
    RoundSender,
    ServiceCheckSettings,
)

# Successive leaders may serve in one round, so a node counts only if it served in this many.
BASELINE_ROUNDS = 3


class Baseline:
    """Writes to `report` how many nodes serve each operation, and how the others refuse it."""

    def __init__(
        self,
        runner: ScriptRunner,
        sequence: ServiceSequence,
        settings: ServiceCheckSettings,
        report: ServiceReport,
        sender: RoundSender,
    ) -> None:
        self._runner = runner
        self._sequence = sequence
        self._settings = settings
        self._report = report
        self._sender = sender

    def measure(self) -> Script[None]:
        """Measure how many nodes serve each step, and how the others refuse it."""
        sequence = self._sequence
        first_key = sequence.list_keys()[0]
        failure = yield from self._measure_key(first_key)
        if failure is None and sequence.create_key:
            failure = yield from self._measure_key(sequence.create_key())
            if failure and failure.error == TIMEOUT and (yield from self._hangs(first_key)):
                failure = None  # The requests were right, so the service check reports the hang.
            elif failure:
                failure = replace(failure, is_new_key=True)
        self._report.baseline_failure = failure
        self._report.setbacks.clear()
        if any(EMPTY in codes for codes in self._report.measured_refusals.values()):
            sequence.on_empty_followers()

    def _hangs(self, key: Any) -> Script[bool]:
        """Return whether a key that the system has served gets no answer any more."""
        result = yield from self._run_round(key)
        return bool(result.failures) and result.has_timed_out

    def _measure_key(self, key: Any) -> Script[ServiceFailure | None]:
        """Repeat a round until some node serves each step, and the other nodes' errors persist."""
        runner = self._runner
        deadline = runner.now + self._settings.timeout
        passed: list[Round] = []
        settled_at: dict[tuple[str, str], Nanos] = {}  # By operation and error code.
        while True:
            started = runner.now
            result = yield from self._run_round(key)
            failure = result.summarize_failures()
            if failure is None:
                passed.append(result)
                settled_at = self._track_errors(result, started, settled_at)
                is_settled = started >= max(settled_at.values(), default=0)
                if not result.refused or (is_settled and len(passed) >= BASELINE_ROUNDS):
                    break
            if runner.now >= deadline:
                if not passed:
                    return failure
                break
            yield gen.sleep(RETRY_DELAY)

        recent = passed[-BASELINE_ROUNDS:] if passed[-1].refused else passed[-1:]
        self._record(recent, settled_at)
        return None

    def _run_round(self, key: Any) -> Script[Round]:
        """Run a round of the baseline. If no node answers in time, retry with a longer timeout."""
        settings = self._settings
        result = Round(0, is_baseline=True)
        yield from self._sender.run_round(self._sequence.run, key, settings.nodes, result)
        may_wait = settings.client_timeout and not settings.has_fixed_timeout
        if not (may_wait and result.failures and result.has_timed_out):
            return result
        yield from self._sender.patience.begin()
        second = Round(0, is_baseline=True)
        yield from self._sender.run_round(self._sequence.run, key, settings.nodes, second)
        yield from self._sender.patience.end()
        return result if second.has_timed_out else second

    def _record(self, rounds: Sequence[Round], errors: Collection[tuple[str, str]]) -> None:
        """Record how many nodes served each operation, and the lasting errors of the others."""
        served = rounds[-1].served
        refusals = {refusal for result in rounds for refusal in result.refused}
        # A bound step goes only to the node that has served the step before it. While the leader
        # keeps changing, any step may happen to meet only leaders.
        is_changing = any(node in served.get(operation, ()) for operation, node in refusals)
        unmeasured = sorted(served if is_changing else self._sender.bound_operations)
        for operation, code in errors:
            for each in (operation, *unmeasured):
                if not self._report.is_refusal(each, code):
                    self._report.measured_refusals.setdefault(each, []).append(code)

        for operation, nodes in served.items():
            steady = [node for node in nodes if (operation, node) not in refusals]
            count = 1 if is_changing else max(1, len(steady))
            earlier = self._report.server_counts.get(operation, count)
            self._report.server_counts[operation] = min(count, earlier)

    def _track_errors(
        self, result: Round, started: Nanos, settled_at: Mapping[tuple[str, str], Nanos]
    ) -> dict[tuple[str, str], Nanos]:
        """Return when each unknown error of a round will have lasted long enough for a refusal."""
        errors = {}
        for (operation, _), call in result.refused.items():
            error = (operation, identify_error(call.last_op))
            if not self._report.is_refusal(*error):
                is_silent = classify_outcome(call.last_op) is Outcome.NO_ANSWER
                wait = MIN_RECOVERY_TIME if is_silent else SETTLE_TIME
                errors[error] = settled_at.get(error, started + wait)
        return errors
