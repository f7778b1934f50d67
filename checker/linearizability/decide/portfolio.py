"""Select and run the algorithms that decide one key.

An algorithm of monitors/registry.py is used if one applies. Otherwise the compiled search is used,
provided that the kernels are compiled (harness/base/kernels.py) and the key's states fit in a
table. Failing that, two Python searches are interleaved: each is fast where the other is slow.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from contextlib import closing
from functools import partial

from msgspec import Struct

from weaklink.checker.linearizability.decide.monitors import registry
from weaklink.checker.linearizability.decide.monitors.bad_prefix import UNDECIDED, PrefixSearch
from weaklink.checker.linearizability.decide.search.common import (
    EventScan,
    MemoryMeter,
    ResumableSearch,
    SearchProgress,
)
from weaklink.checker.linearizability.decide.search.depth_first import depth_first_search
from weaklink.checker.linearizability.decide.search.frontier import frontier_search
from weaklink.checker.linearizability.decide.search.lazy_insert import (
    PUT_OPERATIONS,
    LazyInsertScan,
    lazy_insert_search,
)
from weaklink.checker.linearizability.decide.search.stack_dag import stack_dag_search
from weaklink.checker.linearizability.decide.search.state_table import MAX_TABLE_ENTRIES
from weaklink.checker.linearizability.encode.operations import (
    Operation,
    OperationTable,
    as_op_table,
)
from weaklink.checker.models.base import Model, as_model
from weaklink.checker.models.collections import StackModel
from weaklink.harness.base.kernels import are_kernels_compiled

NATIVE_ALGORITHM = "frontier-native"  # The name of the compiled search in results.

# The compiled search needs NumPy. Importing that takes longer than the Python searches need for
# most keys that end within this many events of the history's start, so they get a few turns first.
SHORT_HISTORY_EVENTS = 500
SHORT_HISTORY_TURNS = 3
# A transition table with this many entries for each operation costs less than a Python search.
TABLE_ENTRIES_PER_OP = 8
TURNS_BEFORE_FULL_TABLE = 15  # The largest table costs about as much as this many turns.


class KeyVerdict(Struct, frozen=True):
    """The verdict for one key.

    Attributes:
        valid: Whether the key's history is linearizable.
        algorithm: The name of the algorithm that decided it.
        end_rank: The rank of the return that ends a non-linearizable prefix, or -1 if valid.
        op_id: The ID of the operation that returns at `end_rank`, or -1 if valid.
    """

    valid: bool
    algorithm: str
    end_rank: int = -1
    op_id: int = -1


KeyDecision = Generator[None, None, KeyVerdict]  # Yields after each slice of work.


def decide_key(
    model: Model,
    ops: Sequence[Operation],
    meter: MemoryMeter,
    progress: SearchProgress | None = None,
) -> KeyDecision:
    """Decide whether the operations on one key are linearizable.

    This generator yields after each slice of work, and returns the verdict. It charges its memory
    to `meter`, and records in `progress` how much of the history is proved linearizable. Close it
    to cancel the search.
    """
    progress = progress or SearchProgress()
    ops = as_op_table(ops)
    if model.overrides(Model.specialize):
        model = as_model(model.specialize(ops.op_names()))
    if name := registry.select_monitor(model, ops):
        end_rank = yield from registry.MONITORS[name].algorithm.find_first_violation(model, ops)
        if end_rank != UNDECIDED:
            return make_key_verdict(ops, end_rank, name)
    if type(model) in PUT_OPERATIONS:
        return (yield from _search_collection(model, ops, meter, progress))
    if name := registry.select_reduction(model, ops):
        search_part = partial(_search_first_violation, meter=meter)
        end_rank = yield from registry.REDUCTIONS[name].find_first_violation(ops, search_part)
        return make_key_verdict(ops, end_rank, name)
    search = _search_generic(model, ops, meter, progress)
    if name := registry.select_refutation(model):
        refutation = registry.REFUTATIONS[name].find_violation(ops)
        search = _alternate_with_refutation(search, refutation, name, ops)
    return (yield from search)


def _search_first_violation(
    model: Model, ops: Sequence[Operation], meter: MemoryMeter
) -> PrefixSearch:
    verdict = yield from _search_generic(model, as_op_table(ops), meter, SearchProgress())
    return None if verdict.valid else verdict.end_rank


def _alternate_with_refutation(
    search: KeyDecision, refutation: PrefixSearch, algorithm: str, ops: OperationTable
) -> KeyDecision:
    """Alternate a search with a check, named `algorithm`, that can only prove a violation.

    The search goes first, because it finds the earliest violation of a short history.
    """
    with closing(search):
        while not (verdict := _run_slice(search)):
            yield
            try:
                next(refutation)
            except StopIteration as stop:
                if stop.value is None:
                    return (yield from search)
                return make_key_verdict(ops, stop.value, algorithm)
    return verdict


def _search_collection(
    model: Model, ops: OperationTable, meter: MemoryMeter, progress: SearchProgress
) -> KeyDecision:
    """Start a search for a linearization of the operations on a queue, stack or list.

    These objects have too many states for a transition table, so `lazy_insert_search` is used. That
    search postpones choosing the position of each inserted element.

    A stack can have too many such positions. For a stack, a second algorithm, `stack_dag_search`,
    therefore takes turns with the first.
    """
    searches = {"lazy-insert": lazy_insert_search(LazyInsertScan(model, ops), progress)}
    if type(model) is StackModel:
        searches["stack-dag"] = stack_dag_search(EventScan(model, ops), progress)
    return _interleave_searches(searches, ops, meter)


def _search_generic(
    model: Model, ops: OperationTable, meter: MemoryMeter, progress: SearchProgress
) -> KeyDecision:
    """Search for a linearization under any model, yielding between slices of work.

    The compiled search needs the model's full transition table. It is tried first with a table that
    is cheap to build. If there is none, the Python searches run for a while, and then it is tried
    with the largest table allowed.
    """
    with closing(_search_in_python(model, ops, meter, progress)) as python_turns:
        for turn_count, max_entries in _plan_table_attempts(ops):
            for _ in range(turn_count):
                if verdict := _run_slice(python_turns):
                    return verdict
                yield
            if search := _start_compiled_search(model, ops, meter, progress, max_entries):
                break
        else:
            return (yield from python_turns)
    return (yield from search)


def _plan_table_attempts(ops: OperationTable) -> list[tuple[int, int]]:
    """Return the attempts to start the compiled search on a key.

    Each is the number of turns that the Python searches get before it, and the limit on the size of
    its table. There are none if the kernels are not compiled, because the Python searches are then
    faster.
    """
    if not are_kernels_compiled():
        return []
    op_ids = ops.columns[3]
    is_short = len(ops) == 0 or op_ids[-1] < SHORT_HISTORY_EVENTS
    has_repeated_ops = 2 * len(ops.classes) <= len(ops)
    cheap_entries = TABLE_ENTRIES_PER_OP * len(ops) if has_repeated_ops else 0
    attempts = [(SHORT_HISTORY_TURNS if is_short else 0, cheap_entries)]
    if cheap_entries < MAX_TABLE_ENTRIES:
        attempts.append((TURNS_BEFORE_FULL_TABLE, MAX_TABLE_ENTRIES))
    return attempts


def _search_in_python(
    model: Model, ops: OperationTable, meter: MemoryMeter, progress: SearchProgress
) -> KeyDecision:
    """Interleave the two Python searches. The key is not indexed until their first turn."""
    scan = EventScan(model, ops)
    searches = {
        "frontier": frontier_search(scan, progress),
        "depth-first": depth_first_search(scan, progress),
    }
    return (yield from _interleave_searches(searches, ops, meter))


def _start_compiled_search(
    model: Model,
    ops: OperationTable,
    meter: MemoryMeter,
    progress: SearchProgress,
    max_entries: int,
) -> KeyDecision | None:
    """Start the compiled linearizability search on one key's operations.

    Returns None if the model's transition table would have more than `max_entries` entries.
    """
    from weaklink.checker.linearizability.decide.search.native.beam import beam_search
    from weaklink.checker.linearizability.decide.search.native.tables import tabulate_steps

    if (tables := tabulate_steps(model, ops, max_entries)) is None:
        return None
    return _interleave_searches(
        {NATIVE_ALGORITHM: beam_search(model, tables, meter, progress)}, ops, meter
    )


def _interleave_searches(
    searches: dict[str, ResumableSearch], ops: OperationTable, meter: MemoryMeter
) -> KeyDecision:
    """Run several linearizability searches in turn, until one reaches a verdict.

    `searches` maps algorithm names to searches over `ops`. This generator advances each search a
    little, then yields, and finally returns the verdict.

    `meter` tracks the memory of all the searches. While memory is full, the last search is dropped
    after each round. The first search is never dropped.
    """
    usage = dict.fromkeys(searches, 0)
    try:
        while True:
            for name, search in searches.items():
                try:
                    count = next(search)
                except StopIteration as stop:
                    return make_key_verdict(ops, stop.value, name)
                meter.used = meter.used + count - usage[name]
                usage[name] = count
            if meter.is_full and len(searches) > 1:
                meter.used -= usage.popitem()[1]
                searches.popitem()[1].close()
            yield
    finally:
        meter.used -= sum(usage.values())
        for search in searches.values():
            search.close()


def make_key_verdict(ops: OperationTable, end_rank: int | None, algorithm: str) -> KeyVerdict:
    """Build the verdict that the named `algorithm` reached for one key's operations.

    The verdict is valid if `end_rank` is None. Otherwise `end_rank` is the position, among the
    key's events, of the return at which the history stops being linearizable.
    """
    if end_rank is None:
        return KeyVerdict(True, algorithm)
    return KeyVerdict(False, algorithm, end_rank, ops.op_returning_at(end_rank).op_id)


def _run_slice(decision: KeyDecision) -> KeyVerdict | None:
    """Advance a key's check by one slice of work; return its verdict, or None if unfinished."""
    try:
        next(decision)
    except StopIteration as stop:
        verdict: KeyVerdict = stop.value
        return verdict
    return None


def decide_bounded(
    model: Model, ops: Sequence[Operation], max_slices: int, memory_limit: int = 1 << 40
) -> tuple[KeyVerdict | None, int]:
    """Decide whether one key's operations are linearizable, with limited work and memory.

    The check stops after `max_slices` slices (small, bounded steps) of work. `memory_limit` is in
    bytes.

    Returns:
        The verdict, or None if the work ran out, and the number of slices used.
    """
    with closing(decide_key(model, ops, MemoryMeter(memory_limit))) as decision:
        for slices_used in range(max_slices):
            if verdict := _run_slice(decision):
                return verdict, slices_used
    return None, max_slices
