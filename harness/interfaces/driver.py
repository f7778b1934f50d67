"""The interface of drivers, which execute effects, commands and fault actions."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from random import Random
from typing import Annotated, Any, Protocol, TypeVar

from msgspec import Meta, Struct
from msgspec.structs import replace

from weaklink.checker.interface import CheckResult, ViolationAlarm
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError
from weaklink.harness.base.options import OptionErrors, Options, convert_options
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver_kind import DriverKind, DriverMode
from weaklink.harness.interfaces.node_exits import ExitJudge, ExitRecord
from weaklink.harness.interfaces.performance import BusyTimeCounters, MessageCounters
from weaklink.harness.interfaces.service_time import ServiceTimes
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.harness.interfaces.system import System
from weaklink.nemesis.actions import ClusterView, Nemesis, TriggerFilter


class InvokeCommand(Struct, frozen=True, gc=False):
    """Tells the driver to pass an invocation to the client of `op.process`.

    The driver creates the client when it first sees the process.

    Attributes:
        thread: The worker thread, from 0 to `concurrency - 1`. Its home node is `thread` modulo the
            number of nodes.
        op: The invocation.
    """

    thread: int
    op: Op


class InjectCommand(Struct, frozen=True, gc=False):
    """Tells the driver to execute the nemesis operation `op` and report its completion.

    Other nemesis operations may be pending. `NemesisExecutor` decides which of them must wait.
    """

    op: Op


class WakeCommand(Struct, frozen=True, gc=False):
    """Tells the driver to call `on_wake` later. It replaces any earlier `WakeCommand`.

    Attributes:
        time: When to call it, in nanoseconds since the start of the run.
    """

    time: Nanos


class StopCommand(Struct, frozen=True, gc=False):
    """Tells the driver that the run is over, and that no operation is pending."""


class AwaitReplicasCommand(Struct, frozen=True, gc=False):
    """Tells the live driver to wait for replicas that are catching up.

    It answers with a "state" observation: REPLICAS_SETTLED, or REPLICAS_BEHIND if it gave up.
    """


class DumpStacksCommand(Struct, frozen=True, gc=False):
    """Tells the driver that these `nodes` do not serve, and that the report needs their stacks.

    Taking stacks may end a program. The live driver therefore does it last, when the run's result
    is complete. It does not answer, and other drivers ignore the command.
    """

    nodes: tuple[NodeId, ...]


class ExtendTimeoutsCommand(Struct, frozen=True, gc=False):
    """Tells the live driver to give each later request to an external system at least `timeout`.

    It replaces the previous such command, and has no answer.
    """

    timeout: Nanos


class CompareReplicasCommand(Struct, frozen=True, gc=False):
    """Tells the driver to take the nodes' final states now, before clients overwrite their data.

    It answers with the "state" observation REPLICAS_COMPARED.
    """


class CheckReplicasCommand(Struct, frozen=True, gc=False):
    """Tells the driver to compare the replicas as it does at the end, and to keep any difference.

    It answers with the "state" observation REPLICAS_SETTLED if they agree. Otherwise their states
    become the final ones, and it answers REPLICAS_DIFFER, or REPLICAS_BEHIND if one still changes.

    Attributes:
        allowed_lag: For how long they may differ although none changes.
    """

    allowed_lag: Nanos


class ReadStatesCommand(Struct, frozen=True, gc=False):
    """Tells the driver to ask each running node once for its state.

    It answers with the "state" observation STATES_READ, whose field `observed` maps each node that
    reported a state to its `NodeState`.
    """


class CheckHealthCommand(Struct, frozen=True, gc=False):
    """Tells the live driver to run the health check of each running program once.

    It answers with the "state" observation HEALTH_CHECKED, whose field `observed` maps each node
    that failed to the reason.
    """


class ListFilesCommand(Struct, frozen=True, gc=False):
    """Tells the live driver to list the data files of some nodes.

    It answers with the "state" observation NODES_INSPECTED, whose field `observed` maps each of
    them to its `FileSizes`.
    """

    nodes: tuple[NodeId, ...]


class CountMessagesCommand(Struct, frozen=True, gc=False):
    """Tells the live driver to count the messages or packets that each node has handled so far.

    It answers with the "state" observation NODES_INSPECTED, whose field `observed` has the counts
    that it knows, by node.
    """


class RefreshRolesCommand(Struct, frozen=True, gc=False):
    """Tells the live driver to ask for the nodes' roles, and then to answer NODES_INSPECTED."""


