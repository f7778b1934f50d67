"""Whole runs of a workload and properties that are written in Python."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.harness.runner import build
from weaklink.harness.runner.plan_builder import BuiltPlan
from weaklink.harness.runner.smoke import SmokeResult, make_smoke_plan, run_smoke
from weaklink.harness.runner.subprocess_run import run_in_user_namespace

SERVER = [sys.executable, str(Path(__file__).with_name("shop_server.py")), "{client}", "{data}"]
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
    run.assert_exactly_once("order.ref", [it["ref"] for it in run.http.get("/orders").json()])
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
    assert show.trace[0] == "> GET /orders/order-0"
    assert (order.outcome, show.outcome, stored_once.outcome) == ("ok", "ok", "valid")
    assert unchecked.outcome == "unknown" and "no `assert`" in unchecked.detail


def test_smoke_run_shows_a_rejected_login(tmp_path: Path) -> None:
    result = smoke(tmp_path, SHOPPER.replace('"secret"', '"wrong"'))

    assert result.error and result.error.code == "client-start-failed"
    (step,) = result.steps
    assert {"> POST /login", "> password=***", "< 401 Unauthorized"} <= set(step.trace)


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
