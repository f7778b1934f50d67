"""The workload interface: the operations that clients perform, and their checkers."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from copy import copy
from pathlib import Path
from random import Random
from typing import Annotated, Any

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from weaklink.checker.interface import Checker
from weaklink.harness.base.options import OptionCode, OptionError, Options, ScalarType
from weaklink.harness.base.sizes import format_size, parse_size
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.service_check import ServiceSequence
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.nemesis.actions import ADD_NODE, TRANSFER

SAFETY = "safety"  # Violates a guarantee. A checker or an invariant must detect it.
LIVENESS = "liveness"  # Only slows or stalls the system. No safety check may fail.
# Behaves differently, but correctly. Any reported violation is a false positive.
CORRECT = "correct"

MAX_VALUE_SIZE = 2 << 20  # A live connection buffers only a few such values.


def _parse_value_size(written: str | int) -> int:
    size = 0 if written == 0 else parse_size(written)
    if size > MAX_VALUE_SIZE:
        message = f"expected at most {format_size(MAX_VALUE_SIZE)}, got {written}"
        raise OptionError((), message, OptionCode.OUT_OF_RANGE)
    return size


ValueSize = Annotated[
    int, ScalarType("a size such as 100KB", {"type": ["string", "integer"]}, _parse_value_size)
]


class WorkloadOptions(Options):
    """The base class of the options of built-in workloads.

    Attributes:
        service: The service that the clients connect to, if the system has several.
    """

    service: str | UnsetType = UNSET


class Workload(Struct, frozen=True):
    """The operations that clients perform, and the checkers for the resulting history.

    Built-in workloads are created with `workloads.REGISTRY[name](options, nodes=..., rng=...)`.
    Those that wait for missing updates also take the plan's `recovery_time`, and some a
    `short_wait`, which replaces that wait in a test that has already found a loss.

    Attributes:
        name: The name shown in results.
        required_operations: The operations (`f`) that the system must support. With `wrap_client`,
            these are the operations of the inner client.
        generator: Generates the operations until the time limit.
        final_generator: Generates the operations after recovery, such as final reads. May be None.
        checkers: The checkers, by name.
        system_options: Options to pass to the system's factory, such as `{"read_mode": "sync"}`.
        pipeline: The number of processes that share one client, and therefore one session. Their
            operations can be pending at the same time.
        wrap_client: Called as `wrap_client(client, client_id, rng)` to wrap the system's client,
            usually in a recipe that composes each operation from several of the system's; see
            `harness.clients.composite_ops`.
        workload_operations: The operations that appear in the history, to which the plan's
            `thresholds` apply. Empty means `required_operations`.
        native_operations: If the system supports all of these, it performs them directly, and
            `wrap_client` is not used.
        emulation_checkers: Replace `checkers` on a system that needs `wrap_client`, if they can
            then assume more about the initial state.
        valueless_variant: Replaces this workload if the system performs `native_operations`, but
            its clients may ignore their values.
        roles: The node roles to which clients address their requests.
        keys: The number of keys in use.
        rate: The default number of operations per second, for plans that set no rate.
        server_rate: Replaces `rate` in a live run of a database or a program, unless it is 0.
        supports_op_list: Whether the checkers are sound for any sequence of the workload's
            operations, even without final reads. A plan can then list its operations in `ops`.
        supports_pinned_clients: Whether any client can perform any operation on any node. A plan
            can then use `pinned_clients` and `route`.
        min_clients: The smallest number of clients that the workload needs.
        exports: Functions that write the history in other formats, by the path to write in the run
            directory.
        smoke_generator: Generates each operation once, in an order in which they can succeed, for
            one client. Without it, a smoke run uses `generator` until each operation has worked.
        replaces_keys: Whether new keys take the place of the first `keys` during a run.
        service_sequence: The steps with which the service check shows that the system works.
            Without them, each operation only has to succeed again after the faults.
        checkpoint_reads: Returns a generator of the reads that follow each episode, which look at
            earlier writes through each node before later faults can repair them.
        judges_checkpoints: Whether the checkers are sound for a history that ends with those reads.
            They and the final reads must then wait for whatever may lag.
        full_read: The operation that reads all data, if the checkers are also sound for a history
            that lacks some of these. The checks during a run then omit the old ones.
        value_size: The bytes that clients add to each value of a `write` or `cas`; see
            `harness.clients.padding`.
        rounds: For `same-state`, what sends requests and compares dumps around each episode.
    """

    name: str
    required_operations: frozenset[str]
    generator: Any  # harness.generator.Generator
    final_generator: Any  # harness.generator.Generator or None
    checkers: Mapping[str, Checker]
    system_options: Mapping[str, Any] = {}
    pipeline: int = 1
    wrap_client: Callable[[ClientStateMachine, NodeId, Random], ClientStateMachine] | None = None
    workload_operations: frozenset[str] = frozenset()
    native_operations: frozenset[str] = frozenset()
    emulation_checkers: Mapping[str, Checker] = {}
    roles: frozenset[str] = frozenset()
    keys: int = 1
    rate: float = 0.0
    server_rate: float = 0.0
    supports_op_list: bool = False
    supports_pinned_clients: bool = False
    min_clients: int = 1
    exports: Mapping[str, Callable[[History, Path], None]] = {}
    smoke_generator: Any = None  # harness.generator.Generator or None
    replaces_keys: bool = False
    service_sequence: ServiceSequence | None = None
    value_size: int = 0
    checkpoint_reads: Callable[[], Any] | None = None  # harness.generator.GeneratorLike
    judges_checkpoints: bool = False
    full_read: str = ""
    valueless_variant: Workload | None = None
    rounds: Any = None  # workloads.same_state.rounds.StateRounds or None

    @property
    def needs_final_reads(self) -> bool:
        """Whether the checkers need reads from a system that has come to rest."""
        return not (self.supports_op_list or self.judges_checkpoints)

    def for_system(
        self, supports: frozenset[str], with_value: frozenset[str] = frozenset()
    ) -> Workload:
        """Return the variant of this workload to run on a particular system.

        Some workloads emulate their operations in the client (`wrap_client`), using simpler
        operations. The emulation is unnecessary if the system implements the workload's
        `native_operations` itself.

        Args:
            supports: The names of the operations that the system implements.
            with_value: Those whose requests are known to include the operation's value.

        Returns:
            A copy without the emulation if the system implements all those operations. Otherwise
                the workload with its emulation.
        """
        if self.native_operations and self.native_operations <= _omit_homonyms(supports):
            variant = self
            if self.valueless_variant and not self.native_operations & with_value:
                variant = self.valueless_variant
            return replace(variant, required_operations=self.native_operations, wrap_client=None)
        if self.emulation_checkers:
            return replace(self, checkers=self.emulation_checkers)
        return self


def _omit_homonyms(supports: frozenset[str]) -> frozenset[str]:
    """Omit a system's `add` and `transfer`, unless they are those of a counter and a bank."""
    if "elements" in supports:  # `add` inserts into a set.
        supports -= {"add"}
    if ADD_NODE in supports:  # `transfer` moves the leadership.
        supports -= {TRANSFER}
    return supports


