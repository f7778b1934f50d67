"""A failed run is replayed to record and describe the steps that caused the failure."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.browser import Browser
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build.build import assemble_test, load_plan
from weaklink.harness.cli.commands.report import regenerate_report
from weaklink.harness.drivers.sim import tracer
from weaklink.harness.drivers.sim.divergence import make_sample, sample_replica
from weaklink.harness.drivers.sim.tracer import sample_until_divergence
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.recording.recording import load_recording
from weaklink.harness.report.text.failure_steps import ReportedStep, describe_ranked_steps
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run import run_plan as run, saving
from weaklink.harness.run.options import RunOptions
from weaklink.systems.raft.kv_state_machine import KvStateMachine
from weaklink.systems.raft.node import RaftNode

pytestmark = pytest.mark.slow  # These tests simulate whole runs, most of them twice.

RESTART_ALL = {"fault": "kill", "targets": "all", "at": "1s", "duration": "100ms"}
LOST_VOTE_PLAN: dict[str, Any] = {"system": "raft", "nemesis": [RESTART_ALL]}


def run_test_plan(directory: Path, **plan_keys: Any) -> RunResult:
    plan = {
        "workload": "register",
        "time_limit": "1.5s",
        "recovery_time": "0s",
        "rate": 20,
        **plan_keys,
    }
    return run.run_plan(load_plan(plan), RunOptions(results_dir=directory))


def load_trace_steps(result: RunResult) -> tuple[ReportedStep, ...]:
    assert result.directory
    recording = load_recording(result.directory)
    assert recording, result.notes
    return describe_ranked_steps(recording)


@pytest.fixture
def no_plots(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saving, "_render_report", lambda *_, **__: [])


@pytest.fixture
def lost_votes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a Raft node forget, when it restarts, that it has voted for another node."""
    start = RaftNode.start

    def start_without_vote(node: RaftNode[Any], records: Any, now: int) -> None:
        start(node, records, now)
        if node.voted_for != node.node_id:
            node.voted_for = None

    monkeypatch.setattr(RaftNode, "start", start_without_vote)


@pytest.mark.usefixtures("lost_votes")
def test_lost_vote_is_traced_from_the_request_to_the_restart(
    tmp_path: Path, no_plots: None
) -> None:
    result = run_test_plan(tmp_path, **LOST_VOTE_PLAN)
    steps = load_trace_steps(result)
    last = min(steps, key=lambda step: step.rank)
    assert f"{last.node} has term 1 and a vote for nobody" in result.summary
    assert "starts from its disk" in last.input
    assert any(change.startswith("raft.voted_for n") for change in last.state_changes)
    (vote,) = [s for s in steps if s.node == last.node and "RaftNode.grant_vote" in s.functions]
    assert vote.effects[0] == "writes HardState(term=1, voted_for=n1)"
    assert vote.effects[-1].startswith("sends RequestVoteReply") and ", after " in vote.effects[-1]
    assert vote.cause and "RaftElection._start_election" in steps[vote.cause - 1].functions


