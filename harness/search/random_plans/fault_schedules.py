"""Sample random faults: their kinds, targets, timing and duration."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import MS, US, format_ms, parse_duration, serialize_duration
from weaklink.harness.base.rng import log_uniform, sample_near_boundary
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.drivers.sim.options import SimOptions
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.system import System, all_node_ids
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.fault_variation import FAULT_VARIATIONS
from weaklink.harness.search.random_plans.follow_up_faults import (
    FollowUpSampler,
    estimate_failover_ms,
)
from weaklink.harness.search.random_plans.system_settings import list_all_durations
from weaklink.nemesis.actions import TRIGGER_NODE
from weaklink.nemesis.catalog import (
    CORRUPT_FILE,
    FAULT_ALIASES,
    STANDARD_FAULTS,
    get_declared_name,
    get_fault_type,
)
from weaklink.nemesis.recorded.intervals import LEADING_ROLES
from weaklink.nemesis.runtime.triggers import SCHEDULE_KEYS, candidate_triggers, rare_triggers
from weaklink.nemesis.scenarios.tolerated_faults import (
    RECONFIGURATIONS,
    find_tolerated_faults,
    is_reusable,
    sample_declared_fault,
)
from weaklink.nemesis.targets import ONE_OF, to_explicit_form

# Sampled more often than the others.
FAVORED_KINDS = ("partition", "partition", "kill", "membership")
# The kinds of base plan faults that may be given a new schedule.
RESCHEDULABLE_KINDS = frozenset({*STANDARD_FAULTS, *RECONFIGURATIONS, *FAULT_VARIATIONS})
# The range of fault durations. Programs take longer than state machines to start and to time out.
FAULT_DURATIONS_MS = {
    DriverKind.SIM: (20, 3000),
    DriverKind.PROCESS_SIM: (300, 8000),
    DriverKind.LIVE: (1000, 8000),
    DriverKind.VM: (1000, 8000),
}
WEIGHTED_PARTITION_SHAPES = ("one-way", "one-way", "bridge", "majorities-ring")


class FaultSampler:
    """Samples faults for a plan, among those that its system tolerates.

    Many of the faults target the same node or role, so that they interact.
    """

    def __init__(self, resolved: ResolvedPlan, plans: Sequence[Plan], rng: Random) -> None:
        """Prepare to generate random faults for the system of a plan.

        Besides the standard fault kinds, the faults in `plans`, the fuzzer's base plans, may be
        reused.
        """
        plan = resolved.plan
        system = resolved.system
        self._plan = plan
        self._resolved = resolved
        self._rng = rng
        self._system = system
        self._is_live = not plan.driver.is_simulated
        self._duration_range_ms = FAULT_DURATIONS_MS[resolved.driver]
        self._system_durations_ms = [time / MS for time in list_all_durations(resolved)]
        # (start, end, period) in milliseconds of the last fault that was scheduled with `at`.
        self._last_fixed_schedule: tuple[float, float, float] | None = None
        self._schedule_modes = ["interval", "at", "trigger"]

        self._targets = self._list_targets()
        self._focus_target = rng.choice(self._targets)
        self._focus_probability = rng.choice((0.3, 0.9))
        self._single_target = self._focus_target if len(system.services) > 1 else "one"

        base_faults = [fault for other in plans for fault in other.nemesis]
        tolerated = find_tolerated_faults(system, base_faults)
        self._base_faults = [
            replace(fault, name=FAULT_ALIASES.get(fault.name, fault.name))
            for fault in base_faults
            if is_reusable(fault, tolerated)
        ]
        # Faults with unrelated targets cannot be kept to a minority.
        kinds = {name for name, limit in tolerated.items() if not limit.minority_only}
        kinds.discard(CORRUPT_FILE.name)
        if not system.capabilities.tolerated_faults:
            # An application gets the cluster operations of its services only if its plan has them.
            kinds -= {"membership", "transfer", "maintenance"}.difference(
                fault.name for fault in base_faults
            )
        # A replacement would destroy another copy of the data, in addition to the corrupted ones.
        if any(fault.name == CORRUPT_FILE.name for fault in plan.nemesis):
            kinds.discard("replace")
        # A kind that is listed several times is sampled more often.
        self._kinds = sorted(kinds) + [kind for kind in FAVORED_KINDS if kind in kinds]
        for kind in sorted(kinds.intersection(FAULT_VARIATIONS)):
            self._kinds += [kind] * (FAULT_VARIATIONS[kind].weight - 1)

    def _list_targets(self) -> list[str]:
        """Return the possible fault targets: nodes and roles, or services and their nodes."""
        system = self._system
        if services := system.services:
            one_of_service = [f"{name}.one" for name, nodes in services.items() if len(nodes) > 1]
            return [*services, *one_of_service, *all_node_ids(system)]
        return [*system.nodes, *sorted(system.roles)]

    def sample_any(self) -> ComponentSpec:
        """Sample a random fault: a new one of a standard kind, or one copied from a base plan.

        A copied fault usually gets a new schedule.
        """
        return self._sample_fault(self._rng.choice(self._kinds))

    def _sample_fault(self, kind: str) -> ComponentSpec:
        rng = self._rng
        if kind == "kill" and rng.random() < 0.2:
            return self.sample_triggered_kill()
        base_faults = [fault for fault in self._base_faults if fault.name == kind]
        if kind in (*STANDARD_FAULTS, "replace"):
            if not (base_faults and rng.random() < 0.25):
                return self._sample_standard_fault(kind)
        elif self._system.capabilities.tolerated_faults or not base_faults:
            return self._sample_declared_fault(kind)

        fault = rng.choice(base_faults)
        if get_fault_type(kind).kind not in RESCHEDULABLE_KINDS or rng.random() < 0.3:
            return fault
        if kind in FAULT_VARIATIONS:
            return FAULT_VARIATIONS[kind].vary(fault, self, rng)
        options = {
            name: value for name, value in fault.options.items() if name not in SCHEDULE_KEYS
        }
        schedule = self.sample_schedule()
        if "groups" in options:
            schedule.pop("targets", None)
        return ComponentSpec(kind, options | schedule)

    def _sample_declared_fault(self, name: str) -> ComponentSpec:
        failover = estimate_failover_ms(self._resolved)
        fault = sample_declared_fault(name, self._system, failover, self._rng)
        schedule = self.sample_schedule()
        schedule.pop("targets", None)  # The node of a trigger may be outside the fault's limit.
        return replace(fault, options={**fault.options, **schedule})

    def sample_isolation(self) -> ComponentSpec:
        """Sample a fault that repeatedly isolates one node for long enough to cause a failover.

        Clients can still reach a partitioned node.
        """
        rng = self._rng
        system = self._system
        if "partition" not in self._kinds:
            return self.sample_any()
        leader_roles = sorted(system.roles & set(LEADING_ROLES))
        kind = "pause" if "pause" in self._kinds and rng.random() < 0.15 else "partition"
        candidates = [self._single_target, *leader_roles, *leader_roles]
        if kind == "partition":
            candidates.append("one-way")
        targets = rng.choice(candidates)

        low, high = self._duration_range_ms
        failover = max([low, *(time for time in self._system_durations_ms if time <= high / 3)])
        unit_ms = max(failover, high / 10)
        duration_ms = unit_ms * rng.uniform(1.2, 4)
        gap_ms = unit_ms * rng.uniform(0.5, 2)
        schedule = {
            "at": format_ms(gap_ms + low),
            "duration": format_ms(duration_ms),
            "every": format_ms(duration_ms + gap_ms),
        }
        return ComponentSpec(kind, {"targets": targets, **schedule})

    def sample_triggered_kill(self) -> ComponentSpec:
        """Sample a fault that kills a node when an event occurs, such as a disk write.

        There are two variants. In the first, an event at any node triggers the kill of a target
        node. In the second, the event is rare, and the node at which it occurs is killed. That node
        restarts quickly, so that the event can recur.

        If kills are not allowed for this system, another random fault is returned.
        """
        rng = self._rng
        low, high = self._duration_range_ms
        if "kill" not in self._kinds:
            return self.sample_any()
        triggers = rare_triggers(self._system)
        if triggers and rng.random() < 0.5:
            # Favor the last trigger, which is on a disk write.
            trigger = rng.choice((*triggers, triggers[-1]))
            downtime = format_ms(log_uniform(rng, low, 3 * low))
            return ComponentSpec(
                "kill", {"targets": TRIGGER_NODE, "trigger": trigger, "duration": downtime}
            )
        return ComponentSpec(
            "kill",
            {
                "targets": self._single_target,
                **self._sample_trigger(self.sample_duration_ms(low, high)),
            },
        )

    def sample_around_failovers(
        self, sample: Callable[[FollowUpSampler], list[ComponentSpec]]
    ) -> list[ComponentSpec]:
        """Return the faults from a method of `FollowUpSampler` that the system tolerates."""
        reconfigurations = [fault for fault in self._base_faults if fault.name in RECONFIGURATIONS]
        faults = sample(FollowUpSampler(self._resolved, self._rng, reconfigurations))
        return [
            fault for fault in faults if get_declared_name(fault.name, fault.options) in self._kinds
        ]

    def _sample_standard_fault(self, name: str) -> ComponentSpec:
        """Sample the targets, options and schedule of a built-in fault such as "kill"."""
        rng = self._rng
        system = self._system
        services = sorted(system.services)
        counts = () if len(services) > 1 else ("one", "minority", "majority", "all")
        is_focused = rng.random() < self._focus_probability
        targets = self._focus_target if is_focused else rng.choice([*self._targets, *counts])
        options: dict[str, Any] = {"targets": targets}
        if counts and not is_focused and rng.random() < 0.5:  # Each injection picks one of the two.
            options["targets"] = {ONE_OF: rng.sample([*sorted(system.roles), *counts], 2)}

        if name == "partition" and len(services) > 1 and rng.random() < 0.5:
            return ComponentSpec(name, {"links": [self._sample_link()]} | self.sample_schedule())
        if name == "partition":
            if targets == "all" or rng.random() < (0.2 if is_focused else 0.6):
                # Each injection picks one.
                grudges = [_sample_grudge(system, rng) for _ in range(5)]
                with_role = [[[role, "one"]] for role in sorted(system.roles & set(LEADING_ROLES))]
                choices = (*WEIGHTED_PARTITION_SHAPES, *with_role, grudges[0], grudges, grudges)
                options["targets"] = to_explicit_form(rng.choice(choices))
            options["clients"] = rng.random() < 0.2

        if name in ("restart", "replace"):
            options["node_interval"] = format_ms(log_uniform(rng, 10, 2000))
        if name == "packet":
            options |= (
                self._sample_live_packet_options()
                if self._is_live
                else self._sample_packet_options()
            )
        return ComponentSpec(name, options | self.sample_schedule())

    def _sample_link(self) -> list[str]:
        """Sample two services, to cut the network between them."""
        return self._rng.sample(sorted(self._system.services), 2)

    def _sample_live_packet_options(self) -> dict[str, Any]:
        """Sample delay or loss. Live runs cannot duplicate packets without netem."""
        if self._rng.random() < 0.5:
            return self._sample_loss()
        return self._sample_delay(self.sample_duration_ms(1, 1000))

    def _sample_delay(self, delay_ms: float) -> dict[str, Any]:
        return {"delay": format_ms(delay_ms), "jitter": format_ms(delay_ms * self._rng.random())}

    def _sample_loss(self) -> dict[str, Any]:
        return {"loss": self._rng.choice((0.05, 0.3, 0.8))}

    def _sample_packet_options(self) -> dict[str, Any]:
        """Sample the options of a packet fault: delay, loss, late duplicates, or all three."""
        rng = self._rng
        delay_ms = self.sample_duration_ms(1, 1000)
        duplicate_delay_ms = self.sample_duration_ms(1, 3000)
        delay = self._sample_delay(delay_ms)
        loss = self._sample_loss()
        duplicates: dict[str, Any] = {
            "duplicate": 0.3,
            "duplicate_delay": format_ms(duplicate_delay_ms),
            "reorder": rng.choice((0.0, 0.3)),
        }
        options = rng.choice((delay, delay, loss, duplicates, delay | loss | duplicates))
        return {**options, "clients": rng.random() < 0.2}

    def sample_schedule(self) -> dict[str, Any]:
        """Sample a fault's schedule: random intervals, fixed times, or a trigger."""
        rng = self._rng
        duration_ms = self.sample_duration_ms(*self._duration_range_ms)
        mode = rng.choice(self._schedule_modes)
        if mode == "at" and self._last_fixed_schedule and rng.random() < 0.6:
            # Strike soon after the previous periodic fault starts or ends, with the same period.
            start, end, every = self._last_fixed_schedule
            at = rng.choice((start, end)) + log_uniform(rng, 1, max(2, end - start))
            return {
                "at": format_ms(at),
                "duration": format_ms(min(duration_ms, 0.9 * every)),
                "every": format_ms(every),
            }
        if mode == "interval":
            return {"interval": format_ms(duration_ms)}
        if mode == "at":
            gap_ms = rng.choice(
                (
                    duration_ms * log_uniform(rng, 0.3, 3),
                    self.sample_duration_ms(*self._duration_range_ms),
                )
            )
            at = rng.uniform(300, 2000)
            self._last_fixed_schedule = at, at + duration_ms, duration_ms + gap_ms
            return {
                "at": format_ms(at),
                "duration": format_ms(duration_ms),
                "every": format_ms(duration_ms + gap_ms),
            }
        return self._sample_trigger(duration_ms)

    def _sample_trigger(self, duration_ms: float) -> dict[str, Any]:
        """Sample options that start a fault on a node event and end it `duration_ms` later."""
        rng = self._rng
        system = self._system
        fsync_time = parse_duration(
            self._plan.driver_options.get("fsync", serialize_duration(SimOptions().fsync))
        )
        delay = rng.choice(
            (
                0,
                round(fsync_time * rng.uniform(1, 2)) // US * US,
                round(log_uniform(rng, 1, 300)) * MS,
            )
        )
        targets = {"targets": TRIGGER_NODE} if rng.random() < 0.6 else {}
        interval = (
            {"interval": format_ms(duration_ms * log_uniform(rng, 0.3, 3))}
            if rng.random() < 0.5
            else {}
        )
        trigger = {
            "trigger": rng.choice(candidate_triggers(system)),
            "trigger_delay": serialize_duration(delay),
        }
        return {**trigger, "duration": format_ms(duration_ms), **targets, **interval}

    def sample_duration_ms(self, low: float, high: float) -> float:
        """Sample a duration in milliseconds from `low` to roughly `high`.

        Half of the samples are close to one of the system's own timeouts or intervals.
        """
        return sample_near_boundary(self._system_durations_ms, low, high, self._rng)


SamplerFactory = Callable[[ResolvedPlan, Sequence[Plan], Random], FaultSampler]


def _sample_grudge(system: System, rng: Random) -> str | dict[str, list[str]]:
    """Sample a partition between two groups of nodes, which is usually symmetric.

    The result maps each node to the nodes whose messages it drops. Nodes in neither group stay
    connected to both. With fewer than two nodes, the result is the shape "one-way".
    """
    nodes = [*system.nodes, *rng.choice(((), system.managers))]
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
