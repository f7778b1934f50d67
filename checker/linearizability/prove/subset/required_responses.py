"""Determine which responses a violation depends on.

A response says whether an operation succeeded or failed, by when, and with what result. Without it,
the operation may have taken effect at any time after its call, with any result, or not at all. A
set of responses is *sufficient* if the history is non-linearizable even without all the others. The
others are then irrelevant, because they can only rule out more linearizations.

The set of all responses is sufficient. `minimize_subset` removes responses as long as a recheck
still finds no linearization. The result is therefore sufficient, however early the rechecks stop.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import islice
from typing import Any

from weaklink.checker.base.minimize import minimize_subset
from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.decide.search.state_table import StateTable
from weaklink.checker.linearizability.encode.arrays import as_list
from weaklink.checker.linearizability.encode.encode import encode_as_indeterminate
from weaklink.checker.linearizability.encode.operations import (
    FOREVER,
    Operation,
    as_of_rank,
    as_op_table,
    classify_ops,
)
from weaklink.checker.linearizability.prove.counterexample import (
    MAX_LISTED_OPS,
    SHORT_HISTORY_OPS,
    Counterexample,
    observed_values,
    stores_value,
)
from weaklink.checker.linearizability.prove.irrelevant_ops import (
    drop_irrelevant_ops,
    get_resulting_state,
)
from weaklink.checker.linearizability.prove.messages.phrases import describe_op, get_call
from weaklink.checker.linearizability.prove.subset.bounded_check import BoundedChecker
from weaklink.checker.models.base import OBSERVER, UNKNOWN, Model, OpClass, as_model, is_bundled
from weaklink.checker.models.kv import KvModel
from weaklink.checker.models.register import CasRegisterModel, RegisterModel
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, OK, OP_TYPES
from weaklink.harness.history.values import values_equal
from weaklink.harness.importers.import_assumptions import iter_single_key_ops

MAX_RECHECK_WORK = 40_000  # Operations and configurations, for all rechecks together.
MIN_BISECTION_RECHECKS = 20  # Bisection cannot succeed if the work limit allows fewer.
MAX_PRUNING_STEPS = 20_000  # For finding the irrelevant operations of one recheck.
MAX_SUSPECTS = 12  # Listing more attempts to write a value would bury the conflict itself.
# For finding out whether a model uses a result.
MAX_SAMPLED_OPS = 10
MAX_SAMPLED_STATES = 30


class ResponseMinimizer:
    """Minimizes the responses needed for a violation that ends with the return of `last_op`.

    `model` must not be specialized yet, because ignoring the response of a failed operation can
    change which specialization applies.
    """

    def __init__(
        self,
        history: History,
        model: Model,
        ops: Sequence[Operation],
        last_op: Operation,
        budget: CheckBudget,
    ) -> None:
        self._history = history
        self._model = model
        self._last_op = last_op
        self._ops = ops
        self._prefix_length = bisect_right(ops, last_op.ret, key=lambda op: op.call)
        self._checker = BoundedChecker(budget, MAX_RECHECK_WORK)
        self._found: dict[frozenset[int], set[int] | None] = {}  # By the shown operations.

    @cached_property
    def _op_by_id(self) -> dict[int, Operation]:
        return {op.op_id: op for op in self._ops[: self._prefix_length]}

    @cached_property
    def _op_names(self) -> set[str]:
        return {op.f for op in self._ops}

    @cached_property
    def _failed_by_id(self) -> dict[int, OpClass]:
        failed_ids = _find_failed_ops(self._history, self._model, self._last_op)
        return encode_as_indeterminate(self._history, self._model, failed_ids)

    def find_required(
        self, shown_ids: Collection[int], likely_ids: Collection[int] = ()
    ) -> set[int] | None:
        """Return the IDs of a few operations whose responses suffice to prove the violation.

        Minimization stops once more than MAX_LISTED_OPS must stay. The result is None if the
        history is too long to recheck.

        Args:
            shown_ids: Operations that are already plotted. They are always included.
            likely_ids: Operations that are probably needed. Others are eliminated first, and
                earlier ones before later ones.
        """
        shown = frozenset(shown_ids)
        if shown not in self._found:  # A second search would have no work left.
            self._found[shown] = self._minimize(shown, likely_ids)
        return self._found[shown]

    def suffice(self, op_ids: Iterable[int], *, with_failures: bool = False) -> bool:
        """Return whether a recheck confirms that the responses of some operations are sufficient.

        `with_failures` adds those of all operations that failed without revealing anything.
        This does not count toward the work limit of `find_required`.
        """
        if self._prefix_length > MAX_RECHECK_WORK:
            return False
        kept_ids = set(op_ids)
        if with_failures:
            kept_ids |= self._failed_by_id.keys() - self._op_by_id.keys()
        remaining_work = self._checker.remaining_work
        is_sufficient = self._is_sufficient(kept_ids)
        self._checker.remaining_work = remaining_work
        return is_sufficient

    def _minimize(self, shown_ids: Collection[int], likely_ids: Collection[int]) -> set[int] | None:
        if self._prefix_length > MAX_RECHECK_WORK:
            return None
        completed = {
            op_id for op_id, op in self._op_by_id.items() if op.is_certain
        } | self._failed_by_id.keys()
        others = completed.difference(shown_ids)
        if self._prefix_length > SHORT_HISTORY_OPS and (ids := self._prove_stale_read(completed)):
            return {*shown_ids, *ids}

        if others.intersection(likely_ids) and self._is_sufficient({*shown_ids, *likely_ids}):
            others.intersection_update(likely_ids)
        elif (
            likely_ids
            and self._prefix_length > SHORT_HISTORY_OPS
            and (writer_ids := self._find_writers(likely_ids))
        ):
            # Rechecks with most responses of a long history are slow, and rarely end with a few.
            suspects = {*shown_ids, *likely_ids, *writer_ids}
            if len(suspects) > MAX_SUSPECTS or not self._is_sufficient(suspects):
                return {*shown_ids, *others}
            others &= suspects
        elif self._prefix_length * MIN_BISECTION_RECHECKS > MAX_RECHECK_WORK and likely_ids:
            return {*shown_ids, *others}

        candidates = sorted(others, key=lambda op_id: (op_id in likely_ids, op_id))
        kept_ids = minimize_subset(
            candidates, lambda subset: self._is_sufficient({*shown_ids, *subset}), MAX_LISTED_OPS
        )
        return {*shown_ids, *kept_ids}

    def _find_writers(self, op_ids: Collection[int]) -> set[int]:
        """Return the IDs of all attempts to write a value that `op_ids` saw in a register."""
        is_register = type(self._model) in (RegisterModel, CasRegisterModel, KvModel)
        if not is_register or len(op_ids) > MAX_LISTED_OPS:
            return set()
        values = [value for op_id in op_ids for value in observed_values(self._op_by_id[op_id])]
        return {
            op.op_id
            for copies in self._indeterminate_by_class
            if any(stores_value(copies[0].f, copies[0].value, value) for value in values)
            for op in copies
        }

    def _prove_stale_read(self, completed_ids: set[int]) -> set[int] | None:
        """Return sufficient responses for a stale read of a register, without any recheck.

        Suppose that every attempt to write the value that was read had failed, or had returned
        before a write of another value was called. If that write returned before the read was
        called, the responses of these operations suffice.

        The result is `completed_ids`, all responses, if the value was written too often to list:
        without its response, any of those writes could explain the read. It is None if neither
        argument applies.
        """
        read = self._last_op
        ops = self._op_by_id.values()
        if type(self._model) not in (RegisterModel, CasRegisterModel) or read.f != "read":
            return None
        writers = [op for op in ops if stores_value(op.f, op.value, read.result)]
        if sum(op.f == "write" and op.ret < read.ret for op in writers) > MAX_LISTED_OPS:
            return completed_ids
        if (
            not writers
            and self._model.step(self._model.initial(), "read", None, read.result) is None
        ):
            return None  # The value was never written.

        last_return = max((op.ret for op in writers), default=-1)
        overwrites = [
            op for op in ops if op.f == "write" and last_return < op.call and op.ret < read.call
        ]
        if not overwrites:
            return None
        read_end = self._history.times[self._history.partner[read.op_id]]
        failed_ids = (
            op_id
            for op_id, (f, value, _) in self._failed_by_id.items()
            if stores_value(f, value, read.result) and self._history.times[op_id] <= read_end
        )
        return {read.op_id, overwrites[-1].op_id, *(op.op_id for op in writers), *failed_ids}

    def _is_sufficient(self, kept_ids: set[int]) -> bool:
        """Return whether the responses of some operations suffice to prove the violation.

        `kept_ids` are the IDs of those operations. All other operations are treated as if their
        outcome were unknown. The result is True if the history is still non-linearizable, and False
        if it is linearizable or the work limit is reached.
        """
        if self._checker.is_exhausted:
            return False
        # The specialized model depends on which operations took effect, and thus on which failed.
        kept_names = {self._op_by_id[op_id].f for op_id in kept_ids if op_id in self._op_by_id}
        op_names = self._op_names | {
            op_class[0] for op_id, op_class in self._failed_by_id.items() if op_id not in kept_ids
        }
        models = (
            self._model.specialize(subset)
            for subset in (op_names, *({*kept_names, f} for f in sorted(op_names)))
        )
        distinct = {type(model): model for model in models}.values()
        return all(self._is_nonlinearizable(as_model(model), kept_ids) for model in distinct)

    def _is_nonlinearizable(self, model: Model, kept_ids: set[int]) -> bool:
        """Return whether `model` rejects the history when only `kept_ids` have responses.

        Returns False if the check is undecided.
        """
        try:
            ops = _rerank(list(self._ops_with_responses(model, kept_ids)))
            start_states = [model.initial()]
            self._checker.remaining_work -= max(len(ops), len(self._indeterminate_by_class))
            ops = drop_irrelevant_ops(model, ops, start_states, max_steps=MAX_PRUNING_STEPS)
            return bool(self._checker.is_nonlinearizable(model, Counterexample(ops, start_states)))
        except Exception:  # A custom model need not handle UNKNOWN if all operations completed.
            if is_bundled(model):
                raise
            return False

    def _ops_with_responses(self, model: Model, kept_ids: set[int]) -> Iterator[Operation]:
        """Yield the key's operations as if only those in `kept_ids` had a response.

        All other operations get an unknown outcome. A read-only operation with an unknown outcome
        is left out, because it constrains nothing. So are the surplus copies of an update (see
        `drop_irrelevant_ops`), which makes a recheck of a long history cheap.
        """
        supported = None if model is self._model else model.operations
        for copies in self._indeterminate_by_class:
            first = copies[0]
            if supported is not None and first.f not in supported:
                continue
            if model.kind(first.f, first.value, UNKNOWN) != OBSERVER:
                max_uses = None if get_resulting_state(model, first) is None else len(kept_ids)
                yield from islice((op for op in copies if op.op_id not in kept_ids), max_uses)
        yield from (
            as_of_rank(self._op_by_id[op_id], self._last_op.ret)
            for op_id in kept_ids & self._op_by_id.keys()
        )

    @cached_property
    def _indeterminate_by_class(self) -> list[list[Operation]]:
        """All operations without their responses, in groups of equal ones sorted by call."""
        ops = [
            Operation(op.f, op.value, UNKNOWN, op.call, FOREVER, op_id)
            for op_id, op in self._op_by_id.items()
            if op_id not in self._failed_by_id
        ]
        ops += (
            Operation(*op_class, self._failed_call_rank(op_id), FOREVER, op_id)
            for op_id, op_class in self._failed_by_id.items()
        )
        ops.sort(key=lambda op: op.call)
        groups: dict[int, list[Operation]] = {}
        for op, class_id in zip(ops, classify_ops(ops)[1], strict=True):
            groups.setdefault(class_id, []).append(op)
        return list(groups.values())

    def _failed_call_rank(self, op_id: int) -> int:
        """Return the event number at which the failed operation `op_id` was called.

        Event numbers give the order of the calls and returns on one key. Most failed operations
        were left out of that numbering. For those, the result is the number of the last return
        before the call, or -1 if there is none.
        """
        if op_id in self._op_by_id:  # An informative failure, which already has a rank.
            return self._op_by_id[op_id].call
        before = bisect_left(self._returns, (self._history.times[op_id],))
        return self._returns[before - 1][1] if before else -1

    @cached_property
    def _returns(self) -> list[tuple[int, int]]:
        """The `(timestamp, event number)` of each operation's return, sorted."""
        times = self._history.times
        partner = self._history.partner
        return sorted(
            (times[partner[op.op_id]], op.ret) for op in self._op_by_id.values() if op.is_certain
        )


