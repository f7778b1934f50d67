"""Check a double barrier: all participants start together, and none leaves before all finish.

`size` participants meet in successive rounds. Each enters by creating an ephemeral znode. If a
client crashes, its znode disappears when its session expires, and another client replaces it. The
guarantees are:

- B1: No client starts a round before every participant has entered it. In real time, every
  participant has invoked `enter` before any start. By zxid, every participant's znode was created
  no later than the state in which the client found them all. A client that crashes after entering
  counts for as long as its znode exists.
- B2: No client leaves a round before all its members have finished. At the zxid at which a client
  finds all members gone, no other member's znode exists, and no member computes later. A member
  whose session has ended is not waited for: it may not have finished, but it can do nothing more in
  that round. A round stays open once it has started, and a replacement that joins later is waited
  for only by the clients that see it.
- B3: Rounds do not overlap: no client starts a round while another is still in an earlier one.

Only definite outcomes count as violations. An indeterminate `enter` may have taken effect.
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
)
from weaklink.checker.base.proof_builder import ProofBuilder
from weaklink.checker.base.violation import (
    Violation,
    add_note,
    format_at_zxid,
    format_process,
    result_from_violations,
    result_with_counts,
)
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.exhibits import ClientPeriod
from weaklink.checker.proof.rules import Rule
from weaklink.checker.zookeeper.recipes.lock_progress import find_exempt_spans
from weaklink.harness.base.durations import format_duration, format_time, parse_duration
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import value_key


class BarrierMember(Struct):
    """One client's participation in one round, starting with a successful `enter`.

    Attributes:
        start_zxid: The zxid at which it found all participants present, which is at most that of
            `/ready`. None if the history does not record it.
        delete_zxid: The zxid at which it deleted its znode, or None if that was not acknowledged.
    """

    enter: Call
    start_zxid: int | None
    compute: Call | None = None
    leave: Call | None = None
    delete_zxid: int | None = None

    @property
    def has_left(self) -> bool:
        """Whether the client left the round normally, without crashing or losing its session."""
        return self.leave is not None and self.leave.is_ok

    @property
    def last_active_zxid(self) -> int:
        """The zxid of the client's last known action in this barrier round, or 0 if unknown.

        The action is either the client's `compute` operation or the deletion of its znode. The
        client was certainly still in the round at that zxid.
        """
        compute_zxid = call_zxid(self.compute) if self.compute and self.compute.is_ok else 0
        return max(compute_zxid, self.delete_zxid or 0)


class BarrierRound(Struct):
    """One round of one barrier: all attempts to enter it, and the members that succeeded."""

    key: Any
    number: int
    enter_calls: list[Call] = []
    members: list[BarrierMember] = []

    @property
    def leave_calls(self) -> list[Call]:
        """All attempts of the members to leave the round."""
        return [member.leave for member in self.members if member.leave is not None]


def _parse_rounds(history: History) -> list[BarrierRound]:
    """Group the enter, compute and leave calls of double barriers into rounds.

    The rounds are sorted by barrier and round number.
    """
    rounds: dict[tuple[Hashable, int], BarrierRound] = {}
    inside: dict[Any, BarrierMember] = {}  # By process.
    for call in sorted(
        filter_calls(history.calls, "enter", "compute", "leave"), key=invocation_order
    ):
        op = call.invoke
        round_no, participant = _round_and_participant(call)
        if op.f == "enter":
            current = rounds.setdefault(
                (value_key(op.key), round_no), BarrierRound(op.key, round_no)
            )
            current.enter_calls.append(call)
            inside.pop(op.process, None)
            if call.is_ok:
                zxids = [
                    zxid
                    for zxid in (result_int_field(call, "ready"), call.position)
                    if zxid is not None
                ]
                inside[op.process] = BarrierMember(call, min(zxids, default=None))
                current.members.append(inside[op.process])
        elif member := inside.get(op.process):
            if _round_and_participant(member.enter) != (round_no, participant):
                continue
            if op.f == "compute":
                member.compute = call
            else:
                member.leave = call
                member.delete_zxid = result_int_field(call, "deleted") if call.is_ok else None
    return sorted(rounds.values(), key=lambda round_: (repr(round_.key), round_.number))


def _round_and_participant(call: Call) -> tuple[int, int]:
    """Return the round and participant numbers of an operation, with 0 for a missing one."""
    value = call.invoke.value
    return (as_int(value[0]) or 0, as_int(value[1]) or 0) if is_list(value, 2) else (0, 0)


def _participant_id(call: Call) -> int:
    return _round_and_participant(call)[1]


def _entry_zxid(enter: Call) -> int:
    return result_int_field(enter, "czxid") or 0


class DoubleBarrierChecker:
    """Checks rules B1 to B3 for a double barrier with `size` participants."""

    name = "barrier"

    def __init__(self, size: int) -> None:
        self._size = size

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that no client started or left a barrier round early, and no rounds overlapped.

        The verdict is unknown if no client entered or zxids are missing. The result's `data` counts
        the started `rounds`, the `complete` rounds that all participants left, and the members that
        `entered`, `left` or were `lost`.
        """
        rounds = [round_ for round_ in _parse_rounds(history) if round_.members]
        members = [member for round_ in rounds for member in round_.members]
        left = [member for member in members if member.has_left]
        finishers = [
            {_participant_id(member.enter) for member in round_.members if member.has_left}
            for round_ in rounds
        ]
        data = {"rounds": len(rounds), "complete": sum(len(ids) == self._size for ids in finishers)}
        data |= {"entered": len(members), "left": len(left), "lost": len(members) - len(left)}

        if not members:
            message = "no client entered a barrier"
            return CheckResult.unknown(FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(message), data)
        if any(
            result_int_field(member.enter, "czxid") is None or member.start_zxid is None
            for member in members
        ):
            message = (
                "an `enter` operation has no zxid, so the order in which clients entered the "
                "barrier is not known"
            )
            return CheckResult.unknown(
                FindingCode.MISSING_FIELD.finding(message, field="position"), data
            )
        if any(
            member.delete_zxid is None or (member.leave and member.leave.position is None)
            for member in left
        ):
            message = (
                "a `leave` operation has no zxid, so the order in which clients left the barrier "
                "is not known"
            )
            return CheckResult.unknown(
                FindingCode.MISSING_FIELD.finding(message, field="position"), data
            )

        violations = [
            violation for round_ in rounds for violation in _find_early_starts(round_, self._size)
        ]
        violations += [violation for round_ in rounds for violation in _find_early_exits(round_)]
        for barrier_rounds in group_by(rounds, lambda round_: value_key(round_.key)).values():
            violations += _find_round_overlaps(barrier_rounds)
        note = (
            f"This barrier is for participants 1 to {self._size}. Each operation names the "
            "participant for which its client acts."
        )
        return result_with_counts(history, add_note(violations, note), data)


