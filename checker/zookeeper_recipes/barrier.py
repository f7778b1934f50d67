"""Checkers of a double barrier: all begin together, and nobody leaves before all have finished.

`size` participants meet in round after round. Each enters with an ephemeral znode, so one that dies
is gone when its session has run out, and another client comes in its place. What is promised:

- B1 nobody begins a round before a client has entered it for each participant: by the clock before
  each begin every participant has asked to enter, and by zxid every one's znode was made before
  the state in which all were found there. A client that dies after it has entered still counts,
  for as long as its znode is there;
- B2 nobody leaves a round before all that are in it have finished: at the zxid at which somebody
  finds that all are gone, no other's znode is there, and none of these computes later. One whose
  session has ended is not waited for: it may have finished or not, but can do nothing more for
  that round. One that comes in its place later (a round stays open once it has begun) is waited
  for only by those that see it;
- B3 rounds do not mix: nobody begins a round while another is still in an earlier one.

All three are judged by what certainly was: an operation without an answer is never held against
anybody, and counts as an entering that may have been.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.base.intervals import Span, length, without
from weaklink.checker.base.op_queries import (
    calls_of,
    grouped,
    is_list,
    name_of,
    number,
    number_in,
    when_called,
    zxid_of,
)
from weaklink.checker.base.violation import Rule, Violation, at_zxid, counted, edge, result_of, who
from weaklink.checker.zookeeper_recipes.lock import excuses
from weaklink.harness.base.durations import duration, show
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.history import Call, History

EARLY = Rule(
    Code.BARRIER_ENTERED_EARLY,
    "began before all had entered",
    "a client passed the barrier before all had reached it",
)
LEFT = Rule(
    Code.BARRIER_LEFT_EARLY,
    "left before all had finished",
    "a client left the barrier before all had finished",
)
MIXED = Rule(
    Code.BARRIER_ROUNDS_OVERLAP,
    "rounds mixed",
    "a client began a new round of the barrier while another was still in the old one",
)


class Member(Struct):
    """One client in one round: from an `enter` that came out ok.

    The numbers are zxids, None where the history does not say. `began` is that of the state in
    which it found that all were there (at most that of /ready). `went` is that at which it deleted
    its znode, if it was told so.
    """

    enter: Call
    began: int | None
    compute: Call | None = None
    leave: Call | None = None
    went: int | None = None

    @property
    def has_left(self) -> bool:
        """Whether it came out again, and did not die or lose its session."""
        return self.leave is not None and self.leave.is_ok

    @property
    def over(self) -> int:
        """The last zxid at which it certainly was still in the round, or worked for it; else 0."""
        worked = zxid_of(self.compute) if self.compute and self.compute.is_ok else 0
        return max(worked, self.went or 0)


class Round(Struct):
    """All that tried to enter one round of one barrier, and those that did."""

    key: Any
    number: int
    asked: list[Call] = []
    members: list[Member] = []


def _rounds(history: History) -> list[Round]:
    """The rounds of each barrier, in order."""
    rounds: dict[tuple[Hashable, int], Round] = {}
    inside: dict[Any, Member] = {}  # by process
    for call in sorted(calls_of(history.calls, "enter", "compute", "leave"), key=when_called):
        op, (nth, _) = call.invoke, _place(call)
        if op.f == "enter":
            this = rounds.setdefault((name_of(op.key), nth), Round(op.key, nth))
            this.asked.append(call)
            inside.pop(op.process, None)
            if call.is_ok:
                known = [at for at in (number_in(call, "ready"), call.position) if at is not None]
                inside[op.process] = Member(call, min(known, default=None))
                this.members.append(inside[op.process])
        elif (member := inside.get(op.process)) and _place(call) == _place(member.enter):
            if op.f == "compute":
                member.compute = call
            else:
                member.leave, member.went = call, number_in(call, "deleted") if call.is_ok else None
    return sorted(rounds.values(), key=lambda one: (repr(one.key), one.number))


def _place(call: Call) -> tuple[int, int]:
    """The round and the participant that an operation is for; zeros where it does not say."""
    value = call.invoke.value
    return (number(value[0]) or 0, number(value[1]) or 0) if is_list(value, 2) else (0, 0)


def _slot(call: Call) -> int:
    return _place(call)[1]


def _came(enter: Call) -> int:
    """The czxid of the znode that an ok enter made."""
    return number_in(enter, "czxid") or 0


class Barrier:
    """The checker `barrier`, for so many participants."""

    name = "barrier"

    def __init__(self, size: int) -> None:
        self._size = size

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with the first broken rule in words. `data`: rounds in which somebody began, and
        those that all left again; entered, left, and lost on the way. Unknown where nobody
        entered, or where zxids are missing."""
        rounds = [one for one in _rounds(history) if one.members]
        members = [member for one in rounds for member in one.members]
        left = [member for member in members if member.has_left]
        gone = [{_slot(m.enter) for m in one.members if m.has_left} for one in rounds]
        data = {"rounds": len(rounds), "whole": sum(len(slots) == self._size for slots in gone)}
        data |= {"entered": len(members), "left": len(left), "lost": len(members) - len(left)}
        if not members:
            message = "nobody entered a barrier"
            return Result.unknown(Code.NO_SUCCESSFUL_OPERATIONS.finding(message), data)
        if any(number_in(m.enter, "czxid") is None or m.began is None for m in members):
            message = "an enter says no zxid, so their order is not known"
            return Result.unknown(Code.MISSING_FIELD.finding(message, field="position"), data)
        if any(m.went is None or (m.leave and m.leave.position is None) for m in left):
            message = "a leave says no zxid, so their order is not known"
            return Result.unknown(Code.MISSING_FIELD.finding(message, field="position"), data)
        violations = [violation for one in rounds for violation in _early(one, self._size)]
        violations += [violation for one in rounds for violation in _left_early(one)]
        for of_barrier in grouped(rounds, lambda one: name_of(one.key)).values():
            violations += _mixed(of_barrier)
        return counted(history, violations, data)


