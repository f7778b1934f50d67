"""Say when forwarding, idle servers or the clients limit a figure that a matrix shows."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from weaklink.harness.analysis.performance import ClientLimit, ForwardingFigures
from weaklink.harness.base.durations import MS
from weaklink.harness.base.text import join_truncated
from weaklink.harness.clients.read_ops import READ_OPS
from weaklink.harness.plan.matrix_options import ALL_OPERATIONS, MatrixFigure
from weaklink.harness.report.matrix.figures import (
    PERCENTILES,
    FigureColumn,
    format_number,
    resolve_phase,
)
from weaklink.harness.results.matrix_record import MatrixRun

_CLIENT_EXPLANATIONS = {
    ClientLimit.RATE: (
        "the system kept up with the plan's `rate`, so the throughput is not its capacity. "
        "Set `rate: unlimited`"
    ),
    ClientLimit.CONCURRENCY: (
        "requests were about as fast as on the idle system, so more clients would probably "
        "increase the throughput. Increase `concurrency`"
    ),
    ClientLimit.BLOCKED: (
        "the clients fell behind the plan's `rate` while all of them were waiting, so fewer "
        "requests met the slow periods than that rate implies. Increase `concurrency`"
    ),
}
_CLIENT_LABELS = {
    ClientLimit.RATE: "rate",
    ClientLimit.CONCURRENCY: "clients",
    ClientLimit.BLOCKED: "waiting clients",
}


class FigureLimit(NamedTuple):
    """Something that limits the figure in the column with the given heading."""

    label: str
    heading: str
    explanation: str


def list_figure_limits(run: MatrixRun, columns: Sequence[FigureColumn]) -> list[FigureLimit]:
    """Return what limits each of a run's figures, in the order of `columns`."""
    limits = []
    for column in columns:
        if column.summarize([run]) is not None:
            for label, explanation in _explain_column(run, column).items():
                limits.append(FigureLimit(label, column.heading, explanation))
    return limits


def _explain_column(run: MatrixRun, column: FigureColumn) -> dict[str, str]:
    phase = resolve_phase(run, column.phase)
    found = run.performance.bottlenecks.get(phase)
    is_throughput = column.figure is MatrixFigure.THROUGHPUT
    if found is None or not (is_throughput or column.figure in PERCENTILES):
        return {}

    explanations = {}
    if found.clients and (is_throughput or found.clients is ClientLimit.BLOCKED):
        explanations[_CLIENT_LABELS[found.clients]] = _CLIENT_EXPLANATIONS[found.clients]
    if found.idle_nodes and is_throughput:
        explanations["idle servers"] = (
            f"{join_truncated(found.idle_nodes)} answered far fewer reads than the busiest node. "
            "If they have fewer clients, set `concurrency` to a multiple of `nodes`, such as `4n`"
        )
    is_only_operation = len(run.performance.phases[phase].operations) == 1
    for operation, forwarding in found.forwarding.items():
        if is_throughput:  # A client that waits for any operation sends nothing else.
            is_limited = found.clients is ClientLimit.CONCURRENCY and forwarding.slows_clients
        elif column.operation == operation or (
            column.operation == ALL_OPERATIONS and is_only_operation
        ):
            is_limited = PERCENTILES[column.figure] in forwarding.percentiles
        else:
            is_limited = False
        if is_limited:
            explanations["forwarding"] = _explain_forwarding(operation, forwarding)
    return explanations


def _explain_forwarding(operation: str, forwarding: ForwardingFigures) -> str:
    text = f"{forwarding.share:.0%} of the `{operation}` requests went through a follower"
    if forwarding.leader_p50_ns is not None:
        at_followers = format_number(forwarding.follower_p50_ns / MS)
        at_leader = format_number(forwarding.leader_p50_ns / MS)
        text += f", with a median of {at_followers} ms instead of {at_leader} ms at the leader"
    key = "reads" if operation in READ_OPS else "writes"
    return f"{text}. To send them to the leader, set `route: {{{key}: leader}}`"
