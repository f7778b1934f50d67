"""The composition root: names in a plan become objects; nobody else knows every registry.

A plan is validated by building it. `_parts` builds each part once and notes every mistake;
`load_plan`, `validate` and `test` all go through it.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence, Set
from contextlib import suppress
from functools import partial
from importlib import import_module
from inspect import Parameter, signature
from itertools import chain, count
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar, cast

from msgspec import Struct, msgpack
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import (
    PlanDeprecationWarning,
    PlanError,
    SourceLocation,
    UserError,
    ValidationIssue,
    WeaklinkError,
    nearest,
    raised_at,
)
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionErrors,
    convert_options,
    default_options,
    format_path,
    options_type,
)
from weaklink.harness.base.plugins import of_checkout, own
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.checker import Checker, Online
from weaklink.harness.contracts.driver import (
    Driver,
    Setup,
    SystemSpec,
    select_driver,
)
from weaklink.harness.contracts.driver_kind import DriverCapabilities, DriverKind
from weaklink.harness.contracts.external_system import ExternalSystem, SupportsCustomOperations
from weaklink.harness.contracts.nemesis import Nemesis
from weaklink.harness.contracts.op_templates import custom_operations
from weaklink.harness.contracts.properties import (
    Property,
    PythonProperty,
    QueryProperty,
    parse_properties,
)
from weaklink.harness.contracts.stdio_node import StdioSystem
from weaklink.harness.contracts.system import (
    StateMachineSystem,
    System,
    everyone,
    is_marked,
    is_own,
    node_names,
    short_name,
)
from weaklink.harness.contracts.workload import SystemInfo, Variant, Workload
from weaklink.harness.faults.triggers import moments
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.mutation.op_semantics import ASKS, asking, asks
from weaklink.harness.plan.schema import (
    DEFAULT_SERVICE,
    PROGRAM,
    SERVICES,
    Logs,
    Named,
    Plan,
    package_names,
)
from weaklink.harness.plan.tunables import Value, own_name, settings, tuned
from weaklink.harness.runner import validation
from weaklink.harness.runner.system_config import effective_system, log_rules, path_in_plan
from weaklink.harness.runner.validation import fault_kind
from weaklink.harness.shell.command_set import Dialect
from weaklink.harness.shell.default_commands import Operations

if TYPE_CHECKING:
    from weaklink.harness.history.history import History
    from weaklink.harness.plan.yaml_source import Override
    from weaklink.nemesis.package import Package

T = TypeVar("T")


class Test(Struct, frozen=True):
    """Everything of one run, built: what drives, what is driven, what judges; where the plan
    says `stop_on`, also what judges while the run goes on, whose alarm ends it."""

    driver: Driver
    setup: Setup
    generator: Any
    checkers: Mapping[str, Checker]
    online: Online | None = None
    logs: Mapping[NodeId, Logs] = {}  # every node, with what it must not log
    exports: Mapping[str, Callable[[History, Path], None]] = {}  # see Workload.exports

    @property
    def capabilities(self) -> DriverCapabilities:
        """The capabilities of the driver."""
        return self.driver.kind.capabilities


class _Parts(Struct):
    """What was built of a plan, and its mistakes as (field, what). A part that is wrong, or may not
    be imported, is missing. `nodes` are those that the workload is given; `checkers` are the user's
    own."""

    mistakes: list[tuple[str, str]] = []
    codes: dict[str, OptionCode] = {}  # By field.
    nodes: tuple[NodeId, ...] = ()
    load: Workload | None = None
    system: System | None = None
    faults: list[Package] = []
    checkers: dict[str, Any] = {}
    properties: list[Property] = []

    def attempt(self, field: str, make: Callable[[], T], options: Collection[str] = ()) -> T | None:
        """The part that `make` builds; None, and a mistake, where it cannot be built."""
        try:
            return make()
        except OptionErrors as errors:
            self.mistakes += [(format_path(e.path), e.message) for e in errors.under(field).errors]
            self.codes |= {format_path(e.path): e.code for e in errors.under(field).errors}
            return None
        except WeaklinkError as error:
            self.mistakes.append(_pointed(field, str(error), options))
            return None


def load_plan(
    plan: Path | Mapping[str, Any],
    overrides: Sequence[str | Override] = (),
    *,
    to_run: bool = False,
    is_saved: bool = False,
) -> Plan:
    """The plan in a YAML file or in a mapping, with overrides such as "system.bug=x".

    `name` defaults to the file's stem; `${NAME}` is taken from the environment. Nothing that the
    file names is imported, unless it is `to_run`: then the user's own parts are validated too, and
    the plan keeps what was built for its first run. Raises PlanError with every mistake, each with
    its line: `plans/x.yaml:12: workload.rate: expected a number, got ..`. Old keys give a
    PlanDeprecationWarning, unless the plan `is_saved` in a results directory.
    """
    from weaklink.harness.plan.parser import parse_plan  # Node processes never need the parser.

    parsed = parse_plan(plan, overrides)
    for warning in () if is_saved else parsed.warnings:
        warnings.warn(warning, PlanDeprecationWarning, stacklevel=2)
    if parsed.plan is None:
        return parsed.require_valid()
    parts = _parts(parsed.plan, to_run=to_run)
    if to_run:
        parsed.plan.built.append(parts)
    errors = [
        OptionError(
            path_in_plan(parsed.plan, tuple(field.split("."))),
            what,
            parts.codes.get(field, OptionCode.INVALID_VALUE),
        )
        for field, what in parts.mistakes
    ]
    return parsed.require_valid(errors)


def validate(plan: Plan, *, to_run: bool = False) -> list[tuple[str, str]]:
    """All that is wrong with a plan beyond its types, as (field, what); fields are dotted. The
    user's own parts are only looked at where the plan is about to run, since that imports them."""
    return _parts(plan, to_run=to_run).mistakes


