"""Give each local node a network namespace with a separate address, connected by a bridge.

The machine's network is not modified. The run's thread first moves to a private namespace, which
holds the bridge and the controller's address. The namespaces are anonymous, so the kernel removes
them when the run's last process and thread exit.
"""

from __future__ import annotations

import asyncio
import os
import shlex
import subprocess
import sys
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from ipaddress import IPv4Network
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_command
from weaklink.harness.drivers.live.links import loopback_nat
from weaklink.harness.drivers.live.platforms.capability_probe import which
from weaklink.harness.drivers.live.platforms.host import Host
from weaklink.harness.drivers.live.platforms.local.hosts import LocalHost, RunReaper
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.processes.child_env import child_environment
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.runtime.tcp_settings import select_tcp_sysctls

CONTROLLER_HOST_NUMBER = 254  # The last octet of the controller's addresses.
# The controller reaches nodes at these addresses without being affected by faults.
MANAGEMENT_SUBNET_PREFIX = "169.254.77"
IPV4_SYSCTL_DIR = Path("/proc/sys/net/ipv4")


def namespaces_unavailable_reason() -> str:
    """Return why this process cannot create network namespaces, with a remedy, or "" if it can."""
    if sys.platform != "linux":
        return "network namespaces need Linux"
    if not unshare.has_admin_capability():
        return "only root can create network namespaces here (run `weaklink doctor` for details)"
    if which("ip") is None:
        return "program 'ip' was not found: apt-get install iproute2"
    return ""


def loopback_nat_unavailable_reason() -> str:
    """Return why loopback NAT is unavailable, or "" if it is available.

    Loopback NAT lets nodes in separate namespaces behave as if they shared the local network.
    """
    if reason := namespaces_unavailable_reason():
        return reason
    if which("nft") is None:
        return "program 'nft' was not found: apt-get install nftables"
    table = loopback_nat.format_nat_table(["127.0.0.1"], {1: ("127.0.0.1", 1)})

    def try_nat() -> subprocess.CompletedProcess[str]:
        unshare.leave_host_network()
        command = [
            "sh",
            "-c",
            f"ip link set lo up; {shlex.join(loopback_nat.build_install_command('127.0.0.1'))}",
        ]
        log_command("local", command)
        with unshare.ambient_capabilities():
            return subprocess.run(
                command, input=table, capture_output=True, text=True, env=child_environment()
            )

    try:
        with ThreadPoolExecutor(1) as pool:  # The thread cannot return to the host network.
            result = pool.submit(try_nat).result()
    except OSError as error:
        return f"{error.filename}: {error.strerror}"
    return result.stderr.strip().partition("\n")[0] if result.returncode else ""


