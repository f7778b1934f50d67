"""Tests of `weaklink github` and the example workflow, with a fake API and Actions runner."""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Collection, Iterator
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple
from urllib.parse import parse_qs, urlsplit

import pytest
import yaml
from markdown_it import MarkdownIt

from tests.support.github_artifacts import copy_artifact, download_artifacts
from tests.support.paths import ROOT
from tests.unit.harness.results.test_triage import (
    FAILS_OFTEN,
    LOST,
    NEVER_FAILS,
    PASS,
    STALE,
    START,
    write_campaign,
    write_run,
)
from weaklink.harness.base.log import log_warning
from weaklink.harness.cli.main import main
from weaklink.harness.cli.terminal import echo, echo_json
from weaklink.harness.publishing import github_api
from weaklink.harness.report.text import github as report
from weaklink.harness.results.job_status import JobStatus, MergedJob, stamp_workflow_run
from weaklink.harness.results.triage import load_triage

RESULTS = Path("results")
SUMMARY = Path("summary.md")
# `write_campaign` takes times in hours since START.
NOW_HOURS = (datetime.now(UTC) - START).total_seconds() / 3600
PNG = b"\x89PNG\r\n\x1a\n a picture"

Output = pytest.CaptureFixture[str]


class Refusal(NamedTuple):
    """An error with which the API answers one POST request, whether or not it has applied it."""

    path: str
    status: int
    message: str = ""
    headers: tuple[tuple[str, str], ...] = ()
    is_applied: bool = False


class FakeGitHub(HTTPServer):
    """The part of the REST API that Weaklink uses, for the repository me/store."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _GitHubRequestHandler)
        self.permissions = {"contents", "issues"}
        self.refusals: list[Refusal] = []
        self.objects: dict[str, Any] = {}
        self.refs: dict[str, str] = {}
        self.issues: list[dict[str, Any]] = []
        self.variables = {
            "GITHUB_API_URL": f"http://127.0.0.1:{self.server_port}",
            "GITHUB_SERVER_URL": "https://github.test",
            "GITHUB_REPOSITORY": "me/store",
        }

    def respond(self, path: str, query: dict[str, list[str]], payload: Any) -> tuple[int, Any]:
        if path.startswith("git/matching-refs/"):
            prefix = path.removeprefix("git/matching-")
            return 200, [{"ref": ref} for ref in self.refs if ref.startswith(prefix)]
        if payload is None:
            size = int(query["per_page"][0])
            page = int(query["page"][0])
            matching = [issue for issue in self.issues if issue["state"] == query["state"][0]]
            return 200, matching[size * (page - 1) : size * page]
        if ("issues" if path == "issues" else "contents") not in self.permissions:
            return 403, {"message": "Resource not accessible by integration"}
        if path == "issues":
            return 201, self.create_issue(**payload)
        if path == "git/refs":
            if payload["ref"] in self.refs:
                return 422, {"message": "Reference already exists"}
            self.refs[payload["ref"]] = payload["sha"]
            return 201, {}
        sha = hashlib.sha1(json.dumps(payload).encode()).hexdigest()
        self.objects[sha] = payload
        return 201, {"sha": sha}

    def create_issue(self, title: str, body: str | None) -> dict[str, Any]:
        url = f"https://github.test/me/store/issues/{len(self.issues) + 1}"
        self.issues.append({"title": title, "body": body, "state": "open", "html_url": url})
        return self.issues[-1]

    def fetch_images(self, markdown: str) -> list[bytes]:
        """Return the content of each image that `markdown` embeds."""
        images = []
        for url in re.findall(r'<img src="(.*?)"', MarkdownIt().render(markdown)):
            match = re.fullmatch(r"https://github.test/me/store/blob/(\w+)/(.+)\?raw=true", url)
            assert match and match[1] in self.refs.values()
            tree = self.objects[self.objects[match[1]]["tree"]]["tree"]
            (sha,) = (entry["sha"] for entry in tree if entry["path"] == match[2])
            images.append(base64.b64decode(self.objects[sha]["content"]))
        return images


class _GitHubRequestHandler(BaseHTTPRequestHandler):
    server: FakeGitHub

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        path = url.path.removeprefix("/repos/me/store/")
        refusals = self.server.refusals
        refusal = refusals.pop(0) if body and refusals and refusals[0].path == path else None
        if self.headers["Authorization"] != "Bearer ghs_token":
            refusal = Refusal(path, 401, "Bad credentials")
        if refusal is None or refusal.is_applied:
            status, response = self.server.respond(
                path, parse_qs(url.query), json.loads(body or "null")
            )
        if refusal:
            status, response = refusal.status, {"message": refusal.message}
        self.send_response(status)
        for name, value in refusal.headers if refusal else ():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(json.dumps(response).encode())

    do_POST = do_GET

    def log_message(self, format: str, *args: Any) -> None:
        pass


@pytest.fixture
def github(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeGitHub]:
    """Start the fake API, and set up an Actions job's environment in an empty directory."""
    monkeypatch.chdir(tmp_path)
    with FakeGitHub() as server:
        job = {"GITHUB_TOKEN": "ghs_token", "GITHUB_RUN_ID": "7", "GITHUB_STEP_SUMMARY": SUMMARY}
        for name, value in {**server.variables, **job, "NO_PROXY": "127.0.0.1"}.items():
            monkeypatch.setenv(name, str(value))
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def record_session(days_ago: int, runs: dict[str, int]) -> None:
    write_campaign(RESULTS, NOW_HOURS - 24 * days_ago - 1, {"a": runs})
    if days_ago == 0:
        stamp_workflow_run(RESULTS)
    for run_dir in RESULTS.glob("a/*"):
        (run_dir / "anomalies").mkdir(exist_ok=True)
        (run_dir / "anomalies/1.png").write_bytes(PNG)


