"""Compare a recording with what the simulator did, as observed without the recorder.

The recorder subclasses the simulator, and matches messages by their order. This oracle runs the
ordinary simulator, gives each message its own identity, and reads the event queue, the faults'
counters and the nodes' inboxes. The two share only the formatting of values.
"""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from copy import copy
from functools import partial, partialmethod
from random import Random
from typing import Any, NamedTuple
from unittest.mock import patch

from msgspec.structs import replace

from weaklink.harness.build.build import assemble_test
from weaklink.harness.drivers.sim import simulator
from weaklink.harness.drivers.sim.client_pool import SimClientPool
from weaklink.harness.drivers.sim.driver import SimRun
from weaklink.harness.drivers.sim.fault_target import SimCluster
from weaklink.harness.drivers.sim.state import SimLink, SimNode
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.state_machine import CompleteOp, ReportState, Send
from weaklink.harness.interfaces.system import DelegatingSystem, StateMachineSystem
from weaklink.harness.plan.schema import Plan
from weaklink.harness.recording.recorded_steps import ValueFormatter
from weaklink.harness.recording.recording import MessageOutcome, MessageRecord, Recording
from weaklink.harness.run.driving import OpRecorder

_FORMATTER = ValueFormatter(lambda value: value)


def find_recording_errors(recording: Recording, plan: Plan, ops: Sequence[Op]) -> list[str]:
    """Simulate `plan`, and list what is false in its recording, or missing from the windows.

    Args:
        recording: The recording of a bundled system, or a part of it with narrower windows.
        plan: The plan that was run, with its seed.
        ops: The run's history, whose roles are checked too.
    """
    names = {name for state in recording.states for name in state.fields}
    words = {name.split()[1] for name in names if name.startswith("key ")}
    keys = [int(word) if word.isdecimal() else word for word in words]
    return SimulatorTruth(plan, keys).find_errors(recording, ops)


class _Step(NamedTuple):
    time: int
    node: str
    message: tuple[str, ...] | None  # The source, type and text.
    invoked: int | None
    completed: tuple[int, ...]


class _Sending(NamedTuple):
    message: Any  # Keeps its identity from being reused.
    step: _Step
    record: MessageRecord


class _State(NamedTuple):
    time: int
    step: _Step | None
    fields: dict[str, str]  # Empty while the node is down.


