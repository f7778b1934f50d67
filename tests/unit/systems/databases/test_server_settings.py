"""Tests of the settings that the built-in databases are given, and of the list in the results."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from weaklink.harness.base.options import OptionCode, OptionErrors
from weaklink.harness.build.components import build_system
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.interfaces.server_settings import ReportsSettings, SettingReason
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.systems import EXTERNAL_SYSTEMS
from weaklink.systems.databases.server import database_password

DATABASES = sorted(EXTERNAL_SYSTEMS.keys() - {"program", "services", "compose"})


def build_service(database: str, replicas: int = 1, **options: Any) -> Any:
    services = {
        "db": {database: options, "replicas": replicas} if options or replicas > 1 else database,
        "api": {"command": ["api", "{client}", "{db}"]},
    }
    return build_system(SystemSpec("services", 1, {"services": services}))


def list_settings(system: Any, *reasons: SettingReason) -> dict[str, Any]:
    assert isinstance(system, ReportsSettings)
    (database,) = system.changed_settings()
    return {s.name: s.value for s in database.settings if s.reason in reasons}


def render_launch(system: ExternalSystem, node: str) -> str:
    addresses = {
        name: NodeAddress(name, "127.0.0.1", system.service_of(name).node_settings.ports)
        for name in all_node_ids(system)
    }
    launch = system.launch(addresses[node], addresses, "/node")
    return "\n".join((*launch.argv, *launch.files.values(), *launch.environment.values()))


@pytest.mark.parametrize(
    ("database", "replicas"),
    [(name, 1) for name in DATABASES]
    + [(name, 3) for name in DATABASES if name not in ("mariadb", "mongodb")],
)
def test_service_has_only_the_settings_that_it_needs(database: str, replicas: int) -> None:
    system = build_service(database, replicas)
    optional = SettingReason.TEST, SettingReason.WORKLOAD, SettingReason.PLAN
    assert list_settings(system, *optional) == {}
    assert database_password() not in msgspec.json.encode(system.changed_settings()).decode()


@pytest.mark.parametrize("database", DATABASES)
def test_plan_setting_reaches_the_server_and_the_list(database: str) -> None:
    system = build_service(database, settings={"some_limit": 4321})
    assert list_settings(system, SettingReason.PLAN) == {"some_limit": 4321}
    assert "some_limit" in (text := render_launch(system, "db1")) and "4321" in text


@pytest.mark.parametrize(
    ("database", "name"),
    [
        ("redis", "appendonly"),
        ("valkey", "save"),
        ("postgres", "deadlock_timeout"),
        ("patroni", "loop_wait"),
        ("galera", "evs.suspect_timeout"),
        ("etcd", "election-timeout"),
        ("zookeeper-server", "maxClientCnxns"),
        ("rabbitmq", "heartbeat"),
        ("nats", "jetstream"),
    ],
)
def test_tuning_is_listed_under_test_and_absent_from_a_service(database: str, name: str) -> None:
    under_test = build_system(SystemSpec(database, 3))
    assert isinstance(under_test, ExternalSystem)
    assert name in list_settings(under_test, SettingReason.TEST, SettingReason.WORKLOAD)
    assert name in render_launch(under_test, "n1")
    assert name not in render_launch(build_service(database, 3), "db1")


@pytest.mark.parametrize(
    ("database", "name"),
    [
        ("postgres", "postgres"),
        ("mariadb", "weaklink"),
        ("mongodb", "weaklink"),
        ("redis", "0"),
        ("rabbitmq", "/"),
    ],
)
def test_placeholder_has_the_name_of_the_database(database: str, name: str) -> None:
    services = {"db": database, "api": {"command": ["api", "{client}", "name={db_name}"]}}
    system = build_system(SystemSpec("services", 1, {"services": services}))
    assert isinstance(system, ExternalSystem)
    assert f"name={name}" in render_launch(system, "api1").splitlines()


def test_fsync_option_enables_the_append_only_file() -> None:
    text = render_launch(build_service("redis", fsync="always", settings={"save": ""}), "db1")
    assert {"appendonly yes", "appendfsync always", 'save ""'} <= set(text.splitlines())


def test_isolation_option_applies_to_the_application() -> None:
    text = render_launch(build_service("postgres", isolation="serializable"), "db1")
    assert "default_transaction_isolation = 'serializable'" in text


def test_galera_provider_options_keep_the_assigned_addresses() -> None:
    system = build_service("galera", settings={"wsrep_provider_options": "gcache.size=1G"})
    (line,) = (x for x in render_launch(system, "db1").splitlines() if "provider_options" in x)
    assert "gmcast.listen_addr=" in line and "gcache.size=1G" in line


@pytest.mark.parametrize(
    ("database", "name"), [("redis", "requirepass"), ("postgres", "port"), ("etcd", "data-dir")]
)
def test_assigned_setting_is_rejected(database: str, name: str) -> None:
    with pytest.raises(OptionErrors) as raised:
        build_service(database, settings={name: "x"})
    path = ("services", "db", database, "settings", name)
    assert [(e.path, e.code) for e in raised.value.errors] == [(path, OptionCode.CONFLICT)]
