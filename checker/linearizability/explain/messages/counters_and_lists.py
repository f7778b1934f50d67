"""Counters, and lists that only grow, in words. Headlines of lists are those of sets.py."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.explain.counterexample import (
    Explanation,
    explanation_of,
    real_time,
)
from weaklink.checker.linearizability.explain.messages import phrases
from weaklink.checker.linearizability.explain.messages.phrases import Case, say
from weaklink.checker.linearizability.monitors.append_only import DOUBLED, LATE, PARTED
from weaklink.checker.linearizability.monitors.bad_prefix import Contradiction
from weaklink.checker.models.base import same
from weaklink.harness.contracts.checker import Edge
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History


def headline(case: Case, least: int, most: int) -> str | None:
    """What happened to a counter that should have been from `least` to `most`."""
    tasks, wrong = case.tasks, case.wrong
    number = wrong.result or 0
    did = f"{case.node() or phrases.an(wrong.f)} returned {number}"
    told = [t for t in tasks if t.ret < wrong.ret and type(t.result) is int]
    twins = (t for t in told if t.f == wrong.f == "increment" and t.value and wrong.value)
    if any(t.result == number for t in twins):
        return f"lost update: two increments both returned {number}"
    if number > most:
        return f"the counter is too high: {did}, but at most {most:,} had been added"
    if number < least:
        return f"the counter is too low: {did}, but at least {least:,} had been added"
    highest = max((t.result for t in told if t.ret < wrong.call), default=0)
    return (
        f"the counter went back: {did} after {highest} had been seen" if highest > number else None
    )


def increments(case: Case) -> tuple[int, int] | None:
    """The least and the most that a counter can have been to the wrong operation: what had been
    acknowledged before its call, and all that was called before its return; an increment counts
    itself. None for anything but a counter that only grows."""
    model, tasks, wrong = case.model, case.tasks, case.wrong
    adds = [task for task in tasks if task.f == "increment"]
    if case.name not in ("counter", "kv") or not adds or model.initial() not in (0, (None,)):
        return None
    is_plain = all(t.f == "read" or (t.f == "increment" and type(t.value) is int) for t in tasks)
    if not is_plain or any(t.value < 0 for t in adds) or type(wrong.result or 0) is not int:
        return None
    least = sum(t.value for t in adds if t.ret < wrong.call or t == wrong)
    return least, sum(t.value for t in adds if t.call < wrong.ret)


def could_be(case: Case) -> str:
    """How many increments were possible, for the end of a sentence on a counter; else ""."""
    counted = increments(case)
    if not counted or (case.wrong.f != "read" and (case.wrong.result or 0) <= counted[1]):
        return ""
    least, most = counted
    more = f"up to {most - least:,} more may have been" if most > least else "nothing else"
    return f"; by then {least:,} had certainly been added, and {more}"


def tell(history: History, violation: Contradiction, last: Task) -> Explanation:
    """The story of a violation; `last` is the operation at whose return it was complete."""
    tasks, kind = (*violation.tasks, last), violation.kind
    if kind != LATE:
        code, sentence = _tell_mismatch(history, violation)
        return explanation_of(code, tasks, (), sentence, kind)
    high, low = violation.tasks[:2]
    sentence = phrases.after(history, low, high)
    if low.f != "read":
        sentence += f", though {say(history, low).what} comes before that"
    sentence += phrases.shown_by(history, last, (high, low))
    story = explanation_of(Code.REAL_TIME_CONFLICT, tasks, _cycle_edges(violation), sentence, kind)
    return replace(story, blamed=low) if low.f == "read" and low.must else story


def _tell_mismatch(history: History, violation: Contradiction) -> tuple[Code, str]:
    first, second = violation.tasks[0], violation.tasks[-1]
    whole, what = say(history, first).whole, formatting.value(violation.value)
    if violation.kind == PARTED:
        difference = _parting(second.result, first.result)
        return Code.DIVERGENT_READS, phrases.both(history, second, first, difference)
    if violation.kind == DOUBLED:
        if first.f == "read":
            return Code.ELEMENT_DUPLICATED, f"{whole}, with {what} twice, which was appended once"
        return Code.DUPLICATE_RESULT, phrases.both(history, first, second, f"both came to {what}")
    if first.f == "read" and isinstance(first.result, tuple):
        nobody = phrases.nobody(history, first.at, violation.value, "appended")
        return Code.UNWRITTEN_VALUE, f"{whole}, with {what}, {nobody}"
    if first.f != "read" and first.result < 1:
        return Code.COUNTER_TOO_LOW, f"{whole}, which is less than was added"
    return Code.COUNTER_TOO_HIGH, f"{whole}, which is more than all increments add up to"


def _parting(a: Any, b: Any) -> str:
    """Where two lists part, with what comes there in each and what came before."""
    place = next(i for i, pair in enumerate(zip(a, b, strict=False)) if not same(*pair))
    one, other = formatting.value(a[place]), formatting.value(b[place])
    neither = "neither list is the beginning of the other"
    return f"{neither}, at place {place + 1} the one has {one} and the other {other}"


def _cycle_edges(violation: Contradiction) -> tuple[Edge, ...]:
    """Real time one way, the chain the other."""
    high, low = violation.tasks[:2]
    back = real_time(high.at, low.at)
    if len(violation.tasks) == 3:
        change = violation.tasks[2]
        older = Edge(low.at, change.at, "unseen")
        return back, older, Edge(change.at, high.at, "seen")
    if low.f == "read":
        return back, Edge(low.at, high.at, "unseen")
    if high.f == "read":
        return back, Edge(low.at, high.at, "seen")
    return back, Edge(low.at, high.at, "order")
