"""The option structs of the built-in databases, and how they reach the servers."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.base.durations import MS
from weaklink.harness.base.options import OptionCode, OptionErrors, options_type
from weaklink.harness.base.plugins import import_object
from weaklink.harness.build import components
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.systems import EXTERNAL_SYSTEMS

BUILT_IN_DATABASES = sorted(EXTERNAL_SYSTEMS.keys() - {"program", "services", "compose"})


def build_database(name: str, **options: Any) -> ExternalSystem:
    system = components.build_system(
        SystemSpec(name, 1 if name in ("mariadb", "mongodb") else 3, options)
    )
    assert isinstance(system, ExternalSystem)
    return system


@pytest.mark.parametrize("name", BUILT_IN_DATABASES)
def test_every_database_declares_options_with_a_timeout(name: str) -> None:
    assert options_type(import_object(EXTERNAL_SYSTEMS[name])) is not None
    assert build_database(name, timeout="1234ms").client_settings.timeout == 1234 * MS


@pytest.mark.parametrize(
    ("name", "key", "value", "code"),
    [
        ("etcd", "read_mode", "fresh", OptionCode.INVALID_VALUE),
        ("etcd", "lease", 0, OptionCode.OUT_OF_RANGE),
        ("etcd", "hartbeat", "1s", OptionCode.UNKNOWN_KEY),
        ("etcd", "heartbeat", "10x", OptionCode.INVALID_VALUE),
        ("zookeeper-server", "snapshot_every", 1, OptionCode.OUT_OF_RANGE),
        ("valkey", "sentinels", 0, OptionCode.OUT_OF_RANGE),
        ("nats", "sync_interval", "often", OptionCode.INVALID_VALUE),
        ("rabbitmq", "tick", "5s", OptionCode.WRONG_TYPE),
        ("postgres", "isolation", "read uncommitted", OptionCode.INVALID_VALUE),
        ("patroni", "dynamic", 1, OptionCode.WRONG_TYPE),
        ("galera", "settings", ["a"], OptionCode.WRONG_TYPE),
    ],
)
def test_invalid_option_is_reported_at_its_key(
    name: str, key: str, value: Any, code: OptionCode
) -> None:
    with pytest.raises(OptionErrors) as raised:
        build_database(name, **{key: value})
    assert [(error.path, error.code) for error in raised.value.errors] == [((key,), code)]


@pytest.mark.parametrize(
    ("name", "options", "expected"),
    [
        ("etcd", {"heartbeat": "70ms"}, "--heartbeat-interval=70 --election-timeout=300"),
        ("zookeeper-server", {"tick": 0.25}, "tickTime=250\n"),
        ("redis", {"fsync": "always"}, "appendfsync always\n"),
        ("nats", {"sync_interval": "always"}, 'sync_interval: "always"'),
        ("rabbitmq", {"tick": 7}, "} -kernel net_ticktime 7 "),
        ("postgres", {"settings": {"synchronous_commit": False}}, "synchronous_commit = 'off'"),
        ("patroni", {"dynamic": {"synchronous_mode": True}}, '"synchronous_mode":true'),
        ("galera", {"isolation": "read uncommitted"}, "transaction_isolation=read-uncommitted"),
    ],
)
def test_option_reaches_the_server(name: str, options: dict[str, Any], expected: str) -> None:
    system = build_database(name, **options)
    ports = system.node_settings.ports
    addresses = {node: NodeAddress(node, "127.0.0.1", ports) for node in all_node_ids(system)}
    launch = system.launch(addresses["n1"], addresses, "n1")
    texts = (" ".join(launch.argv), *launch.files.values(), *launch.environment.values())
    assert any(expected in text for text in texts)
