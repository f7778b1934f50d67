"""The options of the live driver."""

from __future__ import annotations

from enum import StrEnum
from ipaddress import IPv4Network
from typing import Annotated

from msgspec import Meta

from weaklink.harness.base.durations import MS
from weaklink.harness.base.options import Duration, OptionCode, OptionError, ScalarType
from weaklink.harness.plan.ssh_target import SshOptions

DEFAULT_NETWORK = "10.77.0.0/16"
MAX_PORT = 65_535


class NetworkBackend(StrEnum):
    """How network faults are injected."""

    AUTO = "auto"
    PROXY = "proxy"  # Traffic passes through the harness.
    NFT = "nft"  # The hosts' packet filter, with netem or NFQUEUE.


class DiskBackend(StrEnum):
    """How disk faults are injected into external programs."""

    AUTO = "auto"
    FUSE = "fuse"  # Weaklink's own file system.
    SYSCALLS = "syscalls"  # Syncs are intercepted with seccomp.


def _parse_network(value: str) -> str:
    """Return `value` if it is an IPv4 network of size /24 or larger, or raise ValueError."""
    if IPv4Network(value).prefixlen > 24:
        raise ValueError(f"expected a /24 or larger network, got {value!r}")
    return value


NetworkCidr = Annotated[
    str, ScalarType(f"a network such as {DEFAULT_NETWORK}", {"type": "string"}, _parse_network)
]


class LiveOptions(SshOptions):
    """Options of the `live` driver.

    Attributes:
        base_port: The first of the consecutive ports that a live run uses. 0 selects free ports.
        warmup: The time between the start of the nodes and the start of the clients.
        cooldown: How long the nodes keep running after the clients have finished.
        network_backend: How a live run injects network faults.
        disk_backend: How a live run injects disk faults into external programs.
        sync_after_setup: Whether a run syncs the files of external programs once they are all
            ready, so that a power failure does not lose what they wrote during their first start.
        strict_directories: Whether a power failure of an external program also undoes the
            creations, renames and deletions in directories that it has not synced, as POSIX allows.
        ordered_writes: Whether a torn write of an external program keeps only a prefix of a file's
            unsynced changes, and never a later page without an earlier one.
        record_file_events: Whether a live run lists the files that external programs sync, rename,
            create and delete in `file-events.jsonl`. It is ignored where that is not possible.
        network: The IPv4 network from which network namespaces take a free /24.
    """

    base_port: Annotated[int, Meta(ge=0, le=MAX_PORT)] = 0
    warmup: Duration = 0
    cooldown: Duration = 200 * MS
    network_backend: NetworkBackend = NetworkBackend.AUTO
    disk_backend: DiskBackend = DiskBackend.AUTO
    sync_after_setup: bool = True
    strict_directories: bool = False
    ordered_writes: bool = False
    record_file_events: bool = False
    network: NetworkCidr = DEFAULT_NETWORK

    def check_port_range(self, node_count: int) -> None:
        """Raise OptionError if the ports of a cluster of this size do not fit above `base_port`."""
        highest = MAX_PORT + 1 - node_count * (node_count + 2)  # One per link, and two per node.
        if self.base_port and self.base_port > highest:
            message = f"expected a port from 1 to {highest}, got {self.base_port}"
            raise OptionError(("driver_options", "base_port"), message, OptionCode.OUT_OF_RANGE)
