"""The events that searches share, and the loop that consumes them.

A search is a generator of events, the last of which is `SearchFinished`. The function that creates
it validates the arguments, and nothing runs before the first event is requested. Closing the
generator stops the runs and saves the results so far.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import closing
from itertools import chain
from typing import Generic, TypeAlias, TypeVar, cast

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.search.episode_progress import EpisodeRate

R = TypeVar("R")


class SearchEvent(Struct, frozen=True):
    """The base class of all events. Later releases may add subclasses."""


class SearchNotice(SearchEvent, frozen=True):
    """The search made a decision that the user should know, such as to omit a kind of fault."""

    message: str


class CampaignStarted(SearchEvent, frozen=True):
    """The first run is about to start.

    Attributes:
        description: What is being tested.
        seed: The seed of the first new run.
        has_standard_test: Whether the search begins with the standard test.
    """

    description: str
    seed: int
    has_standard_test: bool = False


class RunFinished(SearchEvent, frozen=True):
    """A run of `plan` has ended with `result`."""

    plan: Plan
    result: RunResult


class FailureFound(SearchEvent, frozen=True):
    """A run did not pass, for a reason that the search has not reported yet.

    Attributes:
        plan: The plan of the run.
        result: The result of the run.
        settings: The values that the fuzzer chose for the system's settings.
    """

    plan: Plan
    result: RunResult
    settings: Mapping[str, object] = {}


class CampaignProgress(SearchEvent, frozen=True):
    """A report every few seconds.

    Attributes:
        exit_codes: Those of the runs so far.
        episode: The plan and the episode that a live run has reached, or "".
        episode_rate: The episodes that live runs have finished so far, if any.
    """

    exit_codes: Sequence[int]
    episode: str = ""
    episode_rate: EpisodeRate | None = None


class ShrinkStarted(SearchEvent, frozen=True):
    """The search has started to shrink the plan of a failed run.

    Attributes:
        name: The name of the plan, or the directory of the run.
        time_limit: The time for shrinking, in nanoseconds.
    """

    name: str
    time_limit: Nanos


class SearchFinished(SearchEvent, Generic[R], frozen=True):
    """The last event, with the `result`. After Ctrl-C, a campaign reports its partial result."""

    result: R


Search: TypeAlias = Generator[SearchEvent | SearchFinished[R], None, None]


def run_search(search: Search[R], on_event: Callable[[SearchEvent], object]) -> R:
    """Pass each event of a search to `on_event`, and return the result.

    An exception from `on_event` closes the search, and propagates.
    """
    with closing(search):
        try:
            for event in search:
                on_event(event)
        except KeyboardInterrupt as interrupt:
            # If Ctrl-C interrupted `on_event`, the search has yet to report its partial result.
            for event in chain([search.throw(interrupt)], search):
                on_event(event)
            raise
    return cast("SearchFinished[R]", event).result
