"""Model the effect of a power failure on a directory of files.

A database may have thousands of files, of which a few have unsynced changes. The others must cost
few system calls, because after each one, this thread competes with the event loop for the GIL.
"""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from math import ceil
from pathlib import Path
from random import Random

from weaklink.harness.drivers.live.disks.sparse_files import (
    CHUNK_BYTES,
    copy_file,
    iter_data_ranges,
    make_writable,
)

SECTOR_BYTES = 512  # The unit that a disk writes atomically.
PAGE_BYTES = 4096  # The unit that the operating system writes back, in any order.
EMPTY_FILE = Path(os.devnull)


def apply_power_loss(
    current_dir: Path,
    synced_dir: Path,
    torn: bool = False,
    fraction: float = 0.0,
    reorders_pages: bool = False,
) -> dict[str, int]:
    """Simulate a power failure on a node's files, and count the data that is lost.

    Afterwards, `synced_dir` holds the surviving data. A file that exists in only one of the two
    directories counts as empty in the other.

    Args:
        current_dir: The files as the program sees them.
        synced_dir: The same files without their unsynced changes.
        torn: Whether to simulate torn writes. A file's unsynced changes then survive up to a sector
            boundary inside the changes.
        fraction: A number in [0, 1) that selects what survives.
        reorders_pages: Whether half of the torn files keep a later page without an earlier one
            instead.

    Returns:
        Counts by name. "files" counts the files that lose data, and "bytes" is how much they shrink
            in total. "torn" counts the torn files, and "reordered" those of them that kept a page
            out of order. "synced" counts the non-empty files that were fully synced. The last three
            are omitted if zero.
    """
    lost_files = lost_bytes = torn_files = reordered_files = synced_files = 0
    current_names = list_regular_files(current_dir)
    synced_names = list_regular_files(synced_dir)
    for name in current_names | synced_names:
        current_path = current_dir / name if name in current_names else EMPTY_FILE
        synced_path = synced_dir / name if name in synced_names else EMPTY_FILE
        if have_same_contents(synced_path, current_path):
            if synced_path.stat().st_size > 0:
                synced_files += 1
            continue

        # The files differ only in trailing zeros, such as preallocated space.
        if not any(_iter_changes(current_path, synced_path)):
            continue
        if torn and synced_path != EMPTY_FILE:
            rng = Random(f"{fraction} {name}")
            if (
                reorders_pages
                and rng.random() < 0.5
                and _skip_pages(current_path, synced_path, rng)
            ):
                reordered_files += 1
                torn_files += 1
            elif _tear_file(current_path, synced_path, fraction, keeps_order=not reorders_pages):
                torn_files += 1
        lost_files += 1
        lost_bytes += max(0, current_path.stat().st_size - synced_path.stat().st_size)

    extra = {"torn": torn_files, "reordered": reordered_files, "synced": synced_files}
    return {
        "files": lost_files,
        "bytes": lost_bytes,
        **{name: count for name, count in extra.items() if count},
    }


def restore_directory(source: Path, target: Path) -> None:
    """Make the directory `target` a copy of `source`, without rewriting equal files.

    Names that are hard links to one file in `source` are so in `target` too.
    """
    _restore_directory(source, target, {})


def _restore_directory(source: Path, target: Path, copies: dict[int, Path]) -> None:
    """Restore a directory. `copies` has the copy of each file so far, by its inode in `source`."""
    missing = set(os.listdir(source))
    for name in os.listdir(target):
        original = source / name
        copy = target / name
        status = copy.lstat()
        has_same_mode = name in missing and original.lstat().st_mode == status.st_mode
        if has_same_mode and stat.S_ISDIR(status.st_mode):
            _restore_directory(original, copy, copies)
            missing.remove(name)
        elif has_same_mode and _is_unlinked_copy(original, copy, status):
            missing.remove(name)
        elif stat.S_ISDIR(status.st_mode):
            shutil.rmtree(copy)
        else:
            copy.unlink()

    for name in missing:
        _copy_entry(source / name, target / name, copies)


def _is_unlinked_copy(original: Path, copy: Path, copy_status: os.stat_result) -> bool:
    """Return whether two regular files are equal, and each has only one name."""
    if not stat.S_ISREG(copy_status.st_mode) or copy_status.st_nlink > 1:
        return False
    return original.stat().st_nlink == 1 and have_same_contents(original, copy)


def _copy_entry(source: Path, target: Path, copies: dict[int, Path]) -> None:
    status = source.lstat()
    if stat.S_ISDIR(status.st_mode):
        target.mkdir()
        _restore_directory(source, target, copies)
        shutil.copystat(source, target)
    elif status.st_ino in copies:
        os.link(copies[status.st_ino], target, follow_symlinks=False)
    elif stat.S_ISREG(status.st_mode):
        copy_file(source, target)
        shutil.copystat(source, target)
    else:
        shutil.copy2(source, target, follow_symlinks=False)
    if status.st_uid != os.geteuid():  # The node has dropped its privileges.
        os.lchown(target, status.st_uid, status.st_gid)
    copies.setdefault(status.st_ino, target)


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


