"""The typed structure of a plan."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, Literal, TypeVar

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.gaps import list_gap_codes
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.extensions import ExtensionPoint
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
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.performance import PerformanceLimit
from weaklink.harness.interfaces.service_check import ServiceFailure, ServiceSymptom, Wait
from weaklink.harness.interfaces.service_time import ServiceTimes
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.fuzz_options import MAX_NODES, NO_FUZZ_OPTIONS, FuzzOptions
from weaklink.harness.plan.kind import STANDARD_KIND, PlanKind
from weaklink.harness.plan.matrix_options import MatrixDisplay
from weaklink.harness.plan.ssh_target import has_password, parse_ssh_target
from weaklink.harness.plan.yaml_source import FieldOverride, PlanNode
from weaklink.nemesis.catalog import MAINTENANCE

PROGRAM = "program"  # The system of a plan that gives a `command` instead of a name.
SERVICES = "services"  # The system of a plan with several kinds of processes.
NO_WORKLOAD = "none"  # The workload of a system that a test starts, and then uses directly.
STANDARD_TEST = "standard"  # The entry of `nemesis` that stands for the standard episodes.
NO_FAULT = "none"  # The entry with which an episode only runs the clients.
DEFAULT_SERVICE = "n"  # The service that a single program runs as, so its nodes are n1, n2, ...
DEFAULT_NODES = 3
DEFAULT_CONCURRENCY = 10
# Episodes need enough clients that some are still free to ask a faulty node, while others wait.
EPISODE_CLIENTS_PER_NODE = 20
MAX_EPISODE_CLIENTS = 60
# Each copy of a client program is a process, and may be a whole JVM.
CLIENT_PROGRAMS_PER_NODE = 4
MAX_CLIENT_PROGRAMS = 12

if TYPE_CHECKING:
    AcceptedGap = str
else:  # The choices depend on the optional packages that are present.
    AcceptedGap = Literal[list_gap_codes()]

LOCAL_HOST_KINDS = ("local", "namespaces")
# These limits exceed what any machine can run. They keep a typo from exhausting its memory.
MAX_CLIENTS = 10_000
MAX_RUNS = 1_000_000
MIN_RATE = 0.0001  # Operations per second.
DEFAULT_RATE = 100.0
_MAX_STANDARD_FAULTS = 30
_MAX_EPISODE_FAULTS = 5  # In a row, in one episode of a search.
_MAX_FAULT_TIME = 60 * SECOND  # For one fault of an episode, with its failover and recovery.
UNLIMITED_RATE = math.inf
MAX_NAME_LENGTH = 80
# Entries of results/ that the directory of a plan must not replace.
RESERVED_NAMES = ("current", "latest", "index.html", "failures.json", "README.md", "matrices")
_NAME_PATTERN = r"\w[\w.+@-]*"
_PER_NODE_PATTERN = r"[1-9]\d{0,8}n"


class ComponentSpec(Struct, frozen=True):
    """A component by its registered name, with its options as plain data.

    A plan writes it as `zookeeper` or as `{name: zookeeper, ...}`. The options are converted to the
    component's own struct when the component is built.
    """

    name: str
    options: Mapping[str, Any] = {}


def is_episodic(fault: ComponentSpec) -> bool:
    """Return whether an entry of `nemesis` is the standard test, or a part of an episode."""
    return fault.name == STANDARD_TEST or "episode" in fault.options


def _parse_component(
    key: str, list_implied: Callable[[], Mapping[str, str]], data: str | Mapping[str, Any]
) -> ComponentSpec:
    """Parse a plan's system, workload or fault, written as a name or as a mapping.

    In a mapping, `key` holds the name and the other entries are options. If `key` is absent,
    `list_implied()` maps an option, such as "command", to the name that it implies.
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
    implied = list_implied()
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


def _component_type(key: str, list_implied: Callable[[], Mapping[str, str]]) -> ScalarType:
    """Return the parser and serializer for a plan's system, workload or fault entry."""
    return ScalarType(
        f"a name or a mapping with {key!r}",
        {"type": ["string", "object"]},
        partial(_parse_component, key, list_implied),
        lambda component: {key: component.name, **component.options},
    )


