"""Turn the steps, messages and states that a driver recorded into a bounded, redacted Recording.

It has the period before the first anomaly or around an outage, and the operations of the first
anomalies. Elsewhere, it has only starts, and reports of roles or members.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from msgspec import Struct, json
from msgspec.structs import replace

from weaklink.harness.base.text import pluralize
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import (
    CompactWal,
    CompleteOp,
    Persist,
    PersistSnapshot,
    RecordObservation,
    ReportState,
)
from weaklink.harness.recording.focus import (
    RecordingFocus,
    TimeWindow,
    intersect_windows,
    is_in_windows,
)
from weaklink.harness.recording.recorded_steps import (
    INVOKE,
    MAX_BRIEF_WIDTH,
    MAX_STATE_WIDTH,
    RecordedMessage,
    RecordedStep,
    StepDescriber,
    ValueFormatter,
    truncate_list,
)
from weaklink.harness.recording.recording import (
    RECORDING_FILE,
    MessageRecord,
    Recording,
    StateRecord,
    StepRecord,
)
from weaklink.harness.results.atomic_files import write_atomic

MAX_RECORDED_STEPS = 8_000
MAX_RECORDING_BYTES = 2_500_000
MILESTONE_SHARE = 0.15  # The fraction of the steps that restarts and role changes may take up.
MAX_EFFECTS = 5  # For one step.


class _StepDetail(Struct, frozen=True):
    """How much is recorded about a step.

    Attributes:
        is_brief: Whether nested structs are abbreviated.
        common_fraction: A function that runs in a larger fraction of the steps is not listed.
    """

    is_brief: bool
    max_changes: int
    max_change_width: int
    max_functions: int
    common_fraction: float


_ORDINARY_DETAIL = _StepDetail(
    is_brief=True,
    max_changes=5,
    max_change_width=MAX_STATE_WIDTH,
    max_functions=5,
    common_fraction=0.03,
)
# The failure report lists the ranked steps, and must lead to the faulty function on its own.
_RANKED_DETAIL = _StepDetail(
    is_brief=False, max_changes=8, max_change_width=70, max_functions=14, common_fraction=0.3
)


class RawRecording(Struct, frozen=True):
    """Everything that a driver recorded.

    Attributes:
        nodes: All nodes, in display order.
        windows: The disjoint, ordered intervals in which no step or message is missing.
        steps: The steps in time order.
        messages: The messages. They refer to `steps` by index.
        states: The states in time order, from `ValueFormatter.format_state`. They refer to `steps`
            by index, and may repeat. A state without fields means that the node stopped.
        notes: Sentences about what is missing.
    """

    nodes: Sequence[NodeId]
    windows: Sequence[TimeWindow]
    steps: Sequence[RecordedStep]
    messages: Sequence[RecordedMessage]
    states: Sequence[StateRecord] = ()
    notes: Sequence[str] = ()


def build_recording(
    raw: RawRecording,
    focus: RecordingFocus,
    formatter: ValueFormatter,
    traced: Mapping[int, str] | None = None,
) -> Recording:
    """Describe as much of a raw recording as the limits on steps and bytes allow.

    Args:
        raw: What the driver recorded.
        focus: Decides which intervals are kept.
        formatter: Formats and redacts all values.
        traced: The note for each step that led to the failure, by index, most important first.
            These steps are also kept outside the windows.

    Returns:
        The recording.
    """
    builder = _RecordingBuilder(raw, focus, formatter, traced or {})
    max_steps = MAX_RECORDED_STEPS
    while True:
        recording = builder.build(max_steps)
        size = len(json.encode(recording))
        if size <= MAX_RECORDING_BYTES or not max_steps:
            return recording
        step_count = min(max_steps, len(recording.steps))
        # Aim slightly below the limit, so that one more attempt is usually enough.
        max_steps = int(0.97 * step_count * MAX_RECORDING_BYTES / size)


def save_recording(run_dir: Path, recording: Recording) -> None:
    """Write recording.json without indentation, which would double its size."""
    write_atomic(run_dir / RECORDING_FILE, json.encode(recording))


class _RecordingBuilder:
    """Builds recordings of different sizes, and describes each step and message only once."""

    def __init__(
        self,
        raw: RawRecording,
        focus: RecordingFocus,
        formatter: ValueFormatter,
        traced: Mapping[int, str],
    ) -> None:
        self._raw = raw
        self._focus = focus
        self._formatter = formatter
        self._traced = traced
        self._ranks = {index: rank for rank, index in enumerate(traced, 1)}
        self._describer = StepDescriber(raw.steps, formatter)
        self._times = [step.time for step in raw.steps]
        self._step_records: dict[int, StepRecord] = {}
        self._message_texts: dict[int, tuple[str, str]] = {}  # By the identity of the payload.

    def build(self, max_steps: int) -> Recording:
        """Build a recording with at most `max_steps` steps."""
        raw = self._raw
        milestones = [index for index, step in enumerate(raw.steps) if step.is_milestone]
        milestones.sort(key=lambda index: abs(self._times[index] - self._focus.time))
        singles = [*self._traced, *milestones[: int(MILESTONE_SHARE * max_steps)]]
        kept = set(singles[:max_steps])
        windows = self._fit_windows(max_steps - len(kept))
        for window in windows:
            kept.update(self._find_steps(window))
        new_indices = {index: new_index for new_index, index in enumerate(sorted(kept))}

        messages = [
            message
            for message in raw.messages
            if message.sending_step in kept
            or message.receiving_step in kept
            or is_in_windows(message.sent, windows)
        ]
        inputs = {message.receiving_step: index for index, message in enumerate(messages)}
        notes = list(raw.notes)
        if omitted := len(set(milestones) - kept):
            notes.append(
                f"The recording omits {pluralize(omitted, 'distant step')} in which a "
                "node started, or reported its role or the members."
            )
        return Recording(
            nodes=tuple(raw.nodes),
            windows=tuple(windows),
            watched_op=self._focus.watched_op,
            steps=tuple(self._describe_step(index, inputs.get(index)) for index in new_indices),
            messages=tuple(self._describe_message(message, new_indices) for message in messages),
            states=tuple(_select_states(raw.states, windows, new_indices)),
            notes=tuple(map(self._formatter.redact, notes)),
            stops=tuple(
                (state.time, state.node)
                for state in raw.states
                if not state.fields and state.step is None and is_in_windows(state.time, windows)
            ),
        )

    def _fit_windows(self, max_steps: int) -> list[TimeWindow]:
        def fits(windows: Sequence[TimeWindow]) -> bool:
            return sum(len(self._find_steps(window)) for window in windows) <= max_steps

        return intersect_windows(self._focus.fit_windows(fits), self._raw.windows)

    def _find_steps(self, window: TimeWindow) -> range:
        start, end = window
        return range(bisect_left(self._times, start), bisect_right(self._times, end))

    def _describe_message(
        self, message: RecordedMessage, new_indices: Mapping[int, int]
    ) -> MessageRecord:
        identity = id(message.payload)
        if identity not in self._message_texts:
            self._message_texts[identity] = self._formatter.format_message(message.payload)
        return MessageRecord(
            message.source,
            self._formatter.redact(message.target),
            *self._message_texts[identity],
            message.sent,
            message.outcome,
            message.received,
            self._formatter.redact(message.reason),
            None if message.sending_step is None else new_indices.get(message.sending_step),
        )

    def _describe_step(self, index: int, message: int | None) -> StepRecord:
        if index not in self._step_records:
            step = self._raw.steps[index]
            describer = self._describer
            detail = _RANKED_DETAIL if index in self._ranks else _ORDINARY_DETAIL
            # Administrative operations are not in the history, and have the index -1.
            completed = [effect.op.index for effect in step.effects if type(effect) is CompleteOp]
            self._step_records[index] = StepRecord(
                step.time,
                step.node,
                describer.describe_input(step, brief=detail.is_brief) if message is None else "",
                invoked=step.input.index if step.kind == INVOKE and step.input.index >= 0 else None,
                completed=tuple(op_index for op_index in completed if op_index >= 0),
                effects=truncate_list(list(self._describe_effects(step, detail)), MAX_EFFECTS),
                changes=describer.describe_changes(
                    step, detail.max_changes, detail.max_change_width
                ),
                functions=describer.list_functions(
                    step, detail.max_functions, detail.common_fraction
                ),
                rank=self._ranks.get(index, 0),
                note=self._formatter.redact(self._traced.get(index, "")),
            )
        return replace(self._step_records[index], message=message)

    def _describe_effects(self, step: RecordedStep, detail: _StepDetail) -> Iterator[str]:
        for effect in step.effects:
            if isinstance(effect, Persist | PersistSnapshot | CompactWal):
                verb = "writes" if isinstance(effect, Persist) else "replaces its disk with"
                record = self._formatter.format(
                    effect.record, MAX_BRIEF_WIDTH, brief=detail.is_brief
                )
                yield f"{verb} {record}"
            elif isinstance(effect, CompleteOp | RecordObservation):
                yield self._describer.describe_client_effect(effect)
            elif isinstance(effect, ReportState):
                yield self._describer.describe_report(effect)


def _select_states(
    states: Sequence[StateRecord], windows: Sequence[TimeWindow], new_indices: Mapping[int, int]
) -> Iterator[StateRecord]:
    """Yield the states at each window's start, their changes in it, and those after single steps.

    `new_indices` maps the raw index of each step that is kept to its index in the recording.
    """
    latest: dict[NodeId, dict[str, str]] = {}
    starts = [start for start, _ in reversed(windows)]

    def open_window() -> list[StateRecord]:
        start = starts.pop()
        return [StateRecord(start, node, fields) for node, fields in latest.items() if fields]

    for state in states:
        # A state without a step is older than its time, so it precedes a window that starts then.
        time = state.time - 1 if state.step is None and state.fields else state.time
        while starts and starts[-1] <= time:
            yield from open_window()
        step = None if state.step is None else new_indices.get(state.step)
        if is_in_windows(time, windows):
            is_needed = state.fields != latest.get(state.node)
        else:
            is_needed = step is not None
        latest[state.node] = state.fields
        if is_needed and state.fields:
            yield replace(state, step=step)
    while starts:
        yield from open_window()
