"""A model of the znode tree, which applies updates according to ZooKeeper's rules.

`ZnodeTreeModel` implements the rules, and the order search uses it on many small trees.
`ReplayTree` follows one tree through a whole log. The model was written from the service's table of
operations and the ZooKeeper paper (section 2.2), not from the service's code, so that it is an
independent reference for every reply.
"""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right, insort
from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from functools import cached_property
from typing import Any

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

ANY_VERSION = -1
SEQUENCE_DIGITS = 10
CREATED = "created"
DELETED = "deleted"
CHANGED = "changed"
CHILD = "child"
# The changes that trigger a data watch and a child watch.
DATA_EVENTS = (CREATED, CHANGED, DELETED)
CHILD_EVENTS = (CHILD, DELETED)


class ModelZnode(Struct, frozen=True, gc=False, cache_hash=True):
    """One znode. Its times are None if the log does not record them.

    Attributes:
        owner: The session of an ephemeral znode, or None.
        children_created: The number of children that were ever created under it.
    """

    data: Any = None
    owner: Any = None
    czxid: int = 0
    mzxid: int = 0
    pzxid: int = 0
    ctime: int | None = None
    mtime: int | None = None
    version: int = 0
    cversion: int = 0
    children_created: int = 0


INITIAL_ZNODES = (("/", ModelZnode()),)
ILLEGAL_NAMES = frozenset({"", ".", ".."})
ILLEGAL_PATH_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\U0010ffff]")


class TreeUpdateOutcome(Struct, frozen=True, gc=False):
    """The result of an update as a client receives it, or the error code of its rejection.

    For a rejected multi, `failed_index` is the index of the operation that failed; otherwise it is
    -1.
    """

    result: Any = None
    code: str | None = None
    failed_index: int = -1


class _UpdateRejectedError(Exception):
    """The tree rejects an operation. The argument is the error code."""


