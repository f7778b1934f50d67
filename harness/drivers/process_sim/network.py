"""The simulated network: TCP as programs know it, in order and complete, and packets of UDP.

What a cut holds back is sent again later and later, as TCP does, and arrives in its order. What is
sent to who is gone is answered with a reset. tests/integration/process_sim holds it against the
real one."""

from __future__ import annotations

import errno
from collections import deque
from collections.abc import Callable, Hashable
from functools import partial
from typing import Any

from weaklink.harness.base.durations import MS, SECOND, US, Nanos
from weaklink.harness.drivers.process_sim.host import Host, Item, Port, Process, Surroundings
from weaklink.harness.drivers.process_sim.scheduler import Schedule
from weaklink.harness.faults.link_rules import Disturbance, Disturbances, Rules, bent

LOCAL = "127.0.0.1"
AT_HOME = (
    20 * US,
    40 * US,
)  # from process to process of one host: at least, and up to so much more
AGAIN, LATEST = 200 * MS, 120 * SECOND  # between attempts to send what was lost
KNOCKS = (1, 2, 4, 8, 16, 32, 64)  # seconds between attempts to connect, as Linux makes them
LINGERS = 60 * SECOND  # a port is not free before, where its program has closed first
APART = 4  # of so many parts that follow another at once, one arrives by itself
LUMP = 1 << 16  # bytes that were read, before the sender is told
LENT = range(32768, 61000)  # ports for who asks for any
STREAM, DATAGRAM = "stream", "datagram"


class End:
    """One end of a connection: its host, who holds it, and what is on its way there."""

    other: End

    def __init__(self, number: int, host: Host, name: tuple[str, Any]) -> None:
        self.number, self.host, self.name = number, host, name
        self.holders: set[int] = set()
        self.coming: deque[tuple[Nanos, Item]] = deque()
        self.last: Nanos = 0  # when the last of them arrives: nothing overtakes
        self.sent: Nanos = 0  # when that was sent
        self.again: Nanos = 0
        self.waits = self.is_shut = False  # to be accepted; its program sends no more
        self.unread = self.read = 0  # bytes: not read yet; read, and the sender not told
        self.port: Port | None = None  # where it was accepted


