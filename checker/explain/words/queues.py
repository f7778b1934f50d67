"""Queues, stacks and priority queues: which operations contradict one another, and how.

Every edge is forced: rt by real time, taken by the value that was taken, order where one value
leaves before another, unseen where a take comes before the put of what would be in its way.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.checker import wording
from weaklink.checker.encode.tasks import Task
from weaklink.checker.exact.lifetimes import EMPTY, PHANTOM, TWICE, Pair, Violation
from weaklink.checker.explain.core import Explanation, explanation_of, real_time, real_time_edges
from weaklink.checker.explain.words.operations import lookalike, say
from weaklink.harness.contracts.checker import Edge
from weaklink.harness.history import History

DONE = {"enqueue": "enqueued", "push": "pushed", "insert": "inserted"}


def tell(history: History, violation: Violation, last: Task) -> Explanation:
    """The story of a violation; `last` is the operation at whose return it was complete."""
    if violation.kind == PHANTOM:
        sentence, edges = _tell_phantom(history, violation)
    elif violation.kind == TWICE:
        sentence, edges = _tell_twice(history, violation)
    else:
        sentence, edges = _tell_order(history, violation), _forced(violation)
        if violation.wild:
            sentence += _despite_wild_takes(violation)
        named = [violation.first, *(pair.put for pair in violation.lives)]
        if all(task is None or task.at != last.at for task in named):
            sentence += f", as {say(history, last).whole} shows"
    story = explanation_of((*violation.tasks, last), edges, sentence, violation.kind)
    first = violation.first
    is_named = first is not None and sentence.startswith(say(history, first).whole)
    return replace(story, blamed=first) if is_named and first and first.must else story


def _despite_wild_takes(violation: Violation) -> str:
    """Say that takes without an answer do not explain it either."""
    takes = violation.wild[0].f
    if len(violation.wild) == 1:
        return f", whatever the {takes} without an answer took"
    return f", whatever the {len(violation.wild)} operations {takes} without an answer took"


def _tell_phantom(history: History, violation: Violation) -> tuple[str, list[Edge]]:
    take = violation.first
    assert take is not None
    phrase = say(history, take)
    if not violation.lives:
        return (
            f"{phrase.whole}, which nobody had put in{lookalike(history, take.at, take.result)}",
            [],
        )
    put = violation.lives[0].put
    late = say(history, put)
    edges = [real_time(take.at, put.at), _taken(Pair(put, take))]
    return f"{phrase.whole}, before {late} was called", edges


def _tell_twice(history: History, violation: Violation) -> tuple[str, list[Edge]]:
    assert violation.first is not None and violation.second is not None
    put = violation.lives[0].put
    first, second = say(history, violation.first), say(history, violation.second)
    sentence = f"{second.whole}, and {first.whole}: it was {DONE[put.f]} once"
    return sentence, [_taken(Pair(put, take)) for take in (violation.first, violation.second)]


def _tell_order(history: History, violation: Violation) -> str:
    """What came out of its turn, and what was in the way."""
    values = [wording.value(pair.put.value) for pair in violation.lives]
    if violation.kind == EMPTY:
        assert violation.first is not None
        return f"{say(history, violation.first).whole}, though {_inside(values)}"
    first = violation.lives[0]
    if first.put.f == "push":
        return _tell_stuck(history, violation, values)
    assert first.take is not None
    whole = say(history, first.take).whole
    if first.put.f == "insert":
        return f"{whole}, though {_inside(values[1:])} and goes first"
    other = violation.lives[1]
    return (
        f"{whole}, though {values[1]} had been enqueued before it {_not_yet_taken(history, other)}"
    )


def _inside(values: Sequence[str]) -> str:
    if len(values) == 1:
        return f"{values[0]} was inside all the time"
    return f"at each moment one of {', '.join(values[:-1])} and {values[-1]} was inside"


def _not_yet_taken(history: History, pair: Pair) -> str:
    """Say that a value had not been taken yet."""
    if pair.take is None:
        return "and was still there"
    phrase = say(history, pair.take)
    return f"and was still there: {phrase.what} of it by {phrase.who} was only called later"


def _tell_stuck(history: History, violation: Violation, values: Sequence[str]) -> str:
    first = violation.lives[0]
    if first.take is not None and len(violation.lives) == 2:
        above = violation.lives[1]
        whole = say(history, first.take).whole
        return (
            f"{whole}, though {values[1]} had been pushed onto it {_not_yet_taken(history, above)}"
        )
    several = f"{', '.join(values[:-1])} and {values[-1]}"
    return (
        f"no order of the pushes and pops of {several} is that of a stack: at each moment one of "
        "them was inside, so one of them had to be pushed first and popped last, and none can be"
    )


def _forced(violation: Violation) -> list[Edge]:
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
    violation: Violation, first: Task, others: Sequence[Pair], pairs: set[tuple[int, int]]
) -> bool:
    """Whether the others were in the way of a take one after the other, by real time alone."""
    if violation.kind != EMPTY and first.f != "extract-min":
        return len(others) == 1
    before = first
    for pair in others:
        if (pair.put.at, before.at) not in pairs or before is None:
            return False
        if pair.take is None:
            return True
        before = pair.take
    return (first.at, before.at) in pairs


def _taken(pair: Pair) -> Edge:
    assert pair.take is not None
    return Edge(pair.put.at, pair.take.at, "taken", wording.value(pair.put.value))
