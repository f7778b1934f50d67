"""Only a data loss that the system does not tolerate excuses it from recovering."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.runner.build import load_built_plan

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
