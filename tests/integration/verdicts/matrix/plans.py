"""The combinations of the verdict matrix, and the plan of each."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

from tests.integration.verdicts.matrix import store_server
from tests.integration.verdicts.matrix.store_server import VICTIM, Behavior

BUNDLED = ("raft", "zookeeper", "craq")
CLIENTS = ("failing-over", "pinned", "in-turn")
# A behavior begins at 2.5 s: during the faults on other nodes, and after the one on its own node.
CONTEXTS: dict[str, list[dict[str, Any]]] = {
    "no-fault": [],
    "other-node": [{"fault": "kill", "targets": "n1", "at": "2s", "duration": "2s"}],
    "same-node": [{"fault": "kill", "targets": VICTIM, "at": "1500ms", "duration": "300ms"}],
    "from-the-start": [{"fault": "pause", "targets": "n1", "at": "0s", "duration": "3s"}],
}


class Combination(NamedTuple):
    system: str
    driver: str
    workload: str
    behavior: Behavior
    context: str
    clients: str

    def __str__(self) -> str:
        return "/".join(self)


def list_combinations(behaviors: Sequence[Behavior]) -> Iterator[Combination]:
    """Yield each behavior in each context, with each kind of client and of system.

    A live run takes half a minute, so the three kinds of live system form a Latin square. Each
    shows each behavior in every context and to every kind of client, but not for all such pairs.
    """
    for index, scenario in enumerate(product(behaviors, CONTEXTS, CLIENTS)):
        behavior, _, clients = scenario
        if behavior is not Behavior.FATAL_SIGNAL:  # A simulated node is not a process.
            for system in BUNDLED:
                yield Combination(system, "sim", "register", *scenario)
            # Raft's transactions always fail over, so no client can notice a deaf node.
            if clients != "in-turn" and behavior is not Behavior.DEAF:
                yield Combination("raft", "sim", "append", *scenario)

        turn = index // len(CLIENTS)
        kinds = (BUNDLED[turn % len(BUNDLED)], "program", "adapter")
        system = kinds[(index + turn) % len(kinds)]
        workload = "append" if (system, clients) == ("adapter", "pinned") else "register"
        yield Combination(system, "live", workload, *scenario)


def build_plan(combination: Combination, directory: Path) -> dict[str, Any]:
    """Return the plan of a combination. Programs keep their shared log in `directory`."""
    workload: dict[str, Any] = {"name": combination.workload, "keys": 2}
    plan: dict[str, Any] = {
        "system": _build_system(combination, directory),
        "driver": combination.driver,
        "workload": workload,
        "nemesis": CONTEXTS[combination.context],
        "time_limit": "6s",
        "rate": 40,
        "concurrency": 6,
        # The faults are too short for a failover, and few clients may reach a leader.
        "thresholds": {"min_ok_ops_during_faults": 0, "min_ok_ops": 1},
    }
    if combination.workload == "append":
        workload["max_txn_length"] = 2
    if combination.clients == "in-turn":
        workload["round_robin_reads"] = True
    if combination.clients == "pinned" and combination.workload == "register":
        workload["readers"] = {"node": VICTIM, "threads": 1}
    elif combination.clients == "pinned" and plan["nemesis"]:
        plan["pinned_clients"] = {"readers": 2}

    if combination.behavior in (
        Behavior.LEADER_ONLY,
        Behavior.LEADER_ONLY_READS,
        Behavior.FOLLOWERS_BREAK,
    ):
        plan["thresholds"]["reads_per_node"] = 0
    if combination.behavior is Behavior.FIRST_ELECTION and combination.driver == "sim":
        # The first election is longer than this limit, and a delay of 1 ms causes no outage.
        plan["limits"] = {"max_outage": "250ms"}
        plan["nemesis"] = [fault | {"fault": "slow", "delay": "1ms"} for fault in plan["nemesis"]]
    return plan


def _build_system(combination: Combination, directory: Path) -> dict[str, Any]:
    behavior = combination.behavior.value
    fails_over = combination.clients == "failing-over"
    if combination.system in BUNDLED:
        name = f"{__package__}.bundled_systems:patched"
        return {"name": name, "base": combination.system, "behavior": behavior}
    if combination.system == "adapter":
        return {
            "name": f"{__package__}.store_adapter:Store",
            "directory": str(directory),
            "behavior": behavior,
            "fails_over": fails_over,
        }

    arguments = ["{node}", "{address}", "{client}", str(directory), behavior]
    if fails_over:  # A YAML client can change nodes only by following a redirect.
        arguments.append("{members}")
    requests = {
        "read": {"post": "/txn", "json": [["r", "{key}", 0]], "value_path": "latest"},
        "write": {"post": "/txn", "json": [["append", "{key}", "{value}"]]},
    }
    return {
        "command": [sys.executable, store_server.__file__, *arguments],
        "client": {"http": requests},
        "dump": {"get": "/dump"},
        "timeout": "500ms",
    }
