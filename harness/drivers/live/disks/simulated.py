"""A disk that forgets what was not synced, for nodes in a simulated world, which keeps what they
sync (harness/drivers/process_sim/disk.py). It is slow or full by the control file of any node's
disk (log.py), which the node's processes read themselves."""

from __future__ import annotations

from pathlib import Path

from weaklink.harness.drivers.live.hosts.simulated import ask

LITTER = ()


def why_not() -> str:
    """Outside of such a world nobody can do it."""
    return "these files are not in a simulated world"


def prepare(folder: str) -> list[str]:
    """Keep from now on what is synced below a node's data. Raises InfrastructureError that says
    what is missing."""
    ask("keep", Path(folder).name, folder)
    return []


def lose(folder: str, torn: bool = False, share: float = 0.0) -> dict[str, int]:
    """Take from a node that is down all that was not synced, or all but a part; what was lost
    (cut.cut)."""
    lost: dict[str, int] = ask("lose", Path(folder).name, torn, share)
    return lost
