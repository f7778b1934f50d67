"""The promises of a watch: https://etcd.io/docs/v3.6/learning/api_guarantees/#watch-apis

Some can be judged by the responses alone (`Told.read`). The others need the changes of each
revision (`Told.compare`), and these are only known once watches have said what unanswered requests
did. So each watch is read twice.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Container, Iterator, Sequence
from itertools import groupby, islice
from operator import attrgetter

from weaklink.checker.etcd.finding import Finding, change, held, quoted
from weaklink.checker.etcd.store import Change, Effect, agrees, hashed
from weaklink.harness.readers.etcd import PUT, Event, Report, Watched

Log = Sequence[tuple[Change, ...]]
Sight = tuple[Watched, frozenset[Effect]]  # all that a watch of these keys saw of a revision
_Wrong = tuple[str, str, str | None, str, str]  # promise, what, key, expected, got

_REVISION = attrgetter("revision")


class Told:
    """What all watches of a report were told. `sights` has, for the revisions that are not
    `answered`, each different sight with the first response that had it. `newest` is the highest
    revision that was mentioned, and where. `tick` is called often, and may raise."""

    def __init__(self, report: Report, answered: Container[int], tick: Callable[[], None]) -> None:
        self._report, self._answered, self._tick = report, answered, tick
        self.sights: dict[int, dict[Sight, tuple[int, int]]] = defaultdict(dict)
        self.newest: tuple[int, tuple[int, int] | None] = (1, None)
        self.events = 0
        self._sound: list[int] = []  # watches in which `read` found nothing wrong
        self._says_create = False

    def read(self) -> Iterator[Finding]:
        """The first promise that each watch breaks by its own responses."""
        for number in range(len(self._report.watches)):
            if finding := self._read(number):
                yield finding
            else:
                self._sound.append(number)

    def compare(self, log: Log) -> Iterator[Finding]:
        """Where each of the other watches first differs from the log, as far as that goes."""
        return filter(None, (self._compare(number, log) for number in self._sound))

    def _read(self, number: int) -> Finding | None:
        asked, responses = self._report.watch(number)
        keys = Watched(asked.key, with_prefix=asked.with_prefix)
        last = progress = 0  # revisions of the last event, and of the last notification
        sights: list[tuple[int, Sight, int]] = []
        newest = self.newest
        for nth, response in enumerate(responses, 1):
            self._tick()
            for revision, group in groupby(response.events or (), _REVISION):
                events = list(group)
                self.events += len(events)
                self._says_create |= events[0].is_create is not None
                wrong = self._misplaced(number, nth, asked, events, last, progress)
                if wrong:
                    return Finding(wrong[0], revision, wrong[1], (), (number, nth), wrong[2])
                if revision not in self._answered:
                    sights.append((revision, (keys, frozenset(map(_effect, events))), nth))
                last = revision
            if response.is_progress_notify:
                if response.revision < max(last, progress):
                    before = (
                        f"an event of revision {last}" if last > progress else f"one for {progress}"
                    )
                    what = f"a progress notification for revision {response.revision} came after {before}"
                    return Finding("bookmarkable", response.revision, what, (), (number, nth))
                progress = response.revision
            if last > newest[0] or progress > newest[0]:
                newest = max(last, progress), (number, nth)
        self.newest = newest
        for revision, sight, nth in sights:
            self.sights[revision].setdefault(sight, (number, nth))
        return None

    def _misplaced(
        self, number: int, nth: int, asked: Watched, events: list[Event], last: int, progress: int
    ) -> tuple[str, str, str] | None:
        """The promise that events of one revision break by coming here; how, and for which key."""
        revision = events[0].revision
        keys: set[str] = set()
        for event in events:
            if not asked.covers(event.key):
                promise, how = "filter", f"came to a watch of {quoted(asked.key)}"
            elif event.key in keys or (revision <= last and self._count(number, nth, event) > 1):
                promise, how = "unique", "came twice"
            elif revision < last:
                promise, how = "ordered", f"came after an event of revision {last}"
            elif revision == last:
                promise, how = "atomic", "came in a later response than the rest of that revision"
            elif revision <= progress:
                promise, how = "bookmarkable", f"came after a progress notification for {progress}"
            elif revision < max(asked.revision, 2):
                promise, how = "resumable", f"came to a watch from revision {asked.revision}"
            else:
                keys.add(event.key)
                continue
            return promise, f"{change(*_effect(event))} of revision {revision} {how}", event.key
        return None

    def _count(self, number: int, responses: int, event: Event) -> int:
        """How often a watch was told of this change in its first responses."""
        return sum(
            (other.key, other.revision) == (event.key, event.revision)
            for response in islice(self._report.watch(number)[1], responses)
            for other in response.events or ()
        )

    def _compare(self, number: int, log: Log) -> Finding | None:
        asked, responses = self._report.watch(number)
        due = asked.revision if asked.revision > 0 else None  # the next revision to be told of
        promise = "resumable" if due else "reliable"
        for nth, response in enumerate(responses, 1):
            self._tick()
            told = [(r, list(group)) for r, group in groupby(response.events or (), _REVISION)]
            if response.is_progress_notify:
                told.append((response.revision + 1, []))
            for revision, events in told:
                for skipped in range(due or revision, min(revision, len(log))):
                    for one in log[skipped]:
                        if asked.covers(one.key):
                            got = f"progress to revision {response.revision}"
                            if events:
                                got = f"{change(*_effect(events[0]))} of revision {revision}"
                            return Finding(
                                promise if events else "reliable",
                                skipped,
                                f"the watch missed revision {skipped}",
                                watch=(number, nth),
                                key=one.key,
                                expected=change(*one.effect),
                                got=got,
                            )
                if events and revision >= len(log):
                    return None
                if events and (wrong := self._differs(asked, events, log[revision])):
                    return Finding(wrong[0], revision, wrong[1], (), (number, nth), *wrong[2:])
                due = max(due or 0, revision + bool(events))
                promise = "reliable" if events else promise
        return None

    def _differs(
        self, asked: Watched, events: list[Event], changes: tuple[Change, ...]
    ) -> _Wrong | None:
        """How the events of a revision differ from its changes, whatever their order."""
        left = {one.key: one for one in changes if asked.covers(one.key)}
        revision = events[0].revision
        for event in events:
            key, one = event.key, left.pop(event.key, None)
            if one is None or one.effect != _effect(event):
                expected = change(*one.effect) if one else f"no change of {quoted(key)}"
                what = f"an event of revision {revision} never happened"
                return "reliable", what, key, expected, change(*_effect(event))
            # A compaction may have taken the previous value away, so it may be missing.
            if event.prev_value and not agrees(one.old, event.prev_value):
                what = f"the value of {quoted(key)} before revision {revision} is wrong"
                return "prev-value", what, key, held(one.old), held(event.prev_value)
            if self._says_create and bool(event.is_create) != (one.old is None):
                what = f"{change(*one.effect)} of revision {revision} has the wrong IsCreate"
                said = ("true", "false") if one.old is None else ("false", "true")
                return "is-create", what, key, *said
        for one in left.values():
            what = f"a part of revision {revision} is missing"
            return "atomic", what, one.key, change(*one.effect), "no such event"
        return None


def _effect(event: Event) -> Effect:
    return event.key, hashed(event.value) if event.type == PUT else None
