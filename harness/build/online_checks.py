"""Decide when a run's history is checked before its end, and in which process.

This one mechanism gives each visit of an episode its verdict, and serves `stop_on`. A simulation
checks in step with the run, so that it always stops at the same point. A live run checks in a
child process, so that no client or relay is delayed.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from msgspec import json

from weaklink.checker.base.budget import DEFAULT_TIME_LIMIT
from weaklink.checker.interface import Verdict, ViolationAlarm
from weaklink.checker.run.prefixes import CheckRequest, PrefixChecker, PrefixVerdict
from weaklink.harness.base.child_process import Channel, ForkedProcess, wait_for_messages
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.harness.history.history import encode_jsonl_line
from weaklink.harness.history.op import Op
from weaklink.nemesis.catalog import DataEffect
from weaklink.nemesis.validation.kinds import has_data_effect
from weaklink.workloads.validation import list_prefix_checks

STOP_ON_INTERVAL = 100 * MS  # A few operations at the default rate.
# Most visits end sooner. One that waits for a failover or a recovery must not hold back a finding.
LONG_VISIT_INTERVAL = 3 * SECOND
MAX_CHECK_WAIT = 2 * SECOND  # About the length of a visit. A slower check must not hold up the run.
REST_FACTOR = 5  # A child rests for this multiple of a check's time, to leave the CPU to the nodes.


class OnlineChecks(ABC):
    """Passes the events of a run to a `PrefixChecker`, and has it check them when that is due.

    Args:
        interval: The time between checks that nothing requests. None means that there are none.

    Attributes:
        alarm: The first violation. No check follows it.
        verdict: That of the latest request, which is unknown until it has been answered.
    """

    def __init__(self, interval: Nanos | None) -> None:
        self.alarm: ViolationAlarm | None = None
        self.verdict = Verdict.UNKNOWN
        self._interval = interval
        self._new_ops: list[Op] = []
        self._last_time: Nanos = 0
        self._checked_at: Nanos = 0

    def feed(self, op: Op) -> None:
        """Take the next event of the history."""
        if self.alarm:
            return
        # A call that has the time of a return counts as earlier, so a prefix ends between times.
        if self._interval and op.time > self._last_time >= self._checked_at + self._interval:
            self.request_check(CheckRequest())
        self._new_ops.append(op)
        self._last_time = op.time

    def request_check(self, request: CheckRequest) -> None:
        """Begin a check of the events so far, unless that must be put off."""
        if self.alarm:
            return
        self.verdict = Verdict.UNKNOWN
        self._checked_at = self._last_time
        if self._accepts(request):
            ops = self._new_ops
            self._new_ops = []
            self._submit(ops, request)

    def start(self) -> None:
        """Prepare for the run. Call this before the driver starts any thread."""
        return None

    def is_checking(self) -> bool:
        """Return whether a check has not finished, after taking the results of those that have."""
        return False

    def close(self) -> None:
        """Abandon any check in progress."""
        return None

    def _accepts(self, request: CheckRequest) -> bool:
        return True

    @abstractmethod
    def _submit(self, ops: Sequence[Op], request: CheckRequest) -> None:
        """Have the new events checked, and pass the result to `_record`."""

    def _record(self, result: PrefixVerdict) -> None:
        self.verdict = result.verdict
        self.alarm = self.alarm or result.alarm


class InlineChecks(OnlineChecks):
    """Checks in the process of the run, which waits meanwhile."""

    def __init__(self, checker: PrefixChecker, interval: Nanos | None) -> None:
        super().__init__(interval)
        self._checker = checker

    def _submit(self, ops: Sequence[Op], request: CheckRequest) -> None:
        self._checker.extend(ops)
        self._record(self._checker.check(request))


class ForkedChecks(OnlineChecks):
    """Checks in a child process. If that exits, the check at the end of the run covers the rest."""

    def __init__(self, checker: PrefixChecker, interval: Nanos | None) -> None:
        super().__init__(interval)
        self._checker = checker
        self._process: ForkedProcess | None = None
        self._is_busy = False
        self._submitted_at: Nanos = 0
        self._check_time: Nanos = 0  # That of the latest check, on the clock of the history.

    def start(self) -> None:
        self._process = ForkedProcess(partial(_serve_checks, self._checker))

    def feed(self, op: Op) -> None:
        super().feed(op)
        self.is_checking()

    def is_checking(self) -> bool:
        if self._process and self._is_busy and wait_for_messages([self._process], 0):
            self._is_busy = False
            self._check_time = self._last_time - self._submitted_at
            try:
                self._record(self._process.channel.receive())
            except EOFError:
                self.close()
        return self._is_busy

    def close(self) -> None:
        if self._process:
            self._process.close()
            self._process = None
            self._is_busy = False

    def _accepts(self, request: CheckRequest) -> bool:
        if self._process is None or self._is_busy:
            return False
        if request.is_required and self._check_time < MAX_CHECK_WAIT:
            return True
        return self._last_time >= self._submitted_at + (1 + REST_FACTOR) * self._check_time

    def _submit(self, ops: Sequence[Op], request: CheckRequest) -> None:
        assert self._process is not None
        try:
            self._process.channel.send((b"".join(map(encode_jsonl_line, ops)), request))
        except BrokenPipeError:
            self.close()
            return
        self._is_busy = True
        self._submitted_at = self._last_time


def _serve_checks(checker: PrefixChecker, parent: Channel) -> None:
    """Receive the history in parts, and answer each with the verdict on all of them."""
    decoder = json.Decoder(Op)
    with suppress(EOFError, BrokenPipeError):
        while True:
            lines, request = parent.receive()
            checker.extend(decoder.decode_lines(lines))
            parent.send(checker.check(request))


def build_online_checks(built: BuiltPlan) -> OnlineChecks | None:
    """Return what checks a run before its end, unless its plan or its workload rules that out."""
    plan = built.plan
    workload = built.workload
    if not (plan.stops_at_violation or plan.stops_after_failed_visit):
        return None
    for_any_prefix = list_prefix_checks(workload)
    checkers = {
        name: checker
        for name, checker in workload.checkers.items()
        if name in for_any_prefix or not workload.needs_final_reads
    }
    # Only the end of a run shows which writes a restore has rolled back.
    if not checkers or has_data_effect(plan, DataEffect.ROLLS_BACK):
        return None

    interval = None
    if for_any_prefix and plan.stops_at_violation:
        interval = STOP_ON_INTERVAL
    elif for_any_prefix and not plan.driver.is_deterministic:
        interval = LONG_VISIT_INTERVAL
    is_inline = plan.driver.is_simulated
    checker = PrefixChecker(
        checkers,
        for_any_prefix,
        MAX_CHECK_WAIT if is_inline else DEFAULT_TIME_LIMIT,
        checks_reports=plan.stops_after_failed_visit,
        full_read=workload.full_read,
    )
    return InlineChecks(checker, interval) if is_inline else ForkedChecks(checker, interval)
