"""Load Compose files in tests. This needs Compose, but no container engine."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.options import convert_options
from weaklink.harness.contracts.containers import ObservedService
from weaklink.harness.drivers.live.containers.compose_command import find_compose
from weaklink.harness.plan.schema import Plan
from weaklink.systems.compose.options import ComposeOptions
from weaklink.systems.compose.servers import find_endpoint
from weaklink.systems.compose.system import ComposeSystem


def require_compose() -> None:
    """Skip the current test if Compose is not installed."""
    try:
        find_compose()
    except InfrastructureError:
        pytest.skip("Compose is not installed; run .ci/install")


def observe_declarations(plan: Plan, entry: str = "") -> dict[str, ObservedService]:
    """Stand in for `observe_project`, as if each service did what the file declares."""
    system = build_compose_system(**plan.system.options)
    observed = {}
    for node in system.container_project.identities:
        name = system.container_project.containers[node].service
        endpoint = find_endpoint(system.model.services[name], system.model)
        observed[name] = ObservedService(
            port=next(iter(endpoint.ports), 0),
            protocol=endpoint.server or "http",
            http_ports={} if endpoint.server else dict.fromkeys(endpoint.ports, "http"),
        )
    return observed


def build_compose_system(*files: Path, **options: Any) -> ComposeSystem:
    """Build the system `compose` from options as a plan writes them."""
    written = {"compose": list(map(str, files)), **options}
    return ComposeSystem(1, convert_options(ComposeOptions, written))
