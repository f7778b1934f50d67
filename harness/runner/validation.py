"""Whether the parts of a plan go together: what the workload, the faults and the driver ask of a
system, against what it is able to do.

harness.runner.build makes the parts. Each function here yields what is wrong as (field, what),
fields dotted as in the plan.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from difflib import get_close_matches

from weaklink.harness.base.durations import serialize_duration
from weaklink.harness.base.errors import nearest
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    collect_errors,
    format_path,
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
from weaklink.harness.contracts.system import System, everyone, is_own, short_name
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.faults.triggers import moments, why_never
from weaklink.harness.plan.schema import OPERATIONS, SERVICES, Listed, Named, Plan

Mistakes = Iterator[tuple[str, str]]


def fault_kind(fault: str) -> str:
    """The kind of a fault by its name in a plan.

    >>> fault_kind("torn-write"), fault_kind("slow"), fault_kind("kill"), fault_kind("mine:Flood")
    ('disk', 'packet', 'kill', 'fault')
    """
    if is_own(fault):
        return OWN_FAULT
    kind = kind_of(fault)
    return "packet" if fault == "slow" else history_name(fault) if kind is None else kind.name


def of_workload(plan: Plan, load: Workload, system: System | None) -> Mistakes:
    """Mistakes in what the workload asks of the system, the clients and `stop_on`."""
    if system and (strangers := load.roles - system.roles):
        hint = nearest(min(strangers), {*system.nodes, *system.roles})
        what = f"{plan.system.name!r} has no node nor role {min(strangers)!r}: {hint}"
        yield "workload.readers", what
    if system and (missing := load.for_system(system.supports).needs - system.supports):
        if load.own and isinstance(system, ExternalSystem):  # It names them instead of using txn.
            missing = load.own - system.supports
        can, lacks = ", ".join(sorted(system.supports)), ", ".join(sorted(missing))
        what = f"{plan.system.name!r} cannot do {lacks}: it supports {can}"
        for f in sorted(missing):
            if near := get_close_matches(f, sorted(system.supports), n=1):
                what += f" (is {near[0]!r} meant to be {f!r}?)"
        yield "workload", what
    if isinstance(system, ExternalSystem) and load.keys > 1:
        keyless = system.client_settings.keyless_operations
        # Whoever has a lock's token need not say which lock it is.
        if unsaid := sorted((load.asks or load.needs) & keyless - {"release"}):
            what = f"it has {load.keys} keys, and {{key}} is missing in {', '.join(unsaid)}"
            yield "workload", f"{what}: write it there, or `keys: 1` here"
    given, handed = plan.system.options, load.system_options  # it judges by what it hands on
    for name, value in plan.workload.options.items():
        if name in handed and name in given and value != given[name]:
            what = f"{value!r}, but system.{name} is {given[name]!r}: give it once"
            yield f"workload.{name}", what
    is_built_in = not is_own(plan.workload.name)
    if is_built_in and "service" in plan.workload.options and plan.system.name != SERVICES:
        yield "workload.service", "requires a system with `services`"
    if plan.burst_on_role_change and not (plan.rate or load.rate):
        yield (
            "burst_on_role_change",
            "requires a `rate`: without one, clients already run at full speed",
        )
    if plan.concurrency < load.fewest_clients:
        what = f"with these options, the workload needs {load.fewest_clients} clients or more"
        yield "concurrency", what
    if plan.concurrency % load.pipeline:
        what = f"{plan.concurrency} is no multiple of the workload's pipeline, {load.pipeline}"
        yield "concurrency", what
    if plan.pinned_clients and any(op.f for op in plan.ops or ()):
        yield "pinned_clients", "`ops` already says who asks what, and where"
    elif plan.pinned_clients and not load.movable:
        what = "'s clients cannot be moved: each has steps of its own"
        yield "pinned_clients", f"the workload {plan.workload.name}{what}"
    elif len(plan.pinned_clients) >= plan.concurrency:
        what = f"they are {len(plan.pinned_clients)} of the {plan.concurrency} clients"
        yield "pinned_clients", f"{what}: no ordinary client is left"
    if plan.stop_on and any(fault.name == "restore" for fault in plan.nemesis):
        yield "stop_on", "what a restored backup has undone is known only when the run is over"
    if plan.stop_on and not any(hasattr(judge, "online") for judge in load.checkers.values()):
        what = f"no check of the workload {plan.workload.name!r} can be made while the run goes on"
        yield "stop_on", what
    yield from _of_ops(plan, load, system)


def _of_ops(plan: Plan, load: Workload, system: System | None) -> Mistakes:
    """Mistakes in the operations that a plan spells out."""
    ops, fs = [op for op in plan.ops or () if op.f], load.asks or load.needs
    if ops and not load.listable:
        what = f"the workload {plan.workload.name!r} makes its operations itself"
        yield "ops", f"{what}: give only their times, such as {{at: 1s}}"
        return
    if ops and len(ops) < len(plan.ops or ()):
        yield "ops", "some entries have an `f`, and some have none"
    for f in sorted({op.f for op in ops} - fs):
        yield "ops", f"the workload {plan.workload.name!r} has no {f!r}: {nearest(f, fs)}"
    is_ours = not is_own(plan.workload.name) and plan.workload.name != OPERATIONS
    for op in ops if is_ours else ():
        if what := _misshapen(op):
            yield "ops", f"the {op.f} at {serialize_duration(op.at)}: {what}"
    if (last := max((op.client or 0 for op in ops), default=0)) >= plan.concurrency:
        yield "ops", f"client {last} takes a concurrency of {last + 1}: they count from 0"
    known = everyone(system) if system else ()
    for node in sorted({op.node for op in ops} - {"", *known}) if known else ():
        yield "ops", f"there is no node {node!r}: {nearest(node, known)}"


def _misshapen(op: Listed) -> str:
    """Why no client could ask this. A node that breaks on it would get the blame."""

    def is_list(value: object, length: int) -> bool:
        return isinstance(value, list | tuple) and len(value) == length

    if isinstance(op.key, list | dict):
        return f"key: expected a number or a text, got {op.key!r}"
    if op.f == "cas" and not is_list(op.value, 2):
        return f"value: expected [old, new], got {op.value!r}"
    steps = op.value if isinstance(op.value, list | tuple) else [None]
    if op.f == "txn" and not all(is_list(step, 3) for step in steps):
        return f"value: expected steps such as [[r, 1, null]], got {op.value!r}"
    return ""


def of_tune(plan: Plan, settings: Mapping[str, object]) -> Mistakes:
    """Mistakes in `overrides`: names that are none of the system's `settings`, times for
    numbers."""
    for name, value in plan.overrides.items():
        if name in settings and isinstance(value, str) and not isinstance(settings[name], str):
            yield f"overrides.{name}", f"expected a number such as {settings[name]}, got {value!r}"
        if name not in settings:
            hint = nearest(name, set(settings)) if settings else "it has none"
            yield f"overrides.{name}", f"the system has no setting {name!r}: {hint}"


def of_fault(field: str, fault: Named, nemesis: Nemesis, system: System) -> Mistakes:
    """Mistakes in a fault that the system cannot do, or whose targets it does not have."""
    from weaklink.nemesis.target import nodes_named

    missing = sorted(nemesis.asks - system.supports)
    shards, there = fault.options.get("shards", 0), system.capabilities.shards
    if missing and not (
        fault.name == "corrupt" and isinstance(system, ExternalSystem)
    ):  # see below
        unlocks = system.capabilities.enabling_options
        options = ", ".join(sorted({unlocks[f] for f in missing if f in unlocks}))
        hint = f": that takes {options}" if options else ""
        what = f"{system.name!r} cannot do {', '.join(missing)}, which {fault.name} needs{hint}"
        yield field, what
    elif there is not None and shards > there:
        yield f"{field}.shards", f"{shards} are asked for, but {system.name!r} has {there} here"
    if not isinstance(system, ExternalSystem) and not nemesis.needs.isdisjoint(OF_PROGRAMS):
        yield field, f"{fault.name} is for programs and databases, and {system.name!r} is neither"
    known = everyone(system)
    for option in ("targets", "links"):
        for name in nodes_named(fault.options.get(option)):
            if name not in known:
                yield f"{field}.{option}", f"there is no node {name!r}: {nearest(name, known)}"
    for moment in moments(fault.options):
        if why := why_never(moment, system):
            yield f"{field}.trigger", why
    yield from _of_targets(field, fault, nemesis, system)


def _of_targets(field: str, fault: Named, nemesis: Nemesis, system: System) -> Mistakes:
    """Roles, counts and services that the system does not have, or has too few of."""
    from weaklink.nemesis import target
    from weaklink.nemesis.network import is_cut

    known, services = everyone(system), system.services
    drawn, there = target.alternatives(target.of(fault.options)), f"{field}.targets"
    groups = [*filter(target.has_words, drawn)]
    for group in groups:
        for whole in dict.fromkeys(group):
            service, word = target.in_service(whole)
            most = len(services.get(service, known) if service else system.nodes)
            most = len(known) if word == "manager" else most - (word == "follower")
            if (count := group.count(whole)) > max(1, most):
                yield there, f"{whole} is named {count} times, for {most} such nodes"
    words = dict.fromkeys(word for group in groups for word in group if not target.is_node(word))
    cuts = fault.name == "partition" and "links" not in fault.options
    for place, whole in enumerate((*drawn, *words)):
        service, word = target.in_service(whole)
        if service and service not in services:
            yield there, f"there is no service {service!r}: {nearest(service, [*services])}"
            continue
        nodes, name = services[service] if service else system.nodes, repr(service or system.name)
        owner = system.service_of(nodes[0]) if isinstance(system, ExternalSystem) else None
        if owner and Save in nemesis.needs and not owner.implements(SupportsBackup):
            what = f"nobody says how to take a backup of {name}"
            yield field, f"{what}: a program's `backup` and `restore` do"
        roles = owner.roles if owner and service else system.roles
        if word in ROLES and word not in roles:
            yield there, f"{name} has no {word}; its roles: {', '.join(sorted(roles)) or 'none'}"
        others = [node for node in known if node not in nodes]
        if word == QUORUM_SAFE and len(nodes) < 3:
            yield there, "`quorum-safe` requires at least 3 nodes"
        elif cuts and place < len(drawn) and not is_cut(word, nodes, others):
            yield there, f"{word!r} cuts nothing: there is nobody on the other side"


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


def of_driver(plan: Plan, system: System | None) -> Mistakes:
    """Mistakes in the driver, its hosts, costs and options."""
    from weaklink.harness.runner.driver_options import check_driver_options

    driver = select_driver(plan.driver, system).capabilities
    if plan.hosts != "local" and not driver.supports_hosts:
        yield "hosts", "the simulator has no hosts: it takes `driver: live` (--driver live)"
    if plan.service_times and not driver.supports_service_times:
        yield "service_times", "only the simulator of state machines supports service times"
    elif system:
        yield from service_time.mistakes(plan.service_times, system)
    if isinstance(system, ExternalSystem):
        yield from _of_database(plan, system)
    elif system and driver.runs_processes and plan.system.name.startswith("__main__:"):
        what = f"each node imports {short_name(plan.system.name)}: put it into a module of its own"
        yield "system", what
    if isinstance(system, StdioSystem):
        yield from _of_speaking(plan, system)
    yield from ((format_path(e.path), e.message) for e in check_driver_options(plan, system))


def _of_database(plan: Plan, database: ExternalSystem) -> Mistakes:
    """What nobody can do with a program of others'."""
    name, disk = database.name, plan.driver_options.get("disk_backend")
    if select_driver(plan.driver, database) is DriverKind.PROCESS_SIM:
        parts = [database.service_of(node) for node in everyone(database)]
        unable = (p.name for p in parts if p.capabilities.simulation is SimulationSupport.NONE)
        if other := next(unable, ""):
            able_to = "as programs in Python and a single PostgreSQL, Redis or Valkey can"
            yield "driver", f"{other!r} cannot be simulated, {able_to}: `driver: live`"
    for field, fault, kind in _known_faults(plan):
        if kind == "clock" and (why := database.capabilities.clock_faults_unsupported_reason):
            yield field, f"the clock of {name!r} cannot be moved: {why}"
        if fault.name == "corrupt":
            what = f"nobody but {name!r} knows its records, and how a node comes back without them"
            yield field, f"corrupt is for our own systems: {what}; torn-write can be done"
        if fault.name in ("slow-disk", "fill-disk") and disk == "syscalls":
            yield field, f"the {disk} backend cannot inject {fault.name}: use `disk_backend: fuse`"


