"""Recognize the files that Weaklink wrote, so that it never replaces any others.

Each report, page and plot begins with the marker of its `FileKind`. A results directory that was
copied or restored from a CI cache therefore stays usable. The files that Weaklink reads again, the
failure database and bundles, are recognized by their formats.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.file_markers import FileKind
from weaklink.harness.base.file_names import ACCEPTED_SUFFIX, RUN_LOG_FILE, UNFINISHED_SUFFIX

RUN_DIRECTORY_NAME = re.compile(r"\d{8}T\d{6}\.\d{3}[-+\d]*")
FAILURE_DATABASE = re.compile(rb'\A\{\s*(\}\s*\Z|".*?":\s*\{\s*"first":|".{900})', re.DOTALL)
_HEAD_BYTES = 1024  # A marker, or the pattern of a format, is within these.
_UNMARKED_HEAD_BYTES = 1 << 16  # An old failure report is recognized by what follows its summary.

_RESULTS_ENTRIES = (
    "index.html",
    "failures.json",
    RUN_LOG_FILE,
    "latest",
    "current",
    "sessions",
    "sweeps",
    "matrices",
)
_MANIFEST = ".weaklink"
_FAILURE_REPORT_FILES = ("failure.md", "failure.json")
_REPORT_FILES = {
    FileKind.PAGE: ("report.html", "anomalies/*.html"),
    FileKind.FAILURE_REPORT: _FAILURE_REPORT_FILES,
    FileKind.PLOT: (
        "timeline.svg",
        "latency.svg",
        "rate.svg",
        "sequence.svg",
        "sequence.png",
        "anomalies/*.svg",
        "anomalies/*.png",
    ),
}


class ForeignFileError(UserError):
    """Weaklink would have to replace or delete a file that it did not create."""

    code: str = ErrorCode.FOREIGN_FILE


def check_results_directory(results_dir: Path) -> None:
    """Check that writing the index page and links in `results_dir` replaces no user's file.

    Raises:
        ForeignFileError: If it would replace a file that Weaklink did not create.
    """
    check_replaceable(results_dir / "index.html", FileKind.INDEX)
    check_replaceable(results_dir / "failures.json", FAILURE_DATABASE)
    for name in ("latest", "current"):
        check_run_link(results_dir / name)


def list_outputs(directory: Path) -> set[str]:
    """Return the names of the results, JUnit reports and accepted differences in a directory.

    Raises:
        OSError: If the directory cannot be listed.
    """
    has_results = is_results_directory(directory)
    names = set(_RESULTS_ENTRIES if has_results else ())
    for entry in list(os.scandir(directory)):
        with suppress(OSError):
            if entry.is_dir(follow_symlinks=False):
                runs = filter(
                    RUN_DIRECTORY_NAME.fullmatch, os.listdir(entry) if has_results else ()
                )
                is_output = any(runs) or is_results_directory(Path(entry))
            elif entry.name.endswith(".xml") and entry.is_file():
                is_output = _is_own_file(Path(entry), FileKind.JUNIT_REPORT)
            else:
                is_output = entry.name.endswith(ACCEPTED_SUFFIX)
            if is_output:
                names.add(entry.name)
    return names


def is_results_directory(directory: Path) -> bool:
    """Return whether Weaklink saves the runs of plans in a directory."""
    for name in ("current", "latest"):
        with suppress(OSError):
            if RUN_DIRECTORY_NAME.fullmatch(os.readlink(directory / name).partition("/")[2]):
                return True
    with suppress(OSError):  # The first command has yet to save a run.
        if any(directory.glob(f"sessions/*{UNFINISHED_SUFFIX}")):
            return True
    with suppress(OSError):
        return _is_own_file(directory / "index.html", FileKind.INDEX)
    return False


def check_report_files(run_dir: Path) -> None:
    """Check that writing a report in `run_dir` would replace only an earlier report's files.

    Raises:
        ForeignFileError: If it would replace or delete a file that Weaklink did not create.
    """
    for kind, patterns in _REPORT_FILES.items():
        for pattern in patterns:
            for path in run_dir.glob(pattern) if "*" in pattern else [run_dir / pattern]:
                check_replaceable(path, kind)
    for thumbnail in run_dir.glob("anomalies/*.png"):
        if not thumbnail.with_suffix(".svg").exists():
            raise _foreign_file_error(thumbnail)


def check_failure_report_files(run_dir: Path) -> None:
    """Raise ForeignFileError if a failure report would replace a user's file."""
    for name in _FAILURE_REPORT_FILES:
        check_replaceable(run_dir / name, FileKind.FAILURE_REPORT)


