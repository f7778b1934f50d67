"""The interface through which a search, such as `chaos` or `fuzz`, tells a campaign what to run."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Protocol, TypeAlias, TypeVar

from msgspec import Struct

from weaklink.checker.proof.gaps import Gap
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_origin import RunOrigin
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention
from weaklink.harness.search.accepted_file import AcceptanceScope
from weaklink.harness.search.campaign_result import CampaignResult, RandomizedSettings
from weaklink.harness.search.events import SearchEvent

R_co = TypeVar("R_co", covariant=True)


class PlannedRun(Struct, frozen=True):
    """A run that a source requests.

    Attributes:
        plan: The plan, including its seed.
        is_minimal: Whether the plan is already minimal, so that a failure is not shrunk.
        is_screening: Whether the run only informs the source, so that only an error is saved.
        is_cancelable: Whether the source may stop during the run, which then leaves no files.
        scope: The plan file and cell whose accepted failures apply to the run, if any.
        command: The command that reproduces the run, if that is not a run of its plan file.
        replays_failure: Whether a simulated failure is repeated, to see if it reproduces.
        restarts_clock: Whether the campaign's time starts over when the run ends.
        origin: What the run tests, and why. By default, it is a sample of its plan.
    """

    plan: Plan
    is_minimal: bool = False
    is_screening: bool = False
    is_cancelable: bool = False
    scope: AcceptanceScope | None = None
    command: str = ""
    replays_failure: bool = True
    restarts_clock: bool = False
    origin: RunOrigin | None = None


RunBatch: TypeAlias = Iterable[PlannedRun]  # It is consumed lazily, and may be endless.


class PollingIterator(Iterator[R_co]):
    """Yields the results of `poll`. It stops at None, but may have more items when asked again.

    A batch whose runs depend on earlier results can thus keep all local workers busy.
    """

    def __init__(self, poll: Callable[[], R_co | None]) -> None:
        self._poll = poll

    def __next__(self) -> R_co:
        if (item := self._poll()) is None:
            raise StopIteration
        return item


class RunAssessment(Struct, frozen=True):
    """What a source concludes from a run.

    Attributes:
        result: The result that the campaign counts, or None if the run decides nothing.
        events: The source's own events, such as one for each case that the run tried.
        settings: The values that the source chose at random for the system's settings.
    """

    result: RunResult | None
    events: Sequence[SearchEvent] = ()
    settings: RandomizedSettings = {}


class CaseSource(Protocol[R_co]):
    """Turns cases into runs, and the results of runs into the result of a search.

    A campaign sees only runs, each of which has its own cluster. The source decides how many runs
    a case needs.

    Attributes:
        name: The name of the search in the saved statistics.
        plans: The plans from which the cases are derived.
        overrides: The flags that reproduce a run from its plan. Unless they have a seed, the
            campaign first retries the saved failures of `plans`.
        retention: Which runs count as failures, and keep their files.
        min_runs: The number of runs of the first batch that start even if the time is up.
    """

    name: str
    plans: Sequence[Plan]
    overrides: PlanOverrides
    retention: Retention
    min_runs: int = 1

    @property
    def is_stopped(self) -> bool:
        """Whether the runs in progress should be canceled."""
        return False

    def generate_batches(self) -> Iterator[RunBatch | SearchEvent]:
        """Yield batches and events. Each is requested when all earlier runs have been assessed."""

    def assess(self, plan: Plan, result: RunResult) -> RunAssessment:
        """Interpret the result of a run, or of the main run of a test on several clusters."""

    def poll_events(self) -> Sequence[SearchEvent]:
        """Return the events that are due. This is called every few seconds during the runs."""
        return ()

    def list_gaps(self) -> Sequence[Gap]:
        """Return what the search as a whole should have checked, but did not."""
        return ()

    def describe_untested(self) -> Sequence[str]:
        """Return lines that say what no run tried. Unlike gaps, they do not change the verdict."""
        return ()

    def get_accepted_reasons(self) -> Mapping[str, str]:
        """Return the user's reason for each signature that the source's own rules accept."""
        return {}

    def finish(self, campaign: CampaignResult) -> R_co:
        """Return the result of the search. This is called once, even after an interrupt."""
