"""Record what a disk backend could not observe, and which calls it refused.

The records are lines in a file of the node's directory, which is also the log of the FUSE file
system. All functions run on the node's host.
"""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from pathlib import Path

from weaklink.harness.drivers.live.disks.disk_control import BLIND_SLOT, DISK_CONTROL_FILE
from weaklink.harness.drivers.live.processes.shared_int_array import read_slots, write_slots

DISK_LOG_FILE = "disk.log"
UNOBSERVED = "not observed"
REFUSED = "refused"  # As in native/fuse_fs.c.


def record(node_dir: str | Path, kind: str, text: str) -> None:
    """Append a record of the kind UNOBSERVED or REFUSED."""
    with Path(node_dir, DISK_LOG_FILE).open("a", encoding="utf-8", errors="replace") as log:
        log.write(f"{kind}: {' '.join(text.split())}\n")


@cache
def record_once(node_dir: Path, kind: str, text: str) -> None:
    """Append a record, unless this tracker already has."""
    record(node_dir, kind, text)


def read_records(node_dir: str, kind: str) -> list[str]:
    """Return the distinct texts of one kind, oldest first."""
    lines = []
    with suppress(FileNotFoundError):
        lines = Path(node_dir, DISK_LOG_FILE).read_text("utf-8", "replace").splitlines()
    prefix = f"{kind}: "
    return list(dict.fromkeys(line[len(prefix) :] for line in lines if line.startswith(prefix)))


def clear(node_dir: str) -> None:
    """Forget the records of an earlier run."""
    Path(node_dir, DISK_LOG_FILE).unlink(missing_ok=True)
    end_blindness(node_dir)


def record_blindness(node_dir: str | Path, cause: str) -> None:
    """Record that a sync may go unseen, so that the next power failure must keep all data."""
    write_slots(f"{node_dir}/{DISK_CONTROL_FILE}", [(BLIND_SLOT, 1)])
    record(node_dir, UNOBSERVED, f"{cause}, so its power failures keep all data")


def is_blind(node_dir: str) -> bool:
    """Return whether a sync may have gone unseen."""
    return bool(read_slots(f"{node_dir}/{DISK_CONTROL_FILE}", BLIND_SLOT + 1)[BLIND_SLOT])


def end_blindness(node_dir: str) -> None:
    """Trust the backend again, once all files of a node that is down count as synced."""
    write_slots(f"{node_dir}/{DISK_CONTROL_FILE}", [(BLIND_SLOT, 0)])


def describe_opaque_thread(tid: int) -> str:
    """Say that the tracker may not inspect a thread, and name its program."""
    name = "?"
    with suppress(OSError):
        name = Path(f"/proc/{tid}/comm").read_text(errors="replace").strip()
    return (
        f"Weaklink may not inspect its process `{name}`, as after a change of user or "
        "PR_SET_DUMPABLE, or under Yama"
    )