def derive_name(file_stem: str) -> str:
    """Return the default name of a plan, which is usable as a directory under results/.

    >>> [derive_name(stem) for stem in ("kv", "my plan (2)", "latest")]
    ['kv', 'my-plan-2', 'latest-plan']
    """
    if re.search("[\udc80-\udcff]", file_stem):  # It is not UTF-8, so no result could hold it.
        return file_stem
    name = "-".join(re.findall(_NAME_PATTERN, file_stem))[:MAX_NAME_LENGTH] or "plan"
    return f"{name}-plan" if name in RESERVED_NAMES else name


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


def list_implied_systems() -> dict[str, str]:
    """Return the system that each key selects in a `system` without a `name`.

    These are the systems that run the user's own programs. The first key that is present decides.
    """
    implied = {"command": PROGRAM}
    for section in PLAN_SECTIONS.values():
        implied |= section.IMPLIED_SYSTEMS
    return implied | {"services": SERVICES}


def list_implied_workloads() -> dict[str, str]:
    """Return the workload that each key selects in a `workload` without a `name`."""
    implied: dict[str, str] = {}
    for section in PLAN_SECTIONS.values():
        implied |= section.IMPLIED_WORKLOADS
    return implied


_NonNegative = Annotated[int, Meta(ge=0)]
_SystemSpec = Annotated[ComponentSpec, _component_type("name", list_implied_systems)]
_WorkloadSpec = Annotated[ComponentSpec, _component_type("name", list_implied_workloads)]
_FaultSpec = Annotated[ComponentSpec, _component_type("fault", dict)]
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
            custom operations, and for a program's node that leaves its reads to the leader.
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


MIN_SHORT_WAIT = 2 * SECOND  # It outlasts most elections, and two timeouts of a default client.
SHORT_WAIT_FACTOR = 2  # A short wait is this multiple of the slowest success in the test so far.


def choose_short_wait(slowest_success: Nanos) -> Nanos:
    """Return how long to wait for something that the system has already failed to do once."""
    return max(MIN_SHORT_WAIT, SHORT_WAIT_FACTOR * slowest_success)


class ShortWaits(Options):
    """The waits of a test that has failed already, and so cannot pass however long it waits.

    Attributes:
        failover: For the other nodes to serve during a fault.
        recovery: For the service check, while it fails with one of `errors`.
        errors: The codes of the errors with which the system has failed to recover.
        effect: For a write of the service check to show.
        replicas: For the replicas to agree.
        checkpoint: For a missing update to show after a visit, unless the workload's reads may lag.
    """

    failover: PositiveDuration | None = None
    recovery: PositiveDuration | None = None
    errors: tuple[str, ...] = ()
    effect: PositiveDuration | None = None
    replicas: PositiveDuration | None = None
    checkpoint: PositiveDuration | None = None

    def __bool__(self) -> bool:
        return self != ShortWaits()

    @property
    def by_wait(self) -> dict[Wait, Nanos]:
        """The times that are set."""
        return {wait: time for wait in Wait if (time := getattr(self, wait))}

    def find_wait(self, failure: ServiceFailure) -> Nanos | None:
        """Return the short wait for a failure of the service check, or None if it is a new one."""
        if failure.symptom is ServiceSymptom.NO_EFFECT:
            return self.effect
        return self.recovery if failure.error in self.errors else None


class Calibration(Options, kw_only=False):
    """The load that suits a program, which a run then need not measure.

    The plan's own `concurrency`, `rate` and `timeout` take precedence.

    Attributes:
        clients: How many of the clients send requests.
        rate: The highest number of operations per second.
        timeout: The shortest time limit of an operation.
    """

    clients: Annotated[int, Meta(ge=1, le=MAX_CLIENTS)] | None = None
    rate: _Rate | None = None
    timeout: PositiveDuration | None = None

    def __bool__(self) -> bool:
        return self != Calibration()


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


class RequestRoutes(Options):
    """Where clients send their requests. By default, each client uses its own node.

    Attributes:
        writes: The node or role, such as `leader`, for all operations other than reads.
        reads: The node or role, such as `follower`, for reads.
    """

    writes: str | None = None
    reads: str | None = None

    def __bool__(self) -> bool:
        return self.writes is not None or self.reads is not None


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


