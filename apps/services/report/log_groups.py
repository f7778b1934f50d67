"""Group log lines that differ only in their numbers and IDs."""

from __future__ import annotations

import re
from collections.abc import Sequence

from weaklink.harness.results.node_logs import LogLine

UUID = re.compile(r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")
_VARIABLE_TEXT = re.compile(rf"{UUID.pattern}|[^\W_]*\d[^\W_]*")


def to_template(line: str) -> str:
    """Return a log line without the words that contain digits, which vary between lines."""
    return _VARIABLE_TEXT.sub("#", line)


def get_log_group(line: LogLine) -> tuple[str, str]:
    return line.node.rstrip("0123456789"), to_template(line.text)


def drop_startup_lines(logs: Sequence[LogLine]) -> list[LogLine]:
    """Remove the lines that nodes logged before the workload, and their repeats after restarts."""
    banners = {get_log_group(line) for line in logs if not line.time}
    return [line for line in logs if line.time and get_log_group(line) not in banners]