def _tear_file(current: Path, synced: Path, fraction: float, *, keeps_order: bool) -> bool:
    """Apply the first part of a file's unsynced changes to its synced copy, as a torn write does.

    That part ends at a sector boundary inside the changes, and `fraction` (0 to 1) selects which
    one. Returns False if there is no such boundary.

    A file whose size has changed may have been truncated before it was written. Storage that
    `keeps_order` then cannot have new bytes before the old ones that the truncation removed.
    """
    size = current.stat().st_size
    synced_size = synced.stat().st_size
    boundaries = _list_split_boundaries(current, synced)
    if keeps_order and size != synced_size:
        boundaries = [boundary for boundary in boundaries if boundary >= synced_size]
    if not boundaries:
        return False

    boundary = boundaries[int(fraction * len(boundaries))]
    with make_writable(synced), synced.open("r+b") as file:
        for offset, new, _ in _iter_changes(current, synced):
            if offset >= boundary:
                break
            file.seek(offset)
            file.write(new[: boundary - offset])
    return True


def _list_split_boundaries(current: Path, synced: Path) -> list[int]:
    """Return the offsets of the sector boundaries that an unsynced write has crossed.

    Within the synced data, the bytes on both sides must have changed. Beyond it, the two sectors
    suffice, because a binary record has many zeros, which look like space that was never written.
    """
    size = current.stat().st_size
    synced_size = synced.stat().st_size
    boundaries = []
    byte_changed_until = -1  # The end of the latest sector whose last byte has changed.
    sector_changed_until = -1
    for offset, new, old in _iter_changes(current, synced):
        for start in range(0, min(len(new), size - offset), SECTOR_BYTES):
            end = start + SECTOR_BYTES
            if new[start:end] == old[start:end]:
                continue
            boundary = offset + start
            splits_append = boundary > synced_size and sector_changed_until == boundary
            if splits_append or (byte_changed_until == boundary and new[start] != old[start]):
                boundaries.append(boundary)
            sector_changed_until = offset + end
            if new[end - 1] != old[end - 1]:
                byte_changed_until = offset + end
    return boundaries


def _skip_pages(current: Path, synced: Path, rng: Random) -> bool:
    """Apply a file's last changed page to its synced copy, and some but not all of the others.

    Returns False, and applies nothing, if only one page has changed, or if the file may have been
    truncated. A file system does not mix the pages from before and after a truncation.
    """
    size = current.stat().st_size
    synced_size = synced.stat().st_size
    pages = set()
    replaces_data = False
    for offset, new, old in _iter_changes(current, synced):
        for start in range(0, len(new), SECTOR_BYTES):
            new_sector = new[start : start + SECTOR_BYTES]
            old_sector = old[start : start + SECTOR_BYTES]
            if new_sector != old_sector:
                pages.add((offset + start) // PAGE_BYTES)
                replaces_data |= not new_sector.startswith(old_sector.rstrip(b"\0"))
    if len(pages) < 2 or size < synced_size or (size > synced_size and replaces_data):
        return False

    *earlier, last = sorted(pages)
    kept = rng.sample(earlier, rng.randrange(len(earlier)))
    with make_writable(synced), current.open("rb") as source, synced.open("r+b") as target:
        for page in (*kept, last):
            target.seek(page * PAGE_BYTES)
            target.write(os.pread(source.fileno(), PAGE_BYTES, page * PAGE_BYTES))
    return True


def have_same_contents(first: Path, second: Path) -> bool:
    """Return whether two regular files have the same bytes."""
    return first.stat().st_size == second.stat().st_size and not any(_iter_changes(first, second))


def has_new_bytes(current: Path, synced: Path) -> bool:
    """Return whether a file differs from its synced copy in more than its size."""
    size = current.stat().st_size
    return any(
        offset < size and new[: size - offset] != old[: size - offset]
        for offset, new, old in _iter_changes(current, synced)
    )


def _iter_changes(first: Path, second: Path) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield the offset and both contents of each chunk in which two files differ.

    The shorter file counts as padded with zeros. Chunks start at sector boundaries.
    """
    with ExitStack() as stack:
        first_fd = os.open(first, os.O_RDONLY)
        stack.callback(os.close, first_fd)
        second_fd = os.open(second, os.O_RDONLY)
        stack.callback(os.close, second_fd)
        offset = 0
        for start, end in sorted([*iter_data_ranges(first_fd), *iter_data_ranges(second_fd)]):
            offset = max(offset, start - start % SECTOR_BYTES)
            while offset < end:
                length = min(CHUNK_BYTES, ceil((end - offset) / SECTOR_BYTES) * SECTOR_BYTES)
                first_data = os.pread(first_fd, length, offset).ljust(length, b"\0")
                second_data = os.pread(second_fd, length, offset).ljust(length, b"\0")
                if first_data != second_data:
                    yield offset, first_data, second_data
                offset += length
