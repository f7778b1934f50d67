"""Replay a simulated run, and derive its recording.

The same seed reproduces the run, so the first run needs no tracing overhead.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.drivers.sim.divergence import (
    ConflictFinder,
    StateSample,
    describe_conflict,
    find_departure,
    find_first_conflict,
    make_sample,
    sample_replica,
)
from weaklink.harness.drivers.sim.driver import SimRun, infrequent_gc
from weaklink.harness.drivers.sim.options import SimOptions
from weaklink.harness.drivers.sim.recording_system import RecordingSystem, ReplayScope, StopReplay
from weaklink.harness.interfaces.driver import DriverConfig, DriverResult, InterpreterPort
from weaklink.harness.interfaces.system import StateMachineSystem
from weaklink.harness.recording.builder import build_recording
from weaklink.harness.recording.focus import (
    RecordingFocus,
    TimeWindow,
    intersect_windows,
    merge_windows,
)
from weaklink.harness.recording.recorded_steps import RecordedStep, ValueFormatter
from weaklink.harness.recording.recording import Recording, ReplicaDivergence
from weaklink.harness.recording.rule_diagram import build_diagram
from weaklink.harness.recording.step_selection import (
    select_divergence_steps,
    select_invariant_steps,
    select_operation_steps,
)

TRACED_EVENTS = 8_000  # Roughly how many events around the violations are traced.
CITABLE_EVENTS = 40_000  # Roughly how far back a violated rule can cite a step.
WATCHED_EVENTS = 4_000  # How many are traced in a run without a violation, whose user is waiting.
STATE_SAMPLES = 200  # How often the replicas' states are sampled in the search for a divergence.
COMPARED_EVENTS = 2_000  # Roughly how many events before a differing sample are compared singly.


@infrequent_gc()
def sample_until_divergence(
    config: DriverConfig, interpreter: InterpreterPort, end: Nanos
) -> list[StateSample]:
    """Replay a run, and sample the replicas' states until two differ after the same log entry.

    Dumping a state is too slow to do after every step. The samples tell `replay_with_trace` where
    to do so. Return [] if no difference was found by the time `end`.
    """
    run = SimRun(replace(config, directory=None), interpreter)
    samples: list[StateSample] = []
    conflicts = ConflictFinder()

    def take_samples() -> None:
        first_new = len(samples)
        for name, machine in run.cluster.durable_machines().items():
            if sample := sample_replica(run.time(), name, machine):
                samples.append(sample)
        if run.time() >= end or conflicts.add(samples[first_new:]):
            raise StopReplay

    run.call_periodically(max(MS, end // STATE_SAMPLES), take_samples)
    with suppress(StopReplay):
        final_states = run.drive(lambda status: None).node_states
        samples += [make_sample(run.time(), name, state) for name, state in final_states.items()]
    return samples if find_first_conflict(samples) else []


@infrequent_gc()
def replay_with_trace(
    config: DriverConfig,
    interpreter: InterpreterPort,
    first_run: DriverResult,
    focus: RecordingFocus,
    samples: Sequence[StateSample],
    formatter: ValueFormatter,
) -> tuple[Recording | None, DriverResult | None]:
    """Replay a run, and record the steps around its violations or its watched operation.

    Args:
        config: The configuration of the first run.
        interpreter: A new object that issues the operations and faults, for the same plan and seed.
        first_run: The result of the first run.
        focus: What to record.
        samples: The result of `sample_until_divergence`.
        formatter: Formats and redacts all values.

    Returns:
        The recording, or None if the violation that ended the run did not recur. Then the
        replay's own result, or None if it was stopped early.
    """
    if first_run.violation:
        focus = replace(focus, time=first_run.metrics["simulated_end"])
    if samples:
        focus = replace(focus, origin=samples[-1].time)
    scope = _choose_scope(config, first_run, focus)
    system = RecordingSystem(config, interpreter, scope, formatter)
    result, ending = _drive_replay(system.run, first_run)
    if first_run.violation and not ending:
        return None, result
    raw = system.finish()
    steps = raw.steps

    violation = system.violation
    origin = violation.step if violation else len(steps) - 1
    has_ended = bool(violation or (ending and steps))
    diagram = None
    claims: dict[int, str] = {}
    chosen = {}
    if violation and steps[origin].time <= focus.time:
        complete = merge_windows([*scope.windows, (scope.citable_from, scope.end)])
        start = max((start for start, _ in complete if start <= steps[origin].time), default=0)
        diagram, claims = build_diagram(raw, violation, start, formatter)
        if isinstance(config.system, StateMachineSystem):
            diagram = replace(diagram, meaning=config.system.rule_meanings.get(diagram.code, ""))
        earlier = steps[: violation.step_count]
        chosen = select_invariant_steps(earlier, claims, violation.error.info.message)
        focus = replace(focus, origin=steps[origin].time)
    elif ending and steps:  # A node crashed.
        chosen = select_invariant_steps(steps, {origin: ""}, ending.message)
        focus = replace(focus, origin=steps[origin].time)
    elif focus.calls:
        chosen = select_operation_steps(steps, focus.calls, focus.observations[-2:])

    all_samples = sorted([*system.samples, *samples], key=lambda sample: sample.time)
    if has_ended:  # A later difference is only its consequence.
        all_samples = [sample for sample in all_samples if sample.time <= steps[origin].time]
    chosen, divergence = _trace_divergence(steps, all_samples, chosen, claims, formatter)
    if diagram and (conflict := find_first_conflict(all_samples)):
        diagram = replace(diagram, difference=describe_conflict(*conflict, formatter))
    if divergence:
        focus = replace(focus, origin=divergence.time)
    recording = build_recording(raw, focus, formatter, chosen)
    return replace(recording, divergence=divergence, diagram=diagram), result


def _choose_scope(
    config: DriverConfig, first_run: DriverResult, focus: RecordingFocus
) -> ReplayScope:
    """Choose the windows to record, from the first run's average rate of events."""
    start = -config.driver_options(SimOptions).warmup
    end: Nanos = first_run.metrics["simulated_end"]
    event_time: Nanos = (end - start) // max(first_run.metrics["events"], 1) + 1
    max_events = TRACED_EVENTS if focus.watched_op is None else WATCHED_EVENTS

    def fits(windows: list[TimeWindow]) -> bool:
        clipped = intersect_windows(windows, [(start, end)])
        return sum(last - first for first, last in clipped) <= max_events * event_time

    compared = []
    if focus.origin is not None:
        compared.append((focus.origin - COMPARED_EVENTS * event_time, focus.origin))
    windows = merge_windows([*focus.fit_windows(fits, end - start), *compared])
    if focus.watched_op is not None and not first_run.violation:
        _, window_end = windows[-1]
        end = min(end, window_end + SECOND)  # Wait only for the messages in flight.
    citable_from = end - CITABLE_EVENTS * event_time if first_run.violation else end + 1
    windows = intersect_windows(windows, [(start, end)])
    return ReplayScope(windows, compared, focus.keys, end, citable_from, bool(first_run.violation))


