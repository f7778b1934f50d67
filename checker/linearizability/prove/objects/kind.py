"""The description of a kind of object, such as a queue."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from msgspec import Struct

from weaklink.checker.linearizability.prove.cells import CellView
from weaklink.checker.linearizability.prove.explanation import Explanation


class ObjectKind(Struct, frozen=True):
    """How to prove the violations of some models. Without any of this, a minimal subset is shown.

    Attributes:
        models: The names of the bundled models.
        cells: The view with which to find a cycle.
        format_headline: Summarizes a violation in one line, or returns None if no wording fits.
        argue: Returns the sentences that prove a violation without a cycle, if any.
    """

    models: tuple[str, ...]
    cells: type[CellView] | None = None
    format_headline: Callable[[Explanation], str | None] | None = None
    argue: Callable[[Explanation], Iterable[str]] | None = None
