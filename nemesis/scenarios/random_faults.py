"""Faults of all kinds, with unrelated schedules.

They need no failover, so they also suit an application. Their times come from a range that depends
on the driver, and from the system's timeouts.
"""

from __future__ import annotations

from itertools import permutations
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.rng import log_uniform
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis.actions import TRIGGER_NODE
from weaklink.nemesis.catalog import STANDARD_FAULTS, get_fault_type
from weaklink.nemesis.recorded.intervals import LEADING_ROLES
from weaklink.nemesis.runtime.triggers import candidate_triggers, rare_triggers
from weaklink.nemesis.scenarios.fault_variation import FAULT_VARIATIONS
from weaklink.nemesis.scenarios.recurring import restart_on_rare_event
from weaklink.nemesis.scenarios.timeline import Failovers, Injection, Recurrence, Timeline
from weaklink.nemesis.scenarios.tolerated_faults import RECONFIGURATIONS
from weaklink.nemesis.scenarios.traits import RunTraits

# How often each kind is drawn. The others have a weight of 1.
KIND_WEIGHTS = {"partition": 3, "kill": 2, "membership": 2}
STEP_FAULT_WEIGHT = 5
# The kinds of base plan faults that may be given a new schedule.
RESCHEDULABLE_KINDS = frozenset({*STANDARD_FAULTS, *RECONFIGURATIONS, *FAULT_VARIATIONS})
WEIGHTED_PARTITION_SHAPES = ("one-way", "one-way", "bridge", "majorities-ring")


def add_random_fault(timeline: Timeline, rng: Random) -> None:
    """Add one recurring fault: a new one, or one from a base plan."""
    traits = timeline.traits
    kinds = sorted(traits.kinds)
    (kind,) = rng.choices(kinds, [_get_weight(traits, kind) for kind in kinds])
    base_faults = [fault for fault in traits.mix.base_faults if fault.name == kind]
    is_standard = kind in (*STANDARD_FAULTS, "replace")
    if kind in traits.mix.traffic.step_kinds:
        _strike_at_step(timeline, rng)
    elif kind == "kill" and rng.random() < 0.2:
        _kill_on_event(timeline, rng)
    elif is_standard and not (base_faults and rng.random() < 0.25):
        _schedule(timeline, rng, _sample_standard_fault(traits, rng, kind), may_retarget=True)
    elif not is_standard and (traits.system.capabilities.tolerated_faults or not base_faults):
        # The node of a trigger may be outside the fault's limit.
        fault = Injection.from_fault(traits.sample_declared(rng, kind))
        _schedule(timeline, rng, fault, may_retarget=False)
    else:
        _reuse(timeline, rng, rng.choice(base_faults))


def add_service_isolation(timeline: Timeline, rng: Random) -> None:
    """Repeatedly isolate one node for longer than the timeouts, and sometimes add crashes.

    Clients can still reach a partitioned node.
    """
    traits = timeline.traits
    if "partition" in traits.kinds:
        kind = "pause" if "pause" in traits.kinds and rng.random() < 0.15 else "partition"
        candidates = [_get_single_target(traits), *_list_leading_roles(traits.system) * 2]
        if kind == "partition":
            candidates.append("one-way")
        low, high = (time_ms * traits.ms for time_ms in traits.mix.durations_ms)
        unit = max(low, high / 10, *(time for time in traits.timeouts if time <= high / 3))
        isolation = Injection(kind, {"targets": rng.choice(candidates)}, unit * rng.uniform(1.2, 4))
        gap = unit * rng.uniform(0.5, 2)
        timeline.repeat(Recurrence(start=low + gap, period=isolation.duration + gap), isolation)
    else:
        add_random_fault(timeline, rng)
    if rng.random() < 0.5:
        _kill_on_event(timeline, rng)


def _get_weight(traits: RunTraits, kind: str) -> int:
    if kind in traits.mix.traffic.step_kinds:
        return STEP_FAULT_WEIGHT
    if kind in FAULT_VARIATIONS:
        return FAULT_VARIATIONS[kind].weight
    return KIND_WEIGHTS.get(kind, 1)


