"""Tests for the validation of plans with a login or with lists of requests."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.harness.base.errors import UserError
from weaklink.harness.build import build

GET = {"get": "/"}
CAPTURE = {"get": "/", "capture": {"kind": "headers.content-type"}}
EMPTY = {"get": "/", "expect": "empty"}
STUB_QUERY = {"applied": "POST /charges", "expect": "empty"}


def validate(directory: Path, order: Any = GET, query: Any = EMPTY, **workload: Any) -> None:
    services = {
        "api": {"command": [sys.executable, "-m", "http.server", "{client}"]},
        "payments": {"stub": {"POST /charges": {"status": 201}}},
    }
    plan = {
        "system": {"services": services},
        "workload": {"operations": {"order": order}, **workload},
        "properties": [{"name": "it answers", "eventually": query}],
    }
    (directory / "plan.yaml").write_text(yaml.safe_dump(plan))
    build.load_built_plan(directory / "plan.yaml")


@pytest.mark.parametrize(
    "keys",
    [
        {"operations": {"login": [CAPTURE, {"get": "/", "headers": {"Accept": "{kind}"}}]}},
        {"query": [CAPTURE, {**EMPTY, "get": "/{kind}"}]},
        {"query": [EMPTY]},
        {"query": STUB_QUERY, "login": CAPTURE},
        {"login": CAPTURE, "query": [{"get": "/{login.kind}"}, {**EMPTY, "get": "/{login.kind}"}]},
    ],
)
def test_plan_is_accepted(tmp_path: Path, keys: Any) -> None:
    validate(tmp_path, **keys)


@pytest.mark.parametrize(
    ("keys", "error"),
    [
        ({"order": [{"get": "/{kind}"}, CAPTURE]}, r"order\.0\.get: unknown placeholder"),
        ({"order": [GET, {**GET, "weight": 2}]}, r"order\.1\.weight: .*first request"),
        ({"order": {"post": "/", "form": {}, "json": {}}}, r"order\.form: .*another body"),
        ({"order": {"get": "/{login.kind}"}}, "there is no operation 'login'"),
        ({"order": {"get": "/{login.knd}"}, "login": CAPTURE}, "login has no field 'knd'"),
        ({"login": {"get": "/{order.id}"}}, "login: the login precedes all operations"),
        ({"login": GET, "operations": {"login": GET}}, "another name"),
        ({"query": [CAPTURE, STUB_QUERY]}, r"eventually\.1\.applied: .*part of a list"),
        ({"query": [STUB_QUERY, EMPTY]}, r"eventually\.0\.applied: .*part of a list"),
        ({"query": [{"applied": "payments"}, EMPTY]}, r"eventually\.0\.applied: "),
        ({"query": [EMPTY, EMPTY]}, r"eventually\.0\.expect: .*only to the last"),
        ({"query": [{**GET, "within": "1s"}, EMPTY]}, r"eventually\.0\.within: "),
        ({"query": [CAPTURE, GET]}, r"eventually\.1\.expect: required"),
        ({"query": [GET, {**EMPTY, **CAPTURE}]}, r"eventually\.1\.capture: "),
        ({"query": [GET, {**EMPTY, "get": "/{kind}"}]}, r"eventually\.1\.get: unknown"),
        ({"query": [GET, {**EMPTY, "expct": 1}]}, r"eventually\.1\.expct: "),
    ],
)
def test_error_names_its_location(tmp_path: Path, keys: Any, error: str) -> None:
    with pytest.raises(UserError, match=error):
        validate(tmp_path, **keys)
