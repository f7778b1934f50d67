"""Turn the entries of a plan's `nemesis` list into the faults of a run.

Each entry becomes a *package*: a nemesis, which knows how to inject a fault, and a generator, which
decides when. `compose_packages` then combines them into one. Nothing here knows a particular fault,
because each declares what it needs in its `FaultDefinition`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from random import Random
from typing import Any

from msgspec import UNSET, Struct

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.base.options import (
    OptionCode,
    OptionError,
    collect_errors,
    convert_options,
    options_type,
    raise_errors,
)
from weaklink.harness.generator.threads import AnyGenerator, PackageThread
from weaklink.harness.generator.timing import TimeLimit
from weaklink.nemesis.actions import TRIGGER_NODE, Nemesis, RunAdminOp, StartNode
from weaklink.nemesis.faults.options import (
    FaultConflicts,
    FaultDefinition,
    FaultNeeds,
    FaultOptions,
)
from weaklink.nemesis.runtime.link_selector import SELECTOR_KEYS
from weaklink.nemesis.runtime.triggers import AwaitedEffect, ScheduleOptions
from weaklink.nemesis.schedule.chains import FaultChains, FaultLabel, WaitingFault
from weaklink.nemesis.schedule.composite import CompositeNemesis
from weaklink.nemesis.schedule.final_heals import FinalHeals
from weaklink.nemesis.schedule.injections import FaultInjections
from weaklink.nemesis.schedule.trigger_selection import SelectiveTrigger, build_triggers
from weaklink.nemesis.targets import NameKind, NodesByName, Target, list_names
from weaklink.nemesis.validation.targets import ANY_NODES, TargetScope, read_targets

DEFAULT_EPISODE_DURATION = SECOND
# How long the fault of an episode waits for its target, which a healthy cluster should have. With
# a schedule, it may instead find a node that another fault keeps down.
MAX_EPISODE_WAIT = 30 * SECOND
MAX_SCHEDULED_WAIT = 5 * SECOND

Schedule = gen.Generator | WaitingFault


class EpisodePart(Struct, frozen=True):
    """A fault that has no schedule of its own, because an episode injects it for `duration`."""

    injections: FaultInjections
    duration: Nanos
    failovers: float | None = None
    awaits: AwaitedEffect | None = None


class EpisodeSchedule(Struct, frozen=True):
    """The schedule of a fault that starts over in each visit of its episode.

    Attributes:
        create: Returns the schedule for one visit.
        has_end: Whether the schedule ends by itself. Any other ends with the visit.
    """

    create: Callable[[], Schedule]
    has_end: bool


class NemesisPackage(Struct, frozen=True):
    """A fault with its schedule, built from one entry of a plan's `nemesis` list.

    Attributes:
        name: The name of the fault in the history.
        nemesis: Translates the fault's operations into actions.
        generator: Emits the operations that start and stop the fault. It is a `WaitingFault` if
            the fault follows another.
        final_generator: Heals the fault at the end of the run.
        conflicts: Which of those operations must not overlap with those of other faults.
        needs: What the fault requires of the driver and the checkers.
        trigger_filters: The filters that the driver must apply to the events of its triggers.
        label: How the faults that follow this one refer to it.
        targets: The targets, of which each injection picks one.
        missed_event: If the fault waits for an event, the explanation for a run in which it never
            starts.
        episode_part: What an episode needs to inject the fault, if the fault belongs to one.
    """

    name: str
    nemesis: Nemesis
    generator: Any
    final_generator: Any
    conflicts: FaultConflicts = FaultConflicts()
    needs: FaultNeeds = FaultNeeds()
    trigger_filters: Sequence[SelectiveTrigger] = ()
    label: FaultLabel | None = None
    targets: Sequence[Target] = ()
    missed_event: str = ""
    episode_part: EpisodePart | EpisodeSchedule | None = None


def build_package(
    factory: Callable[[Any], FaultDefinition],
    entry: Mapping[str, Any],
    rng: Random,
    interval: Nanos,
    name: str,
    scope: TargetScope = ANY_NODES,
) -> NemesisPackage:
    """Build and schedule a built-in fault.

    Args:
        factory: The fault's entry in `faults.REGISTRY`.
        entry: The fault's options, as the plan has them.
        rng: The source of the schedule's randomness.
        interval: The plan's `nemesis_interval`.
        name: The name of this fault in the history.
        scope: The services and nodes that the fault and its triggers may name.

    Raises:
        OptionErrors: If options are invalid.
        OptionError: If the schedule does not suit the fault.
    """
    options_class = options_type(factory)
    assert options_class is not None and issubclass(options_class, FaultOptions)
    errors: list[OptionError] = []
    with collect_errors(errors):
        options = convert_options(options_class, entry)
        schedule = options.effective_schedule()
        if schedule.trigger is not UNSET:  # A fault's own trigger also changes the default target.
            entry = {**entry, "trigger": schedule.trigger}
    if not any(error.path and error.path[0] in SELECTOR_KEYS for error in errors):
        with collect_errors(errors):
            targets = read_targets(entry, scope, selects_links=options_class.SELECTS_LINKS)
    raise_errors(errors)
    return schedule_fault(factory(options), schedule, targets, rng, interval, name, scope)


def schedule_fault(
    fault: FaultDefinition,
    schedule: ScheduleOptions,
    targets: Sequence[Target],
    rng: Random,
    interval: Nanos,
    name: str,
    scope: TargetScope = ANY_NODES,
) -> NemesisPackage:
    """Combine `fault` with a generator that starts and stops it according to `schedule`.

    Args:
        fault: The fault to inject.
        schedule: When to inject the fault, and for how long.
        targets: The targets, of which each injection picks one.
        rng: The source of the schedule's randomness.
        interval: The mean time between injections, unless `schedule` sets one.
        name: The name of this fault in the history.
        scope: The services and nodes that the fault and its triggers may name.

    Raises:
        OptionErrors: If the schedule lacks an option for this fault, or a trigger is invalid.
    """
    if schedule.trigger is UNSET and list_names(targets, NameKind.TRIGGER_NODE):
        raise OptionError(
            ("targets",), f"{TRIGGER_NODE} requires a `trigger`", OptionCode.MISSING_KEY
        )

    triggers, trigger_filters = build_triggers(schedule, name, scope)
    injections = FaultInjections(fault, name, targets, rng, _choose_max_wait(schedule))

    def to_thread(steps: Iterator[Any]) -> gen.Generator:
        # `until` may end the schedule in the middle of an injection, which must then be healed.
        inner = gen.to_generator(steps)
        if schedule.until:
            limited = TimeLimit(inner, schedule.until, deadline=schedule.until)
            inner = gen.concat(limited, injections.stop_op)
        return PackageThread(inner, name)

    def follow(nodes: NodesByName) -> gen.Generator:
        return to_thread(injections.after_fault(triggers, schedule, nodes))

    def create_schedule() -> Schedule:
        # A fault starts after another fault or an event, or at fixed or random times.
        if schedule.follows is not UNSET:
            return WaitingFault(schedule.follows, follow)
        if schedule.trigger is not UNSET:
            duration = _require_duration(fault, schedule, "trigger")
            return to_thread(injections.on_trigger(triggers, schedule, duration))
        if schedule.start_time is None:
            return to_thread(injections.at_random_times(schedule.interval or interval))
        if schedule.every and schedule.every <= _require_duration(fault, schedule, "every"):
            raise OptionError(("every",), "must be longer than `duration`", OptionCode.OUT_OF_RANGE)
        steps = injections.at_fixed_times(
            schedule.start_time, schedule.every or None, schedule.duration or None
        )
        return to_thread(steps)

    generator = create_schedule()  # This also validates the schedule of an episode's fault.
    episode_part = None
    if schedule.episode is not UNSET:
        generator = gen.to_generator(None)
        episode_part = _make_episode_part(fault, schedule, injections, create_schedule)

    return NemesisPackage(
        name=name,
        nemesis=fault.nemesis,
        generator=generator,
        final_generator=injections.stop_op,
        conflicts=fault.conflicts,
        needs=fault.needs,
        trigger_filters=trigger_filters,
        label=FaultLabel(schedule.label, fault.type.stop_op) if schedule.label else None,
        targets=targets,
        missed_event=_describe_missed_event(schedule),
        episode_part=episode_part,
    )


def _choose_max_wait(schedule: ScheduleOptions) -> Nanos:
    if schedule.episode is UNSET:
        return gen.FOREVER
    return MAX_EPISODE_WAIT if schedule.is_paced else MAX_SCHEDULED_WAIT


def _make_episode_part(
    fault: FaultDefinition,
    schedule: ScheduleOptions,
    injections: FaultInjections,
    create_schedule: Callable[[], Schedule],
) -> EpisodePart | EpisodeSchedule:
    if not schedule.is_paced:
        return EpisodeSchedule(create_schedule, _has_end(fault, schedule))
    default = min(fault.default_duration or DEFAULT_EPISODE_DURATION, DEFAULT_EPISODE_DURATION)
    duration = default if schedule.duration is UNSET else schedule.duration
    return EpisodePart(injections, duration, schedule.failovers or None, schedule.awaits or None)


def _has_end(fault: FaultDefinition, schedule: ScheduleOptions) -> bool:
    """Return whether a fault stops by itself, instead of recurring, lasting or waiting for good."""
    if schedule.until:
        return True
    may_wait = schedule.trigger is not UNSET and not schedule.trigger_timeout
    if schedule.every or schedule.interval or may_wait:
        return False
    return bool(schedule.duration) or fault.default_duration not in (None, gen.FOREVER)


def _describe_missed_event(schedule: ScheduleOptions) -> str:
    """Return why a fault with this schedule would never start, or "" if it waits for a time."""
    triggers = [
        f"`{text}` on the selected nodes" if selection else f"`{text}`"
        for _, text, selection in schedule.written_triggers()
    ]
    if schedule.follows is not UNSET:
        reason = f"`{schedule.follows}`, which it follows, never happened"
        if triggers:
            reason += f", or its trigger {' or '.join(triggers)} never matched afterward"
    elif triggers:
        reason = f"its trigger {' or '.join(triggers)} never matched"
        if schedule.not_before:
            reason += f" after {format_duration(schedule.not_before)}"
        if schedule.interval:
            reason += " after the first `interval`"
    else:
        return ""
    if schedule.until:
        reason += f", up to {format_duration(schedule.until)}"
    if schedule.trigger_delay or schedule.trigger_timeout:
        reason += " (or too late for the wait that follows)"
    return reason


def _require_duration(fault: FaultDefinition, schedule: ScheduleOptions, needed_by: str) -> Nanos:
    """Return the fault's `duration` option, or else its default duration."""
    duration = schedule.duration or fault.default_duration
    if duration is None:
        message = "requires `duration`, how long the fault lasts"
        if needed_by == "every":
            message += "; for random times and durations, use `interval` instead"
        raise OptionError((needed_by,), message, OptionCode.MISSING_KEY)
    return duration