def run_github_command(*options: str, code: int = 0) -> str:
    SUMMARY.unlink(missing_ok=True)
    assert main(["github", *options]) == code
    return SUMMARY.read_text()


def test_summary_lists_all_failures_but_annotates_only_new_ones(
    github: FakeGitHub, capsys: Output
) -> None:
    record_session(1, {LOST: 10, "kv: fixed": 50, PASS: 40})
    record_session(0, {LOST: 10, STALE: 1, PASS: 89})
    summary = run_github_command("--upload-images")
    assert summary.startswith("## Failures: 1 new, 1 ongoing, 1 resolved\n")
    assert re.findall("^### (New|Ongoing): (.*)", summary, re.MULTILINE) == [
        ("New", STALE),
        ("Ongoing", LOST),
    ]
    assert "- **Resolved:** kv: fixed" in summary and "| 100 | 89 | 11 | 0 | 0 |" in summary
    assert github.fetch_images(summary) == [PNG, PNG] and not github.issues
    (annotation,) = capsys.readouterr().out.splitlines()
    assert annotation.startswith("::error title=New%3A kv%3A linearizable%3A read returned #::Seen")


def test_failure_gets_one_issue_and_another_if_it_regresses_after_close(
    github: FakeGitHub,
) -> None:
    record_session(0, FAILS_OFTEN)
    for _ in range(2):
        summary = run_github_command("--issues")
    (issue,) = github.issues
    assert f"[Issue]({issue['html_url']})" in summary
    assert issue["html_url"] in (RESULTS / "index.html").read_text()
    shutil.rmtree(RESULTS / "sessions")
    shutil.rmtree(RESULTS / "a")
    for days_ago, runs in ((2, FAILS_OFTEN), (1, NEVER_FAILS), (0, FAILS_OFTEN)):
        record_session(days_ago, runs)
    assert "### Regressed" in run_github_command("--issues") and len(github.issues) == 1
    issue["state"] = "closed"
    run_github_command("--issues")
    assert f"[reported before]({issue['html_url']})" in github.issues[1]["body"]


def test_manually_filed_issue_is_recognized_across_pages(github: FakeGitHub) -> None:
    record_session(0, FAILS_OFTEN)
    (text,) = (
        token.content
        for token in MarkdownIt().parse(run_github_command())
        if token.info == "markdown"
    )
    for _ in range(150):
        github.create_issue("another", None)
    manual_issue = github.create_issue("in my own words", f"Look:\n\n{text}")
    assert manual_issue["html_url"] in run_github_command("--issues") and len(github.issues) == 151


def test_issues_are_capped_per_call_and_not_filed_for_run_errors(github: FakeGitHub) -> None:
    write_run(RESULTS, NOW_HOURS - 2, "kv: error", "b", exit_code=255)
    record_session(0, {f"kv: bug {letter}": 1 for letter in "abcdefg"})
    run_github_command("--issues")
    assert len(github.issues) == 5
    run_github_command("--issues")
    assert sorted(issue["title"] for issue in github.issues) == [f"kv: bug {x}" for x in "abcdefg"]


