"""What has run in a folder of results, night by night.

A run is counted by its folder. Campaigns drop most folders, so each leaves a tally in
results/nights/ instead. No two write the same file: the results of shards can be copied together.
"""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct
from msgspec.structs import astuple, replace

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.base.notes import RunNote
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.driver_kind import DriverKind, DriverMode
from weaklink.harness.history.assertions import Reached, add
from weaklink.harness.store.run_directory import HISTORY, PLAN, RESULTS, decoded
from weaklink.harness.store.run_result import Judged, RunResult, headline

NIGHTS = "nights"  # the folder of tallies
UNFINISHED = -1  # in place of an exit code

PAUSE = timedelta(hours=8)  # in which nothing runs, between two nights
LONGEST = timedelta(hours=20)  # of a night, unless one campaign takes longer
LOOP, AT_ONCE = timedelta(minutes=10), timedelta(minutes=1)  # see _is_before

Moment = Annotated[datetime, Meta(tz=True)]
Number = Annotated[int, Meta(ge=0, le=1 << 53)]

_CHANGES = re.compile(r" --(?:set|time-limit|hosts) (?:'[^']*'|[^\s'])+")
_OF_A_RUN = re.compile(r"\d{8}T\d{6}\.\d{3}")  # a folder's name, in a command


class _Check(Struct):
    """A `Judged` without its figures, which take longest to read."""

    verdict: Verdict
    expected: Verdict = Verdict.VALID
    cause: str | None = None


class Kept(Struct):
    """A run that has a folder: what its results.json says, or the `trouble` with that file.
    `folder` is its way from the results, and `began` its start."""

    plan: str = ""
    title: str = ""
    started: str = ""
    seed: int | str = ""
    driver: str = ""
    duration_s: Annotated[float, Meta(ge=0, le=1e8)] = 0.0
    ops: int = 0
    exit: int = UNFINISHED
    command: str = ""
    failure: str = ""
    headline: str = ""
    results: dict[str, _Check] = {}
    notes: list[RunNote | str] = []
    reached: dict[str, Reached] = {}
    folder: str = ""
    began: datetime = datetime.min
    trouble: str = ""


class Seen(Struct, omit_defaults=True):
    """A failure in a campaign or a night: in how many `runs`, how many of them had which setting,
    and when the first and the last began. The rest is of the run that shows it best; `folder` is
    its way from the results, or empty."""

    runs: Number
    settings: dict[str, Number]
    first: Moment
    last: Moment
    exit: int
    headline: str
    command: str
    folder: str = ""


class Tally(Struct, omit_defaults=True):
    """What came of a campaign, of one run, or of a night. `exits` counts runs by exit code, and
    `passed` those that passed by their setting. `retried` has the exit codes of the runs of
    examples, by the failure that they showed before. `campaigns` is the command with its shard,
    "chaos 2/4", and `folders` are the runs that it left. `reached` says how far any run got with
    each of the nodes' assertions."""

    began: Moment
    ended: Moment
    exits: dict[int, Number] = {}
    passed: dict[str, Number] = {}
    seen: dict[str, Seen] = {}
    retried: dict[str, list[int]] = {}
    campaigns: list[str] = []
    folders: list[str] = []
    reached: dict[str, Reached] = {}

    def count(self, run: RunResult | Kept, began: datetime, folder: str, failure: str) -> None:
        """Count a run, which shows this `failure`, or none."""
        self.began = min(self.began, began)  # the clocks of a cluster differ
        self.exits[run.exit] = self.exits.get(run.exit, 0) + 1
        add(self.reached, run.reached)
        settings = {} if is_again(run.command) else {setting(run): 1}
        for name in settings:
            self.passed[name] = self.passed.get(name, 0) + (run.exit == EXIT_OK)
        if failure:
            seen = Seen(1, settings, began, began, run.exit, run.headline, run.command, folder)
            self._add_seen(failure, seen)

    def reassign_run(self, run: Kept, old: str) -> None:
        """Move one run that was counted under `old` to its own signature."""
        source, target = self.seen[old], Tally(self.began, self.ended)
        target.count(run, run.began, run.folder, run.failure)
        moved = target.seen[run.failure]
        source.runs -= 1
        source.settings = dict(Counter(source.settings) - Counter(moved.settings))
        if not source.runs:
            del self.seen[old]
        self._add_seen(run.failure, moved)

    def _add_seen(self, failure: str, seen: Seen) -> None:
        self.seen[failure] = _both(self.seen[failure], seen) if failure in self.seen else seen

    def rename_signature(self, old: str, new: str) -> None:
        """Move the counts of one signature to another."""
        if seen := self.seen.pop(old, None):
            self._add_seen(new, seen)
        if exits := self.retried.pop(old, None):
            self.retried.setdefault(new, []).extend(exits)


def setting(run: RunResult | Kept) -> str:
    """What a run put to the test: its plan, its driver, and what its command changed in the plan.
    Runs of one setting differ only in their seeds, and in the code that is tested."""
    mode = DriverMode.SIM if run.driver == DriverKind.PROCESS_SIM else run.driver
    return f"{run.plan} --driver {mode}{''.join(_CHANGES.findall(run.command))}"


def is_again(command: str) -> bool:
    """Whether this command runs what is in the folder of a run: a replay, or a smaller plan. Such a
    run says nothing of how often a plan fails."""
    return bool(_OF_A_RUN.search(command))


