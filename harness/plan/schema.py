"""The typed structure of a plan, and its serialization to YAML."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

from msgspec import UNSET, DecodeError, Meta, Struct, UnsetType, json

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import (
    Duration,
    OneOrMany,
    OptionCode,
    OptionError,
    Options,
    PositiveDuration,
    ScalarType,
    convert_value,
    describe_value,
    dump_options,
)
from weaklink.harness.base.suggestions import find_misspelling
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.gaps import GapCode
from weaklink.harness.contracts.service_time import ServiceTimes
from weaklink.harness.contracts.system import is_import_path, is_user_class
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.plan.ssh_target import has_password, parse_ssh_target

if TYPE_CHECKING:
    from weaklink.apps.sweep.session_spec import SessionSpec

PROGRAM = "program"  # The system of a plan that gives a `command` instead of a name.
SERVICES = "services"  # The system of a plan with several kinds of processes.
COMPOSE = "compose"  # The system of a plan that names a Compose file.
OPERATIONS = "operations"  # The workload of a plan that defines its own operations.
COMMAND = "command"  # The workload of a plan whose requests come from a command.
DEFAULT_SERVICE = "n"  # The service that a single program runs as, so its nodes are n1, n2, ...
# The keys that identify a component which has no `name`.
IMPLIED_SYSTEMS = {"command": PROGRAM, "compose": COMPOSE, "services": SERVICES}
IMPLIED_WORKLOADS = {"operations": OPERATIONS, "command": COMMAND}

LOCAL_HOST_KINDS = ("local", "namespaces")
# These limits exceed what any machine can run. They keep a typo from exhausting its memory.
MAX_CLIENTS = 10_000
MAX_NODES = 100
MAX_RUNS = 1_000_000
MIN_RATE = 0.0001  # Operations per second.
DEFAULT_RATE = 100.0
UNLIMITED_RATE = math.inf
MAX_NAME_LENGTH = 80
# Entries of results/ that the directory of a plan must not replace.
RESERVED_NAMES = ("current", "latest", "index.html", "failures.json", "README.md")
SETTING_PATTERN = r"\d{1,12}(?:\.\d{1,9})?(?:ms|s)?"
_NAME_PATTERN = r"\w[\w.+@-]*"
_PER_NODE_PATTERN = r"[1-9]\d{0,8}n"
_YAML_STR_TAG = "tag:yaml.org,2002:str"
_YAML_MAP_TAG = "tag:yaml.org,2002:map"
# The keys that a saved plan has only if they are in use.
_OMITTED_IF_EMPTY = (
    "burst_on_role_change",
    "pinned_clients",
    "overrides",
    "python_path",
    "secrets",
    "record_steps",
    "sweep_session",
)
_OMITTED_IF_NONE = ("rate", "recovery_time", "max_outage", "settle")


class ComponentSpec(Struct, frozen=True):
    """A component by its registered name, with its options as plain data.

    A plan writes it as `zookeeper` or as `{name: zookeeper, ...}`. The options are converted to the
    component's own struct when the component is built.
    """

    name: str
    options: Mapping[str, Any] = {}


def _parse_component(
    key: str, implied: Mapping[str, str], data: str | Mapping[str, Any]
) -> ComponentSpec:
    """Parse a plan's system, workload or fault, written as a name or as a mapping.

    In a mapping, `key` holds the name and the other entries are options. If `key` is absent,
    `implied` maps an option, such as "command", to the name that it implies.
    """
    if isinstance(data, str):
        return ComponentSpec(data)
    if key in data:
        if not isinstance(data[key], str):
            message = f"expected a name, got {describe_value(data[key])}"
            if key == "fault":
                message += (
                    "; for a random mix, give each fault its own entry with an `interval`. They "
                    "may then overlap"
                )
            raise OptionError((key,), message, OptionCode.WRONG_TYPE)
        return ComponentSpec(data[key], {k: v for k, v in data.items() if k != key})
    for option, name in implied.items():
        if option in data:
            return ComponentSpec(name, dict(data))
    keys = [key, *implied]
    message = f"expected a mapping with {' or '.join(map(repr, keys))}"
    for expected in keys:
        if misspelling := find_misspelling(expected, map(str, data)):
            message += f"; is {misspelling!r} meant to be {expected!r}?"
            break
    raise OptionError((), message, OptionCode.MISSING_KEY)


def _component_type(key: str, implied: Mapping[str, str]) -> ScalarType:
    """Return the parser and serializer for a plan's system, workload or fault entry.

    Such an entry is a name, or a mapping in which `key` holds the name. A mapping may omit `key` if
    it has one of the options in `implied`, such as "command". `implied` maps each such option to
    the name that is then assumed.
    """
    return ScalarType(
        f"a name or a mapping with {key!r}",
        {"type": ["string", "object"]},
        partial(_parse_component, key, implied),
        lambda component: {key: component.name, **component.options},
    )


def _parse_name(name: str) -> str:
    """Return a plan's name, after checking that it is usable as a directory under results/."""
    if not re.fullmatch(_NAME_PATTERN, name):
        raise ValueError(f"{name!r} is not a valid directory name: use letters, digits, - _ and .")
    if name in RESERVED_NAMES:
        raise ValueError(f"{name!r} is reserved: results/ has an entry with that name")
    if len(name) > MAX_NAME_LENGTH:
        message = f"expected at most {MAX_NAME_LENGTH} characters, got {len(name)}"
        raise OptionError((), message, OptionCode.OUT_OF_RANGE)
    return name


