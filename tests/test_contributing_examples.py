"""The examples of new components in docs/extending.md work as printed."""

from __future__ import annotations

import asyncio
import re
import sys
from itertools import product
from types import ModuleType
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from tests.integration.verdicts.sabotage import cases, test_broken_operations
from tests.integration.verdicts.sabotage.broken_operations import Defect
from tests.support.builders.histories import build_history, ok_op
from tests.support.mutations import MUTATIONS
from tests.support.paths import ROOT
from tests.support.seeds import Seeds
from tests.unit.checker.linearizability import test_oracle
from tests.unit.checker.linearizability.prove import test_cycle
from tests.unit.workloads import test_mutations
from weaklink import MODELS, check, workloads
from weaklink.checker.linearizability.prove.objects import registry as object_registry
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.cli.definitions import inspecting
from weaklink.harness.history.op import invoke
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.nemesis import catalog
from weaklink.nemesis.faults import REGISTRY
from weaklink.systems.databases.etcd import spellings as etcd_spellings, tasks as etcd_tasks
from weaklink.systems.databases.etcd.options import EtcdOptions
from weaklink.systems.databases.etcd.server import EtcdSystem


def read_code_blocks(heading: str) -> list[str]:
    page = (ROOT / "docs/extending.md").read_text()
    section = page.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)


def install_module(source: str, monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """Make `source` importable, as if it were saved at the path in its first line."""
    ((name, directory),) = re.findall(r"^# Save as (\w+)\.py in (\S+)", source)
    module = ModuleType("weaklink." + directory.replace("/", ".") + name)
    monkeypatch.setitem(sys.modules, module.__name__, module)
    exec(source, vars(module))
    return module


def run_printed_test(source: str) -> None:
    namespace: dict[str, Any] = {}
    exec(source, namespace)
    (test,) = (value for name, value in namespace.items() if name.startswith("test_"))
    test()


def test_fault_needs_only_a_module_and_a_catalog_entry(monkeypatch: pytest.MonkeyPatch) -> None:
    source, entry, test = read_code_blocks("Add a fault")
    install_module(source, monkeypatch)
    namespace = dict(vars(catalog))
    exec(entry, namespace)
    fault = namespace["HIBERNATE"]
    name = fault.name
    monkeypatch.setitem(catalog.FAULT_TYPES, name, fault)
    monkeypatch.setitem(REGISTRY.import_paths, name, fault.factory)

    run_printed_test(test)
    plan = load_plan({"system": "raft", "workload": "register", "nemesis": [{"fault": name}]})
    assert is_runnable(ResolvedPlan(plan))
    assert fault.kind == catalog.CUSTOM.kind  # The kind that `faults-applied` looks for.
    assert catalog.find_recorded_type(fault.start_op, name) is fault


@pytest.mark.slow
def test_workload_needs_only_a_module_a_registration_and_two_rows(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    source, registration, subject_row, outcomes_row = read_code_blocks("Add a workload")
    install_module(source, monkeypatch)
    name, import_path = re.findall(r'"(.+?)"', registration)
    monkeypatch.setitem(workloads.REGISTRY.import_paths, name, import_path)
    assert is_runnable(load_plan({"system": "raft", "workload": name}))

    subject = eval(f"{{{subject_row}}}", vars(cases))[name]
    monkeypatch.setitem(cases.SUBJECTS, name, subject)
    test_broken_operations.test_control_passes_and_gets_the_listed_operations(name, cases.Onset.END)
    for operation, defect in product(subject.operations.split(), Defect):
        case = cases.Case(name, operation, defect, cases.Onset.END)
        test_broken_operations.test_broken_operation_never_passes(case)

    ((row_name, options, outcomes),) = eval(outcomes_row)
    for mutation, expected in zip(MUTATIONS, outcomes.split(), strict=True):
        _, detected_by = test_mutations.run_mutation(row_name, options, mutation, seed=0)
        assert bool(detected_by) == (expected == "detected"), mutation


def test_model_needs_only_a_module_and_a_registration(
    monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    source, registration, test, *_ = read_code_blocks("Add a model")
    (model,) = eval(registration, {"max_register": install_module(source, monkeypatch)})
    monkeypatch.setitem(MODELS, model.name, model)

    run_printed_test(test)
    test_oracle.test_every_algorithm_agrees_with_brute_force(model.name, seeds)
    option = next(param for param in inspecting.check.params if param.name == "model")
    assert model.name in option.help


def test_graph_of_a_model_needs_only_a_module_and_a_registration(
    monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    model_source, *_, source, registration = read_code_blocks("Add a model")
    model = install_module(model_source, monkeypatch).MaxRegisterModel
    monkeypatch.setitem(MODELS, model.name, model)
    writes = [ok_op(0, 1, 0, "write", 5), ok_op(2, 3, 0, "write", 3)]
    history = build_history(*writes, ok_op(4, 5, 1, "read", 3))
    assert not check(history, model.name).anomalies[0].proof.cycle

    kinds = eval(f"({registration})", {"max_registers": install_module(source, monkeypatch)})
    monkeypatch.setattr(object_registry, "OBJECT_KINDS", (*object_registry.OBJECT_KINDS, *kinds))
    assert [edge.reason for edge in check(history, model.name).anomalies[0].proof.cycle] == [
        "A finished 3 ms before B began.",
        "B returned 3, but A wrote 5.",
    ]
    test_cycle.test_linearizable_history_has_no_cycle(model.name, seeds)


def test_task_and_spelling_need_only_an_entry(monkeypatch: pytest.MonkeyPatch) -> None:
    function, task, spelling = read_code_blocks("Add a task or a spelling")
    namespace = dict(vars(etcd_tasks))
    exec(function, namespace)
    monkeypatch.setattr(EtcdSystem, "tasks", (*etcd_tasks.TASKS, eval(task, namespace)))
    gets = (*etcd_spellings.GET.spellings, eval(spelling, dict(vars(etcd_spellings))))
    monkeypatch.setattr(etcd_spellings.GET, "spellings", gets)
    monkeypatch.setattr(etcd_tasks, "post_json", post := AsyncMock())
    system = EtcdSystem(1, EtcdOptions(spellings=("get-limited",)))

    assert "count" in system.capabilities.maintenance_tasks
    cluster = Mock(addresses={"n1": NodeAddress("n1", "127.0.0.1", {"client": 1})})
    asyncio.run(system.run_maintenance("count", "n1", cluster))
    assert post.call_args.args[2]["count_only"]
    choices = system.spellings.start_operation(invoke("read"))
    assert etcd_spellings.make_get("k", choices) == {"key": "k", "limit": 1}
