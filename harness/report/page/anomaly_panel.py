"""Describe each anomaly for the run's page: where it is on the timeline, and why it is wrong."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import CheckResult, Verdict, format_log_excerpts
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.exhibits import (
    ClientPeriod,
    DiagramStep,
    PartialLinearization,
    SpaceTimeDiagram,
)
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.formatting import format_call_label, format_client, format_route
from weaklink.harness.history.history import Call, History
from weaklink.harness.recording.focus import find_stuck_time
from weaklink.harness.recording.recording import Recording
from weaklink.harness.report.plots.transaction_graph import render_transaction_graph
from weaklink.harness.report.plots.transaction_layout import lay_out_transactions
from weaklink.harness.report.proof_view import ProofItem, ProofView
from weaklink.harness.report.swimlanes import get_return_time
from weaklink.harness.report.transaction_text import describe_notation
from weaklink.nemesis.recorded.episodes import describe_episode_at

MAX_OPS_WITHOUT_CYCLE = 60  # Per anomaly. A cycle is always shown with all its operations.


class ViewerStep(Struct, frozen=True):
    """A step of a partial linearization, with the states around it and its linearization point."""

    op: int
    before: str
    after: str
    point: float


class ViewerLinearization(Struct, frozen=True):
    """A partial linearization in which each step has a linearization point.

    Each illegal operation is `(operation index, reason, number of preceding steps)`.
    """

    start: str
    steps: tuple[ViewerStep, ...]
    illegal_next_ops: tuple[tuple[int, str, int], ...]
    omitted_steps: int
    assumed: bool
    covers_full_prefix: bool


class ViewerClientPeriod(Struct, frozen=True):
    """A period in the life of a process that explains an anomaly, such as a pause."""

    process: str
    start: Nanos
    end: Nanos
    label: str


class PageAnomaly(Struct, frozen=True):
    """An anomaly, or a failure without a counterexample, as the page's script receives it.

    Attributes:
        time: When it became visible.
        duration: How long it lasted from then, if it is an outage, or 0.
        stuck_at: For a liveness failure, a later time at which the system was stuck.
        node: The node that the failure names, or "".
        violating_op: The invocation index of the operation that is wrong, if there is one.
        ops: The invocation indices of the counterexample.
        op_names: Names such as "A" or "T1", by invocation index.
        op_texts: For transactions, a label with the steps that the proof cites, by the same index.
        observations: The history indices of related events, such as watch notifications.
        steps: For a violated rule, the index in the recording of each step of its diagram, or -1.
        messages: The indices in the recording of the diagram's messages.
    """

    title: str
    time: Nanos
    duration: Nanos = 0
    stuck_at: Nanos | None = None
    node: str = ""
    violating_op: int | None = None
    ops: tuple[int, ...] = ()
    op_names: dict[int, str] = {}
    op_texts: dict[int, str] = {}
    observations: tuple[int, ...] = ()
    steps: tuple[int, ...] = ()
    messages: tuple[int, ...] = ()
    client_periods: tuple[ViewerClientPeriod, ...] = ()
    linearizations: tuple[ViewerLinearization, ...] = ()

    def list_named_ops(self) -> set[int]:
        """Return the operations of the counterexample and of the partial linearizations."""
        indices = set(self.ops)
        for linearization in self.linearizations:
            indices.update(step.op for step in linearization.steps)
            indices.update(op for op, _, _ in linearization.illegal_next_ops)
        return indices


class AnomalyPanel(Struct, frozen=True):
    """What the page says about one failure. report_proof.html.j2 renders it.

    Attributes:
        description: The checker's explanation. It may have several lines.
        view: Its proof, if it has one.
        items: The items of the proof, and the other operations of its partial linearizations.
        graph: The SVG of a proof about transactions, or "".
        notation: How to read `graph`.
        remedy: What the user can do about an unknown verdict or an error, or "".
        episode: A phrase that names the episode in which a violation appeared, or "".
        diagram: The steps that broke a rule, if that is the failure.
    """

    anomaly: PageAnomaly
    description: str
    notes: Sequence[str] = ()
    view: ProofView | None = None
    items: Mapping[int, ProofItem] = {}
    graph: str = ""
    notation: str = ""
    remedy: str = ""
    episode: str = ""
    diagram: SpaceTimeDiagram | None = None


def build_anomaly_panel(
    title: str, anomaly: Anomaly, calls: Mapping[int, Call], history: History
) -> AnomalyPanel:
    """Describe a counterexample.

    Args:
        title: Its heading.
        anomaly: The checker's counterexample.
        calls: The history's client operations, by invocation index.
        history: The run's history.
    """
    view = ProofView(anomaly, history)
    shown = view.calls if view.proof.edges else view.select_calls(MAX_OPS_WITHOUT_CYCLE)
    violating_call = None if anomaly.proof.culprit is None else calls.get(anomaly.proof.culprit)
    processes = {call.invoke.process: format_client(call.invoke) for call in shown.values()}
    page_anomaly = PageAnomaly(
        title=title,
        time=violating_call.last_op.time if violating_call else anomaly.window[1],
        violating_op=anomaly.proof.culprit if violating_call else None,
        ops=tuple(shown),
        op_names=anomaly.proof.names,
        op_texts={index: view.items[index].text for index in shown if view.is_about_transactions},
        observations=anomaly.proof.events,
        client_periods=tuple(
            ViewerClientPeriod(
                processes[period.process], period.start, period.end, sanitize_line(period.label)
            )
            for period in anomaly.proof.list_exhibits(ClientPeriod)
            if period.process in processes
        ),
        linearizations=tuple(
            _build_linearization(linearization, calls, history.end_time)
            for linearization in anomaly.proof.list_exhibits(PartialLinearization)
        ),
    )
    named = {index: calls[index] for index in page_anomaly.list_named_ops()}
    items = {
        index: ProofItem("", format_call_label(call), sanitize_line(format_route(call)))
        for index, call in named.items()
    }
    layout = lay_out_transactions(view) if view.is_about_transactions else None
    return AnomalyPanel(
        page_anomaly,
        sanitize_line(anomaly.message),
        _list_notes(view, len(shown)),
        view,
        items | view.items,
        graph=render_transaction_graph(layout) if layout else "",
        notation=describe_notation(layout.cell_texts) if layout else "",
        episode=sanitize_line(describe_episode_at(history, page_anomaly.time, named.values())),
    )


def build_failure_panel(
    title: str, result: CheckResult, history: History, remedy: str = ""
) -> AnomalyPanel:
    """Describe a result that has no counterexample, such as a crash or an outage.

    Args:
        title: Its heading.
        result: The check's result.
        history: The run's history, at whose end a failure without a recorded time is shown.
        remedy: What the user can do about it.
    """
    details = result.findings[0].details if result.findings else {}
    time = details.get("time_ns")
    duration = details.get("duration_ns")
    node = details.get("node")
    if result.log_excerpts:
        time = result.log_excerpts[0].time
        node = result.log_excerpts[0].node
    anomaly = PageAnomaly(
        title=sanitize_line(title),
        time=time if isinstance(time, int) else history.end_time,
        duration=duration if isinstance(duration, int) else 0,
        stuck_at=find_stuck_time(result.findings[0], history) if result.findings else None,
        node=sanitize_line(node) if isinstance(node, str) else "",
    )
    episode = ""
    if result.verdict == Verdict.INVALID:
        episode = sanitize_line(describe_episode_at(history, anomaly.time))
    lines = [result.message or title, *format_log_excerpts(result.log_excerpts, result.message)]
    notes = []
    if not isinstance(time, int):
        notes.append("This has no recorded time, so it is shown at the end.")
    return AnomalyPanel(anomaly, "\n".join(lines), notes, remedy=remedy, episode=episode)


def add_rule_steps(panel: AnomalyPanel, recording: Recording) -> AnomalyPanel:
    """Return the panel of a violated rule, with the diagram that `recording` has."""
    diagram = recording.diagram
    assert diagram is not None
    drawn = {(item.source, item.target, item.type, item.sent) for item in diagram.messages}
    messages = tuple(
        index
        for index, item in enumerate(recording.messages)
        if (item.source, item.target, item.type, item.sent) in drawn
    )
    steps = tuple(_find_step(step, recording) for step in diagram.steps)
    anomaly = replace(panel.anomaly, steps=steps, messages=messages)
    return replace(panel, anomaly=anomaly, diagram=diagram)


def _find_step(drawn: DiagramStep, recording: Recording) -> int:
    """Return the index of a diagram's step, or -1. Of simultaneous steps, it has the best rank."""
    candidates = [
        (step.rank, index)
        for index, step in enumerate(recording.steps)
        if step.rank and (step.time, step.node) == (drawn.time, drawn.node)
    ]
    return min(candidates)[1] if candidates else -1


