"""A network for each node on this machine, with an address of its own; all meet at a bridge.

Nothing of it touches the machine's own network: the run's thread leaves that first, so that the
bridge and the controller's end are in a network which nobody else has. What is made here needs no
names, and is gone when the run's last process and thread are.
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
from weaklink.harness.drivers.live.hosts import unshare
from weaklink.harness.drivers.live.hosts.capability_probe import which
from weaklink.harness.drivers.live.hosts.child_env import child_environment
from weaklink.harness.drivers.live.hosts.host import Host, HostCapabilities
from weaklink.harness.drivers.live.hosts.local import LocalHost, RunReaper
from weaklink.harness.drivers.live.network import loopback_nat
from weaklink.harness.history.node_state import NodeId

CONTROLLER_HOST_NUMBER = 254  # the controller's number in the network
# how addresses begin at which the controller reaches nodes past all faults
MANAGEMENT_SUBNET_PREFIX = "169.254.77"
# The kernel backs off for up to two minutes from a peer that does not answer; a link that is mended
# is to be found again soon. Not every kernel has the word.
MAX_RTO_SYSCTL = Path("/proc/sys/net/ipv4/tcp_rto_max_ms"), "1000"


def namespaces_unavailable_reason() -> str:
    """Why this process cannot make networks, in words that say what would help; "" if it can."""
    if not unshare.has_admin_capability():
        return "the kernel lets only root make networks here (`weaklink doctor` says more)"
    if which("ip") is None:
        return "there is no program 'ip': apt-get install iproute2"
    return ""


def loopback_nat_unavailable_reason() -> str:
    """Why nodes in networks of their own could not do all that they can where they share this
    machine's; "" if they can."""
    if reason := namespaces_unavailable_reason():
        return reason
    if which("nft") is None:
        return "there is no program 'nft': apt-get install nftables"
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
        with ThreadPoolExecutor(1) as pool:  # whose thread does not come back
            result = pool.submit(try_nat).result()
    except OSError as error:
        return f"{error.filename}: {error.strerror}"
    return result.stderr.strip().partition("\n")[0] if result.returncode else ""


class NamespaceHosts:
    """Every node in a network of its own on this machine. `open` must be called in the thread of
    the run, which never comes back to the machine's network."""

    kind = "namespaces"
    capabilities = HostCapabilities()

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
        """Make the networks, the bridge and the cables. Raises InfrastructureError."""
        if reason := namespaces_unavailable_reason():
            raise InfrastructureError(
                f"hosts: namespaces: {reason}", code=ErrorCode.NETWORK_SETUP_FAILED
            )
        if len(self._node_hosts) >= CONTROLLER_HOST_NUMBER:
            raise InfrastructureError(
                f"hosts: namespaces: {len(self._node_hosts)} nodes are more than a /24 has",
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
                host.address, host.controller_address = (
                    str(self._subnet[i]),
                    self._controller.address,
                )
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

    @property
    def netns_fds(self) -> list[int | None]:
        """The controller's and the nodes' networks (unshare.within)."""
        return [None, *(node.netns_fd for node in self._node_hosts.values())]

    async def close(self) -> None:
        """End every process, and let go of the networks."""
        await asyncio.gather(
            self._controller.close(), *(node.close() for node in self._node_hosts.values())
        )
        for node in self._node_hosts.values():
            if node.netns_fd is not None:
                os.close(node.netns_fd)
                node.netns_fd = None

    async def _configure_interface(self, node: LocalHost, management_address: str) -> None:
        sysctl_path, milliseconds = MAX_RTO_SYSCTL
        with unshare.in_netns(node.netns_fd):
            if sysctl_path.exists():
                sysctl_path.write_text(milliseconds)
        lines = [
            f"addr add {address}/24 dev eth0" for address in (node.address, management_address)
        ]
        lines += ["link set eth0 up", "link set lo up"]
        await self._run_ip_batch(node, lines)

    async def _run_ip_batch(self, host: LocalHost, lines: Sequence[str]) -> None:
        """Run these lines of `ip`. Raises InfrastructureError at the first that fails."""
        text = "".join(f"{line}\n" for line in lines)
        result = await host.run(["ip", "-batch", "-"], input=text.encode())
        if result.exit_code:
            raise InfrastructureError(
                f"hosts: namespaces: {result.first_line}",
                code=ErrorCode.NETWORK_SETUP_FAILED,
                output=result.first_line,
            )


if __name__ == "__main__":  # in a process that has one thread so far
    unshare.enter_user_namespace()
    sys.stdout.write(
        loopback_nat_unavailable_reason() if sys.argv[1:] else namespaces_unavailable_reason()
    )
