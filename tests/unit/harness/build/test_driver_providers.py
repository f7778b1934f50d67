"""Plans that need a driver of an optional package."""

import pytest

from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.driver_providers import DRIVER_PROVIDERS


def test_missing_driver_is_the_only_error_of_a_plan(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DRIVER_PROVIDERS, "import_paths", {})
    plan = {"system": "redis", "nodes": 1, "workload": "register", "nemesis": "kill"}

    load_plan({**plan, "driver": "live"})
    with pytest.raises(PlanError, match="needs the driver process-sim") as raised:
        load_plan({**plan, "driver": "sim"})
    assert len(raised.value.issues) == 1
