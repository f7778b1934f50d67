"""Explaining an invalid key: the few operations that contradict one another, and one sentence."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from itertools import islice
from typing import Any

from msgspec.structs import replace

from weaklink.checker import wording
from weaklink.checker.decide.decide import KeyVerdict, now
from weaklink.checker.encode.tasks import FOREVER, Task, columns, forget, until
from weaklink.checker.encode.values import prepare
from weaklink.checker.exact import registry, unique_values
from weaklink.checker.explain import verify_core
from weaklink.checker.explain.answers import MOST_NAMED, Answers, hidden_answers, naming
from weaklink.checker.explain.attempts import how_far
from weaklink.checker.explain.core import (
    Core,
    Explanation,
    contradicts,
    folded,
    observing,
    real_time_edges,
)
from weaklink.checker.explain.headline import headline, increments, with_older_read
from weaklink.checker.explain.minimize import shrink, without_idle
from weaklink.checker.explain.unknown_start import From
from weaklink.checker.explain.words import ids, lists, queues, registers, sets, versions
from weaklink.checker.explain.words.operations import say
from weaklink.checker.model import OBSERVER, UNKNOWN, Model, Wrapper, same, tag, unseen
from weaklink.checker.models.lock import FencedLock, fence
from weaklink.checker.models.register import is_pair
from weaklink.checker.search.depth_first import states_since
from weaklink.harness.contracts.checker import Anomaly, Budget, Edge, Fold
from weaklink.harness.fault_interval import FaultInterval, fault_words
from weaklink.harness.history import History

MOST_OPS = 500  # of a window, nearest to the failing operation
SLICES = 64  # of work to find out whether a violation rests on an answer that was given later

TELL: dict[str, Callable[[History, Any, Task], Explanation]] = {  # by exact algorithm
    "growing": lists.tell,
    "queue monitor": queues.tell,
    "stack monitor": queues.tell,
    "priority queue monitor": queues.tell,
    "set monitor": sets.tell,
    "unique ids": ids.tell,
    "versions": versions.tell,
}


def explain(
    history: History,
    model: Model,
    key: Any,
    tasks: Sequence[Task],
    verdict: KeyVerdict,
    faults: list[FaultInterval],
    budget: Budget,
) -> Anomaly:
    """The anomaly of an invalid key."""
    given, model = model, model.of([task.f for task in tasks])
    fit = registry.find(model, tasks)
    values = None if fit else prepare(model, tasks)
    if fit is None and values is None:
        verdict = _once_told(model, tasks, verdict, budget)
    last = columns(tasks).ending(verdict.end)
    violation = fit.judge.violation(model, tasks, verdict.end) if fit is not None else None
    contradiction = unique_values.violation(values, verdict.end) if values is not None else None
    verified: bool | None
    answers = Answers(history, given, tasks, last, budget)
    if fit is not None and violation is not None:
        story = TELL[fit.name](history, violation, last)
        verified = _is_alone(fit.judge, model, story, tasks, verdict.end) or None
    elif values is not None and contradiction is not None:
        story = registers.tell(history, values, contradiction, last)
        story = replace(
            story, judged=tuple(unique_values.standalone(values, contradiction, verdict.end))
        )
        verified = _is_unique(model, story)
    else:
        prefix = until(tasks, verdict.end)
        story, verified = tell_searched(history, model, prefix, last, answers, budget)
    starts = tuple(model.show(state) for state in story.starts)
    tried = how_far(history, model, tasks, verdict.end, story, budget)
    tasks = list(tasks)
    story = with_older_read(history, model, tasks, story, last)
    wrong = story.blamed or last
    counted = increments(model, tasks, wrong)
    if counted and (wrong.f == "read" or (wrong.result or 0) > counted[1]):
        story = replace(story, sentence=story.sentence + _could_be(*counted))
    anomaly = anomaly_of(history, key, tasks, last, story, faults, verified)
    anomaly = naming(history, anomaly, story.needed or answers.needed(_told(story)), given)
    notes = (*hidden_answers(history, model, tasks, anomaly), *anomaly.notes)
    said = headline(history, model, tasks, story, wrong)
    name = "saw the older value" if story.newer else ""
    return replace(anomaly, starts=starts, attempts=tried, notes=notes, headline=said, name=name)


def _told(story: Explanation) -> set[int]:
    """The operations (by `at`) whose answers a story tells."""
    free = {task.at for task in story.judged if not task.must}
    told = {task.at for task in story.core if task.at not in free}
    return told if story.failed is None else {*told, story.failed}


def _could_be(least: int, most: int) -> str:
    """How many increments were possible, for the end of a sentence."""
    more = f"up to {most - least:,} more may have been" if most > least else "nothing else"
    return f"; by then {least:,} had certainly been added, and {more}"


def _once_told(
    model: Model, tasks: Sequence[Task], verdict: KeyVerdict, budget: Budget
) -> KeyVerdict:
    """Where the violation is complete for somebody who knows no answer before it is given. The
    searches know them all, and so may stop at the first of two transactions that each saw what the
    other wrote, though only the answer of the second tells that something is wrong."""
    first = model.initial()
    later = [
        task
        for task in tasks
        if task.call <= verdict.end < task.ret < FOREVER
        and not same(task.result, task.value)  # which tells nothing
        and unseen(model, first, task.f, task.value) not in (None, first)  # as a read does not
    ]
    for end in [verdict.end, *sorted(task.ret for task in later)]:
        if not later or budget.expired():
            return verdict
        open_ = {task.at for task in later if task.ret > end}
        known = [
            Task(t.f, t.value, UNKNOWN, t.call, t.ret, t.at) if t.at in open_ else t
            for t in until(tasks, end)
        ]
        decided, _ = now(model, known, SLICES)
        if decided is None:
            return verdict
        if not decided.valid:
            return replace(verdict, end=end, at=columns(tasks).ending(end).at)
    return verdict


def _is_unique(model: Model, story: Explanation) -> bool:
    """Whether the core of a register with unique values contradicts itself, with the same kind of
    violation."""
    values = prepare(model, story.judged)
    again = None if values is None else unique_values.violation(values, FOREVER - 1)
    is_same = again is not None and again.kind == story.kind
    return is_same and verify_core.has_no_order(model, story.judged) is not False


def _is_alone(
    judge: Any, model: Model, story: Explanation, tasks: Sequence[Task], end: int
) -> bool:
    """Whether the operations of a core, found without a search, have the same kind of violation
    when they are judged alone."""
    core = {task.at for task in story.core}
    core_tasks = [task for task in tasks if task.at in core]
    again = judge.violation(model, core_tasks, end)
    is_same = again is not None and again.kind == story.kind
    return is_same and verify_core.has_no_order(model, until(core_tasks, end)) is not False


def anomaly_of(
    history: History,
    key: Any,
    tasks: Sequence[Task],
    last: Task,
    story: Explanation,
    faults: list[FaultInterval],
    verified: bool | None = None,
) -> Anomaly:
    """A story as an anomaly, with the window around it and the fault that was in force."""
    ops, partner = history.ops, history.partner
    end, wrong = ops[partner[last.at]].time, story.blamed or last
    shown = [*(() if story.failed is None else (story.failed,)), *(t.at for t in story.core)]
    start = min(ops[at].time for at in (*shown, last.at))
    during = [t for t in tasks if ops[t.at].time <= end and _return_time(history, t) >= start]
    near = sorted(during, key=lambda t: abs(ops[t.at].time - ops[last.at].time))[:MOST_OPS]
    edges, folds = folded(story.edges, last.at)
    hidden = {at for fold in folds for at in fold.ops}
    index = history.index
    optional = {task.at for task in story.judged if not task.must}
    if not story.starts:  # of an operation without an answer there is nothing to say
        optional &= {task.at for task in tasks if task.must}
    answered = ops[partner[wrong.at]].time
    return Anomaly(
        sentence=story.sentence
        + fault_words(faults, ops[wrong.at].time, answered, start, ops[wrong.at].node),
        at=index(wrong.at),
        core=tuple(dict.fromkeys(index(at) for at in shown if at not in hidden)),
        ops=tuple(sorted({index(at) for at in (*(t.at for t in near), *shown)})),
        window=(start, end),
        edges=tuple(Edge(index(e.source), index(e.target), e.kind, e.label) for e in edges),
        key=key,
        kind=story.kind,
        verified=verified,
        folded=tuple(
            Fold(index(f.source), index(f.target), tuple(index(at) for at in f.ops)) for f in folds
        ),
        forgotten=tuple(index(t.at) for t in story.core if t.at in optional),
        more=story.more,
    )


def _return_time(history: History, task: Task) -> int:
    return history.ops[history.partner[task.at]].time if task.must else FOREVER


# Explanations of violations that a search found: what nobody can place, and what there was instead.

READS = ("r", "read", "get")
FEW = 300  # tasks of a history of which all states are known
SEARCHED = "no order"
WRITES = ("write", "cas", "put")
MOST_SOURCES = 500  # operations that are asked whether the last one saw what they did


def tell_searched(
    history: History,
    model: Model,
    prefix: Sequence[Task],
    last: Task,
    answers: Answers,
    budget: Budget,
) -> tuple[Explanation, bool | None]:
    """The story of a violation that a search found: what the states could have been."""
    small = shrink(model, prefix, last, budget)
    if len(prefix) <= FEW:
        states = possible(model, prefix, last, budget)
    else:
        states = possible_in(model, _with_open(model, prefix, small), last, budget)
    twin = _twin(model, prefix, last)
    source = twin or _source(model, prefix, small, last)
    told = [last] if source is None else [last, source]
    edges = _source_edges(model, small, None if twin else source, last)
    likely = {task.at for task in small.tasks if task.must} - small.optional
    needed = answers.needed({task.at for task in told}, likely)
    if len(needed) <= MOST_NAMED:
        small = _core_of(model, prefix, needed, () if twin else small.tasks)
    elif source is not None and source.at not in {task.at for task in small.tasks}:
        small = replace(small, tasks=sorted([*small.tasks, source], key=lambda task: task.at))
    sure = [task for task in small.tasks if task.must and task.at not in small.optional]
    core = small.tasks
    if len(core) > MOST_NAMED:
        core = _near(core, {task.at for task in sure}, last)
    if any(model.step(state, last.f, last.value, last.result) is not None for state in states):
        states = []  # it could have been done, but not together with all the others
    sentence = say(history, last).whole + _after(history, last, sure)
    itself = _self_contradiction(last)
    if itself:
        sentence += itself
    elif twin is not None:
        sentence = f"{say(history, last).whole}, and {say(history, twin).whole}: {_twice(last)}"
    elif source is None:
        sentence += _only(model, states)
    else:
        phrase = say(history, source)
        sentence += f", which needs {phrase}, and that cannot have come before it"
    starts = tuple(small.starts) if small.is_cut else ()
    in_time = real_time_edges([task for task in core if task in sure])
    edges = (*(replace(e, label="") for e in in_time), *_unique_wr(model, prefix, core), *edges)
    judged, more = tuple(_standalone(small)), len(small.tasks) - len(core)
    story = Explanation(tuple(core), edges, sentence, SEARCHED, judged, starts, more)
    return replace(story, needed=frozenset(needed)), contradicts(model, small)


def _core_of(model: Model, prefix: Sequence[Task], needed: set[int], near: Sequence[Task]) -> Core:
    """The core of the tasks whose answers are `needed` (by `at`). As far as there is room it also
    has the updates `near` them, which may have happened or not."""
    observes = observing(model, prefix)
    others = [forget(task) for task in near if task.at not in needed and not observes(task)]
    tasks = [t for t in prefix if t.at in needed] + others[::-1][: MOST_NAMED - len(needed)]
    starts = [model.initial()]
    tasks.sort(key=lambda task: task.call)
    useful = {task.at for task in without_idle(model, tasks, starts)} | needed
    return Core([task for task in tasks if task.at in useful], starts)


def _source(model: Model, prefix: Sequence[Task], small: Core, last: Task) -> Task | None:
    """What would explain the last transaction, if only it could have come first: without it in the
    core nobody would see where the last one has its answer from. None where it is there, or where
    that takes more than one."""
    if last.f != "txn" or _follows(model, small.starts, last):
        return None
    ats = {task.at for task in small.tasks}
    others = (t for t in prefix if t.must and t.at not in ats and t.ret > last.call)
    for task in islice(others, MOST_SOURCES):
        if _follows(model, _after_any(model, small.starts, task), last):
            return task
    return None


def _twin(model: Model, prefix: Sequence[Task], last: Task) -> Task | None:
    """Another acquire that got the same token, or another increment that came to the same number
    where all only add. None where there is none."""
    if isinstance(model, FencedLock) and last.f == "acquire" and (token := fence(last.result)):
        others = (t for t in prefix if t.must and t.at != last.at and t.f == "acquire")
        return next((task for task in others if fence(task.result) == token), None)
    added = [task for task in prefix if task.f == "increment"]
    if last.f != "increment" or last.result in (None, UNKNOWN):
        return None
    if not all(type(task.value) is int and task.value > 0 for task in added):
        return None
    twins = (t for t in added if t.must and t.at != last.at and same(t.result, last.result))
    return next(twins, None)


def _twice(last: Task) -> str:
    if last.f == "acquire":
        return f"the token {fence(last.result)} was given out twice"
    return f"both came to {wording.value(last.result)}"


def _self_contradiction(task: Task) -> str:
    """What an operation contradicts in itself, whatever there was: a refusal that saw what it
    compared with, or a transaction that reads something else than it has written, or read."""
    if task.f == "refused" and is_pair(task.value) and same(task.value[0], task.result):
        return ", though that is the value it compared with"
    parts = task.result[1] if task.f == "txn" and type(task.result) is tuple else None
    known: dict[Any, tuple[str, Any]] = {}
    for part in parts if type(parts) is tuple else ():
        f, key, value = part if type(part) is tuple and len(part) == 3 else (None, None, None)
        did, before = known.get(tag(key), ("", value))
        if f in READS and not same(before, value):
            was, read = wording.value(before), wording.value(value)
            return f", though it had {did} {was} and then read {read}"
        known[tag(key)] = ("read" if f in READS else "written", value)
        if f not in (*READS, "w", "write", "put"):
            del known[tag(key)]
    return ""


def _after_any(model: Model, states: Sequence[Any], task: Task) -> list[Any]:
    """The states after a task, whatever it was told."""
    after = (unseen(model, state, task.f, task.value) for state in states)
    return [state for state in after if state is not None]


def _follows(model: Model, states: Sequence[Any], task: Task) -> bool:
    steps = (model.step(state, task.f, task.value, task.result) for state in states)
    return any(state is not None for state in steps)


def _source_edges(model: Model, small: Core, source: Task | None, last: Task) -> tuple[Edge, ...]:
    """The edges from the source to the last operation, and back where the source saw what that one
    did."""
    if source is None:
        return ()
    edges = [Edge(source.at, last.at, "wr", "")]
    if _follows(model, _after_any(model, small.starts, last), source):
        edges.append(Edge(last.at, source.at, "wr", ""))
    return tuple(edges)


def _near(core: Sequence[Task], sure: set[int], last: Task) -> list[Task]:
    """Choose the tasks to draw, the last one among them: first those whose answers count, and of
    these the ones called last, nearest to where nothing fits any more."""
    others = sorted((t for t in core if t.at != last.at), key=lambda t: (t.at in sure, t.at))
    return sorted([last, *others[1 - MOST_NAMED :]], key=lambda task: task.at)


def _standalone(core: Core) -> list[Task]:
    """The tasks of a core, those that may have happened or not without their answers; and where
    they were called before the core begins, as if that had been long before."""
    tasks = []
    for task in core.tasks:
        if task.at in core.optional:
            call = task.call if task.call >= core.moment else -2
            task = Task(task.f, task.value, task.result, call, FOREVER, task.at)
        tasks.append(task)
    return sorted(tasks, key=lambda task: task.call)


def _after(history: History, last: Task, sure: Sequence[Task]) -> str:
    """What of the core had returned last before the last operation was called."""
    before = [task for task in sure if task.ret < last.call]
    if not before:
        return ""
    early, late = say(history, max(before, key=lambda task: task.ret)), say(history, last)
    return f", {wording.gap(late.returned, early.returned)} {wording.had(early)}"


def _only(model: Model, states: Sequence[Any]) -> str:
    """What the object could have been instead."""
    if not states or len(states) > 6:
        return ", which no order of the operations allows"
    shown = [model.show(state) for state in states]
    listed = shown[0] if len(shown) == 1 else ", ".join(shown[:-1]) + f" or {shown[-1]}"
    return f", when the {model.noun} could only have been {listed}"


def _unique_wr(model: Model, prefix: Sequence[Task], core: Sequence[Task]) -> tuple[Edge, ...]:
    """The reads of the core from the only operation that wrote their value, unless that was there
    from the start."""
    edges = []
    for task in core:
        if task.f not in ("read", "get") or task.result is UNKNOWN:
            continue
        writers = [t for t in prefix if t.f in WRITES and same(t.written, task.result)]
        at_start = model.step(model.initial(), task.f, task.value, task.result) is not None
        if len(writers) == 1 and not at_start and writers[0].at in {t.at for t in core}:
            edges.append(Edge(writers[0].at, task.at, "wr", wording.value(task.result)))
    return tuple(edges)


# What an object could have been while an operation was open that cannot be placed.

PROBE = "look whether it is this"
MOST = 40  # states that are looked for; a sentence has room for fewer
STATE_SLICES = 8  # of work to find the states, and again for each


class Probing(Wrapper):
    """A model with one more operation, PROBE: legal in one state, given by its tag."""

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Look at the state, or do what the model does."""
        if f == PROBE:
            return state if tag(state) == value else None
        return self.model.step(state, f, value, result)

    def kind(self, f: str, value: Any, result: Any) -> int:
        """To look changes nothing."""
        return OBSERVER if f == PROBE else self.model.kind(f, value, result)


