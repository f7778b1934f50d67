"""The live cluster of a foreign database: its nodes are programs, started and watched as ours are.

They have no control pipe. Whether one is ready, who leads and what each holds is asked of the
database itself (harness.contracts.external_system.Database), from the controller's network.
"""

from __future__ import annotations

import asyncio
import contextlib
import shlex
import signal
import socket
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.errors import InfrastructureError, PortTaken
from weaklink.harness.base.file_names import DISK_DIRECTORIES
from weaklink.harness.base.install_hints import apt, pip
from weaklink.harness.contracts.driver import Setup
from weaklink.harness.contracts.external_system import (
    Database,
    Launch,
    Place,
    Places,
    error_text,
    foreign,
)
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    FULL,
    Change,
    ClockFault,
    Corrupt,
    DiskFault,
    Finish,
    OfPrograms,
    Outcome,
    Role,
    Run,
    Save,
    ended,
)
from weaklink.harness.contracts.state_machine import dump_of
from weaklink.harness.drivers.live import host_files, node_faults
from weaklink.harness.drivers.live.admin_actions import Laid, Operator
from weaklink.harness.drivers.live.cluster import ANSWER_LIMIT, Cluster, Member
from weaklink.harness.drivers.live.disks.backends import SIMULATED, ProgramDisks
from weaklink.harness.drivers.live.faketime import ProgramClocks, sharing
from weaklink.harness.drivers.live.hosts import probe
from weaklink.harness.drivers.live.hosts.host import Host, Running, distinct
from weaklink.harness.drivers.live.hosts.local import LocalHosts
from weaklink.harness.drivers.live.hosts.namespaces import Namespaces
from weaklink.harness.drivers.live.hosts.simulated import SimulatedHosts
from weaklink.harness.drivers.live.network import loopback_nat, peer_identity
from weaklink.harness.drivers.live.network.connections import LOOPBACK
from weaklink.harness.drivers.live.network.port_forward import Reach
from weaklink.harness.drivers.live.network.tcp_relay_fabric import Relayed
from weaklink.harness.drivers.live.options import Options
from weaklink.harness.drivers.live.ports import FREE, Reserved, elsewhere, free, listening, taken
from weaklink.harness.history.formatting import several
from weaklink.harness.history.node_state import Dump, NodeId

LOOK_EVERY = 0.05  # seconds between looks whether a node is ready
DO_AGAIN = 0.3  # seconds
REVIVE_AFTER = 1.0  # seconds until a node is started that has ended by itself
ASK_EVERY = 0.25  # seconds between questions to a node who it is
SELDOM = 1.0  # the same in a simulated world, where a run would be busy with them
ASK_LIMIT = 1.0  # seconds for an answer to such a question
SETTLED = 1.0  # seconds after which a node serves that listens nowhere, unless it has ended
LAST_LIMIT = 20.0  # seconds for a node to say at the end what it holds

SUPERVISED = "Where something starts it again in that case, say so: `restart: always`"
RELAYS = "Relays cut links instead, which programs bypass if they learn each other's real addresses"

# Before a command: shows root to it as `nobody`, in a user namespace; files stay root's own.
NOBODY = "unshare --user --map-user=65534 --map-group=65534"
AS_NOBODY = ("sh", "-c", f'test "$(id -u)" != 0 || set -- {NOBODY} "$@"; exec "$@"', "sh")


