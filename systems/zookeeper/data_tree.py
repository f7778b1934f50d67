"""The tree of znodes, with queries, writes and the rollback of a failed multi."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from typing import Any

from msgspec import Struct, json
from msgspec.structs import replace

from weaklink.systems.raft.kv_state_machine import hash_item
from weaklink.systems.zookeeper.message import (
    ANY_VERSION,
    CheckVersion,
    Close,
    Create,
    Delete,
    Exists,
    GetChildren,
    Multi,
    SetData,
    ZkFailure,
    ZkQuery,
    ZkResult,
    ZkSuccess,
    ZnodeStat,
)

NO_NODE = ZkFailure("NoNode")
NODE_EXISTS = ZkFailure("NodeExists")
BAD_VERSION = ZkFailure("BadVersion")
NOT_EMPTY = ZkFailure("NotEmpty")
NO_CHILDREN_FOR_EPHEMERALS = ZkFailure("NoChildrenForEphemerals")
BAD_ARGUMENTS = ZkFailure("BadArguments")
TOO_LARGE = ZkFailure("TooLarge")
NO_MEMORY = ZkFailure("NoMemory")

# The default of the option `tree_limit`.
DEFAULT_MAX_TREE_BYTES = 256_000_000
ZNODE_OVERHEAD_BYTES = 100  # Counted in addition to a znode's path and data.
MAX_DATA_BYTES = 1 << 20  # Per znode.
# The rules of ZooKeeper's `PathUtils.validatePath`.
VALID_PATH = re.compile(
    r"/|(?:/(?!\.\.?(?:/|$))[^/\x00-\x1f\x7f-\x9f\ud800-\uf8ff\ufff0-\U0010ffff]+)+"
)

ZnodeChange = tuple[str, str]  # (kind, path); kind is created, deleted, changed or child.
MultiOp = Create | SetData | Delete | CheckVersion


class DataTree:
    """The znodes of one server, indexed by path.

    Attributes:
        digest: A hash of all znodes.
        size_bytes: The size that counts toward `max_bytes`.
        changes: The changes made by the last write, in order, for triggering watches.
        ephemerals: The paths of each session's ephemeral znodes, oldest first.
    """

    def __init__(self, max_bytes: int = DEFAULT_MAX_TREE_BYTES) -> None:
        self.max_bytes = max_bytes
        self.znodes: dict[str, Znode] = {}
        self.children: dict[str, dict[str, None]] = {}
        self.ephemerals: dict[str, dict[str, None]] = {}
        self.digest = 0
        self.size_bytes = 0
        self.changes: list[ZnodeChange] = []
        self._undo_log: list[Callable[[], object]] | None = None  # None outside a multi.
        self._put("/", Znode(None, 0, 0, 0, 0, 0, None, 0, 0, 0))

    # --- queries

    def query(self, query: ZkQuery) -> ZkResult:
        """Return the result of an exists, getData or getChildren query."""
        path = query.path
        znode = self.znodes.get(path)
        if znode is None:
            if not is_valid_path(path):
                return BAD_ARGUMENTS
            return ZkSuccess() if type(query) is Exists else NO_NODE
        children = self.children.get(path, ())
        stat = znode.stat(len(children))
        if type(query) is Exists:
            return ZkSuccess(stat)
        return ZkSuccess([sorted(children) if type(query) is GetChildren else znode.data, stat])

    def restore_znode(self, path: str, znode: Znode) -> None:
        """Insert a znode from a snapshot, reusing its stored digest."""
        if path == "/":
            self._put(path, znode)
            return
        self.znodes[path] = znode
        self.digest ^= znode.digest
        self.size_bytes += len(path) + znode.data_length + ZNODE_OVERHEAD_BYTES
        parent, name = split_path(path)
        self.children.setdefault(parent, {})[name] = None

    # --- writes

    def apply_write(self, op: MultiOp | Multi, zxid: int, time_ms: int, owner: str) -> ZkResult:
        """Apply a write or a multi to the tree, atomically, and return its result.

        Args:
            op: The write.
            zxid: The ID of the write's log entry, which is stored in the changed znodes.
            time_ms: The entry's timestamp, which becomes their modification time.
            owner: The ID of the client session, which owns any ephemeral znodes created.
        """
        self.changes = []
        if isinstance(op, Multi):
            return self._apply_multi(op.ops, zxid, time_ms, owner)
        return self._apply_op(op, zxid, time_ms, owner)

    def delete_ephemerals(self, owner: str, zxid: int) -> None:
        """Delete all ephemeral znodes of the session `owner`, at a single zxid."""
        self.changes = []
        for path in list(self.ephemerals.get(owner, ())):
            self._remove(path, self.znodes[path], zxid)
        self.ephemerals.pop(owner, None)

    def _apply_op(self, op: MultiOp, zxid: int, time_ms: int, owner: str) -> ZkResult:
        """Apply one create, setData, delete or version check, and return its result.

        `zxid` and `time_ms` are the ID and timestamp of its log entry. The client session `owner`
        owns any ephemeral znode that it creates.
        """
        if isinstance(op, Create) and "s" in op.flags:
            op = self._append_sequence_number(op)
        path = op.path
        if not is_valid_path(path):
            return BAD_ARGUMENTS
        if isinstance(op, Create):
            return self._create(op, zxid, time_ms, owner)
        znode = self.znodes.get(path)
        if znode is None:
            return NO_NODE
        if op.version not in (ANY_VERSION, znode.version):
            return BAD_VERSION
        if isinstance(op, SetData):
            return self._set_data(path, znode, op.data, zxid, time_ms)
        return ZkSuccess() if isinstance(op, CheckVersion) else self._delete(path, znode, zxid)

    def _apply_multi(self, ops: Iterable[MultiOp], zxid: int, time_ms: int, owner: str) -> ZkResult:
        """Apply all operations of a multi, or roll them back if one fails.

        `zxid` and `time_ms` are the ID and timestamp of its log entry. The client session `owner`
        owns any ephemeral znodes that it creates. The operations' total data is limited to
        MAX_DATA_BYTES, like a request in ZooKeeper.
        """
        self._undo_log = []
        results = []
        bytes_left = MAX_DATA_BYTES
        for op_index, op in enumerate(ops):
            bytes_left -= data_length(op.data) if isinstance(op, (Create, SetData)) else 0
            result = self._apply_op(op, zxid, time_ms, owner) if bytes_left >= 0 else TOO_LARGE
            if isinstance(result, ZkFailure):
                self._roll_back()
                return ZkFailure(result.error, op_index)
            results.append(result.value)
        self._undo_log = None
        return ZkSuccess(results)

    def _roll_back(self) -> None:
        """Undo the changes that the current multi has made so far."""
        undo_log = self._undo_log or []
        self._undo_log = None
        for undo in reversed(undo_log):
            undo()
        self.changes = []

    def _create(self, op: Create, zxid: int, time_ms: int, owner: str) -> ZkResult:
        """Create a znode, and return its path and stat, or a failure.

        The session `owner` owns the znode if it is ephemeral.
        """
        parent_path, _ = split_path(op.path)
        parent = self.znodes.get(parent_path)
        if parent is None or op.path == "/":
            return NO_NODE if op.path != "/" else NODE_EXISTS
        path = op.path
        length = data_length(op.data)
        failure = self._validate_create(path, parent, length)
        if failure is not None:
            return failure
        ephemeral_owner = owner if "e" in op.flags else None
        self._put(
            path, Znode(op.data, zxid, zxid, zxid, 0, 0, ephemeral_owner, length, time_ms, time_ms)
        )
        self._add_child(parent_path, split_path(path)[1])
        if ephemeral_owner is not None:
            self._add_ephemeral(ephemeral_owner, path)
        self._record_child_change(parent_path, zxid)
        self.changes += [("created", path), ("child", parent_path)]
        return ZkSuccess([path, self.znodes[path].stat(0)])

    def _append_sequence_number(self, op: Create) -> Create:
        """Complete the path of a sequential znode. Only then need it be valid, as for "/queue/"."""
        parent = self.znodes.get(split_path(str(op.path))[0])
        if parent is None:
            return replace(op, path=f"{op.path}0")  # It fails with any number.
        return replace(op, path=self.resolve_create_path(op, parent))

    def resolve_create_path(self, op: Create, parent: Znode) -> str:
        """Return the path of a sequential znode, with its counter appended.

        As in ZooKeeper, the counter is the number of children that the parent has ever had.
        """
        children = self.children.get(split_path(str(op.path))[0], ())
        # `cversion` is creations plus deletions, and `len(children)` is creations minus deletions.
        creations = (parent.cversion + len(children)) // 2
        return f"{op.path}{creations:010d}"

    def _validate_create(self, path: str, parent: Znode, length: int) -> ZkFailure | None:
        """Return why a znode with `length` bytes of data cannot be created, or None if it can."""
        if path in self.znodes:
            return NODE_EXISTS
        if parent.ephemeral_owner is not None:
            return NO_CHILDREN_FOR_EPHEMERALS
        if length > MAX_DATA_BYTES:
            return TOO_LARGE
        if self.size_bytes + len(path) + length + ZNODE_OVERHEAD_BYTES > self.max_bytes:
            return NO_MEMORY
        return None

    def _set_data(self, path: str, znode: Znode, data: Any, zxid: int, time_ms: int) -> ZkResult:
        """Replace a znode's data, and return its new Stat (metadata).

        Return a failure if the data exceeds the size limit of a znode or of the whole tree. `zxid`
        and `time_ms` are the ID and timestamp of the write.
        """
        length = data_length(data)
        if length > MAX_DATA_BYTES:
            return TOO_LARGE
        if self.size_bytes + length - znode.data_length > self.max_bytes:
            return NO_MEMORY
        new = replace(
            znode,
            data=data,
            mzxid=zxid,
            version=znode.version + 1,
            data_length=length,
            mtime=time_ms,
        )
        self._put(path, new)
        self.changes.append(("changed", path))
        return ZkSuccess(new.stat(len(self.children.get(path, ()))))

    def _delete(self, path: str, znode: Znode, zxid: int) -> ZkResult:
        """Delete a znode, or return a failure if it is the root or has children."""
        if path == "/":
            return BAD_ARGUMENTS
        if self.children.get(path):
            return NOT_EMPTY
        self._remove(path, znode, zxid)
        return ZkSuccess()

    # --- primitive changes, recorded in the undo log

    def _remove(self, path: str, znode: Znode, zxid: int) -> None:
        """Remove a znode without any checks, update its parent, and record the watch events."""
        parent_path, name = split_path(path)
        if self._undo_log is not None:
            old_children = dict(self.children[parent_path])
            self._undo_log.append(lambda: self.children.__setitem__(parent_path, old_children))
            if znode.ephemeral_owner is not None:
                old_ephemerals = dict(self.ephemerals[znode.ephemeral_owner])
                owner = znode.ephemeral_owner
                self._undo_log.append(lambda: self.ephemerals.__setitem__(owner, old_ephemerals))
        del self.children[parent_path][name]
        if znode.ephemeral_owner is not None and znode.ephemeral_owner in self.ephemerals:
            self.ephemerals[znode.ephemeral_owner].pop(path, None)
        self._put(path, None)
        self._record_child_change(parent_path, zxid)
        self.changes += [("deleted", path), ("child", parent_path)]

    def _add_child(self, parent: str, name: str) -> None:
        self.children.setdefault(parent, {})[name] = None
        if self._undo_log is not None:
            self._undo_log.append(lambda: self.children[parent].pop(name))

    def _add_ephemeral(self, owner: str, path: str) -> None:
        """Record that the ephemeral znode at `path` belongs to the session `owner`."""
        self.ephemerals.setdefault(owner, {})[path] = None
        if self._undo_log is not None:
            self._undo_log.append(lambda: self.ephemerals[owner].pop(path))

    def _record_child_change(self, path: str, zxid: int) -> None:
        """Update the `pzxid` and `cversion` of the znode at `path`, whose children changed."""
        parent = self.znodes[path]
        self._put(path, replace(parent, pzxid=zxid, cversion=parent.cversion + 1))

    def _put(self, path: str, znode: Znode | None) -> None:
        """Store a znode, or delete it if `znode` is None, and update the digest and size."""
        old = self.znodes.get(path)
        if self._undo_log is not None:
            self._undo_log.append(lambda: self._put(path, old))
        if old is not None:
            self.digest ^= old.digest
            self.size_bytes -= len(path) + old.data_length + ZNODE_OVERHEAD_BYTES
        if znode is None:
            self.znodes.pop(path, None)
            return
        hashed = replace(znode, digest=_hash_znode(path, znode))
        self.znodes[path] = hashed
        self.digest ^= hashed.digest
        self.size_bytes += len(path) + znode.data_length + ZNODE_OVERHEAD_BYTES


def _hash_znode(path: str, znode: Znode) -> int:
    zxids = znode.czxid, znode.mzxid, znode.pzxid
    return hash_item(
        path, znode.data, *zxids, znode.version, znode.cversion, znode.ephemeral_owner, znode.mtime
    )


class Znode(Struct, frozen=True, gc=False):
    """An immutable znode, which snapshots can share with the live tree.

    `digest` is its contribution to the tree's digest. `DataTree` stores the children.
    """

    data: Any
    czxid: int
    mzxid: int
    pzxid: int
    version: int
    cversion: int
    ephemeral_owner: str | None
    data_length: int
    ctime: int
    mtime: int
    digest: int = 0

    def stat(self, num_children: int) -> ZnodeStat:
        """Return the Stat structure that clients see."""
        zxids = (self.czxid, self.mzxid, self.pzxid)
        counts = (self.version, self.cversion, 0)
        return ZnodeStat(
            *zxids,
            *counts,
            self.ephemeral_owner,
            self.data_length,
            num_children,
            self.ctime,
            self.mtime,
        )


def data_length(data: Any) -> int:
    """Return the number of bytes in znode data. A string counts as UTF-8, and a list as JSON.

    >>> data_length("abc"), data_length(None), data_length([1, 2])
    (3, 0, 5)
    """
    if data is None:
        return 0
    return len(data_to_bytes(data))


def data_to_bytes(data: Any) -> bytes:
    """Serialize znode data, which is bytes if it came from ZooKeeper's client protocol."""
    if isinstance(data, str):
        return data.encode()
    return data if isinstance(data, bytes) else json.encode(data)


def write_size(op: Create | SetData | Delete | CheckVersion | Multi | Close) -> int:
    """Return the total size of a write's paths and data, in bytes.

    >>> write_size(Create("/a", "xyz")), write_size(Multi((Create("/a", "xyz"), Create("/b"))))
    (5, 7)
    """
    if isinstance(op, Multi):
        return sum(write_size(sub_op) for sub_op in op.ops)
    if isinstance(op, Close):
        return 0
    return data_length(op.path) + (data_length(op.data) if isinstance(op, (Create, SetData)) else 0)


def is_valid_path(path: Any) -> bool:
    """Return whether `path` is absolute, printable, and has no empty or relative component.

    >>> [is_valid_path(path) for path in ("/", "/a/.b", "/a/", "/a/..", "a")]
    [True, True, False, False, False]
    """
    return isinstance(path, str) and VALID_PATH.fullmatch(path) is not None


def split_path(path: str) -> tuple[str, str]:
    """Split a path into its parent's path and its last component.

    >>> split_path("/a/b"), split_path("/a")
    (('/a', 'b'), ('/', 'a'))
    """
    parent, _, name = path.rpartition("/")
    return parent or "/", name
