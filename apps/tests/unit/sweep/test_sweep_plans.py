"""Tests of the plans that `weaklink sweep FILE -- COMMAND` loads."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from apps.tests.support.compose_files import observe_declarations
from weaklink.apps.cluster.config import extend_config
from weaklink.apps.compose import compose_trial
from weaklink.apps.compose.containers.compose_command import find_compose
from weaklink.apps.plan_sections import has_command
from weaklink.apps.sweep.plan_loader import load_sweep_plan
from weaklink.harness.base.errors import InfrastructureError, PlanWarning, UserError
from weaklink.harness.build.build import assemble_test, build_plan, load_plan
from weaklink.harness.build.plan_loader import build_plans
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan

COMMAND = ["sh", "-c", 'curl ${BASE_URL} $${A} {api} -d \'{"a": {"b": 1}}\' {{x}}', "010", "no", ""]
PROGRAM = 'system: {command: [python3, api.py, "{client}"]}\n'
SERVICES = """\
system:
  services:
    db: postgres
    api: {command: [python3, api.py, "{client}"]}
    admin: {command: [python3, admin.py, "{client}"], depends_on: api}
"""
OPERATIONS = """\
driver: sim
workload:
  headers: {Authorization: token}
  operations: {order: {post: /orders, json: {id: "{unique}"}, service: api}}
properties:
  - {name: stored, eventually: {sql: select 1, expect: {contains_each: "{order.id}"}}}
  - {name: authorized, always: {get: /errors, service: api, expect: empty}}
  - {name: independent, always: {sql: select 1, expect: 1}}
expect: {stored: invalid}
"""
COMPOSE = """\
services:
  api: {image: shop, ports: ["8000"], environment: {KEY: "${API_SECRET:?}"}}
  adminer: {image: adminer, expose: ["8080"], depends_on: [api]}
"""


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("API_SECRET", "hunter2hunter2")
    (tmp_path / "my shop").mkdir()
    return tmp_path / "my shop" / "file.yaml"


def load(file: Path, text: str, command: list[str] = COMMAND, driver: str | None = None) -> Plan:
    file.write_text(text)
    return load_sweep_plan(str(file), PlanOverrides(driver), command)


def assert_survives_saving(plan: Plan, saved: Path) -> None:
    saved.write_text(dump_plan(plan))
    assert "hunter2" not in saved.read_text()
    assert replace(load_plan(saved), path=plan.path) == plan
    assert plan.workload.options["command"] == COMMAND


@pytest.mark.parametrize("system", [PROGRAM, SERVICES])
def test_command_keeps_its_arguments_and_the_environment(file: Path, system: str) -> None:
    plan = load(file, system + 'workload: {environment: {KEY: "${API_SECRET}", V: 1.10}}')
    assert plan.workload.options["environment"] == {"KEY": "hunter2hunter2", "V": "1.10"}
    assert extend_config(assemble_test(plan).driver_config).application
    assert_survives_saving(plan, file)


def test_command_replaces_operations_and_the_properties_that_need_them(file: Path) -> None:
    with pytest.warns(
        PlanWarning, match=r"file.yaml:1[12]: .*'(stored|authorized)' is not"
    ) as warnings:
        plan = load(file, SERVICES + OPERATIONS)
    assert (len(warnings), plan.declared_checks, plan.driver) == (2, {"independent"}, "live")
    assert build_plan(plan).nodes == ("api1",)


@pytest.mark.slow
def test_compose_file_gets_the_system_of_init(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    try:
        find_compose()
    except InfrastructureError:
        pytest.skip("Compose is not installed")
    monkeypatch.setattr(compose_trial, "observe_project", observe_declarations)
    with pytest.warns(PlanWarning, match="API_SECRET"):
        plan = load(file, COMPOSE)
    assert (plan.name, plan.path, build_plan(plan).nodes) == ("my-shop", file, ("api1",))
    assert_survives_saving(plan, file.with_stem("saved"))


@pytest.mark.parametrize(
    ("text", "command", "driver", "message"),
    [
        (COMPOSE, [], None, "needs a command"),
        (PROGRAM, [], None, "add `-- COMMAND`"),
        (PROGRAM, COMMAND, "sim", "cannot be simulated"),
        (PROGRAM + "workload: {command: [a]}\ndriver: sim", [], None, ":3: .*cannot be simulated"),
        (PROGRAM + "workload: {enviroment: {}}", COMMAND, None, ":2: .*'environment'"),
        ("system: raft", COMMAND, None, "`command` needs a system that"),
    ],
)
def test_mistake_gives_one_error(
    file: Path, text: str, command: list[str], driver: str | None, message: str
) -> None:
    with pytest.raises(UserError, match=message) as error:
        load(file, text, command, driver)
    assert "\n" not in str(error.value)


def test_only_a_sweep_executes_a_command(file: Path) -> None:
    file.write_text(PROGRAM + "workload: {command: [pytest]}")
    assert has_command(load_plan(file))
    with pytest.raises(UserError, match="use `weaklink sweep"):
        build_plans([str(file)], PlanOverrides())
