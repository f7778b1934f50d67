"""The inner loops of the transaction checker: graph traversal, edge inference and scheduling.

Events and chains are integers. A *chain* is a sequence of events in which each precedes the next.
Transaction t starts at event `per_txn * t`, and ends at `per_txn * t + per_txn - 1`. Each function
is a kernel (see harness/base/kernels.py). Arrays must be contiguous; results are NumPy arrays.

The vector clocks are from Mattern, "Virtual time and global states of distributed systems", 1989.
The WRITE_ORDER rule is from Biswas and Enea, "On the complexity of checking transactional
consistency", OOPSLA 2019.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.linearizability.encode.arrays import as_buffer, new_column

try:
    import cython
except ImportError:
    from weaklink.harness.base import cython_fallback as cython  # type: ignore[no-redef]

if cython.compiled:
    from cython.cimports.weaklink.harness.base.c_types import (
        Int8Array,
        Int32Array,
        Int32Matrix,
        Int64Array,
        int64,
        poll_signals,
    )
else:
    from weaklink.harness.base.c_types import (
        Int8Array,
        Int32Array,
        Int32Matrix,
        Int64Array,
        int64,
        poll_signals,
    )

WRITE_ORDER, ANTI_DEPENDENCY, NO_CONFLICT = range(3)  # the rules of `infer_edges`
DONE, FULL, CYCLE = range(3)  # the statuses of `infer_edges`
NO_POSITION = 1 << 30  # in `first_after`: no event of the chain follows


class WriterIndex(NamedTuple):
    """The writers of each key, as rows sorted by key, chain and position.

    A *group* is the rows of one key and one chain. Key x has the groups
    `first_group[x]:first_group[x + 1]`. Group g belongs to `chain[g]`, and has the rows
    `begin[g]:begin[g + 1]`.
    """

    txn: Any
    key: Any
    position: Any  # of the transaction in its chain
    first_group: Any
    chain: Any
    begin: Any


class VersionIndex(NamedTuple):
    """The writer and the readers of each version.

    Transaction t has the write rows `first_write[t]:first_write[t + 1]`, each with a `key`. Version
    x is the initial version of key x, and version `key_count + w` is the one that row w writes. The
    readers of version v are `reader[first_reader[v]:first_reader[v + 1]]`. `read_version` has the
    version that each read saw.
    """

    first_write: Any
    key: Any
    first_reader: Any
    reader: Any
    read_version: Any


class EdgeColumns(NamedTuple):
    """The edges of a dependency graph, as arrays with spare capacity at the end.

    Event `source` precedes event `target`. Depending on the `kind`, `cause` is the row of a read, a
    key, or the index of a refutation.
    """

    source: Any
    target: Any
    kind: Any
    cause: Any


@cython.final
@cython.cclass
class _EdgeAppender:
    """Appends to the `EdgeColumns` of a graph, which hold `count` edges so far."""

    source: Int32Array
    target: Int32Array
    kind: Int32Array
    cause: Int32Array
    count: int64

    def __init__(self, edges: EdgeColumns, count: int) -> None:
        self.source, self.target, self.kind, self.cause = [column.data for column in edges]
        self.count = count

    @cython.cfunc
    @cython.inline
    def is_full(self) -> bool:
        return self.count == len(self.source)

    @cython.cfunc
    def append(self, source: int64, target: int64, kind: int64, cause: int64) -> None:
        self.source[self.count] = source
        self.target[self.count] = target
        self.kind[self.count] = kind
        self.cause[self.count] = cause
        self.count += 1


@cython.cfunc
@cython.inline
def _upper_bound(column: Int64Array, low: int64, high: int64, limit: int64) -> int64:
    """Return the first index in [low, high) at which a sorted column exceeds `limit`, or `high`."""
    while low < high:
        middle = (low + high) >> 1
        if column[middle] <= limit:
            low = middle + 1
        else:
            high = middle
    return low


def build_adjacency(
    node_count: int64, source: Int32Array, value: Int32Array, count: int64
) -> tuple[Any, Any]:
    """Group the values of the first `count` edges by `source`, in compressed sparse row format.

    Returns:
        `(offsets, values)`. Node v has `values[offsets[v]:offsets[v + 1]]`, in edge order.
    """
    offsets: Int32Array = new_column(node_count + 1, "i")
    for edge in range(count):
        offsets[source[edge] + 1] += 1
    for node in range(node_count):
        offsets[node + 1] += offsets[node]
    cursor: Int32Array = np.array(offsets).data
    values: Int32Array = new_column(count, "i")
    for edge in range(count):
        node = source[edge]
        values[cursor[node]] = value[edge]
        cursor[node] += 1
    return np.asarray(offsets), np.asarray(values)


def topological_sort(node_count: int64, offsets: Int32Array, succs: Int32Array) -> tuple[Any, int]:
    """Sort the nodes of a graph topologically (Kahn 1962).

    The successors of node v are `succs[offsets[v]:offsets[v + 1]]`.

    Returns:
        `(order, count)`. Only `order[:count]` is valid, and `count < node_count` if there is a
            cycle.
    """
    in_degree: Int32Array = new_column(node_count, "i")
    for edge in range(offsets[node_count]):
        in_degree[succs[edge]] += 1
    order: Int32Array = new_column(node_count, "i")
    count = 0
    for node in range(node_count):
        if in_degree[node] == 0:
            order[count] = node
            count += 1
    i = 0
    while i < count:
        node = order[i]
        i += 1
        for edge in range(offsets[node], offsets[node + 1]):
            successor = succs[edge]
            in_degree[successor] -= 1
            if in_degree[successor] == 0:
                order[count] = successor
                count += 1
    return np.asarray(order), count


def greedy_chain_cover(
    order: Int32Array, txn_count: int64, per_txn: int64, offsets: Int32Array, preds: Int32Array
) -> tuple[Any, Any, int]:
    """Partition the transactions into a small number of totally ordered chains, greedily.

    Each transaction extends a chain that ends in one of its direct predecessors, if there is one.
    The graph has `per_txn` nodes (1 or 2) for each transaction, and `order` is a topological order
    of them. The predecessors of node v are `preds[offsets[v]:offsets[v + 1]]`.

    Returns:
        Each transaction's chain, its position in that chain, and the number of chains.
    """
    chain: Int32Array = new_column(txn_count, "i")
    position: Int32Array = new_column(txn_count, "i")
    is_end: Int8Array = new_column(txn_count, "b")
    count = 0
    for i in range(len(order)):
        event = order[i]
        if event >= per_txn * txn_count or event % per_txn:
            continue
        txn = event // per_txn
        best = -1
        for edge in range(offsets[event], offsets[event + 1]):
            pred = preds[edge]
            pred_txn = pred // per_txn
            if pred < per_txn * txn_count and pred % per_txn == per_txn - 1 and is_end[pred_txn]:
                if best < 0 or position[pred_txn] > position[best]:
                    best = pred_txn
        if best < 0:
            chain[txn] = count
            count += 1
        else:
            chain[txn] = chain[best]
            position[txn] = position[best] + 1
            is_end[best] = False
        is_end[txn] = True
    return np.asarray(chain), np.asarray(position), count


def propagate_clocks(
    order: Int32Array,
    offsets: Int32Array,
    succs: Int32Array,
    last_before: Int32Matrix,
    first_after: Int32Matrix,
    before_changed: Int8Array,
    after_changed: Int8Array,
) -> None:
    """Propagate changed vector clocks along the edges, in place, given a topological `order`.

    `last_before[v, c]` is the position in chain c of the last event that is v or precedes it.
    `first_after[v, c]` is the position of the first event that is v or follows it. Only clocks
    flagged in `before_changed` or `after_changed` are propagated, and those that change are flagged
    too.
    """
    width: int64 = np.size(last_before, 1)
    for i in range(len(order)):
        poll_signals(i)
        node = order[i]
        if before_changed[node]:
            for edge in range(offsets[node], offsets[node + 1]):
                successor = succs[edge]
                change: bool = False
                for c in range(width):
                    change |= last_before[node, c] > last_before[successor, c]
                    last_before[successor, c] = max(last_before[successor, c], last_before[node, c])
                if change:
                    before_changed[successor] = 1
    for i in range(len(order) - 1, -1, -1):
        poll_signals(i)
        node = order[i]
        for edge in range(offsets[node], offsets[node + 1]):
            successor = succs[edge]
            if after_changed[successor]:
                change = False
                for c in range(width):
                    change |= first_after[successor, c] < first_after[node, c]
                    first_after[node, c] = min(first_after[node, c], first_after[successor, c])
                if change:
                    after_changed[node] = 1


@cython.final
@cython.cclass
class _WriterLookup:
    """Finds writers by their position within one group of a `WriterIndex`."""

    txn: Int64Array
    position: Int64Array
    begin: Int64Array

    def __init__(self, writers: WriterIndex) -> None:
        self.txn = as_buffer(writers.txn)
        self.position = as_buffer(writers.position)
        self.begin = as_buffer(writers.begin)

    @cython.cfunc
    @cython.inline
    def find_first_after(self, group: int64, position: int64, excluded: int64) -> int64:
        """Return the first writer after `position` other than `excluded`, or -1."""
        end = self.begin[group + 1]
        row = _upper_bound(self.position, self.begin[group], end, position)
        if row < end and self.txn[row] == excluded:
            row += 1
        return self.txn[row] if row < end else -1

    @cython.cfunc
    @cython.inline
    def find_last_until(self, group: int64, position: int64, excluded: int64) -> int64:
        """Return the last writer at or before `position` other than `excluded`, or -1."""
        begin = self.begin[group]
        row = _upper_bound(self.position, begin, self.begin[group + 1], position) - 1
        if row >= begin and self.txn[row] == excluded:
            row -= 1
        return self.txn[row] if row >= begin else -1


def infer_edges(
    rule: int64,
    per_txn: int64,
    end_to_end: int64,
    reads: Any,
    writers: WriterIndex,
    position: Any,
    clocks: Int32Matrix,
    last_before: Int32Matrix,
    first_after: Int32Matrix,
    changed: Int8Array,
    before_changed: Int8Array,
    after_changed: Int8Array,
    edges: EdgeColumns,
    count: int64,
) -> tuple[int, int]:
    """Add the edges that one inference rule forces, unless they are already implied.

    Let W1 and W2 be writers of a key, and R a reader of W1's value. The rules are:

    - WRITE_ORDER: If W2 ended before R started, W2 precedes W1, or R would have seen W2's value.
    - ANTI_DEPENDENCY: If W1 precedes W2, R started before W2 ended.
    - NO_CONFLICT (snapshot isolation): If W2 started before W1 ended, it ended before W1 started.

    Args:
        rule: The rule to apply.
        per_txn: The number of events for each transaction, 1 or 2.
        end_to_end: Whether writers are only ordered by their ends.
        reads: The columns (reader, key, writer). For NO_CONFLICT, there is a row for each write,
            with W1 as both reader and writer.
        writers: A `WriterIndex`.
        position: The columns (chain, position in the chain), by event.
        clocks: The clocks in which premises are looked up, often `last_before` itself.
        last_before: The predecessor clocks, updated for each new edge.
        first_after: The successor clocks, updated for each new edge.
        changed: Flags the events whose premises are examined.
        before_changed: Set for the events whose `last_before` is updated.
        after_changed: Set for the events whose `first_after` is updated.
        edges: The `EdgeColumns` to append to.
        count: The current number of edges.

    Returns:
        The new number of edges, and a status: DONE, FULL if `edges` has no capacity left, or CYCLE
            if the last edge closes a cycle.
    """
    read_txn: Int64Array = as_buffer(reads[0])
    read_key: Int64Array = as_buffer(reads[1])
    read_writer: Int64Array = as_buffer(reads[2])
    event_chain: Int64Array = as_buffer(position[0])
    event_position: Int64Array = as_buffer(position[1])
    first_group: Int64Array = as_buffer(writers.first_group)
    group_chain: Int64Array = as_buffer(writers.chain)
    lookup: _WriterLookup = _WriterLookup(writers)
    added: _EdgeAppender = _EdgeAppender(edges, count)
    is_anti_dependency: bool = rule == ANTI_DEPENDENCY
    is_write_order: bool = rule == WRITE_ORDER
    width: int64 = np.size(last_before, 1)
    end_offset = per_txn - 1
    # The event of a later writer that must follow the end of an earlier one.
    later_offset: int64 = end_offset if end_to_end else 0

    for i in range(len(read_txn)):
        poll_signals(i)
        reader = read_txn[i]
        key = read_key[i]
        w1 = read_writer[i]  # -1 for the initial value
        event = per_txn * w1 + end_offset if not is_write_order and w1 >= 0 else per_txn * reader
        if not changed[event]:
            continue
        for group in range(first_group[key], first_group[key + 1]):
            chain = group_chain[group]
            if is_anti_dependency:  # Find the chain's first writer after W1.
                limit = first_after[event, chain] - 1 - later_offset if w1 >= 0 else -1
                w2: int64 = lookup.find_first_after(group, limit // per_txn, w1)
                if w2 < 0 or w2 == reader:
                    continue
                source = per_txn * reader
                target = per_txn * w2 + end_offset
            else:  # Find the last writer that had ended or, for NO_CONFLICT, started.
                limit = clocks[event, chain] - (end_offset if is_write_order else 0)
                w2 = lookup.find_last_until(group, limit // per_txn, reader)
                if w2 < 0 or w2 == w1:
                    continue
                source = per_txn * w2 + end_offset
                target = per_txn * w1 + later_offset

            if target >= 0 and last_before[target, event_chain[source]] >= event_position[source]:
                continue  # Other edges imply this one.
            if added.is_full():
                return added.count, FULL
            # R saw the initial value, so it precedes every writer, yet it follows this one.
            if target < 0:
                added.append(per_txn * reader, source, ANTI_DEPENDENCY, i)
                return added.count, CYCLE
            added.append(source, target, rule, i if is_write_order or is_anti_dependency else key)
            if last_before[source, event_chain[target]] >= event_position[target]:
                return added.count, CYCLE

            for c in range(width):
                last_before[target, c] = max(last_before[target, c], last_before[source, c])
                first_after[source, c] = min(first_after[source, c], first_after[target, c])
            before_changed[target] = 1
            after_changed[source] = 1
    return added.count, DONE


def schedule_events(
    preferred: Any,
    node_count: int64,
    per_txn: int64,
    key_count: int64,
    no_conflict: int64,
    offsets: Int32Array,
    preds: Int32Array,
    versions: VersionIndex,
) -> tuple[Any, int, int, int]:
    """Order the starts and ends of transactions so that every read sees the right version.

    Each of these events first waits for its predecessors in the graph. A transaction's end also
    waits for the starts of the remaining readers of the versions that it overwrites.

    Args:
        preferred: The order in which to try the events.
        node_count: The number of graph nodes.
        per_txn: The number of events per transaction: 2, or 1 if its start and end coincide.
        key_count: The number of keys.
        no_conflict: Whether a transaction's start waits for any running writer of its keys.
        offsets: Where the predecessors of each node start in `preds`.
        preds: The concatenated predecessor lists.
        versions: A `VersionIndex` with the writer and readers of each version.

    Returns:
        `(order, count, a, b)`, where `order[:count]` are the scheduled events. On a deadlock, `a`
            and `b` are the last two writers on the wait cycle whose order (`a` before `b`) was not
            forced. Otherwise, or if there is no such pair, both are -1.
    """
    schedule: _EventSchedule = _EventSchedule(
        node_count, per_txn, key_count, no_conflict, offsets, preds, versions
    )
    candidates: Int32Array = as_buffer(preferred, "i")
    stack: Int32Array = new_column(node_count + 1, "i")  # Each event waits for the next.
    on_stack: Int8Array = new_column(node_count, "b")
    # For each stack entry, the writer whose unforced earlier position makes it wait, or -1.
    unforced: Int32Array = new_column(node_count + 1, "i")
    order = np.asarray(schedule.order)

    for i in range(len(candidates)):
        poll_signals(i)
        if schedule.is_done[candidates[i]]:
            continue
        top = 0
        stack[0] = candidates[i]
        on_stack[stack[0]] = True
        while top >= 0:
            event: int64 = stack[top]
            txn: int64 = event // per_txn
            blocker: int64 = schedule.find_blocker(event, txn)
            if blocker < 0:
                schedule.append(event, txn)
                on_stack[event] = False
                top -= 1
                continue

            unforced[top] = schedule.unforced_writer
            if on_stack[blocker]:  # This is a deadlock. Search its cycle for an unforced order.
                while unforced[top] < 0:
                    if stack[top] == blocker:
                        return order, schedule.count, -1, -1
                    top -= 1
                return order, schedule.count, unforced[top], stack[top] // per_txn
            top += 1
            stack[top] = blocker
            on_stack[blocker] = True
    return order, schedule.count, -1, -1


@cython.final
@cython.cclass
class _EventSchedule:
    """The events that `schedule_events` has ordered so far, and the resulting state of each key."""

    order: Int32Array
    count: int64
    is_done: Int8Array  # by event
    unforced_writer: int64  # set by `find_blocker`

    # The arguments of `schedule_events`.
    per_txn: int64
    txn_count: int64  # The graph may have further nodes, which belong to no transaction.
    key_count: int64
    no_conflict: int64
    offsets: Int32Array
    preds: Int32Array
    first_write: Int64Array
    write_key: Int64Array
    first_reader: Int64Array
    reader: Int64Array

    next_pred: Int32Array  # by event, the next predecessor to check
    next_reader: Int64Array  # by version, the next reader to check
    version: Int64Array  # by key, the newest version
    writer: Int32Array  # by key, the writer of that version, or -1
    open_writer: Int32Array  # by key, the running writer, or -1

    def __init__(
        self,
        node_count: int64,
        per_txn: int64,
        key_count: int64,
        no_conflict: int64,
        offsets: Int32Array,
        preds: Int32Array,
        versions: VersionIndex,
    ) -> None:
        self.order = new_column(node_count, "i")
        self.count = 0
        self.is_done = new_column(node_count, "b")

        self.per_txn = per_txn
        self.txn_count = len(versions.first_write) - 1
        self.key_count = key_count
        self.no_conflict = no_conflict
        self.offsets = offsets
        self.preds = preds
        self.first_write = as_buffer(versions.first_write)
        self.write_key = as_buffer(versions.key)
        self.first_reader = as_buffer(versions.first_reader)
        self.reader = as_buffer(versions.reader)

        self.next_pred = np.array(offsets).data
        self.next_reader = as_buffer(versions.first_reader.copy())
        self.version = as_buffer(np.arange(key_count))
        self.writer = new_column(key_count, "i", -1)
        self.open_writer = new_column(key_count, "i", -1)

    @cython.cfunc
    @cython.inline
    def find_blocker(self, event: int64, txn: int64) -> int64:
        """Return an unscheduled event that must precede `event` of `txn`, or -1 if there is none.

        If the reason is that another writer was placed before `txn`, although no edge forces that
        order, set `unforced_writer` to that writer. Otherwise set it to -1.
        """
        self.unforced_writer = -1
        edge: int64 = self.next_pred[event]
        end: int64 = self.offsets[event + 1]
        while edge < end and self.is_done[self.preds[edge]]:
            edge += 1
        self.next_pred[event] = edge
        if edge < end:
            return self.preds[edge]
        if txn >= self.txn_count:
            return -1

        if self.no_conflict and event == self._start_of(txn):
            for write in range(self.first_write[txn], self.first_write[txn + 1]):
                running: int64 = self.open_writer[self.write_key[write]]
                if running >= 0:
                    self.unforced_writer = running
                    return self._end_of(running)

        if event == self._end_of(txn):
            for write in range(self.first_write[txn], self.first_write[txn + 1]):
                key: int64 = self.write_key[write]
                reader: int64 = self._find_unstarted_reader(self.version[key], txn)
                if reader >= 0:
                    if not self._has_edge(self._end_of(self.writer[key]), txn):
                        self.unforced_writer = self.writer[key]
                    return self._start_of(reader)
        return -1

    @cython.cfunc
    @cython.inline
    def append(self, event: int64, txn: int64) -> None:
        """Schedule `event` of `txn` next. The end of a transaction installs its writes."""
        self.is_done[event] = True
        self.order[self.count] = event
        self.count += 1
        if txn >= self.txn_count:
            return
        for write in range(self.first_write[txn], self.first_write[txn + 1]):
            key: int64 = self.write_key[write]
            if event == self._end_of(txn):
                self.writer[key] = txn
                self.version[key] = self.key_count + write
                self.open_writer[key] = -1
            elif self.no_conflict:
                self.open_writer[key] = txn

    @cython.cfunc
    @cython.inline
    def _find_unstarted_reader(self, version: int64, excluded: int64) -> int64:
        """Return a reader of `version`, other than `excluded`, that has not started, or -1."""
        first: int64 = self.next_reader[version]
        end: int64 = self.first_reader[version + 1]
        while first < end and self.is_done[self._start_of(self.reader[first])]:
            first += 1
        self.next_reader[version] = first
        for row in range(first, end):
            reader: int64 = self.reader[row]
            if reader != excluded and not self.is_done[self._start_of(reader)]:
                return reader
        return -1

    @cython.cfunc
    @cython.inline
    def _has_edge(self, event: int64, txn: int64) -> bool:
        """Return whether an edge leads from `event` to the start or the end of `txn`."""
        edge: int64
        for edge in range(self.offsets[self._start_of(txn)], self.offsets[self._end_of(txn) + 1]):
            if self.preds[edge] == event:
                return True
        return False

    @cython.cfunc
    @cython.inline
    def _start_of(self, txn: int64) -> int64:
        return self.per_txn * txn

    @cython.cfunc
    @cython.inline
    def _end_of(self, txn: int64) -> int64:
        return self.per_txn * (txn + 1) - 1


def verify_schedule(
    order: Int32Array,
    per_txn: int64,
    key_count: int64,
    no_conflict: int64,
    versions: VersionIndex,
    reads: Any,
) -> bool:
    """Return whether running transactions' starts and ends in `order` explains every read.

    Each transaction must find the versions that it read when it starts.

    Args:
        order: The start and end events, as graph nodes.
        per_txn: The number of events per transaction: 2, or 1 if its start and end coincide.
        key_count: The number of keys.
        no_conflict: Whether two writers of a key must not overlap.
        versions: A `VersionIndex` with each transaction's writes.
        reads: The index of each transaction's first read, and each read's key and writer.
    """
    first_write: Int64Array = as_buffer(versions.first_write)
    write_key: Int64Array = as_buffer(versions.key)
    first_read: Int64Array = as_buffer(reads[0])
    read_key: Int64Array = as_buffer(reads[1])
    read_writer: Int64Array = as_buffer(reads[2])
    txn_count = len(first_write) - 1
    store: Int32Array = new_column(key_count, "i", -1)
    open_writer: Int32Array = new_column(key_count, "i", -1)
    for i in range(len(order)):
        event = order[i]
        if event >= per_txn * txn_count:
            continue
        txn = event // per_txn
        if event % per_txn == 0:
            for read in range(first_read[txn], first_read[txn + 1]):
                if store[read_key[read]] != read_writer[read]:
                    return False
        for write in range(first_write[txn], first_write[txn + 1]):
            key = write_key[write]
            if event % per_txn == 0 and no_conflict:
                if open_writer[key] >= 0:
                    return False
                open_writer[key] = txn
            if event % per_txn == per_txn - 1:
                store[key] = txn
                open_writer[key] = -1
    return True


def check_psi_commit_order(
    order: Int32Array,
    key_count: int64,
    offsets: Int32Array,
    preds: Int32Array,
    versions: VersionIndex,
    reads: Any,
    positions: Any,
    width: int64,
) -> tuple[int, int, int]:
    """Check whether committing in `order` explains every read under parallel snapshot isolation.

    A transaction sees its predecessors in the graph, the previous writer of each key that it
    writes, and everything that those saw. Each read must return the newest visible version.

    Args:
        order: The graph's nodes, in commit order.
        key_count: The number of keys.
        offsets: Where the predecessors of each node start in `preds`.
        preds: The concatenated predecessor lists.
        versions: A `VersionIndex` with each transaction's writes.
        reads: The index of each transaction's first read, and each read's key and writer.
        positions: Each node's chain (a totally ordered sequence of nodes) and position in it.
        width: The number of chains, which is the length of a vector clock.

    Returns:
        `(-1, -1, -1)` on success. Otherwise `(reader, a, b)`: the transaction with a stale read,
            and two writers whose unforced order should be swapped (-1 if there is no such pair).
    """
    first_write: Int64Array = as_buffer(versions.first_write)
    write_key: Int64Array = as_buffer(versions.key)
    read_version: Int64Array = as_buffer(versions.read_version)
    first_read: Int64Array = as_buffer(reads[0])
    read_writer: Int64Array = as_buffer(reads[2])
    chain: Int64Array = as_buffer(positions[0])
    position: Int64Array = as_buffer(positions[1])
    txn_count = len(first_write) - 1
    clock: Int32Matrix = np.full((len(chain), width), -1, np.int32).data
    writer: Int32Array = new_column(key_count, "i", -1)
    version: Int64Array = as_buffer(np.arange(key_count))  # each key's newest version
    # The writer that overwrote each version.
    next_writer: Int32Array = new_column(key_count + len(write_key), "i", -1)
    # The writer that each write overwrote.
    prev_writer: Int32Array = new_column(len(write_key), "i", -1)

    for i in range(len(order)):
        poll_signals(i)
        txn = order[i]
        for edge in range(offsets[txn], offsets[txn + 1]):
            for c in range(width):
                clock[txn, c] = max(clock[txn, c], clock[preds[edge], c])
        if txn < txn_count:
            for write in range(first_write[txn], first_write[txn + 1]):
                previous = writer[write_key[write]]
                prev_writer[write] = previous
                if previous >= 0:
                    for c in range(width):
                        clock[txn, c] = max(clock[txn, c], clock[previous, c])
            for read in range(first_read[txn], first_read[txn + 1]):
                source = read_writer[read]
                overwriter = next_writer[read_version[read]]
                if overwriter < 0 or clock[txn, chain[overwriter]] < position[overwriter]:
                    continue
                # The read is stale, because the transaction sees the overwriter.
                pair = _find_unforced_order(
                    txn,
                    overwriter,
                    chain[overwriter],
                    position[overwriter],
                    clock,
                    offsets,
                    preds,
                    first_write,
                    prev_writer,
                )
                if pair is not None:
                    return txn, pair[0], pair[1]
                return txn, source, overwriter if source >= 0 else -1
            for write in range(first_write[txn], first_write[txn + 1]):
                key = write_key[write]
                next_writer[version[key]] = txn
                writer[key] = txn
                version[key] = key_count + write
        clock[txn, chain[txn]] = max(clock[txn, chain[txn]], position[txn])
    return -1, -1, -1


@cython.cfunc
def _find_unforced_order(
    reader: int64,
    seen: int64,
    chain: int64,
    position: int64,
    clock: Int32Matrix,
    offsets: Int32Array,
    preds: Int32Array,
    first_write: Int64Array,
    prev_writer: Int32Array,
) -> Any:
    """Find two writers whose order lets `reader` see the transaction `seen`, but is not an edge.

    Walks back from `reader` along edges, until no predecessor sees `seen`. That transaction has
    `position` in `chain`. The arrays are those of `check_psi_commit_order`.

    Returns:
        The earlier and the later writer, or None if edges lead all the way back to `seen`.
    """
    node: int64 = reader
    while node != seen:
        pred: int64 = -1
        for edge in range(offsets[node], offsets[node + 1]):
            if clock[preds[edge], chain] >= position:
                pred = preds[edge]
        if pred < 0:
            for write in range(first_write[node], first_write[node + 1]):
                earlier = prev_writer[write]
                if earlier >= 0 and clock[earlier, chain] >= position:
                    return earlier, node
        node = pred
    return None


def infer_direct_visibility(
    is_atomic: int64,
    by_session: int64,
    by_time: int64,
    times: Any,
    versions: VersionIndex,
    reads: Any,
    writers: WriterIndex,
    edges: EdgeColumns,
    count: int64,
) -> tuple[int, int]:
    """Order writer W2 before W1 wherever a reader saw W2 but read W1's value of a shared key.

    Args:
        is_atomic: Whether a transaction has seen the writers behind all its reads (read atomic), or
            only behind its earlier reads (monotonic atomic view).
        by_session: Whether it has also seen the earlier transactions of its session.
        by_time: Whether it has also seen those that returned before it was called.
        times: Each transaction's session chain, position in it and call, and each write's return.
        versions: A `VersionIndex` with each transaction's writes.
        reads: The index of each transaction's first read, and each read's key and writer.
        writers: A `WriterIndex` with each key's writers.
        edges: The `EdgeColumns` to append to.
        count: The current number of edges.

    Returns:
        The new number of edges and a status, as for `infer_edges`.
    """
    chain: Int64Array = as_buffer(times[0])
    position: Int64Array = as_buffer(times[1])
    call: Int64Array = as_buffer(times[2])
    returned: Int64Array = as_buffer(times[3])  # by row of `writers`
    first_write: Int64Array = as_buffer(versions.first_write)
    write_key: Int64Array = as_buffer(versions.key)
    first_read: Int64Array = as_buffer(reads[0])
    read_key: Int64Array = as_buffer(reads[1])
    read_writer: Int64Array = as_buffer(reads[2])
    writer_txn: Int64Array = as_buffer(writers.txn)
    writer_position: Int64Array = as_buffer(writers.position)
    first_group: Int64Array = as_buffer(writers.first_group)
    group_chain: Int64Array = as_buffer(writers.chain)
    group_begin: Int64Array = as_buffer(writers.begin)
    added: _EdgeAppender = _EdgeAppender(edges, count)
    write_order: int64 = WRITE_ORDER
    for reader in range(len(first_read) - 1):
        for read in range(first_read[reader], first_read[reader + 1]):
            poll_signals(read)
            key = read_key[read]
            w1 = read_writer[read]
            others = (first_read[reader + 1] if is_atomic else read) - first_read[reader]
            groups = first_group[key + 1] - first_group[key]
            # The candidates for W2 are the writer behind each of the other reads, and then the last
            # visible writer of the key in each chain.
            for j in range(others + (groups if by_session else 0)):
                if j < others:
                    w2 = read_writer[first_read[reader] + j]
                    if w2 < 0 or w2 == w1:
                        continue
                    begin = first_write[w2]
                    end = first_write[w2 + 1]
                    row = _upper_bound(write_key, begin, end, key) - 1
                    if row < begin or write_key[row] != key:
                        continue
                else:
                    group = first_group[key] + j - others
                    begin = group_begin[group]
                    end = group_begin[group + 1]
                    row = -1
                    if group_chain[group] == chain[reader]:
                        row = _upper_bound(writer_position, begin, end, position[reader] - 1) - 1
                    elif by_time:
                        row = _upper_bound(returned, begin, end, call[reader] - 1) - 1
                    if row < begin or writer_txn[row] == w1:
                        continue
                    w2 = writer_txn[row]
                if added.is_full():
                    return added.count, FULL
                if w1 < 0:
                    added.append(reader, w2, ANTI_DEPENDENCY, read)
                    return added.count, CYCLE
                added.append(w2, w1, write_order, read)
    return added.count, DONE


def breadth_first_search(
    offsets: Int32Array,
    out_edges: Int32Array,
    target: Int32Array,
    start: int64,
    end: int64,
    limit: int64,
) -> Any:
    """Search from event `start` until `end` is reached, using only edges numbered below `limit`.

    `offsets` and `out_edges` list the edges that leave each event, and `target` has each edge's
    target. Returns an array with the edge by which each event was reached, or -1.
    """
    parent_edge: Int32Array = new_column(len(offsets), "i", -1)
    queue: Int32Array = new_column(len(offsets), "i")
    queue[0] = start
    i = 0
    count = 1
    while i < count and parent_edge[end] < 0:
        event = queue[i]
        i += 1
        for j in range(offsets[event], offsets[event + 1]):
            edge = out_edges[j]
            if edge < limit and parent_edge[target[edge]] < 0 and target[edge] != start:
                parent_edge[target[edge]] = edge
                queue[count] = target[edge]
                count += 1
    return np.asarray(parent_edge)
