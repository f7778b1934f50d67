"""A client that holds a lock: what it does in the critical section, and how it can go wrong there.

What a lock protects are the znodes `/data-<key>/a`, `b`, ...: as many as `parts`. Each holds
[token, value]. A holder writes them in that order, one after the other, since a lock gives no
atomicity: who dies half-way leaves half of it done. With a guard each znode is its own fence: a
write is refused where the znode has a higher token, by getData and setData of the version read.

A holder that is frozen past its session goes on as if nothing had happened, in a new session: that
is the mistake which the guard is there for. A holder that writes several znodes looks before each
whether its session has ended.

`RecipeClientWrapper` puts a recipe's client around the system's; `LockOpGenerator` has each acquire, work and release.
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
from weaklink.harness.client.composite_ops import (
    CrashClient,
    PauseClient,
    RecipeClient,
    RecipeCoroutine,
    RecipeSleep,
    SubOp,
)
from weaklink.harness.contracts.state_machine import ClientStateMachine
from weaklink.harness.generator.base import bit_indices
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op, fail, info, invoke, ok
from weaklink.workloads.register import FeedbackGenerator
from weaklink.workloads.zookeeper_recipes.options import HolderOptions

ANY_VERSION = -1  # any version
PART_NAMES = "abcdefgh"  # of the protected znodes, in the order in which they are written
RETRY_DELAY = 50 * MS  # after a refusal that says nothing but "not now"
MAX_STEP_ATTEMPTS = 20  # of one step, before it is given up
CONFLICT_CODES = ("bad-version", "node-exists")  # codes that say that another client was
SESSION_END_STATES = ("expired", "closed")  # what a session line says of one that has ended

RecipeSubroutine = Generator[Any, Op, Op]  # a part of a recipe that does one operation


class LockHolderSettings(Struct, frozen=True):
    """The clients' behaviour. Shares are of critical sections; times are in ns."""

    fencing: bool = True
    pause_probability: float = 0.0
    pause_duration: Nanos = 0
    crash_probability: float = 0.0
    parts: int = 1
    retry_timeout: Nanos = 0  # how long an acquire waits
    op_timeout: Nanos = 0  # of a whole operation
    hold_time: Nanos = 0  # how long the operation `work` takes


def holder_settings_kwargs(options: HolderOptions, margin: Nanos = 30 * SECOND) -> dict[str, Any]:
    """Return the fields of `LockHolderSettings` that `options` determine.

    A pause outlasts the session. An operation may take `margin` longer than its wait and pause.
    """
    pause_duration = options.session * 3 // 2 + SECOND
    return {
        "pause_probability": options.pause_probability,
        "pause_duration": pause_duration,
        "crash_probability": options.crash_probability,
        "retry_timeout": options.retry_timeout,
        "op_timeout": options.retry_timeout + pause_duration + margin,
    }


