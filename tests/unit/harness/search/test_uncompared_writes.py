"""A write to durable data that no snapshot includes is a gap."""

import pytest

from weaklink.harness.contracts.scenarios import StoreCoverage
from weaklink.harness.contracts.steps import Step
from weaklink.harness.search.scenario_model import find_uncompared_writes


@pytest.mark.parametrize(
    ("store", "label", "is_gap"),
    [
        ("db", "INSERT INTO shop.orders", False),
        ("db", "UPDATE events_*", False),
        ("db", "UPDATE wallets", True),
        ("other", "UPDATE wallets", False),
        ("ledger", "DECRBY", True),
        ("cache", "SET", False),
    ],
)
def test_only_a_write_to_unseen_data_is_a_gap(store: str, label: str, is_gap: bool) -> None:
    stores = StoreCoverage(visible={"db": ("Orders", "events_7")}, unnamed=("ledger",))
    assert any(find_uncompared_writes([Step("api", store, label)], stores)) == is_gap
