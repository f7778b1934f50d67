"""Wrap a system so that a simulated run records its steps, messages and states."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import deepcopy
from functools import partial
from random import Random
from typing import Any, cast

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.drivers.sim.divergence import StateSample, sample_replica
from weaklink.harness.drivers.sim.driver import SimRun
from weaklink.harness.drivers.sim.introspection import (
    FieldSnapshot,
    FunctionProfiler,
    diff_fields,
    snapshot_fields,
)
from weaklink.harness.drivers.sim.message_tracking import MessageQueues, TrackingSimulator
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import DriverConfig, InterpreterPort
from weaklink.harness.interfaces.state_machine import (
    ClientStateMachine,
    Effect,
    NodeStateMachine,
    Send,
    dump_for_comparison,
)
from weaklink.harness.interfaces.system import (
    DelegatingSystem,
    InvariantChecker,
    NullInvariantChecker,
    StateMachineSystem,
    StepChecker,
    StepMonitor,
    get_step_checker,
)
from weaklink.harness.recording.builder import RawRecording
from weaklink.harness.recording.focus import TimeWindow, is_in_windows
from weaklink.harness.recording.recorded_steps import (
    INVOKE,
    MESSAGE,
    START,
    TIMER,
    RecordedMessage,
    RecordedStep,
    ValueFormatter,
)
from weaklink.harness.recording.recording import MessageOutcome, StateRecord
from weaklink.harness.recording.rule_diagram import RuleViolation


class StopReplay(BaseException):
    """Ends a replay. It is a BaseException so that state machines do not catch it."""


class ReplayScope(Struct, frozen=True):
    """What a replay records.

    Attributes:
        windows: The disjoint, ordered intervals in which every step is recorded.
        compared: A part of `windows` in which a replica is dumped after each of its steps.
        keys: The argument of `describe_state`.
        end: When the replay stops, which is no later than the end of the first run.
        citable_from: From when every step is kept, without its details, so that a rule can cite it.
        repeats_checks: Whether the first run's invariants and step rules are checked again. That is
            only needed if one of them ended it.
    """

    windows: Sequence[TimeWindow]
    compared: Sequence[TimeWindow]
    keys: Sequence[Any]
    end: Nanos
    citable_from: Nanos
    repeats_checks: bool


class _StepInvariants(StepChecker):
    """Finds the first step that violates an invariant, without changing when the run ends.

    The run's own checker sees the same states as in the first run. A second checker also sees those
    after each recorded step.
    """

    def __init__(
        self,
        run_checker: InvariantChecker,
        step_checker: InvariantChecker,
        steps: Sequence[RecordedStep],
    ) -> None:
        self._run_checker = run_checker
        self._step_checker = step_checker
        self._steps = steps
        self._suspect = 0
        self.unchecked: dict[NodeId, int] = {}  # Each node's latest step, if not yet checked.
        self.violation: RuleViolation | None = None

    def check(self, state_machines: Mapping[NodeId, NodeStateMachine]) -> None:
        """Check the invariants at a point at which the first run checked them."""
        self.check_steps(state_machines)
        self._run_checker.check(state_machines)

    def monitor_node(
        self, state_machine: NodeStateMachine, records: Sequence[Any]
    ) -> StepMonitor | None:
        """Create the monitor that the node had in the first run. It ends the run at its step."""
        return get_step_checker(self._run_checker).monitor_node(state_machine, records)

    def monitor_client(self, client_id: NodeId) -> StepMonitor | None:
        """Create the monitor that the client had in the first run."""
        return get_step_checker(self._run_checker).monitor_client(client_id)

    def check_steps(self, state_machines: Mapping[NodeId, NodeStateMachine]) -> None:
        """Set `violation` if an unchecked step violated an invariant.

        Several nodes may have taken a step since the last check, because a node is left out of
        `state_machines` while it waits for its disk. The check is repeated with one more of those
        nodes each time. The node with the latest step comes first, because it did not wait.
        """
        hidden = sorted(state_machines.keys() & self.unchecked, key=self.unchecked.__getitem__)
        while self.violation is None:
            if hidden:
                self._suspect = self.unchecked.pop(hidden.pop())
            visible = {
                name: machine for name, machine in state_machines.items() if name not in hidden
            }
            try:
                self._step_checker.check(visible)
            except InvariantViolationError as error:
                self.violation = RuleViolation(error, self._suspect, len(self._steps))
            if not hidden:
                return


class _StateRecorder:
    """Records the running nodes' descriptions of their states, and samples of their dumps."""

    def __init__(self, scope: ReplayScope, formatter: ValueFormatter) -> None:
        self._scope = scope
        self._formatter = formatter
        self._window_starts = deque(start for start, _ in scope.windows)
        self._running: dict[NodeId, NodeStateMachine] = {}
        self._last_samples: dict[NodeId, StateSample] = {}
        self.states: list[StateRecord] = []
        self.samples: list[StateSample] = []
        self.errors: dict[NodeId, str] = {}

    def advance(self, time: Nanos) -> None:
        """Describe all nodes for each window that has begun. Call this before a node changes."""
        while self._window_starts and self._window_starts[0] <= time:
            start = self._window_starts.popleft()
            self.states += [
                StateRecord(start, node, self._describe(node)) for node in self._running
            ]

    def record_step(self, step: RecordedStep, index: int, machine: NodeStateMachine) -> None:
        """Record a node's state after a step."""
        self._running[step.node] = machine
        self.states.append(StateRecord(step.time, step.node, self._describe(step.node), index))
        is_compared = is_in_windows(step.time, self._scope.compared)
        if is_compared and (sample := sample_replica(step.time, step.node, machine)):
            previous = self._last_samples.get(step.node)
            self._last_samples[step.node] = sample
            if previous is None and step.kind != START:  # The state may be older than the step.
                self.samples.append(sample)
            elif previous is None or previous.state != sample.state:
                self.samples.append(sample._replace(step=index))

    def record_stop(self, time: Nanos, node: NodeId) -> None:
        """Record that a node has lost its state."""
        self.advance(time)
        self._running.pop(node, None)
        self.states.append(StateRecord(time, node, {}))

    def _describe(self, node: NodeId) -> dict[str, str]:
        machine = self._running[node]
        if not hasattr(machine, "describe_state"):
            return {}
        try:
            return self._formatter.format_state(machine.describe_state(self._scope.keys))
        except Exception as error:  # The rest of the recording is still useful.
            problem = f"{type(error).__name__}: {self._formatter.format(str(error))}"
            self.errors.setdefault(node, f"{node}'s describe_state failed with {problem}.")
            return {"error": type(error).__name__}


