"""Tests for when a replica may serve eventual and bounded-staleness reads locally."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from bench.bugs.craq import VARIANTS
from tests.support.builders.craq_chains import ManualChain, single_chain_layout
from weaklink.harness.base.durations import MS
from weaklink.harness.base.options import convert_options
from weaklink.harness.base.rng import random_stream
from weaklink.systems.craq.cluster_config import ChainConfig, CraqLimits
from weaklink.systems.craq.message import Ack, NotReady, Redirect, Reply, Update, VersionQuery
from weaklink.systems.craq.read_path import StalenessBound
from weaklink.systems.craq.system import Craq, CraqOptions

EVENTUAL = StalenessBound()
# This is 454 ms on a node's clock, which may run 10% slow.
HALF_SECOND_BOUND = StalenessBound(time=500 * MS)
LEASE_EXPIRY = 601 * MS  # When the initial leases of a ManualChain expire.


def chain_with_one_write(tolerance: StalenessBound) -> ManualChain:
    """Return a chain in which "k" has the committed value "a"."""
    chain = ManualChain(tolerance=tolerance)
    chain.write("a", client="w1")
    chain.deliver_all()
    chain.client_replies.clear()
    return chain


def write_uncommitted(chain: ManualChain, *values: str) -> None:
    """Replicate writes to every node except the tail, so that they stay uncommitted."""
    for i, value in enumerate(values):
        chain.write(value, client=f"w{value}{i}")
    chain.deliver_all(lambda source, to, message: isinstance(message, Update) and to != "n3")
    chain.drop_all()


def read(chain: ManualChain, node_id: str = "n2", epoch: int | None = None) -> Any:
    """Send a read to a node, and return the immediate reply, or None if there is none."""
    chain.client_replies.clear()
    chain.send_request("read", node=node_id, client="r", epoch=epoch)
    return chain.client_replies[0][1] if chain.client_replies else None


MAX_CATCH_UP_ENTRIES = CraqLimits().catch_up_entries
MAX_JOIN_LAG = CraqLimits().join_lag
REPLY_A = Reply(1, 1, "", "a", 1)


@pytest.mark.parametrize("name", ["n1", "n2", "n3"])
def test_eventual_read_needs_no_lease_or_version_query(name: str) -> None:
    chain = chain_with_one_write(EVENTUAL)
    write_uncommitted(chain, "b")
    chain.now += 100_000 * MS
    assert read(chain, name) == REPLY_A
    assert chain.in_flight == []


def test_eventual_read_is_served_by_node_with_older_epoch() -> None:
    assert read(chain_with_one_write(EVENTUAL), epoch=7) == REPLY_A


def test_evicted_node_rejects_eventual_read() -> None:
    """An evicted node may have to discard its log, so its reads could go back in time."""
    chain = chain_with_one_write(EVENTUAL)
    chain.grant_config(ChainConfig(2, ("n1", "n3")))
    assert read(chain) == NotReady(1, 2)


def test_client_with_older_epoch_is_redirected() -> None:
    assert read(chain_with_one_write(EVENTUAL), epoch=0) == Redirect(
        1, single_chain_layout(ChainConfig(1, ("n1", "n2", "n3")))
    )


def test_eventual_reads_are_monotonic_across_restart() -> None:
    chain = chain_with_one_write(EVENTUAL)
    assert read(chain) == REPLY_A
    chain.now += 1 * MS
    chain.start_node("n2")
    chain.grant_config(ChainConfig(1, chain.names), "n2", lease=False)
    assert chain["n2"].store.committed_seq == 0  # The persisted commit position lags.
    assert read(chain) == NotReady(1, 1)
    chain.tick("n1", "n2")
    chain.deliver_all()
    chain.now += 200 * MS
    chain.tick("n2")
    chain.deliver_all()
    assert read(chain) == REPLY_A


def test_clean_key_is_served_within_bound_after_lease_expires() -> None:
    chain = chain_with_one_write(HALF_SECOND_BOUND)
    chain.now = LEASE_EXPIRY + 454 * MS
    assert read(chain) == REPLY_A
    chain.now = LEASE_EXPIRY + 455 * MS
    assert read(chain) == NotReady(1, 1)


def test_dirty_key_is_served_within_bound_after_new_version_arrives() -> None:
    chain = chain_with_one_write(HALF_SECOND_BOUND)
    write_uncommitted(chain, "b")
    chain.now += 454 * MS
    assert read(chain) == REPLY_A
    chain.now += 1 * MS
    assert read(chain) is None
    assert [type(message) for _, _, message in chain.in_flight] == [VersionQuery]


def test_bound_counts_from_oldest_uncommitted_version() -> None:
    chain = chain_with_one_write(HALF_SECOND_BOUND)
    write_uncommitted(chain, "b")
    chain.now += 300 * MS
    write_uncommitted(chain, "c")
    chain.now += 200 * MS
    assert read(chain, "n1") is None


def test_evicted_node_rejects_bounded_read() -> None:
    chain = chain_with_one_write(HALF_SECOND_BOUND)
    chain.grant_config(ChainConfig(2, ("n1", "n3")))
    assert read(chain) == NotReady(1, 2)


def test_eventual_reads_are_monotonic_when_node_rejoins_with_new_log() -> None:
    """The node served one of the latest versions before it lost its log.

    When it rejoins, it receives those versions before it learns that they are committed.
    """
    chain = ManualChain(tolerance=EVENTUAL)
    for i in range(MAX_CATCH_UP_ENTRIES + MAX_JOIN_LAG // 2):
        chain.write("a", client="w1", id=i + 1)
        chain.deliver_all()
    newest = replace(REPLY_A, version=MAX_CATCH_UP_ENTRIES + MAX_JOIN_LAG // 2)
    assert read(chain, "n1") == newest
    chain.disks["n1"] = []
    chain.start_node("n1")
    chain.grant_config(ChainConfig(2, ("n2", "n3")))
    chain.deliver_all()
    assert (
        chain["n1"].store.last_seq == MAX_CATCH_UP_ENTRIES
        and chain["n1"].catch_up.caught_up_epoch == 2
    )
    chain.now += 1 * MS
    chain.grant_config(ChainConfig(3, ("n2", "n1", "n3"), "n1"))
    chain.deliver_all(lambda source, to, message: {source, to} == {"n2", "n1"})
    assert chain["n1"].is_synced and chain["n1"].store.committed_seq == MAX_CATCH_UP_ENTRIES
    assert read(chain, "n1") is None
    chain.deliver_all()
    assert chain.client_replies[0][1] == replace(newest, epoch=3, asked_tail=True)


def test_node_that_never_had_a_lease_rejects_bounded_read() -> None:
    chain = chain_with_one_write(HALF_SECOND_BOUND)
    chain.now += 1 * MS
    chain.start_node("n2")
    chain.grant_config(ChainConfig(1, chain.names), "n2", lease=False)
    assert read(chain) == NotReady(1, 1)


def test_joining_node_does_not_treat_copied_versions_as_recent() -> None:
    """The copied version was committed without this node, at a time that it cannot know."""
    chain = chain_with_one_write(HALF_SECOND_BOUND)
    chain.grant_config(ChainConfig(2, ("n1", "n3")))
    chain.write("b", client="wb")
    chain.deliver_all()
    chain.now += 400 * MS
    chain.grant_config(ChainConfig(3, ("n1", "n2", "n3"), "n2"))
    chain.deliver_all(lambda source, to, message: "n3" not in (source, to))
    node = chain["n2"]
    assert node.is_synced and node.store.versions_for("k").dirty == {2: "b"}
    assert read(chain, epoch=3) is None


@pytest.mark.parametrize(("values", "expected"), [("b", REPLY_A), ("bc", REPLY_A), ("bcd", None)])
def test_dirty_key_is_served_within_version_bound(values: str, expected: Any) -> None:
    chain = chain_with_one_write(StalenessBound(versions=2))
    write_uncommitted(chain, *values)
    assert read(chain) == expected


def test_version_bounded_read_requires_a_lease() -> None:
    chain = chain_with_one_write(StalenessBound(versions=2))
    chain.now = LEASE_EXPIRY + 1 * MS
    assert read(chain) == NotReady(1, 1)


def test_node_never_serves_version_older_than_one_the_tail_reported() -> None:
    chain = chain_with_one_write(StalenessBound(versions=1))
    for value in ("b", "c"):
        chain.write(value, client=f"w{value}")
    chain.deliver_all(lambda source, to, message: isinstance(message, Update))
    chain.drop_all()  # n2 receives no acknowledgment, so it is two versions behind.
    assert read(chain) is None
    chain.deliver_all()
    assert chain.client_replies == [("r", Reply(1, 1, "", "c", 3, asked_tail=True))]
    chain.deliver("n2", Ack(1, 2, 3), "n3")  # Now n2 is one version behind.
    chain.drop_all()
    assert read(chain) is None


def test_time_and_version_bounds_both_apply() -> None:
    chain = chain_with_one_write(StalenessBound(time=500 * MS, versions=1))
    write_uncommitted(chain, "b")
    assert read(chain) == REPLY_A
    chain.now += 460 * MS
    assert read(chain) is None


def test_seeded_bug_ignores_staleness_bound() -> None:
    system = VARIANTS["bound-ignored"].apply(
        Craq(3, CraqOptions(read_mode="bounded", bound=500 * MS))
    )
    node = system.node("n2", random_stream(1, "n2"))
    assert node.read_path.staleness.is_within_bound(None, 0, -(10**18), 10**18)


def test_read_modes_are_options_of_the_system() -> None:
    options = {"read_mode": "bounded", "bound": "200ms", "bound_versions": 0}
    assert Craq(3, convert_options(CraqOptions, options)).staleness_bound == StalenessBound(
        200 * MS, 0
    )
