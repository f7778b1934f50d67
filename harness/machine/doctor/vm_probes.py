"""Determine whether this machine can run the driver `vm`. Nothing here builds a kernel."""

from __future__ import annotations

import errno
import os

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.install_hints import apt_install_command
from weaklink.harness.drivers.vm import kernel_build, kernel_cache
from weaklink.harness.drivers.vm.inputs import HostFiles
from weaklink.harness.drivers.vm.machine import GuestJob, run_guest
from weaklink.harness.machine.doctor.host_capabilities import DRIVERS_GROUP, FeatureStatus

VM_FEATURE = "driver: vm"

_BUILD_HINT = f"weaklink doctor --build-kernel ({kernel_cache.BUILD_COST})"
_CONFINEMENT_HINT = "allow seccomp and personality (Docker: --security-opt seccomp=unconfined)"
_GREETING = "hello from the guest"
_PROBE_JOB = GuestJob(
    seed=0,
    memory=256 << 20,
    command=("/bin/sh", "-c", f"echo {_GREETING}"),
    environment={},
    cwd="/",
    time_limit=60 * SECOND,
)


def describe_vm_kernel() -> FeatureStatus:
    """Return whether this machine has a kernel for guests, without booting it."""
    try:
        kernel = kernel_cache.find_kernel()
    except InfrastructureError as error:
        return _describe_problem(str(error))
    if kernel:
        return FeatureStatus(DRIVERS_GROUP, VM_FEATURE, True, str(kernel))
    missing = kernel_build.list_missing_tools()
    if kernel_build.can_install_tools(missing):
        return _describe_problem("its kernel is not built yet", _BUILD_HINT)
    return _describe_problem(
        f"its kernel is not built yet, and needs {', '.join(missing)}",
        apt_install_command(*missing),
        _BUILD_HINT,
    )


def examine_vm_driver() -> FeatureStatus:
    """Return whether a guest boots. Without a kernel, check everything that precedes the boot."""
    if not kernel_cache.is_platform_supported():
        return _describe_problem(kernel_cache.PLATFORM_PROBLEM)
    # Only a launcher that was allowed to do everything else finds that its kernel is empty.
    problem = _try_booting(b"")
    if not problem.endswith(os.strerror(errno.ENOEXEC)):
        return _describe_problem(problem, _CONFINEMENT_HINT)
    status = describe_vm_kernel()
    if not status.available:
        return status
    kernel = kernel_cache.ensure_kernel()
    if problem := _try_booting(kernel.read_bytes()):
        return _describe_problem(f"{kernel} does not boot: {problem}")
    return FeatureStatus(DRIVERS_GROUP, VM_FEATURE, True, f"booted {kernel}")


def _describe_problem(problem: str, *hints: str) -> FeatureStatus:
    return FeatureStatus(DRIVERS_GROUP, VM_FEATURE, False, problem, hints)


def _try_booting(kernel: bytes) -> str:
    """Return why a guest cannot run a command, or "" if it can."""
    try:
        guest_exit = run_guest(kernel, _PROBE_JOB, HostFiles(), lambda message: None)
    except OSError as error:
        return str(error)
    if _GREETING in guest_exit.console and not guest_exit.failure:
        return ""
    problem = guest_exit.failure.message if guest_exit.failure else "the guest ran no command"
    last_lines = guest_exit.console.strip().splitlines()[-1:]
    return ": ".join([problem, *last_lines])
