"""The bundled systems report each invalid option at its path."""

from __future__ import annotations

from typing import Any, get_args

import pytest

from tests.support.options import invalid_paths
from weaklink.harness.base.options import convert_options, options_type
from weaklink.harness.base.plugins import import_object
from weaklink.harness.interfaces.stdio_node import Topology
from weaklink.systems import REGISTRY, SEEDED_BUG_MODULES
from weaklink.systems.maelstrom.system import TOPOLOGIES


def build_bundled_system(name: str, options: dict[str, Any]) -> object:
    factory = import_object(REGISTRY[name])
    declared = options_type(factory)
    assert declared is not None
    return factory(3, convert_options(declared, options))


@pytest.mark.parametrize(
    ("name", "options", "paths"),
    [
        ("toy", {"bug": "refuse", "timeout": "0s"}, ["bug", "timeout"]),
        ("raft", {"read_mode": "leese", "drift": 1.0}, ["read_mode", "drift"]),
        ("raft", {"heartbeat": "1us", "keep_log": 1}, ["heartbeat", "keep_log"]),
        ("raft", {"election_timeout": "64ms", "heartbeat": "133ms"}, ["heartbeat"]),
        ("zookeeper", {"election_timeout": "60ms"}, ["heartbeat"]),
        ("raft", {"spares": 3}, ["spares"]),
        ("zookeeper", {"spares": 3}, ["spares"]),
        ("zookeeper", {"read_mode": "index", "spares": -1}, ["read_mode", "spares"]),
        ("craq", {"read_mode": "stale", "join": "end"}, ["read_mode", "join"]),
        ("craq", {"read_mode": "bounded"}, ["read_mode"]),
        ("craq", {"bound": "1s", "bound_versions": 0}, ["bound", "bound_versions"]),
        ("craq", {"read_mode": "bounded", "bound_versions": -1}, ["bound_versions"]),
        ("craq", {"read_mode": "eventual", "apportioned": False}, ["read_mode"]),
        ("craq", {"heartbeat": "400ms"}, ["failure_timeout", "lease"]),
        ("craq", {"ensemble": 0}, ["managers"]),
        ("craq", {"managers": 0}, ["managers"]),
        ("craq", {"managers": -1, "ensemble": -1}, ["managers", "ensemble"]),
        ("craq", {"chains": 0, "spares": -1}, ["chains", "spares"]),
        ("craq", {"chains": 65}, ["chains"]),
        ("craq", {"chains": 4}, ["chains"]),
        ("craq", {"chains": 2, "spares": 2}, ["spares"]),
        ("maelstrom", {}, ["bin"]),
        ("maelstrom", {"bin": "", "args": "-v"}, ["bin", "args"]),
        (
            "maelstrom",
            {"bin": "x", "latency_dist": "a", "topology": "b"},
            ["latency_dist", "topology"],
        ),
    ],
)
def test_invalid_options_are_reported_at_their_paths(
    name: str, options: dict[str, Any], paths: list[str]
) -> None:
    assert invalid_paths(build_bundled_system, name, options) == paths


@pytest.mark.parametrize("name", SEEDED_BUG_MODULES)
def test_system_with_seeded_bugs_declares_the_bug_option(name: str) -> None:
    declared = options_type(import_object(REGISTRY[name]))
    assert declared is not None and "bug" in declared.__struct_fields__


def test_every_declared_topology_is_implemented() -> None:
    assert set(get_args(Topology)) == set(TOPOLOGIES)
