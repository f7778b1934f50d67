"""Select how the external programs of a live run get their addresses."""

from __future__ import annotations

from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.drivers.live.platforms.host import HostGroup
from weaklink.harness.drivers.live.platforms.local.addresses import LocalNetwork
from weaklink.harness.drivers.live.platforms.namespaces.addresses import NamespaceNetwork
from weaklink.harness.drivers.live.platforms.ssh.addresses import SshNetwork


def select_network_class(hosts: HostGroup) -> type[ExternalNetwork]:
    """Return the class that assigns addresses to external programs on these hosts."""
    match hosts.kind:
        case "local":
            return LocalNetwork
        case "namespaces":
            return NamespaceNetwork
        case _:
            return SshNetwork