def run_directories(results: Path) -> list[Path]:
    """Return the directories results/<plan>/<start time>/, excluding symbolic links."""
    return [folder for plan in _folders(results) for folder in _folders(plan)]


def kept(results: Path) -> list[Kept]:
    """The runs in results/<plan>/<start time>/, oldest first. Links are left out."""
    runs = [
        run
        for folder in run_directories(results)
        if (run := _kept(folder, f"{folder.parent.name}/{folder.name}"))
    ]
    return sorted(runs, key=lambda run: (run.began, run.folder))


def tallies(results: Path) -> dict[Path, Tally]:
    """The tallies of campaigns, by their files. Those that cannot be read are left out."""
    found = {}
    for path in sorted((results / NIGHTS).glob("*.json")):
        with suppress(UserError):
            found[path] = decoded(path, Tally)
    return found


def nights(campaigns: Iterable[Tally], runs: Iterable[Kept]) -> list[Tally]:
    """The tally of each night, oldest first.

    A night is all that ran together, whatever the date: it goes back from its last run to a PAUSE,
    or to where the same campaign ran before. It is counted backwards so that the last night is
    whole, whatever ran in the afternoon before it.
    """
    parts = [*campaigns]
    counted = {folder for part in parts for folder in part.folders}
    parts += [_of_one(run) for run in runs if run.folder not in counted and run.exit != UNFINISHED]
    groups: list[list[Tally]] = []
    done: set[tuple[str, str]] = set()
    for part in sorted(parts, key=lambda part: part.began, reverse=True):
        work = {(campaign, name) for campaign in part.campaigns for name in part.passed}
        if not groups or _is_before(part, groups[-1], repeats=bool(work & done)):
            groups.append([])
            done.clear()
        groups[-1].append(part)
        done |= work
    return [_sum(group[::-1]) for group in reversed(groups)]


def _is_before(part: Tally, night: Sequence[Tally], *, repeats: bool) -> bool:
    """Whether a part belongs to an earlier night than these, of which the latest is first. Whoever
    `repeats` a campaign wants to know what has changed, but for a script that runs long ones in a
    loop, or several at the same time."""
    pause = night[-1].began - part.ended
    if pause < timedelta(0):
        return False
    is_loop = pause < AT_ONCE and part.ended - part.began >= LOOP
    return pause >= PAUSE or night[0].ended - part.began > LONGEST or (repeats and not is_loop)


def _of_one(run: Kept) -> Tally:
    tally = Tally(run.began, run.began + timedelta(seconds=run.duration_s))
    tally.count(run, run.began, run.folder, run.failure)
    return tally


def _sum(parts: Sequence[Tally]) -> Tally:
    exits: Counter[int] = Counter()
    passed: Counter[str] = Counter()
    night = Tally(parts[0].began, max(part.ended for part in parts), exits, passed)
    for part in parts:
        for code, runs in part.exits.items():
            exits[code] += runs
        for name, runs in part.passed.items():
            passed[name] += runs
        add(night.reached, part.reached)
        night.campaigns += part.campaigns
        for name, seen in part.seen.items():
            night.seen[name] = _both(night.seen[name], seen) if name in night.seen else seen
        for name, codes in part.retried.items():
            night.retried.setdefault(name, []).extend(codes)
    return night


def _both(one: Seen, later: Seen) -> Seen:
    """Two counts of a failure as one. It is shown by a run that has a folder, by a smaller plan if
    there is one, and else by the first: that is the one which a campaign draws."""
    best = max(one, later, key=lambda seen: (bool(seen.folder), is_again(seen.command)))
    return replace(
        best,
        runs=one.runs + later.runs,
        settings=dict(Counter(one.settings) + Counter(later.settings)),
        first=min(one.first, later.first),
        last=max(one.last, later.last),
    )


def _folders(folder: Path) -> list[Path]:
    """The folders in a folder; none where we may not look into it."""
    try:
        with os.scandir(folder) as entries:
            return [folder / one.name for one in entries if one.is_dir(follow_symlinks=False)]
    except OSError:
        return []


def _kept(folder: Path, place: str) -> Kept | None:
    """What a folder says of its run; None where it is no run's."""
    try:
        run = decoded(folder / RESULTS, Kept)
        run.trouble = ""
    except UserError as error:
        found = [name for name in (RESULTS, HISTORY, PLAN) if os.path.exists(folder / name)]
        if not found:
            return None
        run = Kept(trouble=str(error) if RESULTS in found else "")
    run.folder, run.plan = place, run.plan or folder.parent.name
    run.began = moment(run.started) or moment(folder.name) or _changed(folder)
    if run.exit > 0 and not run.headline:  # of an earlier Weaklink
        judged = {name: Judged(*astuple(check)) for name, check in run.results.items()}
        run.headline = headline(judged) or "".join(map(str, run.notes[:1])).partition("\n")[0]
    return run


def moment(text: str) -> datetime | None:
    """The time that a text names, or None. It is local time where the text names no zone."""
    with suppress(ValueError):
        if 1970 < (found := datetime.fromisoformat(text)).year < 9000:
            return found if found.tzinfo else found.astimezone()
    return None


def _changed(folder: Path) -> datetime:
    with suppress(OSError, ValueError):
        return datetime.fromtimestamp(folder.stat().st_mtime).astimezone()
    return datetime.now().astimezone()
