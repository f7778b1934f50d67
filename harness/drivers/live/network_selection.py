"""Select how the external programs of a live run get their addresses."""

from __future__ import annotations

from weaklink.harness.drivers.live.external_network import ExternalNetwork
from weaklink.harness.drivers.live.hosts.host import HostGroup
from weaklink.harness.drivers.live.hosts.local_network import LocalNetwork
from weaklink.harness.drivers.live.hosts.namespace_network import NamespaceNetwork
from weaklink.harness.drivers.live.hosts.ssh_network import SshNetwork


def select_network_class(hosts: HostGroup) -> type[ExternalNetwork]:
    """Return the class that assigns addresses to external programs on these hosts."""
    match hosts.kind:
        case "local":
            return LocalNetwork
        case "namespaces":
            return NamespaceNetwork
        case _:
            return SshNetwork
