"""What happens to a database in production: stalls, bulk loads, slow disks and busy operators.

Each scenario starts with a healthy cluster, and takes the `nodes` of one replica group.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.rng import log_uniform
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.features import BULK_LOAD
from weaklink.nemesis.scenarios.single_faults import CRASHES, INSTANT_FAULTS, choose_kind
from weaklink.nemesis.scenarios.timeline import Failovers, Injection, Moment, Recurrence, Timeline
from weaklink.nemesis.scenarios.tolerated_faults import list_maintenance_tasks
from weaklink.nemesis.scenarios.traits import RunTraits

MIN_BULK_LOAD_MS = 8000  # For how long a node stays away while the others take a bulk load.

GroupScenario = Callable[[Timeline, Random, Sequence[NodeId]], None]


def list_production_scenarios(traits: RunTraits, group_size: int) -> list[GroupScenario]:
    """Return the scenarios for a replica group. One that is listed twice should be used twice."""
    scenarios: list[GroupScenario] = [outlast_client_timeout, crash_after_clean_restart]
    if traits.kinds.intersection(INSTANT_FAULTS):
        scenarios += [operate_on_busy_node] * 2
    if group_size > 1:
        scenarios += [crash_after_catching_up, lose_leader_after_bulk_load]
        if "slow-disk" in traits.kinds:
            scenarios.append(fail_over_with_disk_backlog)
    if group_size > 2:
        scenarios.append(hand_over_between_majorities)
    return scenarios


def sample_stall(traits: RunTraits, rng: Random) -> float:
    """Return a duration just above the clients' timeout."""
    system = traits.system
    timeout = system.client_settings.timeout if isinstance(system, ExternalSystem) else SECOND
    return timeout / MS * traits.ms * rng.uniform(1.05, 1.4)


def outlast_client_timeout(timeline: Timeline, rng: Random, nodes: Sequence[NodeId]) -> None:
    """Stall requests until just after their clients have given up or retried."""
    traits = timeline.traits
    kind = choose_kind(traits, rng, "partition", "pause")
    options: dict[str, object] = {"targets": traits.choose_leader(rng)}
    if kind == "partition":
        options["clients"] = rng.random() < 0.5
    timeline.add(Moment(), Injection(kind, options, sample_stall(traits, rng)))


def crash_after_clean_restart(timeline: Timeline, rng: Random, nodes: Sequence[NodeId]) -> None:
    """Crash a node that has started from the files which only a clean shutdown writes."""
    node = rng.choice(nodes)
    timeline.add(Moment(), Injection("restart", {"targets": node}))
    timeline.add(timeline.after_end(log_uniform(rng, 0.05, 1)), _crash(timeline, rng, node))


def crash_after_catching_up(timeline: Timeline, rng: Random, nodes: Sequence[NodeId]) -> None:
    """Crash a node that has just caught up, and make the cluster depend on what it kept."""
    node = rng.choice(nodes)
    kind = choose_kind(timeline.traits, rng, "kill", "partition")
    timeline.add(Moment(), Injection(kind, {"targets": node}, log_uniform(rng, 1, 2.5)))
    caught_up = timeline.after_end(log_uniform(rng, 0.3, 1.5))
    timeline.add(caught_up, _crash(timeline, rng, node))
    timeline.add(caught_up, _lose_leader(timeline, rng, "kill", "partition", "pause"))


def lose_leader_after_bulk_load(timeline: Timeline, rng: Random, nodes: Sequence[NodeId]) -> None:
    """Make the cluster depend on a node that is catching up from a snapshot, or just has."""
    returned = _fall_far_behind(timeline, rng, nodes, rng.choice(nodes))
    loss = _lose_leader(timeline, rng, "kill", "partition")
    timeline.add(returned.later_by(log_uniform(rng, 0.1, 3)), loss)


def lead_after_bulk_load(
    timeline: Timeline, rng: Random, nodes: Sequence[NodeId], node: NodeId
) -> None:
    """Give `node` many reasons to change its files: it catches up from far behind, and leads."""
    caught_up = _fall_far_behind(timeline, rng, nodes, node).later_by(log_uniform(rng, 5, 8))
    if "transfer" in timeline.traits.kinds and rng.random() < 0.7:
        timeline.add(caught_up, Injection("transfer", {"targets": node}))
    else:
        timeline.add(caught_up, _lose_leader(timeline, rng, "kill", "partition"))


