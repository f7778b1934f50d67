"""Apply the updates of the log in order, and pass each wrong reply to the clauses."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from operator import itemgetter

from weaklink.checker.base.op_queries import call_zxid
from weaklink.checker.base.violation import Violation
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.zookeeper import reply_diff
from weaklink.checker.zookeeper.committed_log import ZXID_INDEX_MASK, CommittedEntry
from weaklink.checker.zookeeper.replay.replies import explain_difference
from weaklink.checker.zookeeper.replay.sessions import explain_late_update, find_late_reads
from weaklink.checker.zookeeper.replay.state import ReplayState
from weaklink.checker.zookeeper.replay.uncertain_paths import UncertainPaths
from weaklink.checker.zookeeper.reply_diff import ReplyDifference, created_path
from weaklink.checker.zookeeper.request import (
    READ,
    TREE_ERRORS,
    ZooKeeperCall,
    format_request_origin,
)
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.tree_model import (
    ReplayTree,
    TreeUpdateOutcome,
    is_valid_path,
    update_paths,
)
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.op import error_code

UPDATE_TYPES = frozenset({"create", "setData", "delete", "multi", "closeSession"})


class LogReplayChecker:
    """Replays the updates, and compares each reply with the tree at its zxid.

    `tree` is an empty model of the znode tree. The replay modifies it, and other checks may use it
    afterwards.

    Attributes:
        compared_count: The number of replies that `run` compared with the tree.
    """

    def __init__(self, index: ZooKeeperHistoryIndex, tree: ReplayTree) -> None:
        self._replay = ReplayState(index, tree)
        self._log = index.log
        self._tree = tree
        self._uncertain = UncertainPaths(index, tree)
        self._uncommitted: set[int] = set()  # Uncommitted zxids that are already reported.
        self.compared_count = 0

    @property
    def close_zxids(self) -> dict[str, int]:
        """The zxid at which each session ended. `run` fills this in."""
        return self._replay.close_zxids

    def run(self) -> Iterator[Violation]:
        """Replay all updates in zxid order, and yield a violation for each wrong reply.

        A reply is wrong if it differs from the model of the znode tree at its zxid.
        """
        reads = [req for req in self._replay.index.with_zxid if req.kind == READ]
        work: list[tuple[int, CommittedEntry | ZooKeeperCall]] = [
            (entry.index, entry) for entry in self._iter_updates()
        ]
        work += [(self._log.order_index(call_zxid(req)), req) for req in reads]
        for _, item in sorted(work, key=itemgetter(0)):
            if isinstance(item, CommittedEntry):
                yield from self._replay_update(item)
            else:
                yield from self._check_read(item)

        yield from find_late_reads(self._replay, reads)

    def _iter_updates(self) -> Iterator[CommittedEntry]:
        """Yield the updates to replay: those in the log, then the writes that only clients saw.

        The latter have zxids for which no node reported a log entry.
        """
        log = self._log
        yield from (entry for entry in log.entries if entry.type in UPDATE_TYPES)
        for z, req in self._replay.write_by_zxid.items():
            if not log.covers(z) and not log.is_superseded(z):
                error = None if req.is_ok else req.code or "refused"
                yield CommittedEntry(
                    log.order_index(z), z >> 32, z, req.session, req.seq, *req.update, error=error
                )

    def _replay_update(self, entry: CommittedEntry) -> Iterator[Violation]:
        """Apply a log entry to the znode tree, and yield any violations in the reply to it."""
        req = self._replay.find_request(entry)
        paths = update_paths(entry.type, entry.value)
        self._uncertain.advance_to(entry.index)
        if entry.type == "multi":
            self._replay.multis[entry.position] = entry
        if entry.error is not None:
            if str(error_code(entry.error)) not in TREE_ERRORS or entry.type == "put":
                return  # Rejected before it reached the tree, or for an unrecorded version.
        elif entry.type == "closeSession":
            self.close_zxids.setdefault(str(entry.value), entry.position)
        elif entry.session in self.close_zxids:
            yield explain_late_update(self._replay, entry, req, self.close_zxids[entry.session])
        first = self._log.find_request_entry(entry.session, entry.seq) or entry
        if first is not entry and self._log.covers(entry.position) and entry.type != "closeSession":
            return  # A request that is logged twice is applied only once.
        if self._uncertain.is_outcome_uncertain(entry, paths):
            if entry.error is None:
                self._uncertain.adopt_result(entry, req.result if req and req.is_ok else None)
            return

        outcome = self._tree.apply(
            entry.type, entry.value, entry.position, entry.session, entry.time
        )
        if outcome.code is None:
            self._replay.record_creations(entry.position)
        elif entry.type == "multi":
            self._replay.rejected_multi_by_path |= dict.fromkeys(paths, entry.position)
        if req and not req.is_indeterminate:
            yield from self._check_update_reply(req, entry, outcome)

    def _check_update_reply(
        self, req: ZooKeeperCall, entry: CommittedEntry, outcome: TreeUpdateOutcome
    ) -> Iterator[Violation]:
        """Yield a violation if the reply to an update differs from its replayed `outcome`."""
        yield from self._check_reply(
            req, reply_diff.diff_update(req, entry.type, entry.value, outcome)
        )
        if req.f == entry.type == "create" and req.is_ok and outcome.code is None:
            path = created_path(req.result)
            self._replay.first_creations.setdefault(path, entry.position)
            self._adopt_created_path(entry, path, expected=outcome.result[0])

    def _adopt_created_path(self, entry: CommittedEntry, actual: str | None, expected: str) -> None:
        """Move a new znode to the path in the reply, so that later requests can find it there."""
        if actual and actual != expected and is_valid_path(actual):
            if self._tree.first_misnumbered_zxid is None:
                self._tree.first_misnumbered_zxid = entry.position
            self._tree.move_new_znode(expected, actual)
            self._tree.last_modified[actual] = entry.position, entry.type

    def _check_read(self, req: ZooKeeperCall) -> Iterator[Violation]:
        """Yield a violation if a read's reply differs from the znode tree or was never committed.

        The tree must have been replayed up to the read's zxid.
        """
        position = call_zxid(req)
        path = req.path
        if position & ZXID_INDEX_MASK and self._log.is_superseded(position):
            if position not in self._uncommitted:
                self._uncommitted.add(position)
                yield _explain_uncommitted_read(self._replay, req)
            return
        self._uncertain.advance_to(self._log.order_index(position))
        if path is not None and not self._uncertain.is_uncertain(path):
            yield from self._check_reply(req, reply_diff.diff_read(req, path, self._tree))

    def _check_reply(
        self, req: ZooKeeperCall, differences: Iterable[ReplyDifference]
    ) -> list[Violation]:
        """Turn the first difference from a request's expected reply into a violation.

        The result is a list of that one violation, or [] if the reply is acceptable. A difference
        in a znode's children is ignored if gaps in the log make those children unknown. Each call
        also increments `compared_count`.
        """
        self.compared_count += 1
        for difference in differences:
            if (
                difference.kind != reply_diff.CHILDREN
                or difference.paths[0] not in self._uncertain.parents
            ):
                return [explain_difference(self._replay, req, difference)]
        return []


def _explain_uncommitted_read(replay: ReplayState, req: ZooKeeperCall) -> Violation:
    """Build the violation for a read of a state whose last change was later discarded (Z7)."""
    position = call_zxid(req)
    message = (
        f"{format_request_origin(req)} was answered from zxid "
        f"{format_zxid(position)}, which is not in the log"
    )
    proof = RequestProof(req)
    proof.notes.append(
        f"{proof.name(req)} was answered from the state after the change at zxid "
        f"{format_zxid(position)}, so the servers' final log must have that change."
    )
    proof.quote_log(replay.log, position)
    proof.notes.append(
        f"So that change was discarded, and {proof.name(req)} saw a state that was never committed."
    )
    return proof.build(FindingCode.UNCOMMITTED_READ.rule, message)
