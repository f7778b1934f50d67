"""Any program under test, without a line of Python: its command, and what a client asks it, stand
in the plan (docs/your-store.md).

Texts in braces are filled in. For a node: `{node}` (n1), `{number}` (1), `{data}` (its folder,
which outlives a kill), `{address}`, and by its name each port where it is to listen (`{client}`).
Others reach it at `{public_client}` and so on, where relays are that can cut links. `{peers}` are
the others as it reaches them, `{members}` all of them, each written like `member` and joined by
`separator`; one alone has its own name, `{n1}`. An argument with `{each_peer}` or `{each_member}`
is there once for each. For an operation: `{key}`, `{value}`, and of a compare-and-set `{old}` and
`{new}`. Double braces are for a text that is no word: `{{key}}`.
"""

from __future__ import annotations

import re
import shutil
import signal
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from itertools import count, pairwise
from pathlib import Path
from typing import Annotated, Any, Literal

import httpx
import msgspec
from msgspec import Meta, Struct

from weaklink.harness.base.durations import SECOND, interval
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, nearest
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
from weaklink.harness.drivers.live.hosts.probe import modules
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.plan.tunables import SCRIPTS
from weaklink.systems.external.bootstrap import Forming, run
from weaklink.systems.external.client_config import Asking, asking
from weaklink.systems.external.clients.http import Http
from weaklink.systems.external.clients.http_transport import Connection
from weaklink.systems.external.clients.sql import BySql
from weaklink.systems.external.clients.template import picked, words_at, written
from weaklink.systems.external.clients.text_protocol import Text
from weaklink.systems.external.placeholders import Command, Names, arguments, written_in

CLIENT = "client"  # the port to which clients come
PORT_UNTOLD = "nothing tells a node where to listen: write {client} where it takes its port"


class Roles(Struct, frozen=True, forbid_unknown_fields=True):
    """Where a node says who it is: `get` gives JSON, in which `name` is the way to its role and
    `epoch` to its term; `names` has our words for the program's: {primary: leader}. Where it says
    who leads instead, that is {"{node}": leader}: any other is a follower."""

    get: str
    name: str = ""
    epoch: str = ""
    names: dict[str, str] = {}


class Get(Struct, frozen=True, forbid_unknown_fields=True):
    """A request to a node."""

    get: str


class Ready(Struct, frozen=True, forbid_unknown_fields=True):
    """A node is ready once its log says `log` and `get` is answered with a status below 300, or
    without `get`, once it takes connections; one whose clients speak SQL, once they can log in."""

    get: str = ""
    log: str = ""


class Spec(Struct, frozen=True, forbid_unknown_fields=True):
    """What a plan says of a program."""

    command: Command
    client: Asking | None
    ports: list[str]
    files: dict[str, str]
    environment: dict[str, str]
    member: str
    separator: str
    first: str
    join: Http | Command | None
    after: Http | Command | None
    backup: Command
    restore: Command
    ready: Ready
    role: Roles | None
    dump: Get | None
    reach: list[Annotated[str, Meta(pattern=r"^[^:\s]+:\d{1,5}$")]]
    url: str
    restart: Literal["always", "no"] | bool


