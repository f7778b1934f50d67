"""What the clauses share: the state of the replay, and the diagnosis of a wrong reply."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from functools import cached_property

from msgspec import Struct

from weaklink.checker.proof.rules import Rule
from weaklink.checker.zookeeper import reply_diff
from weaklink.checker.zookeeper.committed_log import CommittedEntry
from weaklink.checker.zookeeper.reply_diff import ReplyDifference, created_path, zip_sub_op_results
from weaklink.checker.zookeeper.request import WRITE, ZooKeeperCall
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.tree_model import (
    CHILD,
    CREATED,
    DATA_EVENTS,
    ReplayTree,
    split_path,
)
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex, matches_entry
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.values import value_key


class ReplayState:
    """The tree so far, and what the clauses need to know about the updates that led to it.

    Attributes:
        close_zxids: The zxid at which each session ended.
        multis: The multis by zxid, including rejected ones.
        rejected_multi_by_path: For each path, the zxid of the last rejected multi that named it.
        first_creations: The zxid of the first creation, by the path in the reply.
        child_creations: By parent, the zxid and the replayed path of each child created in it.
    """

    def __init__(self, index: ZooKeeperHistoryIndex, tree: ReplayTree) -> None:
        self.index = index
        self.log = index.log
        self.write_by_zxid = index.write_by_zxid
        self.tree = tree
        self.close_zxids: dict[str, int] = {}
        self.multis: dict[int, CommittedEntry] = {}
        self.rejected_multi_by_path: dict[str, int] = {}
        self.first_creations: dict[str | None, int] = {}
        self.child_creations: dict[str, list[tuple[int, str]]] = defaultdict(list)

    @cached_property
    def last_by_session(self) -> dict[str, ZooKeeperCall]:
        """The last request of each session."""
        return {req.session: req for req in self.index.requests if req.session is not None}

    @cached_property
    def writers_by_value(self) -> dict[Hashable, list[tuple[ZooKeeperCall, str]]]:
        """The requests that tried to write each value, with the path of their znode."""
        placed = {req.invoke_line: req for req in self.index.writes}
        writers: dict[Hashable, list[tuple[ZooKeeperCall, str]]] = {}
        for req in self.index.requests:
            if req.kind != WRITE:
                continue
            for type_, args, result in zip_sub_op_results(*req.update, req.result):
                if type_ not in ("create", "setData", "put"):
                    continue
                path = args[0]
                if type_ == "create" and req.is_ok:  # A sequential znode's name is in the reply.
                    path = created_path(result) or path
                write = placed.get(req.invoke_line, req)
                writers.setdefault(value_key(args[1]), []).append((write, path))
        return writers

    def record_creations(self, zxid: int) -> None:
        """Record the znodes that the last replayed update created."""
        for path, kind, _ in self.tree.last_changes:
            if kind == CREATED:
                self.child_creations.pop(path, None)
                self.child_creations[split_path(path)[0]].append((zxid, path))

    def find_request(self, entry: CommittedEntry) -> ZooKeeperCall | None:
        """Return the request that created a log entry, or None if it is not in the history."""
        req = self.write_by_zxid.get(entry.position)
        return req if req and (entry.type == "put" or matches_entry(req, entry)) else None

    def name_update(self, proof: RequestProof, zxid: int) -> str:
        """Name the update at a zxid, as in "A at zxid 1:5" or "the log entry at zxid 1:5"."""
        entry = self.log.entry_at(zxid)
        write = self.find_request(entry) if entry else self.write_by_zxid.get(zxid)
        name = proof.name(write) if write and proof.has_call(write) else "the log entry"
        return f"{name} at zxid {format_zxid(zxid)}"

    def find_last_changes(self, req: ZooKeeperCall, difference: ReplyDifference) -> list[int]:
        """Return the zxids of the last updates before `req` to what `difference` is about."""
        kinds: tuple[str, ...] = DATA_EVENTS
        if difference.kind == reply_diff.CHILDREN and len(difference.paths) == 1:
            kinds = (*DATA_EVENTS, CHILD)
        own_zxid = req.position if req.kind == WRITE else None
        return [self.find_last_change(path, kinds, own_zxid) for path in select_paths(difference)]

    def find_last_change(
        self, path: str, kinds: Sequence[str], ignored_zxid: int | None = None
    ) -> int:
        """Return the zxid of the last replayed change to `path` of one of these kinds, or 0."""
        changes = self.tree.changes.get(path, [])
        last_modified, _ = self.tree.last_modified.get(path, (0, ""))
        if last_modified > (changes[-1][0] if changes else 0):  # It was adopted from a reply.
            return 0 if last_modified == ignored_zxid else last_modified
        for zxid, kind in reversed(changes):
            if kind in kinds and zxid != ignored_zxid:
                return zxid
        return 0


class ReplyDiagnosis(Struct, frozen=True):
    """The rule that a wrong reply breaks.

    Attributes:
        causes: The zxids of the updates that the reply contradicts.
        reason: A clause for the end of the message, with its leading punctuation.
        state_premise: Returns what the rule requires here, in sentences with a proof's letters.
    """

    rule: Rule
    causes: Sequence[int] = ()
    reason: str = ""
    state_premise: Callable[[RequestProof], list[str]] | None = None


def select_paths(difference: ReplyDifference) -> list[str]:
    """Return the paths that a difference's message is about. Of a listing, that is one child."""
    if difference.kind == reply_diff.CHILDREN and len(difference.paths) > 1:
        return [difference.paths[1]]
    return list(dict.fromkeys(difference.paths))
