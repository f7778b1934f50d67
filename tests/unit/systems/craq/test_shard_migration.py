"""Tests for slot migration between chains: state transfer, and requests during a move."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.craq_chains import ManualChain
from weaklink.harness.base.durations import MS
from weaklink.harness.interfaces.state_machine import Send
from weaklink.systems.craq.cluster_config import NUM_SLOTS, initial_layout, key_to_slot
from weaklink.systems.craq.message import (
    ChainEntry,
    LeaseRequest,
    MigrationAck,
    MigrationChunk,
    NotReady,
    Redirect,
    Reply,
    SlotHandover,
    SlotTakeover,
    Update,
    VersionedWrite,
    VersionReply,
)
from weaklink.systems.craq.versioned_store import VersionedStore

INITIAL_LAYOUT = initial_layout(("n1", "n2", "n3", "n4"), num_chains=2)  # n1 n2 | n3 n4
# Moves all slots of the first chain.
MOVING_LAYOUT = INITIAL_LAYOUT.with_migration_started(0, NUM_SLOTS // 2, 1)
MOVE_ID = MOVING_LAYOUT.version
MOVED_LAYOUT = MOVING_LAYOUT.with_migration_finished()
# Keys owned by the first chain.
SOURCE_KEYS = [key for key in range(100) if key_to_slot(key) < NUM_SLOTS // 2]
KEY_A, KEY_B = SOURCE_KEYS[:2]
TARGET_KEY = next(key for key in range(100) if key_to_slot(key) >= NUM_SLOTS // 2)


class MigratingChains(ManualChain):
    """Two chains of two nodes each: (n1, n2) and (n3, n4)."""

    def __init__(self) -> None:
        super().__init__(4)
        for name in self.names:
            self.disks[name] = []
            self.now += 1 * MS
            self.start_node(name)
        self.grant_layout(INITIAL_LAYOUT)
        self.deliver_all()
        self.client_replies.clear()
        self.in_flight.clear()

    def commit_write(self, key: Any, value: Any, *, client: str = "c1", id: int = 1) -> None:
        """Write to the key's initial chain, and deliver all messages."""
        head = "n1" if key_to_slot(key) < NUM_SLOTS // 2 else "n3"
        self.send_request("write", value, node=head, client=client, id=id, key=key)
        self.deliver_all()

    def migrate(self) -> None:
        """Run the migration up to the point where the manager would finish it."""
        self.grant_layout(MOVING_LAYOUT)
        self.deliver_all()


def first_delivery(chains: MigratingChains) -> MigrationChunk:
    """Return the first chunk that the head of the source chain sends."""
    node = chains["n1"]
    assert MOVING_LAYOUT.migration is not None
    return node.migrator.make_chunk(MOVING_LAYOUT.migration, node.store.handovers[MOVE_ID], 1)


def test_keys_move_with_their_versions_and_values() -> None:
    chains = MigratingChains()
    chains.commit_write(KEY_A, "a", id=1)
    chains.commit_write(KEY_A, "b", id=2)
    chains.commit_write(KEY_B, "c", id=3)
    chains.migrate()
    for name in ("n3", "n4"):
        cells = chains[name].store.versions_by_key
        assert {key: (cells[key].version, cells[key].value) for key in (KEY_A, KEY_B)} == {
            KEY_A: (2, "b"), KEY_B: (1, "c"),
        }  # fmt: skip
    assert all(KEY_A not in chains[name].store.versions_by_key for name in ("n1", "n2"))


def start_large_move() -> MigratingChains:
    """Move three values of 30 KB, and stop when the first chunk is on its way."""
    chains = MigratingChains()
    for id, key in enumerate(SOURCE_KEYS[:3], 1):
        chains.commit_write(key, "x" * 30_000, id=id)
    chains.grant_layout(MOVING_LAYOUT)
    chains.deliver_all(lambda source, to, message: not isinstance(message, MigrationChunk))
    return chains


def list_chunks_in_flight(chains: MigratingChains) -> list[int]:
    """Return the number of keys in each chunk that has not been delivered."""
    messages = [message for _, _, message in chains.in_flight]
    return [len(message.writes) for message in messages if isinstance(message, MigrationChunk)]


def test_large_chunk_is_limited_in_size_and_not_repeated_while_it_is_slow() -> None:
    chains = start_large_move()
    chains.tick("n1")
    chains.tick("n1")
    assert list_chunks_in_flight(chains) == [2]
    # The replies to the probes behind the first chunk say nothing about the second.
    chains.deliver_all(lambda source, to, message: to == "n3")
    chains.deliver_all(lambda source, to, message: to == "n1")
    chains.tick("n1")
    assert list_chunks_in_flight(chains) == [1]
    chains.deliver_all()
    assert chains["n4"].migrator.finished_migration_id() == MOVE_ID
    chains.tick("n1")
    chains.deliver_all()
    chains.tick("n1")
    assert list_chunks_in_flight(chains) == []


