"""Whole runs of a workload and properties that are written in Python."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_USAGE
from weaklink.harness.build import build
from weaklink.harness.build.plan_builder import BuiltPlan
from weaklink.harness.cli.main import main
from weaklink.harness.executors.subprocess_run import run_in_user_namespace
from weaklink.harness.history.history import History
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.run.smoke import SmokeResult, make_smoke_plan, run_smoke

SERVER = [sys.executable, str(Path(__file__).with_name("shop_server.py")), "{client}", "{data}"]
KILL = {"fault": "kill", "at": "500ms", "duration": "200ms"}
DRIVERS = ["sim", pytest.param("live", marks=pytest.mark.real)]
SHOPPER = """
import weaklink

class Shopper(weaklink.User):
    def on_start(self):
        self.http.post("/login", data={"password": "secret"})

    @weaklink.operation(weight=3)
    def order(self):
        self.record(ref=(ref := self.unique()))
        return {"id": self.http.post("/orders", json={"ref": ref}).json()["id"]}

    @weaklink.operation(read_only=True)
    def show(self, order):
        self.http.get(f"/orders/{order.id}")

@weaklink.eventually(within="1s", settle="0s")
def stored_once(run):
    run.assert_exactly_once("order.ref", [row["ref"] for row in run.http.get("/orders").json()])