def possible(model: Model, tasks: Sequence[Task], last: Task, budget: Budget) -> list[Any]:
    """The states in which `last`, the end of a violating prefix, could have found the object: for
    each some order of all others goes through it while `last` is open. Empty where that takes too
    long to say."""
    states = states_since(model, tasks, last, STATE_SLICES)
    if states is None or len(states) > MOST:
        return []
    reachable = []
    for state in states:
        probe = Task(PROBE, tag(state), None, last.call, last.ret, last.at)
        asked = [probe if task.at == last.at else task for task in tasks]
        decided, _ = now(Probing(model), asked, STATE_SLICES)
        if decided is None or budget.expired():
            return []
        if decided.valid:
            reachable.append(state)
    return reachable


def _with_open(model: Model, prefix: Sequence[Task], core: Core) -> Core:
    """The core with every update that had not returned where it begins. Some make no difference to
    the contradiction, but lead to states of their own."""
    ats, observes = {task.at for task in core.tasks}, observing(model, prefix)
    more = [t for t in prefix if t.ret > core.moment and t.at not in ats and not observes(t)]
    tasks = sorted([*core.tasks, *more], key=lambda task: task.call)
    return replace(core, tasks=tasks, optional=core.optional | {task.at for task in more})


def possible_in(model: Model, core: Core, last: Task, budget: Budget) -> list[Any]:
    """The states in which `last` could have found the object, by the tasks of a core alone, from
    whichever of its states it begins. A core knows less than the whole history: what it rules out
    is ruled out, but not the other way round."""
    if len(core.tasks) > verify_core.MOST_TASKS:
        return []
    states = _reached(model, core)
    if len(states) > MOST:
        states = _passed(model, core, last)
    reachable = []
    for state in states if len(states) <= MOST else []:
        probe = Task(PROBE, tag(state), None, last.call, last.ret, last.at)
        asked = [probe if task.at == last.at else task for task in core.tasks]
        is_out = verify_core.has_no_order(Probing(model), asked, core.starts, core.optional)
        if is_out is None or budget.expired():
            return []
        if not is_out:
            reachable.append(state)
    return reachable


def _reached(model: Model, core: Core) -> list[Any]:
    """The states that the tasks of a core can lead to, and perhaps more."""
    states = {tag(state): state for state in core.starts}
    todo = list(states.values())
    while todo and len(states) <= MOST:
        state = todo.pop()
        for task in core.tasks:
            after = model.step(state, task.f, task.value, task.result)
            if after is not None and tag(after) not in states:
                states[tag(after)] = after
                todo.append(after)
    return list(states.values())


def _passed(model: Model, core: Core, last: Task) -> list[Any]:
    """The states that orders of the core pass while `last` is open, each task once; none where that
    takes too long to say."""
    tasks = [forget(task) if task.at in core.optional else task for task in core.tasks]
    passed: dict[Hashable, Any] = {}
    for start in core.starts:
        states = states_since(From(model, start), tasks, last, STATE_SLICES)
        if states is None:
            return []
        passed.update((tag(state), state) for state in states)
    return list(passed.values())
