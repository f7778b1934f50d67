"""Check that the components of a plan fit together.

The workload, the faults and the driver each require something of the system. The functions here
compare that with the system's capabilities, and yield errors with paths from the top of the plan.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from difflib import get_close_matches

from weaklink.harness.base.errors import nearest
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionPath,
    collect_errors,
    raise_errors,
)
from weaklink.harness.contracts import service_time
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.driver import select_driver
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.external_system import (
    ExternalSystem,
    SimulationSupport,
    SupportsBackup,
    SupportsQueries,
)
from weaklink.harness.contracts.nemesis import (
    OF_PROGRAMS,
    OWN_FAULT,
    QUORUM_SAFE,
    ROLES,
    Nemesis,
    Save,
    history_name,
    kind_of,
)
from weaklink.harness.contracts.op_templates import OperationTemplate
from weaklink.harness.contracts.properties import Property, QueryProperty
from weaklink.harness.contracts.stdio_node import StdioSystem
from weaklink.harness.contracts.system import System, check_node, everyone, is_own, short_name
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.faults.triggers import check_triggers
from weaklink.harness.plan.schema import OPERATIONS, Listed, Named, Plan
from weaklink.harness.runner.system_config import check_log_services
from weaklink.systems import traits_of


def fault_kind(fault: str) -> str:
    """The kind of a fault by its name in a plan.

    >>> fault_kind("torn-write"), fault_kind("slow"), fault_kind("kill"), fault_kind("mine:Flood")
    ('disk', 'packet', 'kill', 'fault')
    """
    if is_own(fault):
        return OWN_FAULT
    kind = kind_of(fault)
    return "packet" if fault == "slow" else history_name(fault) if kind is None else kind.name


def check_workload(plan: Plan, load: Workload, system: System | None) -> Iterator[OptionError]:
    """Check what the workload requires of the system, the clients and `stop_on`."""
    if system and (strangers := load.roles - system.roles):
        hint = nearest(min(strangers), {*system.nodes, *system.roles})
        message = f"{plan.system.name!r} has no node nor role {min(strangers)!r}: {hint}"
        yield OptionError(("workload", "readers", "node"), message, OptionCode.UNKNOWN_NAME)
    if system and (missing := load.for_system(system.supports).needs - system.supports):
        if load.own and isinstance(system, ExternalSystem):  # It names them instead of using txn.
            missing = load.own - system.supports
        can, lacks = ", ".join(sorted(system.supports)), ", ".join(sorted(missing))
        message = f"{plan.system.name!r} cannot do {lacks}: it supports {can}"
        for f in sorted(missing):
            if near := get_close_matches(f, sorted(system.supports), n=1):
                message += f" (is {near[0]!r} meant to be {f!r}?)"
        yield OptionError(("workload",), message, OptionCode.UNSUPPORTED)
    if isinstance(system, ExternalSystem) and load.keys > 1:
        keyless = system.client_settings.keyless_operations
        # Whoever has a lock's token need not say which lock it is.
        if unsaid := sorted((load.asks or load.needs) & keyless - {"release"}):
            problem = f"it has {load.keys} keys, and {{key}} is missing in {', '.join(unsaid)}"
            message = f"{problem}: write it there, or `keys: 1` here"
            yield OptionError(("workload",), message, OptionCode.CONFLICT)
    given, handed = plan.system.options, load.system_options  # it judges by what it hands on
    for name, value in plan.workload.options.items():
        if name in handed and name in given and value != given[name]:
            message = f"{value!r}, but system.{name} is {given[name]!r}: give it once"
            yield OptionError(("workload", name), message, OptionCode.CONFLICT)
    is_built_in = not is_own(plan.workload.name)
    has_services = traits_of(plan.system.name).has_services
    if is_built_in and "service" in plan.workload.options and not has_services:
        message = "requires a system with `services`"
        yield OptionError(("workload", "service"), message, OptionCode.UNSUPPORTED)
    if plan.burst_on_role_change and not (plan.rate or load.rate):
        message = "requires a `rate`: without one, clients already run at full speed"
        yield OptionError(("burst_on_role_change",), message, OptionCode.CONFLICT)
    if plan.concurrency < load.fewest_clients:
        message = f"with these options, the workload needs {load.fewest_clients} clients or more"
        yield OptionError(("concurrency",), message, OptionCode.CONFLICT)
    if plan.concurrency % load.pipeline:
        message = f"{plan.concurrency} is no multiple of the workload's pipeline, {load.pipeline}"
        yield OptionError(("concurrency",), message, OptionCode.CONFLICT)
    if plan.pinned_clients and any(op.f for op in plan.ops or ()):
        message = "`ops` already says who asks what, and where"
        yield OptionError(("pinned_clients",), message, OptionCode.CONFLICT)
    elif plan.pinned_clients and not load.movable:
        message = f"the clients of the workload {plan.workload.name} cannot be moved between nodes"
        yield OptionError(("pinned_clients",), message, OptionCode.UNSUPPORTED)
    elif len(plan.pinned_clients) >= plan.concurrency:
        problem = f"they are {len(plan.pinned_clients)} of the {plan.concurrency} clients"
        message = f"{problem}: no ordinary client is left"
        yield OptionError(("pinned_clients",), message, OptionCode.CONFLICT)
    if plan.stop_on and any(fault.name == "restore" for fault in plan.nemesis):
        message = "what a restored backup has undone is known only when the run is over"
        yield OptionError(("stop_on",), message, OptionCode.CONFLICT)
    if plan.stop_on and not any(hasattr(judge, "online") for judge in load.checkers.values()):
        message = (
            f"no check of the workload {plan.workload.name!r} can be made while the run goes on"
        )
        yield OptionError(("stop_on",), message, OptionCode.UNSUPPORTED)
    yield from _check_ops(plan, load, system)


def _check_ops(plan: Plan, load: Workload, system: System | None) -> Iterator[OptionError]:
    """Check the operations that the plan lists."""
    ops = {index: op for index, op in enumerate(plan.ops or ()) if op.f}
    if ops and not load.listable:
        problem = f"the workload {plan.workload.name!r} makes its operations itself"
        message = f"{problem}: give only their times, such as {{at: 1s}}"
        yield OptionError(("ops",), message, OptionCode.UNSUPPORTED)
        return
    if ops and len(ops) < len(plan.ops or ()):
        message = "some entries have an `f`, and some have none"
        yield OptionError(("ops",), message, OptionCode.CONFLICT)
    fs, known = load.asks or load.needs, everyone(system) if system else ()
    is_built_in = not is_own(plan.workload.name) and plan.workload.name != OPERATIONS
    for index, op in ops.items():
        if op.f not in fs:
            message = f"the workload {plan.workload.name!r} has no {op.f!r}: {nearest(op.f, fs)}"
            yield OptionError(("ops", index, "f"), message, OptionCode.UNKNOWN_NAME)
        if is_built_in:
            yield from _check_arguments(("ops", index), op)
        if op.client is not None and op.client >= plan.concurrency:
            message = f"requires a `concurrency` of {op.client + 1}; clients are numbered from 0"
            yield OptionError(("ops", index, "client"), message, OptionCode.CONFLICT)
        if op.node and known:
            yield from check_node(("ops", index, "node"), op.node, known)


def _check_arguments(path: OptionPath, op: Listed) -> Iterator[OptionError]:
    """Reject malformed operations, since a node that fails on one would be blamed for it."""

    def is_list(value: object, length: int) -> bool:
        return isinstance(value, list | tuple) and len(value) == length

    if isinstance(op.key, list | dict):
        yield OptionError((*path, "key"), f"expected a number or a string, got {op.key!r}")
    if op.f == "cas" and not is_list(op.value, 2):
        yield OptionError((*path, "value"), f"expected [old, new], got {op.value!r}")
    steps = op.value if isinstance(op.value, list | tuple) else [None]
    if op.f == "txn" and not all(is_list(step, 3) for step in steps):
        message = f"expected steps such as [[r, 1, null]], got {op.value!r}"
        yield OptionError((*path, "value"), message)


def check_overrides(plan: Plan, settings: Mapping[str, object]) -> Iterator[OptionError]:
    """Check that each key of `overrides` is one of the `settings`, and has a value of its type."""
    for name, value in plan.overrides.items():
        if name in settings and isinstance(value, str) and not isinstance(settings[name], str):
            message = f"expected a number such as {settings[name]}, got {value!r}"
            yield OptionError(("overrides", name), message, OptionCode.WRONG_TYPE)
        if name not in settings:
            hint = nearest(name, set(settings)) if settings else "it has none"
            message = f"the system has no setting {name!r}: {hint}"
            yield OptionError(("overrides", name), message, OptionCode.UNKNOWN_NAME)


def check_fault_nodes(path: OptionPath, fault: Named, system: System) -> Iterator[OptionError]:
    """Check that the nodes which a fault names exist. The fault's options may be invalid."""
    from weaklink.nemesis.target import is_node, names_with_paths

    for option in ("targets", "links"):
        for at, name in names_with_paths(fault.options.get(option), (*path, option)):
            if is_node(name):
                yield from check_node(at, name, everyone(system))