def test(plan: Plan) -> Test:
    """Everything that one run of this plan needs. Raises PlanError with
    all that is wrong."""
    from weaklink.nemesis.package import compose

    parts = plan.built.pop() if plan.built else _parts(plan, to_run=True)
    _refuse(plan, parts.mistakes)
    assert parts.load is not None and parts.system is not None
    asked = spec(plan, parts.load)
    built = parts.system
    faults = compose(parts.faults)
    online = _online(plan, parts.load)
    return Test(
        driver=driver(plan, built),
        setup=Setup(
            spec=asked,
            system=built,
            nemesis=faults.nemesis,
            seed=plan.seed,
            concurrency=plan.concurrency,
            options=plan.driver_options,
            pipeline=parts.load.pipeline,
            costs=plan.service_times,
            hosts=plan.hosts,
            promises=[it for it in parts.properties if isinstance(it, QueryProperty)],
            changed=partial(changed, asked),
            moments=[moment for fault in plan.nemesis for moment in moments(fault.options)],
            wrap_client=parts.load.for_system(built.supports).wrap,
        ),
        generator=_generator(plan, parts, faults, online),
        checkers=_checkers(plan, parts, built.reports_state),
        online=online,
        logs=_logs(plan, built),
        exports=parts.load.exports,
    )


def checkers_again(plan: Plan, history: History) -> dict[str, Checker]:
    """What judges a kept run again. Raises PlanError where the plan's names are no longer known.

    A system of the user's own is not imported: whether its nodes say what they hold is seen by what
    is kept of them. Planted bugs are left out, since nothing that judges may know of them.
    """
    if judges := [name for name in (plan.workload.name, *plan.checkers) if is_own(name)]:
        what = f"{judges[0]!r} is code of one's own, which only a run imports"
        raise PlanError.at(
            SourceLocation(str(plan.path or plan.name)), what, OptionCode.UNSUPPORTED
        )
    plan = replace(
        plan, driver_options={}, system=_sound(plan.system), workload=_sound(plan.workload)
    )
    parts = _parts(plan, to_run=False)
    _refuse(plan, parts.mistakes)
    has_dumps = parts.system.reports_state if parts.system else bool(history.dumps)
    return _checkers(plan, parts, has_dumps, to_run=False)


def _refuse(plan: Plan, mistakes: Sequence[tuple[str, str]]) -> None:
    if mistakes:
        where = SourceLocation(str(plan.path or plan.name))
        raise PlanError(
            [
                ValidationIssue(where, field, what, OptionCode.INVALID_VALUE)
                for field, what in mistakes
            ]
        )


