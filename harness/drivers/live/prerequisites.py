"""Check that the libraries and programs of an external system are installed."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from importlib.util import find_spec

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.install_hints import apt, pip
from weaklink.harness.contracts.external_system import Database
from weaklink.harness.drivers.live.hosts import probe
from weaklink.harness.drivers.live.hosts.host import Hosts
from weaklink.harness.history.node_state import NodeId


def check_client_libraries(services: Iterable[Database]) -> None:
    """Raise InfrastructureError if the Python client library of a service is not installed."""
    for service in services:
        if service.library is not None and find_spec(service.library.module) is None:
            message = f"system {service.name!r} needs the Python library {service.library.module}"
            raise InfrastructureError(f"{message}: {pip(service.library.package)}")


async def check_programs(
    hosts: Hosts, services: Mapping[NodeId, Database], *, with_tools: bool = False
) -> None:
    """Check that each node's host has the programs and files that its service needs.

    With `with_tools`, also check for the backup tools.

    Raises:
        InfrastructureError: It names what is missing, the host, and the package to install.
    """
    requirements = dict.fromkeys(
        (hosts.of[node], service.name, requirement)
        for node, service in services.items()
        for requirement in (*service.needs, *(service.tools if with_tools else ()))
    )
    for host, service_name, requirement in requirements:
        if not await host.call(probe.is_there, requirement.what):
            kind = "file" if requirement.what.startswith("/") else "program"
            message = f"system {service_name!r} needs the {kind} {requirement.what}"
            hint = f": {pip(requirement.pypi)}" if requirement.pypi else ""
            hint = f": {apt(requirement.package)}" if requirement.package else hint
            raise InfrastructureError(f"{host.name}: {message}{hint}")