def check_fault(
    path: OptionPath, fault: Named, nemesis: Nemesis, system: System
) -> Iterator[OptionError]:
    """Check that the system supports a fault and has its targets."""
    missing = sorted(nemesis.asks - system.supports)
    shards, there = fault.options.get("shards", 0), system.capabilities.shards
    if missing and not (
        fault.name == "corrupt" and isinstance(system, ExternalSystem)
    ):  # see below
        unlocks = system.capabilities.enabling_options
        options = ", ".join(sorted({unlocks[f] for f in missing if f in unlocks}))
        hint = f": that takes {options}" if options else ""
        message = f"{system.name!r} cannot do {', '.join(missing)}, which {fault.name} needs{hint}"
        yield OptionError(path, message, OptionCode.UNSUPPORTED)
    elif there is not None and shards > there:
        message = f"{shards} are asked for, but {system.name!r} has {there} here"
        yield OptionError((*path, "shards"), message, OptionCode.CONFLICT)
    if not isinstance(system, ExternalSystem) and not nemesis.needs.isdisjoint(OF_PROGRAMS):
        message = f"{fault.name} is for programs and databases, and {system.name!r} is neither"
        yield OptionError(path, message, OptionCode.UNSUPPORTED)
    for error in check_triggers(fault.options, system):
        yield OptionError((*path, *error.path), error.message, error.code)
    yield from _check_targets(path, fault, nemesis, system)


