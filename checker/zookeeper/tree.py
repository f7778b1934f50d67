"""The tree of znodes, and what each update does to it by ZooKeeper's rules.

`Tree` has the rules. The search tries them on many small trees; `Replay` follows one tree through a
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
OF_DATA, OF_CHILDREN = (CREATED, CHANGED, DELETED), (CHILD, DELETED)  # changes that a watch sees


class Znode(Struct, frozen=True, gc=False, cache_hash=True):
    """One znode. `owner` is the session of an ephemeral one, and `creates` counts the children that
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
    creates: int = 0


EMPTY = (("/", Znode()),)  # the znodes of a new tree


class Applied(Struct, frozen=True, gc=False):
    """What came of an update: a result as clients are told it, or the code of a refusal. `failed`
    is the operation of a multi that was refused."""

    result: Any = None
    code: str | None = None
    failed: int = -1


class _Refused(Exception):
    """The tree refuses an operation, with this code."""


class Tree:
    """Znodes by their paths. `changed` has what the last update did, in order: the path, the kind
    of change, and the znode that was there before.

    A sequential znode's number is how often its parent's list of children had changed (cversion);
    or with `by_creates`, as Apache ZooKeeper has it, how many children it had been given.
    """

    def __init__(
        self, znodes: Iterable[tuple[str, Znode]] = EMPTY, *, by_creates: bool = False
    ) -> None:
        self.znodes = dict(znodes)
        self.changed: list[tuple[str, str, Any]] = []
        self._by_creates = by_creates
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
            under = child(path, "")
            below = (p[len(under) :] for p in self.znodes if p != "/" and p.startswith(under))
            self._children[path] = sorted(name for name in below if "/" not in name)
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
    ) -> Applied:
        """Carry out an update as the log has it: all of it, or nothing. A "put" of [path, data]
        writes a register, whether its znode is there or not."""
        self._zxid, self._session, self._time = zxid, session, time
        self.changed = []
        results: list[Any] = []
        try:
            if type_ != "multi":
                return Applied(self._do(type_, value))
            for part in value:
                results.append(self._do(part[0], part[1:]))  # noqa: PERF401
        except _Refused as refusal:
            self._undo()
            return Applied(None, str(refusal), len(results) if type_ == "multi" else -1)
        return Applied(results)

    def _do(self, type_: str, value: Any) -> Any:
        if type_ == "create" or (type_ == "put" and value[0] not in self.znodes):
            return self._create(value[0], value[1], flags_of(value))
        if type_ in ("setData", "put"):
            return self._set(*value)
        if type_ == "delete":
            self._delete(*value)
        elif type_ == "check":
            self._check(*value)
        elif type_ == "closeSession":
            self._close(value)
        return None

    def _create(self, path: str, data: Any, flags: str) -> Any:
        above, _ = split(path)
        parent = self.znodes.get(above)
        if parent is None:
            raise _Refused("no-node")
        if parent.owner is not None:
            raise _Refused("no-children-for-ephemerals")
        if "s" in flags:
            path += f"{parent.creates if self._by_creates else parent.cversion:010d}"
        if path in self.znodes:
            raise _Refused("node-exists")
        owner = self._session if "e" in flags else None
        self._link(path, born(data, owner, self._zxid, self._time))
        self.changed.append((path, CREATED, None))
        self._count_child(above, creates=1)
        return [path, self.stat(path)]

    def _set(self, path: str, data: Any, version: int = ANY_VERSION) -> Any:
        old = self._check(path, version)
        new = replace(old, data=data, version=old.version + 1, mzxid=self._zxid, mtime=self._time)
        self.znodes[path] = new
        self.changed.append((path, CHANGED, old))
        return self.stat(path)

    def _delete(self, path: str, version: int) -> None:
        self._check(path, version)
        if self.children(path):
            raise _Refused("not-empty")
        self._remove(path)

    def _check(self, path: str, version: int) -> Znode:
        znode = self.znodes.get(path)
        if znode is None:
            raise _Refused("no-node")
        if version not in (ANY_VERSION, znode.version):
            raise _Refused("bad-version")
        return znode

    def _close(self, session: Any) -> None:
        for path in sorted(self.ephemerals.pop(session, ())):
            self._remove(path)

    def _remove(self, path: str) -> None:
        self.changed.append((path, DELETED, self._unlink(path)))
        self._count_child(split(path)[0], creates=0)

    def _count_child(self, path: str, creates: int) -> None:
        """A znode was given a child, or lost one."""
        if old := self.znodes.get(path):
            self.znodes[path] = replace(
                old, pzxid=self._zxid, cversion=old.cversion + 1, creates=old.creates + creates
            )
            self.changed.append((path, CHILD, old))

    def _undo(self) -> None:
        while self.changed:
            path, change, old = self.changed.pop()
            if change == CREATED:
                self._unlink(path)
            elif change == DELETED:
                self._link(path, old)
            else:
                self.znodes[path] = old

    def _link(self, path: str, znode: Znode) -> None:
        self.znodes[path], self._children[path] = znode, []
        if znode.owner is not None:
            self.ephemerals.setdefault(znode.owner, set()).add(path)
        above, name = split(path)
        insort(self._children.get(above, []), name)

    def _unlink(self, path: str) -> Znode:
        znode = self.znodes.pop(path)
        self._children.pop(path, None)
        if znode.owner is not None:
            self.ephemerals.get(znode.owner, set()).discard(path)
        above, name = split(path)
        names = self._children.get(above, [])
        del names[bisect_left(names, name) : bisect_right(names, name)]
        return znode


