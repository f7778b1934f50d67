"""The node logs of a simulated run."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import format_log_event


class SimNodeLogs:
    """Records each node's reports and faults for <directory>/<node>/node.log.

    If `directory` is None, nothing is recorded. `clock` returns the time since the start of the
    run.
    """

    def __init__(self, directory: Path | None, clock: Callable[[], Nanos]) -> None:
        self._directory = directory
        self._clock = clock
        self._lines: dict[NodeId, list[str]] = {}

    def record(self, node: NodeId, event: str, data: Mapping[str, Any]) -> None:
        """Add a log line with the time in seconds, the event, and `data` as `key=value` pairs."""
        if self._directory is None:
            return
        line = f"{self._clock() / SECOND:14.6f} {format_log_event(event, data)}\n"
        self._lines.setdefault(node, []).append(line)

    def save(self) -> None:
        """Write each node's log to its file."""
        if self._directory is None:
            return
        for node, lines in sorted(self._lines.items()):
            directory = self._directory / node
            directory.mkdir(parents=True, exist_ok=True)
            (directory / "node.log").write_text("".join(lines), encoding="utf-8")
