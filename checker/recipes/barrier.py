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

from collections.abc import Hashable, Iterator, Sequence
from itertools import groupby
from typing import Any

from msgspec import Struct

from weaklink.checker.calls import calls_of, name_of, number, number_in, when_called
from weaklink.checker.recipes.lock import excuses
from weaklink.checker.spans import Span, union, without
from weaklink.checker.violation import Rule, Violation, counted, edge, result_of, who
from weaklink.harness.clock import Nanos, duration, show
from weaklink.harness.contracts.checker import UNKNOWN, VALID, Budget, Result
from weaklink.harness.history import Call, History
from weaklink.harness.wording import zxid

EARLY = Rule(
    "began before all had entered", "a client passed the barrier before all had reached it"
)
LEFT = Rule("left before all had finished", "a client left the barrier before all had finished")
MIXED = Rule(
    "rounds mixed",
    "a client began a new round of the barrier while another was still in the old one",
)


class Barrier:
    """The checker `barrier`, for so many participants."""

    name = "barrier"

    def __init__(self, size: int) -> None:
        self._size = size

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with the first broken rule in words. `data`: rounds in which somebody began, and
        those that all left again; entered, left, and lost on the way. Unknown where nobody
        entered, or where zxids are missing."""
        all_rounds = gatherings(history)
        data = _figures(all_rounds, self._size)
        members = [member for one in all_rounds for member in one.members]
        if not members:
            return Result(UNKNOWN, "nobody entered a barrier", data)
        if any(member.came is None or member.began is None for member in members):
            return Result(UNKNOWN, "an enter says no zxid, so their order is not known", data)
        if any(has_left(m) and (m.left is None or m.went is None) for m in members):
            return Result(UNKNOWN, "a leave says no zxid, so their order is not known", data)
        violations = [violation for one in all_rounds for violation in self._early(one)]
        violations += [violation for one in all_rounds for violation in _left_early(one)]
        for _, rounds in groupby(all_rounds, key=lambda one: name_of(one.key)):
            violations += _mixed(list(rounds))
        return counted(history, violations, data)

    def _early(self, one: Round) -> Iterator[Violation]:
        """Breaches of B1: who began a round before all had entered it."""
        for member in one.members:
            assert member.began is not None
            asked: dict[int, list[Call]] = {slot: [] for slot in range(1, self._size + 1)}
            for call in one.asked:
                if call.invoke.time <= member.enter.end:
                    asked.setdefault(place(call)[1], []).append(call)
            absent = [slot for slot, calls in asked.items() if not calls]
            if absent:
                yield _began_alone(one, member, absent, self._size)
                continue
            late = [c for c in map(_first_if_known, asked.values()) if c is not None]
            late = [call for call in late if (came(call) or 0) > member.began]
            if late:
                yield _began_before(one, member, max(late, key=lambda call: came(call) or 0))


def _first_if_known(calls: Sequence[Call]) -> Call | None:
    """A participant's first entering; None where one may have been of which nobody knows."""
    if not all(call.is_ok and came(call) is not None for call in calls):
        return None
    return min(calls, key=lambda call: came(call) or 0)


def _began_alone(one: Round, member: Member, absent: Sequence[int], size: int) -> Violation:
    names = " and ".join(f"participant {slot}" for slot in absent)
    text = (
        f"{who(member.enter)} began round {one.number} at zxid {zxid(member.began)}, though "
        f"only {size - len(absent)} of {size} had asked to enter: {names} had not"
    )
    later = [c for c in one.asked if place(c)[1] in absent]
    first = later[:1]  # of those that ask afterwards
    forces = [edge(member.enter, call, "rt", "began before it asked") for call in first]
    forces += [edge(call, member.enter, "barrier", "must enter first") for call in first]
    return Violation(EARLY, text, member.enter, first, forces)


def _began_before(one: Round, member: Member, late: Call) -> Violation:
    began, at = zxid(member.began), zxid(came(late))
    text = (
        f"{who(member.enter)} began round {one.number} at zxid {began}, though {who(late)} "
        f"entered it only at zxid {at}"
    )
    forces = (
        edge(member.enter, late, "zxid", f"{began}, then {at}"),
        edge(late, member.enter, "barrier", "must enter first"),
    )
    return Violation(EARLY, text, member.enter, (late,), forces)


