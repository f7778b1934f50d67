"""Start the faults once the system serves, and keep clients running until it has recovered."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.generator.base import (
    FOREVER,
    NOTHING,
    Context,
    Generator,
    GeneratorLike,
    GeneratorStep,
    Pending,
    thread_mask,
    to_generator,
)
from weaklink.harness.generator.threads import clients, nemesis
from weaklink.harness.history.op import INVOKE, NEMESIS, OK, Op

MIN_OPS_PER_CLIENT = 5  # The mean number of ok operations per client that shows recovery.
# How many of the latest completions show the current failure rate. A system that lost everything
# ends with about this many records, so the number must not be a common page size.
RECENT_OPS = 33
FAILURE_RATE_TOLERANCE = 1.5  # By what factor that rate may exceed the one before the faults.
PROMPT_RESPONSE = SECOND  # A first response within this time does not shift the faults.


def _is_ok(completion: Op) -> bool:
    return completion.type == OK


class RecoveryObserver(Protocol):
    """Sees every event of a run, and can keep the clients running after the faults."""

    def record(self, event: Op) -> None:
        """Process the next event of the history."""

    def needs_requests(self, now: Nanos) -> bool:
        """Return whether clients should continue at the time `now`."""


class AfterFirstResponse(Struct, frozen=True):
    """Holds back a generator until the system serves a request, and then starts its clock.

    Attributes:
        timeout: When to start even if no request was served.
        origin: The time that is 0 on the inner generator's clock, or -1 while it is held back.
    """

    inner: Generator
    timeout: Nanos
    is_served: Callable[[Op], bool]
    origin: Nanos = -1
    has_started: bool = False

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Return the wrapped generator's next operation, once the system has started serving.

        The result is pending until the system serves a request or `timeout` passes. The wrapped
        generator sees times relative to the start of its own clock, `origin`.
        """
        if self.origin < 0:
            if ctx.time < self.timeout:
                return Pending(self.timeout), self
            return replace(self, origin=ctx.time).op(ctx)
        step = self.inner.op(replace(ctx, time=ctx.time - self.origin if self.has_started else 0))
        if step is None:
            return None
        result, inner = step
        started = replace(self, inner=inner, has_started=True)
        if not isinstance(result, Pending):
            return replace(result, time=ctx.time), started
        wake_at = min(result.at + self.origin, FOREVER)
        if not self.has_started and wake_at <= ctx.time:
            return started.op(ctx)
        return replace(result, at=wake_at), started

    def update(self, ctx: Context, event: Op) -> Generator:
        """Forward a history event to the wrapped generator, and return the updated generator.

        The wrapped generator is held back until the system first serves a request. The event that
        shows this starts the wrapped generator's clock.
        """
        origin, inner = self.origin, self.inner
        if origin < 0 and event.is_client and event.type != INVOKE and self.is_served(event):
            origin = 0 if ctx.time <= PROMPT_RESPONSE else ctx.time
        if inner.wants_events:
            if origin:
                now = ctx.time - origin if origin > 0 else 0
                ctx, event = replace(ctx, time=now), replace(event, time=now)
            inner = inner.update(ctx, event)
        return replace(self, inner=inner, origin=origin)


class FailureRate(Struct, frozen=True):
    """How often requests failed before the first fault, and how often they fail now.

    Attributes:
        recent: One bit for each of the last `RECENT_OPS` completions, which is set for a failure.
    """

    baseline_count: int = 0
    baseline_failures: int = 0
    recent: int = 0

    def record(self, *, has_failed: bool, is_baseline: bool) -> FailureRate:
        """Return a copy of these failure statistics that includes one more completed request.

        `is_baseline` says that the request belongs to the period before the faults, which defines
        the normal failure rate. Failures before the first success do not count toward that rate,
        because the system was still starting.
        """
        is_counted = is_baseline and (self.baseline_count > 0 or not has_failed)
        return FailureRate(
            self.baseline_count + is_counted,
            self.baseline_failures + (is_counted and has_failed),
            (self.recent << 1 | has_failed) % (1 << RECENT_OPS),
        )

    def is_back_to_baseline(self) -> bool:
        """Return whether requests now fail about as rarely as before the faults."""
        baseline = self.baseline_failures / max(self.baseline_count, 1)
        return self.recent.bit_count() <= math.ceil(RECENT_OPS * baseline * FAILURE_RATE_TOLERANCE)


class ServiceCoverage(Struct, frozen=True):
    """What the system served successfully during one phase of a run.

    Attributes:
        fs: The types of operations that were served.
        nodes: The nodes that completed them.
        invoking_threads: The threads that invoked an operation.
        ok_threads: The threads that had an operation served.
        ok_count: The number of served operations.
        invoked_fs: The types of operations that were invoked.
    """

    fs: frozenset[str] = frozenset()
    nodes: frozenset[str] = frozenset()
    invoking_threads: frozenset[int] = frozenset()
    ok_threads: frozenset[int] = frozenset()
    ok_count: int = 0
    invoked_fs: frozenset[str] = frozenset()

    def covers_types(self, other: ServiceCoverage) -> bool:
        """Return whether the types of operations served in `other` were served in this period.

        A type that the workload has not invoked again within `RECENT_OPS` is not awaited.
        """
        missing = other.fs - self.fs
        return not missing or (self.ok_count >= RECENT_OPS and missing.isdisjoint(self.invoked_fs))

    def covers(self, other: ServiceCoverage) -> bool:
        """Return whether clients were served at least as well in this period as in `other`.

        Two conditions must hold:

        - Every type of operation that succeeded in `other` also succeeded in this period.
        - At least as many nodes served requests, or else every active client was served.

        Nodes are compared by count, because the leader may have changed. Serving every client is
        enough, because clients may have failed over to fewer nodes.
        """
        has_nodes = len(self.nodes) >= len(other.nodes)
        serves_all_clients = (
            self.ok_threads >= self.invoking_threads
            and self.ok_count >= MIN_OPS_PER_CLIENT * len(other.ok_threads)
        )
        return self.fs >= other.fs and (has_nodes or serves_all_clients)


