"""Check etcd's watch guarantees.

Some guarantees can be checked from a watch's responses alone (`check_responses`). The others need
the changes of each revision (`compare_with_log`), which are known only after the watches have shown
what the unanswered requests did. Each watch is therefore read twice.

See https://etcd.io/docs/v3.6/learning/api_guarantees/#watch-apis.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from itertools import groupby, islice
from operator import attrgetter

from msgspec.structs import replace

from weaklink.checker.etcd.model import KeyChange, KeyEffect, hash_if_long, kv_matches
from weaklink.checker.etcd.violation import EtcdDiscrepancy, format_change, format_kv, quote_text
from weaklink.harness.importers.etcd_report import (
    COMPACTED_ERROR,
    PUT,
    EtcdReport,
    EtcdWatchEvent,
    WatchRequest,
    WatchResponse,
)

ChangeLog = Sequence[tuple[KeyChange, ...]]
# A watched key range, and all the effects that a watch on it saw in one revision.
WatchObservation = tuple[WatchRequest, frozenset[KeyEffect]]

ALL_KEYS = WatchRequest(with_prefix=True)
_get_revision = attrgetter("revision")


class EtcdWatchChecker:
    """Checks the responses of all watches in a report.

    Args:
        known_revisions: The revisions that answered transactions created.
        tick: Called once per unit of work, to enforce the budget.

    Attributes:
        observations: For each other revision, the distinct observations, each with the first
            `(watch id, response number)` that showed it.
        newest: The highest revision in any response, and that response.
    """

    def __init__(
        self, report: EtcdReport, known_revisions: Container[int], tick: Callable[[], None]
    ) -> None:
        self._report = report
        self._known_revisions = known_revisions
        self._tick = tick
        self.observations: dict[int, dict[WatchObservation, tuple[int, int]]] = defaultdict(dict)
        self.newest: tuple[int, tuple[int, int] | None] = (1, None)
        self.event_count = 0
        self._consistent_watches: list[int] = []  # Those that passed `check_responses`.
        self._has_is_create = False

    def check_responses(self, max_compaction: int) -> Iterator[EtcdDiscrepancy]:
        """Yield each watch's first violation that needs no model of the store to detect.

        Examples are events that are out of order, repeated, or outside the watched keys.
        `max_compaction` is the highest revision that may have been compacted.
        """
        for watch_id in range(len(self._report.watches)):
            if discrepancy := self._check_watch(watch_id, max_compaction):
                yield discrepancy
            else:
                self._consistent_watches.append(watch_id)

    def compare_with_log(self, log: ChangeLog) -> Iterator[EtcdDiscrepancy]:
        """Yield the first mismatch between each watch's events and the store's actual changes.

        `log[r]` has the changes of revision r; later events are not checked. Watches that already
        failed `check_responses` are skipped.
        """
        return filter(
            None, (self._compare_watch(watch_id, log) for watch_id in self._consistent_watches)
        )

    def _check_watch(self, watch_id: int, max_compaction: int) -> EtcdDiscrepancy | None:
        """Check that one watch's events are in order, unique, and within the watched keys.

        Returns the first discrepancy, or None. If there is none, events that no answered request
        explains are saved in `self.observations`. Those events show what the unanswered requests
        changed.
        """
        request, responses = self._report.read_watch(watch_id)
        last = progress = 0  # Revisions of the last event and the last notification.
        keys: set[str] = set()  # Keys of the last revision in this response.
        # Keyed by revision and response number.
        gap_events: dict[tuple[int, int], list[EtcdWatchEvent]] = defaultdict(list)
        newest = self.newest
        start = max(request.revision, 2)

        for response_no, response in enumerate(responses, 1):
            self._tick()
            keys.clear()
            for event in response.events or ():
                revision = event.revision
                if revision > last:
                    keys.clear()
                is_next = revision > last or (revision == last and keys and event.key not in keys)
                is_due = revision > progress and revision >= start
                if not (is_next and is_due and request.covers_key(event.key)):
                    return self._explain_misplaced_event(
                        watch_id, response_no, request, event, last, progress
                    )
                keys.add(event.key)
                last = revision
                self.event_count += 1
                self._has_is_create |= event.is_create is not None
                if revision not in self._known_revisions:
                    gap_events[revision, response_no].append(event)

            if message := _explain_early_cancellation(request, response, max_compaction):
                return EtcdDiscrepancy(
                    "compaction", request.revision, message, watch=(watch_id, response_no)
                )
            if response.is_progress_notify:
                # A client resumes after the notified revision, so it would then get events from
                # before its start (etcd issue 20221). The revision just before the start is safe.
                if response.revision + 1 < request.revision:
                    message = (
                        f"a progress notification for revision {response.revision} was sent to a "
                        f"watch that starts at revision {request.revision}"
                    )
                    return EtcdDiscrepancy(
                        "bookmarkable", response.revision, message, watch=(watch_id, response_no)
                    )
                if response.revision < max(last, progress):
                    message = (
                        f"a progress notification for revision {response.revision} came after "
                    )
                    message += (
                        f"an event of revision {last}"
                        if last > progress
                        else f"one for revision {progress}"
                    )
                    return EtcdDiscrepancy(
                        "bookmarkable", response.revision, message, watch=(watch_id, response_no)
                    )
                progress = response.revision
            if last > newest[0] or progress > newest[0]:
                newest = (last if last > progress else progress), (watch_id, response_no)

        self.newest = newest
        key_range = WatchRequest(request.key, with_prefix=request.with_prefix)
        for (revision, response_no), events in gap_events.items():
            observation = key_range, frozenset(map(_event_effect, events))
            self.observations[revision].setdefault(observation, (watch_id, response_no))
        return None

    def _explain_misplaced_event(
        self,
        watch_id: int,
        response_no: int,
        request: WatchRequest,
        event: EtcdWatchEvent,
        last: int,
        progress: int,
    ) -> EtcdDiscrepancy:
        """Describe which watch guarantee an out-of-place event violates.

        `event` arrived in response number `response_no` (1-based) of the watch that `request`
        opened. `last` and `progress` are the revisions of that watch's previous event and previous
        progress notification.
        """
        revision = event.revision
        responses = islice(self._report.read_watch(watch_id)[1], response_no)
        delivered = (other for response in responses for other in response.events or ())
        if not request.covers_key(event.key):
            guarantee = "filter"
            problem = f"was sent to a watch on {quote_text(request.key)}"
        elif sum((other.key, other.revision) == (event.key, revision) for other in delivered) > 1:
            guarantee = "unique"
            problem = "was delivered twice"
        elif revision < last:
            guarantee = "ordered"
            problem = f"came after an event of revision {last}"
        elif revision < max(request.revision, 2):
            guarantee = "resumable"
            problem = f"was sent to a watch that starts at revision {request.revision}"
        elif revision == last:
            guarantee = "atomic"
            problem = "came in a later response than the other events of that revision"
        else:
            guarantee = "bookmarkable"
            problem = f"came after a progress notification for revision {progress}"
        message = (
            f"the watch event for {format_change(*_event_effect(event))} at revision {revision} "
            f"{problem}"
        )
        return EtcdDiscrepancy(
            guarantee, revision, message, key=event.key, watch=(watch_id, response_no)
        )

    def _compare_watch(self, watch_id: int, log: ChangeLog) -> EtcdDiscrepancy | None:
        """Return the first mismatch between a watch's events and the changes in `log`, if any."""
        request, responses = self._report.read_watch(watch_id)
        # The next revision that the watch must report, or 0 if it may start at any.
        next_revision = max(request.revision, 0)
        for response_no, response in enumerate(responses, 1):
            self._tick()
            for revision, events in groupby(response.events or (), _get_revision):
                if 0 < next_revision < revision and (
                    missed := _find_missed_change(request, log, next_revision, revision)
                ):
                    actual = f"{format_change(*_event_effect(next(events)))} of revision {revision}"
                    guarantee = "resumable" if next_revision == request.revision else "reliable"
                    return replace(
                        missed, guarantee=guarantee, actual=actual, watch=(watch_id, response_no)
                    )
                if revision >= len(log):
                    return None
                if mismatch := self._compare_revision(request, events, log, revision):
                    return replace(mismatch, watch=(watch_id, response_no))
                next_revision = revision + 1
            if response.is_progress_notify:
                if next_revision and (
                    missed := _find_missed_change(
                        request, log, next_revision, response.revision + 1
                    )
                ):
                    actual = f"a progress notification for revision {response.revision}"
                    return replace(missed, actual=actual, watch=(watch_id, response_no))
                next_revision = max(next_revision, response.revision + 1)
        return None

    def _compare_revision(
        self, request: WatchRequest, events: Iterable[EtcdWatchEvent], log: ChangeLog, revision: int
    ) -> EtcdDiscrepancy | None:
        """Compare a watch's events for one revision with the changes in `log[revision]`.

        Returns the first wrong or missing event as a discrepancy, or None. Order is ignored.
        """
        remaining = {entry.key: entry for entry in log[revision]}
        for event in events:
            key = event.key
            entry = remaining.pop(event.key, None)
            value = event.value if event.type == PUT else None
            if entry is None or (
                (entry.new and entry.new.value) != value and entry.effect != _event_effect(event)
            ):
                expected = (
                    format_change(*entry.effect) if entry else f"no change of {quote_text(key)}"
                )
                message = (
                    f"a watch got an event for a change that did not happen at revision {revision}"
                )
                return EtcdDiscrepancy(
                    "reliable",
                    revision,
                    message,
                    (),
                    key,
                    expected,
                    format_change(*_event_effect(event)),
                )
            # The previous value is optional, because a compaction may have removed it.
            if (previous := event.prev_value) and not kv_matches(entry.old, previous):
                message = (
                    f"a watch event of revision {revision} reports the wrong previous value of "
                    f"key {quote_text(key)}"
                )
                return EtcdDiscrepancy(
                    "prev-value",
                    revision,
                    message,
                    (),
                    key,
                    format_kv(entry.old),
                    format_kv(previous),
                )
            if self._has_is_create and bool(event.is_create) != (entry.old is None):
                message = (
                    f"the watch event for {format_change(*entry.effect)} at revision {revision} "
                    "has the wrong IsCreate flag (whether the key is new)"
                )
                flags = ("true", "false") if entry.old is None else ("false", "true")
                return EtcdDiscrepancy("is-create", revision, message, (), key, *flags)
        for key, entry in remaining.items():
            if request.covers_key(key):
                message = f"a watch got only some of the events of revision {revision}"
                return EtcdDiscrepancy(
                    "atomic",
                    revision,
                    message,
                    (),
                    key,
                    format_change(*entry.effect),
                    "no such event",
                )
        return None