class PlanDocument(Options, kw_only=False):
    """A test plan: what to run, which faults to inject, and which verdicts to expect.

    Attributes:
        name: The name of the plan's directory in results/. By default, the name of the file.
        system: The system under test: a name, a mapping with options, or a YAML file.
        workload: What the clients do, and how their history is checked: a name, a mapping with
            options, or a YAML file.
        title: One line for reports.
        description: What the plan demonstrates.
        seed: The seed of the first run.
        driver: Whether to simulate the system, to run real processes, or to run them in a
            deterministic guest. A database with a `version` runs live by default.
        nemesis: The faults to inject, or `standard` for the standard test.
        excluded_episodes: The episodes that `standard` leaves out, each with the reason.
        unavailable_episodes: Those that the machine could not run in full, each with the reason.
            Weaklink writes this key into a saved plan, and each entry is a gap.
        short_waits: How long to wait for what has already failed on an earlier cluster of the
            test. Weaklink writes this key into the saved plan of each later cluster.
        calibration: The load that a live run with episodes has chosen for your program. Weaklink
            writes this key into the saved plan, so that a replay has the same load.
        nemesis_interval: The mean time between faults that do not set a schedule.
        time_limit: How long the workload runs. Episodes all run once, and then repeat until this
            time has passed.
        wait_until_ready: Whether the workload and the faults start only once the system serves,
            and each client is connected to its own node. In a `matrix`, the default is true.
        concurrency: The number of clients, or a number per node such as `2n`. With episodes, the
            default is 20 per node, up to 60. For a client program, it is 4 per node, up to 12.
        rate: Operations per second over all clients, or `unlimited`. The default is 100. It is 20
            for custom operations, and 2,000 for `append` and `rw-register` on a real server.
        burst_on_role_change: How many operations run ten times as fast after a node's role changes.
        pinned_clients: Clients that only use the nodes which faults affect.
        route: The nodes or roles to which clients send their writes and reads.
        ops: An explicit schedule of operations, instead of a rate.
        test_count: The number of runs, with consecutive seeds.
        nodes: The number of nodes. With `services`, set it in each service instead.
        hosts: Where live nodes run: `local`, `namespaces`, or a list of ssh:// addresses.
        recovery_time: How long the system may take to recover from the last fault, and the wait
            before the final reads. If it is not set, the wait is 5 s, and a late recovery is only a
            warning.
        refusals: The error codes with which a healthy node may decline a request, such as
            `status-429`. Some node must still serve each operation.
        limits: Bounds on the latency, throughput and outages of operations.
        checkers: Additional checkers, by name or as `module:factory`.
        expect: The expected verdict of each checker. The default is `valid`. A list of finding
            codes or transaction anomalies means `invalid`, with all of these.
        accept_gaps: The codes of the gaps that do not keep a run or a sweep from passing.
        thresholds: The minimum evidence for a valid verdict.
        stop_on: With `invalid`, the run stops at the first violation. By default, one with
            episodes stops after the first visit that has a violation, and the test continues on a
            fresh cluster. With `never`, all episodes use one cluster for as long as it recovers.
        logs: What nodes must not log.
        service_times: How long a simulated node takes to handle each kind of message.
        driver_options: Options of the driver, such as `latency` or `base_port`.
        secrets: The environment variables to redact, besides those that look like secrets.
        fuzz: The faults, settings and cluster sizes that `weaklink fuzz` may use.
    """

    name: _PlanName
    system: _SystemSpec
    workload: _WorkloadSpec
    title: str = ""
    description: str = ""
    seed: _NonNegative = 0
    driver: DriverMode = DriverMode.SIM
    nemesis: OneOrMany[_FaultSpec] = ()
    excluded_episodes: Mapping[str, str] = {}
    unavailable_episodes: Mapping[str, str] = {}
    short_waits: ShortWaits = ShortWaits()
    calibration: Calibration = Calibration()
    nemesis_interval: PositiveDuration = 10 * SECOND
    time_limit: PositiveDuration = 20 * SECOND
    wait_until_ready: bool = False
    concurrency: _Concurrency = DEFAULT_CONCURRENCY
    rate: _Rate | None = None
    burst_on_role_change: _NonNegative = 0
    pinned_clients: PinnedClients = PinnedClients()
    route: RequestRoutes = RequestRoutes()
    ops: tuple[ScheduledOp, ...] | None = None
    test_count: Annotated[int, Meta(ge=1, le=MAX_RUNS)] = 1
    nodes: Annotated[int, Meta(ge=1, le=MAX_NODES)] = DEFAULT_NODES
    hosts: _Hosts = "local"
    recovery_time: Duration | None = None
    refusals: OneOrMany[str | int] = ()
    limits: OneOrMany[PerformanceLimit] = ()
    checkers: OneOrMany[str] = ()
    expect: Mapping[str, Verdict | Annotated[tuple[str, ...], Meta(min_length=1)]] = {}
    accept_gaps: OneOrMany[AcceptedGap] = ()
    thresholds: Thresholds = Thresholds()
    stop_on: Literal["", "invalid", "never"] = ""
    logs: LogRules = LogRules()
    service_times: ServiceTimes = ServiceTimes()
    driver_options: Mapping[str, Any] = {}
    secrets: OneOrMany[str] = ()
    fuzz: FuzzOptions = NO_FUZZ_OPTIONS


