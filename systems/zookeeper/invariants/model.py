"""The sessions and znodes that a server's log implies, and which writes may succeed."""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.invariants import cite as raft_cite
from weaklink.systems.raft.invariants.cluster import CommittedEntry
from weaklink.systems.raft.message import make_position, position_to_index
from weaklink.systems.zookeeper.invariants import cite
from weaklink.systems.zookeeper.message import (
    ANY_VERSION,
    AttachSession,
    Close,
    Create,
    Delete,
    Multi,
    OpenSession,
    SessionTxn,
    SetData,
    ZkFailure,
    ZkSuccess,
    format_session_id,
)
from weaklink.systems.zookeeper.state_machine import AppliedWrite, ZooKeeperStateMachine

# A write with one of these errors was not executed, so it does not count in the session's order.
SESSION_ERRORS = ("SessionExpired", "SessionMoved", "OutOfOrder")
_SEQUENCE_DIGITS = 10


class ModelSession(Struct):
    """A session. `writes` has the zxid and the success of each executed write, by its number."""

    timeout_ms: int
    server: NodeId
    connection_id: int = 1
    is_open: bool = True
    last_write_seq: int = 0
    last_write_connection_id: int = 0
    writes: dict[int, tuple[int, bool]] = {}


class ModelZnode(Struct):
    """A znode. `last_number` is the highest suffix that a sequential child has had."""

    data: Any
    mzxid: int
    pzxid: int
    owner: str | None = None
    version: int = 0
    children: set[str] = set()
    last_number: int = -1