def _find_failed_ops(history: History, model: Model, last_op: Operation) -> Iterator[int]:
    """Yield the IDs of the failed operations on the same object as `last_op`."""
    ops = history.ops
    partner = history.partner
    key = history.ops[last_op.op_id].key
    if history.columns is None:
        ends = [i for i, op in enumerate(ops) if op.type == FAIL]
    else:
        ends = (history.type_column == OP_TYPES.index(FAIL)).nonzero()[0].tolist()
    for op_id in (partner[end] for end in ends if partner[end] >= 0):
        op = ops[op_id]
        if op.is_client and (values_equal(op.key, key) or model.multi_key):
            yield op_id


def _rerank(ops: list[Operation]) -> list[Operation]:
    """Renumber all calls and returns with distinct integers, and sort the operations by call.

    A call that had the same number as a return is placed after it.
    """
    # Each event is `(old rank, is a call, operation ID)`.
    events = [(op.call, True, op.op_id) for op in ops]
    events += [(op.ret, False, op.op_id) for op in ops if op.is_certain]
    calls: dict[int, int] = {}
    returns: dict[int, int] = {}
    for rank, (_, is_call, op_id) in enumerate(sorted(events)):
        if is_call:
            calls[op_id] = rank
        else:
            returns[op_id] = rank
    ranked = (
        Operation(
            op.f, op.value, op.result, calls[op.op_id], returns.get(op.op_id, FOREVER), op.op_id
        )
        for op in ops
    )
    return sorted(ranked, key=lambda op: op.call)


