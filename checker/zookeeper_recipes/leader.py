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

from weaklink.checker.base.op_queries import setbacks, zxid_of
from weaklink.checker.base.violation import Rule, Violation, at_zxid, edge, then, who
from weaklink.checker.zookeeper_recipes import lock
from weaklink.checker.zookeeper_recipes.lock import LEADER, Turns
from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.checker import Budget, Result
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.history import Call, History

FELL = Rule(
    Code.OLDER_LEADER_ELECTED,
    "older leader after a newer one",
    "an older leader was elected after a newer one",
)
AFTER = Rule(
    Code.LEADER_OUTLIVED_SESSION,
    "led after its session had ended",
    "a leader went on writing after its session had ended",
)


class Leader:
    """The checker `leader`."""

    name = "leader"

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with the first broken rule in words. `data`: how many were elected, resigned,
        died, or stopped since their session had ended; the writes (accepted, refused by the guard);
        and `vacant_ns`, the times from the last sign of a leader that did not resign to the next
        one: how many, their median, the longest. Unknown where nobody was elected or wrote, or
        where tokens or zxids are missing."""
        elected = lock.sections(history, LEADER)
        gaps = sorted(gap for turns in lock.by_lock(elected) for gap in _vacant(turns))
        data = {
            "elected": len(elected),
            "resigned": sum(section.freed_at is not None for section in elected),
            "died": sum(section.lost for section in elected),
            "stopped": sum(any(map(_is_stopped, section.writes)) for section in elected),
            **lock.written(elected),
            "vacant_ns": {
                "count": len(gaps),
                "p50": gaps[len(gaps) // 2] if gaps else None,
                "longest": gaps[-1] if gaps else None,
            },
        }
        rules = lock.twice, lock.went_back, _fell, lock.two, lock.stale, _went_on
        return lock.judge(history, elected, LEADER, rules, data)


def _fell(turns: Turns) -> Iterator[Violation]:
    """L1. Of two in one state the newer counts as the earlier, as only the older can be right."""
    known = [section for section in turns if section.acquire.position is not None]
    known.sort(key=lambda section: (zxid_of(section.acquire), -section.token))
    for new, old in setbacks(known, lambda section: section.token):
        a, b, high, low = new.acquire, old.acquire, zxid(new.token), zxid(old.token)
        text = (
            f"{who(b)} with token {low} was the first in line {at_zxid(b)}, and so in line all "
            f"along, though {who(a)} with the newer token {high} had led since zxid "
            f"{zxid(a.position)}"
        )
        edges = (then(a, b, "zxid"), edge(b, a, "token", f"{low} is below {high}"))
        yield Violation(FELL, text, b, (a,), edges)


def _went_on(turns: Turns) -> Iterator[Violation]:
    """L2: writes of a leader whose session had ended."""
    for section in turns:
        owner, token = section.acquire.last.session, zxid(section.token)
        for call in section.writes:
            if not call.is_ok or owner in (UNSET, None) or call.last.session in (UNSET, owner):
                continue
            text = (
                f"{formatting.say(call)} was accepted in session {call.last.session}, but what it "
                f"leads by, token {token}, is of session {owner}: that one was over, and its "
                "client knew"
            )
            edges = (
                edge(section.acquire, call, "rt", f"token {token}"),
                edge(call, section.acquire, "token", "of a session that was over"),
            )
            yield Violation(AFTER, text, call, (section.acquire,), edges)


def _is_stopped(call: Call) -> bool:
    """Whether a leader was told to write and did not lead any more."""
    return call.is_failed and not lock.is_refused(call)


def _vacant(turns: Turns) -> Iterator[Nanos]:
    """For each leader that did not resign, from its last sign to the next election. A sign is its
    election, a write that was done, or its death."""
    for section, following in pairwise(turns):
        if section.freed_at is None:
            signs = [call.end for call in (section.acquire, *section.writes) if call.is_ok]
            signs += [section.until] if section.lost and section.until else []
            yield max(0, following.acquire.end - max(signs))
