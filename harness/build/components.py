"""Look up the components that a plan names, and construct them from their options.

Every function here raises OptionErrors with paths relative to the component. A name of the form
`module:factory` is imported, so callers must not pass one unless the plan is about to run.

Node processes import this module, so the registries are imported only where they are needed.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence, Set
from contextlib import contextmanager
from functools import partial
from importlib import import_module
from inspect import Parameter, signature
from typing import TYPE_CHECKING, Any, cast

from msgspec import msgpack
from msgspec.structs import replace

from weaklink.checker.interface import Checker
from weaklink.harness.base.errors import UserError, format_user_code_location, suggest_spelling
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionErrors,
    convert_options,
    default_options,
    options_type,
    raise_errors,
)
from weaklink.harness.base.plugins import import_object
from weaklink.harness.base.project_imports import resolve_module_name
from weaklink.harness.base.rng import random_stream
from weaklink.harness.build.driver_providers import DRIVER_PROVIDERS
from weaklink.harness.build.seeded_bugs import inject_workload_bug, select_bug, system_bugs
from weaklink.harness.build.system_config import effective_system
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import Driver, SystemSpec, select_driver
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.stdio_node import StdioSystem
from weaklink.harness.interfaces.system import StateMachineSystem, System, is_import_path, is_plugin
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.plan.schema import DEFAULT_SERVICE, NO_FAULT, ComponentSpec, Plan
from weaklink.nemesis.actions import Nemesis
from weaklink.nemesis.targets import is_node_name
from weaklink.systems import EXTERNAL_SYSTEMS, REGISTRY, SEEDED_BUG_MODULES, get_system_traits

if TYPE_CHECKING:
    from weaklink.nemesis.schedule.package import NemesisPackage
    from weaklink.nemesis.validation.targets import TargetScope


def import_plugin(reference: str, *, is_trusted: bool = False) -> Any:
    """Import the class or function that "module:name" refers to.

    A plan may be untrusted input, so the object must be marked with `@plugin`, unless the
    reference `is_trusted`.
    """
    try:
        factory = import_object(reference)
    except UserError as error:
        raise _plugin_error(reference, str(error)) from error
    if not (is_trusted or is_plugin(factory)):
        module, _, name = reference.partition(":")
        file = getattr(import_module(resolve_module_name(module)), "__file__", None) or module
        problem = (
            f"{file}: {name} is not marked for use in plans: decorate it with @weaklink.plugin"
        )
        raise _plugin_error(reference, problem)
    return factory


def _plugin_error(reference: str, problem: str) -> OptionError:
    return OptionError((), f"{reference}: {problem}", OptionCode.PLUGIN_FAILED)


@contextmanager
def _factory_errors(name: str) -> Iterator[None]:
    """Convert exceptions raised while constructing the component `name` to OptionErrors.

    For a built-in component only ValueError is converted, because anything else is a bug in
    Weaklink.
    """
    try:
        yield
    except OptionErrors:
        raise
    except Exception as error:
        if is_import_path(name):
            problem = f"{type(error).__name__}: {error}{format_user_code_location(error)}"
            raise _plugin_error(name, problem) from error
        if isinstance(error, ValueError):
            raise OptionError((), str(error)) from error
        raise


def _unknown_name_error(kind: str, name: str, known_names: Collection[str]) -> OptionError:
    """Build the error for an unknown system, workload or fault name, with a spelling hint."""
    message = f"unknown {kind} {name!r}: {suggest_spelling(name, set(known_names))}"
    return OptionError(("fault" if kind == "fault" else "name",), message, OptionCode.UNKNOWN_NAME)


def _factory_arguments(
    factory: Callable[..., object], options: Mapping[str, Any], supplied: Collection[str]
) -> Mapping[str, Any]:
    """Validate a component's options, and return the keyword arguments for its factory.

    If the factory declares an options struct, the result is `{"options": struct}`. Otherwise it is
    `options` itself. `supplied` names the parameters that the caller passes separately.
    """
    if cls := options_type(factory):
        return {"options": convert_options(cls, options)}
    parameters = signature(factory).parameters
    if all(param.kind is not Parameter.VAR_KEYWORD for param in parameters.values()):
        known_keys = parameters.keys() - supplied
        raise_errors(
            OptionError(
                (key,),
                f"unknown key: {suggest_spelling(key, known_keys)}"
                if known_keys
                else "unknown key: no keys are allowed here",
                OptionCode.UNKNOWN_KEY,
            )
            for key in options
            if key not in known_keys
        )
    return options


def system_factory(name: str, *, is_trusted: bool = False) -> Callable[..., Any]:
    """Return the factory of a registered system or of a "module:factory" reference.

    `is_trusted` allows user code that is not marked with `@plugin`.
    """
    registry = REGISTRY | EXTERNAL_SYSTEMS
    if not is_import_path(name) and name not in registry:
        raise _unknown_name_error("system", name, registry)
    factory: Callable[..., Any] = import_plugin(registry.get(name, name), is_trusted=is_trusted)
    return factory


def build_system(spec: SystemSpec, *, is_trusted: bool = False) -> System:
    """Construct the system that `spec` describes, and select the service that clients use.

    `is_trusted` allows user code that is not marked with `@plugin`. Node processes set it, because
    the controller has already checked the spec.
    """
    system = create_system(spec, is_trusted=is_trusted)
    assign_clients(system, spec.workload_options)
    return system


def assign_clients(system: System, workload_options: Mapping[str, Any]) -> None:
    """Select the service that a workload's clients use, if the system has services."""
    if not isinstance(system, ExternalSystem):
        return
    from weaklink.harness.clients.services import MultiServiceSystem

    if isinstance(system, MultiServiceSystem):
        system.assign_clients(str(workload_options.get("service") or ""))


