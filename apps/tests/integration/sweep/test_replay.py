"""Live sweeps of a command. Starting a new system for each case is the oracle for checkpoints."""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil
import pytest
import yaml

import weaklink
from apps.tests.support.sweep_runs import list_outcomes, running_out_of_time
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_FAILED, EXIT_OK
from weaklink.harness.cli.main import main

pytestmark = [
    pytest.mark.live,
    pytest.mark.usefixtures("skip_plots"),
    pytest.mark.timeout(900),
    *NIGHT_ONLY,
]

APP = [sys.executable, str(Path(__file__).with_name("account_app.py"))]
SCENARIO = """
import json, os, sys
from urllib.request import Request, urlopen
log, *requests = sys.argv[1:]
with open(log, "a") as file:
    file.write("started\\n")
url = os.environ["BASE_URL"]
headers = {"Authorization": json.load(urlopen(url + "/login"))}
for method, path in map(str.split, requests):
    urlopen(Request(url + path, b"", headers, method=method))
"""
DOUBLE_CHARGE = {("doubled", "lose-reply")}


class AccountProject:
    """The plan and the test of account_app.py, in the working directory."""

    def __init__(self, switches: Path) -> None:
        self.switches = switches
        routes = {"POST /charges": {"idempotency_key": "Idempotency-Key"}, "POST /credits": {}}
        services = {
            "pay": {"stub": {**routes, "POST /revoke": {}}},
            "api": {"command": [*APP, "{client}", "{data}", "{pay}", str(switches)]},
        }
        plan = {
            "system": {"services": services},
            "settle": "1s",
            "recovery_time": "3s",
            "accept_gaps": ["traffic-not-observed"],  # On a machine without namespaces.
        }
        Path("plan.yaml").write_text(yaml.safe_dump(plan))
        Path("scenario.py").write_text(SCENARIO)

    def make_command(self, *requests: str) -> list[str]:
        return [sys.executable, "scenario.py", str(self.switches / "executions"), *requests]

    def sweep(
        self, *overrides: str, sends: Sequence[str] = ("POST /orders",), **options: Any
    ) -> weaklink.SweepResult:
        defaults = {"services": ["pay"], "effects": ["lose-reply"], "jobs": 1}
        command = self.make_command(*sends)
        return weaklink.sweep("plan.yaml", *overrides, command=command, **(defaults | options))

    def turn_on(self, switch: str) -> None:
        (self.switches / switch).touch()

    def turn_on_at(self, event_type: type, switch: str) -> Callable[[weaklink.SearchEvent], None]:
        def on_event(event: weaklink.SearchEvent) -> None:
            if isinstance(event, event_type):
                self.turn_on(switch)

        return on_event

    def count_executions(self) -> int:
        return len((self.switches / "executions").read_text().splitlines())


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AccountProject:
    for name in ("project", "switches"):
        (tmp_path / name).mkdir()
    monkeypatch.chdir(tmp_path / "project")
    return AccountProject(tmp_path / "switches")


@pytest.mark.slow
def test_replay_reports_a_double_charge_that_occurs_only_once(project: AccountProject) -> None:
    project.turn_on("flaky")
    result = project.sweep(jobs=None)

    assert list_outcomes(result) == DOUBLE_CHARGE, result.summary
    assert (project.switches / "fixed").exists()
    assert project.count_executions() == 1


def test_slow_request_that_updates_its_new_row_is_replayed(project: AccountProject) -> None:
    project.turn_on("slow-order")
    assert project.sweep(list_only=True).cases
    assert project.count_executions() == 1


def test_default_sweep_finds_the_same_with_and_without_checkpoints(project: AccountProject) -> None:
    replayed = project.sweep(services=[], effects=[])
    assert project.count_executions() == 1
    isolated = project.sweep(services=[], effects=[], isolated=True)
    assert project.count_executions() > len(isolated.cases)

    assert {(case.description, case.status) for case in replayed.cases} == {
        (case.description, case.status) for case in isolated.cases
    }
    expected = {*DOUBLE_CHARGE, ("leftovers", "crash-before")}
    assert list_outcomes(replayed) == list_outcomes(isolated) == expected, replayed.summary


def test_command_of_a_double_submit_fails_until_the_race_is_fixed(project: AccountProject) -> None:
    result = project.sweep(sends=["POST /coupons"], services=["clients"], effects=[])
    (finding,) = result.findings
    assert (finding.outcome, finding.differences[0].is_double_submit) == ("doubled", True)

    words = shlex.split(finding.reproduce)
    reproduce = ["sweep", "--jobs=1", *words[words.index("sweep") + 1 :]]
    assert main(reproduce) == EXIT_FAILED
    project.turn_on("fixed")
    assert main(reproduce) == EXIT_OK


def test_half_done_request_is_reported_whatever_its_method(project: AccountProject) -> None:
    requests = ["PUT /password", "PATCH /password"]
    result = project.sweep(sends=requests, effects=["reset"])
    outcomes = {finding.request: finding.outcome for finding in result.findings}
    assert outcomes == dict.fromkeys(requests, "partial"), result.summary


def test_sessions_in_memory_make_each_case_run_the_command(project: AccountProject) -> None:
    project.turn_on("sessions-in-memory")
    result = project.sweep(effects=["lose-reply", "crash-after"])

    assert list_outcomes(result) == DOUBLE_CHARGE, result.summary
    assert [case.status for case in result.cases] == ["different", "passed"]
    assert project.count_executions() > len(result.cases)


def test_token_that_expires_midway_is_no_finding(project: AccountProject) -> None:
    project.turn_on("fixed")
    expire = project.turn_on_at(weaklink.CaseFinished, "next-day")
    result = project.sweep(effects=["lose-reply", "reset"], on_event=expire)

    assert result.passed, result.summary
    assert [case.status for case in result.cases] == ["passed", "passed"]
    assert project.count_executions() > 1


