"""A run in which some operation never works is ended early, with what came of it instead."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import IS_DEFINITE_FAILURE, InfrastructureError
from weaklink.harness.contracts.nemesis import find_fault_kind
from weaklink.harness.history.op import INVOKE, NEMESIS, OK, Op

MIN_FAILED_OPS = 20  # operations of a kind
GRACE_PERIOD = 10 * SECOND  # a system may still be electing its first leader
MALFORMED_GRACE_PERIOD = 5 * SECOND  # answers that nobody can read will hardly get better
# Codes of a system that does not do its part, though it has certainly done nothing.
UNAVAILABLE_CODES = frozenset(("unavailable", "not-leader", "refused", "unsupported"))


class OperationHealthCheck:
    """Looks at the operations of a run while it goes on.

    What fails while a fault is in force, or soon after, says nothing. Once there was a fault, only
    a run in which nothing at all has ever worked is hopeless: another may show that a system does
    not recover.
    """

    def __init__(self) -> None:
        self._next_index = 0
        self._working_ops: set[str] = set()
        self._error_counts: dict[str, Counter[str]] = {}  # by f, how often with which code
        self._sample_messages: dict[tuple[str, str], str] = {}
        self._active_faults: set[str] = set()  # kinds in force
        self._had_faults = False
        self._fault_free_since: Nanos = 0  # since when there is none

    def poll(self, ops: Sequence[Op], now: Nanos) -> None:
        """Take note of what is new. Raises InfrastructureError where it makes no sense to go on."""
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
            grace_period = MALFORMED_GRACE_PERIOD if code == "odd-answer" else GRACE_PERIOD
            total = codes.total()
            never_succeeds = (
                f not in self._working_ops and total >= MIN_FAILED_OPS and count > total / 2
            )
            if never_succeeds and now - self._fault_free_since >= grace_period:
                fraction = f"all {total}" if count == total else f"{count} of {total}"
                detail = f"{fraction} failed like this: {self._sample_messages[f, code]}"
                raise InfrastructureError(
                    f"no {f!r} has ever worked; {detail}",
                    code=ErrorCode.OPERATION_NEVER_SUCCEEDED,
                    operation=f,
                )

    def _track_fault(self, op: Op, now: Nanos) -> None:
        kind = find_fault_kind(op.f)
        name = kind.name if kind else op.f
        self._had_faults = True
        if kind and op.f in kind.end_ops:
            self._active_faults.discard(name)
        else:
            self._active_faults.add(name)
        self._fault_free_since = now
        self._error_counts.clear()

    def _count_completion(self, op: Op) -> None:
        """A read that found nothing yet shows neither; a refusal by the rules shows that it
        works."""
        code, message = _describe_op_error(op.error)
        is_valid_rejection = IS_DEFINITE_FAILURE.get(code) and code not in UNAVAILABLE_CODES
        if op.type == OK:
            if op.value is not None:
                self._working_ops.add(op.f)
        elif is_valid_rejection or op.error == "refused":  # the plan's own word, without a text
            self._working_ops.add(op.f)
        elif not self._active_faults:
            self._error_counts.setdefault(op.f, Counter())[code] += 1
            self._sample_messages.setdefault((op.f, code), message)


def _describe_op_error(error: Any) -> tuple[str, str]:
    """An error's code, and what it says."""
    code, *details = error if isinstance(error, (list, tuple)) and error else [error]
    if code == "timeout":
        return code, "no answer in time"
    parts = details if code == "odd-answer" else [code, *details]
    return str(code), ": ".join(map(str, parts))
