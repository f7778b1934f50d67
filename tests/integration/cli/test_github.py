"""A night in GitHub: `weaklink github` against a stand-in for its API, and the workflow of
docs/examples with its steps run as a runner runs them."""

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
from collections.abc import Iterator
from datetime import UTC, datetime
from fnmatch import fnmatch
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
import yaml
from markdown_it import MarkdownIt

from tests.support.paths import ROOT
from tests.unit.harness.store.test_triage import (
    LOST,
    NEVER,
    OFTEN,
    PASS,
    STALE,
    START,
    campaign,
    run,
)
from weaklink.harness.cli.main import main
from weaklink.harness.report import github as report
from weaklink.harness.store.triage import morning

RESULTS, SUMMARY = Path("results"), Path("summary.md")
NOW = (datetime.now(UTC) - START).total_seconds() / 3600  # in the hours of `campaign`
PNG = b"\x89PNG\r\n\x1a\n a picture"

Output = pytest.CaptureFixture[str]


class GitHub(HTTPServer):
    """As much of the REST API as is asked, for the repository me/store."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.permissions = {"contents", "issues"}
        self.objects: dict[str, Any] = {}
        self.refs: dict[str, str] = {}
        self.issues: list[dict[str, Any]] = []
        self.variables = {
            "GITHUB_API_URL": f"http://127.0.0.1:{self.server_port}",
            "GITHUB_SERVER_URL": "https://github.test",
            "GITHUB_REPOSITORY": "me/store",
        }

    def answer(self, path: str, query: dict[str, list[str]], sent: Any) -> tuple[int, Any]:
        if sent is None:
            size, page = int(query["per_page"][0]), int(query["page"][0])
            found = [one for one in self.issues if one["state"] == query["state"][0]]
            return 200, found[size * (page - 1) : size * page]
        if ("issues" if path == "issues" else "contents") not in self.permissions:
            return 403, {"message": "Resource not accessible by integration"}
        if path == "issues":
            return 201, self.file(**sent)
        if path == "git/refs":
            self.refs[sent["ref"]] = sent["sha"]
            return 201, {}
        sha = hashlib.sha1(json.dumps(sent).encode()).hexdigest()
        self.objects[sha] = sent
        return 201, {"sha": sha}

    def file(self, title: str, body: str | None) -> dict[str, Any]:
        address = f"https://github.test/me/store/issues/{len(self.issues) + 1}"
        self.issues.append({"title": title, "body": body, "state": "open", "html_url": address})
        return self.issues[-1]

    def pictures(self, markdown: str) -> list[bytes]:
        """What a browser gets for the pictures of a text."""
        pictures = []
        for address in re.findall(r'<img src="(.*?)"', MarkdownIt().render(markdown)):
            found = re.fullmatch(r"https://github.test/me/store/blob/(\w+)/(.+)\?raw=true", address)
            assert found and found[1] in self.refs.values()
            tree = self.objects[self.objects[found[1]]["tree"]]["tree"]
            (sha,) = (entry["sha"] for entry in tree if entry["path"] == found[2])
            pictures.append(base64.b64decode(self.objects[sha]["content"]))
        return pictures


class _Handler(BaseHTTPRequestHandler):
    server: GitHub

    def do_GET(self) -> None:
        url, body = urlsplit(self.path), self.rfile.read(int(self.headers["Content-Length"] or 0))
        code, answer = 401, {"message": "Bad credentials"}
        if self.headers["Authorization"] == "Bearer ghs_token":
            path = url.path.removeprefix("/repos/me/store/")
            code, answer = self.server.answer(path, parse_qs(url.query), json.loads(body or "null"))
        self.send_response(code)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    do_POST = do_GET

    def log_message(self, format: str, *args: Any) -> None:
        pass


@pytest.fixture
def github(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[GitHub]:
    """A job of that repository, in an empty folder."""
    monkeypatch.chdir(tmp_path)
    with GitHub() as server:
        job = {"GITHUB_TOKEN": "ghs_token", "GITHUB_RUN_ID": "7", "GITHUB_STEP_SUMMARY": SUMMARY}
        for name, value in {**server.variables, **job, "NO_PROXY": "127.0.0.1"}.items():
            monkeypatch.setenv(name, str(value))
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def night(days_ago: int, runs: dict[str, int]) -> None:
    campaign(RESULTS, NOW - 24 * days_ago - 1, {"a": runs})
    for folder in RESULTS.glob("a/*"):
        (folder / "anomalies").mkdir(exist_ok=True)
        (folder / "anomalies/1.png").write_bytes(PNG)


def told(*options: str, code: int = 0) -> str:
    SUMMARY.unlink(missing_ok=True)
    assert main(["github", *options]) == code
    return SUMMARY.read_text()


def test_the_summary_has_all_causes_and_only_new_ones_are_annotations(
    github: GitHub, capsys: Output
) -> None:
    night(1, {LOST: 10, "kv: mended": 50, PASS: 40})
    night(0, {LOST: 10, STALE: 1, PASS: 89})
    summary = told("--pictures")
    assert summary.startswith("## 1 new, 1 still there, 1 gone\n")
    assert re.findall("^### (New|Still there): (.*)", summary, re.MULTILINE) == [
        ("New", STALE),
        ("Still there", LOST),
    ]
    assert "- **Gone:** kv: mended" in summary and "| 100 | 89 | 11 | 0 | 0 |" in summary
    assert github.pictures(summary) == [PNG, PNG] and not github.issues
    (annotation,) = capsys.readouterr().out.splitlines()
    assert annotation.startswith("::error title=New%3A kv%3A linearizable%3A read returned #::Seen")


def test_a_cause_gets_one_issue_and_another_when_it_is_back_after_that_was_closed(
    github: GitHub,
) -> None:
    night(0, OFTEN)
    for _ in range(2):
        summary = told("--issues")
    (issue,) = github.issues
    assert f"[Its issue]({issue['html_url']})" in summary
    assert issue["html_url"] in (RESULTS / "index.html").read_text()
    shutil.rmtree(RESULTS / "nights")
    shutil.rmtree(RESULTS / "a")
    for days_ago, runs in ((2, OFTEN), (1, NEVER), (0, OFTEN)):
        night(days_ago, runs)
    assert "### Back" in told("--issues") and len(github.issues) == 1
    issue["state"] = "closed"
    told("--issues")
    assert f"[reported before]({issue['html_url']})" in github.issues[1]["body"]


def test_an_issue_that_was_filed_by_hand_is_recognized_among_many(github: GitHub) -> None:
    night(0, OFTEN)
    (text,) = (one.content for one in MarkdownIt().parse(told()) if one.info == "markdown")
    for _ in range(150):
        github.file("another", None)
    ours = github.file("in my own words", f"Look:\n\n{text}")
    assert ours["html_url"] in told("--issues") and len(github.issues) == 151


def test_issue_filed_under_a_former_signature_is_recognized(github: GitHub) -> None:
    night(0, {STALE: 1})
    (RESULTS / "failures.json").write_text(
        json.dumps({STALE: {"first": "", "former_signatures": ["old"]}})
    )
    existing = github.file("filed by an earlier release", report.mark("old"))
    assert existing["html_url"] in told("--issues") and len(github.issues) == 1


def test_a_night_files_few_issues_and_none_without_a_verdict(github: GitHub) -> None:
    run(RESULTS, NOW - 2, "kv: broke off", "b", exit=255)
    night(0, {f"kv: bug {letter}": 1 for letter in "abcdefg"})
    told("--issues")
    assert len(github.issues) == 5
    told("--issues")
    assert sorted(issue["title"] for issue in github.issues) == [f"kv: bug {x}" for x in "abcdefg"]


def test_what_github_refuses_is_said_and_costs_no_summary(github: GitHub, capsys: Output) -> None:
    night(0, OFTEN)
    github.permissions = {"issues"}
    summary = told("--pictures", "--issues", code=255)
    assert "contents: write" in summary and "### New" in summary and len(github.issues) == 1
    assert "403" in capsys.readouterr().err


def test_yesterday_is_not_told_as_news(github: GitHub, capsys: Output) -> None:
    night(1, OFTEN)
    assert main(["github", "--issues"]) == 254
    assert "nothing has run since" in capsys.readouterr().err and not github.issues


def test_results_give_no_orders_and_lead_to_no_other_file(github: GitHub, capsys: Output) -> None:
    words = "100%\n::add-mask::x\r![a](http://x) <img src=y> @everyone"
    folder = run(RESULTS, NOW, headline=words)
    Path("private.png").write_bytes(PNG)
    (folder / "anomalies").mkdir()
    (folder / "anomalies/1.png").symlink_to(Path("private.png").resolve())
    page = MarkdownIt().render(told("--pictures"))
    assert not re.search("<img|@everyone", page) and not github.objects
    assert len(capsys.readouterr().out.splitlines()) == 1


class Runner:
    """Runs the steps of a job, each time in a new workspace. Actions do what their pages say; the
    Python is a new environment, which later jobs use again. `sudo` does nothing."""

    def __init__(self, folder: Path, repository: Path, github: GitHub) -> None:
        self._folder, self._repository, self._github = folder, repository, github
        self._caches: dict[str, Path] = {}
        self.jobs = 0
        (folder / "bin").mkdir(parents=True)
        (folder / "bin/sudo").symlink_to(str(shutil.which("true")))

    def job(self) -> dict[str, int]:
        """The exit code of each step that ran, by its name."""
        self.jobs += 1
        self.here = self._folder / str(self.jobs)
        self.log, codes = "", {}
        (self.here / "work").mkdir(parents=True)
        flow = yaml.safe_load((self._repository / ".github/workflows/weaklink.yml").read_text())
        self._context = {f"env.{name}": value for name, value in flow["env"].items()}
        self._context |= {"github.run_id": str(self.jobs), "github.run_attempt": "1"}
        self._context |= {"github.token": "ghs_token", "secrets.TOKEN": "t0p-s3cret"}
        self._environment = {**os.environ, **flow["env"], "GITHUB_RUN_ID": str(self.jobs)}
        self._environment |= {"GITHUB_STEP_SUMMARY": str(self.here / SUMMARY)}
        self._environment["PATH"] = f"{self._folder}/bin:{os.defpath}"
        del self._environment["GITHUB_TOKEN"]
        self._github.permissions = {k for k, v in flow["permissions"].items() if v == "write"}
        for step in flow["jobs"]["night"]["steps"]:
            if step.pop("if", "") == "${{ !cancelled() }}" or not any(codes.values()):
                codes[step.get("name") or step["uses"]] = self._step(self._filled(step))
        return codes

    def _filled(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {name: self._filled(part) for name, part in value.items()}
        return re.sub(r"\$\{\{ (.*?) \}\}", lambda found: self._context[found[1]], str(value))

    def _step(self, step: dict[str, Any]) -> int:
        work, given = self.here / "work", step.get("with", {})
        if "run" in step:
            environment = self._environment | step.get("env", {})
            command = ["bash", "-e", "-c", step["run"]]
            done = subprocess.run(
                command, cwd=work, env=environment, capture_output=True, text=True
            )
            sys.stdout.write(done.stdout + done.stderr)
            self.log += done.stdout
            return done.returncode
        match step["uses"].partition("@")[0].removeprefix("actions/"):
            case "checkout":
                shutil.copytree(self._repository, work, dirs_exist_ok=True)
            case "setup-python":
                subprocess.run([sys.executable, "-m", "venv", self._folder / "python"], check=True)
                self._environment["PATH"] = f"{self._folder}/python/bin:{self._environment['PATH']}"
            case "cache/restore":
                for key in [key for key in self._caches if key.startswith(given["restore-keys"])][
                    -1:
                ]:
                    shutil.copytree(self._caches[key], work / given["path"], symlinks=True)
            case "cache/save":
                assert given["key"] not in self._caches  # a cache cannot be changed
                self._caches[given["key"]] = self.here / "cache"
                shutil.copytree(work / given["path"], self.here / "cache", symlinks=True)
            case "upload-artifact":
                top, *left_out = given["path"].split()

                def ignore(folder: str, names: list[str]) -> list[str]:
                    inner = Path(folder).relative_to(work)
                    paths = {name: f"!{inner / name}" for name in names}
                    return [n for n in names if any(fnmatch(paths[n], it) for it in left_out)]

                shutil.copytree(work / top, self.here / "artifact", ignore=ignore)
            case action:
                raise AssertionError(f"no such action: {action}")
        return 0


@pytest.mark.real
@pytest.mark.timeout(3600)
def test_a_stranger_copies_the_workflow_and_has_three_nights(github: GitHub) -> None:
    store = Path("store").resolve()
    (store / ".github/workflows").mkdir(parents=True)
    (store / "plans").mkdir()
    shutil.copy(ROOT / "docs/examples/kvd.py", store)
    plan = (ROOT / "docs/examples/kvd.yaml").read_text().replace("docs/examples/", "")
    plan = plan.replace("  timeout:", "  environment: {KEY: '${TOKEN}'}\n  timeout:")
    flow = (ROOT / "docs/examples/weaklink.yml").read_text()
    for old, new in {
        "git+https://github.com/OWNER/weaklink": f"git+file://{ROOT}",
        "--budget 30m": "--driver sim --seed 0 --budget 1ms",  # one run, on any machine
        "--pictures  #": "--pictures --issues  #",
        "env.HUNT }}\n": 'env.HUNT }}\n        env: {TOKEN: "${{ secrets.TOKEN }}"}\n',
    }.items():
        assert old in flow
        flow = flow.replace(old, new)
    (store / ".github/workflows/weaklink.yml").write_text(flow)
    runner = Runner(Path("runner").resolve(), store, github)

    def a_night(bug: str) -> tuple[list[str], str]:
        (store / "plans/store.yaml").write_text(plan.replace("${BUG:-}", bug))
        failed = [name for name, code in runner.job().items() if code]
        return failed, (runner.here / SUMMARY).read_text()

    failed, summary = a_night("stale")
    assert failed == ["Hunt"] and "### New" in summary and "\n::error title=New" in runner.log
    pictures = {path.read_bytes() for path in runner.here.glob("artifact/*/*/anomalies/*.png")}
    assert github.pictures(summary) and {*github.pictures(summary)} <= pictures
    issues = len(github.issues)
    assert issues and github.pictures(github.issues[0]["body"])
    assert "## The operations that contradict each other" in github.issues[0]["body"]
    files = [path for path in runner.here.glob("cache/**/*") if path.is_file()]
    assert (runner.here / "artifact/index.html").exists()
    assert not [path for path in files if b"t0p-s3cret" in path.read_bytes()]

    failed, summary = a_night("stale")
    assert failed == ["Hunt"] and "### Still there" in summary and "### New" not in summary
    assert "::error" not in runner.log and len(github.issues) == issues

    failed, summary = a_night("")
    assert not failed and "**Not seen:**" in summary and "Still there" not in summary


def test_a_night_in_which_no_run_passed_is_no_good_news(tmp_path: Path) -> None:
    run(tmp_path, NOW, PASS, exit=2)
    assert report.summary(morning(tmp_path), report.Links(), []).startswith("## No run passed")
