"""Shrink passes that delete faults and operations, or merge several faults into one."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from itertools import accumulate
from math import prod
from operator import mul
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, serialize_duration
from weaklink.harness.clients.read_ops import READ_OPS
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.shrink.explicit_ops import find_counterexample_ops
from weaklink.harness.search.shrink.failing_run import FailingRun, get_failure_time
from weaklink.harness.search.shrink.plan_times import (
    estimate_latest_end,
    get_fault_end,
    get_fault_start,
)
from weaklink.nemesis.catalog import FaultScope, Tolerance, get_fault_type

MAX_MERGED_DURATION = 3 * SECOND  # See `merge_faults`.


class ProbabilisticDeletion:
    """A pass that deletes faults or ops, and learns from each miss which ones are needed.

    See Wang et al., "Probabilistic Delta Debugging" (2021). `field` names the plan's list to
    shrink. `estimate_priors` returns the initial probability that each of its items is needed.
    """

    def __init__(self, field: str, estimate_priors: Callable[[FailingRun], list[float]]) -> None:
        self._field = field
        self._estimate_priors = estimate_priors
        self._posteriors: dict[str, float] = {}
        self._last_deleted: dict[str, float] = {}  # Each item's probability of being needed.

    def get_items(self, plan: Plan) -> Sequence[Any]:
        """Return what the pass may delete from `plan`."""
        return getattr(plan, self._field) or ()

    def with_items(self, plan: Plan, items: Sequence[Any]) -> Plan:
        """Return `plan` with only these of its items."""
        return replace(plan, **{self._field: tuple(items)})

    def __call__(self, run: FailingRun, misses: int, rng: Random) -> Plan | None:
        """Return the run's plan without the faults or operations least likely to be needed.

        Returns None if there is nothing left to delete.
        """
        items = self.get_items(run.plan)
        if not items:
            return None
        names = [repr(item) for item in items]
        if self._last_deleted and self._last_deleted.keys() <= set(names):
            # The last attempt missed, so one of its items is needed. Apply Bayes' rule.
            p_any_needed = 1 - prod(1 - p_needed for p_needed in self._last_deleted.values())
            self._posteriors |= {
                name: p_needed / p_any_needed for name, p_needed in self._last_deleted.items()
            }

        priors = self._estimate_priors(run)
        p_needed = [
            self._posteriors.get(name, prior) for name, prior in zip(names, priors, strict=True)
        ]
        if min(p_needed) > 0.99:  # The misses may have been due to timing, so start over.
            self._posteriors.clear()
            p_needed = priors

        # Delete the least needed items. Their number maximizes the expected reduction.
        order = sorted(range(len(items)), key=p_needed.__getitem__)
        p_successes = accumulate((1 - p_needed[i] for i in order), mul)
        _, size = max((size * p_success, size) for size, p_success in enumerate(p_successes, 1))
        deleted = set(order[:size])
        self._last_deleted = {names[i]: p_needed[i] for i in deleted}
        return self.with_items(run.plan, [item for i, item in enumerate(items) if i not in deleted])


def estimate_fault_priors(run: FailingRun) -> list[float]:
    """Estimate the probability that each fault is needed to reproduce the failure."""
    end = get_failure_time(run)
    gaps = [max(0, end - estimate_latest_end(fault)) for fault in run.plan.nemesis]
    return normalize_weights([1 / (1 + gap / SECOND) ** 2 for gap in gaps], expected_count=1.5)


def estimate_op_priors(run: FailingRun) -> list[float]:
    """Estimate the probability that each operation in the plan is needed to reproduce the failure.

    Operations in the counterexample almost certainly are. Of the others, writes and operations on
    the counterexample's keys get higher estimates.
    """
    ops = run.plan.ops or ()
    counterexample = find_counterexample_ops(run)
    keys = [ops[i].key for i in counterexample]
    reads = () if run.plan.has_opaque_operations else READ_OPS
    weights = [(5 if op.key in keys else 1) * (1 if op.f in reads else 3) for op in ops]
    return [
        0.9 if i in counterexample else prior
        for i, prior in enumerate(normalize_weights(weights, expected_count=3))
    ]


def normalize_weights(weights: Sequence[float], expected_count: float) -> list[float]:
    """Scale weights to probabilities that sum to `expected_count`, then cap each at 0.5."""
    total = sum(weights)
    return [min(0.5, expected_count * weight / total) for weight in weights]


def _is_mergeable(fault: ComponentSpec) -> bool:
    """Return whether one long injection of the fault can stand for several short ones."""
    fault_type = get_fault_type(fault.name, fault.options)
    is_rolling = fault_type.scope is FaultScope.NODES_IN_TURN
    return fault_type.tolerance is Tolerance.STANDARD and not is_rolling


def merge_faults(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Return the run's plan with several faults of one kind merged into a longer one.

    Return None if no faults can be merged. `misses` counts this shrinking step's consecutive
    failures, and selects which faults to merge.

    The merged fault is never longer than the fuzzer could generate, because a system may guarantee
    less during a longer fault.
    """
    faults = run.plan.nemesis
    timed = [
        fault
        for fault in faults
        if _is_mergeable(fault) and {"at", "duration"} <= set(fault.options)
    ]
    kinds = Counter(fault.name for fault in timed)
    candidates = [fault for fault in timed if kinds[fault.name] > 1]
    if not candidates:
        return None

    anchor = candidates[-1 - misses % len(candidates)]
    others = [fault for fault in candidates if fault.name == anchor.name and fault is not anchor]
    others.sort(key=lambda fault: abs(get_fault_start(fault) - get_fault_start(anchor)))
    if misses % 3 == 0:
        group = [anchor, *others]
    else:
        group = [anchor, *others[:1]]
    begin = min(map(get_fault_start, group))
    end = max(map(get_fault_end, group))
    longest = max(get_fault_end(fault) - get_fault_start(fault) for fault in group)
    if end - begin > max(MAX_MERGED_DURATION, longest):
        return None

    merged = ComponentSpec(
        anchor.name,
        {
            **anchor.options,
            "at": serialize_duration(begin),
            "duration": serialize_duration(end - begin),
        },
    )
    rest = [fault for fault in faults if fault not in group]
    return replace(run.plan, nemesis=tuple(sorted((*rest, merged), key=get_fault_start)))
