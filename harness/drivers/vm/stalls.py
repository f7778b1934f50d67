"""Stall the threads of nodes, through the guest's kernel. See kernel/src/stalls.c."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from weaklink.harness.base.errors import UserError
from weaklink.harness.drivers.live.platforms.host import NativeProcess, ProcessHandle
from weaklink.harness.drivers.live.processes.process_tree import list_tree
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import ActionResult, StallAction, StallThreads

CONTROL_FILE = Path("/proc/weaklink-stalls")
MAX_GROUPS = 255


class StallGroups:
    """The kernel's stall groups, one for each node.

    A node joins its group whenever it starts, and its descendants inherit the group. A fault
    therefore only changes the group's settings, and also covers processes that start later.

    Raises:
        UserError: If there are more nodes than groups.
    """

    def __init__(self, nodes: Sequence[NodeId]) -> None:
        if len(nodes) > MAX_GROUPS:
            raise UserError(f"the fault `stall` supports at most {MAX_GROUPS} nodes")
        self._groups = {node: group for group, node in enumerate(nodes, start=1)}
        self._reported_stalls = Counter[NodeId]()

    def add_process(self, node: NodeId, process: ProcessHandle) -> None:
        """Move a process that has just started, and any children that it has, into its group."""
        assert isinstance(process, NativeProcess)
        added: set[int] = set()
        while pids := [pid for pid in list_tree(process.pid) if pid not in added]:
            for pid in pids:
                with suppress(ProcessLookupError):
                    _send_command(f"add {self._groups[node]} {pid}")
            added.update(pids)

    def apply(self, action: StallAction) -> ActionResult:
        """Start or end the stalls of a node. At the end, the evidence counts them."""
        group = self._groups[action.node]
        if isinstance(action, StallThreads):
            _send_command(f"set {group} {action.one_in} {action.max_length}")
            return ActionResult(True)
        _send_command(f"set {group} 0 0")
        total = _read_stall_counts().get(group, 0)
        count = total - self._reported_stalls[action.node]
        self._reported_stalls[action.node] = total
        return ActionResult(True, "", {"stalls": count} if count else {})


def _send_command(line: str) -> None:
    with CONTROL_FILE.open("wb", buffering=0) as file:
        file.write(line.encode())


def _read_stall_counts() -> dict[int, int]:
    """Return how often the threads of each group have stalled since the guest booted."""
    rows = map(str.split, CONTROL_FILE.read_text().splitlines())
    return {int(group): int(count) for group, count in rows}
