"""Plans that are drawn: each run holds other things fixed.

A plan finds what it was made for. Here each run takes the system and the workload of a plan that
expects nothing to go wrong, so that it is known what is promised, and draws the rest: which faults,
whom they hit and when, how many nodes and clients there are, and how the system is set up. A run
that leaves out most of what could be finds more than one with all of it (swarm testing: Groce and
others, ISSTA 2012). Values are drawn near where something changes (edges.py).
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.system import is_own
from weaklink.harness.fuzz import boundary_values
from weaklink.harness.fuzz.cluster_config import changed, if_valid
from weaklink.harness.fuzz.fault_schedules import Faults, is_bound
from weaklink.harness.plan.schema import NO_THRESHOLDS, Named, Plan
from weaklink.harness.plan.tunables import Value
from weaklink.harness.runner import plan_info

# A run STAYS what its plan was made for, or is CROSSED with the cluster and faults of another, or
# has one node ISOLATED while all else is well, or has faults of all kinds MIXED.
STAYS, CROSSED, ISOLATED, MIXED = "stays", "crossed", "isolated", "mixed"
WAYS = (CROSSED, CROSSED, ISOLATED, ISOLATED, ISOLATED, MIXED, MIXED, MIXED)
ROUNDS = 4  # over all plans, after which what is drawn begins anew
SEARCHED = 0.3  # of the runs of simulated programs: those in which threads and messages are held
STEADY = {"reseed": "25ms"}  # so that a failure is still there when `shrink` leaves something out
TRIES = 20  # for the faults: some systems cannot have every one


def promising(plans: Sequence[Plan]) -> list[Plan]:
    """The plans that expect nothing to go wrong. Where some of them have faults, those without are
    left out: what they expect may hold only while nothing is broken."""
    fit = [plan for plan in plans if all(one == Verdict.VALID for one in plan.expect.values())]
    return [plan for plan in fit if plan.nemesis] or fit


def drawn_settings(plan: Plan) -> list[str]:
    """The names of the settings that may get other values in plans drawn from this one."""
    return [
        name
        for name in boundary_values.drawable(plan_info.settings_of(plan))
        if name not in plan.overrides
    ]


def drawn(plans: Sequence[Plan], seed: int) -> Plan:
    """The plan of this seed, for the system and workload of one of `plans`. It has no file. Seeds
    that follow one another take the plans in turn, and once in ROUNDS times around each stays what
    it was made for, but for a fault or two."""
    rng = Random(seed)
    turn, place = divmod(seed, len(plans))
    base, stays = plans[place], (turn + place) % ROUNDS == 0
    plan = replace(
        base,
        name=_name(base),
        title=f"Drawn from {base.name}",
        description="",
        nemesis=(),
        thresholds=NO_THRESHOLDS,
        seed=seed,
        test_count=1,
        path=None,
    )
    if not plan.driver.deterministic:
        plan = replace(plan, time_limit=max(plan.time_limit, 20 * SECOND))
    driver = plan_info.driver_kind(plan)
    way = STAYS if stays else rng.choice(WAYS)
    own: Sequence[Named] = base.nemesis
    if way == CROSSED and driver is DriverKind.SIM and not is_own(plan.system.name):
        plan, own = _crossed(plan, plans, rng)
    if not stays:
        plan = changed(plan, plans, rng, watches=way == ISOLATED)
    if driver.capabilities.controls_schedule and rng.random() < SEARCHED:
        plan = replace(
            plan,
            driver_options={"schedule_depth": rng.choice((1, 2, 2, 2, 3)), **plan.driver_options},
        )
    if driver is DriverKind.SIM:
        plan = replace(plan, driver_options={**STEADY, **plan.driver_options})
    share = {ISOLATED: 0, MIXED: rng.choice((0, 0.5))}.get(way, 1)  # of its own faults
    is_alike = (
        plan.system == base.system and plan.nodes >= base.nodes and plan.overrides == base.overrides
    )
    for fault in own:
        if rng.random() < share and (is_alike or not is_bound(fault)):
            plan = _with_fault(plan, fault)
    return _with_more(
        plan, way, Faults(plan, plans if driver is DriverKind.SIM else [base], rng), rng
    )


def drawn_values(plan: Plan, plans: Sequence[Plan]) -> dict[str, Value]:
    """The settings and the number of nodes that were drawn for a plan from these `plans`."""
    values = {"nodes": plan.nodes, **plan.overrides}
    bases = [one for one in plans if plan.name == _name(one)] or [plan]
    given = [{"nodes": one.nodes, **one.overrides} for one in bases]
    return {name: it for name, it in values.items() if all(one.get(name) != it for one in given)}


def _name(base: Plan) -> str:
    """What a plan drawn from `base` is called. Nothing else in its file says where it came from."""
    return f"explore-{base.name}"


def _with_more(plan: Plan, way: str, faults: Faults, rng: Random) -> Plan:
    """The plan with the faults that are drawn for it."""
    if way == ISOLATED:
        for fault in (faults.isolation(), faults.ambush())[: rng.choice((1, 2))]:
            plan = _with_fault(plan, fault)
    counts = {STAYS: (0, 1, 2), CROSSED: (0, 1, 2), ISOLATED: (0,), MIXED: (1, 2, 2, 3, 4)}[way]
    number = max(1, len(plan.nemesis) + rng.choice(counts))
    for _ in range(TRIES):
        if len(plan.nemesis) < number:
            plan = _with_fault(plan, faults.any())
    if plan_info.driver_kind(plan) is DriverKind.SIM:
        for share, beside in ((0.25, faults.copies), (0.4 * (way != STAYS), faults.slowness)):
            plan = _with_fault(plan, beside()) if rng.random() < share else plan
    return plan


def _crossed(plan: Plan, plans: Sequence[Plan], rng: Random) -> tuple[Plan, Sequence[Named]]:
    """The plan on the cluster of another, and that one's faults. Every kind of fault is as likely
    to be among them, however few plans have it."""
    kinds = sorted({fault.name for one in plans for fault in one.nemesis if not is_bound(fault)})
    kind = rng.choice(kinds or [""])
    other = rng.choice([one for one in plans if kind in (f.name for f in one.nemesis)] or [plan])
    options = {**other.system.options, **plan.system.options}
    crossed = replace(plan, nodes=other.nodes, system=Named(plan.system.name, options))
    return if_valid(crossed, plan), [fault for fault in other.nemesis if not is_bound(fault)]


def _with_fault(plan: Plan, fault: Named) -> Plan:
    return if_valid(replace(plan, nemesis=(*plan.nemesis, fault)), plan)
