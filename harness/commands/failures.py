"""Failures by what they are called, over plans, seeds and nights: results/failures.json remembers
them."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import Struct

from weaklink.harness.build import load_plan
from weaklink.harness.commands.shrink import Smaller
from weaklink.harness.commands.terminal import say
from weaklink.harness.error import PlanError, UserError
from weaklink.harness.explore import VARIED, takes_any_nodes
from weaklink.harness.outcome import EXIT_UNKNOWN, RunResult
from weaklink.harness.plan.model import Plan
from weaklink.harness.report.words import several
from weaklink.harness.store import PLAN, SHRUNK, decoded, write_json

FILE = "failures.json"
KEPT = 5  # examples of a failure


class Example(Struct):
    """A plan that showed a failure (from the folder of results), and whether it `is_smallest`."""

    plan: str
    is_smallest: bool = False


class Failure(Struct):
    """What is known of a failure: when it was first and last seen, how often, its system,
    a `link` that somebody may add, such as to an issue, and `examples`, the smaller
    first: bugs may look alike, so that of one that was mended is kept beside that of the next."""

    first: str
    last: str
    count: int
    system: str
    link: str = ""
    examples: list[Example] = []


class FailedRuns(Struct):
    """Runs that failed alike, of which so many are `counted` in what is remembered, the plan of the
    first, what that was made smaller to, and what was known `before` this campaign."""

    plan: Plan
    runs: list[RunResult]
    small: Smaller | None = None
    before: Failure | None = None
    counted: int = 0


class Saved(NamedTuple):
    """What an earlier failure is called, a plan that showed it, and whether it `is_smallest`."""

    name: str
    plan: Plan
    is_smallest: bool


def saved(results: Path, plans: Sequence[Plan]) -> Iterator[Saved]:
    """Examples of the earlier failures of what these plans test, those seen last first."""
    known = _load(results / FILE).items()
    for name, failure in sorted(known, key=lambda item: item[1].last, reverse=True):
        if failure.system in {plan.system.name for plan in plans}:
            for example in failure.examples:
                plan = _plan_of(results / example.plan)
                if plan and _is_asked_for(plan, plans):
                    yield Saved(name, plan, example.is_smallest)


def _plan_of(path: Path) -> Plan | None:
    if not path.is_file():  # whoever deletes a run has no more use for it
        return None
    try:
        return load_plan(path, ["test_count=1"], to_run=True)
    except PlanError as error:
        say(f"{path} is no plan any more: {error}", err=True)
        return None


def _is_asked_for(plan: Plan, plans: Sequence[Plan]) -> bool:
    """Whether these plans promise what this one does: else it tells of another system, of one that
    is broken on purpose, or of what nobody expects now. `explore` mixes the options of systems."""
    alike = [other for other in plans if other.system.name == plan.system.name]
    options = plan.system.options
    names = {*options, *(name for other in alike for name in other.system.options)}
    return any(_promise(plan) == _promise(other) for other in alike) and all(
        any(other.system.options.get(name) == options.get(name) for other in alike)
        for name in names
    )


def _promise(plan: Plan) -> tuple[Any, ...]:
    """What a verdict may rest on, besides the options of the system."""
    given = {name: v for name, v in plan.workload.options.items() if name not in VARIED}
    nodes = 0 if takes_any_nodes(plan) else plan.nodes
    return plan.driver, plan.expect, plan.workload.name, given, nodes, plan.recovery


def remember(failed: Mapping[str, FailedRuns], results: Path, unseen: Collection[str] = ()) -> None:
    """Write down what is new of these failures, beside what other campaigns do at the same time;
    say so where that cannot be. Those that are `unseen` were not shown by their examples."""
    try:
        results.mkdir(parents=True, exist_ok=True)
        with _alone(results):
            known = _load(results / FILE)
            for name, one in failed.items():
                if not one.counted:
                    one.before = known.get(name)
                known[name] = _now(one, known.get(name), results, is_unseen=name in unseen)
                one.counted = len(one.runs)
            write_json(results / FILE, known)
    except (OSError, UserError) as error:
        say(f"failures cannot be remembered: {error}", err=True)


@contextmanager
def _alone(folder: Path) -> Iterator[None]:
    """Whoever else wants to write there waits."""
    opened = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(opened, fcntl.LOCK_EX)
        yield
    finally:
        os.close(opened)


def _now(one: FailedRuns, known: Failure | None, results: Path, *, is_unseen: bool) -> Failure:
    """What is known of a failure now."""
    first, last, new = one.runs[0], one.runs[-1], len(one.runs) - one.counted
    now = Failure(first.started, last.started, new, one.plan.system.name)
    if known:
        now.first, now.count, now.link = known.first, known.count + new, known.link
    kept = [old for old in known.examples if (results / old.plan).is_file()] if known else []
    now.examples = _examples(one, kept, results, is_unseen=is_unseen)
    return now


def _smaller(one: FailedRuns) -> Smaller | None:
    """The smaller plan, if it fails in a new process, too."""
    return one.small if one.small and one.small.shown else None


def _examples(
    one: FailedRuns, kept: list[Example], results: Path, *, is_unseen: bool
) -> list[Example]:
    """Those that are `kept`, with a new one where there is a smaller plan, or where none of them
    would be tried or shows the failure any more."""
    first, small = one.runs[0], _smaller(one)
    tried = next((old for old in kept if results / old.plan == one.plan.path), None)
    if small:
        path = small.plan.path
    elif tried or first.exit == EXIT_UNKNOWN or (not is_unseen and _has_one(one, kept, results)):
        return kept  # an unknown one only lacks what its plan asks for
    else:  # making it smaller may have been stopped
        paths = (first.folder / SHRUNK, first.folder / PLAN) if first.folder else ()
        path = next((path for path in paths if path.is_file()), None)
    if path is None:
        return kept
    place = os.path.relpath(path.resolve(), results.resolve())
    fresh = Example(place, bool(small and small.is_smallest))
    others = [o for o in kept if o is not tried and (results / o.plan).parent != path.parent]
    return [fresh, *others][:KEPT] if small else [*others[: KEPT - 1], fresh]


def _has_one(one: FailedRuns, kept: Sequence[Example], results: Path) -> bool:
    """Whether an example would be tried where these runs failed."""
    plans = (_plan_of(results / old.plan) for old in kept)
    return any(plan and _is_asked_for(plan, [one.plan]) for plan in plans)


def told(failed: Mapping[str, FailedRuns], unseen: Collection[str] = ()) -> list[str]:
    """A paragraph for each failure, those first that nobody has seen before, and the frequent."""
    paragraphs = []
    order = sorted(failed, key=lambda name: (bool(failed[name].before), -len(failed[name].runs)))
    for name in order:
        one = failed[name]
        runs, before, small = one.runs, one.before, _smaller(one)
        example = small.outcome if small else runs[0]
        age = "new"
        if before:
            age = f"since {before.first[:10]}, {before.count + len(runs)} times in all"
        lines = [f"{name}: {several(len(runs), 'run')}, {age}", f"  again    {example.command}"]
        lines += [f"  folder   {example.folder}"] if example.folder else []
        lines += [f"  smaller  {one.small.gain}"] if one.small else []
        if name in unseen:
            lines += ["  earlier  what showed it before passes now: this may be another bug"]
        lines += [f"  see      {before.link}"] if before and before.link else []
        paragraphs.append("\n".join(lines))
    return paragraphs


def _load(path: Path) -> dict[str, Failure]:
    """The failures that earlier campaigns saw; none where the file is missing or no longer ours."""
    if not path.exists():
        return {}
    try:
        return decoded(path, dict[str, Failure])
    except UserError as error:
        aside = path.with_name(f"{path.name}.{datetime.now():%Y%m%dT%H%M%S}")
        say(f"{error}; put aside as {aside}", err=True)
        path.rename(aside)
        return {}
