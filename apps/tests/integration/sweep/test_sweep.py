"""Step faults and `weaklink sweep`. The programs' own logs show what each fault did."""

from __future__ import annotations

import html
import json
import re
import sys
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest
import yaml
from msgspec.structs import replace

import weaklink
from weaklink.apps.codes import AppGapCode
from weaklink.apps.intercept.observed_steps import get_steps
from weaklink.apps.sweep import request_cases, sweep_cases
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN, EXIT_USAGE
from weaklink.harness.build import build
from weaklink.harness.cli.main import main
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.triage import load_triage
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.fuzz_support import get_fuzz_support
from weaklink.harness.search.random_plans import generate_plan

pytestmark = pytest.mark.usefixtures("skip_plots")

SHOP = [sys.executable, str(Path(__file__).with_name("shop.py"))]
STUB = {"stub": {"POST /charges": {"status": 201, "idempotency_key": "Idempotency-Key"}}}
CHARGE = {"sender": "api", "receiver": "pay", "request": "POST /charges"}
ORDER = {"post": "/orders", "json": {"id": "{unique}"}, "service": "api"}
DRIVERS = ["sim", pytest.param("live", marks=pytest.mark.real)]


def write_plan(directory: Path, *, has_stub: bool = False, **keys: Any) -> Path:
    api = [*SHOP, "api", "{client}", "{data}", "{pay}", "${VERSION:-buggy}"]
    query = {
        "applied": "POST /charges",
        "value_path": "[*].json.id",
        "settle": "1s",
        "within": "2s",
    }
    expectation = {"expect": {"contains_each": "{order.id}"}}
    checks = {"properties": [{"name": "charged once", "eventually": query | expectation}]}
    plan = {
        "system": {
            "services": {
                "pay": STUB if has_stub else {"command": [*SHOP, "provider", "{client}"]},
                "api": {"command": api},
            },
            "timeout": "15s",
        },
        "workload": {"operations": {"order": ORDER}},
        **(checks if has_stub else {"checkers": ["availability"]}),
        "driver": "sim",
        "concurrency": 1,
        "rate": 4,
        "time_limit": "2s",
        **keys,
    }
    (directory / "shop.yaml").write_text(yaml.safe_dump(plan, sort_keys=False))
    return directory / "shop.yaml"


def run_step_fault(directory: Path, driver: str = "sim", **fault: Any) -> RunResult:
    nemesis = {"fault": "step", "occurrence": 2, "duration": "500ms", **fault}
    time_limit = "2s" if driver == "sim" else "8s"
    plan = write_plan(directory, nemesis=nemesis, driver=driver, time_limit=time_limit)
    return run_plan(build.load_built_plan(plan), RunOptions(results_dir=directory / "results"))


def follow_second_order(result: RunResult, node: str) -> str:
    """Return what a node logged about the second order, and whether it was then restarted."""
    assert result.directory
    lines = (result.directory / node / "node.log").read_text().splitlines()[1:]
    words = (re.fullmatch(r"([a-z]+) 2( 503)?( \w+)?|(started)", line) for line in lines)
    return " ".join(match[1] or match[4] for match in words if match)


@pytest.mark.parametrize("driver", DRIVERS)
@pytest.mark.parametrize(
    ("effect", "api", "provider"),
    [
        ("crash-before", "written sending started", ""),
        ("crash-after", "written sending started", "received"),
        ("crash-receiver", "written sending error sending error", "received started"),
        ("crash-after-reply", "written sending charged", "received started"),
        ("lose-reply", "written sending error sending charged", "received received"),
        ("error", "written sending status sending charged", "received"),
        ("delay-reply", "written sending charged", "received"),
        ("persistent-error", "written sending status sending status", ""),
        ("reset", "written sending error sending charged", "received"),
        ("fragment-reply", "written sending charged", "received"),
        ("hold", "written sending charged", "received"),
        ("long-hold", "written sending charged", "received"),
    ],
)
def test_effect_is_what_the_programs_observe(
    tmp_path: Path, driver: str, effect: str, api: str, provider: str
) -> None:
    result = run_step_fault(tmp_path, driver, effect=effect, **CHARGE)

    assert result.exit_code == EXIT_OK, result.summary
    assert follow_second_order(result, "api1") == api
    assert follow_second_order(result, "pay1") == provider


