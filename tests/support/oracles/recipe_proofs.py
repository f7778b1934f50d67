"""Oracles for the proofs about locks and ZooKeeper's other recipes. See `drawn_coordination`.

Each `is_invalid` matches all drawn operations against the violations that the recipe's
specification lists, so it also rejects a drawing with a bystander.
"""

from __future__ import annotations

from itertools import permutations
from math import inf
from typing import Any

from tests.support.oracles.drawn_coordination import (
    AnomalyDrawing,
    DrawnArrow,
    DrawnItem,
    is_at_most,
    is_below,
)


class RecipeRules:
    """The orders that hold for every recipe: real time, and the positions in the log."""

    def follows(self, arrow: DrawnArrow, drawing: AnomalyDrawing) -> bool:
        if arrow.kind == "rt":
            return arrow.source.end < arrow.target.start
        if arrow.kind in ("zxid", "revision"):
            return self.is_logged_first(arrow.source, arrow.target)
        return self.implies(arrow.kind, arrow.source, arrow.target, arrow.evidence, drawing)

    def is_invalid(self, drawing: AnomalyDrawing) -> bool:
        if len({op.key for op in drawing.ops}) > 1:
            return False
        return any(self.violates(ops, drawing) for ops in permutations(drawing.ops))

    def is_logged_first(self, first: DrawnItem, second: DrawnItem) -> bool:
        return is_below(first, second)

    def implies(
        self,
        kind: str,
        first: DrawnItem,
        second: DrawnItem,
        evidence: tuple[DrawnItem, ...],
        drawing: AnomalyDrawing,
    ) -> bool:
        """Return whether the recipe puts `first` before `second`, for a reason of this kind."""
        raise NotImplementedError

    def violates(self, ops: tuple[DrawnItem, ...], drawing: AnomalyDrawing) -> bool:
        """Return whether the operations, in these roles, are a violation."""
        raise NotImplementedError


def _shape(*ops: DrawnItem) -> str:
    """Return the names of operations, with "!" after a failed one and "?" after an unknown one."""
    names = {"lead": "acquire", "resign": "release"}
    marks = {"ok": "", "fail": "!", "info": "?"}
    return " ".join(names.get(op.f, op.f) + marks[op.outcome] for op in ops)


def _precedes_in_process(first: DrawnItem, second: DrawnItem) -> bool:
    return first.process == second.process and first.end <= second.start


def _token(acquire: DrawnItem) -> int:
    return int(acquire.result["token"])


class LockRules(RecipeRules):
    """A lock or an election with fencing tokens. With `fenced`, the register compares tokens."""

    def __init__(self, *, fenced: bool) -> None:
        self._fenced = fenced

    def implies(self, kind, first, second, evidence, drawing):
        if kind != "required":
            return False
        own = [op for op in evidence if _shape(op) == "acquire" and _precedes_in_process(op, first)]
        match _shape(first, second):
            case "acquire acquire":
                return _token(first) < _token(second)
            case "release acquire":
                return any(is_at_most(acquire, second) for acquire in own)
            case "write acquire":
                return not self._fenced and any(_token(op) < _token(second) for op in own)
            case "write write":
                return any(
                    _shape(new) == "acquire"
                    and _precedes_in_process(new, second)
                    and _token(old) < _token(new)
                    for old in own
                    for new in evidence
                )
        return False

    def violates(self, ops, drawing):
        match _shape(*ops), ops:
            case "acquire acquire", (first, second):
                if _token(first) == _token(second):
                    return True
                if first.zxid is not None and first.zxid == second.zxid:
                    return True
                is_first = first.end < second.start or is_below(first, second)
                return is_first and _token(first) > _token(second)
            case "acquire release acquire", (first, release, second):
                is_held = is_at_most(first, second) and is_below(second, release)
                return is_held and _precedes_in_process(first, release)
            case "acquire write acquire", (old, write, new):
                is_late = not self._fenced and is_below(new, write)
                return is_late and _precedes_in_process(old, write) and _token(old) < _token(new)
            case "acquire write acquire write", (old, write, new, newer):
                are_own = _precedes_in_process(old, write) and _precedes_in_process(new, newer)
                return are_own and is_at_most(newer, write) and _token(old) < _token(new)
            case "acquire write", (lead, write):
                sessions = f"session {lead.session}, and {write.name} in session {write.session}"
                is_new_session = lead.session != write.session and bool(drawing.find_note(sessions))
                return lead.f == "lead" and _precedes_in_process(lead, write) and is_new_session
        return False


