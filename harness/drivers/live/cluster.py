"""The base class of live clusters: their state, and the faults that all of them support.

There is one subclass for each kind of system: `StateMachineCluster`, `ExternalCluster` and
`StdioCluster`. Each controls its processes through a `Supervisor` and its own `Launcher`.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError
from weaklink.harness.base.notes import RunNote
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.driver import Setup
from weaklink.harness.contracts.nemesis import (
    DAMAGED,
    FULL,
    ClockFault,
    Cut,
    DiskFault,
    FillDisk,
    OfPrograms,
    Outcome,
    Shape,
    View,
)
from weaklink.harness.contracts.state_machine import unlike
from weaklink.harness.contracts.system import everyone
from weaklink.harness.drivers.live import node_faults
from weaklink.harness.drivers.live.hosts.host import Hosts
from weaklink.harness.drivers.live.hosts.local import Reaper
from weaklink.harness.drivers.live.hosts.simulated import SimulatedHosts
from weaklink.harness.drivers.live.infrastructure import select_hosts
from weaklink.harness.drivers.live.member import Member
from weaklink.harness.drivers.live.network.fabric import Fabric
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.supervisor import HandshakeLauncher, Supervisor
from weaklink.harness.drivers.live.trigger_poller import look_out
from weaklink.harness.faults.injection import Ills, Members, Roles
from weaklink.harness.faults.triggers import OF_PROGRAMS, Awaited
from weaklink.harness.history.node_state import Dump, NodeId

RESPONSE_TIMEOUT_S = 10.0  # For a running node to report its state or its clock.
DUMP_RETRIES = 3
DUMP_RETRY_DELAY_S = 0.3
EXIT_POLLS = 100  # How often to check, every 10 ms, whether a full disk has made a node exit.


class Cluster(ABC):
    """All processes of a live run except the controller. The creator must call `close`.

    Attributes:
        origin: The monotonic clock at the start of the run.
        stood: How long the controller has been suspended since then.
        tags: The tags of the active link faults.
        node_failures: Failures that are attributed to the nodes.
        infrastructure_errors: Failures that are not attributed to the nodes.
        secret: Authenticates the run's connections. It is sent only through control pipes.
        failed: Completes with an error when a host or the fabric is lost.
    """

    def __init__(self, setup: Setup, folder: Path, options: LiveOptions) -> None:
        self._setup = setup
        self._options = options
        self._rng = stream(setup.seed, "crash")
        self.origin: Nanos = 0
        self.stood: Nanos = 0
        self.roles = Roles()
        self.ills = Ills()
        self.awaited = Awaited(setup.moments, self.roles.begins)
        self.members = Members(setup.system.nodes, self.awaited)
        self.tags: set[str] = set()
        self.node_failures: list[ErrorInfo] = []
        self.infrastructure_errors: list[ErrorInfo] = []
        self.secret = secrets.token_bytes(32)
        self.failed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        names = tuple(everyone(setup.system))
        self._reaper = None if setup.hosts == SimulatedHosts.kind else Reaper()
        self.hosts: Hosts = (
            select_hosts(setup, folder, options, self._reaper, self.failed)
            if self._reaper
            else SimulatedHosts(names, folder)
        )
        self.fabric = Fabric()  # `open` replaces it.
        self._nodes = {name: Member(name, self.hosts.of[name]) for name in names}
        self._supervisor = Supervisor(self.roles, self._on_exit)

    @abstractmethod
    async def open(self) -> None:
        """Open the hosts and the fabric, and start all nodes, or raise InfrastructureError."""

    @abstractmethod
    async def start(self, node: NodeId, *, serves: bool = False) -> Outcome:
        """Restart a node from its directory, or raise InfrastructureError.

        With `serves`, also wait until the node serves requests, if the cluster can detect that.
        """

    @abstractmethod
    async def wipe(self, node: NodeId) -> Outcome:
        """Delete the persistent data of a node that is down."""

    @abstractmethod
    async def dump(self, node: NodeId, limit: float = RESPONSE_TIMEOUT_S) -> Dump | None:
        """Return a node's state, or None if the system cannot report it.

        Raises:
            InfrastructureError: If the node does not respond within `limit` seconds.
        """

    async def close(self) -> None:
        """Stop every process, whatever its state, and release the hosts."""
        self._supervisor.close()
        try:
            await self.fabric.close()
        finally:
            await self.hosts.close()
            if self._reaper:
                self._reaper.close()

    async def _start_all(self, launcher: HandshakeLauncher) -> None:
        """Open the fabric, and start all nodes so that they begin at the same time."""
        nodes = self._nodes.values()
        spawns = (self._supervisor.spawn(member, launcher) for member in nodes)
        await asyncio.gather(self.fabric.open(), *spawns)
        await asyncio.gather(*map(launcher.configure, nodes))
        self.origin = time.monotonic_ns()
        await asyncio.gather(*(launcher.activate(member, self.origin) for member in nodes))

    # Observation

    def poll_triggers(self) -> None:
        """Start to watch the nodes' logs and files, if a fault is triggered by them."""
        for member in self._nodes.values() if self.awaited.has(*OF_PROGRAMS) else ():
            if isinstance(self.hosts, SimulatedHosts) and self.hosts.watch(member.name, self.roles):
                continue
            self._supervisor.run_in_background(
                look_out(
                    self.awaited, member.name, member.host, member.runs, self.hosts.capabilities
                )
            )

    def view(self) -> View:
        """Return a snapshot of the cluster's state."""
        nodes = self._nodes.values()
        system = self._setup.system
        return View(
            system.nodes,
            system.managers,
            frozenset(member.name for member in nodes if member.running is not None),
            frozenset(member.name for member in nodes if member.paused),
            self.roles.copy(),
            self.members.now,
            self.ills.now,
            services=system.services,
        )

    async def dumps(self) -> dict[NodeId, Dump]:
        """Return the final state of each node that is up, resuming those that are paused.

        The nodes are queried one after another while some may still be working: managers are, and
        so are the servers that they write to. Replicas that differ are therefore queried again.
        """

        async def collect(nodes: Iterable[NodeId]) -> dict[NodeId, Dump]:
            dumps = {}
            for member in [self._nodes[node] for node in nodes]:
                if member.paused:
                    await self.resume(member.name)
                if member.running is not None:
                    await member.measure()
                    if (dump := await self.final_dump(member.name)) is not None:
                        dumps[member.name] = dump
            return dumps

        dumps = await collect(self._nodes)
        for _ in range(DUMP_RETRIES):
            if not (divergent := unlike(dumps)):
                break
            await asyncio.sleep(DUMP_RETRY_DELAY_S)
            dumps |= await collect(divergent)
        return dumps

    async def final_dump(self, node: NodeId) -> Dump | None:
        """Return a node's state at the end of the run. A failure to do so is a node failure."""
        try:
            return await self.dump(node)
        except InfrastructureError as error:
            self.node_failures.append(error.info)
            return None

    async def figures(self) -> dict[str, Any]:
        """Return the run's metrics: peak node memory, fsyncs and network traffic."""
        traffic = await self.fabric.traffic()
        nodes = self._nodes.values()
        return {
            "node_peak_mb": round(max(member.peak_mb for member in nodes), 1),
            "hosts": self.hosts.kind,
            "fabric": self.fabric.kind,
            "fsyncs": sum(member.syncs for member in nodes),  # Of the last incarnations only.
            **traffic,
        }

    async def notes(self) -> Sequence[RunNote]:
        """Return remarks that help the user to interpret the run."""
        return ()

    async def catch_up(self) -> None:
        """Copy what remote nodes have logged so far into the run directory."""
        if catch_up := getattr(self.hosts, "catch_up", None):
            await catch_up()

    # Faults

    async def terminate(self, node: NodeId, grace: Nanos) -> Outcome:
        """Request a graceful shutdown, then kill whatever is left of the node."""
        await self._supervisor.request_shutdown(self._nodes[node], grace)
        return await self.kill(node)

    async def kill(self, node: NodeId) -> Outcome:
        """Send SIGKILL to all processes of a node."""
        evidence = await self._supervisor.kill(self._nodes[node])
        await self.fabric.detach(node)
        return Outcome(True, "", evidence)

    async def pause(self, node: NodeId) -> Outcome:
        """Send SIGSTOP to all processes of a node."""
        state = await self._supervisor.set_paused(self._nodes[node], True)
        return Outcome(True, "", {"state": state})

    async def resume(self, node: NodeId) -> Outcome:
        """Send SIGCONT to all processes of a node."""
        state = await self._supervisor.set_paused(self._nodes[node], False)
        return Outcome(True, "", {"state": state})

    async def disturb(self, action: Cut | Shape) -> Outcome:
        """Apply a link fault."""
        await self.fabric.disturb(action)
        self.tags.add(action.tag)
        return Outcome(True)

    async def mend(self, tag: str) -> Outcome:
        """Heal a link fault. The evidence counts the messages that it affected."""
        counts = await self.fabric.mend(tag)
        self.tags.discard(tag)
        return Outcome(True, "", dict(counts))

    async def touch_disk(self, action: DiskFault) -> Outcome:
        """Apply or heal a disk fault. The evidence says whether a full disk made the node exit."""
        member = self._nodes[action.node]
        if isinstance(action, FillDisk):
            self.ills.note(action)  # The node may exit before its host confirms the fault.
        outcome = await node_faults.touch_disk(action, member.host.call, Path(member.wal))
        if outcome.proof.get("refused"):
            member.write_rejected = True
            if await _exits_for_lack_of_space(member):
                return Outcome(True, "", {**outcome.proof, "ended": 1})
        return outcome

    @abstractmethod
    async def crash(self, node: NodeId, *, torn: bool) -> Outcome:
        """Kill a node and discard its unsynced writes, or only some of them if `torn`."""

    @abstractmethod
    async def set_clock(self, action: ClockFault) -> Outcome:
        """Shift or reset a node's clock, or raise InfrastructureError."""

    async def operate(self, action: OfPrograms) -> Outcome:
        """Perform an administrative action. Only external programs support these."""
        raise AssertionError(f"{action!r} is for programs")

    # Attribution

    def is_excused(self, node: NodeId) -> bool:
        """Return whether an injected disk fault explains why a node does not start."""
        is_full = self._nodes[node].out_of_space and (node, FULL) in self.ills.now
        return is_full or (node, DAMAGED) in self.ills.now

    async def blame(self, node: NodeId, error: InfrastructureError) -> None:
        """Record that a node is not running, and attribute that to it or to its environment."""
        is_external = error.code == ErrorCode.PORT_IN_USE
        (self.infrastructure_errors if is_external else self.node_failures).append(error.info)

    async def _on_exit(self, member: Member, error: InfrastructureError | None) -> None:
        if error is not None:
            await self.blame(member.name, error)
        await self.fabric.detach(member.name)


async def _exits_for_lack_of_space(member: Member) -> bool:
    """Wait briefly for a node to exit after its disk has rejected a write."""
    for _ in range(EXIT_POLLS):
        if member.out_of_space:
            break
        await asyncio.sleep(0.01)
    return member.out_of_space
