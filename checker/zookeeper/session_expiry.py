"""Check that no session expires within its timeout of a sign of life (part of rule Z9).

The leader expires a session, so a request is a sign of life only if the leader heard of it in time.

- A write that precedes the expiry in the log always is. The leader that logged it heard from the
  client after its invocation, and a new leader restarts every timeout.
- A server answers a read or a sync without telling the leader, and reports the session later. It
  has half of the timeout for that, and more on a slow link. Apache ZooKeeper reports within a
  quarter, and the bundled system within a sixth. Such a request therefore counts if:

  1. the server answered the session again after that period, so it had not stalled or crashed;
  2. the server could reach the leader until that answer;
  3. the leader could not have decided the expiry before that answer. The history shows only when
     an expiry was committed, which may be much later.

The leader measures time by its own clock, so no request counts from before a jump of that clock.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from operator import attrgetter

from weaklink.checker.base.op_queries import call_zxid, group_by, index_first_at_least, running_max
from weaklink.checker.base.violation import Violation
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.zookeeper.committed_log import CommittedEntry
from weaklink.checker.zookeeper.leader_contact import LeaderContact
from weaklink.checker.zookeeper.request import WRITE, ZooKeeperCall, format_request_origin
from weaklink.checker.zookeeper.request_proof import RequestProof
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex
from weaklink.harness.base.durations import MS, Nanos, format_duration
from weaklink.harness.history.formatting import format_zxid

_call_time = attrgetter("call_time")


def find_early_expirations(
    index: ZooKeeperHistoryIndex, close_zxids: Mapping[str, int]
) -> Iterator[Violation]:
    """Yield a violation for each ZooKeeper session that expired before its timeout.

    A session had expired by the time of the first reply whose zxid is at or after its end.

    Args:
        index: The history's requests and log. The log has each session's timeout, and whether the
            session expired or was closed.
        close_zxids: The zxid at which each session ended.
    """
    log = index.log
    expiries = {
        session: end
        for session, zxid in close_zxids.items()
        if (end := log.entry_at(zxid)) and end.expired is True and session in log.timeouts_ms
    }
    if not expiries:
        return

    first_reply = index_first_at_least(index.with_zxid, call_zxid)
    signs = _SignsOfLife(index)
    for session, expiry in expiries.items():
        reply = first_reply(expiry.position)
        if reply is None:
            continue
        timeout = log.timeouts_ms[session] * MS
        sign = signs.find_last(session, timeout, expiry, reply.return_time)
        if sign is None or reply.return_time >= sign.call_time + timeout:
            continue

        outcome = "applied"
        if sign.kind != WRITE:
            outcome = "answered while that server could reach the leader"
        message = (
            f"session {session} expired before its timeout of {format_duration(timeout)}: "
            f"it had expired (at zxid {format_zxid(expiry.position)}) by the time "
            f"{format_request_origin(reply)} was answered from zxid "
            f"{format_zxid(reply.position)}, only "
            f"{format_duration(reply.return_time - sign.call_time)} after the session had sent "
            f"{format_request_origin(sign)}, which was {outcome}"
        )
        proof = RequestProof(reply, sign)
        proof.notes.append(
            f"{proof.name(sign)} belongs to session {session}, which may expire only after "
            f"{format_duration(timeout)} without a request."
        )
        proof.quote_log(log, expiry.position)
        proof.notes.append(
            f"{proof.name(reply)} saw a state that includes that expiry, and finished only "
            f"{format_duration(reply.return_time - sign.call_time)} after {proof.name(sign)} began."
        )
        if event := index.find_session_event(session, "expired"):
            proof.events.append(event)
        yield proof.build(FindingCode.SESSION_EXPIRED_EARLY.rule, message)


class _SignsOfLife:
    """Finds the requests of which a leader must have heard before it expired their session."""

    def __init__(self, index: ZooKeeperHistoryIndex) -> None:
        self._contact = LeaderContact(index)
        self._requests = group_by(sorted(index.with_zxid, key=_call_time), lambda req: req.session)
        self._writes = index.writes
        self._latest_writes = running_max(index.writes, _call_time)

    def find_last(
        self, session: str, timeout: Nanos, expiry: CommittedEntry, expired_by: Nanos
    ) -> ZooKeeperCall | None:
        """Return the last sign of life of a session that had expired by the time `expired_by`."""
        clock_jump = self._contact.find_last_clock_jump(expiry, expired_by)
        requests = [
            req
            for req in self._requests.get(session, ())
            if call_zxid(req) < expiry.position and req.call_time > clock_jump
        ]
        earliest_decision = self._find_earliest_proposal(expiry)
        last_sign = None
        for req in requests:
            is_sign = req.kind == WRITE or self._was_reported(
                req, requests, timeout, expiry, earliest_decision
            )
            if is_sign:
                last_sign = req
            # After a fault, the session may have been opened for an operation that timed out.
            opened_session = req.seq == 1 and self._contact.is_before_faults(req.return_time)
            if is_sign or opened_session:
                earliest_decision = max(earliest_decision, req.call_time + timeout)
        return last_sign

    def _find_earliest_proposal(self, expiry: CommittedEntry) -> Nanos:
        """Return the latest invocation of any write that precedes `expiry` in the log, or 0."""
        count = bisect_left(self._writes, expiry.position, key=call_zxid)
        return self._latest_writes[count - 1].call_time if count else 0

    def _was_reported(
        self,
        read: ZooKeeperCall,
        requests: Sequence[ZooKeeperCall],
        timeout: Nanos,
        expiry: CommittedEntry,
        deadline: Nanos,
    ) -> bool:
        """Return whether the leader must have heard of a read or a sync before `deadline`.

        `requests` are the answered requests of its session, in the order of their invocations.
        """
        delay = self._contact.find_link_delay(read, deadline, expiry)
        # A delay holds up both the report, and the heartbeat that tells a server where to send it.
        reported_by = read.return_time + timeout // 2 + 2 * delay
        i = bisect_left(requests, reported_by, key=_call_time)
        if i == len(requests):
            return False
        later = requests[i]
        return (
            later.node == read.node
            and later.return_time < deadline
            and self._contact.could_reach_leader(read, later.return_time, expiry)
        )
