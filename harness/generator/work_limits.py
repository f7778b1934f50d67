"""Generators that bound the work of a run, by ending a phase early or by throttling it."""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.clients.served import classify_outcome
from weaklink.harness.generator.base import (
    NOTHING,
    PENDING,
    Context,
    Generator,
    GeneratorLike,
    GeneratorStep,
    Pending,
    WrapperGenerator,
    to_generator,
)
from weaklink.harness.history.op import EVENT_LIMIT_F, INVOKE, WATCH, Op

MIN_OUTAGE_FAILURES = 20  # Enough consecutive failures for the availability check to decide.
BACK_OFF_FAILURES = 3


class UntilEventLimit(Struct, frozen=True):
    """Ends when the simulator reports that it has reached `max_events`."""

    inner: Generator

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op."""
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        return result, self if inner is self.inner else UntilEventLimit(inner)

    def update(self, ctx: Context, event: Op) -> Generator:
        """End at the simulator's report, and pass any other event to the wrapped generator."""
        if event.f == EVENT_LIMIT_F and event.process == WATCH:
            return NOTHING
        inner = self.inner.update(ctx, event) if self.inner.wants_events else self.inner
        return self if inner is self.inner else UntilEventLimit(inner)


def until_event_limit(source: GeneratorLike) -> Generator:
    """Emit ops of `source` until the simulator reaches `max_events`. Pending ops still complete."""
    return UntilEventLimit(to_generator(source))


class UntilOutage(Struct, frozen=True):
    """Ends when the system has served no request for a long time.

    Attributes:
        failures: The number of consecutive requests that were not served.
        failing_since: When the first of them completed.
    """

    inner: Generator
    timeout: Nanos
    failures: int = 0
    failing_since: Nanos = 0

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op, unless the outage has lasted for `timeout`."""
        if self.failures >= MIN_OUTAGE_FAILURES and ctx.time >= self.failing_since + self.timeout:
            # A pending request may still be served, and then the remaining ones must follow.
            return None if ctx.free == ctx.all else (PENDING, self)
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        return result, replace(self, inner=inner)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass on a history event, and count the consecutive requests that were not served."""
        inner = self.inner.update(ctx, event) if self.inner.wants_events else self.inner
        return replace(
            self,
            inner=inner,
            failures=_count_failures(self.failures, event),
            failing_since=self.failing_since if self.failures else ctx.time,
        )


def until_outage(timeout: Nanos, source: GeneratorLike) -> Generator:
    """Emit ops of `source` until the system has stopped serving them.

    Args:
        timeout: How long all requests must have failed, in nanoseconds. There must also be at
            least MIN_OUTAGE_FAILURES of them.
        source: The clients' operations.

    Returns:
        A generator that omits operations only if the last requests all failed.
    """
    return UntilOutage(to_generator(source), timeout)


class BackOff(Struct, frozen=True):
    """Spaces ops by `gap` while the latest requests have all failed.

    Attributes:
        failures: The number of consecutive requests that were not served.
        due: When the next op may follow, if that lasts.
    """

    inner: Generator
    gap: Nanos
    failures: int = 0
    due: Nanos = 0

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op, unless it is too early for another attempt."""
        if self.failures >= BACK_OFF_FAILURES and ctx.time < self.due:
            return Pending(self.due), self
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        due = self.due if type(result) is Pending else ctx.time + self.gap
        return result, BackOff(inner, self.gap, self.failures, due)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass on a history event, and count the consecutive requests that were not served."""
        inner = self.inner.update(ctx, event) if self.inner.wants_events else self.inner
        return BackOff(inner, self.gap, _count_failures(self.failures, event), self.due)


def back_off(gap: Nanos, source: GeneratorLike) -> Generator:
    """Emit ops of `source`, but only one every `gap` nanoseconds while the system serves none.

    A refused request is answered at once, so the clients would otherwise take the CPU time that
    the servers need to recover.
    """
    return BackOff(to_generator(source), gap)


def _count_failures(failures: int, event: Op) -> int:
    """Return the number of consecutive requests that were not served, after one more event."""
    if not event.is_client or event.type == INVOKE:
        return failures
    return failures + 1 if classify_outcome(event).is_failure else 0


class LimitPending(WrapperGenerator, frozen=True):
    """Emits an op only while fewer than `limit` operations are pending."""

    limit: int

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op, unless too many threads are busy."""
        if (ctx.all & ~ctx.free).bit_count() >= self.limit:
            return PENDING, self
        step = self.inner.op(ctx)
        return None if step is None else (step[0], LimitPending(step[1], self.limit))


def limit_pending(limit: int, source: GeneratorLike) -> Generator:
    """Emit ops of `source` on any threads, but with at most `limit` of them pending at a time."""
    return LimitPending(to_generator(source), limit)
