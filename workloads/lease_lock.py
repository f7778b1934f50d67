"""The workload `lease-lock`: a lock that the system itself has, which lasts as long as a lease.

Clients ask the system for the lock (`lock`), write to the register that it protects while they hold
it, and give it back (`unlock`). A holder that stands still, or whose server does, may lose the lock
and not know: the lease runs out, another gets the lock, and then the first one's write arrives.
Without a fence nothing keeps it out. With `fenced` a write is one transaction with the question
whether the lock's own key is there still.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Annotated

from msgspec import Meta, Struct

from weaklink.checker.zookeeper_recipes.lock import LockRecipeChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.options import Count, Duration
from weaklink.harness.client.composite_ops import RecipeCoroutine, RecipeSleep, SubOp
from weaklink.harness.contracts.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, Op, fail, info
from weaklink.workloads.register import FeedbackGenerator
from weaklink.workloads.zookeeper_recipes.critical_section import (
    LockOpGenerator,
    OpAdapter,
    RecipeClientWrapper,
    complete_ok,
    final_lock_generator,
)


class LeaseLockSettings(Struct, frozen=True):
    """The behaviour of lock holders: whether writes are fenced, and how long (ns) each takes."""

    fenced: bool
    hold_time: Nanos


class LeaseLockClient(OpAdapter):
    """A client that holds one lock at a time."""

    _token: int | None = None  # None: it holds nothing

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Acquire, write or release."""
        if op.f == "acquire":
            acquired: Op = yield SubOp("lock", key=op.key)
            if acquired.type != OK:
                return _propagate_failure(op, acquired)
            self._token = acquired.value["token"]
            return complete_ok(op, {"token": self._token, "requests": 1, "events": 0}, acquired)
        if self._token is None:
            return fail(op, ["not-asked", "it does not hold the lock"])
        if op.f == "release":
            self._token = None
            released: Op = yield SubOp("unlock", key=op.key)
            return (
                complete_ok(op, {"requests": 1}, released)
                if released.type == OK
                else _propagate_failure(op, released)
            )
        yield RecipeSleep(self.settings.hold_time)
        f = "write-locked" if self.settings.fenced else "write"
        value = [self._token, op.value]
        written: Op = yield SubOp(f, value, key=f"under-{op.key}")
        return (
            complete_ok(op, value, written)
            if written.type == OK
            else _propagate_failure(op, written)
        )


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
    keys, settings = (
        numbered_keys(options.keys),
        LeaseLockSettings(options.fenced, options.hold_time),
    )
    source = LockOpGenerator(keys, ["write"] * options.writes, rng)
    return Workload(
        name="lease-lock",
        required_operations=frozenset(
            {"lock", "unlock", "write-locked" if options.fenced else "write"}
        ),
        generator=FeedbackGenerator(source, gen.to_generator(source)),
        final_generator=final_lock_generator(source, keys),
        checkers={"lock": LockRecipeChecker(fenced=False)},
        wrap_client=RecipeClientWrapper(LeaseLockClient, settings),
        workload_operations=frozenset({"acquire", "write", "release"}),
    )
