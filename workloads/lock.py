"""The `lock` workload, for a system that has the operations `acquire` and `release`."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any, Literal

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from weaklink.checker.properties.mutex import MutexChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Count, Duration, PositiveDuration
from weaklink.harness.clients.composite_ops import CrashClient, RecipeCoroutine, RecipeSleep, SubOp
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, ok
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.workloads.lock_holds import HoldScheduler
from weaklink.workloads.zookeeper_recipes.critical_section import (
    RETRY_DELAY,
    LockOpGenerator,
    OpAdapter,
    RecipeClientWrapper,
    complete_ok,
    propagate_failure,
)

WORK_TIME = 20 * MS
RELEASE_RETRY_TIMEOUT = 5 * SECOND  # How long to retry a release that was never delivered.


class MutexSettings(Struct, frozen=True):
    """How long the operation `work` takes, in nanoseconds."""

    hold_time: Nanos


class MutexClient(OpAdapter):
    """A client that holds one lock at a time, and releases it with the token from its acquire."""

    _token: Any = None

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Run an `acquire`, `work`, `release` or `abandon` operation."""
        if op.f == "abandon":  # A client that lives on might renew its lease.
            yield CrashClient()
        if op.f == "work":
            yield RecipeSleep(self.settings.hold_time)
            return ok(op)
        if op.f == "acquire":
            acquired: Op = yield SubOp("acquire", key=op.key)
            self._token = acquired.value
            return (
                complete_ok(op, acquired.value, acquired)
                if acquired.type == OK
                else propagate_failure(op, acquired)
            )
        while True:
            released: Op = yield SubOp("release", self._token, key=op.key)
            if released.type == OK:
                return complete_ok(op, self._token, released)
            if released.code != "unavailable" or self.now > now + RELEASE_RETRY_TIMEOUT:
                return propagate_failure(op, released)
            yield RecipeSleep(RETRY_DELAY)


class MutexOptions(WorkloadOptions):
    """Acquire, hold and release locks, and check mutual exclusion.

    Attributes:
        keys: The number of locks.
        hold_time: How long a client holds a lock. By default, holds vary: some span a fault, and
            some outlast the lease, which must then expire.
        lease: The time after which a lock expires, or `session` if it is released when its
            holder's connection closes. By default a lock never expires.
        fencing: Whether `acquire` returns a fencing token, which must increase with each holder.
    """

    keys: Count = 1
    hold_time: Duration | UnsetType = UNSET
    lease: Literal["session"] | PositiveDuration | UnsetType = UNSET
    fencing: bool = False


def build_lock_workload(options: MutexOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of clients that take turns holding a lock."""
    keys = numbered_keys(options.keys)
    lease = options.lease if isinstance(options.lease, int) else None
    is_session_bound = options.lease == "session"
    source = LockOpGenerator(keys, ["work"], rng)
    # A fault may end a session unnoticed, and the release may succeed all the same.
    varies_holds = options.hold_time is UNSET and not is_session_bound
    settings = MutexSettings(WORK_TIME if options.hold_time is UNSET else options.hold_time)
    checker = MutexChecker(lease, session_bound=is_session_bound, fencing=options.fencing)
    scheduler = HoldScheduler(source, len(nodes), lease, varies_holds=varies_holds)
    sequence = source.make_service_sequence(
        0 if is_session_bound else lease, has_sessions=is_session_bound
    )
    wind_down = gen.phases(scheduler.next_abandon, sequence.wind_down)
    return Workload(
        name="lock",
        required_operations=frozenset({"acquire", "release"}),
        generator=scheduler,
        final_generator=scheduler.make_contention(keys),
        checkpoint_reads=lambda: scheduler.make_contention(keys),
        judges_checkpoints=True,
        checkers={"lock": checker},
        wrap_client=RecipeClientWrapper(MutexClient, settings),
        workload_operations=frozenset({"acquire", "release"}),
        service_sequence=replace(sequence, wind_down=wind_down),
        keys=len(keys),
    )
