"""The recording of a simulated run is true, bounded and redacted, and covers the violations."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from tests.support.builders.recorded_runs import KEYS, SHORT_PLAN, generate_plan, record_plan
from tests.support.recording_oracle import SimulatorTruth, find_recording_errors
from tests.support.seeds import Seeds
from weaklink.checker.interface import CheckResult
from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.build.build import load_plan
from weaklink.harness.drivers.sim import tracer
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.state_machine import Persist, ReportState, Send
from weaklink.harness.plan import redaction
from weaklink.harness.plan.schema import Plan
from weaklink.harness.recording import builder as recording_builder
from weaklink.harness.recording.focus import is_in_windows
from weaklink.harness.recording.recorded_steps import MAX_STRING_WIDTH
from weaklink.harness.recording.recording import (
    RECORDING_FILE,
    MessageOutcome,
    Recording,
    load_recording,
)
from weaklink.harness.run import run_plan as run, saving, sim_recording
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.systems.raft.kv_state_machine import Put
from weaklink.systems.raft.kv_store import KvReplica, RaftStore
from weaklink.systems.raft.node import RaftNode

pytestmark = pytest.mark.slow  # These tests simulate whole runs, most of them twice.

STALE_READS = {
    "system": "zookeeper",
    "workload": {"name": "register", "keys": 2, "readers": {"node": "n3", "threads": 3}},
    "nemesis": [{"fault": "partition", "targets": ["n3"], "at": "800ms", "duration": "600ms"}],
    "expect": {"linearizable": "invalid"},
    "rate": 100,
}


@pytest.fixture(autouse=True)
def record_little(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(saving, "_render_report", lambda *_, **__: [])
    monkeypatch.setattr(tracer, "TRACED_EVENTS", 1000)


def test_recording_agrees_with_the_simulator(seeds: Seeds) -> None:
    reasons = set()
    for seed in seeds((0, 9, 16, 8, 18, 4)):
        plan = generate_plan(("raft", "zookeeper", "craq")[seed % 3], seed)
        recording, ops = record_plan(plan)
        truth = SimulatorTruth(plan, KEYS)
        assert truth.find_errors(recording, ops) == []
        assert truth.milestones <= {(step.time, step.node) for step in recording.steps}
        reasons |= {re.sub(r"^\w+\d ", "", message.reason) for message in recording.messages}
    assert reasons == {
        "",
        "partition",
        "packet loss",
        "was down",
        "was disconnected",
        "stopped before handling it",
        "stopped before its disk write finished",
        "stopped before sending it",
        "stopped while sending it",
    }


def test_oracle_rejects_altered_recordings() -> None:
    plan = generate_plan("raft", 0)
    recording, ops = record_plan(plan)
    truth = SimulatorTruth(plan, KEYS)

    def find_kinds(altered: Recording, history: list[Op] = ops) -> set[str]:
        return {error.partition(":")[0] for error in truth.find_errors(altered, history)}

    def alter(field: str, item: Any, **changes: Any) -> set[str]:
        items = list(getattr(recording, field))
        items[items.index(item)] = replace(item, **changes)
        return find_kinds(replace(recording, **{field: tuple(items)}))

    assert find_kinds(recording) == set()
    dropped = next(message for message in recording.messages if message.reason == "partition")
    assert "false message" in alter("messages", dropped, outcome=MessageOutcome.DELIVERED)
    assert "false message" in alter("messages", dropped, reason="packet loss")
    assert "false message" in alter("messages", dropped, sent=dropped.sent + 1)
    assert "false sender" in alter("messages", dropped, sending_step=0)
    assert "false message" in find_kinds(
        replace(recording, messages=(*recording.messages, dropped))
    )
    state = recording.states[-1]
    assert "false state" in alter("states", state, fields={**state.fields, "commit": "-1"})
    assert "false input" in alter("steps", recording.steps[-1], message=0)
    widened = replace(recording, windows=((0, 2000 * MS),))
    assert find_kinds(widened) >= {"missing step", "missing message", "missing state"}
    wrong_roles = [replace(op, node="n1") if op.f == "role" else op for op in ops]
    assert find_kinds(recording, wrong_roles) == {"false role", "missing role"}


class RecordedRun(NamedTuple):
    plan: Plan
    directory: Path
    recording: Recording
    history: History
    results: dict[str, CheckResult]


def run_and_load(directory: Path, **keys: Any) -> RecordedRun:
    plan = load_plan({**SHORT_PLAN, **keys})
    checked: list[Any] = []
    options = RunOptions(results_dir=directory, on_checked=lambda *args: checked.extend(args))
    result = run.run_plan(plan, options)
    assert result.directory
    recording = load_recording(result.directory)
    assert recording, (result.summary, result.notes)
    return RecordedRun(plan, result.directory, recording, *checked)


@pytest.mark.parametrize(("max_steps", "max_bytes"), [(400, 10**7), (10**5, 180_000)])
def test_bounded_recording_shows_the_state_behind_an_expected_stale_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, max_steps: int, max_bytes: int
) -> None:
    monkeypatch.setattr(recording_builder, "MAX_RECORDED_STEPS", max_steps)
    monkeypatch.setattr(recording_builder, "MAX_RECORDING_BYTES", max_bytes)
    plan, directory, recording, history, results = run_and_load(tmp_path, **STALE_READS)
    size = (directory / RECORDING_FILE).stat().st_size
    assert 0.7 < max(len(recording.steps) / max_steps, size / max_bytes) <= 1
    assert find_recording_errors(recording, plan, history.ops) == []
    anomalies = results["linearizable"].anomalies
    assert len(anomalies) > 1
    for anomaly in anomalies:
        assert set(anomaly.proof.ops) <= {step.invoked for step in recording.steps}
        read = history.ops[history.partner[anomaly.proof.culprit]]
        states = [state for state in recording.states if state.node == read.node]
        earlier = [state for state in states if state.time < read.time]
        assert earlier[-1].fields[f"key {read.key}"] == str(read.value)
    (first,) = (step for step in recording.steps if step.rank == 1)
    assert first.completed == (anomalies[0].proof.culprit,)
    assert "GetData" in {message.type for message in recording.messages}


def test_keys_inside_transactions_are_described(tmp_path: Path) -> None:
    system = {"name": "raft", "bug": "txn-reads-apart"}
    recorded = run_and_load(
        tmp_path, system=system, workload={"name": "append", "keys": 3}, rate=200, seed=1
    )
    (first,) = (step for step in recorded.recording.steps if step.rank == 1)
    for _, key, _ in recorded.history.ops[first.completed[0]].value:
        assert f"key {key}" in recorded.recording.states[-1].fields


def test_path_of_a_wrong_watch_event_is_described(tmp_path: Path) -> None:
    system = {"name": "zookeeper", "bug": "watch-twice", "keep_log": True}
    workload = {"name": "tree", "watches": 0.8}
    recording = run_and_load(
        tmp_path,
        system=system,
        workload=workload,
        seed=1,
        rate=100,
        driver_options={"invariants": False},
    ).recording
    (first,) = (step for step in recording.steps if step.rank == 1)
    (path,) = re.findall(r'"(/.*)"', first.effects[0])
    assert any(f"key {path}" in state.fields for state in recording.states)


def test_outage_is_recorded_where_it_begins(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    receive = KvReplica.receive

    def ignore_clients(node: KvReplica, source: str, message: Any, now: int) -> Any:
        if now > 2000 * MS and source not in node.all_nodes:
            return []
        return receive(node, source, message, now)

    monkeypatch.setattr(KvReplica, "receive", ignore_clients)
    recorded = run_and_load(tmp_path, system="raft", time_limit="20s", recovery_time="5s")
    assert is_in_windows(2000 * MS, recorded.recording.windows)
    assert not is_in_windows(20_000 * MS, recorded.recording.windows)


def test_recording_continues_until_the_run_noticed_a_violated_invariant(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class NoLeader:
        def check(self, machines: dict[str, KvReplica]) -> None:
            for name, machine in machines.items():
                if machine.raft.has_leader_role:
                    raise InvariantViolationError(f"{name} leads")

    monkeypatch.setattr(recording_builder, "MAX_RECORDED_STEPS", 150)
    monkeypatch.setattr(RaftStore, "invariants", lambda _: NoLeader())
    plan, _, recording, history, _ = run_and_load(
        tmp_path,
        system="raft",
        driver_options={"check_every": 500},
    )
    (first,) = (step for step in recording.steps if step.rank == 1)
    assert first.note == f"after this step: {first.node} leads"
    assert is_in_windows(first.time, recording.windows)
    assert recording.steps[-1].time > first.time + 100 * MS
    assert find_recording_errors(recording, plan, history.ops) == []


def test_runs_that_pass_or_are_not_kept_are_not_replayed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        sim_recording, "_prepare_replay", lambda *_: pytest.fail("the run was replayed")
    )
    run.run_plan(load_plan({**SHORT_PLAN, "system": "raft"}), RunOptions(results_dir=tmp_path))
    options = RunOptions(results_dir=tmp_path, retention=Retention.FAILURES_AND_UNKNOWNS)
    assert run.run_plan(load_plan({**SHORT_PLAN, **STALE_READS}), options).has_anomaly


def test_exceptions_in_a_step_and_in_describe_state_are_noted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(RaftNode, "become_leader", lambda *_: 1 // 0)
    monkeypatch.setattr(KvReplica, "describe_state", lambda *_: int("x"))
    recording = run_and_load(tmp_path, system="raft").recording
    assert "ZeroDivisionError" in recording.steps[-1].note
    assert recording.notes[0].startswith("n1's describe_state failed with ValueError")


def test_secrets_are_redacted_before_they_are_shortened(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    secret = "Zq7Xk2" + "w9" * MAX_STRING_WIDTH
    receive = KvReplica.receive

    def leak(node: Any, source: str, message: Any, now: int) -> list[Any]:
        if isinstance(message, Put):
            raise ValueError(secret)
        node.leaked = {secret: {secret}}
        leaked = Put(secret, {secret: frozenset([secret])})
        effects = [ReportState(secret, {"a": secret}), Persist(leaked), Send(source, leaked)]
        return [*effects, *receive(node, source, message, now)]

    monkeypatch.setattr(KvReplica, "receive", leak)
    monkeypatch.setattr(KvReplica, "describe_state", lambda *_: {secret: [secret]})
    monkeypatch.setattr(redaction, "find_file_secrets", lambda _: [("API_TOKEN", secret, None)])
    directory = run_and_load(tmp_path, system="raft").directory
    text = (directory / RECORDING_FILE).read_text()
    assert "key=${API_TOKEN}" in text
    assert secret[:5] not in text
