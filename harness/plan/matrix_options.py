"""The key `matrix.show` of a plan."""

from __future__ import annotations

from enum import StrEnum

from weaklink.harness.base.options import OneOrMany, Options
from weaklink.harness.interfaces.performance import RunPhase

ALL_OPERATIONS = "all"


class MatrixFigure(StrEnum):
    """What the cells of a matrix can be compared by."""

    VERDICT = "verdict"
    THROUGHPUT = "throughput"
    P50 = "p50"
    P95 = "p95"
    P99 = "p99"
    MAX = "max"
    UNSERVED = "unserved"
    OUTAGE = "outage"
    MESSAGES = "messages"
    BUSIEST_NODE_MESSAGES = "busiest-node-messages"
    ASKED_TAIL = "asked-tail"
    ROLE_CHANGES = "role-changes"


class MatrixDisplay(Options):
    """What the table and the plot of a matrix show. The CSV file always has everything.

    Attributes:
        figures: The figures to compare. The default depends on the workloads and the rate.
        operations: The operations to show them for. `all` combines all operations.
        phase: The part of each run to measure. The default is `during` if there are faults.
    """

    figures: OneOrMany[MatrixFigure] = ()
    operations: OneOrMany[str] = ()
    phase: RunPhase | None = None