def _parts(plan: Plan, *, to_run: bool) -> _Parts:
    """Build each part of a plan, and see whether they go together. The user's own parts are only
    built where the plan is about `to_run`."""
    parts, services = _Parts(), None
    parts.attempt("system", partial(log_rules, plan))
    if effective_system(plan).name == SERVICES:  # Services determine the workload's nodes.
        unbound = parts.attempt("system", lambda: _create_system(spec(plan)))
        if unbound:
            services = parts.attempt("workload", partial(_bind_workload, unbound, spec(plan)))
        if services is None:  # Check only what does not depend on the services.
            if not is_own(plan.workload.name):
                parts.attempt("workload", partial(workload, plan, node_names(plan.nodes)))
            _add_properties(plan, parts, unbound)
            return _blaming_tune(plan, parts, to_run=to_run)
    parts.nodes = services.nodes if services else _nodes(plan)
    if to_run or not is_own(plan.workload.name):
        make = partial(workload, plan, parts.nodes)
        parts.load = parts.attempt("workload", make, plan.workload.options)
    if services and spec(plan, parts.load) == spec(plan):
        parts.system = services
    elif to_run or not is_own(plan.system.name):
        make_system = partial(system, spec(plan, parts.load))
        parts.system = parts.attempt("system", make_system, plan.system.options)
    if parts.load:
        parts.mistakes += validation.of_workload(plan, parts.load, parts.system)
    _add_faults(plan, parts, services.services if services else {}, to_run=to_run)
    for place, name in enumerate(plan.checkers):
        if to_run and is_own(name):
            parts.checkers[name] = parts.attempt(f"checkers.{place}", partial(_own_checker, name))
    _add_properties(plan, parts, parts.system)
    parts.mistakes += validation.of_driver(plan, parts.system)
    parts.mistakes += validation.of_checks(plan, parts.load, parts.system)
    return _blaming_tune(plan, parts, to_run=to_run)


def _add_faults(
    plan: Plan, parts: _Parts, services: Mapping[str, Sequence[NodeId]], *, to_run: bool
) -> None:
    """Build the plan's faults, in which the names of `services` stand for their nodes."""
    from weaklink.nemesis.target import first_node, spelled_out

    able = driver(plan, parts.system).supported_actions
    for place, (fault, name) in enumerate(zip(plan.nemesis, package_names(plan), strict=True)):
        if is_own(fault.name) and not to_run:
            continue
        if services:
            fault = replace(fault, options=spelled_out(fault.options, services))
        field = f"nemesis.{place}"
        package = parts.attempt(field, partial(_package, plan, fault, place, name), fault.options)
        if package is None or parts.system is None:
            continue
        parts.faults.append(package)
        parts.mistakes += validation.of_fault(field, fault, package.nemesis, parts.system)
        if (to := fault.options.get("to")) and (node := first_node(fault.options, parts.system)):
            parts.attempt(f"{field}.to", partial(changed, spec(plan, parts.load), node, to), to)
        if lacks := package.nemesis.needs - able:
            names = ", ".join(sorted(action.__name__ for action in lacks))
            what = f"the {plan.driver} driver cannot do {fault.name} ({names})"
            parts.mistakes.append((field, what))


def _add_properties(plan: Plan, parts: _Parts, built: System | None) -> None:
    operations = None
    with suppress(OptionErrors):  # They are reported for the workload.
        operations = custom_operations(plan.workload.options)
    parse = partial(parse_properties, plan.properties, operations)
    parts.properties = parts.attempt("properties", parse) or []
    if built and operations is not None:
        check = partial(validation.check_queries, parts.properties, operations, built)
        parts.attempt("properties", check)


def _blaming_tune(plan: Plan, parts: _Parts, *, to_run: bool) -> _Parts:
    """The parts with only the mistakes in `overrides`, where it has some and the plan is right
    without it. What the system says of a wrong setting would point at another line."""
    if plan.overrides and (to_run or not (is_own(plan.system.name) or is_own(plan.workload.name))):
        plain = replace(plan, overrides={}, nemesis=())
        with suppress(UserError):  # of the system or workload, which is among the mistakes
            wrong = [*validation.of_tune(plan, settings_of(plain, parts.load))]
            if wrong and not validate(plain, to_run=to_run):
                return replace(parts, mistakes=wrong)
    return parts


def _pointed(field: str, what: str, options: Collection[str]) -> tuple[str, str]:
    """The field of the option that a mistake names, so that its own line is said, or the flag that
    set it; else the field itself. And what is wrong, without a field that it begins with."""
    way, colon, rest = what.partition(": ")
    if colon and way.partition(".")[0] in options:
        return f"{field}.{way}", rest
    named = [o for o in options if f"option {o!r}:" in what or f": {o}:" in what]
    return f"{field}.{named[0]}" if named else field, what


def _own(whose: str, where: str, *, is_given: bool = False) -> Any:
    """The class or function "module:name" that a plan names, imported now: only for a run, since a
    plan may be a stranger's. Raises UserError, which begins with `whose`, also for one that is not
    marked, unless it `is_given` by who is trusted."""
    try:
        make = own(where)
    except UserError as error:
        raise UserError(f"{whose}: {error}") from error
    if not (is_given or is_marked(make)):
        module, _, factory = where.partition(":")
        place = f"{getattr(import_module(module), '__file__', None) or module}: {factory}"
        what = "is not made for plans: put @for_plans (of weaklink) before it"
        raise UserError(f"{whose}: {place} {what}")
    return make


def _broke(whose: str, error: Exception) -> UserError:
    """What is said where a part of the user's own broke, and not weaklink."""
    return UserError(f"{whose}: {type(error).__name__}: {error}{raised_at(error)}")