def create_system(spec: SystemSpec, *, is_trusted: bool = False) -> System:
    """Construct the system that `spec` describes, without regard to the workload.

    If the option `bug` names a seeded bug, the system contains that bug. `is_trusted` allows user
    code that is not marked with `@plugin`.
    """
    factory = system_factory(spec.name, is_trusted=is_trusted)
    has_bug = "bug" in spec.options and spec.name in SEEDED_BUG_MODULES
    options = {k: v for k, v in spec.options.items() if not (has_bug and k == "bug")}
    supplied = get_system_traits(spec.name).get_factory_arguments(spec)
    arguments = _factory_arguments(factory, options, supplied)
    with _factory_errors(spec.name):
        system: System = factory(**supplied, **arguments)
    if is_import_path(spec.name) and (problem := next(_contract_violations(system), None)):
        raise _plugin_error(spec.name, problem)
    if has_bug:
        system = select_bug(spec.options["bug"], system_bugs(spec.name)).apply(system)
    return system


def _contract_violations(system: object) -> Iterator[str]:
    """Yield a message for each way in which a user-defined system breaks the System interface.

    Take only the first message, because later checks assume that the earlier ones passed.
    """
    name = type(system).__name__
    if not isinstance(system, StateMachineSystem | ExternalSystem | StdioSystem):
        yield f"{name} must be a subclass of StateMachineSystem, ExternalSystem or StdioSystem"
    if missing := [field for field in System.__annotations__ if not hasattr(system, field)]:
        yield f"{name} has no {', '.join(missing)}"
    for field in ("supports", "roles"):
        if not isinstance(getattr(system, field), Set):
            yield f"{field}: expected a set, such as {{'a', 'b'}}"
    if isinstance(system, ExternalSystem):
        yield from _check_node_names(system)
    if isinstance(system, StateMachineSystem):
        if system.message is None:
            yield "message: expected the type, or union of types, of the messages that nodes send"
        for field in ("message", "record"):  # Live nodes must be able to send and store them.
            try:
                msgpack.Decoder(getattr(system, field))
            except (TypeError, NameError) as error:
                yield f"{field}: {error}"


def _check_node_names(system: ExternalSystem) -> Iterator[str]:
    """Yield a message for each name that faults could not target, and checks could not group."""
    for node in (*system.nodes, *system.managers):
        if not is_node_name(node):
            yield (
                f"the node name {node!r} must consist of a kind and a number, such as gateway1. "
                "Call set_node_kinds({'gateway': 1, ...}), and plans can target `gateway`"
            )


def system_spec(
    plan: Plan, workload: Workload | None = None, system: ComponentSpec | None = None
) -> SystemSpec:
    """Return the name, node count and final options with which to construct a plan's system.

    The plan's system options take precedence over those that `workload` passes on. `system` is the
    effective system, if it is known.
    """
    system = system or effective_system(plan)
    options = {**(workload.system_options if workload else {}), **system.options}
    workload_options = plan.workload.options if get_system_traits(system.name).has_services else {}
    return SystemSpec(system.name, plan.nodes, options, workload_options)


def system_defaults(plan: Plan, name: str) -> Mapping[str, Any]:
    """Return the default option values of the system called `name`.

    The result is empty if the name is unknown, or is user code other than the plan's own system.
    """
    if is_import_path(name) and name != plan.system.name:
        return {}
    try:
        factory = system_factory(name)
    except OptionErrors:  # This is reported when the system is built.
        return {}
    if cls := options_type(factory):
        return default_options(cls)
    return {
        key: param.default for key, param in signature(factory).parameters.items() if key != "nodes"
    }


def build_upgraded_system(
    build: Callable[[SystemSpec], System],
    spec: SystemSpec,
    node: NodeId,
    changes: Mapping[str, Any],
) -> System:
    """Construct the system that `node` runs after an upgrade fault changes its options.

    In a system with several services, `changes` apply only to the service of `node`. `build` is
    the function that constructed the original system from `spec`.
    """
    service = next((name for name, nodes in build(spec).services.items() if node in nodes), "")
    if not service:
        return build(replace(spec, options=_merge_options(spec.options, changes)))
    services = spec.options["services"]
    current = services[service]
    current = {current: {}} if isinstance(current, str) else current  # A database by name alone.
    databases = current.keys() & EXTERNAL_SYSTEMS.keys()
    prefix = ["services", service]
    if service == DEFAULT_SERVICE and databases and changes.keys().isdisjoint(databases):
        # The plan has a single database, not a service.
        changes = dict.fromkeys(databases, changes)
        prefix += databases
    options = {**spec.options, "services": {**services, service: _merge_options(current, changes)}}
    try:
        return build(replace(spec, options=options))
    except OptionErrors as error:  # Make the paths relative to `to`.
        raise OptionErrors(
            OptionError(inner.path[len(prefix) :], inner.message, inner.code)
            if list(inner.path[: len(prefix)]) == prefix
            else OptionError((), str(inner), inner.code)
            for inner in error.errors
        ) from error


