"""Compare the behavior of the state machines with reviewed golden traces."""

from __future__ import annotations

import pytest

from bench.bugs.craq import VARIANTS as CRAQ
from bench.bugs.raft import VARIANTS as RAFT
from bench.bugs.zookeeper import VARIANTS as ZOOKEEPER
from tests.golden.trace_files import diff_traces, list_traces, replay_trace, trace_path
from tests.support import common_plugin

TRACES_AND_BUGS = [  # Each seeded bug affects the behavior that its trace demonstrates.
    ("election", "vote-not-persisted"),
    ("log_repair", "no-hints"),
    ("log_repair", "elect-shorter-log"),
    ("snapshot", "snapshot-loses-tail"),
    ("session_expiry", "ephemeral-leak"),
    ("session_move", "old-server-not-fenced"),
    ("watch", "watch-lost-on-move"),
    ("watch", "watch-twice"),
    ("multi", "partial-multi"),
    ("multi", "torn-multi"),
    ("join_head", "backprop-latest-only"),
    ("join_head", "joining-head-orders"),
    ("two_phases", "vote-before-commit"),
    ("two_phases", "coordinator-forgets"),
    ("two_phases", "read-under-prepare"),
    ("move", "handover-early"),
    ("move", "move-by-layout"),
    ("move", "move-forgets-requests"),
    ("move", "source-keeps-serving"),
    ("spare", "no-fence"),
    ("spare", "joining-tail-serves"),
]


@pytest.mark.parametrize("name", list_traces())
def test_state_machines_match_golden_trace(name: str, request: pytest.FixtureRequest) -> None:
    recorded = trace_path(name).read_text()
    actual = replay_trace(recorded)
    if request.config.getoption("--rewrite"):
        assert "    !! " not in actual, actual[-400:]
        trace_path(name).write_text(actual)
        return
    diff = diff_traces(name, recorded, actual)
    if diff:
        pytest.fail(
            f"{diff}\nIf this change is intended, run: pytest tests/golden --rewrite", pytrace=False
        )


@pytest.mark.parametrize(("name", "bug"), TRACES_AND_BUGS)
@pytest.mark.slow
def test_seeded_bug_changes_golden_trace(name: str, bug: str) -> None:
    variant = {**RAFT, **ZOOKEEPER, **CRAQ}[bug]
    recorded = trace_path(name).read_text()
    diff = diff_traces(name, recorded, replay_trace(recorded, variant.apply))
    assert [line for line in diff.splitlines()[2:] if line[0] in "+-"]


def test_invalid_trace_command_is_reported() -> None:
    text = "quietly service raft nodes=3\n\n# why\ndeliver n1->n2 5\n"
    assert replay_trace(text) == text + "    !! there are 1 messages on n1->n2\n"
    assert "!! unknown command 'dance'" in replay_trace("dance\nquietly service raft nodes=3\n")


def test_replay_ignores_recorded_effects() -> None:
    recorded = trace_path("watch").read_text()
    commands_only = "".join(line for line in recorded.splitlines(True) if not line.startswith(" "))
    assert len(commands_only) < len(recorded) and replay_trace(commands_only) == recorded


def test_traces_are_not_rewritten_in_ci(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CI", "true")
    monkeypatch.setattr(request.config.option, "rewrite", True)
    with pytest.raises(pytest.UsageError, match="never written in CI"):
        common_plugin.pytest_configure(request.config)
