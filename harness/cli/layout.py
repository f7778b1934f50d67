"""The layout that the summaries of all commands share: a status line above indented rows."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from weaklink.harness.base.exit_codes import (
    EXIT_DESCRIPTIONS,
    EXIT_ERROR,
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
    STATUS_LABELS,
)
from weaklink.harness.base.text import pluralize
from weaklink.harness.cli.terminal import echo

STATUS_COLORS = {
    EXIT_OK: "green",
    EXIT_FAILED: "red",
    EXIT_UNKNOWN: "yellow",
    EXIT_ERROR: "magenta",
}
TEXT_WIDTH = 98  # For text that is wrapped. With an indent, it fits into 100 columns.
_LABEL_WIDTH = len("Reproduce:")


def format_status_line(exit_code: int, subject: str, details: Sequence[str] = ()) -> str:
    """Format a summary's first line: a status such as PASS, `subject`, and `details`.

    `subject` names what was tested, such as a plan or a history file.

    >>> format_status_line(EXIT_FAILED, "craq-kill-tail", ["sim", "seed 0"])
    'FAIL  craq-kill-tail  (sim, seed 0)'
    """
    suffix = f"  ({', '.join(details)})" if details else ""
    return f"{STATUS_LABELS[exit_code]}  {subject}{suffix}"


def format_block(heading: str, lines: Sequence[str]) -> str:
    """Join a heading and the lines that are indented below it."""
    return "\n".join([heading, *(f"  {line}" if line else "" for line in lines)])


def print_status_line(exit_code: int, line: str) -> None:
    """Print the first line of a summary, in the color of its status."""
    echo(line, color=STATUS_COLORS[exit_code])


def print_indented(lines: Sequence[str]) -> None:
    """Print the lines of a summary that follow its status line."""
    if lines:
        echo(format_block("", lines).removeprefix("\n"))


def format_fields(fields: Mapping[str, str]) -> list[str]:
    """Format aligned `Label: text` lines, and omit those without text."""
    return [f"{label + ':':<{_LABEL_WIDTH}} {text}" for label, text in fields.items() if text]


def format_field_lines(label: str, lines: Sequence[str]) -> list[str]:
    """Format a field of `format_fields` whose text has any number of lines."""
    return format_rows({f"{label + ':':<{_LABEL_WIDTH - 1}}": lines})


def format_rows(rows: Mapping[str, Sequence[str]]) -> list[str]:
    """Format a two-column table, with each key on the left and its lines on the right."""
    width = max(map(len, rows), default=0)
    return [
        f"{'' if index else name:<{width}}  {line}"
        for name, lines in rows.items()
        for index, line in enumerate(lines)
    ]


def format_exit_counts(exit_codes: Sequence[int]) -> str:
    """Format the number of runs with each status that occurred.

    >>> format_exit_counts([EXIT_OK, EXIT_ERROR, EXIT_OK, EXIT_ERROR])
    '2 passed, 2 errors'
    """
    parts = []
    for exit_code, label in EXIT_DESCRIPTIONS.items():
        if count := exit_codes.count(exit_code):
            parts.append(pluralize(count, label) if exit_code == EXIT_ERROR else f"{count} {label}")
    return ", ".join(parts) or "none"
