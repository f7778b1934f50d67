"""Save a directory tree repeatedly, and recreate any of its versions. This needs Linux.

A snapshot is a list of entries, and a file with the blocks that no earlier snapshot has. Blocks of
zeros, which fill the preallocated files of databases, are not stored, and are restored as holes.
Blocks are compared by content, because a write through a memory map may change no timestamp.
"""

from __future__ import annotations

import errno
import hashlib
import os
import re
import shutil
import stat
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from msgspec import Struct, msgpack

from weaklink.apps.checkpoints.store import CheckpointError

MAX_BYTES = 2 * 10**9  # For the data of one tree, and for the blocks of all its snapshots.
BLOCK_BYTES = 128 << 10
_ZEROS = bytes(BLOCK_BYTES)
_ENTRIES_FILE = "entries"
_BLOCKS_FILE = "blocks"
# A server refuses to start if the process in such a file exists, and it may in another run.
_PID_FILE_NAME = re.compile(r"(.*\.)?pid(file)?|\.s\.PGSQL\.\d+\.lock")
_PID_FILE_CONTENT = re.compile(rb"\s*\d+\s*$", re.MULTILINE)


class _Block(Struct, frozen=True, array_like=True):
    """A range in the blocks file of a snapshot."""

    snapshot: str
    offset: int
    size: int


class _Entry(Struct, array_like=True):
    """A file of any type. A directory precedes its contents."""

    path: bytes
    mode: int
    owner: tuple[int, int]
    modified_ns: int
    size: int
    link_target: bytes = b""  # For a regular file, the earlier entry with the same inode.
    attributes: dict[str, bytes] = {}  # An overlay marks replaced directories with these.
    blocks: dict[int, _Block] = {}  # By their offset in the file.
    is_untouched: bool = False  # A regular file that no program has changed, such as source code.


class SnapshotWriter:
    """Saves snapshots of one tree to directories that have the same parent.

    Args:
        root: The tree.
        unused_until_ns: The time until which no program used the tree. A file that has not changed
            since then is read only once.
    """

    def __init__(self, root: Path, unused_until_ns: int = 0) -> None:
        self._unused_until_ns = unused_until_ns
        self._untouched: dict[tuple[bytes, int], _Entry] = {}  # By path and inode.
        self._root = root
        self._blocks: dict[bytes, _Block] = {}  # By digest.

    def save(self, directory: Path) -> None:
        """Save the tree without its sockets and pid files. Links are saved, and not followed.

        Args:
            directory: An existing directory. After an error, no other snapshot needs it.

        Raises:
            CheckpointError: If the tree is too large.
            OSError: If a file cannot be read or written.
        """
        with open(directory / _BLOCKS_FILE, "xb") as output, _open(self._root) as root:
            scan = _TreeScan(
                directory.name,
                output,
                dict(self._blocks),
                dict(self._untouched),
                self._unused_until_ns,
            )
            scan.add_contents(root, b"")
        (directory / _ENTRIES_FILE).write_bytes(msgpack.encode(scan.entries))
        self._blocks = scan.blocks
        self._untouched = scan.untouched


class _TreeScan:
    """Collects the entries of one snapshot, and writes its new blocks."""

    def __init__(
        self,
        name: str,
        output: BinaryIO,
        blocks: dict[bytes, _Block],
        untouched: dict[tuple[bytes, int], _Entry],
        unused_until_ns: int,
    ) -> None:
        self._name = name
        self._output = output
        self._stored_bytes = sum(block.size for block in blocks.values())
        self._tree_bytes = 0
        self._paths_by_inode: dict[tuple[int, int], bytes] = {}
        self._unused_until_ns = unused_until_ns
        self.untouched = untouched
        self.blocks = blocks
        self.entries: list[_Entry] = []

    def add_contents(self, directory: int, prefix: bytes) -> None:
        for name in os.listdir(directory):
            with suppress(FileNotFoundError):  # A scenario's command keeps using TMPDIR.
                self._add_entry(directory, name, prefix + os.fsencode(name))

    def _add_entry(self, parent: int, name: str, path: bytes) -> None:
        """Add the file or tree `name`, in the open directory `parent`, to the snapshot as `path`.

        PID files, sockets and devices are left out.
        """
        status = os.lstat(name, dir_fd=parent)
        is_untouched = status.st_ctime_ns < self._unused_until_ns and status.st_nlink == 1
        if is_untouched and (known := self.untouched.get((path, status.st_ino))):
            self.entries.append(known)
            return

        mode = status.st_mode
        inode = (status.st_dev, status.st_ino)
        owner = (status.st_uid, status.st_gid)
        entry = _Entry(path, mode, owner, status.st_mtime_ns, status.st_size)
        is_whiteout = stat.S_ISCHR(mode) and status.st_rdev == 0  # A deletion in an overlay.
        if stat.S_ISDIR(mode):
            with _open(name, parent) as directory:
                entry.attributes = _read_attributes(directory)
                self.entries.append(entry)
                self.add_contents(directory, path + b"/")
            return

        if stat.S_ISLNK(mode):
            entry.link_target = os.readlink(os.fsencode(name), dir_fd=parent)
        elif inode in self._paths_by_inode:
            entry.link_target = self._paths_by_inode[inode]
        elif stat.S_ISREG(mode):
            with _open(name, parent) as file:
                if _PID_FILE_NAME.fullmatch(name) and _PID_FILE_CONTENT.match(os.read(file, 32)):
                    return
                entry.attributes = _read_attributes(file)
                for offset, data in _read_blocks(file, entry.size):
                    entry.blocks[offset] = self._store(data)
            if status.st_nlink > 1:
                self._paths_by_inode[inode] = path
            elif is_untouched:
                entry.is_untouched = True
                self.untouched[path, status.st_ino] = entry
        elif not (stat.S_ISFIFO(mode) or is_whiteout):
            return
        self.entries.append(entry)

    def _store(self, data: bytes) -> _Block:
        digest = hashlib.sha256(data).digest()
        self._tree_bytes += len(data)
        if digest not in self.blocks:
            self.blocks[digest] = _Block(self._name, self._output.tell(), len(data))
            self._stored_bytes += self._output.write(data)
        if max(self._tree_bytes, self._stored_bytes) > MAX_BYTES:
            raise CheckpointError(f"the nodes' files take more than {MAX_BYTES / 1e9:g} GB")
        return self.blocks[digest]


