"""Check that the components of a plan fit together.

The workload, the faults and the driver each require something of the system. The functions here
compare that with the system's capabilities, and yield errors with paths from the top of the plan.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.findings import FindingCode
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.base.package_codes import PACKAGE_CODES
from weaklink.harness.base.suggestions import find_suggestion
from weaklink.harness.build.system_config import (
    check_log_services,
    check_single_program,
    runs_as_service,
)
from weaklink.harness.build.workload_builder import DeclaredCheck
from weaklink.harness.drivers.sim import message_costs
from weaklink.harness.interfaces.driver import select_driver
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.performance import LIMITS_CHECK
from weaklink.harness.interfaces.stdio_node import StdioSystem
from weaklink.harness.interfaces.system import (
    System,
    all_node_ids,
    check_node,
    is_import_path,
    short_name,
)
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.plan.kind import STANDARD_KIND
from weaklink.harness.plan.schema import UNLIMITED_RATE, Plan, ScheduledOp
from weaklink.nemesis.catalog import DataEffect
from weaklink.nemesis.validation.kinds import has_data_effect, iter_known_faults
from weaklink.systems import get_system_traits

# The checks that a run may perform although neither its plan nor its workload names them.
AUTOMATIC_CHECKS = frozenset(
    {
        "assertions",
        "availability",
        "completeness",
        "convergence",
        "corruption",
        "coverage",
        "effects",
        "evidence",
        "faults-applied",
        "invariants",
        "limits",
        "liveness",
        "logs",
        "node-crashes",
        "operation-assertions",
        "single-leader",
        "stats",
    }
)


def check_workload(plan: Plan, workload: Workload, system: System | None) -> Iterator[OptionError]:
    """Yield an error for each way in which a workload conflicts with the system or the plan."""
    if system:
        yield from _check_system_support(plan, workload, system)
    yield from _check_workload_options(plan, workload)
    yield from _check_clients(plan, workload)
    if plan.route and system:
        yield from _check_route(plan, workload, system)
    if plan.stop_on:
        yield from _check_stop_on(plan, workload)
    yield from _check_ops(plan, workload, system)
    yield from _check_limits(plan, workload)


def _check_limits(plan: Plan, workload: Workload) -> Iterator[OptionError]:
    """Yield an error for each limit that no run of the plan could meet."""
    op_names = workload.workload_operations or workload.required_operations
    rate = plan.resolve_rate(workload.rate)
    for index, limit in enumerate(plan.limits):
        path = ("limits", index)
        # The operations of user code are unknown until it is imported.
        if op_names and limit.operation is not None and limit.operation not in op_names:
            hint = suggest_spelling(limit.operation, op_names)
            message = f"the workload has no operation {limit.operation!r}: {hint}"
            yield OptionError((*path, "operation"), message, OptionCode.UNKNOWN_NAME)
        if plan.ops is None and limit.min_throughput and limit.min_throughput > rate:
            message = f"clients send only {rate:g} operations per second: increase `rate`"
            yield OptionError((*path, "min_throughput"), message, OptionCode.CONFLICT)


def _check_system_support(plan: Plan, workload: Workload, system: System) -> Iterator[OptionError]:
    """Yield an error if the system lacks a role or keys that the workload needs."""
    if unknown_roles := workload.roles - system.roles:
        hint = suggest_spelling(min(unknown_roles), {*system.nodes, *system.roles})
        message = f"{plan.system.name!r} has no node or role {min(unknown_roles)!r}: {hint}"
        yield OptionError(("workload", "readers", "node"), message, OptionCode.UNKNOWN_NAME)

    if isinstance(system, ExternalSystem) and plan.workload.name == "cas-register":
        is_undecided = "cas_missing_keys" not in plan.workload.options
        if is_undecided and "cas" in system.client_settings.user_defined_operations:
            message = (
                "say whether the client's `cas` can create a key, when the old value is null. If "
                "not, write `workload: {name: cas-register, cas_missing_keys: false}`, and "
                "otherwise set that option to true"
            )
            yield OptionError(("workload",), message, OptionCode.MISSING_KEY)

    if isinstance(system, ExternalSystem) and (workload.keys > 1 or workload.replaces_keys):
        keyless = system.client_settings.keyless_operations
        # A release needs no key, because the token identifies the lock.
        if missing_key := sorted(
            (workload.workload_operations or workload.required_operations) & keyless - {"release"}
        ):
            if workload.keys > 1:
                problem = f"the workload has {workload.keys} keys"
                remedy = "set `keys: 1`"
            else:
                problem = "the workload replaces its key"
                remedy = "remove `writes_per_key`"
            message = (
                f"{problem}, but {{key}} is missing in {', '.join(missing_key)}: "
                f"add the placeholder to those requests, or {remedy}"
            )
            yield OptionError(("workload",), message, OptionCode.CONFLICT)


def _check_workload_options(plan: Plan, workload: Workload) -> Iterator[OptionError]:
    # The workload's checkers rely on the options that it forwards, so the system must agree.
    system_options = plan.system.options
    forwarded = workload.system_options
    for name, value in plan.workload.options.items():
        if name in forwarded and name in system_options and value != system_options[name]:
            message = (
                f"{value!r} conflicts with system.{name}, which is {system_options[name]!r}: set "
                "only one"
            )
            yield OptionError(("workload", name), message, OptionCode.CONFLICT)
    is_built_in = not is_import_path(plan.workload.name)
    has_services = get_system_traits(plan.system.name).has_services
    if is_built_in and "service" in plan.workload.options and not has_services:
        message = "requires a system with `services`"
        yield OptionError(("workload", "service"), message, OptionCode.UNSUPPORTED)


def _check_clients(plan: Plan, workload: Workload) -> Iterator[OptionError]:
    """Yield the errors in the rate, the number and the pinning of the clients."""
    if plan.burst_on_role_change and plan.resolve_rate(workload.rate) == UNLIMITED_RATE:
        message = "requires a limited `rate`: clients already run at full speed"
        yield OptionError(("burst_on_role_change",), message, OptionCode.CONFLICT)
    if plan.concurrency < workload.min_clients:
        message = f"with these options, the workload needs {workload.min_clients} clients or more"
        yield OptionError(("concurrency",), message, OptionCode.CONFLICT)
    if plan.concurrency % workload.pipeline:
        message = (
            f"{plan.concurrency} is not a multiple of the workload's pipeline depth, "
            f"{workload.pipeline}"
        )
        yield OptionError(("concurrency",), message, OptionCode.CONFLICT)
    if plan.pinned_clients and any(op.f for op in plan.ops or ()):
        message = (
            "cannot be combined with `ops`, which already assigns operations to clients and nodes"
        )
        yield OptionError(("pinned_clients",), message, OptionCode.CONFLICT)
    elif plan.pinned_clients and not workload.supports_pinned_clients:
        message = f"the clients of the workload {plan.workload.name} cannot be moved between nodes"
        yield OptionError(("pinned_clients",), message, OptionCode.UNSUPPORTED)
    elif len(plan.pinned_clients) >= plan.concurrency:
        problem = f"{len(plan.pinned_clients)} of the {plan.concurrency} clients are pinned"
        message = f"{problem}: at least one client must stay unpinned"
        yield OptionError(("pinned_clients",), message, OptionCode.CONFLICT)


def _check_route(plan: Plan, workload: Workload, system: System) -> Iterator[OptionError]:
    """Yield an error if requests cannot be routed, or if a target is neither a node nor a role."""
    if not workload.supports_pinned_clients:
        message = f"the clients of the workload {plan.workload.name} cannot be moved between nodes"
        yield OptionError(("route",), message, OptionCode.UNSUPPORTED)
    roles = set(system.roles)
    if isinstance(system, ExternalSystem):
        roles = set(system.service_of(system.nodes[0]).roles)
    if "head" in roles:  # A matrix may compare a chain with systems that have a leader.
        roles = {"head", "middle", "tail", "leader"}
    targets = {*system.nodes, *roles} - {"manager"}
    for key, target in (("writes", plan.route.writes), ("reads", plan.route.reads)):
        if target is None or target in targets:
            continue
        message = f"expected a node or a role of {plan.system.name!r}: "
        if roles:
            message += suggest_spelling(target, targets)
        else:
            message += "it reports no roles. Name a node, or give the program a `role`"
        yield OptionError(("route", key), message, OptionCode.UNKNOWN_NAME)


def _check_stop_on(plan: Plan, workload: Workload) -> Iterator[OptionError]:
    if has_data_effect(plan, DataEffect.ROLLS_BACK):
        message = (
            "cannot be combined with the `restore` fault: the writes that it rolls back are "
            "known only after the run"
        )
        yield OptionError(("stop_on",), message, OptionCode.CONFLICT)
    if not any(hasattr(checker, "create_online_checker") for checker in workload.checkers.values()):
        message = (
            f"the workload {plan.workload.name!r} has no check that can be made during the run"
        )
        yield OptionError(("stop_on",), message, OptionCode.UNSUPPORTED)


def _check_ops(plan: Plan, workload: Workload, system: System | None) -> Iterator[OptionError]:
    """Yield the errors in a plan's `ops` list: unknown operations, clients or nodes."""
    ops = {index: op for index, op in enumerate(plan.ops or ()) if op.f}
    if ops and not workload.supports_op_list:
        problem = f"the workload {plan.workload.name!r} generates its own operations"
        message = f"{problem}: list only their start times, such as {{at: 1s}}"
        yield OptionError(("ops",), message, OptionCode.UNSUPPORTED)
        return
    if ops and len(ops) < len(plan.ops or ()):
        message = "either every entry must name its operation with `f`, or none may"
        yield OptionError(("ops",), message, OptionCode.CONFLICT)
    op_names = workload.workload_operations or workload.required_operations
    nodes = all_node_ids(system) if system else ()
    is_built_in = not is_import_path(plan.workload.name)
    for index, op in ops.items():
        if op.f not in op_names:
            hint = suggest_spelling(op.f, op_names)
            message = f"the workload {plan.workload.name!r} has no operation {op.f!r}: {hint}"
            yield OptionError(("ops", index, "f"), message, OptionCode.UNKNOWN_NAME)
        if is_built_in:
            yield from _check_arguments(("ops", index), op)
        if op.client is not None and op.client >= plan.concurrency:
            message = f"requires a `concurrency` of {op.client + 1}; clients are numbered from 0"
            yield OptionError(("ops", index, "client"), message, OptionCode.CONFLICT)
        if op.node and nodes:
            yield from check_node(("ops", index, "node"), op.node, nodes)


