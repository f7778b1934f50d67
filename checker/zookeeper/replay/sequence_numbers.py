"""Z10: A sequential znode gets the next number of its parent, which never repeats."""

from __future__ import annotations

from functools import partial

from weaklink.checker.base.op_queries import call_zxid
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.exhibits import QuotedLogEntry
from weaklink.checker.zookeeper import reply_diff
from weaklink.checker.zookeeper.replay.state import ReplayState, ReplyDiagnosis
from weaklink.checker.zookeeper.reply_diff import ReplyDifference, created_path, zip_sub_op_results
from weaklink.checker.zookeeper.request import ZooKeeperCall
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.tree_model import CREATED, SEQUENCE_DIGITS, create_flags, split_path
from weaklink.harness.history.formatting import format_zxid

MAX_COUNTED_CREATIONS = 8  # Log entries to plot with a wrong sequence number.


def diagnose_number(
    replay: ReplayState, req: ZooKeeperCall, difference: ReplyDifference
) -> ReplyDiagnosis | None:
    """Explain a reply with a wrong or reused sequence number. For any other, return None."""
    if difference.kind != reply_diff.SEQUENCE_NUMBER:
        return None
    created = created_path(req.result)
    touched = replay.tree.last_modified
    if created not in touched or (changed_at := touched[created][0]) >= call_zxid(req):
        return ReplyDiagnosis(FindingCode.SEQUENCE_NUMBER_WRONG.rule)
    # The last change may be the znode's deletion.
    last_creation = replay.find_last_change(created, (CREATED,)) or changed_at
    created_at = min(last_creation, replay.first_creations.get(created, changed_at))
    return ReplyDiagnosis(
        FindingCode.SEQUENCE_NUMBER_REUSED.rule,
        [created_at],
        f": {created} had already been created at zxid {format_zxid(created_at)}",
        partial(_describe_reused_name, replay, req, created_at),
    )


def _describe_reused_name(
    replay: ReplayState, req: ZooKeeperCall, created_at: int, proof: RequestProof
) -> list[str]:
    return [
        f"The name {created_path(req.result)} had already been given out, by "
        f"{replay.name_update(proof, created_at)}.",
        f"The parent's counter only grows, even if children are deleted. So {proof.name(req)} "
        "needed a new number, but it got the same one again.",
    ]


def prove_wrong_number(
    replay: ReplayState, req: ZooKeeperCall, difference: ReplyDifference
) -> RequestProof | None:
    """Count the creations since the last sibling with a correct number, or since the start.

    Returns None if there are too many to draw, or if they alone do not give the number.
    """
    (expected,) = difference.paths
    parent, _ = split_path(expected)
    if replay.tree.number_by_cversion:
        return None
    creations = replay.child_creations[parent][-MAX_COUNTED_CREATIONS - 1 :]
    if (req.position, expected) not in creations:
        return None
    counted: list[QuotedLogEntry] = []
    sibling = None
    first_number = 0
    for zxid, path in reversed(creations[: creations.index((call_zxid(req), expected))]):
        write = replay.write_by_zxid.get(zxid)
        if write and zxid != req.position and path in _list_numbered_paths(write):
            sibling = write
            first_number = int(path[-SEQUENCE_DIGITS:]) + 1
            break
        entry = replay.log.entry_at(zxid)
        if entry is None:
            return None
        counted.insert(0, entry.quote(remark=f"counts as one child of {parent}"))
    number = int(expected[-SEQUENCE_DIGITS:])
    if first_number + len(counted) != number:
        return None

    proof = RequestProof(req, sibling)
    proof.exhibits += counted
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


def _list_numbered_paths(write: ZooKeeperCall) -> list[str | None]:
    """Return the names that the reply to a write gives its sequential znodes."""
    steps = zip_sub_op_results(*write.update, write.result if write.is_ok else None)
    return [
        created_path(result)
        for type_, args, result in steps
        if type_ == "create" and "s" in create_flags(args)
    ]
