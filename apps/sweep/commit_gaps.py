"""Find requests whose commits to an embedded database have no step between them."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from weaklink.apps.codes import AppGapCode
from weaklink.apps.intercept.steps import StepKind
from weaklink.apps.sweep.session_spec import CommitSample, RequestObservation, ScenarioRecording
from weaklink.checker.proof.gaps import Gap
from weaklink.nemesis.actions import CLIENTS

# If fewer background commits are expected during a request, some execution will have none.
_RARE_COMMITS = 0.1
_REMEDY = (
    "Use one transaction. If the program is in Python, `--driver sim` makes each sync a step, "
    "and `pragma synchronous = full` makes each commit a sync."
)


def find_commit_gaps(
    samples: Sequence[RequestObservation], recording: ScenarioRecording
) -> Iterator[Gap]:
    """Yield a gap for each store to which a request may commit more often than steps separate."""
    label = samples[0].request.label
    steps = max(map(_count_steps, samples))
    for store in recording.stores.embedded:
        count = _count_own_commits(store, samples, recording.idle_commits)
        if count is None and not steps and _always_changes(store, samples, recording):
            yield Gap(
                AppGapCode.COMMITS_NOT_SEPARATED,
                f"{label} may commit several times to SQLite in {store}, with no crash in between: "
                "the number is unknown, as when its WAL is deleted after each request",
                "Have the program keep a connection open. If it is in Python, `--driver sim` makes "
                "each sync a step.",
            )
        elif count is not None and count > steps + 1:
            yield Gap(
                AppGapCode.COMMITS_NOT_SEPARATED,
                f"{label} commits {count} times to SQLite in {store}, with too few steps to try a "
                "crash between the commits",
                _REMEDY,
            )


def _count_steps(observed: RequestObservation) -> int:
    return sum(
        event.step.sender != CLIENTS and not event.is_reply and event.kind is not StepKind.SETUP
        for event in observed.steps
    )


def _count_own_commits(
    store: str, samples: Sequence[RequestObservation], idle: Sequence[CommitSample]
) -> int | None:
    """Return the fewest commits of any execution, less those that the idle system explains."""
    idle_rates = [
        period.counts[store] / period.duration
        for period in idle
        if store in period.counts and period.duration
    ]
    idle_rate = idle_rates[-1] if idle_rates else 0  # The first period may include the start-up.

    counts = []
    for sample in samples:
        commits = sample.commits
        if commits and store in commits.counts:
            background_commits = math.ceil(idle_rate * commits.duration - _RARE_COMMITS)
            counts.append(commits.counts[store] - background_commits)
    return min(counts, default=None)


def _always_changes(
    store: str, samples: Sequence[RequestObservation], recording: ScenarioRecording
) -> bool:
    """Return whether each execution changes a table of `store` that is unchanged while idle."""
    busy = {change.key for effects in recording.background for change in effects}
    return all(
        any(change.key.store == store and change.key not in busy for change in sample.effects)
        for sample in samples
    )
