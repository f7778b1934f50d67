"""Check that hosts behind NAT can form a cluster, so that no verdict blames the system for it."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import combinations

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_warning
from weaklink.harness.drivers.live.platforms.host import Host, get_public_address

PROBE_TIMEOUT_S = 5.0  # Longer than address resolution, and shorter than the heartbeat timeout.
_NO_RESPONSE = "no response"
_REQUIREMENT = (
    "hosts behind NAT need one public address each, and a common private network; otherwise "
    "connect them and this machine with a VPN, and put those addresses in `hosts`"
)


async def check_private_network(hosts: Sequence[Host]) -> None:
    """Raise InfrastructureError if NAT is not one-to-one, or keeps the hosts from each other."""
    if all(host.address == get_public_address(host) for host in hosts):
        return

    for first, second in combinations(hosts, 2):
        shares_private = first.address == second.address
        shares_public = get_public_address(first) == get_public_address(second)
        if shares_private != shares_public:
            shared = first.address if shares_private else get_public_address(first)
            raise _make_error(first, f"{second.name} also has the address {shared}")

    endpoints = [(host.address, host.protected_port) for host in hosts]
    results = await asyncio.gather(*(host.call(probe_endpoints, endpoints) for host in hosts))
    warnings = []
    for host, failures in zip(hosts, results, strict=True):
        for peer, failure in zip(hosts, failures, strict=True):
            problem = f"cannot reach {peer.name} at its private address {peer.address} ({failure})"
            if failure == _NO_RESPONSE:  # A firewall may drop SSH, but pass the nodes' traffic.
                warnings.append(f"{host.name} {problem}")
            elif failure:
                raise _make_error(host, problem)
    if warnings:
        log_warning(f"warning: {warnings[0]} on the SSH port; check that the nodes' ports are open")


def probe_endpoints(endpoints: Sequence[tuple[str, int]]) -> list[str]:
    """Return for each address and port why this host cannot reach that machine, or ""."""
    with ThreadPoolExecutor(len(endpoints)) as pool:
        return list(pool.map(_probe_endpoint, endpoints))


def _probe_endpoint(endpoint: tuple[str, int]) -> str:
    address, port = endpoint
    try:
        socket.create_connection((address, port), PROBE_TIMEOUT_S).close()
    except ConnectionRefusedError:
        return ""
    except TimeoutError:
        return _NO_RESPONSE
    except OSError as error:
        return str(error.strerror)
    return ""


def _make_error(host: Host, problem: str) -> InfrastructureError:
    return InfrastructureError(
        f"{host.name}: {problem}: {_REQUIREMENT}", code=ErrorCode.NAT_UNSUPPORTED, host=host.name
    )
