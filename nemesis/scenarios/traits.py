"""What the scenarios know of a run: facts about its system, and the choices that they share."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from random import Random

from msgspec import Struct

from weaklink.harness.base.rng import log_uniform, sample_near_boundary
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis.scenarios.tolerated_faults import list_leading_roles, sample_declared_fault


class Traffic(Struct, frozen=True):
    """What an application did in a run without faults.

    Attributes:
        services: The services that sent or received a request.
        links: The pairs of services between which there was traffic.
        step_faults: Faults that strike at one of its steps, with the most promising first.
    """

    services: Collection[str] = ()
    links: Sequence[tuple[str, str]] = ()
    step_faults: Sequence[ComponentSpec] = ()

    @property
    def step_kinds(self) -> set[str]:
        """The names of the `step_faults`."""
        return {fault.name for fault in self.step_faults}


class FaultMix(Struct, frozen=True, kw_only=True):
    """What faults with unrelated schedules are drawn from.

    Attributes:
        base_faults: The faults of the base plans that may be reused.
        targets: The nodes, roles and services that may be hit.
        focus: The target that many faults share, so that they interact.
        focus_probability: The fraction of those faults.
        durations_ms: The range of a fault's duration.
        fsync_ms: How long a disk takes to sync.
        can_duplicate: Whether links can duplicate packets.
        traffic: What the system is known to do.
    """

    base_faults: Sequence[ComponentSpec]
    targets: Sequence[str]
    focus: str
    focus_probability: float
    durations_ms: tuple[float, float]
    fsync_ms: float
    can_duplicate: bool
    traffic: Traffic


class RunTraits(Struct, frozen=True, kw_only=True):
    """The traits of one run. Times are in failovers, unless their name has a unit.

    Attributes:
        system: The system under test.
        failover_ms: Its failover time.
        timeouts: All its timeouts and intervals.
        length: The time that the faults should fill.
        formation_time: How long the cluster needs before it serves.
        starts_early: Whether faults begin while it forms.
        kinds: The faults that may be used, by their declared names.
        reconfigurations: Changes that the cluster can execute, such as the removal of a member.
        mix: What faults with unrelated schedules are drawn from.
    """

    system: System
    failover_ms: float
    timeouts: Sequence[float]
    length: float
    formation_time: float
    starts_early: bool
    kinds: frozenset[str]
    reconfigurations: Sequence[ComponentSpec]
    mix: FaultMix

    @property
    def ms(self) -> float:
        """One millisecond, in failovers."""
        return 1 / self.failover_ms

    @property
    def leaders(self) -> list[str]:
        """The roles of replicas whose failure needs a failover."""
        return list_leading_roles(self.system)

    def choose_leader(self, rng: Random) -> str:
        """Return the target for a leading role, or for any node if the system has no such role."""
        return rng.choice(self.leaders or ["one"])

    def sample_start(self, rng: Random, spread: float = 0) -> float:
        """Return a time while the cluster forms, or else up to `spread` after it has formed."""
        if self.starts_early:
            return rng.choice((0, log_uniform(rng, 1, 50) * self.ms, rng.uniform(0, 2)))
        return self.formation_time * rng.uniform(1, 1.5) + spread * rng.random()

    def sample_duration(self, rng: Random, low_ms: float, high_ms: float) -> float:
        """Return a duration in about this range. Half are close to one of the system's timeouts."""
        return sample_near_boundary(self.timeouts, low_ms * self.ms, high_ms * self.ms, rng)

    def sample_declared(self, rng: Random, name: str) -> ComponentSpec:
        """Return a fault within the limit that the system declares for it, without a schedule."""
        return sample_declared_fault(name, self.system, self.failover_ms, rng)
