"""The strategies with which a simulated run, or a run of an application, gets its faults."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from msgspec import Struct

from weaklink.harness.search.random_plans.run_traits import EARLY_START_PROBABILITY
from weaklink.nemesis.scenarios.chains import MAX_BARE_MAJORITY_LAG, add_bare_majority, add_chains
from weaklink.nemesis.scenarios.conditions import (
    MAX_LASTING_FAULT_LAG,
    add_lasting_fault,
    add_slow_network,
)
from weaklink.nemesis.scenarios.follow_ups import add_follow_ups
from weaklink.nemesis.scenarios.random_faults import add_service_isolation
from weaklink.nemesis.scenarios.recurring import (
    add_churn,
    add_combination,
    add_extra_fault,
    add_isolation,
)
from weaklink.nemesis.scenarios.timeline import Scenario


class Ending(Struct, frozen=True):
    """A long fault at the end of a simulated run, during which progress is required.

    Attributes:
        scenario: Adds that fault.
        lag: In failovers, from the end of the other faults until only that one remains.
        probability: The fraction of runs that have the ending.
        probability_with_managers: The same, for a system whose managers replace lost replicas.
    """

    scenario: Scenario
    lag: int
    probability: float
    probability_with_managers: float


class Strategy(Struct, frozen=True):
    """How the faults of a generated plan are chosen.

    Attributes:
        name: Its name in benchmarks.
        scenario: Adds its main faults, if it has any.
        sim_weight: How often it is drawn for state machines in the simulator.
        application_weight: The same for an application, and for other simulated processes.
        keep_probabilities: One of these is the probability of keeping each base plan's fault.
        random_fault_counts: One of these is the number of random faults to add.
        keeps_config: Whether the cluster and the clients are those of the base plan.
        maximizes_observation: Whether clients are arranged to notice a node's stale state.
        min_nodes: A smaller random cluster is raised to this, or to the base plan's size.
        early_start_probability: How likely the faults are to begin while the cluster forms.
        background: The scenarios that the simulator adds to the others.
        ending: How some runs end in the simulator.
    """

    name: str
    scenario: Scenario | None = None
    sim_weight: int = 0
    application_weight: int = 0
    keep_probabilities: Sequence[float] = (0,)
    random_fault_counts: Sequence[int] = (0,)
    keeps_config: bool = False
    maximizes_observation: bool = False
    min_nodes: int = 1
    early_start_probability: float = EARLY_START_PROBABILITY
    background: Sequence[Scenario] = (add_extra_fault, add_slow_network)
    ending: Ending | None = Ending(add_lasting_fault, MAX_LASTING_FAULT_LAG, 0.1, 0.1)

    @property
    def keeps_faults(self) -> bool:
        """Whether it keeps all faults of the base plan."""
        return min(self.keep_probabilities) == 1


# It has no weight, because each base plan gets it at regular intervals.
KEEP_BASE = Strategy(
    "KEEP_BASE",
    keep_probabilities=(1,),
    random_fault_counts=(0, 1, 2),
    keeps_config=True,
    background=(),
    ending=None,
)
STRATEGIES = (
    Strategy("CHURN", add_churn, sim_weight=10),
    Strategy("ISOLATE_NODE", add_isolation, sim_weight=7, maximizes_observation=True),
    Strategy("COMBINATION", add_combination, sim_weight=3, early_start_probability=0.5),
    Strategy("FOLLOW_UP", add_follow_ups, sim_weight=2),
    Strategy(
        "CHAINS",
        add_chains,
        sim_weight=3,  # Twice this share found fewer seeded bugs, without step rules.
        min_nodes=3,  # Most steps wait for a failover, which a smaller cluster cannot perform.
        # With an unrelated fault or a very slow link, steps would miss their moments.
        background=(partial(add_slow_network, max_delay=0.05),),
        ending=Ending(add_bare_majority, MAX_BARE_MAJORITY_LAG, 0.5, 0.1),
    ),
    Strategy(
        "ISOLATE_SERVICE", add_service_isolation, application_weight=3, maximizes_observation=True
    ),
    Strategy(
        "MIXED_FAULTS",
        sim_weight=1,
        application_weight=3,
        keep_probabilities=(0, 0.5),
        random_fault_counts=(1, 2, 2, 3, 4),
    ),
    Strategy(
        "KEEP_FAULTS",
        sim_weight=1,
        application_weight=2,
        keep_probabilities=(1,),
        random_fault_counts=(0, 1, 2),
    ),
)
