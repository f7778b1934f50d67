"""What a fault declares reaches the driver and the checkers."""

from __future__ import annotations

from typing import Any

from weaklink.harness.build.build import RunnableTest, assemble_test, load_built_plan

STORE = {
    "command": ["store", "{client}"],
    "replicas": 3,
    "client": {"http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}", "text": "{value}"}}},
}


def assemble_with(fault: dict[str, Any]) -> RunnableTest:
    plan = {"system": {"services": {"store": STORE}}, "workload": "register", "driver": "live"}
    return assemble_test(load_built_plan({**plan, "nemesis": fault}))


def test_driver_learns_the_program_of_a_fault() -> None:
    test = assemble_with({"fault": "exec", "command": ["migrate", "up"]})
    assert test.driver_config.fault_programs == ["migrate"]


def test_corruption_is_checked_only_if_a_fault_damages_files() -> None:
    assert "corruption" in assemble_with({"fault": "corrupt-file", "targets": "one"}).checkers
    assert "corruption" not in assemble_with({"fault": "kill"}).checkers