def _check_targets(
    path: OptionPath, fault: Named, nemesis: Nemesis, system: System
) -> Iterator[OptionError]:
    """Check the roles, counts and services that a fault targets."""
    from weaklink.nemesis import target
    from weaklink.nemesis.network import is_cut

    known, services = everyone(system), system.services
    drawn, there = target.alternatives(target.of(fault.options)), (*path, "targets")
    groups = [*filter(target.has_words, drawn)]
    for group in groups:
        for whole in dict.fromkeys(group):
            service, word = target.in_service(whole)
            most = len(services.get(service, known) if service else system.nodes)
            most = len(known) if word == "manager" else most - (word == "follower")
            if (count := group.count(whole)) > max(1, most):
                message = f"{whole} is named {count} times, for {most} such nodes"
                yield OptionError(there, message, OptionCode.CONFLICT)
    words = dict.fromkeys(word for group in groups for word in group if not target.is_node(word))
    cuts = fault.name == "partition" and "links" not in fault.options
    written = [*target.names_with_paths(fault.options.get("targets"), there)]
    for place, whole in enumerate((*drawn, *words)):
        service, word = target.in_service(whole)
        there = next((at for at, name in written if name == whole), (*path, "targets"))
        if service and service not in services:
            message = f"there is no service {service!r}: {nearest(service, [*services])}"
            yield OptionError(there, message, OptionCode.UNKNOWN_NAME)
            continue
        nodes, name = services[service] if service else system.nodes, repr(service or system.name)
        owner = system.service_of(nodes[0]) if isinstance(system, ExternalSystem) else None
        if owner and Save in nemesis.needs and not owner.implements(SupportsBackup):
            problem = f"nobody says how to take a backup of {name}"
            message = f"{problem}: a program's `backup` and `restore` do"
            yield OptionError(path, message, OptionCode.UNSUPPORTED)
        roles = owner.roles if owner and service else system.roles
        if word in ROLES and word not in roles:
            message = f"{name} has no {word}; its roles: {', '.join(sorted(roles)) or 'none'}"
            yield OptionError(there, message, OptionCode.UNKNOWN_NAME)
        others = [node for node in known if node not in nodes]
        if word == QUORUM_SAFE and len(nodes) < 3:
            message = "`quorum-safe` requires at least 3 nodes"
            yield OptionError(there, message, OptionCode.CONFLICT)
        elif cuts and place < len(drawn) and not is_cut(word, nodes, others):
            message = f"{word!r} cuts nothing: there is nobody on the other side"
            yield OptionError(there, message, OptionCode.CONFLICT)


