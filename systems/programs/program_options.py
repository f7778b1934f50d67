"""The options of the system `program`. docs/programs.md describes them."""

from __future__ import annotations

import signal
from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Literal

from msgspec import Meta, field

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.json_path import find_path_error
from weaklink.harness.base.options import (
    EnvironmentValue,
    OneOrMany,
    OptionCode,
    OptionError,
    Options,
    OsString,
    Period,
    ScalarType,
    VariableName,
)
from weaklink.harness.clients.request_rendering import PLACEHOLDER_PATTERN
from weaklink.harness.clients.requests import CommandArgv, GrpcMethodName, check_one_of
from weaklink.harness.machine.installer.spec import PackageText
from weaklink.systems.programs.client_config import ClientOptions
from weaklink.systems.programs.cluster_steps import ClusterSteps, ProgramMembership
from weaklink.systems.programs.node_lists import NodeListOptions

CLIENT_PORT = "client"  # The name of the port that clients connect to.
_SIGNALS = sorted(signal.Signals.__members__)
_MAX_PORT = 65535
_PORTS_EXAMPLES = "names such as [client, peer], or numbers such as {client: [7001, 7002, 7003]}"

PortNumbers = Mapping[str, int | list[int]]  # One number for all nodes, or one for each.


def _parse_signal(name: str) -> str:
    """Return a signal's name unchanged, or raise ValueError if the name is unknown."""
    if name not in _SIGNALS:
        raise ValueError(f"unknown signal {name!r}: {suggest_spelling(name, _SIGNALS)}")
    return name


def _parse_ports(ports: list[str] | PortNumbers) -> list[str] | PortNumbers:
    """Check that a program's ports have distinct names, including "client", and valid numbers."""
    if not isinstance(ports, list | Mapping) or not all(isinstance(name, str) for name in ports):
        raise ValueError(f"expected {_PORTS_EXAMPLES}")
    if len(set(ports)) < len(ports) or CLIENT_PORT not in ports:
        raise ValueError(f"expected distinct names, including {CLIENT_PORT!r}")
    for name, stated in ports.items() if isinstance(ports, Mapping) else ():
        numbers = stated if isinstance(stated, list) else [stated]
        if not all(type(number) is int and 1 <= number <= _MAX_PORT for number in numbers):
            raise ValueError(f"expected numbers from 1 to {_MAX_PORT} for {name}, got {stated!r}")
    return ports


SignalName = Annotated[
    str, ScalarType("a signal such as SIGTERM", {"type": "string", "enum": _SIGNALS}, _parse_signal)
]
_PORT_SCHEMA = {"type": "integer", "minimum": 1, "maximum": _MAX_PORT}
_PORT_NAMES_SCHEMA = {
    "type": "array",
    "items": {"type": "string"},
    "uniqueItems": True,
    "contains": {"const": CLIENT_PORT},
}
_PORT_NUMBERS_SCHEMA = {
    "type": "object",
    "additionalProperties": {"anyOf": [_PORT_SCHEMA, {"type": "array", "items": _PORT_SCHEMA}]},
    "required": [CLIENT_PORT],
}
ProgramPorts = Annotated[
    list[str] | PortNumbers,
    ScalarType(
        "port names, or their numbers",
        {"anyOf": [_PORT_NAMES_SCHEMA, _PORT_NUMBERS_SCHEMA]},
        _parse_ports,
    ),
]
NodeFilePath = Annotated[
    str,
    Meta(pattern=r"^(?!/)(?!(.*/)?\.\.(/|$))[^\x00]+$", title="a relative path without `..`"),
]
PlaceholderName = Annotated[
    str, Meta(pattern=r"^[A-Za-z_]\w*$", title="a name of letters, digits and underscores")
]
HostAndPort = Annotated[
    str, Meta(pattern=r"^[^:\s]+:\d{1,5}$", title="an address such as 127.0.0.1:5432")
]


