"""The values that a request can copy from the responses of stubs."""

from weaklink.harness.contracts.stub_calls import StubCall
from weaklink.harness.scenario.origins import list_issued_values


def test_only_new_values_that_are_no_echo_count_as_issued() -> None:
    calls = [
        StubCall(
            service="payments",
            method="POST",
            path="/charges",
            json={"order": order},
            status=201,
            response={"id": f"ch_{order}", "order": order, "state": "paid"},
        )
        for order in (1, 2)
    ]
    assert list_issued_values(calls, 1) == {"ch_2": {"the response.id of payments"}}