class FileSnapshot:
    """A saved version of a tree.

    Raises:
        OSError: If `directory` has no snapshot.
    """

    def __init__(self, directory: Path) -> None:
        self._parent = directory.parent
        self._entries = msgpack.decode((directory / _ENTRIES_FILE).read_bytes(), type=list[_Entry])

    @property
    def size(self) -> int:
        """The number of bytes that a restore writes."""
        return sum(block.size for entry in self._entries for block in entry.blocks.values())

    def restore(self, root: Path) -> None:
        """Make a directory that no program is using equal to the tree. No link is followed.

        Raises:
            OSError: If a file cannot be written.
        """
        prefix = os.fsencode(root) + b"/"
        wanted = {entry.path: entry for entry in self._entries}
        kept = set(_remove_differences(prefix, b"", wanted))
        missing = [entry for entry in self._entries if entry.path not in kept]
        names = {block.snapshot for entry in missing for block in entry.blocks.values()}

        with ExitStack() as files:
            sources = {
                name: files.enter_context(_open(self._parent / name / _BLOCKS_FILE))
                for name in names
            }
            for entry in missing:
                _create_entry(entry, prefix, sources)

        for entry in reversed(self._entries):  # A directory may become inaccessible.
            if stat.S_ISDIR(entry.mode) or entry.path not in kept:
                _set_metadata(entry, prefix + entry.path)


def _remove_differences(
    prefix: bytes, parent: bytes, wanted: Mapping[bytes, _Entry]
) -> Iterator[bytes]:
    """Remove all but the wanted directories and untouched files, and yield their paths."""
    for name in os.listdir(prefix + parent):
        path = parent + name
        status = os.lstat(prefix + path)
        entry = wanted.get(path)
        if entry and _can_keep(status, entry):
            yield path
            if stat.S_ISDIR(entry.mode):
                yield from _remove_differences(prefix, path + b"/", wanted)
        elif stat.S_ISDIR(status.st_mode):
            shutil.rmtree(prefix + path)
        else:
            os.unlink(prefix + path)


def _can_keep(status: os.stat_result, entry: _Entry) -> bool:
    if stat.S_ISDIR(entry.mode):
        return stat.S_ISDIR(status.st_mode)
    found = (status.st_mode, (status.st_uid, status.st_gid), status.st_mtime_ns, status.st_size)
    return entry.is_untouched and found == (entry.mode, entry.owner, entry.modified_ns, entry.size)


def _create_entry(entry: _Entry, prefix: bytes, sources: dict[str, int]) -> None:
    path = prefix + entry.path
    if stat.S_ISDIR(entry.mode):
        os.mkdir(path)
    elif stat.S_ISLNK(entry.mode):
        os.symlink(entry.link_target, path)
    elif entry.link_target:
        os.link(prefix + entry.link_target, path)
    elif stat.S_ISREG(entry.mode):
        with open(path, "xb") as file:
            for offset, block in entry.blocks.items():
                data = os.pread(sources[block.snapshot], block.size, block.offset)
                if len(data) < block.size:
                    raise OSError(errno.EIO, "the checkpoint is incomplete")
                file.seek(offset)
                file.write(data)
            file.truncate(entry.size)
    else:
        os.mknod(path, entry.mode)


def _set_metadata(entry: _Entry, path: bytes) -> None:
    for name, value in entry.attributes.items():
        os.setxattr(path, name, value)
    if os.geteuid() == 0:
        os.lchown(path, *entry.owner)
    is_hard_link = stat.S_ISREG(entry.mode) and entry.link_target
    if not (stat.S_ISLNK(entry.mode) or is_hard_link):
        os.chmod(path, stat.S_IMODE(entry.mode))
    os.utime(path, ns=(entry.modified_ns, entry.modified_ns), follow_symlinks=False)


@contextmanager
def _open(path: str | Path, parent: int | None = None) -> Iterator[int]:
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=parent)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _read_attributes(file: int) -> dict[str, bytes]:
    try:
        names = os.listxattr(file)
    except OSError:  # The file system has no extended attributes.
        return {}
    return {name: os.getxattr(file, name) for name in names if name.startswith("user.")}


def _read_blocks(file: int, size: int) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the data of each block that has more than zeros."""
    offset = 0
    while offset < size:
        data = os.pread(file, min(BLOCK_BYTES, size - offset), offset)
        if not _ZEROS.startswith(data):
            yield offset, data
            offset += BLOCK_BYTES
            continue
        try:
            offset = os.lseek(file, offset + BLOCK_BYTES, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:  # The rest is a hole.
                return
            raise
        offset -= offset % BLOCK_BYTES
