"""Mutations that alter the requests and responses of clients."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from tests.support.mutations import op_semantics
from tests.support.mutations.mutating_client import Interception, Mutation
from tests.support.mutations.op_semantics import APPEND, NON_REPEATABLE_OPS
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.formatting import describe_invocation, format_unquoted
from weaklink.harness.history.op import FAIL, INFO, OK, Op, info, ok
from weaklink.harness.plan.schema import Plan

# For each key: (micro-operation type, written value, previous value).
TxnWrites = Mapping[Any, tuple[str, Any, Any]]
ANY_NODE = ""  # Stands for the node of a client's own write, which every node should reflect.
MAX_RECENT_TXNS = 20


class WriteMutation(Mutation):
    """A mutation of a write. It is injected again if the write is overwritten unobserved."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        # Mutated keys that have not been read since.
        self._unobserved_keys: frozenset[Any] = frozenset()
        # Values that may have been written to those keys since.
        self._newer_values: set[Any] = set()
        self._has_lists = False  # If values are lists, writes append and never overwrite.

    def mark_applied(self, op: Op, description: str) -> None:
        """Record that the mutation has tampered with the write `op`.

        The keys that `op` overwrites are tracked from now on, to learn whether a client reads them.
        `description` tells the user what was done to the write.
        """
        self.effect = description
        self._unobserved_keys = self.get_overwritten_keys(op)
        self._newer_values = set()

    def get_overwritten_keys(self, op: Op) -> frozenset[Any]:
        """Return the keys whose values `op` replaces.

        The result is empty if the workload stores lists, because its writes append instead of
        overwriting.
        """
        return frozenset() if self._has_lists else op_semantics.get_overwritten_keys(op)

    def forward_and_track(self, op: Op) -> Interception:
        """Send `op` to the system unchanged, and track whether the mutation is still detectable.

        The mutation has tampered with an earlier write. If that write's keys are all overwritten
        before any is read, no checker can detect the tampering. In that case `self.effect` is
        cleared, so that another write is mutated.
        """
        unobserved_before = self._unobserved_keys
        if self._unobserved_keys & self.get_overwritten_keys(op):
            self._newer_values |= op_semantics.get_register_values(op)
        completion = yield op
        if op.f == "read" and isinstance(completion.value, (list, tuple)):
            self._has_lists = True
            self._unobserved_keys = frozenset()
        keys = self._unobserved_keys & unobserved_before & op_semantics.get_accessed_keys(op)
        if keys and completion.type != INFO:
            is_overwritten = completion.type == OK and not self._newer_values.isdisjoint(
                op_semantics.get_register_values(completion)
            )
            self._unobserved_keys -= keys if is_overwritten else self._unobserved_keys
            self.effect = "" if is_overwritten and not self._unobserved_keys else self.effect
        return completion


class DroppedWrite(WriteMutation):
    """Acknowledges a write without sending it to the system."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        # The last ok (invocation, completion), by `f` and by `(f, key)`.
        self._last_calls: dict[Any, tuple[Op, Op]] = {}
        self._last_completions: dict[Any, Op] = {}  # The last ok completion of each process.

    def intercept(self, op: Op, now: Nanos) -> Interception:
        """Acknowledge the first suitable write after `start_time` without sending it.

        All other operations are forwarded. If the write is a transaction, its reads are still sent.
        """
        if self.effect or now < self.start_time or not self._can_drop(op):
            completion = yield from self.forward_and_track(op)
            if completion.type == OK:
                self._last_calls[op.f] = self._last_calls[op.f, op.key] = op, completion
                self._last_completions[op.process] = completion
            return completion
        if read_micro_ops := op_semantics.get_read_micro_ops(op):
            completion = yield replace(op, value=read_micro_ops)
            if completion.type != OK:
                return replace(completion, value=op.value)
            completion = replace(
                completion, value=op_semantics.fake_txn_result(op, completion.value)
            )
        else:
            completion = self._fake_completion(op)
        self.mark_applied(op, f"{describe_invocation(op)} was acknowledged, and never sent")
        return completion

    def _can_drop(self, op: Op) -> bool:
        """Return whether `op` is a write whose response can be faked."""
        return op_semantics.is_write(op) and (op.f in self._last_calls or op.f == "txn")

    def _fake_completion(self, op: Op) -> Op:
        """Invent a successful completion for the write `op`, which is not sent to the system.

        The completion is modeled on the system's earlier responses, so that it looks real.
        """
        value = op.value
        if op.f != "txn":
            previous_op, previous_completion = (
                self._last_calls.get((op.f, op.key)) or self._last_calls[op.f]
            )
            value = op_semantics.fake_response(op, previous_op, previous_completion.value)
        if op.process not in self._last_completions:
            return ok(op, value)
        last = self._last_completions[op.process]
        positions = [
            completion.position
            for completion in self._last_completions.values()
            if type(completion.position) is int
        ]
        position = max(positions) + 1 if positions else UNSET
        return ok(op, value, node=last.node, session=last.session, position=position)


class StaleRead(Mutation):
    """Returns an old value to a client that has already seen a newer one."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        # By (process, session, query): the most recent distinct results, as (node, value).
        self._past_responses: dict[Any, list[tuple[Any, Any]]] = {}

    def intercept(self, op: Op, now: Nanos) -> Interception:
        """Forward `op` to the system, and return its completion, possibly falsified.

        One read after `start_time` is falsified: its result is replaced with an outdated value.
        """
        completion = yield op
        if completion.type != OK:
            return completion
        query = op_semantics.get_query_key(op)
        if query is not None and now >= self.start_time and not self.effect:
            for value in self._find_stale_values(
                (op.process, completion.session, query), completion.node
            ):
                self.effect = (
                    f"{describe_invocation(op)} returned the stale value {format_unquoted(value)}"
                )
                return replace(completion, value=value)
        for inferred_query, value in op_semantics.infer_read_results(op, completion):
            responses = self._past_responses.get(
                (op.process, completion.session, inferred_query), []
            )
            node = completion.node if query is not None else ANY_NODE
            if node == ANY_NODE and (not responses or isinstance(responses[-1][1], (list, tuple))):
                continue  # Reads may not return the written value itself.
            if (node, value) not in responses[-1:]:
                self._past_responses[op.process, completion.session, inferred_query] = [
                    *responses[-3:],
                    (node, value),
                ]
        return completion

    def _find_stale_values(self, query: Any, node: Any) -> Iterator[Any]:
        """Yield earlier results of a read that the client now knows to be outdated.

        `query` identifies the client, its session and the data that is read. A result is outdated
        if the client has since read a different value from `node`, or has written a different
        value.
        """
        responses = self._past_responses.get(query, [])
        for i, (responder, value) in enumerate(responses):
            later = [new for other, new in responses[i + 1 :] if other in (node, ANY_NODE)]
            if responder in (node, ANY_NODE) and later and value not in later:
                yield value


