"""The cells of a matrix, their labels, and the commands that reproduce them."""

from __future__ import annotations

import shlex
from itertools import pairwise
from pathlib import Path

import pytest

from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.options import OptionCode
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.plan_loader import load_plans
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.lookup import find_plans_for_system
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.repro_command import format_repro_command

PLAN = Path("plan.yaml")
PROTOCOLS = """
  protocol:
    plain chain: {system.apportioned: false, system: craq}
    Raft: {system: raft}
  nodes: [3, 5]
  exclude: [{protocol: Raft, nodes: 5}]
  include:
    - {protocol: Raft, rate: 7}
    - {protocol: Raft, nodes: 7, concurrency: 2n}
"""


@pytest.fixture(autouse=True)
def work_in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def load(matrix: str, *set_options: str, flags: tuple[str, ...] = ()) -> list[Plan]:
    PLAN.write_text("system: toy\nworkload: register\n" + (f"matrix: {matrix}" if matrix else ""))
    return load_plans([str(PLAN)], PlanOverrides(set_options=set_options, matrix=flags))


def list_labels(plans: list[Plan]) -> list[str]:
    return ["/".join(plan.cell_labels.values()) for plan in plans]


def test_cells_are_the_product_with_exclusions_and_inclusions() -> None:
    plans = load(PROTOCOLS)
    assert list_labels(plans) == ["plain chain/3", "plain chain/5", "Raft/3", "Raft/7"]
    assert [(plan.system.name, plan.nodes, plan.rate, plan.concurrency) for plan in plans] == [
        ("craq", 3, None, 10),
        ("craq", 5, None, 10),
        ("raft", 3, 7, 10),
        ("raft", 7, 7, 14),
    ]
    assert plans[0].system.options == {"apportioned": False}


def test_flags_fix_replace_and_add_dimensions() -> None:
    assert list_labels(load(PROTOCOLS, flags=("nodes=5",))) == ["plain chain/5"]
    plans = load(PROTOCOLS, "protocol=Raft", flags=("rate=1,2",))
    assert list_labels(plans) == ["3/1", "3/2", "7/1", "7/2"]
    assert [plan.rate for plan in plans] == [1, 2, 1, 2]


@pytest.mark.parametrize(
    ("matrix", "set_options", "flags"),
    [
        (PROTOCOLS, (), ()),
        (PROTOCOLS, ("protocol=Raft",), ("nodes=7,9",)),
        ("", ("workload.keys=2",), ("workload=register,{name: register, read_ratio: 0.9}",)),
        ("{nemesis: [[], [{fault: kill, at: 1s}], [{fault: kill, at: 2s}]]}", (), ()),
        ("{nemesis: [[kill]]}", (), ("nemesis=kill,[{fault: kill, at: 2s}]",)),
        ("{driver: [sim, live], seed: [4]}", (), ()),
    ],
)
def test_reproduction_command_loads_exactly_its_cell(
    matrix: str, set_options: tuple[str, ...], flags: tuple[str, ...]
) -> None:
    plans = load(matrix, *set_options, flags=flags)
    assert len(set(map(dump_plan, plans))) == len(plans) > 1
    for plan in plans:
        words = shlex.split(format_repro_command(plan, PlanOverrides(set_options=set_options)))
        assignments = tuple(value for flag, value in pairwise(words) if flag == "--set")
        overrides = PlanOverrides(plan.driver, plan.seed, set_options=assignments)
        (again,) = load_plans([str(PLAN)], overrides)
        assert not again.cell
        assert dump_plan(again) == dump_plan(plan)


@pytest.mark.parametrize(
    ("lines", "path", "code"),
    [
        ("rate:\n  - 1\n  - fast", "matrix.rate", OptionCode.WRONG_TYPE),
        ("rate: 1", "matrix.rate", OptionCode.WRONG_TYPE),
        ("rate: []", "matrix.rate", OptionCode.WRONG_TYPE),
        ("rate: [1, 1]", "matrix.rate", OptionCode.DUPLICATE_KEY),
        ("rtae: [1, 2]", "matrix.rtae", OptionCode.UNKNOWN_KEY),
        ("nemesis.0.delay: [1s, 2s]", "nemesis.0.delay", OptionCode.UNKNOWN_KEY),
        ("size: {small: 3}", "matrix.size.small", OptionCode.WRONG_TYPE),
        ("size: {small: {nodes: 3}}", "matrix.size.small.nodes", OptionCode.CONFLICT),
        ("exclude: [{nodes: 4}]", "matrix.exclude.0.nodes", OptionCode.UNKNOWN_NAME),
        ("exclude: [{nodes: 3, rate: 1}]", "matrix.exclude.0.rate", OptionCode.UNKNOWN_KEY),
        ("include: [{rate: 1}]", "matrix.include.0", OptionCode.MISSING_KEY),
        ("include: [{nodes: 3, rate: 0}]", "matrix.include.0.rate", OptionCode.OUT_OF_RANGE),
        ("show: {figure: p50}", "matrix.show.figure", OptionCode.UNKNOWN_KEY),
    ],
)
def test_mistake_is_reported_once_at_its_line(lines: str, path: str, code: OptionCode) -> None:
    with pytest.raises(PlanError) as caught:
        load(f"\n  nodes: [3, 5]\n  {lines}")
    (issue,) = caught.value.issues
    assert (issue.location.line, issue.code) == (5 + lines.count("\n"), code)
    assert issue.path == path


