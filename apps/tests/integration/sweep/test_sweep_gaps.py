"""What a sweep could not try keeps it from passing."""

from __future__ import annotations

import json
import socketserver
import sys
import threading
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest
import yaml

import weaklink
from apps.tests.support.sweep_runs import running_out_of_time
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.apps.codes import AppGapCode
from weaklink.apps.sweep.scheduler import CaseScheduler
from weaklink.apps.sweep.sweep_cases import SweepCase, list_cases
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.cli.main import main
from weaklink.harness.drivers.live.platforms.namespaces.hosts import loopback_nat_unavailable_reason

pytestmark = pytest.mark.usefixtures("in_process_runs")

LEDGER = [sys.executable, str(Path(__file__).with_name("ledger.py"))]
UNDECLARED_PORT = "tcp://127.0.0.1:7100"
BYPASSED = AppGapCode.TRAFFIC_NOT_INTERCEPTED
AMBIGUOUS = AppGapCode.REQUESTS_NOT_DISTINGUISHED


@pytest.fixture(autouse=True)
def _in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def _namespaces() -> None:
    if reason := loopback_nat_unavailable_reason():
        pytest.skip(reason)


def write_plan(transport: str, target: str = "{ledger}", **api: Any) -> None:
    services = {
        "ledger": {"command": [*LEDGER, "ledger", "{client}", transport, target.strip("{}")]},
        "api": {"command": [*LEDGER, "api", "{client}", transport, target], **api},
    }
    plan = {
        "system": {"services": services},
        "workload": {"operations": {"book": {"post": "/{id=unique}", "service": "api"}}},
        "checkers": ["availability"],
        "observe": {"ignore": ["ledger.*"]},  # Some modes do not use it.
        "accept_gaps": ["no-observed-effects"],
        "driver": "sim",
        "concurrency": 1,
        "time_limit": "2s",
        "settle": "1s",
    }
    Path("plan.yaml").write_text(yaml.safe_dump(plan, sort_keys=False))


def list_gaps_of_recording(*overrides: str, depth: int = 1) -> list[str]:
    accept = "accept_gaps=[cases-not-run, no-fault-injected, no-observed-effects]"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(CaseScheduler, "add", lambda *_: None)  # No case runs.
        result = weaklink.sweep("plan.yaml", accept, *overrides, depth=depth, jobs=1)
    codes = [gap.code for gap in result.gaps if not gap.is_accepted]
    assert result.exit_code == (EXIT_UNKNOWN if codes else EXIT_OK), result.summary
    return codes


@pytest.mark.parametrize(
    ("transport", "gaps"),
    [
        pytest.param("one-shot", [], marks=NIGHT_ONLY),
        ("heartbeat", []),
        pytest.param("pooled-regular", [], marks=NIGHT_ONLY),
        pytest.param("pooled", [AMBIGUOUS], marks=NIGHT_ONLY),
        ("pooled-with-heartbeat", [AMBIGUOUS]),
        ("udp", [BYPASSED]),
    ],
)
def test_simulated_traffic_is_a_gap_if_clients_cause_it(transport: str, gaps: list[str]) -> None:
    write_plan(transport)
    assert list_gaps_of_recording() == gaps
    state = Path("results/sweeps/plan/sweep.json").read_text()
    assert ("also occur without clients" in state) == (transport == "heartbeat")


@pytest.mark.real
@pytest.mark.usefixtures("_namespaces")
@pytest.mark.parametrize(
    ("transport", "target", "gaps"),
    [
        ("one-shot", "{ledger}", []),
        ("one-shot", UNDECLARED_PORT, [BYPASSED]),
        ("heartbeat", UNDECLARED_PORT, []),
        ("pooled-with-heartbeat", UNDECLARED_PORT, [BYPASSED]),
        ("udp", UNDECLARED_PORT, [BYPASSED]),
        ("udp", "{ledger}", [BYPASSED]),
        ("unix", "", [BYPASSED]),
    ],
)
def test_live_traffic_is_a_gap_if_clients_cause_it(
    tmp_path: Path, transport: str, target: str, gaps: list[str]
) -> None:
    write_plan(transport, target or str(tmp_path / "s"), environment={"AFTER": "{ledger}"})
    assert list_gaps_of_recording("driver=live") == gaps


