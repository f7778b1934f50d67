"""Tests for the seeded bugs and harmless variants of CRAQ."""

from __future__ import annotations

import pytest

from bench.bugs.craq import GAP_MARKER, VARIANTS, AcceptsGaps
from tests.support.builders.craq_chains import ManualChain, make_chain_entry
from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.rng import random_stream
from weaklink.harness.build import components
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.harness.interfaces.workload import CORRECT
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.systems.craq.cluster_config import ChainConfig
from weaklink.systems.craq.message import Ack, Reply, Update


@pytest.mark.parametrize("name", list(VARIANTS))
def test_variant_builds_every_node_and_names_existing_plans(name: str) -> None:
    variant = VARIANTS[name]
    system = components.build_system(SystemSpec("craq", 3, {**variant.options, "bug": name}))
    for node_id in (*system.nodes, *system.managers):
        assert system.node(node_id, random_stream(1, node_id)) is not None
    for plan in variant.plans:
        load_plan(find_bundled_plan(plan), [f"system.bug={name}"])
    assert (variant.kind == CORRECT) == (not variant.plans) == (not variant.detected_by)


def test_manager_election_bug_requires_an_ensemble() -> None:
    single_manager = {"ensemble": 0, "managers": 1, "bug": "two-configs-one-epoch"}
    with pytest.raises(UserError, match="ensemble"):
        components.build_system(SystemSpec("craq", 3, single_manager))


def test_log_gap_placeholder_has_no_effect_and_sends_no_reply() -> None:
    chain = ManualChain()
    tail = _install_buggy_node(chain, "n3")
    chain.deliver("n3", Update(1, (make_chain_entry(2, "c2", "b"),)), "n2")
    assert [entry.error for entry in tail.store.log] == [GAP_MARKER, ""]
    assert chain.client_replies == [("c2", Reply(1, 1, "", None, 2))]
    assert chain.in_flight == [("n3", "n2", Ack(1, 2, 2))]


def _install_buggy_node(chain: ManualChain, name: str) -> AcceptsGaps:
    """Replace a node with the variant that accepts updates after a gap in its log."""
    chain.now += 1 * MS
    old = chain[name]
    node = AcceptsGaps(name, chain.names, ("m1",), old.timeouts, random_stream(1, name))
    node.disk_id = old.disk_id
    chain.nodes[name] = node
    chain.apply_effects(name, node.start((), chain.now))
    chain.grant_config(ChainConfig(1, chain.names), name)
    chain.deliver_all()
    return node
