"""A client that holds a lock: what it does in the critical section, and how it can go wrong there.

What a lock protects are the znodes `/data-<key>/a`, `b`, ...: as many as `parts`. Each holds
[token, value]. A holder writes them in that order, one after the other, since a lock gives no
atomicity: who dies half-way leaves half of it done. With a guard each znode is its own fence: a
write is refused where the znode has a higher token, by getData and setData of the version read.

A holder that is frozen past its session goes on as if nothing had happened, in a new session: that
is the mistake which the guard is there for. A holder that writes several znodes looks before each
whether its session has ended.

`Clients` puts a recipe's client around the system's; `Turns` has each acquire, work and release.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import UNSET, Struct

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.client.composite_ops import Die, Do, Freeze, Recipe, Running, Sleep
from weaklink.harness.contracts.state_machine import ClientCore
from weaklink.harness.generator.base import bits_of
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op, fail, info, invoke, ok
from weaklink.workloads.register import Listening
from weaklink.workloads.zookeeper_recipes.options import HolderOptions

ANY = -1  # any version
NAMES = "abcdefgh"  # of the protected znodes, in the order in which they are written
AGAIN = 50 * MS  # after a refusal that says nothing but "not now"
TRIES = 20  # of one step, before it is given up
FASTER = ("bad-version", "node-exists")  # codes that say that another client was
GONE = ("expired", "closed")  # what a session line says of one that has ended

Step = Generator[Any, Op, Op]  # a part of a recipe that does one operation


class Rules(Struct, frozen=True):
    """The clients' behaviour. Shares are of critical sections; times are in ns."""

    guard: bool = True
    freeze: float = 0.0
    freeze_for: Nanos = 0
    die: float = 0.0
    parts: int = 1
    patience: Nanos = 0  # how long an acquire waits
    limit: Nanos = 0  # of a whole operation
    hold: Nanos = 0  # how long the operation `work` takes


def mishaps(options: HolderOptions, margin: Nanos = 30 * SECOND) -> dict[str, Any]:
    """Return the fields of `Rules` that `options` determine.

    A pause outlasts the session. An operation may take `margin` longer than its wait and pause.
    """
    freeze_for = options.session * 3 // 2 + SECOND
    return {
        "freeze": options.pause_probability,
        "freeze_for": freeze_for,
        "die": options.crash_probability,
        "patience": options.retry_timeout,
        "limit": options.retry_timeout + freeze_for + margin,
    }


