"""Drive a plan in a new guest, and record what a replay needs."""

from __future__ import annotations

import hashlib
import os
import sys
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.hash_seed import HASH_SEED_VARIABLE
from weaklink.harness.base.project_imports import make_import_variables
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.drivers.live.disks import fuse
from weaklink.harness.drivers.live.native.native_build import ensure_built
from weaklink.harness.drivers.live.processes.child_env import INHERITED_VARIABLES
from weaklink.harness.drivers.vm.guest_output import GuestOutput
from weaklink.harness.drivers.vm.inputs import HostFiles
from weaklink.harness.drivers.vm.kernel_cache import ensure_kernel
from weaklink.harness.drivers.vm.machine import (
    GuestExit,
    GuestJob,
    describe_guest_failure,
    run_guest,
)
from weaklink.harness.drivers.vm.options import VmOptions
from weaklink.harness.drivers.vm.recording import (
    RECORDING_FILE,
    GuestRecording,
    compute_kernel_digest,
    describe_host_cpu,
    save_recording,
)
from weaklink.harness.interfaces.driver import (
    DrivenRun,
    DriverResult,
    StatusCallback,
    select_options,
)
from weaklink.harness.machine.installer.installation import CHANNEL_VARIABLE
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_directory import RunDirectory

GUEST_MAIN = "weaklink.harness.run.guest_main"

# The guest gets these variables and those that the plan names. They locate programs and the cache.
_GUEST_VARIABLES = (*INHERITED_VARIABLES, "HOME", "XDG_CACHE_HOME", "UV_PROJECT", CHANNEL_VARIABLE)
# The virtual time for starting and stopping the system, and the factor for the rest of the plan.
_BASE_TIME_LIMIT = 900 * SECOND
_TIME_LIMIT_FACTOR = 5


def drive_in_guest(
    plan: Plan,
    run_dir: RunDirectory | None,
    on_status: StatusCallback | None,
    secrets: SecretRedactor,
) -> DrivenRun:
    """Execute a plan's workload and faults in a guest, as `drive_and_record` does on this machine.

    If the guest hangs, panics or runs out of memory, the result has the history so far and an
    infrastructure error.

    Raises:
        InfrastructureError: If the kernel is not available, or the cluster cannot be started.
        UserError: If the run finds an error in the plan.
    """
    kernel = ensure_kernel().read_bytes()
    _build_native_helpers()
    job = _create_job(plan)
    secret_names = tuple(name for name, value in plan.shell_variables.items() if value is None)
    files = HostFiles()
    output = GuestOutput(run_dir, on_status)
    try:
        guest_exit = run_guest(
            kernel, job, files, output.receive, secret_variables=read_variables(secret_names)
        )
    finally:
        if run_dir:  # The guest's controller may have had no chance to do this.
            run_dir.redact(secrets)
    guest_exit = secrets.redact(guest_exit)

    if run_dir:
        recording = GuestRecording(
            kernel_digest=compute_kernel_digest(kernel),
            job=job,
            inputs=files.inputs,
            secret_names=secret_names,
            has_secrets=bool(secret_names or secrets),
            cpu=describe_host_cpu(),
            fingerprint=output.fingerprint,
            clock_origin=output.clock_origin,
            interrupted_threads=guest_exit.interrupted_threads,
        )
        run_dir.export(RECORDING_FILE, partial(save_recording, recording))
        if guest_exit.failure or not output.outcome:
            run_dir.log(f"the guest's console:\n{guest_exit.console}")
    return _conclude(output, guest_exit)


def read_variables(names: tuple[str, ...]) -> dict[str, str]:
    """Return the values of those of these environment variables that are set."""
    return {name: os.environ[name] for name in names if name in os.environ}


def _build_native_helpers() -> None:
    """Fill the cache on the host, so that no guest runs a compiler and records it as an input."""
    for shim in ("faketime.c", "reuseport.c"):
        with suppress(InfrastructureError):  # A run that needs it reports the problem.
            ensure_built(shim, shared=True)
    with suppress(InfrastructureError):
        ensure_built(fuse.C_SOURCE, packages=fuse.PKG_CONFIG_PACKAGES)


def _create_job(plan: Plan) -> GuestJob:
    public_variables = {
        name: value for name, value in plan.shell_variables.items() if value is not None
    }
    return GuestJob(
        seed=int.from_bytes(hashlib.sha256(str(plan.seed).encode()).digest()[:8]),
        memory=select_options(VmOptions, plan.driver_options).guest_memory,
        command=(sys.executable, "-P", "-m", GUEST_MAIN),
        environment={
            **read_variables(_GUEST_VARIABLES),
            **make_import_variables(),
            **public_variables,
            "LANG": "C.UTF-8",
            HASH_SEED_VARIABLE: "0",
        },
        cwd=os.getcwd(),
        time_limit=_BASE_TIME_LIMIT
        + _TIME_LIMIT_FACTOR * (plan.longest_workload_time + plan.final_read_delay),
        argument=dump_plan(replace(plan, test_count=1)),
    )


def _conclude(output: GuestOutput, guest_exit: GuestExit) -> DrivenRun:
    """Return the run that a guest performed, or raise the error that ended it."""
    outcome = output.outcome
    if outcome and outcome.error:
        error_class = UserError if outcome.is_user_error else InfrastructureError
        raise error_class.from_info(outcome.error)
    if outcome and outcome.result:
        result = outcome.result.to_driver_result()
    else:
        failure = guest_exit.failure or describe_guest_failure(
            "powered off before the run was finished", guest_exit.console
        )
        result = DriverResult({}, infrastructure_errors=(failure,))
    if threads := guest_exit.interrupted_threads:
        message = (
            f"this run may not replay: the thread {threads[0]!r} looped without a system call, so "
            "it had to be interrupted in real time"
        )
        result = replace(
            result, notes=(*result.notes, RunNote(NoteCode.NONDETERMINISTIC_RUN, message))
        )
    return DrivenRun(output.ops, result, outcome.alarm if outcome else None)
