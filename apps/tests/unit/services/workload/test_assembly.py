"""Tests for how an application's workload is connected to the services of a system."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.apps.services.workload.assembly import ApplicationWorkload, select_client_service
from weaklink.harness.base.options import OptionErrors, convert_options
from weaklink.systems.programs.service_options import ServicesOptions
from weaklink.systems.programs.system import ServicesSystem

SERVICES = {
    "db": "postgres",
    "api": {"command": ["api", "{client}", "{db}"]},
    "web": {"command": ["web", "{client}", "{api}"]},
}
OPERATIONS = {"audit": {"run": ["true"]}, "look": {"sql": "select 1"}}


def build_system(workload_options: dict[str, Any]) -> ServicesSystem:
    system = ServicesSystem(1, convert_options(ServicesOptions, {"services": SERVICES}))
    select_client_service(system, workload_options)
    return system


@pytest.mark.parametrize(
    ("options", "node"),
    [
        ({}, "api1"),
        ({"service": "db"}, "db1"),
        ({"operations": OPERATIONS}, "db1"),
        ({"operations": OPERATIONS, "service": "web"}, "web1"),
        ({"name": "shop_test:Shopper"}, "web1"),
    ],
)
def test_workload_selects_the_service_of_its_clients(options: dict[str, Any], node: str) -> None:
    assert build_system(options).nodes == (node,)


def test_built_in_workload_uses_the_clients_of_the_system() -> None:
    options = {"service": "db"}
    system = build_system(options)
    assert ApplicationWorkload(system, options, None).clients is system
    assert "txn" in system.supports


def test_custom_operations_replace_the_clients_of_the_system() -> None:
    options = {"operations": OPERATIONS}
    system = build_system(options)
    assert ApplicationWorkload(system, options, None).clients is not system
    assert not system.supports


def test_unknown_service_and_ambiguous_request_are_reported_together() -> None:
    with pytest.raises(OptionErrors) as raised:
        build_system({"service": "wep", "operations": {"look": {"get": "/"}}})
    paths = [error.path for error in raised.value.errors]
    assert paths == [("service",), ("operations", "look", "service")]