def _kill_on_event(timeline: Timeline, rng: Random) -> None:
    """Kill a node when an event occurs, or add another fault if the system tolerates no kills."""
    traits = timeline.traits
    if traits.mix.traffic.step_faults:
        _strike_at_step(timeline, rng)
    elif "kill" not in traits.kinds:
        add_random_fault(timeline, rng)
    elif rare_triggers(traits.system) and rng.random() < 0.5:
        restart_on_rare_event(timeline, rng)
    else:
        options = {"targets": _get_single_target(traits)}
        kill = Injection("kill", options, _sample_duration(traits, rng))
        _schedule_on_event(timeline, rng, kill, may_retarget=True)


def _strike_at_step(timeline: Timeline, rng: Random) -> None:
    """Strike at a step of an application, and favor the promising steps."""
    faults = timeline.traits.mix.traffic.step_faults
    fault = faults[int(len(faults) * rng.random() ** 2)]
    duration = _sample_duration(timeline.traits, rng)
    timeline.repeat(Recurrence(), Injection(fault.name, fault.options, duration))


def _reuse(timeline: Timeline, rng: Random, fault: ComponentSpec) -> None:
    """Add a fault of a base plan, usually with a new schedule."""
    if get_fault_type(fault.name).kind not in RESCHEDULABLE_KINDS or rng.random() < 0.3:
        timeline.repeat(Recurrence(), Injection(fault.name, fault.options))
    elif fault.name in FAULT_VARIATIONS:
        variant = FAULT_VARIATIONS[fault.name].vary(fault, timeline.traits, rng)
        _schedule(timeline, rng, variant, may_retarget=False)
    else:
        _schedule(timeline, rng, Injection.from_fault(fault), may_retarget=True)


# When a fault strikes


def _schedule(timeline: Timeline, rng: Random, injection: Injection, *, may_retarget: bool) -> None:
    """Add a fault at random intervals, at fixed times, or on an event.

    With `may_retarget`, it may hit the node of that event instead of its own targets.
    """
    traits = timeline.traits
    duration = _sample_duration(traits, rng)
    modes = ["interval", "period"]
    if not traits.mix.traffic.step_faults:  # Steps are better triggers than logs and files.
        modes.append("event")
    mode = rng.choice(modes)
    if mode == "interval":
        timeline.repeat(Recurrence(interval=duration), injection)
    elif mode == "period":
        _schedule_periodically(timeline, rng, replace(injection, duration=duration))
    else:
        injection = replace(injection, duration=duration)
        _schedule_on_event(timeline, rng, injection, may_retarget=may_retarget)


def _schedule_periodically(timeline: Timeline, rng: Random, injection: Injection) -> None:
    """Add a periodic fault. It often strikes soon after an earlier one starts or ends."""
    traits = timeline.traits
    earlier = [(times, fault.duration) for times, fault in timeline.recurring if times.period]
    if earlier and rng.random() < 0.6:
        times, duration = earlier[-1]
        lag = log_uniform(rng, traits.ms, max(2 * traits.ms, duration))
        start = times.start + rng.choice((0, duration)) + lag
        injection = replace(injection, duration=min(injection.duration, 0.9 * times.period))
        timeline.repeat(replace(times, start=start), injection)
        return
    gaps = (injection.duration * log_uniform(rng, 0.3, 3), _sample_duration(traits, rng))
    start = rng.uniform(300, 2000) * traits.ms
    period = injection.duration + rng.choice(gaps)
    timeline.repeat(Recurrence(start=start, period=period), injection)


def _schedule_on_event(
    timeline: Timeline, rng: Random, injection: Injection, *, may_retarget: bool
) -> None:
    traits = timeline.traits
    selects_links = "groups" in injection.options or "links" in injection.options
    if may_retarget and not selects_links and rng.random() < 0.6:
        injection = replace(injection, options={**injection.options, "targets": TRIGGER_NODE})
    delays_ms = (0, traits.mix.fsync_ms * rng.uniform(1, 2), round(log_uniform(rng, 1, 300)))
    recurrence = Recurrence(
        trigger=rng.choice(candidate_triggers(traits.system)),
        delay=rng.choice(delays_ms) * traits.ms,
        interval=rng.choice((0, injection.duration * log_uniform(rng, 0.3, 3))),
    )
    timeline.repeat(recurrence, injection)


