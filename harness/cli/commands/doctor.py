"""`weaklink doctor`: report which features this machine or remote hosts support."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_OK
from weaklink.harness.base.options import convert_options
from weaklink.harness.build.libraries import prepare_kernel
from weaklink.harness.cli.terminal import echo, echo_json
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.machine.doctor.host_probes import LOCAL_HOST, HostReport, examine_host
from weaklink.harness.plan.overrides import options_from_flags
from weaklink.harness.plan.ssh_target import SshOptions


def report_host_capabilities(
    hosts: Sequence[str],
    *,
    set_options: Sequence[str],
    builds_kernel: bool,
    as_json: bool,
    examine: Callable[[str, SshOptions], HostReport] = examine_host,
) -> int:
    """Print which Weaklink features each host supports. No `hosts` means this machine.

    Return EXIT_ERROR if any host is unusable, and EXIT_OK otherwise.

    `set_options` are `--set KEY=VALUE` assignments of SSH options. `examine` probes one host.
    With `builds_kernel`, the kernel of the driver `vm` is built first, if there is none.
    """
    ssh_options = convert_options(
        SshOptions, options_from_flags(set_options, "driver_options", struct=SshOptions)
    )
    if builds_kernel:
        if hosts:
            raise UserError("--build-kernel applies to this machine, and takes no HOST")
        prepare_kernel(DriverMode.VM)
    exit_code = EXIT_OK
    for index, host in enumerate(hosts or [LOCAL_HOST]):
        try:
            report = examine(host, ssh_options)
        except InfrastructureError as error:
            exit_code = EXIT_ERROR
            if as_json:
                echo_json({"host": host, "error": str(error)})
            else:
                echo(str(error), err=True)
            continue
        if as_json:
            echo_json(report)
            continue
        if index > 0:
            echo("")
        echo(str(report))
    return exit_code
