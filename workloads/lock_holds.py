"""Decide for how long each client of the `lock` workload holds its lock.

A forgotten lock shows only if its holder keeps it through the fault, and if its lease has not run
out by the time that the system serves again. So holders change often, and the one that has the lock
when a fault begins keeps it. Clients do not see the nemesis: to them, a fault begins when a node
that has served them fails a request.

A holder that *overstays* its lease releases the lock only after another client has got it.
Otherwise it abandons the lock, so that a lease that never expires fails the service check.

Most holds last under half a second, and one that spans a fault lasts some seconds. A holder
overstays once in four leases, and during each fault if the lease is at most 3 s.

A waiting holder has no pending operation, so the workload can stop at any moment.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from msgspec import Struct

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.clients.served import Outcome, classify_outcome
from weaklink.harness.generator.base import bit_indices
from weaklink.harness.generator.script import EventTap
from weaklink.harness.history.op import FAIL, INVOKE, OK, Op, ProcessId, invoke
from weaklink.harness.plan.schema import DEFAULT_MIN_OK_OPS
from weaklink.workloads.zookeeper_recipes.critical_section import LockOpGenerator

BACKOFF = 100 * MS  # After a failed acquire.
ORDINARY_HOLD = 400 * MS
SPANNING_HOLD = 3 * SECOND  # From the first failed request. Most failovers are shorter.
MAX_WAIT_FOR_NODE = 10 * SECOND  # A release through a failing node could leave the lock behind.
# The lock must change hands often enough even in a short run. Later, every other hold is brief.
FIRST_BRIEF_HOLDS = DEFAULT_MIN_OK_OPS + 2
LEASES_BETWEEN_OVERSTAYS = 4  # Unless a fault causes an overstay sooner.


class _Hold(Struct):
    """A client's hold of a lock.

    Attributes:
        node: The index of the client's node.
        until: The earliest time of the release.
        is_brief: Whether the client releases the lock as soon as it has done its work.
        is_long: Whether the hold spans a fault, or outlasts the lease.
        overstays: Whether it outlasts the lease.
        spans_outage: Whether there was a moment in it when no node served.
        is_superseded: Whether another client has acquired the lock since.
    """

    key: Any
    node: int
    start: Nanos
    until: Nanos
    is_brief: bool
    is_long: bool = False
    overstays: bool = False
    spans_outage: bool = False
    is_superseded: bool = False

    @property
    def awaits_expiry(self) -> bool:
        """Whether only the end of the lease may free the lock."""
        return self.overstays and not self.is_superseded


class HoldScheduler:
    """A generator of lock cycles, in which holders go first and release when their time has come.

    Args:
        cycles: Generates the operations of each client.
        node_count: The number of nodes, among which the client threads are divided in turn.
        lease: The time after which a lock expires, if it does.
        varies_holds: If false, all holds are brief.
    """

    wants_events = True

    def __init__(
        self, cycles: LockOpGenerator, node_count: int, lease: Nanos | None, *, varies_holds: bool
    ) -> None:
        self._cycles = cycles
        self._node_count = node_count
        self._lease = lease
        self._varies_holds = varies_holds
        self._holds: dict[ProcessId, _Hold] = {}
        self._release_count = 0
        self._was_brief = False
        self._last_overstay: Nanos = 0
        self._has_tested_expiry = False
        self._serving_nodes: set[int] = set()
        # When each thread, by its bit, sent its pending request to a node that was serving.
        self._sent_at: dict[int, Nanos] = {}
        self._retry_at: dict[int, Nanos] = {}  # For each thread that is backing off.
        # If acquires block instead, long holds would make them time out and leave the lock behind.
        self._denies_acquires = False

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit a holder's next operation if it is due, and otherwise another client's acquire."""
        contenders = ctx.free
        self._retry_at = {bit: time for bit, time in self._retry_at.items() if time > ctx.time}
        for bit in self._retry_at:
            contenders &= ~(1 << bit)
        for process, hold in list(self._holds.items()):
            step = self._cycles.get_next_step(process)
            if step is None:  # It has released the lock, perhaps while the workload was paused.
                del self._holds[process]
                continue
            thread = 1 << ctx.thread_bit(process)
            contenders &= ~thread
            if not ctx.free & thread:
                continue
            if hold.awaits_expiry and ctx.time >= hold.until:
                return self._emit(self._abandon(process), ctx)
            if step != "release" or self._is_due(hold, ctx):
                return self._emit(self._cycles.next_op_for(process), ctx)
        if not contenders:
            return gen.Pending(min(self._retry_at.values(), default=ctx.time + BACKOFF)), self
        return self._emit(self._cycles(ctx.restrict(contenders)), ctx)

    def next_abandon(self, ctx: gen.Context) -> Op | None:
        """Return the `abandon` of a holder that overstays, for a workload that has stopped.

        The service check must then wait for the lease. So once a lease has been left to expire,
        that is repeated only after an outage, in which every node may have forgotten the expiry.
        """
        for process, hold in self._holds.items():
            is_new_test = hold.spans_outage or not self._has_tested_expiry
            if hold.awaits_expiry and is_new_test and self._cycles.get_next_step(process):
                return self._abandon(process)
        return None

    def _abandon(self, process: ProcessId) -> Op:
        self._has_tested_expiry = True
        self._cycles.abandon_cycle(process)
        return invoke("abandon", process=process, key=self._holds.pop(process).key)

    def _emit(self, op: Op | None, ctx: gen.Context) -> gen.GeneratorStep:
        assert op is not None
        return gen.fill_in_op(op, ctx) or gen.PENDING, self

    def _is_due(self, hold: _Hold, ctx: gen.Context) -> bool:
        if hold.is_brief:
            return True
        if ctx.time < hold.until:
            return False
        if hold.is_superseded:
            return True
        if hold.is_long:
            return hold.node in self._serving_nodes or ctx.time >= hold.until + MAX_WAIT_FOR_NODE
        # A request that is still unanswered may be the first sign of a fault.
        return all(ctx.free >> bit & 1 or time > hold.until for bit, time in self._sent_at.items())

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Follow the holders, and the nodes' answers."""
        self._cycles.on_event(event)
        if not event.is_client or event.f in ("work", "abandon"):
            return self
        bit = ctx.thread_bit(event.process)
        node = (bit - 1) % self._node_count
        if event.type == INVOKE:
            if node in self._serving_nodes:
                self._sent_at[bit] = ctx.time
            return self

        self._sent_at.pop(bit, None)
        outcome = classify_outcome(event)
        if outcome.is_served:
            self._serving_nodes.add(node)
        elif node in self._serving_nodes:
            self._serving_nodes.remove(node)
            self._span_fault(ctx.time)
        if event.f == "acquire" and event.type == FAIL:
            self._retry_at[bit] = ctx.time + BACKOFF
            self._denies_acquires |= outcome is Outcome.REJECTED
        elif event.f == "acquire" and event.type == OK:
            self._start_hold(event, node, ctx.time)
        elif event.f == "release":
            self._holds.pop(event.process, None)
            if event.type == OK:
                self._release_count += 1
        return self

    def make_contention(self, keys: Sequence[Any]) -> gen.Generator:
        """Return a generator that asks for each lock through each node, before it releases it.

        The service check has one client at a time, so it would pass a lock that excludes nobody.
        """
        releases = self._cycles.next_final_release
        stages: list[gen.GeneratorLike] = [releases]
        for key in keys:
            for thread in range(self._node_count + 1):
                acquire = gen.once(partial(self._acquire_unless_blocking, key))
                stages.append(gen.on_threads([thread], acquire))
            stages.append(releases)
        return EventTap(gen.phases(*stages), self._cycles.on_event)

    def _acquire_unless_blocking(self, key: Any, ctx: gen.Context) -> Op | None:
        if not self._denies_acquires:
            return None
        return self._cycles.start_acquire(ctx.processes[bit_indices(ctx.free)[0]], key)

    def _start_hold(self, acquire: Op, node: int, now: Nanos) -> None:
        predecessors = [hold for hold in self._holds.values() if hold.key == acquire.key]
        follows_overstay = any(hold.is_long and not hold.is_superseded for hold in predecessors)
        for predecessor in predecessors:
            self._has_tested_expiry |= predecessor.overstays
            predecessor.is_superseded = True
            predecessor.until = now + MS  # A release at the same instant would hide two holders.

        duration = ORDINARY_HOLD if self._lease is None else min(ORDINARY_HOLD, self._lease // 4)
        hold = _Hold(acquire.key, node, now, now + duration, is_brief=False)
        self._holds[acquire.process] = hold
        if follows_overstay:
            return  # It must outlast the late release, and some acquires after that.
        may_last = self._varies_holds and self._denies_acquires and self._was_brief
        hold.is_brief = self._release_count < FIRST_BRIEF_HOLDS or not may_last
        self._was_brief = hold.is_brief
        if hold.is_brief or self._lease is None:
            return
        if now >= self._last_overstay + LEASES_BETWEEN_OVERSTAYS * self._lease:
            self._overstay(hold, self._lease)

    def _span_fault(self, now: Nanos) -> None:
        """Prolong the ordinary holds, because a fault seems to have begun."""
        for hold in self._holds.values():
            hold.spans_outage |= not self._serving_nodes
            if hold.is_brief or hold.is_long:
                continue
            if self._lease and self._lease <= SPANNING_HOLD:
                self._overstay(hold, self._lease)
            else:
                hold.until = now + SPANNING_HOLD
                hold.is_long = True

    def _overstay(self, hold: _Hold, lease: Nanos) -> None:
        """Keep a lock until another client has it, or until it should long have expired."""
        self._last_overstay = hold.start
        hold.until = hold.start + 2 * lease + SECOND
        hold.is_long = True
        hold.overstays = True