def _check_arguments(path: OptionPath, op: ScheduledOp) -> Iterator[OptionError]:
    """Yield an error if the key or value of an operation in a plan's `ops` is malformed.

    Otherwise, a node that crashed on the malformed request would be reported as a bug.
    """

    def is_list(value: object, length: int) -> bool:
        return isinstance(value, list | tuple) and len(value) == length

    if isinstance(op.key, list | dict):
        yield OptionError((*path, "key"), f"expected a number or a string, got {op.key!r}")
    if op.f == "cas" and not is_list(op.value, 2):
        yield OptionError((*path, "value"), f"expected [old, new], got {op.value!r}")
    micro_ops = op.value if isinstance(op.value, list | tuple) else [None]
    if op.f == "txn" and not all(is_list(micro_op, 3) for micro_op in micro_ops):
        message = f"expected micro-operations such as [[r, 1, null]], got {op.value!r}"
        yield OptionError((*path, "value"), message)


def check_driver(plan: Plan, system: System | None) -> Iterator[OptionError]:
    """Yield the errors in a plan's `driver`, `hosts`, `service_times` and `driver_options`."""
    from weaklink.harness.build.driver_options import check_driver_options

    driver = select_driver(plan.driver, system).capabilities
    if plan.hosts != "local" and not driver.supports_hosts:
        message = "the simulator has no hosts: use `driver: live` (--driver live)"
        yield OptionError(("hosts",), message, OptionCode.UNSUPPORTED)
    if plan.driver is DriverMode.VM:
        yield from _check_guest_plan(plan)
    if plan.service_times and not driver.supports_service_times:
        message = "service times are supported only for simulated state machine systems"
        yield OptionError(("service_times",), message, OptionCode.UNSUPPORTED)
    elif system:
        yield from message_costs.check_service_times(plan.service_times, system)
    if isinstance(system, ExternalSystem):
        from weaklink.harness.build.external_validation import check_external_system

        yield from check_external_system(plan, system)
    elif system and driver.runs_processes and plan.system.name.startswith("__main__:"):
        message = (
            f"each node must import {short_name(plan.system.name)}: move it from __main__ to an "
            "importable module"
        )
        yield OptionError(("system",), message, OptionCode.UNSUPPORTED)
    if isinstance(system, StdioSystem):
        yield from _check_stdio_system(plan, system)
    yield from check_driver_options(plan, system)


