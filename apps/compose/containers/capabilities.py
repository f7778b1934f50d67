"""Find out which faults work on the container engine, by trying each in a temporary project."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

from weaklink.apps.compose.container_spec import ContainerProject, NetworkIdentity
from weaklink.apps.compose.containers import helper_main, nft_rules
from weaklink.apps.compose.containers.engine import engine_errors, run_in_thread
from weaklink.apps.compose.containers.hosts import ContainerHosts
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links import loopback_nat
from weaklink.harness.drivers.live.links.nfqueue_shaper import nfqueue_unavailable_reason
from weaklink.harness.drivers.live.platforms.addresses import run_nft
from weaklink.harness.drivers.live.platforms.capability_probe import (
    NFT_LOSS_RULES,
    NFT_PARTITION_RULES,
)
from weaklink.harness.drivers.live.platforms.local.hosts import RunReaper
from weaklink.nemesis.actions import CLIENTS

_NODE = "probe"
_PROJECT = ContainerProject(
    containers={},
    identities={_NODE: NetworkIdentity(hostname=_NODE)},
    ports={},
    dependencies={},
    volume_size=1_000_000,
)


async def probe_containers(directory: Path) -> dict[str, list[str]]:
    """Return `["yes" or "no", detail]` for each probe, as `probe_host` does.

    If the probe "containers" fails, it is the only one in the result.
    """
    reaper = RunReaper()
    hosts = ContainerHosts(_PROJECT, directory, reaper, fills_disks=False)
    try:
        findings = {"containers": await _run_probe(_probe_engine, hosts)}
        if findings["containers"][0] == "yes":
            findings |= {name: await _run_probe(probe, hosts) for name, probe in _PROBES.items()}
        return findings
    finally:
        await hosts.close(keep_project=False)
        reaper.close()


async def _run_probe(
    probe: Callable[[ContainerHosts], Awaitable[str]], hosts: ContainerHosts
) -> list[str]:
    try:
        return ["yes", await probe(hosts)]
    except InfrastructureError as error:
        return ["no", str(error)]


async def _probe_engine(hosts: ContainerHosts) -> str:
    await hosts.open()
    host = hosts.containers[CLIENTS]
    await run_nft(host, loopback_nat.UPDATE_COMMAND, nft_rules.format_table([host.address], {}))
    await run_nft(host, loopback_nat.UPDATE_COMMAND, NFT_PARTITION_RULES)
    with engine_errors("read the engine's version"):
        version = await run_in_thread(hosts.project.api.version)
    mode = "" if hosts.project.helpers.image.mounted_paths else ", through its API alone"
    return f"{'Podman' if hosts.project.is_podman else 'Docker'} {version['Version']}{mode}"


async def _probe_loss(hosts: ContainerHosts) -> str:
    await run_nft(hosts.containers[_NODE], loopback_nat.UPDATE_COMMAND, NFT_LOSS_RULES)
    return ""


async def _probe_delay(hosts: ContainerHosts) -> str:
    if reason := await nfqueue_unavailable_reason(hosts):
        raise InfrastructureError(reason, code=ErrorCode.NETWORK_FAULTS_UNAVAILABLE)
    return "NFQUEUE"


async def _probe_redirects(hosts: ContainerHosts) -> str:
    host = hosts.containers[_NODE]
    table = nft_rules.format_table(None, [host.controller_address])
    table += nft_rules.format_redirects({(host.controller_address, 1): (host.address, 2)})
    await run_nft(host, loopback_nat.UPDATE_COMMAND, table)
    return ""


async def _probe_full_disk(hosts: ContainerHosts) -> str:
    def fill_volume() -> None:
        name = f"{hosts.project.name}_{_NODE}"
        hosts.project.create_volume(name, is_limited=True)
        helper = hosts.project.start_volume_helper([name])
        helper.call(helper_main.fill, f"/volumes/{name}")

    await run_in_thread(fill_volume)
    return "volumes in memory"


_PROBES = {
    "container-loss": _probe_loss,
    "container-delay": _probe_delay,
    "container-redirects": _probe_redirects,
    "container-full-disk": _probe_full_disk,
}