class SimulatorTruth:
    """Every step, message, state and role of a simulated run.

    Attributes:
        roles: For each node, the `(time, role, epoch, group)` of each change that it reported.
        milestones: The `(time, node)` of each start, and each report of a role or the members.
    """

    def __init__(self, plan: Plan, keys: Sequence[Any]) -> None:
        self._keys = keys
        self._steps: list[_Step] = []
        self._states: defaultdict[str, list[_State]] = defaultdict(list)
        self._sendings: dict[int, _Sending] = {}  # By the identity of the message.
        self._departures: dict[int, int] = {}
        self._in_flight: dict[int, Any] = {}  # By the sequence number of the event.
        self._messages: list[tuple[MessageRecord, _Step]] = []
        self.roles: defaultdict[str, list[tuple[int, str, int, int]]] = defaultdict(list)
        self.milestones: set[tuple[int, str]] = set()
        self._simulate(plan)

    # Observing

    def _simulate(self, plan: Plan) -> None:
        test = assemble_test(plan)
        assert isinstance(test.driver_config.system, StateMachineSystem)
        config = replace(test.driver_config, system=_SpiedSystem(test.driver_config.system, self))
        recorder = OpRecorder(None, test.online_checks, None)
        spies: list[tuple[type, str, Callable[..., Any]]] = [
            (simulator.StateMachineSimulator, "_send", self._spy_on_send),
            (simulator.StateMachineSimulator, "deliver", self._spy_on_deliver),
            (SimNode, "stop", self._spy_on_stop),
            (SimCluster, "_on_state_report", self._spy_on_report),
            (SimClientPool, "_create_client", self._spy_on_client),
        ]
        with ExitStack() as stack:
            if test.online_checks:
                stack.callback(test.online_checks.close)
            for owner, name, spy in spies:
                method = _make_method(partial(spy, getattr(owner, name)))
                stack.enter_context(patch.object(owner, name, method))
            stack.enter_context(patch.multiple(simulator, heappush=self._push, heappop=self._pop))
            self._run = SimRun(config, Interpreter(test.generator, plan.concurrency, recorder))
            self._run.drive(lambda status: None)
        queued = {event[1] for event in self._run._sim.queue}
        for seq, message in self._in_flight.items():
            if seq in queued:
                self._conclude(message)
            else:
                source = self._sendings[id(message)].step.node
                self._drop(message, f"{source} stopped while sending it")
        for node in self._run.cluster.nodes.values():
            for message in _list_inbox(node):
                self._conclude(message)

    def observe_step(self, node: str, machine: Any, method: str, *args: Any) -> list[Any]:
        time = self._run.time()
        step = _Step(time, node, None, None, ())
        if method == "receive":
            self._conclude(args[1], outcome=MessageOutcome.DELIVERED, received=time)
            record = self._sendings[id(args[1])].record
            step = step._replace(message=(args[0], record.type, record.text))
        elif method == "invoke" and args[0].is_client:
            step = step._replace(invoked=args[0].index)
        self._steps.append(step)
        effects = list(getattr(machine, method)(*args))
        completed = [effect.op for effect in effects if isinstance(effect, CompleteOp)]
        step = step._replace(completed=tuple(op.index for op in completed if op.is_client))
        self._steps[-1] = step
        if node in self._run.cluster.nodes:
            fields = _FORMATTER.format_state(machine.describe_state(self._keys))
            self._states[node].append(_State(time, step, fields))
        reports = {effect.kind for effect in effects if isinstance(effect, ReportState)}
        if method == "start" or reports & {"role", "members"}:
            self.milestones.add((time, node))
        for index, effect in enumerate(effects):
            if isinstance(effect, Send):
                message = copy(effect.message)
                texts = _FORMATTER.format_message(message)
                record = MessageRecord(node, effect.to, *texts, time, MessageOutcome.UNKNOWN)
                self._sendings[id(message)] = _Sending(message, step, record)
                effects[index] = Send(effect.to, message)
        return effects

    def _conclude(self, message: Any, **fields: Any) -> None:
        _, step, record = self._sendings[id(message)]
        sent = self._departures.get(id(message), step.time)
        self._messages.append((replace(record, sent=sent, **fields), step))

    def _drop(self, message: Any, reason: str) -> None:
        self._conclude(message, outcome=MessageOutcome.DROPPED, reason=reason)

    def _push(self, queue: list[Any], event: Any) -> None:
        if isinstance(event[3], SimLink):
            self._in_flight[event[1]] = event[4]
            self._departures[id(event[4])] = self._run.time()
        heapq.heappush(queue, event)

    def _pop(self, queue: list[Any]) -> Any:
        self._in_flight.pop(queue[0][1], None)
        return heapq.heappop(queue)

    def _spy_on_send(self, send: Any, sim: Any, endpoint: Any, to: str, message: Any) -> None:
        self._departures[id(message)] = self._run.time()
        drops = _count_drops(sim)
        message_count = sim.message_count
        send(sim, endpoint, to, message)
        for reason in _count_drops(sim) - drops:
            self._drop(message, reason)
        if sim.message_count == message_count:
            self._drop(message, f"{to} was disconnected")

    def _spy_on_deliver(self, deliver: Any, sim: Any, link: SimLink, message: Any) -> None:
        target = link.target
        drops = _count_drops(sim)
        progress = (len(self._steps), len(target.inbox))
        deliver(sim, link, message)
        if progress != (len(self._steps), len(target.inbox)):
            return
        if _count_drops(sim) != drops:
            self._drop(message, "partition")
        else:
            self._drop(message, f"{target.name} was {'down' if target.is_node else 'disconnected'}")

    def _spy_on_stop(self, stop: Any, node: SimNode) -> None:
        for message in _list_inbox(node):
            self._drop(message, f"{node.name} stopped before handling it")
        last_step = self._states[node.name][-1].step
        moment = "its disk write finished" if node.syncing else "sending it"
        for identity, sending in self._sendings.items():
            if sending.step is last_step and identity not in self._departures:
                self._drop(sending.message, f"{node.name} stopped before {moment}")
        self._states[node.name].append(_State(self._run.time(), None, {}))
        stop(node)

    def _spy_on_report(self, handle: Any, cluster: Any, source: Any, report: ReportState) -> None:
        if report.kind == "role":
            role = (report.data["role"], report.data["epoch"], report.data.get("group", 0))
            roles = self.roles[source.name]
            if self._run.time() < 0:  # The history begins with the last role of the warm-up.
                roles.clear()
            if not roles or roles[-1][1:] != role:
                roles.append((max(0, self._run.time()), *role))
        handle(cluster, source, report)

    def _spy_on_client(self, create: Any, *args: Any) -> Any:
        client = create(*args)
        client.state_machine = _SpiedMachine(self, client.name, client.state_machine)
        return client

    # Comparing

    def get_state(self, node: str, time: int) -> dict[str, str]:
        """Return a node's fields after all steps up to `time`, or {} if it is down."""
        earlier = [state.fields for state in self._states[node] if state.time <= time]
        return earlier[-1] if earlier else {}

    def find_errors(self, recording: Recording, ops: Sequence[Op]) -> list[str]:
        """List what is false in a recording and in a history's roles, or missing from them."""
        steps = []
        for step in recording.steps:
            handled = None
            if step.message is not None:
                message = recording.messages[step.message]
                if (message.target, message.received) != (step.node, step.time):
                    return [f"false input: {step} did not handle {message}"]
                handled = (message.source, message.type, message.text)
            steps.append(_Step(step.time, step.node, handled, step.invoked, step.completed))
        required = [step for step in self._steps if _is_covered(step.time, recording)]
        errors = list(_compare("step", steps, self._steps, required))
        if not errors and required != [step for step in steps if _is_covered(step.time, recording)]:
            errors.append("false order of steps")
        errors += self._compare_messages(recording, steps)
        for node in self._states:
            errors += self._compare_states(recording, steps, node)
        roles = [(op.node, op.time, *[*op.value, 0][:3]) for op in ops if op.f == "role"]
        true_roles = [(node, *role) for node, changes in self.roles.items() for role in changes]
        required_roles = [role for role in true_roles if ops and role[1] < ops[-1].time]
        return [*errors, *_compare("role", roles, true_roles, required_roles)]

    def _compare_messages(self, recording: Recording, steps: Sequence[_Step]) -> Iterator[str]:
        shown = [replace(message, sending_step=None) for message in recording.messages]
        true = [message for message, _ in self._messages]
        required = [message for message in true if _is_covered(message.sent, recording)]
        yield from _compare("message", shown, true, required)
        senders = [
            (replace(message, sending_step=None), steps[message.sending_step])
            for message in recording.messages
            if message.sending_step is not None
        ]
        required_senders = [
            (message, step)
            for message, step in self._messages
            if _is_covered(step.time, recording) and _is_covered(message.sent, recording)
        ]
        yield from _compare("sender", senders, self._messages, required_senders)

    def _compare_states(
        self, recording: Recording, steps: Sequence[_Step], node: str
    ) -> Iterator[str]:
        def make_row(state: _State) -> tuple[Any, ...]:
            return node, state.time, state.step, tuple(sorted(state.fields.items()))

        states = self._states[node]
        initial = []
        for start, _ in recording.windows:
            earlier = [state.fields for state in states if state.time < start]
            if earlier and earlier[-1]:
                initial.append(_State(start, None, earlier[-1]))
        changes = [
            state
            for previous, state in zip([_State(0, None, {}), *states], states, strict=False)
            if state.fields not in ({}, previous.fields) and _is_covered(state.time, recording)
        ]
        shown = [
            _State(state.time, None if state.step is None else steps[state.step], state.fields)
            for state in recording.states
            if state.node == node
        ]
        groups = (shown, initial + states, initial + changes)
        yield from _compare("state", *(list(map(make_row, group)) for group in groups))


