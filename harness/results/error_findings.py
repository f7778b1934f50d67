"""Convert errors and node failures to findings, so that they get signatures like any violation."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import PurePath
from typing import Any

from msgspec.structs import replace

from weaklink.checker.proof.findings import Finding, IdentityValue
from weaklink.harness.base.crash_log_parser import find_fatal_error
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, is_internal_name
from weaklink.harness.results.signature import normalize_message

# Fixed by POSIX, so they also hold on remote hosts.
_SIGINT = 2
_SIGABRT = 6
_CUT_OFF_REMEDY = "Check in the node's log whether it exited on purpose. If not, this is a bug."


def error_to_finding(error: ErrorInfo) -> Finding:
    """Convert an error to a finding with the same code, whose details are the error's fields."""
    finding = Finding(error.code, str(error), _select_identity(error), dict(error.fields))
    return replace(finding, remedy=_CUT_OFF_REMEDY) if error.fields.get("peers_down") else finding


def violation_to_finding(violation: ErrorInfo) -> Finding:
    """Convert the violation that ended a simulated run to a finding that says when it did."""
    finding = error_to_finding(violation)
    if "time_ns" not in violation.fields:
        return finding
    seconds = violation.fields["time_ns"] / SECOND
    return replace(finding, message=f"{violation}; the run was stopped there, at {seconds:.3f} s")


def _select_identity(error: ErrorInfo) -> dict[str, IdentityValue]:
    """Return the fields that distinguish this error from others with the same code.

    They form its failure signature, so they exclude anything that varies between runs.
    """
    fields = error.fields
    identity = {
        "service": _service_name(fields.get("node", "")),
        "operation": fields.get("operation", ""),
        "program": PurePath(fields.get("program", "")).name,
        "exception": fields.get("exception", ""),
        "function": fields.get("function", ""),
        "ended_by": "signal" if (fields.get("exit_status") or 0) < 0 else "",
        "output": normalize_message(fields.get("output", "")),
    }
    # Weaklink's own functions may be renamed, and their messages reworded.
    if error.code == ErrorCode.INTERNAL_ERROR or is_internal_name(identity["function"]):
        del identity["function"], identity["output"]
    cause = find_crash_cause(fields)
    if ": " in cause:  # A panic message, rather than the name of an exception or a source file.
        cause = normalize_message(cause)
    elif is_internal_name(cause):
        cause = ""
    if cause:
        identity["output"] = cause
    if error.code == ErrorCode.INVARIANT_VIOLATED:  # The user wrote the message, and gave no code.
        identity["output"] = normalize_message(error.message)
    return {name: value for name, value in identity.items() if value}


def find_crash_cause(fields: Mapping[str, Any]) -> str:
    """Return the exception type, panic message or assertion with which a process crashed, or "".

    Args:
        fields: The `ErrorFields` of an error, or the details of the finding that was made from it.
    """
    signal_number = -(fields.get("exit_status") or 0)
    fatal: str | None = fields.get("fatal_error")
    is_go_panic = fatal is not None and fatal.startswith("panic: runtime error")
    if signal_number > 0 and signal_number not in (_SIGABRT, _SIGINT) and not is_go_panic:
        return ""  # No other runtime ends with this signal after a report, so it was handled.
    if fatal is None:
        return find_fatal_error(fields.get("log_tail", "").replace("\n  ", "\n"))
    return fatal


def _service_name(node: str) -> str:
    """Return a node's name without its number, or "" for a default name such as n1."""
    name = node.rstrip("0123456789").rstrip("-")
    return name if len(name) > 1 else ""


def summarize_errors(errors: Sequence[ErrorInfo]) -> str:
    """Describe several errors in one string, without repeating an error, a log line or a hint."""
    counts = Counter(error.message for error in errors)
    parts: dict[str, str] = {}
    hints: list[str] = []
    shown_lines: set[str] = set()
    for error in errors:
        if error.message in parts:
            continue
        fields = error.fields.copy()
        hints += error.list_notes()
        fields.pop("hint", "")
        fields.pop("command", "")
        if "log_tail" in fields:
            lines = fields.pop("log_tail").split("\n")
            new_lines = [line for line in lines if not line or line not in shown_lines]
            shown_lines.update(lines)
            if any(new_lines):
                fields["log_tail"] = "\n".join(new_lines)
        count = counts[error.message]
        message = f"{error.message}, {count} times in all" if count > 1 else error.message
        parts[error.message] = str(ErrorInfo(error.code, message, fields))
    separator = "\n" if shown_lines else "; "  # Nothing may continue the last line of a log.
    return "\n".join((separator.join(parts.values()), *dict.fromkeys(hints)))
