"""Check that a workload fits its system, and the keys of the plan that shape its operations.

The errors have paths from the top of the plan.
"""

from __future__ import annotations

from collections.abc import Iterator

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.same_state import CaseRequest
from weaklink.harness.interfaces.system import System, all_node_ids, check_node, is_import_path
from weaklink.harness.interfaces.workload import Workload, omit_znode_delete
from weaklink.harness.plan.schema import UNLIMITED_RATE, Plan, ScheduledOp
from weaklink.nemesis.validation.conflicts import check_online_checking


def check_workload(
    plan: Plan, workload: Workload, system: System | None, *, has_services: bool
) -> Iterator[OptionError]:
    """Yield an error for each way in which a workload conflicts with the system or the plan.

    `has_services` says whether the plan's kind of system has several services.
    """
    if system:
        yield from _check_system_support(plan, workload, system)
    yield from _check_workload_options(plan, workload, has_services=has_services)
    yield from _check_clients(plan, workload)
    if plan.route and system:
        yield from _check_route(plan, workload, system)
    if plan.stops_at_violation:
        yield from _check_stop_on(plan, workload)
    if workload.rounds:
        yield from _check_rounds(plan, workload, system)
    yield from _check_ops(plan, workload, system)
    yield from _check_limits(plan, workload)


def _check_rounds(plan: Plan, workload: Workload, system: System | None) -> Iterator[OptionError]:
    """Yield an error if the run has no quiet moments, or no dumps to compare in them."""
    if plan.nemesis and not plan.has_episodes:
        message = (
            f"the workload {workload.name} compares dumps between faults, so it needs episodes: "
            "write `nemesis: standard`, or give each fault an `episode`"
        )
        yield OptionError(("nemesis",), message, OptionCode.CONFLICT)
    if plan.ops is not None:
        message = f"the workload {workload.name} takes its operations from `workload.requests`"
        yield OptionError(("ops",), message, OptionCode.CONFLICT)
    if system is None:
        return
    if not system.reports_state:
        message = f"the workload {workload.name} needs a system with a `dump`"
        yield OptionError(("workload",), message, OptionCode.UNSUPPORTED)
    elif isinstance(system, ExternalSystem) and plan.driver.is_simulated:
        message = f"the workload {workload.name} needs `driver: live` or `vm` to read a `dump`"
        yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)
    else:
        yield from workload.rounds.find_errors()
        for index, request in enumerate(workload.rounds.requests):
            path = ("workload", "requests", index)
            yield from _check_arguments(path, request)
            if request.f in system.supports - omit_znode_delete(system.supports):
                if not isinstance(request.value, list):
                    yield OptionError((*path, "value"), "expected [path, version] of a znode")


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
                option = "renew_keys" if "renew_keys" in plan.workload.options else "writes_per_key"
                remedy = f"remove `{option}`"
            message = (
                f"{problem}, but {{key}} is missing in {', '.join(missing_key)}: "
                f"add the placeholder to those requests, or {remedy}"
            )
            yield OptionError(("workload",), message, OptionCode.CONFLICT)


def _check_workload_options(
    plan: Plan, workload: Workload, *, has_services: bool
) -> Iterator[OptionError]:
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


def list_prefix_checks(workload: Workload) -> list[str]:
    """Return the names of a workload's checks for which a violation is final at any moment."""
    from weaklink.checker.linearizability.checker import LinearizabilityChecker  # Slow to import.

    return [
        name
        for name, checker in workload.checkers.items()
        if workload.supports_op_list or isinstance(checker, LinearizabilityChecker)
    ]


def _check_stop_on(plan: Plan, workload: Workload) -> Iterator[OptionError]:
    yield from check_online_checking(plan)
    if not list_prefix_checks(workload):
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


def _check_arguments(path: OptionPath, op: ScheduledOp | CaseRequest) -> Iterator[OptionError]:
    """Yield an error if the key or value of an operation that a plan lists is malformed.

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