def choose_episode_concurrency(system: ComponentSpec, node_count: int) -> int:
    """Return the default number of clients of a plan with episodes."""
    if _has_client_program(system.options):
        return min(CLIENT_PROGRAMS_PER_NODE * node_count, MAX_CLIENT_PROGRAMS)
    return min(EPISODE_CLIENTS_PER_NODE * node_count, MAX_EPISODE_CLIENTS)


def _has_client_program(options: object) -> bool:
    """Return whether a program, or any of several services, has `client.command`."""
    match options:
        case {"client": {"command": [_, *_]}}:
            return True
        case {"services": Mapping() as services}:
            return any(map(_has_client_program, services.values()))
    return False


class DisabledCheck(Struct, frozen=True):
    """A check, or a part of one, that a plan has turned off.

    Attributes:
        check: The name of the check or property, or "" if the setting applies to all checks of the
            workload.
        setting: The path of the responsible key in the plan.
        part: What is not checked, as a noun phrase. It is "" if the whole check is off.
    """

    check: str
    setting: str
    part: str = ""

    def __str__(self) -> str:
        return f"{': '.join(filter(None, [self.check, self.part]))} ({self.setting})"


class PlanSection(Options):
    """Top-level keys that an optional package adds to plans, and what they mean to the harness.

    The fields of a subclass are its keys. Every plan has one instance of each registered subclass,
    so the module that defines it must be quick to import. No method may import a user's code.
    """

    # The component that each key selects in a mapping without a `name`.
    IMPLIED_SYSTEMS: ClassVar[Mapping[str, str]] = {}
    IMPLIED_WORKLOADS: ClassVar[Mapping[str, str]] = {}
    # The keys whose values are long, and written by a program. Reports omit them.
    GENERATED_KEYS: ClassVar[tuple[str, ...]] = ()

    # Reading and writing. A `field` is a dotted path, such as ".workload.keys".

    def complete(self, plan: Plan, tree: PlanNode) -> Plan:
        """Return a newly parsed plan with the defaults that depend on its other keys."""
        return plan

    def check(self, plan: Plan, tree: PlanNode) -> Iterable[OptionError]:
        """Return the conflicts between the keys of a newly parsed plan."""
        return ()

    def is_template(self, field: str) -> bool:
        """Return whether a value may contain `{placeholders}`."""
        return False

    def may_hold_secret(self, plan: Plan, field: str) -> bool:
        """Return whether a saved run can be checked without the secrets in a value."""
        return False

    def dump(self, *, compact: bool) -> dict[str, Any]:
        """Return the keys to save in a plan file. If `compact`, defaults must be omitted."""
        return dump_options(self)

    def list_check_keys(self) -> Mapping[str, type[Options]]:
        """Return the keys that list checks, with the struct of an entry, for the JSON Schema."""
        return {}

    # What the keys mean. See the properties of `Plan`.

    def find_kind(self, plan: Plan) -> PlanKind | None:
        """Return the plan's kind, unless this section has no effect on how it is run."""
        return None

    def needs_services(self, plan: Plan) -> bool:
        """Return whether the plan addresses its system as a group of services."""
        return False

    def has_opaque_operations(self, plan: Plan) -> bool:
        """Return whether the names of the operations mean nothing to the harness."""
        return False

    def check_external_system(self, plan: Plan, system: ExternalSystem) -> Iterator[OptionError]:
        """Yield the errors that show only once the plan's programs or databases are known."""
        yield from ()

    def require_libraries(self, plan: Plan, system: System) -> None:
        """Raise InfrastructureError if a run needs an extra that is not installed."""

    def reads_environment(self, plan: Plan) -> bool:
        """Return whether a run may record environment variables that the plan does not name."""
        return False

    def list_checks(self) -> Iterable[str]:
        """Return the names of the checks that this section declares."""
        return ()

    def find_disabled_checks(self, plan: Plan) -> Iterable[DisabledCheck]:
        """Return the parts of this section's checks that the plan turns off."""
        return ()


