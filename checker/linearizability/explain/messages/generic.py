"""Any model in words: what a search found, and why an operation cannot come next in an order."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.explain.counterexample import (
    MOST_NAMED,
    Core,
    Explanation,
    real_time_edges,
)
from weaklink.checker.linearizability.explain.messages import (
    counters_and_lists,
    locks_and_ids,
    phrases,
    queues,
    registers,
    sets,
    versions,
)
from weaklink.checker.linearizability.explain.messages.phrases import Case, say
from weaklink.checker.models.base import READS, UNKNOWN, Model, same, tag, unseen
from weaklink.checker.models.lock import FencedLock, fence
from weaklink.checker.models.register import is_pair
from weaklink.harness.contracts.checker import Edge
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History

SEARCHED = "no order"  # the kind of violation
NO_ORDER = ", which no order of the operations allows"
NOUNS = {"txn": "transaction", "cas": "compare-and-set", "get": "read", "contains": "lookup"}
MOST_STATES = 6  # that a sentence lists
MOST_SOURCES = 500  # operations that are asked whether the last one saw what they did


def headline(case: Case) -> str:
    """What happened to the user's data, in the words of its kind of object if they are simple."""
    said = None
    if registers.is_register(case):
        said = registers.headline(case)
    elif counted := counters_and_lists.increments(case):
        said = counters_and_lists.headline(case, *counted)
    elif case.name in ("set", "append-list", "kv", "kv-append"):
        said = sets.headline(case)
    elif case.name in queues.BOXES:
        said = queues.headline(case)
    elif case.name in locks_and_ids.MODELS:
        said = locks_and_ids.headline(case)
    elif case.name == "versioned-register":
        said = versions.headline(case)
    f, came = case.history.ops[case.wrong.at].f, str(say(case.history, case.wrong).came).rstrip(",")
    what = phrases.an(NOUNS.get(f, f)) + (f" through {case.node()}" if case.node() else "")
    return said or f"{what} {came}, though no order of the operations allows it"


def tell(
    history: History,
    model: Model,
    prefix: Sequence[Task],
    core: Core,
    last: Task,
    other: Task | None,
    states: Sequence[Any],
) -> Explanation:
    """The story of a core that ends with `last`. `other` is its twin or its source, if it has one.
    `states` are those in which it could have found the object."""
    sure = core.sure
    before = max((t for t in sure if t.ret < last.call), key=lambda t: t.ret, default=None)
    sentence = phrases.after(history, last, before) if before else say(history, last).whole
    code = Code.REAL_TIME_CONFLICT if before else Code.NOT_LINEARIZABLE
    if itself := _self_contradiction(last):
        code = Code.SELF_CONTRADICTION
        sentence += itself
    elif other is None:
        sentence += _only(model, states, last)
    elif last.f == "txn":
        code = Code.REAL_TIME_CONFLICT if before else Code.CIRCULAR_DEPENDENCY
        sentence += f", which needs {say(history, other)}, and that cannot have come before it"
    elif last.f == "acquire":
        code = Code.TOKEN_REUSED
        twice = f"the token {fence(last.result)} was given out twice"
        sentence = phrases.both(history, last, other, twice)
    else:
        code = Code.DUPLICATE_RESULT
        sentence = phrases.both(
            history, last, other, f"both came to {formatting.value(last.result)}"
        )
    shown = core.tasks if len(core.tasks) <= MOST_NAMED else _nearest(core, last)
    in_time = real_time_edges([task for task in shown if task in sure])
    edges = (*(replace(e, label="") for e in in_time), *_unique_wr(model, prefix, shown))
    return Explanation(
        code,
        tuple(shown),
        edges,
        sentence,
        SEARCHED,
        starts=tuple(map(model.show, core.starts)) if core.is_cut else (),
        more=len(core.tasks) - len(shown),
        free=frozenset(task.at for task in core.tasks) - {task.at for task in sure},
    )


def _only(model: Model, states: Sequence[Any], last: Task) -> str:
    """What the object could have been instead."""
    if not 0 < len(states) <= MOST_STATES or _follows(model, states, last):
        return NO_ORDER  # if it follows, then not together with all the others
    shown = formatting.listed([*dict.fromkeys(map(model.show, states))], "or")
    return f", when the {model.noun} could only have been {shown}"


