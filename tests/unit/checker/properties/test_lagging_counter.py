"""A counter with stale reads may lag, but never run ahead, and each node must catch up."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import build_history, keyed_op
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.properties.lagging_counter import LaggingCounterChecker

ADDS = [keyed_op(0, 1, 0, "add", 5, 5), keyed_op(2, 3, 0, "add", 7, 7)]


def read(time_s: float, node: str, value: int) -> list[Any]:
    start = time_s * 1000
    return keyed_op(start, start + 1, int(node[1:]), "read", None, value, node=node)


def list_codes(*rows: list[Any]) -> list[str]:
    result = LaggingCounterChecker().check(build_history(*rows), UnlimitedBudget())
    return [finding.code for finding in result.findings]


@pytest.mark.parametrize(
    ("reads", "codes"),
    [
        ([read(1, "n1", 5), read(2, "n1", 0), read(3, "n1", 12)], []),
        ([read(1, "n1", 13), read(2, "n1", 12)], ["counter-too-high"]),
        ([read(1, "n1", 5), read(1, "n2", 7)], ["element-lost"]),
        ([read(1, "n1", 12), read(1, "n2", 7)], ["element-missing-on-node"]),
        ([read(1, "n1", 12), read(1, "n2", 0), read(9, "n2", 5)], ["replica-behind"]),
        ([read(1, "n2", 0), read(2, "n2", 5), read(13, "n2", 5)], ["element-lost"]),
        ([read(1, "n2", 7), read(2, "n2", 0), read(3, "n2", 5)], ["element-lost"]),
        ([read(0.0015, "n1", 0)], ["no-final-read"]),
    ],
)
def test_rules(reads: list[Any], codes: list[str]) -> None:
    assert list_codes(*ADDS, *reads) == codes


def test_verdict_follows_what_the_replicas_have_applied(seeds: Seeds) -> None:
    """The oracle is the set of adds that each replica holds. An unknown add is the smallest."""
    for seed in seeds(50):
        rng = Random(seed)
        outcomes = [rng.choice(["ok", "ok", "fail"]) for _ in range(5)]
        adds = [keyed_op(2 * i, 2 * i + 1, 0, "add", 10, 10, how) for i, how in enumerate(outcomes)]
        adds.append(keyed_op(20, 21, 0, "add", 1, 1, "info"))
        acked = {i for i, outcome in enumerate(outcomes) if outcome == "ok"}
        held = {node: {i for i in acked if rng.random() < 0.85} for node in ("n1", "n2")}
        reads = [read(1, node, 10 * len(has) + rng.randrange(2)) for node, has in held.items()]
        short_count = sum(has != acked for has in held.values())
        expected = [[], ["element-missing-on-node"], ["element-lost"]][short_count]
        assert list_codes(*adds, *reads) == expected
