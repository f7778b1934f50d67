"""Pack a saved run into a bundle, and unpack a bundle into a results directory."""

from __future__ import annotations

import filecmp
import shutil
from datetime import datetime
from pathlib import Path

import msgspec
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import STATUS_LABELS
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.base.text import join_truncated
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory
from weaklink.harness.drivers.vm.inputs import is_changed_on_host
from weaklink.harness.drivers.vm.kernel_cache import find_kernel
from weaklink.harness.drivers.vm.recording import (
    RECORDING_FILE,
    GuestRecording,
    compute_kernel_digest,
    load_recording,
)
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.replay.bundle import Bundle, creating_bundle, make_bundle_error, write_bundle
from weaklink.harness.report.text.failure_report import replace_reproduce_command
from weaklink.harness.results.atomic_files import update_symlink
from weaklink.harness.results.file_ownership import (
    RUN_DIRECTORY_NAME,
    check_results_directory,
    check_run_link,
)
from weaklink.harness.results.repro_command import format_replay_command, format_vm_run_command
from weaklink.harness.results.run_directory import (
    BUNDLE_FILE,
    RESULTS_FILE,
    create_unique_directory,
    format_directory_name,
    load_results,
    load_saved_plan,
    serialize_result,
    write_json,
)
from weaklink.harness.results.run_result import RunResult

MAX_CHANGED_FILES_SHOWN = 10


def load_run_result(run_dir: Path) -> RunResult:
    """Load the result of a finished run, which may be untrusted, or raise UserError."""
    try:
        result = msgspec.convert({**load_results(run_dir), "directory": None}, RunResult)
        if result.exit_code not in STATUS_LABELS:
            raise ValueError(f"no run has the exit code {result.exit_code}")
    except (msgspec.MsgspecError, ValueError) as error:
        raise UserError(
            f"{run_dir / RESULTS_FILE}: not a run's results: {error}",
            code=ErrorCode.RESULTS_UNREADABLE,
        ) from None
    return replace(result, directory=run_dir)


def pack_run(run_dir: Path, output: Path | None) -> Path:
    """Write the bundle of a saved run, and return its path.

    Args:
        run_dir: The run's directory.
        output: The file to write, or a directory for it. None selects the working directory.

    Raises:
        UserError: If the run cannot be replayed elsewhere, has secrets, or cannot be written.
    """
    plan = load_saved_plan(run_dir)
    if plan.driver is not DriverMode.VM:
        remedy = (
            "A simulated run needs no bundle: `weaklink replay` repeats it from its directory"
            if plan.driver.is_simulated
            else f"Find the failure with that driver: {format_vm_run_command(run_dir)}"
        )
        problem = f"it used the driver `{plan.driver}`, and only `vm` records what a run reads"
        raise _make_refusal(run_dir, f"{problem}. {remedy}")
    if not ((run_dir / RECORDING_FILE).exists() and (run_dir / RESULTS_FILE).exists()):
        raise _make_refusal(run_dir, "it was interrupted, or its guest never started")

    path = output or Path()
    if path.is_dir():
        path /= f"{plan.name}-{run_dir.resolve().name}.zip"
    if (run_dir / BUNDLE_FILE).is_file():  # The run came from another machine.
        with creating_bundle(path) as copy, (run_dir / BUNDLE_FILE).open("rb") as original:
            shutil.copyfileobj(original, copy)
        return path

    recording = load_recording(run_dir)
    if recording.has_secrets or recording.secret_names:
        names = f" ({', '.join(recording.secret_names)})" if recording.secret_names else ""
        raise _make_refusal(
            run_dir,
            f"its plan has secrets{names}, which a bundle would reveal. Write throwaway values "
            "into the plan instead, and run it again",
        )
    write_bundle(path, run_dir, recording, _read_unchanged_kernel(run_dir, recording))
    return path