def system(spec: SystemSpec, *, is_given: bool = False) -> System:
    """The system a spec names: a registered name, or "module:factory" for one of your own, which
    a node, whose controller has looked at the plan, `is_given`.

    An option `bug` plants one of the variants of the system's room. Raises UserError for a name
    that is not known, what is not marked as a system, or an option that it does not take.
    """
    return _bind_workload(_create_system(spec, is_given=is_given), spec)


def _bind_workload(built: System, spec: SystemSpec) -> System:
    """Pass the workload's options to a system that uses them. Errors have paths in the workload."""
    if isinstance(built, SupportsCustomOperations):
        built.bind_workload(spec.workload_options)
    return built


def _create_system(spec: SystemSpec, *, is_given: bool = False) -> System:
    from weaklink.systems import BUGS, DATABASES, REGISTRY

    if "bug" in spec.options and spec.name in BUGS:
        planted = _variant(f"system {spec.name!r}", spec.options["bug"], variants(spec.name))
        plain = {k: v for k, v in spec.options.items() if k != "bug"}
        bare: System = planted.make(system(replace(spec, options=plain)))
        return bare

    known = REGISTRY | DATABASES
    where = spec.name if is_own(spec.name) else known.get(spec.name)
    if where is None:
        raise UserError(f"unknown system {spec.name!r}: {nearest(spec.name, set(known))}")
    make = _own(f"system {spec.name!r}", where, is_given=is_given)
    taken = {k: v for k, v in signature(make).parameters.items() if k != "nodes"}
    takes_any = any(v.kind is Parameter.VAR_KEYWORD for v in taken.values())
    is_typed = options_type(make) is not None
    for option, value in () if is_typed else spec.options.items():
        if option not in taken and not takes_any:
            options = {*taken, *(("bug",) if spec.name in BUGS else ())}
            hint = nearest(option, options) if options else "it takes none"
            raise UserError(f"system {spec.name!r}: unknown option {option!r}: {hint}")
        if option in taken and (wrong := _unlike(value, taken[option])):
            raise UserError(f"system {spec.name!r}: {option}: {wrong}")
    try:
        built: System = make(nodes=spec.nodes, **_arguments(make, spec.options))
    except OptionErrors:
        raise
    except (TypeError, ValueError) as error:
        what = str(error)  # of a duration it names the value, and not the option
        named = next((o for o, v in spec.options.items() if f": {v!r} (" in what), "")
        if not what.startswith(named):
            what = f"{named}: {what}"
        whose = "" if spec.name in (PROGRAM, SERVICES) else f"system {spec.name!r}: "
        raise UserError(whose + what) from error
    except Exception as error:
        if not is_own(spec.name):
            raise
        raise _broke(f"system {spec.name!r}", error) from error
    if not isinstance(built, StateMachineSystem | ExternalSystem | StdioSystem):
        what = "must be a subclass of StateMachineSystem, ExternalSystem or StdioSystem"
        raise UserError(f"system {spec.name!r}: {type(built).__name__} {what}")
    if lacking := [name for name in System.__annotations__ if not hasattr(built, name)]:
        lacks = ", ".join(lacking)
        raise UserError(f"system {spec.name!r}: {type(built).__name__} has no {lacks}")
    for field in ("supports", "roles"):
        if not isinstance(getattr(built, field), Set):
            raise UserError(f"system {spec.name!r}: {field}: expected a set, such as {{'a', 'b'}}")
    if is_own(spec.name) and isinstance(built, StateMachineSystem):
        _check_types(spec.name, built)
    return built


