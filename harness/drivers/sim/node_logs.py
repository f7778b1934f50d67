"""The node logs of a simulated run."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import format_log_event


class SimNodeLogs:
    """Records each node's reports and faults. `clock` returns the time since the run's start."""

    def __init__(self, clock: Callable[[], Nanos]) -> None:
        self._clock = clock
        self._lines: dict[NodeId, list[str]] = {}

    def record(self, node: NodeId, event: str, data: Mapping[str, Any]) -> None:
        """Add a log line with the time in seconds, the event, and `data` as `key=value` pairs."""
        line = f"{self._clock() / SECOND:14.6f} {format_log_event(event, data)}\n"
        self._lines.setdefault(node, []).append(line)

    def get_texts(self) -> dict[NodeId, str]:
        """Return the log of each node."""
        return {node: "".join(lines) for node, lines in self._lines.items()}