def test_large_chunk_is_repeated_if_it_was_lost() -> None:
    chains = start_large_move()
    chains.in_flight.clear()
    for _ in range(2):
        chains.tick("n1")
        chains.deliver_all()
    assert chains["n4"].migrator.finished_migration_id() == MOVE_ID
    assert all(chains.clean_value("n4", key) == "x" * 30_000 for key in SOURCE_KEYS[:3])


def test_manager_is_notified_only_after_last_part_commits() -> None:
    chains = MigratingChains()
    chains.commit_write(KEY_A, "a")
    chains.pings.clear()
    chains.grant_layout(MOVING_LAYOUT)
    chains.deliver_all(lambda source, to, message: to != "n4")
    assert chains.pings == []
    # Hold back the acknowledgment from the target's tail.
    chains.deliver_all(lambda source, to, message: (source, to) != ("n4", "n3"))
    # Only the tail reports the finished migration.
    assert [ping.finished_migration for ping in chains.pings] == [MOVE_ID] * len(chains.pings) != []
    assert chains["n3"].migrator.finished_migration_id() == 0
    chains.deliver_all()
    assert chains["n3"].migrator.finished_migration_id() == MOVE_ID


def test_target_serves_moved_keys_after_layout_change() -> None:
    chains = MigratingChains()
    chains.commit_write(KEY_A, "a")
    chains.migrate()
    chains.grant_layout(MOVED_LAYOUT)
    chains.client_replies.clear()
    for name in ("n3", "n4"):
        chains.send_request("read", node=name, client="c2", key=KEY_A)
    assert chains.client_replies == [("c2", Reply(1, 2, "", "a", 1))] * 2
    chains.send_request("write", "b", node="n3", client="c2", id=2, key=KEY_A)
    chains.deliver_all()
    assert chains.client_replies[-1] == ("c2", Reply(2, 2, "", None, 2))


@pytest.mark.parametrize("name", ["n1", "n2"])
def test_source_redirects_clients_after_slots_move(name: str) -> None:
    chains = MigratingChains()
    chains.commit_write(KEY_A, "a")
    chains.migrate()
    chains.client_replies.clear()
    chains.send_request("read", node=name, client="c2", key=KEY_A)
    chains.send_request("write", "b", node=name, client="c3", key=KEY_A)
    chains.deliver_all()
    assert chains.client_replies == [("c2", NotReady(1, 1)), ("c3", NotReady(1, 1))]
    chains.grant_layout(MOVED_LAYOUT)
    chains.client_replies.clear()
    chains.send_request("read", node=name, client="c2", id=2, key=KEY_A)
    assert chains.client_replies == [("c2", Redirect(2, MOVED_LAYOUT))]


def test_unaffected_keys_are_served_during_move() -> None:
    chains = MigratingChains()
    chains.grant_layout(MOVING_LAYOUT)
    chains.commit_write(TARGET_KEY, "a", client="c5")
    chains.send_request("read", node="n4", client="c6", key=TARGET_KEY)
    assert [message.value for client, message in chains.client_replies if client == "c6"] == ["a"]


def test_replica_with_pending_handover_queries_tail_even_for_clean_key() -> None:
    chains = MigratingChains()
    chains.commit_write(KEY_A, "a")
    chains.client_replies.clear()
    chains.grant_layout(MOVING_LAYOUT, "n1")
    chains.send_request("read", node="n1", client="c2", key=KEY_A)
    assert chains.client_replies == []
    chains.deliver_all(lambda source, to, message: not isinstance(message, Update))
    # The tail has not committed the handover yet.
    assert chains.client_replies == [("c2", Reply(1, 1, "", "a", 1, asked_tail=True))]
    chains.send_request("read", node="n1", client="c2", id=2, key=KEY_A)
    chains.deliver_all()
    assert chains.client_replies[-1] == ("c2", NotReady(2, 1))


def test_nothing_is_delivered_before_the_handover_is_committed() -> None:
    chains = MigratingChains()
    chains.commit_write(KEY_A, "a")
    chains.grant_layout(MOVING_LAYOUT, "n1")
    chains.tick("n1")
    assert not [
        message for _, _, message in chains.in_flight if isinstance(message, MigrationChunk)
    ]


def test_head_rejects_updates_once_it_learns_of_the_move() -> None:
    chains = MigratingChains()
    chains.client_replies.clear()
    chains.grant_layout(MOVING_LAYOUT, "n1")
    chains.send_request("write", "a", node="n1", key=KEY_A)
    assert chains.client_replies == [("c1", NotReady(1, 1))]