class LockHolderClient(RecipeClient):
    """What the clients of all locks share: only the holder writes, reads and repairs."""

    def __init__(
        self,
        inner: ClientStateMachine,
        client_id: NodeId,
        rng: Random,
        settings: LockHolderSettings,
    ) -> None:
        super().__init__(inner, settings.op_timeout)
        self.client_id = client_id
        self.rng = rng
        self.settings = settings
        self.token: int | None = None  # None: it holds nothing
        self.session: Any = None  # that its lock znode is of

    # --- what became of the session

    def reset_session(self) -> None:
        """Forget what was observed so far, and that a znode was made."""
        self.clear_mailbox()
        self.session = None

    def discard_watch_events(self) -> None:
        """Forget watch events that nobody waited for, but not the end of the lock's session."""
        self.mailbox = deque(event for event in self.mailbox if self._is_own_session_end(event))

    @property
    def session_lost(self) -> bool:
        """Whether the session that the lock's znode is of has ended, and the lock with it."""
        return any(self._is_own_session_end(event) for event in self.mailbox)

    @property
    def must_stop(self) -> bool:
        """Whether it must not go on with what it does."""
        return self.settings.parts > 1 and self.session_lost

    def _is_own_session_end(self, event: Op) -> bool:
        return (
            self.session is not None
            and is_session_end(event)
            and event.session in (self.session, UNSET)
        )

    # --- the operations

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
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
            completion = yield from self.release(op)
            self.token = None
            return completion
        if op.f == "work":
            yield RecipeSleep(self.settings.hold_time)
            return ok(op)
        return (yield from self.read(op) if op.f == "read" else self.repair(op))

    def prepare(self, op: Op) -> RecipeCoroutine:
        """Make what the lock needs, once for all clients."""
        yield RecipeSleep(0)
        return ok(op)

    def acquire(self, op: Op) -> RecipeCoroutine:
        """Get the lock: ok with its token, and the requests and events it took."""
        raise NotImplementedError

    def release(self, op: Op) -> RecipeCoroutine:
        """Give the lock back."""
        raise NotImplementedError

    def complete_acquire(self, op: Op, token: int, last_result: Op) -> Op:
        """The ok completion of an acquire."""
        self.token = token
        value = {"token": token, "requests": self.request_count, "events": self.event_count}
        return complete_ok(op, value, last_result)

    def write(self, op: Op) -> RecipeCoroutine:
        """Write the value to each znode in turn: ok with [token, value] at the last one's zxid."""
        rng, settings = self.rng, self.settings
        crash_index = -1
        if rng.random() < settings.crash_probability:
            crash_index = rng.randrange(1, settings.parts) if settings.parts > 1 else 0
        elif rng.random() < settings.pause_probability:
            yield PauseClient(settings.pause_duration)
        for i, path in enumerate(self.protected_paths(op)):
            if i == crash_index:
                yield CrashClient()
            if self.must_stop:
                return self._complete_interrupted_write(op, i)
            last_result = yield from self.write_znode(path, op.value)
            if last_result.type != OK and i == 0:
                return propagate_failure(op, last_result)
            if last_result.type != OK:
                return info(
                    op, ["refused", f"after {i} of {settings.parts} znodes: {last_result.error}"]
                )
        return complete_ok(op, [self.token, op.value], last_result)

    def _complete_interrupted_write(self, op: Op, parts_written: int) -> Op:
        if not parts_written:
            return fail(op, ["unavailable", "the session had ended, and the lock with it"])
        return info(
            op, ["unavailable", f"the session ended after {parts_written} of {self.settings.parts}"]
        )

    def read(self, op: Op) -> RecipeCoroutine:
        """The values of all protected znodes, in the order in which they are written."""
        values = []
        for path in self.protected_paths(op):
            last_result = yield from self.read_znode(path)
            if last_result.type != OK and last_result.code != "no-node":
                return propagate_failure(op, last_result)
            values.append(last_result.value[0][1] if last_result.type == OK else None)
        if self.session_lost:
            return fail(op, ["unavailable", "the session ended while it read"])
        return complete_ok(op, values, last_result)

    def repair(self, op: Op) -> RecipeCoroutine:
        """Finish what the holder before has left half done: all that is unlike the first znode,
        which is always written first, is made like it. Ok with how many were put right."""
        first, repaired = None, 0
        for i, path in enumerate(self.protected_paths(op)):
            last_result = yield from self.read_znode(path)
            if last_result.type != OK and last_result.code != "no-node":
                return propagate_failure(op, last_result)
            value = last_result.value[0][1] if last_result.type == OK else None
            if i == 0:
                first = value
            elif value != first:
                if self.session_lost:
                    return fail(op, ["unavailable", "the session ended while it repaired"])
                last_result = yield from self.write_znode(path, first)
                if last_result.type != OK:
                    return propagate_failure(op, last_result)
                repaired += 1
        return complete_ok(op, repaired, last_result)

    # --- the protected znodes

    def protected_paths(self, op: Op) -> list[str]:
        """The protected znodes of the lock that an operation names."""
        return [f"/data-{op.key}-{name}" for name in PART_NAMES[: self.settings.parts]]

    def read_znode(self, path: str) -> RecipeSubroutine:
        """getData; again, in a new session if need be, where it could not be asked."""
        for _ in range(MAX_STEP_ATTEMPTS):
            response: Op = yield SubOp("getData", path)
            if response.type == OK or response.code == "no-node":
                break
            if self.must_stop:
                break
            yield RecipeSleep(RETRY_DELAY)
        return response

    def write_znode(self, path: str, value: Any) -> RecipeSubroutine:
        """Make a znode [token, value], by its guard if there is one."""
        assert self.token is not None
        for _ in range(MAX_STEP_ATTEMPTS):
            response = yield from self.read_znode(path)
            if response.type != OK and response.code != "no-node":
                return response
            if self.must_stop:
                return fail(response, ["unavailable", "the session had ended"])
            if response.type == FAIL:
                write_result: Op = yield SubOp("create", [path, [self.token, value]])
            elif self.settings.fencing and response.value[0][0] > self.token:
                return fail(response, ["refused", "by the guard: the register has a newer token"])
            else:
                version = response.value[1]["version"] if self.settings.fencing else ANY_VERSION
                write_result = yield SubOp("setData", [path, [self.token, value], version])
            if write_result.code not in ("bad-version", "node-exists", "no-node"):
                return write_result
        return write_result


