"""A campaign has a gap if a custom operation never succeeded."""

from __future__ import annotations

import pytest

from tests.unit.harness.search.test_campaign_gaps import make_run_with_data
from weaklink.harness.build.build import load_plan
from weaklink.harness.search.campaign_gaps import CampaignEvidence


@pytest.mark.parametrize(("options", "is_gap"), [({}, True), ({"min_ok_ops": 0}, False)])
def test_custom_operation_must_succeed_unless_it_is_optional(
    options: dict[str, int], is_gap: bool
) -> None:
    base = load_plan(
        {
            "system": {"command": ["python", "-m", "http.server", "{client}"]},
            "workload": {"operations": {"buy": {"post": "/orders", **options}}},
        }
    )
    evidence = CampaignEvidence()
    evidence.add(base, make_run_with_data("stats", {"by_f": {"buy": {"fail": 50}}}))
    codes = [gap.code for gap in evidence.find_gaps()]
    assert codes == (["operation-not-tested"] if is_gap else [])
