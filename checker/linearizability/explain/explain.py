"""Explaining an invalid key: the few operations that contradict one another, and one sentence."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.violation import location_fields
from weaklink.checker.linearizability.dispatch.portfolio import KeyVerdict, now
from weaklink.checker.linearizability.encode.operations import FOREVER, Task, Tasks, columns, until
from weaklink.checker.linearizability.explain import verify
from weaklink.checker.linearizability.explain.counterexample import Core, Explanation, folded
from weaklink.checker.linearizability.explain.from_search import tell_searched
from weaklink.checker.linearizability.explain.messages import (
    counters_and_lists,
    generic,
    locks_and_ids,
    queues,
    registers,
    sets,
    versions,
)
from weaklink.checker.linearizability.explain.messages.phrases import Case, call_at
from weaklink.checker.linearizability.explain.partial_linearizations import how_far
from weaklink.checker.linearizability.explain.required_responses import (
    Answers,
    hidden_answers,
    naming,
)
from weaklink.checker.linearizability.explain.start_states import Cuts
from weaklink.checker.linearizability.monitors import registry
from weaklink.checker.linearizability.monitors.register import Conflict, standalone
from weaklink.checker.models.base import UNKNOWN, Model, as_model, same, unseen
from weaklink.harness.analysis.fault_intervals import background, fault_words
from weaklink.harness.contracts.checker import Anomaly, Budget, Edge, Fold
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history.history import Call, History

MOST_OPS = 500  # of a window, nearest to the failing operation
SLICES = 64  # of work to find out whether a violation rests on an answer that was given later

TELL: dict[str, Callable[[History, Any, Task], Explanation]] = {  # by exact algorithm
    "unique values": registers.tell,
    "growing": counters_and_lists.tell,
    "queue monitor": queues.tell,
    "stack monitor": queues.tell,
    "priority queue monitor": queues.tell,
    "set monitor": sets.tell,
    "unique ids": locks_and_ids.tell,
    "versions": versions.tell,
}


def explain(
    history: History,
    model: Model,
    key: Any,
    tasks: Sequence[Task],
    verdict: KeyVerdict,
    budget: Budget,
    earlier: str = "",
) -> Anomaly:
    """The anomaly of an invalid key. Where reads may be behind, `earlier` ends the headline of a
    stale read: ", more than 5 ms earlier"."""
    given, model = model, as_model(model.of([task.f for task in tasks]))
    tasks, end = columns(tasks), verdict.end
    story, core = _tell_exact(history, model, tasks, end)
    if story is None:
        end = _once_told(model, tasks, end, budget)
    last = tasks.ending(end)
    answers = Answers(history, given, tasks, last, budget)
    if story is None:
        story, core = tell_searched(history, Cuts(model, until(tasks, end)), last, answers, budget)
    attempts = how_far(history, model, tasks, end, core, budget)
    story = registers.with_older_read(Case(history, model, tasks, story, last), last)
    case = Case(history, model, tasks, story, story.blamed or last, earlier)
    anomaly = _anomaly(case, key, last)
    told = {task.at for task in story.core} - story.free
    told |= set() if story.failed is None else {story.failed}
    anomaly = naming(history, anomaly, story.needed or answers.needed(told), given)
    notes = (*hidden_answers(history, model, tasks, anomaly), *anomaly.notes)
    headline = generic.headline(case)
    finding = finding_at(story.code, headline, call_at(history, case.wrong.at))
    return replace(anomaly, attempts=attempts, notes=notes, headline=headline, finding=finding)


def finding_at(code: Code, message: str, call: Call) -> Finding:
    """Create the finding for an operation that cannot be linearized."""
    fields = {"operation": call.invoke.f, "outcome": call.last.type, **location_fields(call)}
    return code.finding(message, **fields)


def _tell_exact(
    history: History, model: Model, tasks: Tasks, end: int
) -> tuple[Explanation | None, Core | None]:
    """The story of the contradiction that an exact algorithm names, if one does; and the core whose
    orders may be shown. It is verified if its operations alone have the same kind of violation."""
    name = registry.find(model, tasks)
    if not (name and (found := registry.EXACT[name].violation(model, tasks, end))):
        return None, None
    story, core = TELL[name](history, found, tasks.ending(end)), None
    own = {task.at: task.value for task in story.core}
    if isinstance(found, Conflict):
        alone = standalone(found, end)
        story = replace(story, verified=False, free=frozenset(t.at for t in alone if not t.must))
        if all(same(task.value, own.get(task.at)) for task in alone):  # else a chain is cut short
            core = Core(alone, [model.initial()])
    else:
        alone = [task for task in tasks if task.at in own]
    again = registry.EXACT[name].violation(model, alone, end)
    is_same = bool(again) and again.kind == story.kind
    verified = is_same and verify.has_no_order(model, until(alone, end)) is not False
    return replace(story, verified=verified or story.verified), core


def _once_told(model: Model, tasks: Sequence[Task], first_end: int, budget: Budget) -> int:
    """Where the violation is complete for somebody who knows no answer before it is given. The
    searches know them all, and so may stop at the first of two transactions that each saw what the
    other wrote, though only the answer of the second tells that something is wrong."""
    first = model.initial()
    later = [
        task
        for task in tasks
        if task.call <= first_end < task.ret < FOREVER
        and not same(task.result, task.value)  # which tells nothing
        and unseen(model, first, task.f, task.value) not in (None, first)  # as a read does not
    ]
    for end in [first_end, *sorted(task.ret for task in later)]:
        if not later or budget.expired():
            return first_end
        open_ = {task.at for task in later if task.ret > end}
        known = [
            Task(t.f, t.value, UNKNOWN, t.call, t.ret, t.at) if t.at in open_ else t
            for t in until(tasks, end)
        ]
        decided, _ = now(model, known, SLICES)
        if decided is None:
            return first_end
        if not decided.valid:
            return end
    return first_end


def _anomaly(case: Case, key: Any, last: Task) -> Anomaly:
    """A story as an anomaly, with the window around it and the fault that was in force."""
    history, tasks, story, wrong = case.history, case.tasks, case.story, case.wrong
    ops, partner, index = history.ops, history.partner, history.index
    end = ops[partner[last.at]].time
    shown = [*(() if story.failed is None else (story.failed,)), *(t.at for t in story.core)]
    start = min(ops[at].time for at in (*shown, last.at))
    called = (t for t in tasks if ops[t.at].time <= end)
    during = [t for t in called if not t.must or ops[partner[t.at]].time >= start]
    near = sorted(during, key=lambda t: abs(ops[t.at].time - ops[last.at].time))[:MOST_OPS]
    edges, folds = folded(story.edges, last.at)
    hidden = {at for fold in folds for at in fold.ops}
    optional = story.free
    if not story.starts:  # of an operation without an answer there is nothing to say
        optional &= {task.at for task in tasks if task.must}
    asked, answered = ops[wrong.at], ops[partner[wrong.at]]
    fault = fault_words(background(history), asked.time, answered.time, start, asked.node)
    return Anomaly(
        sentence=story.sentence + counters_and_lists.could_be(case) + fault,
        at=index(wrong.at),
        core=tuple(dict.fromkeys(index(at) for at in shown if at not in hidden)),
        ops=tuple(sorted({index(at) for at in (*(t.at for t in near), *shown)})),
        window=(start, end),
        edges=indexed(history, edges),
        key=key,
        kind=story.kind,
        verified=story.verified,
        starts=story.starts,
        name="saw the older value" if story.newer else "",
        folded=tuple(Fold(index(f.source), index(f.target), (*map(index, f.ops),)) for f in folds),
        forgotten=tuple(index(t.at) for t in story.core if t.at in optional),
        more=story.more,
    )


def indexed(history: History, edges: Sequence[Edge]) -> tuple[Edge, ...]:
    """The edges of a story as an anomaly has them."""
    index = history.index
    return tuple(replace(e, source=index(e.source), target=index(e.target)) for e in edges)
