"""Translate between the faults that a system declares and the faults of a plan.

A declaration uses the names of a plan's faults, and three more for options that destroy data:
`wipe`, `silent-wipe` and `corrupt-last`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from weaklink.harness.base.durations import MS, format_ms
from weaklink.harness.base.rng import log_uniform
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis.catalog import (
    CORRUPT_FILE,
    MAINTENANCE,
    STALL,
    AdminRequest,
    get_declared_name,
    get_fault_type,
    list_fault_names,
)
from weaklink.nemesis.targets import to_explicit_form
from weaklink.nemesis.tolerance import NO_LIMIT, FaultLimit
from weaklink.nemesis.validation.declarations import list_default_faults

RECONFIGURATIONS = list_fault_names(lambda fault: fault.request is AdminRequest.CHANGE)
# The entries of a plan that destroy a node's data. Each is applied to one node at a time.
DISK_LOSSES = {
    "wipe": ComponentSpec("kill", {"wipe": True}),
    "silent-wipe": ComponentSpec("kill", {"silent_wipe": True}),
    "corrupt": ComponentSpec("corrupt", {}),
    "corrupt-last": ComponentSpec("corrupt", {"last": True}),
}
MAX_CLOCK_STEP_MS = 600_000


def find_tolerated_faults(
    system: System, base_faults: Sequence[ComponentSpec]
) -> Mapping[str, FaultLimit]:
    """Return the faults that generated plans may use with any settings of `system`, by name.

    A system that declares none gets the default faults, and those of its base plans that leave
    clocks and disks alone. Stalls are generated separately; see `stalls`.
    """
    capabilities = system.capabilities
    if capabilities.tolerated_faults:
        return capabilities.tolerated_faults
    names = list_default_faults(system)
    for fault in base_faults:
        name = get_declared_name(fault.name, fault.options)
        fault_type = get_fault_type(name)
        is_risky = name in DISK_LOSSES or fault_type.moves_clocks or fault_type.acts_on_disks
        if not is_risky and name != STALL.name:
            names.append(name)
    return {name: NO_LIMIT for name in names if name not in capabilities.excluded_faults}


def is_reusable(fault: ComponentSpec, tolerated: Mapping[str, FaultLimit]) -> bool:
    """Return whether a base plan's fault is certain to be tolerated in another cluster."""
    name = get_declared_name(fault.name, fault.options)
    if name not in tolerated or name in (*DISK_LOSSES, CORRUPT_FILE.name):
        return False
    if tolerated[name].minority_only:
        return False
    return not get_fault_type(name).moves_clocks or tolerated[name].max_clock_step is None


def sample_declared_fault(
    name: str, system: System, failover_ms: float, rng: Random, node: NodeId = ""
) -> ComponentSpec:
    """Sample the targets and options of a fault within its declared limit, without a schedule.

    `node` selects the service whose maintenance tasks are used, if not the main one.
    """
    tolerated = system.capabilities.tolerated_faults
    limit = tolerated.get(name, NO_LIMIT)
    if name == "move-shards":
        options = {"shards": system.capabilities.shards, "slots": rng.choice((1, 8, 16, 32))}
        return ComponentSpec(name, options)
    if name == "transfer":
        return ComponentSpec(name, {"targets": "one"})

    candidates = ["one", *list_leading_roles(system)]
    if not limit.replicas_only and name != "membership":
        candidates += rng.sample(system.managers, min(2, len(system.managers)))
    if name not in DISK_LOSSES:
        candidates += ["minority"] if name in ("membership", "partition") else ["majority", "all"]
    targets = to_explicit_form(rng.sample(candidates, rng.randint(1, min(3, len(candidates)))))

    if name == "corrupt" and "silent-wipe" in tolerated and rng.random() < 0.5:
        fault = ComponentSpec(name, {"silent_wipe": True})
    elif name == MAINTENANCE.name and (
        tasks := list_maintenance_tasks(system, node or system.nodes[0])
    ):
        fault = ComponentSpec(name, {"task": rng.choice(tasks)})
    elif name == "membership" and len(system.nodes) == 2:  # The default would skip every removal.
        fault = ComponentSpec(name, {"min_members": 1})
    elif name in DISK_LOSSES:
        fault = DISK_LOSSES[name]
    else:
        fault = ComponentSpec(name, _sample_options(name, limit, failover_ms, rng))
    return ComponentSpec(fault.name, {"targets": targets, **fault.options})


def list_maintenance_tasks(system: System, node: NodeId) -> Sequence[str]:
    """Return the tasks that the `maintenance` fault can run on `node`."""
    if not isinstance(system, ExternalSystem):
        return ()
    return system.service_of(node).capabilities.maintenance_tasks


def list_leading_roles(system: System) -> list[str]:
    """Return the roles of replicas whose failure needs a failover."""
    return sorted(system.roles & {"head", "tail"} or system.roles & {"leader"})


def _sample_options(
    name: str, limit: FaultLimit, failover_ms: float, rng: Random
) -> dict[str, Any]:
    interval = format_ms(max(1, failover_ms * log_uniform(rng, 0.02, 1.5)))
    match name:
        case "membership":
            return {"min_members": rng.choice((1, 2, 2))}
        case "restart" | "replace":
            return {"node_interval": interval}
        case "slow-disk":
            return {"delay": interval}
        case "io-error":
            return _sample_io_error(limit, rng)
        case "packet":
            effects: list[dict[str, Any]] = [
                {"delay": interval, "jitter": interval, "reorder": 0.3},
                {"loss": rng.choice((0.05, 0.3, 0.8))},
                {"duplicate": 1, "duplicate_delay": format_ms(failover_ms * rng.uniform(1, 12))},
            ]
            return {**rng.choice(effects), "clients": rng.random() < 0.5}
        case "bump-clock":
            return {"delta": _sample_clock_step(limit, failover_ms, rng)}
        case "strobe-clock":
            return {"delta": _sample_clock_step(limit, failover_ms, rng), "period": interval}
    return {}


def _sample_io_error(limit: FaultLimit, rng: Random) -> dict[str, Any]:
    options: dict[str, Any] = {"call": rng.choice(("sync", "sync", "write"))}
    if limit.files:
        options["files"] = rng.choice(limit.files)
    if rng.random() < 0.5:  # A retry then succeeds at once.
        options["count"] = 1
    return options


def _sample_clock_step(limit: FaultLimit, failover_ms: float, rng: Random) -> str:
    if limit.max_clock_step is None:
        largest = rng.choice((8 * failover_ms, MAX_CLOCK_STEP_MS))
        step = log_uniform(rng, failover_ms / 4, largest)
    else:
        step = limit.max_clock_step // MS * rng.choice((1, rng.random()))
    return rng.choice(("", "-")) + format_ms(max(1, step))
