"""Select and run the algorithms that decide one key.

A specialized monitor is used if one applies. Otherwise two Python searches are interleaved, because
each is fast where the other is slow. The compiled search replaces them once the JIT threshold is
reached (checker/base/jit.py), provided that the key's states fit in a table.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from contextlib import closing

from msgspec import Struct

from weaklink.checker.base.jit import may_compile, should_compile
from weaklink.checker.linearizability.encode.operations import (
    Operation,
    OperationTable,
    as_op_table,
)
from weaklink.checker.linearizability.monitors import registry
from weaklink.checker.linearizability.monitors.bad_prefix import UNDECIDED
from weaklink.checker.linearizability.search.common import (
    EventScan,
    MemoryMeter,
    ResumableSearch,
    SearchProgress,
)
from weaklink.checker.linearizability.search.depth_first import depth_first_search
from weaklink.checker.linearizability.search.frontier import frontier_search
from weaklink.checker.linearizability.search.lazy_insert import (
    PUT_OPERATIONS,
    LazyInsertScan,
    lazy_insert_search,
)
from weaklink.checker.linearizability.search.stack_dag import stack_dag_search
from weaklink.checker.linearizability.search.state_table import MAX_TABLE_ENTRIES
from weaklink.checker.models.base import Model, as_model
from weaklink.checker.models.collections import StackModel

JIT_ALGORITHM = "frontier-jit"  # The name of the compiled search in results.

# Estimated costs in plain Python: searching one operation of an easy key, one turn of both
# searches, and computing one entry of a model's transition table.
OP_COST_US, TURN_COST_US, TABLE_ENTRY_COST_US = 24, 10_000, 3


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
        end_rank = yield from registry.MONITORS[name].find_first_violation(model, ops)
        if end_rank != UNDECIDED:
            return make_key_verdict(ops, end_rank, name)
    search = _search_collection if type(model) in PUT_OPERATIONS else _search_generic
    return (yield from search(model, ops, meter, progress))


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

    The search starts in plain Python, and switches to compiled code once building the model's
    transition table costs less than continuing. For a long history with repeated operations, it
    switches immediately.
    """
    spent_us = OP_COST_US * len(ops)
    max_entries = spent_us // TABLE_ENTRY_COST_US if 2 * len(ops.classes) <= len(ops) else 0
    if _should_use_compiled_search(spent_us) and (
        search := _start_compiled_search(model, ops, meter, progress, max_entries)
    ):
        return (yield from search)
    scan = EventScan(model, ops)
    searches = {
        "frontier": frontier_search(scan, progress),
        "depth-first": depth_first_search(scan, progress),
    }
    with closing(_interleave_searches(searches, ops, meter)) as turns:
        # A search that has stalled for n turns tends to stall for n more.
        stalled_turns = 0
        while (
            not _should_use_compiled_search(TURN_COST_US * stalled_turns)
            or spent_us < TABLE_ENTRY_COST_US * MAX_TABLE_ENTRIES
        ):
            proved = progress.proved_rank
            if verdict := _run_slice(turns):
                return verdict
            stalled_turns = 1 if progress.proved_rank > proved else stalled_turns + 1
            spent_us += TURN_COST_US
            yield
        if not (search := _start_compiled_search(model, ops, meter, progress, MAX_TABLE_ENTRIES)):
            return (yield from turns)
    return (yield from search)


def _should_use_compiled_search(work_us: int) -> bool:
    """Return whether to switch from the Python search to the Numba-compiled search.

    Loading or compiling the Numba code takes time, which only a long search recovers. The function
    `layout_kernel` stands in for all of that code, because every compiled search runs it first.

    Args:
        work_us: The estimated time that the Python search still needs, in microseconds. It is added
            to a running total, so repeated calls can change the answer.
    """
    if not may_compile(work_us):
        return False
    from weaklink.checker.linearizability.search.native.tables import layout_kernel

    return should_compile(layout_kernel, work_us)


def _start_compiled_search(
    model: Model,
    ops: OperationTable,
    meter: MemoryMeter,
    progress: SearchProgress,
    max_entries: int,
) -> KeyDecision | None:
    """Start the Numba-compiled linearizability search on one key's operations.

    Returns None if the model's transition table would have more than `max_entries` entries.
    """
    from weaklink.checker.linearizability.search.native.beam import beam_search
    from weaklink.checker.linearizability.search.native.tables import tabulate_steps

    if (tables := tabulate_steps(model, ops, max_entries)) is None:
        return None
    return _interleave_searches(
        {JIT_ALGORITHM: beam_search(model, tables, meter, progress)}, ops, meter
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
                meter.used, usage[name] = meter.used + count - usage[name], count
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
