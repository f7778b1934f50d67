"""The checkers that a plan can name."""

from __future__ import annotations

from weaklink import checker
from weaklink.harness.base.plugins import import_object


def test_the_registry_has_the_checkers_that_need_no_model() -> None:
    assert sorted(checker.REGISTRY) == [
        "availability",
        "bounded-staleness",
        "convergence",
        "faults-applied",
        "revisions",
        "stats",
        "transactions",
        "zookeeper",
    ]
    assert all(
        import_object(import_path)().name == name for name, import_path in checker.REGISTRY.items()
    )