class NamespaceHosts:
    """A host group that runs each node in a separate network namespace on this machine.

    `open` must be called in the run's thread, which then permanently leaves the machine's network.

    Addresses come from the first /24 of `subnet`, and the nodes' files go in `directory`. `reaper`
    kills their processes if the controller dies.
    """

    kind = "namespaces"
    shares_kernel = True

    def __init__(
        self, names: Sequence[NodeId], directory: Path, reaper: RunReaper, subnet: str
    ) -> None:
        self.token = reaper.token
        self._subnet = next(IPv4Network(subnet).subnets(new_prefix=24))
        self._controller = LocalHost(directory, reaper)
        self._node_hosts = {
            name: LocalHost(directory, reaper, name=f"namespace {name}") for name in names
        }
        self.management_addresses = {
            name: f"{MANAGEMENT_SUBNET_PREFIX}.{i}" for i, name in enumerate(names, 1)
        }
        self.controller_host: Host = self._controller
        self.by_node: Mapping[NodeId, Host] = dict(self._node_hosts)

    async def open(self) -> None:
        """Create the namespaces, the bridge and the veth pairs, or raise InfrastructureError."""
        if reason := namespaces_unavailable_reason():
            raise InfrastructureError(
                f"hosts: namespaces: {reason}", code=ErrorCode.NETWORK_SETUP_FAILED
            )
        if len(self._node_hosts) >= CONTROLLER_HOST_NUMBER:
            raise InfrastructureError(
                f"hosts: namespaces: {len(self._node_hosts)} nodes do not fit in a /24 subnet",
                code=ErrorCode.NETWORK_SETUP_FAILED,
            )

        self._controller.address = self._controller.controller_address = str(
            self._subnet[CONTROLLER_HOST_NUMBER]
        )
        lines = ["link set lo up", "link add bridge type bridge", "link set bridge up"]
        lines += [
            f"addr add {address}/24 dev bridge"
            for address in (
                self._controller.address,
                f"{MANAGEMENT_SUBNET_PREFIX}.{CONTROLLER_HOST_NUMBER}",
            )
        ]

        try:
            unshare.leave_host_network()
            for i, host in enumerate(self._node_hosts.values(), 1):
                host.address = str(self._subnet[i])
                host.controller_address = self._controller.address
                host.netns_fd = unshare.create_netns()
                netns_path = f"/proc/{os.getpid()}/fd/{host.netns_fd}"
                lines += [f"link add node{i} type veth peer name eth0 netns {netns_path}"]
                lines += [f"link set node{i} master bridge", f"link set node{i} up"]
        except OSError as error:
            raise InfrastructureError(
                f"hosts: namespaces: {error.filename}: {error.strerror}",
                code=ErrorCode.NETWORK_SETUP_FAILED,
                errno=error.errno,
            ) from None

        await self._run_ip_batch(self._controller, lines)
        nodes = zip(self._node_hosts.values(), self.management_addresses.values(), strict=True)
        await asyncio.gather(
            *(
                self._configure_interface(node, management_address)
                for node, management_address in nodes
            )
        )

    def netns_fd(self, node: NodeId) -> int | None:
        """Return the file descriptor of a node's network namespace."""
        return self._node_hosts[node].netns_fd

    @property
    def netns_fds(self) -> list[int | None]:
        """The file descriptor of each node's network namespace, after None for the controller's."""
        return [None, *(node.netns_fd for node in self._node_hosts.values())]

    async def close(self) -> None:
        """Kill all processes and release the namespaces."""
        await asyncio.gather(
            self._controller.close(), *(node.close() for node in self._node_hosts.values())
        )
        for node in self._node_hosts.values():
            if node.netns_fd is not None:
                os.close(node.netns_fd)
                node.netns_fd = None

    async def _configure_interface(self, node: LocalHost, management_address: str) -> None:
        """Assign a node's IP addresses in its network namespace, and bring its interfaces up.

        The controller uses `management_address` to reach the node without being affected by faults.
        """
        with unshare.in_netns(node.netns_fd):
            for name, value in select_tcp_sysctls(os.listdir(IPV4_SYSCTL_DIR)).items():
                if os.access(IPV4_SYSCTL_DIR / name, os.W_OK):  # Read-only in some containers.
                    (IPV4_SYSCTL_DIR / name).write_text(value)
        lines = [
            f"addr add {address}/24 dev eth0" for address in (node.address, management_address)
        ]
        lines += ["link set eth0 up", "link set lo up"]
        await self._run_ip_batch(node, lines)

    async def _run_ip_batch(self, host: LocalHost, lines: Sequence[str]) -> None:
        """Run `ip` commands in one batch. Raise InfrastructureError at the first failure."""
        text = "".join(f"{line}\n" for line in lines)
        result = await host.run(["ip", "-batch", "-"], input=text.encode())
        if result.exit_code:
            raise InfrastructureError(
                f"hosts: namespaces: {result.first_line}",
                code=ErrorCode.NETWORK_SETUP_FAILED,
                output=result.first_line,
            )


if __name__ == "__main__":  # Entering a user namespace requires a single-threaded process.
    unshare.enter_user_namespace()
    sys.stdout.write(
        loopback_nat_unavailable_reason() if len(sys.argv) > 1 else namespaces_unavailable_reason()
    )