def compose_packages(packages: Sequence[NemesisPackage]) -> NemesisPackage:
    """Combine packages with distinct names into one, in which they run concurrently."""
    nemeses = {package.name: package.nemesis for package in packages}
    conflicts = {package.name: package.conflicts for package in packages}
    assert len(nemeses) == len(packages), "package names must be unique"
    return NemesisPackage(
        name="+".join(nemeses),
        nemesis=CompositeNemesis(nemeses, conflicts),
        generator=combine_schedules([package.generator for package in packages], packages),
        final_generator=schedule_final_heals(packages),
    )


def combine_schedules(
    schedules: Sequence[Schedule], packages: Sequence[NemesisPackage]
) -> gen.Generator:
    """Run `schedules` concurrently. Each may follow any of `packages`."""
    waiting = [schedule for schedule in schedules if isinstance(schedule, WaitingFault)]
    running = tuple(schedule for schedule in schedules if not isinstance(schedule, WaitingFault))
    if not waiting:
        return gen.any(*running)
    labels = {package.name: package.label for package in packages if package.label}
    return FaultChains(AnyGenerator(running), waiting, labels)


def schedule_final_heals(packages: Sequence[NemesisPackage]) -> FinalHeals:
    """Return the generator that heals all faults at the end of a run, or of an episode.

    Faults that need an admin operation, such as adding a member back, are healed last, when no
    other fault can block them. Within each group, those that restart nodes are healed first.

    Such faults can still block each other, as when a repair needs the vote of a node that is down
    until it is wiped. All but the last are therefore healed a second time.
    """
    admin_faults = frozenset(
        package.name for package in packages if RunAdminOp in package.nemesis.required_actions
    )

    def rank(package: NemesisPackage) -> tuple[bool, bool]:
        return package.name in admin_faults, StartNode not in package.nemesis.required_actions

    ordered = sorted(packages, key=rank)
    repeated = [package for package in ordered[:-1] if package.name in admin_faults]
    stop_ops = tuple(package.final_generator for package in ordered + repeated)
    return FinalHeals(stop_ops, admin_faults)
