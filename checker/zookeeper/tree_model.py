"""The tree of znodes, and what each update does to it by ZooKeeper's rules.

`ZnodeTreeModel` has the rules. The search tries them on many small trees; `ReplayTree` follows one tree through a
whole log. They are written from the service's table of operations and the ZooKeeper paper (section
2.2), not from the service's code: they are the second opinion that every reply is compared with.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from functools import cached_property
from typing import Any

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

ANY_VERSION = -1
CREATED, DELETED, CHANGED, CHILD = "created", "deleted", "changed", "child"
# changes that a watch sees
DATA_EVENTS, CHILD_EVENTS = ((CREATED, CHANGED, DELETED), (CHILD, DELETED))


class ModelZnode(Struct, frozen=True, gc=False, cache_hash=True):
    """One znode. `owner` is the session of an ephemeral one, and `children_created` counts the children that
    it was ever given. A time that the log does not say is None."""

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


INITIAL_ZNODES = (("/", ModelZnode()),)  # the znodes of a new tree


class TreeUpdateOutcome(Struct, frozen=True, gc=False):
    """What came of an update: a result as clients are told it, or the code of a refusal. `failed_index`
    is the operation of a multi that was refused."""

    result: Any = None
    code: str | None = None
    failed_index: int = -1


class _UpdateRejectedError(Exception):
    """The tree refuses an operation, with this code."""


class ZnodeTreeModel:
    """Znodes by their paths. `last_changes` has what the last update did, in order: the path, the kind
    of change, and the znode that was there before.

    A sequential znode's number is how often its parent's list of children had changed (cversion);
    or with `by_creates`, as Apache ZooKeeper has it, how many children it had been given.
    """

    def __init__(
        self,
        znodes: Iterable[tuple[str, ModelZnode]] = INITIAL_ZNODES,
        *,
        number_by_creates: bool = False,
    ) -> None:
        self.znodes = dict(znodes)
        self.last_changes: list[tuple[str, str, Any]] = []
        self._number_by_creates = number_by_creates
        self._children: dict[str, list[str]] = {}  # of new znodes, and of those that were asked for

    @cached_property
    def ephemerals(self) -> dict[Any, set[str]]:
        """The paths that each session owns."""
        paths: dict[Any, set[str]] = {}
        for path, znode in self.znodes.items():
            if znode.owner is not None:
                paths.setdefault(znode.owner, set()).add(path)
        return paths

    def children(self, path: str) -> list[str]:
        """The names of a znode's children, sorted. The list is the tree's own: never alter it."""
        if path not in self._children:
            prefix = child_path(path, "")
            descendants = (
                p[len(prefix) :] for p in self.znodes if p != "/" and p.startswith(prefix)
            )
            self._children[path] = sorted(name for name in descendants if "/" not in name)
        return self._children[path]

    def stat(self, path: str) -> dict[str, Any]:
        """The part of a znode's Stat that depends on neither zxids nor clocks."""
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
        """Carry out an update as the log has it: all of it, or nothing. A "put" of [path, data]
        writes a register, whether its znode is there or not."""
        self._zxid, self._session, self._time = zxid, session, time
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
        parent_path, _ = split_path(path)
        parent = self.znodes.get(parent_path)
        if parent is None:
            raise _UpdateRejectedError("no-node")
        if parent.owner is not None:
            raise _UpdateRejectedError("no-children-for-ephemerals")
        if "s" in flags:
            path += (
                f"{parent.children_created if self._number_by_creates else parent.cversion:010d}"
            )
        if path in self.znodes:
            raise _UpdateRejectedError("node-exists")
        owner = self._session if "e" in flags else None
        self._link(path, make_znode(data, owner, self._zxid, self._time))
        self.last_changes.append((path, CREATED, None))
        self._record_child_change(parent_path, created=1)
        return [path, self.stat(path)]

    def _set_data(self, path: str, data: Any, version: int = ANY_VERSION) -> Any:
        old = self._check_version(path, version)
        new = replace(old, data=data, version=old.version + 1, mzxid=self._zxid, mtime=self._time)
        self.znodes[path] = new
        self.last_changes.append((path, CHANGED, old))
        return self.stat(path)

    def _delete(self, path: str, version: int) -> None:
        self._check_version(path, version)
        if self.children(path):
            raise _UpdateRejectedError("not-empty")
        self._remove(path)

    def _check_version(self, path: str, version: int) -> ModelZnode:
        znode = self.znodes.get(path)
        if znode is None:
            raise _UpdateRejectedError("no-node")
        if version not in (ANY_VERSION, znode.version):
            raise _UpdateRejectedError("bad-version")
        return znode

    def _close_session(self, session: Any) -> None:
        for path in sorted(self.ephemerals.pop(session, ())):
            self._remove(path)

    def _remove(self, path: str) -> None:
        self.last_changes.append((path, DELETED, self._unlink(path)))
        self._record_child_change(split_path(path)[0], created=0)

    def _record_child_change(self, path: str, created: int) -> None:
        """A znode was given a child, or lost one."""
        if old := self.znodes.get(path):
            self.znodes[path] = replace(
                old,
                pzxid=self._zxid,
                cversion=old.cversion + 1,
                children_created=old.children_created + created,
            )
            self.last_changes.append((path, CHILD, old))

    def _roll_back(self) -> None:
        while self.last_changes:
            path, change, old = self.last_changes.pop()
            if change == CREATED:
                self._unlink(path)
            elif change == DELETED:
                self._link(path, old)
            else:
                self.znodes[path] = old

    def _link(self, path: str, znode: ModelZnode) -> None:
        self.znodes[path], self._children[path] = znode, []
        if znode.owner is not None:
            self.ephemerals.setdefault(znode.owner, set()).add(path)
        parent_path, name = split_path(path)
        insort(self._children.get(parent_path, []), name)

    def _unlink(self, path: str) -> ModelZnode:
        znode = self.znodes.pop(path)
        self._children.pop(path, None)
        if znode.owner is not None:
            self.ephemerals.get(znode.owner, set()).discard(path)
        parent_path, name = split_path(path)
        names = self._children.get(parent_path, [])
        del names[bisect_left(names, name) : bisect_right(names, name)]
        return znode


