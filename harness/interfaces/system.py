"""The interface of a system under test: its nodes, messages and capabilities."""

from __future__ import annotations

import re
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from random import Random
from types import MappingProxyType, UnionType
from typing import Any, ClassVar, Protocol, TypeVar, Union, cast, get_args, get_origin

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver_kind import DriverKind, DriverMode
from weaklink.harness.interfaces.guarantees import Guarantee, SafeValues
from weaklink.harness.interfaces.liveness import LivenessRule
from weaklink.harness.interfaces.state_machine import (
    ClientStateMachine,
    Effect,
    Message,
    NodeStateMachine,
    WalRecord,
)
from weaklink.nemesis.actions import ADD_NODE, TRANSFER
from weaklink.nemesis.tolerance import FaultLimit

FactoryT = TypeVar("FactoryT", bound=Callable[..., Any])
MAX_NODES = 1_000  # The limit applies separately to nodes and to managers.
_PLUGIN_MARKER = object()  # Compared by identity, so objects with a catch-all `__getattr__` fail.


def plugin(factory: FactoryT) -> FactoryT:
    """Mark a class or function as a component that plans may name as `module:name`.

    Use it as a decorator on a custom system, workload, fault or checker. Plans may be untrusted, so
    Weaklink calls only marked objects. Subclasses inherit the mark.

    Args:
        factory: The class or function.

    Returns:
        The same object.
    """
    factory.__weaklink__ = _PLUGIN_MARKER  # type: ignore[attr-defined]
    return factory


def plugin_import_path(factory: Callable[..., Any]) -> str:
    """Mark a class or function as a plugin, and return its "module:name" for use in a plan.

    Raises:
        ValueError: If it cannot be imported under that name.

    >>> plugin_import_path(plugin)
    'weaklink.harness.interfaces.system:plugin'
    """
    module = getattr(factory, "__module__", "")
    name = getattr(factory, "__qualname__", "")
    if getattr(sys.modules.get(module), name, None) is not factory:
        problem = "must be a class or function at the top level of a module"
        raise ValueError(f"{name or repr(factory)} {problem}")
    return f"{plugin(factory).__module__}:{name}"


def is_import_path(name: str) -> bool:
    """Return whether a name in a plan has the form "module:factory".

    >>> [is_import_path(name) for name in ("my-db.main:make", "raft", "../x:y", "jepsen:counter")]
    [True, False, False, False]
    """
    return re.fullmatch(r"(?!jepsen:)[\w-]+(\.[\w-]+)*:\w+", name) is not None


def short_name(name: str) -> str:
    """Strip the module from a component name: "my_tests:Missing" becomes "Missing"."""
    return name.rpartition(":")[2]


def is_plugin(factory: Any) -> bool:
    """Return whether a class or function is marked with `plugin`."""
    return getattr(factory, "__weaklink__", None) is _PLUGIN_MARKER


class InvariantChecker(Protocol):
    """Checks a protocol's invariants during a simulated run. It may keep state between calls."""

    def check(self, state_machines: Mapping[NodeId, NodeStateMachine]) -> None:
        """Check the invariants.

        Args:
            state_machines: The state machines of all nodes that are up.

        Raises:
            InvariantViolationError: If an invariant does not hold.
        """
        ...


class StepMonitor(Protocol):
    """Checks each step of a client, or of one incarnation of a node, without changing it."""

    def check_step(
        self, source: NodeId, message: Message, effects: Sequence[Effect], now: Nanos
    ) -> None:
        """Check a step that has just been taken, before its effects are executed.

        A crash may prevent some of the effects. They have all happened if another step follows.

        Args:
            source: The sender of `message`, or "" for a start, a timer or an invocation.
            message: The message that the state machine handled, or None.
            effects: The effects that it returned.
            now: Its clock, in nanoseconds.

        Raises:
            InvariantViolationError: If the step breaks a rule of the protocol.
        """
        ...


