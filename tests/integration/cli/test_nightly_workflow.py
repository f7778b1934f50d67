"""The nightly workflow has valid commands, covers the bundled systems, and uploads its results."""

from __future__ import annotations

import fnmatch
import html
import re
import shlex
import shutil
from pathlib import Path
from string import Template
from typing import Any
from urllib.parse import unquote, urlsplit

import pytest
import yaml

from bench.findings import scoreboard
from bench.papers.__main__ import measure
from tests.support.github_artifacts import copy_artifact, download_artifacts
from tests.support.paths import ROOT
from weaklink.harness.base.durations import SECOND, parse_duration
from weaklink.harness.cli.app import app
from weaklink.harness.cli.main import main
from weaklink.harness.plan.lookup import find_plan_files, list_plans_recursively
from weaklink.harness.plan.parser import read_plan
from weaklink.systems import REGISTRY

WORKFLOW = yaml.safe_load((ROOT / ".github/workflows/nightly.yml").read_text())
JOBS = WORKFLOW["jobs"]
SEARCHES = {
    search["name"]: search["arguments"]
    for search in JOBS["search"]["strategy"]["matrix"]["include"]
}
LIVE_RUN_OVERHEAD = 10 * SECOND  # To start the nodes, read the final state and check the history.


def find_step(job: str, text: str) -> dict[str, Any]:
    (step,) = (step for step in JOBS[job]["steps"] if text in step.get("run", step.get("uses")))
    return step


def expand_command(step: dict[str, Any], search: str) -> list[str]:
    command = step["run"].replace("${{ matrix.arguments }}", SEARCHES[search])
    command = command.replace("${{ matrix.name }}", search)
    command = re.sub(r"\$\{\{ needs\.\w+\.result \}\}", "success", command)
    return shlex.split(Template(command).substitute(WORKFLOW["env"]))


def parse_command(command: list[str]) -> dict[str, Any]:
    """Return the parameters of a command, or raise an exception if it is not valid."""
    match command:
        case [".venv/bin/weaklink", name, *arguments]:
            return app.commands[name].make_context(name, arguments).params
        case [".venv/bin/python", "-m", "bench.papers", *arguments]:
            return measure.make_context("papers", arguments).params
        case [".venv/bin/python", "-m", "bench.findings.scoreboard", name, *arguments]:
            return scoreboard.main.commands[name].make_context(name, arguments).params
        case [".ci/install"] | ["sudo", "sysctl", *_]:
            return {}
        case ["make", target, *_] if f"\n{target}:" in (ROOT / "Makefile").read_text():
            return {}
    raise AssertionError(f"unknown command: {command}")


def parse_search(search: str) -> dict[str, Any]:
    return parse_command(expand_command(find_step("search", "matrix.arguments"), search))


def list_plan_files(search: str) -> list[Path]:
    names = parse_search(search)["plans"]
    return [path for name in names for path in find_plan_files(str(ROOT / name))]


def follow_links(start: Path) -> set[Path]:
    """Return the paths that a page refers to, directly or through other pages."""
    reached = {start}
    pages = [start]
    while pages:
        page = pages.pop()
        for link in re.findall(r'(?:href|src)="([^"]*)"', page.read_text()):
            url = urlsplit(html.unescape(link))
            if url.path and url.scheme in ("", "file"):
                target = (page.parent / unquote(url.path)).resolve()
                if target not in reached and target.suffix == ".html":
                    pages.append(target)
                reached.add(target)
    return reached


@pytest.mark.quick
@pytest.mark.parametrize("search", SEARCHES)
def test_commands_are_valid_and_end_before_their_timeout(search: str) -> None:
    for step in (step for job in JOBS.values() for step in job["steps"] if "run" in step):
        if max_time := parse_command(expand_command(step, search)).get("max_time"):
            assert parse_duration(max_time) < step["timeout-minutes"] * 60 * SECOND


@pytest.mark.quick
@pytest.mark.parametrize("system", ["craq", "raft", "zookeeper"])
def test_bundled_system_is_fuzzed(system: str) -> None:
    assert ["fuzz", system] in [arguments.split()[:2] for arguments in SEARCHES.values()]


