"""Turn a series of evaluations into the verdict of an `always` or `eventually` property.

A monitor receives the evaluations in order, and says which of them the history needs. Given only
those, another monitor reaches the same conclusion.
"""

from __future__ import annotations

from collections import Counter
from math import inf

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.services.properties.assessment import Assessment, AssessmentStatus, undecided
from weaklink.apps.services.properties.evaluations import Evaluation, EvaluationPhase
from weaklink.apps.services.properties.syntax import (
    LIVE_SETTLE,
    Property,
    PropertyKind,
    format_duration_setting,
)
from weaklink.apps.services.properties.watch_periods import progress_timeout
from weaklink.checker.proof.rules import BaseFindingCode
from weaklink.harness.base.durations import SECOND, Nanos, format_duration

MAX_WITHIN_FACTOR = 20  # Progress extends the wait to at most this multiple of `within`.
MAX_DELAY_FACTOR = 3  # The same for `max_delay`.
MIN_POLL_INTERVAL = SECOND // 2
_FULL_RATE_PERIOD = 10 * SECOND  # After the workload, `always` keeps its interval for this long.
# The interval grows to this fraction of the elapsed time, and of the settling period. In
# simulation, queries take more real time than waiting.
_BACKOFF_DIVISOR = 5
_RECORDED_PROBLEMS = 4  # Of each kind. After these, the intervals between records double.


def max_polling_time(prop: Property) -> Nanos:
    """Return roughly the longest time for which `prop` is polled after the workload."""
    if prop.kind is PropertyKind.ALWAYS:
        return prop.settle + prop.within
    return 2 * (MAX_WITHIN_FACTOR * prop.within + prop.settle)  # The limit restarts once.