def _merge_options(options: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    """Merge options recursively, so a mapping such as `environment` keeps the keys of both."""
    merged = dict(options)
    for key, value in changes.items():
        are_mappings = isinstance(value, Mapping) and isinstance(merged.get(key), Mapping)
        merged[key] = _merge_options(merged[key], value) if are_mappings else value
    return merged


def create_workload(plan: Plan, nodes: Sequence[NodeId]) -> Workload:
    """Construct the plan's workload, including the seeded bug that its `bug` option names.

    `nodes` are the nodes that clients send requests to.
    """
    from weaklink.workloads import REGISTRY as WORKLOADS

    name = plan.workload.name
    options = plan.workload.options
    if not is_import_path(name) and name not in WORKLOADS:
        raise _unknown_name_error("workload", name, WORKLOADS)
    factory = import_plugin(name) if is_import_path(name) else WORKLOADS[name]
    supplied: dict[str, Any] = {"nodes": nodes, "rng": random_stream(plan.seed, "workload")}
    if not is_import_path(name):
        waits = {"recovery_time": plan.final_read_delay, "short_wait": plan.short_waits.checkpoint}
        parameters = signature(factory).parameters
        supplied |= {key: time for key, time in waits.items() if key in parameters}
    arguments = _factory_arguments(factory, options, supplied)
    with _factory_errors(name):
        workload = factory(**supplied, **arguments)
    if not isinstance(workload, Workload):
        raise _plugin_error(name, f"expected a weaklink.Workload, got {workload!r}")
    has_real_server = not plan.driver.is_simulated and plan.system.name not in REGISTRY
    if has_real_server and workload.server_rate:
        workload = replace(workload, rate=workload.server_rate)
    if not is_import_path(name) and options.get("bug") is not None:  # Only recipes declare it.
        return inject_workload_bug(workload, name, options["bug"])
    return workload


def build_fault(
    plan: Plan, fault: ComponentSpec, index: int, name: str, scope: TargetScope
) -> NemesisPackage:
    """Construct the nemesis and the generator for one fault of a plan.

    `index` is the fault's position in the plan's `nemesis` list, and `name` identifies it in the
    history.
    """
    from weaklink.nemesis.episodes.no_fault import build_empty_package
    from weaklink.nemesis.faults import REGISTRY as FAULTS
    from weaklink.nemesis.faults.custom import build_custom_package
    from weaklink.nemesis.schedule.package import build_package

    if fault.name == NO_FAULT:
        return build_empty_package(fault.options, name)
    if is_import_path(fault.name):
        build = partial(build_custom_package, import_plugin(fault.name))
    elif fault.name in FAULTS:
        build = partial(build_package, FAULTS[fault.name])
    else:
        raise _unknown_name_error("fault", fault.name, FAULTS)
    with _factory_errors(fault.name):
        rng = random_stream(plan.seed, f"nemesis/{index}")
        return build(fault.options, rng, plan.nemesis_interval, name, scope)


def build_noop_nemesis(
    link_faults: frozenset[str] = frozenset(), actions: frozenset[type] = frozenset()
) -> Nemesis:
    """Return a nemesis that schedules no faults, for clusters that are controlled by hand.

    `link_faults` are the kinds of network fault that the driver should still be prepared to apply,
    and `actions` are the other types of action.
    """
    from weaklink.nemesis.schedule.package import compose_packages

    nemesis: Any = compose_packages([]).nemesis
    nemesis.disturbs = link_faults
    nemesis.required_actions = actions
    return cast(Nemesis, nemesis)


def build_checker(reference: str) -> Checker:
    """Construct a user-defined checker."""
    factory = import_plugin(reference)
    with _factory_errors(reference):
        checker: Checker = factory()
    if not callable(getattr(checker, "check", None)):
        raise _plugin_error(reference, "the checker has no method `check(history, budget)`")
    return checker


def build_driver(plan: Plan, system: System | None) -> Driver:
    """Construct the simulated or live driver that the plan selects for this system."""
    kind = select_driver(plan.driver, system)
    if kind is DriverKind.SIM:
        from weaklink.harness.drivers.sim.driver import SimDriver

        return SimDriver()
    if kind is DriverKind.LIVE:
        from weaklink.harness.drivers.live.driver import LiveDriver

        return LiveDriver()
    if kind is DriverKind.VM:
        from weaklink.harness.drivers.vm.driver import VmDriver

        return VmDriver()
    return DRIVER_PROVIDERS[kind].create_driver(plan)
