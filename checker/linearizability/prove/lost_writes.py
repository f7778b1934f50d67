"""Tell lost writes from stale reads, in the history of a run on registers.

Both violate linearizability, and a proof of the first violation looks the same for both. They
differ in what the nodes hold once the system is at rest.

An *inspection* is a read that a run addresses to one node, after the service check has passed: the
reads that follow an episode, and the final reads. The *witnesses* of a key are the last successful
inspections of it through each node. A node needs no witness if it refused its last inspection, as
a follower may, or if it has never served a read.

A value is *older* than an update if the register cannot have got it after that update. So it is
the initial value or was written, and

- each write of it had been acknowledged before the update began, or
- it was written once, and had been found before the update began, or by the update itself.

An acknowledged write, delete or compare-and-set is *lost* if all of these hold:

1. Each node that needs a witness has one. A node that is down may still have the write.
2. Each witness began at least `MIN_LOSS_AGE` after the acknowledgment, and found an older value.
3. From the first witness on, every operation found an older value, or one that was written later.
4. None of them found null after a delete of the key had failed, which may have taken effect anyway.

A write that was lost and then overwritten leaves no such evidence. The reads in between look the
same as if every node had lagged for a while.
"""

from __future__ import annotations

from collections.abc import Hashable
from math import inf
from typing import Any

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.messages.phrases import get_call
from weaklink.checker.linearizability.prove.register_index import (
    BEFORE_HISTORY,
    RegisterIndex,
    get_found_value,
)
from weaklink.checker.models.base import UNKNOWN
from weaklink.harness.analysis.ledger import LedgerEntry, get_ledger
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.values import value_key, values_equal
from weaklink.harness.interfaces.service_check import MIN_LOSS_AGE, RunStage, ServiceSymptom


class KeyLoss(Struct, frozen=True):
    """The lost updates of one key, in the order of their calls, and the witnesses of their loss."""

    key: Any
    index: RegisterIndex
    updates: tuple[Operation, ...]
    witnesses: tuple[Operation, ...]


class LossFinder:
    """Finds the lost writes of a history, one key at a time."""

    def __init__(self, history: History) -> None:
        self._history = history
        self._ledger = get_ledger(history)
        # The last inspection through each node, and the last successful one of each key.
        self._last_attempts: dict[NodeId, LedgerEntry] = {}
        self._last_answers: dict[tuple[Hashable, NodeId], LedgerEntry] = {}
        self._refusals: set[tuple[Hashable, NodeId]] = set()
        for request in self._list_inspections():
            place = value_key(request.key), request.node
            self._last_attempts[request.node] = request
            if request.call.is_ok:
                self._last_answers[place] = request
                self._refusals.discard(place)
            elif self._ledger.is_refusal(request):
                self._refusals.add(place)
        self._failed_deletes: dict[Hashable, Nanos] = {}  # The start of the first, by key.
        for request in self._ledger.requests:
            if request.call.invoke.f == "delete" and request.call.is_failed:
                self._failed_deletes.setdefault(value_key(request.key), request.start)
        reads = (request for request in self._ledger.requests if request.call.invoke.f == "read")
        self._nodes = {read.node for read in reads if read.call.is_ok} - {""}

    def _list_inspections(self) -> list[LedgerEntry]:
        requests = self._ledger.select(RunStage.SERVICE_CHECK, RunStage.FINAL_READS)
        failure = self._ledger.report.failure
        # Nodes that have not recovered may not show all that they have.
        if failure and failure.symptom is not ServiceSymptom.NO_EFFECT:
            last_episode = max((request.episode for request in requests), default=0)
            requests = [request for request in requests if request.episode < last_episode]
        return [
            request
            for request in requests
            if request.call.invoke.f == "read" and request.call.invoke.node
        ]

    def find_loss(self, key: Any, index: RegisterIndex) -> KeyLoss | None:
        """Return the lost updates of the register `key`, if it has any."""
        witnesses = self._find_witnesses(index)
        if not witnesses:
            return None
        history = self._history
        first = witnesses[0]
        deadline = history.ops[first.op_id].time - MIN_LOSS_AGE
        updates = [
            op
            for op in index.updates
            if op.ret < first.call and get_call(history, op.op_id).end_time <= deadline
        ]
        for value, end_rank in _list_values_from(index, witnesses):
            if value is None and self.follows_failed_delete(witnesses[-1]):
                return None
            updates = _select_newer(index, updates, value, end_rank)
        return KeyLoss(key, index, tuple(updates), tuple(witnesses)) if updates else None

    def follows_failed_delete(self, op: Operation) -> bool:
        """Return whether a delete of an operation's key failed, and began before that ended."""
        call = get_call(self._history, op.op_id)
        return self._failed_deletes.get(value_key(call.invoke.key), inf) <= call.end_time

    def _find_witnesses(self, index: RegisterIndex) -> list[Operation]:
        """Return the witnesses in the order of their calls, or nothing if one is missing."""
        ops = self._history.ops
        key = value_key(ops[index.ops[0].op_id].key)
        indices = set()
        for node in self._nodes:
            if (key, node) in self._refusals:
                continue
            if answer := self._last_answers.get((key, node)):
                indices.add(answer.call.invoke.index)
                continue
            # The final reads stop asking a node that refuses.
            attempt = self._last_attempts.get(node)
            if attempt is None or attempt.call.is_ok or not self._ledger.is_refusal(attempt):
                return []
        witnesses = [op for op in index.ops if ops[op.op_id].index in indices]
        return witnesses if len(witnesses) == len(indices) else []


def _list_values_from(index: RegisterIndex, witnesses: list[Operation]) -> list[tuple[Any, int]]:
    """Return the values that rules 2 and 3 are about, each with the last rank that found it."""
    start = witnesses[0].call
    witness_ids = {op.op_id for op in witnesses}
    values: dict[Hashable, tuple[Any, int]] = {}
    for op in sorted((op for op in index.ops if op.ret > start), key=lambda op: op.ret):
        value = get_found_value(op)
        if value is UNKNOWN:
            continue
        is_later = any(writer.call > start for writer in index.list_writers(value, op.ret))
        if op.op_id in witness_ids or not is_later:
            values[value_key(value)] = value, op.ret
    return list(values.values())


def _select_newer(
    index: RegisterIndex, updates: list[Operation], value: Any, end_rank: int
) -> list[Operation]:
    """Return the `updates` than which `value` is older, given that it was found at `end_rank`."""
    if not index.has_source(value, end_rank):
        return []
    settling_op = index.find_settling_op(value, end_rank)
    settled_rank = settling_op.ret if settling_op else BEFORE_HISTORY
    is_unique = index.has_single_source(value, end_rank)
    return [
        op
        for op in updates
        if not values_equal(op.written_value, value)
        and (op.call > settled_rank or (is_unique and replaces_value(op, value)))
    ]


def replaces_value(update: Operation, value: Any) -> bool:
    """Return whether an update is a compare-and-set that expected `value`."""
    return update.f == "cas" and values_equal(update.value[0], value)
