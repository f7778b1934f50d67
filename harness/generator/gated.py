"""Pause and continue a workload, while another generator uses the same clients in between."""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.generator.base import (
    NOTHING,
    PENDING,
    Context,
    Generator,
    GeneratorStep,
    Pending,
)
from weaklink.harness.history.op import Op


class WorkloadGate(Struct):
    """The state of a workload, which the generator that controls it may change at any time.

    Attributes:
        is_open: Whether it may emit operations.
        is_listening: Whether the clients' events are its own. It sees all other events.
        reserved_threads: The bit mask of the threads that look busy to it.
    """

    is_open: bool = False
    is_listening: bool = False
    reserved_threads: int = 0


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
        if type(wait) is not Pending or not self.gate.is_open:
            return wait, GatedWorkload(control, self.workload, self.gate)
        if self.gate.reserved_threads:
            ctx = replace(ctx, free=ctx.free & ~self.gate.reserved_threads)
        result, workload = self.workload.op(ctx) or (PENDING, NOTHING)
        if type(result) is Pending:
            result = Pending(min(wait.at, result.at))
        return result, GatedWorkload(control, workload, self.gate)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass a history event to the control, and to the workload unless it is another's."""
        control = self.control.update(ctx, event) if self.control.wants_events else self.control
        workload = self.workload
        if workload.wants_events and (self.gate.is_listening or not event.is_client):
            workload = workload.update(ctx, event)
        return GatedWorkload(control, workload, self.gate)
