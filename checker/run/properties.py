"""Promises in a user's own words, judged by the answers that a history has
(harness/contracts/properties.py)."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from weaklink.checker.base.op_queries import by_end, calls_of
from weaklink.checker.base.violation import Rule, Violation, result_of
from weaklink.harness.analysis.fault_intervals import background, fault_words
from weaklink.harness.base.durations import show
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code
from weaklink.harness.contracts.properties import (
    LISTED,
    Broken,
    PropertyKind,
    QueryProperty,
    Told,
    in_words,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import PROMISE
from weaklink.harness.store.signature import normalize_message, normalize_summary

IDENTIFIES = 3  # operations that may share a value which tells who touched something


class Kept:
    """The checker of one promise."""

    def __init__(self, promise: QueryProperty) -> None:
        self.name = promise.name
        self._promise = promise

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid at the first answer that breaks the promise, unknown where there was none."""
        asked = failed = 0
        why = ""
        for line, told in self._lines(history):
            if line.get("error"):
                failed, why = failed + 1, str(line["error"])
                continue
            asked += 1
            if broken := self._promise.broken(line.get("answer"), told):
                return self._told(history, line, broken, {"asked": asked, "not answered": failed})
        data = {"asked": asked, "not answered": failed}
        if not asked:
            reason = f"it could never be asked: {why}" if failed else "nobody asked"
            code = Code.PROPERTY_QUERY_FAILED if failed else Code.PROPERTY_NOT_EVALUATED
            return Result.unknown(code.finding(reason), data)
        return Result(Verdict.VALID, None, data)

    def _lines(self, history: History) -> Iterator[tuple[Mapping[str, Any], Told]]:
        """The answers to this promise's question, each with what clients had been told when it was
        asked, and what they had asked when it was answered."""
        calls = history.calls
        begins = sorted(calls, key=lambda call: call.invoke.time)
        over = by_end(call for call in calls if call.completion)
        told, begun, done = Told(), 0, 0
        for op in history.ops:
            if op.f != PROMISE or not isinstance(op.value, dict):
                continue
            if op.value.get("promise") != self._promise.name:
                continue
            while begun < len(begins) and begins[begun].invoke.time <= op.time:
                asked = begins[begun].invoke
                told.note(asked.f, asked.index, asked.value, sure=False)
                begun += 1
            while done < len(over) and over[done].end <= op.value.get("asked", op.time):
                _hear(told, over[done])
                done += 1
            yield op.value | {"at": op.time}, told

    def _told(
        self, history: History, line: Mapping[str, Any], broken: Broken, data: dict[str, Any]
    ) -> Result:
        """The broken promise, with the operations that have to do with it, drawn."""
        at = int(line["at"])
        is_late = self._promise.kind is PropertyKind.EVENTUALLY
        when = f"still after {show(self._promise.within)}" if is_late else f"at {show(at)}"
        cause = f"{broken.words}, {when}"
        said = f'"{self.name}" is broken: {broken.words}'
        if broken.counted:
            said = f'{broken.counted}, which breaks "{self.name}"'
        rule, touched = (
            Rule(broken.code, broken.name, said),
            _touching(history.calls, broken.touched),
        )
        fields = {
            "found": broken.found and normalize_message(broken.found),
            "missing": broken.missing or None,
            "time_ns": at,
        }
        if not touched:
            words = fault_words(background(history), int(line.get("asked", at)), at)
            return result_of(history, [Violation(rule, cause + words, fields=fields)], data)
        first, *others = touched[: LISTED + 1]
        alike = [call.invoke.index for call in calls_of(others, first.invoke.f)]
        lost = first if first.is_ok else None
        violation = Violation(rule, cause, first, others, lost=lost, alike=alike, fields=fields)
        return result_of(history, [violation], data)


class Judged:
    """The checker of a promise that a function judges: given the history, it says what is wrong, or
    nothing. There is none where nobody may import it."""

    def __init__(self, sentence: str, function: Callable[[History], Any] | None) -> None:
        self.name, self._function = sentence, function

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with what it says."""
        if self._function is None:
            message = "it is judged by code of one's own, which only a run imports"
            return Result.unknown(Code.PROPERTY_NOT_EVALUATED.finding(message))
        said = self._function(history)
        if not said:
            return Result(Verdict.VALID)
        rule = Rule(Code.PROPERTY_FUNCTION_FAILED, self.name, f'"{self.name}" is broken: {said}')
        fields = {"message": normalize_summary(str(said))}
        return result_of(history, [Violation(rule, str(said), fields=fields)], {})


def _hear(told: Told, call: Call) -> None:
    if call.is_failed:
        told.forget(call.invoke.f, call.invoke.index)
    elif call.is_ok:
        told.note(call.invoke.f, call.invoke.index, call.result, sure=True)


def _touching(calls: Sequence[Call], values: Sequence[Any]) -> list[Call]:
    """The operations that have one of these values, which few others have."""
    wanted = {in_words(value) for value in values if value is not None}
    found: dict[str, list[Call]] = {}
    for call in calls:
        done = call.result if call.is_ok else call.invoke.value
        if isinstance(done, dict):
            for text in {in_words(value) for value in done.values()} & wanted:
                found.setdefault(text, []).append(call)
    few = [call for some in found.values() if len(some) <= IDENTIFIES for call in some]
    unique = {call.invoke.index: call for call in few}
    return [unique[index] for index in sorted(unique)]
