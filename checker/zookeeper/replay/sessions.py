"""Z9: A session's requests and ephemeral znodes end with it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial

from weaklink.checker.base.op_queries import call_zxid
from weaklink.checker.base.violation import Violation
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.zookeeper.committed_log import CommittedEntry
from weaklink.checker.zookeeper.replay.state import ReplayState, ReplyDiagnosis
from weaklink.checker.zookeeper.reply_diff import ReplyDifference
from weaklink.checker.zookeeper.request import (
    READ,
    ZooKeeperCall,
    format_request_origin,
    last_completion_line,
)
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.tree_model import CREATED, update_paths
from weaklink.harness.history.formatting import format_zxid


def find_late_reads(replay: ReplayState, reads: Iterable[ZooKeeperCall]) -> Iterator[Violation]:
    """Yield a violation for each read that was served after its session had ended."""
    for req in reads:
        if req.session not in replay.close_zxids:
            continue
        ended = replay.close_zxids[req.session]
        if call_zxid(req) >= ended:
            message = _format_after_session_end(
                f"{format_request_origin(req)} was answered from", call_zxid(req), ended
            )
            proof = _prove_after_session_end(replay, req, ended)
            yield proof.build(FindingCode.REQUEST_AFTER_SESSION_END.rule, message)


def explain_late_update(
    replay: ReplayState, entry: CommittedEntry, req: ZooKeeperCall | None, close_zxid: int
) -> Violation:
    """Build the violation for a logged update that was applied after its session was closed.

    `req` is the request that created `entry`, if the history has it. `close_zxid` is the zxid
    at which the session ended.
    """
    update = " ".join((entry.type, *update_paths(entry.type, entry.value)))
    subject = f"{update} of session {entry.session}" if req is None else format_request_origin(req)
    message = _format_after_session_end(f"{subject} was applied at", entry.position, close_zxid)
    last = req or replay.last_by_session.get(entry.session or "")
    if req:
        proof = _prove_after_session_end(replay, req, close_zxid)
    else:
        proof = RequestProof(None)
        proof.quote_log(replay.log, close_zxid, entry.position)
        proof.notes.append(
            f"From zxid {format_zxid(close_zxid)} on, the requests of session {entry.session} "
            f"must be refused. The one at zxid {format_zxid(entry.position)} was applied."
        )
    line = last_completion_line(last) if last else 0
    return proof.build(FindingCode.REQUEST_AFTER_SESSION_END.rule, message, detected_at=line)


def _prove_after_session_end(
    replay: ReplayState, req: ZooKeeperCall, close_zxid: int
) -> RequestProof:
    """Prove that `req` was served at or after `close_zxid`, where its session had ended."""
    close = replay.write_by_zxid.get(close_zxid)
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
    proof.quote_log(replay.log, close_zxid)
    proof.notes.append(
        f"From zxid {format_zxid(close_zxid)} on, that session's requests must be refused. "
        f"{proof.name(req)} was served at zxid {format_zxid(req.position)}."
    )
    if event := replay.index.find_session_event(req.session, "expired"):
        proof.events.append(event)
    return proof


def _format_after_session_end(subject: str, position: int, close_zxid: int) -> str:
    """Format "<subject> zxid <position>, though its session had ended at zxid <close_zxid>"."""
    return (
        f"{subject} zxid {format_zxid(position)}, though its session had ended at zxid "
        f"{format_zxid(close_zxid)}"
    )


def diagnose_ephemeral(replay: ReplayState, difference: ReplyDifference) -> ReplyDiagnosis | None:
    """Explain a wrong reply by an ephemeral znode that outlived its session, or return None."""
    path = _find_outlived_ephemeral(replay, difference)
    if not path:
        return None
    created_at = replay.find_last_change(path, (CREATED,))
    ended_at, _ = replay.tree.last_modified[path]
    return ReplyDiagnosis(
        FindingCode.EPHEMERAL_OUTLIVED_SESSION.rule,
        [created_at, ended_at],
        f": {path} was ephemeral, and its session had ended at zxid {format_zxid(ended_at)}",
        partial(_describe_ephemeral, replay, path, created_at, ended_at),
    )


def _find_outlived_ephemeral(replay: ReplayState, difference: ReplyDifference) -> str | None:
    """Return the path of an ephemeral znode that a reply shows after its session had ended.

    Returns None if `difference` involves no such znode.
    """
    if difference.is_about_absence:
        return None
    absent = (path for path in difference.paths if path not in replay.tree.znodes)
    touched = replay.tree.last_modified
    return next((p for p in absent if p in touched and touched[p][1] == "closeSession"), None)


def _describe_ephemeral(
    replay: ReplayState, path: str, created_at: int, ended_at: int, proof: RequestProof
) -> list[str]:
    creation = f", created by {replay.name_update(proof, created_at)}," if created_at else ""
    return [
        f"The znode {path}{creation} is ephemeral: it lasts only as long as its creator's "
        f"session. That session was ended by {replay.name_update(proof, ended_at)}."
    ]
