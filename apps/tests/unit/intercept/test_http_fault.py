"""Tests of the `http` fault: its options, its links, and how it is fuzzed and shrunk."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.timelines import draw_faults
from tests.support.fakes.nemesis_cluster import FakeFaultCluster, make_fault_package
from tests.support.options import option_errors
from weaklink.apps.intercept.actions import DisruptRequests
from weaklink.apps.intercept.steps import REPEATABLE_EFFECTS
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.build.plan_builder import find_plan_errors
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.shrink.simplification import generate_simpler_plans
from weaklink.nemesis.actions import CLIENTS
from weaklink.nemesis.scenarios.random_faults import add_random_fault

SCOPE = {"links": [["api", "store"]], "method": "POST", "path": "/items"}


def start_fault(**options: Any) -> DisruptRequests:
    cluster = FakeFaultCluster(2)
    cluster.inject_fault(make_fault_package("http", **options).nemesis, "start-http", ["n1"])
    (action,) = cluster.actions
    assert isinstance(action, DisruptRequests)
    return action


def load_plan(**keys: Any) -> Plan:
    service = {"command": ["python3", "app.py", "{client}"]}
    plan = {
        "system": {"services": {"api": service, "store": service}},
        "workload": {"operations": {"order": {"post": "/", "service": "api"}}},
        "nemesis": [{"fault": "http", "probability": 0.3, **SCOPE}],
    }
    return load_built_plan(plan | keys).plan


def test_targets_select_incoming_requests() -> None:
    assert set(start_fault().links) == {("n2", "n1"), (CLIENTS, "n1")}
    assert start_fault(clients=False, status=404).links == (("n2", "n1"),)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, ("error", "503", 0)),
        ({"status": 429}, ("error", "429", 0)),
        ({"delay": "2s"}, ("delay-reply", "", 2 * SECOND)),
        ({"effect": "delay-reply"}, ("delay-reply", "", SECOND)),
        ({"effect": "lose-reply"}, ("lose-reply", "", 0)),
    ],
)
def test_options_imply_the_effect(options: dict[str, Any], expected: tuple[str, str, int]) -> None:
    action = start_fault(**options)
    assert (action.effect, action.error, action.delay) == expected


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"status": 200}, ("status", "out-of-range")),
        ({"status": 404}, ("status", "conflict")),
        ({"status": 409, "links": [["n1", CLIENTS]]}, ("status", "conflict")),
        ({"status": 500, "effect": "reset"}, ("status", "conflict")),
        ({"status": 500, "delay": "1s"}, ("delay", "conflict")),
        ({"probability": 0}, ("probability", "out-of-range")),
        ({"method": "POST /orders"}, ("method", "invalid-value")),
        ({"path": "orders"}, ("path", "invalid-value")),
        ({"path": "/orders?id=1"}, ("path", "invalid-value")),
    ],
)
def test_invalid_options_are_rejected(options: dict[str, Any], error: tuple[str, str]) -> None:
    assert option_errors(make_fault_package, "http", **options) == [error]


@pytest.mark.parametrize(
    "keys",
    [
        {"driver_options": {"network_backend": "nft"}},
        {"hosts": ["ssh://a", "ssh://b"]},
        {"nemesis": [{"fault": "http"}, {"fault": "packet", "reorder": 0.5}]},
        {"system": "etcd", "workload": "register", "nemesis": [{"fault": "http"}]},
    ],
)
def test_live_plan_that_cannot_use_relays_is_rejected(keys: dict[str, Any]) -> None:
    with pytest.raises(PlanError, match="needs TCP relays"):
        load_plan(driver="live", **keys)


@pytest.mark.slow
def test_fuzzer_varies_the_effect_and_keeps_the_scope() -> None:
    plan = load_plan(driver="sim")
    drawn = draw_faults(plan, 0, *[add_random_fault] * 200)
    sampled = [fault for fault in drawn if fault.name == "http"]
    assert not find_plan_errors(replace(plan, nemesis=tuple(sampled)))
    faults = [fault.options for fault in sampled]
    assert {options.get("effect") for options in faults} == {None, *REPEATABLE_EFFECTS}
    assert all({key: options[key] for key in SCOPE} == SCOPE for options in faults)


def test_shrinker_tries_to_affect_every_request() -> None:
    assert SCOPE in [plan.nemesis[0].options for plan in generate_simpler_plans(load_plan())]
