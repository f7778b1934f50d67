"""Load Compose files in tests. This needs Compose, but no container engine."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from weaklink.apps.compose.container_spec import ObservedService
from weaklink.apps.compose.containers.compose_command import find_compose
from weaklink.apps.compose.options import ComposeOptions
from weaklink.apps.compose.servers import find_endpoint
from weaklink.apps.compose.system import ComposeSystem
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.options import convert_options
from weaklink.harness.plan.schema import Plan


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
