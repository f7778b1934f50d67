"""A link from the leader to a rank has two different ends, also just after an election."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from weaklink.harness.history.op import WATCH, Op
from weaklink.nemesis.episodes.node_choice import NodeChoice
from weaklink.nemesis.episodes.observer import ServiceObserver
from weaklink.nemesis.episodes.pacing import EpisodePacer
from weaklink.nemesis.episodes.visits import EpisodeVisit
from weaklink.nemesis.targets import parse_targets

NODES = ("n1", "n2", "n3")


@pytest.mark.parametrize("new_leader", NODES)
def test_rank_is_chosen_after_the_roles_are_refreshed(new_leader: str) -> None:
    observer = SimpleNamespace(roles={"n1": "leader"}, sole_server=None)

    def refresh_roles():
        observer.roles = {new_leader: "leader"}
        yield from ()

    def count_messages():
        yield from ()
        return dict.fromkeys(NODES, 1)

    pacer = SimpleNamespace(
        _can_inspect=True,
        _observer=observer,
        _waits=SimpleNamespace(for_current_roles=refresh_roles, count_messages=count_messages),
        _message_counts={},
        _system=SimpleNamespace(nodes=NODES),
        _choice=NodeChoice(),
    )
    (link,) = parse_targets({"links": [["leader", "second-node"]]})

    with pytest.raises(StopIteration) as end:
        next(EpisodePacer._choose_first_target(pacer, EpisodeVisit("cut", (0,), link)))

    role, node = map(str, end.value.value.names)
    assert role == "leader" and node in NODES and node != new_leader


@pytest.mark.parametrize("answer", ["follower", "false", "StatePreCandidate"])
def test_former_leader_loses_its_role_whatever_it_now_calls_itself(answer: str) -> None:
    observer = ServiceObserver(report=None)
    for node, role in [("n1", "leader"), ("n2", "leader"), ("n1", answer)]:
        observer.record(
            Op(index=0, time=0, process=WATCH, type="info", f="role", value=[role, 0], node=node)
        )
    assert [node for node, role in observer.roles.items() if role == "leader"] == ["n2"]
