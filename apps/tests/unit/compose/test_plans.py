"""What a plan for a Compose file may contain."""

from __future__ import annotations

from pathlib import Path

import pytest

from apps.tests.support.compose_files import require_compose
from tests.unit.harness.plan.test_parser import SCALAR_SPELLINGS, read_plan_text
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.nemesis.catalog import CORRUPT_FILE


def test_container_is_rejected(tmp_path: Path) -> None:
    require_compose()
    file = tmp_path / "compose.yaml"
    file.write_text("services: {api: {image: api, ports: ['80']}}")
    plan = {
        "system": {"compose": str(file)},
        "workload": {"operations": {"look": {"get": "/"}}},
        "nemesis": [{"fault": CORRUPT_FILE.name, "targets": "api", "allow_outage": True}],
    }
    with pytest.raises(PlanError, match="a container has no data directory"):
        load_plan(plan)


@pytest.mark.parametrize("text", SCALAR_SPELLINGS)
def test_variables_keep_their_spelling(tmp_path: Path, text: str) -> None:
    services = f"services: {{api: {{environment: {{A: {text}}}}}}}"
    system = f"compose: c.yaml, variables: {{A: {text}}}, {services}"
    plan = read_plan_text(tmp_path, f"system: {{{system}}}\nworkload: register")
    assert plan.system.options["services"]["api"]["environment"] == {"A": text}
    assert plan.system.options["variables"] == {"A": text}
