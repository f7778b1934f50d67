"""End a run early if some kind of operation never succeeds, and report its errors."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import IS_DEFINITE_FAILURE, InfrastructureError
from weaklink.harness.clients.grpc_status import to_http_error_code
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.clients.served import is_outage_error
from weaklink.harness.history.nemesis_pairing import find_package_name
from weaklink.harness.history.op import FAIL, INVOKE, NEMESIS, OK, Op
from weaklink.nemesis.catalog import find_fault_kind

MIN_FAILED_OPS = 20  # Per kind of operation.
GRACE_PERIOD = 10 * SECOND  # The system may still be electing its first leader.
MALFORMED_GRACE_PERIOD = 5 * SECOND  # Malformed responses are unlikely to improve.
# Definite failures that mean the system is not serving, as opposed to valid rejections.
UNAVAILABLE_CODES = frozenset(("unavailable", "not-leader", "refused", "unsupported"))


class OperationHealthCheck:
    """A monitor that aborts a run in which an operation always fails.

    Failures during a fault, or shortly after one, are ignored. After the first fault, a run is
    aborted only if no operation has ever worked, because otherwise it may show that the system does
    not recover.

    Args:
        required_successes: For a workload without checkers, how often each operation must succeed.
            The run is aborted only for an invalid SQL statement, and only if no operation works.
            The evidence check reports other failures after the run.
    """

    def __init__(self, required_successes: Mapping[str, int] | None = None) -> None:
        self._required_successes = required_successes
        self._next_index = 0
        self._working_ops: set[str] = set()
        self._error_counts: dict[str, Counter[str]] = {}  # By `f`, then by error code.
        self._sample_messages: dict[tuple[str, str], str] = {}
        self._active_faults: set[tuple[str, str]] = set()  # (kind, package)
        self._had_faults = False
        self._fault_free_since: Nanos = 0

    def poll(self, ops: Sequence[Op], now: Nanos) -> None:
        """Abort the run if some type of operation keeps failing and has never succeeded.

        `ops` is the whole history so far; only the new entries are examined.

        Raises:
            InfrastructureError: If there is such an operation type.
        """
        for op in ops[self._next_index :]:
            if op.process == NEMESIS:
                self._track_fault(op, now)
            elif op.is_client and op.type != INVOKE:
                self._count_completion(op)
        self._next_index = len(ops)
        if self._active_faults or (self._had_faults and self._working_ops):
            return
        for f, codes in self._error_counts.items():
            [(code, count)] = codes.most_common(1)
            if not self._may_abort_for(f, code):
                continue
            grace_period = MALFORMED_GRACE_PERIOD if code == "malformed-response" else GRACE_PERIOD
            total = codes.total()
            never_succeeds = (
                f not in self._working_ops and total >= MIN_FAILED_OPS and count > total / 2
            )
            if never_succeeds and now - self._fault_free_since >= grace_period:
                fraction = f"all {total}" if count == total else f"{count} of {total}"
                detail = f"{fraction} failed with: {self._sample_messages[f, code]}"
                raise InfrastructureError(
                    f"no {f!r} operation has succeeded; {detail}",
                    code=ErrorCode.OPERATION_NEVER_SUCCEEDED,
                    operation=f,
                )

    def _may_abort_for(self, f: str, error_code: str) -> bool:
        if self._required_successes is None:  # The workload has checkers.
            return True
        is_required = bool(self._required_successes.get(f))
        return is_required and error_code == "invalid-statement" and not self._working_ops

    def _track_fault(self, op: Op, now: Nanos) -> None:
        """Update the set of active faults from the nemesis event `op`.

        This also resets the counts of client errors, because the fault may have caused those
        errors.
        """
        kind = find_fault_kind(op.f)
        name = kind.name if kind else op.f, find_package_name(op)
        self._had_faults = True
        if kind and op.f in kind.end_ops:
            self._active_faults.discard(name)
        else:
            self._active_faults.add(name)
        self._fault_free_since = now
        self._error_counts.clear()

    def _count_completion(self, op: Op) -> None:
        """Record whether a completed operation shows that its operation type works or fails.

        A success without a value, such as a read of a missing key, shows neither. A valid
        rejection, such as a failed compare-and-set, shows that the operation works.
        """
        code, message = _describe_op_error(op.error)
        is_valid_rejection = IS_DEFINITE_FAILURE.get(code) and code not in UNAVAILABLE_CODES
        if op.type == OK:
            if op.value is not None:
                self._working_ops.add(op.f)
        elif is_valid_rejection or _is_declared_rejection(op):
            self._working_ops.add(op.f)
        elif not self._active_faults:
            self._error_counts.setdefault(op.f, Counter())[code] += 1
            self._sample_messages.setdefault((op.f, code), message)


def _is_declared_rejection(op: Op) -> bool:
    """Return whether an HTTP client has recorded a response that `fail_on` or `fail_if` matches."""
    is_answer = to_http_error_code(op.code).startswith("status-4") and not is_outage_error(op)
    return op.error == "refused" or (op.type == FAIL and is_answer and not is_read(op))


def _describe_op_error(error: Any) -> tuple[str, str]:
    """Return the code and a readable message for an operation's error."""
    code, *details = error if isinstance(error, (list, tuple)) and error else [error]
    if code == "timeout":
        return code, "timed out"
    parts = details if code == "malformed-response" else [code, *details]
    return str(code), ": ".join(map(str, parts))
