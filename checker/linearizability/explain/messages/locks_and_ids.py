"""Locks and ids in words: two holders at once, a token or an id that was given out twice."""

from __future__ import annotations

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.explain.counterexample import Explanation, explanation_of
from weaklink.checker.linearizability.explain.messages import phrases
from weaklink.checker.linearizability.explain.messages.phrases import Case
from weaklink.checker.linearizability.monitors.bad_prefix import Contradiction
from weaklink.checker.models.lock import fence
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History

MUTEXES = ("mutex", "owner-mutex", "reentrant-mutex")
MODELS = (*MUTEXES, "fenced-lock", "leased-lock", "semaphore", "unique-ids")


def headline(case: Case) -> str | None:
    """What happened to a lock, a semaphore or ids, where that is simple."""
    name, tasks, wrong = case.name, case.tasks, case.wrong
    if name == "unique-ids":
        return f"the id {formatting.value(wrong.result)} was given out twice"
    if name == "semaphore":
        return "the semaphore gave out more permits than it has" if wrong.f == "acquire" else None
    is_fenced = name in ("fenced-lock", "leased-lock")
    if wrong.f == "release":
        token_too = " with that token" if is_fenced else ""
        return f"the lock was released by a client that did not hold it{token_too}"
    if wrong.f != "acquire":
        return None
    token = fence(wrong.result) if is_fenced else None
    if token is not None:
        given = [t for t in tasks if t.f == "acquire" and t.call < wrong.ret and t != wrong]
        higher = {n: t for t in given if (n := fence(t.result)) is not None and n >= token}
        if token in higher:
            return f"the fencing token {token} was given out twice"
        if earlier := [n for n, task in higher.items() if task.ret < wrong.call]:
            return f"the fencing token went back from {max(earlier)} to {token}"
        if higher or token < 1 or any(fence(task.result) is None for task in given):
            return None  # the order of tokens may be all that is wrong
    return None if name == "leased-lock" else "the lock was granted while it was still held"


def tell(history: History, twice: Contradiction, last: Task) -> Explanation:
    """The story of an id that was given out twice."""
    first, second = twice.tasks
    sentence = phrases.after(history, second, first)
    return explanation_of(Code.DUPLICATE_RESULT, twice.tasks, (), sentence, twice.kind)
