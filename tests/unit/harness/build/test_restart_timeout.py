"""A restarted program gets time to load its data, unless the plan or an earlier wait limits it."""

from __future__ import annotations

import pytest

from tests.support.fakes.queueing_server import make_plan
from weaklink.harness.build.assembler import RunAssembler
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.interfaces.service_check import START_TIMEOUT


@pytest.mark.parametrize(
    ("system_keys", "plan_keys", "expected"),
    [
        ({}, {}, START_TIMEOUT),
        ({}, {"short_waits": {"recovery": "2s", "errors": ["timeout"]}}, START_TIMEOUT),
        ({}, {"short_waits": {"errors": ["node-start-timeout"]}}, 0),
        ({}, {"recovery_time": "10s"}, 0),
        ({"startup_timeout": "30s"}, {}, 0),
    ],
)
def test_restart_timeout(system_keys, plan_keys, expected):
    plan = make_plan(**plan_keys)
    plan["system"] |= system_keys
    built = load_built_plan(plan)
    assert RunAssembler(built.plan).build_driver_config(built).restart_timeout == expected
