"""Plans that are drawn: each run holds other things fixed.

A plan finds what it was made for. Here each run takes the system and the workload of a plan that
expects nothing to go wrong, so that it is known what is promised, and draws the rest: which faults,
whom they hit and when, how many nodes and clients there are, how fast clocks go, and who reads
where. A run that leaves out most of what could be finds more than one with all of it (swarm
testing: Groce and others, ISSTA 2012).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from math import exp, log
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness import build
from weaklink.harness.clock import MS, SECOND
from weaklink.harness.compatibility import fault_kind
from weaklink.harness.contracts.database import foreign
from weaklink.harness.contracts.nemesis import REPLACE, THAT_NODE
from weaklink.harness.contracts.system import System, everyone, is_own
from weaklink.harness.moment import moments_of
from weaklink.harness.plan.model import NOTHING, SERVICES, Named, Plan, exact

# What these do to a promise depends on the system's options, so only plans that have them do.
BOUND = frozenset({"clock", "disk"})
KINDS = ("partition", "kill", "pause", "packet", "restart")
ROUNDS = 3  # over all plans, after which what is drawn begins anew
SEARCHED = 0.3  # of the runs of simulated programs: those in which threads and messages are held
STEADY = {"reseed": "25ms"}  # so that a failure is still there when `shrink` leaves something out
TRIES = 20  # for the faults: some systems cannot have every one
# How long a fault lasts, in ms. Programs need longer than cores to get going, and to time out.
CORES, PROGRAMS, LIVE = (20, 3000), (300, 8000), (1000, 8000)
CUTS = ("one-way", "bridge", "majorities-ring")


def promising(plans: Sequence[Plan]) -> list[Plan]:
    """The plans that expect nothing to go wrong. Where some of them have faults, those without are
    left out: what they expect may hold only while nothing is broken."""
    fit = [plan for plan in plans if all(one == "valid" for one in plan.expect.values())]
    return [plan for plan in fit if plan.nemesis] or fit


def unpromised(plan: Plan) -> Mapping[str, str]:
    """Kinds of faults that are not drawn for a plan, and why: its database promises less then."""
    database = foreign(build.system_of(plan))
    return database.unpromised if database else {}


def drawn(plans: Sequence[Plan], seed: int) -> Plan:
    """The plan of this seed, for the system and workload of one of `plans`. It has no file. Seeds
    that follow one another take the plans in turn, and once in ROUNDS times around each stays what
    it was made for, but for a fault or two."""
    rng = Random(seed)
    turn, place = divmod(seed, len(plans))
    base, stays = plans[place], turn % ROUNDS == 0
    plan = replace(
        base,
        name=f"explore-{base.name}",
        title=f"Drawn from {base.name}",
        description="",
        nemesis=(),
        require=NOTHING,
        seed=seed,
        test_count=1,
        path=None,
    )
    is_live = plan.driver == "live"
    if is_live:
        plan = replace(plan, time_limit=max(plan.time_limit, 20 * SECOND))
    has_cores = not build.has_processes(plan, build.system_of(plan))
    for share, change in (*BUNDLED, *LOAD) if has_cores else LOAD:
        if not stays and rng.random() < share:
            plan = _if_valid(change(plan, plans, rng), plan)
    if not (has_cores or is_live) and rng.random() < SEARCHED:
        plan = replace(plan, options={"depth": rng.choice((1, 2, 2, 2, 3)), **plan.options})
    if has_cores:
        plan = replace(plan, options={**STEADY, **plan.options})
    built = build.system_of(plan)
    focus = rng.choice(_places(built))  # where things go wrong, and are seen
    near = rng.choice((0.3, 0.9))  # the share of the faults that are there
    if not stays and has_cores and rng.random() < 0.5:
        plan = _if_valid(_with_readers(plan, focus, rng), plan)
    share = 1 if stays else rng.choice((0, 0.5, 1))  # of the plan's own faults
    for fault in base.nemesis:
        if rng.random() < share and (plan.system == base.system or not _is_bound(fault)):
            plan = _with_fault(plan, fault)
    if has_cores and rng.random() < 0.4:
        plan = _with_fault(plan, _copies(plan, rng))
    more = rng.choice((0, 1, 2) if stays and plan.nemesis else (1, 1, 2, 2, 3, 4))
    return _with_more(plan, more, plans if has_cores else [base], (focus, near), rng)


def _with_more(
    plan: Plan, more: int, plans: Sequence[Plan], focus: tuple[str, float], rng: Random
) -> Plan:
    """The plan with so many more faults, as one of `plans` has them or drawn. `focus` is a node or
    role, and the share of those drawn that are there."""
    built, is_live = build.system_of(plan), plan.driver == "live"
    others = [fault for other in plans for fault in other.nemesis if not _is_bound(fault)]
    left_out = unpromised(plan)
    own = (*KINDS, "replace") if REPLACE in built.supports else KINDS
    kinds = sorted({*own, *(fault.name for fault in others)}.difference(left_out))
    number = len(plan.nemesis) + more
    for _ in range(TRIES):
        if len(plan.nemesis) < number:
            kind = rng.choice(kinds)
            known = [fault for fault in others if fault.name == kind]
            is_known = kind not in own or (known and rng.random() < 0.35)
            at = focus[0] if rng.random() < focus[1] else None
            fault = rng.choice(known) if is_known else _fault(kind, built, at, is_live, rng)
            plan = _with_fault(plan, fault)
    return plan


def _if_valid(plan: Plan, otherwise: Plan) -> Plan:
    """The plan, unless something is wrong with it."""
    return otherwise if build.validate(plan, to_run=True) else plan


def _with_fault(plan: Plan, fault: Named) -> Plan:
    return _if_valid(replace(plan, nemesis=(*plan.nemesis, fault)), plan)


def _is_bound(fault: Named) -> bool:
    return fault_kind(fault.name) in BOUND or bool(fault.options.get("wipe"))


# What beside the faults is drawn


def takes_any_nodes(plan: Plan) -> bool:
    """Whether the system is sure to promise the same with more or fewer nodes: an option of the
    user's own may say how many are a quorum, and each of several services says how many it has."""
    return plan.system.name != SERVICES and not (is_own(plan.system.name) and plan.system.options)


