"""A plan whose run shows something, made smaller as long as it still shows it.

The idea is delta debugging (Zeller and Hildebrandt 2002): leave something out, and run it again.
But what is left out may change the timing of all that follows, so one miss proves little. Hence the
ways to be smaller take turns, the one with the fewest misses first, and each is tried many times.

1. Faults get their times and targets, and the run ends with its failure. This changes nothing that
   came before it.
2. The beginning goes, which makes all further runs cheaper.
3. The plan lists its operations (`ops`), so that they stay as they are while faults go.
4. Operations go, too. They are the last, since busy clients meet most moments.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import accumulate
from math import inf, prod
from operator import mul
from random import Random
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.analysis.fault_intervals import LEADING
from weaklink.harness.base.durations import MS, SECOND, US, Nanos, duration, serialize_duration
from weaklink.harness.contracts.checker import Result
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.faults.triggers import OF_PROGRAMS, SCHEDULE_KEYS, moments, verb_of
from weaklink.harness.fuzz import STEADY
from weaklink.harness.fuzz.boundary_values import thresholds
from weaklink.harness.fuzz.cluster_config import VARIED, takes_any_nodes
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, Op
from weaklink.harness.plan.schema import (
    NO_THRESHOLDS,
    Listed,
    Named,
    PinnedClients,
    Plan,
    package_names,
)
from weaklink.harness.runner import build, components, plan_info

SHORTEST = SECOND // 2
CHOICES = 60  # that a plan may list, and still be read
MOST_OPS = 3_000  # that a plan lists
READS = ("read", "exists", "getData", "getChildren")
JOINABLE, JOINED = ("partition", "packet", "pause", "kill"), 3 * SECOND
QUIET = SECOND  # before the first fault, for a cluster to come up
SLACK = SECOND // 2  # after a failure: in the next run it may come later
FOR_TIME, FOR_FAULTS = 0.15, 0.4  # shares of the time by which steps 2 and 3 are over


class Failed(Struct, frozen=True):
    """A run that shows the failure, and how many `faults` took hold in it. Where that is known, the
    failure was complete at the time `until`, and the `core` are the operations that prove it, by
    their places among the history's calls."""

    plan: Plan
    history: History
    faults: int
    until: Nanos | None = None
    core: frozenset[int] = frozenset()

    @property
    def ops(self) -> int:
        """All operations of clients, final reads included."""
        return len(self.history.calls)

    @property
    def size(self) -> int:
        """What is to become less. Half of the operations are worth as much as half of the faults,
        until there are so few that one more hardly matters."""
        return (self.faults + 1) * (self.ops + 20)


Shows = Callable[[Plan], Failed | None]  # runs a plan; None where the failure is not in that run
Way = Callable[[Failed, int, Random], Plan | None]  # a smaller plan, after so many misses


def failed(plan: Plan, history: History, result: Result | None, stopped: Nanos | None) -> Failed:
    """A run with the `result` of the check that failed, or the time when a broken invariant
    `stopped` it."""
    faults = len(explicit(plan, history))
    if result is None or not result.anomalies:
        said = result.quotes[0].time if result and result.quotes else stopped
        return Failed(plan, history, faults, said)
    anomaly = result.anomalies[0]
    named = {anomaly.at, *anomaly.core, *(op for fold in anomaly.folded for op in fold.ops)}
    core = {i: call for i, call in enumerate(history.calls) if call.invoke.index in named}
    lines = [op for op in history.ops if op.index in anomaly.seen]
    for call in core.values():
        is_answered = call.completion and call.completion.type != INFO
        lines.append(call.completion if call.completion and is_answered else call.invoke)
    until = max((op.time for op in lines), default=None)
    return Failed(plan, history, faults, until, frozenset(core))


