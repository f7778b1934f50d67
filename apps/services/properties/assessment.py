"""The conclusion that is drawn from one evaluation of a property."""

from __future__ import annotations

import re
from collections.abc import Sequence
from enum import Enum, auto
from math import inf
from typing import Any

from msgspec import Struct

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.services.properties.query_types import QueryFailure
from weaklink.checker.proof.rules import BaseFindingCode


class AssessmentStatus(Enum):
    """Whether an evaluation satisfies its property."""

    HOLDS = auto()
    WRONG = auto()
    UNDECIDED = auto()  # The system served the query, but the answer proves nothing.
    FAILED = auto()  # The query was not served, or failed as the plan declares.


class PossiblePage(Struct, frozen=True):
    """A list of the `field` of each `operation`, which the plan does not declare to be complete."""

    size: int
    operation: str
    field: str
    remedy: str


class Assessment(Struct, frozen=True):
    """How one evaluation compares with the expectation.

    Attributes:
        status: Whether the property holds.
        code: The code of the finding, unless the property holds.
        message: The explanation.
        remedy: How to reach a verdict, if this assessment leaves it unknown.
        failure: Why the query failed, if the status is FAILED.
        is_shortfall: Whether the result has too few elements.
        distance: How far the result is from the expectation. A new minimum is progress.
        compared: The number of operations whose values were compared.
        has_shape: Whether the result shows that the query can return the expected shape.
        if_shape_known: Replaces this shape error if another evaluation has the expected shape.
        related_values: Values that identify the operations involved.
        related_field: The operation and the field that have these values, if the plan does not
            name them.
        related_ops: The history indexes of these operations, if they are known exactly.
        label: A word or two that says what is wrong with these operations.
        missing_count: The number of expected values that are missing.
        summary: A headline in the user's terms, such as "19 of 336 acknowledged jobs lost".
        hint: The change to the plan that would allow this result.
        found: The result, if it is a single wrong value.
        condition: The source of the assertion that failed, if any.
        page: The list that was compared, if it may be only one page.
    """

    status: AssessmentStatus
    code: BaseFindingCode | None = None
    message: str = ""
    remedy: str = ""
    failure: QueryFailure | None = None
    is_shortfall: bool = False
    distance: float = inf
    compared: int = 0
    has_shape: bool = False
    if_shape_known: Assessment | None = None
    related_values: Sequence[Any] = ()
    related_field: tuple[str, str] | None = None
    related_ops: Sequence[int] = ()
    label: str = "found"
    missing_count: int = 0
    summary: str = ""
    hint: str = ""
    found: str | None = None
    condition: str = ""
    page: PossiblePage | None = None

    @property
    def is_unserved(self) -> bool:
        """Whether the query failed in a way that needs a fault to excuse it."""
        return self.failure in (QueryFailure.UNSERVED, QueryFailure.TIMEOUT)

    def resolve(self, *, is_shape_known: bool) -> Assessment:
        """Return the final assessment of a query result that may have the wrong structure.

        An unexpected structure (shape) may mean that the query is wrong, rather than the system.
        `is_shape_known` says that another evaluation of the query did return the expected
        structure. In that case, return the alternative assessment `if_shape_known`, if there is
        one. Otherwise return `self`.
        """
        return self.if_shape_known if is_shape_known and self.if_shape_known else self


HOLDS = Assessment(AssessmentStatus.HOLDS, distance=0)


def wrong_result(code: BaseFindingCode, message: str, **fields: Any) -> Assessment:
    """Return the assessment of a result that violates the property."""
    return Assessment(AssessmentStatus.WRONG, code, message, **fields)


def undecided(code: BaseFindingCode, message: str, remedy: str, **fields: Any) -> Assessment:
    """Return the assessment of a result that neither satisfies nor violates the property."""
    return Assessment(AssessmentStatus.UNDECIDED, code, message, remedy, **fields)


def ambiguous_result(message: str, remedy: str) -> Assessment:
    """Return the assessment of a result whose meaning the plan must declare."""
    return undecided(AppFindingCode.PROPERTY_AMBIGUOUS_RESULT, message, remedy)


def pluralize_name(name: str) -> str:
    """Return the English plural of an operation name.

    >>> [pluralize_name(name) for name in ("job", "batch", "entry", "pay", "orders")]
    ['jobs', 'batches', 'entries', 'pays', 'orders']
    """
    if re.search(r"(ss|x|z|ch|sh)$", name):
        return name + "es"
    return re.sub(r"(?<![aeiou])y$", "ie", name).removesuffix("s") + "s"
