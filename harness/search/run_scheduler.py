"""Choose the seed and the kind of each run of a `fuzz`, so that each kind gets its share of time.

Each run is paid for by its own kind, and adds to the time that the kinds are owed: a reserved share
is a part of every run, and a weight is a part of every turn.
A kind with a reserved share runs as soon as it is owed any time. Otherwise the next base plan has
its turn, whose kind is drawn from those that are owed time, according to how much. So the order is
random, but no kind gets a whole run ahead of its share, which a short search could not afford.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import count
from random import Random

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_origin import Purpose
from weaklink.harness.search.random_plans import choose_base_index, generate_plan
from weaklink.harness.search.random_plans.experience import Experience
from weaklink.harness.search.random_plans.run_kinds import (
    RUN_KINDS,
    RunKind,
    draw_kind,
    weigh_kinds,
)
from weaklink.harness.search.random_plans.run_size import LiveRunLength
from weaklink.harness.search.random_plans.run_traits import TrafficSource
from weaklink.harness.search.random_plans.variation import is_paced_by_measurement

SEED_COUNT = 1_000_000_000  # A random first seed is below this, and so is easy to type.


class ScheduledRun(Struct, frozen=True):
    """A generated plan. Only a live run has a `kind`."""

    plan: Plan
    kind: RunKind | None = None

    @property
    def purpose(self) -> Purpose:
        """What the origin of the run says."""
        return self.kind.purpose if self.kind else Purpose.GENERATED


class RunScheduler:
    """Generates the runs of one search.

    Args:
        plans: The base plans.
        first_seed: The seed of the first turn. A seed decides whose turn it is.
        required_seeds: A turn for each base plan that must run, by its index.
        select_shard: Returns those of some seeds that belong to this job.
        is_search: False if the command only repeats the run of one seed.

    Attributes:
        opening: The runs that precede all others. They use up the required turn of their plan.
        reserved_share: The fraction of the later time that goes to runs between the turns.
    """

    def __init__(
        self,
        plans: Sequence[Plan],
        first_seed: int,
        required_seeds: Mapping[int, int],
        select_shard: Callable[[Iterable[int]], Iterable[int]] = iter,
        *,
        is_search: bool = True,
    ) -> None:
        self._plans = plans
        self._unstarted = {plan.name for plan in plans} if is_search else set()
        live = {index: plan for index, plan in enumerate(plans) if is_paced_by_measurement(plan)}
        required = {index: live[index] for index in required_seeds if index in live}

        self.opening: list[ScheduledRun] = []
        self._reserved_seeds: dict[RunKind, Iterator[int]] = {}
        for kind in RUN_KINDS:
            if kind.opens_search:
                for index in kind.select_bases(required):
                    plan = generate_plan(plans, required_seeds[index], kind=kind)
                    self.opening.append(ScheduledRun(plan, kind))
            elif kind.reserved_share and is_search and (bases := kind.select_bases(live)):
                start = Random(f"{kind.name} runs {first_seed}").randrange(SEED_COUNT)
                self._reserved_seeds[kind] = _filter_seeds(select_shard(count(start)), plans, bases)
        self.reserved_share = sum(kind.reserved_share for kind in self._reserved_seeds)

        used = {run.plan.seed for run in self.opening}
        self._turns = (seed for seed in select_shard(count(first_seed)) if seed not in used)
        self._seeds_between_turns: set[int] = set()
        self._owed: defaultdict[RunKind, float] = defaultdict(float)  # In nanoseconds.

    def is_turn(self, seed: int) -> bool:
        """Return whether the run with this seed was the turn of its base plan."""
        return seed not in self._seeds_between_turns

    def generate_run(
        self,
        experiences: Mapping[str, Experience],
        bound_length: Callable[[Experience], LiveRunLength],
        traffic: Mapping[str, TrafficSource] = {},
        *,
        has_spare_time: bool = True,
    ) -> ScheduledRun:
        """Return the next run after the opening ones.

        Args:
            experiences: What the live runs have shown, by the name of the system.
            bound_length: Returns the bounds on the time limit of a live run.
            traffic: As in `generate_plan`.
            has_spare_time: Whether the search can afford a run that is not a turn.
        """
        due = (kind for kind in self._reserved_seeds if has_spare_time and self._owed[kind] > 0)
        kind = next(due, None)
        seed = next(self._reserved_seeds[kind] if kind else self._turns)
        base = self._plans[choose_base_index(self._plans, seed)]
        if not is_paced_by_measurement(base):
            return ScheduledRun(generate_plan(self._plans, seed, traffic))

        experience = experiences[base.system.name]
        bounds = bound_length(experience)
        shares = {kind: kind.reserved_share for kind in self._reserved_seeds}
        first_kind = None
        if kind:
            self._seeds_between_turns.add(seed)
        else:
            turn_shares = weigh_kinds(base, experience)
            shares |= turn_shares
            first_kind = self._take_first_kind(base, turn_shares)
            kind = first_kind or self._draw_owed_kind(turn_shares, bounds.choose(experience), seed)
        plan = generate_plan(
            self._plans, seed, traffic, experience, bounds, kind=kind, is_first_run=bool(first_kind)
        )

        # A run that performs its episodes only once has a nominal time limit.
        length = max(plan.time_limit, bounds.cap(kind.max_length).choose(experience))
        for creditor, share in shares.items():
            self._owed[creditor] += share * length
        self._owed[kind] -= length
        return ScheduledRun(plan, kind)

    def _take_first_kind(self, base: Plan, kinds: Iterable[RunKind]) -> RunKind | None:
        if base.name not in self._unstarted:
            return None
        self._unstarted.remove(base.name)
        resolved = ResolvedPlan(base)
        return next((kind for kind in kinds if kind.comes_first(resolved)), None)

    def _draw_owed_kind(self, shares: Mapping[RunKind, float], length: Nanos, seed: int) -> RunKind:
        """Draw from the kinds that will be owed time after a turn of this length."""
        owed = {kind: round(self._owed[kind] + share * length) for kind, share in shares.items()}
        behind = {kind: time for kind, time in owed.items() if time > 0}
        return draw_kind(behind or shares, seed)  # Those behind may only suit other base plans.


def _filter_seeds(
    seeds: Iterable[int], plans: Sequence[Plan], indexes: Collection[int]
) -> Iterator[int]:
    return (seed for seed in seeds if choose_base_index(plans, seed) in indexes)
