"""Tests of the commit and the digest that identify the build of a run."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.build.build import assemble_test, load_built_plan
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.run.build_identity import find_commit, identify_build
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan

CLIENT = {"http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}", "text": "{value}"}}}
RAFT = {"system": "raft", "workload": "register", "driver": "sim", "time_limit": "1s"}


@pytest.fixture(autouse=True)
def empty_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("GIT_CEILING_DIRECTORIES", str(tmp_path.parent))
    monkeypatch.delenv("GITHUB_SHA", raising=False)


def identify(plan: dict[str, Any]) -> ProgramBuild:
    built = load_built_plan(plan)
    return identify_build(built.plan, assemble_test(built))


def identify_command(*command: str) -> ProgramBuild:
    system = {"command": [*command, "{client}"], "client": CLIENT}
    return identify({"system": system, "workload": "register", "driver": "live"})


def test_digest_depends_on_the_contents_of_a_program_and_not_on_its_name() -> None:
    Path("kv").write_text("one")
    Path("kv-copy").write_text("one")
    first = identify_command("./kv")
    assert identify_command("./kv-copy").has_same_programs(first)
    assert identify_command("./kv-copy").programs == {"kv-copy": first.programs["kv"]}

    Path("kv").write_text("another")
    rebuilt = identify_command("./kv")
    assert rebuilt.has_other_programs(first)
    assert rebuilt.programs["kv"] != first.programs["kv"]


@pytest.mark.parametrize(
    "source", ["import os\nfrom log import append, unrelated\n", "import os.path as path, log\n"]
)
def test_digest_covers_the_modules_that_a_script_imports(source: str) -> None:
    Path("server.py").write_text(source)
    Path("log.py").write_text("import server\n")
    first = identify_command("python3", "server.py")

    Path("unrelated.py").write_text("")
    assert identify_command("python3", "server.py") == first

    Path("log.py").write_text("import server  # Edited.\n")
    edited = identify_command("python3", "server.py")
    assert edited.has_other_programs(first)
    assert [path for path, _ in edited.programs.items() - first.programs.items()] == ["log.py"]


@pytest.mark.parametrize("cwd", ["", ".", "project"])
def test_digest_covers_a_package_that_runs_as_a_module(cwd: str) -> None:
    source = Path(cwd, "store/routers/log.py")
    source.parent.mkdir(parents=True)
    for name in ("store/main.py", "store/routers/log.py", "python"):
        Path(cwd, name).write_text("")
    system = {"command": ["./python", "-m", "store.main", "{client}"], "client": CLIENT}
    if cwd:
        system["cwd"] = cwd
    plan = {"system": system, "workload": "register", "driver": "live"}
    first = identify(plan)
    assert first.name == "store"

    source.write_text("# Edited.")
    assert identify(plan).has_other_programs(first)


@pytest.mark.parametrize(
    ("name", "mode", "command"),
    [
        ("server.py", 0o644, ["python3", "{path}"]),
        ("kv.jar", 0o644, ["java", "-jar", "{path}"]),
        ("kv", 0o755, ["sh", "-c", "exec {path} --verbose"]),
    ],
)
def test_digest_covers_a_program_with_an_absolute_path_but_not_its_log(
    name: str, mode: int, command: list[str]
) -> None:
    program = Path(name).absolute()
    program.touch(mode)
    log = Path("server.log").absolute()
    log.touch()
    arguments = [*(word.format(path=program) for word in command), f"--log={log}"]
    first = identify_command(*arguments)

    log.write_text("started")
    assert identify_command(*arguments) == first

    program.write_text("edited")
    assert identify_command(*arguments).has_other_programs(first)


def test_missing_program_is_neither_the_same_nor_different() -> None:
    build = identify_command("./absent")
    assert not build
    assert not build.has_same_programs(build)
    assert not build.has_other_programs(identify(RAFT))


def test_seeded_bug_is_another_build() -> None:
    with_bug = {**RAFT, "system": {"name": "raft", "bug": "elect-shorter-log"}}
    assert identify(with_bug).has_other_programs(identify(RAFT))


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_checkout_takes_precedence_over_the_commit_of_the_workflow(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert find_commit() == ""
    monkeypatch.setenv("GITHUB_SHA", "a" * 40)
    assert find_commit() == "a" * 40

    git = ["git", "-c", "user.name=A", "-c", "user.email=a@example.com"]
    subprocess.run([*git, "init", "--quiet"], check=True)
    subprocess.run([*git, "commit", "-qm", "First", "--allow-empty", "--no-gpg-sign"], check=True)
    assert find_commit() == subprocess.check_output([*git, "log", "--format=%H"], text=True).strip()


def test_results_name_the_build(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GITHUB_SHA", "a" * 40)
    options = RunOptions(results_dir=Path("results"), retention=Retention.HISTORIES)
    result = run_plan(load_built_plan(RAFT), options)
    saved = json.loads(Path("results/latest/results.json").read_text())["build"]
    assert saved["commit"] == "a" * 40
    assert saved["digest"] == result.build.digest == identify(RAFT).digest