class Critical(Recipe):
    """What the clients of all locks share: only the holder writes, reads and repairs."""

    def __init__(self, inner: ClientCore, me: NodeId, rng: Random, rules: Rules) -> None:
        super().__init__(inner, rules.limit)
        self.me = me
        self.rng = rng
        self.rules = rules
        self.token: int | None = None  # None: it holds nothing
        self.session: Any = None  # that its lock znode is of

    # --- what became of the session

    def begin(self) -> None:
        """Forget what was observed so far, and that a znode was made."""
        self.clear()
        self.session = None

    def forget(self) -> None:
        """Forget watch events that nobody waited for, but not the end of the lock's session."""
        self.mailbox = deque(line for line in self.mailbox if self._is_mine(line))

    @property
    def lost(self) -> bool:
        """Whether the session that the lock's znode is of has ended, and the lock with it."""
        return any(self._is_mine(line) for line in self.mailbox)

    @property
    def stops(self) -> bool:
        """Whether it must not go on with what it does."""
        return self.rules.parts > 1 and self.lost

    def _is_mine(self, line: Op) -> bool:
        return self.session is not None and is_end(line) and line.session in (self.session, UNSET)

    # --- the operations

    def run(self, op: Op, now: Nanos) -> Running:
        """Carry out one operation."""
        if op.f == "acquire":
            return (yield from self.acquire(op))
        if op.f == "prepare":
            return (yield from self.prepare(op))
        if self.token is None:
            return fail(op, ["not-asked", "it does not hold the lock"])
        if op.f == "write":
            return (yield from self.write(op))
        if op.f == "release":
            done = yield from self.release(op)
            self.token = None
            return done
        if op.f == "work":
            yield Sleep(self.rules.hold)
            return ok(op)
        return (yield from self.read(op) if op.f == "read" else self.repair(op))

    def prepare(self, op: Op) -> Running:
        """Make what the lock needs, once for all clients."""
        yield Sleep(0)
        return ok(op)

    def acquire(self, op: Op) -> Running:
        """Get the lock: ok with its token, and the requests and events it took."""
        raise NotImplementedError

    def release(self, op: Op) -> Running:
        """Give the lock back."""
        raise NotImplementedError

    def got(self, op: Op, token: int, last: Op) -> Op:
        """The ok completion of an acquire."""
        self.token = token
        value = {"token": token, "requests": self.requests, "events": self.events}
        return done(op, value, last)

    def write(self, op: Op) -> Running:
        """Write the value to each znode in turn: ok with [token, value] at the last one's zxid."""
        rng, rules = self.rng, self.rules
        dies_after = -1
        if rng.random() < rules.die:
            dies_after = rng.randrange(1, rules.parts) if rules.parts > 1 else 0
        elif rng.random() < rules.freeze:
            yield Freeze(rules.freeze_for)
        for i, path in enumerate(self.paths(op)):
            if i == dies_after:
                yield Die()
            if self.stops:
                return self._half_way(op, i)
            last = yield from self.put(path, op.value)
            if last.type != OK and i == 0:
                return ended(op, last)
            if last.type != OK:
                return info(op, ["refused", f"after {i} of {rules.parts} znodes: {last.error}"])
        return done(op, [self.token, op.value], last)

    def _half_way(self, op: Op, count: int) -> Op:
        if not count:
            return fail(op, ["unavailable", "the session had ended, and the lock with it"])
        return info(op, ["unavailable", f"the session ended after {count} of {self.rules.parts}"])

    def read(self, op: Op) -> Running:
        """The values of all protected znodes, in the order in which they are written."""
        values = []
        for path in self.paths(op):
            last = yield from self.get(path)
            if last.type != OK and last.code != "no-node":
                return ended(op, last)
            values.append(last.value[0][1] if last.type == OK else None)
        if self.lost:
            return fail(op, ["unavailable", "the session ended while it read"])
        return done(op, values, last)

    def repair(self, op: Op) -> Running:
        """Finish what the holder before has left half done: all that is unlike the first znode,
        which is always written first, is made like it. Ok with how many were put right."""
        first, mended = None, 0
        for i, path in enumerate(self.paths(op)):
            last = yield from self.get(path)
            if last.type != OK and last.code != "no-node":
                return ended(op, last)
            value = last.value[0][1] if last.type == OK else None
            if i == 0:
                first = value
            elif value != first:
                if self.lost:
                    return fail(op, ["unavailable", "the session ended while it repaired"])
                last = yield from self.put(path, first)
                if last.type != OK:
                    return ended(op, last)
                mended += 1
        return done(op, mended, last)

    # --- the protected znodes

    def paths(self, op: Op) -> list[str]:
        """The protected znodes of the lock that an operation names."""
        return [f"/data-{op.key}-{name}" for name in NAMES[: self.rules.parts]]

    def get(self, path: str) -> Step:
        """getData; again, in a new session if need be, where it could not be asked."""
        for _ in range(TRIES):
            answer: Op = yield Do("getData", path)
            if answer.type == OK or answer.code == "no-node":
                break
            if self.stops:
                break
            yield Sleep(AGAIN)
        return answer

    def put(self, path: str, value: Any) -> Step:
        """Make a znode [token, value], by its guard if there is one."""
        assert self.token is not None
        for _ in range(TRIES):
            answer = yield from self.get(path)
            if answer.type != OK and answer.code != "no-node":
                return answer
            if self.stops:
                return fail(answer, ["unavailable", "the session had ended"])
            if answer.type == FAIL:
                wrote: Op = yield Do("create", [path, [self.token, value]])
            elif self.rules.guard and answer.value[0][0] > self.token:
                return fail(answer, ["refused", "by the guard: the register has a newer token"])
            else:
                version = answer.value[1]["version"] if self.rules.guard else ANY
                wrote = yield Do("setData", [path, [self.token, value], version])
            if wrote.code not in ("bad-version", "node-exists", "no-node"):
                return wrote
        return wrote


def create_once(op: Op, path: str, data: Any = None) -> Running:
    """Create a znode that all clients need, unless it is there."""
    created: Op = yield Do("create", [path, data])
    return ok(op) if created.code in (None, "node-exists") else ended(op, created)


def is_end(line: Op) -> bool:
    """Whether an observed line says that a session has ended."""
    return line.f == "session" and line.value in GONE


def done(op: Op, value: Any, last: Op) -> Op:
    """The ok of a recipe's operation, with the witness of the last thing that it did."""
    return ok(op, value, node=last.node, session=last.session, position=last.position)


def ended(op: Op, last: Op) -> Op:
    """The completion of a recipe's operation of which one step did not come out ok."""
    finish = info if last.type == INFO else fail
    return finish(op, last.error, node=last.node, session=last.session, position=last.position)