class _SpiedMachine:
    def __init__(self, truth: SimulatorTruth, name: str, machine: Any) -> None:
        self._observe = partial(truth.observe_step, name, machine)
        self.machine = machine

    def _call(self, method: str, *args: Any) -> list[Any]:
        return self._observe(method, *args)

    start = partialmethod(_call, "start")
    invoke = partialmethod(_call, "invoke")
    receive = partialmethod(_call, "receive")
    on_timer = partialmethod(_call, "on_timer")

    def dump(self) -> Any:
        return self.machine.dump()


class _SpiedSystem(DelegatingSystem):
    def __init__(self, inner: StateMachineSystem, truth: SimulatorTruth) -> None:
        super().__init__(inner)
        self._truth = truth

    def node(self, node_id: str, rng: Random) -> Any:
        return _SpiedMachine(self._truth, node_id, self.inner.node(node_id, rng))

    def unwrap_node(self, state_machine: _SpiedMachine) -> Any:
        return state_machine.machine


def _make_method(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a callable in a function, which a class binds to its instances."""

    def method(*args: Any) -> Any:
        return function(*args)

    return method


def _list_inbox(node: SimNode) -> list[Any]:
    return [item for source, item in node.inbox if source is not None]


def _count_drops(sim: simulator.StateMachineSimulator) -> Counter[str]:
    counts: Counter[str] = Counter()
    for fault in sim.network.active.values():
        counts["partition"] += fault.dropped
        counts["packet loss"] += fault.lost
    return counts


def _is_covered(time: int, recording: Recording) -> bool:
    return any(start <= time <= end for start, end in recording.windows)


def _compare(
    kind: str, shown: Sequence[Any], true: Sequence[Any], required: Sequence[Any]
) -> Iterator[str]:
    yield from (f"false {kind}: {item}" for item in Counter(shown) - Counter(true))
    yield from (f"missing {kind}: {item}" for item in Counter(required) - Counter(shown))