def _left_early(one: Round) -> Iterator[Violation]:
    """Breaches of B2: who left a round before all had finished."""
    for member in one.members:
        if not has_left(member) or member.left is None or member.leave is None:
            continue
        still = [m for m in one.members if m is not member and _is_in(m, member.left)]
        if not still:
            continue
        other = max(still, key=lambda m: m.over or 0)
        text = (
            f"{who(member.enter)} left round {one.number} at zxid {zxid(member.left)}, though "
            f"{who(other.enter)}, which had entered at zxid {zxid(other.came)},"
        )
        yield _too_soon(LEFT, text, member.leave, member.left, other)


def _mixed(rounds: Sequence[Round]) -> Iterator[Violation]:
    """Breaches of B3 at one barrier: who began a round while another was in an earlier one."""
    earlier: list[Member] = []
    latest = 0
    for one in rounds:
        for member in one.members:
            began = member.began or 0
            still = [m for m in earlier if _is_in(m, began)] if latest > began else []
            if still:
                other = max(still, key=lambda m: m.over or 0)
                text = (
                    f"{who(member.enter)} began round {one.number} at zxid {zxid(began)}, while "
                    f"{who(other.enter)} was still in round {other.round}: it"
                )
                yield _too_soon(MIXED, text, member.enter, began, other)
        earlier += one.members
        latest = max([latest, *(member.over or 0 for member in one.members)])


def _too_soon(rule: Rule, text: str, call: Call, at: int, other: Member) -> Violation:
    """A call at a zxid at which another member was not finished. The text goes on with the last
    thing that the other is known to have done."""
    is_gone = other.over == other.went
    last, what = (other.leave, "deleted its znode") if is_gone else (other.compute, "computed")
    assert last is not None
    forces = (
        edge(other.enter, last, "rt", f"in it from zxid {zxid(other.came)} on"),
        edge(call, last, "zxid", f"{zxid(at)}, then {zxid(other.over)}"),
        edge(last, call, "barrier", "must be over first"),
    )
    text += f" {what} only at zxid {zxid(other.over)}"
    return Violation(rule, text, call, (other.enter, last), forces)


def _is_in(member: Member, at: int) -> bool:
    """Whether at a zxid it had entered, and certainly was not finished."""
    return (member.came or 0) <= at < (member.over or 0)


def _figures(rounds: Sequence[Round], size: int) -> dict[str, Any]:
    members = [member for one in rounds for member in one.members]
    begun = [one for one in rounds if one.members]
    return {
        "rounds": len(begun),
        "whole": sum(len(_gone(one)) == size for one in begun),
        "entered": len(members),
        "left": sum(map(has_left, members)),
        "lost": sum(not has_left(member) for member in members),
    }


def _gone(one: Round) -> set[int]:
    """The participants that have left a round."""
    return {place(member.enter)[1] for member in one.members if has_left(member)}


class Member(Struct):
    """One client in one round: from an `enter` that came out ok.

    Zxids, None where the history does not say: `came` is its znode's czxid, `began` that of the
    state in which it found that all were there (at most that of /ready), `worked` that of what it
    computed, `went` that at which it deleted its znode, `left` that of the state in which it found
    that all were gone.
    """

    enter: Call
    came: int | None
    began: int | None
    compute: Call | None = None
    leave: Call | None = None

    @property
    def round(self) -> int:
        """The number of the round, counted from 1 for each barrier."""
        return place(self.enter)[0]

    @property
    def worked(self) -> int | None:
        """The zxid of what it computed; None where that is not certain."""
        return _position(self.compute)

    @property
    def went(self) -> int | None:
        """The zxid at which it deleted its znode; None unless it left itself, and was told so."""
        return number_in(self.leave, "deleted") if self.leave and has_left(self) else None

    @property
    def left(self) -> int | None:
        """The zxid at which it found that all had left; None where it was not told."""
        return _position(self.leave)

    @property
    def over(self) -> int | None:
        """The last zxid at which it certainly was still in the round, or worked for it."""
        return max((at for at in (self.worked, self.went) if at is not None), default=None)


class Round(Struct):
    """All that tried to enter one round of one barrier, and those that did."""

    key: Any
    number: int
    asked: list[Call]
    members: list[Member]


