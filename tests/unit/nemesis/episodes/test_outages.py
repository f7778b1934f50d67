"""Only a majority that is running can fail to take over."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from tests.support.fakes.queueing_server import make_plan
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.interfaces.service_check import ServiceReport
from weaklink.nemesis.episodes.observer import ServiceObserver
from weaklink.nemesis.episodes.outages import Outages
from weaklink.nemesis.recorded.episodes import FailoverOutcome


@pytest.mark.parametrize(
    ("lost_nodes", "outcome"),
    [
        (set(), FailoverOutcome.UNSERVED),
        ({"n1"}, FailoverOutcome.UNSERVED),
        ({"n2"}, FailoverOutcome.NOT_EXPECTED),
    ],
)
def test_no_failover_is_expected_of_nodes_that_have_crashed(lost_nodes, outcome):
    built = load_built_plan(make_plan())
    observer = ServiceObserver(ServiceReport(rule="sequence", homes=built.nodes))
    observer.lost_nodes = lost_nodes
    waits_in_vain = SimpleNamespace(until=lambda condition, timeout: iter(()))
    clock = SimpleNamespace(now=0)
    outages = Outages(built.plan, built.system, clock, observer, None, waits_in_vain, lambda: False)
    with pytest.raises(StopIteration) as end:
        next(outages.await_failover({"n1"}, ()))
    assert end.value.value.outcome is outcome
