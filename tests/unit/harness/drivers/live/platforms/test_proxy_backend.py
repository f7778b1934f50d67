"""With `network_backend: proxy`, programs get relays, and never the proxies of state machines."""

from __future__ import annotations

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest

from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.drivers.live.links.tcp_relay_fabric import TcpRelayFabric
from weaklink.harness.drivers.live.options import LiveOptions, NetworkBackend
from weaklink.harness.drivers.live.platforms.backend_selection import select_fabric

PLAN: dict[str, Any] = {
    "system": {
        "name": "program",
        "command": ["python3", "-m", "http.server", "{client}"],
        "client": {"http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}/{value}"}}},
    },
    "workload": "register",
    "driver": "live",
    "driver_options": {"network_backend": "proxy"},
}


def test_programs_in_namespaces_get_relays() -> None:
    built = load_built_plan(PLAN | {"hosts": "namespaces"})
    config = Mock(system=built.system, nemesis=Mock(disturbs=frozenset()))
    options = LiveOptions(network_backend=NetworkBackend.PROXY)
    fabric = asyncio.run(select_fabric(config, Mock(kind="namespaces"), options, b"", Mock()))
    assert isinstance(fabric, TcpRelayFabric)


def test_remote_programs_are_refused() -> None:
    with pytest.raises(PlanError) as caught:
        load_built_plan(PLAN | {"hosts": ["ssh://a", "ssh://b", "ssh://c"]})
    assert [issue.path for issue in caught.value.issues] == ["driver_options.network_backend"]
