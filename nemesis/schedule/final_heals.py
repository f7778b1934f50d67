"""The generator that heals all faults at the end of a run."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.generator.base import (
    PENDING,
    Context,
    GeneratorStep,
    IgnoresEvents,
    Pending,
    fill_in_op,
)
from weaklink.harness.history.nemesis_pairing import find_package_name
from weaklink.harness.history.op import Op

MAX_HEAL_WAIT = SECOND  # How long a heal waits for the previous one, unless it depends on it.


class FinalHeals(IgnoresEvents, frozen=True):
    """Emits the stop op of each package in order, passing over packages while they are busy.

    The pending operation of a busy package may be unable to finish until another fault is healed.

    Attributes:
        stop_ops: The ops that have not been emitted.
        dependent: The packages that need the cluster's cooperation to heal. Each waits until all
            packages before it are healed.
        started: The packages whose stop ops have been emitted, in order.
        wait_until: When to stop waiting for the last of them.
    """

    stop_ops: tuple[Op, ...]
    dependent: frozenset[str]
    started: tuple[str, ...] = ()
    wait_until: Nanos = 0

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the first stop op that does not have to wait."""
        if not self.stop_ops:
            return None
        busy = ctx.busy_packages
        if ctx.time < self.wait_until and self.started[-1] in busy:
            return Pending(self.wait_until), self
        for position, stop_op in enumerate(self.stop_ops):
            package = find_package_name(stop_op)
            follows_unfinished_heal = position > 0 or not busy.isdisjoint(self.started)
            if package in self.dependent and follows_unfinished_heal:
                break
            if package not in busy and (invocation := fill_in_op(stop_op, ctx)):
                return invocation, replace(
                    self,
                    stop_ops=self.stop_ops[:position] + self.stop_ops[position + 1 :],
                    started=(*self.started, package),
                    wait_until=ctx.time + MAX_HEAL_WAIT,
                )
        return PENDING, self
