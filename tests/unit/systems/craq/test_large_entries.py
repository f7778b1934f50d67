"""A chain sends a large entry again only if it was lost, and not because it is slow."""

from __future__ import annotations

from typing import Any

from tests.support.builders.craq_chains import ManualChain
from weaklink.harness.base.durations import MS
from weaklink.systems.craq.cluster_config import ChainConfig
from weaklink.systems.craq.message import CatchUpReply, CatchUpRequest, LogSyncRequest, Update

LARGE = "x" * 50_000


def list_entries_in_flight(chain: ManualChain, kind: type = Update) -> list[list[int]]:
    """Return the sequence numbers in each undelivered message that has entries."""
    return [
        [entry.seq for entry in message.entries]
        for _, _, message in chain.in_flight
        if isinstance(message, kind) and message.entries
    ]


def lacks_entries(source: str, target: str, message: Any) -> bool:
    return not getattr(message, "entries", ())


def write_three(chain: ManualChain) -> None:
    for client in ("c1", "c2", "c3"):
        chain.write(LARGE, client=client)


def let_resend_timeout_pass(chain: ManualChain) -> None:
    chain.now += 160 * MS
    chain.tick("n1")


def test_entry_in_transit_is_not_sent_again() -> None:
    chain = ManualChain()
    chain.write(LARGE)
    let_resend_timeout_pass(chain)
    assert list_entries_in_flight(chain) == [[1]]
    chain.deliver_all(lambda source, target, message: source == "n1")
    chain.deliver_all(lambda source, target, message: target == "n1")
    assert [source for source, _, message in chain.in_flight if type(message) is Update] == ["n2"]


def test_lost_entries_are_sent_once_more_in_messages_of_bounded_size() -> None:
    chain = ManualChain()
    write_three(chain)
    chain.drop_all()
    let_resend_timeout_pass(chain)
    let_resend_timeout_pass(chain)
    chain.deliver_all(lacks_entries)
    assert list_entries_in_flight(chain) == [[1], [2], [3]]
    chain.deliver_all()
    assert len(chain.client_replies) == 3


def test_repeated_comparison_of_logs_does_not_repeat_the_entries() -> None:
    chain = ManualChain()
    write_three(chain)
    chain.deliver("n1", LogSyncRequest(1, chain["n2"].incarnation, ()), "n2")
    assert list_entries_in_flight(chain) == [[1], [2], [3]]


def test_restarted_successor_gets_the_entries_that_it_missed() -> None:
    chain = ManualChain()
    write_three(chain)
    chain.drop_all()
    chain.start_node("n2")
    chain.grant_config(ChainConfig(1, chain.names), "n2")
    chain.deliver_all()
    assert len(chain["n2"].store.log) == 3


def start_catching_up() -> ManualChain:
    """Return a chain in which the first batch is on its way to the spare n3."""
    chain = ManualChain()
    config = ChainConfig(2, ("n1", "n2"))
    chain.grant_config(config, "n1", "n2")
    chain.deliver_all()
    write_three(chain)
    chain.deliver_all()
    chain.grant_config(config, "n3")
    chain.deliver_all(lambda source, target, message: type(message) is CatchUpRequest)
    assert list_entries_in_flight(chain, CatchUpReply) == [[1]]
    return chain


def test_spare_that_asks_again_does_not_get_a_second_copy() -> None:
    chain = start_catching_up()
    chain.tick("n3")
    chain.deliver_all(lambda source, target, message: type(message) is CatchUpRequest)
    assert list_entries_in_flight(chain, CatchUpReply) == [[1]]


def test_spare_gets_a_batch_again_that_was_lost() -> None:
    chain = start_catching_up()
    chain.drop_all()
    for _ in range(2):
        chain.tick("n3")
        chain.deliver_all()
    assert len(chain["n3"].store.log) == 1
