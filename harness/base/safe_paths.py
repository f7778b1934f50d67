"""Keep untrusted names and symbolic links from redirecting the files that Weaklink writes."""

from __future__ import annotations

import os
import re
import stat
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError


def ensure_inside(directory: Path, *paths: Path) -> None:
    """Check that writing to each of `paths` stays within `directory` and cannot block.

    An untrusted directory must not be able to redirect writes to the user's other files.

    Raises:
        UserError: If a path resolves to a location outside `directory`, or is a pipe or device.
    """
    root = os.path.realpath(directory)
    for path in paths:
        real = os.path.realpath(path)
        if os.path.commonpath([root, real]) != root:
            message = (
                f"a symbolic link points outside {directory}, to {real}; refusing to write there"
            )
            raise UserError(f"{path}: {message}", code=ErrorCode.RESULTS_UNREADABLE)
        if _is_special_file(real):
            raise UserError(
                f"{path}: neither a file nor a directory; refusing to write there",
                code=ErrorCode.RESULTS_UNWRITABLE,
            )


def _is_special_file(path: str) -> bool:
    try:
        mode = os.stat(path).st_mode  # One call, because a parallel run may remove the path.
    except OSError:
        return False
    return not (stat.S_ISREG(mode) or stat.S_ISDIR(mode))


def sanitize_file_name(text: str) -> str:
    """Reduce text to at most 60 letters, digits, dots, dashes and underscores (possibly none)."""
    return re.sub(r"[^A-Za-z0-9._-]+", "_", text).strip("._-")[:60]


def relative_to_cwd(path: Path) -> Path:
    """Resolve a path, and make it relative if it is under the working directory."""
    real = path.resolve()
    cwd = Path.cwd()
    return real.relative_to(cwd) if real.is_relative_to(cwd) else real
