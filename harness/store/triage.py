"""What went wrong in a folder of results, cause by cause: what is new, still there, or gone."""

from __future__ import annotations

import re
import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path

from msgspec import Struct

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_BROKEN, EXIT_OK, EXIT_UNKNOWN, EXIT_WRONG
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.history.assertions import unseen
from weaklink.harness.history.formatting import clean, several
from weaklink.harness.store import campaign_stats as nights
from weaklink.harness.store.campaign_stats import Kept, Seen, Tally
from weaklink.harness.store.run_directory import BRIEF, decoded, first_picture

FAILURES = "failures.json"

NEW, BACK, STILL = "new", "back", "still there"  # the last night saw it
NOT_SEEN, NOT_TRIED, GONE = "not seen", "not tried", "gone"
STATES = (NEW, BACK, STILL, NOT_SEEN, NOT_TRIED, GONE)

DUE = 3  # times that a cause should have shown since it was last seen, for it to be gone
OLD_NEWS = 7  # nights for which a cause that is gone is mentioned
FORGOTTEN = timedelta(days=90)  # after it was last seen

_OURS = re.compile(r"((?:\w+=\.\.\. )*)\S*weaklink( (?:run|explore|replay|maelstrom) .*)")


class Example(Struct):
    """A plan that showed a failure (from the folder of results), and whether it `is_smallest`."""

    plan: str
    is_smallest: bool = False


class Failure(Struct):
    """What failures.json knows of a failure: when campaigns first and last saw it, how often, its
    system, a `link` that somebody may add, such as to an issue, and `examples`, the smaller
    first: bugs may look alike, so that of one that was mended is kept beside that of the next.
    `former_signatures` are the signatures that earlier releases gave this failure."""

    first: str = ""
    last: str = ""
    count: int = 0
    system: str = ""
    link: str = ""
    examples: list[Example] = []
    former_signatures: list[str] = []


class Night(Struct, frozen=True):
    """The runs of a night, and what came of them. `broken` ones did not get to a verdict."""

    began: datetime
    ended: datetime
    runs: int
    passed: int
    failed: int
    unknown: int
    broken: int


class Mark(Struct, frozen=True):
    """A cause after one night: its state, which is "" until it is first seen, and how many `runs`
    of that night showed it."""

    state: str
    runs: int


class Cause(Struct, frozen=True):
    """All failures of one `name`. `state` is one of STATES, and `story` says in a few sentences how
    often it was seen, since when, and why it has that state. `exit` is that of its runs: 1, or 2 or
    255 where they got no verdict. `runs` counts them over all nights, and `marks` night by night.

    `headline`, `command` and the paths are of one run: that of its smallest plan, if it has one.
    The paths begin with the folder of results, and are None where there is no such file. `picture`
    is a PNG. `link` is the address that failures.json has for it, or ""."""

    name: str
    state: str
    headline: str
    story: str
    exit: int
    since: datetime
    last: datetime
    runs: int
    marks: tuple[Mark, ...]
    command: str
    folder: Path | None
    picture: Path | None
    report: Path | None
    brief: Path | None
    link: str
    former_signatures: tuple[str, ...] = ()


class Morning(Struct, frozen=True):
    """The `causes` in the order of STATES, the frequent first; the `nights`, oldest first; and the
    `runs` that have a folder, oldest first. `unseen` are the nodes' assertions that the last night
    never saw true, or never reached."""

    causes: tuple[Cause, ...]
    nights: tuple[Night, ...]
    runs: tuple[Kept, ...]
    unseen: dict[str, list[str]] = {}


