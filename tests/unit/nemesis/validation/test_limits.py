"""Faults beyond the declared limits get a note, and only they excuse a system from recovering."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.build.build import load_built_plan
from weaklink.nemesis.validation.limits import warn_untolerated_faults

SILENT_WIPE = {"fault": "kill", "silent_wipe": True}


@pytest.mark.parametrize(
    ("system", "fault", "expected"),
    [
        ("raft", SILENT_WIPE, False),
        ("raft", SILENT_WIPE | {"targets": {"one_of": ["leader", "n2"]}}, False),
        ("raft", SILENT_WIPE | {"targets": {"together": ["leader", "n2"]}}, True),
        ("raft", SILENT_WIPE | {"targets": "majority"}, True),
        ("raft", {"fault": "kill", "wipe": True, "targets": "all"}, False),
        ("raft", {"fault": "corrupt", "last": True}, True),
        ("craq", SILENT_WIPE | {"targets": "head"}, False),
        ("craq", SILENT_WIPE | {"targets": "manager"}, True),
        ("toy", SILENT_WIPE, True),
    ],
)
def test_data_loss_beyond_the_declared_limit(
    system: str, fault: dict[str, Any], expected: bool
) -> None:
    built = load_built_plan({"system": system, "workload": "register", "nemesis": [fault]})
    assert built.may_destroy_data == expected


@pytest.mark.parametrize(
    ("system", "fault", "count"),
    [
        ("raft", {"fault": "bump-clock"}, 0),
        ({"name": "raft", "read_mode": "lease"}, {"fault": "bump-clock"}, 1),
        ("craq", {"fault": "bump-clock"}, 1),
        ("craq", {"fault": "bump-clock", "delta": "-10ms"}, 0),
        ("craq", {"fault": "strobe-clock"}, 1),
        ("raft", SILENT_WIPE | {"targets": "all"}, 1),
    ],
)
def test_untolerated_fault_gets_a_note(system: Any, fault: dict[str, Any], count: int) -> None:
    built = load_built_plan({"system": system, "workload": "register", "nemesis": [fault]})
    assert len(list(warn_untolerated_faults(built.plan, built.system))) == count