def _list_notes(view: ProofView, shown_count: int) -> list[str]:
    proof = view.proof
    notes = list(proof.explanation)
    if proof.start_states:
        notes.append(f"The state before these operations: {' or '.join(proof.start_states)}.")
    if omitted := view.op_count - shown_count:
        notes.append(f"Further operations in the contradiction: {omitted:,}.")
    if proof.verified is False:
        notes.append("It is undecided whether these operations contradict each other in isolation.")
    return [sanitize_line(note) for note in notes]


def _build_linearization(
    linearization: PartialLinearization, calls: Mapping[int, Call], end: Nanos
) -> ViewerLinearization:
    """Convert a partial linearization for the viewer, choosing a point in time for each step.

    Operations that never returned are treated as returning at `end`.
    """
    spans = []
    for step in linearization.steps:
        call = calls[step.op]
        return_time = get_return_time(call)
        spans.append((call.invoke.time, end if return_time is None else return_time))
    point_times = choose_linearization_points(spans)
    return ViewerLinearization(
        start=sanitize_line(linearization.start),
        steps=tuple(
            ViewerStep(s.op, sanitize_line(s.before), sanitize_line(s.after), point)
            for s, point in zip(linearization.steps, point_times, strict=True)
        ),
        illegal_next_ops=tuple(
            (r.op, sanitize_line(r.reason), r.position)
            for r in linearization.illegal_next_ops
            if r.op in calls
        ),
        omitted_steps=linearization.omitted_steps,
        assumed=linearization.assumed,
        covers_full_prefix=linearization.covers_full_prefix,
    )


def choose_linearization_points(spans: Sequence[tuple[Nanos, Nanos]]) -> list[float]:
    """Choose a linearization point within each step's `(invocation, return)` span.

    The points never decrease. The order of `spans` must respect real time.

    >>> choose_linearization_points([(0, 9), (0, 9), (20, 30)])
    [3.0, 6.0, 25.0]
    """
    latest: list[float] = []
    for _, end in reversed(spans):
        latest.append(min(end, latest[-1]) if latest else end)
    latest.reverse()
    points: list[float] = []
    earliest = float("-inf")
    for i, (start, _) in enumerate(spans):
        earliest = max(start, earliest)
        competing = 1  # Steps whose points must fit in the same interval.
        while i + competing < len(spans) and spans[i + competing][0] < latest[i] and competing < 20:
            competing += 1
        earliest += max(latest[i] - earliest, 0) / (competing + 1)
        points.append(earliest)
    return points
