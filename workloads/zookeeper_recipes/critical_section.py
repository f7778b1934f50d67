"""Critical sections of the lock recipes, and helpers that other workloads share.

A lock protects `parts` znodes, named `/data-<key>-a`, `-b` and so on. Each holds `[token, value]`.
The holder writes them one at a time, in that order. A lock does not provide atomicity, so a crash
can leave the update incomplete. With fencing, a write is rejected if the znode has a higher token;
this uses `getData` followed by a conditional `setData`.

A holder that is paused beyond its session timeout deliberately continues in a new session, as if it
still held the lock. This is the bug that fencing protects against. A holder that writes several
znodes does check for session expiry before each write.

`RecipeClientWrapper` wraps the system's client in a recipe's client. `LockOpGenerator` takes each
process through cycles of acquire, work and release.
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
from weaklink.harness.clients.composite_ops import (
    CrashClient,
    PauseClient,
    RecipeClient,
    RecipeCoroutine,
    RecipeSleep,
    SubOp,
)
from weaklink.harness.clients.served import Outcome, classify_outcome
from weaklink.harness.generator.base import bit_indices
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, Op, fail, info, invoke, ok
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.workloads.register import FeedbackGenerator
from weaklink.workloads.zookeeper_recipes.options import HolderOptions

ANY_VERSION = -1  # Disables the version check.
PART_NAMES = "abcdefgh"  # The suffixes of the protected znodes, in write order.
RETRY_DELAY = 50 * MS  # The delay after a transient failure.
MAX_STEP_ATTEMPTS = 20
CONFLICT_CODES = ("bad-version", "node-exists")  # Another client wrote first.
SESSION_END_STATES = ("expired", "closed")

RecipeSubroutine = Generator[Any, Op, Op]  # A subroutine that returns the result of one step.


class LockHolderSettings(Struct, frozen=True):
    """The behavior of lock clients.

    Times are in nanoseconds. The probabilities apply to each write in a critical section.
    """

    fencing: bool = True
    pause_probability: float = 0.0
    pause_duration: Nanos = 0
    crash_probability: float = 0.0
    parts: int = 1
    retry_timeout: Nanos = 0  # How long an acquire waits.
    op_timeout: Nanos = 0  # The time limit for a whole operation.
    hold_time: Nanos = 0  # The duration of the `work` operation.


def holder_settings_kwargs(options: HolderOptions, margin: Nanos = 30 * SECOND) -> dict[str, Any]:
    """Convert a workload's options to keyword arguments for `LockHolderSettings`.

    A simulated client pause is set to outlast the session timeout, so that the client loses its
    lock. The timeout of an operation is the sum of the retry timeout, one pause and `margin`.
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
    """The base class of lock clients, with the operations that run while the lock is held.

    `rng` decides when it simulates a pause or a crash, with the probabilities in `settings`.
    """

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
        self.token: int | None = None  # The fencing token, or None if the lock is not held.
        self.session: Any = None  # The session that owns the lock znode.

    # --- session state

    def reset_session(self) -> None:
        """Discard all pending events, and forget which ZooKeeper session held the lock."""
        self.clear_mailbox()
        self.session = None

    def discard_watch_events(self) -> None:
        """Discard the ZooKeeper events that this client has received but not yet handled.

        An event that reports the end of the lock's session is kept, because it means that the lock
        is lost.
        """
        self.mailbox = deque(event for event in self.mailbox if self._is_own_session_end(event))

    @property
    def session_lost(self) -> bool:
        """Whether the session that owns the lock znode has ended, which releases the lock."""
        return any(self._is_own_session_end(event) for event in self.mailbox)

    @property
    def must_stop(self) -> bool:
        """Whether the client must abandon its critical section because its session has ended."""
        return self.settings.parts > 1 and self.session_lost

    def _is_own_session_end(self, event: Op) -> bool:
        """Return whether `event` reports the end of the ZooKeeper session that holds the lock."""
        return (
            self.session is not None
            and is_session_end(event)
            and event.session in (self.session, UNSET)
        )

    # --- the operations

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Run a lock operation. All but `acquire` and `prepare` fail unless the lock is held."""
        if op.f == "acquire":
            return (yield from self.acquire(op))
        if op.f == "prepare":
            return (yield from self.prepare(op))
        if self.token is None:
            return fail(op, ["not-sent", "the client does not hold the lock"])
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
        """Create any znodes that all clients of the lock share. By default there are none."""
        yield RecipeSleep(0)
        return ok(op)

    def acquire(self, op: Op) -> RecipeCoroutine:
        """Acquire the lock, and return a completion that holds the fencing token.

        The completion also counts the ZooKeeper requests and watch events that this took.
        """
        raise NotImplementedError

    def release(self, op: Op) -> RecipeCoroutine:
        """Release the lock."""
        raise NotImplementedError

    def complete_acquire(self, op: Op, token: int, last_result: Op) -> Op:
        """Store the fencing token, and return the ok completion of the acquire `op`.

        `last_result` is the response that granted the lock. Its node, session and zxid are
        recorded.
        """
        self.token = token
        value = {"token": token, "requests": self.request_count, "events": self.event_count}
        return complete_ok(op, value, last_result)

    def write(self, op: Op) -> RecipeCoroutine:
        """Write the value to each protected znode, possibly injecting a client crash or pause.

        On success, complete with `[token, value]` at the zxid of the last write.
        """
        rng = self.rng
        settings = self.settings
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
        """Return the completion of a write that was interrupted by the end of its session.

        A write updates several znodes in turn, and `parts_written` counts those already updated.
        The completion is `fail` if that count is 0, and otherwise `info` (indeterminate).
        """
        if not parts_written:
            return fail(op, ["unavailable", "the session had ended, so the lock was lost"])
        return info(
            op,
            [
                "unavailable",
                f"the session ended after {parts_written} of {self.settings.parts} znodes",
            ],
        )

    def read(self, op: Op) -> RecipeCoroutine:
        """Read the znodes that the lock protects, and complete with the list of their values.

        A missing znode has the value None.
        """
        values = []
        for path in self.protected_paths(op):
            last_result = yield from self.read_znode(path)
            if last_result.type != OK and last_result.code != "no-node":
                return propagate_failure(op, last_result)
            values.append(last_result.value[0][1] if last_result.type == OK else None)
        if self.session_lost:
            return fail(op, ["unavailable", "the session ended during the read"])
        return complete_ok(op, values, last_result)

    def repair(self, op: Op) -> RecipeCoroutine:
        """Complete an update that the previous holder left unfinished.

        The first znode is always written first, so its value is copied to any znode that differs.
        The completion's value is the number of znodes repaired.
        """
        first = None
        repaired = 0
        for i, path in enumerate(self.protected_paths(op)):
            last_result = yield from self.read_znode(path)
            if last_result.type != OK and last_result.code != "no-node":
                return propagate_failure(op, last_result)
            value = last_result.value[0][1] if last_result.type == OK else None
            if i == 0:
                first = value
            elif value != first:
                if self.session_lost:
                    return fail(op, ["unavailable", "the session ended during the repair"])
                last_result = yield from self.write_znode(path, first)
                if last_result.type != OK:
                    return propagate_failure(op, last_result)
                repaired += 1
        return complete_ok(op, repaired, last_result)

    # --- the protected znodes

    def protected_paths(self, op: Op) -> list[str]:
        """Return the paths of the znodes that the lock `op.key` protects."""
        return [f"/data-{op.key}-{name}" for name in PART_NAMES[: self.settings.parts]]

    def read_znode(self, path: str) -> RecipeSubroutine:
        """Call `getData`, and retry transient failures, in a new session if necessary."""
        for _ in range(MAX_STEP_ATTEMPTS):
            response: Op = yield SubOp("getData", path)
            if response.type == OK or response.code == "no-node":
                break
            if self.must_stop:
                break
            yield RecipeSleep(RETRY_DELAY)
        return response

    def write_znode(self, path: str, value: Any) -> RecipeSubroutine:
        """Write `[fencing token, value]` to a znode, and return the last response.

        If fencing is enabled, the write fails if the znode already holds a newer token.
        """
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
                return fail(
                    response, ["refused", "fenced off: the register has a newer token"], served=True
                )
            else:
                version = response.value[1]["version"] if self.settings.fencing else ANY_VERSION
                write_result = yield SubOp("setData", [path, [self.token, value], version])
            if write_result.code not in ("bad-version", "node-exists", "no-node"):
                return write_result
        return write_result


def create_if_missing(op: Op, path: str, data: Any = None) -> RecipeCoroutine:
    """Create a znode, and complete `op` as ok if it was created or already existed."""
    created: Op = yield SubOp("create", [path, data])
    return ok(op) if created.code in (None, "node-exists") else propagate_failure(op, created)


def is_session_end(event: Op) -> bool:
    """Return whether `event` reports that a session has expired or was closed."""
    return event.f == "session" and event.value in SESSION_END_STATES


def complete_ok(op: Op, value: Any, last_result: Op) -> Op:
    """Return an ok completion of `op` with the result `value`.

    `last_result` is the response to the last ZooKeeper request that `op` needed. The completion
    copies that response's node, session and position (zxid).
    """
    return ok(
        op, value, node=last_result.node, session=last_result.session, position=last_result.position
    )


def propagate_failure(op: Op, last_result: Op) -> Op:
    """Return a fail or info completion of `op`, after one of its requests failed.

    `last_result` is the response to that ZooKeeper request. The completion is `info` if the
    response is `info`, and otherwise `fail`. It copies the response's error, node, session and
    position (zxid), and whether it was served.
    """
    finish = info if last_result.type == INFO else fail
    return finish(
        op,
        last_result.error,
        served=last_result.served,
        node=last_result.node,
        session=last_result.session,
        position=last_result.position,
    )


class RecipeClientWrapper(Struct, frozen=True):
    """A `Workload.wrap_client` function that creates the client `recipe` with `settings`."""

    recipe: Callable[[ClientStateMachine, NodeId, Random, Any], ClientStateMachine]
    settings: Any

    def __call__(
        self, inner: ClientStateMachine, client_id: NodeId, rng: Random
    ) -> ClientStateMachine:
        """Return a recipe client that wraps the system's client, `inner`."""
        return self.recipe(inner, client_id, rng, self.settings)


