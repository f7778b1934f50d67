"""A campaign counts the episodes of a test across its clusters."""

from __future__ import annotations

import pytest

from tests.support.builders.episodes import episode_rows
from tests.support.builders.histories import build_history
from weaklink.harness.search import episode_progress
from weaklink.harness.search.episode_progress import EpisodeReporter, EpisodeTally


def test_count_continues_on_a_later_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    tally = EpisodeTally()
    monkeypatch.setattr(
        episode_progress, "send_progress", lambda start: tally.begin_episode("run", "a", start)
    )
    history = build_history(episode_rows("pause n1", 0, None, number=2, total=5))
    EpisodeReporter(earlier_count=18).update(None, history.ops)
    assert tally.measure_rate(60).count == 19
    assert tally.describe_current() == "a, episode pause"
