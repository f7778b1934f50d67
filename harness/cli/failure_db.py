"""What campaigns remember of failures in results/failures.json, what they say of them, and what
they forget."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import PlanError, UserError
from weaklink.harness.base.exit_codes import EXIT_UNKNOWN
from weaklink.harness.cli.commands.shrink import Smaller
from weaklink.harness.cli.terminal import say
from weaklink.harness.fuzz.cluster_config import VARIED, takes_any_nodes
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.build import load_saved_plan
from weaklink.harness.runner.system_config import effective_system
from weaklink.harness.store import campaign_stats
from weaklink.harness.store.ownership import FAILURE_DATABASE, check_replaceable
from weaklink.harness.store.run_directory import (
    PLAN,
    SHRUNK,
    ask_inside,
    decoded,
    delete,
    exclusive_lock,
    write_json,
)
from weaklink.harness.store.run_result import RunResult
from weaklink.harness.store.triage import (
    FAILURES,
    FORGOTTEN,
    NOT_TRIED,
    Example,
    Failure,
    Morning,
    morning,
)

KEPT = 5  # examples of a failure
FRESH = timedelta(days=7)  # for which all runs of a campaign are kept


class FailedRuns(Struct):
    """Runs that failed alike, of which so many are `counted` in what is remembered, the plan of the
    first, and what that was made smaller to."""

    plan: Plan
    runs: list[RunResult]
    small: Smaller | None = None
    counted: int = 0


class Saved(NamedTuple):
    """What an earlier failure is called, a plan that showed it, and whether it `is_smallest`."""

    name: str
    plan: Plan
    is_smallest: bool


def saved(results: Path, plans: Sequence[Plan]) -> Iterator[Saved]:
    """Examples of the earlier failures of what these plans test, those seen last first."""
    known = _load(results / FAILURES).items()
    for name, failure in sorted(known, key=lambda item: item[1].last, reverse=True):
        if failure.system in {effective_system(plan).name for plan in plans}:
            for example in failure.examples:
                plan = _plan_of(results / example.plan)
                if plan and is_asked_for(plan, plans):
                    yield Saved(name, plan, example.is_smallest)


def _plan_of(path: Path) -> Plan | None:
    if not path.is_file():  # whoever deletes a run has no more use for it
        return None
    try:
        return load_saved_plan(path, ["test_count=1"]).plan
    except PlanError as error:
        say(f"{path} is no plan any more: {error}", err=True)
        return None


def is_asked_for(plan: Plan, plans: Sequence[Plan]) -> bool:
    """Whether these plans promise what this one does: else it tells of another system, of one that
    is broken on purpose, or of what nobody expects now. `explore` mixes the options of systems."""
    system = effective_system(plan)
    alike = [other for other in plans if effective_system(other).name == system.name]
    options = [effective_system(other).options for other in alike]
    names = {*system.options, *(name for other in options for name in other)}
    return any(_promise(plan) == _promise(other) for other in alike) and all(
        any(other.get(name) == system.options.get(name) for other in options) for name in names
    )


def _promise(plan: Plan) -> tuple[Any, ...]:
    """What a verdict may rest on, besides the options of the system."""
    given = {name: v for name, v in plan.workload.options.items() if name not in VARIED}
    nodes = 0 if takes_any_nodes(plan) else plan.nodes
    return plan.driver, plan.expect, plan.workload.name, given, nodes, plan.recovery_time


def remember(failed: Mapping[str, FailedRuns], results: Path, unseen: Collection[str] = ()) -> None:
    """Write down what is new of these failures, beside what other campaigns do at the same time;
    say so where that cannot be. Those that are `unseen` were not shown by their examples."""
    try:
        results.mkdir(parents=True, exist_ok=True)
        with exclusive_lock(results):
            known = _load(results / FAILURES)
            for name, one in failed.items():
                known[name] = _now(one, known.get(name), results, is_unseen=name in unseen)
                one.counted = len(one.runs)
            write_json(results / FAILURES, known)
    except (OSError, UserError) as error:
        say(f"failures cannot be remembered: {error}", err=True)


def link(results: Path, name: str, address: str) -> None:
    """Remember where a failure is reported. Raises UserError."""
    try:
        with exclusive_lock(results):
            known = _load(results / FAILURES)
            known.setdefault(name, Failure()).link = address
            write_json(results / FAILURES, known)
    except OSError as error:
        raise UserError(
            f"{results / FAILURES}: {error.strerror}", code=ErrorCode.RESULTS_UNREADABLE
        ) from None


def _now(one: FailedRuns, known: Failure | None, results: Path, *, is_unseen: bool) -> Failure:
    """What is known of a failure now."""
    first, last, new = one.runs[0], one.runs[-1], len(one.runs) - one.counted
    now = Failure(first.started, last.started, new, effective_system(one.plan).name)
    if known:
        now.first, now.count, now.link = known.first or now.first, known.count + new, known.link
        now.former_signatures = known.former_signatures
    kept = [old for old in known.examples if (results / old.plan).is_file()] if known else []
    now.examples = _examples(one, kept, results, is_unseen=is_unseen)
    return now


def _examples(
    one: FailedRuns, kept: list[Example], results: Path, *, is_unseen: bool
) -> list[Example]:
    """Those that are `kept`, with a new one where there is a smaller plan, or where none of them
    would be tried or shows the failure any more."""
    first = one.runs[0]
    small = one.small if one.small and one.small.shown else None  # it fails in a new process, too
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
    return any(plan and is_asked_for(plan, [one.plan]) for plan in plans)


def told(summary: Morning, failed: Mapping[str, FailedRuns], tried: Collection[str]) -> list[str]:
    """A paragraph for each cause that a campaign saw, or of which it `tried` an example, and for
    each whose state has changed this night; in the order and the words of the morning's page."""
    paragraphs = []
    for cause in summary.causes:
        one, states = failed.get(cause.name), [mark.state for mark in cause.marks[-2:]]
        is_news = not cause.marks[-1].runs and cause.state not in (states[0], NOT_TRIED)
        if not (one or is_news or cause.name in tried):
            continue
        lines = {"cause": cause.name, "so far": cause.story}
        if one:
            lines |= {"again": cause.command, "brief": str(cause.brief or "")}
            lines |= {"folder": str(cause.folder or "")}
            lines |= {"smaller": one.small.gain if one.small else ""}
        lines["see"] = cause.link
        details = (f"  {label:<8} {text}" for label, text in lines.items() if text)
        paragraphs.append("\n".join([f"{cause.state}: {cause.headline}", *details]))
    return paragraphs


