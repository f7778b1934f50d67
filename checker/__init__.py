"""Checkers for histories and for whole runs. Other projects should import from `weaklink`.

`REGISTRY` lists the checkers that need no model. It maps the name used in a plan to a
"module:class" path, which is imported on first use.
"""

from __future__ import annotations

from weaklink.harness.base.kernels import install_extension_finder

# Importing it from the repository root would load a second copy.
if __name__ != "weaklink.checker":
    raise ModuleNotFoundError("checker is imported as weaklink.checker", name="checker")

install_extension_finder()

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