def _check_guest_plan(plan: Plan) -> Iterator[OptionError]:
    """Yield an error for each part of a plan that cannot run inside the guest of `vm`."""
    if not isinstance(plan.hosts, str):
        message = "the driver `vm` has no network to reach SSH hosts: use `hosts: namespaces`"
        yield OptionError(("hosts",), message, OptionCode.UNSUPPORTED)
    if plan.kind != STANDARD_KIND:
        message = "the driver `vm` does not run application tests: use `driver: live` or `sim`"
        yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)


def _check_stdio_system(plan: Plan, system: System) -> Iterator[OptionError]:
    """Yield an error for each driver, host or fault that Maelstrom-style programs cannot use."""
    nodes = f"nodes of {system.name!r}"
    if plan.driver not in system.drivers:
        message = f"{nodes} are programs, which cannot be simulated: use `driver: live`"
        yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)
    if plan.hosts != "local":
        message = f"{nodes} can run only on this machine: use `hosts: local`"
        yield OptionError(("hosts",), message, OptionCode.UNSUPPORTED)
    for path, fault, fault_type in iter_known_faults(plan):
        if fault_type.moves_clocks or fault_type.acts_on_disks:
            message = (
                f"{system.name!r} does not support {fault.name}, only network and process faults"
            )
            yield OptionError(path, message, OptionCode.UNSUPPORTED)


