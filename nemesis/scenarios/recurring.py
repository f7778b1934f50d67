"""Repeat a few faults throughout a run, about as fast as the cluster recovers from them."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

from weaklink.harness.base.rng import log_uniform
from weaklink.nemesis.catalog import STANDARD_FAULTS
from weaklink.nemesis.runtime.triggers import candidate_triggers, rare_triggers
from weaklink.nemesis.scenarios.timeline import DOWNTIME, Injection, Recurrence, Timeline
from weaklink.nemesis.scenarios.traits import RunTraits

EXTRA_FAULT_PROBABILITY = 0.25


def add_churn(timeline: Timeline, rng: Random) -> None:
    """Repeat a random subset of partitions, crashes, pauses and reconfigurations."""
    traits = timeline.traits
    leaders = traits.leaders
    periodic_faults = [  # The probability, the fault, its targets, and the range of its duration.
        (0.7, "partition", list_partitions(traits), (1.2, 3.5)),
        (0.4, "partition", leaders or ["one"], (1.5, 3)),
        (0.6, "kill", [*leaders, "one", "all"], (0.01, 0.3)),
        (0.3, "kill", [*leaders, "one"], (0.5, 4)),
        (0.2, "pause", [*leaders, "one"], (0.5, 3)),
    ]
    if traits.system.managers:
        kind = rng.choice(("kill", "partition", "pause"))
        periodic_faults.append((0.3, kind, ["manager"], (0.05, 3)))
    for probability, kind, targets, durations in periodic_faults:
        if rng.random() < probability:
            _repeat(timeline, rng, kind, targets, durations)
    if rng.random() < 0.2:
        _repeat(timeline, rng, "partition", ["one"], (0.5, 6), clients=True)

    for probability, scenario in (
        (0.4, restart_on_rare_event),
        (0.3, _strike_on_any_event),
        (0.5, _reconfigure),
        (0.3, _reconfigure),
    ):
        if rng.random() < probability:
            scenario(timeline, rng)


def add_isolation(timeline: Timeline, rng: Random) -> None:
    """Repeatedly isolate a node until the others serve without it."""
    targets = rng.choice((timeline.traits.leaders or ["one"], list_partitions(timeline.traits)))
    _repeat(timeline, rng, "partition", targets, (1.7, 3.5))
    if rng.random() < 0.35:
        restart_on_rare_event(timeline, rng)
    if rng.random() < 0.4:
        _reconfigure(timeline, rng)


def add_combination(timeline: Timeline, rng: Random) -> None:
    """Repeat a random subset of all declared faults, so that any two of them may overlap."""
    declared = sorted(timeline.traits.system.capabilities.tolerated_faults)
    if not declared:
        add_churn(timeline, rng)
    for name in rng.sample(declared, min(len(declared), rng.randint(3, 7))):
        _repeat_declared(timeline, rng, name)


def add_extra_fault(timeline: Timeline, rng: Random) -> None:
    """Sometimes repeat one declared fault of a kind that the other scenarios do not use."""
    declared = timeline.traits.system.capabilities.tolerated_faults
    names = sorted(name for name in declared if name not in STANDARD_FAULTS)
    if names and rng.random() < EXTRA_FAULT_PROBABILITY:
        _repeat_declared(timeline, rng, rng.choice(names))


def restart_on_rare_event(timeline: Timeline, rng: Random) -> None:
    """Restart the node at which a rare event occurs, so quickly that the event can recur."""
    system = timeline.traits.system
    triggers = rare_triggers(system) or candidate_triggers(system)
    trigger = rng.choice([*triggers, *triggers[-1:] * 3])  # Favor disk writes.
    timeline.repeat(Recurrence(trigger=trigger), Injection("kill", {}, DOWNTIME))


def list_partitions(traits: RunTraits) -> list[Any]:
    """Return the targets of the partitions that leave a majority."""
    with_follower = [[role, "one"] for role in traits.leaders if len(traits.system.nodes) > 3]
    return [*traits.leaders, *with_follower, "one", "one-way"]


def _strike_on_any_event(timeline: Timeline, rng: Random) -> None:
    trigger = rng.choice(candidate_triggers(timeline.traits.system))
    injection = Injection(rng.choice(("kill", "partition")), {}, rng.choice((0.05, 2)))
    timeline.repeat(Recurrence(trigger=trigger, interval=rng.uniform(1, 3)), injection)


def _reconfigure(timeline: Timeline, rng: Random) -> None:
    if reconfigurations := timeline.traits.reconfigurations:
        change = Injection.from_fault(rng.choice(reconfigurations))
        timeline.repeat(Recurrence(interval=log_uniform(rng, 0.3, 3)), change)


def _repeat(
    timeline: Timeline,
    rng: Random,
    kind: str,
    candidates: Sequence[Any],
    durations: tuple[float, float],
    **options: Any,
) -> None:
    """Add a periodic fault at some of the `candidates`, with a duration in that range."""
    targets = rng.sample(candidates, rng.randint(1, len(candidates)))
    injection = Injection(kind, {"targets": targets, **options}, log_uniform(rng, *durations))
    gap = log_uniform(rng, 0.7, 3) if kind == "partition" else log_uniform(rng, 2, 7)
    start = timeline.traits.sample_start(rng, gap)
    timeline.repeat(Recurrence(start=start, period=injection.duration + gap), injection)


def _repeat_declared(timeline: Timeline, rng: Random, name: str) -> None:
    fault = timeline.traits.sample_declared(rng, name)
    duration = log_uniform(rng, 0.1, 4)
    gap = log_uniform(rng, 1.5, 8)
    recurrence = Recurrence(start=timeline.traits.sample_start(rng, gap), period=duration + gap)
    timeline.repeat(recurrence, Injection.from_fault(fault, 0 if name == "transfer" else duration))
