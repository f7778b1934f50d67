"""The live cluster of external programs, such as databases and the user's own services.

`ExternalCluster` applies faults and attributes failures. It delegates to:

- prerequisites.py: checks that libraries and programs are installed;
- `ExternalNetwork`: addresses, port reservations and routing;
- `ExternalLauncher`: builds and starts each process;
- `StartupSequence`: the first start, in dependency order;
- `ReadinessProbe` and `poll_role`: query the running programs;
- `Supervisor` and `AutoRestarter`: detect exits, and restart nodes.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, describe_exception
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.contracts.driver import Setup
from weaklink.harness.contracts.external_system import (
    ExternalSystem,
    fetch_state,
)
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    Change,
    ClockFault,
    Corrupt,
    DiskFault,
    Finish,
    OfPrograms,
    Outcome,
    Run,
    Save,
    ended,
)
from weaklink.harness.contracts.state_machine import dump_of
from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.adapter_calls import AdapterFailures
from weaklink.harness.drivers.live.cluster import RESPONSE_TIMEOUT_S, Cluster
from weaklink.harness.drivers.live.disks.backends import SIMULATED, ProgramDisks
from weaklink.harness.drivers.live.external_launcher import ExternalLauncher
from weaklink.harness.drivers.live.external_network import ExternalNetwork
from weaklink.harness.drivers.live.external_probes import ReadinessProbe, poll_role
from weaklink.harness.drivers.live.external_startup import StartupSequence
from weaklink.harness.drivers.live.faketime import ProgramClocks
from weaklink.harness.drivers.live.hosts.host import distinct
from weaklink.harness.drivers.live.hosts.local import LocalHosts
from weaklink.harness.drivers.live.infrastructure import select_fabric
from weaklink.harness.drivers.live.member import Member
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.ports import taken
from weaklink.harness.drivers.live.prerequisites import check_client_libraries, check_programs
from weaklink.harness.drivers.live.supervisor import AutoRestarter
from weaklink.harness.history.node_state import Dump, NodeId

FINAL_DUMP_TIMEOUT_S = 20.0
FINAL_DUMP_RETRY_DELAY_S = 0.5

RESTART_HINT = "Where something starts it again in that case, say so: `restart: always`"
RELAY_WARNING = (
    "Relays cut links instead, which programs bypass if they learn each other's real addresses"
)


class ExternalCluster(Cluster):
    """A cluster whose nodes are external programs."""

    def __init__(self, setup: Setup, folder: Path, options: LiveOptions) -> None:
        super().__init__(setup, folder, options)
        database = setup.system
        assert isinstance(database, ExternalSystem)
        self.database = database
        self.network = ExternalNetwork(
            database,
            self.hosts,
            self._nodes,
            base_port=options.base_port,
            is_local=setup.hosts == "local",
        )
        hosts = self.hosts.capabilities
        self._clocks = ProgramClocks(setup.nemesis, hosts)
        self._disks = ProgramDisks(
            setup.nemesis, SIMULATED if hosts.controls_disks else options.disk_backend
        )
        self._adapter_failures = AdapterFailures()
        self._launcher = ExternalLauncher(
            setup,
            database,
            self.network,
            self._disks,
            self._clocks,
            self.ills,
            self._adapter_failures,
        )
        # During the first start, nodes of later stages are down, but no node waits for them.
        self._probe = ReadinessProbe(
            database, self.network, lambda member: bool(self.origin) and self._lacks_peers(member)
        )
        self._restarter = AutoRestarter(self._supervisor, self.start)

    async def open(self) -> None:
        setup, database, network = self._setup, self.database, self.network
        services = {name: database.service_of(name) for name in self._nodes}
        check_client_libraries(dict.fromkeys((database, *services.values())))
        await self.hosts.open()
        await check_programs(self.hosts, services, with_tools=Save in setup.nemesis.needs)
        await self._disks.choose(distinct(self.hosts))
        self.fabric = await select_fabric(
            setup, self.hosts, self._options, self.secret, self.failed
        )
        await self.fabric.open()
        await network.open(self.fabric)
        startup = StartupSequence(database, network, self._supervisor, self._launcher, self._probe)
        await startup.run(self._nodes, self.hosts.own)
        network.share_ports()
        self.origin = time.monotonic_ns()
        for member in self._nodes.values():
            self._supervisor.run_in_background(
                poll_role(
                    member,
                    database,
                    network,
                    self.roles,
                    self.hosts.capabilities.role_poll_interval_s,
                    self._adapter_failures,
                )
            )

    async def close(self) -> None:
        try:
            await self.network.close()
            await super().close()
        finally:
            self.network.release_ports()

    async def start(self, node: NodeId, *, serves: bool = False) -> Outcome:
        """Restart a node, and wait until it accepts connections or, with `serves`, serves requests.

        Does not wait while other nodes are down or partitioned, because the node may itself wait
        for them. The evidence is the node's version, if a fault has changed it.
        """
        member = self._nodes[node]
        try:
            await self._supervisor.spawn(member, self._launcher)
            if self._lacks_peers(member):
                self._supervisor.run_in_background(self._monitor_start(member, member.incarnation))
            else:
                await self._probe.wait_until_up(member)
        except InfrastructureError:
            await self._abandon_start(member)
            raise
        if serves:
            await self._probe.wait_until_serving(member)
        return Outcome(True, "", await self._launcher.operator.version(member, "is"))

    async def _monitor_start(self, member: Member, incarnation: int) -> None:
        """Record a failure if a restarted node never accepts connections."""
        try:
            await self._probe.wait_until_up(member)
        except InfrastructureError as error:
            if member.incarnation == incarnation and not member.killed:
                await self._abandon_start(member)
                if not self.is_excused(member.name):
                    await self.blame(member.name, error)

    async def _abandon_start(self, member: Member) -> None:
        if member.running is not None:
            await self._supervisor.reap(member)
        member.out_of_space = await self._launcher.ran_out_of_space(member, 0)

    def _lacks_peers(self, member: Member) -> bool:
        """Return whether a link fault is active, or another node is down or paused."""
        peers = (other for other in self._nodes.values() if other is not member)
        return bool(self.tags) or not all(peer.runs() for peer in peers)

    async def blame(self, node: NodeId, error: InfrastructureError) -> None:
        """Record that a node is not running, or restart it if the plan asks for that.

        The node is not at fault if another program has taken its port, or if it lacks its peers.
        """
        place, member = self.network.addresses[node], self._nodes[node]
        if member.running is None:
            ports = list(place.ports.values())
            with contextlib.suppress(
                InfrastructureError
            ):  # A lost host is reported through `failed`.
                if conflict := await member.host.call(taken, place.address, ports):
                    error = InfrastructureError(
                        f"{conflict} while {node} was down: {error.info.message}",
                        code=ErrorCode.PORT_IN_USE,
                        **error.info.fields,
                    )
        restarts = self.database.service_of(node).node_settings.restart_on_exit
        if member.running is None and restarts is False:
            hints = filter(None, (error.info.fields.get("hint"), RESTART_HINT))
            error = error.with_context(hint="\n".join(hints))
        if member.running is None and restarts:
            self._restarter.schedule(member)
        elif error.code == ErrorCode.PORT_IN_USE or not self._lacks_peers(member):
            await super().blame(node, error)
        else:
            context = "others were down or cut off meanwhile"
            self.infrastructure_errors.append(error.info.with_context(context, peers_down=True))

    # Faults

    async def kill(self, node: NodeId) -> Outcome:
        self.network.hold_ports(node)
        return await super().kill(node)

    async def wipe(self, node: NodeId) -> Outcome:
        member = self._nodes[node]
        assert member.running is None
        return Outcome(True, "", {"files": await member.host.call(host_files.remove, member.data)})

    async def crash(self, node: NodeId, *, torn: bool) -> Outcome:
        killed = await self.kill(node)
        fraction = self._rng.random() if torn else 0.0
        lost = await self._disks.lose(self._nodes[node], torn=torn, share=fraction)
        return Outcome(True, "", killed.proof | lost)

    async def set_clock(self, action: ClockFault) -> Outcome:
        return await self._clocks.set_clock(action, self._nodes[action.node])

    async def touch_disk(self, action: DiskFault) -> Outcome:
        if isinstance(action, Corrupt):
            return Outcome(False, f"nobody but {self.database.name!r} knows its records")
        return await super().touch_disk(action)

    async def operate(self, action: OfPrograms) -> Outcome:
        """Run a command, back up, restore or reconfigure a node, or raise InfrastructureError."""
        operator = self._launcher.operator
        if isinstance(action, Run):
            urls = self.database.urls(self.network.advertised_to(CLIENTS))
            on_exit = partial(self.roles.begins, CLIENTS, ended(action.tag))
            operator.begin(action, self.hosts.own, urls, on_exit)
            return Outcome(True)
        if isinstance(action, Finish):
            try:
                return Outcome(True, "", await operator.finish(action.tag))
            except InfrastructureError as error:
                self.node_failures.append(error.info)
                return Outcome(False, str(error))
        member = self._nodes[action.node]
        if not isinstance(action, Change):
            return Outcome(True, "", await operator.back_up(action, member))
        database = operator.made(member, action.to)
        await check_programs(self.hosts, {member.name: database.service_of(member.name)})
        return Outcome(True, "", await operator.change(member, database))

    # Observation

    async def dump(self, node: NodeId, limit: float = RESPONSE_TIMEOUT_S) -> Dump | None:
        try:
            return await self._fetch_dump(node, limit)
        except Exception as error:
            event = f"did not say what it holds ({describe_exception(error).message})"
            raise await self._nodes[node].error(ErrorCode.DUMP_FAILED, event) from error

    async def _fetch_dump(self, node: NodeId, limit: float) -> Dump | None:
        async with asyncio.timeout(limit):
            state = await fetch_state(self.database, self.network.addresses[node])
        return None if state is None else dump_of([], state)

    async def final_dump(self, node: NodeId) -> Dump | None:
        """Return a node's final state, with retries because it may still be recovering.

        A node that never responds is omitted from the dumps, which the checker then reports.
        """
        deadline = time.monotonic() + FINAL_DUMP_TIMEOUT_S
        while time.monotonic() < deadline and self._nodes[node].running is not None:
            with self._adapter_failures.catch("dump", node):
                return await self._fetch_dump(node, RESPONSE_TIMEOUT_S)
            await asyncio.sleep(FINAL_DUMP_RETRY_DELAY_S)
        return None

    async def figures(self) -> dict[str, Any]:
        """Return the common metrics, and the disk backend if the plan has disk faults."""
        backend = {"disk": self._disks.kind} if self._disks.kind else {}
        return {**await super().figures(), **backend}

    async def notes(self) -> Sequence[RunNote]:
        """Return notes on the adapter, namespaces, restarted nodes and unreachable services."""
        failures = self._adapter_failures.notes()
        if isinstance(self.hosts, LocalHosts) and self.hosts.why:
            message = f"nodes have no networks of their own: {self.hosts.why}. {RELAY_WARNING}"
            return (*failures, RunNote(NoteCode.NO_NETWORK_ISOLATION, message))
        restarts = self._restarter.notes()
        hints = await self.network.unreachable_service_hints(*distinct(self.hosts), self.hosts.own)
        return (
            *failures,
            *restarts,
            *(RunNote(NoteCode.SERVICE_UNREACHABLE, hint) for hint in hints),
        )