def check_checkers(
    plan: Plan,
    workload: Workload | None,
    system: System | None,
    declared: Sequence[DeclaredCheck],
    automatic: Sequence[str],
) -> Iterator[OptionError]:
    """Yield an error for each unknown name in a plan's `checkers`, `expect` or `logs.services`.

    An expectation for a checker that does not run is an error, because it would always be met.
    `declared` and `automatic` are the checks that the plan's `WorkloadBuilder` adds.
    """
    from weaklink.checker import REGISTRY

    if system:
        yield from check_log_services(plan, () if runs_as_service(plan) else system.services)
        yield from check_single_program(plan)
    for i, name in enumerate(plan.checkers):
        if name not in REGISTRY and not is_import_path(name):
            message = f"unknown checker {name!r}: {suggest_spelling(name, set(REGISTRY))}"
            yield OptionError(("checkers", i), message, OptionCode.UNKNOWN_NAME)

    yield from _check_unique_names(plan, workload, declared)

    running = _list_running_checks(plan, workload, system)
    running.update(automatic, (check.name for check in declared))
    for name, verdict in plan.expect.items():
        path = ("expect", name)
        if name not in running and name in REGISTRY:
            message = f"this check is not enabled; add it with `checkers: [{name}]`"
            yield OptionError(path, message, OptionCode.UNKNOWN_NAME)
        elif name not in running:
            message = f"unknown checker {name!r}: {suggest_spelling(name, running)}"
            yield OptionError(path, message, OptionCode.UNKNOWN_NAME)
        if name == "faults-applied" and verdict != Verdict.VALID:
            message = (
                "this check cannot be expected to fail: to allow faults that are never applied, "
                "set `thresholds: {all_faults_applied: false}`"
            )
            yield OptionError(path, message, OptionCode.INVALID_VALUE)
        if isinstance(verdict, tuple):
            yield from _check_expected_findings(plan, name, verdict)


def _check_expected_findings(plan: Plan, check: str, names: Sequence[str]) -> Iterator[OptionError]:
    """Yield an error for each of `names` that no built-in checker reports."""
    from weaklink.checker.transactions.explanation import ANOMALY_NAMES

    if any(map(is_import_path, (plan.workload.name, *plan.checkers))):
        return  # The user's checkers may have their own codes.
    known = {*map(str, FindingCode), *map(str, ErrorCode), *ANOMALY_NAMES}
    for package in PACKAGE_CODES.values():
        known.update(map(str, package.findings + package.errors))
    for index, name in enumerate(names):
        if name not in known:
            suggestion = find_suggestion(name, known)
            hint = suggestion.question if suggestion else "see the `findings` in results.json"
            message = f"unknown finding code or anomaly {name!r}: {hint}"
            yield OptionError(("expect", check, index), message, OptionCode.UNKNOWN_NAME)


def _check_unique_names(
    plan: Plan, workload: Workload | None, declared: Sequence[DeclaredCheck]
) -> Iterator[OptionError]:
    """Yield an error for each of the user's checks that has the name of another check.

    Verdicts are stored by name, so one of the two would be lost.
    """
    checks: list[tuple[OptionPath, str, str]] = []
    if workload:
        names = sorted(workload.checkers.keys() - {"availability"})  # It may bring its own.
        checks += [(("workload",), name, "the workload's checker") for name in names]
    for index, reference in enumerate(plan.checkers):
        if is_import_path(reference):
            checks.append((("checkers", index), short_name(reference), f"the checker {reference}"))
    checks += declared

    added = {name for name in plan.checkers if not (workload and name in workload.checkers)}
    owners = dict.fromkeys(AUTOMATIC_CHECKS | added, "a built-in check")
    for path, name, owner in checks:
        if name in owners:
            message = f"{owner} has the same name as {owners[name]}, {name!r}: rename it"
            yield OptionError(path, message, OptionCode.CONFLICT)
        owners.setdefault(name, owner)


def _list_running_checks(plan: Plan, workload: Workload | None, system: System | None) -> set[str]:
    """Return the names of all checks that a run of the plan may perform."""
    from weaklink.checker.run.node_reports import NO_DATA_REASONS

    # The checkers of an invalid workload are unknown, so accept every name.
    workload_checkers = workload.checkers if workload else plan.expect
    running = {
        "faults-applied",
        "stats",
        "availability",
        "invariants",
        "liveness",
        "node-crashes",
        *NO_DATA_REASONS,
        *workload_checkers,
    }
    running |= {short_name(name) for name in plan.checkers}
    running |= plan.declared_checks
    if plan.limits:
        running.add(LIMITS_CHECK)
    if has_data_effect(plan, DataEffect.DAMAGES):
        running.add("corruption")
    if system is None or system.reports_state:
        running.add("convergence")
    return running