def morning(results: Path, program: str = "weaklink", unsaved: Tally | None = None) -> Morning:
    """What is to be said of a folder of results. It only reads, and passes over what cannot be
    read. Commands begin with `program`. An `unsaved` tally is counted with those in the folder."""
    with gc_paused():
        runs = nights.kept(results)
    campaigns = [*nights.tallies(results).values(), *([unsaved] if unsaved else [])]
    tallies = nights.nights(campaigns, runs)
    known: dict[str, Failure] = {}
    with suppress(UserError):
        known = decoded(results / FAILURES, dict[str, Failure])
    folders = {run.folder: results / run.folder for run in runs if run.exit}
    names = {name for night in tallies for name in night.seen}
    causes = [_cause(name, tallies, known.get(name, Failure()), folders, program) for name in names]
    causes = [
        cause
        for cause in causes
        if tallies[-1].ended - cause.last < FORGOTTEN
        and any(mark.state != GONE for mark in cause.marks[-OLD_NEWS - 1 :])
    ]
    causes.sort(key=lambda c: (STATES.index(c.state), c.exit != EXIT_WRONG, -c.runs, c.name))
    never = unseen(tallies[-1].reached) if tallies else {}
    return Morning(tuple(causes), tuple(map(_night, tallies)), tuple(runs), never)


def day(moment: datetime) -> str:
    """A moment as the page and the terminal say it.

    >>> day(datetime(2027, 1, 5, 2, 30))
    '5 Jan, 02:30'
    """
    return f"{moment.day} {moment:%b, %H:%M}"


class _Course:
    """A cause from night to night, and the evidence for its state.

    Only a run that passes says that a cause is not there: another failure may hide it."""

    def __init__(self, name: str, *, is_known: bool) -> None:
        self.name, self.state = name, STILL if is_known else ""
        self.failed: Counter[str] = Counter()  # runs, by setting
        self.passed: Counter[str] = Counter()  # until it was last seen
        self.since: Counter[str] = Counter()  # runs that passed after that

    def after(self, night: Tally) -> Mark:
        """Take in a night. The first is one that saw it."""
        retried = night.retried.get(self.name, [])
        if seen := night.seen.get(self.name):
            if self.state != GONE:  # what passed while it was mended does not make it rare
                self.passed += self.since
            self.since.clear()
            self.failed.update(seen.settings)
            self.passed.update({name: night.passed.get(name, 0) for name in self.failed})
            self.state = {"": NEW, GONE: BACK}.get(self.state, STILL)
            return Mark(self.state, seen.runs)
        passed = {name: night.passed.get(name, 0) for name in self.failed}
        self.since.update(passed)
        if self.state == GONE or (self.due() >= DUE and not any(retried)):
            self.state = GONE
        else:
            self.state = NOT_SEEN if retried or any(passed.values()) else NOT_TRIED
        return Mark(self.state, 0)

    def due(self) -> float:
        """How often it would have shown since it was last seen, if it were as frequent as ever."""
        return sum(_due(n, self.passed[name], self.since[name]) for name, n in self.failed.items())


def _cause(
    name: str, tallies: Sequence[Tally], known: Failure, folders: Mapping[str, Path], program: str
) -> Cause:
    sightings = [night.seen[name] for night in tallies if name in night.seen]
    start = next(place for place, night in enumerate(tallies) if name in night.seen)
    since = min(sightings[0].first, nights.moment(known.first) or sightings[0].first)
    course = _Course(name, is_known=since < tallies[start].began)
    marks = [Mark("", 0)] * start + [course.after(night) for night in tallies[start:]]
    runs = max(known.count, sum(seen.runs for seen in sightings))  # old tallies are deleted
    shown = next((seen for seen in sightings[::-1] if seen.folder in folders), sightings[-1])
    folder = folders.get(shown.folder)
    drawn = first_picture(folder) if folder else None
    return Cause(
        name=name,
        state=course.state,
        headline=clean(shown.headline or name),
        story=" ".join(_story(course, tallies, since, runs)),
        exit=shown.exit,
        since=since,
        last=sightings[-1].last,
        runs=runs,
        marks=tuple(marks),
        command=_command(shown.command, folder, program),
        folder=folder,
        picture=drawn.with_suffix(".png") if drawn else None,
        report=_file(folder, "report.html"),
        brief=_file(folder, BRIEF),
        link=known.link,
        former_signatures=tuple(known.former_signatures),
    )


