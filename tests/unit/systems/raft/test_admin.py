"""A late copy of an administrative request changes nothing."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.raft_network import RaftTestCluster
from weaklink.harness.base.durations import MS, SECOND
from weaklink.systems.raft.message import RaftAdminRequest


def get_last_reply(net: RaftTestCluster) -> Any:
    return net.client_replies[-1][2]


@pytest.mark.parametrize("event", ["nothing", "snapshot", "restart", "transfer"])
@pytest.mark.parametrize("was_delivered", [True, False])
@pytest.mark.parametrize(
    ("first", "second"),
    [
        (("remove-node", "n3"), ("add-node", "n3")),
        (("add-node", "n3"), ("remove-node", "n3")),
        (("transfer", "n3"), ("transfer", "n1")),
    ],
)
def test_late_copy_does_not_undo_a_later_request(
    first: tuple[str, str], second: tuple[str, str], was_delivered: bool, event: str
) -> None:
    net = RaftTestCluster(snapshot_every=5)
    net.elect("n1")
    request = net.prepare_admin_request("n1", *first)
    if was_delivered:
        net.send("n1", request, "admin")
        net.run(100 * MS)
    assert net.administer(*second).done
    if event == "snapshot":
        net.write(10)
    elif event == "restart":
        net.restart("n1")
    leader = net.elect("n2" if event == "transfer" else "n1")
    voters = net.voters()

    net.send(leader, RaftAdminRequest(request.id, *first), "admin")
    net.send(leader, request, "admin")
    net.run(200 * MS)
    assert (net.leader, net.voters()) == (leader, voters)


def test_isolated_leader_does_not_answer_from_its_configuration() -> None:
    net = RaftTestCluster()
    leader = net.elect()
    net.isolated = {leader}
    net.send(leader, net.prepare_admin_request(leader, "add-node", "n3"), "admin")
    assert not get_last_reply(net).done


def test_transfer_to_a_dead_node_is_attempted_only_once() -> None:
    net = RaftTestCluster()
    net.elect("n1")
    net.kill("n3")
    reply = net.administer("transfer", "n3", duration=SECOND)
    assert reply.error
    assert net.leader == "n1"
