"""The version of the results format, and how a saved YAML file states it."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.file_names import SWEEPS_DIRECTORY
from weaklink.harness.base.input_limits import MAX_YAML_BYTES
from weaklink.harness.base.text import strip_control_chars
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.schema import Plan

FORMAT_VERSION = 3
OLDEST_FORMAT = 1  # Files without a version have version 0, which was never released.
READABLE_FORMATS = range(OLDEST_FORMAT, FORMAT_VERSION + 1)

_COMMAND_COMMENT = "# Run again with: "
_FORMAT_COMMENT = "# Results format: "
FORMAT_LINE = f"{_FORMAT_COMMENT}{FORMAT_VERSION}\n"  # The last line of each saved YAML file.


def dump_saved_plan(plan: Plan, command: str, comment: str = "") -> str:
    """Serialize a plan for the results directory, with its format and the command that runs it.

    `comment` is one more line for the top of the file.
    """
    line = strip_control_chars(command).replace("\n", " ")
    header = f"{_COMMAND_COMMENT}{line}\n" if command else ""
    if comment:
        header += f"# {comment}\n"
    return f"{header}{dump_plan(plan)}{FORMAT_LINE}"


def find_format_comment(plan_text: bytes) -> int | None:
    r"""Return the format that the text of a plan states, if any.

    >>> find_format_comment(b"seed: 1\n# Results format: 1\n"), find_format_comment(b"seed: 1\n")
    (1, None)
    """
    comment = re.search(rf"(?m)^{_FORMAT_COMMENT}(\d{{1,9}})\r?$".encode(), plan_text)
    return int(comment[1]) if comment else None


def read_plan_format(path: Path) -> int:
    """Return the format of a YAML file, or the current one if Weaklink did not save it."""
    return find_saved_format(path) or FORMAT_VERSION


def find_saved_format(path: Path) -> int | None:
    """Return the format in which Weaklink saved a YAML file, or None if it did not save it."""
    data = read_if_regular(path, MAX_YAML_BYTES)
    text = data.decode(json.detect_encoding(data), "replace")  # An editor may have saved a copy.
    if version := find_format_comment(text.encode()):
        return version
    # In format 1, a shrunk plan and the plan of a sweep's case did not state their format.
    is_case = path.parent.parent.name == SWEEPS_DIRECTORY and path.with_name("sweep.json").exists()
    return OLDEST_FORMAT if is_case or text.startswith(_COMMAND_COMMENT) else None


def reject_newer_format(path: Path, version: int) -> None:
    """Raise UserError if `version`, the format version of `path`, is newer than this release's."""
    if version > FORMAT_VERSION:
        raise UserError(
            f"{path}: saved by a newer version of Weaklink (results format {version}; this version "
            f"reads {FORMAT_VERSION}). Upgrade Weaklink, or use another results directory",
            code=ErrorCode.RESULTS_FORMAT,
        )


def read_if_regular(path: Path, max_bytes: int) -> bytes:
    """Return the start of a file, or b"" if it is unreadable or a pipe, which has one reader."""
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                return file.read(max_bytes)
    return b""
