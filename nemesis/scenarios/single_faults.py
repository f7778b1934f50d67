"""Faults that stand alone: a brief one, a few among much traffic, and an operator's tasks.

Like all scenarios of live runs, these take the `nodes` of one replica group.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import cycle, islice
from random import Random

from msgspec.structs import replace

from weaklink.harness.base.rng import log_uniform
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import TRIGGER_NODE
from weaklink.nemesis.catalog import (
    STANDARD_FAULTS,
    DataEffect,
    FaultDuration,
    FaultScope,
    NodeEffect,
    get_fault_type,
    list_fault_names,
)
from weaklink.nemesis.runtime.file_operations import CREATES, DELETES, RARE
from weaklink.nemesis.scenarios.timeline import Injection, Moment, Recurrence, Timeline
from weaklink.nemesis.scenarios.tolerated_faults import sample_declared_fault
from weaklink.nemesis.scenarios.traits import RunTraits

POWER_FAILURES = list_fault_names(lambda fault: fault.data_effect is DataEffect.LOSES_UNSYNCED)
INSTANT_FAULTS = list_fault_names(lambda fault: fault.duration is FaultDuration.INSTANT)
CRASHES = ("kill", *POWER_FAILURES)
LEAD_IN_MS = (5, 100)  # The traffic before an episode's first fault.
BRIEF_DOWNTIME = (0.005, 0.1)  # A node that is down has all its effect at once.
BRIEF_DURATION = (0.05, 1.5)
FEW_FAULTS_SPACING = 8  # In failovers, and at least in seconds.


def choose_kind(traits: RunTraits, rng: Random, *names: str) -> str:
    """Return one of `names`, which the run may use if it may use any of them."""
    return rng.choice([name for name in names if name in traits.kinds] or names)


def sample_lead_in(traits: RunTraits, rng: Random) -> Moment:
    """Return the moment of an episode's first fault."""
    return Moment(delay=log_uniform(rng, *LEAD_IN_MS) * traits.ms)


def add_brief_fault(timeline: Timeline, rng: Random, nodes: Sequence[NodeId], kind: str) -> None:
    """Inject one fault of a declared `kind`, with any targets and options within its limit."""
    fault_type = get_fault_type(kind)
    is_stop = fault_type.node_effect is NodeEffect.DOWN
    duration = log_uniform(rng, *(BRIEF_DOWNTIME if is_stop else BRIEF_DURATION))
    injection = _sample_injection(timeline.traits, rng, nodes, kind, duration)
    if fault_type.scope is FaultScope.NODES_IN_TURN:  # A whole rollout would not be brief.
        injection = _aim(injection, rng.choice(["one", *timeline.traits.leaders]))
    timeline.add(sample_lead_in(timeline.traits, rng), injection)


def add_few_faults(timeline: Timeline, rng: Random, nodes: Sequence[NodeId]) -> None:
    """Spread mild faults over the timeline, between which the cluster serves at full speed."""
    traits = timeline.traits
    kinds = sorted(traits.kinds.intersection((*STANDARD_FAULTS, *INSTANT_FAULTS)) or traits.kinds)
    rng.shuffle(kinds)
    spacing = FEW_FAULTS_SPACING * max(1, 1000 * traits.ms)
    count = max(1, round(traits.length / spacing))
    for number, kind in enumerate(islice(cycle(kinds), count), 1):
        injection = _sample_injection(traits, rng, nodes, kind, log_uniform(rng, 0.3, 1.5))
        end = traits.length * number / count
        timeline.add(Moment(delay=max(end / 2, end - 1.5)), _aim(injection, "one"))


def add_tasks(timeline: Timeline, rng: Random, tasks: Sequence[str]) -> None:
    """Run each of `tasks` at a random time, as an operator's jobs do, whatever else happens."""
    for task in tasks:
        moment = Moment(delay=rng.uniform(0, timeline.traits.length))
        timeline.add(moment, Injection("maintenance", {"task": task, "targets": "one"}))


def crash_at_file_operations(timeline: Timeline, kind: str, target: str) -> None:
    """Crash a node or a role whenever it creates or deletes a new kind of file."""
    trigger = [{verb: RARE, "targets": target} for verb in (CREATES, DELETES)]
    crash = Injection(kind, {"targets": TRIGGER_NODE}, duration=0.1)
    timeline.repeat(Recurrence(trigger=trigger), crash)


def _aim(injection: Injection, targets: str) -> Injection:
    return replace(injection, options={**injection.options, "targets": targets})


def _sample_injection(
    traits: RunTraits, rng: Random, nodes: Sequence[NodeId], kind: str, duration: float
) -> Injection:
    fault = sample_declared_fault(kind, traits.system, traits.failover_ms, rng, nodes[0])
    return Injection.from_fault(fault, 0 if kind in INSTANT_FAULTS else duration)
