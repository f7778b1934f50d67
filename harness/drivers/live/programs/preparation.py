"""What the hosts of programs need before the first start, also for the plan's upgrades."""

from __future__ import annotations

from weaklink.harness.drivers.live.platforms.host import HostGroup, RemoteHost
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.external_system import ExternalSystem


def list_uploads(config: DriverConfig, hosts: HostGroup) -> dict[RemoteHost, set[str]]:
    """Return the local paths that each remote host needs."""
    uploads: dict[RemoteHost, set[str]] = {}
    for system in _list_system_versions(config):
        for node, host in hosts.by_node.items():
            if isinstance(host, RemoteHost):
                settings = system.service_of(node).node_settings
                uploads.setdefault(host, set()).update({*settings.uploads, settings.cwd} - {""})
    return uploads


def list_working_directories(config: DriverConfig) -> set[str]:
    """Return the user's directories in which nodes and jobs run."""
    directories = {
        system.service_of(name).node_settings.cwd
        for system in _list_system_versions(config)
        for stage in system.startup_stages()
        for name in stage
    }
    return directories - {""}


def _list_system_versions(config: DriverConfig) -> list[ExternalSystem]:
    """Return the plan's system, and each system that an upgrade turns it into."""
    upgraded = (config.reconfigure(node, options) for node, options in config.upgrades)
    return [system for system in (config.system, *upgraded) if isinstance(system, ExternalSystem)]