"""


def write_plan(directory: Path, code: str = SHOPPER, bug: str = "none", **keys: Any) -> Path:
    plan = {
        "system": {"command": [*SERVER, bug]},
        "workload": "shop_test:Shopper",
        "driver": "sim",
        "seed": 1,
        "concurrency": 2,
        "rate": 10,
        "time_limit": "2s",
        **keys,
    }
    if "system" not in keys:
        plan["nodes"] = 1
    (directory / "shop_test.py").write_text(code)
    (directory / "shop.yaml").write_text(yaml.safe_dump(plan))
    return directory / "shop.yaml"


def build_shop(directory: Path, code: str = SHOPPER, **keys: Any) -> BuiltPlan:
    return build.load_built_plan(write_plan(directory, code, **keys))


def smoke(directory: Path, code: str = SHOPPER, **keys: Any) -> SmokeResult:
    return run_in_user_namespace(run_smoke, make_smoke_plan(build_shop(directory, code, **keys)))


@pytest.fixture(autouse=True)
def restore_import_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "path", sys.path[:])
    monkeypatch.setitem(sys.modules, "shop_test", None)


def test_smoke_run_shows_on_start_and_properties_that_compare_nothing(tmp_path: Path) -> None:
    idle = "@weaklink.always\ndef idle(run):\n    run.http.get('/orders')\n"
    order, show, stored_once, unchecked = smoke(tmp_path, SHOPPER + idle).steps

    assert order.trace[:2] == ("* on_start", "> POST /login")
    assert order.trace[order.trace.index("* started") + 1] == "> POST /orders"
    assert order.value == {"ref": 1, "id": "order-0"}
    assert show.trace[:2] == ("> GET /orders/order-0", "> cookie: session=***")
    assert "< set-cookie: session=***" in order.trace
    assert (order.outcome, show.outcome, stored_once.outcome) == ("ok", "ok", "valid")
    assert unchecked.outcome == "unknown" and "no `assert`" in unchecked.detail


@pytest.mark.live
def test_host_header_has_the_address_that_the_node_was_given(tmp_path: Path) -> None:
    host = 'self.http.get("/orders").request.headers["host"].partition(":")[0]'
    code = SHOPPER.replace('self.http.get(f"/orders/{order.id}")', f"return {host}")
    show = smoke(tmp_path, code, driver="live").steps[1]

    assert (show.outcome, show.value["result"]) == ("ok", "127.0.0.1")


@pytest.mark.parametrize(("name", "declared"), [("API_TOKEN", []), ("LICENSE", ["LICENSE"])])
def test_secret_that_the_code_reads_from_the_environment_is_redacted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, declared: list[str]
) -> None:
    monkeypatch.setenv(name, "sk_live_9f8a7b6c")
    code = SHOPPER.replace('{"ref": ref}', f'{{"ref": ref, "via": os.environ["{name}"]}}')
    order = smoke(tmp_path, f"import os{code}", secrets=declared).steps[0]

    assert f'> {{"ref":1,"via":"${{{name}}}"}}' in order.trace


def test_smoke_run_shows_a_rejected_login(tmp_path: Path) -> None:
    result = smoke(tmp_path, SHOPPER.replace('"secret"', '"wrong"'))

    assert result.error and result.error.code == "client-start-failed"
    (step,) = result.steps
    assert {"> POST /login", "> password=***", "< 401 Unauthorized"} <= set(step.trace)


def test_smoke_run_shows_only_the_last_attempt_of_on_start(tmp_path: Path) -> None:
    code = SHOPPER.replace('"secret"})', '"secret"}); assert not self.number + 1')
    (step,) = smoke(tmp_path, code).steps

    assert step.trace.count("> POST /login") == 1 and step.trace[-1] == "* on_start failed"


def test_smoke_run_does_not_pass_a_lookup_whose_capture_failed(tmp_path: Path) -> None:
    operation = {"get": "/login", "capture": {"id": "misspelled"}}
    lookup = {"get": "/orders/{visit.id}", "expect": "not_empty"}
    result = smoke(
        tmp_path,
        workload={"operations": {"visit": operation}},
        properties=[{"name": "found", "eventually": lookup}],
    )

    found = result.steps[-1]
    assert (found.name, found.outcome, found.trace) == ("found", "unknown", ())
    assert "have no `id`" in found.detail


def test_smoke_run_asks_all_questions_and_passes_with_their_answers(tmp_path: Path) -> None:
    operations: dict[str, Any] = {"visit": {"get": "/login"}}
    operations |= {name: {"get": "/orders", "min_ok_ops": 0} for name in ("list", "again")}
    result = smoke(tmp_path, workload={"operations": operations})

    remedies = {step.name: step.remedy for step in result.steps if not step.is_ok}
    assert (result.exit_code, set(remedies)) == (2, {"list", "again", "evidence"})
    answers = {
        name: yaml.safe_load(next(part for part in remedy.split("`")[1::2] if ": " in part))
        for name, remedy in remedies.items()
    }
    answered = {name: request | answers.get(name, {}) for name, request in operations.items()}
    assert smoke(tmp_path, workload={"operations": answered}, **answers["evidence"]).exit_code == 0


def test_smoke_run_fails_on_a_false_assertion(tmp_path: Path) -> None:
    code = SHOPPER.replace('self.http.get(f"/orders/{order.id}")', "assert not order.id")
    assert smoke(tmp_path, code).exit_code == 1


def test_replicas_of_a_single_program_are_not_silently_ignored(tmp_path: Path) -> None:
    with pytest.raises(PlanError, match=r"system\.replicas: .* set `nodes`"):
        build_shop(tmp_path, system={"command": [*SERVER, "none"], "replicas": 1})


def run_shop(directory: Path, code: str = SHOPPER, **keys: Any) -> RunResult:
    options = RunOptions(results_dir=directory / "results", replay_failure=True)
    return run_plan(build_shop(directory, code, **keys), options)


def read_saved_text(result: RunResult) -> str:
    assert result.directory
    files = [path for path in result.directory.rglob("*") if path.is_file()]
    return "\n".join(path.read_text(errors="replace") for path in files)


@pytest.mark.usefixtures("skip_plots")
@pytest.mark.usefixtures("default_plots")
def test_lost_orders_are_found_replayed_and_checked_without_the_module(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    result = run_shop(tmp_path, bug="volatile", nemesis=KILL)

    assert [finding.code for finding in result.results["stored_once"].findings] == [
        "property-items-missing"
    ]
    assert result.replay and result.replay.status == "identical"
    saved = read_saved_text(result)
    assert 'order {"ref": 1, "id": "order-0"} was acknowledged' in saved
    assert "order {}" not in saved
    assert "got cookie <secret-" in saved and "session=0-0" not in saved

    (tmp_path / "shop_test.py").write_text("raise SystemExit('imported')")
    assert main(["check", str(result.directory)]) == EXIT_FAILED
    assert "acknowledged orders lost" in capsys.readouterr().out


@pytest.mark.usefixtures("skip_plots")
@pytest.mark.parametrize(
    ("statement", "codes"),
    [
        ("assert response.is_success", []),
        ("pass", ["nothing-checked"]),
        ("assert response.is_success; 1 / (order.ref % 2)", ["operation-exception-unexplained"]),
    ],
)
def test_workload_without_properties_passes_only_if_it_checks_results(
    tmp_path: Path, statement: str, codes: list[str]
) -> None:
    request = 'self.http.get(f"/orders/{order.id}")'
    code = SHOPPER.partition("@weaklink.eventually")[0]
    code = code.replace(request, f"response = {request}; {statement}").replace("weight=3", "")
    result = run_shop(tmp_path, code)

    assert [
        finding.code for check in result.results.values() for finding in check.findings
    ] == codes
    assert (result.exit_code == EXIT_OK) == (not codes)


@pytest.mark.usefixtures("skip_plots")
def test_workload_that_runs_out_of_data_is_not_blamed_on_the_system(tmp_path: Path) -> None:
    code = SHOPPER.replace("self.unique()", "next(REFS)")
    result = run_shop(tmp_path, f"{code}REFS = iter(range(1, 6))", nemesis=KILL)

    verdicts = {
        name: check.verdict for name, check in result.results.items() if check.verdict != "valid"
    }
    assert verdicts["operation-assertions"] == "unknown" and "invalid" not in verdicts.values()
    assert "StopIteration" in str(result.results["operation-assertions"].message)


@pytest.mark.parametrize("driver", DRIVERS)
@pytest.mark.quick
@pytest.mark.linux
def test_correct_shop_passes_under_request_faults(tmp_path: Path, driver: str) -> None:
    fault = {"fault": "http", "targets": "all", "path": "/orders", "duration": "1s"}
    faults = [
        {**fault, "at": "500ms", "status": 503},
        {**fault, "at": "2s", "effect": "lose-reply"},
    ]
    histories: list[History] = []
    result = run_plan(
        build_shop(tmp_path, nemesis=faults, time_limit="4s", driver=driver),
        RunOptions(on_checked=lambda history, _: histories.append(history)),
    )

    assert result.exit_code == EXIT_OK, (result.error, result.results)
    (history,) = histories
    outcomes = {
        (call.outcome, call.last_op.code) for call in history.calls if call.invoke.f == "order"
    }
    assert outcomes >= {("ok", None), ("fail", "unavailable"), ("info", "connection-lost")}


@pytest.mark.real
@pytest.mark.usefixtures("skip_plots")
@pytest.mark.usefixtures("default_plots")
def test_assertions_see_a_cookie_that_is_redacted_from_their_failures(tmp_path: Path) -> None:
    code = SHOPPER.replace(
        'self.http.get(f"/orders/{order.id}")',
        'assert "session=0" not in self.http.get("/orders").request.headers["cookie"]',
    )
    result = run_shop(tmp_path, code, concurrency=1, time_limit="1s")

    (finding,) = result.results["operation-assertions"].findings
    assert "is '<secret-1>'" in finding.message
    assert "session=0-0" not in read_saved_text(result)


@pytest.mark.parametrize(
    ("old", "new", "line"),
    [
        ("self.unique()", "self.uniq()", 10),
        pytest.param("run.http", "run.htp", 19, marks=pytest.mark.real),
    ],
)
def test_bug_in_the_module_is_an_error_with_its_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], old: str, new: str, line: int
) -> None:
    plan = write_plan(tmp_path, SHOPPER.replace(old, new))

    assert main(["run", str(plan), "--results-dir", str(tmp_path / "results")]) == EXIT_USAGE
    assert f"shop_test.py:{line}: AttributeError" in "".join(capsys.readouterr())


CHARGES = """
import weaklink