class ClientsPerNode(int):
    """A `concurrency` written as Jepsen's "2n". The parser multiplies it by the number of nodes."""


def _parse_concurrency(data: int | str) -> int:
    """Parse a plan's `concurrency`: a number of clients, or a number per node such as "2n"."""
    if isinstance(data, int):
        clients: int = convert_value(Annotated[int, Meta(ge=1, le=MAX_CLIENTS)], data)
        return clients
    if not re.fullmatch(_PER_NODE_PATTERN, data):
        raise ValueError(f"expected an integer, or a number per node such as 2n, got {data!r}")
    return ClientsPerNode(data[:-1])


def _parse_rate(rate: float | str) -> float:
    """Parse a plan's `rate`: operations per second, or "unlimited"."""
    if rate == "unlimited":
        return UNLIMITED_RATE
    if isinstance(rate, str):
        message = f"expected a number of operations per second or unlimited, got {rate!r}"
        raise OptionError((), message, OptionCode.WRONG_TYPE)
    if rate < MIN_RATE:
        message = f"expected unlimited, or at least {MIN_RATE} per second, got {rate}"
        raise OptionError((), message, OptionCode.OUT_OF_RANGE)
    return float(rate)


_SshAddress = Annotated[
    str, ScalarType("an address", {"type": "string"}, lambda text: str(parse_ssh_target(text)))
]
_HOSTS_EXPECTED = f"{', '.join(LOCAL_HOST_KINDS)} or addresses such as ssh://user@host:22"


def _parse_hosts(data: str | list[Any]) -> str | tuple[str, ...]:
    """Parse a plan's `hosts` into "local", "namespaces" or a tuple of SSH addresses."""
    if isinstance(data, str):
        if data in LOCAL_HOST_KINDS:
            return data
        if not data.startswith("ssh://") and not has_password(data):
            hint = suggest_spelling(data, LOCAL_HOST_KINDS)
            raise ValueError(f"expected {_HOSTS_EXPECTED}, got {data!r}; {hint}")
        data = [part.strip() for part in data.split(",")]  # As the --hosts flag has them.
    if not data:
        raise ValueError(f"expected {_HOSTS_EXPECTED}, got an empty list")
    addresses: tuple[str, ...] = convert_value(tuple[_SshAddress, ...], data)
    return addresses