def _find_early_starts(round_: BarrierRound, size: int) -> Iterator[Violation]:
    """Yield a violation for each client that passed the entry barrier too early (rule B1).

    No client may start the round until all `size` participants have entered. A participant has
    entered once its first znode exists. If one of its `enter` calls was not acknowledged, the
    participant's entry time is unknown and is not compared.
    """
    for member in round_.members:
        enter = member.enter
        start_zxid = member.start_zxid or 0
        message = (
            f"{format_process(enter)} began round {round_.number} at zxid "
            f"{format_zxid(start_zxid)}, though"
        )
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
            message += (
                f" only {size - len(absent)} of {size} participants had asked to enter: {names} "
                "had not"
            )
            late = next((c for c in round_.enter_calls if _participant_id(c) in absent), None)
            proof = _prove_absent_participant(enter, late, absent[0])
        elif last and _entry_zxid(last) > start_zxid:
            entered_at = format_zxid(_entry_zxid(last))
            message += f" {format_process(last)} entered that round only at zxid {entered_at}"
            proof = _prove_late_entry(enter, start_zxid, last)
        else:
            continue
        yield proof.build(FindingCode.BARRIER_ENTERED_EARLY.rule, message)


def _prove_absent_participant(enter: Call, late: Call | None, participant: int) -> ProofBuilder:
    """Prove that `enter` returned before `late`, the first attempt of a missing participant.

    If no missing participant ever tried to enter, `late` is None, and `participant` is one of them.
    """
    proof = ProofBuilder(enter, late)
    if late is None:
        proof.notes.append(
            f"Participant {participant} never asked to enter this round. So {proof.name(enter)} "
            "had to keep waiting, but it succeeded."
        )
    else:
        proof.add_real_time(enter, late)
        _require_entry(proof, late, enter)
    return proof