def shrunk(first: Failed, shows: Shows, spent: Callable[[], float]) -> Failed:
    """The smallest run that was found before all of the time was `spent` (a share): with no more
    faults than the `first`, and no more operations. The first itself, where none was found."""
    plan = replace(first.plan, description="", test_count=1, stop_on="", thresholds=NO_THRESHOLDS)
    search = _Search(replace(first, plan=plan), shows, spent)
    start = search.best
    timed = replace(plan, nemesis=explicit(plan, first.history))
    search.first_of(*(_ended(replace(start, plan=timed), slack) for slack in (SLACK, 0)), timed)
    if search.best.plan.ops is None:
        search.go((_later, _lower, _shorter, _steadier), FOR_TIME, _is_short)
    search.list_ops()
    faults = (_Fewer("nemesis", _odds_of_faults), _joined)
    search.go(faults, FOR_FAULTS, lambda run: run.faults <= 1)
    ways: tuple[Way, ...]
    ways = (_Fewer("ops", _odds_of_ops), *faults, _shorter, _later, _lower, _slower)
    ways += (_steadier, _plainer)
    if search.best.ops > MOST_OPS:
        search.go(ways, 1, lambda run: run.ops <= MOST_OPS)
        search.list_ops()
    before = None
    while spent() < 1 and search.best is not before:  # what missed before may do now
        before = search.best
        search.go(ways, 1, lambda run: False)
        search.list_ops()
    return first if search.best is start else search.best


