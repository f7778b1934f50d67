"""Locks and semaphores: concurrent holders, and fencing tokens that repeat or go back."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.cells import (
    CellObservation,
    CellView,
    CellWrite,
    ReportedOrder,
    order_by_number,
)
from weaklink.checker.linearizability.prove.explanation import Explanation
from weaklink.checker.linearizability.prove.objects.kind import ObjectKind
from weaklink.checker.models import lock


class LockCells(CellView):
    """Each client is a cell, which says whether it holds the lock. A plain mutex is one cell."""

    def list_writes(self, op: Operation) -> Iterator[CellWrite]:
        """Yield whether the client holds the lock after an operation."""
        if op.f == "acquire":
            yield CellWrite(self._get_client(op), True)
        else:
            yield CellWrite(self._get_client(op), False, is_sure=not self._is_reentrant)

    def list_observations(self, op: Operation) -> Iterator[CellObservation]:
        """Yield that a release found the lock held, and that an acquire found it free."""
        client = self._get_client(op)
        if op.f == "acquire":
            for holder in dict.fromkeys(map(self._get_client, self.suspects)):
                if holder != client or not self._is_reentrant:
                    noun = "release" if holder is None else "release by the holder"
                    yield CellObservation(op, holder, False, "found the lock free", noun)
        elif client is None:
            yield CellObservation(op, client, True, "found the lock held", "acquire")
        elif not self._is_reentrant:  # Otherwise, only counting shows that a release is wrong.
            yield _observe_own_hold(op, client, True)

    def list_reported_orders(self, ops: Sequence[Operation]) -> Iterator[ReportedOrder]:
        """Yield the order of the acquires' fencing tokens."""
        if not isinstance(self.model, lock.FencedLockModel):
            return
        tokens = [(lock.get_fencing_token(op.result), op) for op in ops if op.f == "acquire"]
        known = [(token, op) for token, op in tokens if token is not None]
        yield from order_by_number(known, "has the token", "Fencing tokens only grow")

    def describe_write(self, op: Operation, write: CellWrite) -> str:
        """Say whether an operation acquired or released the lock."""
        return "acquired the lock" if op.f == "acquire" else "released the lock"

    @property
    def _is_reentrant(self) -> bool:
        return type(self.model) is lock.ReentrantMutexModel

    def _get_client(self, op: Operation) -> Hashable:
        return lock.get_client(op.value, op.result) if self.model.takes_process else None


class LeaseCells(LockCells):
    """A leased lock is one cell with the holder, which an acquire replaces unconditionally."""

    def list_writes(self, op: Operation) -> Iterator[CellWrite]:
        """Yield the holder after an operation."""
        yield CellWrite(None, self._get_client(op) if op.f == "acquire" else False)

    def list_observations(self, op: Operation) -> Iterator[CellObservation]:
        """Yield that a release found its own client holding the lock."""
        if op.f == "release":
            yield _observe_own_hold(op, None, self._get_client(op))


def _observe_own_hold(op: Operation, cell: Hashable, value: Hashable) -> CellObservation:
    text = "found the lock held by its client"
    return CellObservation(op, cell, value, text, "acquire by its client")


def format_headline(explanation: Explanation) -> str | None:
    """Summarize a violation of a lock or a semaphore in one line.

    Returns None if no specific description fits.
    """
    name = explanation.violation.model_name
    ops = explanation.violation.ops
    culprit = explanation.culprit
    if name == "semaphore":
        return "the semaphore gave out more permits than it has" if culprit.f == "acquire" else None
    is_fenced = name in ("fenced-lock", "leased-lock")
    if culprit.f == "release":
        token_text = " with that token" if is_fenced else ""
        return f"the lock was released by a client that did not hold it{token_text}"
    if culprit.f != "acquire":
        return None

    token = lock.get_fencing_token(culprit.result) if is_fenced else None
    if token is not None:
        acquires = [
            op for op in ops if op.f == "acquire" and op.call < culprit.ret and op != culprit
        ]
        higher = {
            other_token: op
            for op in acquires
            if (other_token := lock.get_fencing_token(op.result)) is not None
            and other_token >= token
        }
        if token in higher:
            return f"the fencing token {token} was given out twice"
        if earlier := [other_token for other_token, op in higher.items() if op.ret < culprit.call]:
            return f"the fencing token went back from {max(earlier)} to {token}"
        if higher or token < 1 or any(lock.get_fencing_token(op.result) is None for op in acquires):
            return None  # The only problem may be the order of the tokens.
    return None if name == "leased-lock" else "the lock was granted while it was still held"


KINDS = (
    ObjectKind(
        ("mutex", "owner-mutex", "reentrant-mutex", "fenced-lock"), LockCells, format_headline
    ),
    ObjectKind(("leased-lock",), LeaseCells, format_headline),
    ObjectKind(("semaphore",), None, format_headline),
)
