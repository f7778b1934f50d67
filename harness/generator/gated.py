"""Pause and continue a workload, while another generator uses the same clients in between."""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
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
from weaklink.harness.generator.timing import BurstGenerator, PacedGenerator
from weaklink.harness.history.op import Op


class WorkloadGate(Struct):
    """The state of a workload, which the generator that controls it may change at any time.

    Attributes:
        is_open: Whether it may emit operations.
        is_listening: Whether the clients' events are its own. It sees all other events.
        reserved_threads: The bit mask of the threads that look busy to it.
        max_pending: How many of the clients may have a pending operation.
        quota: How many more operations it may emit. While this is set, `hurry` lifts its rate.
        slowdown: The factor by which `hurry` otherwise lengthens the gaps between its operations.
    """

    is_open: bool = False
    is_listening: bool = False
    reserved_threads: int = 0
    max_pending: int | None = None
    quota: int | None = None
    slowdown: float = 1.0

    def admits(self, ctx: Context) -> bool:
        """Return whether the workload may emit an operation now."""
        if not self.is_open or self.quota == 0:
            return False
        if self.max_pending is None:
            return True
        busy_clients = (ctx.all & ~ctx.free) >> 1  # The first bit is the nemesis.
        return busy_clients.bit_count() < self.max_pending


class GatedWorkload(Struct, frozen=True):
    """Emits the ops of `control` until it ends, and those of `workload` while the gate is open."""

    control: Generator
    workload: Generator
    gate: WorkloadGate

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the next op of the control, or else of the workload."""
        step = self.control.op(ctx)
        if step is None:
            return None
        wait, control = step
        if type(wait) is not Pending or not self.gate.admits(ctx):
            return wait, GatedWorkload(control, self.workload, self.gate)
        if self.gate.reserved_threads:
            ctx = replace(ctx, free=ctx.free & ~self.gate.reserved_threads)
        result, workload = self.workload.op(ctx) or (PENDING, NOTHING)
        if type(result) is Pending:
            result = Pending(min(wait.at, result.at))
        elif self.gate.quota:
            self.gate.quota -= 1
        return result, GatedWorkload(control, workload, self.gate)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass a history event to the control, and to the workload unless it is another's."""
        control = self.control.update(ctx, event) if self.control.wants_events else self.control
        workload = self.workload
        if workload.wants_events and (self.gate.is_listening or not event.is_client):
            workload = workload.update(ctx, event)
        return GatedWorkload(control, workload, self.gate)


class _Hurried(WrapperGenerator, frozen=True):
    gate: WorkloadGate

    def op(self, ctx: Context) -> GeneratorStep:
        inner = _make_due(self.inner) if self.gate.quota else self.inner
        step = inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        if self.gate.slowdown > 1 and type(result) is not Pending:
            inner = _postpone(inner, ctx.time, self.gate.slowdown)
        return result, self if inner is self.inner else _Hurried(inner, self.gate)


def _make_due(source: Generator) -> Generator:
    if isinstance(source, BurstGenerator):
        return replace(source, paced=_make_due(source.paced))
    return replace(source, due=-1) if isinstance(source, PacedGenerator) else source


def _postpone(source: Generator, now: Nanos, factor: float) -> Generator:
    if isinstance(source, BurstGenerator):
        return replace(source, paced=_postpone(source.paced, now, factor))
    if isinstance(source, PacedGenerator):
        return replace(source, due=now + round(factor * source.gaps.item))
    return source


def hurry(gate: WorkloadGate, paced: GeneratorLike) -> Generator:
    """Emit the ops of a rate-limited generator with the gaps that `gate` asks for."""
    return _Hurried(to_generator(paced), gate)