class Clients(Struct, frozen=True):
    """Workload.wrap: puts a recipe's client around the system's. `rules` are the recipe's own."""

    recipe: Callable[[ClientCore, NodeId, Random, Any], ClientCore]
    rules: Any

    def __call__(self, core: ClientCore, me: NodeId, rng: Random) -> ClientCore:
        """The recipe's client around the system's client `core`."""
        return self.recipe(core, me, rng, self.rules)


class Translator(Recipe):
    """A client that says a workload's operations in the system's own words. `rules` are what all
    clients of the workload are told."""

    def __init__(self, inner: ClientCore, me: NodeId, rng: Random, rules: Any = None) -> None:
        super().__init__(inner, 60 * SECOND)  # the system's client gives up sooner
        self.me = me
        self.rules = rules


NEMESIS_BIT = 1
LAST_TRIES = 5  # of a lock's last acquire


class Turns:
    """Makes the clients' operations, and is told (`heard`) how each ended.

    A process acquires one of the locks `keys`, does `inside` there and releases it. Where the
    acquire does not come out ok it begins anew. Written values are counted up, so that none is
    written twice. Anybody whose process knows nothing of is idle. `takes` and `gives` are the
    names of the first and the last operation of a circle.
    """

    takes = "acquire"
    gives = "release"

    def __init__(self, keys: Sequence[Any], inside: Sequence[str], rng: Random) -> None:
        self._keys, self._inside, self._rng = keys, inside, rng
        self._values = count(1)
        self._left: dict[Any, list[str]] = {}  # by process, in its critical section: what to do
        self._key: dict[Any, Any] = {}  # by process: the lock it holds or asks for

    def __call__(self, ctx: gen.Context) -> Op | None:
        """The next operation, of any process that is free: so idle ones soon queue up."""
        free = [ctx.processes[bit] for bit in bits_of(ctx.free & ~NEMESIS_BIT)]
        process = free[ctx.spread(len(free))]
        if (op := self.goes_on(process)) is not None:
            return op
        return self.begins(process, self._keys[int(self._rng.random() * len(self._keys))])

    def begins(self, process: Any, key: Any) -> Op:
        """The op that acquires this lock for a process."""
        self._key[process] = key
        self._left[process] = [self.takes]  # until it is heard of
        return invoke(self.takes, process=process, key=key)

    def goes_on(self, process: Any) -> Op | None:
        """The next operation of a process in its critical section; None for any other."""
        if not self._left.get(process):
            return None
        f = self._left[process][0]
        value = next(self._values) if f == "write" else None
        return invoke(f, value, process=process, key=self._key[process])

    def heard(self, event: Op) -> None:
        """Go on with the next of its circle, or begin anew."""
        process = event.process
        if event.type == INVOKE or not isinstance(process, int):
            return
        if event.type == INFO:
            self._left.pop(process, None)
        elif event.f == self.takes:
            self._left[process] = [*self._inside, self.gives] if event.type == OK else []
        elif self._left.get(process):
            self._left[process] = self._left[process][1:]

    def ends(self, process: Any) -> None:
        """A process has nothing left to do in its circle, and begins anew."""
        self._left.pop(process, None)

    def releases(self, ctx: gen.Context) -> Op | None:
        """For the end of a run: a release for each process that may still hold a lock, then None.
        What ended after the time was up has not been heard of, so some hold nothing."""
        for bit in bits_of(ctx.free & ~NEMESIS_BIT):
            process = ctx.processes[bit]
            if self._left.pop(process, None):
                return invoke(self.gives, process=process, key=self._key[process])
        return None


class Once:
    """For the end of a run: one thread acquires, uses and releases each lock once more, in at most
    TRIES tries."""

    def __init__(self, turns: Turns, keys: Sequence[Any]) -> None:
        self._turns = turns
        self._todo = [key for key in keys for _ in range(LAST_TRIES)]

    def __call__(self, ctx: gen.Context) -> Op | None:
        """The thread's next operation."""
        process = next(ctx.processes[bit] for bit in bits_of(ctx.free))
        if (op := self._turns.goes_on(process)) is not None:
            return op
        if not self._todo:
            return None
        return self._turns.begins(process, self._todo.pop(0))

    def heard(self, event: Op) -> None:
        """A lock that was acquired need not be tried again."""
        self._turns.heard(event)
        if event.f == self._turns.takes and event.type == OK:
            self._todo = [key for key in self._todo if key != event.key]


def final(turns: Turns, keys: Sequence[Any]) -> gen.Generator:
    """What clients do after all is healed: locks are given back, then each is used once more."""
    once = Once(turns, keys)
    return gen.phases(
        gen.lift(turns.releases), gen.on_threads([0], Listening(once, gen.lift(once)))
    )
