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

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any

from msgspec import UNSET

from weaklink.checker.calls import setbacks
from weaklink.checker.recipes.lock import (
    LEADER,
    Section,
    by_lock,
    is_refused,
    lacks,
    sections,
    stale,
    twice,
    two,
    went_back,
)
from weaklink.checker.violation import Rule, Violation, counted, edge, who
from weaklink.harness import wording
from weaklink.harness.clock import Nanos
from weaklink.harness.contracts.checker import UNKNOWN, Budget, Result
from weaklink.harness.history import Call, History
from weaklink.harness.wording import zxid

FELL = Rule("older leader after a newer one", "an older leader was elected after a newer one")
AFTER = Rule(
    "led after its session had ended", "a leader went on writing after its session had ended"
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
        elected = sections(history, LEADER)
        data = _figures(elected)
        if missing := lacks(elected, LEADER):
            return Result(UNKNOWN, missing, data)
        violations = [one for group in by_lock(elected) for one in _violations(group)]
        return counted(history, violations, data)


def _violations(group: Sequence[Section]) -> Iterator[Violation]:
    yield from twice(group)
    yield from went_back(group)
    yield from _fell(group)
    yield from two(group, LEADER)
    yield from stale(group, LEADER, guarded=True)
    yield from _went_on(group)


def _fell(group: Sequence[Section]) -> Iterator[Violation]:
    """L1. Of two in one state the newer counts as the earlier, as only the older can be right."""
    known = [section for section in group if section.held_at is not None]
    known.sort(key=lambda s: (s.held_at or 0, -(s.token or 0)))
    for new, old in setbacks(known, lambda section: section.token or 0):
        a, b = zxid(new.token), zxid(old.token)
        at, after = zxid(new.held_at), zxid(old.held_at)
        text = (
            f"{who(old.acquire)} with token {b} was the first in line at zxid {after}, and so in "
            f"line all along, though {who(new.acquire)} with the newer token {a} had led since "
            f"zxid {at}"
        )
        forces = (
            edge(new.acquire, old.acquire, "zxid", f"{at}, then {after}"),
            edge(old.acquire, new.acquire, "token", f"{b} is below {a}"),
        )
        yield Violation(FELL, text, old.acquire, (new.acquire,), forces)


def _went_on(group: Sequence[Section]) -> Iterator[Violation]:
    """Breaches of L2: writes of a leader whose session had ended."""
    for section in group:
        for call in section.writes:
            session = call.last.session
            if not call.is_ok or section.session is None or session in (UNSET, section.session):
                continue
            text = (
                f"{wording.say(call)} was accepted in session {session}, but what "
                f"it leads by, token {zxid(section.token)}, is of session {section.session}: that "
                f"one was over, and its client knew"
            )
            forces = (
                edge(section.acquire, call, "rt", f"token {zxid(section.token)}"),
                edge(call, section.acquire, "token", "of a session that was over"),
            )
            yield Violation(AFTER, text, call, (section.acquire,), forces)


def _figures(sections: Sequence[Section]) -> dict[str, Any]:
    writes = [call for section in sections for call in section.writes]
    gaps = sorted(gap for group in by_lock(sections) for gap in _vacant(group))
    return {
        "elected": len(sections),
        "resigned": sum(section.freed_at is not None for section in sections),
        "died": sum(section.lost for section in sections),
        "stopped": sum(any(map(_is_stopped, section.writes)) for section in sections),
        "written": sum(call.is_ok for call in writes),
        "refused": sum(map(is_refused, writes)),
        "vacant_ns": {
            "count": len(gaps),
            "p50": gaps[len(gaps) // 2] if gaps else None,
            "longest": gaps[-1] if gaps else None,
        },
    }


def _is_stopped(call: Call) -> bool:
    """Whether a leader was told to write and did not lead any more."""
    return call.is_failed and not is_refused(call)


def _vacant(group: Sequence[Section]) -> Iterator[Nanos]:
    """For each leader that did not resign, from its last sign to the next election."""
    for section, following in pairwise(group):
        if section.freed_at is None:
            yield max(0, following.start - _last_sign(section))


def _last_sign(section: Section) -> Nanos:
    """When a leader was last known to do something: to be told that it leads, or that a write was
    done, or to die."""
    seen = [section.start, *(call.end for call in section.writes if call.is_ok)]
    if section.lost and section.until is not None:
        seen.append(section.until)
    return max(seen)
