"""Z11: A multi is atomic, and has a single zxid."""

from __future__ import annotations

from functools import partial

from weaklink.checker.base.op_queries import call_zxid
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.zookeeper.committed_log import CommittedEntry
from weaklink.checker.zookeeper.replay.state import ReplayState, ReplyDiagnosis
from weaklink.checker.zookeeper.reply_diff import ReplyDifference
from weaklink.checker.zookeeper.request import WRITE, ZooKeeperCall
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.tree_model import split_path, update_paths
from weaklink.harness.history.formatting import format_zxid


def diagnose_multi(
    replay: ReplayState, req: ZooKeeperCall, difference: ReplyDifference
) -> ReplyDiagnosis | None:
    """Explain a wrong reply by a multi that was only partly applied, or return None."""
    multi = _find_partial_multi(replay, req, difference)
    if multi is None:
        return None
    rule = FindingCode.MULTI_NOT_ATOMIC.rule
    status = "must be atomic"
    if multi.error is not None:
        status = "had been rejected"
        headline = "a step of a rejected transaction took effect (atomic multi)"
        rule = rule.reword(headline=headline)
    return ReplyDiagnosis(
        rule,
        [multi.position, *replay.find_last_changes(req, difference)],
        f": the multi at zxid {format_zxid(multi.position)}, which {status}, was partly applied",
        partial(_describe_multi, replay, req, multi, difference),
    )


def _find_partial_multi(
    replay: ReplayState, req: ZooKeeperCall, difference: ReplyDifference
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
        entry = replay.multis.get(zxid) or (replay.log.entry_at(zxid) if zxid > position else None)
        if entry and entry.type == "multi" and (entry.error is not None or zxid > position):
            return entry

    for path in difference.paths:
        last, type_ = replay.tree.last_modified.get(path, (0, ""))
        rejected = replay.rejected_multi_by_path.get(path, 0)
        is_own = rejected == position  # The multi itself failed with the wrong error.
        if rejected > last and not reported and not is_own:
            return replay.multis[rejected]
        if type_ == "multi" and (reported or req.kind != WRITE):  # Otherwise no Stat shows it.
            named = update_paths(type_, replay.multis[last].value)
            if (
                last not in reported
                or sum(path in (other, split_path(other)[0]) for other in named) > 1
            ):
                return replay.multis[last]
    return None


def _describe_multi(
    replay: ReplayState,
    req: ZooKeeperCall,
    multi: CommittedEntry,
    difference: ReplyDifference,
    proof: RequestProof,
) -> list[str]:
    subject = f"The multi ({replay.name_update(proof, multi.position)})"
    if multi.error is not None:
        sentences = [f"{subject} was rejected, so none of its steps may take effect."]
    elif code := replay.tree.rejections.get(multi.position):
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
