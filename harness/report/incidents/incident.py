"""What the picture of a failure without a proof shows."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from msgspec import Struct

from weaklink.harness.base.durations import Nanos


class IncidentMark(Struct, frozen=True):
    """A moment or a period on the timeline.

    Attributes:
        node: The node in whose lane it is, or "" if it concerns the cluster.
        is_wrong: Whether it is the failure. Otherwise it only leads up to that.
    """

    node: str
    label: str
    start: Nanos
    end: Nanos
    is_wrong: bool = True


class TableCell(NamedTuple):
    """The text of a cell, which may have several lines, and whether it shows the failure."""

    text: str
    is_wrong: bool = False


class EvidenceTable(Struct, frozen=True):
    """A table below the timeline. One without `columns` quotes a log in its last column."""

    heading: str
    columns: Sequence[str]
    rows: Sequence[Sequence[TableCell]]


class Incident(Struct, frozen=True):
    """A failure, in terms of its nodes. All text is untrusted.

    Attributes:
        name: The stem of its plot's file.
        title: What went wrong.
        description: Which node did what, in a few sentences.
        nodes: The nodes that went wrong, if the records single out any.
        marks: The moments that matter. The timeline covers them, and the faults before them.
        tables: The evidence. One without rows is not shown.
    """

    name: str
    title: str
    description: str
    nodes: Sequence[str]
    marks: Sequence[IncidentMark]
    tables: Sequence[EvidenceTable]
