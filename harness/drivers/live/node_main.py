"""A node's process: it gives a core its messages and timers, and carries out its effects.

Started as `python -m weaklink.harness.drivers.live.node_main NAME FD`, where FD is its end of the
control pipe.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import sys
from collections import deque
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.state_machine import (
    CancelTimer,
    Compact,
    Core,
    Effect,
    Message,
    Note,
    Persist,
    Send,
    SetTimer,
    Snapshot,
)
from weaklink.harness.contracts.system import StateMachineSystem
from weaklink.harness.drivers.live import child_runtime, clocks, control_channel
from weaklink.harness.drivers.live.clocks import NodeClock, Timers
from weaklink.harness.drivers.live.disks import wal as log
from weaklink.harness.drivers.live.disks.wal import Disk, DiskFaults
from weaklink.harness.drivers.live.network.connections import (
    Codec,
    Connection,
    Dial,
    Door,
    Place,
    Received,
)
from weaklink.harness.faults.triggers import OF_CORES, RECEIVES, Awaited
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.runner import components

FIRST_LIMIT = 1.0  # seconds that a node waits for its peers, who may be busy, before it starts


class Node:
    """One incarnation of a node.

    A Persist is handed to the disk and the core goes on taking inputs; whatever it then wants to
    send or say waits, in order, until the record is durable. Timers are set at once: they are seen
    by nobody else, and what they lead to waits its turn.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._clock = NodeClock()
        self._timers = Timers(loop, self._clock, self._fired)
        self._held: deque[Send | Note | control_channel.Dumped | int] = (
            deque()
        )  # an int: a disk's mark
        self._tasks: set[asyncio.Task[None]] = set()
        self._core: Core | None = None
        self._disk: Any = None
        self._network: Any = None
        self._awaited: Awaited | None = None
        self.channel = control_channel.Channel(
            control_channel.ToNode, self._ordered, child_runtime.leave
        )

    def _ordered(self, order: control_channel.ToNode) -> None:
        """Carry out an order of the controller."""
        if isinstance(order, control_channel.Begin | control_channel.Go):
            work = (
                self._begin(order) if isinstance(order, control_channel.Begin) else self._go(order)
            )
            task = self._loop.create_task(work)
            self._tasks.add(task)
            task.add_done_callback(child_runtime.finished)
        elif isinstance(order, control_channel.AskClock):
            self.channel.send(control_channel.ClockShows(self._clock.now(), self._clock.due()))
        else:
            assert self._core is not None
            self._do(control_channel.Dumped(self._core.dump(), self._disk.syncs))

    async def _begin(self, begin: control_channel.Begin) -> None:
        """Build the core, open the file, listen."""
        system = components.build_system(begin.spec, is_trusted=True)
        me = self._me = begin.me
        assert isinstance(system, StateMachineSystem)
        self._core = system.node(me, stream(begin.seed, f"{me}/{begin.incarnation}"))
        awaited = Awaited(
            begin.moments, lambda _, *it: self.channel.send(control_channel.StateNote(*it))
        )
        self._awaited = awaited if awaited.has(*OF_CORES) else None
        wal = Path(begin.data)
        self._clock.obey(wal.with_name(clocks.FILE))
        faults = DiskFaults(wal.with_name(log.FILE))
        self._disk = Disk(wal, system.record, self._loop, self._release, faults)
        door = Door(begin.secret, lambda: self.channel.send(control_channel.Stranger()))
        self._network = Network(me, begin.peers, Codec(system.message), self._received, door)
        try:
            ports = await self._network.listen(begin.address, begin.ports)
        except InfrastructureError as error:
            self.channel.send(control_channel.Failed(error.info))
            return
        gc.freeze()  # what is built now stays: the collector need not look at it again
        self.channel.send(control_channel.Listening(*ports))

    async def _go(self, go: control_channel.Go) -> None:
        """Start the core with what is in the file."""
        assert self._core is not None
        await self._network.connect()
        self._clock.origin, self._clock.ahead = go.origin, go.ahead
        try:
            stored = self._disk.load()
        except InfrastructureError as error:
            self._log(str(error))
            self._core = None
            self.channel.send(
                control_channel.Failed(error.info.with_context(f"node {self._me} cannot start"))
            )
            return
        self._log(f"start with {len(stored)} records")
        if self._disk.dropped:
            self._log(f"dropped a torn record of {self._disk.dropped} bytes")
        self._carry_out(self._core.start(stored, self._clock.now()))
        self.channel.send(control_channel.Ready())

    def _received(self, source: NodeId, message: Message) -> None:
        if self._core is not None and self._clock.origin:
            if self._awaited:
                self._awaited.named(self._me, RECEIVES, type(message).__name__)
            self._carry_out(self._core.receive(source, message, self._clock.now()))

    def _fired(self, name: str, now: Nanos) -> None:
        assert self._core is not None
        self._carry_out(self._core.timer(name, now))

    def _carry_out(self, effects: Iterable[Effect]) -> None:
        held = self._held
        for effect in effects:
            kind = type(effect)
            if self._awaited and not (held and kind is Send):  # which is told when it leaves
                self._awaited.effect(self._me, effect)
            if kind is Send:
                if held:
                    held.append(effect)  # type: ignore[arg-type]
                else:
                    self._network.send(effect.to, effect.message)  # type: ignore[union-attr]
            elif kind is SetTimer:
                self._timers.set(effect.name, effect.delay)  # type: ignore[union-attr]
            elif kind is CancelTimer:
                self._timers.cancel(effect.name)  # type: ignore[union-attr]
            elif kind is Persist:
                held.append(self._disk.append(effect.record))  # type: ignore[union-attr]
            elif kind is Snapshot:
                held.append(self._disk.replace(effect.record))  # type: ignore[union-attr]
            elif kind is Compact:
                mark = self._disk.compact(effect.record)  # type: ignore[union-attr]
                if mark:
                    held.append(mark)
            else:
                assert isinstance(effect, Note), f"a node cannot do {effect!r}"
                self._do(effect)

    def _do(self, effect: Send | Note | control_channel.Dumped) -> None:
        """Carry out an effect now, or when all records before it are durable."""
        if self._held:
            self._held.append(effect)
        elif isinstance(effect, Send):
            if self._awaited:
                self._awaited.effect(self._me, effect)
            self._network.send(effect.to, effect.message)
        elif isinstance(effect, control_channel.Dumped):
            self.channel.send(effect)
        else:
            self._log(f"{effect.what} {effect.data}")
            if effect.what == "role":
                role = effect.data["role"], effect.data["epoch"], effect.data.get("group", 0)
                self.channel.send(control_channel.RoleNote(*role))
            elif effect.what == "state":
                self.channel.send(control_channel.StateNote(effect.data["state"]))
            elif effect.what == "members":
                note = control_channel.MembersNote(effect.data["members"], effect.data["epoch"])
                self.channel.send(note)

    def _release(self, mark: int) -> None:
        """Carry out what waited for the records up to `mark`, which are durable now."""
        held = self._held
        ready: list[Any] = []
        while held:
            first = held[0]
            if isinstance(first, int):
                if first > mark:
                    break
                held.popleft()
            else:
                ready.append(held.popleft())
        waits, self._held = held, deque()  # `_do` does it now only while nothing is held
        for effect in ready:
            self._do(effect)
        self._held = waits

    def _log(self, text: str) -> None:
        sys.stderr.write(f"{self._clock.true() / 1e9:12.6f} {self._me} {text}\n")
        sys.stderr.flush()