def _parse_setting(value: float | str) -> float | str:
    """Check that a value in a plan's `overrides` is a number or a duration, and return it."""
    if not re.fullmatch(SETTING_PATTERN, str(value)):
        raise ValueError(f"expected a number, or a duration such as 300ms, got {value!r}")
    return value


def _parse_log_pattern(text: str) -> str:
    """Check that a log pattern is a valid, non-empty regular expression, and return it."""
    try:
        re.compile(text)
    except (re.error, OverflowError, RecursionError) as error:
        hint = "write \\ before ( [ * + ? to match the character itself"
        raise ValueError(f"{text!r} is not a regular expression ({error}); {hint}") from None
    if not text:
        raise ValueError("an empty pattern matches every line")
    return text


def _decode_session(text: str) -> SessionSpec:
    from weaklink.apps.sweep.session_spec import SessionSpec

    try:
        return json.decode(text, type=SessionSpec)
    except DecodeError as error:
        raise ValueError(f"{error}; run `weaklink sweep` again to write this plan") from None


def _parse_session(text: str) -> str:
    if text:
        _decode_session(text)
    return text


_SweepSession = Annotated[str, ScalarType("JSON text", {"type": "string"}, _parse_session)]
_NonNegative = Annotated[int, Meta(ge=0)]
_SystemSpec = Annotated[ComponentSpec, _component_type("name", IMPLIED_SYSTEMS)]
_WorkloadSpec = Annotated[ComponentSpec, _component_type("name", IMPLIED_WORKLOADS)]
_FaultSpec = Annotated[ComponentSpec, _component_type("fault", {})]
_PlanName = Annotated[
    str, ScalarType("a name", {"type": "string", "maxLength": MAX_NAME_LENGTH}, _parse_name)
]
_Rate = Annotated[
    float,
    ScalarType(
        "a number or unlimited",
        {"type": ["number", "string"], "minimum": MIN_RATE, "pattern": "^unlimited$"},
        _parse_rate,
        lambda rate: "unlimited" if rate == UNLIMITED_RATE else rate,
    ),
]
_Concurrency = Annotated[
    int,
    ScalarType(
        "an integer, or a number per node such as 2n",
        {
            "type": ["integer", "string"],
            "minimum": 1,
            "maximum": MAX_CLIENTS,
            "pattern": f"^{_PER_NODE_PATTERN}$",
        },
        _parse_concurrency,
    ),
]
_Hosts = Annotated[
    str | tuple[str, ...],
    ScalarType(
        _HOSTS_EXPECTED,
        {
            "type": ["string", "array"],
            "pattern": rf"^({'|'.join(LOCAL_HOST_KINDS)}|ssh://.+|.*\$\{{.*)$",
            "items": {"type": "string", "pattern": r"^ssh://|\$\{"},
            "minItems": 1,
            "examples": list(LOCAL_HOST_KINDS),
        },
        _parse_hosts,
    ),
]
_Setting = Annotated[
    int | float | str,
    ScalarType(
        "a number, or a duration such as 300ms",
        {"type": ["number", "string"], "minimum": 0, "pattern": f"^{SETTING_PATTERN}$"},
        _parse_setting,
    ),
]
_LogPattern = Annotated[
    str, ScalarType("a regular expression", {"type": "string", "minLength": 1}, _parse_log_pattern)
]


DEFAULT_MIN_OK_OPS = 10  # For built-in workloads.


