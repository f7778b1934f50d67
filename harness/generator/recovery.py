"""Start the faults once the system serves, and keep clients running until it has recovered."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.served import classify_outcome, is_local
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
from weaklink.harness.history.op import NEMESIS, Op
from weaklink.harness.interfaces.driver import PROMPT_RESPONSE


class RecoveryObserver(Protocol):
    """Sees every event of a run, and decides how long clients continue after the faults."""

    def record(self, event: Op) -> None:
        """Process the next event of the history."""

    def needs_requests(self, now: Nanos) -> bool:
        """Return whether clients should continue at the time `now`."""


class AfterBaseline(Struct, frozen=True):
    """Emits the ops of `baseline`, and then those of `run` if `has_passed` returns True.

    Meanwhile `run` receives the nodes' reports, such as the first leader's, which are not repeated.
    """

    baseline: Generator
    has_passed: Callable[[], bool]
    run: Generator

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the baseline's next op, or continue as the rest of the run."""
        step = self.baseline.op(ctx)
        if step is None:
            return self.run.op(ctx) if self.has_passed() else None
        return step[0], replace(self, baseline=step[1])

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass a client's event to the baseline, and any other to the rest of the run too."""
        baseline = self.baseline.update(ctx, event)
        if event.is_client:
            return replace(self, baseline=baseline)
        return replace(self, baseline=baseline, run=self.run.update(ctx, event))


class AfterFirstResponse(Struct, frozen=True):
    """Holds back a generator until the system serves a request, and then starts its clock.

    Attributes:
        timeout: When to start even if no request was served.
        origin: The time that is 0 on the inner generator's clock, or -1 while it is held back.
    """

    inner: Generator
    timeout: Nanos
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
        now = ctx.time - self.origin if self.has_started else 0
        step = self.inner.op(ctx if now == ctx.time else replace(ctx, time=now))
        if step is None:
            return None
        result, inner = step
        started = self
        if inner is not self.inner or not self.has_started:
            started = replace(self, inner=inner, has_started=True)
        if not isinstance(result, Pending):
            return replace(result, time=ctx.time), started
        wake_at = min(result.at + self.origin, FOREVER)
        if not self.has_started and wake_at <= ctx.time:
            return started.op(ctx)
        return Pending(wake_at, result.is_firm), started

    def update(self, ctx: Context, event: Op) -> Generator:
        """Forward a history event to the wrapped generator, and return the updated generator.

        The wrapped generator is held back until the system first serves a request. The event that
        shows this starts the wrapped generator's clock.
        """
        origin = self.origin
        inner = self.inner
        if (
            origin < 0
            and event.is_client
            and classify_outcome(event).is_served
            and not is_local(event)
        ):
            origin = 0 if ctx.time <= PROMPT_RESPONSE else ctx.time
        if inner.wants_events:
            if origin:
                now = ctx.time - origin if origin > 0 else 0
                ctx = replace(ctx, time=now)
                event = replace(event, time=now)
            inner = inner.update(ctx, event)
        return replace(self, inner=inner, origin=origin)


class UntilRecovered(Struct, frozen=True):
    """Emits client and nemesis ops, and then client ops for as long as the observer needs them."""

    clients: Generator
    nemesis: Generator
    timeout: Nanos
    observer: RecoveryObserver
    ends_with_clients: bool = False
    deadline: Nanos = -1  # -1 until the last nemesis operation has completed.
    is_draining: bool = False  # The observer was satisfied, but pending requests may still fail.
    nemesis_idle_until: Nanos = 0  # The end of a firm wait, during which polls are skipped.

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the next fault or client op, or end once the system has recovered or timed out."""
        if self.deadline >= 0:
            return self._poll_after_faults(ctx)
        if ctx.time < self.nemesis_idle_until:
            return self._poll_clients(ctx, self.nemesis_idle_until, is_firm=True)

        step = self.nemesis.op(ctx)
        if step is None and ctx.restrict(thread_mask([NEMESIS])).is_idle:
            return replace(self, deadline=ctx.time + self.timeout).op(ctx)
        fault, faults = step or (Pending(FOREVER), NOTHING)
        if type(fault) is not Pending:
            return fault, replace(self, nemesis=faults)
        polled = replace(self, nemesis=faults, nemesis_idle_until=fault.at if fault.is_firm else 0)
        return polled._poll_clients(ctx, fault.at, is_firm=fault.is_firm)

    def _poll_after_faults(self, ctx: Context) -> GeneratorStep:
        if ctx.time >= self.deadline:
            return None
        if (self.is_draining and not ctx.is_idle) or not self.observer.needs_requests(ctx.time):
            if ctx.is_idle:
                return None
            return Pending(self.deadline), replace(self, is_draining=True)
        return replace(self, is_draining=False)._poll_clients(ctx, self.deadline, is_firm=False)

    def _poll_clients(self, ctx: Context, wake_at: Nanos, *, is_firm: bool) -> GeneratorStep:
        """Emit a client op, or wait until `wake_at` at the latest."""
        step = self.clients.op(ctx)
        if step is None:
            is_over = self.deadline >= 0 or self.ends_with_clients
            return None if is_over and ctx.is_idle else (Pending(wake_at), self)
        result, ops = step
        if type(result) is Pending:
            result = Pending(min(wake_at, result.at), is_firm and result.is_firm)
        return result, self if ops is self.clients else replace(self, clients=ops)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass a history event to the observer and to both generators."""
        self.observer.record(event)
        ops = self.clients.update(ctx, event) if self.clients.wants_events else self.clients
        faults = self.nemesis.update(ctx, event) if self.nemesis.wants_events else self.nemesis
        if faults is not self.nemesis:
            return replace(self, clients=ops, nemesis=faults, nemesis_idle_until=0)
        return self if ops is self.clients else replace(self, clients=ops)


def until_recovered(
    ops: GeneratorLike,
    faults: GeneratorLike,
    timeout: Nanos,
    observer: RecoveryObserver,
    *,
    startup_timeout: Nanos | None = None,
    ends_with_ops: bool = False,
) -> Generator:
    """Run client `ops` concurrently with `faults`, and then until the system has recovered.

    Args:
        ops: The clients' operations.
        faults: The nemesis operations.
        timeout: How long clients continue at most after the faults end, in nanoseconds.
        observer: Decides when the system has recovered.
        startup_timeout: How long the faults wait at most for the first served request. If that
            request takes more than a second, their schedule counts from its completion. With 0, it
            counts from the first poll, and with None, from the start of the run.
        ends_with_ops: Whether to end as soon as `ops` is exhausted.

    Returns:
        A generator of both kinds of operations.
    """
    schedule = nemesis(to_generator(faults))
    if startup_timeout is not None:
        schedule = AfterFirstResponse(schedule, startup_timeout)
    return UntilRecovered(clients(to_generator(ops)), schedule, timeout, observer, ends_with_ops)
