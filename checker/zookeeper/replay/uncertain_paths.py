"""Find the znodes that cannot be checked, because no log shows what happened to them."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from operator import itemgetter
from typing import Any

from weaklink.checker.base.op_queries import call_zxid, index_max_before
from weaklink.checker.zookeeper.committed_log import CommittedEntry
from weaklink.checker.zookeeper.reply_diff import created_path, zip_sub_op_results
from weaklink.checker.zookeeper.request import SYNC, ZooKeeperCall
from weaklink.checker.zookeeper.tree_model import (
    ModelZnode,
    ReplayTree,
    create_flags,
    creates_ephemeral,
    list_sub_ops,
    make_znode,
    split_path,
)
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex


class UncertainPaths:
    """Tracks the paths whose real state may differ from the replay.

    In a gap that no node's log covers, an indeterminate write may have been applied at any zxid
    after those acknowledged before its invocation, or never. A session may also have ended
    unobserved. Every path that these could have changed is uncertain from then on, and is not
    checked. This avoids false positives at the cost of checking less.

    Attributes:
        znodes: Paths whose whole state is uncertain.
        parents: Paths whose children are uncertain (names, pzxid, cversion and numChildren).
        all_uncertain: Whether nothing is known about any path.
    """

    def __init__(self, history_index: ZooKeeperHistoryIndex, tree: ReplayTree) -> None:
        self.znodes: set[str] = set()
        self.parents: set[str] = set()
        self.all_uncertain = False
        self._has_foreign_ops = bool(history_index.foreign_ops)
        self._log = history_index.log
        self._tree = tree
        self._last_gap = 0  # The last index so far that no log covers.
        self._in_gap = False  # Whether the replay is at that index.

        def log_index(req: ZooKeeperCall | None) -> int:
            return history_index.log.order_index(call_zxid(req))

        with_zxid = sorted(history_index.with_zxid, key=log_index)
        self._last_seen_alive = {
            req.session: log_index(req) for req in with_zxid if req.is_ok and req.kind != SYNC
        }
        newest = index_max_before(with_zxid, log_index)
        # Each write with an unknown zxid, after the index that it must follow.
        self._unplaced = sorted(
            ((log_index(newest(req)), req) for req in history_index.unplaced_writes),
            key=itemgetter(0),
        )
        self._possible_count = 0  # How many of these may have been applied so far.
        self._still_mutable: set[str] = set()  # Paths that they may still change within a gap.

    def advance_to(self, index: int) -> None:
        """Mark the znodes whose state is unknown at log index `index`, because of gaps in the log.

        Call this before checking the entry or the reads at that index.
        """
        gap = self._log.last_gap(index)
        was_in_gap = self._in_gap
        self._in_gap = gap == index
        if gap <= self._last_gap:
            return
        self._last_gap = gap
        self.all_uncertain = self._has_foreign_ops
        # In a new gap, any of these writes may take effect again.
        first = self._possible_count if was_in_gap else 0
        self._possible_count = bisect_left(self._unplaced, gap, key=itemgetter(0))
        for _, req in self._unplaced[first : self._possible_count]:
            self._mark_possible_effects(req)
        ephemerals = self._tree.ephemerals
        for session in [s for s in ephemerals if self._last_seen_alive.get(s, 0) < gap]:
            for path in ephemerals.pop(session):  # It stays uncertain until it is recreated.
                self.znodes.add(path)
                self.parents.add(split_path(path)[0])

    def is_uncertain(self, path: str) -> bool:
        """Return whether the state or existence of a znode may differ from the replay."""
        if self.all_uncertain:
            return True
        while path not in self.znodes:
            if path in self._tree.znodes or path == "/":
                return False
            # The replay lacks this znode, but an uncertain ancestor may have gained children.
            path, _ = split_path(path)
            if path in self.parents:
                return True
        return True

    def is_outcome_uncertain(self, entry: CommittedEntry, paths: Iterable[str]) -> bool:
        """Return whether replaying the log cannot reliably predict an update's outcome.

        `entry` is the update, and `paths` are the znodes that it accesses. The outcome is uncertain
        if the state of one of those znodes, its parent or its children is unknown.

        Creating an ephemeral znode in an unknown session is always uncertain, because the znode may
        vanish at any time.
        """
        if entry.session is None and creates_ephemeral(entry.type, entry.value):
            return True
        return any(
            p in self.parents or self.is_uncertain(p) or self.is_uncertain(split_path(p)[0])
            for p in paths
        )

    def adopt_result(self, entry: CommittedEntry, response: Any) -> None:
        """Copy an update's effects from the server's `response` into the replayed znode tree.

        This is used when gaps in the log keep the model from predicting the outcome. Znodes whose
        state is now known become checkable again.
        """
        for type_, value, result in zip_sub_op_results(entry.type, entry.value, response):
            flags = create_flags(value) if type_ == "create" else ""
            path = created_path(result) if "s" in flags else value[0]
            if path is None:
                self.parents.add(split_path(value[0])[0])
                continue
            if type_ == "check":
                continue
            self._tree.last_modified[path] = entry.position, entry.type
            if type_ == "delete":
                self._tree.remove_subtree(path)
            elif type_ == "create":
                self._assume_exists(split_path(path)[0])
                owner = entry.session if "e" in flags else None
                self._tree.force_create(
                    path, make_znode(value[1], owner, entry.position, entry.time)
                )
            else:
                self.znodes.add(path)
                continue
            # The znode is now certain, unless an indeterminate write may still change it.
            if not (self._in_gap and path in self._still_mutable):
                self.znodes.discard(path)
                self.parents.discard(path)
            self.parents.add(split_path(path)[0])
            if "e" in flags and entry.session is None:
                self.znodes.add(path)

    def _mark_possible_effects(self, req: ZooKeeperCall) -> None:
        """Mark as uncertain every znode that a write with an unknown outcome may change.

        Closing a session marks nothing, because any session that is not heard from again is already
        assumed to have possibly ended.
        """
        for type_, value in list_sub_ops(*req.update):
            path = value[0]
            parent = split_path(value[0])[0]
            if type_ != "check" and not (type_ == "create" and "s" in create_flags(value)):
                self.znodes.add(path)
                self._still_mutable.add(path)
            if type_ not in ("check", "setData"):
                self.parents.add(parent)
                self._still_mutable.add(parent)

    def _assume_exists(self, path: str) -> None:
        """Add a znode and its ancestors to the tree, because a child was created under it.

        This ensures that its descendants are removed when it is deleted.
        """
        if path not in self._tree.znodes:
            self._assume_exists(split_path(path)[0])
            self._tree.force_create(path, ModelZnode())
            self.znodes.add(path)
            self.parents.update((path, split_path(path)[0]))
