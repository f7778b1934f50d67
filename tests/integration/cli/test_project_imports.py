"""No process of Weaklink imports its own modules from the working directory."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest

# Python imports these before Weaklink can intervene.
STARTUP_SCRIPT = "import __future__, importlib.machinery, sys; print(*sys.modules)"
OPTIONAL_MODULES = {"brotli", "zstandard", "org", "cython"}  # Libraries try to import these.
CLI = "import sys; from weaklink.harness.cli.main import main; sys.exit(main())"

CHECKER = """
import weaklink

class Checker:
    name = "mine"

    def check(self, history, budget):
        import helper

        return weaklink.CheckResult(weaklink.Verdict(helper.VERDICT))

@weaklink.plugin
def mine():
    return Checker()
"""
RAFT_PLAN = """
system: raft
workload: register
time_limit: 2s
checkers: ["calendar:mine"]
stop_on: invalid
"""
WEB_PLAN = """
system:
  services:
    web:
      command: [python3, -m, http.server, --bind, "{address}", "{client}"]
      environment: {PYTHONPATH: ""}
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Work in a project that shadows every module, and fail if any of its files is executed."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONPATH", raising=False)
    at_startup = run_python("-c", STARTUP_SCRIPT).split()
    names = {*sys.stdlib_module_names, *packages_distributions(), *OPTIONAL_MODULES}
    log = tmp_path / "executed.log"
    log.touch()
    trap = f"import sys; print(__name__, sys.orig_argv, file=open({str(log)!r}, 'a'), flush=True)\n"
    for name in filter(str.isidentifier, names - {"weaklink", *at_startup}):
        Path(f"{name}.py").write_text(trap + "raise SystemExit(__file__)")
    Path("calendar.py").write_text(CHECKER)
    Path("helper.py").write_text("VERDICT = 'valid'")
    Path("raft.yaml").write_text(RAFT_PLAN)
    Path("web.yaml").write_text(WEB_PLAN)
    yield
    assert log.read_text() == ""


def run_python(*arguments: str, **variables: str) -> str:
    result = subprocess.run(
        [sys.executable, *arguments], env=os.environ | variables, capture_output=True, text=True
    )
    assert result.returncode == 0, result.stdout + result.stderr
    assert "executed.log" not in result.stdout  # A simulation discards the write, with a note.
    return result.stdout


@pytest.mark.parametrize(
    "arguments",
    [
        pytest.param("raft.yaml --test-count 2 --jobs 2", marks=pytest.mark.quick),
        "raft.yaml --driver live --plot",
    ],
)
def test_run_with_the_project_on_the_python_path(arguments: str) -> None:
    run_python("-c", CLI, "run", *arguments.split(), PYTHONPATH=".")


def test_workers_of_an_interpreter_that_ignores_the_environment() -> None:
    run_python("-E", "-c", CLI, "run", "raft.yaml", "--test-count", "2", "--jobs", "2")


def test_cluster_of_a_script() -> None:
    run_python("-c", "import weaklink\nwith weaklink.start('web.yaml'): pass", PYTHONPATH=".")


@pytest.mark.quick
def test_importing_weaklink_leaves_the_imports_of_a_script_alone() -> None:
    Path("mailbox.py").write_text("print('mine')")
    assert run_python("-c", "import weaklink, mailbox") == "mine\n"