def backoff_interval(elapsed: Nanos) -> Nanos:
    """Return the interval between the polls of a wait that has lasted `elapsed` nanoseconds."""
    return max(MIN_POLL_INTERVAL, elapsed // _BACKOFF_DIVISOR)


def always_interval(prop: Property, since_workload: Nanos) -> Nanos:
    """Return the interval of an `always` property, which grows after the end of the workload."""
    return max(prop.every, prop.every * since_workload // _FULL_RATE_PERIOD)


class PropertyConclusion(Struct, frozen=True):
    """The assessment that gives a property its verdict, and the evaluation that it is about."""

    assessment: Assessment
    evaluation: Evaluation | None = None


class PropertyMonitor:
    """The state that both kinds of property keep.

    Attributes:
        evaluated: The number of evaluations that returned a result.
        failed: The number of evaluations that did not.
        compared: The highest number of operations that an evaluation compared.
    """

    def __init__(self, prop: Property) -> None:
        self.evaluated = self.failed = self.compared = 0
        self._property = prop
        self._is_shape_known = False
        self._last: PropertyConclusion | None = None

    def add(self, evaluation: Evaluation, assessment: Assessment) -> bool:
        """Take the next evaluation of the property's query into account.

        `assessment` says whether the query's result was as expected. Returns whether the evaluation
        must be recorded in the history, so that a later check of the history reaches the same
        verdict.
        """
        is_needed = (
            self._last is None
            or assessment.is_unserved  # Only the checker knows the faults.
            or (assessment.has_shape and not self._is_shape_known)
            or (assessment.compared > 0 and not self.compared)
        )

        if assessment.status is AssessmentStatus.FAILED:
            self.failed += 1
        else:
            self.evaluated += 1
        # A history omits most evaluations, so the recorded ones carry the totals.
        self.evaluated = max(self.evaluated, evaluation.evaluated)
        self.failed = max(self.failed, evaluation.failed)
        self.compared = max(self.compared, assessment.compared)
        self._is_shape_known |= assessment.has_shape
        self._last = PropertyConclusion(assessment, evaluation)
        return self._advance(evaluation, assessment) or is_needed

    def conclude(self) -> PropertyConclusion:
        """Return the property's verdict, assuming that its query will not run again."""
        raise NotImplementedError

    def _advance(self, evaluation: Evaluation, assessment: Assessment) -> bool:
        """Update the monitor's state with one evaluation of the property's query.

        Returns whether the evaluation must be recorded in the history, because it can affect the
        verdict. Subclasses implement this method.
        """
        raise NotImplementedError

    def _conclude_incomplete(self) -> PropertyConclusion:
        """Return the conclusion for a property whose evaluations gave no verdict.

        The conclusion states the reason: the last query failed, the run ended too early, or the
        query never ran.
        """
        if self._last and self._last.assessment.status is AssessmentStatus.FAILED:
            which = "the last query" if self.evaluated else "every query"
            last = self._last.assessment
            return PropertyConclusion(replace(last, message=f"{which} failed: {last.message}"))
        reason = "the run ended before the last query" if self._last else "the query never ran"
        remedy = "Run the plan again, and let it finish. If an error ended it, correct that first."
        return PropertyConclusion(undecided(AppFindingCode.PROPERTY_NOT_EVALUATED, reason, remedy))


class AlwaysMonitor(PropertyMonitor):
    """Decides an `always` property: no result may be wrong, and the final query must succeed."""

    def __init__(self, prop: Property) -> None:
        super().__init__(prop)
        self._problems: list[PropertyConclusion] = []
        self._problem_counts = Counter[tuple[BaseFindingCode | None, BaseFindingCode | None]]()

    def _advance(self, evaluation: Evaluation, assessment: Assessment) -> bool:
        """Process one evaluation of an `always` property's query.

        Returns whether to record a wrong or undecided result in the history. If the same kind of
        problem repeats, it is recorded less and less often.
        """
        if assessment.status in (AssessmentStatus.HOLDS, AssessmentStatus.FAILED):
            return False
        # One record is not enough: an operation that was in progress may later capture a value
        # that explains the result.
        kind = assessment.code, assessment.resolve(is_shape_known=True).code
        self._problem_counts[kind] += 1
        count = self._problem_counts[kind]
        is_needed = count <= _RECORDED_PROBLEMS or count.bit_count() == 1
        if is_needed:
            self._problems.append(PropertyConclusion(assessment, evaluation))
        return is_needed

    def conclude(self) -> PropertyConclusion:
        """Return the verdict of an `always` property after its last evaluation.

        The first wrong query result decides the verdict. If there is none, the first undecided
        result does. Otherwise the property holds, provided that the final query succeeded.
        """
        for status in (AssessmentStatus.WRONG, AssessmentStatus.UNDECIDED):
            for problem in self._problems:
                assessment = problem.assessment.resolve(is_shape_known=self._is_shape_known)
                if assessment.status is status:
                    return PropertyConclusion(assessment, problem.evaluation)
        last = self._last
        if last and last.evaluation and last.evaluation.phase is not EvaluationPhase.POLL:
            assessment = last.assessment.resolve(is_shape_known=self._is_shape_known)
            if assessment.status is AssessmentStatus.HOLDS:
                return PropertyConclusion(assessment, last.evaluation)
        return self._conclude_incomplete()


class EventuallyMonitor(PropertyMonitor):
    """Decides an `eventually` property, and tells the poller when to query again.

    Attributes:
        conclusion: None while more evaluations are needed. A later evaluation can revoke a pass.
        delay: The time from the first evaluation until the property last began to hold.
    """

    def __init__(self, prop: Property) -> None:
        super().__init__(prop)
        self.conclusion: PropertyConclusion | None = None
        self.delay: Nanos = 0
        self._first_asked = self._last_asked = 0
        self._timeout = prop.within  # For progress from the latest result.
        self._started: Nanos | None = None  # Restarts when the property first stops holding.
        self._holding_since: Nanos | None = None
        self._failing_since: Nanos | None = None
        self._last_progress: Nanos | None = None
        self._min_distance = inf
        self._relapses = 0

    def conclude(self) -> PropertyConclusion:
        """Return the verdict of an `eventually` property after polling has ended.

        If no evaluation decided the property, the conclusion says why.
        """
        return self.conclusion or self._conclude_incomplete()

    @property
    def has_passed(self) -> bool:
        """Whether the property has held for its settling period."""
        return bool(self.conclusion and self.conclusion.assessment.status is AssessmentStatus.HOLDS)

    def needs_full_evaluation(self, now: Nanos) -> bool:
        """Return whether all lookups are due, even if one of them is known to be wrong.

        They are due if they could end the polling. They are also due once after `within`, because
        early progress that is noticed only after `max_delay` would double the wait.
        """
        progress = self._last_progress or 0
        return (
            now - progress >= self._timeout
            or self._last_asked < progress + self._property.within <= now
            or now - (self._started or 0) >= self._total_timeout()
        )

    def _total_timeout(self) -> Nanos:
        """Return the limit for the whole wait. A property that keeps relapsing is not late."""
        max_delay = self._property.max_delay if self._relapses < 2 else 0
        return max(MAX_WITHIN_FACTOR * self._property.within, MAX_DELAY_FACTOR * max_delay)

    def next_poll_delay(self, now: Nanos) -> Nanos:
        """Return how long to wait before the next evaluation."""
        if self._failing_since is not None:
            interval = now - self._failing_since
            deadline = self._failing_since + self._property.within
        elif self._holding_since is not None:
            interval = self._property.settle
            deadline = self._holding_since + self._property.settle
            if self._last_asked <= self._holding_since:
                # An early second poll tells an immediate loss from a later expiry.
                deadline = min(deadline, self._holding_since + LIVE_SETTLE)
        else:
            interval = now - (self._started or 0)
            deadline = (self._last_progress or 0) + self._timeout
        return max(MIN_POLL_INTERVAL, min(backoff_interval(interval), deadline - now))

    def _advance(self, evaluation: Evaluation, assessment: Assessment) -> bool:
        """Process one evaluation of an `eventually` property's query.

        Returns whether the evaluation must be recorded in the history, because it can affect the
        verdict. Evaluations that arrive after any verdict but a pass are ignored.
        """
        if self.conclusion and not self.has_passed:
            return False
        self.conclusion = None
        self._last_asked = evaluation.asked
        if self._started is None:
            self._started = self._first_asked = evaluation.asked
        assessment = assessment.resolve(is_shape_known=self._is_shape_known)
        if assessment.status is AssessmentStatus.FAILED:
            return self._on_failure(evaluation)
        self._failing_since = None
        if assessment.status is AssessmentStatus.HOLDS:
            return self._on_hold(evaluation, assessment)
        return self._on_miss(evaluation, assessment)

    def _on_failure(self, evaluation: Evaluation) -> bool:
        """Handle an evaluation whose query failed, and return whether to stop polling.

        Polling stops once queries have failed continuously for the property's `within` duration.
        """
        if self._failing_since is None:
            self._failing_since = evaluation.asked
        elif evaluation.asked - self._failing_since >= self._property.within:
            self.conclusion = self._conclude_incomplete()
        return self.conclusion is not None

    def _on_hold(self, evaluation: Evaluation, assessment: Assessment) -> bool:
        """Handle an evaluation in which the property holds.

        The property passes once it has held continuously for its `settle` duration. Returns whether
        to record the evaluation in the history, which is so if it starts or completes that period.
        """
        is_first = self._holding_since is None
        if self._holding_since is None:
            self._holding_since = evaluation.returned
            self.delay = evaluation.asked - self._first_asked
        if max(0, evaluation.asked - self._holding_since) >= self._property.settle:
            self.conclusion = PropertyConclusion(assessment, evaluation)
        return is_first or self.conclusion is not None

    def _on_miss(self, evaluation: Evaluation, assessment: Assessment) -> bool:
        """Handle an evaluation whose query succeeded, but did not satisfy the property.

        Polling ends if the result has come no closer to the expected one for its
        `progress_timeout`, or if the limit for the whole wait is reached.

        Returns whether to record the evaluation in the history, which is so if it shows progress or
        ends the polling.
        """
        is_relapse = self._holding_since is not None
        self._holding_since = None
        if is_relapse:
            self._relapses += 1
        self._timeout = progress_timeout(self._property, assessment)
        if is_relapse and self._relapses == 1:
            self._started = evaluation.asked

        is_progress = is_relapse or assessment.distance < self._min_distance
        if is_progress or self._last_progress is None:
            is_progress = True
            self._last_progress = evaluation.returned
            self._min_distance = assessment.distance
        elif evaluation.asked - self._last_progress >= self._timeout:
            self.conclusion = PropertyConclusion(assessment, evaluation)
            return True

        waited = evaluation.asked - (self._started or 0)
        if waited and waited >= self._total_timeout():
            if assessment.status is AssessmentStatus.WRONG and self._relapses < 2:
                message = (
                    f"the result was still improving after {format_duration(waited)}: "
                    f"{assessment.message}"
                )
                setting = format_duration_setting(self._property, "within", waited)
                remedy = f"Set `{setting}` in `eventually`, or lower the plan's `rate`."
                assessment = undecided(AppFindingCode.PROPERTY_STILL_CONVERGING, message, remedy)
            self.conclusion = PropertyConclusion(assessment, evaluation)
        return is_progress or self.conclusion is not None
