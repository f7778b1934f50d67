"""A workload: what clients do, and how to judge it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from copy import copy
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.options import Options
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.state_machine import ClientStateMachine
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId

if TYPE_CHECKING:
    from weaklink.harness.contracts.checker import Checker

SAFETY = "safety"  # breaks a promise: some checker or invariant must catch it
LIVENESS = "liveness"  # slows or stalls only: judged by availability, never by what was answered
CORRECT = "correct"  # keeps every promise, otherwise than usual: must never be accused


class WorkloadOptions(Options):
    """The base class of the options of built-in workloads.

    Attributes:
        service: The service that the clients connect to, if the system has several.
    """

    service: str | UnsetType = UNSET


class Workload(Struct, frozen=True):
    """Built by `workloads.REGISTRY[name](options, nodes=..., rng=...)`.

    `required_operations` are the operations (f) a system must support. `generator` is what clients do until time
    is up, `final_generator` what they do after recovery (the final reads). `checkers` judge the history.
    `system_options` are passed to the system's factory (for example {"read_mode": "sync"}).
    `pipeline` processes share one client and so one session, and have operations open at the same
    time. `wrap(core, me, rng)` puts a client of the workload's own around the system's: a recipe,
    which makes several of the system's operations of one of its own (see
    harness.client.composite_ops); `required_operations` then names the system's operations, not the workload's,
    and `workload_operations` the workload's own, of which a plan's `thresholds` wants to see some (empty: all of
    `required_operations`). A system that supports all of `native_operations` does them itself, without `wrap_client`. `roles` are
    those of nodes that its clients turn to; `keys` is how many it uses, `rate` how many operations
    a second there are where a plan does not say. It is `supports_op_list` if its checkers are right about
    any list of its operations, in any order and without the final reads: then a plan's `ops` may
    spell them out. It is `supports_pinned_clients` if any client may be handed any operation that it makes, at any
    node: then a plan may have witnesses.
    `exports` write the history in other formats, each to the path of its name in the run directory.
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
    roles: frozenset[str] = frozenset()
    keys: int = 1
    rate: float = 0.0
    supports_op_list: bool = False
    supports_pinned_clients: bool = False
    min_clients: int = 1
    exports: Mapping[str, Callable[[History, Path], None]] = {}

    def for_system(self, supports: frozenset[str]) -> Workload:
        """The workload as a system that supports these operations is to do it."""
        if not self.native_operations or not self.native_operations <= supports:
            return self
        return replace(self, required_operations=self.native_operations, wrap_client=None)


def numbered_keys(count: int) -> list[int]:
    """Return the keys 1 to `count`."""
    return list(range(1, count + 1))


def key_node_pairs(keys: Sequence[Any], nodes: Sequence[NodeId]) -> list[tuple[Any, NodeId]]:
    """Final reads: every key through every node, key by key."""
    return [(key, node) for key in keys for node in nodes]


def copy_with(component: Any, **attributes: Any) -> Any:
    """A copy of what was built, with these attributes replaced."""
    clone = copy(component)
    for name, value in attributes.items():
        if not hasattr(clone, name):
            raise AttributeError(f"{type(clone).__name__} has no attribute {name!r} to replace")
        setattr(clone, name, value)
    return clone


class SeededVariant(Struct, frozen=True):
    """A system or workload with one thing changed, be it a bug or a harmless difference.

    The variants are in bench/bugs/; only runner/seeded_bugs.py and `weaklink bugs` look there.
    Nothing that judges may know that a variant runs.

    `description` says in one line what is wrong (or other), `kind` is safety, liveness or correct.

    `make(built)` is given the plain system (or workload) that the options make, and returns the one
    with the change. `plans` are names of plans (files of plans/ without .yaml, such as
    "zookeeper-sync-reads" or "recipes/lock") under which a campaign looks for it, `options` what it
    adds to their system's options; `detected_by` the checker (or "invariants") that is expected to
    see it.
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
    """

    name: str
    driver: DriverKind
    seeded_bugs: Mapping[str, SeededVariant] = {}