class DuplicateRequest(WriteMutation):
    """Executes a write twice.

    The duplicate follows immediately. For a register write, where that would have no effect, it
    follows a later write to the same key.
    """

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        self._pending_duplicate: Op | None = None  # A register write to repeat later.
        self._is_due = False  # Whether another write to its key has been acknowledged.

    def intercept(self, op: Op, now: Nanos) -> Interception:
        """Forward `op` to the system, and send one selected write of the run a second time.

        The client sees only one completion. A write that overwrites a key is repeated later, after
        another write to that key, because an immediate repeat would be invisible.
        """
        if self._is_due and self._pending_duplicate is not None and not self.effect:
            duplicate = self._pending_duplicate
            self._pending_duplicate = None
            self._is_due = False
            self.effect = f"{describe_invocation(duplicate)} was executed again later"
            duplicate_result = yield replace(duplicate, process=op.process, index=op.index)
            if duplicate_result.type == INFO:
                return info(op, duplicate_result.error)
            self.mark_applied(duplicate, self.effect if duplicate_result.type == OK else "")
        pending = self._pending_duplicate
        completion = yield from self.forward_and_track(op)
        if (
            self.effect
            or now < self.start_time
            or completion.type != OK
            or op.f in NON_REPEATABLE_OPS
        ):
            return completion
        if not op_semantics.is_write(op):
            return completion
        if keys := self.get_overwritten_keys(op):
            if self._pending_duplicate is None:
                self._pending_duplicate = op
            elif pending is self._pending_duplicate and keys & self.get_overwritten_keys(pending):
                self._is_due = True
        else:
            duplicate_result = yield op
            if duplicate_result.type != FAIL:
                self.mark_applied(op, f"{describe_invocation(op)} was executed twice")
            return duplicate_result if duplicate_result.type == INFO else completion
        return completion


class FracturedRead(Mutation):
    """Shows a multi-key read only some of the writes of a committed transaction."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(plan)
        # The writes of multi-key transactions, newest last.
        self._recent_txns: list[TxnWrites] = []
        self._latest_values: dict[Any, Any] = {}  # The last observed value of each key.

    def intercept(self, op: Op, now: Nanos) -> Interception:
        """Forward `op` to the system, and return its completion, possibly falsified.

        One read in the run is falsified, so that the read sees only some of a recent transaction's
        writes.
        """
        recent_txns = self._recent_txns
        completion = yield op
        if completion.type != OK:
            return completion
        if writes := op_semantics.get_final_writes(op):
            txn = {key: (*write, self._latest_values.get(key)) for key, write in writes.items()}
            if len(txn) > 1:
                self._recent_txns = [*recent_txns[-MAX_RECENT_TXNS:], txn]
            else:
                self._recent_txns = recent_txns
        elif now >= self.start_time and not self.effect:
            for write in reversed(recent_txns):
                if (value := _fracture_read(op, completion.value, write)) is not None:
                    self.effect = (
                        f"{describe_invocation(op)} saw only part of a transaction on {list(write)}"
                    )
                    return replace(completion, value=value)
        self._latest_values |= {
            key: value for _, key, value in op_semantics.get_micro_ops(completion)
        }
        return completion


def _fracture_read(op: Op, result: Any, writes: TxnWrites) -> Any:
    """Return a copy of a read's `result` in which one write of a transaction is missing.

    `op` is the read, and `writes` holds the transaction's writes by key. Returns None unless
    `result` shows at least two of those writes, because one write must remain visible.
    """
    if op.f == "read" and isinstance(result, dict):
        accounts = {str(account): account for account in result}
        affected = [accounts[str(key)] for key in writes if str(key) in accounts]
        if len(affected) < 2:
            return None
        amount = next(new for f, new, _ in writes.values())
        return {**result, affected[0]: result[affected[0]] - amount}
    if op.f != "txn":
        return None
    visible = {
        key: value
        for _, key, value in result
        if key in writes and _reflects_write(value, writes[key])
    }
    if len(visible) < 2:
        return None
    for key, value in visible.items():
        f, new, before = writes[key]
        if f != APPEND or value[-1] == new:
            old = list(value[:-1]) if f == APPEND else before
            return [[f, read_key, old if read_key == key else seen] for f, read_key, seen in result]
    return None


def _reflects_write(value: Any, write: tuple[str, Any, Any]) -> bool:
    """Return whether `value`, the result of a read, shows the effect of `write`."""
    f, new, _ = write
    return new in (value or ()) if f == APPEND else value == new
