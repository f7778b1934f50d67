"""Track whether the errors of custom operations stop once no fault excuses them.

A fault's window excuses every error in it, including those of lasting damage. The generator uses
this module to decide how long clients continue, and the checker to find a run that ended too early.
"""

from __future__ import annotations

from collections import defaultdict

from msgspec import Struct

from weaklink.harness.analysis.fault_intervals import is_disturbing
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.client.served import is_served, was_sent
from weaklink.harness.contracts.nemesis import find_fault_kind
from weaklink.harness.history.nemesis_pairing import NemesisPairing, is_fault_report
from weaklink.harness.history.op import INVOKE, NEMESIS, Op, ProcessId

SAMPLE_SIZE = 60  # So many requests miss an error rate of 10% in one of 500 runs.
MIN_SAMPLE_SIZE = 3  # Suffices for an operation that is too rare to reach `SAMPLE_SIZE`.
SAMPLE_TIME = 10 * SECOND  # How long after the last window clients try to reach `SAMPLE_SIZE`.


class _OperationRecord(Struct):
    """What one operation has shown since the first fault.

    Attributes:
        has_failed: Whether a request was not served.
        has_relapsed: Whether that happened after a fault had ended and the system served again.
        is_rejected: Whether a request after the last fault got an undeclared rejection that the
            operation did not get before the first fault.
        after_fault: The served requests that were sent after the last fault.
        after_window: The completed requests that were sent after the last window.
    """

    has_failed: bool = False
    has_relapsed: bool = False
    is_rejected: bool = False
    after_fault: int = 0
    after_window: int = 0

    @property
    def is_unresolved(self) -> bool:
        is_in_doubt = self.has_relapsed or (self.has_failed and not self.after_fault)
        return is_in_doubt and self.after_window < MIN_SAMPLE_SIZE


class ExcusedErrorTracker:
    """Follows the events of a run, and finds the operations whose errors may not have stopped.

    Args:
        recovery_time: How long a fault's window lasts after the fault, in nanoseconds.
        samples_all: Whether to ask for a sample of every operation after the last fault, even if no
            outcome is suspicious.
        may_relapse: Whether to ask for a sample after the window of each operation that has failed.
            A pool may keep a broken connection, and use it only when requests overlap.
    """

    def __init__(
        self, recovery_time: Nanos, *, samples_all: bool = True, may_relapse: bool = False
    ) -> None:
        self._recovery_time, self._samples_all = recovery_time, samples_all
        self._may_relapse = may_relapse
        self._operations: defaultdict[str, _OperationRecord] = defaultdict(_OperationRecord)
        self._early_errors: set[tuple[str, str]] = set()  # (operation, code) before any fault.
        self._invoked_at: dict[ProcessId, Nanos] = {}
        self._active_faults: set[tuple[str, str]] = set()  # (kind, package)
        self._nemesis_ops = NemesisPairing()
        self._disturbed_at: Nanos | None = None
        self._resumed_at: Nanos | None = None

    def record(self, event: Op) -> None:
        """Process the next event of the history."""
        if event.process == NEMESIS:
            self._record_fault(event)
        elif event.type == INVOKE:
            self._invoked_at[event.process] = event.time
        elif event.is_client and was_sent(event):
            self._record_completion(event, self._invoked_at.pop(event.process, event.time))

    def _record_fault(self, event: Op) -> None:
        self._nemesis_ops.record(event)
        kind = find_fault_kind(event.f)
        if not is_fault_report(event) or kind is None:
            return
        state, fault = event.value["state"], (kind.name, event.value.get("package", ""))
        if is_disturbing(event.f, state) or fault in self._active_faults:
            self._disturbed_at, self._resumed_at = event.time, None
            for record in self._operations.values():
                record.after_fault, record.after_window, record.is_rejected = 0, 0, False
        if event.f in kind.end_ops:
            self._active_faults.discard(fault)
        elif kind.needs_heal and state != "skipped":
            self._active_faults.add(fault)

    def _record_completion(self, completion: Op, invoked_at: Nanos) -> None:
        record, error = self._operations[completion.f], (completion.f, str(completion.code))
        if self._disturbed_at is None:
            self._early_errors.add(error)
            return
        is_expected = completion.code is None or completion.declared is True
        has_failed = completion.served is False or not is_served(completion)
        record.has_failed |= has_failed
        if self._active_faults or self._nemesis_ops.pending or invoked_at < self._disturbed_at:
            return
        if self._resumed_at is not None and invoked_at >= self._resumed_at:
            record.after_window += invoked_at > self._disturbed_at + self._recovery_time
            record.has_relapsed |= has_failed
        if has_failed:
            return
        record.after_fault += 1
        record.is_rejected |= not is_expected and error not in self._early_errors
        if self._resumed_at is None:
            self._resumed_at = completion.time

    def list_unresolved(self) -> list[str]:
        """Return the operations whose errors were excused, but have not been shown to stop."""
        return sorted(f for f, record in self._operations.items() if record.is_unresolved)

    def needs_requests(self, now: Nanos) -> bool:
        """Return whether clients should continue at the time `now`, after the last fault."""
        if self._disturbed_at is None:
            return False
        # An outage can prolong the window, so count from its end.
        window_end = (self._resumed_at or self._disturbed_at) + self._recovery_time

        def is_sampled(record: _OperationRecord) -> bool:
            if record.has_relapsed or (self._may_relapse and record.has_failed):
                return record.after_window >= SAMPLE_SIZE or now > window_end + SAMPLE_TIME
            if record.is_rejected or self._samples_all:
                return record.after_fault >= SAMPLE_SIZE or now > window_end
            return True

        return any(it.is_unresolved or not is_sampled(it) for it in self._operations.values())
