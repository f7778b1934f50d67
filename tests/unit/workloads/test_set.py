"""The workload `set`: its final reads wait for replicas that are behind."""

from __future__ import annotations

from random import Random
from typing import Any

from tests.support.fakes.perfect_store import play
from tests.support.options import build_workload
from weaklink.harness.base.durations import SECOND
from weaklink.harness.history.op import Op, ok
from weaklink.workloads.set import ROUNDS, set_


def finals(behind: int) -> list[Op]:
    """The final reads, where n2 has shown too little so many times."""
    shown = 0

    def answer(op: Op, rng: Random) -> Op:
        nonlocal shown
        shown += op.node == "n2"
        return ok(op, [1] if op.node == "n2" and shown <= behind else [1, 2])

    load: Any = build_workload(set_, nodes=("n1", "n2", "n3"), rng=Random(1))
    return [op for op in play(load.final, answer=answer) if op.type == "ok"]


def test_nodes_are_read_until_all_show_the_same() -> None:
    assert len(finals(0)) == 3
    late = finals(2)
    assert len(late) == 9 and late[-1].time > 2 * SECOND
    assert {tuple(op.value) for op in late[-3:]} == {(1, 2)}


def test_node_that_lacks_an_element_for_good_is_not_waited_for_for_ever() -> None:
    assert len(finals(1000)) == 3 * ROUNDS
