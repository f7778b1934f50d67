"""Delay, lose and reorder packets through NFQUEUE, for hosts without netem.

While a link has a fault, an iptables rule diverts its packets to the host's queue process (see
nfqueue_main.py). The rule is in the mangle table, which precedes the nftables chains of partitions,
so a partition also drops the packets that become due while it lasts. iptables is used because the
`queue` statement of nftables needs a kernel option that is missing more often.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.install_hints import NFQUEUE_HINT
from weaklink.harness.drivers.live.links import nfqueue_main
from weaklink.harness.drivers.live.links.nfqueue_main import QueueRequest, QueueResponse
from weaklink.harness.drivers.live.links.tc_nft_commands import PacketMatch
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.capability_probe import (
    IPTABLES_MANGLE,
    NFQUEUE_PROBE_RULE,
)
from weaklink.harness.drivers.live.platforms.host import (
    ControlPipe,
    Host,
    HostGroup,
    ProcessHandle,
    ProcessSpec,
    one_host_per_kernel,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import CLIENTS, DirectedLink, HealLinks, ShapeLinks

RESPONSE_TIMEOUT_S = 30.0  # The first response includes the start of the process.


async def nfqueue_unavailable_reason(hosts: HostGroup) -> str:
    """Return why NFQUEUE is unusable on these hosts and how to fix that, or "" if it works."""
    for host in one_host_per_kernel(hosts):
        _register_rule_cleanup(hosts, host, NFQUEUE_PROBE_RULE)
        try:
            await _run_iptables(host, "--append", NFQUEUE_PROBE_RULE)
            await _run_iptables(host, "--delete", NFQUEUE_PROBE_RULE)
        except InfrastructureError as error:
            return f"{error}: NFQUEUE requires {NFQUEUE_HINT}"
    return ""


class NfqueueShaper:
    """Applies link faults with NFQUEUE. It cannot duplicate packets.

    Args:
        hosts: The hosts of the run. Each node has a separate host.
        match_link: Returns the host that shapes a link's traffic, and the match for its packets.
    """

    def __init__(
        self, hosts: HostGroup, match_link: Callable[[DirectedLink], tuple[Host, PacketMatch]]
    ) -> None:
        self._match_link = match_link
        self._queues = {node: HostQueues(hosts, node) for node in hosts.by_node}
        self._active_faults: dict[str, list[HostQueues]] = {}
        self._lock = asyncio.Lock()

    def __contains__(self, tag: str) -> bool:
        """Return whether the fault with this tag is currently applied with NFQUEUE."""
        return tag in self._active_faults

    async def apply_fault(self, action: ShapeLinks) -> None:
        """Add a fault on all affected hosts, or on none and raise InfrastructureError."""
        matches: dict[HostQueues, dict[DirectedLink, PacketMatch]] = {}
        for link in action.links:
            source, target = link
            queues = self._queues[source if target == CLIENTS else target]
            _, match = self._match_link(link)
            matches.setdefault(queues, {})[link] = match

        async with self._lock:
            additions = [queues.apply_fault(action, links) for queues, links in matches.items()]
            results = await asyncio.gather(*additions, return_exceptions=True)
            if errors := [result for result in results if result is not None]:
                rollbacks = [queues.heal_fault(action.tag) for queues in matches]
                await asyncio.gather(*rollbacks, return_exceptions=True)
                raise errors[0]
            self._active_faults[action.tag] = list(matches)

    async def heal_fault(self, tag: str) -> dict[str, int]:
        """Heal a fault, and return its packet counts by effect, or raise InfrastructureError."""
        async with self._lock:
            removals = [queues.heal_fault(tag) for queues in self._active_faults.pop(tag)]
            return dict(sum(map(Counter, await asyncio.gather(*removals)), Counter[str]()))


class HostQueues:
    """The queue process and the iptables rules on one node's host. Calls must not overlap."""

    def __init__(self, hosts: HostGroup, node: NodeId) -> None:
        self._hosts = hosts
        self._host = hosts.by_node[node]
        self._node = node
        self._process: ProcessHandle | None = None
        self._responses: asyncio.Queue[QueueResponse] = asyncio.Queue()
        self._rules: dict[DirectedLink, list[str]] = {}
        self._diverted_links: set[DirectedLink] = set()
        self._links_by_tag: dict[str, set[DirectedLink]] = {}

    async def apply_fault(
        self, action: ShapeLinks, matches: dict[DirectedLink, PacketMatch]
    ) -> None:
        """Apply a fault to the links in `matches`, and divert their packets if necessary."""
        response = await self._request(replace(action, links=tuple(matches)))
        self._links_by_tag[action.tag] = set(matches)
        for (link, match), number in zip(matches.items(), response.queue_numbers, strict=True):
            if link not in self._rules:
                self._rules[link] = match.build_nfqueue_rule(number)
                _register_rule_cleanup(self._hosts, self._host, self._rules[link])
            if link not in self._diverted_links:
                await _run_iptables(self._host, "--append", self._rules[link])
                self._diverted_links.add(link)

    async def heal_fault(self, tag: str) -> dict[str, int]:
        """Remove a fault, and return its evidence. Waiting packets keep their release times."""
        if self._links_by_tag.pop(tag, None) is None:
            return {}
        for link in self._diverted_links.difference(*self._links_by_tag.values()):
            await _run_iptables(self._host, "--delete", self._rules[link])
            self._diverted_links.remove(link)
        return (await self._request(HealLinks(tag))).evidence

    async def _request(self, request: QueueRequest) -> QueueResponse:
        """Send a request to the queue process, starting it on first use, and return its response.

        Raises:
            InfrastructureError: If the process has exited or does not respond.
        """
        directory = self._host.node_directory(self._node)
        log_path = f"{directory}/nfqueue.log"
        if self._process is None:
            spec = ProcessSpec(
                name=f"{self._node}-nfqueue",
                directory=directory,
                log_path=log_path,
                module=nfqueue_main.__name__,
                inherits_capabilities=True,
            )
            pipe = ControlPipe(QueueResponse, self._responses.put_nowait)
            self._process = await self._host.start(spec, pipe)
        self._process.channel.send(request)
        response = asyncio.create_task(self._responses.get())
        exited = asyncio.create_task(self._process.exited.wait())
        try:
            done, _ = await asyncio.wait(
                [response, exited], timeout=RESPONSE_TIMEOUT_S, return_when=asyncio.FIRST_COMPLETED
            )
        finally:
            response.cancel()
            exited.cancel()
        if response in done:
            return response.result()
        problem = (
            "exited unexpectedly" if done else f"did not respond in {RESPONSE_TIMEOUT_S:.0f} s"
        )
        log_tail = await self._host.call(host_files.read_tail, log_path)
        raise InfrastructureError(
            f"{self._host.name}: the process that delays packets {problem}; "
            f"last lines of its log: {log_tail}",
            code=ErrorCode.NETWORK_SETUP_FAILED,
            host=self._host.name,
            output=log_tail,
        )


def _register_rule_cleanup(hosts: HostGroup, host: Host, rule: Sequence[str]) -> None:
    """Have a host delete a rule when the run ends, if the rule is still installed then."""
    if hosts.kind != "namespaces":  # A namespace's rules disappear with it.
        host.register_cleanup([*IPTABLES_MANGLE, "--delete", *rule])


async def _run_iptables(host: Host, operation: str, rule: Sequence[str]) -> None:
    """Append or delete a rule of the mangle table, or raise InfrastructureError."""
    result = await host.run([*IPTABLES_MANGLE, operation, *rule])
    if result.exit_code:
        raise InfrastructureError(
            f"{host.name}: iptables: {result.first_line}",
            code=ErrorCode.NETWORK_SETUP_FAILED,
            host=host.name,
            output=result.first_line,
        )