class PathChangeLog:
    """What happened to one path, in the order of the zxids."""

    def __init__(self, changes: Sequence[tuple[int, str]]) -> None:
        self._zxids, self._kinds = [z for z, _ in changes], [kind for _, kind in changes]

    def kinds_between(self, after: int, through: int) -> list[str]:
        """The kinds of change after one zxid, up to and with another."""
        return self._kinds[bisect_right(self._zxids, after) : bisect_right(self._zxids, through)]

    def first_after(self, zxid: int) -> tuple[int, str] | None:
        """Zxid and kind of the next change."""
        i = bisect_right(self._zxids, zxid)
        return (self._zxids[i], self._kinds[i]) if i < len(self._zxids) else None

    def last_through(self, zxid: int) -> tuple[int, str]:
        """Zxid and kind of the last change up to a zxid. At 0, all znodes count as deleted."""
        i = bisect_right(self._zxids, zxid)
        return (self._zxids[i - 1], self._kinds[i - 1]) if i else (0, DELETED)


class ReplayTree(ZnodeTreeModel):
    """The tree at one zxid after another. It knows whole Stats, and refuses malformed paths.

    `last_modified` says what last made, changed or removed each path: (zxid, type of entry). `changes`
    are all that happened to each: (zxid, kind of change).
    """

    def __init__(self, *, number_by_creates: bool = False) -> None:
        super().__init__(number_by_creates=number_by_creates)
        self.last_modified: dict[str, tuple[int, str]] = {}
        self.changes: dict[str, list[tuple[int, str]]] = defaultdict(list)
        self._change_cache: dict[tuple[str, tuple[str, ...]], PathChangeLog] = {}

    def changes_for(self, path: str, kinds: tuple[str, ...]) -> PathChangeLog:
        """A path's changes of these kinds. Ask only when the replay is over."""
        if (path, kinds) not in self._change_cache:
            self._change_cache[path, kinds] = PathChangeLog(
                [c for c in self.changes[path] if c[1] in kinds]
            )
        return self._change_cache[path, kinds]

    def apply(
        self, type_: str, value: Any, zxid: int, session: Hashable, time: int | None
    ) -> TreeUpdateOutcome:
        """Carry out an entry of the log, and note what it changed."""
        value = str(value) if type_ == "closeSession" else value
        outcome = super().apply(type_, value, zxid, session, time)
        for path, change, _ in self.last_changes:
            if change != CHILD:
                self.last_modified[path] = zxid, type_
            self.changes[path].append((zxid, change))
        return outcome

    def stat(self, path: str) -> dict[str, Any]:
        """A znode's Stat, as clients see it."""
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
        if type_ in ("create", "put", "setData", "delete", "check"):
            path = value[0] + "0" if type_ == "create" and "s" in create_flags(value) else value[0]
            if not is_valid_path(path) or (type_, path) == ("delete", "/"):
                raise _UpdateRejectedError("refused")
        return super()._apply_op(type_, value)

    # --- where no log reaches

    def force_create(self, path: str, znode: ModelZnode) -> None:
        """Put a znode without children at a path, whatever the tree says."""
        self.remove_subtree(path)
        self._link(path, znode)
        parent_path, _ = split_path(path)
        if parent := self.znodes.get(parent_path):
            self.znodes[parent_path] = replace(parent, children_created=parent.children_created + 1)

    def remove_subtree(self, path: str) -> None:
        """Take away a znode, if it is there, and all that is below it."""
        if path in self.znodes:
            for name in list(self.children(path)):
                self.remove_subtree(child_path(path, name))
            self._unlink(path)


