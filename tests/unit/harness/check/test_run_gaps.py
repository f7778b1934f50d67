"""The gaps that belong to no single checker."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, ok_op
from tests.unit.checker.run.test_faults_applied import partition_events
from weaklink.harness.build.build import load_plan
from weaklink.harness.check.run_gaps import find_skipped_checks, find_unchecked_reads
from weaklink.harness.plan.schema import ComponentSpec

PLAN = {"system": "toy", "workload": "register"}


@pytest.mark.parametrize(
    ("system", "at_ms", "is_gap"),
    [
        ("etcd", 50, True),
        ("etcd", 150, False),
        ("etcd", 1_000, False),
        ("etcd", 9_000, True),
        ("program", 150, False),
        ("program", 1_000, True),
    ],
)
def test_unparsed_read_is_a_gap_unless_a_fault_explains_it(
    system: str, at_ms: int, is_gap: bool
) -> None:
    read = [
        (at_ms, 0, "invoke", "read", None),
        (at_ms + 1, 0, "fail", "read", None, {"error": ["malformed-response", "no value"]}),
    ]
    history = build_history(ok_op(0, 1, 0, "read", 1), partition_events(100, 200, dropped=1), read)
    plan = replace(load_plan(PLAN), system=ComponentSpec(system, {}))
    assert any(find_unchecked_reads(plan, history)) == is_gap


def test_check_without_data_is_a_gap_only_if_the_plan_names_it() -> None:
    named = load_plan({**PLAN, "checkers": ["convergence"]})
    assert [gap.code for gap in find_skipped_checks(named, ())] == ["check-skipped"]
    assert not any(find_skipped_checks(named, ["convergence"]))
    assert not any(find_skipped_checks(load_plan(PLAN), ()))
