"""A system under test: which nodes it has, what they say to one another, what it promises."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Mapping, Sequence
from random import Random
from types import UnionType
from typing import Any, Protocol, TypeVar, Union, get_args, get_origin

from msgspec import Struct

from weaklink.harness.contracts.state_machine import ClientCore, Core
from weaklink.harness.history.node_state import NodeId

Factory = TypeVar("Factory", bound=Callable[..., Any])
MOST = 1_000  # nodes, or managers, of a cluster
_MARK = object()  # nothing else can be this, whatever attributes it says it has


def for_plans(factory: Factory) -> Factory:
    """Marks a class or function that plans may name: a system, workload, fault or checker of one's
    own. A plan may be a stranger's: of what it names, only what is marked is ever called.
    Subclasses are marked, too."""
    factory.__weaklink__ = _MARK  # type: ignore[attr-defined]
    return factory


def name_of(factory: Callable[..., Any]) -> str:
    """What a plan calls this class or function, which its own program gives to it, and so marks.
    Raises ValueError where no module has it under its name, so that nobody else could find it.

    >>> name_of(for_plans)
    'weaklink.harness.contracts.system:for_plans'
    """
    module, name = getattr(factory, "__module__", ""), getattr(factory, "__qualname__", "")
    if getattr(sys.modules.get(module), name, None) is not factory:
        what = "has to be a class or function at the top of a module"
        raise ValueError(f"{name or repr(factory)} {what}")
    return f"{for_plans(factory).__module__}:{name}"


def is_own(name: str) -> bool:
    """Whether a name in a plan is that of a part of the user's own, "module:factory".

    >>> is_own("my-db.main:make"), is_own("raft"), is_own("../x:y"), is_own("jepsen:counter")
    (True, False, False, False)
    """
    return re.fullmatch(r"(?!jepsen:)[\w-]+(\.[\w-]+)*:\w+", name) is not None


def short_name(name: str) -> str:
    """A name in a plan as results have it: "my_tests:Missing" is Missing."""
    return name.rpartition(":")[2]


def is_marked(factory: Any) -> bool:
    """Whether plans may name this class or function."""
    return getattr(factory, "__weaklink__", None) is _MARK


class Invariants(Protocol):
    """Promises of the protocol, checked inside the simulator; may remember what it has seen."""

    def check(self, cores: Mapping[NodeId, Core]) -> None:
        """Look at the cores of all nodes that are up; raises InvariantViolated."""
        ...


class NoInvariants(Invariants):
    """Those of a system that promises nothing, or that nobody can look into."""

    def check(self, cores: Mapping[NodeId, Core]) -> None:
        """Check nothing."""


class Carries(Struct, frozen=True):
    """Where a type of message carries one of several operations: in which field, and which there
    are (texts, or the names of the Structs that are commands)."""

    field: str
    operations: frozenset[str]

    @staticmethod
    def of(field: str, commands: Any) -> Carries:
        """Where the field holds one of a union of Structs."""
        return Carries(field, frozenset(command.__name__ for command in get_args(commands)))


@for_plans
class System(Protocol):
    """A replicated system. Made by a factory that is marked by `for_plans` and that a plan or
    systems.REGISTRY names, with `nodes=3`.

    `nodes` are the replicas ("n1", "n2", ...), which a fault's "majority" counts; `managers` are
    others with names of their own ("m1"), targets by role only. `supports` are the operations (f)
    its clients can do, `roles` what its nodes call themselves in their Notes, for faults to aim at.
    `message` and `record` are the msgspec types (tagged unions) of what goes over the wire and into
    the write-ahead file.

    A system may have `carries`, a mapping from types of messages to Carries: a plan can then give
    each operation a cost of its own (harness.contracts.service_time). `unlocks` says of operations
    that it cannot do which option it would take; `shards` is how many parts its keys are shared out
    among; `states` are what its nodes' Notes say that they begin. One that is made of several
    services has `services`, the nodes of each by its name.

    What most have alike, a class that inherits this need not say.
    """

    name: str
    nodes: tuple[NodeId, ...]
    managers: tuple[NodeId, ...] = ()
    supports: frozenset[str]
    roles: frozenset[str] = frozenset()
    message: Any
    record: Any = None

    def __init__(self, nodes: int | Sequence[NodeId] = 3) -> None:
        self.nodes = node_names(nodes) if isinstance(nodes, int) else tuple(nodes)

    def node(self, me: NodeId, rng: Random) -> Core:
        """A fresh core for one incarnation of a node or manager."""
        ...

    def client(self, me: NodeId, home: NodeId, rng: Random) -> ClientCore:
        """A client named `me` that talks to `home` until that is unreachable. An invocation with
        `op.node` set asks that node instead. The client ends an operation that takes too long: by
        convention after the system's option `timeout`. No driver has such a limit."""
        ...

    def invariants(self) -> Invariants:
        """A new watcher for one run."""
        return NoInvariants()


def types_in(union: Any) -> list[type]:
    """The types in a union of messages or records, or the one type where there is no union."""
    parts = get_args(union) if get_origin(union) in (Union, UnionType) else (union,)
    return [get_origin(part) or part for part in parts]


def node_names(count: int, prefix: str = "n", first: int = 1) -> tuple[NodeId, ...]:
    """Names of nodes: n1, n2, ... Raises ValueError for more than any machine could run."""
    if count > MOST:
        raise ValueError(f"{count} are too many: a cluster has {MOST} of a kind at most")
    return tuple(f"{prefix}{i}" for i in range(first, first + count))


def managers_beside(nodes: Sequence[NodeId], count: int) -> tuple[NodeId, ...]:
    """Names of so many managers of these nodes: m1, m2, ..., with the name of their service.

    >>> managers_beside(["n1", "n2"], 2), managers_beside(["queue1"], 1)
    (('m1', 'm2'), ('queue-m1',))
    """
    service = nodes[0].rstrip("0123456789")
    return node_names(count, "m" if service == "n" else f"{service}-m")


def everyone(system: System) -> Sequence[NodeId]:
    """All names that run as a process of their own: nodes, then managers."""
    return (*system.nodes, *system.managers)


def plain(system: System) -> System:
    """The system without what a workload has put around its clients (Workload.wrap)."""
    inner: System = getattr(system, "unwrapped", system)
    return inner
