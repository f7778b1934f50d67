"""Tests for the chain manager: leases, eviction of failed nodes, and joins of spares."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.craq_chains import single_chain_layout
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.interfaces.state_machine import Persist, Send
from weaklink.systems.craq.cluster_config import NO_DISK, ChainConfig, CraqTimeouts, initial_layout
from weaklink.systems.craq.manager import STARTUP_GRACE_PERIOD, TICK_INTERVAL, ChainManager
from weaklink.systems.craq.message import DiskProbe, DiskProbeReply, LeaseGrant, LeaseRequest

TIMES = CraqTimeouts()
ALL_NODES = ("n1", "n2", "n3")


def tick_and_answer_probes(manager: ChainManager, now: int) -> list[Any]:
    effects: list[Any] = []
    for effect in manager.on_timer("tick", now):
        if isinstance(effect, Send) and isinstance(effect.message, DiskProbe):
            effects += manager.receive(effect.to, DiskProbeReply(effect.message.id, NO_DISK), now)
        else:
            effects.append(effect)
    return effects


class ManagerFixture:
    """A manager with scripted node pings. Time advances in steps of `TICK_INTERVAL`."""

    def __init__(self, *stored: ChainConfig, start_time: int = 0) -> None:
        self.now = start_time
        self.manager = ChainManager("m1", ALL_NODES, initial_layout(ALL_NODES), TIMES)
        self.sent: list[tuple[str, LeaseGrant]] = []
        self.last_lease_time: dict[str, int] = {}
        self.epoch_start_time: dict[int, int] = {}  # By epoch.
        self.last_reply_time = dict.fromkeys(ALL_NODES, start_time)
        self.apply_effects(
            self.manager.start([single_chain_layout(config) for config in stored], self.now)
        )

    @property
    def config(self) -> ChainConfig:
        return self.manager.layout.chains[0]

    def apply_effects(self, effects: Any) -> None:
        for effect in effects:
            if isinstance(effect, Send):
                grant = effect.message
                self.sent.append((effect.to, grant))
                if grant.duration:
                    self.last_lease_time[effect.to] = self.now
                self.epoch_start_time.setdefault(grant.layout.chains[0].epoch, self.now)

    def ping(
        self, node: str, *, missed_replies: bool = False, reachable: Any = None, ready: bool = True
    ) -> None:
        """Deliver a lease request from `node`.

        With `missed_replies`, the node reports no reply since its last ping without that flag.
        """
        if not missed_replies:
            self.last_reply_time[node] = self.now
        others = tuple(n for n in ALL_NODES if n != node) if reachable is None else tuple(reachable)
        epoch = self.config.epoch
        ping = LeaseRequest(epoch, 1, self.now, self.last_reply_time[node], others, ready)
        self.apply_effects(self.manager.receive(node, ping, self.now))

    def run(self, duration: int, *pinging: str, **ping_options: Any) -> None:
        """Advance time by `duration` while the `pinging` nodes ping on every tick."""
        deadline = self.now + duration
        while self.now < deadline:
            self.now += TICK_INTERVAL
            for node in pinging:
                self.ping(node, **ping_options)
            self.apply_effects(tick_and_answer_probes(self.manager, self.now))


def steady_manager() -> ManagerFixture:
    fixture = ManagerFixture()
    fixture.run(1 * SECOND, *ALL_NODES)
    return fixture


def test_initial_chain_has_all_nodes_and_is_persisted_before_it_is_sent() -> None:
    effects = list(ChainManager("m1", ALL_NODES, initial_layout(ALL_NODES), TIMES).start((), 0))
    assert effects[0] == Persist(single_chain_layout(ChainConfig(1, ALL_NODES)))
    assert Send("n1", LeaseGrant(single_chain_layout(ChainConfig(1, ALL_NODES)))) in effects[1:]


def test_nodes_that_start_slowly_are_waited_for() -> None:
    fixture = ManagerFixture()
    fixture.run(STARTUP_GRACE_PERIOD, "n1", "n2")
    fixture.run(TIMES.failure_timeout - TICK_INTERVAL, *ALL_NODES)
    assert fixture.config == ChainConfig(1, ALL_NODES)


def test_healthy_chain_is_not_reconfigured() -> None:
    fixture = steady_manager()
    fixture.run(5 * SECOND, *ALL_NODES)
    assert fixture.config == ChainConfig(1, ALL_NODES)


def test_failed_node_is_evicted_only_after_its_lease_expires() -> None:
    fixture = steady_manager()
    last_lease_time = fixture.last_lease_time["n2"]
    fixture.run(2 * SECOND, "n1", "n3")
    assert fixture.config == ChainConfig(2, ("n1", "n3"))
    assert (
        last_lease_time + TIMES.lease_expiry_wait
        <= fixture.epoch_start_time[2]
        <= last_lease_time + TIMES.lease_expiry_wait + 2 * TICK_INTERVAL
    )
    assert TIMES.lease_expiry_wait > TIMES.lease * (1 + TIMES.drift)


def test_node_that_recovers_in_time_is_not_evicted() -> None:
    fixture = steady_manager()
    fixture.run(TIMES.failure_timeout + TICK_INTERVAL, "n1", "n3")
    fixture.run(1 * SECOND, *ALL_NODES)
    assert fixture.config == ChainConfig(1, ALL_NODES)


def test_lease_is_not_renewed_for_node_pending_eviction() -> None:
    fixture = steady_manager()
    fixture.run(TIMES.failure_timeout + TICK_INTERVAL, "n1", "n3")
    fixture.ping("n2", missed_replies=True)
    assert fixture.sent[-1][1].duration == 0


def test_restarted_manager_waits_one_lease_before_first_new_epoch() -> None:
    fixture = ManagerFixture(ChainConfig(4, ALL_NODES), start_time=9 * SECOND)
    fixture.run(2 * SECOND, "n1", "n3")
    assert fixture.config == ChainConfig(5, ("n1", "n3"))
    assert fixture.epoch_start_time[5] >= 9 * SECOND + TIMES.lease_expiry_wait


def test_restarted_manager_resumes_with_its_last_configuration() -> None:
    fixture = ManagerFixture(ChainConfig(3, ALL_NODES), ChainConfig(4, ("n1", "n3")))
    fixture.ping("n1")
    assert fixture.sent[-1] == (
        "n1",
        LeaseGrant(single_chain_layout(ChainConfig(4, ("n1", "n3"))), 1, 0, TIMES.lease),
    )


def test_manager_evicts_no_node_after_being_paused() -> None:
    fixture = steady_manager()
    fixture.now += 10 * SECOND
    fixture.apply_effects(fixture.manager.on_timer("tick", fixture.now))
    fixture.run(2 * SECOND, *ALL_NODES)
    assert fixture.config == ChainConfig(1, ALL_NODES)


def test_node_that_receives_no_manager_replies_is_evicted() -> None:
    fixture = steady_manager()
    fixture.last_reply_time["n2"] = fixture.now
    deadline = fixture.now + 2 * SECOND
    while fixture.now < deadline:
        fixture.run(TICK_INTERVAL, "n1", "n3")
        fixture.ping("n2", missed_replies=True)
    assert fixture.config == ChainConfig(2, ("n1", "n3"))


def test_largest_connected_set_of_nodes_stays_in_the_chain() -> None:
    fixture = steady_manager()
    deadline = fixture.now + 2 * SECOND
    while fixture.now < deadline:
        fixture.ping("n1", reachable=())
        fixture.ping("n2", reachable=("n3",))
        fixture.ping("n3", reachable=("n2",))
        fixture.run(TICK_INTERVAL)
    assert fixture.config.nodes == ("n2", "n3")


def test_chain_is_unchanged_when_no_node_pings() -> None:
    fixture = steady_manager()
    fixture.run(20 * SECOND)
    assert fixture.config == ChainConfig(1, ALL_NODES)


def test_node_that_has_not_caught_up_never_becomes_sole_member() -> None:
    fixture = ManagerFixture(ChainConfig(7, ("n1", "n2"), "n2"))
    fixture.run(5 * SECOND, "n2", ready=False)
    assert fixture.config == ChainConfig(7, ("n1", "n2"), "n2")


def test_joining_node_may_become_head_if_its_successor_is_caught_up() -> None:
    fixture = ManagerFixture(ChainConfig(7, ("n1", "n2", "n3"), "n2"))
    fixture.run(3 * SECOND, "n2", "n3", ready=False)
    assert fixture.config == ChainConfig(8, ("n2", "n3"), "n2")


@pytest.mark.parametrize(
    ("join", "chain"),
    [("head", ("n2", "n1", "n3")), ("middle", ("n1", "n2", "n3")), ("tail", ("n1", "n3", "n2"))],
)
def test_spare_joins_at_the_configured_position(join: str, chain: tuple[str, ...]) -> None:
    fixture = ManagerFixture(ChainConfig(4, ("n1", "n3")))
    fixture.manager.join_position = join
    fixture.run(1 * SECOND, "n1", "n3")
    fixture.ping("n2")
    fixture.run(TICK_INTERVAL, "n1", "n3")
    assert fixture.config == ChainConfig(5, chain, "n2")


def test_joined_tail_that_has_caught_up_may_become_head() -> None:
    fixture = ManagerFixture(ChainConfig(7, ("n1", "n2"), "n2"))
    fixture.run(1 * SECOND, "n1", "n2")
    assert fixture.config == ChainConfig(7, ("n1", "n2"))
    fixture.run(2 * SECOND, "n2")
    assert fixture.config == ChainConfig(9, ("n2",))


def test_spare_joins_at_the_tail_once_it_has_caught_up() -> None:
    fixture = ManagerFixture(ChainConfig(4, ("n1", "n3")))
    fixture.run(1 * SECOND, "n1", "n3")
    for _ in range(20):
        fixture.ping("n2", ready=False)
        fixture.run(TICK_INTERVAL, "n1", "n3")
    assert fixture.config == ChainConfig(4, ("n1", "n3"))
    fixture.ping("n2")
    fixture.run(TICK_INTERVAL, "n1", "n3")
    assert fixture.config == ChainConfig(5, ("n1", "n3", "n2"), "n2")


def test_spare_that_cannot_reach_the_chain_does_not_join() -> None:
    fixture = ManagerFixture(ChainConfig(4, ("n1", "n3")))
    for _ in range(40):
        fixture.ping("n2")
        fixture.ping("n1", reachable=("n3",))
        fixture.run(TICK_INTERVAL, "n3")
    assert fixture.config == ChainConfig(4, ("n1", "n3"))


def test_spares_join_one_at_a_time() -> None:
    fixture = ManagerFixture(ChainConfig(4, ("n1",)))
    fixture.ping("n1")
    fixture.ping("n2")
    fixture.ping("n3")
    fixture.run(TICK_INTERVAL)
    assert fixture.config == ChainConfig(5, ("n1", "n2"), "n2")
    fixture.run(500 * MS, "n1", "n3")
    assert fixture.config.epoch == 5


def test_eviction_waits_for_a_survivor_that_still_has_its_disk() -> None:
    fixture = steady_manager()
    fixture.run(TIMES.lease_expiry_wait - TICK_INTERVAL, "n1")
    manager = fixture.manager
    now = fixture.now + TICK_INTERVAL
    assert Send("n1", DiskProbe(now)) in manager.on_timer("tick", now)
    manager.receive("n1", DiskProbeReply(now, disk_id=7), now)
    manager.receive("n1", DiskProbeReply(now - 1, NO_DISK), now)
    assert fixture.config.nodes == ALL_NODES
    manager.receive("n1", DiskProbeReply(now, NO_DISK), now)
    assert fixture.config == ChainConfig(2, ("n1",))


# Spares and several chains


class MultiChainManagerFixture:
    """A manager of chains (n1, n2) and (n3, n4), with spares n5 and n6.

    Every pinging node reports that it reaches all others and has caught up with its assigned chain.
    """

    nodes = tuple(f"n{i}" for i in range(1, 7))

    def __init__(self) -> None:
        self.now = 0
        first = initial_layout(self.nodes, num_chains=2, spares=2)
        self.manager = ChainManager("m1", self.nodes, first, TIMES)
        list(self.manager.start((), self.now))

    @property
    def chains(self) -> list[tuple[str, ...]]:
        return [config.nodes for config in self.manager.layout.chains]

    def run(self, duration: int, *failed: str) -> None:
        """Advance time by `duration` while all nodes except `failed` ping on every tick."""
        deadline = self.now + duration
        while self.now < deadline:
            self.now += TICK_INTERVAL
            layout = self.manager.layout
            for node in self.nodes:
                chain_index = layout.assigned_chain_id(node, self.nodes)
                epoch = layout.chains[chain_index].epoch if chain_index >= 0 else 0
                if node not in failed:
                    ping = LeaseRequest(epoch, 1, self.now, self.now - 1, self.nodes, True)
                    list(self.manager.receive(node, ping, self.now))
            tick_and_answer_probes(self.manager, self.now)


def test_chain_that_lost_a_node_gets_a_spare_and_the_other_does_not() -> None:
    fixture = MultiChainManagerFixture()
    fixture.run(5 * SECOND)
    assert fixture.chains == [("n1", "n2"), ("n3", "n4")]
    fixture.run(2 * SECOND, "n3")
    assert fixture.chains == [("n1", "n2"), ("n4", "n5")]


def test_recovered_node_becomes_a_spare_and_lengthens_no_chain() -> None:
    fixture = MultiChainManagerFixture()
    fixture.run(5 * SECOND)
    fixture.run(2 * SECOND, "n1")
    fixture.run(3 * SECOND)
    assert fixture.chains == [("n2", "n5"), ("n3", "n4")]
    fixture.run(2 * SECOND, "n5", "n6")
    assert fixture.chains == [("n2", "n1"), ("n3", "n4")]


def test_two_chains_that_lose_nodes_at_once_both_get_spares() -> None:
    fixture = MultiChainManagerFixture()
    fixture.run(5 * SECOND)
    fixture.run(4 * SECOND, "n1", "n4")
    assert sorted(node for chain in fixture.chains for node in chain) == ["n2", "n3", "n5", "n6"]
    epochs = [config.epoch for config in fixture.manager.layout.chains]
    assert len(set(epochs)) == 2
