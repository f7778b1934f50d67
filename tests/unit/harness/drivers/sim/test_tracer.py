"""A run that failed is repeated, and the steps that led there are kept, told and drawn."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.browser import Browser
from weaklink.harness import report
from weaklink.harness.base.notes import NoteCode
from weaklink.harness.cli.commands.report import redraw
from weaklink.harness.runner import run
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.run_options import RunOptions
from weaklink.harness.store.causal_trace import Step, load_trail
from weaklink.harness.store.run_result import RunResult
from weaklink.systems.raft.raft import Raft

RESTART = {"fault": "kill", "targets": "all", "at": "1s", "duration": "100ms"}
FORGETS = {
    "system": {"name": "raft", "bug": "vote-not-persisted"},
    "nemesis": [RESTART],
    "driver_options": {"check_every": 1},
}


def ran(folder: Path, **words: Any) -> RunResult:
    plan = {
        "workload": "register",
        "time_limit": "1.5s",
        "recovery_time": "0s",
        "rate": 20,
        **words,
    }
    return run.run_plan(load_plan(plan), RunOptions(results=folder))


def steps_of(outcome: RunResult) -> tuple[Step, ...]:
    assert outcome.folder
    trail = load_trail(outcome.folder)
    assert trail, outcome.notes
    return trail.steps


@pytest.fixture
def undrawn(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run, "_draw", lambda *_: [])


def test_a_forgotten_vote_is_traced_from_the_request_to_the_restart(
    tmp_path: Path, undrawn: None
) -> None:
    outcome = ran(tmp_path, **FORGETS)
    steps = steps_of(outcome)
    last = min(steps, key=lambda step: step.rank)
    assert f"{last.node} forgot" in outcome.headline and "starts from its disk" in last.got
    assert any(change.startswith("raft.vote n") for change in last.changed)
    (vote,) = [s for s in steps if s.node == last.node and "Raft.give_vote" in s.ran]
    assert vote.did[0] == "writes and syncs Ballot(term=1, vote=None)"
    assert vote.cause and "Election._stand" in steps[vote.cause - 1].ran


def test_a_step_that_waited_for_the_disk_is_blamed_and_not_one_that_came_meanwhile(
    tmp_path: Path, undrawn: None
) -> None:
    words = {
        "system": {"name": "craq", "chains": 2, "bug": "move-twice"},
        "workload": {"name": "cas-register", "keys": 12},
        "nemesis": [{"fault": "move-shards", "interval": "300ms", "slots": 16}],
    }
    steps = steps_of(ran(tmp_path, **words, seed=1, nodes=6, concurrency=12, rate=120))
    assert "Takeover" in min(steps, key=lambda step: step.rank).got


def test_an_invariant_is_traced_also_where_the_plan_expects_it_to_break(
    tmp_path: Path, undrawn: None
) -> None:
    assert steps_of(ran(tmp_path, **FORGETS, expect={"invariants": "invalid"}))


def test_a_wrong_answer_is_traced_to_the_node_that_gave_it(tmp_path: Path, undrawn: None) -> None:
    words = {"system": {"name": "craq", "bug": "cas-on-dirty"}, "workload": "cas-register"}
    steps = steps_of(ran(tmp_path, **words, seed=1, rate=100))
    answer = min(steps, key=lambda step: step.rank)
    assert answer.did[0].startswith("completes cas") and answer.cause
    assert steps[answer.cause - 1].did[0].startswith("sends Reply")
    assert any(s.source == answer.node and "CasOnDirty._refusal" in s.ran for s in steps)


def test_a_wrong_event_is_traced_to_the_step_that_sent_it(tmp_path: Path, undrawn: None) -> None:
    system = {"name": "zookeeper", "bug": "watch-twice", "keep_log": True}
    workload = {"name": "tree", "watches": 0.8}
    steps = steps_of(ran(tmp_path, system=system, workload=workload, seed=1, rate=100))
    event = min(steps, key=lambda step: step.rank)
    assert any(did.startswith("sees watch") for did in event.did) and event.cause
    assert "WatchTwice.fire" in steps[event.cause - 1].ran


def test_a_node_that_raises_is_traced_to_that_step(
    tmp_path: Path, undrawn: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Raft, "lead", lambda *_: 1 // 0)
    last = steps_of(ran(tmp_path, system="raft"))[-1]
    assert last.rank == 1 and last.got.startswith("gets Voted(term=1, granted=True, trial=False)")


def test_a_failure_that_does_not_come_again_has_no_trail_and_says_so(
    tmp_path: Path, undrawn: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    lead = Raft.lead

    def once(*_: Any) -> None:
        monkeypatch.setattr(Raft, "lead", lead)
        raise KeyError

    monkeypatch.setattr(Raft, "lead", once)
    outcome = ran(tmp_path, system="raft")
    assert outcome.folder and load_trail(outcome.folder) is None
    assert any(note.code == NoteCode.NONDETERMINISTIC_RUN for note in outcome.notes)


@pytest.fixture
def broken(tmp_path: Path) -> Path:
    folder = ran(tmp_path, **FORGETS).folder
    assert folder
    return folder


@pytest.mark.real
@pytest.mark.ci
def test_a_broken_invariant_has_its_picture_and_a_brief_that_can_be_read(
    broken: Path, browser: Browser
) -> None:
    picture = broken / "anomalies/invariants.svg"
    assert report.first_picture(broken) == picture
    assert browser.flaws(broken / "brief.html") == []
    for path in (picture, broken / "brief.md"):
        path.unlink()
    redraw(str(broken))
    assert picture.exists() and "Raft.give_vote" in (broken / "brief.md").read_text()
    assert 'href="brief.html"' in (broken / "report.html").read_text()
