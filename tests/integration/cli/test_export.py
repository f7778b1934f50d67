"""`weaklink export` copies what a job should upload, and never a secret."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from weaklink.harness.base.exit_codes import EXIT_USAGE
from weaklink.harness.cli.main import main

pytestmark = pytest.mark.quick

OLD_RUN = "store/20240101T000000.000+0000"
NEW_RUN = "store/20240102T000000.000+0000"


@pytest.fixture(autouse=True)
def in_session(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("WEAKLINK_SESSION", "2")


def write_results(files: dict[str, str]) -> None:
    for name, text in files.items():
        Path("results", name).parent.mkdir(parents=True, exist_ok=True)
        Path("results", name).write_text(text)


def export() -> set[str]:
    assert main(["export", "upload"]) == 0
    return {str(path.relative_to("upload")) for path in Path("upload").rglob("*") if path.is_file()}


def test_disks_links_and_cached_runs_are_left_out() -> None:
    kept = {
        "failures.json": "{}",
        "sessions/1.json": "{}",
        "sweeps/shop/index.html": "",
        f"{NEW_RUN}/session-id": '"2"',
        f"{NEW_RUN}/n1/node.log": "",
        f"{NEW_RUN}/n1/workers/1.log": "",
    }
    write_results(kept)
    write_results({f"{NEW_RUN}/n1/{disk}/wal": "" for disk in ("data", "data.old", "work", "safe")})
    write_results({f"{OLD_RUN}/session-id": '"1"', f"{OLD_RUN}/report.html": ""})
    Path("private").write_text("")
    Path("results/latest").symlink_to(NEW_RUN)
    Path("results", NEW_RUN, "n1/link").symlink_to(Path("private").resolve())
    assert export() == kept.keys()


def test_cached_run_is_exported_once_it_is_shrunk_or_without_a_session(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    files = {f"{OLD_RUN}/session-id": '"1"', f"{OLD_RUN}/shrunk.yaml": ""}
    write_results(files)
    assert export() == files.keys()
    Path("upload").rename("first")
    Path("results", OLD_RUN, "shrunk.yaml").unlink()
    monkeypatch.delenv("WEAKLINK_SESSION")
    assert export() == {f"{OLD_RUN}/session-id"}


@pytest.mark.linux
def test_file_names_become_valid_in_an_artifact() -> None:
    names = {"a:1/<b>.log": "a%3A1/%3Cb%3E.log", os.fsdecode(b"\xff\n"): "%FF%0A", "é 1": "é 1"}
    write_results({f"{NEW_RUN}/n1/{name}": "" for name in names})
    assert export() == {f"{NEW_RUN}/n1/{name}" for name in names.values()}


@pytest.mark.parametrize("destination", ["mine", "mine/file", "results/upload"])
def test_destination_must_be_new(destination: str) -> None:
    write_results({"failures.json": "{}"})
    Path("mine").mkdir()
    Path("mine/file").write_text("kept")
    assert main(["export", destination]) == EXIT_USAGE
    assert os.listdir("mine") == ["file"] and os.listdir("results") == ["failures.json"]


@pytest.mark.live
def test_killed_run_leaves_no_secret_in_the_exported_or_merged_results() -> None:
    secret = "9Xq-live-token"
    Path("plan.yaml").write_text("""
system:
  command: [sh, -c, 'echo "$KEY"; echo "$KEY" > "$KEY"; echo started; sleep 60', "{client}"]
  environment: {KEY: "${TOKEN}"}
  client: {http: {read: {get: "/{key}"}, write: {put: "/{key}", json: "{value}"}}}
driver: live
nodes: 1
workload: register
""")
    command = [str(Path(sys.executable).with_name("weaklink")), "run", "plan.yaml"]
    log = Path("results/current/n1/node.log")
    with subprocess.Popen(command, env={**os.environ, "TOKEN": secret}) as process:
        while process.poll() is None and not (log.exists() and "started" in log.read_text()):
            time.sleep(0.02)
        process.kill()
    assert secret in log.read_text()

    export()
    main(["merge", "results", "--results-dir", "merged"])
    for directory in ("upload", "merged"):
        paths = [path for path in Path(directory).rglob("*") if path.is_file()]
        assert "plan.yaml" in [path.name for path in paths]
        assert not [path for path in paths if secret in f"{path} {path.read_bytes()!r}"]