class GrpcCallOptions(Options):
    """A query that may be a gRPC call.

    Attributes:
        call: A gRPC method, such as `KV/Status`, which must return the status `OK`.
        message: The fields of that call's request.
    """

    call: GrpcMethodName = ""
    message: Mapping[str, Any] = {}

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error if there is a `message` without a `call`."""
        if self.message and not self.call:
            yield OptionError(("message",), "applies only to a gRPC `call`", OptionCode.CONFLICT)


class HealthcheckOptions(GrpcCallOptions):
    """When a node is ready. By default, that is when it accepts connections or SQL logins.

    Attributes:
        get: A path that must return a status below 300.
        log: Text that must appear in the node's log.
        command: A command that must exit with status 0. It runs on the controller's machine,
            with the node's environment.
    """

    get: str = ""
    log: str = ""
    command: CommandArgv = field(default_factory=list)

    def describe_request(self) -> str:
        """Return what the health check sends to a node, or "" if it sends nothing."""
        if self.command:
            return "the `healthcheck` command"
        if self.call:
            return f"the call {self.call}"
        return f"GET {self.get}" if self.get else ""


class RoleOptions(GrpcCallOptions):
    """How to query a node for its role, so that faults can target the `leader`.

    Attributes:
        get: The path of an HTTP endpoint that returns JSON.
        command: Instead of `get`, a command that prints JSON or text. It runs on the controller's
            machine, with the node's environment.
        name: The path to the role in the response. By default, the role is the whole response.
        epoch: The path to the node's term in the response. A term must not have two leaders.
        names: Maps the program's role names to Weaklink's: `{primary: leader}`. If nodes report who
            the leader is, use `{"{node}": leader}`; all other nodes are then followers.
    """

    ALTERNATIVE_KEYS = ("get", "call", "command")

    get: str = ""
    command: CommandArgv = field(default_factory=list)
    name: str = ""
    epoch: str = ""
    names: Mapping[str, str] = {}

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error unless exactly one of `get`, `call` and `command` is set."""
        yield from super().find_errors()
        yield from check_one_of(self)

    @property
    def reports_leader(self) -> bool:
        """Whether nodes say who leads, so that one that names another node is a follower."""
        return any(map(PLACEHOLDER_PATTERN.search, self.names))

    @property
    def roles(self) -> frozenset[str]:
        """The roles that faults can target."""
        implied = ["follower"] if self.reports_leader else []
        return frozenset([*self.names.values(), *implied])


