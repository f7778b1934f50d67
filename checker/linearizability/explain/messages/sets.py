"""Sets in words: elements that are missing, doubled, or were never added."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.explain.counterexample import (
    Explanation,
    explanation_of,
    real_time_edges,
)
from weaklink.checker.linearizability.explain.messages import phrases
from weaklink.checker.linearizability.explain.messages.phrases import Case, say
from weaklink.checker.linearizability.monitors import append_only
from weaklink.checker.linearizability.monitors.bad_prefix import Contradiction
from weaklink.checker.linearizability.monitors.sets import DOUBLED, LATE, LOST, PARTED
from weaklink.checker.models.base import READS, freeze, tag
from weaklink.checker.models.collections import elements
from weaklink.harness.contracts.checker import Edge
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History


def headline(case: Case) -> str | None:
    """What happened to a set, a list or a text that only grows, where that is simple."""
    tasks, story, wrong = case.tasks, case.story, case.wrong
    if any(task.f not in (*READS, "add", "append", "contains") for task in tasks):
        return None  # it may shrink
    who = case.node() or "a read"
    adds = [task for task in tasks if task.f in ("add", "append") and task.call < wrong.ret]
    done = [task.value for task in adds if task.ret < wrong.call]
    if wrong.f == "contains":
        value, was = formatting.value(wrong.value), {tag(task.value) for task in adds}
        if wrong.result is True and tag(wrong.value) not in was:
            return f"{who} found {value}, which nobody had added"
        return None if wrong.result else f"{who} did not find {value}, which had been added"
    if wrong.f not in READS:
        return None
    result = wrong.result or ()
    if isinstance(result, str):
        return _without(who, [v for v in done if isinstance(v, str) and v not in result], done)
    if not isinstance(result, (tuple, frozenset)):
        return None
    seen, added = [*map(tag, result)], [tag(task.value) for task in adds]
    there, known = set(seen), set(added)
    if strange := [value for value in result if tag(value) not in known]:
        how = "nobody had added" if story.failed is None else "had failed to be added"
        return f"{who} returned {formatting.value(strange[0])}, which {how}"
    if len(there) < len(seen) and len(known) == len(added):
        return f"{who} returned an element twice that was added once"
    if missing := [value for value in done if tag(value) not in there]:
        return _without(who, missing, done)
    reads = (t.result for t in story.core if t.f in READS and t.ret < wrong.call)
    for earlier in (read for read in reads if isinstance(read, (tuple, frozenset))):
        if gone := [value for value in earlier if tag(value) not in there]:
            return (
                f"{who} did not return {formatting.value(gone[0])}, which an earlier read had seen"
            )
    return "two reads contradict each other" if story.kind in (PARTED, append_only.PARTED) else None


def _without(who: str, missing: Sequence[Any], done: Sequence[Any]) -> str | None:
    if len(missing) == 1:
        return f"{who} did not return {formatting.value(missing[0])}, which had been acknowledged"
    count = f"{len(missing):,} of {len(done):,} acknowledged elements"
    return f"{who} did not return {count}" if missing else None


def tell(history: History, violation: Contradiction, last: Task) -> Explanation:
    """The story of a violation; `last` is the operation at whose return it was complete."""
    first, other, failed = violation.tasks[0], violation.tasks[-1], None
    if violation.kind == LOST:
        code, sentence = Code.ELEMENT_LOST, _tell_lost(history, violation, last)
    elif violation.kind == LATE:
        code, sentence = Code.REAL_TIME_CONFLICT, _tell_late(history, first, other, last)
    elif violation.kind == PARTED:
        code = Code.DIVERGENT_READS
        sentence = phrases.both(history, first, other, "neither has all that is in the other")
    elif violation.kind == DOUBLED:
        code = Code.ELEMENT_DUPLICATED
        seen = elements(first.result)
        twice = next(e for i, e in enumerate(seen) if e in seen[:i])
        sentence = f"{say(history, first).whole}, with {formatting.value(twice)} twice"
    else:
        sentence, failed = _tell_phantom(history, violation)
        if any(task.f == "add" for task in violation.tasks):
            code = Code.FUTURE_VALUE
        else:
            code = Code.UNWRITTEN_VALUE if failed is None else Code.FAILED_WRITE_VISIBLE
    story = explanation_of(code, (*violation.tasks, last), (), sentence, violation.kind)
    return replace(story, edges=tuple(_edges(violation, story.core)), failed=failed)


def _tell_phantom(history: History, violation: Contradiction) -> tuple[str, int | None]:
    """Say that an element was there before it was added; and the add (by `at`) that failed."""
    seers = (task for task in violation.tasks if task.f == "read" or task.result is True)
    seer = min((task for task in seers if task.f != "add"), key=lambda task: task.ret)
    whole = say(history, seer).whole
    if add := next((task for task in violation.tasks if task.f == "add"), None):
        return phrases.too_soon(history, seer, add), None
    if seer.f != "read":
        return f"{whole}, {phrases.nobody(history, seer.at, seer.value, 'added')}", None
    calls = (call for _, call in phrases.others(history, seer.at) if not call.is_failed)
    added = {tag(freeze(call.invoke.value)) for call in calls if call.invoke.f == "add"}
    strange = [element for element in seer.result if tag(element) not in added]
    failed, why = phrases.failed(history, seer.at, strange[0]) if len(strange) == 1 else (None, "")
    named = formatting.few([formatting.value(element) for element in strange])
    like = phrases.lookalike(history, seer.at, strange[0])
    return f"{whole}, with {named}, {why or 'which nobody had added'}{like}", failed


def _tell_late(history: History, high: Task, low: Task, last: Task) -> str:
    """Say that an operation has to come before one that had returned before it was called."""
    if low.at == last.at:
        return phrases.after(history, low, high)
    return (
        f"{say(history, last).whole} cannot be placed: {phrases.had(say(history, high))} before "
        f"{say(history, low)} was called, which has to come first"
    )


def _tell_lost(history: History, violation: Contradiction, last: Task) -> str:
    removes = [task for task in violation.tasks if task.f == "remove"]
    phrase = say(history, last)
    what = formatting.value(violation.tasks[0].value)
    if last.f == "contains" and last.result is False and not removes:
        return f"{phrase.whole}, though {what} had been added and nobody had asked to remove it"
    several = f"{len(violation.tasks)} operations on {what}"
    return f"{phrase.whole}, which no order of the {several} that bear on it allows"


def _edges(violation: Contradiction, tasks: tuple[Task, ...]) -> list[Edge]:
    """Real time, without what follows from the rest, and what answers say of the adds."""
    edges = real_time_edges(violation.tasks)
    for add in tasks:
        if add.f != "add":
            continue
        what = formatting.value(add.value)
        for task in tasks:
            is_there = _is_there(task, add)
            if is_there:
                edges.append(Edge(add.at, task.at, "seen", what))
            elif is_there is False and violation.kind != LOST:
                edges.append(Edge(task.at, add.at, "unseen", f"did not find {what}"))
    return edges


def _is_there(task: Task, add: Task) -> bool | None:
    """Whether an answer says that what was added is there; None where it does not say."""
    if not task.must:
        return None
    if task.f == "read":
        return tag(add.value) in elements(task.result)
    is_asked = task.f == "contains" and tag(task.value) == tag(add.value)
    return bool(task.result) if is_asked else None