def test_permission_error_is_reported_and_summary_is_still_written(
    github: FakeGitHub, capsys: Output
) -> None:
    record_session(0, FAILS_OFTEN)
    github.permissions = {"issues"}
    summary = run_github_command("--upload-images", "--issues", code=255)
    assert "contents: write" in summary and "### New" in summary and len(github.issues) == 1
    assert "403" in capsys.readouterr().err


@pytest.fixture
def delays(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Record the client's waits, which then take no time."""
    waits: list[float] = []
    monkeypatch.setattr(github_api, "time", SimpleNamespace(sleep=waits.append, time=time.time))
    return waits


@pytest.mark.parametrize(
    ("refusal", "delay"),
    [
        (Refusal("git/blobs", 502), 1),
        (Refusal("git/refs", 502, is_applied=True), 1),
        (Refusal("issues", 502), 1),
        (Refusal("issues", 504, is_applied=True), 1),
        (Refusal("issues", 403, "secondary rate limit", (("Retry-After", "7"),)), 7),
        (Refusal("issues", 403, "You have exceeded a secondary rate limit"), 60),
        (Refusal("git/trees", 429), 60),
    ],
)
def test_passing_error_is_retried_without_a_second_issue(
    github: FakeGitHub, delays: list[float], refusal: Refusal, delay: int
) -> None:
    record_session(0, FAILS_OFTEN)
    github.refusals = [refusal]
    summary = run_github_command("--upload-images", "--issues")
    (issue,) = github.issues
    assert issue["html_url"] in summary and github.fetch_images(summary) == [PNG]
    assert delays == [delay]


@pytest.mark.parametrize(
    ("refusal", "cause", "retries"),
    [
        (Refusal("issues", 410, "Issues are disabled for this repo"), "turned off", 0),
        (Refusal("issues", 502), "returned 502", 3),
        (Refusal("issues", 403, headers=(("Retry-After", "3600"),)), "too many requests", 0),
    ],
)
def test_lasting_error_names_its_cause(
    github: FakeGitHub, delays: list[float], refusal: Refusal, cause: str, retries: int
) -> None:
    record_session(0, FAILS_OFTEN)
    github.refusals = [refusal] * 10
    summary = run_github_command("--issues", code=255)
    assert cause in summary and "issues: write" not in summary and len(delays) == retries


@pytest.mark.parametrize("count", [1, 9, 12])
def test_failures_come_first_and_no_annotation_is_dropped(github: FakeGitHub, count: int) -> None:
    record_session(0, {f"kv: bug {letter}": 1 for letter in "abcdefghijkl"[:count]})
    triage = load_triage(RESULTS)
    jobs = tuple(MergedJob(name, exit_code=1) for name in ("a", "b", "c"))
    status = JobStatus(True, missing_shards=("Shard 3 is missing.",), merged_jobs=jobs)
    *failures, rest = report.format_annotations(triage, status)
    assert len(failures) == min(count, 9) and all("title=New" in line for line in failures)
    assert "Shard 3" in rest and "job c failed" in rest and ("3 more" in rest) == (count == 12)
    summary = report.format_job_summary(triage, report.GitHubLinks(), [], status)
    assert summary.rindex("### New") < summary.index("Shard 3") < summary.index("job a failed")


def test_stale_results_are_rejected(github: FakeGitHub, capsys: Output) -> None:
    record_session(1, FAILS_OFTEN)
    assert run_github_command("--issues", code=2).startswith("## The search did not run")
    assert "title=New" not in capsys.readouterr().out and not github.issues


def test_results_cannot_inject_commands_or_upload_linked_files(
    github: FakeGitHub, capsys: Output
) -> None:
    hostile_text = "100%\n::add-mask::x\r![a](http://x) <img src=y> @everyone"
    run_dir = write_run(RESULTS, NOW_HOURS, summary=hostile_text)
    stamp_workflow_run(RESULTS)
    Path("private.png").write_bytes(PNG)
    (run_dir / "anomalies").mkdir()
    (run_dir / "anomalies/1.png").symlink_to(Path("private.png").resolve())
    page = MarkdownIt().render(run_github_command("--upload-images"))
    assert not re.search("<img|@everyone", page) and not github.objects
    assert len(capsys.readouterr().out.splitlines()) == 1


class FakeActionsRunner:
    """Runs the jobs of the example workflow, each in a new workspace.

    Actions are emulated as documented, and `sudo` does nothing. With `installs`, `setup-python`
    creates a virtual environment that later jobs reuse. Otherwise they use this copy of Weaklink.
    """

    def __init__(
        self, directory: Path, repository: Path, github: FakeGitHub, *, installs: bool
    ) -> None:
        self._installs = installs
        self._directory = directory
        self._repository = repository
        self._github = github
        self._caches: dict[str, Path] = {}
        self._run_id = 0
        (directory / "bin").mkdir(parents=True)
        (directory / "bin/sudo").symlink_to(str(shutil.which("true")))
        if not installs:
            python = directory / "bin/python"  # The workflow runs it only as `python -m venv`.
            python.write_text(f'#!/bin/sh\nexec {sys.executable} "$@" --without-pip\n')
            python.chmod(0o755)
            (directory / "bin/pip").symlink_to(str(shutil.which("true")))
            (directory / "bin/weaklink").symlink_to(Path(sys.executable).with_name("weaklink"))

    def run_workflow(self, lost_shards: Collection[int] = ()) -> list[str]:
        """Run all jobs except those of `lost_shards`, and return the names of the failed steps."""
        self._run_id += 1
        self.artifacts = self._directory / f"{self._run_id}-artifacts"
        workflow = yaml.safe_load((self._repository / ".github/workflows/weaklink.yml").read_text())
        shards = workflow["jobs"]["search"]["strategy"]["matrix"]["shard"]
        failed = []
        for shard in shards:
            if shard not in lost_shards:
                context = {"matrix.shard": str(shard), "strategy.job-total": str(len(shards))}
                failed += self._run_job(workflow, "search", context)
        context = {"needs.search.result": "failure" if failed or lost_shards else "success"}
        failed += self._run_job(workflow, "report", context)
        return list(dict.fromkeys(failed))

    def _run_job(self, workflow: dict[str, Any], name: str, context: dict[str, str]) -> list[str]:
        job = workflow["jobs"][name]
        self.job_dir = self._directory / f"{self._run_id}-{name}{context.get('matrix.shard', '')}"
        self.log = ""
        (self.job_dir / "work").mkdir(parents=True)
        self._context = context | {f"env.{name}": value for name, value in workflow["env"].items()}
        self._context |= {"github.run_id": str(self._run_id), "github.run_attempt": "1"}
        self._context |= {"github.token": "ghs_token", "secrets.TOKEN": "t0p-s3cret"}
        self._environment = {**os.environ, **workflow["env"], "GITHUB_RUN_ID": str(self._run_id)}
        self._environment |= {"GITHUB_STEP_SUMMARY": str(self.job_dir / SUMMARY)}
        self._environment["GITHUB_ACTIONS"] = "true"
        self._environment["GITHUB_PATH"] = str(self.job_dir / "path")
        self._environment["RUNNER_TEMP"] = str(self.job_dir / "temp")
        self._environment["PATH"] = f"{self._directory}/bin:{os.defpath}"
        del self._environment["GITHUB_TOKEN"]
        if (self._directory / "python/bin/weaklink").exists():
            self._environment["WEAKLINK"] = "weaklink"  # Given a URL, pip would compile it again.
        permissions = job.get("permissions", workflow["permissions"])
        self._github.permissions = {k for k, v in permissions.items() if v == "write"}
        failed: list[str] = []
        for step in map(dict, job["steps"]):
            condition = step.pop("if", "")
            should_run = condition == "${{ !cancelled() }}" or not failed
            if match := re.fullmatch(r"contains\((.*), '(.*)'\)", condition):
                should_run = should_run and match[2] in self._context[match[1]]
            if should_run and self._run_step(self._expand_expressions(step)) != 0:
                failed.append(step["name"])
        return failed

    def _expand_expressions(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {name: self._expand_expressions(part) for name, part in value.items()}
        return re.sub(r"\$\{\{ (.*?) \}\}", lambda match: self._context[match[1]], str(value))

    def _run_step(self, step: dict[str, Any]) -> int:
        workspace = self.job_dir / "work"
        inputs = step.get("with", {})
        if "run" in step:
            environment = self._environment | step.get("env", {})
            added_paths = Path(environment["GITHUB_PATH"])
            added_paths.touch()
            for directory in added_paths.read_text().splitlines():
                environment["PATH"] = f"{directory}:{environment['PATH']}"
            command = ["bash", "-e", "-c", step["run"]]
            process = subprocess.run(
                command, cwd=workspace, env=environment, capture_output=True, text=True
            )
            sys.stdout.write(process.stdout + process.stderr)
            self.log += process.stdout
            return process.returncode
        match step["uses"].partition("@")[0].removeprefix("actions/"):
            case "checkout":
                shutil.copytree(self._repository, workspace, dirs_exist_ok=True)
            case "setup-python":
                environment_dir = self._directory / "python"
                if self._installs and not environment_dir.exists():
                    subprocess.run([sys.executable, "-m", "venv", environment_dir], check=True)
                self._environment["PATH"] = (
                    f"{self._directory}/python/bin:{self._environment['PATH']}"
                )
            case "cache/restore":
                for key in [key for key in self._caches if key.startswith(inputs["restore-keys"])][
                    -1:
                ]:
                    shutil.copytree(self._caches[key], workspace / inputs["path"], symlinks=True)
            case "cache/save":
                assert inputs["key"] not in self._caches  # Cache entries are immutable.
                self._caches[inputs["key"]] = self.job_dir / "cache"
                shutil.copytree(workspace / inputs["path"], self.job_dir / "cache", symlinks=True)
            case "upload-artifact":
                copy_artifact(workspace, inputs["path"], self.artifacts / inputs["name"])
            case "download-artifact":
                download_artifacts(self.artifacts, inputs, workspace)
            case action:
                raise AssertionError(f"no such action: {action}")
        return 0


def create_repository(plan: str, replacements: dict[str, str]) -> Path:
    """Create a user's repository with a plan, and the example workflow with some edits."""
    store = Path("store").resolve()
    (store / ".github/workflows").mkdir(parents=True)
    (store / "plans").mkdir()
    (store / "plans/store.yaml").write_text(plan)
    workflow = (ROOT / "docs/examples/weaklink.yml").read_text()
    for old, new in {
        "--upload-images  #": "--upload-images --issues  #",
        "job-total }}\n": ('job-total }}\n        env: {TOKEN: "${{ secrets.TOKEN }}"}\n'),
        **replacements,
    }.items():
        assert old in workflow
        workflow = workflow.replace(old, new)
    (store / ".github/workflows/weaklink.yml").write_text(workflow)
    return store


FORGETFUL_SERVER = """
import importlib.util, os, sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

assert not importlib.util.find_spec("msgspec"), "the program sees Weaklink's dependencies"

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers["Content-Length"] or 0))
        self.send_response(404 if self.command == "GET" else 204)
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_PUT = do_GET

with open(f"{sys.argv[1]}:{sys.argv[2]}.log", "w") as log:
    log.write(os.environ["KEY"])
ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"""
FORGETFUL_PLAN = """
system:
  command: [python3, server.py, "{address}", "{client}", "{data}"]
  environment: {KEY: "${TOKEN}"}
  client:
    http:
      read: {get: "/{key}", not_found_on: 404}
      write: {put: "/{key}", text: "{value}"}
driver: live
nodes: 1
workload: register
time_limit: 1s
recovery_time: 5s
rate: 30
"""


@pytest.mark.live
@pytest.mark.timeout(900)
def test_example_workflow_reports_whatever_shards_survive(github: FakeGitHub) -> None:
    search = "chaos plans/store.yaml --max-time 0s --jobs 1"
    store = create_repository(FORGETFUL_PLAN, {"fuzz plans/store.yaml --max-time 15m": search})
    (store / "server.py").write_text(FORGETFUL_SERVER)
    runner = FakeActionsRunner(Path("runner").resolve(), store, github, installs=False)

    def list_runs(artifact: str) -> set[str]:
        plans = (runner.artifacts / artifact).rglob("plan.yaml")
        return {plan.parent.name for plan in plans}

    assert runner.run_workflow(lost_shards=[1, 2]) == ["Merge the results", "Publish the summary"]
    assert "left no results" in (runner.job_dir / SUMMARY).read_text() and not github.issues

    runner.run_workflow(lost_shards=[1])
    summary = (runner.job_dir / SUMMARY).read_text()
    assert "### New" in summary and "Shard 1 is missing" in summary and github.issues
    assert github.fetch_images(summary) and "\n::error title=New" in runner.log
    first_runs = list_runs("results-1")
    assert first_runs and first_runs == list_runs("shard-2")

    assert runner.run_workflow() == ["Search for bugs", "Merge the results"]
    summary = (runner.job_dir / SUMMARY).read_text()
    assert "### Ongoing" in summary and "missing" not in summary.partition("\n")[0]
    new_runs = list_runs("shard-1") | list_runs("shard-2")
    assert new_runs.isdisjoint(first_runs) and list_runs("results-1") == first_runs | new_runs
    logs = list(runner.artifacts.glob("results-1/*/*/n1/*%3A*.log"))
    assert logs and {log.read_text() for log in logs} == {"${TOKEN}"}


@pytest.mark.real
@pytest.mark.timeout(3600)
def test_example_workflow_installs_from_an_archive_and_tracks_a_failure(github: FakeGitHub) -> None:
    plan = (ROOT / "docs/examples/kvd.yaml").read_text().replace("docs/examples/", "")
    plan = plan.replace("  timeout:", "  environment: {KEY: '${TOKEN}'}\n  timeout:")
    replacements = {
        "git+https://github.com/OWNER/weaklink": "./weaklink.tar.gz",
        "--max-time 15m": "--driver sim --seed 0 --max-time 1ms",  # Exactly one run.
    }
    store = create_repository(plan, replacements)
    shutil.copy(ROOT / "docs/examples/kvd.py", store)
    archive = ["git", "archive", "--prefix", "weaklink/", "--output", store / "weaklink.tar.gz"]
    subprocess.run([*archive, "HEAD"], cwd=ROOT, check=True)
    runner = FakeActionsRunner(Path("runner").resolve(), store, github, installs=True)

    def run_nightly_job(bug: str) -> tuple[list[str], str]:
        (store / "plans/store.yaml").write_text(plan.replace("${BUG:-}", bug))
        failed = runner.run_workflow()
        return failed, (runner.job_dir / SUMMARY).read_text()

    failed, summary = run_nightly_job("stale")
    assert (
        failed == ["Search for bugs", "Merge the results"]
        and "### New" in summary
        and "\n::error title=New" in runner.log
    )
    plots = {path.read_bytes() for path in runner.artifacts.glob("results-1/*/*/anomalies/*.png")}
    assert github.fetch_images(summary) and set(github.fetch_images(summary)) <= plots
    issues = len(github.issues)
    assert issues and github.fetch_images(github.issues[0]["body"])
    assert "## The operations that contradict each other" in github.issues[0]["body"]
    files = [path for path in runner.job_dir.glob("cache/**/*") if path.is_file()]
    assert (runner.artifacts / "results-1/index.html").exists()
    assert not [path for path in files if b"t0p-s3cret" in path.read_bytes()]

    failed, summary = run_nightly_job("stale")
    assert failed == ["Search for bugs", "Merge the results"]
    assert "### Ongoing" in summary and "### New" not in summary
    assert "::error title" not in runner.log and len(github.issues) == issues

    failed, summary = run_nightly_job("")
    assert not failed and "**Not seen:**" in summary and "Ongoing" not in summary


@pytest.mark.parametrize("in_actions", [True, False])
def test_output_of_a_node_stays_text(
    in_actions: bool,
    capsys: Output,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("GITHUB_ACTIONS", str(in_actions).lower())
    text = "::error::a\n \t::add-mask::b\nsaid ##[error]c\n::1 std::map"
    echo(text)
    echo_json(text)
    log_warning(text)
    *lines, in_json = capsys.readouterr().out.splitlines()
    assert json.loads(in_json) == text and "##[" not in in_json
    if in_actions:
        for line in (*lines, *caplog.messages[0].splitlines()):
            assert not (line.lstrip().startswith("::") or "##[" in line)
    else:
        assert "\n".join(lines) == text


def test_summary_warns_when_no_run_passed(tmp_path: Path) -> None:
    write_run(tmp_path, NOW_HOURS, PASS, exit_code=2)
    assert report.format_job_summary(load_triage(tmp_path), report.GitHubLinks(), []).startswith(
        "## No run passed"
    )