def _prove_late_entry(enter: Call, start_zxid: int, late: Call) -> ProofBuilder:
    """Prove that `enter` passed the barrier at `start_zxid`, before `late` had entered."""
    proof = ProofBuilder(enter, late)
    entered = proof.cite_position(late, _entry_zxid(late), "entered")
    passed = proof.cite_position(enter, start_zxid, "passed")
    if late is enter:
        proof.notes.append(
            f"{proof.name(enter)} itself entered only at {entered}. So not all participants can "
            f"have been there at {passed}, when it passed the barrier."
        )
        return proof
    label = (
        f"{proof.name(enter)} passed the barrier at {passed}. {proof.name(late)} entered later, at "
        f"{entered}."
    )
    proof.add_edge(enter, late, "zxid", label)
    _require_entry(proof, late, enter)
    return proof


def _require_entry(proof: ProofBuilder, late: Call, enter: Call) -> None:
    """Add the edge which says that the first entry of a participant, `late`, precedes `enter`."""
    round_number, participant = _round_and_participant(late)
    proof.notes.append(
        f"{proof.name(late)} is the first entry of participant {participant} into this round."
    )
    label = (
        f"{proof.name(enter)} may pass only once every participant has entered round "
        f"{round_number}. Participant {participant} enters in {proof.name(late)}."
    )
    proof.add_edge(late, enter, "required", label)


def _find_early_exits(round_: BarrierRound) -> Iterator[Violation]:
    """Yield a violation for each member that left a round before all had finished (B2)."""
    for member in round_.members:
        leave = member.leave
        others = (other for other in round_.members if other is not member)
        if leave and leave.is_ok and (other := _find_unfinished_member(others, call_zxid(leave))):
            message = (
                f"{format_process(member.enter)} left round {round_.number} "
                f"{format_at_zxid(leave)}, though "
                f"{format_process(other.enter)}, which had entered at zxid "
                f"{format_zxid(_entry_zxid(other.enter))},"
            )
            yield _explain_premature_call(
                FindingCode.BARRIER_LEFT_EARLY.rule, message, leave, call_zxid(leave), other
            )


def _find_round_overlaps(rounds: Sequence[BarrierRound]) -> Iterator[Violation]:
    """Yield a violation for each client that began a barrier round too early (rule B3).

    A client must not begin a round while any client is still in an earlier round.
    """
    earlier: list[BarrierMember] = []
    latest = 0
    for round_ in rounds:
        for member in round_.members:
            start_zxid = member.start_zxid or 0
            if latest > start_zxid and (other := _find_unfinished_member(earlier, start_zxid)):
                message = (
                    f"{format_process(member.enter)} began round {round_.number} at zxid "
                    f"{format_zxid(start_zxid)}, while {format_process(other.enter)} was still in "
                    f"round {_round_and_participant(other.enter)[0]}: the latter"
                )
                yield _explain_premature_call(
                    FindingCode.BARRIER_ROUNDS_OVERLAP.rule,
                    message,
                    member.enter,
                    start_zxid,
                    other,
                )
        earlier += round_.members
        latest = max(latest, *(member.last_active_zxid for member in round_.members))


def _find_unfinished_member(
    members: Iterable[BarrierMember], position: int
) -> BarrierMember | None:
    """Return a client that was certainly still in its barrier round at the zxid `position`.

    If several clients qualify, return the client that finished last. If no client qualifies, return
    None.
    """
    unfinished = (
        member
        for member in members
        if _entry_zxid(member.enter) <= position < member.last_active_zxid
    )
    return max(unfinished, key=lambda member: member.last_active_zxid, default=None)


def _explain_premature_call(
    rule: Rule, message: str, call: Call, position: int, other: BarrierMember
) -> Violation:
    """Build the violation for a client that passed a barrier too early.

    Args:
        rule: The rule that was violated.
        message: The start of the explanation. The last known action of `other` is appended.
        call: The call that passed the barrier.
        position: The zxid at which `call` passed the barrier.
        other: A client that had not yet finished its round at that zxid.
    """
    has_deleted = other.last_active_zxid == other.delete_zxid
    last, action = (
        (other.leave, "deleted its znode") if has_deleted else (other.compute, "computed")
    )
    assert last is not None
    proof = ProofBuilder(call, other.enter, last)
    passed = proof.cite_position(call, position, "passed")
    active = proof.cite_position(last, other.last_active_zxid, "active")
    label = (
        f"{proof.name(call)} passed the barrier at {passed}. {proof.name(last)} was still in its "
        f"round later, at {active}."
    )
    proof.add_edge(call, last, "zxid", label)
    entered = proof.cite_position(other.enter, _entry_zxid(other.enter), "entered")
    label = (
        f"In {proof.name(other.enter)}, at {entered}, {format_process(last)} had entered round "
        f"{_round_and_participant(last)[0]}. So {proof.name(call)} had to wait until it had "
        "finished."
    )
    proof.add_edge(last, call, "required", label, [other.enter])
    message += f" {action} only at zxid {format_zxid(other.last_active_zxid)}"
    return proof.build(rule, message)


