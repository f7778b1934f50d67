"""A disk that forgets what was not synced, for nodes in a simulated world, which keeps what they
sync (harness/drivers/process_sim/disk.py). It is slow or full by the control file of any node's
disk (log.py), which the node's processes read themselves."""

from __future__ import annotations

from pathlib import Path

from weaklink.harness.drivers.live.hosts.simulated import call_simulator

TEMPORARY_DIRECTORIES = ()


def unavailable_reason() -> str:
    """Outside of such a world nobody can do it."""
    return "these files are not in a simulated world"


def prepare_disk(node_dir: str) -> list[str]:
    """Keep from now on what is synced below a node's data. Raises InfrastructureError that says
    what is missing."""
    call_simulator("keep", Path(node_dir).name, node_dir)
    return []


def discard_unsynced(node_dir: str, torn: bool = False, fraction: float = 0.0) -> dict[str, int]:
    """Take from a node that is down all that was not synced, or all but a part; what was lost
    (cut.cut)."""
    lost: dict[str, int] = call_simulator("lose", Path(node_dir).name, torn, fraction)
    return lost
