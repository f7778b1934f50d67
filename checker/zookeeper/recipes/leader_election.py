"""Check leader election: at most one client leads, as shown by tokens at a fenced register.

A leader's fencing token is the czxid of its znode. Rules T1 to T4 of a fenced lock apply (see
`lock`), and two more:

- L1: Tokens increase in the order of the zxids at which each leader found its znode first in line.
  A candidate that is older than a leader cannot lead after it.
- L2: A leader stops as soon as it learns that its session has ended. No accepted write belongs to a
  different session than the leader's znode, because a client opens a new session only after it
  knows that the old one has ended.

The history does not show when a crashed or paused leader stops leading. For such a leader, the
checker reports the time from its last activity to the next election.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from msgspec import UNSET

from weaklink.checker.base.op_queries import call_zxid, find_regressions
from weaklink.checker.base.proof_builder import ProofBuilder
from weaklink.checker.base.violation import Violation, format_at_zxid, format_process
from weaklink.checker.interface import CheckBudget, CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.zookeeper.recipes import lock
from weaklink.checker.zookeeper.recipes.tenures import (
    LEADER_VOCABULARY,
    TenureSequence,
    group_by_lock,
    parse_tenures,
)
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call, History


class LeaderElectionChecker:
    """Checks rules T1 to T4, L1 and L2 for the leader election recipe."""

    name = "leader"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that at most one client led at a time, and that no former leader's write succeeded.

        The verdict is unknown if no leader was elected or wrote, or if tokens or zxids are missing.
        The result's `data` counts the leaders that were elected, resigned, died or stopped after
        losing their session, and the accepted and fenced writes. `vacant_ns` has the count, median
        and maximum of the periods without a leader.
        """
        elected = parse_tenures(history, LEADER_VOCABULARY)
        gaps = sorted(
            gap for terms in group_by_lock(elected) for gap in _leaderless_durations(terms)
        )
        data = {
            "elected": len(elected),
            "resigned": sum(term.release_zxid is not None for term in elected),
            "crashed": sum(term.holder_crashed for term in elected),
            "stopped": sum(any(map(_failed_as_non_leader, term.writes)) for term in elected),
            **lock.count_writes(elected),
            "vacant_ns": {
                "count": len(gaps),
                "p50": gaps[len(gaps) // 2] if gaps else None,
                "longest": gaps[-1] if gaps else None,
            },
        }
        rules = (
            lock.find_reused_tokens,
            lock.find_token_regressions,
            _find_older_leaders,
            lock.find_concurrent_holders,
            lock.find_stale_writes,
            _find_writes_after_expiry,
        )
        return lock.check_tenures(history, elected, LEADER_VOCABULARY, rules, data)


def _find_older_leaders(terms: TenureSequence) -> Iterator[Violation]:
    """Yield a violation for each leader whose fencing token is below an earlier one's.

    This is rule L1: candidates must lead in the order of their tokens. `terms` has one item for
    each period of leadership. Two elections at the same zxid are reported too, because only the
    candidate with the lower token can have been first in line.
    """
    with_zxid = [term for term in terms if term.acquire.position is not None]
    with_zxid.sort(key=lambda term: (call_zxid(term.acquire), -term.token))
    for new, old in find_regressions(with_zxid, lambda term: term.token):
        first = new.acquire
        second = old.acquire
        high = format_zxid(new.token)
        low = format_zxid(old.token)
        message = (
            f"{format_process(second)} was elected {format_at_zxid(second)} with token {low}, "
            f"although {format_process(first)} had been elected at zxid "
            f"{format_zxid(first.position)} with the newer token {high}; the older candidate must "
            "lead first"
        )
        proof = ProofBuilder(second, first)
        if first.position == second.position:
            objection = (
                f"In that state, only the lower token, {low} of {proof.name(second)}, can have "
                f"been first in line. So {proof.name(first)} had to wait, but it was elected too."
            )
            proof.note_shared_position(first, second, objection)
        else:
            proof.add_log_order(first, second)
            lock.add_token_order(proof, second, first)
        yield proof.build(FindingCode.OLDER_LEADER_ELECTED.rule, message)


def _find_writes_after_expiry(terms: TenureSequence) -> Iterator[Violation]:
    """Yield a violation for each write accepted after the leader's session had ended.

    This is rule L2. `terms` has one item for each period of leadership.
    """
    for term in terms:
        owner = term.acquire.last_op.session
        token = format_zxid(term.token)
        for call in term.writes:
            if not call.is_ok or owner in (UNSET, None) or call.last_op.session in (UNSET, owner):
                continue
            message = (
                f"{formatting.describe_call(call)} was accepted in session "
                f"{call.last_op.session}, but its token {token} belongs to session {owner}, which "
                "the client knew had ended"
            )
            proof = ProofBuilder(call, term.acquire)
            proof.notes.append(
                f"{proof.name(term.acquire)} ran in {proof.cite_session(term.acquire)}, and "
                f"{proof.name(call)} in {proof.cite_session(call)}. Clients open a new session "
                "only once they know that the old one has ended."
            )
            proof.notes.append(
                f"So the client had to stop leading, and give up {proof.name(call)}. Instead it "
                f"sent that write with the token from {proof.name(term.acquire)}, and succeeded."
            )
            yield lock.explain_lost_session(
                proof, term, call, FindingCode.LEADER_OUTLIVED_SESSION.rule, message
            )


def _failed_as_non_leader(call: Call) -> bool:
    """Return whether a write failed because the client knew that it no longer led."""
    return call.is_failed and not lock.is_fenced(call)


def _leaderless_durations(terms: TenureSequence) -> Iterator[Nanos]:
    """Yield the time without a leader after each leader that did not resign.

    Each period starts at the old leader's last sign of life: its election, a successful write or
    its crash. The period ends at the next election. `terms` has one item for each period of
    leadership.
    """
    for term, following in pairwise(terms):
        if term.release_zxid is None:
            alive_times = [call.end_time for call in (term.acquire, *term.writes) if call.is_ok]
            if term.holder_crashed and term.end_time:
                alive_times.append(term.end_time)
            yield max(0, following.acquire.end_time - max(alive_times))
