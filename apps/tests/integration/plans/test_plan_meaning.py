"""A plan for an application is refused if it cannot mean what it says."""

from __future__ import annotations

from pathlib import Path

import pytest

import weaklink
from tests.integration.api.test_api import PLAN, EveryNodeResponded
from tests.integration.plans.test_plan_meaning import WEB_SERVER, list_error_paths
from weaklink.harness.base.errors import PlanError

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("skip_plots")]
GET_HOME = {"operations": {"home": {"get": "/"}}}


@pytest.fixture(autouse=True)
def work_in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_clients_per_node_are_refused_for_a_compose_file() -> None:
    system = {"compose": "compose.yaml"}
    assert "concurrency" in list_error_paths(system=system, workload=GET_HOME, concurrency="2n")


@pytest.mark.parametrize("name", ["operation-assertions", "other", "availability", "logs"])
def test_property_cannot_replace_another_check(name: str) -> None:
    assert list_error_paths(
        system={"services": {"api": {"command": WEB_SERVER}}},
        workload=GET_HOME,
        checkers=["mine:other"],
        properties=[{"name": name, "always": {"get": "/count", "expect": 0}}],
    ) == ["properties.0.name"]


def test_user_class_is_refused_for_a_bundled_system() -> None:
    with pytest.raises(
        PlanError, match="workload: a `User` class needs a system that is a"
    ) as raised:
        weaklink.run({**PLAN, "workload": EveryNodeResponded})
    assert len(raised.value.issues) == 1
