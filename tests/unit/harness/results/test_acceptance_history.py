"""An acceptance becomes obsolete when its failure is fixed, but not when it is merely rare."""

from __future__ import annotations

from datetime import UTC, datetime
from random import Random

import pytest

from tests.support.builders.counts import make_counts
from weaklink.harness.results.acceptance_history import find_obsolete_reasons, track_acceptances
from weaklink.harness.results.campaign_stats import AcceptedEntries, RunTally

NOW = datetime(2027, 1, 1, tzinfo=UTC)


def make_night(
    failed: int, passed: int, *, reason: str = "Issue 7", file: str = "a", config: str = "sim"
) -> RunTally:
    entries = AcceptedEntries({"bug": reason} if reason else {})
    counts = [make_counts(config, passed, failed, scope=file)]
    return RunTally(NOW, NOW, counts=counts, plan_files={file: entries})


def is_obsolete(*nights: RunTally) -> bool:
    return "bug" in find_obsolete_reasons(nights, "a")


@pytest.mark.parametrize(("failed", "passed", "needed"), [(20, 0, 3), (10, 90, 95), (2, 98, 3047)])
def test_documented_number_of_passes_is_needed(failed: int, passed: int, needed: int) -> None:
    nights = [make_night(failed, passed, reason=""), make_night(0, needed - 1)]
    assert not is_obsolete(*nights)
    assert is_obsolete(*nights, make_night(0, 1))
    (entry,) = track_acceptances([nights[0], make_night(0, 1)])[-1]
    assert entry.passes_needed == needed - 1


@pytest.mark.slow
@pytest.mark.parametrize("rate", [0.01, 0.05, 0.2])
def test_unfixed_failure_is_rarely_called_fixed_within_thirty_nights(rate: float) -> None:
    rng = Random(0)
    mistakes = 0
    for _ in range(100):
        failures = [sum(rng.random() < rate for _ in range(20)) for _ in range(30)]
        if is_obsolete(*(make_night(failed, 20 - failed) for failed in failures)):
            mistakes += 1
    assert mistakes <= 2


def test_only_passes_of_the_same_plan_and_configuration_count() -> None:
    assert not is_obsolete(make_night(50, 0), make_night(0, 50, file="b"))
    assert not is_obsolete(make_night(50, 0), make_night(0, 50, config="live"))
    assert not is_obsolete(make_night(50, 0, file="b"), make_night(0, 50))
    assert is_obsolete(make_night(50, 0), make_night(50, 0, file="b"), make_night(0, 50))


def test_entry_is_kept_while_the_saved_example_does_not_pass() -> None:
    quiet = make_night(0, 50)
    quiet.retried["bug"] = [0, 1]
    assert not is_obsolete(make_night(50, 0), quiet)


def test_entry_stays_obsolete_until_it_is_renewed() -> None:
    nights = [make_night(50, 0), make_night(0, 50), make_night(50, 0)]
    assert is_obsolete(*nights, make_night(50, 0))
    assert not is_obsolete(*nights, make_night(50, 0, reason="Issue 8"))
    assert not is_obsolete(*nights, make_night(50, 0, reason=""), make_night(50, 0))


def test_entry_stays_obsolete_when_the_evidence_has_expired() -> None:
    night = make_night(1, 50)
    night.plan_files["a"].obsolete["bug"] = "Issue 7"
    assert is_obsolete(night)