def check_replaceable(path: Path, kind: FileKind | re.Pattern[bytes]) -> None:
    """Check that writing to `path` would not overwrite a file of the user's.

    A missing file, an empty file and a file that Weaklink wrote may be replaced. Directories and
    unreadable files also pass, because the write itself then reports an error.

    Args:
        path: The file.
        kind: What will be written, or the pattern with which files of that format begin.

    Raises:
        ForeignFileError: If `path` is any other file, or a dangling symbolic link.
    """
    with suppress(OSError):  # Writing reports this.
        if path.is_symlink() and not path.exists():
            raise _foreign_file_error(path)
        if path.is_file() and path.stat().st_size and not _is_own_file(path, kind):
            raise _foreign_file_error(path)


def _is_own_file(path: Path, kind: FileKind | re.Pattern[bytes]) -> bool:
    """Return whether any release wrote a file of this kind. Raise OSError if it is unreadable."""
    with path.open("rb") as file:
        head = file.read(_HEAD_BYTES)
        if not isinstance(kind, FileKind):
            return bool(kind.search(head))
        if kind.marker.encode() in head:
            return True
        from weaklink.harness.plan.migration import is_unmarked_file  # `check` needs no plans.

        return is_unmarked_file(head + file.read(_UNMARKED_HEAD_BYTES), kind, path.suffix)


def check_run_link(link: Path) -> None:
    """Raise ForeignFileError if `link` exists and is not a symbolic link to a run directory."""
    try:
        target = os.readlink(link)
    except OSError as error:
        if error.errno == errno.EINVAL:  # It exists, but is not a link.
            raise _foreign_file_error(link) from None
        return
    if not RUN_DIRECTORY_NAME.fullmatch(os.path.basename(target.rstrip("/"))):
        raise _foreign_file_error(link)


@contextmanager
def replacing_files(directory: Path, patterns: Sequence[str]) -> Iterator[None]:
    """Guard a `with` block that writes the files matching `patterns` in a user's directory.

    On entry, check that Weaklink wrote every matching file. On exit, record the name and checksum
    of each in a manifest, for the next such check.

    Raises:
        ForeignFileError: If a matching file is not in the manifest, or has been changed.
        OSError: If the directory cannot be written.
    """

    def list_files() -> dict[bytes, Path]:
        paths = sorted(path for pattern in patterns for path in directory.glob(pattern))
        return {_manifest_entry(directory, path): path for path in paths}

    manifest = directory / _MANIFEST
    if manifest.is_symlink():
        raise _foreign_file_error(manifest)
    check_replaceable(manifest, re.compile(rb"\A[0-9a-f]{64} "))
    recorded = manifest.read_bytes().splitlines() if manifest.exists() else []
    for entry, path in list_files().items():
        if entry not in recorded:
            raise _foreign_file_error(path)
    directory.mkdir(parents=True, exist_ok=True)
    manifest.touch()
    try:
        yield
    finally:
        manifest.write_bytes(b"\n".join(list_files()))


def _manifest_entry(directory: Path, path: Path) -> bytes:
    """Return a file's line in the manifest: its SHA-256 and its path relative to `directory`."""
    from hashlib import sha256

    if path.is_symlink() or not path.is_file():
        raise _foreign_file_error(path)
    return os.fsencode(f"{sha256(path.read_bytes()).hexdigest()} {path.relative_to(directory)}")


def _foreign_file_error(path: Path) -> ForeignFileError:
    """Create the error for a file that Weaklink refuses to replace, as it did not create it."""
    return ForeignFileError(
        f"{path}: Weaklink did not create this file or directory, and will not replace it. Move "
        "it, or choose another place for the output"
    )
