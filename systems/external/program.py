"""The system `program`: any program, described entirely by the plan (docs/reference/programs.md).

Strings in its options may contain placeholders. A node has `{node}` (n1), `{number}` (1), `{data}`
(a directory that survives a kill), `{address}`, and the name of each port that it must listen on
(`{client}`). Other nodes reach it at `{public_client}` and so on, where a relay can cut the link.
`{peers}` lists the other nodes and `{members}` all nodes, each written as `peer_format` and joined
by `peer_separator`; `{n1}` is a single node. An argument that contains `{each_peer}` or
`{each_member}` is repeated for each node. Double braces escape a placeholder: `{{key}}`.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from itertools import count, pairwise
from pathlib import Path
from typing import Any

import httpx
import msgspec

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    OptionErrors,
    OptionPath,
    Options,
    dump_options,
    raise_errors,
)
from weaklink.harness.contracts.external_system import (
    ClientSettings,
    ExternalCapabilities,
    ExternalClient,
    ExternalSystem,
    HostRequirement,
    LaunchSpec,
    NodeAddress,
    NodeAddresses,
    NodeSettings,
    ObservationCallback,
    SimulationSupport,
    SupportsBackup,
    SupportsRoles,
    SupportsStateDump,
)
from weaklink.harness.contracts.nemesis import Role
from weaklink.harness.contracts.requests import Command, HttpRequest
from weaklink.harness.contracts.system import check_node
from weaklink.harness.drivers.live.hosts.probe import modules
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.plan.tunables import SCRIPTS
from weaklink.systems.external.bootstrap import Forming, run
from weaklink.systems.external.client_config import client_factory, keyless_operations
from weaklink.systems.external.clients.http import check_http_requests, render_request
from weaklink.systems.external.clients.http_transport import Connection
from weaklink.systems.external.clients.sql import BySql
from weaklink.systems.external.clients.template import (
    check_placeholders,
    picked,
    with_paths,
    words_at,
    written,
)
from weaklink.systems.external.placeholders import Names, arguments
from weaklink.systems.external.program_options import HealthcheckOptions, ProgramOptions

# A node listens on its ports only if one of these tells it their numbers.
_PORT_PLACEHOLDER = re.compile(r"\{(client|members|each_member|n\d+)\}")
_PUBLIC_ADDRESS_PLACEHOLDER = re.compile(rb"\{(public_\w+|members|each_member)\}")
_FIRST_PORT = 7000


class Program(ExternalSystem):
    """Nodes that a command starts, with clients whose requests the plan describes.

    Args:
        nodes: The number of nodes, or their names.
        options: The program's description.
        service_placeholders: For a program that is one of several services, the placeholders of all
            services. Such a program needs no clients, and need not listen on a port.

    Raises:
        OptionErrors: If the options refer to unknown placeholders or nodes.
    """

    def __init__(
        self,
        nodes: int | Sequence[NodeId],
        options: ProgramOptions,
        service_placeholders: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(nodes)
        self._options, client = options, options.client
        self._files, self._environment = options.files or {}, options.environment or {}
        self._healthcheck = options.healthcheck or HealthcheckOptions()
        self._forming = Forming()
        self._places: dict[NodeId, NodeAddress] = {}  # where nodes listen
        self._reach: NodeAddresses = {}  # where clients reach them
        self._members: set[NodeId] = set()

        words = [str(word) for word in options.command]
        texts = (*words, *self._files.values(), *self._environment.values())
        listens = any(map(_PORT_PLACEHOLDER.search, texts))
        is_worker = not listens and service_placeholders is not None
        ports = {} if is_worker else dict(zip(options.ports, count(_FIRST_PORT), strict=False))
        self._peer_format = "{node}" if is_worker else options.peer_format
        self._names = Names(self.nodes, self._peer_format, options.peer_separator)
        self._names.others = service_placeholders or {}
        errors = [*self._check_placeholders(ports), *self._check_nodes()]
        if service_placeholders is None:
            errors += _check_standalone(options, listens=listens)
        raise_errors(errors)

        self._clients = client_factory(client, self._find) if client else None
        self._sql = BySql(client.sql) if client and client.sql else None
        self._command = _located(words, self._files)
        self._missing = _find_missing_script(words, self._files)
        self.name = _name_of(words, self._command)
        self.supports = self._clients.supports if self._clients else frozenset()
        self.roles = frozenset(options.role.names.values() if options.role else ())
        self._declare_settings(ports)

    def _declare_settings(self, ports: Mapping[str, int]) -> None:
        options = self._options
        # Nodes can be identified by address only if each is told the address that its peers use.
        knows_address = _PUBLIC_ADDRESS_PLACEHOLDER.search(msgspec.json.encode(options))
        peers_have_names = re.search(r"\{(node|number)\}", options.peer_format)
        self.capabilities = ExternalCapabilities(
            reads_anywhere=True,
            supports_relays=True,  # Nodes learn their peers' addresses from the command.
            supports_peer_aliases=bool(peers_have_names or not knows_address),
            has_terms=True,
            simulation=SimulationSupport.PYTHON,
        )
        self.node_settings = NodeSettings(
            requirements=(HostRequirement(self._command[0]),),
            ports=ports,
            bootstrap_node=options.bootstrap_node or (self.nodes[0] if options.join else ""),
            ready_log_pattern=written(self._healthcheck.log, {}),
            startup_timeout_s=options.startup_timeout / SECOND,
            stop_signal=options.stop_signal,
            restart_on_exit=options.restart in ("always", True),
            run_as_non_root=options.run_as_non_root or bool(self._sql),  # SQL servers refuse root.
            share_localhost=True,
            host_services=tuple(options.host_services),
        )
        self.client_settings = ClientSettings(
            library=self._sql.library if self._sql else None,
            read_operations=self._clients.reads if self._clients else frozenset(),
            keyless_operations=keyless_operations(options.client)
            if options.client
            else frozenset(),
            timeout=options.timeout,
            slow_start=bool(options.client and options.client.command),
        )

    def _check_placeholders(self, ports: Mapping[str, int]) -> Iterator[OptionError]:
        """Yield an error for each placeholder that is unknown where it is used."""
        options = self._options
        example = NodeAddress(self.nodes[0], "127.0.0.1", ports)
        address = [*words_at(example)]
        yield from check_placeholders(("peer_format",), self._peer_format, [*address, "number"])
        yield from check_placeholders(("healthcheck", "log"), self._healthcheck.log, ())
        if ports:
            yield from check_placeholders(("url",), options.url, address)
        if options.client:
            yield from OptionErrors(options.client.check_placeholders()).under("client").errors
        if options.client and options.client.sql:
            for error in check_placeholders((), options.client.sql.url, address):
                message = f"{error.message}. To send all clients to n1, add `node: n1`"
                yield OptionError(("client", "sql", "url"), message, error.code)

        known = self._names.placeholders(example)
        yield from check_placeholders(("healthcheck", "get"), self._healthcheck.get, known)
        for key in ("command", "files", "environment", "join", "post_start", "role", "dump"):
            value = getattr(options, key)
            if isinstance(value, HttpRequest):
                yield from check_http_requests((key,), value, known)
            else:
                data = dump_options(value) if isinstance(value, Options) else value
                yield from check_placeholders((key,), data, known)
        yield from check_placeholders(("backup",), options.backup, [*known, "backup"])
        yield from check_placeholders(("restore",), options.restore, [*known, "backup"])

    def _check_nodes(self) -> Iterator[OptionError]:
        options, client = self._options, self._options.client
        named: dict[OptionPath, str] = {
            ("bootstrap_node",): options.bootstrap_node,
            ("client", "sql", "node"): client.sql.node if client and client.sql else "",
        }
        requests: list[tuple[OptionPath, object]] = [
            (("join",), options.join),
            (("post_start",), options.post_start),
        ]
        for f, http in (client.http or {}).items() if client else ():
            requests += with_paths(("client", "http", f), http)
        named |= {(*path, "node"): it.node for path, it in requests if isinstance(it, HttpRequest)}
        for path, node in named.items():
            if node:
                yield from check_node(path, node, self.nodes)

    def set_service_placeholders(self, placeholders: Mapping[str, str]) -> None:
        """Set the placeholders of all services, as the node that is launched next sees them."""
        self._names.others = placeholders

    def implements(self, protocol: type) -> bool:
        """Return whether a protocol is available; some need a section in the plan."""
        configured: dict[type, object] = {
            SupportsBackup: self._options.backup and self._options.restore,
            SupportsRoles: self._options.role,
            SupportsStateDump: self._options.dump,
        }
        return super().implements(protocol) and bool(configured.get(protocol, True))

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """The command with this node's words; the same each time. Raises InfrastructureError where
        the script that it starts is not here."""
        if directory and self._missing:
            raise InfrastructureError(
                f"there is no {self._missing} in {Path.cwd()}, where weaklink runs",
                code=ErrorCode.DEPENDENCY_MISSING,
                program=self._missing,
            )
        words = self._names.learn(node, addresses, directory)
        self._places[node.name] = node

        def filled_in(texts: Mapping[str, str]) -> dict[str, str]:
            return {written(name, words): written(text, words) for name, text in texts.items()}

        command = tuple(arguments(self._command, words))
        found = modules(command) if directory else {}  # a plan that is only read runs nothing
        environment = found | filled_in(self._environment)
        return LaunchSpec(command, filled_in(self._files), environment)

    def backup(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str, file: str
    ) -> Sequence[str]:
        """The plan's own command."""
        return self._about_backup(self._options.backup, node, addresses, directory, file)

    def restore(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str, file: str
    ) -> Sequence[str]:
        """The plan's own command."""
        return self._about_backup(self._options.restore, node, addresses, directory, file)

    def _about_backup(
        self,
        command: Command,
        me: NodeAddress,
        places: NodeAddresses,
        folder: str,
        file: str,
    ) -> Sequence[str]:
        words = {**self._names.learn(me, places, folder), "backup": file}
        return arguments(_located(command), words)

    async def ready(self, node: NodeAddress) -> bool:
        """Whether it answers as the plan says, and is a member of the cluster. The last one to be
        up has what all need made."""
        options = self._options
        if self._healthcheck.get:
            await self._get(node, self._healthcheck.get)
        if node.name != self.node_settings.bootstrap_node and not await self._has_done(
            "join", options.join, node
        ):
            return False
        is_asked = self._sql and self._sql.node in ("", node.name)
        if self._sql and is_asked and not options.post_start:  # which may be what makes its user
            await self._sql.log_in(node)
        self._members.add(node.name)
        if len(self._members) < len(self.nodes):
            return True
        if not await self._has_done("post_start", options.post_start, node):
            return False
        setup = self._sql and partial(
            self._sql.prepare, self._places[self._sql.node or self.nodes[0]]
        )
        return not setup or await self._forming.done("client.sql.setup", setup)

    async def _has_done(
        self, name: str, deed: HttpRequest | Command | None, me: NodeAddress
    ) -> bool:
        """Whether this has been done for a node, if there is anything to do."""
        if not deed:
            return True
        if isinstance(deed, HttpRequest):
            return await self._forming.done(f"{name} {me.name}", partial(self._request, me, deed))
        command = arguments(_located(deed), self._names.words[me.name])
        return await self._forming.done(f"{name} {me.name}", partial(run, command))

    async def role(self, node: NodeAddress) -> Role | None:
        """What the node says it is."""
        role = self._options.role
        if role is None:
            return None
        words = self._names.words[node.name]
        answer = await self._get(node, role.get)
        name = str(picked(answer, written(role.name, words)))
        epoch = picked(answer, written(role.epoch, words)) if role.epoch else 0
        names = {written(theirs, words): ours for theirs, ours in role.names.items()}
        other = name if names.keys() == role.names.keys() else "follower"
        return Role(names.get(name, other), int(epoch))

    async def dump(self, node: NodeAddress) -> Any:
        """What the node says that it holds."""
        return await self._get(node, self._options.dump.get) if self._options.dump else None

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """A client that asks as the plan says."""
        self._reach = addresses
        assert self._clients is not None
        return await self._clients.open(addresses[node])

    def url(self, node: NodeAddress) -> str:
        """What other services know a node by."""
        return written(self._options.url, words_at(node))

    @property
    def _headers(self) -> Mapping[str, str]:
        return self._options.client.headers if self._options.client else {}

    def _find(self, name: str) -> NodeAddress | None:
        """Where clients reach the node that a program calls so."""
        return self._reach.get(self._names.called(name))

    async def _get(self, me: NodeAddress, path: str) -> Any:
        answer = await self._request(me, HttpRequest(get=path))
        return answer.json() if answer.content.strip()[:1] in (b"{", b"[") else answer.text

    async def _request(self, me: NodeAddress, what: HttpRequest) -> httpx.Response:
        """The answer to a request with a node's words; raises httpx.HTTPError for a refusal."""
        place = self._places.get(what.node, me)
        async with Connection(place, limit=1.0, headers=self._headers) as http:
            answer = await http.request(**render_request(what, self._names.words[me.name]))
            if not what.handles(answer.status_code):
                answer.raise_for_status()
            return answer


