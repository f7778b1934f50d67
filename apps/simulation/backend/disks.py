"""The disk backend for simulated programs.

The simulator tracks what they sync (see apps/simulation/disk.py). The node's processes
read slow-disk and full-disk faults from the usual control file (see wal.py).
"""

from __future__ import annotations

from pathlib import Path

from weaklink.apps.simulation.backend.hosts import call_simulator

TEMPORARY_DIRECTORIES = ()


def unavailable_reason() -> str:
    """Return a message that the simulated disk cannot be used on a real host."""
    return "the simulated disk is available only in simulation"


def prepare_disk(node_dir: str) -> list[str]:
    """Start tracking syncs in a node's data directory, and return an empty command prefix.

    Raises:
        InfrastructureError: If the simulator cannot track them.
    """
    call_simulator("track durability", Path(node_dir).name, node_dir)
    return []


def sync_all(node_dir: str) -> None:
    """Make the current contents of a node's data directory survive a power failure."""
    call_simulator("sync all", Path(node_dir).name)


def discard_unsynced(node_dir: str, torn: bool = False, fraction: float = 0.0) -> dict[str, int]:
    """Have the simulator revert the files of a stopped node to their last synced contents.

    If `torn`, the first part of each file's unsynced changes survives, and `fraction` (0 to 1)
    selects how much.

    Returns:
        The numbers of "files" and "bytes" that were lost; see `power_loss.apply_power_loss`.
    """
    lost: dict[str, int] = call_simulator("power loss", Path(node_dir).name, torn, fraction)
    return lost
