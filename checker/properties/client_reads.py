"""Select the reads that must be up to date."""

from __future__ import annotations

from msgspec import UNSET

from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.service_check import RunStage


def find_replica_inspections(history: History) -> frozenset[int]:
    """Return the indices of the requests that Weaklink itself addressed to one node.

    The final reads are such requests. A database may answer them from a standby that no ordinary
    client reads from, so they need not be up to date. The workload's own requests always must be.
    """
    stages = [stage for stage in RunStage if stage is not RunStage.WORKLOAD]
    invocations = (request.call.invoke for request in get_ledger(history).select(*stages))
    return frozenset(op.index for op in invocations if op.node is not UNSET)
