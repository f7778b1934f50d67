"""Lists and counters that only grow: which operations contradict one another, and how."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from weaklink.checker import wording
from weaklink.checker.encode.tasks import Task
from weaklink.checker.exact.append_only import DOUBLED, LATE, PARTED, Violation
from weaklink.checker.explain.core import Explanation, explanation_of, real_time
from weaklink.checker.explain.words.operations import lookalike, say
from weaklink.checker.model import same
from weaklink.harness.contracts.checker import Edge
from weaklink.harness.history import History


def tell(history: History, violation: Violation, last: Task) -> Explanation:
    """The story of a violation; `last` is the operation at whose return it was complete."""
    if violation.kind == LATE:
        sentence, edges = _tell_late(history, violation, last), _cycle_edges(violation)
    else:
        sentence, edges = _tell_mismatch(history, violation), ()
    story = explanation_of((*violation.tasks, last), edges, sentence, violation.kind)
    is_read = violation.kind == LATE and violation.tasks[1].f == "read" and violation.tasks[1].must
    return replace(story, blamed=violation.tasks[1]) if is_read else story


def _tell_mismatch(history: History, violation: Violation) -> str:
    phrases = [say(history, task) for task in violation.tasks]
    what = wording.value(violation.value)
    if violation.kind == PARTED:
        first, second = phrases
        where = _parting(violation.tasks[1].result, violation.tasks[0].result)
        return f"{second.whole}, and {first.whole}: {where}"
    if violation.kind == DOUBLED:
        if violation.tasks[0].f == "read":
            return f"{phrases[0].whole}, with {what} twice, which was appended once"
        return f"{phrases[0].whole}, and {phrases[1].whole}: both came to {what}"
    if violation.tasks[0].f == "read" and isinstance(violation.tasks[0].result, tuple):
        like = lookalike(history, violation.tasks[0].at, violation.value)
        return f"{phrases[0].whole}, with {what}, which nobody had appended{like}"
    if violation.tasks[0].f != "read" and violation.tasks[0].result < 1:
        return f"{phrases[0].whole}, which is less than was added"
    return f"{phrases[0].whole}, which is more than all increments add up to"


def _parting(a: Any, b: Any) -> str:
    """Where two lists part, with what comes there in each and what came before."""
    place = next(i for i, pair in enumerate(zip(a, b, strict=False)) if not same(*pair))
    one, other = wording.value(a[place]), wording.value(b[place])
    neither = "neither list is the beginning of the other"
    return f"{neither}, at place {place + 1} the one has {one} and the other {other}"


def _tell_late(history: History, violation: Violation, last: Task) -> str:
    """Say that an operation has to come before one that had returned before it was called."""
    high, low = violation.tasks[:2]
    early, late = say(history, high), say(history, low)
    gap = wording.gap(late.returned, early.returned)
    returned = late.returned is not None
    first = late.whole + (f", {gap}" if returned else ", which was called after")
    came = early.came if early.came.startswith("returned") else "had been acknowledged"
    sentence = f"{first} {early} {came.replace('returned', 'had returned')}"
    if low.f != "read":
        sentence += f", though {late.what} comes before that"
    if last.at not in (high.at, low.at):
        sentence += f", as {say(history, last).whole} shows"
    return sentence


def _cycle_edges(violation: Violation) -> tuple[Edge, ...]:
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
