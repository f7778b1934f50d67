"""Explaining a violation that a search found: its core, and what the object could have been."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Task, classes, forget
from weaklink.checker.linearizability.explain import verify
from weaklink.checker.linearizability.explain.bounded_check import NOWHERE, Trials, as_history
from weaklink.checker.linearizability.explain.counterexample import (
    MOST_NAMED,
    Core,
    Explanation,
    observing,
)
from weaklink.checker.linearizability.explain.irrelevant_ops import without_idle
from weaklink.checker.linearizability.explain.messages import generic
from weaklink.checker.linearizability.explain.minimize import FEW, shrink
from weaklink.checker.linearizability.explain.relaxed_search import RelaxedSearch
from weaklink.checker.linearizability.explain.required_responses import Answers
from weaklink.checker.linearizability.explain.start_states import Cuts
from weaklink.checker.linearizability.search.depth_first import states_since
from weaklink.checker.linearizability.search.state_table import Table
from weaklink.checker.models.base import OBSERVER, Model, Wrapper, tag
from weaklink.harness.contracts.checker import Budget
from weaklink.harness.history.history import History

PROBE = "look whether it is this"
MOST_STATES = 40  # that are looked for; a sentence has room for fewer
SLICES = 8  # of work to find them
WORK = 40_000  # to try them all


def tell_searched(
    history: History, cuts: Cuts, last: Task, answers: Answers, budget: Budget
) -> tuple[Explanation, Core | None]:
    """The story of a violating prefix, and the core whose orders may be shown, if there is one."""
    model, prefix = cuts.model, cuts.tasks
    core = shrink(cuts, last, budget)
    states = possible(model, cuts.at(-1) if len(prefix) <= FEW else cuts.filled(core), last, budget)
    twin = generic.twin_of(model, prefix, last)
    other = twin or generic.source_of(model, prefix, core, last)
    edges = () if twin else generic.source_edges(model, core, other, last)
    needed = answers.needed({last.at, (other or last).at}, {task.at for task in core.sure})
    if len(needed) <= MOST_NAMED:
        core = _core_of(cuts, needed, () if twin else core.tasks)
    elif other is not None and other.at not in {task.at for task in core.tasks}:
        core = replace(core, tasks=sorted([*core.tasks, other], key=lambda task: task.at))
    story = generic.tell(history, model, prefix, core, last, other, states)
    verified = contradicts(model, core)
    story = replace(story, edges=story.edges + edges, verified=verified, needed=frozenset(needed))
    return story, _to_be_ordered(cuts, core)


def _core_of(cuts: Cuts, needed: set[int], near: Sequence[Task]) -> Core:
    """The core of the tasks whose answers are `needed` (by `at`). As far as there is room it also
    has the updates `near` them, which may have happened or not."""
    others = [forget(task) for task in near if task.at not in needed and not cuts.observes(task)]
    tasks = [t for t in cuts.tasks if t.at in needed] + others[::-1][: MOST_NAMED - len(needed)]
    starts = [cuts.model.initial()]
    tasks.sort(key=lambda task: task.call)
    useful = {task.at for task in without_idle(cuts.model, tasks, starts)} | needed
    return Core([task for task in tasks if task.at in useful], starts)


def _to_be_ordered(cuts: Cuts, core: Core) -> Core | None:
    """A core with the updates that it leaves out, since an order without them could stop for a
    false reason: a lock would still be held for want of its release. A register needs only the
    writes that somebody can see. None if that amounts to the orders of all operations."""
    filled = cuts.filled(core)
    own = {task.at for task in core.tasks}
    if cuts.is_register:
        filled = cuts.without_idle(filled, {task.at for task in filled.tasks} - own)
    return filled if core.is_cut or all(task.at in own for task in filled.tasks) else None


def contradicts(model: Model, core: Core) -> bool | None:
    """Whether a core has no order, judged alone. If the plainest search takes too long, the relaxed
    one may still say yes. Else None."""
    verdict = verify.has_no_order(model, core.tasks, core.starts, core.optional)
    if verdict is not None:
        return verdict
    search = RelaxedSearch(model, core, observing(model, core.tasks))
    return search.has_no_order([t for t in core.tasks if t.at not in core.optional]) or None


def possible(model: Model, core: Core, last: Task, budget: Budget) -> list[Any]:
    """The states in which `last` could have found the object: for each, some order of the core's
    other tasks passes it while `last` is open. Empty if that takes too long to say."""
    if len(core.tasks) > verify.MOST_TASKS:
        return []
    anywhere, tasks = as_history(model, core)
    table = Table(anywhere, classes(tasks)[0])
    is_closed = core.is_cut and table.close(MOST_STATES, WORK)
    states = table.states if is_closed else states_since(anywhere, tasks, last, SLICES)
    if states is None or len(states) > MOST_STATES:
        return []
    trials, reached = Trials(budget, WORK), []
    for state in (state for state in states if state is not NOWHERE):
        probe = Task(PROBE, tag(state), None, last.call, last.ret, last.at)
        asked = replace(core, tasks=[probe if t.at == last.at else t for t in core.tasks])
        is_out = trials.has_no_order(Probing(model), asked)
        if is_out is None or trials.are_over:
            return []
        if not is_out:
            reached.append(state)
    return reached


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
