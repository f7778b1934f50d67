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

from weaklink.checker.base.intervals import Interval, interval_length, subtract_intervals
from weaklink.checker.base.op_queries import (
    as_int,
    call_zxid,
    filter_calls,
    group_by,
    invocation_order,
    is_list,
    result_int_field,
    value_key,
)
from weaklink.checker.base.violation import (
    ConsistencyRule,
    Violation,
    format_at_zxid,
    format_process,
    make_edge,
    result_from_violations,
    result_with_counts,
)
from weaklink.checker.zookeeper_recipes.lock import find_exempt_spans
from weaklink.harness.base.durations import format_duration, parse_duration
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call, History

ENTERED_EARLY = ConsistencyRule(
    FindingCode.BARRIER_ENTERED_EARLY,
    "began before all had entered",
    "a client passed the barrier before all had reached it",
)
LEFT_EARLY = ConsistencyRule(
    FindingCode.BARRIER_LEFT_EARLY,
    "left before all had finished",
    "a client left the barrier before all had finished",
)
ROUNDS_OVERLAP = ConsistencyRule(
    FindingCode.BARRIER_ROUNDS_OVERLAP,
    "rounds mixed",
    "a client began a new round of the barrier while another was still in the old one",
)


class BarrierMember(Struct):
    """One client in one round: from an `enter` that came out ok.

    The numbers are zxids, None where the history does not say. `start_zxid` is that of the state in
    which it found that all were there (at most that of /ready). `delete_zxid` is that at which it deleted
    its znode, if it was told so.
    """

    enter: Call
    start_zxid: int | None
    compute: Call | None = None
    leave: Call | None = None
    delete_zxid: int | None = None

    @property
    def has_left(self) -> bool:
        """Whether it came out again, and did not die or lose its session."""
        return self.leave is not None and self.leave.is_ok

    @property
    def last_active_zxid(self) -> int:
        """The last zxid at which it certainly was still in the round, or worked for it; else 0."""
        compute_zxid = call_zxid(self.compute) if self.compute and self.compute.is_ok else 0
        return max(compute_zxid, self.delete_zxid or 0)


class BarrierRound(Struct):
    """All that tried to enter one round of one barrier, and those that did."""

    key: Any
    number: int
    enter_calls: list[Call] = []
    members: list[BarrierMember] = []


def _parse_rounds(history: History) -> list[BarrierRound]:
    """The rounds of each barrier, in order."""
    rounds: dict[tuple[Hashable, int], BarrierRound] = {}
    inside: dict[Any, BarrierMember] = {}  # by process
    for call in sorted(
        filter_calls(history.calls, "enter", "compute", "leave"), key=invocation_order
    ):
        op, (round_no, _) = call.invoke, _round_and_participant(call)
        if op.f == "enter":
            current = rounds.setdefault(
                (value_key(op.key), round_no), BarrierRound(op.key, round_no)
            )
            current.enter_calls.append(call)
            inside.pop(op.process, None)
            if call.is_ok:
                zxids = [
                    z for z in (result_int_field(call, "ready"), call.position) if z is not None
                ]
                inside[op.process] = BarrierMember(call, min(zxids, default=None))
                current.members.append(inside[op.process])
        elif (member := inside.get(op.process)) and _round_and_participant(
            call
        ) == _round_and_participant(member.enter):
            if op.f == "compute":
                member.compute = call
            else:
                member.leave, member.delete_zxid = (
                    call,
                    result_int_field(call, "deleted") if call.is_ok else None,
                )
    return sorted(rounds.values(), key=lambda round_: (repr(round_.key), round_.number))


def _round_and_participant(call: Call) -> tuple[int, int]:
    """The round and the participant that an operation is for; zeros where it does not say."""
    value = call.invoke.value
    return (as_int(value[0]) or 0, as_int(value[1]) or 0) if is_list(value, 2) else (0, 0)


def _participant_id(call: Call) -> int:
    return _round_and_participant(call)[1]


def _entry_zxid(enter: Call) -> int:
    """The czxid of the znode that an ok enter made."""
    return result_int_field(enter, "czxid") or 0