# Responses that a reader needs besides the required ones.


def find_non_echo_increment(
    history: History, model: Model, required_ids: Collection[int]
) -> set[int]:
    """Find an example that shows that increments return the counter's new total.

    A counterexample is ambiguous if each of its increments returned exactly the amount that it
    added. The system might then just be echoing the argument. This function searches the history
    for an increment whose result differs from its amount. `required_ids` are the counterexample's
    operations.

    Returns:
        A set with the ID of that increment, or of the transaction that contains it. The set is
            empty if there is no such increment, if the counterexample is not ambiguous, or if all
            the counterexample's increments are in transactions.
    """
    increment_ops = set(model.increment_ops).difference(model.ignored_result_ops)
    if not increment_ops:
        return set()

    def increment_echoes(op_ids: Iterable[int]) -> Iterator[tuple[int, bool]]:
        for op_id, outcome, f, amount, result in iter_single_key_ops(history, op_ids):
            if f in increment_ops and outcome == OK and result is not None:
                yield op_id, result == amount

    required_echoes = list(increment_echoes(required_ids))
    is_ambiguous = all(is_echo for _, is_echo in required_echoes)
    has_only_txns = all(history.ops[op_id].f == "txn" for op_id, _ in required_echoes)
    if is_ambiguous and not has_only_txns:
        for op_id, is_echo in increment_echoes(history.invocation_indices):
            if not is_echo:
                return {op_id}
    return set()


