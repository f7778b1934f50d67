"""Shrink a failing plan to a smaller one that still reproduces the failure.

This is delta debugging (Zeller and Hildebrandt 2002): remove something and run again. A removal can
change the timing of everything after it, so one miss (a candidate that does not reproduce the
failure) proves little. The passes therefore take turns, the one with the fewest misses first, and
each is tried many times.

1. Give faults explicit times and targets, and end the run at the failure.
2. Remove the start of the run, which makes all later attempts cheaper.
3. List the operations in the plan (`ops`), so that they stay fixed while faults are removed.
4. Remove operations. This comes last, because busy clients hit more race windows.

Step 1 does not change anything that happens before the failure.

A live system has time for only a dozen runs, and no two are alike. Its step 1 therefore tries short
excerpts of the fault schedule, which cost the least and gain the most.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from itertools import accumulate, pairwise
from math import inf, prod
from operator import mul
from posixpath import basename, dirname, join
from random import Random
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.analysis.fault_intervals import LEADING_ROLES, is_disturbing, nemesis_events
from weaklink.harness.analysis.file_kinds import generalize_path
from weaklink.harness.analysis.ledger import find_workload_start
from weaklink.harness.base.durations import (
    MS,
    SECOND,
    US,
    Nanos,
    parse_duration,
    serialize_duration,
)
from weaklink.harness.contracts.checker import CheckResult
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.findings import find_crash_time
from weaklink.harness.contracts.nemesis import CORRUPT_FILE, MAINTENANCE, TRIGGER_NODE
from weaklink.harness.contracts.system import is_import_path
from weaklink.harness.contracts.targets import (
    GrudgeTarget,
    NodeSetTarget,
    Target,
    decode_target,
    dump_targets,
    name_nodes,
    parse_name,
    parse_targets,
)
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, Op
from weaklink.harness.injection.triggers import (
    PROGRAM_VERBS,
    SCHEDULE_KEYS,
    parse_triggers,
    trigger_verb,
)
from weaklink.harness.plan.schema import (
    NO_THRESHOLDS,
    ComponentSpec,
    PinnedClients,
    Plan,
    ScheduledOp,
    list_package_names,
)
from weaklink.harness.runner.building.plan_builder import is_runnable
from weaklink.harness.runner.building.resolved_plan import ResolvedPlan
from weaklink.harness.runner.building.safe_settings import (
    change_settings,
    flatten_options,
    omit_settings,
)
from weaklink.harness.runner.building.workload_builder import build_plan_workload
from weaklink.harness.runner.plans import plan_info
from weaklink.harness.search.fault_variation import FAULT_VARIATIONS
from weaklink.harness.search.random_plans import RESEED_OPTIONS
from weaklink.harness.search.random_plans.boundary_values import sample_low_thresholds
from weaklink.harness.search.random_plans.cluster_config import (
    FUZZABLE_WORKLOAD_OPTIONS,
    can_resize_cluster,
)
from weaklink.harness.search.random_plans.system_settings import (
    find_thresholds,
    is_bundled,
    list_tuning_options,
)

MIN_TIME_LIMIT = SECOND // 2
MAX_SCHEDULE_CHOICES = 60  # A plan that lists more is too long to read.
MAX_SCHEDULED_OPS = 3_000  # The most operations that a plan may list.
SHRINK_CHECK_EVERY = 5  # Simulator events between two invariant checks.
READ_OPS = ("read", "exists", "getData", "getChildren")
MERGEABLE_FAULTS = ("partition", "packet", "slow", "pause", "kill", "crash")
MOMENTARY_FAULTS = (MAINTENANCE, "transfer")  # These are over once they have been applied.
MAX_MERGED_DURATION = 3 * SECOND
WARMUP_TIME = SECOND  # Time for the cluster to start before the first fault.
FAILURE_SLACK = SECOND // 2  # Kept after a failure, which may occur later in the next run.
TRIGGER_SLACK = SECOND // 2  # How much earlier the trigger of a follow-up fault may occur.
TIME_PHASE_END = 0.3  # The fraction of the budget at which step 2 ends.
FAULT_PHASE_END = 0.5  # The fraction at which step 3 ends.
LIVE_MARGIN = 3 * SECOND  # The workload that a live run keeps around its faults and its failure.
SEGMENT_NUMBER = re.compile(r"\b0*\d{1,2}\b")  # A short run fills fewer than a hundred.
RECENT_FAULTS = 3  # How many of the faults before a live failure are tried first.


class FailingRun(Struct, frozen=True):
    """A run that reproduces the failure.

    Attributes:
        plan: The plan that was run.
        history: The recorded history.
        fault_count: The number of faults that were applied.
        failure_time: The time by which the failure had fully occurred, if known.
        counterexample: The indexes in `history.calls` of the operations that prove the failure.
        depends_on_load: Whether the failure is a latency or a throughput. Fewer operations would
            change what it means, so only faults are removed.
    """

    plan: Plan
    history: History
    fault_count: int
    failure_time: Nanos | None = None
    counterexample: frozenset[int] = frozenset()
    depends_on_load: bool = False

    @property
    def op_count(self) -> int:
        """The number of client operations, including final reads."""
        return len(self.history.calls)

    @property
    def size(self) -> int:
        """The cost that the shrinker minimizes: roughly the faults times the operations."""
        op_count = 0 if self.depends_on_load else self.op_count
        return (self.fault_count + 1) * (op_count + 20)

    def can_shrink_to(self, fault_count: int, op_count: int) -> bool:
        """Return whether a run with these counts is no larger than this one.

        The operations of a live run do not count, because they vary with the machine's load.
        """
        if fault_count > self.fault_count:
            return False
        if self.depends_on_load or not self.plan.driver.deterministic:
            return True
        return op_count <= self.op_count


# Runs a plan. Returns None if the run does not reproduce the failure.
Reproducer = Callable[[Plan], FailingRun | None]
# Proposes a smaller plan, given the best run and the pass's number of consecutive misses.
ShrinkPass = Callable[[FailingRun, int, Random], Plan | None]


def make_failing_run(
    plan: Plan, history: History, result: CheckResult | None, stop_time: Nanos | None
) -> FailingRun:
    """Build a FailingRun, locating the failure in the history.

    `result` is the result of the failed check, if any. `stop_time` is the time at which an
    invariant violation stopped the run, if one did.
    """
    origin = find_workload_start(history)
    if origin:  # The times in a plan count from the end of the baseline.
        history = History([replace(op, time=max(0, op.time - origin)) for op in history.ops])
    fault_count = len(extract_applied_faults(plan, history))
    if result is None:
        return FailingRun(plan, history, fault_count, stop_time)
    if not result.anomalies:
        if result.log_excerpts:
            stop_time = result.log_excerpts[0].time
        elif stop_time is None:
            stop_time = find_crash_time(result.findings)
        if stop_time is not None:
            stop_time = max(0, stop_time - origin)
        return FailingRun(plan, history, fault_count, stop_time)

    anomaly = result.anomalies[0]
    op_indexes = {
        anomaly.violating_op,
        *anomaly.counterexample,
        *(op for fold in anomaly.folded_chains for op in fold.ops),
    }
    counterexample = {
        index: call for index, call in enumerate(history.calls) if call.invoke.index in op_indexes
    }

    events = [op for op in history.ops if op.index in anomaly.observations]
    for call in counterexample.values():
        if call.completion and call.completion.type != INFO:
            events.append(call.completion)
        else:
            events.append(call.invoke)
    failure_time = max((op.time for op in events), default=None)
    return FailingRun(plan, history, fault_count, failure_time, frozenset(counterexample))


def shrink_run(
    original: FailingRun, reproduce: Reproducer, budget_used: Callable[[], float]
) -> FailingRun:
    """Return the smallest failing run that is found within the time budget.

    The result is no larger than `original`, as `FailingRun.can_shrink_to` defines. It is
    `original` itself if no candidate reproduced the failure.
    `budget_used` returns the fraction of the budget that has been spent.
    """
    plan = replace(
        original.plan, description="", test_count=1, stop_on="", thresholds=NO_THRESHOLDS
    )
    end = plan_info.find_workload_end(plan, original.history)
    if end < plan.time_limit:
        # Otherwise a simpler plan would reach `max_events` later, and so run for longer.
        plan = replace(plan, time_limit=_floor_to_ms(end) + MS)
    shrinker = _Shrinker(replace(original, plan=plan), reproduce, budget_used)
    start = shrinker.best

    # Step 1: fix the times and targets of the faults, and end the run at the failure.
    timed = replace(plan, nemesis=extract_applied_faults(plan, original.history))
    if original.depends_on_load:
        shrinker.try_plans(timed)
        deletion = _ProbabilisticDeletion("nemesis", _estimate_fault_priors)
        shrinker.run_passes((deletion,), 1, lambda run: run.fault_count <= 1)
        return original if shrinker.best is start else shrinker.best
    timed_run = replace(start, plan=timed)
    if plan.driver.deterministic or plan.ops is not None:
        shrinker.try_plans(
            _truncate_after_failure(timed_run, FAILURE_SLACK),
            _truncate_after_failure(timed_run, 0),
            timed,
        )
        shrinker.try_plans(_check_invariants_often(shrinker.best))
    else:
        shrinker.try_excerpts(timed_run)

    # Step 2: shorten the run.
    if shrinker.best.plan.ops is None:
        shrinker.run_passes(
            (_trim_start, _lower_thresholds, _trim_end, _stabilize_randomness),
            TIME_PHASE_END,
            _is_short,
        )

    # Step 3: fix the operations, and remove faults.
    shrinker.try_explicit_ops()
    fault_passes = (_ProbabilisticDeletion("nemesis", _estimate_fault_priors), _merge_faults)
    shrinker.run_passes(fault_passes, FAULT_PHASE_END, lambda run: run.fault_count <= 1)

    # Step 4: remove operations, and try all other reductions again.
    passes: tuple[ShrinkPass, ...] = (
        _ProbabilisticDeletion("ops", _estimate_op_priors),
        *fault_passes,
        _trim_end,
        _trim_start,
        _lower_thresholds,
        _lower_rate,
        _stabilize_randomness,
        _simplify_config,
    )
    if shrinker.best.op_count > MAX_SCHEDULED_OPS:
        shrinker.run_passes(passes, 1, lambda run: run.op_count <= MAX_SCHEDULED_OPS)
        shrinker.try_explicit_ops()
    previous_best = None
    while budget_used() < 1 and shrinker.best is not previous_best:  # Retry earlier misses.
        previous_best = shrinker.best
        shrinker.run_passes(passes, 1, lambda run: False)
        shrinker.try_explicit_ops()
    return original if shrinker.best is start else shrinker.best


class _Shrinker:
    """Tries candidate plans, and keeps the smallest failing run in `best`.

    `reproduce(plan)` runs a candidate plan, and returns the run if it fails in the same way, or
    else None. `budget_used` returns the fraction of the time budget that has been spent.
    """

    def __init__(
        self, original: FailingRun, reproduce: Reproducer, budget_used: Callable[[], float]
    ) -> None:
        self.best = self._original = original
        self._reproduce = reproduce
        self._budget_used = budget_used
        self._rng = Random(original.plan.seed)
        self._tried: set[int] = set()

    def try_plans(self, *plans: Plan | None) -> bool:
        """Run `plans` until one reproduces the failure and is no larger than the best run so far.

        That run becomes the new `best`. Returns whether there was one.
        """
        for plan in filter(None, plans):
            self._tried.add(hash(repr(plan)))
            run = self._reproduce(plan)
            original = self._original
            if (
                run
                and original.can_shrink_to(run.fault_count, run.op_count)
                and run.size <= self.best.size
            ):
                self.best = run
                return True
            if self._budget_used() >= 1:
                break
        return False

    def try_excerpts(self, timed_run: FailingRun) -> None:
        """Narrow a live run down to a few faults. The plan of `timed_run` lists those applied."""
        plan = _truncate_live_run(timed_run)
        excerpts = _list_excerpts(plan)
        half_length = max(MIN_TIME_LIMIT, timed_run.plan.time_limit // 2)
        fault_free = replace(plan, nemesis=(), time_limit=min(plan.time_limit, half_length))
        candidates = _list_damage_excerpts(plan, timed_run)
        candidates += [*excerpts[:1], fault_free, *excerpts[1:], plan]
        while self.try_plans(*candidates) and self._budget_used() < 1:
            plan = _truncate_live_run(self.best)
            candidates = [
                candidate
                for candidate in _list_damage_excerpts(plan, self.best) + _list_excerpts(plan)
                if hash(repr(candidate)) not in self._tried
            ]

    def try_explicit_ops(self) -> None:
        """Try to reproduce the failure with a fixed list of operations instead of random ones.

        The list is taken from the smallest failing run so far.
        """
        if self.best.plan.ops is not None or self._budget_used() >= 1:
            return
        if explicit_plan := _make_ops_explicit(self.best):
            self.try_plans(
                _truncate_after_failure(replace(self.best, plan=explicit_plan), 0), explicit_plan
            )

    def run_passes(
        self,
        passes: Sequence[ShrinkPass],
        budget_limit: float,
        is_done: Callable[[FailingRun], bool],
    ) -> None:
        """Shrink the failing run by repeatedly trying the smaller plans from `passes`.

        The smallest failing run is kept in `self.best`. Shrinking also stops once every pass has
        failed many times in a row; the limit is higher for larger runs.

        Args:
            passes: Functions that each propose a smaller plan.
            budget_limit: Stop when this fraction of the time budget has been spent.
            is_done: Stop when this function returns True for the smallest failing run.
        """
        misses = dict.fromkeys(passes, 0)
        if _simplify_config in misses:  # Delay this pass, which is cheaper once the run is small.
            misses[_simplify_config] = 8

        while self._budget_used() < budget_limit and not is_done(self.best):
            shrink_pass = min(passes, key=misses.__getitem__)
            if misses[shrink_pass] >= min(200, self.best.size // 2):
                return
            plan = shrink_pass(self.best, misses[shrink_pass], self._rng)
            if plan and hash(repr(plan)) in self._tried:
                plan = _perturb_randomness(plan, self._rng)
            misses[shrink_pass] = 0 if self.try_plans(plan) else misses[shrink_pass] + 1


def _truncate_live_run(run: FailingRun) -> Plan:
    """Return the plan with no faults after the failure, and only a margin of the workload."""
    plan = _truncate_after_failure(run, LIVE_MARGIN) or run.plan
    faults = [fault for fault in plan.nemesis if _fault_start(fault) <= _failure_time(run)]
    return replace(plan, nemesis=tuple(faults))


def _list_damage_excerpts(plan: Plan, run: FailingRun) -> list[Plan]:
    """Return plans that have only the faults of one damaged node, until its last damage.

    No heal undoes damage to a file, so it is the first suspect. The earlier faults of its node may
    have written the file. Each plan comes twice: it ends after the damage, or it leaves the node
    as long as before to act on it. The nodes in the counterexample of `run` come first.
    """
    faults = sorted(plan.nemesis, key=_fault_start)
    suspects = [run.history.calls[index].served_by for index in run.counterexample]
    suspect_targets = [(NodeSetTarget(name_nodes([node])),) for node in suspects if node]
    last_damages = {_get_targets(fault): fault for fault in faults if fault.name == CORRUPT_FILE}
    damages = sorted(
        last_damages.values(), key=lambda damage: _get_targets(damage) not in suspect_targets
    )

    excerpts = []
    for damage in damages:
        targets = _get_targets(damage)
        earlier = faults[: faults.index(damage) + 1]
        kept = tuple(fault for fault in earlier if _get_targets(fault) == targets)
        for end in (min(plan.time_limit, _fault_end(damage) + LIVE_MARGIN), plan.time_limit):
            is_smaller = len(kept) < len(faults) or end < plan.time_limit
            excerpt = _round_times(replace(plan, nemesis=kept, time_limit=_floor_to_ms(end)))
            if is_smaller and excerpt not in excerpts:
                excerpts.append(excerpt)
    return excerpts


def _get_targets(fault: ComponentSpec) -> tuple[Target, ...]:
    """Return the targets of a fault. A user's fault has none, whatever its options are called."""
    return () if is_import_path(fault.name) else parse_targets(fault.options)


