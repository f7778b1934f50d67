"""Judging: histories against models, and runs as a whole. Other projects import `weaklink`.

`REGISTRY` has the checkers that need no model, by the name that a plan gives them: each one's
class, "module:class", which is imported only when used.
"""

from __future__ import annotations

if __name__ != "weaklink.checker":  # found at a checkout's root: it would be a second copy
    raise ModuleNotFoundError("checker is imported as weaklink.checker", name="checker")

REGISTRY: dict[str, str] = {
    "stats": "weaklink.checker.run.stats:StatsChecker",
    "availability": "weaklink.checker.run.availability:AvailabilityChecker",
    "bounded-staleness": "weaklink.checker.bounded_staleness:BoundedStalenessChecker",
    "convergence": "weaklink.checker.run.convergence:ConvergenceChecker",
    "faults-applied": "weaklink.checker.run.faults_applied:FaultsAppliedChecker",
    "revisions": "weaklink.checker.etcd.unique_revisions:UniqueRevisionChecker",
    "transactions": "weaklink.checker.transactions:TransactionChecker",
    "zookeeper": "weaklink.checker.zookeeper:ZooKeeperChecker",
}
