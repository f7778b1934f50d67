"""Repeat the run of a guest from its recording, and verify that it was the same.

A replay builds nothing from the plan on the host, and checks nothing. If the history and the
fingerprint are those of the recording, so is the verdict.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from pathlib import Path
from typing import BinaryIO

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.exit_codes import EXIT_FAILED, combine_exit_codes
from weaklink.harness.base.log import log_warning
from weaklink.harness.base.text import join_truncated
from weaklink.harness.drivers.vm.guest_output import GuestOutput
from weaklink.harness.drivers.vm.guest_run import read_variables
from weaklink.harness.drivers.vm.inputs import RecordedFiles
from weaklink.harness.drivers.vm.kernel_cache import ensure_kernel
from weaklink.harness.drivers.vm.launcher import LANDLOCK_VERSION_WITH_SCOPES, find_landlock_version
from weaklink.harness.drivers.vm.machine import GuestExit, run_guest
from weaklink.harness.drivers.vm.recording import (
    RECORDING_FILE,
    GuestRecording,
    compute_kernel_digest,
    describe_host_cpu,
    load_recording,
)
from weaklink.harness.history.history import encode_jsonl_line
from weaklink.harness.interfaces.driver import StatusCallback
from weaklink.harness.plan.schema import Plan
from weaklink.harness.publishing.reports import write_index
from weaklink.harness.replay.bundle import Bundle, is_bundle_file, is_portable_run_file
from weaklink.harness.replay.packing import load_run_result, unpack_run
from weaklink.harness.results.lookup import find_run_directory
from weaklink.harness.results.replay_result import find_first_difference
from weaklink.harness.results.run_directory import (
    BUNDLE_FILE,
    HISTORY_FILE,
    RESULTS_FILE,
    create_run_directory,
    discard_run,
    load_saved_plan,
    safe_read_bytes,
)
from weaklink.harness.results.run_result import RunResult

MAX_CHANGED_FILES_SHOWN = 3


class RecordedRun(Struct, frozen=True):
    """A saved run of a guest, with everything that a replay must supply.

    Attributes:
        directory: The run's directory.
        plan: Its plan, with no variable expanded and no component built.
        recording: Its recording.
        kernel: The executable of the kernel to boot.
        open_contents: Opens a file that the guest read, given its path and its digest.
        is_bundled: Whether the kernel and the files come from a bundle. Its plan is
            untrusted, and must never be built or run outside a guest.
    """

    directory: Path
    plan: Plan
    recording: GuestRecording
    kernel: bytes
    open_contents: Callable[[str, str], BinaryIO]
    is_bundled: bool = False


class VerifiedReplay(Struct, frozen=True):
    """The outcome of a replay.

    Attributes:
        result: The recorded result. Its exit code is at least EXIT_FAILED if the replay differed.
        is_identical: Whether the history and the fingerprint were those of the recording.
        comparison: A sentence that says so, or where and why the replay differed.
    """

    result: RunResult
    is_identical: bool
    comparison: str


def open_recorded_run(name: str, results_dir: Path | None) -> RecordedRun | None:
    """Open a saved run or a bundle for a replay. Return None if the run has no recording.

    A bundle is unpacked into the results directory. Its run uses the bundle's kernel and files,
    now and whenever its directory is opened again. Any other run uses those of this machine.

    Args:
        name: A bundle, a run directory, or a name such as "latest".
        results_dir: The results directory. None selects "results".

    Raises:
        UserError: If there is no such run, or it cannot be read.
        InfrastructureError: If the kernel is not available.
    """
    results_dir = results_dir or Path("results")
    if is_bundle_file(Path(name)):
        bundle = Bundle(Path(name))
        run_dir = unpack_run(bundle, results_dir)
        write_index(results_dir)
        return _open_bundled_run(run_dir, bundle)
    run_dir = find_run_directory(name, results_dir)
    if (run_dir / BUNDLE_FILE).is_file():
        return _open_bundled_run(run_dir, Bundle(run_dir / BUNDLE_FILE))
    if not ((run_dir / RECORDING_FILE).exists() and (run_dir / RESULTS_FILE).exists()):
        return None
    recording = load_recording(run_dir)
    kernel = ensure_kernel().read_bytes()
    return RecordedRun(run_dir, load_saved_plan(run_dir), recording, kernel, _open_host_file)


def _open_bundled_run(run_dir: Path, bundle: Bundle) -> RecordedRun:
    remaining = "use up CPU, memory and disk space, or exploit a bug in Linux"
    if find_landlock_version() < LANDLOCK_VERSION_WITH_SCOPES:
        remaining = f"kill your other processes, {remaining}"
    log_warning(
        f"note: this executes the kernel and the programs of the author of {bundle.path}.\n"
        f"They cannot open your files or use the network. They could {remaining}."
    )
    plan = load_saved_plan(run_dir)
    kernel = bundle.read_kernel()
    return RecordedRun(
        run_dir, plan, bundle.recording, kernel, bundle.open_contents, is_bundled=True
    )


def _open_host_file(path: str, digest: str) -> BinaryIO:
    return open(path, "rb")


def describe_changed_inputs(run: RecordedRun) -> str:
    """Return which of a run's inputs are now different on this machine, or "" if none is."""
    if run.is_bundled:
        return ""
    changed = list(run.recording.find_changed_files())
    # A compiled file changes with its source, which is what the user has edited.
    changed.sort(key=lambda path: path.endswith(".pyc"))
    if compute_kernel_digest(run.kernel) != run.recording.kernel_digest:
        changed.insert(0, "the kernel")
    return join_truncated(changed, MAX_CHANGED_FILES_SHOWN) if changed else ""


