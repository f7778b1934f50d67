"""Versioned registers in words: old versions, versions that were made twice or never."""

from __future__ import annotations

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.explain.counterexample import Explanation, explanation_of
from weaklink.checker.linearizability.explain.messages import counters_and_lists, phrases
from weaklink.checker.linearizability.explain.messages.phrases import Case, say
from weaklink.checker.linearizability.monitors import append_only
from weaklink.checker.linearizability.monitors.bad_prefix import Contradiction
from weaklink.checker.linearizability.monitors.versioned import MISTOLD, PARTED, REFUSED
from weaklink.checker.models.base import READS
from weaklink.checker.models.register import version_in
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History

_CODES = {
    MISTOLD: Code.WRONG_VERSION,
    append_only.DOUBLED: Code.DUPLICATE_RESULT,
    PARTED: Code.VERSION_CONFLICT,
    REFUSED: Code.SPURIOUS_CAS_FAILURE,
}


def headline(case: Case) -> str | None:
    """What happened to a versioned register, where that is simple."""
    if case.story.kind == append_only.LATE and case.wrong.f in READS:
        return f"stale read: {case.node() or 'a read'} returned an old version"
    return {
        append_only.DOUBLED: "two writes were given the same version",
        PARTED: "one version had two different values",
        REFUSED: "a compare-and-set was refused, though the version matched",
    }.get(case.story.kind)


def tell(history: History, violation: Contradiction, last: Task) -> Explanation:
    """The story of a violation; `last` is the operation at whose return it was complete."""
    if violation.kind == append_only.LATE:
        return counters_and_lists.tell(history, violation, last)
    sentence = _words(history, violation, last)
    code = _CODES.get(violation.kind, Code.UNWRITTEN_VALUE)
    return explanation_of(code, (*violation.tasks, last), (), sentence, violation.kind)


def _words(history: History, violation: Contradiction, last: Task) -> str:
    said = [say(history, task).whole for task in violation.tasks]
    version = f"version {violation.value}"
    if violation.kind == MISTOLD:
        answer = formatting.value(violation.tasks[0].result)
        return f"{said[0]} with {answer}, though it can only have made {version}"
    if violation.kind == append_only.DOUBLED:
        return phrases.both(history, violation.tasks[0], violation.tasks[1], f"both made {version}")
    if violation.kind == PARTED:
        if len(said) == 1:
            return f"{said[0]}, which is not what was there at first"
        return f"{said[1]}, though {said[0]}: {version} has two values"
    if violation.kind == REFUSED:
        return f"{said[0]}, though the version cannot have been another one all that time"
    task = violation.tasks[0] if violation.tasks[0].must else last
    by, missing = "", violation.value
    if task.f != "read" and version_in(task.result) is not None:
        by = f" with {formatting.value(task.result)}"
        missing -= version_in(task.result) == missing  # which it made itself
    phrase = say(history, task).whole
    return f"{phrase}{by}, though nothing can have made version {missing} by then"