def create_if_missing(op: Op, path: str, data: Any = None) -> RecipeCoroutine:
    """Create a znode that all clients need, unless it is there."""
    created: Op = yield SubOp("create", [path, data])
    return ok(op) if created.code in (None, "node-exists") else propagate_failure(op, created)


def is_session_end(event: Op) -> bool:
    """Whether an observed line says that a session has ended."""
    return event.f == "session" and event.value in SESSION_END_STATES


def complete_ok(op: Op, value: Any, last_result: Op) -> Op:
    """The ok of a recipe's operation, with the witness of the last thing that it did."""
    return ok(
        op, value, node=last_result.node, session=last_result.session, position=last_result.position
    )


def propagate_failure(op: Op, last_result: Op) -> Op:
    """The completion of a recipe's operation of which one step did not come out ok."""
    finish = info if last_result.type == INFO else fail
    return finish(
        op,
        last_result.error,
        node=last_result.node,
        session=last_result.session,
        position=last_result.position,
    )


class RecipeClientWrapper(Struct, frozen=True):
    """Workload.wrap: puts a recipe's client around the system's. `settings` are the recipe's own."""

    recipe: Callable[[ClientStateMachine, NodeId, Random, Any], ClientStateMachine]
    settings: Any

    def __call__(
        self, inner: ClientStateMachine, client_id: NodeId, rng: Random
    ) -> ClientStateMachine:
        """The recipe's client around the system's client `inner`."""
        return self.recipe(inner, client_id, rng, self.settings)


class OpAdapter(RecipeClient):
    """A client that says a workload's operations in the system's own words. `settings` are what all
    clients of the workload are told."""

    def __init__(
        self, inner: ClientStateMachine, client_id: NodeId, rng: Random, settings: Any = None
    ) -> None:
        super().__init__(inner, 60 * SECOND)  # the system's client gives up sooner
        self.client_id = client_id
        self.settings = settings


NEMESIS_BIT = 1
FINAL_ACQUIRE_ATTEMPTS = 5  # of a lock's last acquire