class StepChecker:
    """The base class of an `InvariantChecker` that also checks each step of nodes or clients.

    Return one from `StateMachineSystem.invariants`. Any other object with these methods works too.
    """

    def check(self, state_machines: Mapping[NodeId, NodeStateMachine]) -> None:
        """Check the invariants of the nodes' states. By default, there are none."""

    def monitor_node(
        self, state_machine: NodeStateMachine, records: Sequence[WalRecord]
    ) -> StepMonitor | None:
        """Create the monitor of a node that is about to start from `records`, if it has rules."""
        return None

    def monitor_client(self, client_id: NodeId) -> StepMonitor | None:
        """Create the monitor of a new client, if it has rules."""
        return None


def get_step_checker(checker: InvariantChecker) -> StepChecker:
    """Return the monitors that `checker` creates, whether or not it is a `StepChecker`."""
    step_checker = StepChecker()
    for method in ("monitor_node", "monitor_client"):
        if hasattr(checker, method):
            setattr(step_checker, method, getattr(checker, method))
    return step_checker


class NullInvariantChecker(InvariantChecker):
    """The checker for a system that has no invariants, or whose state is not accessible."""

    def check(self, state_machines: Mapping[NodeId, NodeStateMachine]) -> None:
        """Do nothing, because there are no invariants to check."""


class CarriedOperations(Struct, frozen=True):
    """The operations that one message type can carry.

    Attributes:
        field: The field of the message that holds the operation.
        operations: The possible values of the field if it is a string, or else the names of its
            struct types.
    """

    field: str
    operations: frozenset[str]

    @staticmethod
    def from_union(field: str, commands: Any) -> CarriedOperations:
        """Return a description of the operations that a message type can carry.

        `field` names the message field that holds the operation. `commands` is that field's type, a
        union of struct classes. Each class name becomes an operation name.
        """
        return CarriedOperations(
            field, frozenset(command.__name__ for command in get_args(commands))
        )


class SystemCapabilities(Struct, frozen=True, kw_only=True):
    """What a system can do, beyond the operations in its `supports`.

    Attributes:
        states: The states that nodes report entering, such as "snapshot". Faults can wait for them.
        shards: The number of shards that the keys are divided among. None if there are no shards.
        shard_services: The services among which the keys are divided, as opposed to routers and
            metadata servers. Generated plans often disturb two of them at the same time.
        enabling_options: For an unsupported operation, the option that would enable it. Validation
            errors show it as a hint.
        carried_operations: The message types that carry one of several operations, so that a plan
            can give each operation its own service time.
        reads_anywhere: Whether a read has the same guarantee at every node.
        forwards_reads: Whether a follower must ask the leader before it answers a read.
        fails_over: Whether the other nodes serve updates while any minority is out.
        is_durable: Whether a node that has stopped may return. If not, a `kill` is never healed.
        supports_relays: Whether traffic between nodes can be routed through the harness, which
            allows network faults on a single host without network namespaces.
        tolerated_faults: The faults under which the system keeps its guarantees, each with its
            limit. Generated plans combine all of them. If it is empty, they use partitions, packet
            faults, kills, pauses, restarts, and the faults of the base plan.
        safe_settings: The options that change no guarantee in any combination, such as the size of
            a window, each with the values or the `SettingRange` that generated plans try besides
            the base plan's value. Values are written as in a plan. "settings.NAME" is the entry
            NAME of the option `settings`.
        guarantees: The workloads from which `weaklink fuzz` makes base plans. List those of all
            configurations, because each names the options that it needs.
        cluster_sizes: The values of a plan's `nodes` that generated plans use, the usual one first.
        excluded_faults: The fault kinds that generated plans must not use, each with the reason.
        chains: For chain replication, the initial members of each chain. Faults then keep the data
            of one member of each chain, instead of a majority's.
        reads_only_at_tail: Whether clients send all reads to the tail, so that no replica asks it.
        demotes_wiped_members: Whether a member that lost its disk does not count until it reports
            itself as "intact". Faults then know when another member can be wiped safely.
        linearizable_read_mode: If the system is configured to permit stale reads, the `read_mode`
            that would make them linearizable. A run that is not linearizable shows it as a hint.
        permits_session_anomalies: Whether those stale reads may also miss a client's own writes, or
            go back in time when the client moves to another node. ZooKeeper's may not.
        isolation_level: The level that transactions have with the system's options. `append` and
            `rw-register` check it unless the plan names a `level`.
        redelivers_messages: Whether its queues only promise to deliver each value at least once.
            `queue` then allows `duplicates`, unless the plan sets that option.
        has_stale_reads: Whether a client's read may miss acknowledged updates by design. `set`,
            `bank` and `counter` then default to their weaker rules.
    """

    states: frozenset[str] = frozenset()
    shards: int | None = None
    shard_services: tuple[str, ...] = ()
    enabling_options: Mapping[str, str] = {}
    carried_operations: Mapping[type, CarriedOperations] = {}
    reads_anywhere: bool = True
    forwards_reads: bool = False
    fails_over: bool = True
    is_durable: bool = True
    supports_relays: bool = True
    tolerated_faults: Mapping[str, FaultLimit] = {}
    safe_settings: Mapping[str, SafeValues] = {}
    guarantees: tuple[Guarantee, ...] = ()
    cluster_sizes: tuple[int, ...] = ()
    excluded_faults: Mapping[str, str] = {}
    chains: tuple[tuple[NodeId, ...], ...] = ()
    reads_only_at_tail: bool = False
    demotes_wiped_members: bool = False
    linearizable_read_mode: str = ""
    permits_session_anomalies: bool = False
    isolation_level: str = ""
    redelivers_messages: bool = False
    has_stale_reads: bool = False


