"""An installation from a wheel works without a source checkout."""

from __future__ import annotations

import io
import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.paths import ROOT
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build import seeded_bugs
from weaklink.harness.build.build import load_plan
from weaklink.harness.check.recheck import build_recheck_checkers
from weaklink.harness.drivers.live.platforms.ssh.code_archive import build_agent_archives
from weaklink.harness.history.history import History
from weaklink.harness.machine.manual_copy import copy_manual
from weaklink.harness.plan.lookup import find_bundled_plan, find_plan_files


def test_bundled_plan_is_found_by_name_from_any_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert find_plan_files("demo-craq") == [find_bundled_plan("demo-craq")]
    assert find_plan_files("recipes/counter") == [find_bundled_plan("recipes/counter")]
    with pytest.raises(PlanError, match="did you mean 'demo-craq'"):
        find_plan_files("demo-crak")


def test_user_plan_takes_precedence_over_bundled_plan(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    user_plan = Path("plans", "mine", "demo-craq.yaml")
    user_plan.parent.mkdir(parents=True)
    user_plan.write_text("system: craq\n")
    assert find_plan_files("demo-craq") == [user_plan]
    assert find_plan_files("demo-zookeeper") == [find_bundled_plan("demo-zookeeper")]


def test_test_suite_refuses_to_run_against_an_installed_copy(tmp_path: Path) -> None:
    copy = tmp_path / "weaklink"
    copy.mkdir()
    for part in (ROOT / "src/weaklink").iterdir():
        if part.is_dir():
            (copy / part.name).symlink_to(part)
        elif part.is_file():  # The link to apps/ dangles in a checkout without it.
            (copy / part.name).write_bytes(part.read_bytes())
    process = subprocess.run(
        [sys.executable, "-m", "pytest", "tests/test_architecture.py"],
        cwd=ROOT,
        env={**os.environ, "PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
    )
    assert process.returncode
    assert process.stderr == (
        f"these tests belong to {ROOT}, but weaklink is imported from {copy}; "
        f"to fix this, run: {sys.executable} -m pip install -e {ROOT}\n"
    )


def test_saved_run_with_unknown_seeded_bug_is_checked() -> None:
    plan = load_plan(ROOT / "plans/demo/demo-craq.yaml")
    plan = replace(plan, system=replace(plan.system, options={"bug": "any"}))
    assert "linearizable" in build_recheck_checkers(plan, History([]))
    assert seeded_bugs.bugs_in_plan(plan) == {}


PLAN = """
system: "mymodule:factory"
nodes: 1
workload: {name: register, keys: 2}
time_limit: 2s
recovery_time: 1s
concurrency: 3
rate: 60
"""
# A user's project whose directories have the same names as Weaklink's subpackages.
PROJECT_FILES = {
    "checker/__init__.py": "raise RuntimeError('not ours')",
    "systems/__init__.py": "raise RuntimeError('not ours')",
    "workloads/notes.txt": "",
    "harness/notes.txt": "",
    "mymodule.py": """
from weaklink import plugin
from weaklink.systems.toy import ToySystem

@plugin
def factory(nodes):
    return ToySystem(nodes=nodes)
""",
    "mine.yaml": PLAN,
    "craq.yaml": PLAN.replace('"mymodule:factory"', "craq").replace("nodes: 1", "nodes: 3"),
    "test_mine.py": """
def test_mine(weaklink):
    assert weaklink("mine.yaml", "seed=3").seed == 3
""",
    "check_history.py": """
import sys, weaklink
assert weaklink.check(sys.argv[1], "register").verdict == "invalid"
""",
}


@pytest.mark.timeout(900)  # Starts a dozen processes with cold imports.
@pytest.mark.parametrize("native", ["no", pytest.param("try", marks=NIGHT_ONLY)])
def test_wheel_works_in_project_with_clashing_package_names(native: str, tmp_path: Path) -> None:
    pip = [sys.executable, "-m", "pip", "wheel", "-q", "--no-deps", "-w", str(tmp_path), str(ROOT)]
    subprocess.run(pip, check=True, env={**os.environ, "WEAKLINK_NATIVE": native})
    site = tmp_path / "site"
    project = tmp_path / "project"
    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        wheel.extractall(site)
    assert {path.name for path in site.iterdir() if path.suffix != ".dist-info"} == {"weaklink"}
    for name, text in PROJECT_FILES.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(text)

    def run_python(*args: str, code: int = 0) -> str:
        process = subprocess.run(
            [sys.executable, *args],
            cwd=project,
            env={
                **os.environ,
                "PYTHONPATH": f"{site}{os.pathsep}{project}",
                "PYTHONDONTWRITEBYTECODE": "",  # Otherwise each process recompiles its imports.
            },
            capture_output=True,
            text=True,
        )
        assert process.returncode == code, (args, process.stdout, process.stderr)
        assert f"{ROOT}/" not in process.stdout
        return process.stdout + process.stderr

    weaklink = ("-P", "-m", "weaklink.harness.cli.main")
    run_python(*weaklink, "list")
    run_python(*weaklink, "run", "toy-split-brain")
    run_python(*weaklink, "report", "latest")
    history = "results/latest/history.jsonl"
    run_python(*weaklink, "check", history, "--model", "register", code=1)
    run_python("check_history.py", history)
    run_python(*weaklink, "run", "mine.yaml", "craq.yaml", "--driver", "live")
    run_python("-m", "pytest", "-q", "test_mine.py")
    run_python(*weaklink, "run", "craq.yaml", "--set", "system.bug=ack-early", code=1)
    run_python(*weaklink, "validate", "lock-simple", "--set", "workload.bug=no-fencing-token")
    run_python(*weaklink, "docs", "manual")
    copy_manual(tmp_path / "manual")  # The documented commands are tested in such a copy.
    assert list_files(project / "manual") == list_files(tmp_path / "manual")


def list_files(directory: Path) -> set[Path]:
    return {path.relative_to(directory) for path in directory.rglob("*") if path.is_file()}


def test_code_archive_for_remote_hosts_includes_seeded_bugs(tmp_path: Path) -> None:
    _, project = build_agent_archives("raft")
    zipfile.ZipFile(io.BytesIO(project.to_zip_bytes())).extractall(tmp_path)
    script = (
        "from weaklink.harness.base.plugins import import_seeded_bugs\n"
        "print(import_seeded_bugs('bench.bugs.raft').__file__)"
    )
    printed = subprocess.check_output([sys.executable, "-c", script], cwd=tmp_path, text=True)
    assert Path(printed.strip()).is_relative_to(tmp_path.resolve())