def _sample_duration(traits: RunTraits, rng: Random) -> float:
    return traits.sample_duration(rng, *traits.mix.durations_ms)


# What a fault does


def _sample_standard_fault(traits: RunTraits, rng: Random, kind: str) -> Injection:
    """Sample the targets and options of a built-in fault such as "kill"."""
    system = traits.system
    mix = traits.mix
    has_services = len(system.services) > 1
    if kind == "partition" and has_services and rng.random() < 0.5:
        links = mix.traffic.links or list(permutations(system.services, 2))
        return Injection(kind, {"links": [list(rng.choice(links))]})

    counts = () if has_services else ("one", "minority", "majority", "all")
    is_focused = rng.random() < mix.focus_probability
    target = mix.focus if is_focused else rng.choice([*mix.targets, *counts])
    options: dict[str, Any] = {"targets": target}
    if counts and not is_focused and rng.random() < 0.5:
        options["targets"] = rng.sample([*sorted(system.roles), *counts], 2)

    if kind == "partition":
        if target == "all" or rng.random() < (0.2 if is_focused else 0.6):
            options["targets"] = _sample_partitions(traits, rng)
        options["clients"] = rng.random() < 0.2
    elif kind in ("restart", "replace"):
        options["node_interval"] = Failovers(log_uniform(rng, 10, 2000) * traits.ms)
    elif kind == "packet":
        options |= _sample_packet_options(traits, rng)
    return Injection(kind, options)


def _sample_packet_options(traits: RunTraits, rng: Random) -> dict[str, Any]:
    """Sample delay, loss, late duplicates, or all three."""
    time = traits.sample_duration(rng, 1, 1000)
    delay: dict[str, Any] = {"delay": Failovers(time), "jitter": Failovers(time * rng.random())}
    loss: dict[str, Any] = {"loss": rng.choice((0.05, 0.3, 0.8))}
    if not traits.mix.can_duplicate:
        return rng.choice((delay, loss))
    late = Failovers(traits.sample_duration(rng, 1, 3000))
    duplicates = {"duplicate": 0.3, "duplicate_delay": late, "reorder": rng.choice((0.0, 0.3))}
    options = rng.choice((delay, delay, loss, duplicates, delay | loss | duplicates))
    return {**options, "clients": rng.random() < 0.2}


def _sample_partitions(traits: RunTraits, rng: Random) -> Any:
    """Sample the targets of a partition that does not just isolate one node."""
    grudges = [_sample_grudge(traits, rng) for _ in range(5)]
    with_role = [[[role, "one"]] for role in _list_leading_roles(traits.system)]
    return rng.choice((*WEIGHTED_PARTITION_SHAPES, *with_role, grudges[0], grudges, grudges))


def _sample_grudge(traits: RunTraits, rng: Random) -> str | dict[str, list[str]]:
    """Sample a partition between two groups of nodes, which is usually symmetric.

    The result maps each node to the nodes whose messages it drops. Nodes in neither group stay
    connected to both. With fewer than two nodes, the result is the shape "one-way".
    """
    system = traits.system
    nodes = [*system.nodes, *rng.choice(((), system.managers))]
    if system.services:  # Some of them may have no traffic.
        nodes = [node for node in nodes if node in traits.mix.targets]
    if len(nodes) < 2:
        return "one-way"
    rng.shuffle(nodes)
    middle = rng.randrange(1, len(nodes))
    end = rng.choice((len(nodes), rng.randrange(middle, len(nodes)) + 1))
    left = nodes[:middle]
    right = nodes[middle:end]
    grudge = dict.fromkeys(left, right)
    if rng.random() < 0.7:
        grudge |= dict.fromkeys(right, left)
    return grudge


def _get_single_target(traits: RunTraits) -> str:
    return traits.mix.focus if len(traits.system.services) > 1 else "one"


def _list_leading_roles(system: System) -> list[str]:
    """Return all roles that lead, including that of the managers' leader."""
    return sorted(system.roles.intersection(LEADING_ROLES))
