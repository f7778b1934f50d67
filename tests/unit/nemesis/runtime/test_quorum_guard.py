"""No combination of wipes and removals that the guard allows destroys a quorum's data."""

from __future__ import annotations

from collections import Counter
from itertools import combinations
from random import Random

from msgspec.structs import replace

from tests.support.seeds import Seeds
from weaklink.nemesis.actions import Action, ActionResult, ClusterView, WipeNode
from weaklink.nemesis.faults.membership import make_remove_action
from weaklink.nemesis.runtime.quorum_guard import QuorumGuard

NODES = ("n1", "n2", "n3", "n4", "n5")
VIEW = ClusterView(NODES, (), frozenset(NODES), frozenset(), {})
APPLIED = ActionResult(True)
TIMED_OUT = ActionResult(False, "timeout", {"type": "info"})


def try_action(guard: QuorumGuard, action: Action, result: ActionResult = APPLIED) -> bool:
    if guard.skip_reason(action, [action], VIEW):
        return False
    guard.record_start(action)
    guard.record_result(action, result, VIEW)
    return True


def is_recoverable(wiped: set[str], leaving: set[str]) -> bool:
    """Return whether a majority has its data, whichever of the removals take effect."""
    outcomes = (
        removed for size in range(len(leaving) + 1) for removed in combinations(leaving, size)
    )
    configurations = (set(NODES).difference(removed) for removed in outcomes)
    return not wiped or all(2 * len(members - wiped) > len(members) for members in configurations)


def test_guard_agrees_with_enumeration_of_possible_configurations(seeds: Seeds) -> None:
    for seed in seeds(100):
        rng = Random(seed)
        guard = QuorumGuard({}, demotes_wiped_members=True)
        wiped: set[str] = set()
        leaving: set[str] = set()
        for node in rng.choices(NODES, k=8):
            if rng.random() < 0.5:
                is_allowed = try_action(guard, WipeNode(node))
                after = (wiped | {node}, leaving)
            else:
                is_allowed = try_action(guard, make_remove_action(node), TIMED_OUT)
                after = wiped, leaving | {node}
            assert is_allowed == is_recoverable(*after)
            if is_allowed:
                wiped, leaving = after


def test_wiped_member_counts_as_empty_until_it_reports_its_data() -> None:
    reports = Counter(NODES)
    guard = QuorumGuard(reports, demotes_wiped_members=True)
    assert [try_action(guard, WipeNode(node)) for node in NODES[:3]] == [True, True, False]
    reports["n1"] += 1
    assert try_action(guard, WipeNode("n3"))


def test_wipes_continue_if_recovery_cannot_be_observed() -> None:
    guard = QuorumGuard({}, demotes_wiped_members=False)
    assert all(try_action(guard, WipeNode(node)) for node in NODES)


def test_one_injection_may_wipe_a_majority() -> None:
    guard = QuorumGuard({}, demotes_wiped_members=True)
    wipes = [WipeNode(node) for node in NODES[:3]]
    assert try_action(guard, wipes[0]) and try_action(guard, wipes[1])
    assert not guard.skip_reason(wipes[2], wipes, VIEW)


def test_member_that_missed_the_start_of_the_cluster_counts_as_empty() -> None:
    guard = QuorumGuard(Counter(NODES[:4]), demotes_wiped_members=True)
    assert [try_action(guard, WipeNode(node)) for node in NODES[:2]] == [True, False]


def test_wiped_learner_counts_as_empty_because_its_promotion_may_be_in_the_log() -> None:
    guard = QuorumGuard(Counter(NODES), demotes_wiped_members=True)
    guard.record_start(WipeNode("n5"))
    guard.record_result(WipeNode("n5"), APPLIED, replace(VIEW, members=NODES[:4]))
    assert [try_action(guard, WipeNode(node)) for node in NODES[:2]] == [True, False]