def describe_hidden_results(
    history: History, model: Model, ops: Sequence[Operation], cited_ids: Collection[int]
) -> Iterator[str]:
    """Yield notes such as "... returned 3" for results that a violation's plot omits.

    When an operation's result is None or equals its argument, the plot may show only "ok". The
    reader still needs the result if the model uses it, as with a version or a fencing token.

    Args:
        history: The history that was checked.
        model: The model of the key.
        ops: The operations of the key.
        cited_ids: The IDs of the operations whose responses the counterexample relies on.
    """
    calls = {op_id: get_call(history, op_id) for op_id in cited_ids}
    self_evident = {*model.echo_ops, "txn"}  # A transaction is shown with what it read.
    hidden_ids = {
        op_id
        for op_id, call in calls.items()
        if formatting.is_acknowledgment(call) and call.invoke.f not in self_evident
    }
    if not hidden_ids:
        return

    op_ids = as_list(as_op_table(ops).columns[3])
    cited = [ops[row] for row, op_id in enumerate(op_ids) if op_id in calls]
    first_ops = [ops[row] for row in range(min(len(ops), MAX_SAMPLED_OPS))]
    hidden = [op for op in cited if op.op_id in hidden_ids]
    try:
        states = _sample_states(model, [*cited[-MAX_SAMPLED_OPS:], *first_ops])
        needed = [op for op in hidden if _uses_result(model, op, states)]
    except Exception:  # A custom model need not handle UNKNOWN if all operations completed.
        if is_bundled(model):
            raise
        needed = hidden
    for op in needed:
        value_text = formatting.format_value(calls[op.op_id].result)
        yield f"{describe_op(history, op)} returned {value_text}"


def _sample_states(model: Model, ops: Sequence[Operation]) -> list[Any]:
    """Return some of the states that the operations can reach, whatever their results."""
    table = StateTable(model, [(op.f, op.value, UNKNOWN) for op in ops])
    table.expand_all(MAX_SAMPLED_STATES, MAX_SAMPLED_STATES * len(ops))
    return table.states[:MAX_SAMPLED_STATES]


def _uses_result(model: Model, op: Operation, states: Sequence[Any]) -> bool:
    return any(
        model.step(state, op.f, op.value, op.result) != model.step(state, op.f, op.value, UNKNOWN)
        for state in states
    )