def forget(results: Path, now: datetime) -> None:
    """Keep a folder of results from growing night after night. The runs that campaigns left are
    deleted once they are no longer FRESH, but for those that show a cause, or hold an example or
    the plan of a cause's command. Failures and tallies are FORGOTTEN later. Runs that were made by
    other commands stay."""
    try:
        ask_inside(results, results / campaign_stats.NIGHTS)
        tallies = campaign_stats.tallies(results)
        old = {path: one for path, one in tallies.items() if now - one.ended > FRESH}
        if not old:
            return
        with exclusive_lock(results):
            known = _load(results / FAILURES)
            for name, failure in [*known.items()]:
                if now - (campaign_stats.moment(failure.last) or now) > FORGOTTEN:
                    del known[name]
            write_json(results / FAILURES, known)
            summary = morning(results)
            needed = {cause.folder for cause in summary.causes}
            needed |= {(results / e.plan).parent for one in known.values() for e in one.examples}
            commands = " ".join(cause.command for cause in summary.causes)
            there = {run.folder for run in summary.runs}  # a tally may name anything
            for path, tally in old.items():
                left = {results / folder for folder in there.intersection(tally.folders)}
                needed |= {folder for folder in left if folder.name in commands}
                for folder in left - needed:
                    delete(folder)
                if now - tally.ended > FORGOTTEN and not left & needed:
                    path.unlink()
    except (OSError, UserError) as error:
        say(f"old results cannot be deleted: {error}", err=True)


def _load(path: Path) -> dict[str, Failure]:
    """The failures that earlier campaigns saw; none where the file is missing or damaged. Raises
    ForeignFileError if Weaklink did not write it."""
    if not path.exists():
        return {}
    check_replaceable(path, FAILURE_DATABASE)
    try:
        return decoded(path, dict[str, Failure])
    except UserError as error:
        aside = path.with_name(f"{path.name}.{datetime.now():%Y%m%dT%H%M%S}")
        say(f"{error}; put aside as {aside}", err=True)
        path.rename(aside)
        return {}