class Program(ExternalSystem):
    """Nodes that `command` starts. Clients come to the one of the `ports` that is called `client`;
    `client` says what they ask. `timeout` is an operation's, `wait` how long the nodes may take
    until they are ready.

    A node that ends by itself has failed, unless `restart: always` says that something starts it
    again where it is used. `url` is what other services know a node by ({api}).

    The others start once `first` is ready. `join` is a request or a command that makes each of the
    others a member, `after` one that is made once, when all nodes are up; both are tried until they
    succeed. `backup` is the command that saves what a node has to the file {backup}, `restore` that
    which makes each node's {data} of it."""

    alone = True  # no other service stands beside it: then clients have to be able to ask it

    def __init__(
        self,
        nodes: int = 3,
        *,
        command: Any = None,
        client: Any = None,
        ports: Any = (CLIENT,),
        files: Any = None,
        environment: Any = None,
        member: str = "{node}={address}:{client}",
        separator: str = ",",
        first: str = "",
        join: Any = None,
        after: Any = None,
        backup: Any = (),
        restore: Any = (),
        stop_signal: str = "SIGTERM",
        ready: Any = None,
        role: Any = None,
        dump: Any = None,
        reach: Any = (),
        url: Any = "http://{address}:{client}",
        restart: Any = "no",
        refuses_root: bool = False,
        timeout: str | float = "1s",
        wait: str | float = "30s",
    ) -> None:
        given = {key: value for key, value in locals().items() if key in Spec.__struct_fields__}
        given |= {"files": files or {}, "environment": environment or {}, "ready": ready or {}}
        super().__init__(nodes)
        operation_timeout, startup_timeout_s = interval(timeout), interval(wait) / SECOND
        try:
            spec = msgspec.convert(given, Spec)
        except msgspec.ValidationError as error:
            raise ValueError(_mistake(str(error), given)) from None
        self._spec = spec
        asked_by = spec.client or Asking()
        self._ask = asking(asked_by, self._find) if spec.client or self.alone else None
        self._forming = Forming()
        self._places: dict[NodeId, NodeAddress] = {}  # where nodes listen
        self._reach: NodeAddresses = {}  # where clients reach them
        self._members: set[NodeId] = set()
        self._sql = BySql(asked_by.sql) if asked_by.sql else None
        self.supports = self._ask.supports if self._ask else frozenset()
        asked = asked_by.http or asked_by.redis or asked_by.text or asked_by.sql or {}
        keyless = frozenset(
            f
            for f in self.supports & asked.keys()
            if not re.search(rb"\{key\b", msgspec.json.encode(asked[f]))
        )
        words = [str(word) for word in spec.command]
        texts = (*words, *spec.files.values(), *spec.environment.values())
        is_told = any(re.search(r"\{(client|members|each_member|n\d+)\}", text) for text in texts)
        port_numbers = dict(zip(spec.ports, count(7000), strict=False))
        if len(port_numbers) < len(spec.ports) or CLIENT not in port_numbers:
            raise ValueError(f"ports: expected different names, {CLIENT!r} among them")
        if not is_told and not self.alone:
            port_numbers, member = {}, "{node}"  # a worker, to whom nobody connects
        self._names = Names(self.nodes, member, separator)
        self.roles = frozenset(spec.role.names.values() if spec.role else ())
        ready_log_pattern = written_in("ready.log", spec.ready.log, {})
        # Nodes can only go by addresses if each is told the one that others know it by.
        told = re.search(rb"\{(public_\w+|members|each_member)\}", msgspec.json.encode(spec))
        peer_aliases = told is None or bool(re.search(r"\{(node|number)\}", spec.member))
        if stop_signal not in signal.Signals.__members__:
            signals = {*signal.Signals.__members__}
            raise ValueError(f"stop_signal: {stop_signal!r}: {nearest(stop_signal, signals)}")
        if not words:
            raise ValueError("command: expected a program and its arguments")
        self._command = _located(words, spec.files)
        self.name = _name_of(words, self._command)
        script = next((word for word in words[1:] if not word.startswith("-")), "")
        is_here = script in spec.files or _is_file(script)
        self._missing = script if Path(script).suffix in SCRIPTS and not is_here else ""
        if first and first not in self.nodes:
            raise ValueError(f"first: there is no node {first!r}")
        self.capabilities = ExternalCapabilities(
            reads_anywhere=True,
            supports_relays=True,  # Nodes learn their peers' addresses from the command.
            supports_peer_aliases=peer_aliases,
            has_terms=True,
            simulation=SimulationSupport.PYTHON,
        )
        self.node_settings = NodeSettings(
            requirements=(HostRequirement(self._command[0]),),
            ports=port_numbers,
            bootstrap_node=first or (self.nodes[0] if join else ""),
            ready_log_pattern=ready_log_pattern,
            startup_timeout_s=startup_timeout_s,
            stop_signal=stop_signal,
            restart_on_exit=spec.restart in ("always", True),
            run_as_non_root=refuses_root or self._sql is not None,  # SQL servers refuse root.
            share_localhost=True,
            host_services=tuple(spec.reach),
        )
        self.client_settings = ClientSettings(
            library=self._sql.library if self._sql else None,
            read_operations=self._ask.reads if self._ask else frozenset(),
            keyless_operations=keyless,
            timeout=operation_timeout,
            slow_start=asked_by.command is not None,
        )
        self._try_words()
        if not is_told and self.alone:
            raise ValueError(f"command: {PORT_UNTOLD}")

    def implements(self, protocol: type) -> bool:
        """Return whether a protocol is available; some need a section in the plan."""
        configured: dict[type, object] = {
            SupportsBackup: self._spec.backup and self._spec.restore,
            SupportsRoles: self._spec.role,
            SupportsStateDump: self._spec.dump,
        }
        return super().implements(protocol) and bool(configured.get(protocol, True))

    def _try_words(self) -> None:
        """Raises ValueError for a word that is not known, with its place."""
        spec, first = self._spec, self.nodes[0]
        example = NodeAddress(first, "127.0.0.1", self.node_settings.ports)
        self.launch(example, dict.fromkeys(self.nodes, example), "")
        words = self._names.words[first]
        texts = {"ready.get": [spec.ready.get], "dump.get": [spec.dump.get if spec.dump else ""]}
        if spec.role:
            texts["role"] = [spec.role.get, spec.role.name, spec.role.epoch, *spec.role.names]
        for field, some in texts.items():
            for text in some:
                written_in(field, text, words)
        if self._sql:
            try:
                self._sql.url(example)
            except ValueError as error:
                hint = "To send all clients to n1, write `node: n1` beside it"
                raise ValueError(f"client.sql.url: {error}. {hint}") from None
            if self._sql.node not in ("", *self.nodes):
                raise ValueError(f"client.sql.node: there is no node {self._sql.node!r}")
        for name, text in self._headers.items():
            written_in(f"client.headers.{name}", text, {})
        for name, deed in (("join", spec.join), ("after", spec.after)):
            if isinstance(deed, Http):
                try:
                    deed.sent(words)
                except ValueError as error:
                    raise ValueError(f"{name}: {error}") from None
            else:
                arguments(name, deed or [], words)
        for make in (self.backup, self.restore):
            make(example, dict.fromkeys(self.nodes, example), "", "")

    def launch(self, me: NodeAddress, places: NodeAddresses, folder: str) -> LaunchSpec:
        """The command with this node's words; the same each time. Raises InfrastructureError where
        the script that it starts is not here."""
        if folder and self._missing:
            raise InfrastructureError(
                f"there is no {self._missing} in {Path.cwd()}, where weaklink runs",
                code=ErrorCode.DEPENDENCY_MISSING,
                program=self._missing,
            )
        words, spec = self._names.learn(me, places, folder), self._spec
        self._places[me.name] = me

        def filled_in(field: str, texts: Mapping[str, str]) -> dict[str, str]:
            return {
                written_in(field, name, words): written_in(f"{field}.{name}", text, words)
                for name, text in texts.items()
            }

        command = tuple(arguments("command", self._command, words))
        found = modules(command) if folder else {}  # a plan that is only read runs nothing
        environment = found | filled_in("environment", spec.environment)
        return LaunchSpec(command, filled_in("files", spec.files), environment)

    def backup(
        self, me: NodeAddress, places: NodeAddresses, folder: str, file: str
    ) -> Sequence[str]:
        """The plan's own command."""
        return self._about_backup("backup", self._spec.backup, me, places, folder, file)

    def restore(
        self, me: NodeAddress, places: NodeAddresses, folder: str, file: str
    ) -> Sequence[str]:
        """The plan's own command."""
        return self._about_backup("restore", self._spec.restore, me, places, folder, file)

    def _about_backup(
        self,
        name: str,
        command: Command,
        me: NodeAddress,
        places: NodeAddresses,
        folder: str,
        file: str,
    ) -> Sequence[str]:
        words = {**self._names.learn(me, places, folder), "backup": file}
        return arguments(name, _located(command), words)

    async def ready(self, me: NodeAddress) -> bool:
        """Whether it answers as the plan says, and is a member of the cluster. The last one to be
        up has what all need made."""
        spec = self._spec
        if spec.ready.get:
            await self._get(me, spec.ready.get)
        if me.name != self.node_settings.bootstrap_node and not await self._has_done(
            "join", spec.join, me
        ):
            return False
        is_asked = self._sql and self._sql.node in ("", me.name)
        if self._sql and is_asked and not spec.after:  # which may be what makes its user
            await self._sql.log_in(me)
        self._members.add(me.name)
        if len(self._members) < len(self.nodes):
            return True
        if not await self._has_done("after", spec.after, me):
            return False
        setup = self._sql and partial(
            self._sql.prepare, self._places[self._sql.node or self.nodes[0]]
        )
        return not setup or await self._forming.done("client.sql.setup", setup)

    async def _has_done(self, name: str, deed: Http | Command | None, me: NodeAddress) -> bool:
        """Whether this has been done for a node, if there is anything to do."""
        if not deed:
            return True
        if isinstance(deed, Http):
            return await self._forming.done(f"{name} {me.name}", partial(self._request, me, deed))
        command = arguments(name, _located(deed), self._names.words[me.name])
        return await self._forming.done(f"{name} {me.name}", partial(run, command))

    async def role(self, me: NodeAddress) -> Role | None:
        """What the node says it is."""
        role = self._spec.role
        if role is None:
            return None
        words = self._names.words[me.name]
        answer = await self._get(me, role.get)
        name = str(picked(answer, written(role.name, words)))
        epoch = picked(answer, written(role.epoch, words)) if role.epoch else 0
        names = {written(theirs, words): ours for theirs, ours in role.names.items()}
        other = name if names.keys() == role.names.keys() else "follower"
        return Role(names.get(name, other), int(epoch))

    async def dump(self, me: NodeAddress) -> Any:
        """What the node says that it holds."""
        return await self._get(me, self._spec.dump.get) if self._spec.dump else None

    async def open_client(
        self,
        me: str,
        node: NodeId,
        places: NodeAddresses,
        seen: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """A client that asks as the plan says."""
        self._reach = places
        assert self._ask is not None
        return await self._ask.open(places[node])

    def url(self, place: NodeAddress) -> str:
        """What other services know a node by."""
        return written_in("url", self._spec.url, words_at(place))

    @property
    def _headers(self) -> Mapping[str, str]:
        return self._spec.client.headers if self._spec.client else {}

    def _find(self, name: str) -> NodeAddress | None:
        """Where clients reach the node that a program calls so."""
        return self._reach.get(self._names.called(name))

    async def _get(self, me: NodeAddress, path: str) -> Any:
        answer = await self._request(me, Http(get=path))
        return answer.json() if answer.content.strip()[:1] in (b"{", b"[") else answer.text

    async def _request(self, me: NodeAddress, what: Http) -> httpx.Response:
        """The answer to a request with a node's words; raises httpx.HTTPError for a refusal."""
        place = self._places.get(what.node, me)
        async with Connection(place, limit=1.0, headers=self._headers) as http:
            answer = await http.request(**what.sent(self._names.words[me.name]))
            if not what.is_expected(answer.status_code):
                answer.raise_for_status()
            return answer


KEYS: Mapping[str, type[Struct]] = {  # what may stand where
    "client": Asking,
    "client.http": Http,
    "client.text": Text,
    "ready": Ready,
    "role": Roles,
    "join": Http,
    "after": Http,
    "dump": Get,
}


def _mistake(error: str, given: Any) -> str:
    """msgspec's words on what is wrong, with the place first, and the key that was meant."""
    what, _, where = error.partition(" - at `$.")
    if unknown := re.search("unknown field `(.+)`", what):
        for way in _ways(given, unknown[1]):
            known = KEYS.get(".".join(way.split(".")[:2]))
            if known and unknown[1] not in known.__struct_fields__:
                hint = nearest(unknown[1], set(known.__struct_fields__))
                return f"{way}: unknown key {unknown[1]!r}: {hint}"
    return f"{where.rstrip('`')}: {what}" if where else what


def _ways(given: Any, key: str, way: str = "") -> Iterator[str]:
    """Where this key stands, at any depth: msgspec does not name all of the way."""
    if isinstance(given, dict):
        if key in given:
            yield way
        for name, part in given.items():
            yield from _ways(part, key, f"{way}.{name}" if way else name)
    elif isinstance(given, list):
        for part in given:
            yield from _ways(part, key, way)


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
