"""A plan whose run shows something, made smaller as long as it still shows it.

The idea is delta debugging (Zeller and Hildebrandt 2002, algorithm ddmin), one thing after another,
first what saves the most time of what comes after. Whether a smaller plan still shows it, a run
says, perhaps with another seed: clients meet other moments once a fault is gone.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from weaklink.harness.clock import MS, SECOND, US, Nanos, duration
from weaklink.harness.explore import VARIED, takes_any_nodes
from weaklink.harness.fault_interval import LEADING
from weaklink.harness.history import History
from weaklink.harness.moment import OF_PROGRAMS, moments, verb_of
from weaklink.harness.plan.model import NOTHING, Named, Plan, exact, package_names
from weaklink.harness.plan.option import SCHEDULE

Shows = Callable[[Plan], Plan | None]  # the plan with the seed that shows it, None where none does

SHORTEST = SECOND // 2
CHOICES = 60  # that a plan may list, and still be read
QUIET = SECOND  # before the first fault, for a cluster to come up


def shrunk(
    plan: Plan, history: History, at_once: Shows, shows: Shows, is_time: Callable[[], bool]
) -> Plan:
    """The smallest plan that was found while `is_time`, for a run and its history. Its faults have
    their times and targets, where the smaller plans still show it then. `at_once` tries a plan with
    no seed but its own: enough for what leaves most of a history as it was."""
    plan = replace(plan, description="", test_count=1, stop_on="", require=NOTHING)
    best = shows(replace(plan, nemesis=explicit(plan, history))) or plan
    for smaller in (_shorter, _fewer_faults):
        best = _least(best, smaller, at_once, is_time)
    while is_time():
        before = best
        for smaller in WAYS:
            best = _least(best, smaller, shows, is_time)
        if best == before:
            break
    return best


def with_fewer_choices(
    plan: Plan, made: Mapping[str, int], at_once: Shows, is_time: Callable[[], bool]
) -> Plan:
    """The plan of simulated programs with a list of the choices that it takes, of those that its
    run has `made`: all others are ordinary. The plan itself, where too many are left."""
    options = {name: it for name, it in plan.options.items() if name != "depth"}
    left = dict(made)

    def leave_out(names: Collection[str]) -> bool:
        nonlocal left
        rest = {name: number for name, number in left.items() if name not in names}
        if is_time() and at_once(replace(plan, options={**options, "choices": rest})):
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
    return replace(plan, options={**options, "choices": left}) if len(left) <= CHOICES else plan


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
    options = {*plan.options} - {*small.options, "depth"}
    options |= {*plan.workload.options} - {*small.workload.options}
    return (*gone, *(f"the option {name}" for name in sorted(options)))


def _least(
    plan: Plan, smaller: Callable[[Plan], Iterator[Plan]], shows: Shows, is_time: Callable[[], bool]
) -> Plan:
    """The plan once none of what is `smaller` in one way shows it any more."""
    candidates = smaller(plan)
    while is_time():
        candidate = next(candidates, None)
        if candidate is None:
            break
        if found := shows(candidate):
            plan, candidates = found, smaller(found)
    return plan


# Ways to be smaller, each with the boldest step first.


def _rounded(plan: Plan) -> Iterator[Plan]:
    """With times in whole ms, which are easier to read."""
    faults = tuple(_in_ms(fault) for fault in plan.nemesis)
    if faults != plan.nemesis:
        yield replace(plan, nemesis=faults)


def _in_ms(fault: Named) -> Named:
    times = {name: duration(fault.options[name]) for name in ("at", "for") if name in fault.options}
    whole = {name: exact(max(MS, time // MS * MS)) for name, time in times.items()}
    return Named(fault.name, {**fault.options, **whole})


def _alone(plan: Plan) -> Iterator[Plan]:
    """One fault, the last first, as soon as the cluster is up, and little time after it."""
    for fault in reversed(plan.nemesis if len(plan.nemesis) > 1 else ()):
        lasts = duration(fault.options.get("for", 0))
        limit = QUIET + min(lasts, 4 * SECOND) + SECOND
        if limit < plan.time_limit:
            yield replace(plan, nemesis=(_moved(fault, _begins(fault) - QUIET),), time_limit=limit)


def _sooner(plan: Plan) -> Iterator[Plan]:
    """Without the quiet time before the first fault."""
    quiet = min((_begins(fault) for fault in plan.nemesis), default=0)
    for share in (1.0, 0.5):
        gone = int((quiet - QUIET) * share) // MS * MS
        if gone > QUIET:
            faults = tuple(_moved(fault, gone) for fault in plan.nemesis)
            yield replace(plan, nemesis=faults, time_limit=max(SHORTEST, plan.time_limit - gone))


def _moved(fault: Named, by: Nanos) -> Named:
    at = exact(_begins(fault) - by)
    return Named(fault.name, {**fault.options, "at": at}) if "at" in fault.options else fault


def _shorter(plan: Plan) -> Iterator[Plan]:
    for share in (0.25, 0.5, 0.75, 0.9):
        limit = int(plan.time_limit * share) // MS * MS
        if limit >= SHORTEST:
            begun = tuple(fault for fault in plan.nemesis if _begins(fault) < limit)
            yield replace(plan, time_limit=limit, nemesis=begun)


def _begins(fault: Named) -> Nanos:
    return duration(fault.options.get("at", 0))


def _fewer_faults(plan: Plan) -> Iterator[Plan]:
    """Without all, without each half, each quarter, and so on."""
    faults, size = plan.nemesis, len(plan.nemesis)
    while size:
        for start in range(0, len(faults), size):
            yield replace(plan, nemesis=(*faults[:start], *faults[start + size :]))
        size //= 2


def _fewer_clients(plan: Plan) -> Iterator[Plan]:
    for clients in (plan.concurrency // 4, plan.concurrency // 2, plan.concurrency - 1):
        if 0 < clients < plan.concurrency:
            yield replace(plan, concurrency=clients)
    if plan.rate > 1:
        yield replace(plan, rate=round(plan.rate / 2, 1))


def _fewer_keys(plan: Plan) -> Iterator[Plan]:
    keys = plan.workload.options.get("keys", 5)
    for fewer in (1, keys // 2 if isinstance(keys, int) else 1):
        if isinstance(keys, int) and 0 < fewer < keys:
            options = {**plan.workload.options, "keys": fewer}
            yield replace(plan, workload=Named(plan.workload.name, options))


def _plainer(plan: Plan) -> Iterator[Plan]:
    """Fewer nodes, and links, disks and readers as they are by themselves. What else the plan gives
    to system and workload stays: the promise may rest on it."""
    for nodes in range(1, plan.nodes if takes_any_nodes(plan) else 0):
        yield replace(plan, nodes=nodes)
    for name in sorted(plan.options.keys() - {"choices"}):
        yield replace(plan, options={k: v for k, v in plan.options.items() if k != name})
    load = plan.workload
    for name in sorted(load.options.keys() & VARIED - {"keys"}):
        rest = {k: v for k, v in load.options.items() if k != name}
        yield replace(plan, workload=Named(load.name, rest))


WAYS = (
    _rounded,
    _alone,
    _sooner,
    _shorter,
    _fewer_faults,
    _fewer_clients,
    _fewer_keys,
    _plainer,
)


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
    times = {"at": exact(asked), "for": exact(max(1, end - done))}
    kept = {k: v for k, v in entry.options.items() if k not in SCHEDULE | {"targets"}}
    return asked, Named(entry.name, kept | targets | ({} if "from" in targets else times))


def _same_moment(entry: Named, came: Nanos | None) -> dict[str, Any]:
    """A fault that has waited for a program's log or file waits for it again, but only once. No
    fixed time falls between two lines of a program."""
    if came is None or not any(verb_of(one) in OF_PROGRAMS for one in moments(entry.options)):
        return {}
    kept = {name: it for name, it in entry.options.items() if name in ("when", "after", "for")}
    return {**kept, "from": exact(max(0, came - US))}  # it may come a nanosecond sooner


def _targets(entry: Named, report: dict[str, Any]) -> dict[str, Any]:
    """The nodes that were hit; of links that were cut one way, who heard whom no more."""
    if "links" in entry.options:
        return {}
    refusals = re.findall(r"(\w+) hears no ([\w ]+)", str(report.get("shape", "")))
    if refusals:
        return {"targets": {node: refused.split() for node, refused in refusals}}
    return {"targets": list(report["targets"])} if report.get("targets") else {}