class OpAdapter(RecipeClient):
    """The base class of clients that translate workload operations into the system's operations.

    All clients of a workload share the same `settings`.
    """

    def __init__(
        self, inner: ClientStateMachine, client_id: NodeId, rng: Random, settings: Any = None
    ) -> None:
        super().__init__(inner, 60 * SECOND)  # The inner client times out first.
        self.client_id = client_id
        self.settings = settings


NEMESIS_BIT = 1
FINAL_CONTENDERS = 6
FINAL_ACQUIRE_ATTEMPTS = 5  # Per lock, at the end of a run.


class LockOpGenerator:
    """Generates lock cycles for each process, and advances them as `on_event` reports outcomes.

    In a cycle, a process acquires one of the locks in `keys`, runs `critical_ops`, and releases the
    lock. If the acquire does not succeed, the process starts a new cycle. Written values are
    unique. A process with no remaining operations is idle. `acquire_f` and `release_f` name the
    first and last operations of a cycle.

    `critical_ops` names the operations that a client runs, in order, while it holds the lock.
    """

    acquire_f = "acquire"
    release_f = "release"

    def __init__(self, keys: Sequence[Any], critical_ops: Sequence[str], rng: Random) -> None:
        self._keys = keys
        self._critical_ops = critical_ops
        self._rng = rng
        self._values = count(1)
        # The operations that remain in each process's current cycle.
        self._remaining_ops: dict[Any, list[str]] = {}
        self._key_by_process: dict[Any, Any] = {}  # The lock that each process holds or awaits.
        self._maybe_held: set[Any] = set()  # The locks that may have been left behind.
        self._was_busy = False  # Whether the system has rejected an acquire, and so queues none.
        self.acquired_count = 0

    def __call__(self, ctx: gen.Context) -> Op | None:
        """Return a free client's next lock operation: acquire, protected work, or release."""
        free = [ctx.processes[bit] for bit in bit_indices(ctx.free & ~NEMESIS_BIT)]
        process = free[ctx.pick_index(len(free))]
        if (op := self.next_op_for(process)) is not None:
            return op
        return self.start_acquire(process, self._keys[int(self._rng.random() * len(self._keys))])

    def start_acquire(self, process: Any, key: Any) -> Op:
        """Return an operation in which `process` acquires the lock `key`.

        This starts a new sequence of acquire, critical section and release for the process.
        """
        self._key_by_process[process] = key
        self._remaining_ops[process] = [self.acquire_f]  # Replaced when the acquire completes.
        return invoke(self.acquire_f, process=process, key=key)

    def next_op_for(self, process: Any) -> Op | None:
        """Return the next operation in the critical section of the client `process`.

        A process acquires a lock, does some work, and releases the lock. Return None if `process`
        has no step of that sequence left.
        """
        if not self._remaining_ops.get(process):
            return None
        f = self._remaining_ops[process][0]
        value = next(self._values) if f == "write" else None
        return invoke(f, value, process=process, key=self._key_by_process[process])

    def get_next_step(self, process: Any) -> str | None:
        """Return the name of the next operation in the cycle of `process`, if it has one."""
        remaining = self._remaining_ops.get(process)
        return remaining[0] if remaining else None

    def on_event(self, event: Op) -> None:
        """Advance a process to its next lock operation when its current one completes.

        After an unsuccessful acquire or any indeterminate outcome, the process starts over.
        """
        process = event.process
        if event.type == INVOKE or not isinstance(process, int):
            return
        self._track_abandoned_locks(event)
        if event.type == INFO:
            self._remaining_ops.pop(process, None)
        elif event.f == self.acquire_f:
            if event.type == OK:
                self.acquired_count += 1
                self._remaining_ops[process] = [*self._critical_ops, self.release_f]
            else:
                self._remaining_ops[process] = []
        elif self._remaining_ops.get(process):
            self._remaining_ops[process] = self._remaining_ops[process][1:]

    def _track_abandoned_locks(self, event: Op) -> None:
        if event.type == INFO or (event.f == self.release_f and classify_outcome(event).is_failure):
            self._maybe_held.add(event.key)
        elif event.f == self.acquire_f and classify_outcome(event) is Outcome.REJECTED:
            self._was_busy = True

    def abandon_cycle(self, process: Any) -> None:
        """Cancel the remaining steps of the critical section of the client `process`.

        The next operation of that process will be a new acquire.
        """
        self._remaining_ops.pop(process, None)

    def next_final_release(self, ctx: gen.Context) -> Op | None:
        """Return an operation that releases a lock at the end of the run, or None.

        The operation is for an idle process that has not finished its critical section. The result
        is None if there is no such process.

        The process may not actually hold the lock, because completions after the time limit are not
        reported to this generator.
        """
        for bit in bit_indices(ctx.free & ~NEMESIS_BIT):
            process = ctx.processes[bit]
            if self._remaining_ops.pop(process, None):
                return invoke(self.release_f, process=process, key=self._key_by_process[process])
        return None

    def make_service_sequence(
        self, lease: Nanos | None, *, has_holder_faults: bool = False, has_sessions: bool = True
    ) -> ServiceSequence:
        """Return the sequence that acquires a lock, works under it, and releases it.

        Args:
            lease: For how long a vanished client keeps the lock, in nanoseconds, or None if the
                lock is not known to expire.
            has_holder_faults: Whether holders pause or crash at random while they work. That work
                has no known answer, and is left out.
            has_sessions: Whether a vanished client also stops waiting for the lock. Otherwise a
                server that queues acquires may grant each abandoned one a whole lease, in turn.
        """
        critical_ops = () if has_holder_faults else dict.fromkeys(self._critical_ops)

        def check_service(key: Any) -> ServiceSteps:
            doubt = ""
            if lease is None and key in self._maybe_held:
                doubt = "a client whose request failed may hold the lock forever"
            elif key in self._maybe_held and not (has_sessions or self._was_busy):
                doubt = "each acquire that timed out may still get the lock for a whole lease"
            acquire = yield ServiceStep(invoke(self.acquire_f, key=key), may_be_rejected=doubt)
            holder = acquire.invoke.process
            release = invoke(self.release_f, key=key)
            value = next(self._values)
            for f in critical_ops:
                request = invoke(f, value if f == "write" else None, key=key)
                yield ServiceStep(request, client=holder, cleanup=release)
            if "write" in critical_ops:  # The checkers only verify the order of the writes.
                read = invoke("read", key=key)
                yield ServiceStep(
                    read, lambda parts: value in parts, client=holder, cleanup=release
                )
            yield ServiceStep(release, client=holder)

        releases = gen.concat(self.next_final_release, gen.synchronize(None))
        return ServiceSequence(
            check_service,
            lambda: self._keys,
            lease=lease or 0,
            wind_down=FeedbackGenerator(self, releases),
            on_completion=self._track_abandoned_locks,
        )


