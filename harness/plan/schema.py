"""A plan: one YAML file that says what to run, what to break, and what should come out."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from functools import cached_property
from pathlib import Path
from typing import Any

from msgspec import UNSET, Struct, to_builtins
from msgspec.structs import asdict, fields

from weaklink.harness.base.durations import SECOND, Nanos, serialize_duration
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.nemesis import history_name
from weaklink.harness.contracts.service_time import Costs
from weaklink.harness.history.op import Op, invoke

PROGRAM = "program"  # the system of whoever has a command instead of a name
SERVICES = "services"  # that of whoever has several kinds of processes
OPERATIONS = "operations"  # the workload of whoever says what clients do in words of their own
ALONE = "n"  # the only service of a system that has no others
_TEXT, _MAP = "tag:yaml.org,2002:str", "tag:yaml.org,2002:map"


class Named(Struct, frozen=True):
    """A thing by its registered name, with its options: `zookeeper` or `{name: zookeeper, ...}`."""

    name: str
    options: Mapping[str, Any] = {}


class Require(Struct, frozen=True):
    """The evidence below which a verdict is `unknown: too little observed`.

    `ok`: ok operations of each f that the plan's workload uses; `reads_per_node`: ok reads answered
    by each node; `during_faults`: ok operations while each kind of fault was in force (0 where a
    plan means to stop everything); `faults`: whether each of the plan's faults has to take hold (0
    or 1).
    """

    ok: int = 10
    reads_per_node: int = 1
    during_faults: int = 1
    faults: int = 1


NOTHING = Require(0, 0, 0, 0)


class Witnesses(Struct, frozen=True):
    """How many of a plan's clients, the last ones, only read and only write at the nodes that
    faults hit (harness.generator.pinned_clients)."""

    readers: int = 0
    writers: int = 0

    def __len__(self) -> int:
        return self.readers + self.writers


class Listed(Struct, frozen=True, omit_defaults=True):
    """One of a plan's `ops`: what the `client` of this number asks `at` a time of the run. Without
    an `f` it is only a time, and the workload says what is asked, and by whom."""

    at: Nanos
    client: int | None = None
    f: str = ""
    key: Any = None
    value: Any = None
    node: str = ""

    @property
    def invocation(self) -> Op:
        """The operation, for a generator."""
        key = UNSET if self.key is None else self.key
        return invoke(self.f, self.value, key=key, node=self.node or UNSET, time=self.at)


class Logs(Struct, frozen=True, omit_defaults=True, rename={"but": "except"}):
    """What nodes must not log: a line that matches one of the regular expressions in `never`,
    unless it also matches one in `but`. With `known`, what Weaklink knows of a database is
    forbidden, too. `services` has more of the same for the nodes of one service."""

    never: tuple[str, ...] = ()
    but: tuple[str, ...] = ()
    known: bool = True
    services: Mapping[str, Logs] = {}

    def __add__(self, other: Logs) -> Logs:
        services = {
            name: self.services.get(name, Logs()) + other.services.get(name, Logs())
            for name in (*self.services, *other.services)
        }
        never, but = dict.fromkeys(self.never + other.never), dict.fromkeys(self.but + other.but)
        return Logs(tuple(never), tuple(but), self.known and other.known, services)


class Plan(Struct, frozen=True, dict=True):
    """A plan as it is run. Times are ns. The keys of the YAML file are these names."""

    name: str
    system: Named
    workload: Named
    title: str = ""
    description: str = ""
    seed: int = 0
    driver: DriverMode = DriverMode.SIM
    nemesis: tuple[Named, ...] = ()  # name: the fault (partition, kill, pause, packet); options
    nemesis_interval: Nanos = 10 * SECOND
    time_limit: Nanos = 20 * SECOND
    concurrency: int = 10
    rate: float = 0.0  # operations a second over all threads; 0: as fast as they can
    burst: int = 0  # operations that come ten times as fast when a role has changed
    witnesses: Witnesses = Witnesses()
    ops: tuple[Listed, ...] | None = None  # all that clients ask, in place of a rate
    test_count: int = 1
    nodes: int = 3
    hosts: str | tuple[str, ...] = "local"  # or "namespaces", or ssh:// addresses
    recovery: Nanos = 5 * SECOND
    checkers: tuple[str, ...] = ()  # further ones, by name
    expect: Mapping[str, str] = {}
    require: Require = Require()
    stop_on: str = ""
    logs: Logs = Logs()  # with what its system says
    costs: Costs = Costs()
    promises: tuple[Mapping[str, Any], ...] = ()  # in words, each with its question
    options: Mapping[str, Any] = {}  # the driver's own: latency, base_port, ...
    tune: Mapping[str, Any] = {}  # other values for the system's settings (harness.plan.tunables)
    path: Path | None = None
    variables: Mapping[tuple[str, str], str] = {}  # what is saved as written: Tree.variables
    debug: tuple[str, Nanos] | None = None  # a node, and when somebody is to look at it

    @cached_property
    def built(self) -> list[Any]:
        """The parts that harness.runner.build made to validate this very plan, until its run takes
        them. It is no field, so a plan that is changed, or sent to another process, has none."""
        return []


def package_names(plan: Plan) -> tuple[str, ...]:
    """What each fault of the plan is called in its history: its name, with its place in the plan
    where several have that name."""
    faults = [history_name(fault.name) for fault in plan.nemesis]
    number = Counter(faults)
    return tuple(
        name.rpartition(":")[2] + (f"-{place}" if number[name] > 1 else "")
        for place, name in enumerate(faults, 1)
    )


class _Quoted(str):
    """Text that stays text, whatever its variables turn into."""


class _Line(dict[str, Any]):
    """A mapping that is written in braces."""


def hosts_in_words(hosts: str | tuple[str, ...]) -> str:
    """Where nodes run, as a page or a line says it.

    >>> hosts_in_words(("ssh://a", "ssh://b")), hosts_in_words("local")
    ('ssh://a, ssh://b', 'local')
    """
    return hosts if isinstance(hosts, str) else ", ".join(hosts)


def dump_plan(plan: Plan, command: str = "", *, is_short: bool = False) -> str:
    """The plan as YAML, all defaults written out; loading it gives the same plan. Options of the
    driver, and of a system or program of the user's own, keep their variables: they may be secrets.

    `command` (how to run it again) goes into a comment at the top. A plan that `is_short` is to be
    read: it has no title, no description and no defaults.
    """
    import yaml

    document = {field.encode_name: getattr(plan, field.name) for field in fields(Plan)}
    del document["path"], document["variables"], document["debug"]
    for key in ("system", "workload"):
        document[key] = {"name": document[key].name, **document[key].options}
    document["nemesis"] = [{"fault": fault.name, **fault.options} for fault in plan.nemesis]
    document["require"] = asdict(plan.require)
    document["witnesses"] = asdict(plan.witnesses)
    for key in ("burst", "witnesses", "tune"):
        if not getattr(plan, key):
            del document[key]
    document["logs"] = to_builtins(plan.logs)
    for key in ("nemesis_interval", "time_limit", "recovery"):
        document[key] = serialize_duration(document[key])
    document["costs"] = _costs(plan.costs)
    for field in fields(Plan) if is_short else ():
        default = field.default_factory() if callable(field.default_factory) else field.default
        if getattr(plan, field.name) == default or field.name in ("title", "description"):
            document.pop(field.encode_name, None)
    head = f"# Run again with: {command}\n" if command else ""
    document = _plain(document, plan.variables)
    document.pop("ops", None)
    if plan.ops is not None:  # last, and one a line
        ops = ({**to_builtins(op), "at": serialize_duration(op.at)} for op in plan.ops)
        document["ops"] = [_Line(_plain(op, {})) for op in ops]

    class Dumper(yaml.SafeDumper):
        """Quotes what is to stay text."""

    Dumper.add_representer(_Line, lambda to, op: to.represent_mapping(_MAP, op, flow_style=True))
    Dumper.add_representer(_Quoted, lambda to, text: to.represent_scalar(_TEXT, text, style="'"))
    flow = None if is_short else False
    return head + yaml.dump(
        document,
        None,
        Dumper,
        default_flow_style=flow,
        sort_keys=False,
        allow_unicode=True,
        width=100,
    )


def _costs(costs: Costs) -> dict[str, Any]:
    """As a plan writes them."""
    document: dict[str, Any] = {
        kind: serialize_duration(cost) for kind, cost in costs.receive.items()
    }
    if costs.send:
        document["send"] = {kind: serialize_duration(cost) for kind, cost in costs.send.items()}
    if costs.nodes:
        document["nodes"] = dict(costs.nodes)
    return document


def lasting(field: str) -> str:
    """What a field is called among a plan's `variables`. Faults change places when a plan is made
    smaller, and the patterns for logs are gathered from several places.

    >>> lasting(".nemesis.3.command.1"), lasting(".system.logs.never.0"), lasting(".options.a")
    ('.nemesis.command.1', '.logs', '.options.a')
    """
    if re.search(r"\.logs(\.services\.[^.]+)?\.(never|except)(\.\d+)?$", field):
        return ".logs"
    return re.sub(r"^\.nemesis\.\d+", ".nemesis", field)


def _plain(value: Any, variables: Mapping[tuple[str, str], str], field: str = "") -> Any:
    """Only what YAML knows; the values of variables as they were written. `${` of others is
    doubled, so that it is not taken for a variable."""
    if isinstance(value, Mapping):
        return {str(k): _plain(v, variables, f"{field}.{k}") for k, v in value.items()}
    if isinstance(value, (list, tuple)):
        return [_plain(v, variables, f"{field}.{i}") for i, v in enumerate(value)]
    if written := variables.get((lasting(field), str(value))):
        return _Quoted(written) if isinstance(value, str) else written
    if isinstance(value, str):
        return value.replace("${", "$${")
    return value
