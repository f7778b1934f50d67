"""A plan for a bug that `weaklink fuzz` found: a joining tail never received a lost backlog.

Any later write repairs the chain, so the plan lists its operations. It is not in plans/, because
such a list makes a poor base plan for fuzzing.
"""

from __future__ import annotations

import pytest

from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.build.build import load_plan
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan

PLAN = {
    "system": {"name": "craq", "apportioned": False, "managers": 1},
    "nodes": 2,
    "workload": {"name": "register", "keys": 1},
    "nemesis": [
        {"fault": "kill", "targets": "n2", "at": "1s", "duration": "3s"},
        {
            "fault": "packet",
            "links": [["n1", "n2"]],
            "loss": 0.4,
            "delay": "20ms",
            "at": "4s",
            "duration": "2s",
        },
    ],
    "ops": [
        *(  # The writes end at about the time at which n2 joins.
            {"at": f"{ms}ms", "client": i % 5, "f": "write", "key": 1, "value": ms}
            for i, ms in enumerate(range(3900, 4200, 25))
        ),
        {"at": "8s", "client": 0, "f": "read", "key": 1},
    ],
    "thresholds": {
        "min_ok_ops": 1,
        "reads_per_node": 0,
        "min_ok_ops_during_faults": 0,
        "all_faults_applied": False,
    },
    "time_limit": "9s",
}


@pytest.mark.parametrize("seed", range(24))  # Two of these showed the bug.
def test_tail_joins_an_idle_chain_over_a_lossy_link(seed: int) -> None:
    result = run_plan(load_plan(PLAN | {"seed": seed}), RunOptions(retention=Retention.NONE))
    assert result.exit_code == EXIT_OK, result.summary