def _list_excerpts(plan: Plan) -> list[Plan]:
    """Return plans with some of the explicit faults of `plan`, the most promising first.

    They have the last few faults, either half, or all but a quarter. The early faults matter if
    they did damage that only the final reads show.
    """
    faults = sorted(plan.nemesis, key=_fault_end)
    count = len(faults)
    selections = [faults[-RECENT_FAULTS:], faults[count // 2 :], faults[: count // 2]]
    bounds = [count * quarter // 4 for quarter in range(5)]
    selections += [faults[:first] + faults[last:] for first, last in pairwise(bounds)]

    excerpts: list[Plan] = []
    for selected in selections:
        if not 0 < len(selected) < count:
            continue
        end = plan.time_limit
        if selected[-1] is not faults[-1]:
            end = min(end, _fault_end(selected[-1]) + LIVE_MARGIN)
        kept = tuple(sorted(selected, key=_fault_start))
        offset = max(0, min(end, _fault_start(kept[0])) - LIVE_MARGIN)
        if any(fault.name == CORRUPT_FILE for fault in kept):
            offset = 0  # The earlier workload fills the files.
        shifted = _shift_times(replace(plan, nemesis=kept), -offset)
        excerpt = replace(_round_times(shifted), time_limit=_floor_to_ms(end - offset))
        if excerpt not in excerpts:
            excerpts.append(excerpt)
    return excerpts


def _is_short(run: FailingRun) -> bool:
    """Return whether a failing run is so short that shortening it can stop."""
    plan = run.plan
    return (
        plan.time_limit <= 2 * SECOND
        and _enable_reseeding(plan) == plan
        and not _find_reachable_thresholds(run)
    )


def _perturb_randomness(plan: Plan, rng: Random) -> Plan:
    """Return a slightly changed copy of `plan`, so that a retry gives a different run.

    The copy has either a new seed, or a small delay added to all its events. The delay is the
    gentler change: it keeps the initial leader and the clock offsets.
    """
    plan = _enable_reseeding(_duplicate_all_messages(plan) if rng.random() < 0.5 else plan)
    if rng.random() < 0.3 or not (plan.ops or any("at" in fault.options for fault in plan.nemesis)):
        return replace(plan, seed=plan.seed + rng.randrange(1, 1000))
    offset = rng.randrange(1, 100) * MS
    return replace(_shift_times(plan, offset), time_limit=plan.time_limit + offset)


def _duplicate_all_messages(plan: Plan) -> Plan:
    """Raise the duplication probability of the plan's packet faults to 1, if it is nonzero.

    The message whose duplicate causes the failure is then duplicated regardless of timing.
    """
    faults = (
        ComponentSpec(fault.name, {**fault.options, "duplicate": 1})
        if fault.options.get("duplicate")
        else fault
        for fault in plan.nemesis
    )
    return replace(plan, nemesis=tuple(faults))


def shrink_schedule_choices(
    plan: Plan,
    choices: Mapping[str, int],
    reproduce: Callable[[Plan], object],
    has_time_left: Callable[[], bool],
) -> Plan:
    """Return `plan` with only the scheduling decisions that its failure depends on.

    In a process simulation, a scheduler decides the order in which programs run. Decisions that the
    returned plan does not list take their default. If more than MAX_SCHEDULE_CHOICES decisions are
    needed, `plan` is returned unchanged.

    Args:
        plan: The plan of the failing run.
        choices: The scheduler's decisions in that run, by name.
        reproduce: Runs a candidate plan, and returns a true value if the failure recurs.
        has_time_left: Returns whether the search may continue.
    """
    options = {
        name: value for name, value in plan.driver_options.items() if name != "schedule_depth"
    }
    remaining = dict(choices)

    def try_removing(names: Collection[str]) -> bool:
        nonlocal remaining
        candidate = {name: choice for name, choice in remaining.items() if name not in names}
        options_with_choices = {**options, "schedule_choices": candidate}
        if has_time_left() and reproduce(replace(plan, driver_options=options_with_choices)):
            remaining = candidate
            return True
        return False

    # Try to remove all choices, and then each kind. A name's second word is its kind.
    if not try_removing(choices):
        kinds = Counter(name.split()[1] for name in choices)
        if len(kinds) > 1:
            for kind, _ in kinds.most_common():
                try_removing({name for name in remaining if name.split()[1] == kind})

    # Then try to remove ever smaller chunks.
    size = len(remaining)
    while size > 1 and has_time_left():
        size = (size + 1) // 2
        names = list(remaining)
        for start in reversed(range(0, len(names), size)):  # Later choices affect less of the run.
            chunk = set(names[start : start + size])
            if len(chunk) < len(remaining):
                try_removing(chunk)
        size = min(size, len(remaining))

    if len(remaining) > MAX_SCHEDULE_CHOICES:
        return plan
    return replace(plan, driver_options={**options, "schedule_choices": remaining})


def describe_removals(original: Plan, shrunk_plan: Plan) -> tuple[str, ...]:
    """Describe what shrinking removed, in phrases such as "2 of 3 kill faults"."""
    old_counts = Counter(fault.name for fault in original.nemesis)
    new_counts = Counter(fault.name for fault in shrunk_plan.nemesis)
    removals = [
        f"{count} of {old_counts[name]} {name} faults"
        for name, count in (old_counts - new_counts).items()
    ]
    sizes = {
        "nodes": (original.nodes, shrunk_plan.nodes),
        "clients": (original.concurrency, shrunk_plan.concurrency),
        "keys": (original.workload.options.get("keys"), shrunk_plan.workload.options.get("keys")),
    }
    for noun, (before, after) in sizes.items():
        if isinstance(before, int) and isinstance(after, int) and after < before:
            removals.append(f"{before - after} of {before} {noun}")
    options = set(original.driver_options) - {*shrunk_plan.driver_options, "schedule_depth"}
    options |= set(original.workload.options) - set(shrunk_plan.workload.options)
    system_options = flatten_options(original.system.options)
    options |= set(system_options) - set(flatten_options(shrunk_plan.system.options))
    return (*removals, *(f"the option {name}" for name in sorted(options)))


# Shrink passes. Each tries its largest reduction first, and returns None if it has no candidate.


def _removal_fraction(misses: int) -> float:
    """Return the fraction of a run to cut, after `misses` failed shrink attempts in a row."""
    return (0.9, 0.5, 0.75, 0.25, 0.5, 0.1)[misses % 6]


def _truncate_after_failure(run: FailingRun, slack: Nanos) -> Plan | None:
    """Return the plan cut off `slack` after the failure, or None if that changes nothing."""
    if run.failure_time is None or run.failure_time >= run.plan.time_limit:
        return None
    truncated = _truncate_plan(
        run.plan, min(run.plan.time_limit, _floor_to_ms(run.failure_time + slack) + MS)
    )
    return None if truncated == run.plan else truncated


def _truncate_plan(plan: Plan, limit: Nanos) -> Plan:
    """Return `plan` with `limit` as its time limit, dropping later faults and operations."""
    ops = plan.ops and tuple(op for op in plan.ops if op.at < limit)
    faults = tuple(fault for fault in plan.nemesis if _fault_start(fault) < limit)
    return replace(plan, time_limit=limit, nemesis=faults, ops=ops)


def _trim_end(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Return the failing run's plan with an earlier end, or None if it cannot be shortened.

    `misses` counts the failed attempts in a row, and varies how much is cut.
    """
    plan = run.plan
    if misses == 0:
        slack = FAILURE_SLACK if plan.ops is None else 0
        if truncated := _truncate_after_failure(run, slack):
            return truncated
    if run.failure_time is not None and run.failure_time < plan.time_limit and plan.nemesis:
        return None  # The failure needs the whole run.
    limit = _floor_to_ms(round(plan.time_limit * (1 - _removal_fraction(misses))))
    return _truncate_plan(plan, limit) if limit >= MIN_TIME_LIMIT else None


def _trim_start(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Return the failing run's plan with its beginning cut out, or None if nothing can be cut.

    A late fault or operation is chosen, and everything is shifted so that it occurs just after the
    cluster has started. `misses`, the number of failed attempts in a row, allows the choice to move
    to earlier events.
    """
    plan = run.plan
    end = _failure_time(run)
    event_times = {
        *map(_fault_start, plan.nemesis),
        *(run.history.calls[i].invoke.time for i in run.counterexample),
    }
    starts = sorted(
        (at for at in {*event_times, end - WARMUP_TIME} if 1.2 * WARMUP_TIME < at < end),
        reverse=True,
    )
    if not starts:
        return None

    steps_back = min(misses, int(rng.expovariate(0.4)))
    start = _floor_to_ms(starts[steps_back % len(starts)])
    offset = start - WARMUP_TIME
    faults = tuple(fault for fault in plan.nemesis if _latest_end(fault) > start)
    counterexample = _find_counterexample_ops(run)
    ops = plan.ops and tuple(
        op for i, op in enumerate(plan.ops) if op.at >= offset or i in counterexample
    )

    shifted = _shift_times(replace(plan, nemesis=faults, ops=ops), -offset, WARMUP_TIME // 2)
    shifted = _enable_reseeding(_round_times(replace(shifted, time_limit=plan.time_limit - offset)))
    lowered = sample_low_thresholds(_find_reachable_thresholds(run), rng)
    if rng.random() < 0.6:
        system = change_settings(plan.system, lowered)
        return replace(_duplicate_all_messages(shifted), system=system)
    return shifted


def _lower_thresholds(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Return the failing run's plan with lower threshold settings and fewer operations, or None.

    With a lower threshold, such as the snapshot interval, fewer operations reach the same state.
    """
    plan = run.plan
    lowered = sample_low_thresholds(_find_reachable_thresholds(run), rng)
    if not lowered:
        return None
    ops = plan.ops
    if ops:
        needed = _find_counterexample_ops(run)
        ops = tuple(op for index, op in enumerate(ops) if index in needed or rng.random() < 0.4)
    return _enable_reseeding(replace(plan, system=change_settings(plan.system, lowered), ops=ops))


def _find_reachable_thresholds(run: FailingRun) -> dict[str, int]:
    """Return the thresholds, such as a snapshot interval, that the run may have reached.

    The result maps each setting that can still be lowered to its current value.
    """
    if not is_bundled(run.plan):
        return {}
    thresholds = find_thresholds(ResolvedPlan(run.plan))
    return {name: value for name, value in thresholds.items() if value < 2 * run.op_count}


class _ProbabilisticDeletion:
    """A pass that deletes faults or ops, and learns from each miss which ones are needed.

    See Wang et al., "Probabilistic Delta Debugging" (2021). `field` names the plan's list to
    shrink. `estimate_priors` returns the initial probability that each of its items is needed.
    """

    def __init__(self, field: str, estimate_priors: Callable[[FailingRun], list[float]]) -> None:
        self._field = field
        self._estimate_priors = estimate_priors
        self._posteriors: dict[str, float] = {}
        self._last_deleted: dict[str, float] = {}  # Each item's probability of being needed.

    def __call__(self, run: FailingRun, misses: int, rng: Random) -> Plan | None:
        """Return the run's plan without the faults or operations least likely to be needed.

        Returns None if there is nothing left to delete.
        """
        items = getattr(run.plan, self._field)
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
        remaining: Any = tuple(item for i, item in enumerate(items) if i not in deleted)
        return replace(run.plan, **{self._field: remaining})


def _estimate_fault_priors(run: FailingRun) -> list[float]:
    """Estimate the probability that each fault is needed to reproduce the failure."""
    end = _failure_time(run)
    gaps = [max(0, end - _latest_end(fault)) for fault in run.plan.nemesis]
    return _normalize_weights([1 / (1 + gap / SECOND) ** 2 for gap in gaps], expected_count=1.5)


def _estimate_op_priors(run: FailingRun) -> list[float]:
    """Estimate the probability that each operation in the plan is needed to reproduce the failure.

    Operations in the counterexample almost certainly are. Of the others, writes and operations on
    the counterexample's keys get higher estimates.
    """
    ops = run.plan.ops or ()
    counterexample = _find_counterexample_ops(run)
    keys = [ops[i].key for i in counterexample]
    reads = () if run.plan.has_opaque_operations else READ_OPS
    weights = [(5 if op.key in keys else 1) * (1 if op.f in reads else 3) for op in ops]
    return [
        0.9 if i in counterexample else prior
        for i, prior in enumerate(_normalize_weights(weights, expected_count=3))
    ]


def _normalize_weights(weights: Sequence[float], expected_count: float) -> list[float]:
    """Scale weights to probabilities that sum to `expected_count`, then cap each at 0.5."""
    total = sum(weights)
    return [min(0.5, expected_count * weight / total) for weight in weights]


def _merge_faults(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Return the run's plan with several faults of one kind merged into a longer one.

    Return None if no faults can be merged. `misses` counts this shrinking step's consecutive
    failures, and selects which faults to merge.

    Only plans for the `sim` driver are changed. The merged fault is never longer than the fuzzer
    could generate, because a program may guarantee less during a longer fault.
    """
    faults = run.plan.nemesis
    timed = [
        fault
        for fault in faults
        if fault.name in MERGEABLE_FAULTS and {"at", "duration"} <= set(fault.options)
    ]
    kinds = Counter(fault.name for fault in timed)
    candidates = [fault for fault in timed if kinds[fault.name] > 1 and "wipe" not in fault.options]
    if not candidates or plan_info.driver_kind(run.plan) is not DriverKind.SIM:
        return None

    anchor = candidates[-1 - misses % len(candidates)]
    others = [fault for fault in candidates if fault.name == anchor.name and fault is not anchor]
    others.sort(key=lambda fault: abs(_fault_start(fault) - _fault_start(anchor)))
    if misses % 3 == 0:
        group = [anchor, *others]
    else:
        group = [anchor, *others[:1]]
    begin = min(map(_fault_start, group))
    end = max(map(_fault_end, group))
    longest = max(_fault_end(fault) - _fault_start(fault) for fault in group)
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
    return replace(run.plan, nemesis=tuple(sorted((*rest, merged), key=_fault_start)))


def _check_invariants_often(run: FailingRun) -> Plan | None:
    """Propose frequent checks, since a run with few events could hide a brief violation."""
    plan = run.plan
    if run.counterexample or plan_info.driver_kind(plan) is not DriverKind.SIM:
        return None
    return replace(plan, driver_options={**plan.driver_options, "check_every": SHRINK_CHECK_EVERY})


def _stabilize_randomness(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Return the run's plan, changed to reseed the simulator's generators regularly.

    Reseeding helps shrinking: removing an early event then does not change the random choices after
    that event. Return None if the plan already reseeds, or does not use the `sim` driver.
    """
    plan = _enable_reseeding(run.plan)
    return None if plan == run.plan else _round_times(plan)


def _enable_reseeding(plan: Plan) -> Plan:
    """Make a `sim` plan reseed the simulator's random generators periodically.

    Removing an early event then does not change the random choices after it.
    """
    if plan_info.driver_kind(plan) is not DriverKind.SIM:
        return plan
    return replace(plan, driver_options={**RESEED_OPTIONS, **plan.driver_options})


def _lower_rate(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Propose a lower request rate for a plan that does not list its operations."""
    plan = run.plan
    rate = min(plan.rate or inf, run.op_count * SECOND / plan.time_limit)
    if plan.ops is not None or rate <= 1:
        return None
    return replace(plan, rate=max(1, round(rate * (1 - _removal_fraction(misses)))))


def _simplify_config(run: FailingRun, misses: int, rng: Random) -> Plan | None:
    """Propose one of the simpler variants of the plan. Each miss selects the next variant."""
    plans = [plan for plan in _generate_simpler_plans(run.plan) if plan != run.plan]
    plan = plans[misses % len(plans)] if plans else None
    return plan if plan and is_runnable(plan) else None


def _generate_simpler_plans(plan: Plan) -> Iterable[Plan]:
    """Yield variants of `plan` that are easier to read.

    They round times to milliseconds, use fewer keys, clients or nodes, or reset options to their
    defaults. The options of the system and the workload on which a guarantee may depend are kept.
    """
    workload = plan.workload
    fuzzable = sorted(workload.options.keys() & FUZZABLE_WORKLOAD_OPTIONS - {"keys"})
    yield _round_times(plan)
    yield replace(plan, burst_on_role_change=0)
    yield replace(plan, nemesis=tuple(map(_simplify_fault, plan.nemesis)))
    yield replace(
        plan,
        pinned_clients=PinnedClients(),
        concurrency=plan.concurrency - len(plan.pinned_clients),
    )
    yield from _generate_default_settings(plan)
    if _has_explicit_ops(plan):  # These options then have no effect.
        yield replace(
            plan,
            workload=ComponentSpec(workload.name, _omit_keys(workload.options, *fuzzable)),
            rate=None,
        )
    yield from _generate_smaller_clusters(plan)

    essential = {"schedule_choices", "invariants", "max_events", *RESEED_OPTIONS}
    for name in sorted(plan.driver_options.keys() - essential):
        yield replace(plan, driver_options=_omit_keys(plan.driver_options, name))
    for name in fuzzable:
        yield replace(
            plan, workload=ComponentSpec(workload.name, _omit_keys(workload.options, name))
        )


def _generate_default_settings(plan: Plan) -> Iterable[Plan]:
    """Yield `plan` without all of its system's tuning options, and then without each one."""
    written = flatten_options(plan.system.options)
    if not written:
        return
    names = [name for name in list_tuning_options(ResolvedPlan(plan)) if name in written]
    yield replace(plan, system=omit_settings(plan.system, names))
    if len(names) > 1:
        for name in names:
            yield replace(plan, system=omit_settings(plan.system, [name]))


def _generate_smaller_clusters(plan: Plan) -> Iterable[Plan]:
    """Yield variants of `plan` with fewer keys, nodes or clients."""
    workload = plan.workload
    keys = workload.options.get("keys", build_plan_workload(plan).keys)
    if isinstance(keys, int) and keys > 1 and not _has_explicit_ops(plan):
        for key_count in (1, keys // 2):
            options = {**workload.options, "keys": key_count}
            yield replace(plan, workload=ComponentSpec(workload.name, options))

    if can_resize_cluster(plan):
        for nodes in range(1, plan.nodes):
            yield replace(plan, nodes=nodes)

    for clients in dict.fromkeys((plan.nodes, plan.concurrency // 2, 2, 1)):
        if 0 < clients < plan.concurrency:
            ops = plan.ops and tuple(
                op if op.client is None else replace(op, client=op.client % clients)
                for op in plan.ops
            )
            yield replace(plan, concurrency=clients, ops=ops)


def _simplify_fault(fault: ComponentSpec) -> ComponentSpec:
    variation = FAULT_VARIATIONS.get(fault.name)
    return variation.simplify(fault) if variation else fault


# Time helpers.


def _failure_time(run: FailingRun) -> Nanos:
    return min(run.plan.time_limit, run.failure_time or run.plan.time_limit)


def _fault_start(fault: ComponentSpec) -> Nanos:
    return parse_duration(fault.options.get("at", fault.options.get("not_before", 0)))


def _fault_end(fault: ComponentSpec) -> Nanos:
    return _fault_start(fault) + parse_duration(fault.options.get("duration", 0))


def _latest_end(fault: ComponentSpec) -> float:
    """Return the time by which a fault has probably ended, or infinity if it recurs."""
    if "not_before" in fault.options:
        return _fault_end(fault) + TRIGGER_SLACK
    return _fault_end(fault) if "at" in fault.options else inf


def _floor_to_ms(time: Nanos) -> Nanos:
    return time // MS * MS


def _round_times(plan: Plan) -> Plan:
    return _map_times(plan, _floor_to_ms)


def _shift_times(plan: Plan, offset: Nanos, earliest: Nanos = 0) -> Plan:
    """Add `offset` to all times. A negative offset moves no time to before `earliest`."""
    return _map_times(plan, lambda time: max(min(time, earliest), time + offset))


def _map_times(plan: Plan, map_time: Callable[[Nanos], Nanos]) -> Plan:
    """Return the plan with `map_time` applied to the times of its faults and operations."""

    def retime_fault(fault: ComponentSpec) -> ComponentSpec:
        at = map_time(_fault_start(fault))
        options = dict(fault.options)
        if "until" in options:
            until = max(at + MS, map_time(parse_duration(options["until"])))
            options["until"] = serialize_duration(until)
        if "not_before" in options:
            options["not_before"] = serialize_duration(at)
        elif "at" in options:
            options["at"] = serialize_duration(at)
            if "duration" in options:
                options["duration"] = serialize_duration(max(MS, map_time(_fault_end(fault)) - at))
        return replace(fault, options=options)

    ops = plan.ops and tuple(replace(op, at=map_time(op.at)) for op in plan.ops)
    return replace(plan, nemesis=tuple(map(retime_fault, plan.nemesis)), ops=ops)


def _omit_keys(options: Mapping[str, Any], *names: str) -> dict[str, Any]:
    return {name: value for name, value in options.items() if name not in names}


# Explicit operations.


def _make_ops_explicit(run: FailingRun) -> Plan | None:
    """Return the run's plan with a fixed list of operations instead of random ones.

    The list is taken from the run's history, and includes the final reads. If the workload cannot
    replay given operations, the list has only their start times. Return None if the run has more
    than MAX_SCHEDULED_OPS operations.
    """
    plan = run.plan
    invoked = [call.invoke for call in run.history.calls]
    if len(invoked) > MAX_SCHEDULED_OPS:
        return None
    plan = replace(plan, burst_on_role_change=0)
    if not build_plan_workload(plan).supports_op_list:
        return replace(
            plan, ops=tuple(ScheduledOp(op.time) for op in invoked if op.time < plan.time_limit)
        )

    end = max(plan.time_limit, _floor_to_ms(run.failure_time or 0) + MS)
    ops = []
    for op in invoked:
        key = None if op.key is UNSET else op.key
        ops.append(
            ScheduledOp(op.time, _client_index(plan, op), op.f, key, op.value, op.node or "")
        )
    plan = replace(plan, ops=tuple(ops), pinned_clients=PinnedClients())
    return _truncate_plan(replace(plan, nemesis=extract_applied_faults(plan, run.history)), end)


def _has_explicit_ops(plan: Plan) -> bool:
    """Return whether the plan lists its operations in full, and not only their times."""
    return bool(plan.ops and plan.ops[0].f)


def _find_counterexample_ops(run: FailingRun) -> set[int]:
    """Return the indexes in `plan.ops` of the counterexample's operations.

    This relies on each client executing its operations in the listed order.
    """
    plan = run.plan
    indexes = set()
    pending: dict[int | None, deque[int]] = defaultdict(deque)
    for op_index, op in enumerate(plan.ops or ()):
        pending[op.client].append(op_index)
    for call_index, call in enumerate(run.history.calls):
        client = _client_index(plan, call.invoke) if _has_explicit_ops(plan) else None
        if queue := pending[client]:
            op_index = queue.popleft()
            if call_index in run.counterexample:
                indexes.add(op_index)
    return indexes


def _client_index(plan: Plan, op: Op) -> int:
    return int(op.process) % plan.concurrency


# Explicit faults.


class _RecordedInjection(Struct, frozen=True):
    """The start of a fault in a history. `options` repeat its targets and its trigger."""

    invoked_at: Nanos
    applied_at: Nanos
    options: dict[str, Any]


def extract_applied_faults(plan: Plan, history: History) -> tuple[ComponentSpec, ...]:
    """Return plan entries that repeat exactly the faults recorded in `history`.

    Each entry has a fixed time and fixed target nodes. A fault that targeted a role, such as
    "leader", still targets that role.

    In simulation, these entries produce the same history as the original random schedule, so rare
    failures are preserved. In a live run, a burst of requests keeps its schedule.
    """
    entries = dict(zip(list_package_names(plan), plan.nemesis, strict=True))
    bursts = [entries.pop(name) for name in _find_live_bursts(plan, history)]
    faults = [(_fault_start(burst), burst) for burst in bursts]
    active: dict[str, _RecordedInjection] = {}
    invoke_times: dict[str, Nanos] = {}
    requested_targets: dict[str, Target] = {}  # The alternative that was chosen.
    trigger_times: dict[str, Nanos | None] = {}  # When the fault's trigger occurred.

    for op in history.ops:
        if op.process != "nemesis" or not isinstance(op.value, dict):
            continue
        name = str(op.value.get("package") or op.value.get("fault"))
        state = op.value.get("state")
        if state is None:  # This is the invocation of a start or a stop.
            invoke_times[name] = op.time
            requested_targets[name] = decode_target(op.value)
            trigger_times[name] = op.value.get("trigger_time")
        elif state == "installed" and name in entries:
            start = invoke_times.get(name, op.time)
            if name in active:  # The previous stop had nothing to heal.
                faults.append(_make_explicit_fault(entries[name], active.pop(name), start))
            requested = requested_targets.get(name)
            if requested and (
                isinstance(requested, GrudgeTarget) or requested.encode() in LEADING_ROLES
            ):
                targets = dump_targets([requested])
            else:
                targets = _extract_targets(entries[name], op.value)
            trigger = _pin_trigger(
                entries[name], trigger_times.get(name), is_live=not plan.driver.deterministic
            )
            files = _narrow_damaged_files(entries[name], op.value)
            active[name] = _RecordedInjection(start, op.time, targets | trigger | files)
        elif op.value.get("is_unconfirmed") and name in entries and not plan.driver.deterministic:
            # A task that another fault has interrupted may be what caused the failure.
            requested = requested_targets.get(name)
            targets = dump_targets([requested]) if requested and requested.names else {}
            attempt = _RecordedInjection(invoke_times.get(name, op.time), op.time, targets)
            faults.append(_make_explicit_fault(entries[name], attempt, op.time + MS))
        elif state == "healed" and name in active:
            end = invoke_times.get(name, op.time)
            faults.append(_make_explicit_fault(entries[name], active.pop(name), end))

    for name, injection in active.items():
        is_over = entries[name].name in MOMENTARY_FAULTS and not plan.driver.deterministic
        end = injection.applied_at + MS if is_over else history.end_time
        faults.append(_make_explicit_fault(entries[name], injection, end))
    return tuple(fault for _, fault in sorted(faults, key=lambda pair: pair[0]))


def _find_live_bursts(plan: Plan, history: History) -> list[str]:
    """Return the packages that repeated a request in quick succession, and reached a node with it.

    A burst is meant to hit a short window, such as a join. In another live run, that window
    opens at another time, so the single request that hit it would miss it.
    """
    if plan.driver.deterministic:
        return []
    events = filter(is_disturbing, nemesis_events(history))
    applied = {event.package or event.kind for event in events}
    return [
        name
        for name, entry in zip(list_package_names(plan), plan.nemesis, strict=True)
        if name in applied
        and entry.name in MOMENTARY_FAULTS
        and {"at", "every", "until"} <= entry.options.keys()
        and parse_duration(entry.options["every"]) < LIVE_MARGIN
    ]


def _make_explicit_fault(
    entry: ComponentSpec, injection: _RecordedInjection, end: Nanos
) -> tuple[Nanos, ComponentSpec]:
    """Return `(start time, plan entry)` for repeating one recorded fault injection."""
    options = _omit_keys(entry.options, *SCHEDULE_KEYS, "targets") | injection.options
    duration = serialize_duration(max(1, end - injection.applied_at))
    if "not_before" not in injection.options:  # Otherwise the fault keeps its trigger.
        options["at"] = serialize_duration(injection.invoked_at)
        options["duration"] = duration
    elif "follows" in entry.options:  # Outside a chain, a trigger requires a duration.
        options.setdefault("duration", duration)
    return injection.invoked_at, ComponentSpec(entry.name, options)


def _pin_trigger(
    entry: ComponentSpec, trigger_time: Nanos | None, *, is_live: bool
) -> dict[str, Any]:
    """Return plan options that make a fault fire on the same event as in a past run.

    `entry` is the fault as written in the plan. `trigger_time` is the time of the event that
    triggered the fault. The options keep the trigger, but ignore earlier events.

    The result is empty if a fixed time can replace the trigger. It cannot replace a program's log
    or file activity, because no simulated time passes between two statements. A follow-up fault,
    which fires once, keeps its trigger too: most removals move the election that it follows.
    So does every fault of a live run, whose events come at another time and node in each run.
    """
    if trigger_time is None:
        return {}
    options = {
        name: value
        for name, value in entry.options.items()
        if name in ("trigger", "trigger_delay", "duration")
    }
    verbs = map(trigger_verb, parse_triggers(entry.options))
    if not is_live and any(verb in PROGRAM_VERBS for verb in verbs):
        # The trigger may occur a nanosecond earlier in the next run.
        return {**options, "not_before": serialize_duration(max(0, trigger_time - US))}
    if not is_live and "not_before" not in entry.options:
        return {}
    not_before = max(_fault_start(entry), _floor_to_ms(trigger_time - TRIGGER_SLACK))
    if _get_targets(entry) == (NodeSetTarget((parse_name(TRIGGER_NODE),)),):
        options["targets"] = TRIGGER_NODE
    return {**options, "not_before": serialize_duration(not_before)}


def _narrow_damaged_files(entry: ComponentSpec, report: dict[str, Any]) -> dict[str, str]:
    """Return plan options that damage the same file as in a recorded run, if it had one."""
    if entry.name != CORRUPT_FILE:
        return {}
    evidence = report.get("evidence", {})
    globs = {
        _make_recurring_glob(evidence[node]["file"])
        for node in report["targets"]
        if node in evidence
    }
    glob = globs.pop() if len(globs) == 1 else ""
    allowed = entry.options.get("files", "*")
    if glob and (fnmatchcase(glob, allowed) or fnmatchcase(basename(glob), allowed)):
        return {"files": glob}
    return {}


def _make_recurring_glob(path: str) -> str:
    """Return a glob for the file that takes the place of `path` in another run, or "".

    A log segment keeps its number, which is the same in each run, because a failure may need a
    full segment or the last one. Offsets, times and random names do not recur.

    >>> _make_recurring_glob("s-4f9a01/msgs/3.blk"), _make_recurring_glob("v/snapshot.4521")
    ('s-*/msgs/3.blk', 'v/snapshot.*')
    """
    glob = generalize_path(path)
    name = basename(path)
    if basename(glob) == SEGMENT_NUMBER.sub("*", name, count=1):
        return join(dirname(glob), name)
    return glob


def _extract_targets(entry: ComponentSpec, report: dict[str, Any]) -> dict[str, Any]:
    """Return plan options that aim a fault at the same targets as in a recorded run."""
    if "links" in entry.options:
        return {}
    if groups := report.get("groups"):
        return {"groups": [list(group) for group in groups]}
    if (blocked := report.get("blocked")) and entry.options.get("direction", "both") == "both":
        return {"targets": {node: list(sources) for node, sources in blocked.items()}}
    if nodes := report.get("targets"):
        return dump_targets([NodeSetTarget(name_nodes(nodes))])
    return {}
