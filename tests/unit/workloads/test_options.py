"""Every workload declares its options, including `service` and `bug`."""

from __future__ import annotations

from random import Random

import pytest

from tests.support.options import build_workload
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.options import options_type
from weaklink.harness.build.build import load_plan
from weaklink.workloads import IMPORT_PATHS, REGISTRY, SEEDED_BUG_MODULES


@pytest.mark.parametrize("name", IMPORT_PATHS)
def test_workload_builds_with_its_default_options(name: str) -> None:
    assert build_workload(REGISTRY[name], nodes=("n1",), rng=Random(0)).checkers


def test_only_workloads_with_seeded_bugs_declare_the_bug_option() -> None:
    declared = {name: options_type(factory) for name, factory in REGISTRY.items()}
    assert {
        name
        for name, options_class in declared.items()
        if options_class and "bug" in options_class.__struct_fields__
    } == set(SEEDED_BUG_MODULES)


def test_service_requires_a_system_with_services() -> None:
    with pytest.raises(PlanError, match=r"workload\.service"):
        load_plan({"system": "raft", "workload": {"name": "register", "service": "api"}})


def test_same_bound_in_workload_and_system_is_not_a_conflict() -> None:
    reads = {"read_mode": "bounded", "bound": "0.5s"}
    plan = load_plan({"system": {"name": "craq", **reads}, "workload": {"name": "kv", **reads}})
    assert plan.workload.options == reads
