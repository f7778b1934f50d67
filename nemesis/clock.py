"""Faults of clocks: bump (a jump, as when a wall clock is set) and strobe (there and back, again
and again).

What jumps is the time that a node is told; its timers keep true time, as a machine's do. So these
faults are for what a system believes of its clock: leases, sessions, anything that ends at a time.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random

from msgspec import UNSET, Struct, UnsetType

from weaklink.harness.base.durations import MS, Nanos, show
from weaklink.harness.base.options import Duration, OptionCode, OptionError, Period, SignedDuration
from weaklink.harness.contracts.nemesis import (
    CLOCK,
    Action,
    BumpClock,
    ResetClock,
    StrobeClock,
    View,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import target
from weaklink.nemesis.base import Holding
from weaklink.nemesis.options import Fault, TargetedOptions

LEAST, MOST = 2, 18  # a jump that no option names is of 2^2 to 2^18 ms, as Jepsen's are


class Jump(Struct, frozen=True):
    """How far a bump goes: `by`, plus or minus up to `jitter`; without a `by` up to 262 s forward
    or back, a small jump as likely as a large one."""

    by: Nanos | None = None
    jitter: Nanos = 0

    def draw(self, rng: Random) -> Nanos:
        """One jump, in ns; never nothing."""
        if self.by is None:
            return rng.choice((-1, 1)) * round(2 ** rng.uniform(LEAST, MOST) * MS)
        return self.by + round(self.jitter * rng.uniform(-1, 1)) or MS


class Strobe(Struct, frozen=True):
    """How far a strobe jumps, and how long each turn lasts."""

    delta: Nanos
    period: Nanos


class Clocks(Holding):
    """bump-clock or strobe-clock, and reset-clock."""

    def __init__(self, change: Jump | Strobe) -> None:
        is_jump = isinstance(change, Jump)
        needs = frozenset({BumpClock if is_jump else StrobeClock, ResetClock})
        super().__init__("clock", "bump-clock" if is_jump else "strobe-clock", needs)
        self._change = change

    def plan(self, op: Op, view: View, rng: Random) -> Sequence[Action]:
        """Move the clocks of the targets, each by a draw of its own; or reset all clocks that this
        package moved."""
        if op.f != self._begin:
            return [ResetClock(node) for node in self._held]
        off = {node for node, ill in view.ills if ill == CLOCK}
        nodes, self.why = target.aim(op, view, rng, lambda n: view.runs(n) and n not in off)
        return [self._moved(node, rng) for node in nodes]

    def _moved(self, node: NodeId, rng: Random) -> Action:
        if isinstance(self._change, Strobe):
            return StrobeClock(node, self._change.delta, self._change.period)
        return BumpClock(node, self._change.draw(rng))

    def _shape(self, done: Sequence[Action]) -> str:
        return ", ".join(map(_words, done))


def _words(action: Action) -> str:
    if isinstance(action, StrobeClock):
        return f"{action.node} {_signed(action.delta)} every other {show(action.period)}"
    assert isinstance(action, BumpClock)
    return f"{action.node} {_signed(action.by)}"


def _signed(by: Nanos) -> str:
    """A jump as people write it.

    >>> _signed(-1_500_000_000), _signed(20_000_000)
    ('-1.5 s', '+20 ms')
    """
    return f"{'-' if by < 0 else '+'}{show(abs(by))}"


class BumpClockOptions(TargetedOptions):
    """Make wall clocks jump, and reset them when the fault ends.

    Attributes:
        delta: The size of the jump. A negative value such as `-2s` sets clocks back. By default
            each jump is random, up to 262 s in either direction, as in Jepsen.
        jitter: The maximum random deviation from `delta`.
    """

    delta: SignedDuration | UnsetType = UNSET
    jitter: Duration | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        yield from super().find_errors()
        if self.jitter is not UNSET and self.delta is UNSET:
            yield OptionError(
                ("jitter",), "requires `delta`, the size of the jump", OptionCode.MISSING_KEY
            )


def bump_clock_fault(options: BumpClockOptions) -> Fault:
    return Fault(
        Clocks(Jump(options.delta or None, options.jitter or 0)), "bump-clock", "reset-clock"
    )


class StrobeClockOptions(TargetedOptions):
    """Make wall clocks jump back and forth.

    Attributes:
        delta: The size of each jump.
        period: The time between two jumps.
    """

    delta: SignedDuration = 200 * MS
    period: Period = 10 * MS


def strobe_clock_fault(options: StrobeClockOptions) -> Fault:
    return Fault(Clocks(Strobe(options.delta, options.period)), "strobe-clock", "reset-clock")
