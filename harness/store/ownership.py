"""Recognize the files that Weaklink wrote, so that it never replaces any others.

Files are recognized by their contents. A results directory that was copied, restored from a CI
cache or written by an earlier version therefore stays usable.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError

HEAD_BYTES = 1024
RUN_DIRECTORY_NAME = re.compile(r"\d{8}T\d{6}\.\d{3}[-+\d]*")
# What each kind of file has within its first HEAD_BYTES.
INDEX_PAGE = re.compile(rb'initial-scale=1">\s*<title>Weaklink: ')
FAILURE_DATABASE = re.compile(rb'\A\{\s*(\}\s*\Z|".*?":\s*\{\s*"first":|".{900})', re.DOTALL)
JUNIT_REPORT = re.compile(rb'<testsuites [^>]*name="weaklink"')

_RESULTS_FILES = {
    "index.html": INDEX_PAGE,
    "runs.html": INDEX_PAGE,
    "failures.json": FAILURE_DATABASE,
}
_MARKER = ".weaklink"

# A report's signatures come after its headline, which may be long.
_REPORT_HEAD_BYTES = 1 << 16
_PAGE = re.compile(rb"<style>:root \{ color-scheme: light dark; --ink:")
_PLOT = re.compile(rb'/svg" version="1.1">\s*<defs>')  # Matplotlib's output without its metadata
_REPORT_FILES = {
    "report.html": _PAGE,
    "brief.html": _PAGE,
    "brief.md": re.compile(rb"\n\*\*Likely to blame: "),
    "brief.json": re.compile(rb'\A\{\s*"headline":.*"blame":', re.DOTALL),
    **dict.fromkeys(("timeline.svg", "latency.svg", "rate.svg", "messages.svg"), _PLOT),
    "anomalies/*.html": _PAGE,
    "anomalies/*.svg": _PLOT,
}


class ForeignFileError(UserError):
    """Weaklink would have to replace or delete a file that it did not create."""

    code: str = ErrorCode.FOREIGN_FILE


def check_results_directory(results: Path) -> None:
    """Check that each name that Weaklink writes in `results` is unused or Weaklink's own.

    Raises:
        ForeignFileError: If one is not.
    """
    for name, signature in _RESULTS_FILES.items():
        check_replaceable(results / name, signature)
    for name in ("latest", "current"):
        check_run_link(results / name)


def check_report_files(run: Path) -> None:
    """Check that each file that a new report would replace or delete belongs to an earlier report.

    Raises:
        ForeignFileError: If one does not.
    """
    for pattern, signature in _REPORT_FILES.items():
        for path in run.glob(pattern):
            check_replaceable(path, signature, _REPORT_HEAD_BYTES)
    for thumbnail in run.glob("anomalies/*.png"):
        if not thumbnail.with_suffix(".svg").exists():
            raise _refusal(thumbnail)


def check_replaceable(
    path: Path, signature: re.Pattern[bytes], head_bytes: int = HEAD_BYTES
) -> None:
    """Raise ForeignFileError if `path` is a file with contents that lack the signature."""
    try:
        if not path.is_file():
            return
        with path.open("rb") as file:
            head = file.read(head_bytes)
    except OSError:
        return  # writing reports this
    if head and not signature.search(head):
        raise _refusal(path)


def check_run_link(link: Path) -> None:
    """Raise ForeignFileError if `link` exists and is not a symbolic link to a run directory."""
    try:
        target = os.readlink(link)
    except OSError:
        if os.path.lexists(link) and not link.is_symlink():  # another run may just have made it
            raise _refusal(link) from None
        return
    if not RUN_DIRECTORY_NAME.fullmatch(os.path.basename(target.rstrip("/"))):
        raise _refusal(link)


def claim_directory(directory: Path, subdirectory: str) -> None:
    """Mark a user-chosen directory as one whose `subdirectory` Weaklink may empty and rewrite.

    Raises:
        ForeignFileError: If the directory is not marked yet and the subdirectory has contents.
        OSError: If the directory cannot be written.
    """
    if os.path.lexists(directory / _MARKER):
        return
    if any((directory / subdirectory).glob("*")):
        raise _refusal(directory / subdirectory)
    directory.mkdir(parents=True, exist_ok=True)
    (directory / _MARKER).touch()


def _refusal(path: Path) -> ForeignFileError:
    return ForeignFileError(
        f"{path}: Weaklink did not create this and will not replace it. "
        "Move it, or choose another place for the output"
    )