def gatherings(history: History) -> list[Round]:
    """The rounds of each barrier, in order."""
    rounds: dict[tuple[Hashable, int], Round] = {}
    inside: dict[Any, Member] = {}  # by process
    for call in sorted(calls_of(history.calls, "enter", "compute", "leave"), key=when_called):
        op = call.invoke
        if op.f == "enter":
            number_, _ = place(call)
            this = rounds.setdefault((name_of(op.key), number_), Round(op.key, number_, [], []))
            this.asked.append(call)
            inside.pop(op.process, None)
            if call.is_ok:
                inside[op.process] = _member(call)
                this.members.append(inside[op.process])
        elif (member := inside.get(op.process)) and place(call) == place(member.enter):
            if op.f == "compute":
                member.compute = call
            else:
                member.leave = call
    return sorted(rounds.values(), key=lambda one: (repr(one.key), one.number))


def place(call: Call) -> tuple[int, int]:
    """The round and the participant that an operation is for; zeros where it does not say."""
    value = call.invoke.value
    if not isinstance(value, (list, tuple)) or len(value) != 2:
        return 0, 0
    return number(value[0]) or 0, number(value[1]) or 0


def has_left(member: Member) -> bool:
    """Whether it came out again, as opposed to died or lost its session."""
    return member.leave is not None and member.leave.is_ok


def came(call: Call) -> int | None:
    """The czxid of the znode that an ok enter made."""
    return number_in(call, "czxid")


def _member(call: Call) -> Member:
    ready, at = number_in(call, "ready"), _position(call)
    first = min((one for one in (ready, at) if one is not None), default=None)
    return Member(call, came(call), first)


def _position(call: Call | None) -> int | None:
    """The zxid of what certainly took effect."""
    return call.position if call is not None and call.is_ok else None


class Pace:
    """The checker `progress` of a double barrier: invalid where for longer than `limit` all of a
    round's participants waited for one another, while there was no excuse: excuses are those of
    checker.recipes.lock, faults and clients that ended."""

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
        rounds = gatherings(history)
        data: dict[str, Any] = {"longest_ns": 0}
        waits = [(wait, one) for one in rounds for wait in self._waits(one)]
        if not waits:
            return Result(UNKNOWN, "no round was asked for by all", data)
        keys = {name_of(one.key): one.key for one in rounds}
        excused = {
            name: union(excuses(history, key, self._session, self._after))
            for name, key in keys.items()
        }
        idle: list[tuple[Nanos, Call, Round]] = []
        for (call, span), one in waits:
            left = without([span], excused[name_of(one.key)])
            idle.append((max((b - a for a, b in left), default=0), call, one))
        longest, call, one = max(idle, key=lambda entry: entry[0])
        data["longest_ns"] = longest
        if longest <= self._limit:
            return Result(VALID, None, data)
        what = "begin" if call.invoke.f == "enter" else "end"
        sentence = (
            f"the barrier stands still: {who(call)} waited {show(longest)} for "
            f"round {one.number} to {what}, which all had asked for, while there was no fault; "
            f"the limit is {show(self._limit)}"
        )
        others = [c for c in one.asked if c is not call and what == "begin"]
        said = f"the barrier was stuck for {show(longest)}, though there was no fault"
        return result_of(history, [Violation(Rule("stuck", said), sentence, call, others)], data)

    def _waits(self, one: Round) -> Iterator[tuple[Call, Span]]:
        """For the beginning and the end of a round, who waited longest, and from when all had asked
        to when it was answered."""
        leaves = [member.leave for member in one.members if member.leave is not None]
        for calls in (one.asked, leaves):
            first: dict[int, Nanos] = {}
            for call in calls:
                first.setdefault(place(call)[1], call.invoke.time)
            if len(first) >= self._size:
                yield from _longest(calls, max(first.values()))


def _longest(calls: Sequence[Call], since: Nanos) -> Iterator[tuple[Call, Span]]:
    """Of those who asked before, the one that was answered last."""
    over = [call for call in calls if call.completion and call.invoke.time <= since]
    if waited := [call for call in over if call.is_ok or call.end > since]:
        last = max(waited, key=lambda call: call.end)
        yield last, (min(since, last.end), last.end)