def check_queries(
    properties: Sequence[Property], operations: Mapping[str, OperationTemplate], system: System
) -> None:
    """Raise OptionErrors for the properties whose queries the system cannot answer."""
    errors: list[OptionError] = []
    for index, it in enumerate(properties):
        if not isinstance(it, QueryProperty):
            continue
        if isinstance(system, SupportsQueries):
            with collect_errors(errors, index, it.kind.value):
                system.validate_query(
                    it.query, operations[it.for_each].fields if it.for_each else ()
                )
        else:
            message = f"{system.name} cannot answer queries; only programs and databases can"
            errors.append(OptionError((index,), message, OptionCode.UNSUPPORTED))
    raise_errors(errors)


def check_driver(plan: Plan, system: System | None) -> Iterator[OptionError]:
    """Check the driver, the hosts, the service times and the driver options."""
    from weaklink.harness.runner.driver_options import check_driver_options

    driver = select_driver(plan.driver, system).capabilities
    if plan.hosts != "local" and not driver.supports_hosts:
        message = "the simulator has no hosts: it takes `driver: live` (--driver live)"
        yield OptionError(("hosts",), message, OptionCode.UNSUPPORTED)
    if plan.service_times and not driver.supports_service_times:
        message = "only the simulator of state machines supports service times"
        yield OptionError(("service_times",), message, OptionCode.UNSUPPORTED)
    elif system:
        yield from service_time.check_service_times(plan.service_times, system)
    if isinstance(system, ExternalSystem):
        yield from _check_external_system(plan, system)
    elif system and driver.runs_processes and plan.system.name.startswith("__main__:"):
        message = (
            f"each node imports {short_name(plan.system.name)}: put it into a module of its own"
        )
        yield OptionError(("system",), message, OptionCode.UNSUPPORTED)
    if isinstance(system, StdioSystem):
        yield from _check_stdio_system(plan, system)
    yield from check_driver_options(plan, system)


