"""Model the effect of a power failure on a directory of files."""

from __future__ import annotations

import os
from pathlib import Path

SECTOR_BYTES = 512  # The unit that a disk writes atomically.
COMPARE_CHUNK_BYTES = 1 << 20
EMPTY_FILE = Path(os.devnull)


def apply_power_loss(
    current_dir: Path, synced_dir: Path, torn: bool = False, fraction: float = 0.0
) -> dict[str, int]:
    """Simulate a power failure on a node's files, and count the data that is lost.

    Afterwards, `synced_dir` holds the surviving data. A file that exists in only one of the two
    directories counts as empty in the other.

    Args:
        current_dir: The files as the program sees them.
        synced_dir: The same files without their unsynced changes.
        torn: Whether to simulate torn writes. A file's unsynced changes then survive up to a sector
            boundary inside the changes.
        fraction: A number in [0, 1) that selects the sector boundary.

    Returns:
        Counts by name. "files" counts the files that lose data, and "bytes" is how much they shrink
            in total. "torn" counts the torn files, and "synced" counts the non-empty files that
            were fully synced. The last two are omitted if zero.
    """
    lost_files = lost_bytes = torn_files = synced_files = 0
    for name in _list_files(current_dir) | _list_files(synced_dir):
        synced_path, current_path = (
            candidate if candidate.exists() else EMPTY_FILE
            for candidate in (synced_dir / name, current_dir / name)
        )
        # The common case. Avoid loading large files.
        if _have_same_contents(synced_path, current_path):
            if synced_path.stat().st_size > 0:
                synced_files += 1
            continue

        surviving = synced_path.read_bytes()
        current = current_path.read_bytes()
        length = max(len(current), len(surviving))
        # The files differ only in trailing zeros, such as preallocated space.
        if current.ljust(length, b"\0") == surviving.ljust(length, b"\0"):
            continue
        if (
            torn
            and synced_path != EMPTY_FILE
            and (partial := _tear_contents(current, surviving, fraction))
        ):
            synced_path.write_bytes(partial)
            surviving = partial
            torn_files += 1
        lost_files += 1
        lost_bytes += max(0, len(current) - len(surviving))

    extra = {"torn": torn_files, "synced": synced_files}
    return {
        "files": lost_files,
        "bytes": lost_bytes,
        **{name: count for name, count in extra.items() if count},
    }


def _list_files(directory: Path) -> set[Path]:
    """Return the relative paths of all regular files under a directory.

    Symbolic links are skipped, because they may point to files outside the run.
    """
    files = (path for path in directory.rglob("*") if path.is_file() and not path.is_symlink())
    return {path.relative_to(directory) for path in files}


def _tear_contents(current: bytes, synced: bytes, fraction: float) -> bytes:
    """Return a file's contents after a torn write: a prefix of `current`, then `synced`.

    The prefix ends at a sector boundary inside the unsynced changes, and `fraction` (0 to 1)
    selects which one. Returns b"" if there is no such boundary.
    """
    padded = synced.ljust(len(current), b"\0")
    boundaries = [
        boundary
        for boundary in range(SECTOR_BYTES, len(current), SECTOR_BYTES)
        if current[boundary - 1] != padded[boundary - 1] and current[boundary] != padded[boundary]
    ]
    if not boundaries:
        return b""
    boundary = boundaries[int(fraction * len(boundaries))]
    return current[:boundary] + synced[boundary:]


def _have_same_contents(first: Path, second: Path) -> bool:
    with first.open("rb") as first_file, second.open("rb") as second_file:
        while True:
            data = first_file.read(COMPARE_CHUNK_BYTES)
            if data != second_file.read(COMPARE_CHUNK_BYTES):
                return False
            if not data:
                return True