class Network(Disturbances):
    """All connections, and what disturbs the links between hosts."""

    def __init__(
        self, world: Surroundings, schedule: Schedule, latency: Nanos, jitter: Nanos
    ) -> None:
        super().__init__()
        self._world, self._schedule = world, schedule
        self._latency, self._jitter = latency, jitter
        self._ends: dict[int, End] = {}
        self.ports: dict[Any, Host] = {}  # who is reached at 127.0.0.1, from hosts without the port
        self._lent: dict[int, Host] = {}  # likewise, of ports that were lent
        self._paths: dict[str | bytes, int] = {}
        self._arrives: dict[tuple[Host, Host], Nanos] = {}  # when the last packet of a link does
        self._last = LENT.stop
        self.passed = 0
        self.calls: dict[str, Callable[..., Any]] = {
            "accept": self._accept,
            "bind": self._bind,
            "close": self._close,
            "connect": self._connect,
            "data": self._data,
            "free": self._free,
            "hold end": self._hold_end,
            "hold port": self._hold_port,
            "listen": self._listen,
            "packet": self._packet,
            "port": self._lend,
            "shut": self._shut,
            "took": self._took,
        }

    # Links

    def _usually(self, source: Host, target: Host, actor: Hashable) -> Nanos:
        """How long something is on its way where nothing is wrong."""
        least, more = AT_HOME if source is target else (self._latency, self._jitter)
        held = self._schedule.step(actor, lambda: f"a message from {source.name} to {target.name}")
        return least + held + self._schedule.vary(f"delay {source.name} {target.name}", more)

    def _luck(self, source: Host, target: Host) -> Callable[[], float]:
        """What decides whom faults strike on a link."""
        return partial(self._schedule.share, f"fault {source.name} {target.name}")

    def _takes(self, end: End) -> Nanos:
        """How long something is on its way to an end: what is lost is sent again."""
        source, target = end.other.host, end.host
        at = self._usually(source, target, end.number)
        shapes = [it for it in self.link(source, target).shapes if not _loses_all(it)]
        while shapes:
            at, copies, _ = bent(shapes, at, self._luck(source, target))
            if copies:
                break
            at += AGAIN
        return at

    def link(self, source: Host, target: Host) -> Rules:
        """What is in force between two hosts."""
        return self.rules(source.name, target.name)

    def _is_cut(self, source: Host, target: Host) -> bool:
        rules = self.link(source, target)
        if rules.cuts:
            rules.drop()
        for shape in filter(_loses_all, rules.shapes):
            shape.lost += 1
            return True
        return bool(rules.cuts) or not target.is_up

    def _host(self, source: Host, kind: str, address: str, port: Any) -> Host | None:
        """Who is meant. At 127.0.0.1 that is the host itself, or else who has this port in the
        plan."""
        if address == LOCAL:
            if (kind, port) in source.ports:
                return source
            return self.ports.get(port) or self._lent.get(port, source)
        return next((h for h in self._world.hosts.values() if h.address == address), None)

    # Ports

    def _lend(self, process: Process) -> int:
        """A port for who asks for any. No two hosts have the same, so that each is reached at
        127.0.0.1."""
        while True:
            self._last = self._last + 1 if self._last + 1 in LENT else LENT.start
            if self._last not in self.ports and (STREAM, self._last) not in process.host.ports:
                self._lent[self._last] = process.host
                return self._last

    def _number(self, port: int | str | bytes) -> int:
        """Paths have numbers too, below 0: their names may differ from run to run."""
        if isinstance(port, int):
            return port
        return self._paths.setdefault(port, -1 - len(self._paths))

    def _bind(self, process: Process, kind: str, port: Any, reuses: bool, shares: bool) -> Any:
        """Take a port. None where it is taken."""
        host, port = process.host, self._number(port) or self._lend(process)
        held = host.ports.get((kind, port))
        if held is None:
            until, did_reuse = host.lingering.get(port, (0, True))
            if kind == STREAM and until > self._world.now and not (reuses and did_reuse):
                return None
            host.ports[kind, port] = Port(process.number, reuses, shares)
        elif (held.shares and shares) or (held.reuses and reuses and held.room is None):
            held.holders.append(process.number)
        else:
            return None
        return port

    def _free(self, process: Process, kind: str, port: Any) -> None:
        """Give it back. The last who does so resets who was not accepted."""
        held = process.host.ports[kind, port]
        held.holders.remove(process.number)
        if not held.holders:
            del process.host.ports[kind, port]
            for end in held.waiting:
                end.waits = False
                self._reset(end)
                self._drop(end)

    def _listen(self, process: Process, port: Any, room: int) -> None:
        process.host.ports[STREAM, port].room = room

    def _hold_port(self, process: Process, child: int, kind: str, port: Any) -> None:
        process.host.ports[kind, port].holders.append(child)

    # Connections

    def _connect(self, process: Process, number: int, local: Any, target: Any) -> None:
        address, port = target[0], self._number(target[1])
        host = self._host(process.host, STREAM, address, port)
        other = host or Host(address, address)
        if host is None:
            other.is_up = False
        one, two = End(number, process.host, tuple(local)), End(number ^ 1, other, (address, port))
        one.other, two.other = two, one
        one.holders.add(process.number)
        self._ends[one.number], self._ends[two.number] = one, two
        when = self._world.now + self._takes(two)
        self._world.at(when, self._knock, one, port, 0)

    def _knock(self, end: End, port: Any, tries: int) -> None:
        """Try to connect. Who is cut off, or has too many waiting already, says nothing."""
        if not end.holders:
            return
        here, there = end.host, end.other.host
        held = there.ports.get((STREAM, port))
        is_full = held is not None and held.room is not None and len(held.waiting) > held.room
        if self._is_cut(here, there) or self._is_cut(there, here) or is_full:
            if tries < len(KNOCKS):
                when = self._world.now + KNOCKS[tries] * SECOND
                self._world.at(when, self._knock, end, port, tries + 1)
            else:
                self._toward(end, ("fail", end.number, errno.ETIMEDOUT))
            return
        if held is None or held.room is None:
            self._toward(end, ("fail", end.number, errno.ECONNREFUSED))
            return
        end.other.waits, end.other.port = True, held
        held.waiting.append(end.other)
        self._toward(end, ("open", end.number))
        for number in sorted(set(held.holders)):
            if process := self._world.processes.get(number):
                self._world.give(process, [("knock", port)])

    def _toward(self, end: End, item: Item) -> None:
        """Send something to an end. What is sent at one moment ordinarily arrives together."""
        now = self._world.now
        is_next = bool(end.coming) and end.sent == now
        if not is_next or self._schedule.vary("apart", APART) == APART - 1:
            end.last, end.sent = max(end.last, now + self._takes(end)), now
        end.coming.append((end.last, item))
        self.passed += 1
        if len(end.coming) == 1:
            self._world.at(end.last, self._flow, end)

    def _flow(self, end: End) -> None:
        """What has arrived by now is handed to who holds the end."""
        now = self._world.now
        if not end.coming or end.waits:
            return
        if end.coming[0][0] > now:
            self._world.at(end.coming[0][0], self._flow, end)
            return
        if self._is_cut(end.other.host, end.host):
            end.again = min(max(AGAIN, 2 * end.again), LATEST)
            self._world.at(now + end.again, self._flow, end)
            return
        end.again = 0
        items: list[Item] = []
        while end.coming and end.coming[0][0] <= now:
            items.append(end.coming.popleft()[1])
        if end.coming:
            self._world.at(end.coming[0][0], self._flow, end)
        come = sum(len(item[2]) for item in items if item[0] == "data")
        end.unread += come
        if come and not end.holders:
            self._reset(end)
        for number in sorted(end.holders):
            if process := self._world.processes.get(number):
                self._world.give(process, items)

    def _accept(self, process: Process, port: Any) -> tuple[int, Any] | None:
        held = process.host.ports[STREAM, port]
        if not held.waiting:
            return None
        end = held.waiting.popleft()
        end.waits = False
        end.holders.add(process.number)
        self._world.at(self._world.now, self._flow, end)
        return end.number, end.other.name

    def _hold_end(self, process: Process, child: int, end: int) -> None:
        self._ends[end].holders.add(child)

    def _data(self, process: Process, number: int, data: bytes) -> None:
        self._toward(self._ends[number].other, ("data", number ^ 1, data))

    def _took(self, process: Process, number: int, size: int) -> None:
        """It has read so much: there is room again for who sends."""
        end = self._ends[number]
        end.unread -= size
        end.read += size
        if end.read >= LUMP:
            self._toward(end.other, ("taken", number ^ 1, end.read))
            end.read = 0

    def _shut(self, process: Process, number: int, is_closed: bool = False) -> None:
        end = self._ends[number]
        if not end.is_shut:
            end.is_shut = True
            if end.port is not None and not end.other.is_shut:
                end.host.lingering[end.name[1]] = self._world.now + LINGERS, end.port.reuses
            self._toward(end.other, ("over", number ^ 1, is_closed))

    def _close(self, process: Process, number: int, is_reset: bool = False) -> None:
        """A process has closed it. What nobody has read is answered with a reset."""
        end = self._ends[number]
        end.holders.discard(process.number)
        if end.holders:
            return
        if end.unread or is_reset:
            self._reset(end)
        else:
            self._shut(process, number, True)
        self._drop(end)

    def _drop(self, end: End) -> None:
        """Forget a connection that nobody holds any more."""
        if not (end.holders or end.other.holders or end.other.waits):
            del self._ends[end.number], self._ends[end.other.number]

    def _reset(self, end: End) -> None:
        self._toward(end.other, ("fail", end.number ^ 1, errno.ECONNRESET))

    def forget(self, process: Process) -> None:
        """A process is gone, and its host closes what it held."""
        for (kind, port), held in list(process.host.ports.items()):
            for _ in range(held.holders.count(process.number)):
                self._free(process, kind, port)
        for end in [end for end in self._ends.values() if process.number in end.holders]:
            self._close(process, end.number)

    # Packets

    def _packet(self, process: Process, port: int, target: Any, data: bytes) -> None:
        address, other = target
        here, hosts = process.host, [*self._world.hosts.values()]
        if address != "<broadcast>" and not address.endswith(".255"):
            hosts = [host for host in [self._host(here, DATAGRAM, *target)] if host is not None]
        source = (LOCAL if address == LOCAL else here.address), port
        for host in hosts:
            if self._is_cut(here, host):
                continue
            when = self._world.now + self._usually(here, host, (here, host))
            shapes = self.link(here, host).shapes
            when, copies, is_overtaken = bent(shapes, when, self._luck(here, host))
            if copies and not is_overtaken:  # packets keep their order, unless a fault changes it
                when = self._arrives[here, host] = max(when, self._arrives.get((here, host), 0))
            for late in copies:
                item = "packet", other, source, data
                self._world.at(when + late, self._deliver, here, host, item)

    def _deliver(self, source: Host, host: Host, item: Item) -> None:
        if self._is_cut(source, host):
            return
        held = host.ports.get((DATAGRAM, item[1]))
        if held is None:  # who sent it hears so, if it asks
            host, item = source, ("unheard", item[2][1], item[1])
            held = host.ports.get((DATAGRAM, item[1]))
        for number in sorted(set(held.holders if held else ())):
            if process := self._world.processes.get(number):
                self._world.give(process, [item])


def _loses_all(shape: Disturbance) -> bool:
    """Whether it is as good as a cut."""
    return bool(getattr(shape.action, "loss", 0) >= 1)
