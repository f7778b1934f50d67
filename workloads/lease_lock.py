"""The `lease-lock` workload, which tests a system's built-in, lease-based lock.

Clients acquire the lock (`lock`), write to the register that it protects, and release it
(`unlock`). If a holder or its server is paused, the holder can lose the lock without noticing: the
lease expires, another client acquires the lock, and then the first holder's write arrives. Only
fencing prevents this. With `fenced`, each write is a transaction that also checks that the holder's
lock key still exists.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Annotated

from msgspec import Meta, Struct

from weaklink.checker.zookeeper.recipes.lock import LockRecipeChecker
from weaklink.checker.zookeeper.recipes.tenures import LEASE_VOCABULARY
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.options import Count, Duration
from weaklink.harness.clients.composite_ops import RecipeCoroutine, RecipeSleep, SubOp
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, Op, fail, info
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.workloads.register import FeedbackGenerator
from weaklink.workloads.zookeeper_recipes.critical_section import (
    LockOpGenerator,
    OpAdapter,
    RecipeClientWrapper,
    complete_ok,
    final_lock_generator,
)


class LeaseLockSettings(Struct, frozen=True):
    """Whether writes are fenced, and how long a holder waits before each, in nanoseconds."""

    fenced: bool
    hold_time: Nanos


class LeaseLockClient(OpAdapter):
    """A client that holds one lock at a time."""

    _token: int | None = None  # None if the client does not hold the lock.

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Run an `acquire`, `write`, `read` or `release` operation."""
        if op.f == "acquire":
            acquired: Op = yield SubOp("lock", key=op.key)
            if acquired.type != OK:
                return _propagate_failure(op, acquired)
            self._token = acquired.value["token"]
            return complete_ok(op, {"token": self._token, "requests": 1, "events": 0}, acquired)
        if self._token is None:
            return fail(op, ["not-sent", "the client does not hold the lock"])
        if op.f == "release":
            self._token = None
            released: Op = yield SubOp("unlock", key=op.key)
            if released.type != OK:
                return _propagate_failure(op, released)
            return complete_ok(op, {"requests": 1}, released)
        if op.f == "read":
            read: Op = yield SubOp("read", key=f"under-{op.key}")
            if read.type != OK:
                return _propagate_failure(op, read)
            return complete_ok(op, read.value[1:] if read.value else [None], read)

        yield RecipeSleep(self.settings.hold_time)
        f = "write-locked" if self.settings.fenced else "write"
        value = [self._token, op.value]
        written: Op = yield SubOp(f, value, key=f"under-{op.key}")
        if written.type != OK:
            return _propagate_failure(op, written)
        return complete_ok(op, value, written)


def _propagate_failure(op: Op, response: Op) -> Op:
    return (info if response.type == INFO else fail)(op, response.error, node=response.node)


class LeaseLockOptions(WorkloadOptions):
    """Take the system's own lease-based lock, and write to a register while holding it.

    Attributes:
        keys: The number of locks.
        writes: The number of writes by each holder.
        hold_time: How long a holder waits before each write.
        fenced: Make each write conditional on the lock still being held.
    """

    keys: Count = 2
    writes: Annotated[int, Meta(ge=1, le=100)] = 2
    hold_time: Duration = 200 * MS
    fenced: bool = False


def build_lease_lock_workload(
    options: LeaseLockOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a workload of clients that lock, write and unlock."""
    keys = numbered_keys(options.keys)
    settings = LeaseLockSettings(options.fenced, options.hold_time)
    source = LockOpGenerator(keys, ["write"] * options.writes, rng)
    return Workload(
        name="lease-lock",
        required_operations=frozenset(
            {"lock", "unlock", "read", "write-locked" if options.fenced else "write"}
        ),
        generator=FeedbackGenerator(source, gen.to_generator(source)),
        final_generator=final_lock_generator(source, keys),
        checkers={"lock": LockRecipeChecker(fenced=False, vocab=LEASE_VOCABULARY)},
        judges_checkpoints=True,
        wrap_client=RecipeClientWrapper(LeaseLockClient, settings),
        workload_operations=frozenset({"acquire", "write", "release"}),
        # The system chooses the lease, so `recovery_time` must cover it.
        service_sequence=source.make_service_sequence(lease=0),
    )
