"""What YAML cannot express is rejected before the run, with a pointer to Python."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.apps.services.properties.language_limits import PYTHON_HINT
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_built_plan


def validate(query: dict[str, Any], note: str = "", **workload: Any) -> None:
    operations = {
        "buy": {"post": "/", "json": {"id": "{unique}", "price": "{1..5}", "note": note}},
        "refund": {"delete": "/{id=buy.id}"},
    }
    load_built_plan(
        {
            "system": {"command": ["python3", "api.py", "{client}"]},
            "workload": {"operations": operations, **workload},
            "properties": [{"name": "p", "eventually": {"get": "/", "expect": 0, **query}}],
        }
    )


@pytest.mark.parametrize("url", ["/", "/{buy.id}"])
@pytest.mark.parametrize(
    "expect",
    [
        "{buy.price.sum}",
        "{sum(buy.price)}",
        "{buy.price | sum}",
        "{buy.sum}",
        "{buy.count - refund.count}",
        "{buy.count} - {refund.count}",
        "{buy.price} * 2",
        "sum(buy.price)",
        ["{refund.id}"],
        "{total}",
        {"sum": "{buy.price}"},
        {"max": "{buy.count}"},
        {"equals": {"total": "{2 * buy.price}"}},
        {"contains_each": "{buy.id}", "except": "{refund.id}"},
    ],
)
def test_computed_expectation_is_rejected(url: str, expect: Any) -> None:
    with pytest.raises(PlanError) as raised:
        validate({"get": url, "expect": expect})
    for issue in raised.value.issues:
        assert issue.path.startswith("properties.0.eventually.expect")
        assert issue.message.count(PYTHON_HINT) == 1


@pytest.mark.parametrize("note", ["{price * 2}", "{unique+1}", "{-price.total}", "{refund.id.x}"])
def test_computed_value_in_request_is_rejected(note: str) -> None:
    with pytest.raises(PlanError) as raised:
        validate({}, note)
    assert [issue.path for issue in raised.value.issues] == ["workload.operations.buy.json.note"]


@pytest.mark.parametrize("note", ["{{price * 2}}", "{ buy { id price } }", "{ buy(x) }", "{id}-1"])
def test_other_text_in_braces_is_accepted(note: str) -> None:
    validate({"get": "/{buy.id}", "expect": "{buy.id}-{buy.price}"}, note)


@pytest.mark.parametrize("value", ["{unique}", "{buy.id}", "{login.token}", "{token}"])
def test_default_header_cannot_use_values_that_some_requests_lack(value: str) -> None:
    with pytest.raises(PlanError) as raised:
        validate({}, headers={"Key": value})
    assert [issue.path for issue in raised.value.issues] == ["workload.headers.Key"]
