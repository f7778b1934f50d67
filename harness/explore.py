"""Plans that are drawn: each run holds other things fixed.

A plan finds what it was made for. Here each run takes the system and the workload of a plan that
expects nothing to go wrong, so that it is known what is promised, and draws the rest: which faults,
whom they hit and when, how many nodes and clients there are, and how the system is set up. A run
that leaves out most of what could be finds more than one with all of it (swarm testing: Groce and
others, ISSTA 2012). Values are drawn near where something changes (harness.edges).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from math import floor
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness import build, edges
from weaklink.harness.clock import MS, SECOND, US, duration
from weaklink.harness.compatibility import fault_kind
from weaklink.harness.contracts.database import foreign
from weaklink.harness.contracts.nemesis import REPLACE, THAT_NODE
from weaklink.harness.contracts.system import System, everyone, is_own
from weaklink.harness.edges import between
from weaklink.harness.fault_interval import LEADING
from weaklink.harness.moment import moments_of
from weaklink.harness.plan.model import NOTHING, SERVICES, Named, Plan, Witnesses, exact
from weaklink.harness.plan.option import SCHEDULE
from weaklink.harness.sim.options import Options

# What these do to a promise depends on the system's options, so only plans that have them do.
BOUND = frozenset({"clock", "disk"})
KINDS = ("partition", "kill", "pause", "packet", "restart")
OFTEN = ("partition", "partition", "kill", "member")  # drawn more often than others
MOVED = frozenset({*KINDS, "member", "move"})  # a plan's own faults that may get another schedule
# A run STAYS what its plan was made for, or is CROSSED with the cluster and faults of another, or
# has one node ISOLATED while all else is well, or has faults of all kinds MIXED.
STAYS, CROSSED, ISOLATED, MIXED = "stays", "crossed", "isolated", "mixed"
WAYS = (CROSSED, CROSSED, ISOLATED, ISOLATED, ISOLATED, MIXED, MIXED, MIXED)
SHORTEST = 4 * SECOND  # of a run that is drawn shorter
ROUNDS = 4  # over all plans, after which what is drawn begins anew
SEARCHED = 0.3  # of the runs of simulated programs: those in which threads and messages are held
STEADY = {"reseed": "25ms"}  # so that a failure is still there when `shrink` leaves something out
TRIES = 20  # for the faults: some systems cannot have every one
# How long a fault lasts, in ms. Programs need longer than cores to get going, and to time out.
CORES, PROGRAMS, LIVE = (20, 3000), (300, 8000), (1000, 8000)
CUTS = ("one-way", "one-way", "bridge", "majorities-ring")


def promising(plans: Sequence[Plan]) -> list[Plan]:
    """The plans that expect nothing to go wrong. Where some of them have faults, those without are
    left out: what they expect may hold only while nothing is broken."""
    fit = [plan for plan in plans if all(one == "valid" for one in plan.expect.values())]
    return [plan for plan in fit if plan.nemesis] or fit


def unpromised(plan: Plan) -> Mapping[str, str]:
    """Kinds of faults that are not drawn for a plan, and why: its database promises less then."""
    database = foreign(build.system_of(plan))
    return database.unpromised if database else {}


def drawn_settings(plan: Plan) -> list[str]:
    """The names of the settings that may get other values in plans drawn from this one."""
    return [name for name in edges.drawable(build.settings_of(plan)) if name not in plan.tune]


def drawn(plans: Sequence[Plan], seed: int) -> Plan:
    """The plan of this seed, for the system and workload of one of `plans`. It has no file. Seeds
    that follow one another take the plans in turn, and once in ROUNDS times around each stays what
    it was made for, but for a fault or two."""
    rng = Random(seed)
    turn, place = divmod(seed, len(plans))
    base, stays = plans[place], (turn + place) % ROUNDS == 0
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
    way = STAYS if stays else rng.choice(WAYS)
    own: Sequence[Named] = base.nemesis
    if way == CROSSED and has_cores and not is_own(plan.system.name):
        plan, own = _crossed(plan, plans, rng)
    for share, change, needs_cores in () if stays else CHANGES:
        is_needed = way == ISOLATED and change in (_witnesses, _crowd, _burst)
        if (has_cores or not needs_cores) and (is_needed or rng.random() < share):
            plan = _if_valid(change(plan, plans, rng), plan)
    if not (has_cores or is_live) and rng.random() < SEARCHED:
        plan = replace(plan, options={"depth": rng.choice((1, 2, 2, 2, 3)), **plan.options})
    if has_cores:
        plan = replace(plan, options={**STEADY, **plan.options})
    share = {ISOLATED: 0, MIXED: rng.choice((0, 0.5))}.get(way, 1)  # of its own faults
    is_alike = plan.system == base.system and plan.nodes >= base.nodes and plan.tune == base.tune
    for fault in own:
        if rng.random() < share and (is_alike or not _is_bound(fault)):
            plan = _with_fault(plan, fault)
    return _with_more(plan, way, _Faults(plan, plans if has_cores else [base], rng), rng)


def _with_more(plan: Plan, way: str, faults: _Faults, rng: Random) -> Plan:
    """The plan with the faults that are drawn for it."""
    if way == ISOLATED:
        for fault in (faults.isolation(), faults.ambush())[: rng.choice((1, 2))]:
            plan = _with_fault(plan, fault)
    counts = {STAYS: (0, 1, 2), CROSSED: (0, 1, 2), ISOLATED: (0,), MIXED: (1, 2, 2, 3, 4)}[way]
    number = max(1, len(plan.nemesis) + rng.choice(counts))
    for _ in range(TRIES):
        if len(plan.nemesis) < number:
            plan = _with_fault(plan, faults.any())
    if not build.has_processes(plan, build.system_of(plan)):
        for share, beside in ((0.25, faults.copies), (0.4 * (way != STAYS), faults.slowness)):
            plan = _with_fault(plan, beside()) if rng.random() < share else plan
    return plan


def _crossed(plan: Plan, plans: Sequence[Plan], rng: Random) -> tuple[Plan, Sequence[Named]]:
    """The plan on the cluster of another, and that one's faults. Every kind of fault is as likely
    to be among them, however few plans have it."""
    kinds = sorted({fault.name for one in plans for fault in one.nemesis if not _is_bound(fault)})
    kind = rng.choice(kinds or [""])
    other = rng.choice([one for one in plans if kind in (f.name for f in one.nemesis)] or [plan])
    options = {**other.system.options, **plan.system.options}
    crossed = replace(plan, nodes=other.nodes, system=Named(plan.system.name, options))
    return _if_valid(crossed, plan), [fault for fault in other.nemesis if not _is_bound(fault)]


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
    if is_own(plan.system.name) and not plan.system.options:  # but it has their defaults
        return not edges.count_nodes(build.settings_of(plan), plan.nodes)
    return plan.system.name != SERVICES and not is_own(plan.system.name)


def _nodes(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """Mostly the smallest cluster. Only cores may also have one node, or more than they had: fewer
    nodes than a program expects make its quorums overlap more, and more nodes less."""
    system = build.system_of(plan)
    if foreign(system) is None and takes_any_nodes(plan):
        return replace(plan, nodes=rng.choice((1, 2, 2, 2, 3, 3, 4, 4, 5, 5)))
    settings = build.settings_of(plan)
    sizes = {name: size for name, size in settings.items() if name.rpartition(" ")[2] == "nodes"}
    if is_own(plan.system.name) or edges.count_nodes(settings, max([plan.nodes, *sizes.values()])):
        return plan
    if plan.system.name != SERVICES:
        return replace(plan, nodes=min(plan.nodes, edges.SMALLEST))
    smallest = {name: edges.SMALLEST for name, size in sizes.items() if int(size) > edges.SMALLEST}
    return _tuned(plan, smallest)


def _thresholds(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    return _tuned(plan, edges.thresholds(build.settings_of(plan), rng))


def _times(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """Bundled cores refuse times that do not go together, so these may be far from the usual."""
    system, settings = plan.system.name, build.settings_of(plan)
    is_bundled = foreign(build.system_of(plan)) is None and not is_own(system)
    if not is_bundled or plan.driver == "live":
        return _tuned(plan, edges.times(settings, rng))
    tries = (_tuned(plan, edges.other_times(settings, rng)) for _ in range(TRIES))
    return next((one for one in tries if not build.validate(one, to_run=True)), plan)


def _tuned(plan: Plan, tune: Mapping[str, Any]) -> Plan:
    """What the plan tunes itself stays."""
    return replace(plan, tune={**tune, **plan.tune})


def _shorter(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """Several short runs meet more than one long run."""
    limit = max(SHORTEST, round(plan.time_limit * between(rng, 0.2, 0.7)) // SECOND * SECOND)
    return replace(plan, time_limit=min(plan.time_limit, limit))


def _witnesses(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """More clients, that stay where something goes wrong. Readers only where a read promises the
    same at every node."""
    database = foreign(build.system_of(plan))
    readers, writers = rng.choice(((2, 0), (4, 0), (0, 4), (0, 12), (2, 4), (3, 8), (3, 16)))
    if plan.witnesses or plan.ops or (database and database.slow_clients):
        return plan
    more = Witnesses(readers if database is None or database.reads_anywhere else 0, writers)
    return replace(plan, witnesses=more, concurrency=plan.concurrency + len(more))


def _clients(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    times = between(rng, 0.5, 2)
    return replace(plan, concurrency=round(plan.concurrency * times), rate=round(plan.rate * times))


def _burst(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    if plan.burst or not build.system_of(plan).roles:
        return plan
    return replace(plan, burst=rng.choice((10, 30)))


def _crowd(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """So many clients, at the same rate, that some go on while others wait for an answer."""
    if not plan.rate:
        return plan
    return replace(plan, concurrency=plan.concurrency * rng.choice((2, 3, 6)))


def _options(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """Some of the system's options as other plans have them. One that the plan has is only changed
    as in plans that judge by the same checkers: its promise may rest on it. Which options go
    together in a system of the user's own, nobody knows."""
    if is_own(plan.system.name):
        return plan
    load = build.workload(plan)
    alike = [p for p in plans if build.workload(p).checkers.keys() == load.checkers.keys()]
    for name in sorted({name for other in plans for name in other.system.options}):
        if rng.random() < 0.7:
            has_it = name in plan.system.options or name in load.system_options
            given = [other.system.options.get(name) for other in (alike if has_it else plans)]
            value = rng.choice([*{repr(value): value for value in given}.values()])
            options = {**plan.system.options, name: value}
            options = {name: value for name, value in options.items() if value is not None}
            plan = _if_valid(replace(plan, system=Named(plan.system.name, options)), plan)
    return plan


