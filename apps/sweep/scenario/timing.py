"""How long a sweep waits for effects. apps/docs/reference/sweep.md lists the periods."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from weaklink.apps.plan_sections import ApplicationSection
from weaklink.apps.services.properties.syntax import Property
from weaklink.apps.services.properties.watch_periods import SIMULATED_SETTLE_AFTER_FAULTS
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.interfaces.service_check import SIMULATED_MAX_DELAY
from weaklink.harness.plan.schema import Plan

QUIET_TIME = 150 * MS  # The least time for which a faulted request's effects must stay the same.
REPLY_TIMEOUT = 60 * SECOND  # For a request without a fault.
SCRIPT_TIMEOUT = 120 * SECOND  # For a script to send its next request, or to end.


class WatchPeriods(Struct, frozen=True):
    """The periods of a session, in nanoseconds.

    Attributes:
        window: How long the effects of a request may take without a fault.
        settle: How long the idle system is watched, and a case for late duplicates.
        effect_timeout: How long a case waits for missing effects.
        recovery: How long it waits for a further request to work.
    """

    window: Nanos
    settle: Nanos
    effect_timeout: Nanos
    recovery: Nanos


# Queues commonly redeliver a job after at most 60 s.
_LIVE = WatchPeriods(3 * SECOND, 10 * SECOND, 65 * SECOND, 65 * SECOND)
_SIMULATED = WatchPeriods(
    15 * SECOND, SIMULATED_SETTLE_AFTER_FAULTS, SIMULATED_MAX_DELAY, SIMULATED_MAX_DELAY
)


def choose_periods(
    plan: Plan, properties: Sequence[Property], *, is_simulated: bool
) -> WatchPeriods:
    """Return the defaults of a driver, replaced by the limits that a plan declares."""
    default = _SIMULATED if is_simulated else _LIVE
    declared = [prop.within for prop in properties if prop.sets_within]
    if plan.recovery_time is not None:
        declared.append(plan.recovery_time)
    plan_settle = plan.get_section(ApplicationSection).settle
    settle = max((prop.settle for prop in properties if prop.sets_settle), default=default.settle)
    return WatchPeriods(
        default.window,
        settle if plan_settle is None else plan_settle,
        max(declared, default=default.effect_timeout),
        default.recovery if plan.recovery_time is None else plan.recovery_time,
    )
