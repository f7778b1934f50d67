"""Replay a failed simulated run, and record the state machines' steps before the failure.

The same seed reproduces the run, so the first run needs no tracing overhead.
"""

from __future__ import annotations

import sys
from array import array
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from random import Random
from types import CodeType, FrameType
from typing import Any, cast

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.driver import DriverConfig, DriverResult, InterpreterPort
from weaklink.harness.contracts.state_machine import (
    ClientStateMachine,
    Effect,
    NodeStateMachine,
    Send,
)
from weaklink.harness.contracts.system import (
    DelegatingSystem,
    InvariantChecker,
    StateMachineSystem,
)
from weaklink.harness.drivers.sim.divergence import (
    StateSample,
    find_departure,
    find_first_conflict,
    make_sample,
)
from weaklink.harness.drivers.sim.driver import SimRun
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op
from weaklink.harness.store.causal_trace import (
    INVOKE,
    MAX_TRACED_OPS,
    MESSAGE,
    START,
    TIMER,
    CausalTrace,
    CollectionSize,
    RecordedStep,
    ReplicaDivergence,
    describe_steps,
    select_divergence_steps,
    select_invariant_steps,
    select_operation_steps,
)

TRACED_EVENTS = 8_000  # Roughly how many events before the failure are traced.
STATE_SAMPLES = 200  # How often the replicas' states are sampled in the search for a divergence.
COMPARED_EVENTS = 2_000  # Roughly how many events before a differing sample are compared singly.
MAX_FIELD_DEPTH = 4  # How deeply nested fields are compared.
MAX_COMPARED_ITEMS = 12  # Larger collections are compared by length only.
MAX_FLIGHT_TIME = 50 * MS  # A message that takes longer counts as not received.
MAX_IN_FLIGHT = 200  # Per link: how many messages have their sender remembered.

FieldSnapshot = dict[str, Any]  # Values by field path, such as ".raft.log.base".


class _StopTracing(BaseException):
    """Ends the replay. It is a BaseException so that state machines do not catch it."""


