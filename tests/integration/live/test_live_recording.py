"""Tests that the recording of a live run agrees with what its nodes say that they received."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from echo_system import EchoNode
from msgspec import Struct, json
from msgspec.structs import replace

from tests.support.conformance.scenario import InjectActions, RunOp, run_scenario
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.harness.base.durations import HOUR
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build.build import load_plan
from weaklink.harness.drivers.live.capture import assembly
from weaklink.harness.drivers.live.capture.manifest import MANIFEST_FILE, CaptureManifest
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.driver import DriverConfig, DriverResult
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.recording.focus import choose_watched_focus
from weaklink.harness.recording.recording import (
    MessageOutcome,
    MessageRecord,
    Recording,
    load_recording,
)
from weaklink.harness.results.node_logs import read_node_log
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run import live_recording
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.actions import (
    BumpClock,
    DropLinks,
    HealLinks,
    KillNode,
    ShapeLinks,
    StartNode,
)

pytestmark = pytest.mark.live

SECRET = "Zq8-" + "s3cr3tT0ken" * 8  # Longer than the strings that a recording shows in full.
LINK = (("n1", "n2"),)


def send_numbers_under_faults() -> Iterator[Any]:
    """Send numbers from n1 to n2. A relay follows them on the same link, so it waits for them."""
    yield InjectActions((BumpClock("n2", HOUR),))
    yield RunOp("role", ["leader", 1], "n2")
    yield RunOp("put", SECRET, "n2")
    yield RunOp("tell", ["n2", [7]], "n1")
    yield InjectActions((ShapeLinks("lossy", LINK, loss=0.3, duplicate=0.3),))
    yield RunOp("tell", ["n2", list(range(100, 160))], "n1")
    yield InjectActions((HealLinks("lossy"),))
    yield RunOp("relay", "n2", "n1")
    yield RunOp("heard", node="n2")
    yield InjectActions((KillNode("n2"),))
    yield RunOp("tell", ["n2", [7]], "n1")
    yield InjectActions((KillNode("n1"), StartNode("n1"), StartNode("n2")))
    yield RunOp("tell", ["n2", [7]], "n1")
    yield RunOp("relay", "n2", "n1")
    yield InjectActions((DropLinks("cut", LINK),))
    yield RunOp("tell", ["n2", [7]], "n1")
    yield RunOp("list", node="n2")
    yield RunOp("echo", node="n3")
    yield RunOp("heard", node="n2")


class CapturedRun(Struct):
    config: DriverConfig
    history: History
    capture: Path
    directory: Path

    def list_heard(self) -> list[list[int]]:
        """Return the numbers that each incarnation of n2 says it received."""
        return [op.value for op in self.history.ops if (op.f, op.type) == ("heard", "ok")]

    def record(self) -> Recording:
        plan_path = self.capture / "plan.yaml"
        plan_path.write_text("system: toy\nworkload: register\nlogs: {forbid: ['${API_TOKEN}']}\n")
        notes = live_recording.record_live_run(
            self.capture,
            self.history,
            {"any": CheckResult(Verdict.INVALID)},
            {},
            config=replace(self.config, capture_directory=self.capture),
            secrets=SecretRedactor(load_plan(plan_path)),
        )
        assert not notes
        return load_recording(self.capture)


@pytest.fixture(scope="module")
def shared_run(tmp_path_factory: pytest.TempPathFactory) -> CapturedRun:
    capture = tmp_path_factory.mktemp("capture")
    directory = tmp_path_factory.mktemp("run")

    class CapturingDriver(LiveDriver):
        def drive(self, config: DriverConfig, *args: Any) -> DriverResult:
            self.config = replace(config, capture_directory=capture)
            return super().drive(self.config, *args)

    driver = CapturingDriver()
    result = run_scenario(
        driver,
        send_numbers_under_faults,
        directory=directory,
        system_options={"timeout": "60s"},
        options={"warmup": "300ms"},
    )
    for path in capture.glob("*.capture"):
        os.truncate(path, 1 << 16)  # Do not copy the unused part for each test.
    return CapturedRun(driver.config, History(result.ops), capture, directory)


@pytest.fixture
def run(shared_run: CapturedRun, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> CapturedRun:
    def describe_state(node: EchoNode, keys: object) -> dict[str, object]:
        return {"heard": len(node.received), "values": node.values}

    monkeypatch.setattr(EchoNode, "describe_state", describe_state, raising=False)
    monkeypatch.setenv("API_TOKEN", SECRET)
    return replace(shared_run, capture=shutil.copytree(shared_run.capture, tmp_path / "capture"))


def list_sevens(recording: Recording) -> list[MessageRecord]:
    return [message for message in recording.messages if message.text == "number=7"]


def test_outcomes_agree_with_what_the_receiver_heard(run: CapturedRun) -> None:
    recording = run.record()
    first, second = run.list_heard()
    numbers = [message for message in recording.messages if message.type == "EchoNumber"]
    delivered = [message for message in numbers if message.outcome is MessageOutcome.DELIVERED]
    delivered.sort(key=lambda message: message.received)
    assert [message.text for message in delivered] == [f"number={n}" for n in first + second]
    lost = [message.text for message in numbers if message.reason == "packet loss"]
    assert lost == [f"number={n}" for n in range(100, 160) if n not in first]
    assert not recording.notes


def test_identical_messages_are_told_apart_across_restarts(run: CapturedRun) -> None:
    assert [(message.outcome, message.reason) for message in list_sevens(run.record())] == [
        (MessageOutcome.DELIVERED, ""),
        (MessageOutcome.DROPPED, "n2 was down"),
        (MessageOutcome.DELIVERED, ""),
        (MessageOutcome.DROPPED, "partition"),
    ]


def test_links_lead_from_each_completion_back_to_its_invocation(run: CapturedRun) -> None:
    recording = run.record()
    for call in run.history.calls:
        (step,) = (step for step in recording.steps if call.invoke.index in step.completed)
        assert step.time <= call.last_op.time
        while step.message is not None:
            message = recording.messages[step.message]
            assert (message.target, message.received) == (step.node, step.time)
            step = recording.steps[message.sending_step]
            assert call.invoke.time <= step.time <= message.sent <= message.received
        assert step.invoked == call.invoke.index


def test_log_is_on_the_clock_of_the_history(run: CapturedRun) -> None:
    call = run.history.calls[0]
    (line,) = (line for line in read_node_log(run.directory, "n2") if "role=leader" in line.text)
    assert call.invoke.time <= line.time <= call.last_op.time


def test_states_follow_each_incarnation(run: CapturedRun) -> None:
    first, second = run.list_heard()
    states = [state.fields for state in run.record().states if state.node == "n2"]
    counts = [int(fields["heard"]) for fields in states if fields["values"] != "[]"]
    assert counts == [*range(len(first) + 1), *range(len(second) + 1)]


def test_passing_run_is_recorded_only_on_request(run: CapturedRun) -> None:
    config = replace(run.config, capture_directory=run.capture)
    secrets = SecretRedactor(load_plan({"system": "toy", "workload": "register"}))
    for requested in (None, choose_watched_focus(run.history)):
        assert load_recording(run.capture) is None
        live_recording.record_live_run(
            run.capture, run.history, {}, {}, config=config, secrets=secrets, requested=requested
        )
    recording = load_recording(run.capture)
    assert any(recording.watched_op in step.completed for step in recording.steps)


def test_secrets_are_redacted(run: CapturedRun) -> None:
    recording = run.record()
    for part in (recording.messages, recording.steps, recording.states):
        assert b"${API_TOKEN}" in json.encode(part)
    assert b"s3cr3t" not in json.encode(recording)


def test_truncated_capture_gives_unknown_outcomes(run: CapturedRun) -> None:
    os.truncate(run.capture / "n2.capture", 1000)
    recording = run.record()
    outcomes = [message.outcome for message in list_sevens(recording)]
    assert outcomes == [MessageOutcome.DELIVERED] + [MessageOutcome.UNKNOWN] * 3
    assert "n2" in recording.notes[0]


@pytest.mark.parametrize("query", [lambda *_: "other", lambda *_: 1 / 0], ids=["differs", "raises"])
def test_failed_replay_gives_no_states(
    run: CapturedRun, monkeypatch: pytest.MonkeyPatch, query: Any
) -> None:
    messages = run.record().messages
    monkeypatch.setattr(EchoNode, "_query", query)  # Only n2 gets queries.
    recording = run.record()
    assert {state.node for state in recording.states} == {"n1", "n3"}
    assert recording.messages == messages
    assert recording.notes


def test_replay_is_bounded(run: CapturedRun, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(assembly, "MAX_REPLAYED_STEPS", 5)
    recording = run.record()
    assert max(int(state.fields["heard"]) for state in recording.states) == 2
    assert recording.notes


@pytest.mark.parametrize(
    "manifest", [b"", json.encode(CaptureManifest(is_remote=True))], ids=["lost", "remote"]
)
def test_recording_without_a_capture_has_a_note(run: CapturedRun, manifest: bytes) -> None:
    (run.capture / MANIFEST_FILE).write_bytes(manifest)
    recording = run.record()
    assert recording.notes and not recording.messages


@pytest.fixture
def captures(monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """Collect the capture directories of the test's runs, and skip their slow reports."""
    directories = []
    drive = LiveDriver.drive

    def spy(driver: LiveDriver, config: DriverConfig, *args: Any) -> DriverResult:
        directories.append(config.capture_directory)
        return drive(driver, config, *args)

    monkeypatch.setattr(LiveDriver, "drive", spy)
    monkeypatch.setattr("weaklink.harness.run.saving._render_report", lambda *_, **__: [])
    return directories


def run_failing_plan(results: Path, **options: Any) -> RunResult:
    plan = {
        "system": "raft",
        "nodes": 1,
        "workload": "register",
        "driver": "live",
        "time_limit": "1s",
        "logs": {"forbid": ["^role "]},
    }
    return run_plan(load_plan(plan), RunOptions(results_dir=results, **options))


def test_failed_run_keeps_only_the_recording(tmp_path: Path, captures: list[Path]) -> None:
    recording = load_recording(run_failing_plan(tmp_path).directory)
    assert "term" in recording.states[0].fields
    assert not captures[0].exists()


def test_recording_error_keeps_the_verdict(
    tmp_path: Path, captures: list[Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(live_recording, "assemble_capture", lambda *_: 1 / 0)
    outcome = run_failing_plan(tmp_path)
    assert outcome.exit_code == 1
    assert NoteCode.TRACE_FAILED in [note.code for note in outcome.notes]


def test_interrupt_deletes_the_capture(tmp_path: Path, captures: list[Path]) -> None:
    def interrupt(*_: object) -> None:
        assert (captures[0] / "n1.capture").exists()
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        run_failing_plan(tmp_path, on_verdict=interrupt)
    assert not captures[0].exists()
