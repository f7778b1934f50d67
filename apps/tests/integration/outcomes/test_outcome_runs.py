"""YAML and Python operations raise the same questions, and the suggested lines answer them."""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.harness.build import build
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

SERVER = [sys.executable, str(Path(__file__).with_name("item_server.py")), "{client}"]
# The write is called `read`, because names have no meaning.
WRITE = {"post": "/items", "json": {"id": "{unique}"}}
STORED = {"get": "/items", "expect": {"contains_each": "{read.id}"}, "within": "1s", "settle": "0s"}
WRITER = """import weaklink
class Clerk(weaklink.User):
    @weaklink.operation(weight=2)
    def read(self):
        self.record(id=(item := self.unique()))
        response = self.http.post("/items", json={"id": item})
"""
PROPERTY = """
@weaklink.eventually(within="1s", settle="0s")
def stored(run):
    """
EXACTLY_ONCE = PROPERTY + "run.assert_exactly_once('read.id', run.http.get('/items').json())"


def run(
    directory: Path,
    mode: str,
    workload: str | dict[str, Any],
    declared: dict[str, Any] | None = None,
    **keys: Any,
) -> RunResult:
    plan = {"system": {"command": [*SERVER, mode]}, "nodes": 1, "driver": "sim", "seed": 1, **keys}
    plan |= {"concurrency": 2, "time_limit": "2s"}
    if isinstance(workload, str):
        (directory / "clerk.py").write_text(workload)
        plan["workload"] = {"name": "clerk:Clerk", **(declared or {})}
    else:
        plan["workload"] = {"operations": workload, **(declared or {})}
        plan["properties"] = [{"name": "stored", "eventually": STORED}]
    (directory / "plan.yaml").write_text(yaml.safe_dump(plan))
    built = build.load_built_plan(directory / "plan.yaml")
    return run_plan(built, RunOptions(results_dir=directory / "results"))


def list_problems(result: RunResult) -> dict[str, str]:
    return {
        name: check.verdict for name, check in result.results.items() if check.verdict != "valid"
    }


def find_suggested_line(result: RunResult, keyword: str) -> str:
    assert list_problems(result) == {"operation-assertions": "unknown"}
    (finding,) = result.results["operation-assertions"].findings
    return str(
        next(snippet for snippet in re.findall("`(.*?)`", finding.remedy) if keyword in snippet)
    )


@pytest.mark.parametrize(
    ("mode", "key", "statement", "problems"),
    [
        ("drop+warn", "ok_on", "accept_response", {"stored": "invalid"}),
        pytest.param("303", "ok_if", "accept_response", {}, marks=pytest.mark.real),
        ("drop+500", "fail_if", "Rejected", {}),
        pytest.param("500", "unknown_if", "Indeterminate", {}, marks=pytest.mark.real),
    ],
)
@pytest.mark.usefixtures("skip_reports")
def test_suggested_line_answers_the_question(
    tmp_path: Path, mode: str, key: str, statement: str, problems: dict[str, str]
) -> None:
    line = find_suggested_line(run(tmp_path, mode, {"read": WRITE}), key)
    assert list_problems(run(tmp_path, mode, {"read": WRITE | yaml.safe_load(line)})) == problems
    line = find_suggested_line(run(tmp_path, mode, WRITER + EXACTLY_ONCE), statement)
    assert list_problems(run(tmp_path, mode, f"{WRITER}        {line}{EXACTLY_ONCE}")) == problems


WORKLOADS = pytest.mark.parametrize(
    "workload", [{"read": WRITE}, WRITER + EXACTLY_ONCE], ids=["yaml", "python"]
)


@WORKLOADS
@pytest.mark.usefixtures("skip_reports")
def test_write_that_is_stored_despite_a_409_is_accused_only_if_declared(
    tmp_path: Path, workload: Any
) -> None:
    result = run(tmp_path, "409", workload)
    assert list_problems(result) == {}
    line = re.findall("`(.*?)`", result.results["operation-assertions"].data["warning"])[0]
    declared = yaml.safe_load(line)
    assert list_problems(run(tmp_path, "409", workload, declared)) == {"stored": "invalid"}
    assert list_problems(run(tmp_path, "drop+409", workload, declared)) == {}


