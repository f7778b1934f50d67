"""What a power cut takes of a folder of files."""

from __future__ import annotations

import os
from pathlib import Path

SECTOR = 512  # bytes that a disk writes as a whole
CHUNK = 1 << 20  # bytes that are compared at a time
NOTHING = Path(os.devnull)


def cut(now: Path, synced: Path, torn: bool = False, share: float = 0.0) -> dict[str, int]:
    """What a power cut takes of a folder of files, which is there twice: `now`, as its program sees
    it, and `synced`, without what was not synced. How many files lose something where only that is
    left, how many bytes of length these lose in all, and how many files were synced to their end. A
    file that is in one of them alone is empty in the other.

    If `torn`, what a file had not synced is put there up to the end of a sector that it goes over:
    in how many files. A `share` from 0 to below 1 says which of these ends.
    """
    lost = size = parts = whole = 0
    for name in _files(now) | _files(synced):
        path, other = (it if it.exists() else NOTHING for it in (synced / name, now / name))
        if _are_alike(path, other):  # most are, and some are large
            whole += path.stat().st_size > 0
            continue
        left, was = path.read_bytes(), other.read_bytes()
        length = max(len(was), len(left))
        if was.ljust(length, b"\0") == left.ljust(length, b"\0"):  # no more than empty room
            continue
        if torn and path != NOTHING and (part := _part(was, left, share)):
            path.write_bytes(part)
            left, parts = part, parts + 1
        lost += 1
        size += max(0, len(was) - len(left))
    more = {"torn": parts, "synced": whole}
    return {"files": lost, "bytes": size, **{name: count for name, count in more.items() if count}}


def _files(folder: Path) -> set[Path]:
    """Return the regular files. A symbolic link may lead to a file that is not the run's."""
    files = (path for path in folder.rglob("*") if path.is_file() and not path.is_symlink())
    return {path.relative_to(folder) for path in files}


def _part(now: bytes, synced: bytes, share: float) -> bytes:
    """What is left of a torn file: as it is up to the end of a sector, from there on as it was
    synced. Nothing where no sector ends within bytes that were not."""
    was = synced.ljust(len(now), b"\0")
    ends = [
        end
        for end in range(SECTOR, len(now), SECTOR)
        if now[end - 1] != was[end - 1] and now[end] != was[end]
    ]
    end = ends[int(share * len(ends))] if ends else 0
    return now[:end] + synced[end:] if end else b""


def _are_alike(one: Path, other: Path) -> bool:
    with one.open("rb") as a, other.open("rb") as b:
        while (data := a.read(CHUNK)) == b.read(CHUNK):
            if not data:
                return True
    return False
