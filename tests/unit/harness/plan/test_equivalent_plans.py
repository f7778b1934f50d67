"""A value gives the same plan wherever it is written, and the printed command reproduces it."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import given, settings, strategies as st
from msgspec.structs import replace

from weaklink.harness.build.plan_loader import load_cells
from weaklink.harness.cli.definitions.running import run as run_command
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.parser import PlanDraft
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.repro_command import format_repro_command

VARIABLES = {"PLAN_WORKLOAD": "set", "PLAN_DELAY": "7ms"}
# YAML texts for each key. Many are equal in Python, but differ in their spelling or their type.
VALUES = {
    "system.version": ["12.2", "12.20", "12.200", "12", "12.0", "'13.10'", "13.1"],
    "system.environment.MODE": ["1", "1.0", "true", "yes", "0x1", "010", "'a, b'", '"it\'s $${x}"'],
    "system.settings": ["{a: 1}", "{a: true}", "{a: 1.0}", "{a: [0]}", "{a: [false]}", "{}"],
    "workload.keys": ["1", "2", "1_0"],
    "nemesis.0.delay": ["1", "1s", "0.10", "'${PLAN_DELAY}'"],
    "nemesis.0.targets": ["leader", "[n1, n2]", "{one_of: [n1, n2]}"],
    "nodes": ["1", "3", "5"],
    "test_count": ["1", "2", "3"],
    "seed": ["0", "1", "7"],
    "time_limit": ["2", "2.0", "1m"],
}
KEYS = st.sampled_from(list(VALUES))
WORKLOADS = st.sampled_from(["register", "'${PLAN_WORKLOAD:-register}'"])


@pytest.fixture(scope="module")
def path(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    with patch.dict(os.environ, VARIABLES):
        yield tmp_path_factory.mktemp("plans") / "a plan.yaml"


def format_yaml(value: Any) -> str:
    """Format nested mappings of YAML texts. The key "0" stands for a list with one entry."""
    if isinstance(value, str):
        return value
    if value.keys() == {"0"}:
        return f"[{format_yaml(value['0'])}]"
    if value.keys() in ({"name"}, {"fault"}):  # Use the short form of a component.
        return format_yaml(*value.values())
    return "{" + ", ".join(f"{key}: {format_yaml(entry)}" for key, entry in value.items()) + "}"


def write_plan(
    path: Path, workload: str, texts: Mapping[str, str], matrix: Mapping[str, Any]
) -> None:
    document: dict[str, Any] = {"matrix": matrix} if matrix else {}
    base = {
        "name": "plan",
        "system.name": "postgres",
        "workload.name": workload,
        "nemesis.0.fault": "slow",
    }
    for key, text in {**base, **texts}.items():
        *parents, last = key.split(".")
        parent = document
        for part in parents:
            parent = parent.setdefault(part, {})
        parent[last] = text
    path.write_text(format_yaml(document))


def parse_arguments(arguments: Sequence[str]) -> tuple[Path, PlanOverrides]:
    """Return the plan and the overrides that `weaklink run` would run."""
    with patch("weaklink.harness.cli.commands.run.run_plans", return_value=0) as run_plans:
        run_command.main(list(arguments), standalone_mode=False)
    (name,), overrides = run_plans.call_args.args
    return Path(name), overrides


def load(path: Path, overrides: PlanOverrides) -> list[Plan]:
    return load_cells(
        path, overrides, lambda source, changes: PlanDraft(source, changes).parse().require_valid()
    )


def draw_texts(data: st.DataObject, key: str) -> list[str]:
    return data.draw(st.lists(st.sampled_from(VALUES[key]), min_size=1, max_size=2, unique=True))


@pytest.mark.slow
@pytest.mark.parametrize("key", VALUES)
@settings(max_examples=12)
@given(workload=WORKLOADS, data=st.data())
def test_cell_and_override_give_the_plan_with_the_value_in_the_file(
    path: Path, key: str, workload: str, data: st.DataObject
) -> None:
    texts = draw_texts(data, key)
    expected: list[str] = []  # Plans are compared as text, in which 1, 1.0 and true differ.
    for text in texts:
        # A cell differs from other plans only in the default of `wait_until_ready`.
        write_plan(path, workload, {key: text, "wait_until_ready": "true"}, {})
        expected += map(dump_plan, load(path, PlanOverrides()))

    named = {f"value{index}": {key: text} for index, text in enumerate(texts)}
    for matrix in ({key: f"[{', '.join(texts)}]"}, {"variant": named}):
        write_plan(path, workload, {}, matrix)
        assert list(map(dump_plan, load(path, PlanOverrides()))) == expected

    for matrix in ({}, {key: f"[{', '.join(draw_texts(data, key))}]"}):
        write_plan(path, workload, {}, matrix)
        cells = load(path, PlanOverrides(matrix=(f"{key}={','.join(texts)}",)))
        assert list(map(dump_plan, cells)) == expected
        (plan,) = load(path, PlanOverrides(set_options=(f"{key}={texts[0]}",)))
        assert plan.wait_until_ready == bool(matrix)
        assert dump_plan(replace(plan, wait_until_ready=True)) == expected[0]


@pytest.mark.slow
@pytest.mark.parametrize("key", VALUES)
@settings(max_examples=12)
@given(other_keys=st.lists(KEYS, max_size=2), workload=WORKLOADS, data=st.data())
def test_printed_command_reproduces_the_plan_that_ran(
    path: Path, key: str, other_keys: list[str], workload: str, data: st.DataObject
) -> None:
    in_file = {}
    matrix = {}
    arguments = [str(path)]
    for name in dict.fromkeys([key, *other_keys]):
        in_plan = draw_texts(data, name)
        place = data.draw(st.sampled_from(["file", "matrix", "nowhere"]))
        if place == "file":
            in_file[name] = in_plan[0]
        elif place == "matrix":
            matrix[name] = f"[{', '.join(in_plan)}]"
            if name not in ("seed", "test_count"):  # A plan is invalid if keys depend on these.
                matrix["include"] = format_yaml({name: in_plan[0], "rate": "7"})
        texts = draw_texts(data, name)
        flags = [["--set", f"{name}={texts[0]}"], ["--matrix", f"{name}={','.join(texts)}"], []]
        if name in ("seed", "test_count", "time_limit"):
            flags.append([f"--{name.replace('_', '-')}", texts[0]])
        arguments += data.draw(st.sampled_from(flags))
    write_plan(path, workload, in_file, matrix)

    _, overrides = parse_arguments(arguments)
    cell = data.draw(st.sampled_from(load(path, overrides)))
    last_run = replace(cell, seed=cell.seed + cell.test_count - 1)
    words = shlex.split(format_repro_command(last_run, overrides))
    start = words.index("weaklink")
    with patch.dict(os.environ, [word.split("=", 1) for word in words[:start]], clear=True):
        (again,) = load(*parse_arguments(words[start + 2 :]))
    assert dump_plan(again) == dump_plan(replace(last_run, test_count=1))
