"""Join the capture files of a live run into a raw recording of the time around its anomalies.

A message is delivered once for each RECEIVE event that names its SEND event. It is dropped if there
is none and the receiver's capture is complete. In all other cases its outcome is unknown, and also
if the end of the run is the only explanation for its absence.

Times are those of the capture until they are stored in the recording.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec
import numpy as np
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.drivers.live.capture.manifest import MANIFEST_FILE, CaptureManifest
from weaklink.harness.drivers.live.capture.reader import (
    CapturedEvent,
    CaptureReader,
    select_in_windows,
)
from weaklink.harness.drivers.live.capture.replay import (
    IncarnationReplay,
    PayloadDecoder,
    ReplayMismatchError,
)
from weaklink.harness.drivers.live.capture.writer import (
    COMPLETE,
    DISCARD,
    INVOKE,
    RECEIVE,
    SEND,
    START,
    TIMER,
    get_capture_path,
)
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import CompleteOp, NodeStateMachine
from weaklink.harness.interfaces.system import StateMachineSystem, all_node_ids
from weaklink.harness.recording import recorded_steps
from weaklink.harness.recording.builder import RawRecording
from weaklink.harness.recording.focus import RecordingFocus, TimeWindow, intersect_windows
from weaklink.harness.recording.recorded_steps import RecordedMessage, RecordedStep, ValueFormatter
from weaklink.harness.recording.recording import MessageOutcome, StateRecord
from weaklink.nemesis.actions import CLIENTS

MAX_WINDOW_STEPS = 3_000
MAX_REPLAYED_STEPS = 100_000  # For each process of a node.
# A message that was sent this shortly before the end of the run may still have been on its way.
IN_FLIGHT_TIME = SECOND

_MessageId = tuple[Nanos, NodeId, NodeId]  # When it was sent, its source and its target.


def assemble_capture(
    directory: Path,
    system: StateMachineSystem,
    seed: int | str,
    history: History,
    focus: RecordingFocus,
    formatter: ValueFormatter,
) -> RawRecording:
    """Decode the part of a finished run's capture that explains its failure or anomalies.

    Args:
        directory: The run's `DriverConfig.capture_directory`.
        system: The system under test.
        seed: The run's seed.
        history: The run's history.
        focus: Selects the intervals, and the keys in the nodes' states.
        formatter: Formats and redacts the states.

    Returns:
        The raw recording. Its notes say what is missing from it.
    """
    try:
        manifest = msgspec.json.decode(
            (directory / MANIFEST_FILE).read_bytes(), type=CaptureManifest
        )
    except (OSError, msgspec.DecodeError):
        note = (
            "Messages and states are missing, because their temporary files could not be written."
        )
    else:
        if not manifest.is_remote:
            assembler = _CaptureAssembler(directory, manifest, system, seed, focus, formatter)
            return assembler.assemble(history)
        note = "Messages and states are not recorded on remote hosts."
    return RawRecording(all_node_ids(system), (), (), (), notes=[note])


class _CaptureAssembler:
    """Builds one raw recording."""

    def __init__(
        self,
        directory: Path,
        manifest: CaptureManifest,
        system: StateMachineSystem,
        seed: int | str,
        focus: RecordingFocus,
        formatter: ValueFormatter,
    ) -> None:
        self._manifest = manifest
        self._system = system
        self._seed = seed
        self._focus = focus
        self._formatter = formatter
        self._decoder = PayloadDecoder(system)
        self._nodes = all_node_ids(system)
        self._readers = {
            owner: CaptureReader(get_capture_path(directory, owner), manifest.writers.get(owner, 0))
            for owner in (*self._nodes, CLIENTS)
        }
        self._windows = self._choose_windows()
        self._steps: list[RecordedStep] = []
        self._step_indices: dict[tuple[NodeId, Nanos], int] = {}
        self._states: list[StateRecord] = []
        self._notes = list(self._describe_incomplete_files())

    def assemble(self, history: History) -> RawRecording:
        self._add_steps(history)
        self._add_completions(history)
        for node in self._nodes:
            for lifetime in self._list_lifetimes(node):
                self._replay_process(node, lifetime)
        convert = self._manifest.to_history_time
        return RawRecording(
            self._nodes,
            [(convert(start), convert(end)) for start, end in self._windows],
            self._steps,
            list(self._match_messages()),
            sorted(self._states, key=lambda state: state.time),
            self._notes,
        )

    def _choose_windows(self) -> list[TimeWindow]:
        times = np.concatenate([reader.times[reader.is_step] for reader in self._readers.values()])
        if not len(times):
            return []
        times.sort()

        def to_capture_time(windows: Sequence[TimeWindow]) -> list[TimeWindow]:
            convert = self._manifest.to_monotonic_time
            return [(convert(start), convert(end)) for start, end in windows]

        def fits(windows: Sequence[TimeWindow]) -> bool:
            positions = times.searchsorted(to_capture_time(windows))
            return int(np.diff(positions).sum()) <= MAX_WINDOW_STEPS

        windows = to_capture_time(self._focus.fit_windows(fits))
        return intersect_windows(windows, [(int(times[0]), self._manifest.end)])

    def _describe_incomplete_files(self) -> Iterator[str]:
        for owner, reader in self._readers.items():
            if not reader.problem:
                continue
            name = "the clients" if owner == CLIENTS else owner
            extent = "is missing"
            if len(reader.times):
                extent = f"is incomplete and ends at {self._format_time(int(reader.times[-1]))}"
            yield f"The recording of {name} {extent}: {reader.problem}."

    def _format_time(self, time: Nanos) -> str:
        return f"{self._manifest.to_history_time(time) / SECOND:.3f} s"

    # Steps

    def _add_steps(self, history: History) -> None:
        """Add the steps in the windows, and every start of a node."""
        events: list[CapturedEvent] = []
        for reader in self._readers.values():
            is_in_window = reader.is_step & select_in_windows(reader.times, self._windows)
            events += reader.read_events(is_in_window | (reader.kinds == START))
        for event in sorted(events, key=lambda event: event.time):
            self._step_indices[event.body.actor, event.time] = len(self._steps)
            self._steps.append(self._decode_step(event, history))

    def _decode_step(self, event: CapturedEvent, history: History) -> RecordedStep:
        time = self._manifest.to_history_time(event.time)
        actor = event.body.actor
        payload = self._decoder.decode(event)
        if event.kind == START:
            _, records = payload
            return RecordedStep(time, actor, recorded_steps.START, records)
        if event.kind == TIMER:
            return RecordedStep(time, actor, recorded_steps.TIMER, payload)
        if event.kind == INVOKE:
            return RecordedStep(time, actor, recorded_steps.INVOKE, history.ops[payload])
        return RecordedStep(time, actor, recorded_steps.MESSAGE, payload, event.body.peer)

    def _add_completions(self, history: History) -> None:
        reader = self._readers[CLIENTS]
        is_selected = (reader.kinds == COMPLETE) & select_in_windows(reader.causes, self._windows)
        for event in reader.read_events(is_selected):
            invocation = self._decoder.decode(event)
            completion = history.ops[history.partner[invocation]]
            step = self._steps[self._step_indices[event.body.actor, event.cause]]
            step.effects = [*step.effects, CompleteOp(replace(completion, index=invocation))]

    # Messages

    def _match_messages(self) -> Iterator[RecordedMessage]:
        """Yield each copy of the messages that were sent or received in the windows."""
        sends: dict[_MessageId, CapturedEvent] = {}
        for reader in self._readers.values():
            is_relevant = select_in_windows(reader.times, self._windows)
            is_relevant |= select_in_windows(reader.causes, self._windows)
            for event in reader.read_events(is_relevant & (reader.kinds == SEND)):
                sends[event.time, event.body.actor, event.body.peer] = event

        send_times = np.array([event.time for event in sends.values()], np.int64)
        arrivals: dict[_MessageId, list[CapturedEvent]] = defaultdict(list)
        for reader in self._readers.values():
            is_relevant = select_in_windows(reader.times, self._windows)
            is_relevant |= np.isin(reader.causes, send_times)
            for event in reader.read_events(
                is_relevant & np.isin(reader.kinds, (RECEIVE, DISCARD))
            ):
                arrivals[event.cause, event.body.peer, event.body.actor].append(event)

        for identity in sorted(sends.keys() | arrivals.keys()):
            yield from self._list_copies(identity, sends.get(identity), arrivals[identity])

    def _list_copies(
        self, identity: _MessageId, send: CapturedEvent | None, arrivals: Sequence[CapturedEvent]
    ) -> Iterator[RecordedMessage]:
        sent, source, target = identity
        payload = self._decoder.decode(send or arrivals[0])
        message = RecordedMessage(source, target, payload, self._manifest.to_history_time(sent))
        if send:
            message.sending_step = self._step_indices.get((source, send.cause))
        if not arrivals:
            outcome, reason = self._explain_absence(identity)
            yield replace(message, outcome=outcome, reason=reason)
        for arrival in arrivals:
            if arrival.kind == DISCARD:
                reason = f"{target} was disconnected"
                yield replace(message, outcome=MessageOutcome.DROPPED, reason=reason)
            else:
                yield replace(
                    message,
                    outcome=MessageOutcome.DELIVERED,
                    received=self._manifest.to_history_time(arrival.time),
                    receiving_step=self._step_indices.get((target, arrival.time)),
                )

    def _explain_absence(self, identity: _MessageId) -> tuple[MessageOutcome, str]:
        """Return the outcome and reason of a message that its receiver's capture lacks."""
        sent, source, target = identity
        sender = source if source in self._nodes else CLIENTS
        receiver = target if target in self._nodes else CLIENTS
        if self._readers[receiver].problem:
            return MessageOutcome.UNKNOWN, ""
        reason = self._manifest.find_drop_reason((sender, receiver), sent)
        if not reason and sent > self._manifest.end - IN_FLIGHT_TIME:
            return MessageOutcome.UNKNOWN, ""
        return MessageOutcome.DROPPED, reason

    # States

    def _list_lifetimes(self, node: NodeId) -> Iterator[TimeWindow]:
        """Yield the period that the capture covers of each process of a node."""
        reader = self._readers[node]
        for times in np.split(reader.times, np.flatnonzero(reader.kinds == START))[1:]:
            start = int(times[0])
            end = int(times[-1])
            if not reader.problem:  # The process may have been idle or paused after its last event.
                stops = (time for time in self._manifest.stops.get(node, ()) if time > start)
                end = max(end, next(stops, self._manifest.end))
            yield start, end

    def _replay_process(self, node: NodeId, lifetime: TimeWindow) -> None:
        """Add the states and effects of one process of a node, or a note about their absence."""
        windows = intersect_windows(self._windows, [lifetime])
        if not windows:
            return

        reader = self._readers[node]
        process_start, _ = lifetime
        first_window_start, _ = windows[0]
        _, last_window_end = windows[-1]
        end = self._find_replay_end(node, lifetime, last_window_end)
        step_times = np.where(reader.is_step, reader.times, reader.causes)
        events = reader.read_events((step_times >= process_start) & (step_times <= end))

        replay = IncarnationReplay(self._system, self._seed, self._describe_state)
        try:
            if end >= first_window_start:
                replay.run(events, windows)
        except ReplayMismatchError:
            reason = (
                "it sent other messages when its inputs were replayed, so it is not deterministic"
            )
            self._note_missing_states(node, process_start, reason)
            return
        except (Exception, SystemExit) as error:  # A user-defined system may call sys.exit().
            reason = f"replaying its inputs raised {type(error).__name__}: {error}"
            self._note_missing_states(node, process_start, reason)
            return

        for time, effects in replay.effects.items():
            self._steps[self._step_indices[node, time]].effects = effects
        convert = self._manifest.to_history_time
        for time, fields in replay.states.items():
            step = self._step_indices.get((node, time))
            self._states.append(StateRecord(convert(time), node, fields, step))
        self._states.append(StateRecord(convert(end), node, {}))

    def _find_replay_end(self, node: NodeId, lifetime: TimeWindow, wanted: Nanos) -> Nanos:
        """Return how far a process can be replayed. Add a note if that is before `wanted`."""
        reader = self._readers[node]
        is_own = select_in_windows(reader.times, [lifetime])
        steps = reader.times[is_own & reader.is_step]
        if len(steps) > MAX_REPLAYED_STEPS:
            first_omitted = int(steps[MAX_REPLAYED_STEPS])
            reason = f"only the first {MAX_REPLAYED_STEPS:,} steps of a process are replayed"
        elif reader.is_step[is_own][-1]:
            # A step that crashed or hung the node would do the same to the controller.
            first_omitted = int(steps[-1])
            reason = "that step is the last one of its process, and may not have finished"
        else:
            return wanted
        if first_omitted > wanted:
            return wanted
        self._note_missing_states(node, first_omitted, reason)
        return first_omitted - 1

    def _note_missing_states(self, node: NodeId, start: Nanos, reason: str) -> None:
        self._notes.append(
            f"The state of {node} is missing from {self._format_time(start)}: {reason}."
        )

    def _describe_state(self, machine: NodeStateMachine) -> dict[str, str]:
        if not hasattr(machine, "describe_state"):
            return {}
        return self._formatter.format_state(machine.describe_state(self._focus.keys))
