"""Damage the files of a minority, when recovery needs them.

1. The *victims* run maintenance tasks and restart cleanly. That writes checkpoints and trims logs,
   so recovery cannot rebuild a file from the log.
2. An intact node takes the lead, and runs tasks. The logs then continue after the checkpoints, and
   recovery needs both.
3. Each victim is killed, and starts with damaged files.
4. The victims stay up while their background tasks run.
5. One of them gets a chance to lead.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.scenarios.timeline import Injection, Moment, Timeline

MAX_TASKS = 3  # In each stage. They write files that the workload alone does not.
CLEAN_RESTARTS = 2  # A busy server may skip its checkpoint at a shutdown.
WRITE_TIME = 1.5  # Between two stages.


def damage_files(
    timeline: Timeline,
    rng: Random,
    damages: Mapping[NodeId, Sequence[Mapping[str, Any]]],
    intact_node: NodeId,
    tasks: Sequence[str],
    uptime: float,
) -> None:
    """Add the five stages.

    Args:
        timeline: An empty timeline.
        rng: The source of the choices.
        damages: For each victim, the options of its `corrupt-file` faults.
        intact_node: Another node of their replica group.
        tasks: The maintenance tasks that the group may run.
        uptime: The length of the fourth stage.
    """
    victims = list(damages)
    _add_stage(timeline, _list_tasks(rng, tasks, victims))
    for _ in range(CLEAN_RESTARTS):
        _add_stage(timeline, [Injection("restart", {"targets": node}) for node in victims])
    _add_stage(timeline, [_offer_leadership(timeline, rng, intact_node)])
    _add_stage(timeline, _list_tasks(rng, tasks, [intact_node]))
    corruptions = [
        Injection("corrupt-file", {"targets": node, **options}, duration=0.2)
        for node in victims
        for options in damages[node]
    ]
    _add_stage(timeline, corruptions)
    _add_stage(timeline, [_offer_leadership(timeline, rng, rng.choice(victims))], uptime)


def _add_stage(
    timeline: Timeline, injections: Sequence[Injection], wait: float = WRITE_TIME
) -> None:
    """Wait, and then inject those faults that the run may use, each after the end of the last."""
    for injection in injections:
        if injection.fault not in timeline.traits.kinds:
            continue
        moment = Moment(delay=wait)
        if timeline.steps:
            last = timeline.steps[-1]
            moment = Moment(follows=last, awaits_end=True, delay=wait, estimate=last.end)
        timeline.add(moment, injection)
        wait = 0


def _list_tasks(rng: Random, tasks: Sequence[str], nodes: Sequence[NodeId]) -> list[Injection]:
    return [
        Injection("maintenance", {"task": task, "targets": node})
        for task in rng.sample(tasks, min(MAX_TASKS, len(tasks)))
        for node in nodes
    ]


def _offer_leadership(timeline: Timeline, rng: Random, node: NodeId) -> Injection:
    """Return a transfer of the leadership to `node` if that is possible, or else an election."""
    traits = timeline.traits
    if "transfer" in traits.kinds:
        return Injection("transfer", {"targets": node})
    return Injection("kill", {"targets": traits.choose_leader(rng)}, duration=1)