@pytest.mark.parametrize(
    ("request_label", "effect", "logged"),
    [("fsync new-*", "crash-before", "written"), ("rename to order-*", "power-loss", "written")],
)
def test_crash_at_a_file_operation_stops_the_program_there(
    tmp_path: Path, request_label: str, effect: str, logged: str
) -> None:
    result = run_step_fault(
        tmp_path, sender="api", receiver="disk", request=request_label, effect=effect
    )

    assert result.exit_code == EXIT_OK, result.summary
    assert follow_second_order(result, "api1") == f"{logged} started"


RECOVERING_SERVER = """\
import os, sys, urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer
_, port, data, pay = sys.argv
print("started", flush=True)
if os.path.exists(f"{data}/running"):
    os.replace(f"{data}/running", f"{data}/recovering")
    print("renamed", flush=True)
    urllib.request.urlopen(f"{pay}/recovery", b'{"id": 0}', timeout=20)
    print("recovered", flush=True)
open(f"{data}/running", "w").close()
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()
    def log_message(self, *_):
        pass
HTTPServer(("", int(port)), Handler).serve_forever()
"""


@pytest.mark.parametrize(
    ("receiver", "label", "logged"),
    [
        ("disk", "rename to recovering", "started started started renamed recovered"),
        ("pay", "POST /recovery", "started started renamed started"),
    ],
)
def test_second_crash_hits_a_recovery_before_the_port_is_open(
    tmp_path: Path, receiver: str, label: str, logged: str
) -> None:
    first = {"sender": "clients", "receiver": "api", "request": "POST /orders"}
    second = {"sender": "api", "receiver": receiver, "request": label}
    nemesis = [
        {"fault": "step", "effect": "crash-receiver", "duration": "200ms", **first},
        {"fault": "step", "effect": "crash-before", "duration": "200ms", **second},
    ]
    document = yaml.safe_load(write_plan(tmp_path, nemesis=nemesis, time_limit="4s").read_text())
    document["system"]["services"]["api"] = {
        "command": [sys.executable, "app.py", "{client}", "{data}", "{pay}"],
        "files": {"app.py": RECOVERING_SERVER},
    }
    result = run_plan(build.load_plan(document), RunOptions(results_dir=tmp_path / "results"))

    assert result.exit_code == EXIT_OK and result.directory, result.summary
    assert (result.directory / "api1/node.log").read_text().split() == logged.split()


def test_failure_without_an_item_shows_the_operations_around_the_fault(tmp_path: Path) -> None:
    fault = {"fault": "step", "effect": "lose-reply", "occurrence": 2, "duration": "50ms", **CHARGE}
    plan = write_plan(tmp_path, nemesis=fault, logs={"forbid": ["ConnectionResetError"]})
    result = run_plan(build.load_built_plan(plan), RunOptions(results_dir=tmp_path / "results"))

    assert result.exit_code == EXIT_FAILED and result.directory
    sequence = json.loads((result.directory / "failure.json").read_text())["sequence"]
    texts = {
        kind: [step["text"] for step in sequence["steps"] if step["kind"] == kind]
        for kind in ("invocation", "fault")
    }
    assert texts["invocation"][0] == 'order {"id": 2}' and len(texts["invocation"]) < result.ops
    assert texts["fault"][0].startswith("lose the reply of pay")


