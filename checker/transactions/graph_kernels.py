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
        self.source[self.count], self.target[self.count] = source, target
        self.kind[self.count], self.cause[self.count] = kind, cause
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
    for e in range(count):
        offsets[source[e] + 1] += 1
    for v in range(node_count):
        offsets[v + 1] += offsets[v]
    cursor: Int32Array = np.array(offsets).data
    values: Int32Array = new_column(count, "i")
    for e in range(count):
        v = source[e]
        values[cursor[v]] = value[e]
        cursor[v] += 1
    return np.asarray(offsets), np.asarray(values)


def topological_sort(node_count: int64, offsets: Int32Array, succs: Int32Array) -> tuple[Any, int]:
    """Sort the nodes of a graph topologically (Kahn 1962).

    The successors of node v are `succs[offsets[v]:offsets[v + 1]]`.

    Returns:
        `(order, count)`. Only `order[:count]` is valid, and `count < node_count` if there is a
            cycle.
    """
    in_degree: Int32Array = new_column(node_count, "i")
    for e in range(offsets[node_count]):
        in_degree[succs[e]] += 1
    order: Int32Array = new_column(node_count, "i")
    count = 0
    for v in range(node_count):
        if in_degree[v] == 0:
            order[count] = v
            count += 1
    i = 0
    while i < count:
        v = order[i]
        i += 1
        for e in range(offsets[v], offsets[v + 1]):
            w = succs[e]
            in_degree[w] -= 1
            if in_degree[w] == 0:
                order[count] = w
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
        v = order[i]
        if v >= per_txn * txn_count or v % per_txn:
            continue
        t = v // per_txn
        best = -1
        for e in range(offsets[v], offsets[v + 1]):
            a = preds[e]
            u = a // per_txn
            if a < per_txn * txn_count and a % per_txn == per_txn - 1 and is_end[u]:
                if best < 0 or position[u] > position[best]:
                    best = u
        if best < 0:
            chain[t] = count
            count += 1
        else:
            chain[t] = chain[best]
            position[t] = position[best] + 1
            is_end[best] = False
        is_end[t] = True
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
        v = order[i]
        if before_changed[v]:
            for e in range(offsets[v], offsets[v + 1]):
                w = succs[e]
                change: bool = False
                for c in range(width):
                    change |= last_before[v, c] > last_before[w, c]
                    last_before[w, c] = max(last_before[w, c], last_before[v, c])
                if change:
                    before_changed[w] = 1
    for i in range(len(order) - 1, -1, -1):
        poll_signals(i)
        v = order[i]
        for e in range(offsets[v], offsets[v + 1]):
            w = succs[e]
            if after_changed[w]:
                change = False
                for c in range(width):
                    change |= first_after[w, c] < first_after[v, c]
                    first_after[v, c] = min(first_after[v, c], first_after[w, c])
                if change:
                    after_changed[v] = 1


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
    reader: Int64Array = as_buffer(reads[0])
    key: Int64Array = as_buffer(reads[1])
    read_writer: Int64Array = as_buffer(reads[2])
    event_chain: Int64Array = as_buffer(position[0])
    event_position: Int64Array = as_buffer(position[1])
    writer_txn: Int64Array = as_buffer(writers.txn)
    writer_position: Int64Array = as_buffer(writers.position)
    first_group: Int64Array = as_buffer(writers.first_group)
    group_chain: Int64Array = as_buffer(writers.chain)
    group_begin: Int64Array = as_buffer(writers.begin)
    added: _EdgeAppender = _EdgeAppender(edges, count)
    is_anti_dependency: bool = rule == ANTI_DEPENDENCY
    is_write_order: bool = rule == WRITE_ORDER
    width: int64 = np.size(last_before, 1)
    end_offset = per_txn - 1
    for i in range(len(reader)):
        poll_signals(i)
        r, x, t1 = reader[i], key[i], read_writer[i]
        event = per_txn * t1 + end_offset if not is_write_order and t1 >= 0 else per_txn * r
        if not changed[event]:
            continue
        for g in range(first_group[x], first_group[x + 1]):
            c = group_chain[g]
            begin, end = group_begin[g], group_begin[g + 1]
            if is_anti_dependency:  # Find the chain's first writer after W1.
                limit = (
                    first_after[event, c] - 1 - (end_offset if end_to_end else 0) if t1 >= 0 else -1
                )
                j = _upper_bound(writer_position, begin, end, limit // per_txn)
                if j < end and writer_txn[j] == t1:
                    j += 1
                if j == end or writer_txn[j] == r:
                    continue
                a, b = per_txn * r, per_txn * writer_txn[j] + end_offset
            else:  # Find the last writer that had ended or, for NO_CONFLICT, started.
                limit = clocks[event, c] - (end_offset if is_write_order else 0)
                j = _upper_bound(writer_position, begin, end, limit // per_txn) - 1
                if j >= begin and writer_txn[j] == r:
                    j -= 1
                if j < begin or writer_txn[j] == t1:
                    continue
                a, b = (
                    per_txn * writer_txn[j] + end_offset,
                    per_txn * t1 + (end_offset if end_to_end else 0),
                )
            if b >= 0 and last_before[b, event_chain[a]] >= event_position[a]:
                continue
            if added.is_full():
                return added.count, FULL
            # R saw the initial value, so it precedes every writer, yet it follows this one.
            if b < 0:
                added.append(per_txn * r, a, ANTI_DEPENDENCY, i)
                return added.count, CYCLE
            added.append(a, b, rule, i if is_write_order or is_anti_dependency else x)
            if last_before[a, event_chain[b]] >= event_position[b]:
                return added.count, CYCLE
            for d in range(width):
                last_before[b, d] = max(last_before[b, d], last_before[a, d])
                first_after[a, d] = min(first_after[a, d], first_after[b, d])
            before_changed[b] = 1
            after_changed[a] = 1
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
    first_write: Int64Array = as_buffer(versions.first_write)
    write_key: Int64Array = as_buffer(versions.key)
    first_reader: Int64Array = as_buffer(versions.first_reader)
    reader: Int64Array = as_buffer(versions.reader)
    candidates: Int32Array = as_buffer(preferred, "i")
    events = per_txn * (len(first_write) - 1)
    cursor: Int32Array = np.array(offsets).data  # each event's next predecessor to check
    unread: Int64Array = as_buffer(
        versions.first_reader.copy()
    )  # each version's next reader to check
    writer: Int32Array = new_column(key_count, "i", -1)
    version: Int64Array = as_buffer(np.arange(key_count))
    open_writer: Int32Array = new_column(key_count, "i", -1)  # the running writer of each key
    is_done: Int8Array = new_column(node_count, "b")
    on_stack: Int8Array = new_column(node_count, "b")
    order: Int32Array = new_column(node_count, "i")
    count = 0
    stack: Int32Array = new_column(node_count + 1, "i")
    # For each stack entry, the writer whose unforced earlier position makes it wait, or -1.
    unforced: Int32Array = new_column(node_count + 1, "i")
    for i in range(len(candidates)):
        poll_signals(i)
        if is_done[candidates[i]]:
            continue
        top = 0
        stack[0] = candidates[i]
        on_stack[stack[0]] = True
        while top >= 0:
            v = stack[top]
            t = v // per_txn
            while cursor[v] < offsets[v + 1] and is_done[preds[cursor[v]]]:
                cursor[v] += 1
            blocker = preds[cursor[v]] if cursor[v] < offsets[v + 1] else -1  # what v waits for
            other = -1
            if v < events and blocker < 0:
                if no_conflict and v % per_txn == 0:
                    for w in range(first_write[t], first_write[t + 1]):
                        u = open_writer[write_key[w]]
                        if u >= 0:
                            blocker = per_txn * u + per_txn - 1
                            other = u
                            break
                if blocker < 0 and v % per_txn == per_txn - 1:
                    for w in range(first_write[t], first_write[t + 1]):
                        x = write_key[w]
                        g = version[x]
                        end = first_reader[g + 1]
                        while unread[g] < end and is_done[per_txn * reader[unread[g]]]:
                            unread[g] += 1
                        j = unread[g]
                        while j < end and (reader[j] == t or is_done[per_txn * reader[j]]):
                            j += 1  # A transaction does not wait for its own reads.
                        if j < end:
                            blocker = per_txn * reader[j]
                            other = writer[x]
                            for e in range(offsets[per_txn * t], offsets[per_txn * t + per_txn]):
                                if preds[e] == per_txn * other + per_txn - 1:
                                    other = -1  # An edge forces this order.
                                    break
                            break
            if blocker < 0:
                is_done[v] = True
                on_stack[v] = False
                order[count] = v
                count += 1
                top -= 1
                if v < events:
                    for w in range(first_write[t], first_write[t + 1]):
                        x = write_key[w]
                        if v % per_txn == per_txn - 1:
                            writer[x] = t
                            version[x] = key_count + w
                            open_writer[x] = -1
                        elif no_conflict:
                            open_writer[x] = t
                continue
            unforced[top] = other
            if on_stack[blocker]:
                while True:
                    if unforced[top] >= 0:
                        return np.asarray(order), count, unforced[top], stack[top] // per_txn
                    if stack[top] == blocker:
                        return np.asarray(order), count, -1, -1
                    top -= 1
            top += 1
            stack[top] = blocker
            on_stack[blocker] = True
    return np.asarray(order), count, -1, -1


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
        v = order[i]
        if v >= per_txn * txn_count:
            continue
        t = v // per_txn
        if v % per_txn == 0:
            for j in range(first_read[t], first_read[t + 1]):
                if store[read_key[j]] != read_writer[j]:
                    return False
        for w in range(first_write[t], first_write[t + 1]):
            x = write_key[w]
            if v % per_txn == 0 and no_conflict:
                if open_writer[x] >= 0:
                    return False
                open_writer[x] = t
            if v % per_txn == per_txn - 1:
                store[x] = t
                open_writer[x] = -1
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
    prev_writer: Int32Array = new_column(
        len(write_key), "i", -1
    )  # the writer that each write overwrote
    for i in range(len(order)):
        poll_signals(i)
        t = order[i]
        for e in range(offsets[t], offsets[t + 1]):
            for c in range(width):
                clock[t, c] = max(clock[t, c], clock[preds[e], c])
        if t < txn_count:
            for w in range(first_write[t], first_write[t + 1]):
                u = writer[write_key[w]]
                prev_writer[w] = u
                if u >= 0:
                    for c in range(width):
                        clock[t, c] = max(clock[t, c], clock[u, c])
            for j in range(first_read[t], first_read[t + 1]):
                t1, t2 = read_writer[j], next_writer[read_version[j]]
                if t2 < 0 or clock[t, chain[t2]] < position[t2]:
                    continue
                v = t  # Walk back toward t2 along edges, until only an unforced order remains.
                while v != t2:
                    pred = -1
                    for e in range(offsets[v], offsets[v + 1]):
                        if clock[preds[e], chain[t2]] >= position[t2]:
                            pred = preds[e]
                    if pred < 0:
                        for w in range(first_write[v], first_write[v + 1]):
                            u = prev_writer[w]
                            if u >= 0 and clock[u, chain[t2]] >= position[t2]:
                                return t, u, v
                    v = pred
                return t, t1, t2 if t1 >= 0 else -1
            for w in range(first_write[t], first_write[t + 1]):
                x = write_key[w]
                next_writer[version[x]] = t
                writer[x], version[x] = t, key_count + w
        clock[t, chain[t]] = max(clock[t, chain[t]], position[t])
    return -1, -1, -1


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
    for r in range(len(first_read) - 1):
        for i in range(first_read[r], first_read[r + 1]):
            poll_signals(i)
            x, t1 = read_key[i], read_writer[i]
            others = (first_read[r + 1] if is_atomic else i) - first_read[r]
            groups = first_group[x + 1] - first_group[x]
            for j in range(others + (groups if by_session else 0)):
                if j < others:
                    t2 = read_writer[first_read[r] + j]
                    if t2 < 0 or t2 == t1:
                        continue
                    begin, end = first_write[t2], first_write[t2 + 1]
                    w = _upper_bound(write_key, begin, end, x) - 1
                    if w < begin or write_key[w] != x:
                        continue
                else:
                    g = first_group[x] + j - others
                    begin, end, w = group_begin[g], group_begin[g + 1], -1
                    if group_chain[g] == chain[r]:
                        w = _upper_bound(writer_position, begin, end, position[r] - 1) - 1
                    elif by_time:
                        w = _upper_bound(returned, begin, end, call[r] - 1) - 1
                    if w < begin or writer_txn[w] == t1:
                        continue
                    t2 = writer_txn[w]
                if added.is_full():
                    return added.count, FULL
                if t1 < 0:
                    added.append(r, t2, ANTI_DEPENDENCY, i)
                    return added.count, CYCLE
                added.append(t2, t1, write_order, i)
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
    queue[0], i, count = start, 0, 1
    while i < count and parent_edge[end] < 0:
        v = queue[i]
        i += 1
        for j in range(offsets[v], offsets[v + 1]):
            e = out_edges[j]
            if e < limit and parent_edge[target[e]] < 0 and target[e] != start:
                parent_edge[target[e]] = e
                queue[count] = target[e]
                count += 1
    return np.asarray(parent_edge)
