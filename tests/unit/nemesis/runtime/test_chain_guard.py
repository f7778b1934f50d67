"""The guard refuses to erase the last copy of a chain's data, and nothing else."""

from __future__ import annotations

from itertools import permutations

from weaklink.nemesis.actions import ActionResult, ClusterView, Role, WipeNode
from weaklink.nemesis.runtime.actions import MembershipTracker
from weaklink.nemesis.runtime.chain_guard import ChainGuard

CHAINS = (("n1", "n2", "n3"), ("n4",))
NODES = ("n1", "n2", "n3", "n4", "n5")


class GuardedChains:
    def __init__(self) -> None:
        self.members = MembershipTracker(NODES)
        self.guard = ChainGuard(self.members, CHAINS)
        self.roles: dict[str, Role] = {}

    def report(self, epoch: int, *chain: str) -> None:
        self.members.on_membership_report({"members": NODES, "epoch": epoch, "chains": [chain]})

    def wipe(self, node: str, *others: str) -> bool:
        view = ClusterView(NODES, (), frozenset(NODES), frozenset(), self.roles)
        action = WipeNode(node)
        if self.guard.skip_reason(action, [action, *map(WipeNode, others)], view):
            return False
        self.guard.record_start(action)
        self.guard.record_result(action, ActionResult(True), view)
        return True


def test_only_the_last_member_of_each_chain_is_spared() -> None:
    for order in permutations(NODES):
        cluster = GuardedChains()
        spared = {node for node in order if not cluster.wipe(node)}
        assert spared == {max(chain, key=order.index) for chain in CHAINS}


def test_survivor_of_a_proposed_eviction_is_spared_until_the_next_epoch() -> None:
    cluster = GuardedChains()
    cluster.report(2, "n1")
    cluster.report(2, "n1", "n2")
    assert not cluster.wipe("n1")
    cluster.report(3, "n1", "n2")
    assert cluster.wipe("n1")


def test_wiped_node_counts_again_once_it_has_rejoined() -> None:
    cluster = GuardedChains()
    assert cluster.wipe("n1")
    cluster.report(5, "n2", "n1")
    assert not cluster.wipe("n2")
    cluster.roles["n1"] = Role("tail", 4)
    assert cluster.wipe("n2")


def test_one_operation_may_wipe_a_whole_chain() -> None:
    cluster = GuardedChains()
    assert all(cluster.wipe(node, *CHAINS[0]) for node in CHAINS[0])