def main() -> None:
    """Run one node until killed, or until the control pipe closes."""
    # The disk's thread must not wait 5 ms for the interpreter's lock each time a write is durable.
    sys.setswitchinterval(0.0005)
    child_runtime.run(lambda: (Node(asyncio.get_running_loop()).channel, None), int(sys.argv[2]))


class Network:
    """Everything a node sends and hears. `peers` are the places to reach the others at: their own,
    or the proxy's for its links to them."""

    def __init__(
        self,
        me: NodeId,
        peers: Mapping[NodeId, Place],
        codec: Codec,
        received: Received,
        door: Door,
    ) -> None:
        self._me = me
        self._peers = peers
        self._codec = codec
        self._received = received
        self._door = door
        self._loop = asyncio.get_running_loop()
        self._out: dict[NodeId, Dial] = {}
        self._clients: Connection | None = None

    async def listen(self, address: str, ports: tuple[int, int]) -> tuple[int, int]:
        """Take connections; the two ports (nodes, clients) it really has. Raises
        InfrastructureError."""
        who = f"node {self._me} asked for it"
        nodes = await self._door.listen(self._incoming, (address, ports[0]), who)
        clients = await self._door.listen(self._client, (address, ports[1]), who)
        return nodes, clients

    async def connect(self) -> None:
        """Connect to all peers; to those that cannot be reached at once, as soon as they can."""
        for peer, place in self._peers.items():
            self._out[peer] = Dial(self._door.secret, place, self._codec, self._received)
        with contextlib.suppress(TimeoutError):  # behind a cut link nobody even refuses
            async with asyncio.timeout(FIRST_LIMIT):
                await asyncio.gather(*(dial.tried() for dial in self._out.values()))

    def send(self, to: NodeId, message: Message) -> None:
        """Send to a node, or to a client through the clients' connection."""
        out = self._out.get(to)
        if out is not None:
            out.send(self._me, message)
        elif to == self._me:
            self._loop.call_soon(self._received, to, message)
        elif self._clients is not None:
            self._clients.send(to, message)

    def _incoming(self) -> Connection:
        return Connection(self._codec, self._received)

    def _client(self) -> Connection:
        self._clients = self._incoming()
        return self._clients


if __name__ == "__main__":
    main()
