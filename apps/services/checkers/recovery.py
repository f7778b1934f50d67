"""Find the errors and rejections of custom operations that began with a fault, and did not stop.

The semantics are in apps/docs/reference/recovery.md.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence
from enum import Enum, IntEnum, auto
from functools import cached_property
from itertools import pairwise

from msgspec.structs import replace

from weaklink.apps.services.checkers.attempts import MIN_SAMPLE, Attempt, ClientPlacement
from weaklink.apps.services.checkers.disruptions import ALL, ANY, OutcomeStandard
from weaklink.apps.services.checkers.recovery_analysis import (
    RECENT_REQUESTS,
    Disruption,
    RecoveryAnalysis,
    RecoveryWatcher,
    RequestGroup,
    count_served,
    estimate_usual_share,
    is_unserved,
    sent_since,
)
from weaklink.apps.services.checkers.value_references import ValueReference
from weaklink.apps.services.operation_report import ASSERTION_FAILED, UNEXPLAINED_EXCEPTION
from weaklink.checker.base.intervals import merge_intervals
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.clients.served import is_access_denied
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK
from weaklink.nemesis.catalog import UPGRADE
from weaklink.nemesis.recorded.intervals import find_disturbed_periods, nemesis_events

FULL_SAMPLE = 60  # This sample misses an error rate of 10% in one of 500 runs.
SAMPLE_TIME = 10 * SECOND  # How long after the limit clients try to reach `FULL_SAMPLE`.
_NO_NEW_ERRORS = OutcomeStandard(ALL, ALL, MIN_SAMPLE, min_duration=0)


class Symptom(Enum):
    """What went wrong in a lasting change. The most serious symptom comes first."""

    NEW_ERRORS = auto()
    ONLY_REJECTED = auto()
    REJECTED_BY_UPGRADE = auto()
    ERRORS_UNTIL_ROLLBACK = auto()


class OperationSample(IntEnum):
    """What clients observe of custom operations, besides a served request at each node."""

    SUSPECTS = auto()  # A full sample of each custom operation that has had a new error.
    FULL = auto()  # A full sample of every custom operation.
    AFTER_LIMIT = auto()  # A full sample after the limit, of each one that a fault has hit.


class CustomOperationAnalysis(RecoveryAnalysis):
    """Also compares the errors and rejections of each operation before and after the faults."""

    def find_lasting_changes(
        self, *, allow_late_recovery: bool
    ) -> Iterator[tuple[Symptom, Disruption]]:
        """Yield the errors and rejections of custom operations that are new, and did not stop."""
        deadline = self.faults_end + self._limit
        if allow_late_recovery:
            deadline = max([deadline, *(found.last_failure for found in self.disruptions)])
        upgraded = _find_upgraded_periods(self._nemesis)
        rolled_back = [(start, end) for start, end in upgraded if end < sys.maxsize]
        comparisons = (
            (Symptom.NEW_ERRORS, _is_error_reply, [(deadline, sys.maxsize)]),
            (Symptom.REJECTED_BY_UPGRADE, _is_rejected_despite_login, upgraded),
            (Symptom.ERRORS_UNTIL_ROLLBACK, is_unserved, rolled_back),
        )
        for f, attempts in self._by_f.items():
            for rejections in self._find_lasting_rejections(f):
                yield Symptom.ONLY_REJECTED, rejections
            for symptom, has_symptom, periods in comparisons:
                is_bad = _unless_seen_in(self._before(attempts), has_symptom)
                lasting: list[Disruption] = []
                for start, end in periods:
                    sent = [attempt for attempt in attempts if attempt.completion.time < end]
                    found = self._compare(RequestGroup(f), sent, is_bad, _NO_NEW_ERRORS, start + 1)
                    lasting += [disruption for disruption in found if not disruption.is_over]
                if 2 * len(lasting) > len(periods):
                    yield symptom, lasting[-1]

    def list_unresolved(self) -> list[str]:
        """Return the custom operations whose errors have too few later requests for a verdict."""
        return sorted(
            f
            for f, attempts in self._by_f.items()
            if f in self._relapsed or (f in self._hit and not count_served(self._after(attempts)))
            if len(self._after(attempts, self._limit)) < MIN_SAMPLE
        )

    def needs_samples(self, now: Nanos, sample: OperationSample) -> bool:
        """Return whether more requests could show that a fault has caused new errors."""
        if not self._faults:
            return False
        return bool(self.list_unresolved()) or any(
            self._lacks_sample(f, now, sample) for f in self._by_f
        )

    def count_earlier_requests(self, f: str) -> int:
        """Return how many requests of an operation completed before the first fault."""
        return len(self._before(self._by_f[f]))

    def _find_lasting_rejections(self, f: str) -> Iterator[Disruption]:
        """Yield the rejections that ended an operation's successes, for all or for old values."""
        answered = [
            attempt
            for attempt in self._by_f[f]
            if attempt.completion.type == OK or _is_rejected(attempt)
        ]
        if all(map(_is_rejected, answered)):
            return
        # The share of successes may fall gradually, as when ever more records have expired.
        last_ok = max(i for i, attempt in enumerate(answered) if not _is_rejected(attempt))
        recent = answered[max(0, last_ok - RECENT_REQUESTS) :]
        usual = min(estimate_usual_share(sent, sent, _is_rejected) for sent in (answered, recent))
        standard = replace(_NO_NEW_ERRORS, usual=usual, required=ANY)
        for found in self._compare(RequestGroup(f), answered, _is_rejected, standard, 0):
            if not found.is_over:
                yield found

        for reference in self._references:
            if reference.f != f:
                continue
            fault_free = [
                attempt for attempt in answered if not self._spans_fault(reference, attempt)
            ]
            is_bad = _unless_seen_in(fault_free, _is_rejected)
            for group, old in self._group_by_age(reference, self._after(answered)):
                values = {reference.value_of(attempt.invoke) for attempt in old}
                if len(values) >= MIN_SAMPLE and all(map(_is_rejected, old)):
                    yield from self._compare(group, old, is_bad, _NO_NEW_ERRORS, 0)

    def _spans_fault(self, reference: ValueReference, attempt: Attempt) -> bool:
        """Return whether a fault was active between the creation of a value and this use of it."""
        created = reference.creation_time(attempt.invoke)
        return any(created <= f.end and f.start <= attempt.completion.time for f in self._faults)

    @cached_property
    def _hit(self) -> set[str]:
        """The operations that had an unserved request since the first fault."""
        failed = filter(_has_unserved_step, self._attempts)
        return {a.invoke.f for a in failed if a.completion.time >= self._faults_start}

    @cached_property
    def _relapsed(self) -> set[str]:
        """The operations with an unserved step after a fault had ended and service had resumed."""
        names = set()
        disturbed = merge_intervals(find_disturbed_periods(self._nemesis))
        next_starts = [*(start for start, _ in disturbed[1:]), sys.maxsize]
        for (_, end), next_start in zip(disturbed, next_starts, strict=False):
            calm = [
                attempt
                for attempt in sent_since(self._attempts, end)
                if attempt.completion.time < next_start
            ]
            ends = (attempt.completion.time for attempt in calm if not _has_unserved_step(attempt))
            resumed = sent_since(calm, min(ends, default=sys.maxsize))
            names |= {attempt.invoke.f for attempt in resumed if _has_unserved_step(attempt)}
        return names

    def _lacks_sample(self, f: str, now: Nanos, sample: OperationSample) -> bool:
        """Return whether more requests could show that a custom operation has new errors."""
        attempts = self._by_f[f]
        served = (a.completion.time for a in self._after(self._attempts) if a.served)
        deadline = next(served, self.faults_end) + self._limit
        if f in self._relapsed or (sample is OperationSample.AFTER_LIMIT and f in self._hit):
            late = sent_since(attempts, deadline)
            return len(late) < FULL_SAMPLE and now <= deadline + SAMPLE_TIME
        after = self._after(attempts)
        is_new_rejection = _unless_seen_in(self._before(attempts), _is_rejected)
        if sample >= OperationSample.FULL or any(map(is_new_rejection, after)):
            return count_served(after) < FULL_SAMPLE and now <= deadline
        return False


