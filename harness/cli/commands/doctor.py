"""`weaklink doctor`: report which features this machine or remote hosts support."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path

from weaklink.checker.base import kernels
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_OK
from weaklink.harness.base.options import convert_options
from weaklink.harness.cli.terminal import echo, echo_json
from weaklink.harness.drivers.live.child_runtime import temporary_event_loop
from weaklink.harness.drivers.live.containers.capabilities import probe_containers
from weaklink.harness.drivers.live.hosts.capability_probe import probe_host
from weaklink.harness.drivers.live.hosts.local import RunReaper
from weaklink.harness.drivers.live.hosts.scratch_directory import ScratchDirectory
from weaklink.harness.drivers.live.hosts.ssh import SshHosts
from weaklink.harness.plan.ssh_target import SshOptions
from weaklink.harness.runner import host_capabilities, plan_loader

LOCAL_HOST = "this machine"
# Placeholders that opening a remote host requires. No node is started.
PROBE_NODE, PROBE_SYSTEM = ("n1", "toy")


def report_host_capabilities(
    hosts: Sequence[str], *, set_options: Sequence[str], as_json: bool
) -> int:
    """Print which Weaklink features each host supports. No `hosts` means this machine.

    Return EXIT_ERROR if any host is unusable, and EXIT_OK otherwise.

    `set_options` are `--set KEY=VALUE` assignments of SSH options.
    """
    ssh_options = convert_options(
        SshOptions, plan_loader.options_from_flags(set_options, "driver_options", struct=SshOptions)
    )
    exit_code = EXIT_OK
    for index, host in enumerate(hosts or [LOCAL_HOST]):
        try:
            probes = (
                _probe_local_host() if host == LOCAL_HOST else probe_remote_host(host, ssh_options)
            )
        except InfrastructureError as error:
            exit_code = EXIT_ERROR
            if as_json:
                echo_json({"host": host, "error": str(error)})
            else:
                echo(str(error), err=True)
            continue
        features = host_capabilities.evaluate_features(probes, is_controller=host == LOCAL_HOST)
        if host == LOCAL_HOST:
            features += [*host_capabilities.evaluate_containers(probes), _describe_kernels()]
        if as_json:
            echo_json({"host": host, "able": features, "seen": probes})
        else:
            echo(
                ("\n" if index else "")
                + host_capabilities.format_feature_table(host, probes, features)
            )
    return exit_code


def _probe_local_host() -> Mapping[str, list[str]]:
    """Return the results of `probe_host`, and those of the probes of the container engine."""
    with ScratchDirectory() as scratch_dir, temporary_event_loop() as loop:
        return probe_host() | loop.run_until_complete(probe_containers(scratch_dir))


def _describe_kernels() -> host_capabilities.FeatureStatus:
    """Return whether the checker's kernels are compiled, as a row of the report."""
    reason = kernels.explain_uncompiled_kernels()
    return host_capabilities.FeatureStatus(
        "Checker",
        "compiled kernels",
        available=reason is None,
        detail=reason or "",
        fallback=f"plain Python; {kernels.SLOWDOWN}" if reason else "",
    )


def probe_remote_host(address: str, ssh_options: SshOptions) -> Mapping[str, list[str]]:
    """Connect to a host over SSH, and detect which programs and OS features it has.

    Return the raw probe results by probe name, as `probe_host` does for this machine.

    Raises:
        InfrastructureError: If the host is unusable.
        UserError: If the address is invalid.
    """
    with ScratchDirectory() as scratch_dir, temporary_event_loop() as loop:
        return loop.run_until_complete(_probe_over_ssh(address, ssh_options, scratch_dir))


async def _probe_over_ssh(
    address: str, ssh_options: SshOptions, scratch_dir: Path
) -> Mapping[str, list[str]]:
    """Start a temporary Weaklink agent on a remote host, and run `probe_host` there."""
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