def _early(one: Round, size: int) -> Iterator[Violation]:
    """B1: who began a round before all had entered it. Of a participant its first znode counts,
    unless one may have been made of which nobody knows."""
    for member in one.members:
        enter, began = member.enter, member.began or 0
        text = f"{who(enter)} began round {one.number} at zxid {zxid(began)}, though"
        asked = grouped((call for call in one.asked if call.invoke.time <= enter.end), _slot)
        sure = [calls for _, calls in sorted(asked.items()) if all(call.is_ok for call in calls)]
        last = max((min(calls, key=_came) for calls in sure), key=_came, default=None)
        if absent := [slot for slot in range(1, size + 1) if slot not in asked]:
            names = " and ".join(f"participant {slot}" for slot in absent)
            text += f" only {size - len(absent)} of {size} had asked to enter: {names} had not"
            late = [call for call in one.asked if _slot(call) in absent][:1]
            edges = [edge(enter, call, "rt", "began before it asked") for call in late]
        elif last and _came(last) > began:
            came = zxid(_came(last))
            text += f" {who(last)} entered it only at zxid {came}"
            late, edges = [last], [edge(enter, last, "zxid", f"{zxid(began)}, then {came}")]
        else:
            continue
        edges += [edge(call, enter, "barrier", "must enter first") for call in late]
        yield Violation(EARLY, text, enter, late, edges)


def _left_early(one: Round) -> Iterator[Violation]:
    """B2: who left a round before all had finished."""
    for member in one.members:
        leave, others = member.leave, (other for other in one.members if other is not member)
        if leave and leave.is_ok and (other := _still_in(others, zxid_of(leave))):
            text = (
                f"{who(member.enter)} left round {one.number} {at_zxid(leave)}, though "
                f"{who(other.enter)}, which had entered at zxid {zxid(_came(other.enter))},"
            )
            yield _too_soon(LEFT, text, leave, zxid_of(leave), other)