def hand_over_between_majorities(timeline: Timeline, rng: Random, nodes: Sequence[NodeId]) -> None:
    """Crash the only nodes that two successive majorities share, while they catch up.

    In a healthy cluster, the leader repairs whatever a crash has done to a follower. Here, one
    minority falls behind, and returns when another leaves. After its crash, it loses the nodes
    from which it was catching up, and has to form a majority with the other minority.
    """
    traits = timeline.traits
    shuffled = rng.sample(nodes, len(nodes))
    size = (len(nodes) - 1) // 2
    lagging = {"targets": [shuffled[:size]]}
    absent = {"targets": [shuffled[size : 2 * size]]}
    sources = {"targets": [shuffled[2 * size :]]}

    return_time = log_uniform(rng, 1.5, 2.5)
    leave_time = return_time - 0.5
    crash_time = return_time + log_uniform(rng, 0.3, 2)
    kind = choose_kind(traits, rng, "kill", "partition")
    timeline.add(Moment(), Injection(kind, lagging, return_time))
    timeline.add(Moment(delay=leave_time), Injection("partition", absent, crash_time - leave_time))
    handover = Moment(delay=crash_time)
    timeline.add(handover, Injection(choose_kind(traits, rng, *CRASHES), lagging, 0.25))
    timeline.add(handover, Injection("partition", sources, log_uniform(rng, 2, 3)))


def fail_over_with_disk_backlog(timeline: Timeline, rng: Random, nodes: Sequence[NodeId]) -> None:
    """Change leaders while a node's disk is behind its memory, and later restart it."""
    node = rng.choice(nodes)
    backlog_time = log_uniform(rng, 0.5, 1)
    loss = _lose_leader(timeline, rng, "kill", "partition")
    slow_disk = {"targets": node, "delay": Failovers(log_uniform(rng, 0.02, 0.3))}
    timeline.add(Moment(), Injection("slow-disk", slow_disk, backlog_time + loss.duration))
    timeline.add(Moment(delay=backlog_time), loss)
    restart = Injection("kill", {"targets": node}, log_uniform(rng, 0.05, 0.3))
    timeline.add(timeline.after_end(log_uniform(rng, 1, 2)), restart)


def operate_on_busy_node(timeline: Timeline, rng: Random, nodes: Sequence[NodeId]) -> None:
    """Aim administrative requests at a node while it leaves, joins, recovers or is cut off."""
    traits = timeline.traits
    node = rng.choice(nodes)
    target = {"targets": node}
    absence = log_uniform(rng, 0.7, 1.5)
    length = absence + log_uniform(rng, 1.5, 3)
    kind = choose_kind(traits, rng, "kill", "restart", "membership", "membership", "replace")
    timeline.add(Moment(), Injection(kind, target, absence))
    if rng.random() < 0.6:  # On a healthy network, each of these states lasts only a moment.
        cut_time = absence * rng.uniform(0, 1.2)
        timeline.add(Moment(delay=cut_time), Injection("partition", target, length - cut_time))

    tasks = list_maintenance_tasks(traits.system, node)
    for task in rng.sample(tasks, min(2, len(tasks))):
        period = log_uniform(rng, 0.2, 0.8)
        request = Injection("maintenance", {**target, "task": task})
        timeline.repeat(Recurrence(start=period * rng.random(), period=period), request)
        timeline.add(Moment(delay=length), request)  # It keeps the others going until then.
    if not tasks or rng.random() < 0.3:
        timeline.add(Moment(delay=rng.uniform(0, length)), Injection("transfer", target))


def _fall_far_behind(
    timeline: Timeline, rng: Random, nodes: Sequence[NodeId], node: NodeId
) -> Moment:
    """Keep a node away while the others write a lot. Return the moment at which it is back."""
    traits = timeline.traits
    others = [other for other in nodes if other != node]
    if BULK_LOAD in list_maintenance_tasks(traits.system, node):
        for start in (0.25, 2):  # The node may have been the leader, which must be replaced first.
            load = {"task": BULK_LOAD, "targets": rng.choice(others or [node])}
            timeline.add(Moment(delay=start), Injection("maintenance", load))
    if not others:
        return Moment(delay=3)
    absence = max(MIN_BULK_LOAD_MS * traits.ms, log_uniform(rng, 3, 4))
    kind = choose_kind(traits, rng, "kill", "partition", "partition")
    timeline.add(Moment(), Injection(kind, {"targets": node}, absence))
    return timeline.after_end()


def _crash(timeline: Timeline, rng: Random, node: NodeId) -> Injection:
    kind = choose_kind(timeline.traits, rng, *CRASHES)
    return Injection(kind, {"targets": node}, log_uniform(rng, 0.05, 0.4))


def _lose_leader(timeline: Timeline, rng: Random, *kinds: str) -> Injection:
    traits = timeline.traits
    targets = {"targets": traits.choose_leader(rng)}
    return Injection(choose_kind(traits, rng, *kinds), targets, log_uniform(rng, 1.5, 2.5))
