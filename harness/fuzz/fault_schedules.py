"""Faults that are drawn: their kinds, whom they hit, when, and for how long."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from weaklink.harness.analysis.fault_intervals import LEADING
from weaklink.harness.base.durations import MS, US, duration, serialize_duration
from weaklink.harness.contracts.driver import select_driver
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.nemesis import REPLACE, TRIGGER_NODE, history_name
from weaklink.harness.contracts.system import System, everyone
from weaklink.harness.drivers.sim.options import SimOptions
from weaklink.harness.faults.triggers import SCHEDULE_KEYS, moments_of, rare_moments
from weaklink.harness.fuzz import boundary_values
from weaklink.harness.fuzz.boundary_values import between
from weaklink.harness.plan.schema import Named, Plan
from weaklink.harness.runner import plan_info
from weaklink.harness.runner.validation import fault_kind

# What these do to a promise depends on the system's options, so only plans that have them do.
BOUND = frozenset({"clock", "disk"})
KINDS = ("partition", "kill", "pause", "packet", "restart")
OFTEN = ("partition", "partition", "kill", "membership")  # drawn more often than others
MOVED = frozenset({*KINDS, "member", "move"})  # kinds of a plan's faults that may be rescheduled
# How long a fault lasts, in ms. Programs need longer than cores to get going, and to time out.
FAULT_DURATIONS_MS = {
    DriverKind.SIM: (20, 3000),
    DriverKind.PROCESS_SIM: (300, 8000),
    DriverKind.LIVE: (1000, 8000),
}
CUTS = ("one-way", "one-way", "bridge", "majorities-ring")


def unpromised(plan: Plan) -> Mapping[str, str]:
    """Kinds of faults that are not drawn for a plan, and why: its database promises less then."""
    return plan_info.system_of(plan).capabilities.excluded_faults


def is_bound(fault: Named) -> bool:
    """Whether a fault may only be used with the cluster of the plan that has it."""
    return fault_kind(fault.name) in BOUND or bool(fault.options.get("wipe"))


def _places(built: System) -> list[str]:
    """Whom a fault may aim at: nodes and roles, or services, their nodes and one of them."""
    if services := built.services:
        some = [f"{name}.one" for name, nodes in services.items() if len(nodes) > 1]
        return [*services, *some, *everyone(built)]
    return [*built.nodes, *sorted(built.roles)]


class Faults:
    """Draws faults for a plan: of the usual kinds, and as `plans` have them. Many of them are at
    one node or role, so that they meet."""

    def __init__(self, plan: Plan, plans: Sequence[Plan], rng: Random) -> None:
        self._plan, self._rng = plan, rng
        self._built = built = plan_info.system_of(plan)
        self._is_live = not plan.driver.deterministic
        self._lasts = FAULT_DURATIONS_MS[select_driver(plan.driver, built)]
        times = boundary_values.own_times(plan, {**plan_info.settings_of(plan), **plan.overrides})
        self._times = [time / MS for time in times]
        self._last: tuple[float, float, float] | None = None  # by the clock: begin, end, every
        self._focus, self._near = rng.choice(_places(built)), rng.choice((0.3, 0.9))
        self._one = self._focus if len(built.services) > 1 else "one"
        self._known = [fault for other in plans for fault in other.nemesis if not is_bound(fault)]
        self._usual = (*KINDS, "replace") if REPLACE in built.supports else KINDS
        kinds = {*self._usual, *(fault.name for fault in self._known)}.difference(unpromised(plan))
        self._kinds = [*sorted(kinds, key=history_name), *(kind for kind in OFTEN if kind in kinds)]

    def any(self) -> Named:
        """A fault of any kind. One that a plan has mostly gets another schedule."""
        rng, kind = self._rng, self._rng.choice(self._kinds)
        if kind == "kill" and rng.random() < 0.2:
            return self.ambush()
        known = [fault for fault in self._known if fault.name == kind]
        if kind in self._usual and not (known and rng.random() < 0.25):
            return self._usual_one(kind)
        fault = rng.choice(known)
        if fault_kind(kind) not in MOVED or rng.random() < 0.3:
            return fault
        rest = {name: it for name, it in fault.options.items() if name not in SCHEDULE_KEYS}
        return Named(kind, rest | self._schedule())

    def isolation(self) -> Named:
        """One node after another is out of reach, for so long that the others go on without it.
        Clients still reach it."""
        rng, built = self._rng, self._built
        if "partition" not in self._kinds:
            return self.any()
        leading = sorted(built.roles & {*LEADING})
        kind = "pause" if "pause" in self._kinds and rng.random() < 0.15 else "partition"
        targets = rng.choice(
            [self._one, *leading, *leading, *(["one-way"] * (kind == "partition"))]
        )
        low, high = self._lasts
        failover = max([low, *(time for time in self._times if time <= high / 3)])
        lasts, rests = (max(failover, high / 10) * rng.uniform(*by) for by in ((1.2, 4), (0.5, 2)))
        times = {"at": _ms(rests + low), "duration": _ms(lasts), "every": _ms(lasts + rests)}
        return Named(kind, {"targets": targets, **times})

    def ambush(self) -> Named:
        """A node is killed at a moment of its own or of another's. Or each node is killed in the
        middle of whatever it seldom does, and is back in time for the next such moment."""
        rng, (low, high) = self._rng, self._lasts
        if "kill" not in self._kinds:
            return self.any()
        if (rare := rare_moments(self._built)) and rng.random() < 0.5:
            when = rng.choice((*rare, rare[-1]))  # most often while it writes
            lasts = _ms(between(rng, low, 3 * low))
            return Named("kill", {"targets": TRIGGER_NODE, "trigger": when, "duration": lasts})
        return Named("kill", {"targets": self._one, **self._at_a_moment(self._span(low, high))})

    def copies(self) -> Named:
        """Some of all messages come again, perhaps when much has changed. This hinders nobody, so
        it goes on beside all else."""
        late = _ms(self._span(1, 3000))
        return self._always(duplicate=0.1, duplicate_delay=late, clients=self._rng.random() < 0.5)

    def slowness(self) -> Named:
        """All links are slow and uneven, so that the other faults find messages on their way."""
        delay = between(self._rng, 2, max(3, min([80, *self._times])))
        return self._always(delay=_ms(delay), jitter=_ms(delay), clients=False)

    def _always(self, **behaviour: Any) -> Named:
        times = {"at": "1ms", "duration": serialize_duration(self._plan.time_limit)}
        return Named("packet", {"targets": "all", **behaviour, **times})

    def _usual_one(self, name: str) -> Named:
        rng, built = self._rng, self._built
        services = sorted(built.services)
        counts = () if len(services) > 1 else ("one", "minority", "majority", "all")
        is_near = rng.random() < self._near
        targets = self._focus if is_near else rng.choice([*_places(built), *counts])
        options: dict[str, Any] = {"targets": targets}
        if counts and not is_near and rng.random() < 0.5:  # another one each time
            options["targets"] = rng.sample([*sorted(built.roles), *counts], 2)
        if name == "partition" and len(services) > 1 and rng.random() < 0.5:
            return Named(name, {"links": [rng.sample(services, 2)]} | self._schedule())
        if name == "partition":
            if targets == "all" or rng.random() < (0.2 if is_near else 0.6):
                several = [_apart(built, rng) for _ in range(5)]  # another one each time
                with_role = [[[role, "one"]] for role in sorted(built.roles & {*LEADING})]
                options["targets"] = rng.choice((*CUTS, *with_role, several[0], several, several))
            options["clients"] = rng.random() < 0.2
        if name in ("restart", "replace"):
            options["node_interval"] = _ms(between(rng, 10, 2000))
        if name == "packet":
            options |= self._loss() if self._is_live else self._behaviour()
        return Named(name, options | self._schedule())

    def _loss(self) -> dict[str, Any]:
        """What can be done to the links of real processes on every machine: not all have netem."""
        return {"loss": self._rng.choice((0.05, 0.3, 0.8))}

    def _behaviour(self) -> dict[str, Any]:
        """Links that are slow, lose most of what they carry, or bring it again much later."""
        rng, delay, late = self._rng, self._span(1, 1000), self._span(1, 3000)
        behaviours: list[dict[str, Any]] = [
            {"delay": _ms(delay), "jitter": _ms(delay * rng.random())},
            self._loss(),
            {"duplicate": 0.3, "duplicate_delay": _ms(late), "reorder": rng.choice((0.0, 0.3))},
        ]
        chosen = rng.choice((*[behaviours[:1]] * 2, behaviours[1:2], behaviours[2:], behaviours))
        shape = {name: value for behaviour in chosen for name, value in behaviour.items()}
        return {**shape, "clients": rng.random() < 0.2}

    def _schedule(self) -> dict[str, Any]:
        """By chance, by the clock, or at a moment of the system's own."""
        rng, lasts = self._rng, self._span(*self._lasts)
        way = rng.choice(("interval", "at", "trigger"))
        if way == "at" and self._last and rng.random() < 0.6:
            begins, ends, every = self._last
            at = rng.choice((begins, ends)) + between(rng, 1, max(2, ends - begins))
            return {"at": _ms(at), "duration": _ms(min(lasts, 0.9 * every)), "every": _ms(every)}
        if way == "interval":
            return {"interval": _ms(lasts)}
        if way == "at":
            rests = rng.choice((lasts * between(rng, 0.3, 3), self._span(*self._lasts)))
            at = rng.uniform(300, 2000)
            self._last = at, at + lasts, lasts + rests
            return {"at": _ms(at), "duration": _ms(lasts), "every": _ms(lasts + rests)}
        return self._at_a_moment(lasts)

    def _at_a_moment(self, lasts: float) -> dict[str, Any]:
        rng, built = self._rng, self._built
        sync = duration(
            self._plan.driver_options.get("fsync", serialize_duration(SimOptions().fsync))
        )  # of one write
        after = rng.choice(
            (0, round(sync * rng.uniform(1, 2)) // US * US, round(between(rng, 1, 300)) * MS)
        )
        there = {"targets": TRIGGER_NODE} if rng.random() < 0.6 else {}
        gaps = {"interval": _ms(lasts * between(rng, 0.3, 3))} if rng.random() < 0.5 else {}
        when = {
            "trigger": rng.choice(moments_of(built)),
            "trigger_delay": serialize_duration(after),
        }
        return {**when, "duration": _ms(lasts), **there, **gaps}

    def _span(self, low: float, high: float) -> float:
        """A time from `low` to about `high` ms, often next to one of the system's own."""
        return boundary_values.span(self._times, low, high, self._rng)


def _apart(built: System, rng: Random) -> str | dict[str, list[str]]:
    """Some nodes that do not hear some others, and mostly are not heard by them. Often these are
    all the nodes; otherwise the rest hear both sides."""
    nodes = [*built.nodes, *rng.choice(((), built.managers))]
    if len(nodes) < 2:
        return "one-way"
    rng.shuffle(nodes)
    middle = rng.randrange(1, len(nodes))
    end = rng.choice((len(nodes), rng.randrange(middle, len(nodes)) + 1))
    these, those = nodes[:middle], nodes[middle:end]
    return dict.fromkeys(these, those) | (dict.fromkeys(those, these) if rng.random() < 0.7 else {})


def _ms(time: float) -> str:
    return serialize_duration(round(time) * MS)
