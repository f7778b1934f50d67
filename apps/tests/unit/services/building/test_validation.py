"""Errors in custom operations and properties are reported where the user wrote them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.harness.build.test_validation import (
    INVALID_SYSTEMS,
    check_error_in_upgrade,
    format_issues,
    plan_issues,
    write_plan,
)
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_built_plan, load_plan
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.schema import ComponentSpec

PROPERTY = "properties: [{name: it is up, always: {get: /, expect: not_empty}}]\n"


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_error_in_a_custom_operation_is_reported_in_the_workload() -> None:
    text = """\
title: A typo in an operation
system:
  services:
    api: {command: [python3, -m, http.server, "{client}"]}
workload:
  operations:
    login: {post: /login, fomr: {user: a}}
properties:
  - {name: it answers, eventually: {get: /, expect: not_empty}}
"""
    assert plan_issues(text) == [("x.yaml:7", "workload.operations.login.fomr", "unknown-key")]


def test_property_on_a_bundled_system_is_reported_at_the_property() -> None:
    text = """\
system: craq
workload: cas-register
properties:
  - name: the key exists
    always: {get: /a, expect: not_empty}
"""
    assert plan_issues(text) == [("x.yaml:4", "properties.0", "unsupported")]


def test_single_program_with_properties_is_saved_as_written() -> None:
    system = "{command: [kv, '{client}'], logs: {forbid: [panic]}}"
    text = (
        f"system: {system}\nworkload: {{operations: {{a: {{get: /}}}}}}\ndriver: live\nnodes: 2\n"
    )
    built = load_built_plan(write_plan(text + PROPERTY))
    options = {"command": ["kv", "{client}"], "logs": {"forbid": ["panic"]}}
    assert built.plan.system == ComponentSpec("program", options)
    assert built.system.nodes == ("n1", "n2")
    assert load_plan(write_plan(dump_plan(built.plan))) == built.plan


APP = (
    "driver: live\nworkload: {operations: {order: {get: /}}}\nsystem:\n  command: [x, '{client}']\n"
)


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("expect: {min: 9, max: 1}", "expect.min conflict"),
        ("expect: empty, occurs: at_most_once", "occurs conflict"),
        ("expect: empty, every: 0s", "every out-of-range"),
        ("expect: not_emtpy", "expect invalid-value"),
        ("expect: nothing", "expect invalid-value"),
        ("expect: Empty", "expect invalid-value"),
    ],
)
def test_meaningless_property_is_rejected(query: str, expected: str) -> None:
    text = APP + f"properties: [{{name: p, always: {{get: /, {query}}}}}]"
    assert format_issues(text) == [f"5 properties.0.always.{expected}"]


def test_misspelled_key_is_compared_with_all_members_of_a_union() -> None:
    text = APP + "properties: [{name: p, always: {get: /, expect: {equal: 1}}}]"
    with pytest.raises(PlanError, match="'equals'"):
        load_plan(write_plan(text))


SQL_PLAN = "driver: live\nsystem: postgres\nworkload: {operations: {order: {sql: 'select 1'}}}\n"


@pytest.mark.parametrize(
    ("expect", "path", "code"),
    [("{}", "expect", "missing-key"), ("{min: 5, max: 1}", "expect.min", "conflict")],
)
def test_unbounded_or_reversed_expectation_is_rejected(expect: str, path: str, code: str) -> None:
    text = f"{SQL_PLAN}properties: [{{name: a, always: {{sql: a, expect: {expect}}}}}]"
    assert plan_issues(text) == [("x.yaml:4", f"properties.0.always.{path}", code)]


def test_reversed_range_in_an_operation_is_rejected() -> None:
    load_plan(write_plan(SQL_PLAN.replace("1", "{-5..-1}, {2..2}, {9..10}")))
    for template in ("{5..1}", "{id=-1..-5}"):
        found = plan_issues(SQL_PLAN.replace("1", template))
        assert found == [("x.yaml:3", "workload.operations.order", "out-of-range")]


@pytest.mark.parametrize("rest", ["", PROPERTY, "nemesis: kill"])
def test_misspelled_system_with_custom_operations_is_one_error(rest: str) -> None:
    text = SQL_PLAN.replace("postgres", "postgress") + rest
    assert plan_issues(text) == [("x.yaml:2", "system", "unknown-name")]


@pytest.mark.parametrize("system", INVALID_SYSTEMS)
def test_errors_in_the_system_and_a_property_are_reported_together(system: str) -> None:
    text = f"system: {system}\nworkload: {{name: register, kees: 1}}\nrate: fast\n"
    assert plan_issues(text + "properties: [{name: it is up, alwys: {}}]") == [
        ("x.yaml:1", "system.timeot", "unknown-key"),
        ("x.yaml:2", "workload.kees", "unknown-key"),
        ("x.yaml:3", "rate", "wrong-type"),
        ("x.yaml:4", "properties.0.alwys", "unknown-key"),
    ]


def test_error_in_the_system_file_of_an_application_names_that_file() -> None:
    write_plan("command: [kv, '{client}']\ntimeout: soon\n", "kv.yaml")
    text = "system: kv.yaml\nworkload: register\n" + PROPERTY
    assert plan_issues(text) == [("kv.yaml:2", "system.timeout", "invalid-value")]


def test_error_in_an_upgrade_of_an_application_is_reported_inside_to() -> None:
    check_error_in_upgrade("properties: [{name: p, python: 'a:b'}]")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (APP.replace("get: /", "get: /, node: n9"), "2 workload.operations.order.node"),
        (
            APP + "properties: [{name: p, always: {get: /, node: n9, expect: 1}}]",
            "5 properties.0.always.node",
        ),
    ],
)
def test_unknown_node_is_rejected(text: str, expected: str) -> None:
    assert format_issues(text) == [f"{expected} unknown-name"]