def _mixed(rounds: Sequence[Round]) -> Iterator[Violation]:
    """B3 at one barrier: who began a round while another was in an earlier one."""
    earlier: list[Member] = []
    latest = 0
    for one in rounds:
        for member in one.members:
            began = member.began or 0
            if latest > began and (other := _still_in(earlier, began)):
                text = (
                    f"{who(member.enter)} began round {one.number} at zxid {zxid(began)}, while "
                    f"{who(other.enter)} was still in round {_place(other.enter)[0]}: it"
                )
                yield _too_soon(MIXED, text, member.enter, began, other)
        earlier += one.members
        latest = max(latest, *(member.over for member in one.members))


def _still_in(members: Iterable[Member], at: int) -> Member | None:
    """Of those that had entered at a zxid and certainly were not finished, the last to finish."""
    still = (member for member in members if _came(member.enter) <= at < member.over)
    return max(still, key=lambda member: member.over, default=None)


def _too_soon(rule: Rule, text: str, call: Call, at: int, other: Member) -> Violation:
    """A call at a zxid at which another member was not finished. The text goes on with the last
    thing that the other is known to have done."""
    is_gone = other.over == other.went
    last, what = (other.leave, "deleted its znode") if is_gone else (other.compute, "computed")
    assert last is not None
    edges = (
        edge(other.enter, last, "rt", f"in it from zxid {zxid(_came(other.enter))} on"),
        edge(call, last, "zxid", f"{zxid(at)}, then {zxid(other.over)}"),
        edge(last, call, "barrier", "must be over first"),
    )
    text += f" {what} only at zxid {zxid(other.over)}"
    return Violation(rule, text, call, (other.enter, last), edges)


class Pace:
    """The checker `progress` of a double barrier: invalid where for longer than `limit` all of a
    round's participants waited for one another, while there was no excuse: excuses are those of
    lock.py, faults and clients that ended."""

    name = "progress"

    def __init__(
        self,
        size: int,
        limit: str | float = "4s",
        *,
        session: str | float = "6s",
        after: str | float = "3s",
    ) -> None:
        self._size = size
        self._limit, self._session, self._after = map(duration, (limit, session, after))

    def check(self, history: History, budget: Budget) -> Result:
        """`data`: how long it took, over all rounds, from the last one's asking to the last one's
        answer (without excuses): the longest, in ns."""
        rounds = _rounds(history)
        excused = {
            name: excuses(history, key, self._session, self._after)
            for name, key in {name_of(one.key): one.key for one in rounds}.items()
        }
        idle = [
            (max(map(length, without([span], excused[name_of(one.key)])), default=0), call, one)
            for one in rounds
            for call, span in self._waits(one)
        ]
        if not idle:
            message = "no round was asked for by all"
            return Result.unknown(Code.TOO_FEW_OPERATIONS.finding(message), {"longest_ns": 0})
        longest, call, one = max(idle, key=lambda entry: entry[0])
        data = {"longest_ns": longest}
        if longest <= self._limit:
            return Result(Verdict.VALID, None, data)
        what = "begin" if call.invoke.f == "enter" else "end"
        sentence = (
            f"the barrier stands still: {who(call)} waited {show(longest)} for "
            f"round {one.number} to {what}, which all had asked for, while there was no fault; "
            f"the limit is {show(self._limit)}"
        )
        others = [c for c in one.asked if c is not call and what == "begin"]
        said = f"the barrier was stuck for {show(longest)}, though there was no fault"
        rule, fields = Rule(Code.NO_PROGRESS, "stuck", said), {"duration_ns": longest}
        return result_of(history, [Violation(rule, sentence, call, others, fields=fields)], data)

    def _waits(self, one: Round) -> Iterator[tuple[Call, Span]]:
        """For the beginning and the end of a round, who waited longest, and from when all had asked
        to when it was answered."""
        leaves = [member.leave for member in one.members if member.leave is not None]
        for calls in (one.asked, leaves):
            slots = grouped(calls, _slot).values()
            if len(slots) < self._size:
                continue
            since = max(first.invoke.time for first, *_ in slots)
            over = [call for call in calls if call.completion and call.invoke.time <= since]
            if waited := [call for call in over if call.is_ok or call.end > since]:
                last = max(waited, key=lambda call: call.end)
                yield last, (min(since, last.end), last.end)