class ZnodeTreeModel:
    """A tree of znodes, indexed by path.

    Args:
        number_by_cversion: Number a sequential znode by its parent's cversion. By default, the
            number counts the children that were ever created there, as in Apache ZooKeeper.

    Attributes:
        last_changes: The `(path, kind of change, previous znode)` of each change that the last
            update made, in order.
    """

    def __init__(
        self,
        znodes: Iterable[tuple[str, ModelZnode]] = INITIAL_ZNODES,
        *,
        number_by_cversion: bool = False,
    ) -> None:
        self.znodes = dict(znodes)
        self.last_changes: list[tuple[str, str, Any]] = []
        self.number_by_cversion = number_by_cversion
        self._children: dict[str, list[str]] = {}  # Filled in on creation or first use.

    @cached_property
    def ephemerals(self) -> dict[Any, set[str]]:
        """The paths of the ephemeral znodes, by the session that owns them."""
        paths: dict[Any, set[str]] = {}
        for path, znode in self.znodes.items():
            if znode.owner is not None:
                paths.setdefault(znode.owner, set()).add(path)
        return paths

    def children(self, path: str) -> list[str]:
        """Return the sorted names of a znode's children. The caller must not modify the list."""
        if path not in self._children:
            prefix = child_path(path, "")
            descendants = (
                p[len(prefix) :] for p in self.znodes if p != "/" and p.startswith(prefix)
            )
            self._children[path] = sorted(name for name in descendants if "/" not in name)
        return self._children[path]

    def stat(self, path: str) -> dict[str, Any]:
        """Return the fields of a znode's Stat that depend on neither zxids nor clocks."""
        znode = self.znodes[path]
        return {
            "version": znode.version,
            "cversion": znode.cversion,
            "ephemeralOwner": znode.owner,
            "numChildren": len(self.children(path)),
        }

    def apply(
        self, type_: str, value: Any, zxid: int, session: Hashable, time: int | None
    ) -> TreeUpdateOutcome:
        """Apply an update atomically, and return the client's result or the error code.

        Args:
            type_: The type of the log entry, such as "create" or "multi". A "put" of `[path, data]`
                writes a register, and creates its znode if necessary.
            value: The entry's arguments.
            zxid: The entry's zxid, which is recorded in the changed znodes.
            session: The requesting session, which owns any ephemeral znode that is created.
            time: The entry's timestamp, for ctime and mtime, or None if it is unknown.
        """
        self._zxid = zxid
        self._session = session
        self._time = time
        self.last_changes = []
        results: list[Any] = []
        try:
            if type_ != "multi":
                return TreeUpdateOutcome(self._apply_op(type_, value))
            for sub_op in value:
                results.append(self._apply_op(sub_op[0], sub_op[1:]))  # noqa: PERF401
        except _UpdateRejectedError as error:
            self._roll_back()
            return TreeUpdateOutcome(None, str(error), len(results) if type_ == "multi" else -1)
        return TreeUpdateOutcome(results)

    def _apply_op(self, type_: str, value: Any) -> Any:
        """Apply one operation other than a multi to the tree, and return the client's result.

        `type_` is its type, such as "create", and `value` has its arguments.

        Raises:
            _UpdateRejectedError: If ZooKeeper would reject the operation.
        """
        if type_ == "create" or (type_ == "put" and value[0] not in self.znodes):
            return self._create(value[0], value[1], create_flags(value))
        if type_ in ("setData", "put"):
            return self._set_data(*value)
        if type_ == "delete":
            self._delete(*value)
        elif type_ == "check":
            self._check_version(*value)
        elif type_ == "closeSession":
            self._close_session(value)
        return None

    def _create(self, path: str, data: Any, flags: str) -> Any:
        """Create a znode, and return `[actual path, Stat]`.

        `flags` may contain "e" (ephemeral) and "s" (append a sequence number to the path).
        """
        parent_path, _ = split_path(path)
        parent = self.znodes.get(parent_path)
        if parent is None:
            raise _UpdateRejectedError("no-node")
        if parent.owner is not None:
            raise _UpdateRejectedError("no-children-for-ephemerals")
        if "s" in flags:
            path += (
                f"{parent.cversion if self.number_by_cversion else parent.children_created:010d}"
            )
        if path in self.znodes:
            raise _UpdateRejectedError("node-exists")
        owner = self._session if "e" in flags else None
        self._link(path, make_znode(data, owner, self._zxid, self._time))
        self.last_changes.append((path, CREATED, None))
        self._record_child_change(parent_path, created=1)
        return [path, self.stat(path)]

    def _set_data(self, path: str, data: Any, version: int = ANY_VERSION) -> Any:
        """Replace a znode's data if it is at `version`, and return its new Stat."""
        old = self._check_version(path, version)
        new = replace(old, data=data, version=old.version + 1, mzxid=self._zxid, mtime=self._time)
        self.znodes[path] = new
        self.last_changes.append((path, CHANGED, old))
        return self.stat(path)

    def _delete(self, path: str, version: int) -> None:
        """Delete a znode, rejecting the update if it is not at `version` or has children."""
        self._check_version(path, version)
        if self.children(path):
            raise _UpdateRejectedError("not-empty")
        self._remove(path)

    def _check_version(self, path: str, version: int) -> ModelZnode:
        """Return the znode at `path`, rejecting the update if it is absent or not at `version`."""
        znode = self.znodes.get(path)
        if znode is None:
            raise _UpdateRejectedError("no-node")
        if version not in (ANY_VERSION, znode.version):
            raise _UpdateRejectedError("bad-version")
        return znode

    def _close_session(self, session: Any) -> None:
        """Delete all ephemeral znodes that a session owns."""
        for path in sorted(self.ephemerals.pop(session, ())):
            self._remove(path)

    def _remove(self, path: str) -> None:
        """Delete a znode without any checks, record the change, and update its parent's Stat."""
        self.last_changes.append((path, DELETED, self._unlink(path)))
        self._record_child_change(split_path(path)[0], created=0)

    def _record_child_change(self, path: str, created: int) -> None:
        """Update a parent's Stat after a child was created (`created=1`) or deleted (0)."""
        if old := self.znodes.get(path):
            self.znodes[path] = replace(
                old,
                pzxid=self._zxid,
                cversion=old.cversion + 1,
                children_created=old.children_created + created,
            )
            self.last_changes.append((path, CHILD, old))

    def _roll_back(self) -> None:
        """Undo the changes that the current update has made so far."""
        while self.last_changes:
            path, change, old = self.last_changes.pop()
            if change == CREATED:
                self._unlink(path)
            elif change == DELETED:
                self._link(path, old)
            else:
                self.znodes[path] = old

    def _link(self, path: str, znode: ModelZnode) -> None:
        """Insert a znode into the tree and its indexes, without updating its parent's Stat."""
        self.znodes[path] = znode
        self._children[path] = []
        if znode.owner is not None:
            self.ephemerals.setdefault(znode.owner, set()).add(path)
        parent_path, name = split_path(path)
        insort(self._children.get(parent_path, []), name)

    def _unlink(self, path: str) -> ModelZnode:
        """Remove and return a znode, updating the indexes but not its parent's Stat."""
        znode = self.znodes.pop(path)
        self._children.pop(path, None)
        if znode.owner is not None:
            self.ephemerals.get(znode.owner, set()).discard(path)
        parent_path, name = split_path(path)
        names = self._children.get(parent_path, [])
        del names[bisect_left(names, name) : bisect_right(names, name)]
        return znode


