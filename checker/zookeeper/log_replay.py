"""Replay the log, and compare every reply with the tree at the reply's zxid.

- Z3: Replaying the writes in zxid order reproduces every reply, Stat and error code.
- Z9: No ephemeral znode exists after its session is closed, and the session's later requests are
  rejected. `find_early_expirations` checks that no session expires too early.
- Z10: The number of a sequential znode is never reused.
- Z11: A multi is atomic, and has a single zxid.

Z9 to Z11 are special cases of Z3. A wrong reply is reported under the most specific rule that
explains it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import cached_property, partial
from operator import itemgetter
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.op_queries import as_int, call_zxid, index_max_before, is_list
from weaklink.checker.base.violation import ConsistencyRule, Violation
from weaklink.checker.interface import QuotedLogEntry
from weaklink.checker.proof.findings import FindingCode
from weaklink.checker.zookeeper import reply_diff
from weaklink.checker.zookeeper.committed_log import ZXID_INDEX_MASK, CommittedEntry
from weaklink.checker.zookeeper.existence import find_existence_effect, observe_existence
from weaklink.checker.zookeeper.reply_diff import ReplyDifference, created_path, zip_sub_op_results
from weaklink.checker.zookeeper.request import (
    READ,
    SYNC,
    TREE_ERRORS,
    WRITE,
    ZooKeeperCall,
    format_request_origin,
    last_completion_line,
)
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.tree_model import (
    CHILD,
    CREATED,
    DATA_EVENTS,
    DELETED,
    SEQUENCE_DIGITS,
    ModelZnode,
    ReplayTree,
    TreeUpdateOutcome,
    create_flags,
    creates_ephemeral,
    is_valid_path,
    list_sub_ops,
    make_znode,
    split_path,
    update_paths,
)
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex, matches_entry
from weaklink.harness.history.formatting import format_value, format_zxid
from weaklink.harness.history.op import error_code
from weaklink.harness.history.values import value_key

UPDATE_TYPES = frozenset({"create", "setData", "delete", "multi", "closeSession"})
MAX_SHOWN_CAUSES = 3  # Related requests to plot with a wrong reply.
MAX_COUNTED_CREATIONS = 8  # Log entries to plot with a wrong sequence number.

REPLY_DIFFERS = ConsistencyRule(
    FindingCode.REPLY_DIFFERS_FROM_LOG,
    "reply differs from the state",
    "a reply contradicts the changes that the servers had made (committed log)",
    "Z3",
)
UNCOMMITTED_READ = ConsistencyRule(
    FindingCode.UNCOMMITTED_READ,
    "state never committed",
    "a client read data that the servers did not keep (dirty read)",
    "Z7",
)
REQUEST_AFTER_SESSION_END = ConsistencyRule(
    FindingCode.REQUEST_AFTER_SESSION_END,
    "request after its session's end",
    "a request was served after its client's session had ended (expired session)",
    "Z9",
)
EPHEMERAL_OUTLIVED_SESSION = ConsistencyRule(
    FindingCode.EPHEMERAL_OUTLIVED_SESSION,
    "ephemeral outlived its session",
    "a temporary entry outlived the session that owned it (ephemeral znode)",
    "Z9",
)
SEQUENCE_NUMBER_WRONG = ConsistencyRule(
    FindingCode.SEQUENCE_NUMBER_WRONG,
    "sequence number wrong",
    "a numbered entry got the wrong number (sequential znode)",
    "Z10",
)
SEQUENCE_NUMBER_REUSED = ConsistencyRule(
    FindingCode.SEQUENCE_NUMBER_REUSED,
    "sequence number reused",
    "two numbered entries got the same number (sequential znode)",
    "Z10",
)
MULTI_NOT_ATOMIC = ConsistencyRule(
    FindingCode.MULTI_NOT_ATOMIC,
    "torn multi",
    "only a part of a transaction took effect (atomic multi)",
    "Z11",
)


class LogReplayChecker:
    """Replays the updates, and compares each reply with the tree at its zxid.

    `tree` is an empty model of the znode tree. The replay modifies it, and other checks may use it
    afterwards.

    Attributes:
        close_zxids: The zxid at which each session ended. `run` fills this in.
    """

    def __init__(self, index: ZooKeeperHistoryIndex, tree: ReplayTree) -> None:
        self._index = index
        self._with_zxid = index.with_zxid
        self._log = index.log
        self._write_by_zxid = index.write_by_zxid
        self._tree = tree
        self._uncertain = UncertainPaths(index, tree)
        self.close_zxids: dict[str, int] = {}
        self.compared_count = 0
        self._multis: dict[int, CommittedEntry] = {}  # By zxid, including rejected ones.
        # For each path, the zxid of the last rejected multi that named it.
        self._rejected_multi_by_path: dict[str, int] = {}
        self._first_creations: dict[str | None, int] = {}  # The zxid, by the path in the reply.
        # By parent, the zxid and the replayed path of each child that was created in it.
        self._child_creations: dict[str, list[tuple[int, str]]] = defaultdict(list)
        self._uncommitted: set[int] = set()  # Uncommitted zxids that are already reported.
        self._last_by_session = {
            req.session: req for req in index.requests if req.session is not None
        }

    def run(self) -> Iterator[Violation]:
        """Replay all updates in zxid order, and yield a violation for each wrong reply.

        A reply is wrong if it differs from the model of the znode tree at its zxid.
        """
        reads = [req for req in self._with_zxid if req.kind == READ]
        work: list[tuple[int, CommittedEntry | ZooKeeperCall]] = [
            (entry.index, entry) for entry in self._iter_updates()
        ]
        work += [(self._log.order_index(call_zxid(req)), req) for req in reads]
        for _, item in sorted(work, key=itemgetter(0)):
            if isinstance(item, CommittedEntry):
                yield from self._replay_update(item)
            else:
                yield from self._check_read(item)

        for req in reads:
            if req.session not in self.close_zxids:
                continue
            ended = self.close_zxids[req.session]
            if call_zxid(req) >= ended:
                message = _format_after_session_end(
                    f"{format_request_origin(req)} was answered from", call_zxid(req), ended
                )
                proof = self._prove_after_session_end(req, ended)
                yield proof.build(REQUEST_AFTER_SESSION_END, message)

    def _iter_updates(self) -> Iterator[CommittedEntry]:
        """Yield the updates to replay: those in the log, then the writes that only clients saw.

        The latter have zxids for which no node reported a log entry.
        """
        log = self._log
        yield from (entry for entry in log.entries if entry.type in UPDATE_TYPES)
        for z, req in self._write_by_zxid.items():
            if not log.covers(z) and not log.is_superseded(z):
                error = None if req.is_ok else req.code or "refused"
                yield CommittedEntry(
                    log.order_index(z), z >> 32, z, req.session, req.seq, *req.update, error=error
                )

    def _replay_update(self, entry: CommittedEntry) -> Iterator[Violation]:
        """Apply a log entry to the znode tree, and yield any violations in the reply to it."""
        req = self._find_request(entry)
        paths = update_paths(entry.type, entry.value)
        self._uncertain.advance_to(entry.index)
        if entry.type == "multi":
            self._multis[entry.position] = entry
        if entry.error is not None:
            if str(error_code(entry.error)) not in TREE_ERRORS or entry.type == "put":
                return  # Rejected before it reached the tree, or for an unrecorded version.
        elif entry.type == "closeSession":
            self.close_zxids.setdefault(str(entry.value), entry.position)
        elif entry.session in self.close_zxids:
            yield self._explain_late_update(entry, req, self.close_zxids[entry.session])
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
            self._record_creations(entry.position)
        elif entry.type == "multi":
            self._rejected_multi_by_path |= dict.fromkeys(paths, entry.position)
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
            self._first_creations.setdefault(path, entry.position)
            self._adopt_created_path(entry, path, expected=outcome.result[0])

    def _record_creations(self, zxid: int) -> None:
        """Record the znodes that the last replayed update created."""
        for path, kind, _ in self._tree.last_changes:
            if kind == CREATED:
                self._child_creations.pop(path, None)
                self._child_creations[split_path(path)[0]].append((zxid, path))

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
                message = (
                    f"{format_request_origin(req)} was answered from zxid "
                    f"{format_zxid(position)}, which is not in the log"
                )
                proof = RequestProof(req)
                proof.notes.append(
                    f"{proof.name(req)} was answered from the state after the change at zxid "
                    f"{format_zxid(position)}, so the servers' final log must have that change."
                )
                proof.quote_log(self._log, position)
                proof.notes.append(
                    f"So that change was discarded, and {proof.name(req)} saw a state that was "
                    "never committed."
                )
                yield proof.build(UNCOMMITTED_READ, message)
            return
        self._uncertain.advance_to(self._log.order_index(position))
        if path is not None and not self._uncertain.is_uncertain(path):
            yield from self._check_reply(req, reply_diff.diff_read(req, path, self._tree))

    def _find_request(self, entry: CommittedEntry) -> ZooKeeperCall | None:
        """Return the request that created a log entry, or None if it is not in the history."""
        req = self._write_by_zxid.get(entry.position)
        return req if req and (entry.type == "put" or matches_entry(req, entry)) else None

    def _explain_late_update(
        self, entry: CommittedEntry, req: ZooKeeperCall | None, close_zxid: int
    ) -> Violation:
        """Build the violation for a logged update that was applied after its session was closed.

        `req` is the request that created `entry`, if the history has it. `close_zxid` is the zxid
        at which the session ended.
        """
        update = " ".join((entry.type, *update_paths(entry.type, entry.value)))
        subject = (
            f"{update} of session {entry.session}" if req is None else format_request_origin(req)
        )
        message = _format_after_session_end(f"{subject} was applied at", entry.position, close_zxid)
        last = req or self._last_by_session.get(entry.session or "")
        if req:
            proof = self._prove_after_session_end(req, close_zxid)
        else:
            proof = RequestProof(None)
            proof.quote_log(self._log, close_zxid, entry.position)
            proof.notes.append(
                f"From zxid {format_zxid(close_zxid)} on, the requests of session {entry.session} "
                f"must be refused. The one at zxid {format_zxid(entry.position)} was applied."
            )
        line = last_completion_line(last) if last else 0
        return proof.build(REQUEST_AFTER_SESSION_END, message, detected_at=line)

    def _prove_after_session_end(self, req: ZooKeeperCall, close_zxid: int) -> RequestProof:
        """Prove that `req` was served at or after `close_zxid`, where its session had ended."""
        close = self._write_by_zxid.get(close_zxid)
        if close and close.f == "close" and (req.kind == READ or call_zxid(req) > close_zxid):
            proof = RequestProof(req, close)
            proof.add_zxid_order(close, req)
            label = (
                f"{proof.name(close)} closed the session of {proof.name(req)}. Only an open "
                "session may be served."
            )
            proof.add_edge(req, close, "required", label)
            return proof
        proof = RequestProof(req)
        proof.notes.append(f"{proof.name(req)} belongs to session {req.session}.")
        proof.quote_log(self._log, close_zxid)
        proof.notes.append(
            f"From zxid {format_zxid(close_zxid)} on, that session's requests must be refused. "
            f"{proof.name(req)} was served at zxid {format_zxid(req.position)}."
        )
        if event := self._index.find_session_event(req.session, "expired"):
            proof.events.append(event)
        return proof

    # Explaining differences.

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
                return [self._explain_difference(req, difference)]
        return []

    def _explain_difference(self, req: ZooKeeperCall, difference: ReplyDifference) -> Violation:
        """Build the violation for a wrong reply, under the most specific rule that explains it."""
        position = call_zxid(req)
        touched = self._tree.last_modified
        changed = [touched[path][0] for path in difference.paths if path in touched]
        rule = REPLY_DIFFERS
        reason = ""
        causes = self._find_last_changes(req, difference)
        # Returns the sentences that say what the rule requires here, with the proof's letters.
        state_premise: Callable[[RequestProof], list[str]] | None = None

        if difference.kind == reply_diff.SEQUENCE_NUMBER:
            rule = SEQUENCE_NUMBER_WRONG
            causes = []
            created = created_path(req.result)
            if created in touched and (changed_at := touched[created][0]) < position:
                rule = SEQUENCE_NUMBER_REUSED
                # The last change may be the znode's deletion.
                last_creation = self._find_last_change(created, (CREATED,)) or changed_at
                created_at = min(last_creation, self._first_creations.get(created, changed_at))
                causes = [created_at]
                reason = f": {created} had already been created at zxid {format_zxid(created_at)}"
                state_premise = partial(self._describe_reused_name, req, created_at)
        elif path := self._find_outlived_ephemeral(difference):
            rule = EPHEMERAL_OUTLIVED_SESSION
            created_at = self._find_last_change(path, (CREATED,))
            ended_at = touched[path][0]
            causes = [created_at, ended_at]
            ended = format_zxid(ended_at)
            reason = f": {path} was ephemeral, and its session had ended at zxid {ended}"
            state_premise = partial(self._describe_ephemeral, path, created_at, ended_at)
        elif multi := self._find_partial_multi(req, difference):
            rule = MULTI_NOT_ATOMIC
            causes = [multi.position, *causes]
            status = "must be atomic"
            if multi.error is not None:
                status = "had been rejected"
                headline = "a step of a rejected transaction took effect (atomic multi)"
                rule = replace(rule, headline=headline)
            reason = (
                f": the multi at zxid {format_zxid(multi.position)}, which {status}, was partly "
                "applied"
            )
            state_premise = partial(self._describe_multi, req, multi, difference)
        elif (last := max(changed, default=0)) not in (0, position):
            reason = f"; the znode had last changed at zxid {format_zxid(last)}"

        source, origin = self._trace_value(req, difference)
        where = "as of its own zxid" if req.kind == WRITE else "as of zxid"
        message = (
            f"{format_request_origin(req)} {difference.message} {where} "
            f"{format_zxid(position)}{reason}{origin}"
        )
        if rule is SEQUENCE_NUMBER_WRONG:
            direct_proof = self._prove_wrong_number(req, difference)
        else:
            direct_proof = self._prove_wrong_existence(req, difference)
        proof = direct_proof or self._prove_difference(req, causes, source)
        if direct_proof or proof.has_cycle:
            return proof.build(rule, message)
        if state_premise:
            proof.notes += state_premise(proof)
        if rule is not SEQUENCE_NUMBER_REUSED:  # The two equal names need no replay.
            proof.notes += self._compare_with_replay(proof, req, difference)
        if source:
            proof.notes.append(
                f"Of all requests in the history, only {proof.name(source)} tried to write the "
                f"value that {proof.name(req)} saw."
            )
        return proof.build(rule, message)

    def _name_update(self, proof: RequestProof, zxid: int) -> str:
        """Name the update at a zxid, as in "A at zxid 1:5" or "the log entry at zxid 1:5"."""
        entry = self._log.entry_at(zxid)
        write = self._find_request(entry) if entry else self._write_by_zxid.get(zxid)
        name = proof.name(write) if write and proof.has_call(write) else "the log entry"
        return f"{name} at zxid {format_zxid(zxid)}"

    def _describe_reused_name(
        self, req: ZooKeeperCall, created_at: int, proof: RequestProof
    ) -> list[str]:
        return [
            f"The name {created_path(req.result)} had already been given out, by "
            f"{self._name_update(proof, created_at)}.",
            f"The parent's counter only grows, even if children are deleted. So {proof.name(req)} "
            "needed a new number, but it got the same one again.",
        ]

    def _describe_ephemeral(
        self, path: str, created_at: int, ended_at: int, proof: RequestProof
    ) -> list[str]:
        creation = f", created by {self._name_update(proof, created_at)}," if created_at else ""
        return [
            f"The znode {path}{creation} is ephemeral: it lasts only as long as its creator's "
            f"session. That session was ended by {self._name_update(proof, ended_at)}."
        ]

    def _describe_multi(
        self,
        req: ZooKeeperCall,
        multi: CommittedEntry,
        difference: ReplyDifference,
        proof: RequestProof,
    ) -> list[str]:
        subject = f"The multi ({self._name_update(proof, multi.position)})"
        if multi.error is not None:
            sentences = [f"{subject} was rejected, so none of its steps may take effect."]
        elif code := self._tree.rejections.get(multi.position):
            sentences = [
                f"{subject} has a step that must fail ({code}), so none of them may take effect."
            ]
        else:
            sentences = [f"{subject} must apply all its steps at that zxid, and none before."]
        if multi.position in difference.zxids:
            sentences.append(
                f"The metadata in the reply to {proof.name(req)} records a change at that zxid."
            )
        return sentences

    def _compare_with_replay(
        self, proof: RequestProof, req: ZooKeeperCall, difference: ReplyDifference
    ) -> list[str]:
        """Say which state `req` had to find, which updates led to it, and how its reply differs."""
        sentences = []
        changes = zip(
            _select_paths(difference), self._find_last_changes(req, difference), strict=True
        )
        for path, zxid in list(changes)[:MAX_SHOWN_CAUSES]:
            sentences.append(self._describe_znode(path, req, difference))
            if difference.kind == reply_diff.SEQUENCE_NUMBER:
                counted = "changes" if self._tree.number_by_cversion else "creations"
                sentences.append(
                    f"The next sequential child gets the count of {counted} as its number."
                )
            elif zxid:
                sentences.append(f"It was last changed by {self._name_update(proof, zxid)}.")
        sentences.append(
            f"{proof.name(req)} must agree with that state, but does not: it {difference.message}."
        )
        return sentences

    def _describe_znode(self, path: str, req: ZooKeeperCall, difference: ReplyDifference) -> str:
        """Describe the state that `req` should have found at `path`."""
        is_about_children = difference.kind == reply_diff.CHILDREN and len(difference.paths) == 1
        if difference.kind == reply_diff.SEQUENCE_NUMBER:
            path, _ = split_path(path)
            is_about_children = True
        znode = self._tree.znodes.get(path)
        if req.kind == WRITE:  # The replay has already applied it.
            changes = self._tree.last_changes
            znode = next((previous for changed, _, previous in changes if changed == path), znode)

        if znode is None:
            state = "does not exist"
        elif is_about_children:
            state = (
                f"has had {znode.cversion} changes to its children (cversion), of which "
                f"{znode.children_created} were creations"
            )
        else:
            state = f"holds {format_value(znode.data)}, at version {znode.version}"
        end = "until just before" if req.kind == WRITE else "through"
        replay = f"a correct replay of the log {end} zxid {format_zxid(req.position)}"
        if self._tree.first_misnumbered_zxid is not None:
            replay += " (in which earlier znodes keep the wrong numbers that they got)"
        return f"After {replay}, {path} {state}."

    def _prove_wrong_number(
        self, req: ZooKeeperCall, difference: ReplyDifference
    ) -> RequestProof | None:
        """Count the creations since the last sibling with a correct number, or since the start.

        Returns None if there are too many to draw, or if they alone do not give the number.
        """
        (expected,) = difference.paths
        parent, _ = split_path(expected)
        if self._tree.number_by_cversion:
            return None
        creations = self._child_creations[parent][-MAX_COUNTED_CREATIONS - 1 :]
        if (req.position, expected) not in creations:
            return None
        counted: list[QuotedLogEntry] = []
        sibling = None
        first_number = 0
        for zxid, path in reversed(creations[: creations.index((call_zxid(req), expected))]):
            write = self._write_by_zxid.get(zxid)
            if write and zxid != req.position and path in _list_numbered_paths(write):
                sibling = write
                first_number = int(path[-SEQUENCE_DIGITS:]) + 1
                break
            entry = self._log.entry_at(zxid)
            if entry is None:
                return None
            counted.insert(0, entry.quote(remark=f"counts as one child of {parent}"))
        number = int(expected[-SEQUENCE_DIGITS:])
        if first_number + len(counted) != number:
            return None

        proof = RequestProof(req, sibling)
        proof.log_entries += counted
        name = proof.name(req)
        rule = f"The children of {parent} are counted from 0, in the order of their creation."
        period = f"Before {name}"
        if sibling:
            rule += f" {proof.name(sibling)} got number {first_number - 1}."
            period = f"Between {proof.name(sibling)} and {name}"
        others = "only the log entries shown" if counted else "nothing"
        proof.notes += [
            rule,
            f"{period}, {others} created a child of {parent}.",
            f"So {name} had to get number {number}. It {difference.message}.",
        ]
        return proof

    def _prove_wrong_existence(
        self, req: ZooKeeperCall, difference: ReplyDifference
    ) -> RequestProof | None:
        """Return the cycle for a reply that missed the creation or removal of a znode, or None."""
        if difference.kind == reply_diff.SEQUENCE_NUMBER:
            return None
        own_zxid = req.position if req.kind == WRITE else None
        for path in _select_paths(difference):
            is_found = observe_existence(req, path)
            changed_at = self._find_last_change(path, (CREATED, DELETED), own_zxid)
            write = self._write_by_zxid.get(changed_at)
            if is_found is None or write is None or not write.is_ok:
                continue
            if write.f == "close" and is_found:
                create = self._write_by_zxid.get(self._find_last_change(path, (CREATED,), own_zxid))
                if not create or create.session != write.session:
                    continue
                if not find_existence_effect(create, path):
                    continue
                proof = RequestProof(req, write, create)
                evidence = [create]
                effect = (
                    f"{proof.name(create)} created {path} to last only as long as its session "
                    f"(ephemeral). {proof.name(write)} closed that session, which removes {path}."
                )
            elif find_existence_effect(write, path) == (not is_found):
                proof = RequestProof(req, write)
                evidence = []
                effect = f"{proof.name(write)} {'deleted' if is_found else 'created'} {path}."
            else:
                continue
            proof.add_zxid_order(write, req)
            seen = "still found it" if is_found else "did not find it"
            proof.add_edge(req, write, "rw", f"{effect} {proof.name(req)} {seen}.", evidence)
            proof.notes.append(
                f"Between {proof.name(write)} and {proof.name(req)}, nothing in the log "
                f"{'created' if is_found else 'deleted'} {path}."
            )
            return proof
        return None

    def _prove_difference(
        self, req: ZooKeeperCall, causes: Sequence[int], source: ZooKeeperCall | None
    ) -> RequestProof:
        """Show a wrong reply with the updates that it contradicts.

        Args:
            req: The request that got the reply.
            causes: The zxids of the updates. One that no request made is quoted from the log.
            source: The write of the value that the reply wrongly contains, if that is known.
        """
        shown = [zxid for zxid in dict.fromkeys(causes) if zxid][:MAX_SHOWN_CAUSES]
        writes = [self._write_by_zxid[zxid] for zxid in shown if zxid in self._write_by_zxid]
        modified = _find_modification_zxid(req)
        if len(shown) == 1 and writes and modified and _overwrote(writes[0], req, modified):
            proof = RequestProof(req, writes[0])
            proof.add_zxid_order(writes[0], req)
            label = (
                f"{proof.name(writes[0])} changed {req.path}, but {proof.name(req)} returned the "
                f"older version from zxid {format_zxid(modified)}."
            )
            proof.add_edge(req, writes[0], "rw", label)
            return proof
        proof = RequestProof(req, *writes, source)
        if len(shown) == 1 and writes and source and self._replaced(writes[0], source, req):
            (write,) = writes
            proof.add_zxid_order(write, req)
            label = (
                f"{proof.name(req)} saw the value of {proof.name(source)}, from zxid "
                f"{format_zxid(source.position)}. {proof.name(write)} replaced it afterward."
            )
            proof.add_edge(req, write, "rw", label, [source])
            proof.notes.append(f"No request but {proof.name(source)} tried to write that value.")
            return proof
        proof.quote_log(self._log, *(zxid for zxid in shown if zxid not in self._write_by_zxid))
        return proof

    def _replaced(self, write: ZooKeeperCall, source: ZooKeeperCall, read: ZooKeeperCall) -> bool:
        """Return whether `write` changed the znode of `read` between `source` and `read`."""
        changes = self._tree.changes_for(read.path or "", DATA_EVENTS)
        written_at = call_zxid(source)
        is_applied = source.is_ok and bool(changes.kinds_between(written_at - 1, written_at))
        return is_applied and _overwrote(write, read, written_at)

    def _find_last_changes(self, req: ZooKeeperCall, difference: ReplyDifference) -> list[int]:
        """Return the zxids of the last updates before `req` to what `difference` is about."""
        kinds: tuple[str, ...] = DATA_EVENTS
        if difference.kind == reply_diff.CHILDREN and len(difference.paths) == 1:
            kinds = (*DATA_EVENTS, CHILD)
        own_zxid = req.position if req.kind == WRITE else None
        return [self._find_last_change(path, kinds, own_zxid) for path in _select_paths(difference)]

    def _find_last_change(
        self, path: str, kinds: Sequence[str], ignored_zxid: int | None = None
    ) -> int:
        """Return the zxid of the last replayed change to `path` of one of these kinds, or 0."""
        changes = self._tree.changes.get(path, [])
        last_modified, _ = self._tree.last_modified.get(path, (0, ""))
        if last_modified > (changes[-1][0] if changes else 0):  # It was adopted from a reply.
            return 0 if last_modified == ignored_zxid else last_modified
        for zxid, kind in reversed(changes):
            if kind in kinds and zxid != ignored_zxid:
                return zxid
        return 0

    def _trace_value(
        self, req: ZooKeeperCall, difference: ReplyDifference
    ) -> tuple[ZooKeeperCall | None, str]:
        """Return the only write of the data that a read wrongly saw, and a clause that names it."""
        if difference.kind != reply_diff.DATA:
            return None, ""
        value = req.result[0] if req.f == "getData" else req.observed_value
        writers = self._writers_by_value.get(value_key(value), ())
        if value is None or len(writers) != 1:
            return None, ""
        write, path = writers[0]
        origin = f"; {format_value(value)} comes from "
        if path != req.path:
            origin += f"another znode, {path}"
        elif write.is_failed:
            origin += "a write that was rejected"
        elif call_zxid(write) > call_zxid(req):
            origin += f"a later write, at zxid {format_zxid(write.position)}"
        elif write.position is None:
            origin += "a write that got no reply"
        else:
            origin += f"an earlier write, at zxid {format_zxid(write.position)}"
        return write, origin

    @cached_property
    def _writers_by_value(self) -> dict[Hashable, list[tuple[ZooKeeperCall, str]]]:
        """The requests that tried to write each value, with the path of their znode."""
        placed = {req.invoke_line: req for req in self._index.writes}
        writers: dict[Hashable, list[tuple[ZooKeeperCall, str]]] = {}
        for req in self._index.requests:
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

    def _find_outlived_ephemeral(self, difference: ReplyDifference) -> str | None:
        """Return the path of an ephemeral znode that a reply shows after its session had ended.

        Returns None if `difference` involves no such znode.
        """
        if difference.is_about_absence:
            return None
        absent = (path for path in difference.paths if path not in self._tree.znodes)
        touched = self._tree.last_modified
        return next((p for p in absent if p in touched and touched[p][1] == "closeSession"), None)

    def _find_partial_multi(
        self, req: ZooKeeperCall, difference: ReplyDifference
    ) -> CommittedEntry | None:
        """Find a ZooKeeper transaction (multi) that appears to be only partly applied.

        `difference` says how the reply to `req` differs from the expected reply. The result is the
        log entry of a transaction whose partial application would explain the difference, or None.

        Every change of a transaction carries the transaction's zxid. A znode's Stat therefore
        reveals whether any of the changes took effect.
        """
        position = call_zxid(req)
        reported = difference.zxids
        for zxid in reported:
            entry = self._multis.get(zxid) or (
                self._log.entry_at(zxid) if zxid > position else None
            )
            if entry and entry.type == "multi" and (entry.error is not None or zxid > position):
                return entry

        for path in difference.paths:
            last, type_ = self._tree.last_modified.get(path, (0, ""))
            rejected = self._rejected_multi_by_path.get(path, 0)
            is_own = rejected == position  # The multi itself failed with the wrong error.
            if rejected > last and not reported and not is_own:
                return self._multis[rejected]
            if type_ == "multi" and (reported or req.kind != WRITE):  # Otherwise no Stat shows it.
                named = update_paths(type_, self._multis[last].value)
                if (
                    last not in reported
                    or sum(path in (other, split_path(other)[0]) for other in named) > 1
                ):
                    return self._multis[last]
        return None


def _format_after_session_end(subject: str, position: int, close_zxid: int) -> str:
    """Format "<subject> zxid <position>, though its session had ended at zxid <close_zxid>"."""
    return (
        f"{subject} zxid {format_zxid(position)}, though its session had ended at zxid "
        f"{format_zxid(close_zxid)}"
    )


def _list_numbered_paths(write: ZooKeeperCall) -> list[str | None]:
    """Return the names that the reply to a write gives its sequential znodes."""
    steps = zip_sub_op_results(*write.update, write.result if write.is_ok else None)
    return [
        created_path(result)
        for type_, args, result in steps
        if type_ == "create" and "s" in create_flags(args)
    ]


def _select_paths(difference: ReplyDifference) -> list[str]:
    """Return the paths that a difference's message is about. Of a listing, that is one child."""
    if difference.kind == reply_diff.CHILDREN and len(difference.paths) > 1:
        return [difference.paths[1]]
    return list(dict.fromkeys(difference.paths))


def _find_modification_zxid(req: ZooKeeperCall) -> int | None:
    """Return the zxid at which a read's reply says that its znode's data last changed, or None."""
    if req.kind != READ or req.f not in ("exists", "getData", "getChildren"):
        return None
    stat = req.result[1] if is_list(req.result, 2) else req.result
    return as_int(stat.get("mzxid")) if isinstance(stat, dict) else None


def _overwrote(write: ZooKeeperCall, read: ZooKeeperCall, modified: int) -> bool:
    """Return whether `write` changed the znode that `read` read, after the zxid `modified`."""
    paths = [args[0] for type_, args in list_sub_ops(*write.update) if type_ != "check"]
    return write.is_ok and read.path in paths and modified < call_zxid(write) <= call_zxid(read)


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