class MutexRules(RecipeRules):
    """A store's own lock, which has no log. `lease` is in nanoseconds."""

    def __init__(self, lease: float = inf) -> None:
        self._lease = lease

    def implies(self, kind, first, second, evidence, drawing):
        if kind != "required" or _shape(second) != "acquire":
            return False
        if _shape(first) == "acquire":
            return bool(first.result < second.result)
        if first.f != "release":
            return False
        releases = [op for op in evidence if op.f == "release" and _precedes_in_process(second, op)]
        # The client of `second` cannot have given the lock up before this time.
        held_until = max([second.start, *(release.start for release in releases)])
        return any(
            _shape(acquire) == "acquire"
            and _precedes_in_process(acquire, first)
            and self._overlap(acquire, first.start, second, held_until, drawing)
            for acquire in evidence
        )

    def violates(self, ops, drawing):
        if len(ops) < 2 or _shape(*ops[:2]) != "acquire acquire":
            return False
        first, second, *releases = ops
        if not releases and None not in (first.result, second.result):
            is_lower = first.end < second.start and second.result < first.result
            if is_lower or first.result == second.result:
                return True
        if [op.f for op in releases] not in ([], ["release"], ["release", "release"]):
            return False
        if not all(map(_precedes_in_process, (first, second), releases)):
            return False
        first_until = releases[0].start if releases else _find_stated_hold(first, second, drawing)
        second_until = _find_stated_hold(second, first, drawing)
        if len(releases) == 2:
            second_until = releases[1].start
        return second.end < first_until and self._overlap(
            first, first_until, second, second_until, drawing
        )

    def _overlap(
        self,
        first: DrawnItem,
        first_until: float,
        second: DrawnItem,
        second_until: float,
        drawing: AnomalyDrawing,
    ) -> bool:
        """Return whether `second` cannot have come first, nor after the lease of `first`."""
        if self._lease < inf and not drawing.find_note("lease lasts for"):
            return False
        is_leased = second.end < first.start + self._lease
        return is_leased and first.end < min(second_until, second.start + self._lease)


def _find_stated_hold(acquire: DrawnItem, other: DrawnItem, drawing: AnomalyDrawing) -> float:
    """Return a time until which the client of `acquire` had not released, according to a note."""
    pattern = f"client of {acquire.name} had not begun to release the lock when {other.name} fin"
    return other.end + 0.5 if drawing.find_note(pattern) else acquire.start


class AtomicityRules(RecipeRules):
    """Several znodes that each write under the lock sets to one value."""

    def implies(self, kind, first, second, evidence, drawing):
        if kind == "wr":
            return first.f == "write" and second.f == "read" and first.argument in second.result
        if kind != "rw" or first.f != "read" or second.f != "write":
            return False
        return None in first.result or any(
            _shape(older) == "write" and older.end < second.start and older.argument in first.result
            for older in evidence
        )

    def violates(self, ops, drawing):
        read, *writes = ops
        if _shape(read) != "read" or len(set(read.result)) == 1:
            return False
        return all(write.f == "write" and write.argument in read.result for write in writes)


