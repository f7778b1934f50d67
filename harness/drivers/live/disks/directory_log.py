"""The strict model of directories, in which a power failure undoes changes that were not synced.

A *change* creates, links, renames or deletes a directory entry. A change survives if:

- a directory whose entries it changed, or the whole file system, was synced afterwards. Syncing a
  file does not sync its name, and syncing a directory does not sync the directory's own name; or
- a later change that survives depends on it. A change depends on the earlier changes to the same
  names. Deleting a directory depends on the earlier changes inside it. Moving a directory to
  another parent depends on all earlier such moves, or the tree could have a cycle.

A rename is atomic, also between directories, so syncing either directory is enough. A torn power
failure lets a random half of the other changes survive as well, with those that they depend on.
This follows the weakest model of Pillai et al., "All File Systems Are Not Created Equal" (OSDI
2014), except for the atomic rename.

A disk backend applies each change to its tree of synced files at once, and records it in a log
directory. That contains the file LOG_FILE, and whatever was deleted from the tree, named by its
inode number. An inode number is therefore never reused while the log mentions it.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from enum import StrEnum
from pathlib import Path
from random import Random
from typing import NamedTuple

LOG_FILE = "log"  # Each record is the fields of a `DirectoryRecord`, each followed by a zero byte.


class RecordKind(StrEnum):
    """What a record of the log describes."""

    CREATE = "create"
    RENAME = "rename"
    EXCHANGE = "exchange"
    DELETE = "delete"
    # FUSE also reports this as the first half of a rename that replaces an open file.
    DELETE_OPEN = "delete-open"
    SYNC = "sync"
    SYNC_ALL = "sync-all"


class DirectoryRecord(NamedTuple):
    """A change or a sync. Files and directories are inode numbers, and 0 stands for none.

    Attributes:
        kind: What happened.
        inode: What was created, renamed, deleted or synced.
        is_directory: Whether that is a directory, or in an exchange, whether either is.
        old_parent: The directory that lost an entry.
        old_path: The path of that entry at the time, relative to the data directory.
        new_parent: The directory that gained an entry.
        new_path: The path of that entry at the time.
        replaced: What a rename deleted from `new_path`, or an exchange moved from there.
    """

    kind: RecordKind
    inode: int
    is_directory: bool
    old_parent: int
    old_path: str
    new_parent: int
    new_path: str
    replaced: int

    @property
    def old_entry(self) -> DirectoryEntry:
        """The entry that the change removed."""
        return DirectoryEntry(self.old_parent, os.path.basename(self.old_path))

    @property
    def new_entry(self) -> DirectoryEntry:
        """The entry that the change added."""
        return DirectoryEntry(self.new_parent, os.path.basename(self.new_path))

    def describe(self) -> str:
        """Describe a change, as in "rename a.tmp to a"."""
        if self.kind is RecordKind.RENAME:
            text = f"rename {self.old_path} to {self.new_path}"
        elif self.kind is RecordKind.EXCHANGE:
            text = f"exchange {self.old_path} and {self.new_path}"
        elif self.kind is RecordKind.CREATE:
            text = f"create {self.new_path}"
        else:
            text = f"delete {self.old_path}"
        return text.encode(errors="replace").decode()  # A name need not be valid UTF-8.


class DirectoryEntry(NamedTuple):
    """A name in the directory with the inode number `parent`."""

    parent: int
    name: str


def undo_unsynced_changes(tree: Path, log_dir: Path, torn: bool, seed: float) -> list[str]:
    """Undo the changes in a tree of synced files that do not survive a power failure.

    Args:
        tree: The synced files, with all changes applied.
        log_dir: The log directory. It is invalid afterwards.
        torn: Whether some unsynced changes survive.
        seed: Selects those changes.

    Returns:
        A description of each change that was undone, oldest first.
    """
    records = read_log(log_dir / LOG_FILE)
    written_early = set()
    if torn:
        rng = Random(seed)
        for index, record in enumerate(records):
            if record.kind is not RecordKind.DELETE_OPEN and rng.random() < 0.5:
                written_early.add(index)
    changes = find_lost_changes(records, written_early)
    if changes:
        editor = _TreeEditor(tree, log_dir)
        for change in reversed(changes):
            editor.undo(change)
    return [change.describe() for change in changes]


def read_log(path: Path) -> list[DirectoryRecord]:
    """Return the records of a log file, oldest first."""
    fields = os.fsdecode(path.read_bytes()).split("\0")[:-1]
    width = len(DirectoryRecord._fields)
    records = []
    for end in range(width, len(fields) + 1, width):
        record = fields[end - width : end]
        kind, inode, is_directory, old_parent, old_path, new_parent, new_path, replaced = record
        records.append(
            DirectoryRecord(
                kind=RecordKind(kind),
                inode=int(inode),
                is_directory=is_directory == "1",
                old_parent=int(old_parent),
                old_path=old_path,
                new_parent=int(new_parent),
                new_path=new_path,
                replaced=int(replaced),
            )
        )
    return records


def find_lost_changes(
    records: Sequence[DirectoryRecord], written_early: Collection[int]
) -> list[DirectoryRecord]:
    """Return the changes that do not survive a power failure, oldest first.

    `written_early` has the indices of the records that reached the disk without a sync.
    """
    # The scan goes back in time. All earlier changes to these directories and entries survive.
    durable_directories: set[int] = set()
    durable_entries: set[DirectoryEntry] = set()
    are_moves_durable = False
    lost = []
    for index in reversed(range(len(records))):
        record = records[index]
        if record.kind is RecordKind.SYNC_ALL:
            break
        if record.kind is RecordKind.SYNC:
            durable_directories.add(record.inode)
            continue

        entries = [entry for entry in (record.old_entry, record.new_entry) if entry.parent]
        parents = {entry.parent for entry in entries}
        moves_directory = record.is_directory and len(parents) == 2
        survives = (
            index in written_early
            or not durable_directories.isdisjoint(parents)
            or not durable_entries.isdisjoint(entries)
            or (moves_directory and are_moves_durable)
        )
        if not survives:
            lost.append(record)
            continue
        durable_entries.update(entries)
        if moves_directory:
            are_moves_durable = True
        if record.is_directory and record.kind is RecordKind.DELETE:
            durable_directories.add(record.inode)
        if record.is_directory and record.kind is RecordKind.RENAME and record.replaced:
            durable_directories.add(record.replaced)
    return lost[::-1]


class _TreeEditor:
    """Undoes changes, and finds each directory wherever it has been moved to."""

    def __init__(self, tree: Path, log_dir: Path) -> None:
        self._log_inode = log_dir.stat().st_ino
        self._roots = {tree.stat().st_ino: tree, self._log_inode: log_dir}
        self._locations: dict[int, DirectoryEntry] = {}  # Of the directories below the roots.
        for inode, root in self._roots.items():
            self._scan(inode, root)

    def undo(self, change: DirectoryRecord) -> None:
        """Undo a change. All later changes to the same entries must have been undone."""
        if change.kind is RecordKind.RENAME:
            self._move(change.inode, change.is_directory, change.new_entry, change.old_entry)
            if change.replaced:
                self._restore(change.replaced, change.is_directory, change.new_entry)
        elif change.kind is RecordKind.EXCHANGE:
            self._exchange_back(change)
        elif change.kind is not RecordKind.CREATE:
            self._restore(change.inode, change.is_directory, change.old_entry)
        elif change.is_directory:  # It may have entries that were synced.
            self._move(change.inode, True, change.new_entry, self._get_log_entry(change.inode))
        else:
            self._find_path(change.new_entry).unlink()

    def _exchange_back(self, change: DirectoryRecord) -> None:
        aside = DirectoryEntry(self._log_inode, RecordKind.EXCHANGE)
        for inode, source, target in (
            (change.inode, change.new_entry, aside),
            (change.replaced, change.old_entry, change.new_entry),
            (change.inode, aside, change.old_entry),
        ):
            self._move(inode, inode in self._locations, source, target)

    def _scan(self, inode: int, path: Path) -> None:
        for child in path.iterdir():
            if child.is_dir() and not child.is_symlink():
                child_inode = child.stat().st_ino
                self._locations[child_inode] = DirectoryEntry(inode, child.name)
                self._scan(child_inode, child)

    def _restore(self, inode: int, is_directory: bool, target: DirectoryEntry) -> None:
        source = self._get_log_entry(inode)
        if is_directory:
            self._move(inode, True, source, target)
        else:  # It may have had several names.
            os.link(self._find_path(source), self._find_path(target), follow_symlinks=False)

    def _move(
        self, inode: int, is_directory: bool, source: DirectoryEntry, target: DirectoryEntry
    ) -> None:
        self._find_path(source).rename(self._find_path(target))
        if is_directory:
            self._locations[inode] = target

    def _get_log_entry(self, inode: int) -> DirectoryEntry:
        return DirectoryEntry(self._log_inode, str(inode))

    def _find_path(self, entry: DirectoryEntry) -> Path:
        if entry.parent in self._roots:
            return self._roots[entry.parent] / entry.name
        return self._find_path(self._locations[entry.parent]) / entry.name
