"""A seeded bug that names a missing attribute fails, instead of silently injecting nothing."""

from __future__ import annotations

import pytest

from bench.bugs.inject import SystemPatch, patch_node
from bench.bugs.raft import patch_raft
from weaklink.harness.base.rng import random_stream
from weaklink.harness.build.components import build_system
from weaklink.harness.build.seeded_bugs import system_bugs
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.harness.interfaces.system import StateMachineSystem, all_node_ids
from weaklink.harness.interfaces.workload import copy_with


@pytest.mark.parametrize(
    "patch",
    [
        patch_node(missing_type=object),
        patch_raft(missing_type=object),
        lambda system: copy_with(system, missing_type=object),
    ],
    ids=["patch_node", "patch_raft", "copy_with"],
)
def test_patch_rejects_unknown_attribute(patch: SystemPatch) -> None:
    with pytest.raises(AttributeError, match="missing_type"):
        patch(build_system(SystemSpec("raft", 3, {})))


@pytest.mark.parametrize("name", ["raft", "zookeeper", "craq"])
def test_every_variant_builds_its_nodes_and_a_client(name: str) -> None:
    for bug, variant in system_bugs(name).items():
        system = build_system(SystemSpec(name, 3, {**variant.options, "bug": bug}))
        assert isinstance(system, StateMachineSystem)
        for node_id in all_node_ids(system):
            system.node(node_id, random_stream(1, node_id))
        system.client("c1", "n1", random_stream(1, "c1"))