class CounterRules(RecipeRules):
    """A counter that each increment raises by one."""

    def implies(self, kind, first, second, evidence, drawing):
        match kind, _shape(first, second):
            case "older", _:
                return bool(first.result < second.result)
            case ("wr", "increment read") | ("rw", "increment increment"):
                return bool(first.result == second.result)
        return False

    def violates(self, ops, drawing):
        if len(ops) == 1:
            note = drawing.find_note(r"No increment returned (\d+)")
            return bool(note and 0 < int(note[1]) <= ops[0].result)
        if len(ops) != 2:
            return False
        first, second = ops
        shape = _shape(first, second)
        if shape == "increment increment" and first.result == second.result:
            return True
        if first.zxid is not None and first.zxid == second.zxid:
            return bool(first.result != second.result)
        is_first = first.end < second.start or is_below(first, second)
        is_repeated = shape == "read increment" and first.result == second.result
        return is_first and (second.result < first.result or is_repeated)


def _configuration(op: DrawnItem) -> Any:
    """Return the number of the only configuration that an operation wrote or read, or None."""
    numbers = set(op.result) if op.f == "read" else {op.argument}
    return numbers.pop() if len(numbers) == 1 else None


def _has_older_configuration(first: DrawnItem, second: DrawnItem) -> bool:
    numbers = (_configuration(first), _configuration(second))
    return None not in numbers and numbers[0] < numbers[1]


class ConfigurationRules(RecipeRules):
    """A configuration of several parts, whose versions are numbered in order."""

    def follows(self, arrow, drawing):
        if arrow.kind == "rt" and arrow.target.f == "read":
            return False  # A read may be stale.
        return super().follows(arrow, drawing)

    def is_logged_first(self, first, second):
        is_read_of_write = (first.f, second.f) == ("configure", "read")
        return is_at_most(first, second) if is_read_of_write else is_below(first, second)

    def implies(self, kind, first, second, evidence, drawing):
        match kind, first.f, second.f:
            case "wr", "configure", "read":
                return first.argument in second.result
            case "rw", "read", "configure":
                return any(part is None or part < second.argument for part in first.result)
            case "older", _, _:
                return _has_older_configuration(first, second)
            case "process", _, _:
                return first.session == second.session and first.end <= second.start
        return False

    def violates(self, ops, drawing):
        read, *others = ops
        if _shape(read) != "read" or len(others) > 1:
            return False
        if not others:
            note = drawing.find_note(r"No client tried to write configuration (\d+)")
            return None in read.result or bool(note and int(note[1]) in read.result)
        (other,) = others
        if other.f == "configure" and other.argument in read.result:
            if other.outcome == "fail" or read.end < other.start or len(set(read.result)) > 1:
                return True
        if _has_older_configuration(read, other):
            is_seen = other.session == read.session and other.end <= read.start
            return is_seen or (_shape(other) == "configure" and is_at_most(other, read))
        is_early = _shape(other) == "configure" and is_below(read, other)
        return is_early and _configuration(read) is not None


def _value(op: DrawnItem) -> Any:
    return op.argument if op.f == "put" else op.result[1]


def _number(op: DrawnItem) -> int:
    return int(op.result[0])


def _is_empty(op: DrawnItem) -> bool:
    return _shape(op) == "take!" and op.error == "no-node"


def _is_same_item(first: DrawnItem, second: DrawnItem) -> bool:
    return _number(first) == _number(second) or _value(first) == _value(second)


