"""Only the copy of a node that a fault failed to add back is exempt from the checks."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history, keyed_op
from weaklink.harness.build.build import assemble_test, load_plan
from weaklink.harness.check.check_suite import CheckSuite
from weaklink.harness.check.run_gaps import find_unchecked_replicas
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.state_machine import make_node_state
from weaklink.nemesis.recorded.absent_nodes import omit_unrestored_replicas

NODES = ("n1", "n2", "n3")


def remove_n3(*, rejoins: bool) -> list[Any]:
    rows: list[Any] = []
    for at, f, absent in ((100, "shrink", ["n3"]), (200, "grow", [] if rejoins else ["n3"])):
        report = {"fault": "membership", "state": "skipped", "absent": absent}
        rows.append((at, "nemesis", "info", f, {"package": "membership"}))
        rows.append((at + 1, "nemesis", "info", f, report))
    return rows


def read_copy(at: int, node: str, elements: list[int]) -> list[Any]:
    fields = {"key": 1, "node": node}
    process = NODES.index(node)
    return [
        (at, process, "invoke", "elements", None, fields),
        (at + 1, process, "ok", "elements", elements, fields),
    ]


@pytest.mark.parametrize(
    ("empty_nodes", "rejoins", "fails"),
    [({"n3"}, False, False), ({"n3"}, True, True), ({"n2", "n3"}, False, True)],
)
def test_only_members_must_have_the_data(empty_nodes: set[str], rejoins: bool, fails: bool) -> None:
    copies = {node: [] if node in empty_nodes else [7] for node in NODES}
    reads = [read_copy(at, node, copies[node]) for node in NODES for at in (60_000, 90_000)]
    ops = build_history(keyed_op(0, 1, 0, "add", 7, 7), remove_n3(rejoins=rejoins), *reads).ops
    states = {node: make_node_state([], copies[node]) for node in NODES}
    history = History(ops, node_states=states)
    checkers = assemble_test(
        load_plan({"system": "nats", "driver": "live", "workload": "set"})
    ).checkers
    results = CheckSuite(checkers, history).results
    for name in ("lost-writes", "convergence"):
        assert (results[name].verdict == "invalid") == fails
    assert bool(list(find_unchecked_replicas(history))) != rejoins


def test_earlier_reads_and_ordinary_requests_are_still_checked() -> None:
    ordinary = keyed_op(300, 301, 0, "elements", None, [], node="n3")
    history = build_history(read_copy(50, "n3", []), remove_n3(rejoins=False), ordinary)
    assert list(omit_unrestored_replicas(history).ops) == list(history.ops)
