"""`weaklink doctor`: report which features this machine or remote hosts support."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_OK
from weaklink.harness.base.options import convert_options
from weaklink.harness.cli.layout import format_block
from weaklink.harness.cli.terminal import echo, echo_json
from weaklink.harness.plan.ssh_target import SshOptions
from weaklink.harness.runner.doctor import host_capabilities
from weaklink.harness.runner.doctor.host_probes import (
    LOCAL_HOST,
    examine_host,
    list_leftovers,
    remove_dead_projects,
)
from weaklink.harness.runner.plans import plan_loader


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
            probes, features = examine_host(host, ssh_options)
        except InfrastructureError as error:
            exit_code = EXIT_ERROR
            if as_json:
                echo_json({"host": host, "error": str(error)})
            else:
                echo(str(error), err=True)
            continue
        leftovers = list_leftovers() if host == LOCAL_HOST else []
        if as_json:
            echo_json(
                {"host": host, "features": features, "probes": probes, "leftovers": leftovers}
            )
            continue
        if index > 0:
            echo("")
        echo(host_capabilities.format_feature_table(host, probes, features))
        if leftovers:
            lines = [*map(str, leftovers), "To remove them, run `weaklink doctor --clean`."]
            echo(format_block("\nKilled runs have left these on the container engine:", lines))
    return exit_code


def remove_leftovers(*, as_json: bool) -> int:
    """Remove the projects of dead runs from the container engine, and print each."""
    removed = []
    for project in remove_dead_projects():
        removed.append(project)
        if not as_json:
            echo(f"removed {project}")
    if as_json:
        echo_json({"removed": removed})
    elif not removed:
        echo("no killed run has left anything on the container engine")
    return EXIT_OK
