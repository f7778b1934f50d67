"""The graphs of 200 generated runs have no layout flaws, and the gallery has their kinds."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from scripts.draw_gallery import REPLICA_PLOTS, Plot, list_plots, load_gallery, simulate
from tests.support.plot_layout import draw_and_check_layout
from tests.support.suites_plugin import list_seed_params
from weaklink.harness.build.plan_loader import load_plans
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.search.random_plans import generate_plan

MAX_RUNS_PER_GRAPH = 30
# Each base plan, with the options that break it.
BROKEN_PLANS = [
    "craq-slow-replica system.bug=clean-without-query",
    "raft-txn system.bug=txn-half-applied",
    "zookeeper-watches system.bug=watch-after-reply",
    "recipes/lock-fencing workload.bug=no-fencing-token",
    "craq-operations system.bug=append-on-clean",
    "craq-set-full system.bug=ack-deletes-newer",
    "craq-packet system.bug=cas-on-dirty",
    "craq-txn system.bug=torn-multi-key",
    "raft-rw-register system.bug=txn-reads-first",
    "raft-bank system.bug=txn-half-applied",
    "raft-kafka system.bug=txn-reads-first",
    "raft-total-queue system.bug=txn-reads-first",
    "raft-causal-reverse system.bug=txn-reads-apart",
    "zookeeper-pipeline system.bug=read-passes-own-write",
    "zookeeper-multi system.bug=partial-multi",
    "zookeeper-sessions system.bug=ephemeral-leak",
    "recipes/counter workload.bug=counter-no-version",
    "recipes/config workload.bug=ready-too-early",
    "recipes/queue workload.bug=queue-blind-delete",
    "recipes/barrier workload.bug=barrier-leaves-at-once",
]


def generate_plot(number: int) -> Plot:
    """Run plans as `fuzz` generates them until one has anomalies, and choose one of these."""
    name, bug = BROKEN_PLANS[number % len(BROKEN_PLANS)].split()
    overrides = PlanOverrides(set_options=(bug, "driver_options.invariants=false"))
    base_plans = load_plans([name], overrides)
    for seed in range(number * MAX_RUNS_PER_GRAPH, (number + 1) * MAX_RUNS_PER_GRAPH):
        plots = list_plots(simulate(generate_plan(base_plans, seed)))
        if anomalies := [plot for plot in plots if plot.kind not in REPLICA_PLOTS]:
            return Random(seed).choice(anomalies)
    raise AssertionError(f"{name} with {bug} had no anomaly")


@pytest.mark.parametrize("number", list_seed_params(200, quick=0, slow=6, nightly=20))
def test_graph_of_generated_run_has_no_layout_flaws(number: int, tmp_path: Path) -> None:
    plot = generate_plot(number)
    draw_and_check_layout(plot, tmp_path)
    assert plot.kind in {example.kind for example in load_gallery().examples}
