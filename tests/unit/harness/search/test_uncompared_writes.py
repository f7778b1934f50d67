"""A write to durable data that no snapshot includes is a gap."""

import pytest

from weaklink.harness.contracts.scenarios import StoreCoverage
from weaklink.harness.contracts.steps import DISK, Step, StepEvent, StepKind
from weaklink.harness.sweep.databases import is_proxy
from weaklink.harness.sweep.model import (
    find_alternating_services,
    find_opaque_writes,
    find_uncompared_writes,
)


@pytest.mark.parametrize(
    ("store", "label", "is_gap"),
    [
        ("ledger", "DECRBY", True),
        ("cache", "SET", False),
    ],
)
def test_only_a_write_to_unseen_data_is_a_gap(store: str, label: str, is_gap: bool) -> None:
    stores = StoreCoverage(unnamed=("ledger",))
    assert any(find_uncompared_writes([Step("api", store, label)], stores)) == is_gap


@pytest.mark.parametrize(
    ("target", "kind", "is_gap"),
    [
        ("db", StepKind.WRITE, False),
        ("db", StepKind.READ, True),
        ("files", StepKind.WRITE, True),
        (DISK, StepKind.WRITE, True),
    ],
)
def test_service_without_observed_data_must_write_to_another(
    target: str, kind: StepKind, is_gap: bool
) -> None:
    upload = StepEvent(Step("api", "files", "PUT /a"), StepKind.WRITE, 1, protocol="http")
    events = [upload, StepEvent(Step("files", target, "a request"), kind, 1)]
    stores = StoreCoverage(opaque=("files",))
    assert any(find_opaque_writes([upload.step], events, stores)) == is_gap
    assert not any(find_opaque_writes([upload.step], events, StoreCoverage()))


@pytest.mark.parametrize("table", ["orders", "audit"])
def test_database_that_writes_to_another_is_no_proxy(table: str) -> None:
    steps = [Step("api", "a", "INSERT INTO orders"), Step("a", "b", f"INSERT INTO {table}")]
    assert is_proxy("a", [StepEvent(it, StepKind.WRITE, 1) for it in steps]) == (table == "orders")


@pytest.mark.parametrize(("reader", "is_gap"), [("ledger", True), ("worker", False)])
def test_private_cache_does_not_explain_a_write(reader: str, is_gap: bool) -> None:
    events = [
        StepEvent(call := Step("api", "ledger", "POST /"), StepKind.WRITE, 1, protocol="http"),
        StepEvent(Step("ledger", "redis", "SET"), StepKind.WRITE, 1, protocol="redis"),
        StepEvent(Step(reader, "redis", "GET"), StepKind.READ, 1, protocol="redis"),
    ]
    assert any(find_opaque_writes([call], events, StoreCoverage(opaque=("ledger",)))) == is_gap


def test_services_that_take_turns_are_found_but_occasional_work_is_not() -> None:
    turns = ("green", "blue", "green")
    assert find_alternating_services([{Step("lb", it, "POST /")} for it in turns]) == [*turns[1:]]
    assert find_alternating_services([{Step(it, "db", "COMMIT")} for it in turns]) == [*turns[1:]]
    usual = {Step("api", "db", "COMMIT")}
    assert not find_alternating_services([usual, {*usual, Step("cron", "db", "COMMIT")}, usual])