def _nodes(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    if not takes_any_nodes(plan):
        return plan
    return replace(plan, nodes=max(1, plan.nodes + rng.choice((-1, 1, 2))))


def _clients(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    times = _between(rng, 0.5, 2)
    return replace(plan, concurrency=round(plan.concurrency * times), rate=round(plan.rate * times))


def _options(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """Some of the system's options as other plans have them that judge by the same checkers. Which
    go together in a system of the user's own, nobody knows."""
    if is_own(plan.system.name):
        return plan
    judges = build.workload(plan).checkers.keys()
    alike = [p.system.options for p in plans if build.workload(p).checkers.keys() == judges]
    for name in sorted({name for options in alike for name in options}):
        if rng.random() < 0.5:
            values = [*{repr(has.get(name)): has.get(name) for has in alike}.values()]
            options = {**plan.system.options, name: rng.choice(values)}
            given = {name: value for name, value in options.items() if value is not None}
            plan = _if_valid(replace(plan, system=Named(plan.system.name, given)), plan)
    return plan


def _keys(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    return _with_option(plan, "keys", rng.choice((1, 2, 3, 6)))


def _reads(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    return _with_option(plan, "read_share", rng.choice((0.1, 0.3, 0.7, 0.9)))


def _spread(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    return _with_option(plan, "spread", True)


def _machines(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """Clocks that differ, as far as bundled systems' leases allow for; slower disks and links; a
    closer look at the invariants."""
    drift = rng.choice((0.01, 0.04))
    drawn = {
        **({} if is_own(plan.system.name) else {"drift": drift}),
        "latency": exact(round(_between(rng, 0.05, 10) * MS)),
        "fsync": exact(round(_between(rng, 0.05, 10) * MS)),
        "check_every": 20,
    }
    chosen = {name: value for name, value in drawn.items() if rng.random() < 0.5}
    return replace(plan, options={**plan.options, **chosen})


def _with_option(plan: Plan, name: str, value: Any) -> Plan:
    workload = plan.workload
    return replace(plan, workload=Named(workload.name, {**workload.options, name: value}))


def _with_readers(plan: Plan, focus: str, rng: Random) -> Plan:
    """Some threads only read, and only there: whoever also writes soon hangs at a node that is cut
    off."""
    threads = min(rng.choice((1, 2, 4)), plan.concurrency - 1)
    return _with_option(plan, "readers", {"node": focus, "threads": threads})


Changes = tuple[tuple[float, Callable[[Plan, Sequence[Plan], Random], Plan]], ...]
VARIED = frozenset({"keys", "read_share", "spread", "readers"})  # options of a workload
LOAD: Changes = ((0.5, _clients), (0.4, _keys), (0.3, _reads))
# A database promises what it does for just so many nodes, its settings, and reads at some nodes.
BUNDLED: Changes = ((0.3, _nodes), (0.6, _options), (0.3, _spread), (0.5, _machines))


# Faults


def _places(built: System) -> list[str]:
    """Whom a fault may aim at: nodes and roles, or services, their nodes and one of them."""
    if services := getattr(built, "services", {}):
        some = [f"{name}.one" for name, nodes in services.items() if len(nodes) > 1]
        return [*services, *some, *everyone(built)]
    return [*built.nodes, *sorted(built.roles)]


def _fault(name: str, built: System, at: str | None, is_live: bool, rng: Random) -> Named:
    """A fault that is drawn, at this node or role or else anywhere."""
    services = sorted(getattr(built, "services", ()))
    counts = () if len(services) > 1 else ("one", "minority", "majority", "all")  # of one service
    targets = at or rng.choice([*_places(built), *counts])
    options: dict[str, Any] = {"targets": targets}
    if name == "partition" and len(services) > 1 and rng.random() < 0.5:
        return Named(name, {"links": [rng.sample(services, 2)]} | _schedule(built, is_live, rng))
    if name == "partition":
        if targets == "all" or rng.random() < (0.2 if at else 0.6):
            options["targets"] = rng.choice((*CUTS, _some_apart(built, rng)))
        options["clients"] = rng.random() < 0.2
    if name in ("restart", "replace"):
        options["each"] = _ms(_between(rng, 10, 2000))
    if name == "packet":
        options |= _loss(rng) if is_live else _behaviour(rng)
    return Named(name, options | _schedule(built, is_live, rng))


def _some_apart(built: System, rng: Random) -> str | dict[str, list[str]]:
    """Some nodes and some others that do not hear each other, while all the rest hear both."""
    nodes = [*built.nodes, *built.managers]
    if len(nodes) < 2:
        return "one-way"
    rng.shuffle(nodes)
    middle = rng.randrange(1, len(nodes))
    end = rng.randrange(middle, len(nodes)) + 1
    these, those = nodes[:middle], nodes[middle:end]
    return dict.fromkeys(these, those) | dict.fromkeys(those, these)


def _loss(rng: Random) -> dict[str, Any]:
    """What can be done to the links of real processes on every machine: not all have netem."""
    return {"loss": rng.choice((0.05, 0.3, 0.8))}


def _behaviour(rng: Random) -> dict[str, Any]:
    """Links that are slow, lose most of what they carry, or bring it again much later."""
    delay = _between(rng, 1, 400)
    behaviours: list[dict[str, Any]] = [
        {"delay": _ms(delay), "jitter": _ms(delay * rng.random())},
        _loss(rng),
        {"duplicate": 0.3, "late": _ms(_between(rng, 1, 3000)), "reorder": rng.choice((0.0, 0.3))},
    ]
    chosen = rng.choice((behaviours[:1], behaviours[1:2], behaviours[2:], behaviours))
    shape = {name: value for behaviour in chosen for name, value in behaviour.items()}
    return {**shape, "clients": rng.random() < 0.2}


def _copies(plan: Plan, rng: Random) -> Named:
    """Some of all messages come again, perhaps when much has changed. This hinders nobody, so it
    goes on beside all else."""
    late = _ms(_between(rng, 1, 3000))
    times = {"at": "1ms", "for": exact(plan.time_limit)}
    copies = {"duplicate": 0.1, "late": late, "clients": rng.random() < 0.5}
    return Named("packet", {"targets": "all", **copies, **times})


def _schedule(built: System, is_live: bool, rng: Random) -> dict[str, Any]:
    """By chance, by the clock, or at a moment of the system's own."""
    lasts = _between(rng, *(LIVE if is_live else PROGRAMS if foreign(built) else CORES))
    words = moments_of(built)
    way = rng.choice(("interval", "at", "when" if words else "at"))
    if way == "interval":
        return {"interval": _ms(lasts)}
    if way == "at":
        begins, rests = rng.uniform(300, 3000), lasts * _between(rng, 0.3, 3)
        return {"at": _ms(begins), "for": _ms(lasts), "every": _ms(lasts + rests)}
    after = rng.choice((0, 0, _between(rng, 1, 300)))
    there = {"targets": THAT_NODE} if rng.random() < 0.7 else {}
    gaps = {"interval": _ms(lasts * _between(rng, 0.3, 3))} if rng.random() < 0.5 else {}
    return {"when": rng.choice(words), "after": _ms(after), "for": _ms(lasts), **there, **gaps}


def _between(rng: Random, low: float, high: float) -> float:
    """Any order of magnitude as often as another."""
    return exp(rng.uniform(log(low), log(high)))


def _ms(time: float) -> str:
    return exact(round(time) * MS)
