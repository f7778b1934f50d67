"""Tests for the CRAQ client: routing, configuration discovery, retries and completions."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET

from tests.support.builders.craq_chains import single_chain_layout
from weaklink.harness.base.durations import MS
from weaklink.harness.base.options import convert_options
from weaklink.harness.base.rng import random_stream
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.state_machine import CompleteOp, Send
from weaklink.systems.craq.cluster_config import ChainConfig
from weaklink.systems.craq.message import NotReady, Redirect, Reply, Request
from weaklink.systems.craq.system import Craq, CraqOptions

CHAIN_CONFIG = ChainConfig(3, ("n3", "n1", "n2"))


class CraqClientFixture:
    """A client whose home node is n2. Records sent requests and the latest completion."""

    def __init__(self, **options: Any) -> None:
        self.client = Craq(3, convert_options(CraqOptions, options)).client(
            "c1", "n2", random_stream(1, "c1")
        )
        self.sent: list[tuple[str, Request]] = []
        self.completion: Op | None = None

    def apply_effects(self, effects: Any) -> None:
        for effect in effects:
            if isinstance(effect, Send):
                self.sent.append((effect.to, effect.message))
            elif isinstance(effect, CompleteOp):
                self.completion = effect.op

    def invoke(self, f: str, value: Any = None, **fields: Any) -> None:
        self.apply_effects(self.client.invoke(invoke(f, value, key="k", **fields), 0))

    def receive(self, source: str, message: Any) -> None:
        self.apply_effects(self.client.receive(source, message, 1 * MS))

    def fire_timer(self, now: int) -> None:
        self.apply_effects(self.client.on_timer("script", now))

    def learn_config(self) -> None:
        """Complete a read so that the client learns the configuration, then clear `sent`."""
        self.invoke("read")
        self.receive("n2", Redirect(1, single_chain_layout(CHAIN_CONFIG)))
        self.receive("n2", Reply(1, 3))
        self.sent.clear()


def test_first_request_goes_to_home_node_and_learns_the_configuration() -> None:
    client = CraqClientFixture()
    client.invoke("write", 5)
    client.receive("n2", Redirect(1, single_chain_layout(CHAIN_CONFIG)))
    assert client.sent == [
        ("n2", Request("c1", 1, 0, "write", "k", 5)),
        ("n3", Request("c1", 1, 3, "write", "k", 5)),
    ]


def test_read_goes_to_home_node() -> None:
    client = CraqClientFixture()
    client.learn_config()
    client.invoke("read")
    assert [to for to, _ in client.sent] == ["n2"]


def test_plain_chain_reads_at_the_tail() -> None:
    client = CraqClientFixture(apportioned=False)
    client.client.invoke(invoke("read", key="k"), 0)
    client.receive("n2", Redirect(1, single_chain_layout(ChainConfig(3, ("n3", "n2", "n1")))))
    assert [to for to, _ in client.sent] == ["n1"]


def test_reply_completes_op_with_node_and_position() -> None:
    client = CraqClientFixture()
    client.learn_config()
    client.invoke("read")
    client.receive("n2", Reply(2, 3, "", 7, 4))
    assert client.completion is not None
    op = client.completion
    assert (op.type, op.value, op.node, op.position) == ("ok", 7, "n2", 4)


def test_request_keeps_its_id_when_retried_on_another_node() -> None:
    client = CraqClientFixture()
    client.learn_config()
    client.invoke("write", 5)
    client.fire_timer(250 * MS)
    client.fire_timer(500 * MS)
    assert {request.id for _, request in client.sent} == {2}
    assert len({to for to, _ in client.sent}) > 1


def test_pinned_read_uses_only_its_node_and_fails_on_timeout() -> None:
    client = CraqClientFixture()
    client.learn_config()
    client.invoke("read", node="n1")
    for quarter in range(1, 5):
        client.fire_timer(quarter * 250 * MS)
    assert {to for to, _ in client.sent} == {"n1"}
    assert client.completion is not None and (client.completion.type, client.completion.error) == (
        "fail",
        "timeout",
    )


def test_write_of_unknown_outcome_is_info() -> None:
    client = CraqClientFixture()
    client.learn_config()
    client.invoke("write", 5)
    for quarter in range(1, 5):
        client.fire_timer(quarter * 250 * MS)
    assert client.completion is not None and (client.completion.type, client.completion.error) == (
        "info",
        "timeout",
    )


def test_node_that_is_not_ready_is_skipped() -> None:
    client = CraqClientFixture()
    client.learn_config()
    client.invoke("read")
    client.receive("n2", NotReady(2, 3))
    client.fire_timer(21 * MS)
    assert [to for to, _ in client.sent] == ["n2", "n3"]


@pytest.mark.parametrize(("error", "observed"), [("precondition-failed", 9), ("busy", None)])
def test_failed_cas_reports_observed_value_only_if_it_compared(
    error: str, observed: int | None
) -> None:
    client = CraqClientFixture()
    client.learn_config()
    client.invoke("cas", (1, 2))
    client.receive("n2", Reply(2, 3, error, observed, 4))
    assert client.completion is not None and (client.completion.type, client.completion.error) == (
        "fail",
        error,
    )
    assert (client.completion.observed or None) == observed


@pytest.mark.parametrize(
    ("f", "argument", "reply_value", "value"),
    [("append", 3, 3, 3), ("increment", 2, 42, 42), ("write", 5, None, 5)],
)
def test_update_completes_with_its_argument_or_its_result(
    f: str, argument: int, reply_value: int | None, value: int
) -> None:
    client = CraqClientFixture()
    client.learn_config()
    client.invoke(f, argument)
    client.receive("n3", Reply(2, 3, "", reply_value, 4))
    assert client.completion is not None
    assert (client.completion.type, client.completion.value, client.completion.position) == (
        "ok",
        value,
        4,
    )


def test_transaction_goes_to_head_and_completes_without_position() -> None:
    client = CraqClientFixture()
    client.learn_config()
    client.invoke("txn", [["r", "x", None], ["append", "x", 2]])
    reply_value = [["r", "x", [1]], ["append", "x", 2]]
    client.receive("n3", Reply(2, 3, "", reply_value))
    assert [to for to, _ in client.sent] == ["n3"]
    assert client.completion is not None
    assert (client.completion.value, client.completion.position) == (reply_value, UNSET)


def test_single_read_transaction_is_sent_as_a_read() -> None:
    client = CraqClientFixture()
    client.learn_config()
    client.invoke("txn", [["r", "x", None]])
    client.receive("n2", Reply(2, 3, "", [1], 4))
    assert client.sent == [("n2", Request("c1", 2, 3, "read", "x"))]
    assert client.completion is not None
    assert (client.completion.value, client.completion.position) == ([["r", "x", [1]]], UNSET)
