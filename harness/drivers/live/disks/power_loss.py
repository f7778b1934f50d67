"""Model the effect of a power failure on a directory of files.

A database may have thousands of files, of which a few have unsynced changes. The others must cost
few system calls, because after each one, this thread competes with the event loop for the GIL.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
from contextlib import ExitStack, suppress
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
    current_names = list_regular_files(current_dir)
    synced_names = list_regular_files(synced_dir)
    for name in current_names | synced_names:
        current_path = current_dir / name if name in current_names else EMPTY_FILE
        synced_path = synced_dir / name if name in synced_names else EMPTY_FILE
        # The common case. Avoid loading large files.
        if have_same_contents(synced_path, current_path):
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


def restore_directory(source: Path, target: Path) -> None:
    """Make the directory `target` a copy of `source`, without rewriting equal files."""
    missing = set(os.listdir(source))
    for name in os.listdir(target):
        original = source / name
        copy = target / name
        mode = copy.lstat().st_mode
        has_same_mode = name in missing and original.lstat().st_mode == mode
        if has_same_mode and stat.S_ISDIR(mode):
            restore_directory(original, copy)
            missing.remove(name)
        elif has_same_mode and stat.S_ISREG(mode) and have_same_contents(original, copy):
            missing.remove(name)
        elif stat.S_ISDIR(mode):
            shutil.rmtree(copy)
        else:
            copy.unlink()

    for name in missing:
        if stat.S_ISDIR((source / name).lstat().st_mode):
            shutil.copytree(source / name, target / name, symlinks=True)
        else:
            shutil.copy2(source / name, target / name, follow_symlinks=False)


def list_regular_files(directory: Path) -> set[str]:
    """Return the relative paths of all regular files under a directory.

    Symbolic links are skipped, because they may point to files outside the run.
    """
    names = set()
    with suppress(FileNotFoundError, PermissionError), os.scandir(directory) as entries:
        for entry in entries:
            if entry.is_file(follow_symlinks=False):
                names.add(entry.name)
            elif entry.is_dir(follow_symlinks=False):
                children = list_regular_files(directory / entry.name)
                names.update(f"{entry.name}/{child}" for child in children)
    return names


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


def have_same_contents(first: Path, second: Path) -> bool:
    """Return whether two regular files have the same bytes."""
    with ExitStack() as stack:
        first_fd = os.open(first, os.O_RDONLY)
        stack.callback(os.close, first_fd)
        second_fd = os.open(second, os.O_RDONLY)
        stack.callback(os.close, second_fd)
        offset = 0
        while True:
            data = os.pread(first_fd, COMPARE_CHUNK_BYTES, offset)
            if data != os.pread(second_fd, COMPARE_CHUNK_BYTES, offset):
                return False
            if len(data) < COMPARE_CHUNK_BYTES:
                return True
            offset += len(data)
            offset = min(_skip_hole(first_fd, offset), _skip_hole(second_fd, offset))


def _skip_hole(fd: int, offset: int) -> int:
    """Return where the next data starts, or else the file's size. Preallocated logs are sparse."""
    try:
        return os.lseek(fd, offset, os.SEEK_DATA)
    except OSError as error:
        return os.fstat(fd).st_size if error.errno == errno.ENXIO else offset
