"""Recognize the files that Weaklink wrote, so that it never replaces any others.

Files are recognized by their contents. A results directory that was copied, restored from a CI
cache or written by an earlier version therefore stays usable.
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
from weaklink.harness.base.file_names import ACCEPTED_SUFFIX, RUN_LOG_FILE, UNFINISHED_SUFFIX

HEAD_BYTES = 1024
RUN_DIRECTORY_NAME = re.compile(r"\d{8}T\d{6}\.\d{3}[-+\d]*")
# What each kind of file has within its first HEAD_BYTES.
INDEX_PAGE = re.compile(rb'initial-scale=1">\s*<title>Weaklink: ')
FAILURE_DATABASE = re.compile(rb'\A\{\s*(\}\s*\Z|".*?":\s*\{\s*"first":|".{900})', re.DOTALL)
JUNIT_REPORT = re.compile(rb'<testsuites [^>]*name="weaklink"')

_RESULTS_FILES = {
    "index.html": INDEX_PAGE,
    "failures.json": FAILURE_DATABASE,
}
_RESULTS_ENTRIES = (
    *_RESULTS_FILES,
    RUN_LOG_FILE,
    "latest",
    "current",
    "sessions",
    "sweeps",
    "matrices",
)
_MANIFEST = ".weaklink"

# A report's signatures come after its summary, which may be long.
_REPORT_HEAD_BYTES = 1 << 16
_PAGE = re.compile(rb"<style>:root \{ color-scheme: light dark; --ink:")
_PLOT = re.compile(rb'/svg" version="1.1">\s*<defs>')  # Other programs write metadata here.
_FAILURE_REPORT_FILES = {
    "failure.md": re.compile(rb"\n\*\*Likely cause: "),
    "failure.json": re.compile(rb'\A\{\s*"summary":.*"attribution":', re.DOTALL),
}
_REPORT_FILES = {
    "report.html": _PAGE,
    **_FAILURE_REPORT_FILES,
    **dict.fromkeys(("timeline.svg", "latency.svg", "rate.svg"), _PLOT),
    "anomalies/*.html": _PAGE,
    "anomalies/*.svg": _PLOT,
    "sequence.svg": _PLOT,
    **dict.fromkeys(("anomalies/*.png", "sequence.png"), re.compile(rb"tEXtSoftware\0Matplotlib")),
}


class ForeignFileError(UserError):
    """Weaklink would have to replace or delete a file that it did not create."""

    code: str = ErrorCode.FOREIGN_FILE


def check_results_directory(results_dir: Path) -> None:
    """Check that writing the index page and links in `results_dir` replaces no user's file.

    Raises:
        ForeignFileError: If it would replace a file that Weaklink did not create.
    """
    for name, signature in _RESULTS_FILES.items():
        check_replaceable(results_dir / name, signature)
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
                with open(entry, "rb") as file:
                    is_output = bool(JUNIT_REPORT.search(file.read(HEAD_BYTES)))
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
    with suppress(OSError), open(directory / "index.html", "rb") as file:
        return bool(INDEX_PAGE.search(file.read(HEAD_BYTES)))
    return False


def check_report_files(run_dir: Path) -> None:
    """Check that writing a report in `run_dir` would replace only an earlier report's files.

    Raises:
        ForeignFileError: If it would replace or delete a file that Weaklink did not create.
    """
    for pattern, signature in _REPORT_FILES.items():
        for path in run_dir.glob(pattern) if "*" in pattern else [run_dir / pattern]:
            check_replaceable(path, signature, _REPORT_HEAD_BYTES)
    for thumbnail in run_dir.glob("anomalies/*.png"):
        if not thumbnail.with_suffix(".svg").exists():
            raise _foreign_file_error(thumbnail)


def check_failure_report_files(run_dir: Path) -> None:
    """Raise ForeignFileError if a failure report would replace a user's file."""
    for name, signature in _FAILURE_REPORT_FILES.items():
        check_replaceable(run_dir / name, signature, _REPORT_HEAD_BYTES)


def check_replaceable(
    path: Path, signature: re.Pattern[bytes], head_bytes: int = HEAD_BYTES
) -> None:
    """Check that writing to `path` would not overwrite a file of the user's.

    A missing file, an empty file and a file that Weaklink wrote may be replaced. A file counts as
    Weaklink's if the pattern `signature` occurs in its first `head_bytes` bytes. Directories and
    unreadable files also pass, because the write itself then reports an error.

    Raises:
        ForeignFileError: If `path` is any other file, or a dangling symbolic link.
    """
    try:
        if path.is_symlink() and not path.exists():
            raise _foreign_file_error(path)
        if not path.is_file():
            return
        with path.open("rb") as file:
            head = file.read(head_bytes)
    except OSError:
        return  # writing reports this
    if head and not signature.search(head):
        raise _foreign_file_error(path)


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