@pytest.mark.parametrize("flag", ["nodes", "=3", "nodes=[", "nodes=3,x", "nodes=3,3", "protocol=x"])
def test_mistake_in_a_flag_names_the_flag(flag: str) -> None:
    with pytest.raises(PlanError) as caught:
        load(PROTOCOLS, flags=(flag,))
    assert [issue.location.source for issue in caught.value.issues] == [f"--matrix {flag}"]


def test_matrix_never_passes_for_one_plan_or_for_none() -> None:
    load(PROTOCOLS)
    assert find_plans_for_system("craq", [Path()]) == []
    for overrides in ([], ["protocol=Raft", "nodes=5"]):
        with pytest.raises(PlanError):
            load_plan(PLAN, overrides)


def test_label_does_not_reveal_a_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOKEN", "hunter2-hunter2")
    (plan,) = load("{logs.forbid: ['${TOKEN}']}")
    assert plan.logs.forbid == ("hunter2-hunter2",)
    saved = [repr(plan.cell), dump_plan(plan), format_repro_command(plan, PlanOverrides())]
    assert "hunter2" not in "".join(saved)


def test_command_has_the_variables_of_other_cells_but_not_their_secrets(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PIN", "hunter2")
    monkeypatch.setenv("WORD", "oops")
    plain, _ = load(
        "{mode: {plain: {}, strict: {secrets: [PIN], logs.forbid: ['${PIN}', '${WORD}']}}}"
    )
    assert plain.shell_variables == {"PIN": None, "WORD": "oops"}


def test_value_can_name_a_system_file() -> None:
    Path("store.yaml").write_text("name: raft")
    assert [plan.system.name for plan in load("{system: [toy, store.yaml]}")] == ["toy", "raft"]


def test_live_cells_run_one_at_a_time() -> None:
    simulated, live = load("{driver: [sim, live]}")
    assert ExecutorConfig(jobs=4).parallelism([simulated]) == 4
    assert ExecutorConfig(jobs=4).parallelism([simulated, live]) == 1
    assert ExecutorConfig(dask_scheduler="tcp://127.0.0.1:1").parallelism([live]) == 1


def test_error_for_a_delay_of_zero_suggests_a_baseline_that_works() -> None:
    matrix = "\n  nemesis.0.delay: [0, 10ms]\n  nemesis.0.targets: [n1]\n"
    faults = "nemesis: [{fault: slow}]\n"
    baseline = "include: {nemesis.0.delay: 0, nemesis: []}"
    with pytest.raises(PlanError) as raised:
        load(matrix + faults)
    assert baseline in str(raised.value)

    text = f"{matrix}  {baseline}\n{faults}"
    assert [len(plan.nemesis) for plan in load(text)] == [0, 1]
    assert [len(plan.nemesis) for plan in load(text, "nemesis.0.delay=0")] == [0]


SIZES = "{size: {three: {nodes: 3}, seven: {nodes: 7}}}"


@pytest.mark.parametrize(
    ("set_options", "flags"),
    [((), ("nodes=3,5",)), (("size=seven",), ("nodes=3,5",)), (("nodes=5",), ())],
)
def test_option_cannot_make_the_names_of_values_wrong(
    set_options: tuple[str, ...], flags: tuple[str, ...]
) -> None:
    with pytest.raises(PlanError) as raised:
        load(SIZES, *set_options, flags=flags)
    assert [issue.code for issue in raised.value.issues] == [OptionCode.CONFLICT]


def test_option_may_change_a_selected_value_or_a_part_of_each() -> None:
    (plan,) = load(SIZES, "size=seven", "nodes=5")
    assert (plan.nodes, plan.cell) == (5, ())
    plans = load("{size: {three: {nodes: 3, rate: 3}, seven: {nodes: 7, rate: 7}}}", "rate=5")
    assert [(plan.nodes, plan.rate) for plan in plans] == [(3, 5), (7, 5)]


def test_quoted_number_stays_text_although_the_matrix_has_that_number() -> None:
    with pytest.raises(PlanError) as raised:
        load("{nodes: [3, 5]}", "nodes='3'")
    assert [issue.code for issue in raised.value.issues] == [OptionCode.WRONG_TYPE]


@pytest.mark.parametrize("key", ["seed", "test_count"])
def test_included_keys_cannot_depend_on_what_a_reproduction_changes(key: str) -> None:
    with pytest.raises(PlanError) as raised:
        load(f"{{{key}: [1, 2], include: {{{key}: 2, nodes: 5}}}}")
    assert [issue.path for issue in raised.value.issues] == [f"matrix.include.{key}"]
    assert list_labels(load(f"{{{key}: [1], include: {{{key}: 2}}}}")) == ["1", "2"]