def test_system_that_no_longer_starts_is_an_error_with_its_log(project: AccountProject) -> None:
    slow_down = project.turn_on_at(weaklink.StepsRecorded, "slow-start")
    result = project.sweep("system.services.api.startup_timeout=15s", on_event=slow_down)

    assert result.exit_code == EXIT_ERROR, result.summary
    assert [case.status for case in result.cases] == ["not run"]
    assert result.error and result.error.directory
    assert "license server" in (result.error.directory / "api1/node.log").read_text()
    assert "api1 was not ready" in result.summary


def load_statuses() -> list[str]:
    state = json.loads(Path("results/sweeps/plan/sweep.json").read_text())
    return [result["status"] for result in state["results"].values()]


def test_verdicts_survive_ctrl_c_and_the_time_limit(project: AccountProject) -> None:
    def interrupt(event: weaklink.SearchEvent) -> None:
        if isinstance(event, weaklink.CaseFinished):
            raise KeyboardInterrupt

    effects = ["lose-reply", "reset", "fragment-reply"]
    with pytest.raises(KeyboardInterrupt):
        project.sweep(effects=effects, on_event=interrupt)
    assert load_statuses() == ["different"]

    project.turn_on("fixed")  # The first case would now pass, if it ran again.
    options = ["--resume", "--jobs=1", "--service=pay", *(f"--effect={name}" for name in effects)]
    resume = ["sweep", "plan.yaml", *options, "--", *project.make_command("POST /orders")]
    with running_out_of_time(weaklink.CaseFinished):
        assert main(resume) == EXIT_FAILED
    assert load_statuses() == ["different", "passed"]

    assert main(resume) == EXIT_FAILED
    assert load_statuses() == ["different", "passed", "passed"]


@contextmanager
def start_sweep(
    project: AccountProject, temporary: Path, *options: str, wrapper: Sequence[str] = ()
) -> Iterator[subprocess.Popen[str]]:
    """Start a sweep of two cases in another process, with `temporary` as its TMPDIR."""
    temporary.mkdir()
    command = [*wrapper, str(Path(sys.executable).with_name("weaklink")), "sweep", "plan.yaml"]
    command += ["--jobs=1", "--service=pay", "--effect=lose-reply", "--effect=reset", *options]
    with subprocess.Popen(
        [*command, "--", *project.make_command("POST /orders")],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env={**os.environ, "TMPDIR": str(temporary)},
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def read_until(process: subprocess.Popen[str], text: str) -> None:
    assert process.stdout is not None
    output = ""
    while text not in output:
        line = process.stdout.readline()
        assert line, output
        output += line


def find_applications(project: AccountProject) -> list[psutil.Process]:
    processes = psutil.process_iter(["cmdline"], ad_value=[])
    return [process for process in processes if str(project.switches) in process.info["cmdline"]]


def read_project_files() -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in Path().iterdir() if path.name != "results"}


@pytest.mark.parametrize("stop", [signal.SIGINT, signal.SIGKILL])
def test_stopped_sweep_keeps_its_verdicts_and_leaves_nothing_else(
    project: AccountProject, tmp_path: Path, stop: signal.Signals
) -> None:
    files = read_project_files()
    temporary = tmp_path / "tmp"
    with start_sweep(project, temporary, "--effect=delay-reply") as process:
        read_until(process, "found in POST /orders")
        while not find_applications(project):
            time.sleep(0.05)
        assert list(temporary.glob("weaklink-checkpoints-*"))
        os.killpg(process.pid, stop)
        process.communicate()

    while find_applications(project) or list(temporary.glob("weaklink-*")):
        time.sleep(0.2)  # The test's timeout reports a leak.
    assert load_statuses()[0] == "different"
    assert read_project_files() == files


@pytest.mark.needs("hosts: namespaces")
@pytest.mark.parametrize("holds_results", [False, True])
def test_full_disk_is_an_error_and_no_finding(
    project: AccountProject, tmp_path: Path, holds_results: bool
) -> None:
    project.turn_on("fixed")
    files = read_project_files()
    disk = tmp_path / "disk"
    mount = 'mount -t tmpfs -o size=40m tmpfs "$TMPDIR" && exec "$@"'
    wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, "sh"]
    options = [f"--results-dir={disk}/results"] if holds_results else []
    with start_sweep(project, disk, *options, wrapper=wrapper) as process:
        read_until(process, "faults to try")
        filler = Path(f"/proc/{process.pid}/root{disk}/filler")
        with pytest.raises(OSError, match="No space left"):
            filler.write_bytes(bytes(50 * 10**6))
        if not holds_results:  # Python replaces a TMPDIR that is completely full with /tmp.
            os.truncate(filler, filler.stat().st_size - 10**6)
        output, _ = process.communicate()

    assert process.returncode == EXIT_ERROR, output
    assert "space" in output
    assert "found in" not in output
    assert "Traceback" not in output
    assert read_project_files() == files


@pytest.mark.needs("network isolation")
def test_ordinary_user_gets_parallel_runs(project: AccountProject) -> None:
    code = """
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.apps.sweep.plan_loader import load_sweep_plan
from weaklink.apps.sweep.search import _can_run_side_by_side
assert not unshare.has_admin_capability()
assert _can_run_side_by_side(load_sweep_plan("plan.yaml", PlanOverrides(), ["true"], ""))
"""
    as_ordinary_user = ["unshare", "--map-user=1000", "--map-group=1000"]
    subprocess.run([*as_ordinary_user, sys.executable, "-c", code], check=True)
