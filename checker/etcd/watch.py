"""The rules for etcd's watches: https://etcd.io/docs/v3.6/learning/api_guarantees/#watch-apis

Some can be judged by the responses alone (`Told.read`). The others need the changes of each
revision (`Told.compare`), and these are only known once watches have said what unanswered requests
did. So each watch is read twice.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from itertools import groupby, islice
from operator import attrgetter

from msgspec.structs import replace

from weaklink.checker.etcd.model import Change, Effect, agrees, hashed
from weaklink.checker.etcd.violation import Discrepancy, change, held, quoted
from weaklink.harness.history.formats.etcd import PUT, Event, Report, Watched

Log = Sequence[tuple[Change, ...]]
Sight = tuple[Watched, frozenset[Effect]]  # all that a watch of these keys saw of a revision

EVERYTHING = Watched(with_prefix=True)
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

    def read(self) -> Iterator[Discrepancy]:
        """The first promise that each watch breaks by its own responses."""
        for number in range(len(self._report.watches)):
            if finding := self._read(number):
                yield finding
            else:
                self._sound.append(number)

    def compare(self, log: Log) -> Iterator[Discrepancy]:
        """Where each of the other watches first differs from the log, as far as that goes."""
        return filter(None, (self._compare(number, log) for number in self._sound))

    def _read(self, number: int) -> Discrepancy | None:
        asked, responses = self._report.watch(number)
        last = progress = 0  # revisions of the last event, and of the last notification
        keys: set[str] = set()  # of the last revision, in this response
        seen: dict[tuple[int, int], list[Event]] = defaultdict(list)  # by revision and response
        newest, start = self.newest, max(asked.revision, 2)
        for nth, response in enumerate(responses, 1):
            self._tick()
            keys.clear()
            for event in response.events or ():
                revision = event.revision
                if revision > last:
                    keys.clear()
                is_next = revision > last or (revision == last and keys and event.key not in keys)
                if not (is_next and progress < revision >= start and asked.covers(event.key)):
                    return self._misplaced(number, nth, asked, event, last, progress)
                keys.add(event.key)
                last = revision
                self.events += 1
                self._says_create |= event.is_create is not None
                if revision not in self._answered:
                    seen[revision, nth].append(event)
            if response.is_progress_notify:
                if response.revision < max(last, progress):
                    what = f"a progress notification for revision {response.revision} came after "
                    what += f"an event of {last}" if last > progress else f"one for {progress}"
                    return Discrepancy("bookmarkable", response.revision, what, watch=(number, nth))
                progress = response.revision
            if last > newest[0] or progress > newest[0]:
                newest = (last if last > progress else progress), (number, nth)
        self.newest, covered = newest, Watched(asked.key, with_prefix=asked.with_prefix)
        for (revision, nth), events in seen.items():
            sight = covered, frozenset(map(_effect, events))
            self.sights[revision].setdefault(sight, (number, nth))
        return None

    def _misplaced(
        self, number: int, nth: int, asked: Watched, event: Event, last: int, progress: int
    ) -> Discrepancy:
        """Why an event cannot come in this response."""
        revision = event.revision
        so_far = islice(self._report.watch(number)[1], nth)
        told = (other for response in so_far for other in response.events or ())
        if not asked.covers(event.key):
            promise, how = "filter", f"came to a watch of {quoted(asked.key)}"
        elif sum((other.key, other.revision) == (event.key, revision) for other in told) > 1:
            promise, how = "unique", "came twice"
        elif revision < last:
            promise, how = "ordered", f"came after an event of revision {last}"
        elif revision < max(asked.revision, 2):
            promise, how = "resumable", f"came to a watch from revision {asked.revision}"
        elif revision == last:
            promise, how = "atomic", "came in a later response than the rest of that revision"
        else:
            promise, how = "bookmarkable", f"came after a progress notification for {progress}"
        what = f"{change(*_effect(event))} of revision {revision} {how}"
        return Discrepancy(promise, revision, what, key=event.key, watch=(number, nth))

    def _compare(self, number: int, log: Log) -> Discrepancy | None:
        asked, responses = self._report.watch(number)
        due = max(asked.revision, 0)  # the next revision to be told of; 0 where any may be
        for nth, response in enumerate(responses, 1):
            self._tick()
            for revision, events in groupby(response.events or (), _REVISION):
                if 0 < due < revision and (missed := _missed(asked, log, due, revision)):
                    got = f"{change(*_effect(next(events)))} of revision {revision}"
                    promise = "resumable" if due == asked.revision else "reliable"
                    return replace(missed, promise=promise, got=got, watch=(number, nth))
                if revision >= len(log):
                    return None
                if wrong := self._differs(asked, events, log, revision):
                    return replace(wrong, watch=(number, nth))
                due = revision + 1
            if response.is_progress_notify:
                if due and (missed := _missed(asked, log, due, response.revision + 1)):
                    got = f"a progress notification for revision {response.revision}"
                    return replace(missed, got=got, watch=(number, nth))
                due = max(due, response.revision + 1)
        return None

    def _differs(
        self, asked: Watched, events: Iterable[Event], log: Log, at: int
    ) -> Discrepancy | None:
        """How the events of a revision differ from its changes, whatever their order."""
        left = {one.key: one for one in log[at]}
        for event in events:
            key, one = event.key, left.pop(event.key, None)
            value = event.value if event.type == PUT else None
            if one is None or (
                (one.new and one.new.value) != value and one.effect != _effect(event)
            ):
                expected = change(*one.effect) if one else f"no change of {quoted(key)}"
                what = f"an event of revision {at} never happened"
                return Discrepancy("reliable", at, what, (), key, expected, change(*_effect(event)))
            # A compaction may have taken the previous value away, so it may be missing.
            if (previous := event.prev_value) and not agrees(one.old, previous):
                what = f"the value of {quoted(key)} before revision {at} is wrong"
                return Discrepancy("prev-value", at, what, (), key, held(one.old), held(previous))
            if self._says_create and bool(event.is_create) != (one.old is None):
                what = f"{change(*one.effect)} of revision {at} has the wrong IsCreate"
                said = ("true", "false") if one.old is None else ("false", "true")
                return Discrepancy("is-create", at, what, (), key, *said)
        for key, one in left.items():
            if asked.covers(key):
                what = f"a part of revision {at} is missing"
                return Discrepancy(
                    "atomic", at, what, (), key, change(*one.effect), "no such event"
                )
        return None


def _missed(asked: Watched, log: Log, first: int, end: int) -> Discrepancy | None:
    """The first change of a watch's keys from one revision up to another, as one that it missed."""
    for revision in range(first, min(end, len(log))):
        for one in log[revision]:
            if asked.covers(one.key):
                what, missed = f"the watch missed revision {revision}", change(*one.effect)
                is_sure = (asked.with_prefix and not asked.key) or None  # any change would do
                return Discrepancy("reliable", revision, what, (), one.key, missed, is_sure=is_sure)
    return None


def _effect(event: Event) -> Effect:
    return event.key, hashed(event.value) if event.type == PUT else None
