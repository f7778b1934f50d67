"""The live cluster of state machines. Each node is a Weaklink process with a control pipe."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from weaklink.harness.base.durations import AN_HOUR, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.driver import Setup
from weaklink.harness.contracts.nemesis import FULL, ClockFault, Outcome, Role, moves_clocks
from weaklink.harness.drivers.live import control_channel, host_files, node_faults
from weaklink.harness.drivers.live.cluster import RESPONSE_TIMEOUT_S, Cluster
from weaklink.harness.drivers.live.disks import wal
from weaklink.harness.drivers.live.hosts.host import Pipe, Running
from weaklink.harness.drivers.live.infrastructure import select_fabric
from weaklink.harness.drivers.live.member import Member
from weaklink.harness.drivers.live.network.fabric import Fabric
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.supervisor import READY_TIMEOUT_S
from weaklink.harness.faults.injection import Ills
from weaklink.harness.history.node_state import Dump, NodeId

NODE_MAIN = "weaklink.harness.drivers.live.node_main"


class StateMachineCluster(Cluster):
    """A cluster whose nodes run a system's state machines, one in each process."""

    def __init__(self, setup: Setup, folder: Path, options: LiveOptions) -> None:
        super().__init__(setup, folder, options)
        self._launcher: StateMachineLauncher  # Needs the fabric, so `open` creates it.
        self._rejected_connections = 0  # Connections to nodes from outside this run.

    async def open(self) -> None:
        await self.hosts.open()
        self.fabric = await select_fabric(
            self._setup, self.hosts, self._options, self.secret, self.failed
        )
        self._launcher = StateMachineLauncher(
            self._setup, self.fabric, self.secret, self.ills, self._on_message
        )
        await self._start_all(self._launcher)

    async def start(self, node: NodeId, *, serves: bool = False) -> Outcome:
        await self._supervisor.restart(self._nodes[node], self._launcher, self.origin)
        return Outcome(True)

    async def wipe(self, node: NodeId) -> Outcome:
        member = self._nodes[node]
        assert member.running is None
        return Outcome(True, "", {"records": await member.host.call(wal.remove, member.wal)})

    async def crash(self, node: NodeId, *, torn: bool) -> Outcome:
        killed, member = await self.kill(node), self._nodes[node]
        lost = await node_faults.lose(member.host.call, Path(member.wal), self._rng, torn=torn)
        return Outcome(True, "", killed.proof | lost)

    async def set_clock(self, action: ClockFault) -> Outcome:
        member = self._nodes[action.node]
        read_clock = partial(_request, member, control_channel.AskClock(), RESPONSE_TIMEOUT_S)
        return await node_faults.set_clock(
            action, member.host.call, Path(member.wal), read_clock if member.runs() else None
        )

    async def dump(self, node: NodeId, limit: float = RESPONSE_TIMEOUT_S) -> Dump | None:
        member = self._nodes[node]
        response: control_channel.Dumped = await _request(member, control_channel.AskDump(), limit)
        member.syncs = response.syncs
        return response.dump

    async def figures(self) -> dict[str, Any]:
        """Return the common metrics, and the number of rejected connections if there were any."""
        metrics = await super().figures()
        if self._rejected_connections:
            by_fabric = metrics.get("connections_refused", 0)
            metrics["connections_refused"] = by_fabric + self._rejected_connections
        return metrics

    def _on_message(self, member: Member, message: control_channel.FromNode) -> None:
        if isinstance(message, control_channel.RoleNote):
            self.roles.take(member.name, Role(message.role, message.epoch, message.group))
        elif isinstance(message, control_channel.StateNote):
            self.roles.begins(member.name, message.state, message.words)
        elif isinstance(message, control_channel.MembersNote):
            self.members.note({"members": message.members, "epoch": message.epoch})
        elif isinstance(message, control_channel.Stranger):
            self._rejected_connections += 1
        else:
            member.resolve_request(message)


class StateMachineLauncher:
    """The `HandshakeLauncher` of state machines. `on_message` receives all control messages."""

    def __init__(
        self,
        setup: Setup,
        fabric: Fabric,
        secret: bytes,
        active_faults: Ills,
        on_message: Callable[[Member, control_channel.FromNode], None],
    ) -> None:
        self._setup = setup
        self._fabric = fabric
        self._secret = secret
        self._active_faults = active_faults
        self._on_message = on_message
        self._clock_lead = AN_HOUR if moves_clocks(setup.nemesis) else 0

    async def reset(self, member: Member) -> None:
        await member.host.call(host_files.make, member.folder)
        await member.host.call(wal.remove, member.wal)
        await node_faults.start_afresh(member.host.call, Path(member.wal))

    async def launch(self, member: Member) -> Running:
        pipe = Pipe(control_channel.FromNode, partial(self._on_message, member))
        return await member.start({}, pipe, module=NODE_MAIN)

    async def configure(self, member: Member) -> None:
        """Send a node its identity, and attach the ports that it opens to the fabric."""
        begin = control_channel.Begin(
            member.name,
            self._setup.spec,
            str(self._setup.seed),
            member.incarnation,
            member.wal,
            dict(self._fabric.peers(member.name)),
            member.host.address,
            self._fabric.ports(member.name),
            self._secret,
            tuple(self._setup.moments),
        )
        listening = await _request(member, begin, READY_TIMEOUT_S)
        await self._fabric.attach(member.name, (listening.nodes, listening.clients))

    async def activate(self, member: Member, origin: Nanos) -> None:
        go = control_channel.Go(origin + member.host.offset, self._clock_lead)
        await _request(member, go, READY_TIMEOUT_S)

    async def ran_out_of_space(self, member: Member, exit_code: int) -> bool:
        return exit_code == wal.NO_ROOM and (member.name, FULL) in self._active_faults.now


async def _request(member: Member, request: Any, timeout_s: float) -> Any:
    """Send a control message to a node and return its response, or raise InfrastructureError."""

    def send() -> None:
        assert member.running is not None
        member.running.channel.send(request)

    try:
        response = await member.request(send, timeout_s)
    except TimeoutError:
        if isinstance(request, control_channel.AskDump):
            code, event = ErrorCode.DUMP_FAILED, "not done with its dump"
        elif isinstance(request, control_channel.AskClock):
            code, event = ErrorCode.NODE_UNRESPONSIVE, "did not report its clock"
        else:
            code, event = ErrorCode.NODE_START_TIMEOUT, "not ready"
        raise await member.error(code, f"{event} in {timeout_s:.0f} s") from None
    if isinstance(response, control_channel.Failed):
        raise InfrastructureError.from_info(response.error.with_context(node=member.name))
    return response