def test_target_deduplicates_request_applied_at_source() -> None:
    chains = MigratingChains()
    chains.commit_write(KEY_A, "a", client="c1")
    chains.commit_write(KEY_A, "b", client="c2")
    chains.migrate()
    chains.grant_layout(MOVED_LAYOUT)
    chains.client_replies.clear()
    chains.send_request("write", "a", node="n3", client="c1", key=KEY_A)
    chains.deliver_all()
    assert chains.client_replies == [("c1", Reply(1, 2, "", None, 1))]
    assert chains.clean_value("n4", KEY_A) == "b"


def test_target_ignores_request_older_than_one_applied_at_source() -> None:
    chains = MigratingChains()
    chains.commit_write(TARGET_KEY, "a", client="c1", id=1)
    chains.commit_write(KEY_A, "b", client="c1", id=3)
    chains.migrate()
    chains.grant_layout(MOVED_LAYOUT)
    chains.send_request("write", "late", node="n3", client="c1", id=2, key=TARGET_KEY)
    chains.deliver_all()
    assert chains.clean_value("n4", TARGET_KEY) == "a"


def test_new_source_head_completes_the_handover() -> None:
    chains = MigratingChains()
    chains.commit_write(KEY_A, "a")
    chains.grant_layout(MOVING_LAYOUT, "n1")
    chains.drop_all()
    shrunk_layout = MOVING_LAYOUT.with_new_epoch(0, ("n2",))
    chains.grant_layout(shrunk_layout, "n2", "n3", "n4")
    chains.deliver_all()
    chains.tick("n2")
    chains.deliver_all()
    assert chains.clean_value("n4", KEY_A) == "a"


def test_new_target_head_receives_parts_lost_with_old_head() -> None:
    chains = MigratingChains()
    for node in chains.nodes.values():
        node.migrator.chunk_size = 1
    chains.commit_write(KEY_A, "a", client="c1")
    chains.commit_write(KEY_B, "b", client="c2")
    chains.grant_layout(MOVING_LAYOUT)
    chains.deliver_all(lambda source, to, message: (source, to) != ("n3", "n4"))
    assert chains["n3"].migrator.count_received_chunks(MOVE_ID) == 4  # two keys, two requests
    chains.drop_all()
    shrunk_layout = MOVING_LAYOUT.with_new_epoch(1, ("n4",))
    chains.grant_layout(shrunk_layout, "n1", "n2", "n4")
    chains.deliver_all()
    for _ in range(2):
        chains.now += 100 * MS
        chains.grant_layout(shrunk_layout, "n1", "n2", "n4")
        chains.tick("n1")
        chains.deliver_all()
    assert [chains.clean_value("n4", key) for key in (KEY_A, KEY_B)] == ["a", "b"]
    assert chains["n4"].store.last_requests["c2"].id == 1


def test_duplicate_or_out_of_order_part_is_ignored() -> None:
    chains = MigratingChains()
    chains.commit_write(KEY_A, "a")
    chains.grant_layout(MOVING_LAYOUT)
    chains.deliver_all()
    deliver = first_delivery(chains)
    third = replace(deliver, takeover=replace(deliver.takeover, chunk_number=3))
    for message in (deliver, third):
        effects = chains.deliver("n3", message, "n1")
        assert effects == [Send("n1", MigrationAck(MOVE_ID, MOVE_ID, 1))]


def test_duplicate_delivery_ack_triggers_no_further_part() -> None:
    """Otherwise each duplicate triggers a chunk whose ack is duplicated in turn, without end."""
    chains = MigratingChains()
    for node in chains.nodes.values():
        node.migrator.chunk_size = 1
    for key in (KEY_A, KEY_B):
        chains.commit_write(key, "a")
    chains.grant_layout(MOVING_LAYOUT)
    chains.deliver_all(lambda source, to, message: not isinstance(message, MigrationAck))
    response = MigrationAck(MOVE_ID, MOVE_ID, 1)
    assert len(chains.deliver("n1", response, "n3")) == 1
    assert chains.deliver("n1", response, "n3") == []


def test_delivery_for_inactive_move_is_ignored() -> None:
    chains = MigratingChains()
    chains.commit_write(KEY_A, "a")
    chains.migrate()
    chains.grant_layout(MOVED_LAYOUT)
    assert chains.deliver("n3", first_delivery(chains), "n1") == []
    assert chains.deliver("n1", MigrationAck(MOVE_ID, MOVE_ID, 0), "n3") == []