@WORKLOADS
@pytest.mark.usefixtures("skip_reports")
def test_write_that_is_dropped_after_a_202_is_lost_only_if_declared(
    tmp_path: Path, workload: Any
) -> None:
    line = find_suggested_line(run(tmp_path, "drop+202", workload), "ok_on")
    result = run(tmp_path, "drop+202", workload, yaml.safe_load(line))
    assert list_problems(result) == {"stored": "invalid"}


@pytest.mark.usefixtures("skip_reports")
def test_list_that_comes_with_a_202_lacks_items_only_if_declared(tmp_path: Path) -> None:
    assert list_problems(run(tmp_path, "deferred-list", {"read": WRITE})) == {"stored": "unknown"}
    result = run(tmp_path, "deferred-list", {"read": WRITE}, {"ok_on": 202})
    assert list_problems(result) == {"stored": "invalid"}


def test_write_named_read_may_take_effect_without_a_response(tmp_path: Path) -> None:
    fault = {"fault": "http", "effect": "lose-reply", "at": "500ms", "duration": "500ms"}
    result = run(tmp_path, "correct", {"read": WRITE}, nemesis=[fault])
    assert list_problems(result) == {}
    assert result.results["operation-assertions"].data["excused"]["faults"] > 0


def test_write_that_cannot_be_read_back_is_unknown(tmp_path: Path) -> None:
    result = run(tmp_path, "drop", {"read": [WRITE, {"get": "/items/{id}"}]})
    assert list_problems(result) == {"operation-assertions": "unknown"}


def test_assertion_that_a_404_skips_is_shown(tmp_path: Path) -> None:
    show = """\
    @weaklink.operation(read_only=True)
    def show(self, read):
        assert self.http.get(f"/items/{read.id}").json()["id"] == read.id
"""
    result = run(tmp_path, "drop", WRITER + show)
    assert list_problems(result) == {"operation-assertions": "unknown"}
    assert "clerk.py:9" in str(result.results["operation-assertions"].message)


@pytest.mark.parametrize(
    ("condition", "problems"),
    [
        ("item in self.http.get('/items').json()", {}),
        ("response.is_success", {"evidence": "unknown"}),
    ],
)
def test_assertion_about_a_result_needs_no_property(
    tmp_path: Path, condition: str, problems: dict[str, str]
) -> None:
    assert (
        list_problems(run(tmp_path, "correct", f"{WRITER}        assert {condition}")) == problems
    )


@pytest.mark.parametrize("mode", ["warn", "202"])
def test_guess_does_not_make_a_property_fail(tmp_path: Path, mode: str) -> None:
    check = "assert len(run.acknowledged('read')) == len(run.http.get('/items').json())"
    result = run(tmp_path, mode, WRITER + PROPERTY + check)
    assert list_problems(result) == {"operation-assertions": "unknown", "stored": "unknown"}


@pytest.mark.real
def test_idle_database_connections_do_not_fail_after_a_restart(tmp_path: Path) -> None:
    plan = """
    system: {services: {db: postgres, cache: redis}}
    workload: {operations: {query: {sql: select 1}, ping: {redis: [PING]}}}
    nemesis:
      - {fault: kill, targets: db, at: 10s, duration: 1s}
      - {fault: kill, targets: cache, at: 10s, duration: 1s}
    checkers: [availability]
    driver: sim
    concurrency: 10
    rate: 2
    time_limit: 30s
    """
    (tmp_path / "plan.yaml").write_text(plan)
    built = build.load_built_plan(tmp_path / "plan.yaml")
    assert list_problems(run_plan(built, RunOptions(results_dir=tmp_path / "results"))) == {}