class Changes:
    """What happened to one path, in the order of the zxids."""

    def __init__(self, changes: Sequence[tuple[int, str]]) -> None:
        self._zxids, self._kinds = [z for z, _ in changes], [kind for _, kind in changes]

    def between(self, after: int, last: int) -> list[str]:
        """The kinds of change after one zxid, up to and with another."""
        return self._kinds[bisect_right(self._zxids, after) : bisect_right(self._zxids, last)]

    def first_after(self, zxid: int) -> tuple[int, str] | None:
        """Zxid and kind of the next change."""
        i = bisect_right(self._zxids, zxid)
        return (self._zxids[i], self._kinds[i]) if i < len(self._zxids) else None

    def last(self, zxid: int) -> tuple[int, str]:
        """Zxid and kind of the last change up to a zxid. At 0, all znodes count as deleted."""
        i = bisect_right(self._zxids, zxid)
        return (self._zxids[i - 1], self._kinds[i - 1]) if i else (0, DELETED)


class Replay(Tree):
    """The tree at one zxid after another. It knows whole Stats, and refuses malformed paths.

    `touched` says what last made, changed or removed each path: (zxid, type of entry). `changes`
    are all that happened to each: (zxid, kind of change).
    """

    def __init__(self, *, by_creates: bool = False) -> None:
        super().__init__(by_creates=by_creates)
        self.touched: dict[str, tuple[int, str]] = {}
        self.changes: dict[str, list[tuple[int, str]]] = defaultdict(list)
        self._asked: dict[tuple[str, tuple[str, ...]], Changes] = {}

    def changes_of(self, path: str, kinds: tuple[str, ...]) -> Changes:
        """A path's changes of these kinds. Ask only when the replay is over."""
        if (path, kinds) not in self._asked:
            self._asked[path, kinds] = Changes([c for c in self.changes[path] if c[1] in kinds])
        return self._asked[path, kinds]

    def apply(
        self, type_: str, value: Any, zxid: int, session: Hashable, time: int | None
    ) -> Applied:
        """Carry out an entry of the log, and note what it changed."""
        value = str(value) if type_ == "closeSession" else value
        done = super().apply(type_, value, zxid, session, time)
        for path, change, _ in self.changed:
            if change != CHILD:
                self.touched[path] = zxid, type_
            self.changes[path].append((zxid, change))
        return done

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

    def _do(self, type_: str, value: Any) -> Any:
        if type_ in ("create", "put", "setData", "delete", "check"):
            path = value[0] + "0" if type_ == "create" and "s" in flags_of(value) else value[0]
            if not is_path(path) or (type_, path) == ("delete", "/"):
                raise _Refused("refused")
        return super()._do(type_, value)

    # --- where no log reaches

    def plant(self, path: str, znode: Znode) -> None:
        """Put a znode without children at a path, whatever the tree says."""
        self.forget(path)
        self._link(path, znode)
        above, _ = split(path)
        if parent := self.znodes.get(above):
            self.znodes[above] = replace(parent, creates=parent.creates + 1)

    def forget(self, path: str) -> None:
        """Take away a znode, if it is there, and all that is below it."""
        if path in self.znodes:
            for name in list(self.children(path)):
                self.forget(child(path, name))
            self._unlink(path)


def born(data: Any, owner: Hashable, zxid: int, time: int | None) -> Znode:
    """A znode that was made at this zxid and time."""
    return Znode(data, owner, zxid, zxid, zxid, time, time)


def flags_of(create: Sequence[Any]) -> str:
    """The flags in the value of a create: "e" for ephemeral, "s" for sequential."""
    return (create[2] or "") if len(create) > 2 else ""


def parts_of(type_: str, value: Any) -> list[tuple[str, Sequence[Any]]]:
    """Type and value of each operation that an update is made of; a path comes first in each.

    >>> parts_of("multi", [["check", "/a", 0]]), parts_of("closeSession", "0x1")
    ([('check', ['/a', 0])], [])
    """
    if type_ == "multi":
        return [(part[0], part[1:]) for part in value]
    return [(type_, value)] if type_ in ("create", "setData", "delete", "put") else []


def paths_of(type_: str, value: Any) -> list[str]:
    """The znodes that an update names."""
    return [part[0] for _, part in parts_of(type_, value)]


def makes_ephemeral(type_: str, value: Any) -> bool:
    """Whether an update has a create of an ephemeral znode."""
    return any(f == "create" and "e" in flags_of(part) for f, part in parts_of(type_, value))


def data_length(data: Any) -> int:
    """Bytes of a znode's data.

    >>> data_length("é"), data_length(None), data_length([1, 2])
    (2, 0, 5)
    """
    if data is None or data is UNSET:
        return 0
    return len(data.encode()) if isinstance(data, str) else len(msgspec.json.encode(data))


def is_path(path: str) -> bool:
    """Whether this names a znode: "/", or "/" and names between single slashes."""
    return path == "/" or (path.startswith("/") and all(path[1:].split("/")))


def split(path: str) -> tuple[str, str]:
    """The parent's path, and the name under it.

    >>> split("/a/b"), split("/a")
    (('/a', 'b'), ('/', 'a'))
    """
    parent, _, name = path.rpartition("/")
    return parent or "/", name


def child(path: str, name: str) -> str:
    """The path of a znode's child."""
    return f"/{name}" if path == "/" else f"{path}/{name}"