def _story(course: _Course, tallies: Sequence[Tally], since: datetime, runs: int) -> list[str]:
    """The sentences that say why a cause has its state."""
    sightings = [night.seen[course.name] for night in tallies if course.name in night.seen]
    night = tallies[-1]
    seen, retried = sightings[-1], night.retried.get(course.name, [])
    is_mended = bool(retried) and not any(retried)
    if course.state in (NEW, BACK, STILL):
        story = [f"Seen in {several(seen.runs, 'run')}, first on {day(since)}."]
        if course.state != NEW:
            last = f"{several(seen.runs, 'run')} in the last night"
            story = [f"Seen in {last}, and in {runs:,} since {day(since)}."]
        if course.state == BACK:
            story.append(f"Before that, it was last seen on {day(sightings[-2].last)}.")
        if is_mended:
            story.append("The plan that showed it before passes now, so this may be another bug.")
        elif course.state == STILL and (plans := _spread(sightings, tallies)):
            story.append(f"It is new in {plans}, which used to pass, so this may be another bug.")
        return story
    story = [f"Seen in {several(runs, 'run')}, last on {day(seen.last)}."]
    if course.state == NOT_TRIED:
        is_run = any(name in night.passed for name in course.failed)
        plans = "the plans that showed it"
        return [*story, f"No run of {plans} passed." if is_run else f"None of {plans} was run."]
    failed, passed = course.failed.total(), course.since.total()
    if passed:
        before = several(failed + course.passed.total(), "fresh run")
        story.append(f"It used to show in {failed:,} of {before} of its plans.")
        story.append(f"Since then {passed:,} passed.")
    if is_mended:
        story.append("The plan that showed it passes now.")
    elif retried:
        story.append(f"The plan that showed it had {several(len(retried), 'run')} without it,")
        story.append(f"but {sum(map(bool, retried)):,} failed in another way or got no verdict.")
    if course.state == NOT_SEEN and course.due() < DUE:
        story.append("Too few runs have passed to call it gone.")
    return story


def _spread(sightings: Sequence[Seen], tallies: Sequence[Tally]) -> str:
    """The plans that show a cause for the first time, though they have passed so often that it was
    DUE. Two bugs can have one symptom."""
    *before, seen = sightings
    *earlier, last = tallies
    return ", ".join(
        name.partition(" ")[0]
        for name, failed in seen.settings.items()
        if before and not any(name in other.settings for other in before)
        if _due(failed, last.passed.get(name, 0), sum(n.passed.get(name, 0) for n in earlier))
        >= DUE
    )


def _due(failed: int, passed: int, runs: int) -> float:
    """In how many of these `runs` a cause would show, at the rate of those that failed and
    passed."""
    return runs * failed / max(1, failed + passed)


def _command(kept: str, folder: Path | None, program: str) -> str:
    """A command that shows a run again. The one that is `kept` may be a stranger's, so it is only
    passed on if it calls Weaklink and does nothing else."""
    with suppress(ValueError):
        if (ours := _OURS.fullmatch(kept)) and shlex.join(shlex.split(kept)) == kept:
            return f"{ours[1]}{shlex.quote(program)}{ours[2]}"
    return shlex.join([program, "replay", str(folder)]) if folder else ""


def _file(folder: Path | None, name: str) -> Path | None:
    return folder / name if folder and (folder / name).is_file() else None


def _night(tally: Tally) -> Night:
    codes = (EXIT_OK, EXIT_WRONG, EXIT_UNKNOWN, EXIT_BROKEN)
    passed, failed, unknown, broken = (tally.exits.get(code, 0) for code in codes)
    runs = sum(tally.exits.values())
    return Night(tally.began, tally.ended, runs, passed, failed, unknown, broken)