class MeasureCpuUseCommand(Struct, frozen=True, gc=False):
    """Tells the live driver to measure what the nodes have had of the CPUs so far.

    It answers with the "state" observation NODES_INSPECTED, whose field `observed` has the `CpuUse`
    of each node for which it knows that.
    """


class CpuUse(Struct, frozen=True):
    """For how long the threads of a node have run, and waited for a CPU, in nanoseconds."""

    run_time: Nanos
    wait_time: Nanos


InspectionCommand = (
    ListFilesCommand | CountMessagesCommand | RefreshRolesCommand | MeasureCpuUseCommand
)
FileSizes = Mapping[str, int]  # In bytes, by the path in a node's data directory.

NODES_INSPECTED = "nodes-inspected"
REPLICAS_COMPARED = "replicas-compared"
STATES_READ = "states-read"
HEALTH_CHECKED = "health-checked"
REPLICAS_SETTLED = "replicas-settled"
REPLICAS_BEHIND = "replicas-behind"
REPLICAS_DIFFER = "replicas-differ"
# A "state" observation, repeated while it holds: the node has crashed, or has exited in a damaged
# minority, and is not restarted automatically.
NODE_LOST = "node-lost"

DriverCommand = (
    InvokeCommand
    | InjectCommand
    | WakeCommand
    | AwaitReplicasCommand
    | DumpStacksCommand
    | ExtendTimeoutsCommand
    | CompareReplicasCommand
    | CheckReplicasCommand
    | ReadStatesCommand
    | CheckHealthCommand
    | InspectionCommand
    | StopCommand
)