def _keys(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    return _with_option(plan, "keys", rng.choice((1, 2, 6, 20)))


def _reads(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    return _with_option(plan, "read_share", rng.choice((0.1, 0.3, 0.7, 0.9)))


def _spread(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    return _with_option(plan, "spread", True)


def _machines(plan: Plan, plans: Sequence[Plan], rng: Random) -> Plan:
    """Clocks that differ, as far as bundled systems' leases allow for; slower disks and links; a
    closer look at the invariants."""
    bundled = {} if is_own(plan.system.name) else {**build.settings_of(plan), **plan.tune}
    allowed = float(bundled.get("drift", 0.1))  # between two clocks
    drift = floor(1000 * allowed / (2 + allowed)) / 1000
    clocks = {"drift": drift, "skew": _ms(between(rng, 100, 10_000))}
    times = edges.own_times(plan, {**build.settings_of(plan), **plan.tune})
    shortest = min([SECOND, *times]) / US  # in which a disk is to get through all clients' requests
    slowest = {"latency": shortest / 4, "fsync": shortest / plan.concurrency}
    drawn = {
        **({} if is_own(plan.system.name) else clocks),
        "check_every": 20,
        **{
            name: exact(round(between(rng, 50, min(most, 10_000))) * US)
            for name, most in slowest.items()
        },
    }
    chosen = {name: it for name, it in drawn.items() if name == "skew" or rng.random() < 0.5}
    return replace(plan, options={**plan.options, **chosen})


def _with_option(plan: Plan, name: str, value: Any) -> Plan:
    workload = plan.workload
    return replace(plan, workload=Named(workload.name, {**workload.options, name: value}))


VARIED = frozenset({"keys", "read_share", "spread", "readers"})  # options of a workload
# In which share of the runs each is drawn, and whether only for simulated cores: a database
# promises what it does with its own options, and for reads at some nodes.
CHANGES: tuple[tuple[float, Callable[[Plan, Sequence[Plan], Random], Plan], bool], ...] = (
    (1.0, _shorter, True),
    (0.6, _nodes, False),
    (0.8, _options, True),
    (0.5, _thresholds, False),
    (0.8, _times, False),
    (0.5, _clients, False),
    (0.5, _crowd, True),
    (0.5, _burst, False),
    (0.6, _keys, False),
    (0.3, _reads, False),
    (0.3, _spread, True),
    (0.6, _witnesses, False),
    (0.9, _machines, True),
)


# Faults


def _places(built: System) -> list[str]:
    """Whom a fault may aim at: nodes and roles, or services, their nodes and one of them."""
    if services := getattr(built, "services", {}):
        some = [f"{name}.one" for name, nodes in services.items() if len(nodes) > 1]
        return [*services, *some, *everyone(built)]
    return [*built.nodes, *sorted(built.roles)]


class _Faults:
    """Draws faults for a plan: of the usual kinds, and as `plans` have them. Many of them are at
    one node or role, so that they meet."""

    def __init__(self, plan: Plan, plans: Sequence[Plan], rng: Random) -> None:
        self._plan, self._rng = plan, rng
        self._built = built = build.system_of(plan)
        self._is_live = plan.driver == "live"
        self._lasts = LIVE if self._is_live else PROGRAMS if foreign(built) else CORES
        self._times = edges.own_times(plan, {**build.settings_of(plan), **plan.tune})
        self._last: tuple[float, float, float] | None = None  # by the clock: begin, end, every
        self._focus, self._near = rng.choice(_places(built)), rng.choice((0.3, 0.9))
        self._one = self._focus if len(getattr(built, "services", ())) > 1 else "one"
        self._known = [fault for other in plans for fault in other.nemesis if not _is_bound(fault)]
        self._usual = (*KINDS, "replace") if REPLACE in built.supports else KINDS
        kinds = {*self._usual, *(fault.name for fault in self._known)}.difference(unpromised(plan))
        self._kinds = [*sorted(kinds), *(kind for kind in OFTEN if kind in kinds)]

    def any(self) -> Named:
        """A fault of any kind. One that a plan has mostly gets another schedule."""
        rng, kind = self._rng, self._rng.choice(self._kinds)
        known = [fault for fault in self._known if fault.name == kind]
        if kind in self._usual and not (known and rng.random() < 0.25):
            return self._usual_one(kind)
        fault = rng.choice(known)
        if fault_kind(kind) not in MOVED or rng.random() < 0.3:
            return fault
        rest = {name: it for name, it in fault.options.items() if name not in SCHEDULE}
        return Named(kind, rest | self._schedule())

    def isolation(self) -> Named:
        """One node after another is out of reach, for so long that the others go on without it.
        Clients still reach it."""
        rng, built = self._rng, self._built
        leading = sorted(built.roles & {*LEADING})
        kind = "pause" if "pause" in self._kinds and rng.random() < 0.15 else "partition"
        targets = rng.choice(
            [self._one, *leading, *leading, *(["one-way"] * (kind == "partition"))]
        )
        low, high = self._lasts
        failover = max([low, *(time / MS for time in self._times if time / MS <= high / 3)])
        lasts, rests = (max(failover, high / 10) * rng.uniform(*by) for by in ((1.2, 4), (0.5, 2)))
        times = {"at": _ms(rests + low), "for": _ms(lasts), "every": _ms(lasts + rests)}
        return Named(kind, {"targets": targets, **times})

    def ambush(self) -> Named:
        """A node is killed at a moment of its own or of another's."""
        kind = "kill" if "kill" in self._kinds else "partition"
        lasts = self._span(*self._lasts)
        return Named(kind, {"targets": self._one, **self._at_a_moment(lasts)})

    def copies(self) -> Named:
        """Some of all messages come again, perhaps when much has changed. This hinders nobody, so
        it goes on beside all else."""
        late = _ms(self._span(1, 3000))
        return self._always(duplicate=0.1, late=late, clients=self._rng.random() < 0.5)

    def slowness(self) -> Named:
        """All links are slow and uneven, so that the other faults find messages on their way."""
        delay = between(self._rng, 2, max(3, min([80, *(time / MS for time in self._times)])))
        return self._always(delay=_ms(delay), jitter=_ms(delay), clients=False)

    def _always(self, **behaviour: Any) -> Named:
        times = {"at": "1ms", "for": exact(self._plan.time_limit)}
        return Named("packet", {"targets": "all", **behaviour, **times})

    def _usual_one(self, name: str) -> Named:
        rng, built = self._rng, self._built
        services = sorted(getattr(built, "services", ()))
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
            options["each"] = _ms(between(rng, 10, 2000))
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
            {"duplicate": 0.3, "late": _ms(late), "reorder": rng.choice((0.0, 0.3))},
        ]
        chosen = rng.choice((*[behaviours[:1]] * 2, behaviours[1:2], behaviours[2:], behaviours))
        shape = {name: value for behaviour in chosen for name, value in behaviour.items()}
        return {**shape, "clients": rng.random() < 0.2}

    def _schedule(self) -> dict[str, Any]:
        """By chance, by the clock, or at a moment of the system's own."""
        rng, lasts = self._rng, self._span(*self._lasts)
        way = rng.choice(("interval", "at", "when"))
        if way == "at" and self._last and rng.random() < 0.6:
            begins, ends, every = self._last
            at = rng.choice((begins, ends)) + between(rng, 1, max(2, ends - begins))
            return {"at": _ms(at), "for": _ms(min(lasts, 0.9 * every)), "every": _ms(every)}
        if way == "interval":
            return {"interval": _ms(lasts)}
        if way == "at":
            rests = rng.choice((lasts * between(rng, 0.3, 3), self._span(*self._lasts)))
            at = rng.uniform(300, 2000)
            self._last = at, at + lasts, lasts + rests
            return {"at": _ms(at), "for": _ms(lasts), "every": _ms(lasts + rests)}
        return self._at_a_moment(lasts)

    def _at_a_moment(self, lasts: float) -> dict[str, Any]:
        rng, built = self._rng, self._built
        sync = duration(self._plan.options.get("fsync", Options().fsync))  # between two writes
        after = rng.choice(
            (0, round(sync * rng.uniform(1, 2)) // US * US, round(between(rng, 1, 300)) * MS)
        )
        there = {"targets": THAT_NODE} if rng.random() < 0.6 else {}
        gaps = {"interval": _ms(lasts * between(rng, 0.3, 3))} if rng.random() < 0.5 else {}
        when = {"when": rng.choice(moments_of(built)), "after": exact(after)}
        return {**when, "for": _ms(lasts), **there, **gaps}

    def _span(self, low: float, high: float) -> float:
        """A time from `low` to about `high` ms, often next to one of the system's own."""
        return edges.span([time / MS for time in self._times], low, high, self._rng)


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
    return exact(round(time) * MS)
