"""The live cluster: its processes, from first to last, and what the controller knows of them."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import signal
import time
from collections import Counter
from collections.abc import Coroutine, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from weaklink.harness.base.durations import AN_HOUR, SECOND, Nanos
from weaklink.harness.base.errors import InfrastructureError, PortTaken
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.driver import Setup
from weaklink.harness.contracts.external_system import foreign
from weaklink.harness.contracts.nemesis import (
    CUT,
    DAMAGED,
    DEEDS,
    FULL,
    LOSS,
    ClockFault,
    Cut,
    DiskFault,
    FillDisk,
    OfPrograms,
    Outcome,
    Role,
    Shape,
    View,
    moves_clocks,
)
from weaklink.harness.contracts.state_machine import unlike
from weaklink.harness.contracts.system import everyone
from weaklink.harness.drivers.live import control_channel, host_files, node_faults
from weaklink.harness.drivers.live.disks import wal as log
from weaklink.harness.drivers.live.hosts.host import (
    GONE,
    RUNNING,
    STOPPED,
    Host,
    Hosts,
    Pipe,
    Running,
    Task,
)
from weaklink.harness.drivers.live.hosts.local import LocalHosts, Reaper
from weaklink.harness.drivers.live.hosts.namespaces import Namespaces, why_not_as_local
from weaklink.harness.drivers.live.hosts.simulated import SimulatedFabric, SimulatedHosts
from weaklink.harness.drivers.live.network.fabric import Fabric
from weaklink.harness.drivers.live.network.nftables_fabric import (
    Filtered,
    why_no_netem,
    why_not,
    without_netem,
)
from weaklink.harness.drivers.live.network.proxy_fabric import Proxied
from weaklink.harness.drivers.live.network.tcp_relay_fabric import Relayed
from weaklink.harness.drivers.live.options import AUTO, NFT, PROXY, Options
from weaklink.harness.drivers.live.trigger_poller import look_out
from weaklink.harness.faults.injection import Ills, Members, Roles
from weaklink.harness.faults.triggers import OF_PROGRAMS, Awaited
from weaklink.harness.history import assertions
from weaklink.harness.history.node_state import Dump, NodeId

READY_LIMIT = 30.0  # seconds; a busy machine takes ten for a Python to import
ANSWER_LIMIT = 10.0  # seconds for a node that runs to say what it holds, or its clock
DUMPS = 3  # times that nodes with different states are asked again
DUMP_AGAIN = 0.3  # seconds
ENDS = 100  # hundredths of a second for a node that cannot write to end


class Cluster:
    """Everything that runs beside the controller. Whoever makes one must `close` it."""

    def __init__(self, setup: Setup, folder: Path, options: Options) -> None:
        self._setup = setup
        self._options = options
        self._names = tuple(everyone(setup.system))
        self._tasks: set[asyncio.Task[None]] = set()
        self.origin: Nanos = 0  # the reading of the monotonic clock at the run's start
        self.stood: Nanos = 0  # for how long the controller has stood still since
        self._closing = False
        self._rng = stream(setup.seed, "crash")
        self._ahead = AN_HOUR if moves_clocks(setup.nemesis) else 0
        self.roles = Roles()
        self.ills = Ills()
        self.awaited = Awaited(setup.moments, self.roles.begins)
        self.members = Members(setup.system.nodes, self.awaited)
        self.tags: set[str] = set()
        self.unhealthy: list[str] = []
        self.hindered: list[str] = []  # what went wrong through no fault of the nodes
        self.secret = secrets.token_bytes(32)  # goes through control pipes only
        self._refused = 0  # connections to nodes that were not of this run
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._reaper = None if setup.hosts == SimulatedHosts.kind else Reaper()
        self.hosts: Hosts = (
            hosts_of(setup, folder, options, self._reaper, self.failed)
            if self._reaper
            else SimulatedHosts(self._names, folder)
        )
        self._members = {name: Member(name, self.hosts.of[name]) for name in self._names}
        self._fabric: Fabric | None = None

    @property
    def fabric(self) -> Fabric:
        """What lies between the nodes; only of a cluster that has been opened."""
        assert self._fabric is not None
        return self._fabric

    async def open(self) -> None:
        """Start everything; returns when every core has started. Raises InfrastructureError."""
        await self.hosts.open()
        self._fabric = await self._lay()
        await asyncio.gather(self._fabric.open(), *map(self._spawn, self._members.values()))
        await asyncio.gather(*map(self._prepare, self._members.values()))
        self.origin = time.monotonic_ns()
        await asyncio.gather(*map(self._go, self._members.values()))

    async def _lay(self) -> Fabric:
        """What is to lie between the nodes. Raises InfrastructureError."""
        return await fabric_of(self._setup, self.hosts, self._options, self.secret, self.failed)

    def look_out(self) -> None:
        """From now on watch the logs and files of programs, where a fault waits for them."""
        for member in self._members.values() if self.awaited.has(*OF_PROGRAMS) else ():
            is_simulated = isinstance(self.hosts, SimulatedHosts)
            if isinstance(self.hosts, SimulatedHosts) and self.hosts.watch(member.name, self.roles):
                continue
            where = member.name, member.host, member.runs
            self._keep(look_out(self.awaited, *where, is_simulated=is_simulated))

    def view(self) -> View:
        """The cluster now."""
        members = self._members.values()
        system = self._setup.system
        return View(
            system.nodes,
            system.managers,
            frozenset(m.name for m in members if m.running is not None),
            frozenset(m.name for m in members if m.paused),
            self.roles.copy(),
            self.members.now,
            self.ills.now,
            services=getattr(system, "services", {}),
        )

    async def start(self, node: NodeId, *, serves: bool = False) -> Outcome:
        """Start a node again from its folder; returns when its core has started, which then serves
        as far as anyone can say. Raises InfrastructureError."""
        member = self._members[node]
        try:
            await self._spawn(member)
            await self._prepare(member)
            await self._go(member)
        except InfrastructureError:
            if member.running is not None:
                await self._let_go(member)
            raise
        return Outcome(True)

    async def terminate(self, node: NodeId, grace: Nanos) -> Outcome:
        """Ask a node to end, and SIGKILL all its processes that are there still when the first has
        ended, or after `grace`; the proof is how that one ended."""
        member = self._members[node]
        running = member.running
        assert running is not None
        member.killed = True
        await member.measure()
        running.signal(self._asks_to_end(node))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(grace / SECOND):
                await running.ended.wait()
        return await self.kill(node)

    def _asks_to_end(self, node: NodeId) -> int:
        """The signal that asks a node to end."""
        return signal.SIGTERM

    async def kill(self, node: NodeId) -> Outcome:
        """SIGKILL to all its processes; the proof is the signal that the first of them died of."""
        member = self._members[node]
        running = member.running
        assert running is not None
        member.killed = True
        await member.measure()
        point = await running.make(GONE)
        code = await self._let_go(member)
        await self.fabric.detach(node)
        proof = {"signal": -code} if code < 0 else {"exit": code}
        return Outcome(True, "", {**proof, point: 1} if point else proof)

    async def wipe(self, node: NodeId) -> Outcome:
        """Remove what a node that is down has persisted; the proof is how many records."""
        member = self._members[node]
        assert member.running is None
        return Outcome(True, "", {"records": await member.host.call(log.remove, member.wal)})

    async def crash(self, node: NodeId, *, torn: bool) -> Outcome:
        """SIGKILL, and what was not synced is lost or torn; the proof says how much."""
        killed, member = await self.kill(node), self._members[node]
        lost = await node_faults.lose(member.host.call, Path(member.wal), self._rng, torn=torn)
        return Outcome(True, "", killed.proof | lost)

    async def set_clock(self, action: ClockFault) -> Outcome:
        """Move or reset a node's clock. Raises InfrastructureError."""
        member = self._members[action.node]

        async def read() -> Any:
            return await self._ask(member, control_channel.AskClock(), ANSWER_LIMIT)

        call, wal = member.host.call, Path(member.wal)
        return await node_faults.set_clock(action, call, wal, read if member.runs() else None)

    async def touch_disk(self, action: DiskFault) -> Outcome:
        """Do this to a node's disk; a full one that is mended may have ended the node."""
        member = self._members[action.node]
        if isinstance(action, FillDisk):
            self.ills.note(action)  # it may end before we are told that the disk is full
        outcome = await node_faults.touch_disk(action, member.host.call, Path(member.wal))
        member.was_refused |= bool(outcome.proof.get("refused"))
        if outcome.proof.get("refused") and await self._has_ended(member):
            return Outcome(True, "", {**outcome.proof, "ended": 1})
        return outcome

    async def _found_no_room(self, member: Member, code: int) -> bool:
        """Whether a node that ended with this code did so since its disk is full."""
        return code == log.NO_ROOM and (member.name, FULL) in self.ills.now

    async def _has_ended(self, member: Member) -> bool:
        """Whether a node has ended that was refused room: it may be about to."""
        for _ in range(ENDS):
            if member.out_of_room:
                break
            await asyncio.sleep(0.01)
        return member.out_of_room

    def is_excused(self, node: NodeId) -> bool:
        """Whether a node that does not start is so by our doing: of a damaged record, or since its
        disk is full."""
        is_full = self._members[node].out_of_room and (node, FULL) in self.ills.now
        return is_full or (node, DAMAGED) in self.ills.now

    async def blame(self, node: NodeId, error: InfrastructureError) -> None:
        """Take note that a node does not run, and of whose doing it is."""
        (self.hindered if isinstance(error, PortTaken) else self.unhealthy).append(str(error))

    async def pause(self, node: NodeId) -> Outcome:
        """SIGSTOP to all its processes; the proof is the machine's word that each has stopped."""
        member = self._members[node]
        assert member.running is not None
        await member.running.make(STOPPED)
        member.paused = True
        return Outcome(True, "", {"state": STOPPED})

    async def resume(self, node: NodeId) -> Outcome:
        """SIGCONT to all its processes; the proof is the machine's word that each goes on."""
        member = self._members[node]
        assert member.running is not None
        await member.running.make(RUNNING)
        member.paused = False
        return Outcome(True, "", {"state": RUNNING})

    async def disturb(self, action: Cut | Shape) -> Outcome:
        """Have the fabric cut or disturb links."""
        await self.fabric.disturb(action)
        self.tags.add(action.tag)
        return Outcome(True)

    async def mend(self, tag: str) -> Outcome:
        """Undo that; the proof counts what became of messages."""
        counts = await self.fabric.mend(tag)
        self.tags.discard(tag)
        return Outcome(True, "", dict(counts))

    async def operate(self, action: OfPrograms) -> Outcome:
        """Only programs have operators."""
        raise AssertionError(f"{action!r} is for programs")

    async def dumps(self) -> dict[NodeId, Dump]:
        """What each node holds that is up; paused ones go on for it. They are asked one after
        another, and some may be at work still (managers are, and the servers that they write to),
        so those that are alike are asked again, a few times, while they hold different states."""
        dumps = await self._dumps(self._members)
        for _ in range(DUMPS):
            differ = unlike(dumps)
            if not differ:
                break
            await asyncio.sleep(DUMP_AGAIN)
            dumps |= await self._dumps(differ)
        return dumps

    async def _dumps(self, names: Iterable[NodeId]) -> dict[NodeId, Dump]:
        """What these hold now."""
        dumps = {}
        for member in [self._members[name] for name in names]:
            if member.paused:
                await self.resume(member.name)
            if member.running is None:
                continue
            await member.measure()
            dump = await self._last_dump(member)
            if dump is not None:
                dumps[member.name] = dump
        return dumps

    async def _last_dump(self, member: Member) -> Dump | None:
        """What a node holds at the end; one that does not say is not healthy."""
        try:
            return await self.dump(member.name)
        except InfrastructureError as error:
            self.unhealthy.append(str(error))
            return None

    async def dump(self, node: NodeId, limit: float = ANSWER_LIMIT) -> Dump | None:
        """What a node holds now, within so many seconds; raises InfrastructureError where it does
        not say."""
        member = self._members[node]
        answer: control_channel.Dumped = await self._ask(member, control_channel.AskDump(), limit)
        member.syncs = answer.syncs
        return answer.dump

    async def figures(self) -> dict[str, Any]:
        """Memory of the largest node, fsyncs, what went through the fabric, and how many
        connections of others were refused, if any were."""
        traffic = Counter(await self.fabric.traffic())
        if self._refused:
            traffic["connections_refused"] += self._refused
        members = self._members.values()
        return {
            "node_peak_mb": round(max(m.peak_mb for m in members), 1),
            "hosts": self.hosts.kind,
            "fabric": self.fabric.kind,
            "fsyncs": sum(m.syncs for m in members),  # of the incarnations alive at the end
            **traffic,
        }

    async def notes(self) -> Sequence[str]:
        """What a reader of the run should know of its network."""
        return ()

    async def catch_up(self) -> None:
        """Have in the run's folder all that nodes on other machines have logged so far."""
        if follow := getattr(self.hosts, "catch_up", None):
            await follow()

    async def close(self) -> None:
        """End every process, wherever it stands; nothing is left when this returns."""
        self._closing = True
        for task in self._tasks:
            task.cancel()
        try:
            if self._fabric is not None:
                await self._fabric.close()
        finally:
            await self.hosts.close()
            if self._reaper:
                self._reaper.close()

    async def _spawn(self, member: Member) -> None:
        """Start a node's process, and watch for its end. Raises InfrastructureError."""
        if self._closing:
            raise InfrastructureError("the run is over")
        if not member.incarnation:
            await self._clear(member)
        self._keep(self._watch(member, await self._launch(member)))

    async def _clear(self, member: Member) -> None:
        """Before a node's first start: remove what an older run has left in its folder."""
        await member.host.call(host_files.make, member.folder)
        await member.host.call(log.remove, member.wal)
        await node_faults.start_afresh(member.host.call, Path(member.wal))

    async def _launch(self, member: Member) -> Running:
        """Start the process of a core, with its control pipe."""
        pipe = Pipe(control_channel.FromNode, lambda note: self._heard(member, note))
        return await member.start({}, pipe, module="weaklink.harness.drivers.live.node_main")

    def _keep(self, work: Coroutine[Any, Any, None]) -> None:
        """Have this done beside all else, until it is over or the cluster is closed."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _prepare(self, member: Member) -> None:
        """Tell a node who it is, and the fabric where it listens."""
        setup, me = self._setup, member.name
        begin = control_channel.Begin(
            me,
            setup.spec,
            str(setup.seed),
            member.incarnation,
            member.wal,
            dict(self.fabric.peers(me)),
            member.host.address,
            self.fabric.ports(me),
            self.secret,
            tuple(setup.moments),
        )
        listening = await self._ask(member, begin, READY_LIMIT)
        await self.fabric.attach(me, (listening.nodes, listening.clients))

    async def _go(self, member: Member) -> None:
        origin = self.origin + member.host.offset
        await self._ask(member, control_channel.Go(origin, self._ahead), READY_LIMIT)

    async def _ask(self, member: Member, order: Any, limit: float) -> Any:
        """A node's answer to an order; raises InfrastructureError where it ends or is silent
        instead."""
        if member.running is None:  # it ended between two orders
            raise InfrastructureError(await member.describe("ended by itself"))
        answer = member.answer = asyncio.get_running_loop().create_future()
        member.running.channel.send(order)
        try:
            async with asyncio.timeout(limit):
                got = await answer
        except TimeoutError:
            what = (
                "ready" if not isinstance(order, control_channel.AskDump) else "done with its dump"
            )
            raise InfrastructureError(
                await member.describe(f"not {what} in {limit:.0f} s")
            ) from None
        finally:
            member.answer = None
        if isinstance(got, control_channel.Failed):
            raise (PortTaken if got.is_taken else InfrastructureError)(got.why)
        return got

    def _heard(self, member: Member, note: control_channel.FromNode) -> None:
        if isinstance(note, control_channel.RoleNote):
            self.roles.take(member.name, Role(note.role, note.epoch, note.group))
        elif isinstance(note, control_channel.StateNote):
            self.roles.begins(member.name, note.state, note.words)
        elif isinstance(note, control_channel.MembersNote):
            self.members.note({"members": note.members, "epoch": note.epoch})
        elif isinstance(note, control_channel.Stranger):
            self._refused += 1
        elif member.answer is not None and not member.answer.done():
            member.answer.set_result(note)

    async def _watch(self, member: Member, running: Running) -> None:
        """Take note where a node ends by itself."""
        await running.ended.wait()
        if self._closing or member.killed or member.running is not running:
            return
        code = await self._let_go(member)
        member.out_of_room = await self._found_no_room(member, code)
        how = f"signal {-code}" if code < 0 else f"exit code {code}"
        text = await member.describe(f"ended by itself ({how})")
        if member.answer is not None and not member.answer.done():
            member.answer.set_exception(InfrastructureError(text))  # whoever asked it will say so
        elif not member.out_of_room:
            await self.blame(member.name, InfrastructureError(text))
        await self.fabric.detach(member.name)

    async def _let_go(self, member: Member) -> int:
        """A node has ended, or is to: nothing is known of it any more."""
        running, member.running = member.running, None
        member.paused = False
        self.roles.clear(member.name)
        assert running is not None
        return await running.reap()


class Member:
    """A node, its host, and what is known of its process. Paths are the host's."""

    def __init__(self, name: NodeId, host: Host) -> None:
        self.name = name
        self.host = host
        self.folder = host.folder(name)
        self.log = f"{self.folder}/node.log"
        self.wal = f"{self.folder}/wal"
        self.data = f"{self.folder}/data"  # of a program
        self.running: Running | None = None
        self.paused = False
        self.incarnation = 0
        self.killed = False  # by us, so that its end is no news
        self.was_refused = False  # its disk was full, and took something of it no more
        self.out_of_room = False  # it has ended since its disk was full, by our doing
        self.answer: asyncio.Future[Any] | None = None  # what the next order is answered with
        self.peak_mb = 0.0
        self.syncs = 0

    def runs(self) -> bool:
        """Whether it is up, and not paused."""
        return self.running is not None and not self.paused

    async def start(
        self, environment: Mapping[str, str], pipe: Pipe | None = None, **how: Any
    ) -> Running:
        """Start its next incarnation. `how` are further fields of its Task. Raises
        InfrastructureError."""
        self.incarnation += 1
        self.killed = self.paused = self.out_of_room = self.was_refused = False
        given = {**environment, **assertions.file_of(self.folder, self.incarnation)}
        task = Task(name=self.name, folder=self.folder, log=self.log, environment=given, **how)
        self.running = await self.host.start(task, pipe)
        return self.running

    async def describe(self, what: str) -> str:
        """A sentence on what became of the node, with the last lines of its log."""
        try:
            lines = await self.host.call(host_files.tail, self.log)
        except InfrastructureError as error:
            lines = f"({error})"
        return f"node {self.name} {what}; last lines of {self.log}: {lines}"

    async def measure(self) -> None:
        """Note how much memory the node uses."""
        if self.running is not None:
            self.peak_mb = max(self.peak_mb, await self.running.peak_mb())


