"""Queues, stacks and priority queues in words: values that came out twice, late or never.

Every edge is forced: rt by real time, taken by the value that was taken, order where one value
leaves before another, unseen where a take comes before the put of what would be in its way.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.explain.counterexample import (
    Explanation,
    explanation_of,
    real_time,
    real_time_edges,
)
from weaklink.checker.linearizability.explain.messages import phrases
from weaklink.checker.linearizability.explain.messages.phrases import Case, say
from weaklink.checker.linearizability.monitors.bad_prefix import Contradiction
from weaklink.checker.linearizability.monitors.collections import TWICE, Disorder, Pair
from weaklink.checker.linearizability.monitors.element_intervals import EMPTY
from weaklink.checker.models.base import UNKNOWN, same
from weaklink.harness.contracts.checker import Edge
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History

BOXES = {"fifo-queue": "queue", "priority-queue": "queue", "stack": "stack"}
DONE = {"enqueue": "enqueued", "push": "pushed", "insert": "inserted"}


def headline(case: Case) -> str | None:
    """What happened to a queue or a stack, where that is simple."""
    box, tasks, wrong = BOXES[case.name], case.tasks, case.wrong
    if wrong.f not in formatting.TAKES or wrong.result is UNKNOWN:
        return None
    if wrong.result is None or case.story.kind == EMPTY:
        return f"the {box} said that it was empty when it was not"
    value = formatting.value(wrong.result)
    puts = [t for t in tasks if t.f not in formatting.TAKES and t.call < wrong.ret]
    put = sum(same(task.value, wrong.result) for task in puts)
    takes = [t for t in tasks if t.f in formatting.TAKES and t.ret <= wrong.ret]
    if not put:
        return f"the {box} delivered {value}, which nobody had put in"
    if sum(same(task.result, wrong.result) for task in takes) > put:
        return f"the {box} delivered {value} {'twice' if put == 1 else 'too often'}"
    return f"the {box} delivered {value} out of order"


def tell(history: History, violation: Contradiction, last: Task) -> Explanation:
    """The story of a violation; `last` is the operation at whose return it was complete."""
    if isinstance(violation, Disorder):
        code = Code.FALSE_EMPTY if violation.kind == EMPTY else Code.OUT_OF_ORDER_DELIVERY
        blamed, named = _blamed(violation), [violation.first, *(p.put for p in violation.lives)]
        sentence, edges = _tell_order(history, violation), _forced(violation)
        if wild := violation.wild:
            takes = wild[0].f if len(wild) == 1 else f"{len(wild)} operations {wild[0].f}"
            sentence += f", whatever the {takes} without an answer took"
        sentence += phrases.shown_by(history, last, named)
    elif violation.kind == TWICE:
        code = Code.DUPLICATE_DELIVERY
        blamed, (second, first, put) = None, violation.tasks
        sentence = phrases.both(history, second, first, f"it was {DONE[put.f]} once")
        edges = [_taken(Pair(put, take)) for take in (first, second)]
    else:
        code = Code.UNWRITTEN_VALUE if len(violation.tasks) == 1 else Code.FUTURE_VALUE
        blamed = violation.tasks[0]
        sentence, edges = _tell_phantom(history, *violation.tasks)
    story = explanation_of(code, (*violation.tasks, last), edges, sentence, violation.kind)
    return replace(story, blamed=blamed) if blamed and blamed.must else story


def _blamed(violation: Disorder) -> Task | None:
    """The take that came out of its turn; None where it may be any of several pops."""
    is_knot = violation.lives[0].put.f == "push" and len(violation.lives) != 2
    return None if is_knot and violation.kind != EMPTY else violation.first


def _tell_phantom(history: History, take: Task, put: Task | None = None) -> tuple[str, list[Edge]]:
    if put is None:
        nobody = phrases.nobody(history, take.at, take.result, "put in")
        return f"{say(history, take).whole}, {nobody}", []
    edges = [real_time(take.at, put.at), _taken(Pair(put, take))]
    return phrases.too_soon(history, take, put), edges


def _tell_order(history: History, violation: Disorder) -> str:
    """What came out of its turn, and what was in the way."""
    first, lives = _blamed(violation), violation.lives
    values, f = [formatting.value(pair.put.value) for pair in lives], lives[0].put.f
    if first is None:
        return (
            f"no order of the pushes and pops of {formatting.listed(values, 'and')} is that of a "
            "stack: at each moment one of them was inside, so one of them had to be pushed first "
            "and popped last, and none can be"
        )
    whole = say(history, first).whole
    if violation.kind == EMPTY:
        return f"{whole}, though {_inside(values)}"
    if f == "insert":
        return f"{whole}, though {_inside(values[1:])} and goes first"
    how = "pushed onto" if f == "push" else "enqueued before"
    sentence = f"{whole}, though {values[1]} had been {how} it and was still there"
    if lives[1].take is None:
        return sentence
    take = say(history, lives[1].take)
    return f"{sentence}: {take.what} of it by {take.who} was only called later"


def _inside(values: Sequence[str]) -> str:
    if len(values) == 1:
        return f"{values[0]} was inside all the time"
    return f"at each moment one of {formatting.listed(values, 'and')} was inside"


def _forced(violation: Disorder) -> list[Edge]:
    """Real time and what was taken; and where each value was in the way as it stands, that it had
    to be gone first, or not there yet."""
    tasks = violation.tasks
    pairs = {(a.at, b.at) for a in tasks for b in tasks if a.ret < b.call}
    edges = real_time_edges(tasks)
    edges += [_taken(pair) for pair in violation.lives if pair.take is not None]
    # where there are wild takes, what had to be gone may have been taken by one
    first = None if violation.wild else violation.first
    others = violation.lives if violation.kind == EMPTY else violation.lives[1:]
    if first is None or not _is_plain(violation, first, others, pairs):
        return edges
    for pair in others:
        label = "had to be gone before" if pair.put.f != "push" else "lay on top of it"
        if pair.take is not None:
            edges.append(Edge(pair.take.at, first.at, "order", label))
        else:
            edges.append(Edge(first.at, pair.put.at, "unseen", "did not find it"))
    return edges


def _is_plain(
    violation: Disorder, first: Task, others: Sequence[Pair], pairs: set[tuple[int, int]]
) -> bool:
    """Whether the others were in the way of a take one after the other, by real time alone."""
    if violation.kind != EMPTY and first.f != "extract-min":
        return len(others) == 1
    before = first
    for pair in others:
        if (pair.put.at, before.at) not in pairs:
            return False
        if pair.take is None:
            return True
        before = pair.take
    return (first.at, before.at) in pairs


def _taken(pair: Pair) -> Edge:
    assert pair.take is not None
    return Edge(pair.put.at, pair.take.at, "taken", formatting.value(pair.put.value))