@plugin
class System(ABC):
    """The members that all systems under test have in common.

    Subclass one of the three kinds: `StateMachineSystem`, `ExternalSystem` or `StdioSystem`.

    Attributes:
        name: The name shown in results.
        nodes: The replicas ("n1", "n2", ...). Fault targets such as `majority` count these.
        managers: Auxiliary processes ("m1", ...), which faults target by role or by name.
        services: The nodes of each service, if the system consists of named services.
        supports: The operations (`f`) that clients can perform.
        roles: The roles that nodes report, which faults can target.
        message: The msgspec type (a tagged union) of the messages on the network.
        capabilities: What else the system can do.
        drivers: The driver that runs this kind of system in each mode that it supports.
    """

    name: str
    nodes: tuple[NodeId, ...]
    managers: tuple[NodeId, ...] = ()
    services: Mapping[str, tuple[NodeId, ...]] = {}
    supports: frozenset[str]
    roles: frozenset[str] = frozenset()
    message: Any
    capabilities: SystemCapabilities = SystemCapabilities()
    drivers: ClassVar[Mapping[DriverMode, DriverKind]]

    def __init__(self, nodes: int | Sequence[NodeId] = 3) -> None:
        self.nodes = node_names(nodes) if isinstance(nodes, int) else tuple(nodes)

    @abstractmethod
    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        """Create a client.

        The client must time out its own operations; drivers impose no limit.

        Args:
            client_id: The client's name.
            home: The node to send requests to, unless an operation sets `op.node`.
            rng: The client's only source of randomness.
        """

    @property
    def admin_operations(self) -> frozenset[str]:
        """The operations that faults may request."""
        # In a system without members, `transfer` moves money between accounts.
        return self.supports if ADD_NODE in self.supports else self.supports - {TRANSFER}

    @property
    def reports_state(self) -> bool:
        """Whether nodes can report their state, which the convergence checker compares."""
        return False

    @property
    def declares_refusals(self) -> bool:
        """Whether clients report every refusal as `not-leader`, so that runs need no baseline."""
        return False

    def find_file_errors(self) -> Iterator[OptionError]:
        """Yield the errors in the files that the system's options name.

        The constructor must not read those, because checking a saved run needs none of them.
        """
        return iter(())


