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
from weaklink.harness.drivers.live.hosts.child_env import child_environment
from weaklink.harness.drivers.live.hosts.host import Host, HostCapabilities
from weaklink.harness.drivers.live.hosts.local import LocalHost, Reaper
from weaklink.harness.drivers.live.hosts.probe import which
from weaklink.harness.drivers.live.network import loopback_nat
from weaklink.harness.history.node_state import NodeId

OWN = 254  # the controller's number in the network
ASIDE = "169.254.77"  # how addresses begin at which the controller reaches nodes past all faults
# The kernel backs off for up to two minutes from a peer that does not answer; a link that is mended
# is to be found again soon. Not every kernel has the word.
BACK_OFF = Path("/proc/sys/net/ipv4/tcp_rto_max_ms"), "1000"


def why_not() -> str:
    """Why this process cannot make networks, in words that say what would help; "" if it can."""
    if not unshare.has_rights():
        return "the kernel lets only root make networks here (`weaklink doctor` says more)"
    if which("ip") is None:
        return "there is no program 'ip': apt-get install iproute2"
    return ""


def why_not_as_local() -> str:
    """Why nodes in networks of their own could not do all that they can where they share this
    machine's; "" if they can."""
    if why := why_not():
        return why
    if which("nft") is None:
        return "there is no program 'nft': apt-get install nftables"
    table = loopback_nat.table(["127.0.0.1"], {1: ("127.0.0.1", 1)})

    def tried() -> subprocess.CompletedProcess[str]:
        unshare.leave()
        command = ["sh", "-c", f"ip link set lo up; {shlex.join(loopback_nat.lay('127.0.0.1'))}"]
        log_command("local", command)
        with unshare.shared_rights():
            return subprocess.run(
                command, input=table, capture_output=True, text=True, env=child_environment()
            )

    try:
        with ThreadPoolExecutor(1) as pool:  # whose thread does not come back
            done = pool.submit(tried).result()
    except OSError as error:
        return f"{error.filename}: {error.strerror}"
    return done.stderr.strip().partition("\n")[0] if done.returncode else ""


class Namespaces:
    """Every node in a network of its own on this machine. `open` must be called in the thread of
    the run, which never comes back to the machine's network."""

    kind = "namespaces"
    capabilities = HostCapabilities()

    def __init__(self, names: Sequence[NodeId], folder: Path, reaper: Reaper, network: str) -> None:
        self.token = reaper.token
        self._network = next(IPv4Network(network).subnets(new_prefix=24))
        self._here = LocalHost(folder, reaper)
        self._nodes = {name: LocalHost(folder, reaper, name=f"namespace {name}") for name in names}
        self.aside = {name: f"{ASIDE}.{i}" for i, name in enumerate(names, 1)}
        self.own: Host = self._here
        self.of: Mapping[NodeId, Host] = dict(self._nodes)

    async def open(self) -> None:
        """Make the networks, the bridge and the cables. Raises InfrastructureError."""
        if why := why_not():
            raise InfrastructureError(
                f"hosts: namespaces: {why}", code=ErrorCode.NETWORK_SETUP_FAILED
            )
        if len(self._nodes) >= OWN:
            raise InfrastructureError(
                f"hosts: namespaces: {len(self._nodes)} nodes are more than a /24 has",
                code=ErrorCode.NETWORK_SETUP_FAILED,
            )
        self._here.address = self._here.controller = str(self._network[OWN])
        lines = ["link set lo up", "link add bridge type bridge", "link set bridge up"]
        lines += [
            f"addr add {here}/24 dev bridge" for here in (self._here.address, f"{ASIDE}.{OWN}")
        ]
        try:
            unshare.leave()
            for i, host in enumerate(self._nodes.values(), 1):
                host.address, host.controller = str(self._network[i]), self._here.address
                host.network = unshare.network()
                there = f"/proc/{os.getpid()}/fd/{host.network}"
                lines += [f"link add node{i} type veth peer name eth0 netns {there}"]
                lines += [f"link set node{i} master bridge", f"link set node{i} up"]
        except OSError as error:
            raise InfrastructureError(
                f"hosts: namespaces: {error.filename}: {error.strerror}",
                code=ErrorCode.NETWORK_SETUP_FAILED,
                errno=error.errno,
            ) from None
        await self._ip(self._here, lines)
        nodes = zip(self._nodes.values(), self.aside.values(), strict=True)
        await asyncio.gather(*(self._plug_in(node, aside) for node, aside in nodes))

    @property
    def networks(self) -> list[int | None]:
        """The controller's and the nodes' networks (unshare.within)."""
        return [None, *(node.network for node in self._nodes.values())]

    async def close(self) -> None:
        """End every process, and let go of the networks."""
        await asyncio.gather(self._here.close(), *(node.close() for node in self._nodes.values()))
        for node in self._nodes.values():
            if node.network is not None:
                os.close(node.network)
                node.network = None

    async def _plug_in(self, node: LocalHost, aside: str) -> None:
        file, milliseconds = BACK_OFF
        with unshare.within(node.network):
            if file.exists():
                file.write_text(milliseconds)
        lines = [f"addr add {here}/24 dev eth0" for here in (node.address, aside)]
        lines += ["link set eth0 up", "link set lo up"]
        await self._ip(node, lines)

    async def _ip(self, host: LocalHost, lines: Sequence[str]) -> None:
        """Run these lines of `ip`. Raises InfrastructureError at the first that fails."""
        text = "".join(f"{line}\n" for line in lines)
        result = await host.run(["ip", "-batch", "-"], input=text.encode())
        if result.code:
            raise InfrastructureError(
                f"hosts: namespaces: {result.complaint}",
                code=ErrorCode.NETWORK_SETUP_FAILED,
                output=result.complaint,
            )


if __name__ == "__main__":  # in a process that has one thread so far
    unshare.take_rights()
    sys.stdout.write(why_not_as_local() if sys.argv[1:] else why_not())
