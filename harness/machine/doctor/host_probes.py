"""Examine this machine or an SSH host for `weaklink doctor`."""

from __future__ import annotations

import asyncio
import re
import shutil
from collections.abc import Iterable, Mapping
from functools import cache
from os.path import basename
from pathlib import Path

from msgspec import Struct

from weaklink.harness.base import kernels
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.install_hints import require_ssh_libraries
from weaklink.harness.drivers.live.disks import fuse
from weaklink.harness.drivers.live.native.native_build import ensure_built
from weaklink.harness.drivers.live.platforms.capability_probe import (
    PROBES,
    probe_feature,
    probe_host,
    search_path,
)
from weaklink.harness.drivers.live.platforms.choice import (
    HostProbes,
    PlatformNeeds,
    explain_no_partitions,
)
from weaklink.harness.drivers.live.platforms.local.hosts import RunReaper
from weaklink.harness.drivers.live.processes.child_runtime import temporary_event_loop
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory
from weaklink.harness.machine.doctor import host_capabilities
from weaklink.harness.machine.doctor.host_capabilities import FeatureStatus, ProbeResults
from weaklink.harness.machine.doctor.vm_probes import examine_vm_driver
from weaklink.harness.plan.ssh_target import SshOptions
from weaklink.nemesis.catalog import HostNeed, get_fault_type

LOCAL_HOST = "this machine"
# Placeholders that opening a remote host requires. No node is started.
PROBE_NODE = "n1"
PROBE_SYSTEM = "toy"


class HostReport(Struct, frozen=True):
    """What `weaklink doctor` has found on one host. `--json` prints these fields."""

    host: str
    features: list[FeatureStatus]
    probes: ProbeResults

    def __str__(self) -> str:
        return host_capabilities.format_feature_table(self.host, self.probes, self.features)


def examine_host(host: str, ssh_options: SshOptions) -> HostReport:
    """Probe LOCAL_HOST or an SSH address, and determine the status of each feature.

    Raises:
        InfrastructureError: If the host is unusable.
        UserError: If the address is invalid.
    """
    if host == LOCAL_HOST:
        probes: ProbeResults = probe_host()
        features = [*host_capabilities.evaluate_features(probes), _describe_kernels()]
        names = [feature.name for feature in features]
        features.insert(names.index("driver: live, hosts: local") + 1, examine_vm_driver())
    else:
        with ScratchDirectory() as scratch_dir, temporary_event_loop() as loop:
            probes = loop.run_until_complete(_probe_over_ssh(host, ssh_options, scratch_dir))
        features = host_capabilities.evaluate_features(probes, is_controller=False)
    return HostReport(host, features, probes)


def explain_unavailable_fault(name: str, platform: PlatformNeeds) -> str:
    """Return why this machine cannot inject a fault into the programs of a plan, or ""."""
    needs = get_fault_type(name).needs
    if HostNeed.LINK_CONTROL in needs:
        return explain_no_partitions(platform, _probe_links)
    if HostNeed.CLOCK_SHIMS in needs:
        return _explain_missing("shims")
    if HostNeed.WRITE_TRACKING in needs and _explain_missing_fuse():
        return _explain_missing("seccomp")
    return ""


def explain_unavailable_guest_fault(name: str, platform: PlatformNeeds) -> str:
    """Work like `explain_unavailable_fault`, but for the driver `vm`.

    The guest has its own kernel and its own root user, so only this machine's programs matter.
    """
    needs = get_fault_type(name).needs
    if HostNeed.LINK_CONTROL in needs:
        return explain_no_partitions(platform, _probe_guest_links)
    if HostNeed.CLOCK_SHIMS in needs:
        return _explain_missing("shims")
    return ""


def has_fuse(*, in_guest: bool) -> bool:
    """Return whether the disk backend `fuse` works on this machine, or in a guest of it."""
    return not (_explain_unbuilt_fuse() if in_guest else _explain_missing_fuse())


@cache
def _probe_links() -> HostProbes:
    is_isolated, no_isolation = probe_feature("networks-as-local")
    if not is_isolated:
        return HostProbes(no_isolation=no_isolation, no_nft=no_isolation)
    return HostProbes(no_nft=_explain_missing("nft"))


def _probe_guest_links() -> HostProbes:
    reason = "" if shutil.which("nft", path=search_path()) else "nft is not installed"
    return HostProbes(no_isolation=reason, no_nft=reason)


def find_server_version(programs: Iterable[str]) -> str:
    """Return the version of the first of this machine's `programs` that has a probe, or ""."""
    names = [name for name in map(basename, programs) if name in PROBES]
    return _find_version(names[0]) if names else ""


@cache
def _find_version(probe: str) -> str:
    is_installed, detail = probe_feature(probe)
    match = re.search(r"\d+(\.\d+)+", detail)
    return match[0] if is_installed and match else ""


_explain_missing_fuse = cache(fuse.unavailable_reason)


@cache
def _explain_unbuilt_fuse() -> str:
    try:
        ensure_built(fuse.C_SOURCE, packages=fuse.PKG_CONFIG_PACKAGES)
    except InfrastructureError as error:
        return str(error)
    return ""


@cache
def _explain_missing(probe: str) -> str:
    is_available, detail = probe_feature(probe)
    return "" if is_available else f"{probe}: {detail}"


def _describe_kernels() -> FeatureStatus:
    """Return whether the checker's kernels are compiled, as a row of the report."""
    reason = kernels.explain_uncompiled_kernels()
    return FeatureStatus(
        "Checker",
        "compiled kernels",
        available=reason is None,
        detail=reason or "",
        fallback=f"plain Python; {kernels.SLOWDOWN}" if reason else "",
    )


async def _probe_over_ssh(
    address: str, ssh_options: SshOptions, scratch_dir: Path
) -> Mapping[str, list[str]]:
    """Start a temporary Weaklink agent on a remote host, and run `probe_host` there."""
    require_ssh_libraries()
    from weaklink.harness.drivers.live.platforms.ssh.hosts import SshHosts

    failure: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    reaper = RunReaper()
    try:
        hosts = SshHosts(
            [address], [PROBE_NODE], scratch_dir, reaper, PROBE_SYSTEM, ssh_options, failure
        )
        try:
            await hosts.open()
            return await hosts.by_node[PROBE_NODE].call(probe_host)
        finally:
            await hosts.close()
    finally:
        reaper.close()