class Thresholds(Options, kw_only=False):
    """The minimum evidence for a valid verdict. With less, the verdict is unknown.

    Attributes:
        min_ok_ops: Successful operations of each type that the workload uses. The default is 10,
            or 1 for custom operations.
        reads_per_node: Successful reads that each node must have served. The default is 1, or 0 for
            custom operations.
        min_ok_ops_during_faults: Successful operations while each kind of fault was active. Use 0
            if the faults are meant to stop the whole system. The default is 1, or 0 for custom
            operations.
        all_faults_applied: Whether each fault of the plan must have been applied, and an operation
            must have been in progress during a fault.
    """

    min_ok_ops: _NonNegative | UnsetType = UNSET
    reads_per_node: _NonNegative | UnsetType = UNSET
    min_ok_ops_during_faults: _NonNegative | UnsetType = UNSET
    all_faults_applied: bool = True


NO_THRESHOLDS = Thresholds(0, 0, 0, all_faults_applied=False)


class PinnedClients(Options, kw_only=False):
    """Clients that only use the nodes which faults affect. They are part of `concurrency`.

    Attributes:
        readers: The number of pinned clients that only read.
        writers: The number of pinned clients that only write.
    """

    readers: _NonNegative = 0
    writers: _NonNegative = 0

    def __len__(self) -> int:
        return self.readers + self.writers