class Shopper(weaklink.User):
    @weaklink.operation
    def order(self):
        self.record(ref=(ref := self.unique()))
        self.http.post(self.url("pay") + "/charges", json={"ref": ref})

@weaklink.eventually(within="5s", settle="0s")
def charged_once(run):
    run.assert_exactly_once("order", [call.json["ref"] for call in run.stub("pay").applied])
"""


def test_property_reads_the_calls_of_a_stub(tmp_path: Path) -> None:
    services = {
        "pay": {"stub": {"POST /charges": {"status": 201}}},
        "api": {"command": [*SERVER, "none"]},
    }
    result = run_shop(tmp_path, CHARGES, system={"services": services})
    assert result.exit_code == EXIT_OK, (result.error, result.results)


QUERIES = """
@weaklink.always
def sql(run):
    assert run.sql("select {n}::int + 1, {text}", n=1, text="it's") == [(2, "it's")]
    assert run.sql("select 'a' like 'a%', '{}'::jsonb") == [(True, {})]
    assert run.sql("select 1 where false") == []
    assert run.sql("select 2 = any({ids})", ids=[1, 2]) == [(True,)]
    assert run.sql("create table if not exists empty (id int)") == []

@weaklink.always
def redis(run):
    assert run.redis("GET", "missing") is None
    assert run.redis("SET", "{tag}:n", 5) == "OK"
    assert run.redis("GET", "{tag}:n") == "5"
    assert run.redis("SCAN", 0) == ["{tag}:n"]
    assert run.redis("EXISTS", "{tag}:n") == 1
    assert run.redis("LRANGE", "missing", 0, -1) == []
    run.redis("DEL", "{tag}:n")

@weaklink.always(within="0s")
def caught(run):
    try:
        rows = run.sql("select id from misspelled")
    except Exception:
        rows = []
    assert rows
"""


@pytest.mark.real
@pytest.mark.needs("system: postgres", "system: redis")
@pytest.mark.parametrize("driver", ["sim", "live"])
def test_property_queries_databases(tmp_path: Path, driver: str) -> None:
    services = {"db": "postgres", "cache": "redis", "api": {"command": [*SERVER, "none"]}}
    result = smoke(tmp_path, SHOPPER + QUERIES, system={"services": services}, driver=driver)

    assert not result.error
    *others, caught = result.steps
    assert [step.detail for step in others if not step.is_ok] == []
    assert caught.outcome == "unknown" and "misspelled" in caught.detail
