"""Group the exceptions, panics and aborts in the nodes' logs. No verdict depends on them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId

# What differs between the occurrences of one error: numbers, addresses and identifiers with digits.
_VARIABLE_PART = re.compile(r"\b(?:0x)?[0-9a-f]*\d[0-9a-f]*\b|\d+")


class LoggedError(Struct, frozen=True):
    """The reports in the nodes' logs whose first lines are equal, apart from numbers.

    The fields from `time_ns` on describe the first of them.

    Attributes:
        headline: Its first line, or for Python, the line that names the exception.
        count: How many there are.
        nodes: The nodes that logged them.
        time_ns: When it was logged.
        place: Its file and line in the directory of its run, such as "n1/node.log:17".
        visit: The visit in which it was logged, or "".
        run: The name of that directory.
    """

    headline: str
    count: int
    nodes: tuple[NodeId, ...]
    time_ns: Nanos
    place: str
    visit: str = ""
    run: str = ""

    @property
    def kind(self) -> str:
        """The text that the headlines of a group share."""
        return generalize_headline(self.headline)


def generalize_headline(headline: str) -> str:
    """Return a headline without the parts that differ between the occurrences of one error.

    >>> generalize_headline("KeyError: 'k12' at 0x7f3a")
    "KeyError: 'k#' at #"
    """
    return _VARIABLE_PART.sub("#", headline)


def merge_logged_errors(errors: Iterable[LoggedError]) -> tuple[LoggedError, ...]:
    """Return one group for each kind, with the place of the first in `errors`."""
    by_kind: dict[str, LoggedError] = {}
    for error in errors:
        kind = error.kind
        if first := by_kind.get(kind):
            nodes = tuple(sorted({*first.nodes, *error.nodes}))
            by_kind[kind] = replace(first, count=first.count + error.count, nodes=nodes)
        else:
            by_kind[kind] = error
    return tuple(by_kind.values())


def omit_kinds(errors: Sequence[LoggedError], shown: Iterable[LoggedError]) -> list[LoggedError]:
    """Return those of `errors` whose kind is not among the `shown` ones."""
    kinds = {error.kind for error in shown}
    return [error for error in errors if error.kind not in kinds]