def _arguments(factory: Callable[..., object], options: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a factory's keyword arguments: its option struct if it declares one, else the keys."""
    cls = options_type(factory)
    return options if cls is None else {"options": convert_options(cls, options)}


def _check_types(name: str, system: StateMachineSystem) -> None:
    """Raises UserError where no process could send what the system sends, or keep what it keeps."""
    if system.message is None:
        raise UserError(f"system {name!r}: message: expected the types of what is sent")
    for field in ("message", "record"):
        try:
            msgpack.Decoder(getattr(system, field))
        except (TypeError, NameError) as error:
            raise UserError(f"system {name!r}: {field}: {error}") from None


def _unlike(value: Any, parameter: Parameter) -> str | None:
    """What is wrong with an option's value, by the kind of its default; a text may be given as a
    number, since a duration may."""
    default = parameter.default
    if default is Parameter.empty or default is None:
        return None
    expected = {bool: "true or false", int: "a whole number", float: "a number", str: "text"}
    kinds = {bool: (bool,), int: (int,), float: (int, float), str: (str, int, float)}
    allowed = kinds.get(type(default))
    is_alike = isinstance(value, bool) == isinstance(default, bool)  # True is an int to Python
    if allowed is None or (isinstance(value, allowed) and is_alike):
        return None
    return f"expected {expected[type(default)]}, got {value!r}"


def driver(plan: Plan, built: System | None) -> Driver:
    """The driver that a plan asks for, sim or live; programs are simulated in a world of their
    own."""
    kind = select_driver(plan.driver, built)
    if kind is DriverKind.PROCESS_SIM:
        from weaklink.harness.drivers.process_sim.driver import ProcessSimDriver

        return ProcessSimDriver(plan)
    if kind is DriverKind.SIM:
        from weaklink.harness.drivers.sim.driver import SimDriver

        return SimDriver()
    from weaklink.harness.drivers.live.driver import LiveDriver

    return LiveDriver()


def driver_kind(plan: Plan) -> DriverKind:
    """Return the driver that runs a plan. This may have to build the plan's system."""
    return select_driver(plan.driver, system_of(plan) if plan.driver.deterministic else None)


def simulates_own_code(plan: Plan, built: System) -> bool:
    """Whether code of the user's own decides a simulated history in the process that runs it."""
    names = [part.name for part in (plan.workload, *plan.nemesis)]
    names += [] if isinstance(built, ExternalSystem) else [plan.system.name]
    return plan.driver.deterministic and any(map(is_own, names))


def dialect(name: str) -> Dialect:
    """A system's part of `weaklink shell`: its own, or that which is made of what it supports."""
    from weaklink.systems import SHELLS

    if name not in SHELLS:
        options = {} if is_own(name) else {"timeout": "3s"}  # a person can wait
        return Operations(options, any_name=name == PROGRAM or is_own(name))
    spoken: Dialect = own(SHELLS[name])()
    return spoken


def no_nemesis(disturbs: frozenset[str] = frozenset()) -> Nemesis:
    """A nemesis that does nothing; `disturbs` is what somebody may do to links (DEEDS)."""
    from weaklink.nemesis.package import compose

    empty: Any = compose([]).nemesis
    empty.disturbs = disturbs
    return cast(Nemesis, empty)


def variants(name: str) -> Mapping[str, Variant]:
    """The planted variants of a system; empty where it has none."""
    from weaklink.systems import BUGS

    return _variants_in(BUGS.get(name, ()), f"system {name!r}: bug: ")


def recipe_variants(name: str = "") -> Mapping[str, Variant]:
    """The planted variants of a workload, or without a name those of all workloads."""
    from weaklink.workloads import BUGS

    modules = {module: None for of, module in BUGS.items() if name in ("", of)}
    return _variants_in(modules, name and f"workload {name!r}: bug: ")


def _variants_in(modules: Iterable[str], whose: str) -> dict[str, Variant]:
    """Raises UserError without a checkout."""
    return {n: it for module in modules for n, it in of_checkout(module, whose).VARIANTS.items()}


def planted_in(plan: Plan) -> dict[str, Variant]:
    """The variants that a plan plants in its system and its workload, by name; names that are not
    known, which without a checkout none is, are left out."""
    planted: dict[str, Variant] = {}
    for side, known in ((plan.system, variants), (plan.workload, recipe_variants)):
        with suppress(UserError):
            if "bug" in side.options and (named := known(side.name).get(str(side.options["bug"]))):
                planted[str(side.options["bug"])] = named
    return planted


def _variant(whose: str, name: Any, known: Mapping[str, Variant]) -> Variant:
    if name is None or name == "":
        raise UserError(f"{whose}: bug: no name is given: {nearest('', set(known))}")
    if not isinstance(name, str) or name not in known:
        raise UserError(f"{whose}: bug: unknown {name!r}: {nearest(str(name), set(known))}")
    return known[name]


def workload(plan: Plan, nodes: Sequence[NodeId] = ()) -> Workload:
    """The plan's workload, with the variant that its option `bug` plants. `nodes` are the plan's,
    where they are known already. Raises UserError for an unknown name or option."""
    from weaklink.workloads import OWN, REGISTRY

    name, nodes = plan.workload.name, nodes or _nodes(plan)
    if is_own(name):
        return _own_workload(plan, nodes)
    known = OWN.get(effective_system(plan).name, REGISTRY)
    if name not in known:
        raise UserError(f"unknown workload {name!r}: {nearest(name, set(known))}")
    options = plan.workload.options
    bug = options.get("bug")  # only the options of recipes declare it
    try:
        arguments = _arguments(known[name], options)
        built = known[name](nodes=nodes, rng=stream(plan.seed, "workload"), **arguments)
        if bug is None:
            return built
    except OptionErrors:
        raise
    except (TypeError, ValueError) as error:
        raise UserError(f"workload {name!r}: {error}") from error
    bugs = recipe_variants(name)
    whose = f"workload {name!r}"
    is_known = isinstance(bug, str) and bug in bugs
    variant = _variant(whose, bug, bugs if is_known else _fitting(bugs, built) or bugs)
    try:
        return cast(Workload, variant.make(built))
    except (TypeError, ValueError) as error:
        others = ", ".join(sorted(_fitting(bugs, built)))
        what = f"bug: {bug} is no bug of this workload: one of {others}"
        raise UserError(f"{whose}: {what}") from error


def _own_workload(plan: Plan, nodes: Sequence[NodeId]) -> Workload:
    name, options = plan.workload.name, plan.workload.options
    whose = f"workload {name!r}"
    make = _own(whose, name)
    try:
        built = make(nodes=nodes, rng=stream(plan.seed, "workload"), **_arguments(make, options))
    except OptionErrors:
        raise
    except Exception as error:
        raise _broke(whose, error) from error
    if not isinstance(built, Workload):
        raise UserError(f"{whose}: expected a Workload (of weaklink), got {built!r}")
    return built


def _nodes(plan: Plan) -> tuple[NodeId, ...]:
    """The names of a plan's nodes; of several services those of the one that clients turn to."""
    from weaklink.systems import FIRST_NODE

    if effective_system(plan).name == SERVICES:
        return system(spec(plan)).nodes
    return node_names(plan.nodes, first=FIRST_NODE.get(plan.system.name, 1))


def _fitting(known: Mapping[str, Variant], built: Workload) -> dict[str, Variant]:
    """The variants whose change is of this workload's clients; for what is said of a mistake."""
    fitting = {}
    for name, variant in known.items():
        with suppress(TypeError, ValueError, AttributeError):
            variant.make(built)
            fitting[name] = variant
    return fitting


def system_of(plan: Plan) -> System:
    """A plan's system, built with what its workload asks of it. Raises what those raise."""
    return system(spec(plan, workload(plan)))


def spec(plan: Plan, load: Workload | None = None) -> SystemSpec:
    """The system's spec: the plan's options over those that the workload asks for. With
    `overrides`, this imports a system of the user's own."""
    asked = load.system_options if load else {}
    effective = effective_system(plan)
    name, given = effective.name, effective.options
    options = {**asked, **given}
    if plan.overrides:
        options = {**tuned(name, options, partial(_defaults, plan), plan.overrides)}
    return SystemSpec(name, plan.nodes, options, plan.workload.options if name == SERVICES else {})


def settings_of(plan: Plan, load: Workload | None = None) -> dict[str, Value]:
    """The settings of a plan's system, without its `overrides` and what its workload asks for. That
    is `load`, where it is built already. A system of the user's own is imported. A name that comes
    from a variable is left out: it may be part of a secret."""
    from weaklink.harness.plan.yaml_source import SHORTEST, values_in

    effective = effective_system(plan)
    found = settings(effective.name, effective.options, partial(_defaults, plan))
    asked = (load or workload(plan)).system_options
    hidden = [
        value
        for (_, text), written in plan.variables.items()
        for _, value in values_in(text, written)
        if value not in written and not value.isdigit()
    ]

    def is_hidden(own: str) -> bool:
        return any(own in it or (len(it) >= SHORTEST and it in own) for it in hidden)

    return {
        name: value
        for name, value in found.items()
        if name not in asked and not is_hidden(own_name(name))
    }


def _defaults(plan: Plan, name: str) -> Mapping[str, Any]:
    """The options that the plan's system takes, or a database of this name, if there is one."""
    from weaklink.systems import DATABASES, REGISTRY

    where = name if is_own(name) and name == plan.system.name else (REGISTRY | DATABASES).get(name)
    try:
        factory = _own(name, where) if where else None
    except UserError:  # which is said when it is built
        return {}
    if factory and (cls := options_type(factory)):
        return default_options(cls)
    taken = signature(factory).parameters if factory else {}
    return {option: it.default for option, it in taken.items() if option != "nodes"}


def changed(of: SystemSpec, node: NodeId, to: Mapping[str, Any]) -> System:
    """The system whose service with this node has these options, too. Raises what `system` does."""
    from weaklink.systems import DATABASES

    options: Mapping[str, Any] = of.options
    service = next((s for s, n in system(of).services.items() if node in n), "")
    if service:
        there = options["services"][service]
        there = {there: {}} if isinstance(there, str) else there  # a database by its name alone
        databases = there.keys() & DATABASES.keys()
        if service == DEFAULT_SERVICE and databases and to.keys().isdisjoint(databases):
            to = dict.fromkeys(databases, to)  # The plan has a single database, not a service.
        options = {**options, "services": {**options["services"], service: _over(there, to)}}
    return system(replace(of, options=options if service else _over(options, to)))


def _over(options: Mapping[str, Any], to: Mapping[str, Any]) -> dict[str, Any]:
    """Options with others over them; maps, such as a program's `environment`, have the keys of
    both."""
    merged = dict(options)
    for name, value in to.items():
        both = isinstance(value, Mapping) and isinstance(merged.get(name), Mapping)
        merged[name] = _over(merged[name], value) if both else value
    return merged


def describe_system(plan: Plan, driver: DriverKind | None = None) -> SystemInfo:
    """Describe a plan's system for reports, without importing user code.

    `driver` is the driver that ran the plan, if that is known.
    """
    return SystemInfo(system_name(plan), driver or guess_driver_kind(plan), planted_in(plan))


def guess_driver_kind(plan: Plan) -> DriverKind:
    """Like `driver_kind`, but never import user code, and tolerate a plan that no longer builds."""
    if plan.driver.deterministic and not is_own(plan.system.name):
        with suppress(UserError):
            return select_driver(plan.driver, system(spec(plan)))
    return select_driver(plan.driver, None)


def system_name(plan: Plan) -> str:
    """What verdicts and pages call the system: a program by its own name ("node"), others as the
    plan does. Imports nothing of the user's own."""
    if effective_system(plan).name in (PROGRAM, SERVICES, "maelstrom"):
        with suppress(UserError):  # a program may be gone when its run is looked at
            return system(spec(plan)).name
    return plan.system.name


def _package(plan: Plan, fault: Named, place: int, name: str) -> Package:
    """The package of the fault at this place in the plan; raises UserError for an unknown fault or
    option."""
    from weaklink.nemesis import REGISTRY
    from weaklink.nemesis.custom import build_custom_package
    from weaklink.nemesis.package import build_package

    if is_own(fault.name):
        make = partial(build_custom_package, _own(f"fault {fault.name!r}", fault.name))
    elif fault.name in REGISTRY:
        make = partial(build_package, REGISTRY[fault.name])
    else:
        raise UserError(f"unknown fault {fault.name!r}: {nearest(fault.name, set(REGISTRY))}")
    try:
        rng = stream(plan.seed, f"nemesis/{place}")
        return make(fault.options, rng, plan.nemesis_interval, name)
    except OptionErrors:
        raise
    except (TypeError, ValueError) as error:
        raise UserError(f"{fault.name}: {error}") from error


def _logs(plan: Plan, built: System) -> dict[NodeId, Logs]:
    """What each node must not log; also what only runs once, before the others."""
    database = built if isinstance(built, ExternalSystem) else None
    once = [name for stage in database.startup_stages() for name in stage] if database else []
    service = {node: name for name, some in built.services.items() for node in some}
    rules, logs = {}, log_rules(plan)
    for node in dict.fromkeys((*everyone(built), *once)):
        rule = logs + logs.services.get(service.get(node, node), Logs())
        known = (
            database.service_of(node).node_settings.fatal_log_patterns
            if database and rule.builtin_patterns
            else ()
        )
        rules[node] = rule + Logs(known)
    return rules


def _sound(part: Named) -> Named:
    """A system or workload without the bug that is planted in it."""
    return replace(part, options={k: v for k, v in part.options.items() if k != "bug"})


def _online(plan: Plan, load: Workload) -> Online | None:
    """What judges while the run goes on, where the plan asks for it: simulated in step with it, so
    that it ends in the same place each time; live in a process of its own."""
    judges = [judge for judge in load.checkers.values() if hasattr(judge, "online")]
    if not plan.stop_on or not judges:
        return None
    online: Online = judges[0].online(apart=not plan.driver.deterministic)
    return online


def _generator(plan: Plan, parts: _Parts, faults: Package, online: Online | None) -> Any:
    """Time-limited clients with the faults, then all is healed, a wait, the final reads. An alarm
    ends the first and leaves out the last. Where nodes are processes, clients ask until they are
    served as before the faults, so that there is something to judge."""
    from weaklink.checker.run.availability import PATIENCE
    from weaklink.harness import generator as gen

    assert parts.load is not None and parts.system is not None
    patience = max(plan.recovery_time, PATIENCE) + 2 * PATIENCE  # so long only who is not served
    ops, reads = _asked(plan, parts.load, patience)
    final = [] if reads is None else [gen.sleep(plan.recovery_time), gen.clients(reads)]

    def stoppable(stage: Any) -> Any:
        return stage if online is None else gen.stoppable(lambda: online.alarm is not None, stage)

    if select_driver(plan.driver, parts.system).capabilities.runs_processes and plan.nemesis:
        limited = gen.time_limit(plan.time_limit, faults.generator)
        whole = gen.concat(limited, gen.until(plan.time_limit))  # also where the faults end before
        acts = gen.concat(stoppable(whole), faults.final_generator)
        main = [gen.until_served(stoppable(ops), acts, patience)]
    else:
        both = gen.any(gen.clients(ops), gen.nemesis(faults.generator))
        limited = stoppable(gen.time_limit(plan.time_limit, both))
        main = [limited, gen.nemesis(faults.final_generator)]
    if plan.pinned_clients:
        middle = plan.concurrency - plan.pinned_clients.writers
        first = middle - plan.pinned_clients.readers
        reading = ASKS | asking(plan.workload.options.get("operations", {}))
        threads = range(first, middle), range(middle, plan.concurrency)
        main[0] = gen.witnessed(main[0], *threads, parts.nodes, partial(asks, reads=reading))
    return gen.phases(*main, *map(stoppable, final))


def _asked(plan: Plan, load: Workload, patience: Nanos) -> tuple[Any, Any]:
    """What clients ask, and their final reads. Where a plan spells out its operations, the final
    reads end with the first that is answered, or after `patience`."""
    from weaklink.harness import generator as gen

    rate = plan.rate or load.rate
    gap = round(SECOND / rate) if rate else 0
    if plan.ops is None:
        if not rate:
            return load.generator, load.final
        paced = gen.stagger(gap, load.generator, stream(plan.seed, "stagger"))
        return gen.bursts(
            plan.burst_on_role_change, paced
        ) if plan.burst_on_role_change else paced, load.final
    if not (load.listable and all(op.f for op in plan.ops)):
        after = count(plan.time_limit, gap)  # for clients that go on until they are served again
        return gen.at_times(chain((op.at for op in plan.ops), after), load.generator), load.final
    ops = gen.timetable((op.client or 0, op.invocation) for op in plan.ops)
    if load.final is None:
        return ops, None
    return ops, gen.time_limit(patience, gen.until_ok(gen.delay(SECOND, gen.cycle(load.final))))


def _checkers(
    plan: Plan, parts: _Parts, has_dumps: bool, *, to_run: bool = True
) -> dict[str, Checker]:
    """The workload's own (with the plan's required evidence), those of promises, and those that
    every run has."""
    from weaklink.checker import REGISTRY
    from weaklink.checker.run.availability import Availability
    from weaklink.checker.run.backup_restore import Branched
    from weaklink.checker.run.convergence import Convergence
    from weaklink.checker.run.faults import Faults
    from weaklink.checker.run.min_coverage import Required
    from weaklink.checker.run.properties import Judged, Kept
    from weaklink.checker.run.recovery import Clients

    load, nodes = parts.load, parts.nodes
    assert load is not None
    fs = tuple(sorted(load.asks or load.needs))
    judges = load.checkers
    if any(fault.name == "restore" for fault in plan.nemesis):
        ends = load.final is not None and not load.listable
        judges = {name: Branched(judge, at_the_end=ends) for name, judge in judges.items()}
    checkers: dict[str, Checker] = {
        name: Required(judge, plan.thresholds, fs, nodes) for name, judge in judges.items()
    }
    if has_dumps:
        checkers["convergence"] = Convergence(nodes)
    for it in parts.properties:
        if isinstance(it, PythonProperty):
            function = _own(f"property {it.name!r}", it.function) if to_run else None
            checkers[it.name] = Judged(it.name, function)
        else:
            checkers[it.name] = Kept(it)
    kinds = [fault_kind(fault.name) for fault in plan.nemesis]
    checkers["faults-applied"] = Faults(kinds, must=plan.thresholds.all_faults_applied)
    # Where nobody is told whose disk was lost, most may have lost theirs: then it is right to stop.
    may_stop = any(fault.options.get("silent_wipe") for fault in plan.nemesis)
    recovery = None if may_stop else plan.recovery_time
    available = Availability(recovery=recovery, clients=Clients(nodes, plan.concurrency))
    checkers.setdefault("availability", available)  # a workload may have its own
    for name in ("stats", *plan.checkers):
        if is_own(name):
            checkers[short_name(name)] = parts.checkers[name]
        else:
            checkers.setdefault(name, own(REGISTRY[name])())
    return checkers


def _own_checker(name: str) -> Checker:
    whose = f"checker {name!r}"
    make = _own(whose, name)
    try:
        built: Checker = make()
    except Exception as error:
        raise _broke(whose, error) from error
    if not callable(getattr(built, "check", None)):
        raise UserError(f"{whose}: it has no `check(history, budget)`")
    return built