class ScheduledOp(Options, kw_only=False):
    """A scheduled operation. With only `at`, the workload chooses the operation and the client.

    Attributes:
        at: The time since the start of the run.
        client: The client's number, from 0.
        f: The type of operation, such as `read` or `write`.
        key: The key to operate on.
        value: The operation's argument.
        node: The node to send it to. By default, the client's own.
    """

    at: Duration
    client: _NonNegative | None = None
    f: str = ""
    key: Any = None
    value: Any = None
    node: str = ""

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error if `client` or `f` is missing, unless the entry has only a time."""
        given = {"client": self.client is not None, "f": bool(self.f)}
        has_arguments = self.node or self.key is not None or self.value is not None
        if not any(given.values()) and not has_arguments:
            return
        for key, is_given in given.items():
            if not is_given:
                message = "this key is required, unless `at` is the only key"
                yield OptionError((key,), message, OptionCode.MISSING_KEY)

    @property
    def invocation(self) -> Op:
        """This entry as an invocation, ready to be sent to a client."""
        key = UNSET if self.key is None else self.key
        return invoke(self.f, self.value, key=key, node=self.node or UNSET, time=self.at)


class LogRules(Options, kw_only=False):
    """What nodes must not log.

    Attributes:
        forbid: Regular expressions. A log line that matches one fails the run.
        allow: Regular expressions for exceptions to `forbid`.
        builtin_patterns: Whether the patterns that Weaklink has for a database are forbidden too.
        services: Additional rules for the nodes of each service.
    """

    forbid: OneOrMany[_LogPattern] = ()
    allow: OneOrMany[_LogPattern] = ()
    builtin_patterns: bool = True
    services: Mapping[str, LogRules] = {}

    def __add__(self, other: LogRules) -> LogRules:
        """Combine two sets of log rules, keeping the forbidden and allowed patterns of both."""
        return LogRules(
            forbid=tuple(dict.fromkeys(self.forbid + other.forbid)),
            allow=tuple(dict.fromkeys(self.allow + other.allow)),
            builtin_patterns=self.builtin_patterns and other.builtin_patterns,
            services={
                name: self.services.get(name, LogRules()) + other.services.get(name, LogRules())
                for name in (*self.services, *other.services)
            },
        )


class ObserveOptions(Options):
    """Which data a sweep compares.

    Attributes:
        redis: Patterns of the Redis keys to compare, such as `cart:*`.
        ignore: Glob patterns of what not to compare: `table`, `service.table`, `table.column`, or
            the route of a stub.
    """

    redis: OneOrMany[Annotated[str, Meta(min_length=1)]] = ()
    ignore: OneOrMany[Annotated[str, Meta(min_length=1)]] = ()


class PlanDocument(Options, kw_only=False):
    """A test plan: what to run, which faults to inject, and which verdicts to expect.

    Attributes:
        name: The name of the plan's directory in results/. By default, the name of the file.
        system: The system under test: a name, a mapping with options, or a YAML file.
        workload: What the clients do, and how their history is checked.
        title: One line for reports.
        description: What the plan demonstrates.
        seed: The seed of the first run.
        driver: Whether to simulate the system or to run real processes.
        nemesis: The faults to inject.
        nemesis_interval: The mean time between faults that do not set a schedule.
        time_limit: How long the workload runs.
        concurrency: The number of clients, or a number per node such as `2n`.
        rate: Operations per second over all clients, or `unlimited`. The default is 100, or 20 for
            custom operations.
        burst_on_role_change: How many operations run ten times as fast after a node's role changes.
        pinned_clients: Clients that only use the nodes which faults affect.
        ops: An explicit schedule of operations, instead of a rate.
        test_count: The number of runs, with consecutive seeds.
        nodes: The number of nodes. With `services`, set it in each service instead.
        hosts: Where live nodes run: `local`, `namespaces`, or a list of ssh:// addresses.
        recovery_time: How long the system may take to recover from the last fault, and the wait
            before the final reads. If it is not set, the wait is 5 s, and a late recovery is only a
            warning.
        max_outage: The longest time for which an operation may go unserved, even during a fault.
        checkers: Additional checkers, by name or as `module:factory`.
        expect: The expected verdict of each checker. The default is `valid`.
        accept_gaps: The codes of the gaps that do not keep a run or a sweep from passing.
        thresholds: The minimum evidence for a valid verdict.
        stop_on: Set to `invalid` to stop the run at the first violation.
        logs: What nodes must not log.
        service_times: How long a simulated node takes to handle each kind of message.
        properties: Named queries with expected results.
        settle: How long properties must keep holding after the workload, unless they set their own
            `settle`. With faults, the default is 2 minutes in simulation, and 2 s in a live run.
        python_path: A directory with the modules of a Python workload and Python properties. By
            default, they are next to the plan or in the current directory.
        driver_options: Options of the driver, such as `latency` or `base_port`.
        overrides: Other values for numeric settings of the system, by name.
        secrets: The environment variables to redact, besides those that look like secrets.
        observe: Which data a sweep compares.
        record_steps: Whether the history records the requests between services. A `step` fault
            implies it.
        sweep_session: The references and cases of one cluster of a sweep, in JSON. `weaklink sweep`
            writes this key.
    """

    name: _PlanName
    system: _SystemSpec
    workload: _WorkloadSpec
    title: str = ""
    description: str = ""
    seed: _NonNegative = 0
    driver: DriverMode = DriverMode.SIM
    nemesis: OneOrMany[_FaultSpec] = ()
    nemesis_interval: PositiveDuration = 10 * SECOND
    time_limit: PositiveDuration = 20 * SECOND
    concurrency: _Concurrency = 10
    rate: _Rate | None = None
    burst_on_role_change: _NonNegative = 0
    pinned_clients: PinnedClients = PinnedClients()
    ops: tuple[ScheduledOp, ...] | None = None
    test_count: Annotated[int, Meta(ge=1, le=MAX_RUNS)] = 1
    nodes: Annotated[int, Meta(ge=1, le=MAX_NODES)] = 3
    hosts: _Hosts = "local"
    recovery_time: Duration | None = None
    max_outage: Duration | None = None
    checkers: OneOrMany[str] = ()
    expect: Mapping[str, Verdict] = {}
    accept_gaps: OneOrMany[GapCode] = ()
    thresholds: Thresholds = Thresholds()
    stop_on: Literal["", "invalid"] = ""
    logs: LogRules = LogRules()
    service_times: ServiceTimes = ServiceTimes()
    properties: tuple[Mapping[str, Any], ...] = ()
    settle: Duration | None = None
    driver_options: Mapping[str, Any] = {}
    overrides: Mapping[str, _Setting] = {}
    python_path: str = ""
    secrets: OneOrMany[str] = ()
    observe: ObserveOptions = ObserveOptions()
    record_steps: bool = False
    sweep_session: _SweepSession = ""


class Plan(PlanDocument):
    """A plan as it is run: the keys of the file, with durations in nanoseconds.

    Attributes:
        path: The file that the plan was read from.
        variables: The unexpanded text of values that contain a secret `${NAME}`; see
            `PlanNode.collect_variables`.
        shell_variables: The environment variables that the plan used, with their values. The value
            of a secret is None.
        debug: A node, and the time at which to stop it for a debugger.
        is_smoke: Whether this is a smoke run; see apps/services/building/smoke.py.
    """

    path: Path | None = None
    variables: Mapping[tuple[str, str], str] = {}
    shell_variables: Mapping[str, str | None] = {}
    debug: tuple[str, Nanos] | None = None
    is_smoke: bool = False

    def resolve_rate(self, workload_rate: float) -> float:
        """Return the operations per second at which the plan runs, or `UNLIMITED_RATE`.

        Args:
            workload_rate: The workload's own default, or 0 if it has none.
        """
        if self.rate is None:
            return workload_rate or DEFAULT_RATE
        return self.rate

    @property
    def final_read_delay(self) -> Nanos:
        """The time between healing the last fault and the final reads."""
        return 5 * SECOND if self.recovery_time is None else self.recovery_time

    @property
    def session(self) -> SessionSpec | None:
        """The work that a sweep has assigned to this run, if any."""
        return _decode_session(self.sweep_session) if self.sweep_session else None

    @property
    def tracks_steps(self) -> bool:
        """Whether the driver must observe the requests between services."""
        return self.record_steps or any(fault.name == "step" for fault in self.nemesis)

    @property
    def has_user_class(self) -> bool:
        """Whether the workload is a Python class."""
        return is_user_class(self.workload.name)

    @property
    def has_custom_operations(self) -> bool:
        """Whether the user defines the operations, in YAML or in Python."""
        return self.workload.name == OPERATIONS or self.has_user_class

    @property
    def has_command(self) -> bool:
        """Whether the requests come from a command, which only a sweep can execute."""
        return self.workload.name == COMMAND

    @property
    def has_scenario(self) -> bool:
        """Whether a sweep can inject faults into single requests of the workload."""
        return self.has_command or self.has_custom_operations

    @property
    def defines_operations_or_properties(self) -> bool:
        """Whether the plan has operations or properties that the user wrote, in YAML or Python."""
        return bool(self.properties) or OPERATIONS in self.workload.options or self.has_user_class

    @property
    def python_properties(self) -> dict[int, str]:
        """The "module:function" of each entry of `properties` that has one, by its index."""
        references = (str(entry.get("python")) for entry in self.properties)
        return {index: name for index, name in enumerate(references) if is_import_path(name)}

    @property
    def property_names(self) -> set[str]:
        """The names of the plan's properties, which are also the names of their checks."""
        return {str(entry["name"]) for entry in self.properties if "name" in entry}