PLAN_SECTIONS: ExtensionPoint[type[PlanSection]] = ExtensionPoint("PLAN_SECTIONS")
SectionT = TypeVar("SectionT", bound=PlanSection)


@cache
def list_default_sections() -> tuple[PlanSection, ...]:
    """Return each registered section, as a plan without its keys has it."""
    return tuple(section() for section in PLAN_SECTIONS.values())


class Plan(PlanDocument):
    """A plan as it is run: the keys of the file, with durations in nanoseconds.

    Attributes:
        path: The file that the plan was read from.
        variables: The unexpanded text of values that contain a secret `${NAME}`; see
            `PlanNode.collect_variables`.
        shell_variables: The environment variables that the plan used, with their values. The value
            of a secret is None.
        secret_values: The values of the secret variables that the plan uses or declares.
        sections: The keys that optional packages define.
        cell: The overrides that select this plan from a matrix, if it runs as part of one.
        source_cell: The labels of the cell that the plan comes from, in every dimension. Unlike
            `cell`, it is the same whether the cell runs alone or as part of its matrix.
        matrix_display: What the table of that matrix shows.
        pinned_fields: The fields that `fuzz` must not vary, such as "workload.keys".
        episode_deadline: For how long a search lets the run start episodes. It is not saved, so a
            saved plan reaches the episode that failed, however slow the machine is.
    """

    path: Path | None = None
    variables: Mapping[tuple[str, str], str] = {}
    shell_variables: Mapping[str, str | None] = {}
    secret_values: Mapping[str, str] = {}
    sections: tuple[PlanSection, ...] = msgspec.field(default_factory=list_default_sections)
    cell: tuple[FieldOverride, ...] = ()
    source_cell: Mapping[str, str] = {}
    matrix_display: MatrixDisplay = MatrixDisplay()
    pinned_fields: frozenset[str] = frozenset()
    episode_deadline: Nanos | None = None

    def pins_setting(self, name: str) -> bool:
        """Return whether `fuzz` must not vary one of the system's settings."""
        return f"system.{name}" in self.pinned_fields

    @property
    def cell_labels(self) -> dict[str, str]:
        """The plan's value in each dimension of its matrix. Empty if it is not part of one."""
        return {selector.field: selector.label for selector in self.cell}

    def get_section(self, cls: type[SectionT]) -> SectionT:
        """Return the plan's section of a registered type."""
        return next(section for section in self.sections if isinstance(section, cls))

    def with_section(self, cls: type[PlanSection], **changes: Any) -> Plan:
        """Return a copy of the plan with other values for some keys of one section."""
        sections = tuple(
            replace(section, **changes) if isinstance(section, cls) else section
            for section in self.sections
        )
        return replace(self, sections=sections)

    def resolve_rate(self, workload_rate: float) -> float:
        """Return the operations per second at which the plan runs, or `UNLIMITED_RATE`.

        Args:
            workload_rate: The workload's own default, or 0 if it has none.
        """
        if self.rate is None:
            return workload_rate or DEFAULT_RATE
        return self.rate

    @property
    def has_default_concurrency(self) -> bool:
        """Whether a plan with episodes has the number of clients that it gets by default."""
        default = choose_episode_concurrency(self.system, self.nodes)
        return self.has_episodes and self.concurrency == default

    def sets_system_option(self, key: str) -> bool:
        """Return whether the plan sets an option of the system, or of one of its services."""
        services = self.system.options.get("services")
        parts = [self.system.options, *(services.values() if isinstance(services, Mapping) else ())]
        return any(isinstance(part, Mapping) and key in part for part in parts)

    @property
    def has_episodes(self) -> bool:
        """Whether the faults form episodes, which the system's service paces instead of timers."""
        return any(map(is_episodic, self.nemesis))

    @property
    def has_standard_test(self) -> bool:
        """Whether `nemesis` has `standard`, which becomes a list of episodes once it is built."""
        return any(fault.name == STANDARD_TEST for fault in self.nemesis)

    @property
    def longest_workload_time(self) -> Nanos:
        """A generous bound on how long the workload runs, for the deadlines of the harness."""
        if not self.has_episodes:
            return self.time_limit
        faults = _MAX_STANDARD_FAULTS if self.has_standard_test else len(self.nemesis)
        fault_time = _MAX_FAULT_TIME + self.final_read_delay
        if self.episode_deadline is not None:
            return self.episode_deadline + _MAX_EPISODE_FAULTS * fault_time
        return self.time_limit + faults * self.nodes * fault_time

    @property
    def expects_violation(self) -> bool:
        """Whether the plan expects some check to be invalid."""
        others = (Verdict.VALID, Verdict.UNKNOWN)
        return any(expected not in others for expected in self.expect.values())

    @property
    def stops_at_violation(self) -> bool:
        """Whether the first violation ends the run at once, without the checks of its end."""
        return self.stop_on == "invalid"

    @property
    def stops_after_failed_visit(self) -> bool:
        """Whether no visit follows one that had a violation, which the plan did not expect."""
        return self.has_episodes and self.stop_on != "never" and not self.expects_violation

    @property
    def expects_findings(self) -> bool:
        """Whether `expect` names violations, so that the verdicts alone do not decide a run."""
        return any(isinstance(expected, tuple) for expected in self.expect.values())

    @property
    def listed_op_count(self) -> int | None:
        """The length of `ops`, or None if the plan does not list its operations."""
        return None if self.ops is None else len(self.ops)

    @property
    def final_read_delay(self) -> Nanos:
        """The time between healing the last fault and the final reads."""
        return 5 * SECOND if self.recovery_time is None else self.recovery_time

    @property
    def kind(self) -> PlanKind:
        """The classes that build and report the plan's runs. The last section decides."""
        kinds = (section.find_kind(self) for section in reversed(self.sections))
        return next(filter(None, kinds), STANDARD_KIND)

    @property
    def needs_services(self) -> bool:
        """Whether the system must be a group of services, even if it is a single program."""
        if self.workload.name == NO_WORKLOAD:
            return True
        return any(section.needs_services(self) for section in self.sections)

    @property
    def has_opaque_operations(self) -> bool:
        """Whether the names of the operations mean nothing, so that `read` need not be a read."""
        return any(section.has_opaque_operations(self) for section in self.sections)

    @property
    def declared_checks(self) -> set[str]:
        """The names of the checks that the plan's sections declare."""
        return {name for section in self.sections for name in section.list_checks()}


def list_package_names(plan: Plan) -> tuple[str, ...]:
    """Return the name under which each of the plan's faults appears in the history.

    Faults that share a name get their position in the plan as a suffix, such as "kill-2".
    """
    faults = [fault.name.rpartition(":")[2] for fault in plan.nemesis]
    counts = Counter(faults)
    return tuple(
        f"{name}-{position}" if counts[name] > 1 else name
        for position, name in enumerate(faults, 1)
    )


def format_hosts(hosts: str | tuple[str, ...]) -> str:
    """Format a plan's `hosts` for display.

    >>> format_hosts(("ssh://a", "ssh://b")), format_hosts("local")
    ('ssh://a, ssh://b', 'local')
    """
    return hosts if isinstance(hosts, str) else ", ".join(hosts)


def find_tasks_by_package(plan: Plan) -> dict[str, str]:
    """Return the task of each `maintenance` fault, by the fault's name in the history."""
    return {
        package: spec.options["task"]
        for package, spec in zip(list_package_names(plan), plan.nemesis, strict=True)
        if spec.name == MAINTENANCE.name
    }
