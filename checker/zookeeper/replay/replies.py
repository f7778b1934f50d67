"""Z3: Prove that a reply differs from the tree that the log produces."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.checker.base.op_queries import as_int, call_zxid, is_list
from weaklink.checker.base.violation import Violation
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.zookeeper import reply_diff
from weaklink.checker.zookeeper.existence import find_existence_effect, observe_existence
from weaklink.checker.zookeeper.replay.multis import diagnose_multi
from weaklink.checker.zookeeper.replay.sequence_numbers import diagnose_number, prove_wrong_number
from weaklink.checker.zookeeper.replay.sessions import diagnose_ephemeral
from weaklink.checker.zookeeper.replay.state import ReplayState, ReplyDiagnosis, select_paths
from weaklink.checker.zookeeper.reply_diff import ReplyDifference
from weaklink.checker.zookeeper.request import READ, WRITE, ZooKeeperCall, format_request_origin
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.tree_model import (
    CREATED,
    DATA_EVENTS,
    DELETED,
    list_sub_ops,
    split_path,
)
from weaklink.harness.history.formatting import format_value, format_zxid
from weaklink.harness.history.values import value_key

MAX_SHOWN_CAUSES = 3  # Related requests to plot with a wrong reply.


def explain_difference(
    replay: ReplayState, req: ZooKeeperCall, difference: ReplyDifference
) -> Violation:
    """Build the violation for a wrong reply, under the most specific rule that explains it."""
    diagnosis = (
        diagnose_number(replay, req, difference)
        or diagnose_ephemeral(replay, difference)
        or diagnose_multi(replay, req, difference)
        or _diagnose_other_difference(replay, req, difference)
    )
    rule = diagnosis.rule
    source, origin = _trace_value(replay, req, difference)
    where = "as of its own zxid" if req.kind == WRITE else "as of zxid"
    message = (
        f"{format_request_origin(req)} {difference.message} {where} "
        f"{format_zxid(req.position)}{diagnosis.reason}{origin}"
    )
    if rule is FindingCode.SEQUENCE_NUMBER_WRONG.rule:
        direct_proof = prove_wrong_number(replay, req, difference)
    else:
        direct_proof = _prove_wrong_existence(replay, req, difference)
    proof = direct_proof or _prove_difference(replay, req, diagnosis.causes, source)
    if direct_proof or proof.has_cycle:
        return proof.build(rule, message)
    if diagnosis.state_premise:
        proof.notes += diagnosis.state_premise(proof)
    if rule is not FindingCode.SEQUENCE_NUMBER_REUSED.rule:  # The two equal names need no replay.
        proof.notes += _compare_with_replay(replay, proof, req, difference)
    if source:
        proof.notes.append(
            f"Of all requests in the history, only {proof.name(source)} tried to write the "
            f"value that {proof.name(req)} saw."
        )
    return proof.build(rule, message)


def _diagnose_other_difference(
    replay: ReplayState, req: ZooKeeperCall, difference: ReplyDifference
) -> ReplyDiagnosis:
    touched = replay.tree.last_modified
    last = max((touched[path][0] for path in difference.paths if path in touched), default=0)
    reason = ""
    if last not in (0, call_zxid(req)):
        reason = f"; the znode had last changed at zxid {format_zxid(last)}"
    return ReplyDiagnosis(
        FindingCode.REPLY_DIFFERS_FROM_LOG.rule, replay.find_last_changes(req, difference), reason
    )


def _compare_with_replay(
    replay: ReplayState, proof: RequestProof, req: ZooKeeperCall, difference: ReplyDifference
) -> list[str]:
    """Say which state `req` had to find, which updates led to it, and how its reply differs."""
    sentences = []
    changes = zip(select_paths(difference), replay.find_last_changes(req, difference), strict=True)
    for path, zxid in list(changes)[:MAX_SHOWN_CAUSES]:
        sentences.append(_describe_znode(replay, path, req, difference))
        if difference.kind == reply_diff.SEQUENCE_NUMBER:
            counted = "changes" if replay.tree.number_by_cversion else "creations"
            sentences.append(
                f"The next sequential child gets the count of {counted} as its number."
            )
        elif zxid:
            sentences.append(f"It was last changed by {replay.name_update(proof, zxid)}.")
    sentences.append(
        f"{proof.name(req)} must agree with that state, but does not: it {difference.message}."
    )
    return sentences


def _describe_znode(
    replay: ReplayState, path: str, req: ZooKeeperCall, difference: ReplyDifference
) -> str:
    """Describe the state that `req` should have found at `path`."""
    is_about_children = difference.kind == reply_diff.CHILDREN and len(difference.paths) == 1
    if difference.kind == reply_diff.SEQUENCE_NUMBER:
        path, _ = split_path(path)
        is_about_children = True
    znode = replay.tree.znodes.get(path)
    if req.kind == WRITE:  # The replay has already applied it.
        changes = replay.tree.last_changes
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
    basis = f"a correct replay of the log {end} zxid {format_zxid(req.position)}"
    if replay.tree.first_misnumbered_zxid is not None:
        basis += " (in which earlier znodes keep the wrong numbers that they got)"
    return f"After {basis}, {path} {state}."


def _prove_wrong_existence(
    replay: ReplayState, req: ZooKeeperCall, difference: ReplyDifference
) -> RequestProof | None:
    """Return the cycle for a reply that missed the creation or removal of a znode, or None."""
    if difference.kind == reply_diff.SEQUENCE_NUMBER:
        return None
    own_zxid = req.position if req.kind == WRITE else None
    for path in select_paths(difference):
        is_found = observe_existence(req, path)
        changed_at = replay.find_last_change(path, (CREATED, DELETED), own_zxid)
        write = replay.write_by_zxid.get(changed_at)
        if is_found is None or write is None or not write.is_ok:
            continue
        if write.f == "close" and is_found:
            create = replay.write_by_zxid.get(replay.find_last_change(path, (CREATED,), own_zxid))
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
    replay: ReplayState, req: ZooKeeperCall, causes: Sequence[int], source: ZooKeeperCall | None
) -> RequestProof:
    """Show a wrong reply with the updates that it contradicts.

    Args:
        replay: The replay, up to that reply.
        req: The request that got the reply.
        causes: The zxids of the updates. One that no request made is quoted from the log.
        source: The write of the value that the reply wrongly contains, if that is known.
    """
    shown = [zxid for zxid in dict.fromkeys(causes) if zxid][:MAX_SHOWN_CAUSES]
    writes = [replay.write_by_zxid[zxid] for zxid in shown if zxid in replay.write_by_zxid]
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
    if len(shown) == 1 and writes and source and _replaced(replay, writes[0], source, req):
        (write,) = writes
        proof.add_zxid_order(write, req)
        label = (
            f"{proof.name(req)} saw the value of {proof.name(source)}, from zxid "
            f"{format_zxid(source.position)}. {proof.name(write)} replaced it afterward."
        )
        proof.add_edge(req, write, "rw", label, [source])
        proof.notes.append(f"No request but {proof.name(source)} tried to write that value.")
        return proof
    proof.quote_log(replay.log, *(zxid for zxid in shown if zxid not in replay.write_by_zxid))
    return proof


def _replaced(
    replay: ReplayState, write: ZooKeeperCall, source: ZooKeeperCall, read: ZooKeeperCall
) -> bool:
    """Return whether `write` changed the znode of `read` between `source` and `read`."""
    changes = replay.tree.changes_for(read.path or "", DATA_EVENTS)
    written_at = call_zxid(source)
    is_applied = source.is_ok and bool(changes.kinds_between(written_at - 1, written_at))
    return is_applied and _overwrote(write, read, written_at)


def _trace_value(
    replay: ReplayState, req: ZooKeeperCall, difference: ReplyDifference
) -> tuple[ZooKeeperCall | None, str]:
    """Return the only write of the data that a read wrongly saw, and a clause that names it."""
    if difference.kind != reply_diff.DATA:
        return None, ""
    value = req.result[0] if req.f == "getData" else req.observed_value
    writers = replay.writers_by_value.get(value_key(value), ())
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