class CustomOperationWatcher(RecoveryWatcher):
    """Also keeps the clients going until `sample` is complete."""

    def __init__(self, placement: ClientPlacement, limit: Nanos, sample: OperationSample) -> None:
        super().__init__(placement, limit)
        self._sample = sample

    def _is_undecided(self, now: Nanos) -> bool:
        analysis = CustomOperationAnalysis(
            self._calls, History(self._nemesis_ops), self._placement, self._limit
        )
        if analysis.needs_requests():
            return True
        return analysis.needs_samples(now, self._sample)


def _find_upgraded_periods(history: History) -> list[tuple[Nanos, Nanos]]:
    """Return the `(start, end)` of the last fault-free period of each upgraded version.

    `end` is the start of the rollback, or `sys.maxsize` if there was none.
    """
    events = [
        event
        for event in nemesis_events(history)
        if event.f in (UPGRADE.start_op, UPGRADE.stop_op) and event.state != "skipped"
    ]
    ends = [
        second.invoked_at
        for first, second in pairwise(events)
        if (first.f, second.f) == (UPGRADE.start_op, UPGRADE.stop_op)
    ]
    if events and events[-1].f == UPGRADE.start_op:
        ends.append(sys.maxsize)
    disturbed = find_disturbed_periods(history) if ends else []
    periods = [
        (max((until for since, until in disturbed if since < end), default=end), end)
        for end in ends
    ]
    return [(start, end) for start, end in periods if start < end]


def _unless_seen_in(
    baseline: Sequence[Attempt], is_bad: Callable[[Attempt], bool]
) -> Callable[[Attempt], bool]:
    """Restrict `is_bad` to the error codes that `baseline` does not have."""
    known = {str(attempt.completion.code) for attempt in baseline}
    return lambda attempt: is_bad(attempt) and str(attempt.completion.code) not in known


def _has_unserved_step(attempt: Attempt) -> bool:
    return not attempt.served or attempt.completion.served is False


def _is_error_reply(attempt: Attempt) -> bool:
    return not attempt.served and attempt.completion.code != "timeout"  # Busy machines time out.


def _is_rejected(attempt: Attempt) -> bool:
    """Return whether a request got a rejection that the plan does not declare."""
    completion = attempt.completion
    if completion.type == OK or completion.code in (ASSERTION_FAILED, UNEXPLAINED_EXCEPTION):
        return False  # Another checker reports these.
    return completion.served is True and completion.declared is not True


def _is_rejected_despite_login(attempt: Attempt) -> bool:
    return _is_rejected(attempt) and not is_access_denied(attempt.completion)
