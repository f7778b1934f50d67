"""The simulated driver: runs a test in simulated time, the same for the same seed."""

from __future__ import annotations

import gc
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random
from traceback import format_exception, walk_tb
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import AN_HOUR, MS, SECOND, US, Nanos
from weaklink.harness.base.errors import InfrastructureError, InvariantViolated
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.driver import (
    Command,
    Ending,
    Inject,
    Invoke,
    Setup,
    Status,
    Steps,
    Stop,
    Wake,
)
from weaklink.harness.contracts.nemesis import (
    ACTIONS,
    FULL,
    OF_PROGRAMS,
    Action,
    Administer,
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
from weaklink.harness.contracts.state_machine import Note, unlike
from weaklink.harness.contracts.system import NoInvariants, System, everyone, plain
from weaklink.harness.drivers.sim.cluster import Client, Clock, Endpoint, Network, Node, Work
from weaklink.harness.drivers.sim.options import Options
from weaklink.harness.drivers.sim.serialization import wire_of
from weaklink.harness.drivers.sim.simulator import Simulator
from weaklink.harness.faults.injection import (
    Ills,
    Members,
    Roles,
    administered,
    carry_out,
    home_of_administrator,
    injection,
    refusal,
)
from weaklink.harness.faults.triggers import OF_CORES, Awaited
from weaklink.harness.history.node_state import Dump, NodeId
from weaklink.harness.history.op import INFO, Op

_STATUS_EVERY = 8_192  # events between two calls of on_status
_AT_ONCE = 100_000  # events at one moment: so many have no end
_FAULT_TAKES = 1 * MS  # from a nemesis op's invocation to its completion
_DUMPS = 3  # times that nodes with different states are asked again what they hold
_DUMP_AGAIN = 50 * MS
_OURS = (
    "weaklink.harness.drivers.sim.",
    "weaklink.harness.faults.injection",
)  # modules on the way to a core
_REPLY_TAKES = 1 * US  # to complete an op in the instant of its invocation: else time might stop


class SimDriver:
    """Runs one test in the simulator. Writes nothing unless `setup.folder` is given."""

    name = "sim"
    able = ACTIONS - OF_PROGRAMS

    def drive(self, setup: Setup, steps: Steps, on_status: Callable[[Status], None]) -> Ending:
        """See harness.contracts.driver.Driver. A node whose core raises an error has ended by
        itself, as its process would have: that, too, breaks an invariant."""
        run = SimRun(setup, steps)
        try:
            with _seldom_collected():
                return run.drive(on_status)
        finally:
            run.journal.save()


@contextmanager
def _seldom_collected() -> Iterator[None]:
    """A run makes much that stays, and few cycles: the collector would look at it in vain."""
    was = gc.get_threshold()
    gc.set_threshold(100_000, 20, 100)
    try:
        yield
    finally:
        gc.set_threshold(*was)


class SimRun:
    """One run: the cluster, its clients, and the interpreter's commands."""

    def __init__(self, setup: Setup, steps: Steps) -> None:
        self.setup = setup
        self.steps = steps
        self.options = options = Options.of(setup.options)
        self.journal = Journal(setup.folder)
        self.roles = Roles()
        self.ills = Ills()
        awaited = Awaited(setup.moments, self.roles.begins)
        self.members = Members(setup.system.nodes, awaited)
        self.invariants = setup.system.invariants() if options.invariants else NoInvariants()
        self.checked = 0  # times
        self.todo: list[Command | None] = []  # None: the run is over
        self.held: dict[NodeId, Dump] = {}  # by the nodes, at the end
        self.wake = 0  # counts Wakes: only the last one counts
        self.clients: dict[Any, Client] = {}  # by process
        self.shared: dict[int, Client] = {}  # by the first thread of a group
        self.administrator: Client | None = None  # of the present Administer, or the last
        self.administrators = 0
        self.injection: Generator[Sequence[Action], Sequence[Outcome], Op] | None = None
        self.indices = 0
        seed = setup.seed
        self.streams: dict[str, tuple[Random, int]] = {}  # by whose they are, with a first draw
        self.random_crash = self._stream("crash", "crash")
        self.random_nemesis = stream(seed, "nemesis")
        self.network = Network(self._stream("network", "network"), options.latency, options.jitter)
        self.sim = Simulator(
            self.network,
            self._stream("disk", "disk"),
            options.fsync,
            self._completed,
            self._noted,
            self._observed,
            self._cannot_write,
            wire_of(setup.system),
            awaited if awaited.has(*OF_CORES) else None,
        )
        self.nodes: dict[NodeId, Node] = {}
        for name in everyone(setup.system):
            self.nodes[name] = self.sim.endpoints[name] = Node(name, self._index())
        clocks = stream(seed, "clocks")
        self.true = Clock(AN_HOUR if moves_clocks(setup.nemesis) else 0)
        for node in self.nodes.values() if options.drift or self.true.offset else ():
            node.clock = replace(self.true, drift=options.drift * clocks.choice((-1, 0, 1)))
        for node in self.nodes.values() if options.skew else ():
            clock = node.clock or self.true
            node.clock = replace(clock, offset=clock.offset + clocks.randrange(options.skew))
        for name, service in services(setup.costs, setup.system).items():
            self.nodes[name].work = Work(service)

    def _stream(self, whose: str, name: str) -> Random:
        """A random stream that is seeded again and again, where the plan says `reseed`."""
        seed = self.setup.seed
        self.streams[whose] = stream(seed, name), stream(seed, name).getrandbits(64)
        return self.streams[whose][0]

    def _reseed(self, _a: None, _b: None) -> None:
        """From now on, draws do not depend on how many there were before."""
        for rng, own in self.streams.values():
            rng.seed(own << 64 | self.sim.now)
        self.sim.at(self.sim.now + self.options.reseed, self._reseed)

    def _index(self) -> int:
        self.indices += 1
        return self.indices & 0x7FFF

    # The run

    def drive(self, on_status: Callable[[Status], None]) -> Ending:
        """Until Stop and the time to settle are over, or an invariant is broken."""
        violation = None
        try:
            for node in self.nodes:
                self.start(node)
            self.sim.at(self.options.warmup, self._begin)
            if self.options.reseed:
                self.sim.at(self.options.reseed, self._reseed)
            self._loop(on_status)
            self.check()
            self.held = self.held or self._dumps()
        except InvariantViolated as broken:
            violation = self._stopped(broken)
            self.held = {}
        except (Exception, SystemExit) as error:
            name = self._raised_by(error)
            if name is None:
                error.add_note(f"simulated time {self.time()} ns, seed {self.setup.seed!r}")
                raise
            violation = self._stopped(f"{name} ended by itself with {_described(error)}")
            self.journal.line(name, self.time(), "ends:\n" + "".join(format_exception(error)), {})
            self.nodes[name].stop()
            self.held = {}
        if violation:
            with suppress(Exception):  # what `dump` raises was told once
                self.held = self._dumps()
        return Ending(self.held, violation, self._figures())

    def _stopped(self, why: object) -> str:
        return f"{why}; the run was stopped there, at {self.time() / SECOND:.3f} s"

    def _raised_by(self, error: BaseException) -> NodeId | None:
        """The node whose core was called when this was raised; None where it is a mistake of
        ours, or of a client."""
        for frame, _ in walk_tb(error.__traceback__):
            if not str(frame.f_globals.get("__name__")).startswith(_OURS):
                called = next(iter(frame.f_locals.values()), None)  # `self` of a method
                cores = ((node.name, node.core) for node in self.nodes.values())
                return next((name for name, core in cores if core and core is called), None)
        return None

    def _loop(self, on_status: Callable[[Status], None]) -> None:
        sim, todo, every = self.sim, self.todo, self.options.check_every
        check_at, status_at = every, 0
        moved = (sim.now, 0)  # when time last went on, and how many events there had been
        while True:
            sim.run(check_at - sim.events, todo)
            if todo and self._obey():
                return
            assert sim.queue, "nothing is left to happen, and the interpreter has not stopped"
            if sim.now != moved[0]:
                moved = (sim.now, sim.events)
            elif sim.events - moved[1] > _AT_ONCE:
                raise InvariantViolated(f"time stands still: again and again {sim.upcoming()}")
            if sim.events >= check_at:
                self.check()
                check_at = sim.events + every
            if sim.events >= status_at:
                on_status(Status(self.time(), self._view()))
                status_at = sim.events + _STATUS_EVERY

    def _obey(self) -> bool:
        """Carry out commands until there are none; true when the run is over."""
        todo = self.todo
        i = 0
        while i < len(todo):  # a command may add others
            command: Any = todo[i]
            i += 1
            kind = type(command)
            if kind is Invoke:
                self._invoke(command.thread, command.op)
            elif kind is Wake:
                self._set_wake(command.at)
            elif kind is Inject:
                self._inject(command.op)
            elif kind is Stop:
                self.wake += 1
                self.sim.at(self.sim.now + self.options.settle, self._over, _DUMPS)
            else:
                return True
        todo.clear()
        return False

    def _over(self, tries: int, _b: None) -> None:
        """The end, unless nodes hold different states: some may be at work still (managers are, and
        the servers that they write to), so they are asked again, a few times."""
        self.held = self._dumps()
        if tries and unlike(self.held):
            self.sim.at(self.sim.now + _DUMP_AGAIN, self._over, tries - 1)
        else:
            self.todo.append(None)

    def time(self) -> Nanos:
        """Nanoseconds since the run's start."""
        return self.sim.now - self.options.warmup

    def _begin(self, _a: None, _b: None) -> None:
        self.roles.begin(self._seen)
        self.todo.extend(self.steps.start(0))

    def _set_wake(self, at: Nanos) -> None:
        self.wake += 1
        self.sim.at(max(at + self.options.warmup, self.sim.now), self._woken, self.wake)

    def _woken(self, wake: int, _b: None) -> None:
        if wake == self.wake:
            self.todo.extend(self.steps.woken(self.time()))

    # Clients

    def _invoke(self, thread: int, op: Op) -> None:
        client = self.clients.get(op.process)
        if client is None:
            client = self._hire(thread, op)
        assert op.process not in client.open, f"{client.name} has {client.open[op.process]!r} open"
        assert client.core is not None
        client.open[op.process] = (op, self.sim.now)
        self.sim.carry_out(client, client.core.invoke(op, self.sim.local(client)))

    def _hire(self, thread: int, op: Op) -> Client:
        """The client of a new process: a new one, or the one that its group of threads shares."""
        pipeline = self.setup.pipeline
        group = thread - thread % pipeline
        shared = self.shared.get(group)
        if shared is not None:
            self.clients[op.process] = shared
            return shared
        system = self.setup.system
        home = system.nodes[group // pipeline % len(system.nodes)]
        client = self._client(f"c{op.process}", home, f"client/{op.process}", system)
        self.clients[op.process] = client
        if pipeline > 1:
            self.shared[group] = client
        return client

    def _client(self, name: NodeId, home: NodeId, seed: str, system: System) -> Client:
        client = Client(name, self._index())
        client.core = system.client(name, home, stream(self.setup.seed, seed))
        self.sim.endpoints[name] = client
        return client

    def _retire(self, client: Client, process: Any) -> None:
        """Retire a client after an unknown outcome: it hears nothing more. A shared client goes on
        without this process."""
        del self.clients[process]
        if self.setup.pipeline == 1:
            self._dismiss(client)

    def _dismiss(self, client: Client) -> None:
        client.core = None
        client.forget_timers()
        del self.sim.endpoints[client.name]
        for node in self.nodes.values():
            node.links.pop(client.name, None)

    def _completed(self, client: Client, op: Op) -> None:
        assert op.process in client.open, f"{client.name} completes what is not open: {op!r}"
        if client is self.administrator:
            self.sim.at(self.sim.now + _REPLY_TAKES, self._administered, client, op)
        elif client.open[op.process][1] == self.sim.now:
            self.sim.at(self.sim.now + _REPLY_TAKES, self._complete, client, op)
        else:
            self._complete(client, op)

    def _complete(self, client: Client, op: Op) -> None:
        assert op.process in client.open, f"{client.name} completes what is not open: {op!r}"
        del client.open[op.process]
        if op.type == INFO:
            self._retire(client, op.process)
        self.todo.extend(self.steps.completed(op, self.time()))

    def _observed(self, client: Client, op: Op) -> None:
        if client is not self.administrator:
            self._seen(op)

    def _seen(self, line: Op) -> None:
        self.todo.extend(self.steps.observed(line, self.time()))

    # The administrator, who is no client of the test: nothing of it is recorded

    def _administer(self, op: Op) -> None:
        client = self.administrator
        if client is None:
            self.administrators += 1
            name = f"admin{self.administrators}"
            home = home_of_administrator(self._view())
            client = self._client(name, home, name, plain(self.setup.system))
            self.administrator = client
        assert client.core is not None
        client.open[op.process] = (op, self.sim.now)
        self.sim.carry_out(client, client.core.invoke(op, self.sim.local(client)))

    def _administered(self, client: Client, op: Op) -> None:
        del client.open[op.process]
        if op.type == INFO:
            self.administrator = None
            self._dismiss(client)
        self._go_on([administered(op)])

    # Faults

    def _inject(self, op: Op) -> None:
        assert self.injection is None, f"{op} comes before the last one is done"
        self.injection = injection(op, self.setup.nemesis, self._view(), self.random_nemesis)
        self._go_on(None)

    def _go_on(self, outcomes: list[Outcome] | None) -> None:
        """Carry out the rest of the present injection, up to an action that takes time."""
        assert self.injection is not None
        try:
            while True:
                actions = self.injection.send(outcomes)  # type: ignore[arg-type]
                answers = [self._carry_out_action(action) for action in actions]
                outcomes = [outcome for outcome in answers if outcome is not None]
                if len(outcomes) < len(actions):
                    return
        except StopIteration as over:
            self.injection = None
            self.check()
            self.sim.at(self.sim.now + _FAULT_TAKES, self._injected, over.value)

    def _injected(self, op: Op, _b: None) -> None:
        self.todo.extend(self.steps.completed(op, self.time()))

    def _carry_out_action(self, action: Action) -> Outcome | None:
        """Carry out an action; returns its outcome, or None where that is known only later."""
        why = refusal(action, self._view(), self.network.in_force, self.setup.system.supports)
        if why:
            return Outcome(False, why)
        if isinstance(action, Administer):
            self._administer(action.op)
            return None
        outcome = carry_out(action, self)
        if outcome.done:
            self.ills.note(action)
        return outcome

    def start(self, name: NodeId, *, serves: bool = False) -> Outcome:
        """Start a node from its disk. A core serves as soon as it has started."""
        node = self.nodes[name]
        try:
            stored = node.disk.load()
        except InfrastructureError as error:
            self.journal.line(node.name, self.time(), "refuses to start:", {"why": error})
            return Outcome(False, f"{node.name} cannot start: {error}", {"refused": 1})
        node.incarnation += 1
        node.ended = False
        rng = self._stream(node.name, f"{node.name}/{node.incarnation}")
        self.journal.line(node.name, self.time(), "start", {"records": len(stored)})
        core = node.core = self.setup.system.node(node.name, rng)
        self.sim.begin(node, core.start(stored, self.sim.local(node)))
        return Outcome(True)

    def terminate(self, name: NodeId, grace: Nanos) -> Outcome:
        """End a node, which has nothing to put in order."""
        return self.kill(name, signal=15)

    def crash(self, name: NodeId, *, torn: bool) -> Outcome:
        """End a node, and lose or tear what it had not synced."""
        return self.kill(name, torn)

    def kill(self, name: NodeId, torn: bool | None = None, signal: int = 9) -> Outcome:
        """Kill a node's process. Where `torn` is given, all that was not synced is lost, too."""
        node = self.nodes[name]
        unsent = self.sim.lose_tail(node, self.random_crash)
        if torn is None:
            left, proof = node.disk.crash(self.random_crash), {}
        else:
            left = proof = node.disk.lose(self.random_crash, torn=torn)
        node.stop()
        self.roles.clear(node.name)
        what = "kill" if torn is None else "crash"
        self.journal.line(node.name, self.time(), what, {"unsent": unsent, **left})
        return Outcome(True, "", {"signal": signal, **proof})

    def _cannot_write(self, node: Node) -> None:
        """A node ends, since its disk is full; what it had written stays."""
        node.disk.sync()
        node.stop()
        node.ended = True
        self.roles.clear(node.name)
        self.journal.line(node.name, self.time(), "ends: no space left on its disk", {})

    def set_clock(self, action: ClockFault) -> Outcome:
        """Move or reset a node's clock."""
        node = self.nodes[action.node]
        clock, now = node.clock or self.true, self.sim.now
        if isinstance(action, BumpClock):
            moved = replace(clock, offset=clock.offset + action.by)
            proof = {"moved_ms": abs(moved.read(now) - clock.read(now)) // MS}
        elif isinstance(action, StrobeClock):
            moved = replace(clock, delta=action.delta, period=action.period)
            shown = [moved.read(t) - clock.read(t) for t in (now, now + action.period)]
            proof = {"moved_ms": max(map(abs, shown)) // MS}
        else:
            moved = replace(clock, offset=self.true.offset, delta=0, period=0)
            proof = {"off_ms": abs(moved.read(now) - clock.read(now)) // MS}
        node.clock = moved
        self.journal.line(node.name, self.time(), "clock", proof)
        return Outcome(True, "", proof)

    def touch_disk(self, action: DiskFault) -> Outcome:
        """Slow, fill, damage or mend a node's disk."""
        node = self.nodes[action.node]
        disk, proof = node.disk, {}
        if isinstance(action, SlowDisk):
            disk.delay = action.delay
        elif isinstance(action, FillDisk):
            disk.full = True
        elif isinstance(action, Corrupt):
            count = len(disk.records) - (not action.last)
            if count < 1:
                return Outcome(False, f"{node.name} has too few records")
            disk.damaged = count - 1 if action.last else int(action.place * count)
            proof = {"damaged": 1}
        elif action.what == FULL:
            proof = {"refused": disk.refused, "ended": int(node.ended)}
            disk.full, disk.refused = False, 0
        else:
            proof = {"slowed": disk.slowed}
            disk.delay = disk.slowed = 0
        self.journal.line(node.name, self.time(), type(action).__name__, proof)
        return Outcome(True, "", {name: count for name, count in proof.items() if count})

    def wipe(self, name: NodeId) -> Outcome:
        """Empty the disk of a node that is down."""
        gone = {"records": self.nodes[name].disk.clear()}
        self.journal.line(name, self.time(), "wipe", gone)
        return Outcome(True, "", gone)

    def pause(self, name: NodeId) -> Outcome:
        """Stop a node, which keeps its state."""
        self.sim.pause(self.nodes[name])
        self.journal.line(name, self.time(), "pause", {})
        return Outcome(True, "", {"state": "stopped"})

    def resume(self, name: NodeId) -> Outcome:
        """Let a paused node go on with what has come meanwhile."""
        self.journal.line(name, self.time(), "resume", {"waiting": len(self.nodes[name].inbox)})
        self.sim.resume(self.nodes[name])
        return Outcome(True)

    def disturb(self, action: Cut | Shape) -> Outcome:
        """Cut or disturb links."""
        self.network.disturb(action)
        return Outcome(True)

    def mend(self, tag: str) -> Outcome:
        """Undo that; the proof counts what became of messages."""
        return Outcome(True, "", self.network.mend(tag))

    def operate(self, action: OfPrograms) -> Outcome:
        """Only programs have operators."""
        raise AssertionError(f"nobody can do {action!r} here")

    # What is seen

    def _noted(self, who: Endpoint, note: Note) -> None:
        if not who.is_node:
            return
        if note.what == "role":
            self.roles.note(who.name, note.data)
        elif note.what == "state":
            self.roles.begins(who.name, note.data["state"])
        elif note.what == "members":
            self.members.note(note.data)
        self.journal.line(who.name, self.time(), note.what, note.data)

    def _view(self) -> View:
        nodes = self.nodes
        return View(
            self.setup.system.nodes,
            self.setup.system.managers,
            frozenset(name for name, node in nodes.items() if node.core is not None),
            frozenset(name for name, node in nodes.items() if node.paused),
            self.roles.copy(),
            self.members.now,
            self.ills.now,
        )

    def check(self) -> None:
        """Check the invariants on every node that is up and does not wait for its disk. What a
        waiting node believes may be lost in a crash, and no other node knows it."""
        self.checked += 1
        self.invariants.check(
            {
                name: node.core
                for name, node in self.nodes.items()
                if node.core is not None and node.rest is None
            }
        )

    def _dumps(self) -> dict[NodeId, Dump]:
        dumps = {n.name: n.core.dump() for n in self.nodes.values() if n.core is not None}
        return {name: dump for name, dump in dumps.items() if dump is not None}

    def _figures(self) -> dict[str, Any]:
        sim = self.sim
        return {
            "messages": sim.messages,
            "events": sim.events,
            "simulated_end": self.time(),
            "trace_hash": sim.trace_hash(),
            "invariants_checked": self.checked,
            **self._work_done(),
        }

    def _work_done(self) -> dict[str, Any]:
        """Of nodes whose messages cost time: seconds of work, and the longest queue that any input
        met."""
        works = {name: node.work for name, node in self.nodes.items() if node.work is not None}
        if not works:
            return {}
        return {
            "busy_s": {name: work.busy / SECOND for name, work in works.items()},
            "longest_queue": {name: work.longest for name, work in works.items()},
        }


def _described(error: BaseException) -> str:
    """An error, where it was raised, and its first line: `KeyError in log.Log.cut, line 48: 7`."""
    *_, (frame, line) = walk_tb(error.__traceback__)
    where = f"{frame.f_globals.get('__name__')}.{frame.f_code.co_qualname}, line {line}"
    return ": ".join((f"{type(error).__name__} in {where}", *str(error).splitlines()[:1]))


class Journal:
    """Node logs: what each node noted and what was done to it, in simulated time, a line each in
    <folder>/<node>/node.log. Does nothing without a folder."""

    def __init__(self, folder: Path | None) -> None:
        self.folder = folder
        self._lines: dict[NodeId, list[str]] = {}

    def line(self, node: NodeId, time: Nanos, what: str, data: Mapping[str, Any]) -> None:
        """Add a line: seconds, what, then each datum that has a value."""
        if self.folder is None:
            return
        words = "".join(f" {key}={value}" for key, value in data.items())
        self._lines.setdefault(node, []).append(f"{time / SECOND:14.6f} {what}{words}\n")

    def save(self) -> None:
        """Write each node's log to its file."""
        if self.folder is None:
            return
        for node, lines in sorted(self._lines.items()):
            folder = self.folder / node
            folder.mkdir(parents=True, exist_ok=True)
            (folder / "node.log").write_text("".join(lines), encoding="utf-8")