class _Search:
    """Tries plans, and keeps the `best` run."""

    def __init__(self, first: Failed, shows: Shows, spent: Callable[[], float]) -> None:
        self.best = self._first = first
        self._shows, self._spent = shows, spent
        self._rng = Random(first.plan.seed)
        self._tried: set[int] = set()

    def first_of(self, *plans: Plan | None) -> bool:
        """Try these until one is no larger than the best; whether one was."""
        for plan in filter(None, plans):
            self._tried.add(hash(repr(plan)))
            run, first = self._shows(plan), self._first
            if run and run.faults <= first.faults and run.ops <= first.ops:
                if run.size <= self.best.size:
                    self.best = run
                    return True
            if self._spent() >= 1:
                break
        return False

    def list_ops(self) -> None:
        """Go on with a plan that lists the operations of the best run, if it shows the same."""
        if self.best.plan.ops is None and self._spent() < 1 and (listed := _listed(self.best)):
            self.first_of(_ended(replace(self.best, plan=listed), 0), listed)

    def go(self, ways: Sequence[Way], until: float, is_done: Callable[[Failed], bool]) -> None:
        """Let the ways take turns until that share of the time is spent, or until each has missed
        many times in a row: the more, the larger the run still is."""
        misses = {way: 8 * (way is _plainer) for way in ways}  # which is cheaper on a small run
        while self._spent() < until and not is_done(self.best):
            way = min(ways, key=misses.__getitem__)
            if misses[way] >= min(200, self.best.size // 2):
                return
            plan = way(self.best, misses[way], self._rng)
            if plan and hash(repr(plan)) in self._tried:
                plan = _by_other_chance(plan, self._rng)
            misses[way] = 0 if self.first_of(plan) else misses[way] + 1


def _is_short(run: Failed) -> bool:
    plan = run.plan
    return plan.time_limit <= 2 * SECOND and _steady(plan) == plan and not _reached(run)


def _by_other_chance(plan: Plan, rng: Random) -> Plan:
    """The plan with another seed; or a little later, so that the same node leads at first, and the
    same clocks are off."""
    plan = _steady(_with_more_copies(plan) if rng.random() < 0.5 else plan)
    if rng.random() < 0.3 or not (plan.ops or any("at" in it.options for it in plan.nemesis)):
        return replace(plan, seed=plan.seed + rng.randrange(1, 1000))
    by = rng.randrange(1, 100) * MS
    return replace(_shifted(plan, by), time_limit=plan.time_limit + by)


def _with_more_copies(plan: Plan) -> Plan:
    """Where some messages come twice, now all do: so also the one that matters."""
    faults = (
        Named(it.name, {**it.options, "duplicate": 1}) if it.options.get("duplicate") else it
        for it in plan.nemesis
    )
    return replace(plan, nemesis=tuple(faults))


def with_fewer_choices(
    plan: Plan,
    made: Mapping[str, int],
    shows: Callable[[Plan], object],
    is_time: Callable[[], bool],
) -> Plan:
    """The plan of simulated programs with a list of the choices that it takes, of those that its
    run has `made`: all others are ordinary. The plan itself, where too many are left."""
    options = {name: it for name, it in plan.driver_options.items() if name != "schedule_depth"}
    left = dict(made)

    def leave_out(names: Collection[str]) -> bool:
        nonlocal left
        rest = {name: number for name, number in left.items() if name not in names}
        if is_time() and shows(replace(plan, driver_options={**options, "schedule_choices": rest})):
            left = rest
        return left is rest

    if not leave_out(made):
        kinds = Counter(name.split()[1] for name in made)
        for kind, _ in kinds.most_common() if len(kinds) > 1 else ():
            leave_out({name for name in left if name.split()[1] == kind})
    size = len(left)
    while size > 1 and is_time():
        size, names = (size + 1) // 2, list(left)
        for start in reversed(range(0, len(names), size)):  # what comes last changes least
            if len(part := set(names[start : start + size])) < len(left):
                leave_out(part)
        size = min(size, len(left))
    return (
        replace(plan, driver_options={**options, "schedule_choices": left})
        if len(left) <= CHOICES
        else plan
    )


def removed(plan: Plan, small: Plan) -> tuple[str, ...]:
    """In words, what a plan has that a smaller one does without."""
    had, has = (Counter(fault.name for fault in one.nemesis) for one in (plan, small))
    gone = [f"{n} of {had[name]} {name} faults" for name, n in (had - has).items()]
    sizes = {
        "nodes": (plan.nodes, small.nodes),
        "clients": (plan.concurrency, small.concurrency),
        "keys": (plan.workload.options.get("keys"), small.workload.options.get("keys")),
    }
    for what, (before, after) in sizes.items():
        if isinstance(before, int) and isinstance(after, int) and after < before:
            gone.append(f"{before - after} of {before} {what}")
    options = {*plan.driver_options} - {*small.driver_options, "schedule_depth"}
    options |= {*plan.workload.options} - {*small.workload.options}
    options |= {*plan.overrides} - {*small.overrides}
    return (*gone, *(f"the option {name}" for name in sorted(options)))


# Ways to be smaller. Each begins with its boldest step.


def _share(misses: int) -> float:
    """How much to leave out."""
    return (0.9, 0.5, 0.75, 0.25, 0.5, 0.1)[misses % 6]


def _ended(run: Failed, slack: Nanos) -> Plan | None:
    """Without what came after the failure."""
    if run.until is None or run.until >= run.plan.time_limit:
        return None
    ended = _up_to(run.plan, min(run.plan.time_limit, _in_ms(run.until + slack) + MS))
    return None if ended == run.plan else ended


def _up_to(plan: Plan, limit: Nanos) -> Plan:
    ops = plan.ops and tuple(op for op in plan.ops if op.at < limit)
    faults = tuple(fault for fault in plan.nemesis if _begins(fault) < limit)
    return replace(plan, time_limit=limit, nemesis=faults, ops=ops)


def _shorter(run: Failed, misses: int, rng: Random) -> Plan | None:
    """With an earlier end."""
    plan = run.plan
    if not misses and (ended := _ended(run, SLACK if plan.ops is None else 0)):
        return ended
    if run.until is not None and run.until < plan.time_limit and plan.nemesis:
        return None  # the run is no longer than its failure takes
    limit = _in_ms(round(plan.time_limit * (1 - _share(misses))))
    return _up_to(plan, limit) if limit >= SHORTEST else None


def _later(run: Failed, misses: int, rng: Random) -> Plan | None:
    """Without the beginning: one of the last faults is now the first, and comes soon."""
    plan = run.plan
    end = _end(run)
    moments = {*map(_begins, plan.nemesis), *(run.history.calls[i].invoke.time for i in run.core)}
    starts = sorted((at for at in {*moments, end - QUIET} if 1.2 * QUIET < at < end), reverse=True)
    if not starts:
        return None
    start = _in_ms(starts[min(misses, int(rng.expovariate(0.4))) % len(starts)])
    gone = start - QUIET
    faults = tuple(it for it in plan.nemesis if "at" not in it.options or _ends(it) > start)
    kept = _core(run)
    ops = plan.ops and tuple(op for i, op in enumerate(plan.ops) if op.at >= gone or i in kept)
    later = _shifted(replace(plan, nemesis=faults, ops=ops), -gone, QUIET // 2)
    later = _steady(_rounded(replace(later, time_limit=plan.time_limit - gone)))
    lower = {**plan.overrides, **thresholds(_reached(run), rng)}
    return replace(_with_more_copies(later), overrides=lower) if rng.random() < 0.6 else later


def _lower(run: Failed, misses: int, rng: Random) -> Plan | None:
    """With lower thresholds, so that fewer operations lead to a snapshot; and so with fewer."""
    plan, lower = run.plan, thresholds(_reached(run), rng)
    if not lower:
        return None
    ops, core = plan.ops, _core(run)
    ops = ops and tuple(op for i, op in enumerate(ops) if i in core or rng.random() < 0.4)
    return _steady(replace(plan, overrides={**plan.overrides, **lower}, ops=ops))


def _reached(run: Failed) -> dict[str, int]:
    """The system's thresholds that can be lower, and that the run may have reached."""
    settings = {**plan_info.settings_of(run.plan), **run.plan.overrides}
    counts = {name: it for name, it in settings.items() if isinstance(it, int) and it < 2 * run.ops}
    return {name: counts[name] for name in thresholds(counts, Random(0))}


class _Fewer:
    """Leaves out some of a plan's faults or `ops`, and learns from each miss which are needed
    (Wang and others, "Probabilistic Delta Debugging", 2021). `odds` guesses at first how likely
    each is to be needed."""

    def __init__(self, field: str, odds: Callable[[Failed], list[float]]) -> None:
        self._field, self._guess = field, odds
        self._learnt: dict[str, float] = {}
        self._last: dict[str, float] = {}  # what was left out, with its odds

    def __call__(self, run: Failed, misses: int, rng: Random) -> Plan | None:
        items = getattr(run.plan, self._field)
        if not items:
            return None
        names = [repr(item) for item in items]
        if self._last and self._last.keys() <= {*names}:  # so one of them is needed
            one = 1 - prod(1 - odds for odds in self._last.values())
            self._learnt |= {name: odds / one for name, odds in self._last.items()}
        guessed = self._guess(run)
        odds = [self._learnt.get(*pair) for pair in zip(names, guessed, strict=True)]
        if min(odds) > 0.99:  # but chance may have been against us
            self._learnt.clear()
            odds = guessed
        order = sorted(range(len(items)), key=odds.__getitem__)
        chances = accumulate((1 - odds[i] for i in order), mul)
        _, size = max((size * chance, size) for size, chance in enumerate(chances, 1))
        gone = set(order[:size])
        self._last = {names[i]: odds[i] for i in gone}
        rest: Any = tuple(item for i, item in enumerate(items) if i not in gone)
        return replace(run.plan, **{self._field: rest})


def _odds_of_faults(run: Failed) -> list[float]:
    """The nearer a fault is to the failure, the more likely it is needed."""
    end = _end(run)
    gaps = [max(0, end - _ends(it)) if "at" in it.options else 0 for it in run.plan.nemesis]
    return _scaled([1 / (1 + gap / SECOND) ** 2 for gap in gaps], needed=1.5)


def _odds_of_ops(run: Failed) -> list[float]:
    """The core is needed; after that, rather what has its key, and what is no read."""
    ops, core = run.plan.ops or (), _core(run)
    keys = [ops[i].key for i in core]
    weights = [(5 if op.key in keys else 1) * (1 if op.f in READS else 3) for op in ops]
    return [0.9 if i in core else odds for i, odds in enumerate(_scaled(weights, needed=3))]


def _scaled(weights: Sequence[float], needed: float) -> list[float]:
    total = sum(weights)
    return [min(0.5, needed * weight / total) for weight in weights]


def _joined(run: Failed, misses: int, rng: Random) -> Plan | None:
    """With one longer fault in place of several of its kind. Only for cores, and only as long as
    `explore` might draw it: a program may promise less during a longer fault."""
    faults = run.plan.nemesis
    timed = [it for it in faults if it.name in JOINABLE and "at" in it.options]
    kinds = Counter(fault.name for fault in timed)
    several = [fault for fault in timed if kinds[fault.name] > 1 and "wipe" not in fault.options]
    if not several or plan_info.driver_kind(run.plan) is not DriverKind.SIM:
        return None
    one = several[-1 - misses % len(several)]
    others = [it for it in several if it.name == one.name and it is not one]
    others.sort(key=lambda it: abs(_begins(it) - _begins(one)))
    parts = [one, *others[: len(others) if misses % 3 == 0 else 1]]
    begin, end = min(map(_begins, parts)), max(map(_ends, parts))
    if end - begin > max(JOINED, *(_ends(it) - _begins(it) for it in parts)):
        return None
    long = Named(
        one.name,
        {
            **one.options,
            "at": serialize_duration(begin),
            "duration": serialize_duration(end - begin),
        },
    )
    rest = [fault for fault in faults if fault not in parts]
    return replace(run.plan, nemesis=tuple(sorted((*rest, long), key=_begins)))


def _steadier(run: Failed, misses: int, rng: Random) -> Plan | None:
    plan = _steady(run.plan)
    return None if plan == run.plan else _rounded(plan)


def _steady(plan: Plan) -> Plan:
    """A plan of simulated cores in which a change at one time leaves later chance as it is."""
    return (
        replace(plan, driver_options={**STEADY, **plan.driver_options})
        if plan_info.driver_kind(plan) is DriverKind.SIM
        else plan
    )


def _slower(run: Failed, misses: int, rng: Random) -> Plan | None:
    """At a lower rate, where the operations cannot be listed."""
    plan = run.plan
    rate = min(plan.rate or inf, run.ops * SECOND / plan.time_limit)
    if plan.ops is not None or rate <= 1:
        return None
    return replace(plan, rate=max(1, round(rate * (1 - _share(misses)))))


def _plainer(run: Failed, misses: int, rng: Random) -> Plan | None:
    """One of the plans that are easier to read."""
    plans = [plan for plan in _plain(run.plan) if plan != run.plan]
    plan = plans[misses % len(plans)] if plans else None
    return plan if plan and build.is_runnable(plan) else None


def _plain(plan: Plan) -> Iterable[Plan]:
    """Times in whole ms, fewer clients and nodes, and settings, links, disks and readers as they
    are by themselves. What else the plan gives to system and workload stays: the promise may rest
    on it."""
    load = plan.workload
    varied = sorted(load.options.keys() & VARIED - {"keys"})
    yield _rounded(plan)
    yield replace(plan, burst_on_role_change=0)
    yield replace(
        plan,
        pinned_clients=PinnedClients(),
        concurrency=plan.concurrency - len(plan.pinned_clients),
    )
    for names in dict.fromkeys((tuple(plan.overrides), *((name,) for name in plan.overrides))):
        yield replace(plan, overrides=_without(plan.overrides, *names))
    if _is_spelled_out(plan):  # so these have no say
        yield replace(plan, workload=Named(load.name, _without(load.options, *varied)), rate=0.0)
    keys = load.options.get("keys", components.build_workload(plan).keys)
    if isinstance(keys, int) and keys > 1 and not _is_spelled_out(plan):
        for fewer in (1, keys // 2):
            yield replace(plan, workload=Named(load.name, {**load.options, "keys": fewer}))
    for nodes in range(1, plan.nodes if takes_any_nodes(plan) else 0):
        yield replace(plan, nodes=nodes)
    for clients in dict.fromkeys((plan.nodes, plan.concurrency // 2, 2, 1)):
        if 0 < clients < plan.concurrency:
            ops = plan.ops and tuple(
                op if op.client is None else replace(op, client=op.client % clients)
                for op in plan.ops
            )
            yield replace(plan, concurrency=clients, ops=ops)
    for name in sorted(plan.driver_options.keys() - {"schedule_choices", "invariants", *STEADY}):
        yield replace(plan, driver_options=_without(plan.driver_options, name))
    for name in varied:
        yield replace(plan, workload=Named(load.name, _without(load.options, name)))


# Times


def _end(run: Failed) -> Nanos:
    """When the failure was there, or else the clients' time was over."""
    return min(run.plan.time_limit, run.until or run.plan.time_limit)


def _begins(fault: Named) -> Nanos:
    return duration(fault.options.get("at", fault.options.get("not_before", 0)))


def _ends(fault: Named) -> Nanos:
    return _begins(fault) + duration(fault.options.get("duration", 0))


def _in_ms(time: Nanos) -> Nanos:
    return time // MS * MS


def _rounded(plan: Plan) -> Plan:
    return _retimed(plan, _in_ms)


def _shifted(plan: Plan, by: Nanos, earliest: Nanos = 0) -> Plan:
    return _retimed(plan, lambda time: max(min(time, earliest), time + by))


def _retimed(plan: Plan, new: Callable[[Nanos], Nanos]) -> Plan:
    """The plan with each time of its faults and operations changed."""

    def moved(fault: Named) -> Named:
        at = new(_begins(fault))
        if "not_before" in fault.options:
            return Named(fault.name, {**fault.options, "not_before": serialize_duration(at)})
        if "at" not in fault.options:
            return fault
        lasts = (
            {"duration": serialize_duration(max(MS, new(_ends(fault)) - at))}
            if "duration" in fault.options
            else {}
        )
        return Named(fault.name, {**fault.options, "at": serialize_duration(at), **lasts})

    ops = plan.ops and tuple(replace(op, at=new(op.at)) for op in plan.ops)
    return replace(plan, nemesis=tuple(map(moved, plan.nemesis)), ops=ops)


def _without(options: Mapping[str, Any], *names: str) -> dict[str, Any]:
    return {name: value for name, value in options.items() if name not in names}


# Operations as they came.


def _listed(run: Failed) -> Plan | None:
    """The plan with the operations of its run. Where the workload allows it they are spelled out,
    the final reads among them; otherwise only their times are listed."""
    plan, invoked = run.plan, [call.invoke for call in run.history.calls]
    if len(invoked) > MOST_OPS:
        return None
    plan = replace(plan, burst_on_role_change=0)
    if not components.build_workload(plan).listable:
        return replace(plan, ops=tuple(Listed(o.time) for o in invoked if o.time < plan.time_limit))
    end = max(plan.time_limit, _in_ms(run.until or 0) + MS)
    ops = []
    for op in invoked:
        key = None if op.key is UNSET else op.key
        ops.append(Listed(op.time, _client(plan, op), op.f, key, op.value, op.node or ""))
    plan = replace(plan, ops=tuple(ops), pinned_clients=PinnedClients())
    return _up_to(replace(plan, nemesis=explicit(plan, run.history)), end)


def _is_spelled_out(plan: Plan) -> bool:
    return bool(plan.ops and plan.ops[0].f)


def _core(run: Failed) -> set[int]:
    """The places of the core among the plan's `ops`. Each client takes its own in their order."""
    plan, core = run.plan, set()
    waiting: dict[int | None, deque[int]] = defaultdict(deque)
    for i, op in enumerate(plan.ops or ()):
        waiting[op.client].append(i)
    for place, call in enumerate(run.history.calls):
        if own := waiting[_client(plan, call.invoke) if _is_spelled_out(plan) else None]:
            i = own.popleft()
            if place in run.core:
                core.add(i)
    return core


def _client(plan: Plan, op: Op) -> int:
    return int(op.process) % plan.concurrency


# Faults as they came.


def explicit(plan: Plan, history: History) -> tuple[Named, ...]:
    """The faults that took hold, each with its time and its targets instead of chance: nodes, or
    the role that was drawn, if one node has it. In the simulator they give the same history, so
    that also what is rare is there again."""
    entries = dict(zip(package_names(plan), plan.nemesis, strict=True))
    faults: list[tuple[Nanos, Named]] = []
    open_: dict[str, tuple[Nanos, Nanos, dict[str, Any]]] = {}  # by package: asked, done, options
    asked: dict[str, Nanos] = {}
    words: dict[str, Any] = {}  # the target that was drawn
    came: dict[str, Nanos | None] = {}  # the moment that it has waited for
    for op in history.ops:
        if op.process != "nemesis" or not isinstance(op.value, dict):
            continue
        name, state = str(op.value.get("package") or op.value.get("fault")), op.value.get("state")
        if state is None:
            asked[name], words[name] = op.time, op.value.get("targets")
            came[name] = op.value.get("moment_at")
        elif state == "installed" and name in entries:
            begun = asked.get(name, op.time)
            if name in open_:  # whose end found nothing to undo
                faults.append(_fault(entries[name], open_.pop(name), begun))
            word = words.get(name)
            targets = {"targets": word} if word in LEADING else _targets(entries[name], op.value)
            open_[name] = begun, op.time, targets | _same_moment(entries[name], came.get(name))
        elif state == "healed" and name in open_:
            faults.append(_fault(entries[name], open_.pop(name), asked.get(name, op.time)))
    faults += [_fault(entries[name], lasted, history.end) for name, lasted in open_.items()]
    return tuple(fault for _, fault in sorted(faults, key=lambda one: one[0]))


def _fault(
    entry: Named, lasted: tuple[Nanos, Nanos, dict[str, Any]], end: Nanos
) -> tuple[Nanos, Named]:
    asked, done, targets = lasted
    times = {"at": serialize_duration(asked), "duration": serialize_duration(max(1, end - done))}
    kept = {k: v for k, v in entry.options.items() if k not in SCHEDULE_KEYS | {"targets"}}
    return asked, Named(entry.name, kept | targets | ({} if "not_before" in targets else times))


def _same_moment(entry: Named, came: Nanos | None) -> dict[str, Any]:
    """A fault that has waited for a program's log or file waits for it again, but only once. No
    fixed time falls between two lines of a program."""
    if came is None or not any(verb_of(one) in OF_PROGRAMS for one in moments(entry.options)):
        return {}
    kept = {
        name: it
        for name, it in entry.options.items()
        if name in ("trigger", "trigger_delay", "duration")
    }
    return {
        **kept,
        "not_before": serialize_duration(max(0, came - US)),
    }  # it may come a nanosecond sooner


def _targets(entry: Named, report: dict[str, Any]) -> dict[str, Any]:
    """The nodes that were hit; of links that were cut one way, who heard whom no more."""
    if "links" in entry.options:
        return {}
    if blocked := report.get("blocked"):
        return {"targets": {node: list(sources) for node, sources in blocked.items()}}
    return {"targets": list(report["targets"])} if report.get("targets") else {}
