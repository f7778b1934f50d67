"""With `network_backend: proxy`, programs get relays, and never the proxies of state machines."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import assemble_test, load_built_plan
from weaklink.harness.drivers.live.links.tcp_relay_fabric import TcpRelayFabric
from weaklink.harness.drivers.live.platforms.placement import RunSetup, create_links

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


def test_programs_in_namespaces_get_relays(tmp_path: Path) -> None:
    built = load_built_plan(PLAN | {"hosts": "namespaces"})
    config = assemble_test(built).driver_config

    async def connect() -> object:
        setup = RunSetup(config, tmp_path)
        return await create_links(setup, Mock(hosts=Mock(kind="namespaces"), nodes={}))

    fabric = asyncio.run(connect())
    assert isinstance(fabric, TcpRelayFabric)


def test_remote_programs_are_refused() -> None:
    with pytest.raises(PlanError) as caught:
        load_built_plan(PLAN | {"hosts": ["ssh://a", "ssh://b", "ssh://c"]})
    assert [issue.path for issue in caught.value.issues] == ["driver_options.network_backend"]