@pytest.mark.usefixtures("lost_votes")
def test_only_steps_shortly_before_the_failure_are_traced(
    tmp_path: Path, no_plots: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weaklink.harness.drivers.sim.tracer.TRACED_EVENTS", 10)
    steps = load_trace_steps(run_test_plan(tmp_path, **LOST_VOTE_PLAN))
    assert "starts from its disk" in min(steps, key=lambda step: step.rank).input
    assert not any("RaftNode.grant_vote" in step.functions for step in steps)


def test_trace_blames_the_step_that_waited_for_the_disk(tmp_path: Path, no_plots: None) -> None:
    plan_keys = {
        "system": {"name": "craq", "chains": 2, "bug": "move-twice"},
        "workload": {"name": "cas-register", "keys": 12},
        "nemesis": [{"fault": "move-shards", "interval": "300ms", "slots": 16}],
    }
    steps = load_trace_steps(
        run_test_plan(tmp_path, **plan_keys, seed=6, nodes=6, concurrency=12, rate=120)
    )
    assert "SlotTakeover" in min(steps, key=lambda step: step.rank).input


@pytest.mark.usefixtures("lost_votes")
def test_expected_invariant_violation_is_traced(tmp_path: Path, no_plots: None) -> None:
    assert load_trace_steps(
        run_test_plan(tmp_path, **LOST_VOTE_PLAN, expect={"invariants": "invalid"})
    )


def test_wrong_response_is_traced_to_the_node_that_sent_it(tmp_path: Path, no_plots: None) -> None:
    plan_keys = {"system": {"name": "craq", "bug": "cas-on-dirty"}, "workload": "cas-register"}
    steps = load_trace_steps(run_test_plan(tmp_path, **plan_keys, seed=24, rate=100))
    response = min(steps, key=lambda step: step.rank)
    assert response.effects[0].startswith("completes cas") and response.cause
    assert steps[response.cause - 1].effects[1].startswith("sends Reply")  # After the tail's sync.
    assert any(s.source == response.node and "CasOnDirty._check_cas" in s.functions for s in steps)


def test_wrong_watch_event_is_traced_to_the_step_that_sent_it(
    tmp_path: Path, no_plots: None
) -> None:
    system = {"name": "zookeeper", "bug": "watch-twice", "keep_log": True}
    workload = {"name": "tree", "watches": 0.8}
    steps = load_trace_steps(
        run_test_plan(
            tmp_path,
            system=system,
            workload=workload,
            seed=1,
            rate=100,
            driver_options={"invariants": False},
        )
    )
    event = min(steps, key=lambda step: step.rank)
    assert any(effect.startswith("sees watch") for effect in event.effects) and event.cause
    assert "WatchTwice.trigger_watches" in steps[event.cause - 1].functions


def test_exception_is_traced_to_the_step_that_raised_it(
    tmp_path: Path, no_plots: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(RaftNode, "become_leader", lambda *_: 1 // 0)
    last = load_trace_steps(run_test_plan(tmp_path, system="raft"))[-1]
    assert last.rank == 1 and last.input.startswith(
        "gets RequestVoteReply(term=1, granted=True, pre_vote=False)"
    )


def test_unreproducible_failure_has_a_note_and_no_trace(
    tmp_path: Path, no_plots: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    lead = RaftNode.become_leader

    def raise_once(*_: Any) -> None:
        monkeypatch.setattr(RaftNode, "become_leader", lead)
        raise KeyError

    monkeypatch.setattr(RaftNode, "become_leader", raise_once)
    result = run_test_plan(tmp_path, system="raft")
    assert result.directory and load_recording(result.directory) is None
    assert any(note.code == NoteCode.NONDETERMINISTIC_RUN for note in result.notes)


@pytest.fixture
def failed_run_dir(tmp_path: Path, lost_votes: None) -> Path:
    result = run_test_plan(tmp_path, **LOST_VOTE_PLAN)
    assert result.results["invariants"].verdict == "invalid" and result.directory
    return result.directory


def test_invariant_violation_has_a_page_and_a_readable_failure_report(
    failed_run_dir: Path, browser: Browser
) -> None:
    assert browser.find_problems(failed_run_dir / "report.html") == []
    (failed_run_dir / "failure.md").unlink()
    regenerate_report(str(failed_run_dir))
    assert "RaftNode.grant_vote" in (failed_run_dir / "failure.md").read_text()
    assert 'href="failure.md"' in (failed_run_dir / "report.html").read_text()


@pytest.mark.parametrize("has_invariants", [False, True])
def test_report_leads_to_the_step_at_which_replicas_first_differed(
    has_invariants: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    restore = KvStateMachine.restore

    def restore_with_extra_key(self: KvStateMachine, chunks: Any) -> None:
        restore(self, chunks)
        self.values["never-read"] = 1

    monkeypatch.setattr(KvStateMachine, "restore", restore_with_extra_key)
    result = run_test_plan(
        tmp_path,
        system={"name": "raft", "snapshot_every": 5},
        nemesis=[{"fault": "kill", "targets": "n3", "at": "800ms", "duration": "300ms"}],
        driver_options={"invariants": has_invariants},
        time_limit="2s",
        rate=60,
    )
    assert result.directory
    recording = load_recording(result.directory)
    assert recording and recording.divergence and recording.divergence.node == "n3"
    step = describe_ranked_steps(recording)[recording.divergence.step - 1]
    assert "starts from its disk" in step.input
    report = (result.directory / "failure.md").read_text()
    assert "The replicas first differed at 1.10" in report
    assert "the replicas first differ after this step" in report
    reason = step.reason
    assert '"never-read" is ' in reason and "1 on n3" in reason and "absent on n" in reason


@pytest.mark.parametrize(
    "system", [{"name": "zookeeper", "snapshot_every": 5, "keep_log": True}, {"name": "craq"}]
)
def test_replicas_that_only_lag_have_not_diverged(
    system: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    def sample_and_compare_with_dump(time: int, node: str, machine: Any) -> Any:
        sample = sample_replica(time, node, machine)
        state = machine.dump()
        assert sample == (state and make_sample(time, node, state))
        return sample

    monkeypatch.setattr(tracer, "sample_replica", sample_and_compare_with_dump)
    faults = [
        {"fault": "partition", "targets": ["n1"], "at": "600ms", "duration": "1s"},
        {"fault": "packet", "targets": "n1", "delay": "30ms", "at": "1s", "duration": "2s"},
    ]
    keys = {"workload": "register", "nemesis": faults, "time_limit": "3s", "rate": 30}
    plan = load_plan({"system": system, **keys})
    test = assemble_test(plan)
    interpreter = Interpreter(test.generator, plan.concurrency, lambda op: None)
    assert sample_until_divergence(test.driver_config, interpreter, plan.time_limit) == []
