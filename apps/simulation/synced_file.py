"""The durable contents of one simulated file, whose syncs may overlap and end in any order."""

from __future__ import annotations

from msgspec import Struct


class Snapshot(Struct, eq=False):
    """What a sync found in its file when it began.

    Attributes:
        size: The size of the file, which even the sync of a part stores.
        offset: Where `data` starts.
        data: The synced bytes.
        holes: The ranges that hold no data. They erase what a truncation has removed.
        is_stored: Whether the sync has ended.
    """

    size: int
    offset: int
    data: bytes
    holes: tuple[range, ...] = ()
    is_stored: bool = False

    @property
    def is_whole(self) -> bool:
        return len(self.data) == self.size

    def apply(self, contents: bytearray) -> None:
        """Store this snapshot in the durable contents of its file."""
        del contents[self.size :]
        for hole in self.holes:
            contents[hole.start : hole.stop] = bytes(len(contents[hole.start : hole.stop]))
        contents.extend(bytes(self.size - len(contents)))
        contents[self.offset : self.offset + len(self.data)] = self.data


class SyncedFile:
    """The syncs of a file, which is empty on the disk until the first of them ends.

    Attributes:
        assumed_causes: Why the durable contents include data that no observed sync has stored.
    """

    def __init__(self) -> None:
        self.assumed_causes: set[str] = set()
        self._contents = bytearray()
        # From the oldest sync that has not ended. It must not overwrite what later ones store.
        self._snapshots: list[Snapshot] = []

    def begin_sync(self, snapshot: Snapshot) -> Snapshot:
        """Record that a sync has begun, and return its snapshot."""
        self._snapshots.append(snapshot)
        return snapshot

    def end_sync(self, snapshot: Snapshot) -> None:
        """Make a snapshot durable, unless a later one has replaced it."""
        snapshot.is_stored = True
        if snapshot.is_whole and snapshot in self._snapshots:
            del self._snapshots[: self._snapshots.index(snapshot)]
            self.assumed_causes.clear()
        while self._snapshots and self._snapshots[0].is_stored:
            self._snapshots.pop(0).apply(self._contents)

    def assume_synced(self, snapshot: Snapshot, cause: str) -> None:
        """Make a snapshot of the whole file durable, because `cause` may have synced it."""
        if snapshot.data != self.read_durable():
            causes = {*self.assumed_causes, cause}
            self.end_sync(self.begin_sync(snapshot))
            self.assumed_causes = causes

    def read_durable(self) -> bytearray:
        """Return what a power failure would leave now."""
        contents = self._contents.copy()
        for snapshot in self._snapshots:
            if snapshot.is_stored:
                snapshot.apply(contents)
        return contents