class UntilRecovered(Struct, frozen=True):
    """Emits client and nemesis ops, and ends when the system has recovered from the faults.

    `baseline` has the operation types that succeeded until the faults ended, and the nodes and
    threads that were served before the first fault. `after_faults` has what succeeded after the
    faults ended.
    """

    clients: Generator
    nemesis: Generator
    timeout: Nanos
    is_served: Callable[[Op], bool]
    observer: RecoveryObserver | None = None
    types_only: bool = False
    failure_rate: FailureRate = FailureRate()
    baseline: ServiceCoverage = ServiceCoverage()
    after_faults: ServiceCoverage = ServiceCoverage()
    is_before_faults: bool = True
    deadline: Nanos = -1  # -1 until the last nemesis operation has completed.

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the next fault or client op, or end once the system has recovered or timed out."""
        wake_at, faults = self.deadline, self.nemesis
        if wake_at < 0:
            step = faults.op(ctx)
            if step is None and ctx.restrict(thread_mask([NEMESIS])).is_idle:
                return replace(self, deadline=ctx.time + self.timeout).op(ctx)
            fault, faults = step or (Pending(FOREVER), NOTHING)
            if type(fault) is not Pending:
                return fault, replace(self, nemesis=faults)
            wake_at = fault.at
        elif ctx.time >= wake_at or self._has_recovered(ctx.time):
            return None
        step = self.clients.op(ctx)
        if step is None:
            return None if self.deadline >= 0 else (Pending(wake_at), replace(self, nemesis=faults))
        result, next_gen = step
        if type(result) is Pending:
            result = Pending(min(wake_at, result.at))
        return result, replace(self, clients=next_gen, nemesis=faults)

    def _has_recovered(self, now: Nanos) -> bool:
        if self.observer is not None and self.observer.needs_requests(now):
            return False
        if self.types_only:
            return self.after_faults.covers_types(self.baseline)
        return self.after_faults.covers(self.baseline) and self.failure_rate.is_back_to_baseline()

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass on a history event, and track which operations, nodes and clients succeed."""
        if self.observer is not None:
            self.observer.record(event)
        parts = (self.clients, self.nemesis)
        ops, faults = (part.update(ctx, event) if part.wants_events else part for part in parts)
        updated = replace(self, clients=ops, nemesis=faults)
        if event.process == NEMESIS:
            return replace(updated, is_before_faults=False)
        if event.type == INVOKE and self.deadline >= 0:
            coverage = replace(
                self.after_faults,
                invoking_threads=self.after_faults.invoking_threads
                | {ctx.thread_bit(event.process)},
                invoked_fs=self.after_faults.invoked_fs | {event.f},
            )
            return replace(updated, after_faults=coverage)
        if event.type == INVOKE or not event.is_client:
            return updated
        is_served = self.is_served(event)
        rate = self.failure_rate.record(has_failed=not is_served, is_baseline=self.is_before_faults)
        updated = replace(updated, failure_rate=rate)
        was_sent_earlier = ctx.thread_bit(event.process) not in self.after_faults.invoking_threads
        if not is_served or (self.deadline >= 0 and was_sent_earlier):
            return updated
        coverage = self.baseline if self.deadline < 0 else self.after_faults
        coverage = replace(coverage, fs=coverage.fs | {event.f}, ok_count=coverage.ok_count + 1)
        if (self.is_before_faults and event.type == OK) or self.deadline >= 0:
            nodes = {event.node} if event.node else set()
            threads = coverage.ok_threads | {ctx.thread_bit(event.process)}
            coverage = replace(coverage, nodes=coverage.nodes | nodes, ok_threads=threads)
        return (
            replace(updated, baseline=coverage)
            if self.deadline < 0
            else replace(updated, after_faults=coverage)
        )


def until_recovered(
    ops: GeneratorLike,
    faults: GeneratorLike,
    timeout: Nanos,
    *,
    is_served: Callable[[Op], bool] = _is_ok,
    startup_timeout: Nanos = 0,
    observer: RecoveryObserver | None = None,
    types_only: bool = False,
) -> Generator:
    """Run client `ops` concurrently with `faults`, and then until the system has recovered.

    The system has recovered when each type of operation is served again, on as many nodes and about
    as reliably as at the start.

    Args:
        ops: The clients' operations.
        faults: The nemesis operations.
        timeout: How long clients continue at most after the faults end, in nanoseconds.
        is_served: Returns whether a completion shows that the system works.
        startup_timeout: How long the faults wait at most for the first served request. If that
            request takes more than a second, their schedule counts from its completion.
        observer: Can keep the clients running for longer, up to `timeout`.
        types_only: Whether one served operation of each type is enough.

    Returns:
        A generator of both kinds of operations.
    """
    schedule = nemesis(to_generator(faults))
    if startup_timeout:
        schedule = AfterFirstResponse(schedule, startup_timeout, is_served)
    return UntilRecovered(
        clients(to_generator(ops)), schedule, timeout, is_served, observer, types_only
    )