def omit_znode_delete(supports: frozenset[str]) -> frozenset[str]:
    """Omit ZooKeeper's `delete` from a system's operations, because it takes a path and no key."""
    return supports - {"delete"} if "setData" in supports else supports


def numbered_keys(count: int) -> list[int]:
    """Return the keys 1 to `count`."""
    return list(range(1, count + 1))


def key_node_pairs(keys: Sequence[Any], nodes: Sequence[NodeId]) -> list[tuple[Any, NodeId]]:
    """Return every `(key, node)` pair for the final reads, ordered by key."""
    return [(key, node) for key in keys for node in nodes]


def copy_with(component: Any, **attributes: Any) -> Any:
    """Return a shallow copy of a component with the given attributes replaced."""
    clone = copy(component)
    for name, value in attributes.items():
        if not hasattr(clone, name):
            raise AttributeError(f"{type(clone).__name__} has no attribute {name!r} to replace")
        setattr(clone, name, value)
    return clone


class SeededVariant(Struct, frozen=True):
    """A variant of a system or workload with a seeded bug or a harmless change.

    The variants are in bench/bugs/. Only build/seeded_bugs.py and
    `python -m bench.bugs` load them. Checkers must not know that a variant is running.

    Attributes:
        description: One line that describes the change.
        kind: `SAFETY`, `LIVENESS` or `CORRECT`.
        apply: Takes the unmodified system or workload, and returns the modified one.
        plans: The plans that a campaign runs to find the bug, as paths in plans/ without ".yaml",
            such as "recipes/lock".
        detected_by: The checker that is expected to detect the bug, or "invariants".
        options: Additional system options for those plans.
    """

    description: str
    kind: str
    apply: Callable[[Any], Any]
    plans: tuple[str, ...]
    detected_by: str = ""
    options: dict[str, Any] = {}


class SystemInfo(Struct, frozen=True):
    """What reports say about the system under test, beyond what its plan contains.

    Attributes:
        name: The display name. For a program, this is the name of its executable.
        driver: The driver that ran the system.
        seeded_bugs: The variants that the plan installs in the system and the workload, by name.
        size_description: How large the system is, such as "5 nodes".
    """

    name: str
    driver: DriverKind
    seeded_bugs: Mapping[str, SeededVariant]
    size_description: str
