"""What a power cut takes of a folder of files."""

from __future__ import annotations

import os
from pathlib import Path

SECTOR_BYTES = 512  # bytes that a disk writes as a whole
COMPARE_CHUNK_BYTES = 1 << 20  # bytes that are compared at a time
EMPTY_FILE = Path(os.devnull)


def apply_power_loss(
    current_dir: Path, synced_dir: Path, torn: bool = False, fraction: float = 0.0
) -> dict[str, int]:
    """What a power cut takes of a folder of files, which is there twice: `current_dir`, as its program sees
    it, and `synced_dir`, without what was not synced. How many files lose something where only that is
    left, how many bytes of length these lose in all, and how many files were synced to their end. A
    file that is in one of them alone is empty in the other.

    If `torn`, what a file had not synced is put there up to the end of a sector that it goes over:
    in how many files. A `fraction` from 0 to below 1 says which of these ends.
    """
    lost_files = lost_bytes = torn_files = synced_files = 0
    for name in _list_files(current_dir) | _list_files(synced_dir):
        synced_path, current_path = (
            candidate if candidate.exists() else EMPTY_FILE
            for candidate in (synced_dir / name, current_dir / name)
        )
        if _have_same_contents(synced_path, current_path):  # most are, and some are large
            synced_files += synced_path.stat().st_size > 0
            continue
        surviving, current = synced_path.read_bytes(), current_path.read_bytes()
        length = max(len(current), len(surviving))
        # no more than empty room
        if current.ljust(length, b"\0") == surviving.ljust(length, b"\0"):
            continue
        if (
            torn
            and synced_path != EMPTY_FILE
            and (partial := _tear_contents(current, surviving, fraction))
        ):
            synced_path.write_bytes(partial)
            surviving, torn_files = partial, torn_files + 1
        lost_files += 1
        lost_bytes += max(0, len(current) - len(surviving))
    extra = {"torn": torn_files, "synced": synced_files}
    return {
        "files": lost_files,
        "bytes": lost_bytes,
        **{name: count for name, count in extra.items() if count},
    }


def _list_files(directory: Path) -> set[Path]:
    """Return the regular files. A symbolic link may lead to a file that is not the run's."""
    files = (path for path in directory.rglob("*") if path.is_file() and not path.is_symlink())
    return {path.relative_to(directory) for path in files}


def _tear_contents(current: bytes, synced: bytes, fraction: float) -> bytes:
    """What is left of a torn file: as it is up to the end of a sector, from there on as it was
    synced. Nothing where no sector ends within bytes that were not."""
    padded = synced.ljust(len(current), b"\0")
    boundaries = [
        boundary
        for boundary in range(SECTOR_BYTES, len(current), SECTOR_BYTES)
        if current[boundary - 1] != padded[boundary - 1] and current[boundary] != padded[boundary]
    ]
    boundary = boundaries[int(fraction * len(boundaries))] if boundaries else 0
    return current[:boundary] + synced[boundary:] if boundary else b""


def _have_same_contents(first: Path, second: Path) -> bool:
    with first.open("rb") as a, second.open("rb") as b:
        while (data := a.read(COMPARE_CHUNK_BYTES)) == b.read(COMPARE_CHUNK_BYTES):
            if not data:
                return True
    return False