def _check_external_system(plan: Plan, database: ExternalSystem) -> Iterator[OptionError]:
    """Check the driver and the faults against the capabilities of an external system."""
    name, disk = database.name, plan.driver_options.get("disk_backend")
    if select_driver(plan.driver, database) is DriverKind.PROCESS_SIM:
        parts = [database.service_of(node) for node in everyone(database)]
        unable = (p.name for p in parts if p.capabilities.simulation is SimulationSupport.NONE)
        if other := next(unable, ""):
            able_to = "as programs in Python and a single PostgreSQL, Redis or Valkey can"
            message = f"{other!r} cannot be simulated, {able_to}: `driver: live`"
            yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)
    for path, fault, kind in _known_faults(plan):
        if kind == "clock" and (why := database.capabilities.clock_faults_unsupported_reason):
            message = f"the clock of {name!r} cannot be moved: {why}"
            yield OptionError(path, message, OptionCode.UNSUPPORTED)
        if fault.name == "corrupt":
            problem = (
                f"nobody but {name!r} knows its records, and how a node comes back without them"
            )
            message = f"corrupt is for our own systems: {problem}; torn-write can be done"
            yield OptionError(path, message, OptionCode.UNSUPPORTED)
        if fault.name in ("slow-disk", "fill-disk") and disk == "syscalls":
            message = f"the {disk} backend cannot inject {fault.name}: use `disk_backend: fuse`"
            yield OptionError(path, message, OptionCode.UNSUPPORTED)


def _check_stdio_system(plan: Plan, system: System) -> Iterator[OptionError]:
    """Check the driver and the faults against what stdio programs support."""
    nodes = f"nodes of {system.name!r}"
    if plan.driver not in system.drivers:
        message = f"{nodes} are programs, which cannot be simulated: `driver: live`"
        yield OptionError(("driver",), message, OptionCode.UNSUPPORTED)
    if plan.hosts != "local":
        message = f"{nodes} run on this machine, where all links can be cut: `local`"
        yield OptionError(("hosts",), message, OptionCode.UNSUPPORTED)
    for path, fault, kind in _known_faults(plan):
        options = fault.options
        if options.get("duplicate") and options.get("clients", "links" not in options):
            message = "what a client asks once must not come twice: clients: false"
            yield OptionError((*path, "duplicate"), message, OptionCode.CONFLICT)
        if kind in ("clock", "disk"):
            message = f"{fault.name} is not for {system.name!r}: links and processes are"
            yield OptionError(path, message, OptionCode.UNSUPPORTED)


def _known_faults(plan: Plan) -> Iterator[tuple[OptionPath, Named, str]]:
    """Yield the path, the fault and the kind of each fault whose name is known."""
    from weaklink.nemesis import REGISTRY

    for place, fault in enumerate(plan.nemesis):
        if fault.name in REGISTRY or is_own(fault.name):
            yield ("nemesis", place), fault, fault_kind(fault.name)


def check_checkers(
    plan: Plan, load: Workload | None, system: System | None
) -> Iterator[OptionError]:
    """Check `logs.services`, `checkers` and `expect`.

    An expectation for a checker that does not run is an error, because it would always be met.
    """
    from weaklink.checker import REGISTRY
    from weaklink.checker.run.node_reports import NOTHING

    if system:
        yield from check_log_services(plan)
    for i, name in enumerate(plan.checkers):
        if name not in REGISTRY and not is_own(name):
            message = f"unknown checker {name!r}: {nearest(name, set(REGISTRY))}"
            yield OptionError(("checkers", i), message, OptionCode.UNKNOWN_NAME)
    own = load.checkers if load else plan.expect  # of a workload that is wrong nobody knows them
    running = {
        "faults-applied",
        "stats",
        "availability",
        "invariants",
        "node-crashes",
        *NOTHING,
        *own,
    }
    running |= {short_name(name) for name in plan.checkers}
    running |= plan.property_names
    running |= {"convergence"} if system is None or system.reports_state else set()
    for name, verdict in plan.expect.items():
        path = ("expect", name)
        if name not in running and name in REGISTRY:
            message = f"no such check is made here; `checkers: [{name}]` adds it"
            yield OptionError(path, message, OptionCode.UNKNOWN_NAME)
        elif name not in running:
            message = f"unknown checker {name!r}: {nearest(name, running)}"
            yield OptionError(path, message, OptionCode.UNKNOWN_NAME)
        if name == "faults-applied" and verdict != Verdict.VALID:
            message = "whether the faults happened cannot be overridden"
            yield OptionError(path, message, OptionCode.INVALID_VALUE)
