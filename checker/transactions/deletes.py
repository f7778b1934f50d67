"""Decide an isolation level for transactions that delete keys.

Two things are uncertain once a key is deleted:

- An *absent read* finds no value. Its source is the initial state, or the delete of any other
  transaction that was called before the reader returned.
- A *blind delete* is one whose transaction has not written the key before. If it finds no value, a
  database may write nothing and take no lock, as SQL's DELETE does. It is then an absent read.

A history satisfies a level if it does under some resolution of both. The checker first leaves out
all that is uncertain (`mark_certain_reads`). `check_deletes` then assumes the resolution that real
time suggests, and reports a cycle only if every other resolution has one too. Whatever real time
leaves open stays unchecked, so a violation is certain, but a pass is not complete.

A list that is deleted no longer shows the order of all its appends. It still shows which element
each append followed, which `_add_implied_reads` passes to the solver.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from itertools import accumulate

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.violation import Violation
from weaklink.checker.interface import CheckBudget, Verdict
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.transactions.cycle_proof import CycleProof
from weaklink.checker.transactions.explanation import AnomalyExplainer
from weaklink.checker.transactions.isolation_levels import (
    LINEARIZABLE_KEYS,
    PARALLEL_SNAPSHOT,
    READ_ATOMIC,
    READ_COMMITTED,
    REAL_TIME_ORDER,
    REPEATABLE_READ,
    SESSION_LEVELS,
    STRICT_SERIALIZABLE,
    IsolationLevel,
    implied_levels,
)
from weaklink.checker.transactions.micro_ops import (
    INITIAL_WRITER,
    UNKNOWN_WRITER,
    Column,
    TransactionTable,
    select_micro_ops,
    select_transactions,
    split_by_key,
)
from weaklink.checker.transactions.proof_minimization import check_any_level, minimize_proof
from weaklink.checker.transactions.reads_from import (
    ReadsFrom,
    ReadsFromBuilder,
    VectorizedIntMap,
    build_reads_from,
    previous_marked_row,
)
from weaklink.checker.transactions.solver import LevelResult
from weaklink.harness.history.op import FAIL, OK, OP_TYPES

MAX_RETRACTIONS = 10  # After this many cycles that depend on assumptions, none is made any more.
MAX_CASES = 200  # Resolutions to try, in order to confirm one cycle.

_STRONG_READ_ATOMIC = IsolationLevel(READ_ATOMIC, REAL_TIME_ORDER)
_STRONG_READ_COMMITTED = IsolationLevel(READ_COMMITTED, REAL_TIME_ORDER)
_RESOLUTION_NOTE = (
    "A key may be absent because of the initial state or any delete. The graph shows the case that "
    "the times suggest. The other cases also violate the level."
)
_IMPLIED_READ_NOTE = "A list shows what its key held at each append, even if it was deleted later."


class DeleteResult(Struct, frozen=True):
    """The result of one level.

    Attributes:
        violation: The explanation, if the level is violated.
        unchecked_reads: The number of absent reads whose source remained open.
    """

    result: LevelResult
    violation: Violation | None = None
    unchecked_reads: int = 0


class _Resolution(Struct, frozen=True):
    """Assumptions about some absent reads and blind deletes, by micro-operation index.

    Attributes:
        sources: The delete that each read observed, or INITIAL_WRITER. A blind delete that appears
            as a key found no value.
        writes: The blind deletes that are writes. Those that `sources` names count too.
    """

    sources: dict[int, int] = {}
    writes: frozenset[int] = frozenset()

    @property
    def all_writes(self) -> set[int]:
        return {*self.writes, *self.sources.values()} - {INITIAL_WRITER}

    def without(self, micro_ops: Collection[int]) -> _Resolution:
        """Return a copy that assumes nothing about `micro_ops`."""
        sources = {
            read: source
            for read, source in self.sources.items()
            if read not in micro_ops and source not in micro_ops
        }
        return _Resolution(sources, self.writes.difference(micro_ops))

    def apply_to(self, txns: TransactionTable) -> TransactionTable:
        """Return a table in which these assumptions are facts."""
        assert txns.absence_source is not None
        reads = np.array(list(self.sources), np.int64)
        sources = np.array(list(self.sources.values()), np.int64)
        absence_source = txns.absence_source.copy()
        absence_source[reads] = np.where(sources == INITIAL_WRITER, sources, txns.txn[sources])
        is_read = txns.is_read.copy()
        is_read[reads] = True
        is_write = txns.is_write.copy()
        is_write[list(self.all_writes)] = True
        return replace(txns, absence_source=absence_source, is_read=is_read, is_write=is_write)


def mark_certain_reads(txns: TransactionTable) -> TransactionTable:
    """Return a table in which only what is certain about deletes takes part in the check.

    A blind delete is neither a read nor a write, and an absent read has a source only if that must
    be the initial state.
    """
    assert txns.is_delete is not None
    txn_key = txns.txn * len(txns.key_names) + txns.key
    order = np.argsort(txn_key, kind="stable")
    stores_value = txns.is_write & ~txns.is_delete
    follows_write = previous_marked_row(order, txn_key, stores_value) >= 0
    txns = replace(txns, is_write=stores_value | (txns.is_delete & follows_write))

    index = _DeleteIndex(txns)
    absence_source = np.full(len(txns.txn), UNKNOWN_WRITER)
    for read in index.list_absent_reads():
        if not index.has_candidates(read):
            absence_source[read] = INITIAL_WRITER
    return replace(txns, absence_source=absence_source)


def is_affected_by_deletes(txns: TransactionTable, level: IsolationLevel) -> bool:
    """Return whether `check_deletes` can refute a level that the certain reads satisfy."""
    return has_atomic_reads(level) or _has_ordered_appends(txns, level)


def has_atomic_reads(level: IsolationLevel) -> bool:
    """Return whether it matters where an absent read came from. Weaker levels allow any to be."""
    if level in SESSION_LEVELS or level == LINEARIZABLE_KEYS:
        return True
    return IsolationLevel(READ_ATOMIC) in implied_levels(level)


def _has_ordered_appends(txns: TransactionTable, level: IsolationLevel) -> bool:
    """Return whether the writes of a list must follow real time, whatever its reads return."""
    if level in SESSION_LEVELS or not txns.is_list_append:
        return False
    return _STRONG_READ_COMMITTED in implied_levels(level)


def check_deletes(
    txns: TransactionTable, level: IsolationLevel, budget: CheckBudget
) -> DeleteResult:
    """Check a level with the reads and deletes that `mark_certain_reads` left out of `txns`.

    The caller must have found no anomalous read that `level` forbids.
    """
    if level == LINEARIZABLE_KEYS:
        checks = [_ResolutionCheck(_add_implied_reads(split_by_key(txns)), STRICT_SERIALIZABLE)]
    elif level in SESSION_LEVELS:
        checks = [_ResolutionCheck(txns, level)]
    elif IsolationLevel(PARALLEL_SNAPSHOT) in implied_levels(level):
        # A writer sees the previous one, so an append acts like a read of the list it extends.
        checks = [_ResolutionCheck(_add_implied_reads(txns), level)]
    else:
        checks = []
        if has_atomic_reads(level):
            checks.append(_ResolutionCheck(txns, level))
        if _has_ordered_appends(txns, level):
            appends = _keep_only_implied_reads(_add_implied_reads(split_by_key(txns)))
            checks.append(_ResolutionCheck(appends, _STRONG_READ_ATOMIC, trusts_deletes=False))

    unchecked_reads = 0
    for check in checks:
        outcome = check.run(level, budget)
        if outcome.result.verdict != Verdict.VALID:
            return outcome
        unchecked_reads += outcome.unchecked_reads
    return DeleteResult(LevelResult(Verdict.VALID), None, unchecked_reads)


class _ResolutionCheck:
    """Checks one table at one level, under the assumptions that real time suggests.

    Args:
        txns: The result of `mark_certain_reads`.
        level: The level.
        trusts_deletes: Whether a delete must find a value that a read would find at this level.
            Otherwise any blind delete may have done nothing.
    """

    def __init__(
        self, txns: TransactionTable, level: IsolationLevel, *, trusts_deletes: bool = True
    ) -> None:
        implied = () if level in SESSION_LEVELS else implied_levels(level)
        if IsolationLevel(REPEATABLE_READ, REAL_TIME_ORDER) in implied:
            # In a serial order, a delete that finds nothing may as well write. That needs real
            # time, or else the delete might precede a read that returned before it was called.
            txns = _Resolution(writes=frozenset(_DeleteIndex(txns).list_deletes())).apply_to(txns)
        self._txns = txns
        self._level = level
        self._trusts_deletes = trusts_deletes
        self._index = _DeleteIndex(txns)
        # If a read sees each write that returned before its call, the assumptions are facts.
        self._follows_real_time = _STRONG_READ_ATOMIC in implied

    def run(self, reported_level: IsolationLevel, budget: CheckBudget) -> DeleteResult:
        """Return the result, with an explanation that names `reported_level`."""
        if violation := self._find_anomalous_implied_read(reported_level):
            return DeleteResult(LevelResult(Verdict.INVALID), violation)
        resolution = self._suggest_resolution()
        retractions = 0
        while True:
            txns = resolution.apply_to(self._txns)
            reads_from = _build_relation(txns)
            result = check_any_level(reads_from, self._level, budget)
            if result.proof is None:
                return DeleteResult(result, None, self._count_unchecked_reads(resolution))

            proof = minimize_proof(reads_from, result.proof, self._level, budget)
            explainer = AnomalyExplainer(txns)
            violation = explainer.explain_cycle(proof, reported_level)
            assumed = self._list_assumptions(resolution, proof)
            members = proof.transactions() | explainer.mentioned
            if not assumed or self._follows_real_time or self._confirm(assumed, members, budget):
                notes = list(violation.notes)
                if explainer.uses_implied_reads:
                    notes.append(_IMPLIED_READ_NOTE)
                if assumed:
                    notes.append(_RESOLUTION_NOTE)
                return DeleteResult(LevelResult(Verdict.INVALID), replace(violation, notes=notes))

            if limit := budget.exceeded_limit():
                return DeleteResult(LevelResult(Verdict.UNKNOWN, cause=limit))
            retractions += 1
            resolution = resolution.without(assumed)
            if retractions == MAX_RETRACTIONS:
                resolution = _Resolution()

    def _find_anomalous_implied_read(self, reported_level: IsolationLevel) -> Violation | None:
        """Explain an append to a list other than the one that its own transaction saw."""
        if self._txns.implied_by is None or not self._trusts_deletes:
            return None
        anomalies = build_reads_from(self._txns).anomalies
        if not anomalies:
            return None
        return AnomalyExplainer(self._txns).explain_read(anomalies[0], reported_level)

    def _suggest_resolution(self) -> _Resolution:
        """Resolve the absent reads and blind deletes for which real time leaves one possibility."""
        index = self._index
        sources = {}
        for read in index.list_absent_reads():
            if not index.has_candidates(read):
                continue
            current = index.list_current_sources(read)
            if len(current) == 1:
                sources[read] = current[0]
            elif not current:
                overwritten = index.find_latest_candidate(read)
                if self._follows_real_time:  # The cycle is certain, and must not involve others.
                    return _Resolution({read: overwritten})
                sources[read] = overwritten
        writes = []
        if self._trusts_deletes:
            writes = [delete for delete in index.list_deletes() if index.finds_value(delete)]
        return _Resolution(sources, frozenset(writes))

    def _list_assumptions(self, resolution: _Resolution, proof: CycleProof) -> set[int]:
        """Return the uncertain micro-operations in a proof that `resolution` has settled."""
        txns = self._txns
        members = proof.transactions()
        reads = {
            read
            for read, source in resolution.sources.items()
            if txns.txn[read] in members and txns.txn[source] in members
        }
        deletes = {
            delete
            for delete in resolution.all_writes
            if txns.txn[delete] in members and not txns.is_write[delete]
        }
        return reads | deletes

    def _confirm(self, assumed: set[int], members: set[int], budget: CheckBudget) -> bool:
        """Return whether some transactions violate the level however `assumed` is resolved."""
        txns = self._txns
        for micro_op in assumed:
            candidates = self._index.list_candidates(micro_op)
            if len(candidates) > MAX_CASES:
                return False
            members = members.union(txns.txn[candidates].tolist())
        part, rows = select_transactions(txns, sorted(members))
        # Reads come first, because choosing a source also settles that it is a write.
        open_ops = sorted(assumed, key=lambda micro_op: not txns.is_read[micro_op])
        search = _CaseSearch(part, self._level, budget)
        return search.refutes_all(_Resolution(), np.searchsorted(rows, open_ops).tolist())

    def _count_unchecked_reads(self, resolution: _Resolution) -> int:
        implied_by = self._txns.implied_by
        return sum(
            1
            for read in self._index.list_absent_reads()
            if read not in resolution.sources and self._index.has_candidates(read)
            if implied_by is None or implied_by[read] < 0
        )


class _CaseSearch:
    """Tries the resolutions of a few transactions, up to MAX_CASES of them."""

    def __init__(self, txns: TransactionTable, level: IsolationLevel, budget: CheckBudget) -> None:
        self._txns = txns
        self._level = level
        self._budget = budget
        self._index = _DeleteIndex(txns)
        self._cases_left = MAX_CASES

    def refutes_all(self, resolution: _Resolution, open_ops: Sequence[int]) -> bool:
        """Return whether the level is violated however `resolution` is extended to `open_ops`."""
        if not resolution.all_writes.isdisjoint(resolution.sources):
            return True  # A delete cannot both be observed and have done nothing.
        if self._cases_left == 0:
            return False
        self._cases_left -= 1
        reads_from = _build_relation(resolution.apply_to(self._txns))
        if check_any_level(reads_from, self._level, self._budget).verdict == Verdict.INVALID:
            return True
        if not open_ops:
            return False
        first, *others = open_ops
        return all(self.refutes_all(case, others) for case in self._list_cases(resolution, first))

    def _list_cases(self, resolution: _Resolution, micro_op: int) -> Iterator[_Resolution]:
        txns = self._txns
        if not txns.is_read[micro_op]:
            yield replace(resolution, writes=resolution.writes | {micro_op})
            if txns.outcome[txns.txn[micro_op]] != OP_TYPES.index(OK):
                yield resolution  # What an indeterminate transaction found is never checked.
                return
        for source in (INITIAL_WRITER, *self._index.list_candidates(micro_op)):
            yield replace(resolution, sources={**resolution.sources, micro_op: source})


def _build_relation(txns: TransactionTable) -> ReadsFrom:
    return replace(build_reads_from(txns), anomalies=())


class _DeleteIndex:
    """Finds the deletes that an absent read may have observed. All are micro-operation indices.

    Only a transaction's last update of a key counts, and only if the transaction did not fail.
    """

    def __init__(self, txns: TransactionTable) -> None:
        assert txns.is_delete is not None
        self._txns = txns
        self._txn = txns.txn.tolist()
        self._key = txns.key.tolist()
        self._call = txns.call[txns.txn].tolist()
        self._ret = txns.ret[txns.txn].tolist()
        txn_key = txns.txn * len(txns.key_names) + txns.key
        order = np.argsort(txn_key, kind="stable")
        is_update = txns.is_write | txns.is_delete
        outcome = txns.outcome[txns.txn]
        is_final = is_update & (previous_marked_row(order[::-1], txn_key, is_update) < 0)
        is_final &= outcome != OP_TYPES.index(FAIL)

        is_absent = txns.value == 0
        if txns.is_list_append:
            is_absent = ReadsFromBuilder(txns).external_sizes() == 0
        is_external = txns.is_read & (previous_marked_row(order, txn_key, txns.is_delete) < 0)
        self._is_absent_read = is_external & is_absent
        self._follows_value = previous_marked_row(order, txn_key, is_external & ~is_absent) >= 0

        # By key, in the order of their calls. `_latest` has the three that return last among each
        # prefix, which are enough to tell whether two remain besides a reader's own.
        self._deletes = self._group_by_key(is_final & txns.is_delete, txns.call)
        self._latest = {
            key: list(accumulate(deletes, self._keep_latest, initial=list[int]()))
            for key, deletes in self._deletes.items()
        }
        # By key, in the order of their returns, with the latest call among each prefix.
        is_stored = is_final & ~txns.is_delete & (outcome == OP_TYPES.index(OK))
        self._writes = self._group_by_key(is_stored, txns.ret)
        self._latest_calls = {
            key: list(accumulate((self._call[write] for write in writes), max, initial=-1))
            for key, writes in self._writes.items()
        }

    def _group_by_key(self, mask: Column, rank_by_txn: Column) -> dict[int, list[int]]:
        rows = np.flatnonzero(mask)
        groups = defaultdict(list)
        for row in rows[np.argsort(rank_by_txn[self._txns.txn[rows]], kind="stable")].tolist():
            groups[self._key[row]].append(row)
        return dict(groups)

    def _keep_latest(self, latest: list[int], delete: int) -> list[int]:
        return sorted([*latest, delete], key=self._ret.__getitem__, reverse=True)[:3]

    def list_deletes(self) -> list[int]:
        """Return the deletes that other transactions may observe."""
        return [delete for deletes in self._deletes.values() for delete in deletes]

    def list_absent_reads(self) -> list[int]:
        """Return the reads that found no value, apart from those after a delete of their own."""
        reads: list[int] = np.flatnonzero(self._is_absent_read).tolist()
        return reads

    def _count_called_deletes(self, read: int) -> int:
        deletes = self._deletes.get(self._key[read], [])
        return bisect_left(deletes, self._ret[read], key=self._call.__getitem__)

    def list_candidates(self, read: int) -> list[int]:
        """Return the deletes of other transactions that were called before `read` returned."""
        deletes = self._deletes.get(self._key[read], [])[: self._count_called_deletes(read)]
        return [delete for delete in deletes if self._txn[delete] != self._txn[read]]

    def _list_latest_candidates(self, read: int) -> list[int]:
        if self._key[read] not in self._latest:
            return []
        latest = self._latest[self._key[read]][self._count_called_deletes(read)]
        return [delete for delete in latest if self._txn[delete] != self._txn[read]]

    def has_candidates(self, read: int) -> bool:
        """Return whether `read` may have observed a delete."""
        return bool(self._list_latest_candidates(read))

    def find_latest_candidate(self, read: int) -> int:
        """Return the candidate that returned last."""
        return self._list_latest_candidates(read)[0]

    def list_current_sources(self, read: int) -> list[int]:
        """Return the sources that no value had replaced before `read` was called, or two of them.

        A source is a delete or INITIAL_WRITER. Another delete does not count as a replacement,
        because it may have done nothing.
        """
        key = self._key[read]
        count = bisect_left(self._writes.get(key, []), self._call[read], key=self._ret.__getitem__)
        replaced_until = self._latest_calls[key][count] if count else -1
        latest = self._list_latest_candidates(read)
        current = [delete for delete in latest if self._ret[delete] > replaced_until]
        return current if count else [*current, INITIAL_WRITER]

    def finds_value(self, delete: int) -> bool:
        """Return whether an acknowledged delete seems to have found a value."""
        if self._ret[delete] == FOREVER:
            return False
        return bool(self._follows_value[delete]) or not self.list_current_sources(delete)


def _add_implied_reads(txns: TransactionTable) -> TransactionTable:
    """Insert a read of the list that an append extended, if another read shows that list.

    Only the lists that are deleted get such reads. Of a transaction's consecutive appends to one,
    only the first does.
    """
    if not txns.is_list_append:
        return txns
    assert txns.is_delete is not None
    builder = ReadsFromBuilder(txns)
    is_deleted = txns.first_delete_call[txns.key] < FOREVER
    witnesses = np.flatnonzero(txns.is_read & is_deleted)
    sizes = np.maximum(builder.external_sizes(), 0)
    element_read, elements, position = builder.expand_elements(witnesses, sizes)
    versions = txns.key[element_read] * txns.value_count + elements
    # The map keeps the last of equal keys, and the first read makes the better witness.
    occurrences = VectorizedIntMap(versions[::-1], np.arange(len(versions))[::-1])

    is_first = (builder.prev_write < 0) | (builder.prev_delete >= builder.prev_write)
    appends = np.flatnonzero(is_deleted & txns.is_write & ~txns.is_delete & is_first)
    found = occurrences[txns.key[appends] * txns.value_count + txns.value[appends]]
    appends = appends[found >= 0]
    found = found[found >= 0]

    source_rows = np.sort(np.append(np.arange(len(txns.txn)), appends))
    table = select_micro_ops(txns, source_rows)
    implied = np.searchsorted(source_rows, appends)  # Each is the first of two copies of a row.
    table.is_read[implied] = True
    table.is_write[implied] = False
    table.value[implied] = txns.value[element_read[found]]
    table.size[implied] = position[found]
    implied_by = np.full(len(source_rows), -1)
    implied_by[implied] = np.searchsorted(source_rows, element_read[found])
    return mark_certain_reads(replace(table, implied_by=implied_by))


def _keep_only_implied_reads(txns: TransactionTable) -> TransactionTable:
    assert txns.implied_by is not None
    return replace(txns, is_read=txns.implied_by >= 0)