@pytest.mark.quick
def test_chaos_has_all_plans_for_bundled_systems_and_time_to_run_them_live() -> None:
    plans = {path: read_plan(path) for path in list_plans_recursively(ROOT / "plans")}
    # The experiments are measurements for fixed seeds. The job `claims` and `make real` run them.
    bundled = {
        path: plan
        for path, plan in plans.items()
        if plan.system.name in REGISTRY and path.parent.name != "experiments"
    }
    for search in ("chaos-sim", "chaos-live"):
        assert sorted(list_plan_files(search)) == sorted(bundled)
    needed = sum(
        plan.time_limit + plan.final_read_delay + LIVE_RUN_OVERHEAD for plan in bundled.values()
    )
    assert 0 < needed < parse_duration(parse_search("chaos-live")["max_time"])


@pytest.mark.quick
def test_all_claims_are_measured() -> None:
    parameters = parse_command(shlex.split(find_step("claims", "bench.papers")["run"]))
    assert parameters["live"] and not parameters["names"]


@pytest.mark.quick
def test_whole_scoreboard_is_verified() -> None:
    command = find_step("scoreboard", "scoreboard verify")["run"]
    assert not parse_command(shlex.split(command))["plans"]


@pytest.mark.quick
def test_all_experiments_run() -> None:
    assert "plans/experiments" in find_step("claims", "weaklink run")["run"].split()


@pytest.mark.quick
@pytest.mark.parametrize("job", ["search", "claims", "scoreboard", "report"])
def test_results_are_always_uploaded(job: str) -> None:
    assert find_step(job, "upload-artifact")["if"] == "always()"


@pytest.mark.quick
def test_report_expects_every_job() -> None:
    other_jobs = [name for name in JOBS if name != "report"]
    assert JOBS["report"]["needs"] == other_jobs
    assert JOBS["report"]["if"] == "always()"
    merge = parse_command(shlex.split(find_step("report", "weaklink merge")["run"]))
    assert list(merge["job_result"]) == [
        f"{name}=${{{{ needs.{name}.result }}}}" for name in other_jobs
    ]

    artifact_name = find_step("search", "upload-artifact")["with"]["name"]
    artifacts = [artifact_name.replace("${{ matrix.name }}", name) for name in SEARCHES]
    download = find_step("report", "download-artifact")["with"]
    assert fnmatch.filter(artifacts, download["pattern"]) == artifacts
    assert list(merge["directories"]) == [f"{download['path']}/{name}" for name in artifacts]


@pytest.mark.quick
@pytest.mark.parametrize("job", ["search", "report"])
def test_job_starts_from_the_merged_results_of_the_last_night(job: str) -> None:
    saved_key = find_step("report", "cache/save")["with"]["key"]
    assert saved_key.startswith(find_step(job, "cache/restore")["with"]["restore-keys"])


def test_downloaded_triage_page_has_working_links_and_the_anomaly_plot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    workspace = tmp_path / "workspace"
    artifact = tmp_path.resolve() / "artifact"
    workspace.mkdir()
    with monkeypatch.context() as patch:
        patch.chdir(workspace)
        patch.setenv("GITHUB_RUN_ID", "1")
        patch.setenv("GITHUB_STEP_SUMMARY", str(tmp_path / "summary.md"))
        failure = ["toy-split-brain", "--set", "expect={}", "--driver", "sim", "--seed", "1"]
        assert main(["chaos", *failure, "--max-time", "0s", "--jobs", "1"]) == 1
        Path("results/index.html").unlink()  # A search that is killed does not write it.
        assert main(expand_command(find_step("search", "weaklink export"), "chaos-sim")[1:]) == 0
        uploaded = find_step("search", "upload-artifact")["with"]["path"]
        copy_artifact(workspace, uploaded, tmp_path / "artifacts/search-chaos-sim")
        download = find_step("report", "download-artifact")["with"]
        download_artifacts(tmp_path / "artifacts", download, workspace)
        shutil.rmtree("results")
        assert main(shlex.split(find_step("report", "weaklink merge")["run"])[1:]) == 1
        assert main(shlex.split(find_step("report", "weaklink github")["run"])[1:]) == 2
    copy_artifact(workspace, find_step("report", "upload-artifact")["with"]["path"], artifact)
    shutil.rmtree(workspace)

    linked = follow_links(artifact / "index.html")
    assert [path for path in linked if not (path.exists() and path.is_relative_to(artifact))] == []
    assert {"failure.md", "report.html"} <= {path.name for path in linked}
    assert re.search(r'<img [^>]*src="[^"]*\.png"', (artifact / "index.html").read_text())
    assert "search-chaos-live" in (artifact / "index.html").read_text()
