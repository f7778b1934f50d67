"""The ledger's outcomes and outages, against the schedule from which a history was generated."""

from __future__ import annotations

from random import Random
from typing import Any

from tests.support.builders.histories import build_history
from tests.support.seeds import Seeds
from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.analysis.outages import find_longest_outage, list_measured_requests
from weaklink.harness.base.durations import MS
from weaklink.harness.clients.served import Outcome

NODES = ("n1", "n2", "n3")
STEP_MS = 10
CYCLE_MS = STEP_MS * len(NODES)  # Each node gets one request in this time.


def test_refusal_is_an_error_exactly_while_there_is_no_leader(seeds: Seeds) -> None:
    for seed in seeds(20):
        rng = Random(seed)
        election = range(rng.randrange(200, 500), rng.randrange(700, 1500))
        old_leader, new_leader = rng.choices(NODES, k=2)
        rows: list[Any] = []
        for turn, at in enumerate(range(0, 2000, STEP_MS)):
            node = NODES[turn % len(NODES)]
            leader = old_leader if at < election.start else new_leader
            completion: Any = (at + 1, 0, "fail", "write", at, {"error": "not-leader"})
            if node == leader and at not in election:
                completion = (at + 1, 0, "ok", "write", at)
            rows.append([(at, 0, "invoke", "write", at, {"node": node}), completion])
        history = build_history(*rows)

        for request in get_ledger(history).requests:
            at = request.start // MS
            is_at_edge = min(abs(at - election.start), abs(at - election.stop)) <= CYCLE_MS
            if not (request.call.is_ok or is_at_edge):
                assert request.outcome is (Outcome.ERROR if at in election else Outcome.REFUSED)
        _, outage = find_longest_outage(list_measured_requests(history), [])
        assert abs(outage.length // MS - len(election)) <= 2 * CYCLE_MS
