"""A simulated failure is replayed once, and the result says whether it reproduced."""

from __future__ import annotations

import json
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

import weaklink
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.build import build
from weaklink.harness.cli.commands.report import regenerate_report
from weaklink.harness.cli.summary import format_run_summary
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.interfaces.state_machine import make_node_state
from weaklink.harness.results.replay_result import ReplayStatus, find_first_difference
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run import driving, failure_replay, run_plan as run, summary as run_summary
from weaklink.harness.run.options import RunOptions
from weaklink.systems.raft.node import RaftNode
from weaklink.systems.raft.replicated_service import ReplicatedService

PLAN = {"system": "raft", "workload": "register", "time_limit": "1s", "recovery_time": "0s"}
REPLAYING = RunOptions(replay_failure=True)


def run_raft(options: RunOptions = REPLAYING, **keys: Any) -> RunResult:
    return run.run_plan(build.load_built_plan({**PLAN, **keys}), options)


def crash_leaders(monkeypatch: pytest.MonkeyPatch, *should_crash: bool) -> None:
    """Make each of the next elections crash its winner or not. Later elections succeed."""
    become_leader = RaftNode.become_leader
    crashes = iter(should_crash)
    monkeypatch.setattr(
        RaftNode,
        "become_leader",
        lambda *args: 1 // 0 if next(crashes, False) else become_leader(*args),
    )


def test_deterministic_failure_has_an_identical_replay(monkeypatch: pytest.MonkeyPatch) -> None:
    crash_leaders(monkeypatch, True, True)
    result = run_raft()
    assert result.replay and result.replay.status is ReplayStatus.IDENTICAL
    assert not any(note.code == NoteCode.NONDETERMINISTIC_RUN for note in result.notes)


@pytest.mark.slow
@pytest.mark.parametrize("is_deterministic", [True, False])
def test_recording_replaces_the_replay_only_if_it_repeats_the_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_deterministic: bool
) -> None:
    """The nodes' final states differ from each other, and perhaps between the runs."""
    dump = ReplicatedService.dump
    numbers = count()

    def dump_with_flaw(node: ReplicatedService) -> NodeState:
        flaw = node.node_id if is_deterministic else next(numbers)
        return make_node_state(dump(node).log, {"flaw": flaw})

    monkeypatch.setattr(ReplicatedService, "dump", dump_with_flaw)
    monkeypatch.setattr("weaklink.harness.run.saving._render_report", lambda *_, **__: [])
    replay = Mock(wraps=failure_replay.replay_failure)
    monkeypatch.setattr(run, "replay_failure", replay)
    result = run_raft(replace(REPLAYING, results_dir=tmp_path))
    assert result.exit_code == EXIT_FAILED and result.replay
    assert replay.called != is_deterministic


@pytest.mark.slow
def test_unreproducible_failure_still_fails_and_all_reports_say_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    crash_leaders(monkeypatch, True)
    for name in ("timeline", "latency", "rate"):
        monkeypatch.setattr(
            f"weaklink.harness.report.plots.{name}.plot_{name}", lambda *_, **__: None
        )
    result = weaklink.run(PLAN, results_dir=tmp_path)
    assert result.exit_code == EXIT_FAILED and result.directory
    assert result.replay and result.replay.first_difference
    assert [note.code for note in result.notes].count(NoteCode.NONDETERMINISTIC_RUN) == 1
    assert len({path.resolve() for path in tmp_path.glob("*/*/plan.yaml")}) == 1
    assert str(result.replay) in format_run_summary(result, build.load_built_plan(PLAN).plan)
    regenerate_report(str(result.directory))
    for name in ("results.json", "failure.json"):
        saved = json.loads((result.directory / name).read_text())
        assert saved["replay"]["status"] == "not-reproduced"
    assert str(result.replay) in (result.directory / "failure.md").read_text()


def test_same_failure_with_another_history_names_the_likely_causes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    crash_leaders(monkeypatch, True, True)
    build_test = driving.build_test
    seeds = count()

    def build_with_new_seed(*args: Any) -> build.RunnableTest:
        test = build_test(*args)
        return replace(test, driver_config=replace(test.driver_config, seed=next(seeds)))

    monkeypatch.setattr(run, "build_test", build_with_new_seed)
    monkeypatch.setattr(failure_replay, "build_test", build_with_new_seed)
    notes = [RunNote(NoteCode.HASH_SEED_NOT_FIXED, ""), RunNote(NoteCode.NO_MAJORITY, "")]
    monkeypatch.setattr(run_summary, "_collect_notes", lambda *_: notes)
    replay = run_raft().replay
    assert replay and replay.status is ReplayStatus.SAME_FAILURE and replay.first_difference
    assert replay.likely_causes == (NoteCode.HASH_SEED_NOT_FIXED,)


def test_replay_that_runs_out_of_time_keeps_the_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    crash_leaders(monkeypatch, True, True)
    monkeypatch.setattr(failure_replay, "run_timeout", lambda plan: 0)
    result = run_raft()
    assert result.exit_code == EXIT_FAILED
    assert result.replay and result.replay.status is ReplayStatus.INCOMPLETE


def test_only_new_unexpected_failures_are_replayed(monkeypatch: pytest.MonkeyPatch) -> None:
    passed = run_raft()
    crash_leaders(monkeypatch, True, True, True)
    unrequested = run_raft(RunOptions())
    known = run_raft(replace(REPLAYING, known_failures=[unrequested.signature]))
    expected = run_raft(expect={"invariants": "invalid"})
    assert (passed.exit_code, known.exit_code) == (EXIT_OK, EXIT_FAILED)
    assert expected.results["invariants"].verdict == "invalid"
    assert not any(result.replay for result in (passed, unrequested, known, expected))


def test_difference_late_in_a_long_line_is_in_the_excerpt() -> None:
    prefix = b"x" * 5000
    difference = find_first_difference([b"a", prefix + b"1"], [b"a", prefix + b"2"])
    assert difference and difference.line == 2
    assert (difference.recorded[-1], difference.replayed[-1]) == ("1", "2")


def test_history_that_ends_early_differs() -> None:
    difference = find_first_difference([b"a", b"b"], [b"a"])
    assert difference and (difference.line, difference.replayed) == (2, "")