class LockOpGenerator:
    """Makes the clients' operations, and is told (`on_event`) how each ended.

    A process acquires one of the locks `keys`, does `inside` there and releases it. Where the
    acquire does not come out ok it begins anew. Written values are counted up, so that none is
    written twice. Anybody whose process knows nothing of is idle. `acquire_f` and `release_f` are the
    names of the first and the last operation of a circle.
    """

    acquire_f = "acquire"
    release_f = "release"

    def __init__(self, keys: Sequence[Any], critical_ops: Sequence[str], rng: Random) -> None:
        self._keys, self._critical_ops, self._rng = keys, critical_ops, rng
        self._values = count(1)
        # by process, in its critical section: what to do
        self._remaining_ops: dict[Any, list[str]] = {}
        self._key_by_process: dict[Any, Any] = {}  # by process: the lock it holds or asks for

    def __call__(self, ctx: gen.Context) -> Op | None:
        """The next operation, of any process that is free: so idle ones soon queue up."""
        free = [ctx.processes[bit] for bit in bit_indices(ctx.free & ~NEMESIS_BIT)]
        process = free[ctx.pick_index(len(free))]
        if (op := self.next_op_for(process)) is not None:
            return op
        return self.start_acquire(process, self._keys[int(self._rng.random() * len(self._keys))])

    def start_acquire(self, process: Any, key: Any) -> Op:
        """The op that acquires this lock for a process."""
        self._key_by_process[process] = key
        self._remaining_ops[process] = [self.acquire_f]  # until it is heard of
        return invoke(self.acquire_f, process=process, key=key)

    def next_op_for(self, process: Any) -> Op | None:
        """The next operation of a process in its critical section; None for any other."""
        if not self._remaining_ops.get(process):
            return None
        f = self._remaining_ops[process][0]
        value = next(self._values) if f == "write" else None
        return invoke(f, value, process=process, key=self._key_by_process[process])

    def on_event(self, event: Op) -> None:
        """Go on with the next of its circle, or begin anew."""
        process = event.process
        if event.type == INVOKE or not isinstance(process, int):
            return
        if event.type == INFO:
            self._remaining_ops.pop(process, None)
        elif event.f == self.acquire_f:
            self._remaining_ops[process] = (
                [*self._critical_ops, self.release_f] if event.type == OK else []
            )
        elif self._remaining_ops.get(process):
            self._remaining_ops[process] = self._remaining_ops[process][1:]

    def abandon_cycle(self, process: Any) -> None:
        """A process has nothing left to do in its circle, and begins anew."""
        self._remaining_ops.pop(process, None)

    def next_final_release(self, ctx: gen.Context) -> Op | None:
        """For the end of a run: a release for each process that may still hold a lock, then None.
        What ended after the time was up has not been heard of, so some hold nothing."""
        for bit in bit_indices(ctx.free & ~NEMESIS_BIT):
            process = ctx.processes[bit]
            if self._remaining_ops.pop(process, None):
                return invoke(self.release_f, process=process, key=self._key_by_process[process])
        return None


class FinalLockOpGenerator:
    """For the end of a run: one thread acquires, uses and releases each lock once more, in at most
    TRIES tries."""

    def __init__(self, lock_ops: LockOpGenerator, keys: Sequence[Any]) -> None:
        self._lock_ops = lock_ops
        self._pending_keys = [key for key in keys for _ in range(FINAL_ACQUIRE_ATTEMPTS)]

    def __call__(self, ctx: gen.Context) -> Op | None:
        """The thread's next operation."""
        process = next(ctx.processes[bit] for bit in bit_indices(ctx.free))
        if (op := self._lock_ops.next_op_for(process)) is not None:
            return op
        if not self._pending_keys:
            return None
        return self._lock_ops.start_acquire(process, self._pending_keys.pop(0))

    def on_event(self, event: Op) -> None:
        """A lock that was acquired need not be tried again."""
        self._lock_ops.on_event(event)
        if event.f == self._lock_ops.acquire_f and event.type == OK:
            self._pending_keys = [key for key in self._pending_keys if key != event.key]


def final_lock_generator(lock_ops: LockOpGenerator, keys: Sequence[Any]) -> gen.Generator:
    """What clients do after all is healed: locks are given back, then each is used once more."""
    final_ops = FinalLockOpGenerator(lock_ops, keys)
    return gen.phases(
        gen.to_generator(lock_ops.next_final_release),
        gen.on_threads([0], FeedbackGenerator(final_ops, gen.to_generator(final_ops))),
    )
