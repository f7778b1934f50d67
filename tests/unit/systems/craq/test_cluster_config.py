"""Tests for the assignment of nodes and slots to chains in a cluster layout."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.systems.craq.cluster_config import (
    NO_CHAIN,
    NUM_SLOTS,
    ChainConfig,
    ChainPosition,
    initial_layout,
    key_to_slot,
)

SEVEN_NODES = tuple(f"n{i}" for i in range(1, 8))


def test_nodes_and_slots_are_assigned_in_order_with_spares_last() -> None:
    layout = initial_layout(SEVEN_NODES, num_chains=2, spares=2)
    assert [config.nodes for config in layout.chains] == [("n1", "n2"), ("n3", "n4", "n5")]
    assert layout.slot_ranges == ((0, 0), (NUM_SLOTS // 2, 1))
    assert layout.target_lengths == (2, 3)


def test_chains_never_share_an_epoch() -> None:
    layout = initial_layout(SEVEN_NODES, num_chains=3)
    for chain_index in (0, 1, 0, 2, 2):
        layout = layout.with_new_epoch(
            chain_index, layout.chains[chain_index].nodes
        ).with_join_finished(chain_index)
        epochs = [config.epoch for config in layout.chains]
        assert len(set(epochs)) == 3
        assert max(epochs) < layout.version


def test_every_key_belongs_to_one_chain_and_stays_there() -> None:
    layout = initial_layout(SEVEN_NODES, num_chains=2)
    owners = {key: layout.chain_id_for_key(key) for key in range(200)}
    assert set(owners.values()) == {0, 1}
    for key, chain_index in owners.items():
        assert chain_index == (key_to_slot(key) >= NUM_SLOTS // 2)
        assert layout.with_new_epoch(0, ("n1",)).chain_for_key(key).nodes == (
            layout.chains[1].nodes if chain_index else ("n1",)
        )


def test_slot_of_a_key_is_the_same_in_every_process() -> None:
    assert [key_to_slot(key) for key in (1, "1", "x", 2.5)] == [55, 10, 6, 35]


def test_spare_is_assigned_only_to_a_short_chain() -> None:
    layout = initial_layout(SEVEN_NODES, num_chains=2, spares=1)
    assert layout.assigned_chain_id("n7", SEVEN_NODES) == NO_CHAIN
    assert layout.with_new_epoch(1, ("n4", "n6")).assigned_chain_id("n7", SEVEN_NODES) == 1
    assert (
        layout.with_new_epoch(1, ("n4", "n6", "n7")).assigned_chain_id("n5", SEVEN_NODES)
        == NO_CHAIN
    )


def test_two_short_chains_are_assigned_different_spares() -> None:
    layout = (
        initial_layout(SEVEN_NODES, num_chains=2, spares=1)
        .with_new_epoch(0, ("n1",))
        .with_new_epoch(1, ("n4", "n5"))
    )
    assert [layout.assigned_chain_id(node, SEVEN_NODES) for node in ("n2", "n3", "n6", "n7")] == [
        0,
        1,
        0,
        1,
    ]


def test_removed_node_is_assigned_to_no_chain() -> None:
    layout = replace(
        initial_layout(SEVEN_NODES, num_chains=2).with_new_epoch(0, ("n1", "n2")), removed=("n3",)
    )
    assert layout.assigned_chain_id("n3", SEVEN_NODES) == NO_CHAIN


def test_assigned_spare_is_not_yet_a_chain_member() -> None:
    position = ChainPosition(
        "n7", initial_layout(SEVEN_NODES, spares=1).with_new_epoch(0, ("n2", "n1")), SEVEN_NODES
    )
    assert (position.role, position.chain_id, position.head, position.tail) == (
        "spare",
        0,
        "n2",
        "n1",
    )


def test_unassigned_node_has_no_epoch() -> None:
    position = ChainPosition("n7", initial_layout(SEVEN_NODES, spares=1), SEVEN_NODES)
    assert (position.role, position.chain_id, position.epoch, position.config) == (
        "spare",
        NO_CHAIN,
        0,
        ChainConfig(),
    )