def list_package_names(plan: Plan) -> tuple[str, ...]:
    """Return the name under which each of the plan's faults appears in the history.

    Faults that share a name get their position in the plan as a suffix, such as "kill-2".
    """
    faults = [fault.name for fault in plan.nemesis]
    counts = Counter(faults)
    return tuple(
        name.rpartition(":")[2] + (f"-{position}" if counts[name] > 1 else "")
        for position, name in enumerate(faults, 1)
    )


class _QuotedString(str):
    """A string that is quoted in YAML, so that it stays a string when variables expand."""


class _FlowMapping(dict[str, Any]):
    """A mapping that is written in YAML flow style, with braces."""


def format_hosts(hosts: str | tuple[str, ...]) -> str:
    """Format a plan's `hosts` for display.

    >>> format_hosts(("ssh://a", "ssh://b")), format_hosts("local")
    ('ssh://a, ssh://b', 'local')
    """
    return hosts if isinstance(hosts, str) else ", ".join(hosts)


def dump_plan(plan: Plan, command: str = "", *, compact: bool = False) -> str:
    """Serialize a plan to YAML that loads back to an equal plan.

    Secrets keep their `${NAME}` variables; see `Plan.variables`.

    Args:
        plan: The plan.
        command: The command that reproduces the run, for a comment at the top.
        compact: Omit the title, the description and all default values.
    """
    import yaml

    document = dump_options(plan, PlanDocument, omit_defaults=compact)
    if not compact:
        document["thresholds"] = dump_options(plan.thresholds, omit_defaults=False)
    omitted = [key for key in _OMITTED_IF_EMPTY if not getattr(plan, key)]
    omitted += [key for key in _OMITTED_IF_NONE if getattr(plan, key) is None]
    if compact:
        omitted += ["title", "description"]
    for key in omitted:
        document.pop(key, None)

    header = f"# Run again with: {command}\n" if command else ""
    ops = document.pop("ops", None)
    document = _to_yaml_data(document, plan.variables)
    footer = ""
    if session := document.pop("sweep_session", ""):  # It is too long for the Python emitter.
        fast_dumper = yaml.CSafeDumper if yaml.__with_libyaml__ else yaml.SafeDumper
        footer = yaml.dump({"sweep_session": str(session)}, Dumper=fast_dumper)
    if ops is not None:  # Last, and one per line.
        document["ops"] = [_FlowMapping(_to_yaml_data(op, {})) for op in ops]

    class Dumper(yaml.SafeDumper):
        """A subclass, so that the representers below do not affect other users of PyYAML."""

    Dumper.add_representer(
        _FlowMapping,
        lambda dumper, op: dumper.represent_mapping(_YAML_MAP_TAG, op, flow_style=True),
    )
    Dumper.add_representer(
        _QuotedString, lambda dumper, text: dumper.represent_scalar(_YAML_STR_TAG, text, style="'")
    )
    flow = None if compact else False
    body = yaml.dump(
        document,
        None,
        Dumper,
        default_flow_style=flow,
        sort_keys=False,
        allow_unicode=True,
        width=100,
    )
    return header + body + footer