def make_znode(data: Any, owner: Hashable, zxid: int, time: int | None) -> ModelZnode:
    """A znode that was made at this zxid and time."""
    return ModelZnode(data, owner, zxid, zxid, zxid, time, time)


def create_flags(args: Sequence[Any]) -> str:
    """The flags in the value of a create: "e" for ephemeral, "s" for sequential."""
    return (args[2] or "") if len(args) > 2 else ""


def list_sub_ops(type_: str, value: Any) -> list[tuple[str, Sequence[Any]]]:
    """Type and value of each operation that an update is made of; a path comes first in each.

    >>> list_sub_ops("multi", [["check", "/a", 0]]), list_sub_ops("closeSession", "0x1")
    ([('check', ['/a', 0])], [])
    """
    if type_ == "multi":
        return [(sub_op[0], sub_op[1:]) for sub_op in value]
    return [(type_, value)] if type_ in ("create", "setData", "delete", "put") else []


def update_paths(type_: str, value: Any) -> list[str]:
    """The znodes that an update names."""
    return [sub_op[0] for _, sub_op in list_sub_ops(type_, value)]


def creates_ephemeral(type_: str, value: Any) -> bool:
    """Whether an update has a create of an ephemeral znode."""
    return any(
        f == "create" and "e" in create_flags(sub_op) for f, sub_op in list_sub_ops(type_, value)
    )


def data_length(data: Any) -> int:
    """Bytes of a znode's data.

    >>> data_length("é"), data_length(None), data_length([1, 2])
    (2, 0, 5)
    """
    if data is None or data is UNSET:
        return 0
    return len(data.encode()) if isinstance(data, str) else len(msgspec.json.encode(data))


def is_valid_path(path: str) -> bool:
    """Whether this names a znode: "/", or "/" and names between single slashes."""
    return path == "/" or (path.startswith("/") and all(path[1:].split("/")))


def split_path(path: str) -> tuple[str, str]:
    """The parent's path, and the name under it.

    >>> split_path("/a/b"), split_path("/a")
    (('/a', 'b'), ('/', 'a'))
    """
    parent, _, name = path.rpartition("/")
    return parent or "/", name


def child_path(path: str, name: str) -> str:
    """The path of a znode's child."""
    return f"/{name}" if path == "/" else f"{path}/{name}"