def _check_standalone(options: ProgramOptions, *, listens: bool) -> Iterator[OptionError]:
    """Yield the reasons why clients could not use a program that is the whole system."""
    if options.client is None:
        message = "required, but missing; it describes the requests of the workload's operations"
        yield OptionError(("client",), message, OptionCode.MISSING_KEY)
    if not listens:
        message = "nothing tells a node where to listen: write {client} where it takes its port"
        yield OptionError(("command",), message, OptionCode.MISSING_PORT_PLACEHOLDER)


def _find_missing_script(command: Sequence[str], files: Collection[str]) -> str:
    """Return the script that an interpreter is to run if it does not exist, or else "".

    >>> _find_missing_script(["python3", "-u", "no/such.py"], ())
    'no/such.py'
    >>> _find_missing_script(["sh", "-c", "echo hello && sh no/such.sh"], ())
    ''
    """
    script = next((word for word in command[1:] if not word.startswith("-")), "")
    is_path = Path(script).suffix in SCRIPTS and not re.search(r"[\s{]", script)
    return script if is_path and script not in files and not _is_file(script) else ""


def _name_of(command: Sequence[str], located: Sequence[str]) -> str:
    """What a program is called: as its script, its module, or what a shell starts in the end."""
    files = [word for word in located if _is_file(word)]
    modules = [word for flag, word in pairwise(command) if flag in ("-m", "-jar")]
    by_shell = re.findall(r"\bexec ([\w./-]+)", " ".join(command))
    return Path((files or modules or by_shell or located)[0]).stem


def _located(command: Sequence[str | int], own: Collection[str] = ()) -> list[str]:
    """A command in which files that are here have their whole path, since nodes run in folders of
    their own. A node's `own` files and installed programs come before a file of their name."""
    return [_whole(str(word), own) for word in command]


def _whole(word: str, own: Collection[str]) -> str:
    """One word of it. A file may also stand in an option (--config=my.conf), or in what a shell is
    given ("exec python3 my.py")."""
    if re.search(r"\s", word):
        return re.sub(r"(?<!\S)[\w./-]*[./][\w./-]*(?!\S)", lambda m: _whole(m[0], own), word)
    flag, equals, value = word.partition("=") if word.startswith("-") else ("", "", word)
    is_installed = "/" not in value and shutil.which(value)
    if value in own or is_installed or not _is_file(value):
        return word
    return f"{flag}{equals}{Path(value).absolute()}"


def _is_file(word: str) -> bool:
    try:
        return Path(word).is_file()
    except (OSError, ValueError):  # no path: a script that is given as an argument
        return False
