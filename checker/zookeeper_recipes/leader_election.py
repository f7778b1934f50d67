"""Leader election: at most one leads, judged by fencing token at a guarded register.

A leader's token is the czxid of its znode. The rules are those of a guarded lock (T1 to T4, in
checker.recipes.lock), and two that only an election has:

- L1 in the order of the states in which each saw that its znode was the first, tokens only grow:
  who was created earlier than a leader cannot lead after it;
- L2 a leader stops as soon as it hears that its session has ended: no accepted write of a leader
  is of another session than its znode, since a client has a new one only when it knows that the
  old one is over.

A leader that died or stood still is not seen to stop. What is reported of those is how long it
took from the last thing such a leader did to the next one's election.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from msgspec import UNSET

from weaklink.checker.base.op_queries import call_zxid, find_regressions
from weaklink.checker.base.violation import (
    ConsistencyRule,
    Violation,
    format_at_zxid,
    format_process,
    make_edge,
    zxid_edge,
)
from weaklink.checker.zookeeper_recipes import lock
from weaklink.checker.zookeeper_recipes.lock import LEADER_VOCABULARY, TenureSequence
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.checker import CheckBudget, CheckResult
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call, History

OLDER_LEADER_ELECTED = ConsistencyRule(
    FindingCode.OLDER_LEADER_ELECTED,
    "older leader after a newer one",
    "an older leader was elected after a newer one",
)
LEADER_OUTLIVED_SESSION = ConsistencyRule(
    FindingCode.LEADER_OUTLIVED_SESSION,
    "led after its session had ended",
    "a leader went on writing after its session had ended",
)


class LeaderElectionChecker:
    """The checker `leader`."""

    name = "leader"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Invalid with the first broken rule in words. `data`: how many were elected, resigned,
        died, or stopped since their session had ended; the writes (accepted, refused by the guard);
        and `vacant_ns`, the times from the last sign of a leader that did not resign to the next
        one: how many, their median, the longest. Unknown where nobody was elected or wrote, or
        where tokens or zxids are missing."""
        elected = lock.parse_tenures(history, LEADER_VOCABULARY)
        gaps = sorted(
            gap for terms in lock.group_by_lock(elected) for gap in _leaderless_durations(terms)
        )
        data = {
            "elected": len(elected),
            "resigned": sum(term.release_zxid is not None for term in elected),
            "died": sum(term.holder_crashed for term in elected),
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
    """L1. Of two in one state the newer counts as the earlier, as only the older can be right."""
    with_zxid = [term for term in terms if term.acquire.position is not None]
    with_zxid.sort(key=lambda term: (call_zxid(term.acquire), -term.token))
    for new, old in find_regressions(with_zxid, lambda term: term.token):
        a, b, high, low = new.acquire, old.acquire, format_zxid(new.token), format_zxid(old.token)
        message = (
            f"{format_process(b)} with token {low} was the first in line {format_at_zxid(b)}, and so in line all "
            f"along, though {format_process(a)} with the newer token {high} had led since zxid "
            f"{format_zxid(a.position)}"
        )
        edges = (zxid_edge(a, b, "zxid"), make_edge(b, a, "token", f"{low} is below {high}"))
        yield Violation(OLDER_LEADER_ELECTED, message, b, (a,), edges)


def _find_writes_after_expiry(terms: TenureSequence) -> Iterator[Violation]:
    """L2: writes of a leader whose session had ended."""
    for term in terms:
        owner, token = term.acquire.last_op.session, format_zxid(term.token)
        for call in term.writes:
            if not call.is_ok or owner in (UNSET, None) or call.last_op.session in (UNSET, owner):
                continue
            message = (
                f"{formatting.describe_call(call)} was accepted in session {call.last_op.session}, but what it "
                f"leads by, token {token}, is of session {owner}: that one was over, and its "
                "client knew"
            )
            edges = (
                make_edge(term.acquire, call, "rt", f"token {token}"),
                make_edge(call, term.acquire, "token", "of a session that was over"),
            )
            yield Violation(LEADER_OUTLIVED_SESSION, message, call, (term.acquire,), edges)


def _failed_as_non_leader(call: Call) -> bool:
    """Whether a leader was told to write and did not lead any more."""
    return call.is_failed and not lock.is_fenced(call)


def _leaderless_durations(terms: TenureSequence) -> Iterator[Nanos]:
    """For each leader that did not resign, from its last sign to the next election. A sign is its
    election, a write that was done, or its death."""
    for term, following in pairwise(terms):
        if term.release_zxid is None:
            alive_times = [call.end_time for call in (term.acquire, *term.writes) if call.is_ok]
            alive_times += [term.end_time] if term.holder_crashed and term.end_time else []
            yield max(0, following.acquire.end_time - max(alive_times))