class BarrierProgressChecker:
    """Checks that a double barrier opens within `limit` once all participants are waiting.

    Time during faults or after a client crash does not count; see `find_exempt_spans`.

    `session_timeout` and `grace_period` are those of `LockProgressChecker`. Durations are in
    seconds, or strings such as "4s".
    """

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
        """Check that the barrier opened soon enough whenever all participants were waiting.

        A wait lasts from the invocation by the last participant to the last completion, excluding
        faults and client crashes. The result's `data["longest_ns"]` is the longest wait.
        """
        rounds = _parse_rounds(history)
        exempt = {
            name: find_exempt_spans(history, key, self._session_timeout, self._grace_period)
            for name, key in {value_key(round_.key): round_.key for round_ in rounds}.items()
        }
        idle = []
        for round_ in rounds:
            for call, span in self._longest_waits(round_):
                unexcused = subtract_intervals([span], exempt[value_key(round_.key)])
                idle.append((max(unexcused, key=interval_length, default=(0, 0)), call, round_))
        if not idle:
            message = "no round was attempted by all participants"
            return CheckResult.unknown(
                FindingCode.TOO_FEW_OPERATIONS.finding(message), {"longest_ns": 0}
            )
        (start, end), call, round_ = max(idle, key=lambda entry: interval_length(entry[0]))
        longest = end - start
        data = {"longest_ns": longest}
        if longest <= self._limit:
            return CheckResult(Verdict.VALID, None, data)

        phase = "begin" if call.invoke.f == "enter" else "end"
        explanation = (
            f"the barrier is stuck: {format_process(call)} waited {format_duration(longest)} for "
            f"round {round_.number} to {phase}, although all participants were waiting and there "
            f"was no fault; the limit is {format_duration(self._limit)}"
        )
        waits = round_.enter_calls if phase == "begin" else round_.leave_calls
        others = [first for first, *_ in group_by(waits, _participant_id).values()]
        headline = (
            f"the barrier was stuck for {format_duration(longest)}, though no fault was active "
            "(liveness)"
        )
        rule = FindingCode.NO_PROGRESS.rule.reword(headline=headline)
        proof = ProofBuilder(call, *others)
        proof.notes.append(
            f"This barrier has {self._size} participants. By {format_time(start)}, all of them "
            f"had asked to {call.invoke.f} round {round_.number}, as drawn."
        )
        proof.notes.append(
            f"No fault was active in the marked period, so {proof.name(call)} had to succeed "
            f"within the limit of {format_duration(self._limit)}, by "
            f"{format_time(start + self._limit)}. It was still waiting at {format_time(end)}."
        )
        label = f"waited {format_duration(longest)}, though all had arrived"
        violation = proof.build(
            rule,
            explanation,
            fields={"duration_ns": longest},
            exhibits=[ClientPeriod(int(call.invoke.process), start, end, label)],
        )
        return result_from_violations(history, [violation], data)

    def _longest_waits(self, round_: BarrierRound) -> Iterator[tuple[Call, Interval]]:
        """Yield how long clients waited to enter, and to leave, one round of a double barrier.

        Each of the two results is `(call, wait)`. `call` is the `enter` or `leave` call that
        completed last. `wait` starts when all participants had invoked that operation, and ends
        when `call` returned.
        """
        for calls in (round_.enter_calls, round_.leave_calls):
            by_participant = group_by(calls, _participant_id).values()
            if len(by_participant) < self._size:
                continue
            since = max(first.invoke.time for first, *_ in by_participant)
            completed = [call for call in calls if call.completion and call.invoke.time <= since]
            if waited := [call for call in completed if call.is_ok or call.end_time > since]:
                last = max(waited, key=lambda call: call.end_time)
                yield last, (min(since, last.end_time), last.end_time)