class InterpreterPort(Protocol):
    """The methods of the interpreter that a driver calls.

    Each takes the current time `now`, in nanoseconds since the start of the run, and returns the
    commands that the driver must execute.
    """

    def start(self, now: Nanos) -> Sequence[DriverCommand]:
        """Start the workload. Called once, when the cluster is ready."""
        ...

    def on_completion(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Handle the completion of a client or nemesis operation."""
        ...

    def on_observation(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Handle an event that completes no operation, such as a watch event or a role change."""
        ...

    def on_wake(self, now: Nanos) -> Sequence[DriverCommand]:
        """Handle the wake-up that a `WakeCommand` scheduled, and return the next commands."""
        ...


class SystemSpec(Struct, frozen=True):
    """A description of a system, from which another process can build it again.

    Attributes:
        name: The system's registered name, or "module:factory".
        nodes: The number of nodes.
        options: The system's options.
        workload_options: The workload's options, which select the service that clients use.
    """

    name: str
    nodes: int
    options: Mapping[str, Any] = {}
    workload_options: Mapping[str, Any] = {}


def reject_reconfiguration(node: NodeId, options: Mapping[str, Any]) -> System:
    """Raise InfrastructureError, because the system cannot be upgraded or reconfigured.

    This is the default for `DriverConfig.reconfigure`.
    """
    raise InfrastructureError(
        "this system cannot be upgraded or reconfigured",
        code=ErrorCode.UPGRADE_UNAVAILABLE,
        node=node,
    )


OptionsT = TypeVar("OptionsT", bound=Options)
ClockDrift = Annotated[float, Meta(ge=0, lt=1)]
ClientWrapper = Callable[[ClientStateMachine, NodeId, Random], ClientStateMachine]
ClientFactory = Callable[[NodeId, NodeId, Random], ClientStateMachine]


class DriverConfigHook(Protocol):
    """Changes a `DriverConfig` after it has been built.

    A driver that rebuilds the configuration in another process pickles the hook, applies it there,
    and copies `effect` back when the run ends.

    Attributes:
        effect: A description of what the hook did during the run. Empty until then.
    """

    effect: str

    def install(self, config: DriverConfig) -> DriverConfig:
        """Return a copy of `config` with this hook's changes."""
        ...


class DriverConfig(Struct, frozen=True):
    """Everything that a driver needs to execute a run.

    Attributes:
        spec: The description from which another process can rebuild the system.
        system: The system under test.
        nemesis: The composition of all nemesis packages.
        seed: The seed of the run.
        concurrency: The number of client threads.
        directory: The directory for node logs and data. With None, the simulator writes no files.
        options: The plan's `driver_options`, such as `latency` and `base_port`.
        pipeline: The number of consecutive threads that share one client. The client is named after
            the first of their processes.
        service_times: How long nodes are busy with each message. Only the simulator supports this.
        hosts: Where nodes run: "local", "namespaces", or ssh:// addresses. Only the live driver
            supports values other than "local".
        reconfigure: Rebuilds the system for a node that is upgraded, given the additional options
            of the node's service.
        upgrades: For each upgrade fault, one of its target nodes and the options that it changes.
        fault_programs: The programs that faults run on the controller's machine.
        triggers: The triggers that faults wait for; see nemesis/runtime/triggers.py.
        trigger_filters: The filters of those triggers that select nodes or links.
        wrap_client: Wraps each client of the system; see `Workload.wrap_client`.
        hook: The hook that has been applied; see `with_hook`.
        traces_requests: Whether the history shows the clients' requests, as in a smoke run.
        recovery_time: How long a fault excuses errors after it has ended, in nanoseconds.
        restart_timeout: How long a restarted program may take to accept connections, in
            nanoseconds, if that is longer than its startup timeout.
        ports: The ports for external programs that share a private loopback interface, in the order
            of the nodes. If empty, the driver selects them.
        has_unplanned_faults: Whether faults are chosen during the run. A network fault that the
            hosts cannot inject is then skipped, instead of preventing the start.
        may_destroy_data: Whether the faults may destroy more data than the system tolerates.
        capture_directory: Where a live run of state machines captures its steps and messages,
            without redacting them. None captures nothing.
        has_composite_ops: Whether `wrap_client` composes operations from those of the system.
        judge_exit: Says what the exit of a node means. A driver that runs processes needs it.
    """

    spec: SystemSpec
    system: System
    nemesis: Nemesis
    seed: int | str
    concurrency: int
    directory: Path | None = None
    options: Mapping[str, Any] = {}
    pipeline: int = 1
    service_times: ServiceTimes = ServiceTimes()
    hosts: str | tuple[str, ...] = "local"
    reconfigure: Callable[[NodeId, Mapping[str, Any]], System] = reject_reconfiguration
    upgrades: Sequence[tuple[NodeId, Mapping[str, Any]]] = ()
    fault_programs: Sequence[str] = ()
    triggers: Sequence[str] = ()
    trigger_filters: Sequence[TriggerFilter] = ()
    wrap_client: ClientWrapper | None = None
    hook: DriverConfigHook | None = None
    traces_requests: bool = False
    recovery_time: Nanos = 0
    restart_timeout: Nanos = 0
    ports: Sequence[int] = ()
    has_unplanned_faults: bool = False
    may_destroy_data: bool = False
    capture_directory: Path | None = None
    has_composite_ops: bool = False
    judge_exit: ExitJudge | None = None

    @property
    def is_sandboxed(self) -> bool:
        """Whether a simulator runs the controller, isolates it, and handles its signals."""
        return self.hosts == "simulated"

    def with_hook(self, hook: DriverConfigHook | None) -> DriverConfig:
        """Return this configuration with `hook` applied, or unchanged if it is None."""
        return replace(hook.install(self), hook=hook) if hook else self

    def driver_options(self, cls: type[OptionsT]) -> OptionsT:
        """Parse the plan's `driver_options` into the struct `cls`, ignoring keys that it lacks.

        Raises:
            OptionErrors: If a value is invalid.
        """
        return select_options(cls, self.options)

    def create_client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        """Create a client of the system under test, which contacts node `home` first.

        If the configuration has a `wrap_client` function, the client is passed through that
        function, and the wrapper is returned.
        """
        client = self.system.client(client_id, home, rng)
        return self.wrap_client(client, client_id, rng) if self.wrap_client else client


PROMPT_RESPONSE = SECOND  # A first response within this time does not shift the faults.


class ClockSpan(Struct, frozen=True):
    """The part of a live run from the start of the clients until the final states were collected.

    Attributes:
        start: Its start on the monotonic clock, which is 0 on the run's clock.
        length: Its length on the run's clock.
        stalled: The additional time for which the run's clock was paused.
    """

    start: Nanos
    length: Nanos
    stalled: Nanos


class DriverResult(Struct, frozen=True):
    """The outcome of a run, as reported by the driver.

    Attributes:
        node_states: The final state of each node.
        violation: The invariant violation or node crash that ended a simulated run.
        metrics: The driver's metrics, such as message counts and the trace hash.
        node_failures: Crashes and start-up failures that are attributed to the nodes.
        infrastructure_errors: Failures that are not attributed to the nodes.
        notes: Remarks that help the user to interpret the run.
        gaps: What the driver should have observed, but could not.
        stop_reason: Why the driver abandoned the run before its end, or None if it did not.
        liveness: The result of the `liveness` check, or None if it did not apply.
        message_counters: The messages sent over time, or None if the driver does not count them.
        busy_times: How long the nodes were busy, if they have service times or a bandwidth.
        tail_queries: When each read completed that had to ask a chain's tail, in order.
        clock_span: When the run took place, if its nodes were processes.
        exits: The facts from which the two kinds of failure follow, if the nodes were processes.
        node_logs: The log of each simulated node. A search saves them only if the run fails.
    """

    node_states: Mapping[NodeId, NodeState]
    violation: ErrorInfo | None = None
    metrics: Mapping[str, Any] = {}
    node_failures: Sequence[ErrorInfo] = ()
    infrastructure_errors: Sequence[ErrorInfo] = ()
    notes: Sequence[RunNote] = ()
    gaps: Sequence[Gap] = ()
    stop_reason: str | None = None
    liveness: CheckResult | None = None
    message_counters: MessageCounters | None = None
    busy_times: BusyTimeCounters | None = None
    clock_span: ClockSpan | None = None
    tail_queries: Sequence[Nanos] = ()
    exits: ExitRecord | None = None
    node_logs: Mapping[NodeId, str] = {}


class DriverStatus(Struct, frozen=True):
    """A progress update, which a driver passes to `on_status` about four times per second.

    If nodes are processes, the last update comes just before the driver stops them.

    Attributes:
        now: The time since the start of the run, in nanoseconds.
        view: The current state of the cluster.
        has_node_failures: Whether the driver's result will have `node_failures`, such as a crash.
    """

    now: Nanos
    view: ClusterView
    has_node_failures: bool = False


class Driver(Protocol):
    """Executes one run.

    Attributes:
        kind: Which driver this is.
        supported_actions: The `Action` types that it can execute.
    """

    kind: DriverKind
    supported_actions: frozenset[type]

    def drive(
        self,
        config: DriverConfig,
        interpreter: InterpreterPort,
        on_status: Callable[[DriverStatus], None],
    ) -> DriverResult:
        """Start the cluster, run the interpreter until `StopCommand`, and stop the cluster.

        Whether it returns or raises, the driver heals all faults and stops everything that it
        started.

        Args:
            config: The configuration of the run.
            interpreter: The source of commands. It is started once the cluster is ready.
            on_status: Receives progress updates.

        Returns:
            The final node states, with the metrics and failures of the run.

        Raises:
            InfrastructureError: If a node does not become ready.
        """
        ...


def select_driver(mode: DriverMode, system: System | None) -> DriverKind:
    """Return the driver that runs `system` in `mode` (simulated or live).

    If `system` is None or does not support the mode, return the mode's default driver:
    `DriverKind.SIM` or `DriverKind.LIVE`.
    """
    default = DriverKind(mode)
    return system.drivers.get(mode, default) if system else default


def select_options(cls: type[OptionsT], options: Mapping[str, Any]) -> OptionsT:
    """Parse a plan's `driver_options` into one driver's option struct `cls`.

    Keys that `cls` does not declare belong to other drivers, and are ignored.

    Raises:
        OptionErrors: If a value is invalid. The paths are relative to the plan.
    """
    declared = {key: value for key, value in options.items() if key in cls.__struct_fields__}
    try:
        return convert_options(cls, declared)
    except OptionErrors as errors:
        raise errors.with_path_prefix("driver_options") from None


StatusCallback = Callable[[DriverStatus, Sequence[Op]], None]


class DrivenRun(Struct, frozen=True):
    """The redacted events and result of a run. `alarm` is what its online checks found."""

    ops: list[Op]
    result: DriverResult
    alarm: ViolationAlarm | None
