"""Judging: histories against models, and runs as a whole. Other projects import `weaklink`.

`REGISTRY` has the checkers that need no model, by the name that a plan gives them: each one's
class, "module:class", which is imported only when used.
"""

from __future__ import annotations

if __name__ != "weaklink.checker":  # found at a checkout's root: it would be a second copy
    raise ModuleNotFoundError("checker is imported as weaklink.checker", name="checker")

REGISTRY: dict[str, str] = {
    "stats": "weaklink.checker.run.stats:Stats",
    "availability": "weaklink.checker.run.availability:Availability",
    "bounded-staleness": "weaklink.checker.bounded_staleness:BoundedStaleness",
    "convergence": "weaklink.checker.run.convergence:Convergence",
    "faults-applied": "weaklink.checker.run.faults:Faults",
    "revisions": "weaklink.checker.etcd.revisions:Revisions",
    "transactions": "weaklink.checker.transactions:Transactions",
    "zookeeper": "weaklink.checker.zookeeper:ZooKeeperGuarantee",
}
