"""Strand the work that spans two shards or services.

One group stalls until the clients have timed out. Meanwhile, the other loses its leader's memory,
so that a retry or a recovery finds only a part of the work. A fault strands only the requests that
are in progress, so the run needs many busy clients.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from weaklink.harness.base.rng import log_uniform
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.scenarios.production import sample_stall
from weaklink.nemesis.scenarios.single_faults import choose_kind
from weaklink.nemesis.scenarios.timeline import Injection, Moment, Step, Timeline

LEAD_IN = 0.5  # All clients must be busy again.


def stall_group(timeline: Timeline, rng: Random, nodes: Sequence[NodeId]) -> Step:
    """Take the leader of one group away until its clients have timed out, and return that step."""
    traits = timeline.traits
    duration = sample_stall(traits, rng)
    if len(nodes) > 1 and rng.random() < 0.5:  # A new leader inherits the work.
        duration += log_uniform(rng, 1, 2)
    kind = choose_kind(traits, rng, "partition", "partition", "pause", "pause", "kill")
    injection = Injection(kind, {"targets": traits.choose_leader(rng)}, duration)
    return timeline.add(Moment(delay=LEAD_IN), injection)


def lose_memory(timeline: Timeline, rng: Random, nodes: Sequence[NodeId], stall: Step) -> None:
    """Fail over in another group during the `stall`, or briefly crash its leader."""
    traits = timeline.traits
    targets = {"targets": traits.choose_leader(rng)}
    if "kill" not in traits.kinds or (len(nodes) > 1 and rng.random() < 0.5):
        kind = choose_kind(traits, rng, "partition", "pause")
        injection = Injection(kind, targets, log_uniform(rng, 1, 2))
    else:
        injection = Injection("kill", targets, log_uniform(rng, 0.05, 0.5))
    lag = stall.injection.duration * rng.uniform(0, 0.7)
    timeline.add(Moment(follows=stall, delay=lag, estimate=stall.start), injection)