class FinalLockOpGenerator:
    """Generates one last cycle on each lock, from a single thread, at the end of a run.

    Each acquire is attempted at most `FINAL_ACQUIRE_ATTEMPTS` times.
    """

    def __init__(self, lock_ops: LockOpGenerator, keys: Sequence[Any]) -> None:
        self._lock_ops = lock_ops
        self._pending_keys = [key for key in keys for _ in range(FINAL_ACQUIRE_ATTEMPTS)]

    def __call__(self, ctx: gen.Context) -> Op | None:
        """Return the next operation of the run's final phase, or None when it is over.

        In the final phase, each lock is acquired, used and released once more.
        """
        process = next(ctx.processes[bit] for bit in bit_indices(ctx.free))
        if (op := self._lock_ops.next_op_for(process)) is not None:
            return op
        if not self._pending_keys:
            return None
        return self._lock_ops.start_acquire(process, self._pending_keys.pop(0))

    def on_event(self, event: Op) -> None:
        """Update the generator's state when a lock operation completes.

        Each lock has several acquire attempts queued. A successful acquire cancels the remaining
        attempts for that lock.
        """
        self._lock_ops.on_event(event)
        if event.f == self._lock_ops.acquire_f and event.type == OK:
            self._pending_keys = [key for key in self._pending_keys if key != event.key]


def final_lock_generator(
    lock_ops: LockOpGenerator, keys: Sequence[Any], min_acquires: int = 0
) -> gen.Generator:
    """Return a generator for the end of a run: release all locks, then take each once more.

    `lock_ops` is the workload's main generator, which knows the holders. `keys` are the locks.
    In between, a few clients contend for one lock until `min_acquires` acquires have succeeded.
    """
    attempts = count()

    def contend(ctx: gen.Context) -> Op | None:
        process = ctx.processes[bit_indices(ctx.free)[0]]
        if (op := lock_ops.next_op_for(process)) is not None:
            return op
        if lock_ops.acquired_count >= min_acquires or next(attempts) >= 2 * min_acquires:
            return None
        return lock_ops.start_acquire(process, keys[0])

    contention = FeedbackGenerator(lock_ops, gen.each_thread(contend))
    final_ops = FinalLockOpGenerator(lock_ops, keys)
    return gen.phases(
        gen.to_generator(lock_ops.next_final_release),
        gen.on_threads(range(FINAL_CONTENDERS), contention),
        gen.on_threads([0], FeedbackGenerator(final_ops, gen.to_generator(final_ops))),
    )
