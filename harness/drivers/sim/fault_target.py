"""The nodes of a simulated run, and the faults that can be applied to them."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.base.durations import AN_HOUR, MS, Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.driver import Setup
from weaklink.harness.contracts.nemesis import (
    FULL,
    BumpClock,
    ClockFault,
    Corrupt,
    Cut,
    DiskFault,
    FillDisk,
    OfPrograms,
    Outcome,
    Shape,
    SlowDisk,
    StrobeClock,
    View,
    moves_clocks,
)
from weaklink.harness.contracts.service_time import services
from weaklink.harness.contracts.state_machine import Note
from weaklink.harness.contracts.system import StateMachineSystem, everyone
from weaklink.harness.drivers.sim.cluster import Clock, Endpoint, Node, Work
from weaklink.harness.drivers.sim.journal import NodeJournal
from weaklink.harness.drivers.sim.options import SimOptions
from weaklink.harness.drivers.sim.random_streams import RandomStreams
from weaklink.harness.drivers.sim.simulator import Simulator
from weaklink.harness.faults.injection import Ills, Members, Roles
from weaklink.harness.faults.triggers import OF_CORES, Awaited
from weaklink.harness.history.node_state import Dump, NodeId


class SimCluster:
    """The simulated nodes. Implements `Breakable`, the interface through which faults act."""

    def __init__(
        self,
        setup: Setup,
        options: SimOptions,
        sim: Simulator,
        streams: RandomStreams,
        journal: NodeJournal,
    ) -> None:
        assert isinstance(setup.system, StateMachineSystem)
        self._system = setup.system
        self._sim = sim
        self._streams = streams
        self._journal = journal
        self._crash_rng = streams.create("crash")
        self.roles = Roles()
        self.ills = Ills()
        triggers = Awaited(setup.moments, self.roles.begins)
        self._members = Members(setup.system.nodes, triggers)
        self.nodes = {
            name: Node(name, index) for index, name in enumerate(everyone(setup.system), 1)
        }
        sim.endpoints.update(self.nodes)
        sim.noted, sim.cannot_write = self._on_note, self._on_disk_full
        sim.awaited = triggers if triggers.has(*OF_CORES) else None
        self._true_clock = Clock(AN_HOUR if moves_clocks(setup.nemesis) else 0)
        clock_rng = stream(setup.seed, "clocks")
        for node in self.nodes.values() if options.clock_drift or self._true_clock.offset else ():
            drift = options.clock_drift * clock_rng.choice((-1, 0, 1))
            node.clock = replace(self._true_clock, drift=drift)
        for node in self.nodes.values() if options.clock_skew else ():
            clock = node.clock or self._true_clock
            node.clock = replace(
                clock, offset=clock.offset + clock_rng.randrange(options.clock_skew)
            )
        for name, service in services(setup.costs, setup.system).items():
            self.nodes[name].work = Work(service)

    def view(self) -> View:
        """Return a snapshot of the cluster's state."""
        return View(
            self._system.nodes,
            self._system.managers,
            frozenset(name for name, node in self.nodes.items() if node.core is not None),
            frozenset(name for name, node in self.nodes.items() if node.paused),
            self.roles.copy(),
            self._members.now,
            self.ills.now,
        )

    def dumps(self) -> dict[NodeId, Dump]:
        """Return the state of each node that is up and reports one."""
        dumps = {
            name: node.core.dump() for name, node in self.nodes.items() if node.core is not None
        }
        return {name: dump for name, dump in dumps.items() if dump is not None}

    def start(self, name: NodeId, *, serves: bool = False) -> Outcome:
        """Start a node from its disk. A state machine serves as soon as it has started."""
        node = self.nodes[name]
        try:
            stored = node.disk.load()
        except InfrastructureError as error:
            self._journal.record(name, "refuses to start:", {"why": error})
            return Outcome(False, f"{name} cannot start: {error}", {"refused": 1})
        node.incarnation += 1
        node.ended = False
        rng = self._streams.create(name, f"{name}/{node.incarnation}")
        self._journal.record(name, "start", {"records": len(stored)})
        core = node.core = self._system.node(name, rng)
        self._sim.begin(node, core.start(stored, self._sim.local(node)))
        return Outcome(True)

    def terminate(self, name: NodeId, grace: Nanos) -> Outcome:
        """Stop a node. State machines have no shutdown procedure, so this is like `kill`."""
        return self.kill(name, signal=15)

    def crash(self, name: NodeId, *, torn: bool) -> Outcome:
        """Kill a node and discard its unsynced writes, or only some of them if `torn`."""
        return self.kill(name, torn)

    def kill(self, name: NodeId, torn: bool | None = None, signal: int = 9) -> Outcome:
        """Kill a node. Unless `torn` is None, its unsynced writes are lost, as in `crash`."""
        node = self.nodes[name]
        unsent = self._sim.lose_tail(node, self._crash_rng)
        if torn is None:
            details, evidence = node.disk.crash(self._crash_rng), {}
        else:
            details = evidence = node.disk.lose(self._crash_rng, torn=torn)
        node.stop()
        self.roles.clear(name)
        self._journal.record(
            name, "kill" if torn is None else "crash", {"unsent": unsent, **details}
        )
        return Outcome(True, "", {"signal": signal, **evidence})

    def pause(self, name: NodeId) -> Outcome:
        """Suspend a node, which keeps its state."""
        self._sim.pause(self.nodes[name])
        self._journal.record(name, "pause", {})
        return Outcome(True, "", {"state": "stopped"})

    def resume(self, name: NodeId) -> Outcome:
        """Resume a node, and deliver the input that arrived while it was paused."""
        self._journal.record(name, "resume", {"waiting": len(self.nodes[name].inbox)})
        self._sim.resume(self.nodes[name])
        return Outcome(True)

    def wipe(self, name: NodeId) -> Outcome:
        """Erase the disk of a node that is down."""
        evidence = {"records": self.nodes[name].disk.clear()}
        self._journal.record(name, "wipe", evidence)
        return Outcome(True, "", evidence)

    def set_clock(self, action: ClockFault) -> Outcome:
        """Shift or reset a node's clock."""
        node = self.nodes[action.node]
        old, now = node.clock or self._true_clock, self._sim.now
        if isinstance(action, BumpClock):
            new = replace(old, offset=old.offset + action.by)
            evidence = {"moved_ms": abs(new.read(now) - old.read(now)) // MS}
        elif isinstance(action, StrobeClock):
            new = replace(old, delta=action.delta, period=action.period)
            offsets = [new.read(time) - old.read(time) for time in (now, now + action.period)]
            evidence = {"moved_ms": max(map(abs, offsets)) // MS}
        else:
            new = replace(old, offset=self._true_clock.offset, delta=0, period=0)
            evidence = {"off_ms": abs(new.read(now) - old.read(now)) // MS}
        node.clock = new
        self._journal.record(node.name, "clock", evidence)
        return Outcome(True, "", evidence)

    def touch_disk(self, action: DiskFault) -> Outcome:
        """Slow down, fill, corrupt or heal a node's disk."""
        node = self.nodes[action.node]
        disk, evidence = node.disk, {}
        if isinstance(action, SlowDisk):
            disk.delay = action.delay
        elif isinstance(action, FillDisk):
            disk.full = True
        elif isinstance(action, Corrupt):
            count = len(disk.records) - (not action.last)
            if count < 1:
                return Outcome(False, f"{node.name} has too few records")
            disk.damaged = count - 1 if action.last else int(action.place * count)
            evidence = {"damaged": 1}
        elif action.what == FULL:
            evidence = {"refused": disk.refused, "ended": int(node.ended)}
            disk.full, disk.refused = False, 0
        else:
            evidence = {"slowed": disk.slowed}
            disk.delay = disk.slowed = 0
        self._journal.record(node.name, type(action).__name__, evidence)
        return Outcome(True, "", {name: count for name, count in evidence.items() if count})

    def disturb(self, action: Cut | Shape) -> Outcome:
        """Apply a link fault."""
        self._sim.network.disturb(action)
        return Outcome(True)

    def mend(self, tag: str) -> Outcome:
        """Heal a link fault. The evidence counts the messages that it affected."""
        return Outcome(True, "", self._sim.network.mend(tag))

    def operate(self, action: OfPrograms) -> Outcome:
        """Reject an administrative action. Only external programs support these."""
        raise AssertionError(f"{action!r} is for external programs")

    def _on_note(self, source: Endpoint, note: Note) -> None:
        if not source.is_node:
            return
        if note.what == "role":
            self.roles.note(source.name, note.data)
        elif note.what == "state":
            self.roles.begins(source.name, note.data["state"])
        elif note.what == "members":
            self._members.note(note.data)
        self._journal.record(source.name, note.what, note.data)

    def _on_disk_full(self, node: Node) -> None:
        """Stop a node that cannot write. Its earlier writes survive."""
        node.disk.sync()
        node.stop()
        node.ended = True
        self.roles.clear(node.name)
        self._journal.record(node.name, "ends: no space left on its disk", {})