def _nearest(core: Core, last: Task) -> list[Task]:
    """The tasks to draw of a large core, the last one among them: first those whose answers count,
    and of these the ones that were called last."""
    sure = {task.at for task in core.sure}
    others = sorted((t for t in core.tasks if t.at != last.at), key=lambda t: (t.at in sure, t.at))
    return sorted([last, *others[1 - MOST_NAMED :]], key=lambda task: task.at)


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
        if f in ("r", *READS) and not same(before, value):
            was, read = formatting.value(before), formatting.value(value)
            return f", though it had {did} {was} and then read {read}"
        known[tag(key)] = ("read" if f in ("r", *READS) else "written", value)
        if f not in ("r", *READS, "w", "write", "put"):
            del known[tag(key)]
    return ""


def _unique_wr(model: Model, prefix: Sequence[Task], core: Sequence[Task]) -> tuple[Edge, ...]:
    """The reads of the core from the only operation that wrote their value, unless that was there
    from the start."""
    edges = []
    for task in core:
        if task.f not in READS or task.result is UNKNOWN:
            continue
        writers = [t for t in prefix if t.f in formatting.WRITES and same(t.written, task.result)]
        at_start = model.step(model.initial(), task.f, task.value, task.result) is not None
        if len(writers) == 1 and not at_start and writers[0].at in {t.at for t in core}:
            edges.append(Edge(writers[0].at, task.at, "wr", formatting.value(task.result)))
    return tuple(edges)


def twin_of(model: Model, prefix: Sequence[Task], last: Task) -> Task | None:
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


def source_of(model: Model, prefix: Sequence[Task], core: Core, last: Task) -> Task | None:
    """What would explain the last transaction, if only it could have come first: without it in the
    core nobody would see where the last one has its answer from. None where it is there, or where
    that takes more than one."""
    if last.f != "txn" or _follows(model, core.starts, last):
        return None
    ats = {task.at for task in core.tasks}
    others = (t for t in prefix if t.must and t.at not in ats and t.ret > last.call)
    for task in islice(others, MOST_SOURCES):
        if _follows(model, _after_any(model, core.starts, task), last):
            return task
    return None


def source_edges(model: Model, core: Core, source: Task | None, last: Task) -> tuple[Edge, ...]:
    """The edges from the source to the last operation, and back where the source saw what that one
    did."""
    if source is None:
        return ()
    edges = [Edge(source.at, last.at, "wr", "")]
    if _follows(model, _after_any(model, core.starts, last), source):
        edges.append(Edge(last.at, source.at, "wr", ""))
    return tuple(edges)


def _after_any(model: Model, states: Sequence[Any], task: Task) -> list[Any]:
    """The states after a task, whatever it was told."""
    after = (unseen(model, state, task.f, task.value) for state in states)
    return [state for state in after if state is not None]


def _follows(model: Model, states: Sequence[Any], task: Task) -> bool:
    steps = (model.step(state, task.f, task.value, task.result) for state in states)
    return any(state is not None for state in steps)


def why_not(model: Model, state: Any, task: Task) -> str:
    """Why a task is not legal in a state: "returned 4, but the value is 7"."""
    f, value, result = task.f, task.value, task.result
    reason = model.why(state, f, value, result)
    if reason is not None:
        return str(reason)
    name = model.noun
    fact = f"the {name} {'are' if name.endswith('s') else 'is'} {model.show(state)}"
    argument, answer = _unwrapped(model, value, result)
    if f == "refused":
        if answer is UNKNOWN:
            return f"was refused, but {fact}, what it compared with"
        return f"was refused, having seen {formatting.value(answer)}, but {fact}"
    if f == "cas" and isinstance(argument, tuple) and len(argument) == 2:
        return f"it compares with {formatting.value(argument[0])}, but {fact}"
    after = None if result is UNKNOWN else unseen(model, state, f, value)
    if after is None:
        return f"not possible: {fact}"
    if type(after) in (int, float) and not same(after, state):
        fact += f" and would be {model.show(after)}"
    return f"returned {formatting.value(answer)}, but {fact}"


def why_in_vain(model: Model, state: Any, after: Any) -> str:
    """Why a task that is legal in a state does not help, though it leads to the state `after`."""
    effect = "no change" if tag(after) == tag(state) else model.show(after)
    return f"could come, and lead to {effect}: what must come next is refused there, too"


def _unwrapped(model: Model, value: Any, result: Any) -> tuple[Any, Any]:
    """Argument and answer without the key, or the process, that some models get with them."""
    if model.keyed:
        return value[1], result if result is UNKNOWN else result[1]
    return (value[1] if model.owned else value), result