def test_step_that_is_not_reached_makes_the_run_unknown(tmp_path: Path) -> None:
    result = run_step_fault(tmp_path, effect="crash-after", **CHARGE | {"request": "POST /refunds"})

    assert result.exit_code == EXIT_UNKNOWN
    assert "was not reached" in str(result.results["faults-applied"].message)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"sender": "apj"}, r"sender: there is no service 'apj': did you mean 'api'"),
        ({"at": "1s", "duration": "1s"}, r"at: this fault starts at its step"),
        ({"sender": "clients"}, "effect: the clients cannot crash"),
        ({"receiver": "disk"}, "effect: at the disk, expected crash-before or power-loss"),
    ],
)
def test_invalid_fault_is_rejected(tmp_path: Path, change: dict[str, str], message: str) -> None:
    fault = {"fault": "step", "effect": "crash-after", **CHARGE, **change}
    with pytest.raises(PlanError, match=message):
        build.load_built_plan(write_plan(tmp_path, nemesis=fault))


def run_sweep(directory: Path, *arguments: str) -> tuple[int, dict[str, str]]:
    """Return the exit code, and the status of each case by its description."""
    results = directory / "results"
    plan = str(directory / "shop.yaml")
    code = main(["sweep", plan, "--results-dir", str(results), "--jobs", "1", *arguments])
    states = [json.loads(path.read_text()) for path in results.glob("sweeps/*/sweep.json")]
    cases = [case for state in states for case in state["results"].values()]
    statuses = {case["description"]: case["status"] for case in cases}
    assert len(statuses) == len(cases)
    return code, statuses


