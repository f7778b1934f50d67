"""Generate runs in which the servers of ZooKeeper are healthy, and its sessions are under stress.

Other generated runs spread a few operations over many clients and failovers. Their sessions are
mostly idle, hold few watches, and have their timeouts restarted by each new leader.
"""

from __future__ import annotations

from random import Random

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.contracts.driver_kind import DriverKind
from weaklink.harness.contracts.nemesis import CLIENTS
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.harness.runner.building.resolved_plan import ResolvedPlan
from weaklink.harness.search.random_plans.boundary_values import format_ms
from weaklink.harness.search.random_plans.cluster_config import try_settings

MAX_TIME_LIMIT = 10 * SECOND


def supports_busy_sessions(current: ResolvedPlan) -> bool:
    """Return whether the plan simulates random requests to the bundled ZooKeeper."""
    return (
        current.driver is DriverKind.SIM
        and current.plan.system.name == "zookeeper"
        and current.workload.name == "tree"
        and current.plan.ops is None
    )


def make_sessions_busy(current: ResolvedPlan, rng: Random) -> ResolvedPlan:
    """Return the plan with a few long-lived sessions that mostly read and set watches.

    After a healthy start, the clients' links lose so many messages that sessions often move with
    only a part of their replies and events.
    """
    plan = current.plan
    pipeline = rng.randint(1, 3)
    sessions = rng.randint(4, 8)
    mix = {
        "keys": 1,
        "read_ratio": rng.choice((0.8, 0.85, 0.9)),
        "watches": 1,
        "closes": 0,
        "random_node_ratio": 0,
        "pipeline": pipeline,
    }
    timeouts = {
        "timeout": format_ms(rng.uniform(100, 200)),
        "session_timeout": format_ms(rng.uniform(400, 800)),
    }
    time_limit = min(plan.time_limit, MAX_TIME_LIMIT)
    loss = {
        "links": [[CLIENTS, node] for node in current.system.nodes],
        "loss": rng.choice((0.25, 0.3, 0.4)),
        "at": format_ms(time_limit / MS / 4),
    }
    return try_settings(
        current,
        timeouts,
        workload=ComponentSpec(plan.workload.name, {**plan.workload.options, **mix}),
        nemesis=(ComponentSpec("packet", loss),),
        concurrency=sessions * pipeline,
        rate=rng.randint(100, 150),
        time_limit=time_limit,
    )
