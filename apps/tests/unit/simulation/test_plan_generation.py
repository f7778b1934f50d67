"""The faults that the fuzzer generates for simulated services."""

from __future__ import annotations

import pytest

from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.search.random_plans import generate_plan


@pytest.mark.slow
def test_service_faults_name_their_service_and_use_no_role_triggers() -> None:
    base = [load_plan(find_bundled_plan("fixed/saq"), ["driver=sim"])]
    faults = [fault for seed in range(80) for fault in generate_plan(base, seed).nemesis]
    triggers = [fault.options["trigger"] for fault in faults if "trigger" in fault.options]
    assert triggers
    assert not [trigger for trigger in triggers if isinstance(trigger, str)]
    killed = {str(fault.options["targets"]).rstrip("1") for fault in faults if fault.name == "kill"}
    assert killed - {"trigger-node"} == {"api", "db", "worker"}