def _explain_early_cancellation(
    request: WatchRequest, response: WatchResponse, max_compaction: int
) -> str | None:
    """Return a message if `response` cancels a watch as compacted though no compaction did that."""
    if COMPACTED_ERROR not in response.error or max_compaction >= max(request.revision, 1):
        return None
    return (
        f'a watch that starts at revision {request.revision} was canceled with a "compacted" '
        "error, but no client had compacted that revision"
    )


def _find_missed_change(
    request: WatchRequest, log: ChangeLog, start: int, end: int
) -> EtcdDiscrepancy | None:
    """Return a discrepancy if a watched key changed in revisions `[start, end)`, or None.

    The caller knows that the watch received no event for those revisions.
    """
    for revision in range(start, min(end, len(log))):
        for entry in log[revision]:
            if request.covers_key(entry.key):
                message = f"the watch missed revision {revision}"
                missed = format_change(*entry.effect)
                # A watch on all keys missed a change whichever request created the revision.
                is_certain = (request.with_prefix and not request.key) or None
                return EtcdDiscrepancy(
                    "reliable", revision, message, (), entry.key, missed, is_certain=is_certain
                )
    return None


def _event_effect(event: EtcdWatchEvent) -> KeyEffect:
    return event.key, hash_if_long(event.value) if event.type == PUT else None
