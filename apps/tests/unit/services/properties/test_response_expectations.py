"""`expect` on the requests of an operation, against scripted servers."""

from __future__ import annotations

from itertools import product
from typing import Any

import pytest

from apps.tests.unit.services.workload.test_service_request import http, run_op
from weaklink.apps.services.operation_report import get_operation_report
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_built_plan

FALSE = "assertion-failed"
QUESTION = "incomparable"
GET = {"get": "/{id=unique}", "value_path": "id", "expect": "{id}"}
REDIS = {"redis": ["GET", "{id=unique}"], "expect": "{id}"}


@pytest.mark.parametrize(
    ("operation", "response", "outcome", "code"),
    [
        (GET, http(200, {"id": "1"}), "ok", None),
        (GET, http(200, {"id": 2}), "info", FALSE),
        (GET, http(200, {"id": None}), "info", FALSE),
        (GET, http(404), "fail", FALSE),
        (GET, http(200, {"key": 1}), "info", QUESTION),
        (GET, http(200, {"id": {"n": 1}}), "info", QUESTION),
        (GET, http(409), "fail", "status-409"),
        (GET, http(500, {"id": 1}), "info", "status-500"),
        ({**GET, "fail_on": 404}, http(404), "fail", "refused"),
        ({**GET, "not_found_on": 404}, http(404), "info", QUESTION),
        ({**GET, "expect": "empty"}, http(404), "ok", None),
        ({**GET, "expect": None}, http(200, {"id": 1}), "info", FALSE),
        ({**GET, "value_path": "headers.etag"}, http(200, ETag="1"), "ok", None),
        ({**GET, "value_path": "ok", "expect": True}, http(200, {"ok": False}), "info", FALSE),
        ({"get": "/", "expect": "not_empty"}, http(200, "gone"), "info", QUESTION),
        ({"get": "/", "expect": "not_empty"}, http(200, {"gone": 1}), "info", QUESTION),
        ({"post": "/", "expect": "ok"}, http(204), "info", QUESTION),
        ([{"put": "/a"}, GET], {"/a": http(201)}, "info", FALSE),
        ([GET, {"put": "/a"}], {"/a": http(201)}, "fail", FALSE),
        (REDIS, b"$1\r\n1\r\n", "ok", None),
        (REDIS, b"$-1\r\n", "info", FALSE),
        ({**REDIS, "expect": "empty"}, b"$-1\r\n", "ok", None),
        ({"redis": ["LPOP", "jobs"], "expect": "not_empty"}, b"$-1\r\n", "fail", FALSE),
        ({"run": ["echo", "7"], "expect": 7}, b"", "ok", None),
        ({"run": ["echo", "8"], "expect": 7}, b"", "info", FALSE),
    ],
)
def test_expect_decides_the_outcome(operation: Any, response: Any, outcome: str, code: Any) -> None:
    op = run_op(operation, response)
    report = get_operation_report(op)
    assert (op.type, op.code, report.checks) == (outcome, code, int(code is None))
    assert bool(report.remedy) == (code == QUESTION)


@pytest.mark.slow
def test_comparison_with_captured_value_agrees_with_python() -> None:
    for captured, found in product((0, 1.5, 2), repeat=2):
        oracle = {"equals": found == captured, "min": found >= captured, "max": found <= captured}
        for key, holds in oracle.items():
            requests: Any = [
                {"get": "/", "capture": {"a": "a"}},
                {"get": "/", "value_path": "b", "expect": {key: "{a}"}},
            ]
            op = run_op(requests, http(200, {"a": captured, "b": found}))
            assert op.code == (None if holds else FALSE)


def validate(**keys: Any) -> None:
    operations = {"buy": {"post": "/{id=unique}"}, "show": {"get": "/{n=1..3}", **keys}}
    system = {"command": ["python3", "api.py", "{client}"]}
    load_built_plan({"system": system, "workload": {"operations": operations}})


@pytest.mark.parametrize(
    "expect",
    [201, "2xx", {"status": 201}, [200, 201], {"min": 200, "max": 299}, "not-empty", {}, "{a|b}",
     "{m}", "{n} + 1", {"id": 1}, {"min": "low"}, {"contains_each": "{buy.id}"}],
)  # fmt: skip
def test_misleading_expect_is_rejected(expect: Any) -> None:
    with pytest.raises(PlanError) as raised:
        validate(expect=expect)
    (issue,) = raised.value.issues
    assert issue.path.startswith("workload.operations.show.expect")


@pytest.mark.parametrize(
    "expect", [{"equals": 201}, 0, [], None, "{1..3}", "{buy.id}", {"min": "{n}", "max": -1}]
)
def test_valid_expect_is_accepted(expect: Any) -> None:
    validate(expect=expect)