def _read_unchanged_kernel(run_dir: Path, recording: GuestRecording) -> bytes:
    """Return the kernel, or raise UserError if it or a file that the guest read has changed.

    Of the other inputs, the recording has everything that the guest saw.
    """
    files = recording.read_files
    changed = [path for path, seen in files.items() if is_changed_on_host(path, seen)]
    # A compiled file changes with its source, which is what the user has edited.
    changed.sort(key=lambda path: path.endswith(".pyc"))
    kernel_path = find_kernel()
    kernel = kernel_path.read_bytes() if kernel_path else b""
    if compute_kernel_digest(kernel) != recording.kernel_digest:
        changed.insert(0, "the kernel")
    if changed:
        raise _make_refusal(
            run_dir,
            "these have changed or disappeared since the run: "
            f"{join_truncated(changed, MAX_CHANGED_FILES_SHOWN)}. Restore them, or run the plan "
            "again and pack that run",
        )
    return kernel


def _make_refusal(run_dir: Path, reason: str) -> UserError:
    return UserError(f"{run_dir}: cannot pack this run: {reason}", code=ErrorCode.CANNOT_PACK)


def unpack_run(bundle: Bundle, results_dir: Path) -> Path:
    """Save a bundle's run as the latest in a results directory, and return the run's directory.

    That directory gets a copy of the bundle, so that every later replay uses the bundle's files.
    A bundle that was unpacked before keeps its directory.

    Raises:
        UserError: If the run's files are not valid, or cannot be saved.
    """
    try:
        with ScratchDirectory("weaklink-bundle-") as staging:
            bundle.extract_run(staging)
            plan_name, result, started = _read_staged_run(bundle, staging)
            plan_dir = results_dir / plan_name
            ensure_inside(results_dir, plan_dir)
            check_results_directory(results_dir)
            check_run_link(plan_dir / "latest")
            run_dir = _find_unpacked_run(bundle, plan_dir)
            if run_dir is None:
                run_dir = create_unique_directory(plan_dir, started)
                _save_staged_run(bundle, staging, run_dir, replace(result, plan=plan_name))
        update_symlink(plan_dir / "latest", run_dir.name)
        update_symlink(results_dir / "latest", f"{plan_name}/{run_dir.name}")
    except OSError as error:
        raise UserError(
            f"{error.filename or results_dir}: cannot save results: {error.strerror or error}",
            code=ErrorCode.RESULTS_UNWRITABLE,
        ) from None
    return run_dir


def _read_staged_run(bundle: Bundle, staging: Path) -> tuple[str, RunResult, datetime]:
    """Return the plan's name, which is valid as a directory's, the result, and the start time."""
    try:
        plan = load_saved_plan(staging)
        result = load_run_result(staging)
        started = datetime.fromisoformat(result.started)
        if plan.driver is not DriverMode.VM:
            raise ValueError(f"its plan has the driver `{plan.driver}`")
        if not RUN_DIRECTORY_NAME.fullmatch(format_directory_name(started)):
            raise ValueError(f"its run started at {result.started}")
    except (UserError, ValueError) as error:
        raise make_bundle_error(bundle.path, str(error).replace(str(staging), "run")) from None
    return plan.name, result, started


def _find_unpacked_run(bundle: Bundle, plan_dir: Path) -> Path | None:
    for copy in sorted(plan_dir.glob(f"*/{BUNDLE_FILE}")):
        is_run = RUN_DIRECTORY_NAME.fullmatch(copy.parent.name)
        if is_run and filecmp.cmp(copy, bundle.path, shallow=False):
            return copy.parent
    return None


def _save_staged_run(bundle: Bundle, staging: Path, run_dir: Path, result: RunResult) -> None:
    # The recorded command needs the project, and the bundle's author may have changed it.
    command = format_replay_command(run_dir)
    try:
        write_json(staging / RESULTS_FILE, serialize_result(replace(result, reproduce=command)))
        # Without the bundle, a replay would execute the plan outside a guest. So it comes first.
        shutil.copyfile(bundle.path, run_dir / BUNDLE_FILE)
        for path in staging.iterdir():
            shutil.move(path, run_dir)
        replace_reproduce_command(run_dir, command)
    except BaseException:
        shutil.rmtree(run_dir, ignore_errors=True)
        raise
