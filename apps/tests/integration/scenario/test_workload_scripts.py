"""Workloads as scenarios. Each request is held for longer than the clients' timeout."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from apps.tests.support.scenario_runs import execute_and_abort, list_errors, run_session

pytestmark = pytest.mark.usefixtures("skip_plots")

OPERATIONS = {
    "order": {
        "post": "/orders",
        "json": {"n": "{unique}", "a": "{a=0..4}", "b": "{b=0..4}"},
        "capture": {"id": "id"},
    },
    "show": {"get": "/orders/{order.id}"},
    "pay": {"post": "/{pay|drop}", "json": {"id": "{order.id}"}},
}
USER = """
import weaklink

class Buyer(weaklink.User):
    def on_start(self):
        self.http.post("/login")

    def on_stop(self):
        self.http.post("/logout")

    @weaklink.operation
    def order(self):
        self.record(n=self.unique(), a=self.random.randint(0, 4), b=self.random.randint(0, 4))
        return {"id": self.http.post("/orders", timeout=0.1).json()["id"]}

    @weaklink.operation(read_only=True)
    def show(self, order):
        self.http.get("/moved")
"""
ORDER = ["POST /login 201", "POST /orders 201"]
SHOW = "GET /orders/* 200"


def run_workload(directory: Path, driver: str, workload: Any) -> Any:
    lines, history = run_session(directory, execute_and_abort, workload=workload, driver=driver)
    orders = [op for op in history if op.f == "order" and op.type != "invoke"]
    assert [(op.type, op.value["a"], op.value["b"]) for op in orders[-3:]] == [
        ("ok", 1, 2),
        ("info", 1, 2),
        ("info", 2, 3),
    ]
    assert len({op.value["n"] for op in orders}) == len(orders)
    assert orders[-1].process != orders[-2].process
    steps = [str(op.value) for op in history if op.f == "step"]
    assert any("POST /orders" in step and "clients" in step for step in steps)
    return lines


@pytest.mark.parametrize("driver", ["sim", "live"])
def test_yaml_operation_runs_between_its_dependencies_and_reads(
    tmp_path: Path, driver: str
) -> None:
    lines = run_workload(tmp_path, driver, {"login": {"post": "/login"}, "operations": OPERATIONS})
    assert "pay did not succeed" in lines["pay#2"].pop()
    assert lines == {
        "order": [*ORDER, SHOW, ""],
        "pay": [*ORDER, "POST /pay 201", SHOW, ""],
        "pay#2": [*ORDER, "POST /drop no reply", SHOW],
    }


@pytest.mark.parametrize("driver", ["sim", "live"])
def test_python_user_follows_redirects_through_the_gate(tmp_path: Path, driver: str) -> None:
    (tmp_path / f"scripted_{driver}.py").write_text(USER)
    lines = run_workload(tmp_path, driver, f"scripted_{driver}:Buyer")
    assert lines == {"order": [*ORDER, "GET /moved 302", "GET /posted 200", ""]}


def test_fail_if_applies_only_to_the_request_that_declares_it(tmp_path: Path) -> None:
    request = {"post": "/echo", "json": {"accepted": False}}
    requests = [request, request | {"fail_if": {"path": "accepted", "equals": False}}]
    workload = {"operations": {"order": requests}}
    errors, _ = run_session(tmp_path, list_errors, workload=workload, driver="sim")
    assert errors == [[False, False], [True, True]]


def test_python_operation_declares_its_last_reply_an_error(tmp_path: Path) -> None:
    (tmp_path / "rejecting.py").write_text("""
import weaklink

class Buyer(weaklink.User):
    @weaklink.operation
    def order(self):
        self.http.post("/echo", json={"ok": False})
        self.http.post("/echo", json={"accepted": False})
        raise weaklink.Rejected("not accepted")
""")
    errors, _ = run_session(tmp_path, list_errors, workload="rejecting:Buyer", driver="sim")
    assert errors == [[False, False], [True, True]]