@pytest.mark.parametrize("interim_value", [None, "c"])
def test_slots_moved_back_keep_state_from_the_other_chain(interim_value: str | None) -> None:
    """This also holds on log replay, where one version can be present, removed and restored."""
    chains = MigratingChains()
    chains.commit_write(KEY_A, "a", client="c1")
    chains.migrate()
    chains.grant_layout(MOVED_LAYOUT)
    if interim_value:
        chains.send_request("write", interim_value, node="n3", client="c9", key=KEY_A)
        chains.deliver_all()
    moving_back = MOVED_LAYOUT.with_migration_started(0, NUM_SLOTS // 2, 0)
    chains.grant_layout(moving_back)
    chains.deliver_all()
    moved_back = moving_back.with_migration_finished()
    chains.grant_layout(moved_back)
    chains.client_replies.clear()
    chains.send_request("read", node="n2", client="c2", key=KEY_A)
    assert chains.client_replies[0][1].value == (interim_value or "a")
    chains.now += 1 * MS
    chains.start_node("n2")  # The log on disk is not known to be committed.
    chains.grant_layout(moved_back, "n1", "n2")
    chains.deliver_all()
    assert chains.clean_value("n2", KEY_A) == (interim_value or "a")
    assert chains["n2"].store.dump_state() == chains["n1"].store.dump_state()


@pytest.mark.parametrize("is_last_part", [True, False])
def test_late_commit_of_handover_does_not_delete_returning_key(is_last_part: bool) -> None:
    """A replica may receive a move and its reversal before it learns that either committed."""
    store = VersionedStore()
    writes = (VersionedWrite(KEY_A, 1, "a"),)
    store.append(ChainEntry(1, 1, "c1", 1, writes, "a", 1))
    store.append(ChainEntry(2, 1, "", 0, (), migration=SlotHandover(3, 0, NUM_SLOTS)))
    store.append(
        ChainEntry(
            3, 1, "", 0, writes, migration=SlotTakeover(5, 0, NUM_SLOTS, 1, is_last_part, ())
        )
    )
    store.commit(2)
    assert store.versions_for(KEY_A).latest_version == 1
    store.append(ChainEntry(4, 1, "c2", 1, (VersionedWrite(KEY_A, 2, "b"),), "b", 2))
    store.commit(4)
    assert (store.versions_for(KEY_A).version, store.versions_for(KEY_A).value) == (2, "b")


def test_version_reply_from_before_round_trip_move_is_not_used() -> None:
    """The version in the reply no longer exists, and the newer version is not committed."""
    chains = MigratingChains()
    chains.commit_write(KEY_A, "a", id=1)
    chains.send_request("write", "b", node="n1", id=2, key=KEY_A)
    chains.send_request("read", node="n1", client="r", key=KEY_A)
    chains.deliver_all(lambda source, to, message: to != "n1")
    (response,) = [m for _, _, m in chains.in_flight if type(m) is VersionReply]
    chains.in_flight = [(*link, m) for *link, m in chains.in_flight if m is not response]
    chains.migrate()
    chains.grant_layout(MOVED_LAYOUT)
    chains.send_request("write", "c", node="n3", client="c9", key=KEY_A)
    chains.deliver_all()
    moving_back = MOVED_LAYOUT.with_migration_started(0, NUM_SLOTS // 2, 0)
    chains.grant_layout(moving_back)
    chains.deliver_all(lambda source, to, message: (source, to) != ("n2", "n1"))
    assert (response.version, list(chains["n1"].store.versions_by_key[KEY_A].dirty)) == (2, [3])
    chains.client_replies.clear()
    chains.deliver("n1", response, "n2")
    assert type(chains.client_replies[0][1]) is Redirect


def test_replaying_log_in_one_batch_gives_the_same_state() -> None:
    chains = MigratingChains()
    chains.commit_write(KEY_A, "a", client="c1")
    chains.commit_write(KEY_B, "b", client="c2")
    chains.migrate()
    chains.grant_layout(MOVED_LAYOUT)
    chains.grant_layout(MOVED_LAYOUT.with_migration_started(0, NUM_SLOTS // 2, 0))
    chains.deliver_all()
    store = chains["n1"].store
    restored = type(store)()
    restored.extend(store.log)
    restored.commit(store.committed_seq)
    assert restored.dump_state() == store.dump_state()
    assert restored.dump_log() == store.dump_log()
    assert restored.migrated_slots == store.migrated_slots


def test_ping_reports_finished_move_until_layout_changes() -> None:
    chains = MigratingChains()
    chains.migrate()
    chains.pings.clear()
    chains.tick("n3", "n4")
    assert {ping.finished_migration for ping in chains.pings if isinstance(ping, LeaseRequest)} == {
        MOVE_ID
    }
    chains.grant_layout(MOVED_LAYOUT)
    chains.pings.clear()
    chains.tick("n3", "n4")
    assert {ping.finished_migration for ping in chains.pings} == {0}
