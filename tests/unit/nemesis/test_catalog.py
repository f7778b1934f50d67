"""The catalog agrees with the faults that it describes, and finds the type of each."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.fakes.nemesis_cluster import make_fault_package
from weaklink.nemesis import actions, catalog
from weaklink.nemesis.catalog import (
    FAULT_TYPES,
    DataEffect,
    FaultScope,
    FaultType,
    NodeEffect,
    find_recorded_type,
    get_fault_type,
)
from weaklink.nemesis.faults import REGISTRY
from weaklink.nemesis.recorded.intervals import FaultInterval

BUILT_IN = [name for name, fault in FAULT_TYPES.items() if fault.factory]


def test_every_type_and_every_registered_fault_is_listed() -> None:
    defined = {value for value in vars(catalog).values() if isinstance(value, FaultType)}
    assert defined == {*FAULT_TYPES.values(), catalog.CUSTOM, catalog.IMPORTED}
    assert [name for name in REGISTRY if get_fault_type(name) is catalog.CUSTOM] == []


def test_faults_of_one_kind_share_their_heal() -> None:
    heals = {(fault.kind, fault.stop_op) for fault in FAULT_TYPES.values()}
    assert len(heals) == len(dict(heals)) == len({stop_op for _, stop_op in heals})


@pytest.mark.parametrize("name", BUILT_IN)
def test_effects_match_the_actions_of_the_fault(name: str) -> None:
    fault = FAULT_TYPES[name]
    used = make_fault_package(name).nemesis.required_actions
    assert (fault.data_effect is DataEffect.LOSES_UNSYNCED) == (actions.PowerFailure in used)
    assert (fault.data_effect is DataEffect.DAMAGES) == (actions.CorruptFile in used)
    assert (fault.data_effect is DataEffect.ROLLS_BACK) == (actions.RestoreBackup in used)
    if fault.node_effect is not NodeEffect.UNKNOWN:
        stops = {actions.KillNode, actions.TerminateNode, actions.PowerFailure}
        assert (fault.node_effect in (NodeEffect.DOWN, NodeEffect.RESTARTED)) == bool(used & stops)
        assert (fault.node_effect is NodeEffect.PAUSED) == (actions.PauseNode in used)
        assert (fault.scope is FaultScope.LINKS) == (actions.HealLinks in used)


@pytest.mark.parametrize(
    ("name", "options", "expected"),
    [
        ("kill", {"wipe": False}, catalog.KILL),
        ("kill", {"wipe": True}, catalog.WIPE),
        ("kill", {"wipe": True, "silent_wipe": True}, catalog.SILENT_WIPE),
        ("corrupt", {"silent_wipe": True}, catalog.SILENT_WIPE),
        ("corrupt", {"last": True, "silent_wipe": True}, catalog.CORRUPT_LAST),
        ("mine:flood", {"silent_wipe": True}, catalog.CUSTOM),
    ],
)
def test_options_select_the_type(name: str, options: dict[str, Any], expected: FaultType) -> None:
    assert get_fault_type(name, options) is expected


@pytest.mark.parametrize("name", BUILT_IN)
def test_operations_of_a_history_have_the_type_of_their_fault(name: str) -> None:
    fault = FAULT_TYPES[name]
    assert find_recorded_type(fault.start_op, name) is fault
    assert find_recorded_type(fault.stop_op, f"{name}-2") is fault


def test_user_function_is_not_mistaken_for_the_fault_with_its_name() -> None:
    assert find_recorded_type("start-fault", "kill") is catalog.CUSTOM


@pytest.mark.parametrize("f", ["start", "kill-db", "bump"])
def test_fault_of_another_tool_has_unknown_effects(f: str) -> None:
    fault = FaultInterval("nemesis", "", "", 0, 1, True, f=f)
    assert fault.type.node_effect is NodeEffect.UNKNOWN
