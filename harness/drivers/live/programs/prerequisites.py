"""Check that the programs of an external system and its faults are installed."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.install_hints import (
    REMOTE_PACKAGES_PROBLEM,
    apt_install_command,
    conda_install_command,
    pip_install_command,
)
from weaklink.harness.base.log import log_warning
from weaklink.harness.drivers.live.platforms import capability_probe
from weaklink.harness.drivers.live.platforms.host import Host, HostGroup, RemoteHost
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.external_settings import HostRequirement
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.machine.installer.installation import Installation

_SHELLS = ("sh", "bash", "env")


async def check_upgrades(hosts: HostGroup, config: DriverConfig) -> None:
    """Raise InfrastructureError if a program that an upgrade switches to is not installed."""
    for node, options in config.upgrades:
        system = config.reconfigure(node, options)
        assert isinstance(system, ExternalSystem)
        service = system.service_of(node)
        try:
            await check_programs(hosts, dict.fromkeys(all_node_ids(service), service))
        except InfrastructureError as error:
            raise error.with_context("the fault `upgrade` cannot run") from None


async def check_fault_programs(host: Host, programs: Iterable[str], system: ExternalSystem) -> None:
    """Raise InfrastructureError if `host` lacks a program that a fault runs.

    A name with a placeholder is not checked.
    """
    for program in programs:
        if "{" in program or _is_in_packages(HostRequirement(program), system):
            continue
        if not await host.call(capability_probe.is_installed, program):
            raise InfrastructureError(
                f"the fault `exec` needs the program {program}: install it, or correct `command`",
                code=ErrorCode.DEPENDENCY_MISSING,
                host=host.name,
                program=program,
            )


async def check_programs(
    hosts: HostGroup, services: Mapping[NodeId, ExternalSystem], *, with_tools: bool = False
) -> None:
    """Check that each node's host has the programs and files that its service needs.

    With `with_tools`, also check for the backup tools.

    Raises:
        InfrastructureError: It names what is missing, the host, and the package to install.
    """
    requirements = []
    for node, service in services.items():
        host = hosts.by_node[node]
        if service.node_settings.packages and isinstance(host, RemoteHost):
            raise InfrastructureError(
                REMOTE_PACKAGES_PROBLEM, code=ErrorCode.DEPENDENCY_MISSING, host=host.name
            )
        needed = list(service.node_settings.requirements)
        if with_tools:
            needed += service.node_settings.backup_requirements
        for requirement in needed:
            if isinstance(host, RemoteHost) and _is_uploaded(requirement.name, service):
                continue
            if not _is_in_packages(requirement, service):
                requirements.append((host, service, requirement))

    for host, service, requirement in dict.fromkeys(requirements):
        if not await host.call(capability_probe.is_installed, requirement.name):
            is_remote = isinstance(host, RemoteHost)
            message = _describe_missing(requirement, service, is_remote=is_remote)
            raise InfrastructureError(
                f"{host.name}: {message}",
                code=ErrorCode.DEPENDENCY_MISSING,
                host=host.name,
                program=requirement.name,
            )
        _warn_about_machine_program(requirement.name, service)


def describe_missing_local_programs(service: ExternalSystem) -> list[str]:
    """Describe each program or file of a service that this machine lacks, and how to get it.

    A service with packages has none, because its run installs them.
    """
    if service.node_settings.packages:
        return []
    return [
        _describe_missing(requirement, service, is_remote=False)
        for requirement in service.node_settings.requirements
        if not capability_probe.is_installed(requirement.name)
    ]


def _describe_missing(
    requirement: HostRequirement, service: ExternalSystem, *, is_remote: bool
) -> str:
    kind = "file" if requirement.name.startswith("/") else "program"
    message = f"system {service.name!r} needs the {kind} {requirement.name}"
    if service.can_install_server and not is_remote:
        message += ". Set its option `version` to have it installed, or install it yourself"
    return f"{message}: {_suggest_installation(requirement, is_remote=is_remote)}"


def _is_in_packages(requirement: HostRequirement, service: ExternalSystem) -> bool:
    """Return whether the packages of a service contain a program.

    Raises:
        InfrastructureError: If they should, but do not. Another version on PATH would then run.
    """
    if not service.node_settings.packages:
        return False
    installation = Installation(service.node_settings.packages)
    if installation.find_program(requirement.name):
        return True
    for spec in installation.specs:
        if spec.name + spec.extras in (requirement.conda, requirement.pypi):
            raise InfrastructureError(
                f"{spec} has no program {requirement.name}: choose another version",
                code=ErrorCode.DEPENDENCY_MISSING,
                program=requirement.name,
            )
    return False


def _warn_about_machine_program(name: str, service: ExternalSystem) -> None:
    """Warn if a program comes from PATH, although the summary will name the service's packages."""
    packages = service.node_settings.packages
    if packages and "/" not in name and name not in _SHELLS:
        log_warning(
            f"{name} is not in the packages {', '.join(packages)}, so this machine's version runs. "
            "Add its package, or give its full path if that is intended"
        )


def _is_uploaded(path: str, service: ExternalSystem) -> bool:
    return os.path.normpath(path) in service.node_settings.uploads


def _suggest_installation(requirement: HostRequirement, *, is_remote: bool) -> str:
    if requirement.package:
        return apt_install_command(requirement.package)
    if requirement.pypi and is_remote:
        return f"install it on the host, for example from the Python package {requirement.pypi}"
    if requirement.pypi:
        return pip_install_command(requirement.pypi)
    if requirement.conda:
        return conda_install_command(requirement.conda)
    if is_remote:
        return "install it on the host, or name it by a relative path to upload it"
    return "install it, or correct its name in the plan"