def stable_field_path(field: str) -> str:
    """Return a form of a plan field's dotted path that survives rewriting the plan.

    A fault's list index is removed, because shrinking reorders faults. All log patterns get the
    path ".logs", because a single pattern is saved as a list. The result is used in the keys of
    `Plan.variables`.

    >>> stable_field_path(".nemesis.3.command.1")
    '.nemesis.command.1'
    >>> stable_field_path(".system.logs.forbid.0"), stable_field_path(".rate")
    ('.logs', '.rate')
    """
    if re.search(r"\.logs(\.services\.[^.]+)?\.(forbid|allow)(\.\d+)?$", field):
        return ".logs"
    return re.sub(r"^\.nemesis\.\d+", ".nemesis", field)


def _to_yaml_data(value: Any, variables: Mapping[tuple[str, str], str], field: str = "") -> Any:
    """Convert part of a plan to plain data for a YAML file.

    A value that came from a variable is written as its original `${NAME}` text. `variables` maps
    `(field path, expanded value)` to that text, and `field` is the dotted path of `value` in the
    plan.

    Any other `${` is escaped as `$${`, so that it is not read back as a variable.
    """
    if isinstance(value, Mapping):
        return {str(k): _to_yaml_data(v, variables, f"{field}.{k}") for k, v in value.items()}
    if isinstance(value, (list, tuple)):
        return [_to_yaml_data(v, variables, f"{field}.{i}") for i, v in enumerate(value)]
    if written := variables.get((stable_field_path(field), str(value))):
        return _QuotedString(written) if isinstance(value, str) else written
    if isinstance(value, str):
        return value.replace("${", "$${")
    return value
