"""A plan's `route` sends requests to a node, or to the current holders of a role."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import repeat
from pathlib import Path
from typing import Any

import pytest
from msgspec import UNSET

from weaklink.harness import generator as gen
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.generator.routing import RoutingGenerator
from weaklink.harness.history.op import Op, invoke, observation
from weaklink.harness.interfaces.driver import InvokeCommand
from weaklink.harness.plan.dump import dump_plan

PLAN = {"name": "x", "system": "raft", "workload": "register"}
WRITE = invoke("write", 1)


def route_four_requests(target: str, reports: Sequence[str], request: Op = WRITE) -> list[Any]:
    """Return the nodes of four clients' requests, after reports such as "n1 leader 2"."""
    ops = gen.clients(gen.sequence(repeat(request)))
    generator = RoutingGenerator(ops, ("n1", "n2", "n3"), lambda op: target)
    interpreter = Interpreter(generator, 4, lambda op: None)
    for report in reports:
        node, role, *numbers = report.split()
        interpreter.on_observation(observation("role", [role, *map(int, numbers)], node=node), 0)
    commands = interpreter.start(0)
    return [command.op.node for command in commands if isinstance(command, InvokeCommand)]


@pytest.mark.parametrize(
    ("reports", "expected"),
    [
        ([], UNSET),
        (["n2 leader 1"], "n2"),
        (["n2 leader 1", "n2 follower 2"], UNSET),
        (["n2 leader 1", "n3 leader 2"], "n3"),
        (["n3 leader 2", "n2 leader 1"], "n3"),  # The deposed leader's report arrives late.
        (["n3 leader 0", "n2 leader 0"], "n2"),  # The system has no terms.
        (["z1 leader 1"], UNSET),  # That of a coordination service.
        (["n1 leader 1 1", "n2 leader 1 2"], UNSET),  # Two shards.
    ],
)
def test_requests_go_to_the_latest_leader(reports: list[str], expected: Any) -> None:
    assert route_four_requests("leader", reports) == [expected] * 4


def test_clients_are_divided_among_the_followers() -> None:
    reports = ["n1 follower 1", "n2 follower 1", "n3 follower 1", "n2 leader 2"]
    assert sorted(route_four_requests("follower", reports)) == ["n1", "n1", "n3", "n3"]


def test_request_that_names_a_node_keeps_it() -> None:
    assert route_four_requests("n1", []) == ["n1"] * 4
    assert route_four_requests("n1", [], invoke("read", node="n3")) == ["n3"] * 4


def test_route_is_saved_only_if_it_is_set(tmp_path: Path) -> None:
    assert "route" not in dump_plan(load_plan(PLAN))
    plan = load_plan(PLAN | {"route": {"writes": "leader"}})
    (tmp_path / "x.yaml").write_text(dump_plan(plan))
    assert load_plan(tmp_path / "x.yaml").route == plan.route


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"route": {"reads": "followers"}}, "route.reads: .*did you mean 'follower'"),
        ({"route": {"writes": "n4"}}, "route.writes: expected a node or a role"),
        ({"system": "craq", "route": {"reads": "follower"}}, "route.reads: expected a node"),
        (
            {"system": "zookeeper", "workload": "zookeeper-lock", "route": {"writes": "leader"}},
            "route: .*lock cannot be moved",
        ),
        (
            {"system": "rabbitmq", "workload": "queue", "route": {"writes": "leader"}},
            "it reports no roles",
        ),
    ],
)
def test_invalid_route_is_rejected(changes: dict[str, Any], message: str) -> None:
    with pytest.raises(PlanError, match=message):
        load_plan(PLAN | changes)