class PathChangeLog:
    """The changes to one path, as `(zxid, kind)` pairs in zxid order."""

    def __init__(self, changes: Sequence[tuple[int, str]]) -> None:
        self._zxids = [z for z, _ in changes]
        self._kinds = [kind for _, kind in changes]

    def kinds_between(self, after: int, through: int) -> list[str]:
        """Return the event types, such as "created", of the changes at zxids `(after, through]`."""
        return self._kinds[bisect_right(self._zxids, after) : bisect_right(self._zxids, through)]

    def first_after(self, zxid: int) -> tuple[int, str] | None:
        """Return `(zxid, event type)` for the znode's first change after `zxid`, or None."""
        i = bisect_right(self._zxids, zxid)
        return (self._zxids[i], self._kinds[i]) if i < len(self._zxids) else None

    def last_through(self, zxid: int) -> tuple[int, str]:
        """Return `(zxid, event type)` for the znode's last change at or before `zxid`.

        If there is none, the znode did not exist yet, and the result is `(0, DELETED)`.
        """
        i = bisect_right(self._zxids, zxid)
        return (self._zxids[i - 1], self._kinds[i - 1]) if i else (0, DELETED)


class ReplayTree(ZnodeTreeModel):
    """A tree that follows a whole log, with complete Stats and validation of paths.

    Attributes:
        last_modified: For each path, the `(zxid, entry type)` that last created, changed or deleted
            it.
        changes: For each path, the `(zxid, kind)` of all its changes.
        rejections: The error code of each update that the replay rejected, by zxid.
        first_misnumbered_zxid: The zxid of the first znode that was moved to the wrong sequence
            number in its reply, or None. From there on, the tree differs from a correct one.
    """

    def __init__(self, *, number_by_cversion: bool = False) -> None:
        super().__init__(number_by_cversion=number_by_cversion)
        self.last_modified: dict[str, tuple[int, str]] = {}
        self.changes: dict[str, list[tuple[int, str]]] = defaultdict(list)
        self.rejections: dict[int, str] = {}
        self.first_misnumbered_zxid: int | None = None
        self._change_cache: dict[tuple[str, tuple[str, ...]], PathChangeLog] = {}

    def changes_for(self, path: str, kinds: tuple[str, ...]) -> PathChangeLog:
        """Return the changes to a znode whose event type, such as "created", is in `kinds`.

        The result is cached, so call this only after the whole log has been replayed.
        """
        if (path, kinds) not in self._change_cache:
            self._change_cache[path, kinds] = PathChangeLog(
                [c for c in self.changes[path] if c[1] in kinds]
            )
        return self._change_cache[path, kinds]

    def apply(
        self, type_: str, value: Any, zxid: int, session: Hashable, time: int | None
    ) -> TreeUpdateOutcome:
        """Apply a log entry as `ZnodeTreeModel.apply` does, and record which znodes it changed.

        `type_` is the entry's type, such as "create", and `value` has its arguments. Returns the
        client's result or the error code.
        """
        value = str(value) if type_ == "closeSession" else value
        outcome = super().apply(type_, value, zxid, session, time)
        if outcome.code is not None:
            self.rejections[zxid] = outcome.code
        for path, change, _ in self.last_changes:
            if change != CHILD:
                self.last_modified[path] = zxid, type_
            self.changes[path].append((zxid, change))
        return outcome

    def stat(self, path: str) -> dict[str, Any]:
        """Return a znode's complete Stat, as clients see it."""
        znode = self.znodes[path]
        return super().stat(path) | {
            "czxid": znode.czxid,
            "mzxid": znode.mzxid,
            "pzxid": znode.pzxid,
            "aversion": 0,
            "dataLength": data_length(znode.data),
            "ctime": znode.ctime,
            "mtime": znode.mtime,
        }

    def _apply_op(self, type_: str, value: Any) -> Any:
        """Apply one operation to the tree, rejecting invalid paths and deletion of the root."""
        if type_ in ("create", "put", "setData", "delete", "check"):
            path = value[0] + "0" if type_ == "create" and "s" in create_flags(value) else value[0]
            if not is_valid_path(path) or (type_, path) == ("delete", "/"):
                raise _UpdateRejectedError("refused")
        return super()._apply_op(type_, value)

    # Corrections for the parts of the history that no log covers.

    def force_create(self, path: str, znode: ModelZnode) -> None:
        """Replace anything at `path` with a childless znode, bypassing the usual checks."""
        self.remove_subtree(path)
        self._link(path, znode)
        parent_path, _ = split_path(path)
        if parent := self.znodes.get(parent_path):
            self.znodes[parent_path] = replace(parent, children_created=parent.children_created + 1)

    def move_new_znode(self, source: str, target: str) -> None:
        """Replace anything at `target` with a childless znode whose creation is already counted."""
        znode = self.znodes[source]
        self.remove_subtree(source)
        self.remove_subtree(target)
        self._link(target, znode)

    def remove_subtree(self, path: str) -> None:
        """Remove a znode and its descendants, if it exists."""
        if path in self.znodes:
            for name in list(self.children(path)):
                self.remove_subtree(child_path(path, name))
            self._unlink(path)


