"""The interface of the drivers, which carry out effects, commands and fault actions."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from random import Random
from typing import Annotated, Any, Protocol, TypeVar

from msgspec import Meta, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError
from weaklink.harness.base.options import OptionErrors, Options, convert_options
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.contracts.driver_kind import DriverKind, DriverMode
from weaklink.harness.contracts.nemesis import ClusterView, Nemesis
from weaklink.harness.contracts.properties import QueryProperty
from weaklink.harness.contracts.service_time import ServiceTimes
from weaklink.harness.contracts.state_machine import ClientStateMachine
from weaklink.harness.contracts.system import System
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op


class InvokeCommand(Struct, frozen=True, gc=False):
    """Give this invocation to the client of `op.process`. The client is made when its process is
    first seen; `thread` (0 to concurrency - 1) is the worker it runs on, and its home is node
    `thread mod n`."""

    thread: int
    op: Op


class InjectCommand(Struct, frozen=True, gc=False):
    """Carry out this nemesis op, then report its completion."""

    op: Op


class WakeCommand(Struct, frozen=True, gc=False):
    """Call `woken` at this time (ns since the run's start). Replaces any earlier Wake."""

    time: Nanos


class StopCommand(Struct, frozen=True, gc=False):
    """Nothing is left to do and nothing is open: the run is over."""


DriverCommand = InvokeCommand | InjectCommand | WakeCommand | StopCommand


class InterpreterPort(Protocol):
    """The interpreter, as a driver sees it. Times are ns since the run's start."""

    def start(self, now: Nanos) -> Sequence[DriverCommand]:
        """The first commands, once the cluster is ready."""
        ...

    def on_completion(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Take the completion of an operation of a client or the nemesis."""
        ...

    def on_observation(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Take what a client has seen, or a node said of itself, that completes nothing."""
        ...

    def on_wake(self, now: Nanos) -> Sequence[DriverCommand]:
        """Go on, since the time of the last Wake has come."""
        ...


class SystemSpec(Struct, frozen=True):
    """A description of a system, from which another process can build it again.

    Attributes:
        name: The system's registered name, or "module:factory".
        nodes: The number of nodes.
        options: The system's options.
        workload_options: The workload's options, for a system with `SupportsCustomOperations`.
    """

    name: str
    nodes: int
    options: Mapping[str, Any] = {}
    workload_options: Mapping[str, Any] = {}


def reject_reconfiguration(node: NodeId, options: Mapping[str, Any]) -> System:
    """For a system that nobody can make again."""
    raise InfrastructureError(
        "this system has no other version", code=ErrorCode.UPGRADE_UNAVAILABLE, node=node
    )


OptionsT = TypeVar("OptionsT", bound=Options)
ClockDrift = Annotated[float, Meta(ge=0, lt=1)]
ClientWrapper = Callable[[ClientStateMachine, NodeId, Random], ClientStateMachine]
ClientFactory = Callable[[NodeId, NodeId, Random], ClientStateMachine]


class DriverConfigHook(Protocol):
    """Changes a run's setup after it has been built, for example to inject a mutation.

    A driver that rebuilds the setup in another process pickles the hook, applies it there, and
    copies `effect` back when the run ends.

    Attributes:
        effect: A description of what the hook did during the run. Empty until then.
    """

    effect: str

    def install(self, config: DriverConfig) -> DriverConfig:
        """Return the changed setup."""
        ...


class DriverConfig(Struct, frozen=True):
    """All that a driver is told of a run. `nemesis` is the composition of all packages.

    `options` are the plan's own words for this driver (latency, base_port, ...). `directory` is where
    node logs and data go; the simulator may be given None and then writes nothing. Threads
    `k * pipeline` to `(k + 1) * pipeline - 1` share one client (named after the first process).
    `service_times`: how long nodes are busy with messages; only the simulator can say. `hosts`: where the
    nodes live (a plan's word: "local", "namespaces", or a list of ssh:// addresses); only the live
    driver can do others than local. `properties`: what is to be asked meanwhile, and in the end.
    `reconfigure` makes the system again for a node that is upgraded, whose service has these options,
    too. `triggers` are those that faults wait for (harness/faults/triggers.py).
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
    properties: Sequence[QueryProperty] = ()
    reconfigure: Callable[[NodeId, Mapping[str, Any]], System] = reject_reconfiguration
    triggers: Sequence[str] = ()
    wrap_client: ClientWrapper | None = None
    hook: DriverConfigHook | None = None  # The hook that has been applied; see `with_hook`.

    def with_hook(self, hook: DriverConfigHook | None) -> DriverConfig:
        """Return this setup as changed by `hook`, or unchanged for None."""
        return replace(hook.install(self), hook=hook) if hook else self

    def driver_options(self, cls: type[OptionsT]) -> OptionsT:
        """Convert one driver's options. Raises OptionErrors."""
        return select_options(cls, self.options)

    def create_client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        """Create a workload client: the system's client, inside `wrap_client` if that is set."""
        client = self.system.client(client_id, home, rng)
        return self.wrap_client(client, client_id, rng) if self.wrap_client else client


class DriverResult(Struct, frozen=True):
    """What a driver knows at the end of a run.

    Attributes:
        node_states: The final state of each node.
        violation: The invariant violation or node crash that ended a simulated run.
        metrics: The driver's metrics, such as message counts and the trace hash.
        node_failures: Crashes and start-up failures that are attributed to the nodes.
        infrastructure_errors: Failures that are not attributed to the nodes.
        notes: Remarks that help the user to interpret the run.
    """

    node_states: Mapping[NodeId, NodeState]
    violation: ErrorInfo | None = None
    metrics: Mapping[str, Any] = {}
    node_failures: Sequence[ErrorInfo] = ()
    infrastructure_errors: Sequence[ErrorInfo] = ()
    notes: Sequence[RunNote] = ()


class DriverStatus(Struct, frozen=True):
    """For the progress bar; a driver calls `on_status` with it about four times a second.
    Where nodes are processes, it does so a last time just before it ends them."""

    now: Nanos
    view: ClusterView


class Driver(Protocol):
    """Runs one test. Every way out of `drive` heals and reaps: what it started is gone."""

    kind: DriverKind
    supported_actions: frozenset[type]  # the Action types it can do

    def drive(
        self,
        config: DriverConfig,
        interpreter: InterpreterPort,
        on_status: Callable[[DriverStatus], None],
    ) -> DriverResult:
        """Start the cluster, wait until it is ready, run until Stop, collect dumps, stop all.
        Raises InfrastructureError where a node does not become ready."""
        ...


def select_driver(mode: DriverMode, system: System | None) -> DriverKind:
    """Return the driver that runs a system in a mode.

    If the system is unknown or does not support the mode, return the driver named like the mode.
    """
    default = DriverKind(mode)
    return system.drivers.get(mode, default) if system else default


def select_options(cls: type[OptionsT], options: Mapping[str, Any]) -> OptionsT:
    """Convert the keys that one driver declares, and ignore those of the other drivers.

    Raises:
        OptionErrors: If a value is invalid. The paths are relative to the plan.
    """
    declared = {key: value for key, value in options.items() if key in cls.__struct_fields__}
    try:
        return convert_options(cls, declared)
    except OptionErrors as errors:
        raise errors.with_path_prefix("driver_options") from None