def _drive_replay(
    run: SimRun, first_run: DriverResult
) -> tuple[DriverResult | None, ErrorInfo | None]:
    """Drive a replay. Return its result if it has one, and the violation that ended it, if any."""
    try:
        result = run.drive(lambda status: None)
    except StopReplay:
        return None, None
    except (Exception, SystemExit):  # A state machine raised this in the first run too.
        if not first_run.violation or run.time() != first_run.metrics["simulated_end"]:
            raise
        return None, first_run.violation
    return result, result.violation


def _trace_divergence(
    steps: Sequence[RecordedStep],
    samples: Sequence[StateSample],
    symptom: dict[int, str],
    drawn: Iterable[int],
    formatter: ValueFormatter,
) -> tuple[dict[int, str], ReplicaDivergence | None]:
    """Select the steps around the replicas' first difference, or else return `symptom`.

    The steps of `symptom` that are `drawn` in a diagram are always selected.
    """
    conflict = find_first_conflict(samples)
    if conflict is None:
        return symptom, None
    first = find_departure(samples, conflict)
    if first.step is None:
        return symptom, None

    (other,) = (sample for sample in conflict if sample.node != first.node)
    chosen = select_divergence_steps(steps, first.step, other.step, symptom)
    chosen |= {index: symptom[index] for index in drawn if index not in chosen}
    if differences := describe_conflict(*conflict, formatter):
        chosen[first.step] += f". After entry {other.position}, {differences}"
    number = sorted(chosen).index(first.step) + 1
    return chosen, ReplicaDivergence(first.time, number, first.node, other.node, other.position)