def sample_until_divergence(
    config: DriverConfig, interpreter: InterpreterPort, end: Nanos
) -> list[StateSample]:
    """Replay a run, and sample the replicas' states until two differ after the same log entry.

    Dumping a state is too slow to do after every step. The samples tell `replay_with_trace` where
    to do so. Return [] if no difference was found by the time `end`.
    """
    run = SimRun(replace(config, directory=None), interpreter)
    samples: list[StateSample] = []

    def take_samples() -> None:
        for name, node in run.cluster.nodes.items():
            is_durable = node.pending_effects is None  # Otherwise a crash may undo the last step.
            if node.state_machine and is_durable and (state := node.state_machine.dump()):
                samples.append(make_sample(run.time(), name, state))
        if run.time() >= end or find_first_conflict(samples):
            raise _StopTracing

    run.call_periodically(max(MS, end // STATE_SAMPLES), take_samples)
    with suppress(_StopTracing):
        final_states = run.drive(lambda status: None).node_states
        samples += [make_sample(run.time(), *item) for item in final_states.items()]
    return samples if find_first_conflict(samples) else []


def replay_with_trace(
    config: DriverConfig,
    interpreter: InterpreterPort,
    first_run: DriverResult,
    calls: Sequence[Call],
    observations: Sequence[Op],
    samples: Sequence[StateSample],
) -> CausalTrace | None:
    """Replay a failed run, and return the steps that led to the failure.

    A step is one input that a node or client handled, such as a message or a timer.

    Args:
        config: The configuration of the failed run.
        interpreter: A new object that issues the operations and faults, for the same plan and seed.
        first_run: The result of the failed run.
        calls: The operations of the anomaly. Used if the failed run violated no invariant.
        observations: Related events that complete no operation, such as watch notifications.
        samples: The result of `sample_until_divergence`.

    Returns:
        The trace, or None if the failed run's invariant violation did not recur.
    """
    end = first_run.metrics["simulated_end"]
    lookback = (end + 1) * TRACED_EVENTS // max(first_run.metrics["events"], 1)
    windows = [(end - lookback, end)]
    if calls and not first_run.violation:
        ends = [(call.completion or call.invoke).time for call in calls[:MAX_TRACED_OPS]]
        windows = [(max(c.invoke.time, t - lookback), t) for c, t in zip(calls, ends, strict=False)]
        windows.append((ends[0] - lookback, ends[0]))
        windows += [(op.time - lookback // 4, op.time) for op in observations]
    compared = None
    if samples:
        seen_at = samples[-1].time
        compared = (seen_at - lookback * COMPARED_EVENTS // TRACED_EVENTS, seen_at)
        windows = [compared, *(windows if calls else ())]
    tracer = _TracingSystem(config, interpreter, windows, compared)
    try:
        violation = tracer.run.drive(lambda status: None).violation
    except _StopTracing:
        violation = None
    except (Exception, SystemExit):  # A state machine raised this in the first run too.
        if not first_run.violation:
            raise
        violation = first_run.violation
    traced = tracer.steps
    if first_run.violation and not violation:
        return None
    if violation and traced:
        chosen = select_invariant_steps(traced, tracer.suspect, violation.message)
        for step in traced:  # More frequent checks may have ended the replay sooner.
            step.is_near_end |= step.time > traced[-1].time - MAX_FLIGHT_TIME
    else:
        chosen = select_operation_steps(traced, calls, observations)
    all_samples = sorted([*tracer.samples, *samples], key=lambda sample: sample.time)
    return _trace_divergence(traced, all_samples, chosen) or CausalTrace(
        describe_steps(traced, chosen)
    )


def _trace_divergence(
    steps: Sequence[RecordedStep], samples: Sequence[StateSample], symptom: Mapping[int, str]
) -> CausalTrace | None:
    """Return a trace around the step after which replicas first differed, if it was recorded."""
    conflict = find_first_conflict(samples)
    if conflict is None or (first := find_departure(samples, conflict)).step is None:
        return None
    (other,) = (sample for sample in conflict if sample.node != first.node)
    chosen = select_divergence_steps(steps, first.step, other.step, symptom)
    number = sorted(chosen).index(first.step) + 1
    divergence = ReplicaDivergence(first.time, number, first.node, other.node, other.position)
    return CausalTrace(describe_steps(steps, chosen), divergence)


class _TracingSystem(DelegatingSystem):
    """A wrapper around a system and its invariant checker that traces the state machines.

    Within the time `windows`, it records every step and checks the invariants after each one.

    Within the window `compared`, which is one of `windows`, the node's state is sampled after each
    step.

    Attributes:
        steps: The recorded steps.
        suspect: The index of the step that was checked last or that raised an exception.
        samples: Each new state of a replica within the time window `compared`.
    """

    def __init__(
        self,
        config: DriverConfig,
        interpreter: InterpreterPort,
        windows: Sequence[tuple[Nanos, Nanos]],
        compared: tuple[Nanos, Nanos] | None,
    ) -> None:
        assert isinstance(config.system, StateMachineSystem)
        super().__init__(config.system)
        self._wrap_client = config.wrap_client
        self._invariants = config.system.invariants()
        self._windows, self._end = windows, max(end for _, end in windows)
        self.steps: list[RecordedStep] = []
        self.suspect = 0
        self._compared = compared
        self.samples: list[StateSample] = []
        self._last_samples: dict[NodeId, StateSample] = {}
        self._unchecked: dict[NodeId, int] = {}  # Each node's latest step, if not yet checked.
        self._machines: dict[NodeId, Any] = {}  # Each node's latest incarnation.
        # Each node's fields after its latest step, if that step was traced.
        self._snapshots: dict[NodeId, FieldSnapshot] = {}
        # For each link, the (step index, effect index) of recent Send effects.
        self._in_flight: dict[tuple[NodeId, NodeId], deque[tuple[int, int]]] = {}
        self._function_names: dict[CodeType, str] = {}
        traced_config = replace(config, system=self, wrap_client=self._trace_client, directory=None)
        self.run = SimRun(traced_config, interpreter)

    def node(self, node_id: NodeId, rng: Random) -> _TracedMachine:
        """Create a node's state machine, wrapped so that its steps are traced."""
        return _TracedMachine(self, node_id, self.inner.node(node_id, rng))

    def _trace_client(
        self, client: ClientStateMachine, name: NodeId, rng: Random
    ) -> _TracedMachine:
        """Wrap a client's state machine so that its steps are traced."""
        return _TracedMachine(
            self, name, self._wrap_client(client, name, rng) if self._wrap_client else client
        )

    def invariants(self) -> InvariantChecker:
        """Return `self` as the invariant checker of the traced system.

        The `check` method runs the wrapped system's invariants, and also records which step
        violated them.
        """
        return self

    def check(self, state_machines: Mapping[NodeId, NodeStateMachine]) -> None:
        """Check the system's invariants, and set `suspect` to the step that may have broken them.

        A step is one input that a node handled. Several nodes may have taken a step since the last
        check, because a node is left out of `state_machines` while it waits for its disk.

        To find the step to blame, the check is repeated with one more of those nodes each time. The
        node with the latest step comes first, because that node did not wait.
        """
        unchecked = sorted(state_machines.keys() & self._unchecked, key=self._unchecked.__getitem__)
        while True:
            if unchecked:
                self.suspect = self._unchecked.pop(unchecked.pop())
            visible = {
                name: cast(_TracedMachine, wrapper).machine
                for name, wrapper in state_machines.items()
                if name not in unchecked
            }
            self._invariants.check(visible)
            if not unchecked:
                return

    def run_step(
        self, wrapper: _TracedMachine, step: RecordedStep, now: Nanos, call: Callable[[], Any]
    ) -> Any:
        """Let a state machine handle one input, trace that step, and return its effects.

        The step is recorded only if it starts a node, or falls within one of the traced time
        windows.

        Args:
            wrapper: Holds the state machine of the node or client.
            step: The record of this step, which this method fills in.
            now: The time on the state machine's own clock.
            call: Passes the input to the state machine.
        """
        node_id, step.time = wrapper.node_id, self.run.time()
        if step.time > self._end:
            self.run.check_invariants()
            raise _StopTracing
        previous, self._machines[node_id] = self._machines.get(node_id), wrapper.machine
        if step.kind != START and not any(
            start <= step.time <= end for start, end in self._windows
        ):
            self._snapshots.pop(node_id, None)
            return call()
        if step.kind != START and self._unchecked:
            self.run.check_invariants()
        step.is_near_end = not any(
            start <= step.time <= end - MAX_FLIGHT_TIME for start, end in self._windows
        )
        # A client's fields only repeat its operation.
        machine = wrapper.machine if node_id in self.run.cluster.nodes else None
        before = self._snapshots.get(node_id) or _snapshot_fields(
            previous if step.kind == START else machine
        )
        step.cause = self._find_sending_step(step) if step.kind == MESSAGE else None
        step_index = len(self.steps)
        self.steps.append(step)
        try:
            effects = self._call_with_profiler(step, call)
        except BaseException:
            self.suspect = step_index
            raise
        after = self._snapshots[node_id] = _snapshot_fields(machine)
        step.changes = _diff_fields(before, after, now) if before else {}
        if node_id in self.run.cluster.nodes:
            self._unchecked[node_id] = step_index
            if self._compared and self._compared[0] <= step.time <= self._compared[1]:
                self._sample_state(wrapper, step_index)
        for index, effect in enumerate(step.effects):
            if type(effect) is Send:
                link = self._in_flight.setdefault((node_id, effect.to), deque(maxlen=MAX_IN_FLIGHT))
                link.append((step_index, index))
        return effects

    def _sample_state(self, wrapper: _TracedMachine, step_index: int) -> None:
        """Record a node's state after a step, unless it is unchanged."""
        if (state := wrapper.dump()) is None:
            return
        step = self.steps[step_index]
        sample = make_sample(step.time, step.node, state)
        previous, self._last_samples[step.node] = self._last_samples.get(step.node), sample
        if previous is None and step.kind != START:  # The state may be older than the step.
            self.samples.append(sample)
        elif previous is None or previous.state != sample.state:
            self.samples.append(sample._replace(step=step_index))

    def _find_sending_step(self, step: RecordedStep) -> int | None:
        """Return the index of the traced step that sent the message that `step` receives.

        Returns None if the sender is unknown. The message is matched by object identity if
        possible. Some systems receive a copy of the message, which is matched with the oldest equal
        message that is still in flight.
        """
        link = self._in_flight.get((step.source, step.node), ())
        sent = [(i, index, cast(Send, self.steps[i].effects[index]).message) for i, index in link]
        matches = [(i, index) for i, index, message in sent if message is step.input]
        matches = matches or [(i, index) for i, index, message in sent if message == step.input]
        if not matches:
            return None
        i, index = next(
            (m for m in matches if m[1] not in self.steps[m[0]].delivered_effects), matches[-1]
        )
        self.steps[i].delivered_effects.add(index)
        return i

    def _call_with_profiler(self, step: RecordedStep, call: Callable[[], Any]) -> Any:
        """Call a state machine, and record its effects and the functions it calls in `step`."""
        called: dict[str, None] = {}
        names = self._function_names

        def record_call(frame: FrameType, event: str, _: Any) -> None:
            if event == "call":
                code = frame.f_code
                called[
                    names[code]
                    if code in names
                    else names.setdefault(code, _system_function_name(frame))
                ] = None

        old_profiler = sys.getprofile()
        sys.setprofile(record_call)
        try:
            effects = call()
            if isinstance(effects, Iterable):  # The driver reports any other return value.
                effects = step.effects = list(effects)
            return effects
        finally:
            sys.setprofile(old_profiler)
            step.functions = [name for name in called if name]


class _TracedMachine:
    """A wrapper that routes the calls to a node's or client's state machine through the tracer."""

    def __init__(self, tracer: _TracingSystem, node_id: NodeId, machine: Any) -> None:
        self._tracer, self.node_id, self.machine = tracer, node_id, machine

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """Start the wrapped node from its durable records, and trace the step."""
        return self._call(START, records, now, lambda: self.machine.start(records, now))

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Invoke an operation on the wrapped client, and trace the step."""
        return self._call(INVOKE, op, now, lambda: self.machine.invoke(op, now))

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Deliver a message to the wrapped state machine, and trace the step."""
        machine = self.machine
        return self._call(
            MESSAGE, message, now, lambda: machine.receive(source, message, now), source
        )

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Fire a timer of the wrapped state machine, and trace the step."""
        return self._call(TIMER, name, now, lambda: self.machine.on_timer(name, now))

    def dump(self) -> NodeState | None:
        """Return the wrapped node's state, or None if it reports none."""
        return cast(NodeStateMachine, self.machine).dump()

    def _call(
        self, kind: str, payload: Any, now: Nanos, call: Callable[[], Any], source: NodeId = ""
    ) -> Iterable[Effect]:
        step = RecordedStep(0, self.node_id, kind, payload, source)
        return cast(Iterable[Effect], self._tracer.run_step(self, step, now, call))


def _system_function_name(frame: FrameType) -> str:
    """Return the qualified name of the function that `frame` runs, for display in a trace.

    Returns "" for a function that traces omit: library and harness code, lambdas, nested functions,
    dunder methods and properties.
    """
    code, module = frame.f_code, str(frame.f_globals.get("__name__"))
    is_library = module.startswith("weaklink.harness.") or "site-packages" in code.co_filename
    is_library = is_library and not module.startswith(("weaklink.systems.", "weaklink.workloads."))
    if is_library or module.partition(".")[0] in sys.stdlib_module_names or "<" in code.co_qualname:
        return ""
    owner = frame.f_globals.get(code.co_qualname.partition(".")[0])
    is_trivial = code.co_name.startswith("__") or isinstance(
        getattr(owner, code.co_name, None), property
    )
    return "" if is_trivial else code.co_qualname


def _snapshot_fields(machine: Any) -> FieldSnapshot:
    """Return a state machine's fields by path, in a form that is cheap to compare.

    Lists and large collections are represented by their length.
    """
    fields: FieldSnapshot = {}
    visited = {id(machine)}
    queue = deque([("", machine, 0)] if machine is not None else [])
    while queue:
        path, obj, depth = queue.popleft()
        for name, value in _list_attributes(obj):
            field_path = f"{path}[{name}]" if type(obj) is dict else f"{path}.{name}"
            if value is None or isinstance(value, int | str | float | bytes | tuple | frozenset):
                fields[field_path] = value
            elif isinstance(value, Struct) and value.__struct_config__.frozen:
                fields[field_path] = value
            elif isinstance(value, set) and len(value) <= MAX_COMPARED_ITEMS:
                fields[field_path] = frozenset(value)
            elif isinstance(value, list | deque | array | set):
                fields[field_path] = CollectionSize(len(value))
            elif isinstance(value, dict) and (
                len(value) > MAX_COMPARED_ITEMS or depth >= MAX_FIELD_DEPTH
            ):
                fields[field_path] = CollectionSize(len(value))
            elif depth < MAX_FIELD_DEPTH and not callable(value) and id(value) not in visited:
                visited.add(id(value))
                queue.append((field_path, value, depth + 1))
    return fields


def _list_attributes(obj: Any) -> Iterable[tuple[Any, Any]]:
    """Return the `(name, value)` pairs of an object's attributes, or the items of a dict."""
    if isinstance(obj, dict):
        return obj.items()
    if isinstance(obj, Random):
        return ()
    if hasattr(obj, "__dict__") and not isinstance(obj, Struct):  # A struct's has only caches.
        return list(vars(obj).items())
    names = getattr(obj, "__struct_fields__", None) or getattr(obj, "__slots__", ())
    return [(name, getattr(obj, name, None)) for name in names]


def _diff_fields(
    before: FieldSnapshot, after: FieldSnapshot, now: Nanos
) -> dict[str, tuple[Any, Any]]:
    """Return `{field name: (old, new)}` for the fields that differ between two snapshots.

    A field whose new value equals `now` is omitted, because such a field is only a timestamp.
    """
    changes = {}
    for name in {**before, **after}:
        old, new = before.get(name), after.get(name)
        if old is not new and old != new and (new != now or not now):
            changes[name.removeprefix(".")] = (old, new)
    return changes
