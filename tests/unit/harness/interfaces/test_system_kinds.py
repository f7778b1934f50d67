"""The three kinds of system, the drivers that run them, and the optional adapter protocols."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from weaklink.harness.base.errors import UserError
from weaklink.harness.build import components
from weaklink.harness.interfaces import external_protocols, external_system as external
from weaklink.harness.interfaces.driver import SystemSpec, select_driver
from weaklink.harness.interfaces.driver_kind import DriverKind, DriverMode
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.interfaces.stdio_node import StdioSystem
from weaklink.harness.interfaces.system import StateMachineSystem, System

NODE = NodeAddress("n1", "10.0.0.1", {"client": 7000})
PROTOCOLS = {
    name.removeprefix("Supports"): protocol
    for name, protocol in vars(external_protocols).items()
    if name.startswith("Supports")
}
PROGRAM = {"command": ["server", "{client}"], "client": {"http": {"read": {"get": "/{key}"}}}}


class MinimalAdapter(external.ExternalSystem):
    name = "minimal"
    supports = frozenset({"read"})

    def launch(self, *_: Any) -> external.LaunchSpec:
        return external.LaunchSpec(("true",))

    async def open_client(self, *_: Any, **__: Any) -> Any:
        raise ConnectionRefusedError


class SystemWithoutKind(System):
    name = "kindless"
    supports = frozenset({"read"})
    message = int
    client = None


def create_system(name: str, **options: Any) -> Any:
    return components.build_system(SystemSpec(name, 3, options))


def implemented_protocols(system: external.ExternalSystem) -> set[str]:
    return {name for name, protocol in PROTOCOLS.items() if system.implements(protocol)}


@pytest.mark.parametrize(
    ("name", "options", "kind", "simulator"),
    [
        ("raft", {}, StateMachineSystem, DriverKind.SIM),
        ("program", PROGRAM, external.ExternalSystem, DriverKind.PROCESS_SIM),
        ("maelstrom", {"bin": "node"}, StdioSystem, None),
    ],
)
def test_kind_of_system_selects_the_driver(
    name: str, options: dict[str, Any], kind: type, simulator: DriverKind | None
) -> None:
    system = create_system(name, **options)
    assert isinstance(system, kind)
    assert hasattr(system, "node") == (kind is StateMachineSystem)
    assert system.drivers.get(DriverMode.SIM) is simulator
    assert select_driver(DriverMode.LIVE, system) is DriverKind.LIVE
    assert all(driver.capabilities.mode is mode for mode, driver in system.drivers.items())


def test_system_must_be_one_of_the_three_kinds() -> None:
    with pytest.raises(UserError, match="StateMachineSystem"):
        create_system(f"{__name__}:SystemWithoutKind")


def test_adapter_needs_only_launch_and_open_client() -> None:
    adapter = create_system(f"{__name__}:MinimalAdapter")
    assert external.ExternalSystem.__abstractmethods__ == {"launch", "open_client"}
    assert implemented_protocols(adapter) == set()
    assert not adapter.reports_state
    assert asyncio.run(external_protocols.check_ready(adapter, NODE)) is True
    assert asyncio.run(external_protocols.fetch_role(adapter, NODE)) is None
    assert asyncio.run(external_protocols.fetch_state(adapter, NODE)) is None
    assert adapter.url_placeholders({"n1": NODE}) == {"n1": "10.0.0.1:7000"}


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        (
            "etcd",
            "Readiness Roles StateDump Backup Version Membership Url "
            "LeadershipTransfer Maintenance",
        ),
        ("zookeeper-server", "Readiness Roles StateDump Maintenance"),
        ("redis", "Readiness Roles StateDump Url Membership LeadershipTransfer Maintenance"),
        ("nats", "Readiness Roles StateDump Membership Url LeadershipTransfer Maintenance"),
        ("rabbitmq", "Readiness Url Membership Maintenance"),
        ("patroni", "Readiness Roles StateDump Url Membership LeadershipTransfer Maintenance"),
        ("galera", "Readiness StateDump Url Membership Maintenance"),
    ],
)
def test_built_in_adapters_implement_their_protocols(name: str, expected: str) -> None:
    assert implemented_protocols(create_system(name)) == set(expected.split())


def test_program_implements_only_the_protocols_that_its_plan_configures() -> None:
    plain = implemented_protocols(create_system("program", **PROGRAM))
    sections = {"dump": {"get": "/all"}, "backup": ["save"], "restore": ["load"]}
    assert plain == {"Readiness", "Url"}
    assert implemented_protocols(create_system("program", **PROGRAM, **sections)) - plain == {
        "StateDump",
        "Backup",
    }