def test_sweep_names_the_step_of_a_double_charge_and_saves_its_plan(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    write_plan(tmp_path, has_stub=True, rate=2)
    code, statuses = run_sweep(
        tmp_path, "--service=pay", "--junit-xml", str(tmp_path / "junit.xml")
    )

    source = Path(SHOP[1]).read_text()
    line, caller = (
        source.partition(call)[0].count("\n") + 1 for call in ("urlopen(", " take_order(order)")
    )
    fault = f"lose the reply of pay to POST /charges from api (shop.py:{line} < {caller})"
    failed = [f"POST /orders: {fault}"]
    assert code == EXIT_FAILED
    assert [text for text, status in statuses.items() if status != "passed"] == failed
    assert not any("crash pay" in text for text in statuses)  # It is a stub.
    output = capsys.readouterr().out
    assert output.count("\nFAILED") == 1 and "\nFAILED, DOUBLED  " in output
    assert f"Fault: {fault}" in output
    cases = ElementTree.parse(tmp_path / "junit.xml").iter("testcase")
    assert {case.get("name") for case in cases} == {"no faults", *statuses}
    assert html.escape(failed[0]) in (tmp_path / "results/sweeps/shop/coverage.html").read_text()

    (group,) = load_triage(tmp_path / "results").groups
    assert group.state == "new" and group.failure_report
    assert failed[0] in group.failure_report.read_text().replace("\\<", "<")

    monkeypatch.chdir(tmp_path)
    saved = Path(re.findall(r"Reproduce: .* run (\S+)", output)[-1])
    assert main(["run", str(saved)]) == EXIT_FAILED
    saved.write_text(saved.read_text().replace("buggy", "fixed"))
    assert main(["run", str(saved)]) == EXIT_OK

    # A resumed sweep repeats only the runs without faults, and remembers the failure.
    monkeypatch.setattr(
        "weaklink.apps.sweep.runs.make_case_spec", lambda *_: pytest.fail("a case ran again")
    )
    assert run_sweep(tmp_path, "--service=pay", "--resume") == (code, statuses)
    assert run_sweep(tmp_path, "--resume", "--seed", "5")[0] == EXIT_USAGE


@pytest.mark.real
def test_shards_divide_a_sweep_of_the_fixed_shop_at_depth_2(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("VERSION", "fixed")
    write_plan(tmp_path, has_stub=True, rate=2, concurrency=2)
    first_code, first = run_sweep(tmp_path, "--depth", "2", "--shard", "1/2")
    second_code, both = run_sweep(tmp_path, "--depth", "2", "--shard", "2/2")

    assert first_code == second_code == EXIT_OK and 0 < len(first) < len(both)
    assert set(both.values()) == {"passed"}
    assert any(", then " in text for text in both) and any("hold " in text for text in both)


def test_sweep_that_injects_nothing_is_unknown(tmp_path: Path) -> None:
    write_plan(tmp_path, has_stub=True)
    assert run_sweep(tmp_path, "--max-time", "0s") == (EXIT_UNKNOWN, {})


REMINDER_SERVER = """\
import json, sys, time
from http.server import BaseHTTPRequestHandler, HTTPServer
due = {}
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        due[int(self.path[1:])] = time.time() + 10
        self.do_GET()
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps([id for id in due if due[id] < time.time()]).encode())
HTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""


def test_sweep_from_python_passes_only_if_every_case_ran(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    api = {"command": [*SHOP, "provider", "{client}"]}
    plan = write_plan(
        tmp_path, system={"services": {"api": api}}, accept_gaps=["no-observed-effects"]
    )
    events: list[weaklink.SearchEvent] = []
    result = weaklink.sweep(plan, jobs=1, results_dir=tmp_path / "results", on_event=events.append)

    assert result.passed, result.summary
    assert {event.case for event in events if isinstance(event, weaklink.CaseFinished)} == set(
        result.cases
    )
    assert capfd.readouterr() == ("", "")
    incomplete = replace(result, gaps=[Gap(AppGapCode.CASES_NOT_RUN, "", "")])
    assert incomplete.exit_code == EXIT_UNKNOWN and not incomplete
    failure = result.cases[0]._replace(status="failed")
    assert replace(incomplete, cases=[failure]).exit_code == EXIT_FAILED


@pytest.mark.real
@pytest.mark.nightly
@pytest.mark.usefixtures("in_process_runs")
def test_recording_without_a_verdict_is_repeated_with_the_time_limit_of_the_plan(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    api = {"command": [sys.executable, "app.py", "{client}"], "files": {"app.py": REMINDER_SERVER}}
    query = {"get": "/", "expect": {"contains_each": "{remind.id}"}, "occurs": "at_most_once"}
    write_plan(
        tmp_path,
        system={"services": {"api": api}},
        workload={"operations": {"remind": {"post": "/{id=unique}"}}},
        properties=[{"name": "sent once", "always": query}],
        rate=1,
        time_limit="20s",
    )
    code, statuses = run_sweep(tmp_path, "--effect=lose-reply")

    assert "recording for 20" in "".join(capsys.readouterr())
    assert code == EXIT_OK and set(statuses.values()) == {"passed"}


def test_fuzzed_faults_follow_the_recorded_traffic(tmp_path: Path) -> None:
    path = write_plan(tmp_path)
    document = yaml.safe_load(path.read_text())
    document["system"]["services"]["idle"] = {"command": [*SHOP, "provider", "{client}"]}
    path.write_text(yaml.safe_dump(document))
    plan = build.load_plan(path)
    traffic, gaps = get_fuzz_support(plan.kind).record_traffic([plan], ExecutorConfig(jobs=1))
    assert not gaps

    faults = [fault for seed in range(30) for fault in generate_plan([plan], seed, traffic).nemesis]
    assert {"step", "partition", "kill"} <= {fault.name for fault in faults}
    assert not [
        fault for fault in faults if "idle" in str(fault.options) or "trigger" in fault.options
    ]


ASYNC_CALLER = """\
import asyncio, sys
async def connect():
    return await asyncio.open_connection(*sys.argv[2].removeprefix("http://").split(":"))
async def send(path):
    _, writer = await connect()
    writer.write(b"GET /%s HTTP/1.1\\r\\n\\r\\n" % path)
async def serve(reader, writer):
    await reader.read(1000)
    await send(b"wrapped")
    await send(b"wrapped")
    _, pay = await connect()
    await asyncio.create_task(asyncio.wait_for(library_write(pay), 5))
    writer.write(b"HTTP/1.1 204 No Content\\r\\nConnection: close\\r\\n\\r\\n")
    writer.close()
async def main():
    await (await asyncio.start_server(serve, "", int(sys.argv[1]))).serve_forever()
from vendored import library_write
asyncio.run(main())
"""
VENDORED_LIBRARY = {
    "vendored.py": "async def library_write(it): it.write(b'GET /task HTTP/1.1\\r\\n\\r\\n')",
    "vendored-1.0.dist-info/RECORD": "vendored.py,,",
}


def test_site_is_the_caller_of_a_wrapper_and_the_creator_of_a_library_task(tmp_path: Path) -> None:
    path = write_plan(tmp_path, time_limit="1s")
    document = yaml.safe_load(path.read_text())
    command = [sys.executable, "app.py", "{client}", "{pay}"]
    document["system"]["services"]["api"] = {
        "command": command,
        "files": {"app.py": ASYNC_CALLER, **VENDORED_LIBRARY},
    }
    steps = get_steps(run_plan(sweep_cases.make_recording_plan(build.load_plan(document))))

    assert {
        (recorded.step.request, recorded.site)
        for recorded in steps
        if recorded.step.sender == "api"
    } == {
        ("GET /wrapped", "app.py:6 < 9"),
        ("GET /wrapped", "app.py:6 < 10"),
        ("GET /task", "app.py:12"),
    }


@pytest.mark.usefixtures("in_process_runs")
def test_cases_can_be_listed_selected_and_stopped_at_a_failure(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    plan = write_plan(tmp_path, has_stub=True)
    results = tmp_path / "results"
    effects = ["lose-reply", "429"]
    result = weaklink.sweep(
        plan, services=["pay"], effects=effects, fail_fast=True, jobs=1, results_dir=results
    )
    assert [(case.fault.effect, case.status) for case in result.cases] == [
        ("lose-reply", "failed"),
        ("error", "not run"),
        ("persistent-error", "not run"),
    ]
    assert result.exit_code == EXIT_FAILED and "The selection leaves out" in result.summary

    state = results / "sweeps/shop/sweep.json"
    saved = state.read_text()
    command = ["sweep", str(plan), "--results-dir", str(results)]
    assert (
        main([*command, "--jobs=1", "--list", "--step", "/CHARGES", "--skip-effect", "503"])
        == EXIT_OK
    )
    listed = capsys.readouterr().out
    assert "with 429" in listed and "with 503" not in listed and "from clients" not in listed
    assert state.read_text() == saved

    assert main([*command, "--skip-effect", "crash"]) == EXIT_USAGE


@pytest.mark.real
@pytest.mark.nightly
@pytest.mark.usefixtures("in_process_runs")
def test_option_that_matches_no_case_is_a_gap(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    plan = write_plan(tmp_path, has_stub=True)
    command = ["sweep", str(plan), "--jobs=1", "--results-dir", str(tmp_path / "results")]
    assert main([*command, "--step", "/refunds"]) == EXIT_UNKNOWN
    assert "No case matches" in capsys.readouterr().out
    assert main([*command, "--effect", "fragment-reply", "--effect", "deadlock"]) == EXIT_UNKNOWN
    assert "matches --effect deadlock" in capsys.readouterr().out


def test_fail_fast_cancels_a_run_that_would_never_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    make_case_plan = sweep_cases.make_case_plan
    results = tmp_path / "results"

    def make_endless_reset(recording: Plan, case: sweep_cases.SweepCase) -> Plan:
        plan = make_case_plan(recording, case)
        is_reset = case.faults[0].fault.effect == "reset"
        return replace(plan, time_limit=plan.time_limit * 10**6) if is_reset else plan

    monkeypatch.setattr("weaklink.apps.sweep.runs.make_case_plan", make_endless_reset)
    monkeypatch.setattr(request_cases, "list_request_cases", lambda *_: [])
    monkeypatch.setattr(request_cases, "select_load_cases", lambda cases, *_: cases)
    result = weaklink.sweep(
        write_plan(tmp_path, has_stub=True),
        services=["pay"],
        effects=["lose-reply", "reset"],
        fail_fast=True,
        jobs=2,
        results_dir=results,
    )
    assert [case.status for case in result.cases] == ["failed", "not run"]
    assert [path.parent.name for path in results.glob("*/2*/plan.yaml")] == [
        Path(result.cases[0].directory).name
    ]
    assert "partial history" not in capfd.readouterr().err