def make_znode(data: Any, owner: Hashable, zxid: int, time: int | None) -> ModelZnode:
    """Return a znode as it is just after its creation at `zxid` and `time`.

    `owner` is the session of an ephemeral znode, or None for a persistent one.
    """
    return ModelZnode(data, owner, zxid, zxid, zxid, time, time)


def create_flags(args: Sequence[Any]) -> str:
    """Return the flags in the arguments of a create: "e" for ephemeral, "s" for sequential."""
    return (args[2] or "") if len(args) > 2 else ""


def list_sub_ops(type_: str, value: Any) -> list[tuple[str, Sequence[Any]]]:
    """Return the `(type, arguments)` of each operation in an update. The path comes first.

    >>> list_sub_ops("multi", [["check", "/a", 0]]), list_sub_ops("closeSession", "0x1")
    ([('check', ['/a', 0])], [])
    """
    if type_ == "multi":
        return [(sub_op[0], sub_op[1:]) for sub_op in value]
    return [(type_, value)] if type_ in ("create", "setData", "delete", "put") else []


def update_paths(type_: str, value: Any) -> list[str]:
    """Return the znode paths that an update of type `type_` names in its arguments, `value`."""
    return [sub_op[0] for _, sub_op in list_sub_ops(type_, value)]


def creates_ephemeral(type_: str, value: Any) -> bool:
    """Return whether an update creates an ephemeral znode.

    `type_` is the update's type, such as "create" or "multi", and `value` has its arguments.
    """
    return any(
        f == "create" and "e" in create_flags(sub_op) for f, sub_op in list_sub_ops(type_, value)
    )


def data_length(data: Any) -> int:
    """Return the size of a znode's data in bytes.

    >>> data_length("é"), data_length(None), data_length([1, 2])
    (2, 0, 5)
    """
    if data is None or data is UNSET:
        return 0
    return len(data.encode()) if isinstance(data, str) else len(msgspec.json.encode(data))


def is_valid_path(path: str) -> bool:
    """Return whether `path` is absolute, printable, and has no empty or relative component."""
    if not path.startswith("/") or ILLEGAL_PATH_CHARACTER.search(path):
        return False
    return path == "/" or ILLEGAL_NAMES.isdisjoint(path[1:].split("/"))


def split_path(path: str) -> tuple[str, str]:
    """Split a path into its parent's path and its last component.

    >>> split_path("/a/b"), split_path("/a")
    (('/a', 'b'), ('/', 'a'))
    """
    parent, _, name = path.rpartition("/")
    return parent or "/", name


def child_path(path: str, name: str) -> str:
    return f"/{name}" if path == "/" else f"{path}/{name}"
