"""Tests for CRAQ admin operations: adding nodes, removing nodes and moving slots."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.seeds import Seeds
from tests.unit.systems.craq.test_manager import ALL_NODES, ManagerFixture, steady_manager
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.rng import random_stream
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.state_machine import CompleteOp, ReportState, Send
from weaklink.systems.craq.administration import AdminDecision, decide_admin_request
from weaklink.systems.craq.cluster_config import ClusterLayout, CraqTimeouts, initial_layout
from weaklink.systems.craq.manager import ChainManager
from weaklink.systems.craq.message import CraqAdminReply, CraqAdminRequest
from weaklink.systems.craq.system import Craq

SEVEN_NODES = tuple(f"n{i}" for i in range(1, 8))
INITIAL_LAYOUT = initial_layout(SEVEN_NODES, num_chains=2, spares=1)


def admin_decision(layout: ClusterLayout, f: str, node: str) -> AdminDecision:
    return replace(decide_admin_request(layout, INITIAL_LAYOUT, f, node), value=None)


def layout_after(layout: ClusterLayout, f: str, node: str) -> ClusterLayout:
    next_layout = admin_decision(layout, f, node).next_layout
    assert next_layout is not None and next_layout.version == layout.version + 1
    return next_layout


def test_remove_node_marks_it_and_lowers_target_chain_length() -> None:
    layout = layout_after(INITIAL_LAYOUT, "remove-node", "n2")
    assert (layout.removed, layout.target_lengths, layout.chains) == (
        ("n2",),
        (2, 3),
        INITIAL_LAYOUT.chains,
    )
    assert admin_decision(layout, "remove-node", "n2") == AdminDecision()
    assert not layout.is_under_replicated(0)
    without_n2 = layout.with_new_epoch(0, ("n1", "n3"))
    assert admin_decision(without_n2, "remove-node", "n2") == AdminDecision(done=True)


def test_chain_with_failed_node_stays_short_after_another_is_removed() -> None:
    layout = layout_after(INITIAL_LAYOUT.with_new_epoch(0, ("n1", "n2")), "remove-node", "n2")
    assert layout.is_under_replicated(0)


def test_last_node_of_a_chain_cannot_be_removed() -> None:
    single_node = INITIAL_LAYOUT.with_new_epoch(0, ("n1",))
    assert (
        admin_decision(single_node, "remove-node", "n1").error
        == "n1 is the last usable node of its chain"
    )
    joining = INITIAL_LAYOUT.with_new_epoch(0, ("n1", "n7"), "n7")
    assert (
        admin_decision(joining, "remove-node", "n1").error
        == "n1 is the last usable node of its chain"
    )
    layout = layout_after(layout_after(INITIAL_LAYOUT, "remove-node", "n1"), "remove-node", "n2")
    assert (
        admin_decision(layout, "remove-node", "n3").error
        == "n3 is the last usable node of its chain"
    )


def test_readded_node_is_assigned_to_its_chain() -> None:
    removed = layout_after(INITIAL_LAYOUT, "remove-node", "n2").with_new_epoch(0, ("n1", "n3"))
    layout = layout_after(removed, "add-node", "n2")
    assert (layout.removed, layout.target_lengths) == ((), INITIAL_LAYOUT.target_lengths)
    assert layout.assigned_chain_id("n2", SEVEN_NODES) == 0
    assert admin_decision(layout, "add-node", "n2") == AdminDecision()
    joining = layout.with_new_epoch(0, ("n1", "n3", "n2"), "n2")
    assert admin_decision(joining, "add-node", "n2") == AdminDecision()
    assert admin_decision(joining.with_join_finished(0), "add-node", "n2") == AdminDecision(
        done=True
    )


def test_node_whose_place_was_taken_leaves_its_chain_before_it_is_added_again() -> None:
    layout = layout_after(layout_after(INITIAL_LAYOUT, "remove-node", "n7"), "remove-node", "n1")
    layout = layout_after(layout, "add-node", "n7")
    assert layout_after(layout, "add-node", "n1").target_lengths == (3, 3)

    replaced = layout.with_new_epoch(0, ("n1", "n2", "n3", "n7"))
    assert admin_decision(replaced, "add-node", "n1") == AdminDecision()
    evicted = replaced.with_new_epoch(0, ("n2", "n3", "n7"))
    assert layout_after(evicted, "add-node", "n1").removed == ()


def test_removing_and_adding_a_spare_keeps_chain_lengths() -> None:
    removed = layout_after(INITIAL_LAYOUT, "remove-node", "n7")
    assert admin_decision(removed, "remove-node", "n7") == AdminDecision(done=True)
    layout = layout_after(removed, "add-node", "n7")
    assert (layout.removed, layout.target_lengths) == ((), INITIAL_LAYOUT.target_lengths)
    assert admin_decision(layout, "add-node", "n7") == AdminDecision(done=True)


def test_manager_fences_removed_node_like_a_failed_one() -> None:
    fixture = steady_manager()
    send_admin_request(fixture, "remove-node", "n1")
    version = fixture.manager.layout.version
    last_lease_time = fixture.last_lease_time["n1"]
    fixture.run(2 * SECOND, *ALL_NODES)
    assert fixture.config.nodes == ("n2", "n3")
    assert (
        fixture.epoch_start_time[version + 1] - last_lease_time
        >= fixture.manager.timeouts.lease_expiry_wait
    )
    assert send_admin_request(fixture, "remove-node", "n1").done
    fixture.run(2 * SECOND, *ALL_NODES)
    assert fixture.config.nodes == ("n2", "n3")


def test_manager_keeps_removed_node_while_no_other_is_alive() -> None:
    fixture = steady_manager()
    send_admin_request(fixture, "remove-node", "n1")
    fixture.run(3 * SECOND, "n1")
    assert fixture.config.nodes == ("n1",)
    fixture.run(3 * SECOND, *ALL_NODES)
    assert "n1" not in fixture.config.nodes and len(fixture.config.nodes) == 2


def test_manager_rejects_unknown_node() -> None:
    assert send_admin_request(steady_manager(), "remove-node", "n9").error == "there is no node n9"


def send_admin_request(fixture: ManagerFixture, f: str, node: str) -> CraqAdminReply:
    """Send an admin request to the manager, and return its reply."""
    request = CraqAdminRequest(1, f, node, fixture.manager.layout.version)
    effects = list(fixture.manager.receive("admin", request, fixture.now))
    responses = [e.message for e in effects if isinstance(e, Send) and e.to == "admin"]
    fixture.apply_effects([e for e in effects if not (isinstance(e, Send) and e.to == "admin")])
    (response,) = responses
    assert isinstance(response, CraqAdminReply)
    return response


def test_late_requests_never_change_the_outcome_of_a_finished_operation(seeds: Seeds) -> None:
    for seed in seeds(20):
        rng = Random(seed)
        fixture = steady_manager()
        sent: list[tuple[str, CraqAdminRequest]] = []
        for number in range(1, 7):
            client = rng.choice(("admin1", "admin2"))
            f = rng.choice(("add-node", "remove-node"))
            times_out = rng.random() < 0.4
            for _ in range(20):
                request = CraqAdminRequest(number, f, "n2", fixture.manager.layout.version)
                sent.append((client, request))
                if times_out:
                    break
                *_, reply = fixture.manager.receive(client, request, fixture.now)
                if isinstance(reply, Send) and reply.message.done:
                    break
                fixture.run(200 * MS, *ALL_NODES)
            if times_out:
                continue
            restarted = ChainManager("m1", ALL_NODES, initial_layout(ALL_NODES), CraqTimeouts())
            restarted.start([fixture.manager.layout], fixture.now)
            for sender, late in sent:
                restarted.receive(sender, late, fixture.now)
                assert ("n2" in restarted.layout.removed) == (f == "remove-node")


# Admin client


class AdminClientFixture:
    """An admin client with a pending `remove-node` operation. Records messages and the result."""

    def __init__(self) -> None:
        self.client = Craq(3).client("admin1", "n1", random_stream(1, "admin1"))
        self.sent: list[tuple[str, Any]] = []
        self.completion: Op | None = None
        self.apply_effects(self.client.invoke(invoke("remove-node", "n2"), 0))

    def apply_effects(self, effects: Any) -> None:
        for effect in effects:
            if isinstance(effect, Send):
                self.sent.append((effect.to, effect.message))
            elif isinstance(effect, CompleteOp):
                self.completion = effect.op

    def receive(self, message: Any) -> None:
        self.apply_effects(self.client.receive("m1", message, 1 * MS))


def test_admin_client_polls_until_change_is_done() -> None:
    admin = AdminClientFixture()
    admin.receive(CraqAdminReply(1, True))
    admin.apply_effects(admin.client.on_timer("script", 41 * MS))
    admin.receive(CraqAdminReply(1, True, True, "", ["n1", "n3"]))
    assert admin.sent == [("m1", CraqAdminRequest(1, "remove-node", "n2"))] * 2
    assert admin.completion is not None
    assert (admin.completion.type, admin.completion.value) == ("ok", ["n1", "n3"])


def test_admin_client_tries_next_manager_on_non_leader_or_timeout() -> None:
    admin = AdminClientFixture()
    admin.receive(CraqAdminReply(1, False))
    admin.apply_effects(admin.client.on_timer("script", 41 * MS))
    admin.apply_effects(admin.client.on_timer("script", 241 * MS))
    assert [to for to, _ in admin.sent] == ["m1", "m2", "m1"]


def test_rejected_admin_op_fails() -> None:
    admin = AdminClientFixture()
    admin.receive(CraqAdminReply(1, True, False, "no"))
    assert admin.completion is not None
    assert (admin.completion.type, admin.completion.error) == ("fail", ["refused", "no"])


def test_client_can_run_normal_op_after_admin_op() -> None:
    admin = AdminClientFixture()
    admin.receive(CraqAdminReply(1, True, True))
    admin.apply_effects(admin.client.invoke(replace(invoke("read"), key="k"), 50 * MS))
    assert admin.sent[-1][0] == "n1"


def test_admin_client_reports_range_of_move_that_ended_between_polls() -> None:
    admin = AdminClientFixture()
    admin.receive(CraqAdminReply(1, True, value=[3, 9, 0, 1]))
    admin.apply_effects(admin.client.on_timer("script", 41 * MS))
    admin.receive(CraqAdminReply(1, True, True, value=[]))
    assert admin.completion is not None and admin.completion.value == [3, 9, 0, 1]


# Slot migration


def test_move_starts_at_first_slot_not_owned_by_target() -> None:
    decision = decide_admin_request(INITIAL_LAYOUT, INITIAL_LAYOUT, "begin-move", [20, 40, 0])
    assert decision.next_layout is not None and decision.next_layout.migration is not None
    move = decision.next_layout.migration
    assert (move.first_slot, move.end_slot, move.source, move.target) == (32, 41, 1, 0)
    assert decision.value == [32, 40, 1, 0] and not decision.done
    assert decide_admin_request(
        decision.next_layout, INITIAL_LAYOUT, "begin-move", [20, 40, 0]
    ).done
    assert (
        decide_admin_request(decision.next_layout, INITIAL_LAYOUT, "move-range", [20, 40, 0])
        == AdminDecision()
    )
    assert decide_admin_request(
        decision.next_layout.with_migration_finished(), INITIAL_LAYOUT, "move-range", [20, 40, 0]
    ).done


def test_only_one_move_runs_at_a_time() -> None:
    migrating = decide_admin_request(
        INITIAL_LAYOUT, INITIAL_LAYOUT, "begin-move", [0, 9, 1]
    ).next_layout
    assert migrating is not None
    assert (
        decide_admin_request(migrating, INITIAL_LAYOUT, "begin-move", [20, 30, 1])
        == AdminDecision()
    )
    assert (
        decide_admin_request(migrating, INITIAL_LAYOUT, "begin-move", [0, 9, 0]) == AdminDecision()
    )


def test_fragmented_range_is_moved_one_fragment_at_a_time() -> None:
    layout = (
        INITIAL_LAYOUT.with_migration_started(10, 20, 1)
        .with_migration_finished()
        .with_migration_started(40, 50, 0)
        .with_migration_finished()
    )
    moves = []
    while not (
        decision := decide_admin_request(layout, INITIAL_LAYOUT, "move-range", [0, 63, 1])
    ).done:
        assert decision.next_layout is not None
        moves.append(decision.value)
        layout = decision.next_layout.with_migration_finished()
    assert moves == [[0, 9, 0, 1], [20, 31, 0, 1], [40, 49, 0, 1]]
    assert layout.slot_ranges == ((0, 1),)


@pytest.mark.parametrize("value", [None, [1, 2], [5, 4, 0], [0, 64, 0], [-1, 3, 0], [0, 1, 2], "x"])
def test_invalid_move_is_rejected(value: Any) -> None:
    assert (
        "expected [first slot, last slot, chain]"
        in decide_admin_request(INITIAL_LAYOUT, INITIAL_LAYOUT, "begin-move", value).error
    )


def test_members_include_failed_nodes_and_spares_but_not_removed_nodes() -> None:
    layout = layout_after(INITIAL_LAYOUT.with_new_epoch(0, ("n1", "n2")), "remove-node", "n1")
    manager = ChainManager("m1", SEVEN_NODES, INITIAL_LAYOUT, CraqTimeouts())
    notes = [
        e for e in manager.start((layout,), 0) if isinstance(e, ReportState) and e.kind == "members"
    ]
    assert [note.data["members"] for note in notes] == [["n2", "n3", "n4", "n5", "n6", "n7"]]