def _of_speaking(plan: Plan, system: System) -> Mistakes:
    """What nobody can do with programs that speak by lines."""
    nodes = f"nodes of {system.name!r}"
    if plan.driver not in system.drivers:
        yield "driver", f"{nodes} are programs, which cannot be simulated: `driver: live`"
    if plan.hosts != "local":
        yield "hosts", f"{nodes} run on this machine, where all links can be cut: `local`"
    for field, fault, kind in _known_faults(plan):
        options = fault.options
        if options.get("duplicate") and options.get("clients", "links" not in options):
            what = "what a client asks once must not come twice: clients: false"
            yield f"{field}.duplicate", what
        if kind in ("clock", "disk"):
            yield field, f"{fault.name} is not for {system.name!r}: links and processes are"


def _known_faults(plan: Plan) -> Iterator[tuple[str, Named, str]]:
    """The faults of a plan whose names are known, each with its field and its kind."""
    from weaklink.nemesis import REGISTRY

    for place, fault in enumerate(plan.nemesis):
        if fault.name in REGISTRY or is_own(fault.name):
            yield f"nemesis.{place}", fault, fault_kind(fault.name)


def of_checks(plan: Plan, load: Workload | None, system: System | None) -> Mistakes:
    """Mistakes in `checkers` and `expect`; what is expected of a checker that does not run would
    always come out as expected."""
    from weaklink.checker import REGISTRY
    from weaklink.checker.run.node_reports import NOTHING

    services = plan.system.options.get("services", ()) if system else plan.logs.services
    for name in plan.logs.services:
        if name not in services:
            yield f"logs.services.{name}", f"there is no service {name!r}"
    for i, name in enumerate(plan.checkers):
        if name not in REGISTRY and not is_own(name):
            yield f"checkers.{i}", f"unknown checker {name!r}: {nearest(name, set(REGISTRY))}"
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
        field = f"expect.{name}"
        if name not in running and name in REGISTRY:
            yield field, f"no such check is made here; `checkers: [{name}]` adds it"
        elif name not in running:
            yield field, f"unknown checker {name!r}: {nearest(name, running)}"
        if name == "faults-applied" and verdict != Verdict.VALID:
            yield field, "whether the faults happened cannot be overridden"
