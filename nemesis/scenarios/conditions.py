"""Faults that last: imperfect links throughout a run, and one long fault at its end."""

from __future__ import annotations

from random import Random
from typing import Any

from weaklink.harness.base.rng import log_uniform
from weaklink.nemesis.scenarios.timeline import Failovers, Injection, Moment, Timeline

LATE_DUPLICATES_PROBABILITY = 0.7
# Most copies outlive a leader, and some arrive among the next few messages.
DUPLICATE_DELAYS = (*[(1, 8)] * 6, (0.05, 0.5))
MAX_LASTING_FAULT_LAG = 3  # From the end of the other faults until the lasting one starts.


def add_slow_network(timeline: Timeline, rng: Random, max_delay: float = 0.2) -> None:
    """Delay, duplicate or lose messages for the whole length of the timeline.

    Slow links prolong each phase of a protocol. Late duplicates carry a message across one or two
    elections, without blocking progress as holding the only copy would.
    """
    system = timeline.traits.system
    effects: list[dict[str, Any]] = []
    if targets := rng.choice(("one", "all", "all", "all", "")):
        delay = Failovers(log_uniform(rng, 0.01, max_delay) * (2 if targets == "one" else 1))
        effects.append({"targets": targets, "delay": delay, "jitter": delay})
    if rng.random() < LATE_DUPLICATES_PROBABILITY:
        late = Failovers(log_uniform(rng, *rng.choice(DUPLICATE_DELAYS)))
        fraction = rng.choice((0.3, 1))
        # Managers receive the admin requests, and `all` omits them.
        everyone = [[*system.nodes, *system.managers]] if system.managers else "all"
        effects.append({"targets": everyone, "duplicate": fraction, "duplicate_delay": late})
    if rng.random() < 0.25:
        effects.append({"targets": "all", "loss": rng.choice((0.02, 0.05, 0.15))})
    for options in effects:
        options["clients"] = rng.random() < 0.4
        timeline.add(Moment(), Injection("packet", options, timeline.traits.length))


def add_lasting_fault(timeline: Timeline, rng: Random) -> None:
    """Add a fault that starts after the timeline's length, and that the cluster should survive."""
    traits = timeline.traits
    kind = rng.choice(("partition", "partition", "partition", "kill", "pause"))
    candidates = [*traits.leaders * 4, "one", "minority"]
    if traits.system.managers:
        candidates += sorted(traits.system.roles & {"manager", "leader"})
    options = {"targets": rng.choice(candidates)}
    if kind == "partition" and rng.random() < 0.15:
        options["targets"] = "bridge"
    elif kind == "partition" and rng.random() < 0.6:
        # A node that can still send is the one that can keep the others from taking over.
        options["direction"] = rng.choice(("inbound", "inbound", "outbound"))
    start = traits.length + rng.uniform(0, MAX_LASTING_FAULT_LAG)
    timeline.add(Moment(delay=start), Injection(kind, options))
