"""Find out whether a system can run a plan's workload, and which ones it can run instead."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from random import Random

from weaklink import workloads
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError, options_type
from weaklink.harness.base.suggestions import find_misspelling
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import StateMachineSystem, System, is_import_path
from weaklink.harness.interfaces.workload import Workload, omit_znode_delete
from weaklink.harness.plan.schema import Plan


def find_support_error(plan: Plan, workload: Workload | None, system: System) -> OptionError | None:
    """Return an error if the system cannot run the workload that the plan names.

    Args:
        plan: The plan.
        workload: Its workload, or None if the name or the options are invalid.
        system: Its system.
    """
    name = plan.workload.name
    if plan.has_opaque_operations:
        return None
    if workload is not None:
        if workload.value_size and not isinstance(system, StateMachineSystem):
            message = "only state machines, such as `raft` and `craq`, support this option"
            return OptionError(("workload", "value_size"), message, OptionCode.UNSUPPORTED)
        if plan.workload.options.get("delete_ratio") and not is_import_path(name):
            if error := _find_deletion_error(plan, workload, system):
                return error
        if _can_run(system, workload):
            return None
        return _make_unsupported_error(plan, workload, system)
    if is_import_path(name):
        return None

    runnable = list_runnable_workloads(system)
    namesake = _find_namesake(name, runnable)
    if name not in workloads.REGISTRY:
        hint = suggest_spelling(namesake or name, runnable or workloads.REGISTRY)
        message = f"unknown workload {name!r}: {hint}"
        return OptionError(("workload", "name"), message, OptionCode.UNKNOWN_NAME)
    if namesake and name not in runnable:  # The options are probably those of the namesake.
        return _make_unsupported_error(plan, _build_with_defaults(name), system)
    return None


def _find_deletion_error(plan: Plan, workload: Workload, system: System) -> OptionError | None:
    """Return an error if the system lacks only the operation that `delete_ratio` adds."""
    missing = workload.required_operations - omit_znode_delete(system.supports)
    if not missing or not missing <= {"delete", "remove"}:
        return None
    message = f"{plan.system.name!r} does not support `{min(missing)}` in this workload"
    return OptionError(("workload", "delete_ratio"), message, OptionCode.UNSUPPORTED)


def list_runnable_workloads(system: System) -> list[str]:
    """Return the built-in workloads whose operations the system supports. This imports them all."""
    return [name for name in workloads.IMPORT_PATHS if _can_run(system, _build_with_defaults(name))]


def list_sendable_operations(system: System) -> dict[str, frozenset[str]]:
    """Return the operations that each of the runnable workloads sends to a system by default."""
    return {
        name: _build_with_defaults(name).for_system(system.supports).required_operations
        for name in list_runnable_workloads(system)
    }


def _can_run(system: System, workload: Workload) -> bool:
    return workload.for_system(system.supports).required_operations <= system.supports


@cache
def _build_with_defaults(name: str) -> Workload:
    factory = workloads.REGISTRY[name]
    options_class = options_type(factory)
    assert options_class is not None, f"the workload {name} does not declare its options"
    return factory(options_class(), nodes=("n1",), rng=Random(0))


def _find_namesake(name: str, candidates: Sequence[str]) -> str | None:
    """Return the candidate that ZooKeeper's recipes or Maelstrom call `name`, if there is one."""
    for prefix in (workloads.RECIPE_PREFIX, workloads.MAELSTROM_PREFIX):
        if prefix + name in candidates:
            return prefix + name
    return None


def _make_unsupported_error(plan: Plan, workload: Workload, system: System) -> OptionError:
    missing = workload.required_operations - system.supports
    if isinstance(system, ExternalSystem):  # It can implement these instead of `txn`.
        missing = workload.native_operations - system.supports or missing
    name = plan.workload.name
    message = (
        f"{plan.system.name!r} cannot run {name!r}, because it does not support "
        f"{', '.join(sorted(missing))}"
    )
    for f in sorted(missing):
        if similar := find_misspelling(f, sorted(system.supports)):
            message += f" (is {similar!r} meant to be {f!r}?)"

    runnable = [other for other in list_runnable_workloads(system) if other != name]
    if workload.rounds and not plan.workload.options.get("requests"):
        message += ". List requests that it supports in the workload's option `requests`"
    elif namesake := _find_namesake(name, runnable):
        message += f". Did you mean {namesake!r}? It can run {', '.join(runnable)}"
    elif runnable:
        message += f". It can run {', '.join(runnable)}"
    else:
        message += f". It supports {', '.join(sorted(system.supports)) or 'only custom operations'}"
    return OptionError(("workload",), message, OptionCode.UNSUPPORTED)