def replay_recorded_run(
    run: RecordedRun, results_dir: Path, command: str, on_status: StatusCallback | None = None
) -> VerifiedReplay:
    """Run a guest with the recorded inputs, and compare it with the recording.

    Args:
        run: The run to repeat.
        results_dir: Where to save the history and the logs of a replay that differs.
        command: The command that repeats this replay.
        on_status: Receives progress updates.

    Raises:
        UserError: If the run's files cannot be read, or the results cannot be saved.
    """
    recording = run.recording
    result = replace(load_run_result(run.directory), reproduce=command)
    recorded_lines = safe_read_bytes(run.directory / HISTORY_FILE).splitlines(keepends=True)

    replay_dir = create_run_directory(results_dir, run.plan, datetime.now().astimezone(), command)
    output = GuestOutput(replay_dir, on_status, is_portable_run_file)
    try:
        guest_exit = run_guest(
            run.kernel,
            recording.job,
            RecordedFiles(recording.inputs, run.open_contents),
            output.receive,
            secret_variables=read_variables(recording.secret_names),
        )
    except BaseException:
        discard_run(replay_dir)
        raise

    difference = find_first_difference(recorded_lines, map(encode_jsonl_line, output.ops))
    if difference is None and output.fingerprint == recording.fingerprint:
        discard_run(replay_dir)
        compared = f"{len(recorded_lines):,} lines"
        if recording.fingerprint:
            compared += f", and every system call: fingerprint {recording.fingerprint}"
        return VerifiedReplay(result, True, f"identical to the recording ({compared})")

    replay_dir.save_partial_history()
    place = f"at {difference}" if difference else "in its system calls, but not in its history"
    comparison = (
        f"differs from the recording {place}. {explain_difference(recording, guest_exit)}. The "
        f"verdicts above are the recording's; the replay's files are in {replay_dir.path}"
    )
    exit_code = combine_exit_codes([result.exit_code, EXIT_FAILED])
    return VerifiedReplay(replace(result, exit_code=exit_code), False, comparison)


def explain_difference(recording: GuestRecording, guest_exit: GuestExit) -> str:
    """Return a sentence about why a replay differed, although it had the recorded files."""
    if threads := (*recording.interrupted_threads, *guest_exit.interrupted_threads):
        return f"The thread {threads[0]!r} looped without a system call, and was interrupted"
    if guest_exit.failure:
        return f"In the replay, {guest_exit.failure.message}"
    causes = []
    if (cpu := describe_host_cpu()) != recording.cpu:
        causes.append(f"it was recorded on {recording.cpu}, and this is {cpu}")
    if recording.secret_names:
        causes.append(f"a secret has another value ({', '.join(recording.secret_names)})")
    causes.append("a program takes random numbers from the CPU (RDRAND) instead of /dev/urandom")
    return f"The kernel and all files were the same. Possible causes: {'; '.join(causes)}"
