"""Shrink the scheduler's decisions in a process simulation."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping

from msgspec.structs import replace

from weaklink.harness.plan.schema import Plan

MAX_SCHEDULE_CHOICES = 60  # A plan that lists more is too long to read.


def shrink_schedule_choices(
    plan: Plan,
    choices: Mapping[str, int],
    reproduce: Callable[[Plan], object],
    has_time_left: Callable[[], bool],
) -> Plan:
    """Return `plan` with only the scheduling decisions that its failure depends on.

    In a process simulation, a scheduler decides the order in which programs run. Decisions that the
    returned plan does not list take their default. If more than MAX_SCHEDULE_CHOICES decisions are
    needed, `plan` is returned unchanged.

    Args:
        plan: The plan of the failing run.
        choices: The scheduler's decisions in that run, by name.
        reproduce: Runs a candidate plan, and returns a true value if the failure recurs.
        has_time_left: Returns whether the search may continue.
    """
    options = {
        name: value for name, value in plan.driver_options.items() if name != "schedule_depth"
    }
    remaining = dict(choices)

    def try_removing(names: Collection[str]) -> bool:
        nonlocal remaining
        candidate = {name: choice for name, choice in remaining.items() if name not in names}
        options_with_choices = {**options, "schedule_choices": candidate}
        if has_time_left() and reproduce(replace(plan, driver_options=options_with_choices)):
            remaining = candidate
            return True
        return False

    # Try to remove all choices, and then each kind. A name's second word is its kind.
    if not try_removing(choices):
        kinds = Counter(name.split()[1] for name in choices)
        if len(kinds) > 1:
            for kind, _ in kinds.most_common():
                try_removing({name for name in remaining if name.split()[1] == kind})

    # Then try to remove ever smaller chunks.
    size = len(remaining)
    while size > 1 and has_time_left():
        size = (size + 1) // 2
        names = list(remaining)
        for start in reversed(range(0, len(names), size)):  # Later choices affect less of the run.
            chunk = set(names[start : start + size])
            if len(chunk) < len(remaining):
                try_removing(chunk)
        size = min(size, len(remaining))

    if len(remaining) > MAX_SCHEDULE_CHOICES:
        return plan
    return replace(plan, driver_options={**options, "schedule_choices": remaining})