class Programs(Cluster):
    """Everything that runs beside the controller. Whoever makes one must `close` it."""

    def __init__(self, setup: Setup, folder: Path, options: Options) -> None:
        super().__init__(setup, folder, options)
        database = foreign(setup.system)
        assert database is not None
        self.database = database
        self._operator = Operator(setup, database, self._laid)
        self.places: dict[NodeId, Place] = {}
        self.known: Mapping[NodeId, Places] = {}  # the places, as each node and clients know them
        self.aside: Places = {}  # the places, as they are reached past all faults
        is_simulated = isinstance(self.hosts, SimulatedHosts)
        self._clocks = ProgramClocks(setup.nemesis, is_simulated=is_simulated)
        self._disks = ProgramDisks(setup.nemesis, SIMULATED if is_simulated else options.disk)
        self._ports: dict[NodeId, Reserved] = {}  # on this machine
        are_apart = isinstance(self.hosts, Namespaces)
        self._reach = Reach(database.reach if are_apart else ())
        self._at_localhost = (
            are_apart and setup.hosts == "local" and database.at_localhost
        ) or is_simulated
        self._listened: set[tuple[int, NodeId]] = set()  # ports at which nodes have listened
        self._leading = asyncio.Lock()
        self._revived: Counter[NodeId] = Counter()  # how often nodes were started that had ended

    async def open(self) -> None:
        """Start everything; returns when every node is ready. Raises InfrastructureError."""
        self._look_for_library()
        await self.hosts.open()
        parts = {name: self.database.part(name) for name in self._members}
        await self._look_for_programs(parts, with_tools=Save in self._setup.nemesis.needs)
        await self._disks.choose(distinct(self.hosts))
        self._fabric = await self._lay()
        await self._fabric.open()
        self.places = self._laid_out()
        if isinstance(self._fabric, Relayed):
            by_name = self.database.by_name
            self.known = self._fabric.lay(self.places, self._caller, by_name=by_name)
        else:
            self.known = dict.fromkeys((*self.places, CLIENTS), self.places)
        self.aside = self.places
        if isinstance(self.hosts, SimulatedHosts):
            self.hosts.lead({p: n for n, at in self.places.items() for p in at.ports.values()})
        if isinstance(self.hosts, Namespaces):
            if self._at_localhost:
                aside = self.hosts.aside
                self.aside = {n: replace(p, address=aside[n]) for n, p in self.places.items()}
                await self._share_localhost()
            await self._reach.open(self.hosts.networks)
        for names in self.database.stages():
            nodes = [self._members[name] for name in names if name in self._members]
            jobs = [self._run_to_its_end(name) for name in names if name not in self._members]
            await asyncio.gather(self._start_together(nodes), *jobs)
        for reserved in self._ports.values():
            reserved.share()
        self.origin = time.monotonic_ns()
        for member in self._members.values():
            self._keep(self._ask_now_and_then(member))

    async def _start_together(self, members: Collection[Member]) -> None:
        """Start nodes; returns when they are ready. Raises InfrastructureError."""
        await asyncio.gather(*map(self._spawn, members))
        try:
            async with asyncio.TaskGroup() as group:
                for member in members:
                    group.create_task(self._until_ready(member))
        except ExceptionGroup as group:  # `except*` would wrap what it raises before Python 3.11.4
            own = (error for error in group.exceptions if isinstance(error, InfrastructureError))
            raise next(own, group) from None

    async def _run_to_its_end(self, name: str) -> None:
        """Run what others wait for, such as a migration, on the controller's host. Raises
        InfrastructureError where it fails, or takes longer than its time."""
        host, part = self.hosts.own, self.database.part(name)
        if name in self.database.deeds:
            await self._do(name)
            return
        job = Member(name, host)
        ports = dict(zip(part.ports, free(host.address, len(part.ports)), strict=True))
        me = self._seen(Place(name, host.address, ports))
        running = await self._run(job, self.database.launch(me, self._seen_by(CLIENTS), job.folder))
        try:
            async with asyncio.timeout(part.wait):
                await running.ended.wait()
            what = ""
        except TimeoutError:
            what = f"has not ended in {part.wait:g} s"
        if (code := await running.reap()) and not what:
            what = f"ended with code {code}"
        if what:
            lines = await host.call(host_files.tail, job.log)
            raise InfrastructureError(f"{name} {what}; last lines of {job.log}: {lines}")

    async def _do(self, deed: str) -> None:
        """Do what others wait for, again and again until it is done. Raises InfrastructureError."""
        until = time.monotonic() + self.database.wait
        while True:
            try:
                await self.database.do(deed, self.known[CLIENTS])
                return
            except InfrastructureError as error:
                if time.monotonic() > until:
                    what = f"{deed} could not be done in {self.database.wait:g} s"
                    raise InfrastructureError(f"{what}: {error}") from None
            await asyncio.sleep(DO_AGAIN)

    async def start(self, node: NodeId, *, serves: bool = False) -> Outcome:
        """Start a node again from its folder; returns when it takes connections: whether it can
        serve is another matter, which is waited for only where it has to. Neither is waited for
        while others are down or cut off, for whose return it may wait itself. The proof is its
        version, where that has been changed. Raises InfrastructureError."""
        member = self._members[node]
        try:
            await self._spawn(member)
            if self._lacks_others(member):
                self._keep(self._watch_coming(member, member.incarnation))
            else:
                await self._until(
                    member, _takes_connections, self.database.part(member.name).wait, "up"
                )
        except InfrastructureError:
            await self._give_up(member)
            raise
        if serves:
            await self._until_served(member)
        return Outcome(True, "", await self._operator.version(member, "is"))

    async def _until_served(self, member: Member) -> None:
        """Wait until a node serves again, for as long as nothing else can be in its way."""
        until = time.monotonic() + self.database.part(member.name).wait
        while member.running is not None and time.monotonic() < until:
            if self._lacks_others(member):
                return
            if not await _why_not(self.database.ready(self.places[member.name])):
                return
            await asyncio.sleep(LOOK_EVERY)

    async def operate(self, action: OfPrograms) -> Outcome:
        """Do what operators do to databases, and nobody to our own systems. Raises
        InfrastructureError."""
        if isinstance(action, Finish):
            return await self._finish(action.tag)
        if isinstance(action, Run):
            words = self.database.urls(self._seen_by(CLIENTS))
            over = partial(self.roles.begins, CLIENTS, ended(action.tag))
            self._operator.begin(action, self.hosts.own, words, over)
            return Outcome(True)
        member = self._members[action.node]
        if not isinstance(action, Change):
            return Outcome(True, "", await self._operator.back_up(action, member))
        database = self._operator.made(member, action.to)
        await self._look_for_programs({member.name: database.part(member.name)})
        return Outcome(True, "", await self._operator.change(member, database))

    async def _finish(self, tag: str) -> Outcome:
        """Wait for the end of a command, and take note where it has failed."""
        try:
            return Outcome(True, "", await self._operator.finish(tag))
        except InfrastructureError as error:
            self.unhealthy.append(str(error))
            return Outcome(False, str(error))

    async def _watch_coming(self, member: Member, incarnation: int) -> None:
        """Wait until a node that was started takes connections, and take note where it does not."""
        try:
            await self._until(
                member, _takes_connections, self.database.part(member.name).wait, "up"
            )
        except InfrastructureError as error:
            if member.incarnation == incarnation and not member.killed:
                await self._give_up(member)
                if not self.is_excused(member.name):
                    await self.blame(member.name, error)

    async def _give_up(self, member: Member) -> None:
        if member.running is not None:
            await self._let_go(member)
        member.out_of_room = await self._found_no_room(member, 0)

    def _lacks_others(self, member: Member) -> bool:
        """Whether others are down or cut off now."""
        others = [other for other in self._members.values() if other is not member]
        return bool(self.tags) or any(o.running is None or o.paused for o in others)

    async def blame(self, node: NodeId, error: InfrastructureError) -> None:
        """Take note that a node does not run, and of whose doing it is. A program does not say that
        another has its port, so we look; and some cannot begin while others are down or cut off."""
        place, member = self.places[node], self._members[node]
        where = place.address, list(place.ports.values())
        if member.running is None:
            with contextlib.suppress(
                InfrastructureError
            ):  # its host is gone, which is news from elsewhere
                if thief := await member.host.call(taken, *where):
                    error = PortTaken(f"{thief} while {node} was down: {error}")
        restarts = self.database.part(node).restarts
        if member.running is None and restarts is False:
            error = type(error)(f"{error}\n{SUPERVISED}")
        if member.running is None and restarts:
            self._revived[node] += 1
            self._keep(self._revive(member, member.incarnation))
        elif isinstance(error, PortTaken) or not self._lacks_others(member):
            await super().blame(node, error)
        else:
            self.hindered.append(f"others were down or cut off meanwhile: {error}")

    async def _revive(self, member: Member, incarnation: int) -> None:
        """Start a node that has ended by itself, unless a fault ends or starts it meanwhile."""
        await asyncio.sleep(REVIVE_AFTER)
        if member.incarnation == incarnation and not (member.killed or member.running):
            with contextlib.suppress(
                InfrastructureError
            ):  # which has been told, and is tried again
                await self.start(member.name)

    def _asks_to_end(self, node: NodeId) -> int:
        return signal.Signals[self.database.part(node).stop_signal]

    async def kill(self, node: NodeId) -> Outcome:
        """SIGKILL to all its processes; nobody else gets its ports until it starts again."""
        if node in self._ports:
            self._ports[node].open(False)
        return await super().kill(node)

    async def wipe(self, node: NodeId) -> Outcome:
        """Remove all that a node has kept which is down; the proof is how many files."""
        member = self._members[node]
        assert member.running is None
        return Outcome(True, "", {"files": await member.host.call(host_files.remove, member.data)})

    async def crash(self, node: NodeId, *, torn: bool) -> Outcome:
        """SIGKILL, and what it had not synced is lost or torn; the proof says of how many files."""
        killed = await self.kill(node)
        share = self._rng.random() if torn else 0.0
        lost = await self._disks.lose(self._members[node], torn=torn, share=share)
        return Outcome(True, "", killed.proof | lost)

    async def set_clock(self, action: ClockFault) -> Outcome:
        """Move or reset a program's clock."""
        return await self._clocks.set_clock(action, self._members[action.node])

    async def touch_disk(self, action: DiskFault) -> Outcome:
        """Slow, fill or mend a program's disk."""
        if isinstance(action, Corrupt):
            return Outcome(False, f"nobody but {self.database.name!r} knows its records")
        return await super().touch_disk(action)

    async def _found_no_room(self, member: Member, code: int) -> bool:
        """Whether its disk is full and refused it something: a program's code says nothing."""
        if (member.name, FULL) not in self.ills.now:
            return False
        return await self._disks.has_refused(member) or member.was_refused

    async def dump(self, node: NodeId, limit: float = ANSWER_LIMIT) -> Dump | None:
        """What a node holds now; raises InfrastructureError where it does not say."""
        try:
            async with asyncio.timeout(limit):
                holds = await self.database.dump(self.places[node])
            return None if holds is None else dump_of([], holds)
        except Exception as error:
            what = f"did not say what it holds ({error_text(error)})"
            raise InfrastructureError(await self._members[node].describe(what)) from error

    async def figures(self) -> dict[str, Any]:
        """The figures of any cluster, and which file system the disks were, if any was broken."""
        kind = {"disk": self._disks.kind} if self._disks.kind else {}
        return {**await super().figures(), **kind}

    async def notes(self) -> Sequence[str]:
        """Why nodes have no network of their own, or what they did not find in it; and which ones
        had to be started again."""
        if isinstance(self.hosts, LocalHosts) and self.hosts.why:
            return (f"nodes have no networks of their own: {self.hosts.why}. {RELAYS}",)
        revived = [
            f"{node} ended by itself and was started again, {several(count, 'time')}"
            for node, count in self._revived.items()
        ]
        return (*revived, *await self._missed(*distinct(self.hosts), self.hosts.own))

    async def _missed(self, *hosts: Host) -> Sequence[str]:
        """A sentence on the services of this machine that were looked for in the networks of these
        hosts, which have none; nothing where there were none."""
        if not isinstance(self.hosts, Namespaces):
            return ()
        listed = await asyncio.gather(*(host.run(loopback_nat.LISTING) for host in hosts))
        seen = (self.places, self.aside, *self.known.values())
        known = [place for places in seen for place in places.values()]
        machine = listening() - {port for port, _ in self._listened}
        found = [loopback_nat.missed(one.out, known, machine) for one in listed if not one.code]
        missed = dict.fromkeys(service for some in found for service in some)
        services = ", ".join(service for service in missed if service not in self.database.reach)
        what = f"{services} cannot be reached from the run's own network"
        return (f"{what}; if it is needed, add `reach: [{services}]` to `system`",) * bool(services)

    async def _last_dump(self, member: Member) -> Dump | None:
        """What a node holds at the end. It may still be on its way back from a fault; one that does
        not say in LAST_LIMIT is left out, for the checker to see."""
        end = time.monotonic() + LAST_LIMIT
        while time.monotonic() < end and member.running is not None:
            with contextlib.suppress(InfrastructureError):
                return await self.dump(member.name)
            await asyncio.sleep(0.5)
        return None

    # --- what must be there

    def _look_for_library(self) -> None:
        for part in dict.fromkeys((self.database, *map(self.database.part, self._members))):
            if part.library is not None and find_spec(part.library.module) is None:
                what = f"system {part.name!r} needs the Python library {part.library.module}"
                raise InfrastructureError(f"{what}: {pip(part.library.package)}")

    async def _look_for_programs(
        self, parts: Mapping[NodeId, Database], *, with_tools: bool = False
    ) -> None:
        """Raises InfrastructureError that names what is missing, where, and the package that has
        it."""
        needs = {
            (self.hosts.of[name], part.name, needed): None
            for name, part in parts.items()
            for needed in (*part.needs, *(part.tools if with_tools else ()))
        }
        for host, whose, needed in needs:
            if not await host.call(probe.is_there, needed.what):
                kind = "file" if needed.what.startswith("/") else "program"
                what = f"system {whose!r} needs the {kind} {needed.what}"
                cure = f": {pip(needed.pypi)}" if needed.pypi else ""
                cure = f": {apt(needed.package)}" if needed.package else cure
                raise InfrastructureError(f"{host.name}: {what}{cure}")

    def _laid_out(self) -> dict[NodeId, Place]:
        """A place for each node: the usual ports where a host is a node's alone, else others."""
        names = list(self._members)
        usual = {name: self.database.part(name).ports for name in names}
        is_local = self.hosts.kind == "local"  # where other runs are, too
        have_own_hosts = not is_local and len(distinct(self.hosts)) == len(names)
        if have_own_hosts and not (self._options.base_port or self._at_localhost):
            return {n: Place(n, self.hosts.of[n].address, usual[n]) for n in names}
        count = sum(map(len, usual.values()))
        first = self._options.base_port or FREE[0] + count
        numbers = iter(range(first, first + count))
        if is_local and not self._options.base_port:
            numbers = iter(free(self.hosts.own.address, count))
        places = {
            n: Place(n, self.hosts.of[n].address, {port: next(numbers) for port in usual[n]})
            for n in names
        }
        if is_local:
            self._ports = {name: Reserved(place) for name, place in places.items() if place.ports}
            if sys.platform != "linux":  # elsewhere no program can listen where ours is bound
                self._release_ports()
        return places

    # --- nodes

    async def _clear(self, member: Member) -> None:
        for part in DISK_DIRECTORIES:
            await member.host.call(host_files.remove, f"{member.folder}/{part}")
        await node_faults.start_afresh(member.host.call, Path(member.wal))

    async def _launch(self, member: Member) -> Running:
        """Start a node as its database says, with the disk and the clock that faults need."""
        name = member.name
        launch = self._operator.database(name).launch(*self._laid(member))
        programs = [need.what for need in self.database.part(name).needs if "/" not in need.what]
        watched = await self._disks.mount(member)
        environment = {**launch.environment, **await self._clocks.make_ready(member, programs)}
        if name in self._ports:
            self._ports[name].open(True)
        if self._ports:
            environment = sharing(environment) | peer_identity.marked(name, self.places)
        running = await self._run(member, replace(launch, environment=environment), watched)
        if isinstance(self._fabric, Relayed):
            self._fabric.begin(name, for_clients=False)
        return running

    async def _run(self, member: Member, launch: Launch, before: Sequence[str] = ()) -> Running:
        """Write the files of a node or a job, and start its command behind these words."""
        part, folder = self.database.part(member.name), member.folder
        await member.host.call(host_files.make, member.data)
        for name, text in {**launch.files, "command": shlex.join(launch.argv)}.items():
            await member.host.call(host_files.write, f"{folder}/{name}", text.encode())
        argv = (*before, *(AS_NOBODY if part.refuses_root else ()), *launch.argv)
        is_beside = part.stands_beside()
        return await member.start(launch.environment, argv=argv, cwd=folder, is_beside=is_beside)

    def _laid(self, member: Member) -> Laid:
        """Where a node is, where others are to it, and its folder."""
        name = member.name
        return self._seen(self.places[name]), self._seen_by(name), member.folder

    async def close(self) -> None:
        """End every process, wherever it stands; nothing is left when this returns."""
        try:
            await self._reach.close()
            await super().close()
        finally:
            self._release_ports()

    def _release_ports(self) -> None:
        for reserved in self._ports.values():
            reserved.close()
        self._ports.clear()

    def _caller(self, one: socket.socket) -> NodeId:
        """The node that has made a connection; "" for one that is not known."""
        members = self._members.values()
        return peer_identity.owner(one, {it.running.pid: it.name for it in members if it.running})

    def _seen(self, place: Place) -> Place:
        """A place as nodes are to see it."""
        return replace(place, address=LOOPBACK) if self._at_localhost else place

    def _seen_by(self, name: NodeId) -> Places:
        """Where a node, or the clients, see all nodes."""
        return {node: self._seen(place) for node, place in self.known[name].items()}

    async def _share_localhost(self) -> None:
        """Let all nodes and clients reach one another at 127.0.0.1."""
        for name in self.known:
            host = self._host(name)
            own = [host.address, *(place.address for n, place in self.aside.items() if n == name)]
            table = loopback_nat.table(own, self._ways(name), hides=name != CLIENTS)
            await self._nft(host, loopback_nat.lay(host.address), table)

    async def _share_more(self, member: Member) -> None:
        """The same for ports at which a node listens though the plan does not name them; but not
        for one that several have, each for itself. Raises InfrastructureError."""
        if not (self._at_localhost and isinstance(self.hosts, Namespaces)):
            return
        async with self._leading:
            if member.running is None:  # it may have been killed while others were asked
                return
            at: dict[NodeId, int | str] = {member.name: member.running.pid, CLIENTS: "thread-self"}
            heard = {(port, name) for name, process in at.items() for port in listening(process)}
            if heard <= self._listened:
                return
            heard |= self._listened
            users = Counter(port for port, _ in heard)
            whose = {port: name for port, name in heard if users[port] == 1 and name != CLIENTS}
            for me in self.known:
                more = {
                    port: (self._host(to).address, port) for port, to in whose.items() if to != me
                }
                led = loopback_nat.led({**more, **self._ways(me)})
                await self._nft(self._host(me), loopback_nat.CHANGE, led)
            self._listened = heard

    def _ways(self, me: NodeId) -> loopback_nat.Ways:
        """Where ports of the other nodes lead: their own, which they may announce, and those of
        relays before them."""
        return {
            port: (known.address, known.ports[name])
            for to, known in self.known[me].items()
            if to != me
            for name, own in self.places[to].ports.items()
            for port in (own, known.ports[name])
        }

    def _host(self, name: NodeId) -> Host:
        return self.hosts.own if name == CLIENTS else self.hosts.of[name]

    async def _nft(self, host: Host, command: Sequence[str], text: str) -> None:
        result = await host.run(command, input=text.encode())
        if result.code:
            raise InfrastructureError(f"{host.name}: {result.complaint}")

    async def _until_ready(self, member: Member) -> None:
        """Raises InfrastructureError, with the last lines of its log, where it does not become
        ready."""
        part = self.database.part(member.name)
        greeting, begun = part.greeting, time.monotonic()

        async def is_ready(place: Place) -> bool:
            if greeting:
                log = await member.host.call(host_files.read, member.log)
                if greeting.encode() not in log:
                    raise InfrastructureError(f"its log does not say {greeting!r}")
            if not place.ports and time.monotonic() < begun + SETTLED and not greeting:
                return False
            await _takes_connections(place)
            await self._share_more(member)
            return await self.database.ready(place)

        await self._until(member, is_ready, part.wait, "ready")

    async def _until(
        self, member: Member, ask: Callable[[Place], Awaitable[bool]], limit: float, what: str
    ) -> None:
        """Ask again and again, until it is so; then clients may come. Time in which others are down
        or cut off does not count."""
        until = time.monotonic() + limit
        while True:
            if self.origin and self._lacks_others(member):
                until = time.monotonic() + limit
            why = await _why_not(ask(self.places[member.name]))
            if member.running is None or member.running.ended.is_set():  # whoever may have answered
                raise await self._failed(member, f"ended before it was {what}")
            if not why:
                if isinstance(self._fabric, Relayed):
                    self._fabric.begin(member.name, for_clients=True)
                return
            if time.monotonic() > until:
                if port := self.places[member.name].ports.get("client", 0):
                    why = await member.host.call(elsewhere, member.running.pid, port) or why
                raise await self._failed(member, f"not {what} in {limit:g} s ({why})")
            await asyncio.sleep(LOOK_EVERY)

    async def _failed(self, member: Member, what: str) -> InfrastructureError:
        """The error that a node has not come up, with all that may be its cause."""
        said = await member.describe(what)
        return InfrastructureError("\n".join([said, *await self._missed(member.host)]))

    async def _ask_now_and_then(self, member: Member) -> None:
        """Keep `roles` up to date: the database says so when it is asked, not by itself.

        Few read their role and their term at the same instant, so an answer may have one from
        before an election and the other from after it. The history has a term's leader only once
        it has said so twice in a row."""
        every = SELDOM if isinstance(self.hosts, SimulatedHosts) else ASK_EVERY
        has_terms = self.database.part(member.name).has_terms
        role: Role | None = None
        while True:
            before, role, is_sure = role, None, True
            if member.running is not None and not member.paused:
                with contextlib.suppress(Exception):
                    async with asyncio.timeout(ASK_LIMIT):
                        role = await self.database.role(self.places[member.name])
            if not member.paused:  # what it said last is out of date, whichever epoch it was of
                self.roles.clear(member.name)
            if role is not None:
                is_sure = role == before or not (has_terms and role.name == "leader" and role.epoch)
                self.roles.take(member.name, role, is_sure=is_sure, is_term=has_terms)
            with contextlib.suppress(InfrastructureError):  # the machine is busy: next time
                await self._share_more(member)
            await asyncio.sleep(every if is_sure else ASK_EVERY)


async def _why_not(asked: Awaitable[bool]) -> str:
    """Why it is not so now: no answer in time, an error of some library, or an answer that is no.
    "" where it is so."""
    try:
        async with asyncio.timeout(ASK_LIMIT):
            return "" if await asked else "it says so itself"
    except InfrastructureError as error:
        return str(error)
    except Exception as error:
        first_line = str(error).splitlines()[:1]
        return ": ".join([type(error).__name__, *first_line])


async def _takes_connections(place: Place) -> bool:
    """Whether it does; one that listens nowhere need not. Raises OSError."""
    if "client" not in place.ports:
        return True
    _, writer = await asyncio.open_connection(place.address, place.ports["client"])
    writer.close()
    return True