def hosts_of(
    setup: Setup, folder: Path, options: Options, reaper: Reaper, failed: asyncio.Future[None]
) -> Hosts:
    """The hosts that a plan's `hosts` asks for ("local", "namespaces", or a list of ssh://
    addresses), one for each node and manager; more nodes than addresses go round. `failed` is done
    when one of them is lost.

    Programs of others that are to run on this machine get a network of their own where that can be:
    there they are cut off as between machines. Ours need none.
    """
    words, names = setup.hosts, everyone(setup.system)
    is_meant = foreign(setup.system) is None or options.fabric == PROXY or options.base_port
    if words == "local" and (is_meant or (why := why_not_as_local())):
        return LocalHosts(names, folder, reaper, "" if is_meant else why)
    if words in ("local", "namespaces"):
        return Namespaces(names, folder, reaper, options.network)
    assert not isinstance(words, str), f"unknown hosts {words!r}"
    from weaklink.harness.drivers.live.hosts.ssh import SshHosts

    return SshHosts(words, names, folder, reaper, setup.spec.name, options.access, failed)


async def fabric_of(
    setup: Setup, hosts: Hosts, options: Options, secret: bytes, failed: asyncio.Future[None]
) -> Fabric:
    """The fabric of a run, between hosts that are ready; `secret` is the run's, and
    `failed` is done when it cannot go on.

    Nodes of our own on hosts of their own reach one another directly if the hosts' kernels can do
    all that the plan does to links, else through proxies. Foreign databases know nothing of
    proxies, but on one machine relays can stand between those that learn their peers' addresses
    from the plan. Raises InfrastructureError where the fabric that the plan asks for is not to be
    had.
    """
    if hosts.kind == SimulatedHosts.kind:
        return SimulatedFabric()
    names, database = everyone(setup.system), foreign(setup.system)
    kind = options.fabric
    is_relayed = database is not None and database.relayed and kind != NFT
    if is_relayed and hosts.kind == "local":
        return Relayed(str(setup.seed), hosts.own.address)
    if kind == AUTO:
        kind = PROXY if hosts.kind == "local" and not database else NFT
    if kind == NFT:
        deeds: frozenset[str] = getattr(setup.nemesis, "disturbs", DEEDS)
        why = await why_not(hosts) if deeds else ""
        more = sorted(deeds - {CUT, LOSS})
        no_netem = await why_no_netem(hosts) if more and not why else ""
        if is_relayed and no_netem and hosts.kind == "namespaces":
            return Relayed(str(setup.seed), hosts.own.address)
        # Where nobody says what will be done, whatever cannot be done is refused when it comes.
        if no_netem and (hasattr(setup.nemesis, "disturbs") or options.fabric == AUTO):
            why = without_netem(more, no_netem) + ("" if database else ", or `fabric: proxy`")
        if not why:
            return Filtered(names, hosts, options.base_port, ours=not database, no_netem=no_netem)
        if options.fabric == NFT or database:
            if isinstance(hosts, LocalHosts) and hosts.why:
                why = f"nodes cannot have networks of their own: {hosts.why}"
            raise InfrastructureError(f"hosts: {hosts.kind}: links cannot be disturbed here: {why}")
    return Proxied(names, hosts, options.base_port, str(setup.seed), secret, failed)
