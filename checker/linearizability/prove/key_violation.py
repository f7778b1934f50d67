"""The facts about one non-linearizable key, which all provers share."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from functools import cached_property

from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.decide.monitors import registry
from weaklink.checker.linearizability.decide.monitors.registry import LinearizabilityMonitor
from weaklink.checker.linearizability.decide.portfolio import KeyVerdict, make_key_verdict
from weaklink.checker.linearizability.encode.operations import Operation, as_op_table, take_prefix
from weaklink.checker.linearizability.prove import verify
from weaklink.checker.linearizability.prove.counterexample import SHORT_HISTORY_OPS, Counterexample
from weaklink.checker.linearizability.prove.start_states import HistoryCuts
from weaklink.checker.linearizability.prove.subset.minimize import minimize_counterexample
from weaklink.checker.linearizability.prove.subset.required_responses import ResponseMinimizer
from weaklink.checker.models.base import Model, as_model, is_bundled
from weaklink.harness.history.history import History


def get_bundled_name(model: Model) -> str:
    """Return the name of a model of checker/models, or "" for any other."""
    is_in_models = type(model).__module__.startswith("weaklink.checker.models.")
    return model.name if is_in_models and is_bundled(model) else ""


class KeyViolation:
    """A key whose history stops being linearizable. What is costly to know is found on demand.

    Attributes:
        history: The whole history.
        ops: All operations of the key.
        verdict: The return at which they became invalid, and the algorithm that found it.
        budget: Limits the search for a proof.
        stale_suffix: If some staleness is allowed, the end of the headline of a stale read, such as
            ", more than 5 ms earlier".
        general_model: The model that was checked.
        model: The same, specialized for the key's operations.
        end_rank: The rank of that return.
        last_op: The operation that returned then.
    """

    def __init__(
        self,
        history: History,
        model: Model,
        ops: Sequence[Operation],
        verdict: KeyVerdict,
        budget: CheckBudget,
        stale_suffix: str = "",
    ) -> None:
        self.history = history
        self.ops = as_op_table(ops)
        self.verdict = verdict
        self.budget = budget
        self.stale_suffix = stale_suffix
        self.general_model = model
        self.model = as_model(model.specialize(self.ops.op_names()))
        self.end_rank = verdict.end_rank
        self.last_op = self.ops.op_returning_at(verdict.end_rank)

    @property
    def model_name(self) -> str:
        """The name of a bundled model, or "" for any other, whose semantics are unknown."""
        return get_bundled_name(self.model)

    @property
    def is_refuted(self) -> bool:
        """Whether a refutation found the violation, because the search was too slow."""
        return self.verdict.algorithm in registry.REFUTATIONS

    @cached_property
    def prefix_length(self) -> int:
        """The number of operations that were called before the violation."""
        return bisect_right(self.ops, self.end_rank, key=lambda op: op.call)

    @property
    def is_short(self) -> bool:
        """Whether a search can afford to start at the beginning of the history."""
        return self.prefix_length <= SHORT_HISTORY_OPS

    @cached_property
    def cuts(self) -> HistoryCuts:
        """The history up to the violation."""
        return HistoryCuts(self.model, take_prefix(self.ops, self.end_rank))

    @cached_property
    def core(self) -> Counterexample:
        """A few operations that are invalid, whichever others take effect in their intervals."""
        return minimize_counterexample(self.cuts, self.last_op, self.budget)

    @cached_property
    def responses(self) -> ResponseMinimizer:
        """The finder of the responses on which the violation depends."""
        return ResponseMinimizer(
            self.history, self.general_model, self.ops, self.last_op, self.budget
        )

    def with_end(self, end_rank: int) -> KeyViolation:
        """Return the violation as it is seen at a later return."""
        if end_rank == self.end_rank:
            return self
        verdict = make_key_verdict(self.ops, end_rank, self.verdict.algorithm)
        return KeyViolation(
            self.history, self.general_model, self.ops, verdict, self.budget, self.stale_suffix
        )

    def is_confirmed_by(
        self, monitor: LinearizabilityMonitor, ops: Sequence[Operation], kind: str
    ) -> bool:
        """Return whether `ops` alone have a contradiction of this kind, and brute force agrees."""
        recheck = monitor.explain_violation(self.model, ops, self.end_rank)
        if not recheck or recheck.kind != kind:
            return False
        return verify.is_nonlinearizable(self.model, take_prefix(ops, self.end_rank)) is not False
