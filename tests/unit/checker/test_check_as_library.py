"""Other projects can use the checker from pytest, with types and without the harness."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.builders.histories import build_history, ok_op
from tests.support.paths import ROOT
from weaklink import CheckResult, HistoryRecorder, Op, TransactionChecker, check
from weaklink.checker.lookup import MODEL_ALIASES, list_model_names
from weaklink.harness.base.errors import UserError

LIBRARY_GUIDE = ROOT / "docs/python.md"

USER_MODULE_SOURCE = """
from weaklink import UNKNOWN, CasRegisterModel, CheckResult, History, Model, Op, check, load


class Light(Model):
    def initial(self) -> bool:
        return False

    def step(self, state: bool, f: str, value: object, result: object) -> bool | None:
        if f == "switch":
            return not state
        return state if result is UNKNOWN or result == state else None


def check_ops(model: Model, ops: list[Op]) -> CheckResult:
    return check(History(ops), model, time_limit="2s", explain=False)


def verdicts(path: str) -> list[str]:
    ops = [Op(0, 0, 1, "invoke", "switch"), Op(1, 5, 1, "ok", "switch")]
    found = [
        check_ops(Light(), ops), check(path, CasRegisterModel), check(load(path), "cas-register")
    ]
    return [result.verdict for result in found]
"""


@pytest.fixture
def project(tmp_path: Path) -> Path:
    """Create a project directory that does not inherit this repository's configuration."""
    (tmp_path / "pyproject.toml").write_text("[tool.pytest.ini_options]\n[tool.mypy]\n")
    return tmp_path


def run_python(project: Path, *args: str) -> str:
    """Run Python in `project` with Weaklink on its path, and return its stdout."""
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "src"), "MYPYPATH": ""}
    completed = subprocess.run(
        [sys.executable, *args],
        cwd=project,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert completed.returncode == 0, completed.stdout + completed.stderr
    return completed.stdout


def extract_example(name: str = "test_history.py") -> str:
    matches = re.findall(
        rf"<!-- example: {name} -->\n```python\n(.*?)```", LIBRARY_GUIDE.read_text(), re.S
    )
    assert len(matches) == 1
    return str(matches[0])


@pytest.mark.slow
def test_doc_examples_pass_in_another_project(project: Path) -> None:
    for name in ("test_history.py", "test_craq.py"):
        (project / name).write_text(extract_example(name))
    assert "3 passed" in run_python(project, "-m", "pytest", "-q", "-p", "no:cacheprovider")


@pytest.mark.real
@pytest.mark.nightly
def test_user_code_type_checks_under_strict_mypy(project: Path) -> None:
    """The mypy cache is kept between runs, because analyzing the checker takes ten seconds."""
    (project / "user.py").write_text(USER_MODULE_SOURCE)
    (project / "test_history.py").write_text(extract_example())
    (project / "wrong.py").write_text("import user\n\nit: int = user.check_ops(user.Light(), [])\n")
    args = ("--strict", "--cache-dir", str(ROOT / ".mypy_cache" / "library"), ".")
    with pytest.raises(AssertionError) as raised:
        run_python(project, "-m", "mypy", *args)
    assert "wrong.py:3: error: Incompatible types in assignment" in str(raised.value)
    assert "Found 1 error in 1 file (checked 3 source files)" in str(raised.value)


def test_user_code_returns_correct_verdicts(project: Path) -> None:
    (project / "user.py").write_text(USER_MODULE_SOURCE)
    line = '{"index":0,"time":0,"process":0,"type":"invoke","f":"read","value":null}'
    (project / "h.jsonl").write_text(line + "\n")
    output = run_python(project, "-c", "import user; print(*user.verdicts('h.jsonl'))")
    assert output.strip() == "valid unknown unknown"  # The file has no success.


@pytest.mark.slow
def test_a_small_check_imports_no_driver_and_nothing_heavy(project: Path) -> None:
    (project / "test_history.py").write_text(extract_example())
    code = """
import sys, test_history
for late, verdict in ((False, "valid"), (True, "invalid")):
    test_history.test_store(late, verdict)
heavy = {"numpy", "networkx", "matplotlib", "click", "rich"} & set(sys.modules)
print(sorted(heavy), sorted(n for n in sys.modules if n.startswith(
    ("weaklink.harness.drivers.sim", "weaklink.harness.drivers.live", "weaklink.harness.run",
     "weaklink.harness.build.build", "weaklink.harness.cli", "weaklink.workloads",
     "weaklink.systems", "weaklink.harness.cli.main"))))
from weaklink import *
"""
    assert run_python(project, "-c", code).split() == ["[]", "[]"]


def record_write_skew() -> list[Op]:
    recorder = HistoryRecorder()
    for read, written in ("pq", "qp"):
        with recorder.op("txn", [["r", read, None], ["w", written, 1]], key=None):
            pass
    return recorder.ops


def test_check_takes_transaction_models_and_checkers() -> None:
    ops = record_write_skew()
    for model in ("rw-register", "txn-rw-register", TransactionChecker("serializable")):
        assert check(ops, model).verdict == "invalid"
    assert check(ops, "rw-register:snapshot-isolation").verdict == "valid"


@pytest.mark.slow
@pytest.mark.parametrize("model", [*list_model_names(), *MODEL_ALIASES])
def test_check_takes_every_model_of_the_command(model: str) -> None:
    model += ":2" if model == "zookeeper-barrier" else ""
    assert isinstance(check([], model), CheckResult)


@pytest.mark.parametrize(("bound", "verdict"), [("1s", "valid"), ("1ns", "invalid")])
def test_check_takes_a_bound_on_staleness(bound: str, verdict: str) -> None:
    history = build_history(ok_op(0, 1, 0, "write", 5), ok_op(500, 501, 1, "READ", None))
    assert check(history, "bounded-staleness", max_staleness=bound).verdict == verdict


@pytest.mark.parametrize("name", ["PL-CS", "cursor-stability", "ROLA", "1SR", "PL-3U"])
def test_an_unsupported_level_of_elle_is_named_as_such(name: str) -> None:
    with pytest.raises(UserError, match=f"Elle's level '{name}' is not supported"):
        check([], f"list-append:{name}")