class StateMachineSystem(System):
    """A system whose nodes are state machines without I/O, which run simulated or live.

    Attributes:
        record: The msgspec type (a tagged union) of the records in the write-ahead log.
        rule_meanings: By the code of a rule or invariant, a sentence that says what its violation
            means. The picture of a violation shows it.
    """

    record: Any = None
    rule_meanings: Mapping[str, str] = MappingProxyType({})
    drivers = MappingProxyType(
        {
            DriverMode.SIM: DriverKind.SIM,
            DriverMode.LIVE: DriverKind.LIVE,
            DriverMode.VM: DriverKind.VM,
        }
    )

    @abstractmethod
    def node(self, node_id: NodeId, rng: Random) -> NodeStateMachine:
        """Create the state machine for one incarnation of a node or manager.

        Args:
            node_id: The node's name.
            rng: The node's only source of randomness.
        """

    def invariants(self) -> InvariantChecker:
        """Create the invariant checker for one simulated run."""
        return NullInvariantChecker()

    def liveness(self) -> LivenessRule | None:
        """Return the rule for the `liveness` check of a simulated run, or None to omit it."""
        return None

    def unwrap_node(self, state_machine: Any) -> NodeStateMachine:
        """Return the object that the invariants and the liveness rule inspect.

        Only a system that instruments the nodes of another one overrides this.

        Args:
            state_machine: A result of `node`.
        """
        return cast(NodeStateMachine, state_machine)

    @property
    def reports_state(self) -> bool:
        """Always true: every state machine has a `dump` method."""
        return True

    @property
    def declares_refusals(self) -> bool:
        """Whether runs need no baseline. A state machine's client knows its protocol."""
        return True

    @property
    def is_bundled(self) -> bool:
        """Whether this system ships with Weaklink, so that the simulator can trust its effects."""
        return type(self).__module__.startswith(("weaklink.", "bench.bugs."))


class DelegatingSystem(StateMachineSystem):
    """Forwards everything to another system. Subclass it to instrument nodes or invariants."""

    def __init__(self, inner: StateMachineSystem) -> None:
        self.inner = inner
        self.name = inner.name
        self.nodes = inner.nodes
        self.managers = inner.managers
        self.services = inner.services
        self.supports = inner.supports
        self.roles = inner.roles
        self.message = inner.message
        self.record = inner.record
        self.rule_meanings = inner.rule_meanings
        self.capabilities = inner.capabilities

    def node(self, node_id: NodeId, rng: Random) -> NodeStateMachine:
        """Create a node's state machine by delegating to the wrapped system."""
        return self.inner.node(node_id, rng)

    def client(self, client_id: NodeId, home: NodeId, rng: Random) -> ClientStateMachine:
        """Create a client by delegating to the wrapped system."""
        return self.inner.client(client_id, home, rng)

    def invariants(self) -> InvariantChecker:
        """Create an invariant checker by delegating to the wrapped system."""
        return self.inner.invariants()

    def liveness(self) -> LivenessRule | None:
        """Return the liveness rule of the wrapped system."""
        return self.inner.liveness()

    @property
    def is_bundled(self) -> bool:
        """Whether the wrapped system ships with Weaklink."""
        return self.inner.is_bundled


def union_members(union: Any) -> list[type]:
    """Return the members of a union type, or a list of the type itself if it is not a union."""
    parts = get_args(union) if get_origin(union) in (Union, UnionType) else (union,)
    return [get_origin(part) or part for part in parts]


def node_names(count: int, prefix: str = "n", first: int = 1) -> tuple[NodeId, ...]:
    """Return `count` node names: n1, n2, ... Raises ValueError above `MAX_NODES`.

    Each name is `prefix` followed by a number, counting from `first`.
    """
    if count > MAX_NODES:
        raise ValueError(f"too many nodes: {count} (the maximum is {MAX_NODES})")
    return tuple(f"{prefix}{i}" for i in range(first, first + count))


def manager_names(nodes: Sequence[NodeId], count: int) -> tuple[NodeId, ...]:
    """Return names for `count` managers (auxiliary processes): m1, m2, ...

    If `nodes` belong to a named service, its name is added as a prefix.

    >>> manager_names(["n1", "n2"], 2), manager_names(["queue1"], 1)
    (('m1', 'm2'), ('queue-m1',))
    """
    service = nodes[0].rstrip("0123456789")
    return node_names(count, "m" if service == "n" else f"{service}-m")


def all_node_ids(system: System) -> Sequence[NodeId]:
    """Return the names of all nodes, followed by those of all managers."""
    return (*system.nodes, *system.managers)


def check_node(path: OptionPath, name: str, nodes: Collection[NodeId]) -> Iterator[OptionError]:
    """Yield an error if the option at `path` names a node that is not one of `nodes`."""
    if name not in nodes:
        message = f"there is no node {name!r}: {suggest_spelling(name, nodes)}"
        yield OptionError(path, message, OptionCode.UNKNOWN_NAME)
