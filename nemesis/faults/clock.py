"""Clock faults: a bump is a single jump, and a strobe jumps back and forth repeatedly.

Only a node's wall clock changes. Its timers keep true time, as on a real machine. These faults
therefore test logic that trusts the clock, such as leases, sessions and other expiry times.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random

from msgspec import UNSET, Struct, UnsetType

from weaklink.harness.base.durations import MS, Nanos, format_duration
from weaklink.harness.base.options import Duration, OptionCode, OptionError, Period, SignedDuration
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import (
    CLOCK_SKEWED,
    Action,
    BumpClock,
    ClusterView,
    ResetClock,
    StrobeClock,
)
from weaklink.nemesis.faults import target
from weaklink.nemesis.faults.base import NodeFaultNemesis
from weaklink.nemesis.faults.options import FaultDefinition, TargetedOptions

# By default, a jump is between 2^2 and 2^18 ms, as in Jepsen.
MIN_JUMP_EXPONENT = 2
MAX_JUMP_EXPONENT = 18


class ClockJump(Struct, frozen=True):
    """The size of a clock bump: `delta`, plus or minus up to `jitter`.

    Without `delta`, the size is log-uniform up to 262 s, forward or backward.
    """

    delta: Nanos | None = None
    jitter: Nanos = 0

    def sample(self, rng: Random) -> Nanos:
        """Return a random, nonzero jump in nanoseconds."""
        if self.delta is None:
            return rng.choice((-1, 1)) * round(
                2 ** rng.uniform(MIN_JUMP_EXPONENT, MAX_JUMP_EXPONENT) * MS
            )
        return self.delta + round(self.jitter * rng.uniform(-1, 1)) or MS


class ClockStrobe(Struct, frozen=True):
    """The size of a strobe's jumps, and the time between them."""

    delta: Nanos
    period: Nanos


class ClockNemesis(NodeFaultNemesis):
    """Bumps or strobes clocks, and resets them on `reset-clock`."""

    def __init__(self, change: ClockJump | ClockStrobe) -> None:
        is_jump = isinstance(change, ClockJump)
        required_actions = frozenset({BumpClock if is_jump else StrobeClock, ResetClock})
        super().__init__("clock", "bump-clock" if is_jump else "strobe-clock", required_actions)
        self._change = change

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return the actions that start or end this clock fault, as `op` requests.

        To start the fault, each target node's clock is changed independently. To end the fault, the
        changed clocks are reset.
        """
        if op.f != self._start_f:
            return [ResetClock(node) for node in self._affected]
        skewed = {node for node, fault in view.node_faults if fault == CLOCK_SKEWED}
        nodes, self.skip_reason = target.select_running_nodes(
            op, view, rng, lambda node: view.is_running(node) and node not in skewed
        )
        return [self._make_action(node, rng) for node in nodes]

    def _make_action(self, node: NodeId, rng: Random) -> Action:
        """Return the action that bumps or strobes the clock of `node`."""
        if isinstance(self._change, ClockStrobe):
            return StrobeClock(node, self._change.delta, self._change.period)
        return BumpClock(node, self._change.sample(rng))

    def _describe(self, applied: Sequence[Action]) -> str:
        return ", ".join(map(_describe_action, applied))


def _describe_action(action: Action) -> str:
    """Describe a clock bump or strobe by its node and offset, as in "n1 +20 ms"."""
    if isinstance(action, StrobeClock):
        period = format_duration(action.period)
        return f"{action.node} {_format_offset(action.delta)} every other {period}"
    assert isinstance(action, BumpClock)
    return f"{action.node} {_format_offset(action.delta)}"


def _format_offset(offset: Nanos) -> str:
    """Format a clock offset with its sign.

    >>> _format_offset(-1_500_000_000), _format_offset(20_000_000)
    ('-1.5 s', '+20 ms')
    """
    return f"{'-' if offset < 0 else '+'}{format_duration(abs(offset))}"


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


def bump_clock_fault(options: BumpClockOptions) -> FaultDefinition:
    """Define the `bump-clock` fault, which makes wall clocks jump once."""
    return FaultDefinition(
        ClockNemesis(ClockJump(options.delta or None, options.jitter or 0)),
        catalog.BUMP_CLOCK,
    )


class StrobeClockOptions(TargetedOptions):
    """Make wall clocks jump back and forth.

    Attributes:
        delta: The size of each jump.
        period: The time between two jumps.
    """

    delta: SignedDuration = 200 * MS
    period: Period = 10 * MS


def strobe_clock_fault(options: StrobeClockOptions) -> FaultDefinition:
    """Define the `strobe-clock` fault, which makes wall clocks jump back and forth."""
    return FaultDefinition(
        ClockNemesis(ClockStrobe(options.delta, options.period)), catalog.STROBE_CLOCK
    )
