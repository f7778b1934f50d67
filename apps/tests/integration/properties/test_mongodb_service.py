"""MongoDB as the database of an application, with a property that queries it."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.live.retry_inconclusive import run_until_conclusive
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.schema import ComponentSpec

pytestmark = [pytest.mark.live, pytest.mark.needs("system: mongodb")]
PLAN = Path(__file__).parents[2] / "data" / "mongodb_shop" / "plan.yaml"


@pytest.fixture(autouse=True)
def enter_project(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(PLAN.parent)


def test_transactions_survive_a_kill(tmp_path: Path) -> None:
    assert run_until_conclusive(load_plan(PLAN), tmp_path).exit_code == 0


@pytest.mark.parametrize(
    ("bug", "label", "verdict"),
    [("1", "insert invoices", "invalid"), ("", "commitTransaction of insert orders", "valid")],
)
@pytest.mark.real
def test_refused_write_is_harmless_only_in_a_transaction(
    bug: str, label: str, verdict: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BUG", bug)
    step = {"sender": "api", "receiver": "db", "request": label}
    fault = ComponentSpec("step", {**step, "effect": "error", "error": "read-only", "count": 4})
    result = run_until_conclusive(replace(load_plan(PLAN), nemesis=(fault,)), tmp_path)
    assert result.results["faults-applied"].verdict == "valid"
    assert result.results["every_order_is_stored_with_an_invoice"].verdict == verdict