class ZooKeeperModel:
    """Follows a server's log, and checks the result of each entry.

    The model does not predict that a write fails, because that also depends on limits of size.

    Attributes:
        index: The index of the last entry that the model has applied.
        sessions: All sessions, including those that have ended.
    """

    def __init__(self, node: NodeId) -> None:
        self.index = 0
        self.sessions: dict[str, ModelSession] = {}
        self.znodes = {"/": ModelZnode(None, 0, 0)}
        self._node = node
        self._zxid = 0
        self._changes: list[tuple[str, str]] = []
        self._unchecked_paths: dict[str, None] = {}
        self._change_indexes: dict[str, list[int]] = {}  # The entries that changed each path.

    def is_open(self, session_id: str) -> bool:
        return session_id in self.sessions and self.sessions[session_id].is_open

    def apply(self, commit: CommittedEntry) -> list[tuple[str, str]]:
        """Apply the next entry, and return its `(kind, path)` changes."""
        entry = commit.entry
        command = entry.command
        self.index = commit.log_index
        self._zxid = make_position(entry.term, commit.log_index)
        self._changes = []
        if type(command) is SessionTxn:
            self._apply_txn(entry.client, entry.seq, command, commit.result)
        elif type(command) is OpenSession:
            session = ModelSession(command.timeout_ms, command.server)
            self.sessions[format_session_id(self._zxid)] = session
        elif type(command) is AttachSession:
            self._move_session(entry.client, command, commit.result)
        elif command is not None and self.is_open(entry.client):
            self._end_session(entry.client)
        for _, path in self._changes:
            self._unchecked_paths[path] = None
            self._change_indexes.setdefault(path, []).append(self.index)
        return self._changes

    def cite_changes(self, path: str) -> list[CitedStep]:
        """Cite the last two entries that changed a znode or its children."""
        return [cite.entry(self._node, index) for index in self._change_indexes.get(path, [])[-2:]]

    # --- sessions

    def _move_session(self, session_id: str, move: AttachSession, applied: AppliedWrite) -> None:
        """Check that exactly the newer connections of an open session succeed."""
        is_due = self.is_open(session_id) and (
            move.connection_id > self.sessions[session_id].connection_id
        )
        if is_due != isinstance(applied.result, ZkSuccess):
            action = "refused a newer" if is_due else "accepted an outdated"
            raise InvariantViolationError(
                f"in entry {self.index}, {self._node} {action} connection of session {session_id}",
                code="zookeeper-invalid-connection",
                node=self._node,
                steps=[
                    cite.entry(self._node, self.index),
                    cite.session_change(self._node, session_id, self.index),
                ],
            )
        if is_due:
            self.sessions[session_id].connection_id = move.connection_id
            self.sessions[session_id].server = move.server

    def _end_session(self, session_id: str) -> None:
        """End a session, and delete its ephemeral znodes (paper, 2.1)."""
        self.sessions[session_id].is_open = False
        for path in [path for path, znode in self.znodes.items() if znode.owner == session_id]:
            self._delete(path)

    def _apply_txn(self, session_id: str, seq: int, txn: SessionTxn, applied: AppliedWrite) -> None:
        """Check that a session's writes are executed once each, in FIFO order (paper, 2.3)."""
        result = applied.result
        ops = txn.op.ops if isinstance(txn.op, Multi) else (txn.op,)
        for op in ops:
            if not isinstance(op, Close):
                self._unchecked_paths[op.path] = None
        is_rejected = isinstance(result, ZkFailure) and result.error in SESSION_ERRORS
        is_executed = applied.zxid == self._zxid and not is_rejected
        objection = self._find_objection(session_id, seq, txn)
        if is_executed == bool(objection):
            write = f"write {seq} of session {session_id} in entry {self.index}"
            problem = f"executed {write}, but {objection}" if objection else f"skipped {write}"
            raise InvariantViolationError(
                f"{self._node} {problem}",
                code="zookeeper-write-out-of-order",
                node=self._node,
                steps=[
                    cite.entry(self._node, self.index),
                    cite.session_change(self._node, session_id, self.index),
                    cite.write(self._node, session_id, txn.prev_write_seq),
                ],
            )
        if not is_executed:
            return

        session = self.sessions[session_id]
        session.last_write_seq = seq
        session.last_write_connection_id = txn.connection_id
        session.writes[seq] = (self._zxid, isinstance(result, ZkSuccess))
        if isinstance(txn.op, Close):
            self._end_session(session_id)
        elif isinstance(result, ZkSuccess):
            values = result.value if isinstance(txn.op, Multi) else (result.value,)
            for op, value in zip(ops, values, strict=False):
                self._apply_write(op, value, session_id)

    def _find_objection(self, session_id: str, seq: int, txn: SessionTxn) -> str:
        """Return why a write must not be executed now, or "" if it must."""
        if not self.is_open(session_id):
            return "the session had ended"
        session = self.sessions[session_id]
        if txn.connection_id < session.connection_id:
            return "the session had moved to a newer connection"
        if seq <= session.last_write_seq or txn.prev_write_seq != session.last_write_seq:
            return (
                f"it follows write {txn.prev_write_seq}, and the last one executed was "
                f"{session.last_write_seq}"
            )
        return ""

    # --- znodes

    def _apply_write(self, op: Any, value: Any, session_id: str) -> None:
        """Check the conditions of a write that returned `value` (paper, 2.2), and apply it."""
        if type(op) is Create:
            path, _ = value
            self._create(op, path, session_id)
            return
        znode = self.znodes.get(op.path)
        if znode is None:
            raise self._make_write_error(op, "the znode does not exist")
        if op.version not in (ANY_VERSION, znode.version):
            raise self._make_write_error(op, f"its version is {znode.version}, not {op.version}")
        if type(op) is SetData:
            znode.data = op.data
            znode.mzxid = self._zxid
            znode.version += 1
            self._changes.append(("changed", op.path))
        elif type(op) is Delete:
            if znode.children:
                raise self._make_write_error(op, "the znode has children")
            self._delete(op.path)

    def _create(self, op: Create, path: str, session_id: str) -> None:
        parent_path, _, name = path.rpartition("/")
        parent = self.znodes.get(parent_path or "/")
        if path in self.znodes:
            raise self._make_write_error(op, "the znode exists")
        if parent is None or parent.owner is not None:
            raise self._make_write_error(op, "its parent is missing or ephemeral", parent_path)
        if "s" in op.flags:
            number = int(name[-_SEQUENCE_DIGITS:])
            if number <= parent.last_number:
                raise self._make_write_error(
                    op, f"its number {number} is not a new one", parent_path
                )
            parent.last_number = number
        owner = session_id if "e" in op.flags else None
        self.znodes[path] = ModelZnode(op.data, self._zxid, self._zxid, owner)
        parent.children.add(name)
        parent.pzxid = self._zxid
        self._changes += [("created", path), ("child", parent_path or "/")]

    def _delete(self, path: str) -> None:
        parent_path, _, name = path.rpartition("/")
        parent = self.znodes[parent_path or "/"]
        del self.znodes[path]
        parent.children.remove(name)
        parent.pzxid = self._zxid
        self._changes += [("deleted", path), ("child", parent_path or "/")]

    def _make_write_error(
        self, op: Any, problem: str, related: str = ""
    ) -> InvariantViolationError:
        return InvariantViolationError(
            f"{self._node} let {type(op).__name__} of {op.path} succeed in entry {self.index}, "
            f"but {problem}",
            code="zookeeper-invalid-write",
            node=self._node,
            steps=[
                cite.entry(self._node, self.index),
                *self.cite_changes(related or op.path),
            ],
        )

    # --- the server's state

    def check_changed_znodes(self, machine: ZooKeeperStateMachine) -> None:
        """Compare the znodes that were written since the last call with those of the server."""
        for path in self._unchecked_paths:
            self._check_znode(machine, path)
        self._unchecked_paths.clear()

    def check_whole_state(self, machine: ZooKeeperStateMachine) -> None:
        """Compare all znodes and sessions with those that the server has loaded from a snapshot."""
        self._unchecked_paths = dict.fromkeys([*self.znodes, *machine.tree.znodes])
        self.check_changed_znodes(machine)
        for session_id, session in self.sessions.items():
            actual = machine.sessions.get(session_id)
            if session.is_open != (actual is not None):
                problem = "is missing" if session.is_open else "is open again"
            elif actual and session.writes and not actual.find_write(session.last_write_seq):
                problem = "lacks the result of its last write"
            else:
                continue
            raise InvariantViolationError(
                f"in {self._node}'s snapshot up to entry {self.index}, session {session_id} "
                f"{problem}",
                code="zookeeper-state-mismatch",
                node=self._node,
                steps=[
                    raft_cite.snapshot(self._node, self.index),
                    cite.session_change(self._node, session_id, self.index + 1),
                    cite.write(self._node, session_id, session.last_write_seq),
                ],
            )

    def _check_znode(self, machine: ZooKeeperStateMachine, path: str) -> None:
        tree = machine.tree
        expected = None
        if znode := self.znodes.get(path):
            expected = (znode.version, znode.mzxid, znode.pzxid, len(znode.children), znode.owner)
        actual = None
        if stored := tree.znodes.get(path):
            owner = stored.ephemeral_owner
            if owner is not None and path not in tree.ephemerals.get(owner, ()):
                owner = None  # The end of the session would not delete the znode.
            child_count = len(tree.children.get(path, ()))
            actual = (stored.version, stored.mzxid, stored.pzxid, child_count, owner)
        if actual != expected:
            last_zxid = max(stored.mzxid, stored.pzxid) if stored else self._zxid
            raise InvariantViolationError(
                f"after entry {self.index}, {self._node} has {_describe_znode(actual, expected)} "
                f"at {path}, but its log implies {_describe_znode(expected, actual)}",
                code="zookeeper-state-mismatch",
                node=self._node,
                steps=[
                    *self.cite_changes(path),
                    cite.entry(self._node, position_to_index(last_zxid)),
                    raft_cite.snapshot(self._node, self.index),
                ],
            )


def _describe_znode(fields: tuple[Any, ...] | None, other: tuple[Any, ...] | None) -> str:
    """Describe how the compared `fields` of a znode differ from `other`. None is no znode."""
    if fields is None:
        return "no znode"
    version, mzxid, pzxid, child_count, owner = fields
    owner_text = f"the owner {owner}" if owner else "no owner"
    if other is None:
        return f"a znode with {owner_text}"
    texts = (
        f"version {version}",
        f"mzxid {format_zxid(mzxid)}",
        f"pzxid {format_zxid(pzxid)}",
        pluralize(child_count, "child znode"),
        owner_text,
    )
    return " and ".join(text for text, a, b in zip(texts, fields, other, strict=True) if a != b)
