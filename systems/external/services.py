"""Several services side by side, each of its own kind: an API, its workers, a database.

Each is a program with what that has elsewhere (program.py), or one of the databases that Weaklink
knows, by its name and options. Its nodes are called after it: api1, api2. In every command, file
and environment `{db}` is the URL of that service's first node, `{db1}`, `{db2}` are those of each;
`{db_host}`, `{db_port}`, `{db_user}` and `{db_password}` are its parts.

Clients come to one of the services, whose nodes are this system's `nodes`; those of all others are
its `managers`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from inspect import signature
from typing import Any
from urllib.parse import urlsplit

import msgspec
from msgspec.structs import replace

from weaklink.harness.base.durations import interval
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, nearest
from weaklink.harness.base.options import OptionErrors, convert_options, options_type
from weaklink.harness.base.plugins import own
from weaklink.harness.contracts.external_system import (
    ClientSettings,
    ExternalCapabilities,
    ExternalClient,
    ExternalSystem,
    LaunchSpec,
    NodeAddress,
    NodeAddresses,
    NodeSettings,
    ObservationCallback,
    SupportsStateDump,
    check_ready,
    fetch_role,
    fetch_state,
    node_url,
)
from weaklink.harness.contracts.nemesis import COUNTS, ROLES, Role
from weaklink.harness.contracts.op_templates import operations
from weaklink.harness.contracts.properties import Promise
from weaklink.harness.contracts.system import MOST, everyone, node_names
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, invoke
from weaklink.systems import DATABASES
from weaklink.systems.external.clients.outcome import HeardClient, Texts
from weaklink.systems.external.clients.template import READS
from weaklink.systems.external.program import Program
from weaklink.systems.external.service_request import (
    HTTP,
    REDIS,
    RUN,
    SQL,
    Call,
    CallClient,
    Target,
)
from weaklink.systems.external.sql import SqlDatabase

# Words that mean something else already, in commands or as targets of faults.
TAKEN = frozenset(
    {"node", "number", "data", "address", "clients", "client", "members", "peers", "member", "peer",
     "each_peer", "each_member", "key", "value", "old", "new", "unique", *ROLES, *COUNTS}
)  # fmt: skip
SPEAKS = {"postgres": SQL, "patroni": SQL, "galera": SQL, "redis": REDIS, "valkey": REDIS}


class Part(Program):
    """A service that is a program. Without a word of {client} it listens nowhere."""

    alone = False

    def __init__(self, nodes: Sequence[NodeId], others: Mapping[str, Any], **options: Any) -> None:
        self._others = others
        super().__init__(nodes, **options)  # type: ignore[arg-type]

    def know(self, others: Mapping[str, Any]) -> None:
        """Take the words of the other services, as the node that is launched next sees them."""
        self._names.others = others

    def _try_words(self) -> None:
        self.know(self._others)
        super()._try_words()


class Services(ExternalSystem):
    """`services` by their names. `workload` are the options of the plan's workload: with them comes
    which service clients turn to, and what they ask in the plan's own words. `timeout` is an
    operation's."""

    def __init__(
        self,
        nodes: int = 1,
        *,
        services: Any,
        workload: Mapping[str, Any] | None = None,
        timeout: str | float = "5s",
    ) -> None:
        if not isinstance(services, Mapping) or not services:
            raise ValueError(f"services: expected programs and databases by name, got {services!r}")
        operation_timeout = interval(timeout)
        given = {name: _described(name, spec) for name, spec in services.items()}
        self._after = {
            name: _names(name, spec.pop("depends_on", ())) for name, spec in given.items()
        }
        for name, spec in given.items():
            for other in _named_in(spec, given.keys() - {name}):
                if not _leads(self._after, other, name):
                    self._after[name] = (*self._after[name], other)
        self._order = _order(self._after)
        self._jobs = {name for name, spec in given.items() if spec.pop("once", False)}
        calls = {
            name: given.pop(name) for name in [*given] if name in self._jobs and _asks(given[name])
        }
        self._parts: dict[str, ExternalSystem] = {}
        names = {name: _nodes_of(name, spec, name in self._jobs) for name, spec in given.items()}
        stay = {name: nodes for name, nodes in names.items() if name not in self._jobs}
        words = {word: "" for name, nodes in stay.items() for word in _words(name, nodes)}
        for name, spec in given.items():
            try:
                self._parts[name] = _made(names[name], words, spec)
            except OptionErrors as error:
                raise error.under("services", name) from None
            except (TypeError, ValueError) as error:
                raise ValueError(f"services.{name}.{error}") from None
        self.services = {
            n: tuple(everyone(p)) for n, p in self._parts.items() if n not in self._jobs
        }
        self._of = {node: name for name, nodes in self.services.items() for node in nodes}
        self._deeds = {
            name: self.call(f"services.{name}", call, words) for name, call in calls.items()
        }
        self.setup_tasks: Collection[str] = self._deeds.keys()
        asks = workload or {}
        self._drawn = operations(asks["operations"]) if "operations" in asks else {}
        self._calls = {
            name: self.call(
                f"operations.{name}", one.call, {**words, **dict.fromkeys(one.draws, 1)}
            )
            for name, one in self._drawn.items()
        }
        for part in self._parts.values() if self._drawn else ():
            if isinstance(part, SqlDatabase):
                part.tables = ()  # all of it is the user's
        front = self._front(asks.get("service"))
        self.name = front if len(self._parts) > 1 else self._parts[front].name
        self.nodes = tuple(self._parts[front].nodes)
        self.managers = tuple(node for node in self._of if node not in self.nodes)
        asked = self._parts[front]
        self.supports = frozenset(self._calls) or asked.supports
        clients = asked.client_settings
        if self._calls:
            clients = ClientSettings(read_operations=self.supports & READS)
        self.client_settings = replace(clients, library=None, timeout=operation_timeout)
        self.capabilities = ExternalCapabilities(
            reads_anywhere=asked.capabilities.reads_anywhere,
            supports_relays=True,
            supports_peer_aliases=True,
        )
        parts = self._parts.values()
        self.roles = frozenset().union(*(part.roles for part in parts))
        host_services = tuple(s for part in parts for s in part.node_settings.host_services)
        self.node_settings = NodeSettings(share_localhost=True, host_services=host_services)
        self._has_dumps = asked.reports_state and (isinstance(asked, Program) or not self._drawn)
        self._texts = Texts()
        self._folders: dict[NodeId, tuple[str, Mapping[str, str]]] = {}  # with their environments

    def implements(self, protocol: type) -> bool:
        """Return whether a protocol is available; state dumps depend on the clients' service."""
        return self._has_dumps if protocol is SupportsStateDump else super().implements(protocol)

    def call(self, where: str, given: Any, known: Mapping[str, Any]) -> Call:
        """A call of a plan, as one of a service that is there. Raises ValueError."""
        try:
            call = msgspec.convert(given, Call)
            call.check(known)
            return replace(call, at=self._at(call))
        except (msgspec.ValidationError, ValueError) as error:
            what, _, field = str(error).partition(" - at `$.")
            inner = f".{field.rstrip('`')}" if field else ""
            raise ValueError(f"{where}{inner}: {what}") from None

    def _at(self, call: Call) -> str:
        """The service that a call goes to. Raises ValueError."""
        known = self._parts if call.kind == RUN else self.services
        if call.at and call.at not in known:
            raise ValueError(f"at: there is no service {call.at!r}: {nearest(call.at, [*known])}")
        if call.kind == RUN:
            return call.at
        able = [name for name in self.services if self._speaks(name) in (call.kind, "")]
        sure = [name for name in able if self._speaks(name) == call.kind] or able
        if call.at:
            if call.at not in able:
                raise ValueError(f"at: {call.at} does not speak {call.kind}")
            return call.at
        if len(sure) != 1:
            which = " or ".join(sure) or "none of the services speaks it"
            raise ValueError(f"at: say which service is asked ({which})")
        return sure[0]

    def _speaks(self, name: str) -> str | None:
        """What a service speaks; "" for a program whose URL does not say, None for one that does
        not listen."""
        part = self._parts[name]
        if not isinstance(part, Program):
            return SPEAKS.get(part.name)
        if not part.node_settings.ports:
            return None
        scheme = part.url(
            NodeAddress(part.nodes[0], "127.0.0.1", part.node_settings.ports)
        ).partition("://")[0]
        kinds = {"http": HTTP, "postgresql": SQL, "postgres": SQL, "mysql": SQL, "redis": REDIS}
        return kinds.get(scheme, "")

    def _front(self, named: Any) -> str:
        """The service that clients turn to: the one that is named. Raises ValueError."""
        if named:
            if named not in self.services:
                hint = nearest(str(named), [*self.services])
                raise ValueError(f"workload.service: there is no {named!r}: {hint}")
            return str(named)
        if asked := [call.at for call in self._calls.values() if call.at and call.kind != RUN]:
            return asked[0]
        programs = [name for name in self.services if isinstance(self._parts[name], Program)]
        able = [name for name in programs if self._parts[name].supports]
        return [*able, *programs, *self.services][0]

    def service_of(self, node: NodeId) -> ExternalSystem:
        """The service that a node is of, or that is to run to its end."""
        return self._parts.get(self._of.get(node, node), self)

    def startup_stages(self) -> Sequence[Collection[NodeId]]:
        """The services in the order in which they depend on one another."""
        stages: list[list[NodeId]] = []
        for names in self._order:
            own = [self._parts[name].startup_stages() for name in names if name not in self._jobs]
            for place in range(max(map(len, own), default=1)):
                together = [
                    node for some in own for node in some[place : place + 1] for node in node
                ]
                stages.append(
                    [*together, *(name for name in names if name in self._jobs and not place)]
                )
        return stages

    def urls(self, places: NodeAddresses) -> dict[str, str]:
        """The words of all services, whose nodes are at these places."""
        words: dict[str, str] = {}
        for name, nodes in self.services.items():
            part = self._parts[name]
            there = {node: node_url(part, places[node]) for node in nodes if places[node].ports}
            words |= _words(name, nodes, there)
        return words

    def launch(self, me: NodeAddress, places: NodeAddresses, folder: str) -> LaunchSpec:
        """How its service starts it, in which a program is told where the others are."""
        part = self.service_of(me.name)
        own = {node: places[node] for node in everyone(part) if node in places}
        if isinstance(part, Part):
            part.know(self.urls(places))
        launch = part.launch(me, own, folder)
        self._folders[me.name] = folder, launch.environment
        return launch

    async def run_setup_task(self, deed: str, places: NodeAddresses) -> None:
        """Make the request that a plan wants made once. Raises InfrastructureError where it is
        refused."""
        call = self._deeds[deed]
        client = CallClient({deed: call}, {deed: self.target(call, places)}, self.urls(places))
        heard = HeardClient(client, frozenset(), self._texts)
        try:
            done = await heard.invoke(invoke(deed, {}))
        finally:
            await heard.close()
        if done.type != OK:
            raise InfrastructureError(
                str(done.error), code=ErrorCode.SETUP_REQUEST_FAILED, output=str(done.error)
            )

    async def ready(self, me: NodeAddress) -> bool:
        """Whether its service says so."""
        return await check_ready(self.service_of(me.name), me)

    async def role(self, me: NodeAddress) -> Role | None:
        """What its service says that it is. Each service that has roles is a group of its own,
        since it has its own leader."""
        role = await fetch_role(self.service_of(me.name), me)
        groups = [name for name in self.services if self._parts[name].roles]
        name = self._of[me.name]
        return role and replace(role, group=groups.index(name) if name in groups else len(groups))

    async def dump(self, me: NodeAddress) -> Any:
        """What it holds, of the service that clients turn to."""
        if not self._has_dumps or me.name not in self.nodes:
            return None
        return await fetch_state(self.service_of(me.name), me)

    async def open_client(
        self,
        me: str,
        node: NodeId,
        places: NodeAddresses,
        seen: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """A client of the service that clients turn to; one that makes calls in the plan's own
        words asks the same node of each service."""
        if not self._calls:
            own = {name: places[name] for name in everyone(self.service_of(node))}
            return await self.service_of(node).open_client(me, node, own, seen, pinned=pinned)
        place = self.nodes.index(node)
        targets = {f: self.target(call, places, place) for f, call in self._calls.items()}
        client = CallClient(self._calls, targets, self.urls(places))
        return HeardClient(client, self.client_settings.read_operations, self._texts)

    def validate_query(self, promise: Promise) -> Iterable[str]:
        """Why this promise's question could not be asked, if so."""
        names = self._drawn[promise.each].fields if promise.each else ()
        words = {word: "" for name, nodes in self.services.items() for word in _words(name, nodes)}
        try:
            self.call("", promise.question, {**words, **dict.fromkeys(names, 1)})
        except ValueError as error:
            yield str(error).removeprefix(": ")

    async def run_query(
        self, question: Mapping[str, Any], places: NodeAddresses, words: Mapping[str, Any]
    ) -> Any:
        """The answer of the service that a question is for."""
        known = {**self.urls(places), **words}
        call = self.call("question", question, known)
        return await call.answer(self.target(call, places), known)

    def target(self, call: Call, places: NodeAddresses, place: int = 0) -> Target:
        """Where a call goes: to the first node of a database, which may be written to, and of
        others to the node at this place in the list."""
        if not call.at:
            return Target(next(iter(places.values())))
        part = self._parts[call.at]
        nodes = part.nodes if isinstance(part, Program) else part.nodes[:1]
        at = places[nodes[place % len(nodes)]]
        folder, environment = self._folders.get(at.name, ("", {}))
        return Target(at, node_url(part, at) if at.ports else "", folder, environment)


def _described(name: Any, given: Any) -> dict[str, Any]:
    """What a plan says of a service, with the database's name and options as `database`."""
    if not re.fullmatch(r"[a-z]([\w-]*[a-z_])?", str(name)) or name in TAKEN:
        what = (
            "is a word already" if name in TAKEN else "expected a name such as api or order-worker"
        )
        raise ValueError(f"services.{name}: {what}")
    spec = {given: {}} if isinstance(given, str) else given
    if not isinstance(spec, Mapping):
        raise ValueError(f"services.{name}: expected a program or a database, got {given!r}")
    bundled = [key for key in spec if key in DATABASES and key != "program"]
    if "command" in spec or (spec.get("once") and not bundled):
        return dict(spec)
    if not bundled:
        hint = nearest(next(iter(spec), ""), {"command", *DATABASES} - {"program"})
        raise ValueError(f"services.{name}: expected a `command`, or a database: {hint}")
    others = {key: value for key, value in spec.items() if key not in bundled}
    if len(bundled) > 1 or others.keys() - {"depends_on"}:
        raise ValueError(f"services.{name}: options of {bundled[0]} stand in {bundled[0]}: {{...}}")
    options = spec[bundled[0]] or {}
    if not isinstance(options, Mapping):
        raise ValueError(f"services.{name}.{bundled[0]}: expected its options, got {options!r}")
    return {**options, **others, "database": bundled[0]}


def _asks(spec: Mapping[str, Any]) -> bool:
    """Whether what is to run once is a request, and no program."""
    return "command" not in spec and "database" not in spec


def _names(whose: str, given: Any) -> tuple[str, ...]:
    """The services that one depends on: a name, a list, or a mapping as in Docker Compose."""
    return (given,) if isinstance(given, str) else tuple(given or ())


def _named_in(spec: Any, names: Collection[str]) -> list[str]:
    """The services that another one names in braces."""
    words = set(re.findall(r"\{([a-z]\w*?)\d*(?:_host|_port|_user|_password)?\}", str(spec)))
    return sorted(name for name in names if name.replace("-", "_") in words)


def _leads(after: Mapping[str, Sequence[str]], name: str, to: str) -> bool:
    """Whether a service starts after another one, by whatever way."""
    known: set[str] = set()
    found = {name}
    while found - known:
        known |= found
        found = {other for one in found for other in after.get(one, ())}
    return to in known


def _order(after: Mapping[str, Sequence[str]]) -> list[list[str]]:
    """Services that can start together, group after group. Raises ValueError."""
    for name, others in after.items():
        for other in others:
            if other not in after:
                hint = nearest(str(other), set(after))
                raise ValueError(f"services.{name}.depends_on: there is no {other!r}: {hint}")
    sorter = TopologicalSorter(after)
    try:
        sorter.prepare()
    except CycleError as error:
        raise ValueError(f"services: each waits for the next: {', '.join(error.args[1])}") from None
    groups = []
    while sorter.is_active():
        ready = sorter.get_ready()
        groups.append([name for name in after if name in ready])
        sorter.done(*ready)
    return groups


def _nodes_of(name: str, spec: dict[str, Any], is_job: bool) -> tuple[NodeId, ...]:
    """The names of a service's nodes, as many as it says."""
    count = spec.pop("nodes", 1)
    if isinstance(count, bool) or not isinstance(count, int) or not 1 <= count <= MOST:
        raise ValueError(f"services.{name}.nodes: expected a whole number from 1, got {count!r}")
    return (name,) if is_job else node_names(count, name)


def _made(
    nodes: Sequence[NodeId], words: Mapping[str, Any], spec: dict[str, Any]
) -> ExternalSystem:
    """A service. Raises ValueError that begins with the option."""
    kind = spec.pop("database", "")
    if kind:
        make = own(DATABASES[kind])
        if (cls := options_type(make)) is None:
            raise ValueError(f"{kind}: not a database")
        try:
            database: ExternalSystem = make(nodes, convert_options(cls, spec))
        except OptionErrors as error:
            raise error.under(kind) from None
        return database
    taken = signature(Program).parameters.keys() - {"nodes"}
    for option in spec:
        if option not in taken:
            known = {*taken, "nodes", "depends_on", "once"}
            raise ValueError(f"{option}: unknown key: {nearest(str(option), known)}")
    return Part(nodes, words, **spec)


def _words(
    name: str, nodes: Sequence[NodeId], urls: Mapping[NodeId, str] | None = None
) -> dict[str, str]:
    """The words of a service, without `urls` only which there are.

    >>> _words("db", ["db1"], {"db1": "redis://:pw@127.0.0.1:7000/0"})["db_password"]
    'pw'
    """
    word = name.replace("-", "_")
    found = {node.replace("-", "_"): (urls or {}).get(node, "") for node in nodes}
    url = next(iter(found.values()), "")
    parts = urlsplit(url)
    host, port = (parts.hostname, parts.port) if url else ("", "")
    whole = {"": url, "_host": host, "_port": port, "_user": parts.username}
    whole["_password"] = parts.password
    return found | {f"{word}{end}": str(text or "") for end, text in whole.items()}
