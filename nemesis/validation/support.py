"""Check that a system has the operations, triggers and targets that a fault needs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.interfaces.external_protocols import SupportsBackup
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.stdio_node import StdioSystem
from weaklink.harness.interfaces.system import System, all_node_ids
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import (
    MAINTENANCE,
    QUORUM_SAFE,
    REMOVE_NODE,
    Backup,
    ClusterView,
    ExternalSystemAction,
    Nemesis,
    TerminateNode,
)
from weaklink.nemesis.runtime.triggers import check_triggers
from weaklink.nemesis.targets import (
    GroupsTarget,
    GrudgeTarget,
    NameKind,
    NodeSetTarget,
    Target,
    TargetNames,
    list_names,
)
from weaklink.nemesis.tolerance import STOPPED_NODE_CANNOT_LEAVE

if TYPE_CHECKING:
    from weaklink.nemesis.schedule.package import NemesisPackage


def check_fault(
    path: OptionPath, fault: ComponentSpec, package: NemesisPackage, system: System
) -> Iterator[OptionError]:
    """Yield an error for each operation, trigger or target of a fault that the system lacks.

    `path` locates `fault` in the plan, and `package` was built from it.
    """
    nemesis = package.nemesis
    missing = sorted(nemesis.required_operations - system.admin_operations)
    shards = fault.options.get("shards", 0)
    available_shards = system.capabilities.shards
    # `check_external_system` has a better message for `corrupt`.
    if missing and not (fault.name == catalog.CORRUPT.name and isinstance(system, ExternalSystem)):
        enabling_options = system.capabilities.enabling_options
        options = ", ".join(sorted({enabling_options[f] for f in missing if f in enabling_options}))
        hint = f": set {options} to enable it" if options else ""
        message = (
            f"{system.name!r} does not support {', '.join(missing)}, which {fault.name} needs{hint}"
        )
        yield OptionError(path, message, OptionCode.UNSUPPORTED)
    elif available_shards is not None and shards > available_shards:
        message = f"the fault needs {shards} shards, but {system.name!r} has {available_shards}"
        yield OptionError((*path, "shards"), message, OptionCode.CONFLICT)

    needs_program = any(
        issubclass(action, ExternalSystemAction) for action in nemesis.required_actions
    )
    has_own_error = isinstance(system, StdioSystem) and fault.name == catalog.CORRUPT_FILE.name
    if needs_program and not (isinstance(system, ExternalSystem) or has_own_error):
        message = (
            f"{fault.name} applies only to programs and databases, and {system.name!r} is neither"
        )
        yield OptionError(path, message, OptionCode.UNSUPPORTED)
    if isinstance(system, ExternalSystem):
        reasons = system.capabilities.unsupported_actions
        if unsupported := [
            reasons[action] for action in reasons if action in nemesis.required_actions
        ]:
            message = f"{fault.name} is unavailable: {unsupported[0]}"
            yield OptionError(path, message, OptionCode.UNSUPPORTED)

    if isinstance(system, StdioSystem) and fault.options.get("duplicate"):
        yield from _check_duplicated_requests(path, nemesis, package.targets)

    for error in check_triggers(fault.options, system):
        yield OptionError((*path, *error.path), error.message, error.code)
    for trigger in package.trigger_filters:
        yield from _check_names((*path, *trigger.path), trigger.targets, system)
    target_errors = list(_check_names(path, package.targets, system))
    if not target_errors:
        target_errors += _check_targets(path, fault.options, package, system)
    yield from target_errors
    if not (target_errors or missing):
        yield from _check_majority_survives(path, fault, package.targets, system)


def _check_duplicated_requests(
    path: OptionPath, nemesis: Nemesis, targets: Sequence[Target]
) -> Iterator[OptionError]:
    from weaklink.nemesis.faults.network import LinkNemesis

    if isinstance(nemesis, LinkNemesis) and nemesis.resolver.may_select_clients(targets):
        message = (
            "client requests must not be duplicated: set `clients: false`, or leave the clients "
            "out of `groups` and `links`"
        )
        yield OptionError((*path, "duplicate"), message, OptionCode.CONFLICT)


def _check_majority_survives(
    path: OptionPath, fault: ComponentSpec, targets: Sequence[Target], system: System
) -> Iterator[OptionError]:
    """Yield an error if a fault would take away a majority that the system cannot regain."""
    if fault.name == catalog.REPLACE.name:
        from weaklink.nemesis.faults.replace_node import MIN_MEMBERS, TOO_FEW_MEMBERS

        if len(system.nodes) < MIN_MEMBERS:
            yield OptionError(path, TOO_FEW_MEMBERS, OptionCode.CONFLICT)
    if fault.name == catalog.CORRUPT_FILE.name and not fault.options.get("allow_outage"):
        from weaklink.nemesis.faults.file_corruption import exceeds_minority

        if exceeds_minority(targets, system):
            message = (
                "this would damage at least half of the replicas, after which a correct system "
                "may stop: target a minority of 3 or more nodes, or set `allow_outage: true`"
            )
            yield OptionError(path, message, OptionCode.CONFLICT)


def _check_names(
    path: OptionPath, targets: Sequence[Target], system: System
) -> Iterator[OptionError]:
    """Yield an error for each name with an unknown role or service, or with too few nodes."""
    services = system.services
    for target in targets:
        if isinstance(target, NodeSetTarget | GroupsTarget) and len(target.names) > 1:
            yield from _check_group_size((*path, target.names[0].path[0]), target.names, system)
    for name in dict.fromkeys(list_names(targets)):
        name_path = (*path, *name.path)
        service = name.service
        if service and service not in services:
            hint = suggest_spelling(service, list(services))
            message = f"there is no service {service!r}: {hint}"
            yield OptionError(name_path, message, OptionCode.UNKNOWN_NAME)
            continue
        nodes = services[service] if service else system.nodes
        roles = system.roles
        if service and isinstance(system, ExternalSystem):
            roles = system.service_of(nodes[0]).roles
        if name.kind is NameKind.ROLE and name.word not in roles:
            yield _make_role_error(name_path, repr(service or system.name), name.word, roles)
        if name.word == QUORUM_SAFE and len(nodes) < 3:
            message = "`quorum-safe` requires at least 3 nodes"
            yield OptionError(name_path, message, OptionCode.CONFLICT)


def _check_targets(
    path: OptionPath, options: Mapping[str, Any], package: NemesisPackage, system: System
) -> Iterator[OptionError]:
    """Yield an error for each target to which a fault cannot be applied. Its names are valid."""
    from weaklink.nemesis.faults.network import LinkNemesis
    from weaklink.nemesis.faults.target import find_representative_nodes

    nemesis = package.nemesis
    if isinstance(system, ExternalSystem):
        for node in find_representative_nodes(package.targets, system):
            yield from _check_target_service(path, options, nemesis, system, node)
    if not isinstance(nemesis, LinkNemesis):
        return

    up = frozenset(all_node_ids(system))
    cluster = ClusterView(
        system.nodes, system.managers, up, frozenset(), {}, services=system.services
    )
    for target in package.targets:
        first, *rest = target.names
        view = cluster.for_service(first.service) if first.service and not rest else cluster
        if nemesis.resolver.has_other_side(target, view):
            continue
        if isinstance(target, GroupsTarget):
            message = f"the {len(up)} nodes are too few for these groups: set `nodes`"
        else:
            message = (
                f"{target.encode()!r} cuts no link: there is no node on the other side of the "
                "partition"
            )
        target_path = first.path[:1] if rest or isinstance(target, GrudgeTarget) else first.path
        yield OptionError((*path, *target_path), message, OptionCode.CONFLICT)


def _check_target_service(
    path: OptionPath,
    options: Mapping[str, Any],
    nemesis: Nemesis,
    system: ExternalSystem,
    node: str,
) -> Iterator[OptionError]:
    """Yield an error if the service of a fault's target lacks backups, operations or a task."""
    service = system.service_of(node)
    name = next((name for name, nodes in system.services.items() if node in nodes), system.name)
    if Backup in nemesis.required_actions and not service.implements(SupportsBackup):
        message = f"{name!r} does not support backups: for a program, set `backup` and `restore`"
        yield OptionError(path, message, OptionCode.UNSUPPORTED)
    if not nemesis.required_operations <= system.admin_operations:
        return  # `check_fault` reports that.
    tasks = service.capabilities.maintenance_tasks
    if missing := sorted(nemesis.required_operations - service.admin_operations):
        message = f"{name!r} does not support {', '.join(missing)}: set other `targets`"
        yield OptionError(path, message, OptionCode.UNSUPPORTED)
    elif MAINTENANCE in nemesis.required_operations and options["task"] not in tasks:
        task = options["task"]
        conflicts = {feature.name: feature.conflict for feature in service.capabilities.features}
        if conflict := conflicts.get(task):
            yield OptionError((*path, "task"), f"the task {task!r} {conflict}", OptionCode.CONFLICT)
        else:
            message = f"{name!r} has no task {task!r}: {suggest_spelling(task, tasks)}"
            yield OptionError((*path, "task"), message, OptionCode.UNKNOWN_NAME)
    elif REMOVE_NODE in nemesis.required_operations:
        stops_node_first = TerminateNode in nemesis.required_actions or options.get("wipe")
        if stops_node_first and service.capabilities.members_remove_themselves:
            yield OptionError(path, STOPPED_NODE_CANNOT_LEAVE, OptionCode.UNSUPPORTED)


def _check_group_size(
    path: OptionPath, group: TargetNames, system: System
) -> Iterator[OptionError]:
    """Yield an error if a group, such as [follower, follower], needs more nodes than exist."""
    all_nodes = all_node_ids(system)
    for name, count in Counter(group).items():
        nodes = system.services.get(name.service, all_nodes) if name.service else system.nodes
        if name.word == "manager":
            max_count = len(all_nodes)
        elif name.word == "follower":
            max_count = len(nodes) - 1
        else:
            max_count = len(nodes)
        if count > max(1, max_count):
            message = f"{name} is named {count} times, but there are at most {max_count} such nodes"
            yield OptionError(path, message, OptionCode.CONFLICT)


def _make_role_error(path: OptionPath, owner: str, role: str, roles: frozenset[str]) -> OptionError:
    message = f"{owner} has no {role} role; its roles: {', '.join(sorted(roles)) or 'none'}"
    message += ". Name a node instead or, for your own program, add the role to `role.names`"
    return OptionError(path, message, OptionCode.UNKNOWN_NAME)
