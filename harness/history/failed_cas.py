"""Decide which failed compare-and-sets `--failed-cas-means-mismatch` applies to.

Clients of other tools have their own way to record a mismatch: a failure without an error, or an
error such as `ErrVersion`. They may also have errors such as `ErrWrongLeader`, and to read one of
those as a mismatch would fail a correct system. The option therefore applies to one way only.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Set
from typing import NamedTuple

from msgspec import UNSET

from weaklink.harness.base.errors import IS_DEFINITE_FAILURE
from weaklink.harness.base.text import join_truncated
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, error_code

UNNAMED_ERROR = ""  # Stands for all errors that are not strings, as in the history's columns.
MAX_LISTED_ERRORS = 5


class CasFailures(NamedTuple):
    """The failed compare-and-sets of a history.

    Attributes:
        without_error: The number that have neither an error nor an observed value.
        unrecognized: The number with each error that neither Weaklink nor the model defines.
        has_explicit_mismatch: Whether any is a mismatch even without the option.
    """

    without_error: int
    unrecognized: dict[str, int]
    has_explicit_mismatch: bool

    @property
    def candidates(self) -> list[str]:
        """The errors that may be the client's name for a mismatch."""
        if self.without_error or self.has_explicit_mismatch:
            return []
        return sorted(self.unrecognized)

    @property
    def is_ambiguous(self) -> bool:
        """Whether several errors may be that name."""
        return len(self.candidates) > 1 or UNNAMED_ERROR in self.candidates

    def format_unrecognized(self) -> str:
        """List the first few unrecognized errors."""
        names = [repr(error) if error else "not a string" for error in sorted(self.unrecognized)]
        return join_truncated(names, MAX_LISTED_ERRORS)


def classify_cas_failures(history: History, informative_errors: Set[str | None]) -> CasFailures:
    """Count the failed compare-and-sets of a history by what is known about their cause.

    Args:
        history: The history.
        informative_errors: The errors that the model interprets.

    Returns:
        The counts.
    """
    without_error = 0
    unrecognized: Counter[str] = Counter()
    has_explicit_mismatch = False
    for (error, has_observed), count in _count_cas_failures(history).items():
        if error in informative_errors or (error is None and has_observed):
            has_explicit_mismatch = True
        elif error is None:
            without_error += count
        elif error not in IS_DEFINITE_FAILURE:
            unrecognized[error] += count
    return CasFailures(without_error, unrecognized, has_explicit_mismatch)


def _count_cas_failures(history: History) -> Counter[tuple[str | None, bool]]:
    """Count the failed compare-and-sets by their error, and by whether they observed a value."""
    if history.columns is not None:
        return history.columns.count_cas_failures()
    counts: Counter[tuple[str | None, bool]] = Counter()
    for op in history.ops:
        if op.type == FAIL and op.f == "cas" and op.is_client:
            error = error_code(op.error)
            if not isinstance(error, str | None):
                error = UNNAMED_ERROR
            counts[error, op.observed is not UNSET] += 1
    return counts
