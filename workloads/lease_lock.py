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

from weaklink.checker.zookeeper_recipes.lock import Lock
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.options import Count, Duration
from weaklink.harness.client.composite_ops import Do, Running, Sleep
from weaklink.harness.contracts.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, Op, fail, info
from weaklink.workloads.register import Listening
from weaklink.workloads.zookeeper_recipes.critical_section import (
    Clients,
    Translator,
    Turns,
    done,
    final,
)


class Rules(Struct, frozen=True):
    """The behaviour of lock holders: whether writes are fenced, and how long (ns) each takes."""

    fenced: bool
    hold: Nanos


class LeaseLock(Translator):
    """A client that holds one lock at a time."""

    _token: int | None = None  # None: it holds nothing

    def run(self, op: Op, now: Nanos) -> Running:
        """Acquire, write or release."""
        if op.f == "acquire":
            locked: Op = yield Do("lock", key=op.key)
            if locked.type != OK:
                return _ended(op, locked)
            self._token = locked.value["token"]
            return done(op, {"token": self._token, "requests": 1, "events": 0}, locked)
        if self._token is None:
            return fail(op, ["not-asked", "it does not hold the lock"])
        if op.f == "release":
            self._token = None
            gone: Op = yield Do("unlock", key=op.key)
            return done(op, {"requests": 1}, gone) if gone.type == OK else _ended(op, gone)
        yield Sleep(self.rules.hold)
        f = "write-locked" if self.rules.fenced else "write"
        value = [self._token, op.value]
        wrote: Op = yield Do(f, value, key=f"under-{op.key}")
        return done(op, value, wrote) if wrote.type == OK else _ended(op, wrote)


def _ended(op: Op, last: Op) -> Op:
    return (info if last.type == INFO else fail)(op, last.error, node=last.node)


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


def lease_lock(options: LeaseLockOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of clients that lock, write and unlock."""
    keys, rules = numbered_keys(options.keys), Rules(options.fenced, options.hold_time)
    turns = Turns(keys, ["write"] * options.writes, rng)
    return Workload(
        name="lease-lock",
        needs=frozenset({"lock", "unlock", "write-locked" if options.fenced else "write"}),
        generator=Listening(turns, gen.lift(turns)),
        final=final(turns, keys),
        checkers={"lock": Lock(guarded=False)},
        wrap=Clients(LeaseLock, rules),
        asks=frozenset({"acquire", "write", "release"}),
    )
