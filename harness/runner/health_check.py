"""A run in which some operation never works is ended early, with what came of it instead."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import OUTCOMES, InfrastructureError
from weaklink.harness.contracts.nemesis import kind_of
from weaklink.harness.history.op import INVOKE, NEMESIS, OK, Op

ENOUGH = 20  # operations of a kind
PATIENCE = 10 * SECOND  # a system may still be electing its first leader
ODD_PATIENCE = 5 * SECOND  # answers that nobody can read will hardly get better
# Codes of a system that does not do its part, though it has certainly done nothing.
HINDERED = frozenset(("unavailable", "not-leader", "refused", "unsupported"))


class DeadEnd:
    """Looks at the operations of a run while it goes on.

    What fails while a fault is in force, or soon after, says nothing. Once there was a fault, only
    a run in which nothing at all has ever worked is hopeless: another may show that a system does
    not recover.
    """

    def __init__(self) -> None:
        self._seen = 0
        self._working: set[str] = set()
        self._failed: dict[str, Counter[str]] = {}  # by f, how often with which code
        self._samples: dict[tuple[str, str], str] = {}
        self._faults: set[str] = set()  # kinds in force
        self._had_faults = False
        self._calm: Nanos = 0  # since when there is none

    def look(self, ops: Sequence[Op], now: Nanos) -> None:
        """Take note of what is new. Raises InfrastructureError where it makes no sense to go on."""
        for op in ops[self._seen :]:
            if op.process == NEMESIS:
                self._hear(op, now)
            elif op.is_client and op.type != INVOKE:
                self._count(op)
        self._seen = len(ops)
        if self._faults or (self._had_faults and self._working):
            return
        for f, codes in self._failed.items():
            [(code, count)] = codes.most_common(1)
            patience = ODD_PATIENCE if code == "odd-answer" else PATIENCE
            total = codes.total()
            is_hopeless = f not in self._working and total >= ENOUGH and count > total / 2
            if is_hopeless and now - self._calm >= patience:
                often = f"all {total}" if count == total else f"{count} of {total}"
                what = f"{often} failed like this: {self._samples[f, code]}"
                raise InfrastructureError(
                    f"no {f!r} has ever worked; {what}",
                    code=ErrorCode.OPERATION_NEVER_SUCCEEDED,
                    operation=f,
                )

    def _hear(self, op: Op, now: Nanos) -> None:
        kind = kind_of(op.f)
        name = kind.name if kind else op.f
        self._had_faults = True
        if kind and op.f in kind.ends:
            self._faults.discard(name)
        else:
            self._faults.add(name)
        self._calm = now
        self._failed.clear()

    def _count(self, op: Op) -> None:
        """A read that found nothing yet shows neither; a refusal by the rules shows that it
        works."""
        code, words = _told(op.error)
        is_by_the_rules = OUTCOMES.get(code) and code not in HINDERED
        if op.type == OK:
            if op.value is not None:
                self._working.add(op.f)
        elif is_by_the_rules or op.error == "refused":  # the plan's own word, without a text
            self._working.add(op.f)
        elif not self._faults:
            self._failed.setdefault(op.f, Counter())[code] += 1
            self._samples.setdefault((op.f, code), words)


def _told(error: Any) -> tuple[str, str]:
    """An error's code, and what it says."""
    code, *words = error if isinstance(error, (list, tuple)) and error else [error]
    if code == "timeout":
        return code, "no answer in time"
    shown = words if code == "odd-answer" else [code, *words]
    return str(code), ": ".join(map(str, shown))