class QueueRules(RecipeRules):
    """A queue whose items have unique values, and are numbered in order."""

    def implies(self, kind, first, second, evidence, drawing):
        match kind, _shape(first, second):
            case "wr", "put take" | "put? take":
                return bool(_value(first) == _value(second))
            case "rw", "take take":
                return _is_same_item(first, second)
            case "required", "put put" | "take take":
                return _number(first) < _number(second)
            case "required", "put? put":
                return any(
                    _shape(take) == "take"
                    and _value(take) == _value(first)
                    and _number(take) < _number(second)
                    for take in evidence
                )
            case "required", "take take!":
                return _is_empty(second) and any(
                    _shape(put) == "put"
                    and _number(put) == _number(first)
                    and (put.end < second.start or is_at_most(put, second))
                    for put in evidence
                )
        return False

    def violates(self, ops, drawing):
        match _shape(*ops), ops:
            case "take", (take,):
                return bool(drawing.find_note(f"No client tried to put {_value(take)} "))
            case "put? take put", (put, take, earlier):
                is_lower = _number(take) < _number(earlier)
                return _value(put) == _value(take) and earlier.end < put.start and is_lower
            case "put take! take", (put, empty, take):
                is_put = put.end < empty.start or is_at_most(put, empty)
                is_left = empty.end < take.start or is_below(empty, take)
                return _is_empty(empty) and _number(put) == _number(take) and is_put and is_left
            case _, (first, second):
                return self._is_pair_invalid(first, second, drawing)
        return False

    def _is_pair_invalid(
        self, first: DrawnItem, second: DrawnItem, drawing: AnomalyDrawing
    ) -> bool:
        shape = _shape(first, second)
        if first.end < second.start and is_at_most(second, first):
            return True
        if shape == "take take" and _is_same_item(first, second):
            return True
        if shape in ("put put", "take take") and _number(first) > _number(second):
            return is_at_most(first, second) or (shape == "take take" and first.end < second.start)
        if first.f == "put" and _shape(second) == "take" and _value(first) == _value(second):
            if first.outcome == "fail" or second.end < first.start or is_at_most(second, first):
                return True
            if first.outcome == "ok" and _number(first) != _number(second):
                return True
        if shape not in ("put take", "put take!"):
            return False
        if not drawing.find_note(f"had tried to take item {_number(first)} when {second.name} "):
            return False
        if _is_empty(second):
            return first.end < second.start
        return shape == "put take" and _number(first) < _number(second)


class BarrierRules(RecipeRules):
    """A double barrier. An operation's argument is `[round, participant]`."""

    def implies(self, kind, first, second, evidence, drawing):
        if kind != "required" or second.outcome != "ok":
            return False
        if first.f == "enter":
            return _is_first_entry(first, second, drawing)
        return any(_must_finish(enter, first, second) for enter in evidence)

    def violates(self, ops, drawing):
        match ops:
            case (passed,) if _shape(passed) == "enter":
                entry = drawing.find_note(r"itself entered only at zxid (\d+):(\d+)")
                if entry and passed.zxid is not None:
                    return passed.zxid < int(entry[1]) << 32 | int(entry[2])
                return bool(drawing.find_note(r"Participant \d+ never asked to enter"))
            case (passed, late) if _shape(passed) == "enter" and late.f == "enter":
                actions = (passed.action, late.action)
                is_logged_later = actions == ("passed", "entered") and is_below(passed, late)
                is_late = passed.end < late.start or is_logged_later
                return is_late and _is_first_entry(late, passed, drawing)
            case (enter, last, passed):
                is_active = last.action == "active" and is_below(passed, last)
                return is_active and _must_finish(enter, last, passed)
        return False


def _is_first_entry(enter: DrawnItem, passed: DrawnItem, drawing: AnomalyDrawing) -> bool:
    """Return whether `enter` is a participant's first entry into the round that `passed` began."""
    note = drawing.find_note(f"{enter.name} is the first entry of participant {enter.argument[1]} ")
    return passed.f == "enter" and enter.argument[0] == passed.argument[0] and bool(note)


def _must_finish(enter: DrawnItem, last: DrawnItem, passed: DrawnItem) -> bool:
    """Return whether `passed` must wait for `last`, whose client had entered in `enter`."""
    if _shape(enter, last) not in ("enter compute", "enter leave") or passed.outcome != "ok":
        return False
    is_member = _precedes_in_process(enter, last) and enter.argument == last.argument
    has_entered = (enter.action, passed.action) == ("entered", "passed") and is_at_most(
        enter, passed
    )
    if passed.f == "leave":
        return is_member and has_entered and passed.argument[0] == last.argument[0]
    return is_member and has_entered and passed.f == "enter" and passed.argument > last.argument