class DoubleBarrierChecker:
    """The checker `barrier`, for so many participants."""

    name = "barrier"

    def __init__(self, size: int) -> None:
        self._size = size

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Invalid with the first broken rule in words. `data`: rounds in which somebody began, and
        those that all left again; entered, left, and lost on the way. Unknown where nobody
        entered, or where zxids are missing."""
        rounds = [round_ for round_ in _parse_rounds(history) if round_.members]
        members = [member for round_ in rounds for member in round_.members]
        left = [member for member in members if member.has_left]
        finishers = [
            {_participant_id(m.enter) for m in round_.members if m.has_left} for round_ in rounds
        ]
        data = {"rounds": len(rounds), "whole": sum(len(ids) == self._size for ids in finishers)}
        data |= {"entered": len(members), "left": len(left), "lost": len(members) - len(left)}
        if not members:
            message = "nobody entered a barrier"
            return CheckResult.unknown(FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(message), data)
        if any(result_int_field(m.enter, "czxid") is None or m.start_zxid is None for m in members):
            message = "an enter says no zxid, so their order is not known"
            return CheckResult.unknown(
                FindingCode.MISSING_FIELD.finding(message, field="position"), data
            )
        if any(m.delete_zxid is None or (m.leave and m.leave.position is None) for m in left):
            message = "a leave says no zxid, so their order is not known"
            return CheckResult.unknown(
                FindingCode.MISSING_FIELD.finding(message, field="position"), data
            )
        violations = [
            violation for round_ in rounds for violation in _find_early_starts(round_, self._size)
        ]
        violations += [violation for round_ in rounds for violation in _find_early_exits(round_)]
        for barrier_rounds in group_by(rounds, lambda round_: value_key(round_.key)).values():
            violations += _find_round_overlaps(barrier_rounds)
        return result_with_counts(history, violations, data)


def _find_early_starts(round_: BarrierRound, size: int) -> Iterator[Violation]:
    """B1: who began a round before all had entered it. Of a participant its first znode counts,
    unless one may have been made of which nobody knows."""
    for member in round_.members:
        enter, start_zxid = member.enter, member.start_zxid or 0
        message = f"{format_process(enter)} began round {round_.number} at zxid {format_zxid(start_zxid)}, though"
        attempts = group_by(
            (call for call in round_.enter_calls if call.invoke.time <= enter.end_time),
            _participant_id,
        )
        acked = [
            calls for _, calls in sorted(attempts.items()) if all(call.is_ok for call in calls)
        ]
        last = max((min(calls, key=_entry_zxid) for calls in acked), key=_entry_zxid, default=None)
        if absent := [pid for pid in range(1, size + 1) if pid not in attempts]:
            names = " and ".join(f"participant {pid}" for pid in absent)
            message += f" only {size - len(absent)} of {size} had asked to enter: {names} had not"
            late = [call for call in round_.enter_calls if _participant_id(call) in absent][:1]
            edges = [make_edge(enter, call, "rt", "began before it asked") for call in late]
        elif last and _entry_zxid(last) > start_zxid:
            entered_at = format_zxid(_entry_zxid(last))
            message += f" {format_process(last)} entered it only at zxid {entered_at}"
            late, edges = (
                [last],
                [make_edge(enter, last, "zxid", f"{format_zxid(start_zxid)}, then {entered_at}")],
            )
        else:
            continue
        edges += [make_edge(call, enter, "barrier", "must enter first") for call in late]
        yield Violation(ENTERED_EARLY, message, enter, late, edges)


def _find_early_exits(round_: BarrierRound) -> Iterator[Violation]:
    """B2: who left a round before all had finished."""
    for member in round_.members:
        leave, others = member.leave, (other for other in round_.members if other is not member)
        if leave and leave.is_ok and (other := _find_unfinished_member(others, call_zxid(leave))):
            message = (
                f"{format_process(member.enter)} left round {round_.number} {format_at_zxid(leave)}, though "
                f"{format_process(other.enter)}, which had entered at zxid {format_zxid(_entry_zxid(other.enter))},"
            )
            yield _explain_premature_call(LEFT_EARLY, message, leave, call_zxid(leave), other)


def _find_round_overlaps(rounds: Sequence[BarrierRound]) -> Iterator[Violation]:
    """B3 at one barrier: who began a round while another was in an earlier one."""
    earlier: list[BarrierMember] = []
    latest = 0
    for round_ in rounds:
        for member in round_.members:
            start_zxid = member.start_zxid or 0
            if latest > start_zxid and (other := _find_unfinished_member(earlier, start_zxid)):
                message = (
                    f"{format_process(member.enter)} began round {round_.number} at zxid {format_zxid(start_zxid)}, while "
                    f"{format_process(other.enter)} was still in round {_round_and_participant(other.enter)[0]}: it"
                )
                yield _explain_premature_call(
                    ROUNDS_OVERLAP, message, member.enter, start_zxid, other
                )
        earlier += round_.members
        latest = max(latest, *(member.last_active_zxid for member in round_.members))


def _find_unfinished_member(
    members: Iterable[BarrierMember], position: int
) -> BarrierMember | None:
    """Of those that had entered at a zxid and certainly were not finished, the last to finish."""
    unfinished = (
        member
        for member in members
        if _entry_zxid(member.enter) <= position < member.last_active_zxid
    )
    return max(unfinished, key=lambda member: member.last_active_zxid, default=None)


def _explain_premature_call(
    rule: ConsistencyRule, message: str, call: Call, position: int, other: BarrierMember
) -> Violation:
    """A call at a zxid at which another member was not finished. The text goes on with the last
    thing that the other is known to have done."""
    has_deleted = other.last_active_zxid == other.delete_zxid
    last, action = (
        (other.leave, "deleted its znode") if has_deleted else (other.compute, "computed")
    )
    assert last is not None
    edges = (
        make_edge(
            other.enter, last, "rt", f"in it from zxid {format_zxid(_entry_zxid(other.enter))} on"
        ),
        make_edge(
            call,
            last,
            "zxid",
            f"{format_zxid(position)}, then {format_zxid(other.last_active_zxid)}",
        ),
        make_edge(last, call, "barrier", "must be over first"),
    )
    message += f" {action} only at zxid {format_zxid(other.last_active_zxid)}"
    return Violation(rule, message, call, (other.enter, last), edges)


class BarrierProgressChecker:
    """The checker `progress` of a double barrier: invalid where for longer than `limit` all of a
    round's participants waited for one another, while there was no excuse: excuses are those of
    lock.py, faults and clients that ended."""

    name = "progress"

    def __init__(
        self,
        size: int,
        limit: str | float = "4s",
        *,
        session_timeout: str | float = "6s",
        grace_period: str | float = "3s",
    ) -> None:
        self._size = size
        self._limit, self._session_timeout, self._grace_period = map(
            parse_duration, (limit, session_timeout, grace_period)
        )

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """`data`: how long it took, over all rounds, from the last one's asking to the last one's
        answer (without excuses): the longest, in ns."""
        rounds = _parse_rounds(history)
        exempt = {
            name: find_exempt_spans(history, key, self._session_timeout, self._grace_period)
            for name, key in {value_key(round_.key): round_.key for round_ in rounds}.items()
        }
        idle = [
            (
                max(
                    map(interval_length, subtract_intervals([span], exempt[value_key(round_.key)])),
                    default=0,
                ),
                call,
                round_,
            )
            for round_ in rounds
            for call, span in self._longest_waits(round_)
        ]
        if not idle:
            message = "no round was asked for by all"
            return CheckResult.unknown(
                FindingCode.TOO_FEW_OPERATIONS.finding(message), {"longest_ns": 0}
            )
        longest, call, round_ = max(idle, key=lambda entry: entry[0])
        data = {"longest_ns": longest}
        if longest <= self._limit:
            return CheckResult(Verdict.VALID, None, data)
        phase = "begin" if call.invoke.f == "enter" else "end"
        explanation = (
            f"the barrier stands still: {format_process(call)} waited {format_duration(longest)} for "
            f"round {round_.number} to {phase}, which all had asked for, while there was no fault; "
            f"the limit is {format_duration(self._limit)}"
        )
        others = [c for c in round_.enter_calls if c is not call and phase == "begin"]
        headline = (
            f"the barrier was stuck for {format_duration(longest)}, though there was no fault"
        )
        rule, fields = (
            ConsistencyRule(FindingCode.NO_PROGRESS, "stuck", headline),
            {"duration_ns": longest},
        )
        return result_from_violations(
            history, [Violation(rule, explanation, call, others, fields=fields)], data
        )

    def _longest_waits(self, round_: BarrierRound) -> Iterator[tuple[Call, Interval]]:
        """For the beginning and the end of a round, who waited longest, and from when all had asked
        to when it was answered."""
        leaves = [member.leave for member in round_.members if member.leave is not None]
        for calls in (round_.enter_calls, leaves):
            by_participant = group_by(calls, _participant_id).values()
            if len(by_participant) < self._size:
                continue
            since = max(first.invoke.time for first, *_ in by_participant)
            completed = [call for call in calls if call.completion and call.invoke.time <= since]
            if waited := [call for call in completed if call.is_ok or call.end_time > since]:
                last = max(waited, key=lambda call: call.end_time)
                yield last, (min(since, last.end_time), last.end_time)