class RecordingSystem(DelegatingSystem):
    """A wrapper around a system that records a run of it.

    It records every step in the scope's windows. Outside them, it records the steps that start a
    node, that report a role or the members, or that a violated rule may cite.

    Attributes:
        run: The run, which the caller drives.
    """

    def __init__(
        self,
        config: DriverConfig,
        interpreter: InterpreterPort,
        scope: ReplayScope,
        formatter: ValueFormatter,
    ) -> None:
        assert isinstance(config.system, StateMachineSystem)
        super().__init__(config.system)
        self._wrap_client = config.wrap_client
        self._scope = scope
        self._steps: list[RecordedStep] = []
        self._messages: dict[int, RecordedMessage] = {}  # By identity.
        self._queues = MessageQueues()
        self._states = _StateRecorder(scope, formatter)
        self._invariants: _StepInvariants | None = None  # None if the plan turns them off.
        self._profiler = FunctionProfiler()
        self._machines: dict[NodeId, Any] = {}  # Each node's latest incarnation.
        # Each node's fields after its latest step, if that step was inspected.
        self._snapshots: dict[NodeId, FieldSnapshot] = {}
        self.run = SimRun(
            replace(config, system=self, wrap_client=self._wrap_workload_client, directory=None),
            interpreter,
            partial(TrackingSimulator, self, self._queues),
        )

    @property
    def violation(self) -> RuleViolation | None:
        """The first violation of an invariant, which may precede the one that ended the run."""
        if self._invariants and self._invariants.violation:
            return self._invariants.violation
        if self.run.violation and self._steps:
            return RuleViolation(self.run.violation, len(self._steps) - 1, len(self._steps))
        return None

    @property
    def samples(self) -> list[StateSample]:
        """Each new state of a replica in the scope's `compared` windows."""
        return self._states.samples

    def finish(self) -> RawRecording:
        """Return what was recorded. Call this when the run has ended."""
        self._states.advance(self.time())
        if self.run.violation:  # A monitor ends the run before the step's messages are sent.
            for queue in self._queues.outgoing.values():
                for message in queue:
                    self.on_message(message)
        return RawRecording(
            tuple(self.run.cluster.nodes),
            self._scope.windows,
            self._steps,
            sorted(self._messages.values(), key=lambda message: message.sent),
            self._states.states,
            tuple(self._states.errors.values()),
        )

    # The system

    def node(self, node_id: NodeId, rng: Random) -> _TracedMachine:
        """Create a node's state machine, wrapped so that its steps are recorded."""
        return _TracedMachine(self, node_id, self.inner.node(node_id, rng))

    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> _TracedMachine:
        """Create a client's state machine, wrapped so that its steps are recorded."""
        return _TracedMachine(self, client_id, self.inner.client(client_id, home, rng))

    def _wrap_workload_client(
        self, client: ClientStateMachine, name: NodeId, rng: Random
    ) -> _TracedMachine:
        """Put the workload's wrapper inside the recording one, which must see the final effects."""
        assert isinstance(client, _TracedMachine)
        if self._wrap_client:
            client.machine = self._wrap_client(client.machine, name, rng)
        return client

    def unwrap_node(self, state_machine: _TracedMachine) -> NodeStateMachine:
        """Return a node's state machine without the tracer."""
        return self.inner.unwrap_node(state_machine.machine)

    def invariants(self) -> InvariantChecker:
        """Create a checker of the system's invariants that also finds the violating step."""
        repeats_checks = self._scope.repeats_checks
        run_checker = self.inner.invariants() if repeats_checks else NullInvariantChecker()
        self._invariants = _StepInvariants(run_checker, self.inner.invariants(), self._steps)
        return self._invariants

    # The MessageObserver interface

    def time(self) -> Nanos:
        """Return the time on the history's clock."""
        return self.run.time()

    def on_message(self, message: RecordedMessage) -> None:
        """Keep a message that was sent by a recorded step, or in a window."""
        if message.sending_step is not None or is_in_windows(message.sent, self._scope.windows):
            self._messages[id(message)] = message

    def on_node_stopped(self, node: NodeId) -> None:
        """Record that a node has lost its state."""
        self._states.record_stop(self.time(), node)

    # Steps

    def run_step(
        self, machine: Any, step: RecordedStep, method: Callable[..., Any], *arguments: Any
    ) -> Iterable[Effect]:
        """Let a state machine handle one input, and return its effects.

        Args:
            machine: The state machine of the node or client.
            step: The record of this step, which this method fills in.
            method: The state machine's method for the input.
            arguments: Its arguments. The last is the time on the state machine's own clock.
        """
        if step.time > self._scope.end:
            raise StopReplay
        self._states.advance(step.time)
        message = None
        if step.kind == MESSAGE:
            message = self._queues.incoming[step.node].popleft()
            message.outcome = MessageOutcome.DELIVERED
            message.received = step.time
        if step.kind == START or is_in_windows(step.time, self._scope.windows):
            if self._invariants and self._invariants.unchecked:
                machines = self.run.cluster.durable_machines()
                if step.kind == START:  # The node has yet to read its disk.
                    machines.pop(step.node, None)
                self._invariants.check_steps(machines)
            index: int | None = self._add_step(step, message)  # First, since the call may raise.
            effects = self._inspect_call(machine, step, method, arguments)
        else:
            self._snapshots.pop(step.node, None)
            effects = _collect_effects(step, method, arguments)
            is_kept = step.time >= self._scope.citable_from or step.is_milestone
            index = self._add_step(step, message) if is_kept else None
        if index is not None:
            step.effects = self._preserve(step.effects)
            if step.node in self.run.cluster.nodes:
                self._states.record_step(step, index, machine)
        self._queue_sends(step, index)
        return effects

    def _add_step(self, step: RecordedStep, message: RecordedMessage | None) -> int:
        """Record a step and the message that it handles, and return the step's index."""
        index = len(self._steps)
        self._steps.append(step)
        step.input = self._preserve(step.input)
        if message:
            step.cause = message.sending_step
            message.payload = step.input
            message.receiving_step = index
            self._messages[id(message)] = message
        return index

    def _preserve(self, value: Any) -> Any:
        """Copy a value of a custom system, whose nodes get copies and may safely modify them."""
        return value if self.is_bundled else deepcopy(value)

    def _inspect_call(
        self, machine: Any, step: RecordedStep, method: Callable[..., Any], arguments: Sequence[Any]
    ) -> Iterable[Effect]:
        """Run the latest step, and note the functions that it runs and the fields it changes."""
        node = step.node
        before = self._snapshots.get(node) or snapshot_fields(self._machines.get(node), {})
        effects = self._profiler.run(step, _collect_effects, step, method, arguments)
        if node in self.run.cluster.nodes:  # A client's fields only repeat its operation.
            self._machines[node] = machine
            self._snapshots[node] = snapshot_fields(machine, before)
            if before:
                step.changes = diff_fields(before, self._snapshots[node], now=arguments[-1])
            if self._invariants:
                self._invariants.unchecked[node] = len(self._steps) - 1
        return effects

    def _queue_sends(self, step: RecordedStep, index: int | None) -> None:
        for effect in step.effects:
            if type(effect) is Send:
                message = RecordedMessage(step.node, effect.to, effect.message, step.time)
                message.sending_step = index
                self._queues.outgoing[step.node].append(message)