@pytest.mark.real
@pytest.mark.usefixtures("_namespaces")
def test_request_to_a_host_service_is_a_gap() -> None:
    class Echo(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            self.wfile.write(self.rfile.readline())

    with socketserver.TCPServer(("127.0.0.1", 0), Echo) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            address = f"127.0.0.1:{server.server_address[1]}"
            write_plan("one-shot", f"tcp://{address}", host_services=[address])
            assert list_gaps_of_recording("driver=live") == [BYPASSED]
        finally:
            server.shutdown()


@pytest.mark.real
def test_traffic_cannot_be_observed_without_namespaces() -> None:
    write_plan("one-shot")
    gaps = list_gaps_of_recording("driver=live", "driver_options.network_backend=proxy")
    assert gaps == [AppGapCode.TRAFFIC_NOT_OBSERVED]


@pytest.mark.real
def test_write_whose_label_changes_is_attempted_twice_and_is_a_gap(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def list_one_case(*arguments: Any) -> list[SweepCase]:
        return [
            case for case in list_cases(*arguments) if case.faults[0].fault.step.sender == "api"
        ][:1]

    monkeypatch.setattr("weaklink.apps.sweep.sweep_cases.list_cases", list_one_case)
    write_plan("random-path")
    events: list[weaklink.SearchEvent] = []
    monkeypatch.setattr("weaklink.apps.sweep.request_cases.list_request_cases", lambda *_: [])
    result = weaklink.sweep(
        "plan.yaml", "driver=live", thorough=True, jobs=1, on_event=events.append
    )

    attempts = [event.case.status for event in events if isinstance(event, weaklink.CaseFinished)]
    assert attempts == ["not reached"]
    (saved,) = json.loads(Path("results/sweeps/plan/sweep.json").read_text())["results"].values()
    assert len(saved["missed_attempts"]) == 2
    assert AppGapCode.WRITE_NOT_REACHED in {gap.code for gap in result.gaps}


@pytest.mark.real
@pytest.mark.nightly
def test_race_needs_a_second_client() -> None:
    write_plan("one-shot")
    assert list_gaps_of_recording(depth=2) == [AppGapCode.RACE_WITH_ONE_CLIENT]
    assert list_gaps_of_recording("concurrency=2", depth=2) == []


def count_junit_elements() -> dict[str, int]:
    root = ElementTree.parse("junit.xml").getroot()
    tags = {"tests": "testcase", "errors": "error", "skipped": "skipped"}
    counts = {total: len(list(root.iter(tag))) for total, tag in tags.items()}
    assert counts == {total: int(root.get(total, 0)) for total in tags}
    return counts


def test_cases_that_did_not_run_are_shown_everywhere_until_the_sweep_is_resumed(
    capsys: pytest.CaptureFixture[str],
) -> None:
    write_plan("none")
    command = ["sweep", "plan.yaml", "--jobs=1", "--junit-xml=junit.xml", "--resume"]
    command += ["--effect=lose-reply", "--effect=crash-receiver"]
    state_file = Path("results/sweeps/plan/sweep.json")
    files = [state_file, state_file.with_name("coverage.html"), Path("results/index.html")]

    def find_gap_in_outputs() -> set[bool]:
        texts = [capsys.readouterr().out, *(file.read_text() for file in files)]
        return {"cases-not-run" in text and "--resume" in text for text in texts}

    assert main(command) == EXIT_OK
    state = json.loads(state_file.read_text())
    count = len(state["results"]) + 1  # The accepted gap is a skipped test.
    state["results"].popitem()
    state_file.write_text(json.dumps(state))

    with running_out_of_time(weaklink.StepsRecorded):
        assert main(command) == EXIT_UNKNOWN
    assert find_gap_in_outputs() == {True}
    assert count_junit_elements() == {"tests": count + 2, "errors": 1, "skipped": 2}

    with running_out_of_time(weaklink.StepsRecorded):
        assert main([*command, "--accept-gap=cases-not-run"]) == EXIT_OK
    assert find_gap_in_outputs() == {True}
    assert count_junit_elements() == {"tests": count + 2, "errors": 0, "skipped": 3}

    assert main(command) == EXIT_OK
    assert find_gap_in_outputs() == {False}
    assert count_junit_elements() == {"tests": count + 1, "errors": 0, "skipped": 1}