class DumpOptions(GrpcCallOptions):
    """How to read a node's entire state, which must be equal on all nodes at the end.

    Attributes:
        get: The path of an HTTP endpoint that returns the state in any form.
        value_path: The path to the state, if the rest of the response differs between nodes.
    """

    ALTERNATIVE_KEYS = ("get", "call")

    get: str = ""
    value_path: str = ""

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error unless exactly one of `get` and `call` is set, and the path is valid."""
        yield from super().find_errors()
        yield from check_one_of(self)
        if error := find_path_error(self.value_path):
            yield OptionError(("value_path",), error)


class ProgramOptions(Options):
    """Any program, started by a command. Strings may contain placeholders such as `{client}`.

    Attributes:
        command: The program and its arguments. No shell interprets them.
        client: How clients perform operations.
        protos: The `.proto` files that declare the program's gRPC services. By default, a node is
            asked by reflection.
        proto_paths: The directories to which the imports in `protos` are relative. By default,
            those of the files, and the current directory.
        packages: What to install for the program's commands, such as `etcd=3.4.3` from conda-forge
            or `pypi:flask=3.1`.
        ports: The names of the ports that a node needs. Clients connect to `client`. If the
            program chooses its ports, give the number of each for all nodes, or for each node, as
            in `{client: [7001, 7002, 7003]}`.
        hostname: The host name of a node, such as `"node{index}"`, if the program expects one.
        cwd: The directory in which the program runs. Its changes there are private to the run.
        files: Files to write to the working directory before each start, as `name: contents`.
        environment: Environment variables for the node. They override those of `env_file`.
        env_file: Files with environment variables, in the format of `.env` files.
        allow_external: The variables from env files that may point at a server or a database file
            outside the run.
        init: A command, or a list of commands, to run once before each node's first start.
        per_node: Your own placeholders, with a value for each node or a `default`, as in
            `{priority: {default: 1, n1: 5}}`.
        peer_format: How a node is written in `{peers}`, `{members}` and `{n1}`.
        peer_separator: The text between the nodes in `{peers}` and `{members}`.
        lists: Your own placeholders that list nodes, each in its own format.
        bootstrap_node: The node that starts first. The others start once it is ready.
        bootstrap_command: The command of the bootstrap node (by default n1), if it differs.
        form: The requests or commands that initialize the cluster. They run once, when the
            bootstrap node, or else every node, accepts connections.
        join: The requests or commands that add a node to the cluster. They run for every node
            except the bootstrap node (by default n1), when it accepts connections.
        on_each_start: The requests or commands that a node needs after every start.
        post_start: The requests or commands that run once all nodes are ready.
        membership: How a node leaves the cluster and returns, for the `membership` fault.
        transfer: The requests or commands that make the target the leader.
        maintenance: The requests or commands of each task of the `maintenance` fault, by name.
        admin_timeout: The time limit of one attempt to change the members or the leader, or to run
            a task. A change of members is also retried for this long.
        backup: The command that saves a node's data to the file `{backup}`.
        restore: The command that creates a node's `{data}` from the file `{backup}`.
        stop_signal: The signal that asks a node to shut down.
        healthcheck: When a node is ready.
        role: How to query a node for its role.
        dump: How to read a node's entire state.
        host_services: Services on this machine that the nodes must be able to reach.
        url: The URL at which other services reach a node. With `https://`, clients use TLS too.
        certificate: A PEM file on this machine, with the certificate that an `https://` node must
            present to be ready, or with its authority. By default, any certificate is accepted.
        restart: With `always`, a node that exits is restarted. Otherwise an exit is an error.
        durable: With `false`, the program guarantees nothing for a node that restarts, as if it
            keeps its state in memory. Nodes may then crash, but do not return.
        run_as_non_root: If Weaklink runs as root, make the program see the user `nobody`.
        timeout: The time limit of one operation.
        startup_timeout: How long the nodes may take to become ready.
    """

    command: Annotated[CommandArgv, Meta(min_length=1)]
    client: ClientOptions | None = None
    protos: OneOrMany[OsString] = ()
    proto_paths: OneOrMany[OsString] = ()
    packages: OneOrMany[PackageText] = ()
    ports: ProgramPorts = field(default_factory=lambda: [CLIENT_PORT])
    hostname: str = ""
    cwd: OsString = ""
    files: dict[NodeFilePath, str] | None = None
    environment: dict[VariableName, EnvironmentValue] | None = None
    env_file: OneOrMany[OsString] = ()
    allow_external: OneOrMany[VariableName] = ()
    init: list[OsString | int | CommandArgv] = field(default_factory=list)
    per_node: Mapping[PlaceholderName, Mapping[str, EnvironmentValue]] = {}
    peer_format: str = "{node}={address}:{client}"
    peer_separator: str = ","
    lists: Mapping[PlaceholderName, NodeListOptions] = {}
    bootstrap_node: str = ""
    bootstrap_command: CommandArgv = field(default_factory=list)
    form: ClusterSteps | None = None
    join: ClusterSteps | None = None
    on_each_start: ClusterSteps | None = None
    post_start: ClusterSteps | None = None
    membership: ProgramMembership | None = None
    transfer: ClusterSteps | None = None
    maintenance: Mapping[str, ClusterSteps] = {}
    admin_timeout: Period = 15 * SECOND
    backup: CommandArgv = field(default_factory=list)
    restore: CommandArgv = field(default_factory=list)
    stop_signal: SignalName = "SIGTERM"
    healthcheck: HealthcheckOptions | None = None
    role: RoleOptions | None = None
    dump: DumpOptions | None = None
    host_services: list[HostAndPort] = field(default_factory=list)
    url: str = "http://{address}:{client}"
    certificate: OsString = ""
    restart: Literal["always", "no"] | bool = "no"
    durable: bool = True
    run_as_non_root: bool = False
    timeout: Period = SECOND
    startup_timeout: Period = 30 * SECOND

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error if `init` has the wrong shape, or `restart` contradicts `durable`."""
        if not self.durable and self.restart in ("always", True):
            message = "with `durable: false`, a node that has stopped does not return"
            yield OptionError(("restart",), message, OptionCode.CONFLICT)
        commands = [item for item in self.init if isinstance(item, list)]
        if commands and not (len(commands) == len(self.init) and all(commands)):
            yield OptionError(("init",), "expected a command, or a list of commands")

    @property
    def passes_data_directory(self) -> bool:
        """Whether a node is told of its `{data}` when it starts."""
        launch = [self.command, self.bootstrap_command, self.init, self.files, self.environment]
        placeholders = PLACEHOLDER_PATTERN.finditer(str([*launch, self.peer_format, self.lists]))
        return any(match["name"] == "data" for match in placeholders)

    @property
    def runs_in_data_directory(self) -> bool:
        """Whether a node's `{data}` is its working directory, as it knows no other place."""
        return not (self.cwd or self.passes_data_directory)

    @property
    def init_commands(self) -> list[CommandArgv]:
        """The commands in `init`, which may be a single command."""
        arguments: CommandArgv = [item for item in self.init if not isinstance(item, list)]
        return [arguments] if arguments else [item for item in self.init if isinstance(item, list)]