def _collect_effects(
    step: RecordedStep, method: Callable[..., Iterable[Effect]], arguments: Sequence[Any]
) -> Iterable[Effect]:
    """Call a state machine, and store its effects in `step` as well as returning them."""
    effects = method(*arguments)
    if not hasattr(effects, "__iter__"):  # The driver reports this.
        return effects
    step.effects = list(effects)
    return step.effects


class _TracedMachine(NodeStateMachine):
    """A wrapper that routes the calls to a node's or client's state machine through the tracer."""

    def __init__(self, tracer: RecordingSystem, node_id: NodeId, machine: Any) -> None:
        self._tracer = tracer
        self.node_id = node_id
        self.machine = machine

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """Start the wrapped node from its durable records, and trace the step."""
        step = RecordedStep(self._tracer.time(), self.node_id, START, records)
        return self._tracer.run_step(self.machine, step, self.machine.start, records, now)

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Invoke an operation on the wrapped client, and trace the step."""
        step = RecordedStep(self._tracer.time(), self.node_id, INVOKE, op)
        return self._tracer.run_step(self.machine, step, self.machine.invoke, op, now)

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Deliver a message to the wrapped state machine, and trace the step."""
        step = RecordedStep(self._tracer.time(), self.node_id, MESSAGE, message, source)
        return self._tracer.run_step(self.machine, step, self.machine.receive, source, message, now)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Fire a timer of the wrapped state machine, and trace the step."""
        step = RecordedStep(self._tracer.time(), self.node_id, TIMER, name)
        return self._tracer.run_step(self.machine, step, self.machine.on_timer, name, now)

    def dump(self) -> NodeState | None:
        """Return the wrapped node's state, or None if it reports none."""
        return cast(NodeStateMachine, self.machine).dump()

    def dump_without_log(self) -> NodeState | None:
        """Return the same, perhaps without the log."""
        return dump_for_comparison(cast(NodeStateMachine, self.machine))
