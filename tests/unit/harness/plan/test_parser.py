"""A plan file is read whole, or refused with every mistake named by its line."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.paths import bundled_system_plans
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import PlanError, UserError, ValidationIssue
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.service_time import Costs
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.schema import Named, Plan, Thresholds, dump_plan
from weaklink.harness.runner.build import load_plan
from weaklink.harness.store.history_loader import load as load_history

PLANS = bundled_system_plans()
GOOD = "system: craq\nworkload: register\n"


def load(tmp_path: Path, text: str, *changes: str, **environ: str) -> Plan:
    """The plan x.yaml with this text; names are not looked up."""
    path = tmp_path / "x.yaml"
    path.write_text(text)
    return read_plan(path, changes, environ=environ)


def issues(tmp_path: Path, text: str, *changes: str) -> list[ValidationIssue]:
    with pytest.raises(PlanError) as caught:
        load(tmp_path, text, *changes)
    return list(caught.value.issues)


def test_short_plan_has_the_defaults_and_its_files_name(tmp_path: Path) -> None:
    plan = load(tmp_path, GOOD)
    assert plan == Plan("x", Named("craq"), Named("register"), path=tmp_path / "x.yaml")


def test_every_key_is_read(tmp_path: Path) -> None:
    text = """
name: all
title: A title
description: What it shows
seed: 7
driver: sim
system: {name: craq, apportioned: false}
workload: {name: register, keys: 5}
nemesis:
  - {fault: partition, targets: [n1, n2], interval: 2s}
  - kill
nemesis_interval: 3s
time_limit: 1m30s
concurrency: 2n
rate: 12.5
test_count: 3
nodes: 5
hosts: local
recovery_time: 0s
checkers: [stats]
expect: {linearizable: invalid}
thresholds: {min_ok_ops: 0}
stop_on: ''
service_times: {update: 20ms, request/read: 48.7us, send: {update: 1ms}, nodes: {n2: 10x, n3: 0.5}}
driver_options: {latency: 1ms}
"""
    assert load(tmp_path, text) == Plan(
        name="all",
        title="A title",
        description="What it shows",
        seed=7,
        driver=DriverMode.SIM,
        system=Named("craq", {"apportioned": False}),
        workload=Named("register", {"keys": 5}),
        nemesis=(Named("partition", {"targets": ["n1", "n2"], "interval": "2s"}), Named("kill")),
        nemesis_interval=3 * SECOND,
        time_limit=90 * SECOND,
        concurrency=10,
        rate=12.5,
        test_count=3,
        nodes=5,
        recovery_time=0,
        checkers=("stats",),
        expect={"linearizable": "invalid"},
        thresholds=Thresholds(min_ok_ops=0),
        service_times=Costs(
            {"update": 20 * MS, "request/read": 48_700},
            {"update": 1 * MS},
            {"n2": 10.0, "n3": 0.5},
        ),
        driver_options={"latency": "1ms"},
        path=tmp_path / "x.yaml",
    )


# The text of a plan, and its issues as "line path code".
WRONG = {
    "worklod: register\nsystem: craq": ["1 worklod unknown-key", "1 workload missing-key"],
    GOOD + "rate: fast": ["3 rate wrong-type"],
    GOOD + "rate: 1:30": ["3 rate wrong-type"],  # YAML 1.1 would read it as 90.
    GOOD + "seed: 010": ["3 seed wrong-type"],  # YAML 1.1 would read it as 8.
    GOOD + f"name: {'x' * 81}": ["3 name out-of-range"],
    GOOD + 'title: "\\ud83d"': ["3 title invalid-yaml"],
    GOOD + f"driver_options: {'[' * 400 + ']' * 400}": ["3  invalid-yaml"],
    GOOD + "rate: true": ["3 rate wrong-type"],
    GOOD + "rate: -1": ["3 rate out-of-range"],
    GOOD + "rate: .nan": ["3 rate out-of-range"],
    GOOD + "rate: 1.0e-300": ["3 rate out-of-range"],
    GOOD + "driver_options:\n  check_every: -.inf\n  latency: 1.0e+999\nseed: " + "9" * 400: [
        "4 driver_options.check_every out-of-range",
        "5 driver_options.latency out-of-range",
        "6 seed out-of-range",
    ],
    GOOD + f"title: {'x' * 1_000_000}": ["0  unreadable-file"],
    GOOD + "time_limit: 5 parsecs": ["3 time_limit invalid-value"],
    GOOD + "time_limit: 9999999999999h": ["3 time_limit invalid-value"],
    GOOD + "concurrency: 99999999999": ["3 concurrency out-of-range"],
    GOOD + "concurrency: 9999999n": ["3 concurrency out-of-range"],
    GOOD + "nodes: 1000000": ["3 nodes out-of-range"],
    GOOD + "time_limit: 0s": ["3 time_limit out-of-range"],
    GOOD + "recovery_time: -3": ["3 recovery_time out-of-range"],
    GOOD + "recovery_time: [1s]": ["3 recovery_time wrong-type"],
    GOOD + "seed: 1.5": ["3 seed wrong-type"],
    GOOD + "seed: -1": ["3 seed out-of-range"],
    GOOD + "nodes: 0": ["3 nodes out-of-range"],
    GOOD + "concurrency: 0n": ["3 concurrency invalid-value"],
    GOOD + "title: [a]": ["3 title wrong-type"],
    GOOD + "driver: lve": ["3 driver invalid-value"],
    GOOD + "seed: 1\nrate: 2\nseed: 3": ["5 seed duplicate-key"],
    GOOD + "name: a/b": ["3 name invalid-value"],
    GOOD + "name: latest": ["3 name invalid-value"],
    GOOD + "name: ${NOPE:-x}": ["3 name invalid-value"],
    GOOD + "nemesis:\n  - 3\n  - {targets: one}": [
        "4 nemesis.0 wrong-type",
        "5 nemesis.1 missing-key",
    ],
    GOOD + "expect:\n  linearizable: invalidd\n  stats: 3": [
        "4 expect.linearizable invalid-value",
        "5 expect.stats wrong-type",
    ],
    GOOD + "thresholds:\n  okk: 1\n  min_ok_ops: x": [
        "4 thresholds.okk unknown-key",
        "5 thresholds.min_ok_ops wrong-type",
    ],
    GOOD + "service_times: 5ms": ["3 service_times wrong-type"],
    GOOD + "service_times:\n  update: fast\n  send:\n    update: -1\n  nodes:\n    n2: slow": [
        "4 service_times.update invalid-value",
        "6 service_times.send.update out-of-range",
        "8 service_times.nodes.n2 invalid-value",
    ],
    GOOD + "service_times:\n  update: 5\n  send: {update: 0.5}\n  request: 0": [
        "4 service_times.update invalid-value",
        "5 service_times.send.update invalid-value",
    ],
    GOOD + "ops:\n  - {at: 1s}\n  - {at: 1s, f: read}\n  - {f: read, client: 0}": [
        "5 ops.1.client missing-key",
        "6 ops.2.at missing-key",
    ],
    GOOD + "overrides:\n  a.b: 1\n  c.d: often": ["5 overrides.c.d invalid-value"],
    GOOD + "checkers: [stats, 3]": ["3 checkers.1 wrong-type"],
    GOOD + "driver_options: 5ms": ["3 driver_options wrong-type"],
    GOOD + "hosts: namespace": ["3 hosts invalid-value"],
    GOOD + "hosts: 3": ["3 hosts wrong-type"],
    GOOD + "hosts: [ssh://n1:99999, n2, ssh://root:secret@n3]": [
        f"3 hosts.{index} invalid-value" for index in range(3)
    ],
    GOOD + "hosts: root:secret@n3": ["3 hosts invalid-value"],
    "system: {nam: craq}\nworkload: register": ["1 system missing-key"],
    "system: {name: 3}\nworkload: [register]": [
        "1 system.name wrong-type",
        "2 workload wrong-type",
    ],
    GOOD + "title: ${NOPE}": ["3 title unset-variable"],
    GOOD + "checkers: &a [*a]": ["3 checkers.0 invalid-yaml"],
    GOOD + "title: !!python/name:os.system x": ["3 title invalid-yaml"],
    GOOD + "seed: 1\n\trate: 2": ["4  invalid-yaml"],
    GOOD + "title: 'a": ["3  invalid-yaml"],
    GOOD + "---\nseed: 1": ["3  invalid-yaml"],
    "": ["0  missing-key"],
    "# only words": ["0  missing-key"],
    "just text": ["1  wrong-type"],
    "- system": ["1  wrong-type"],
    "a: \x00": ["1  invalid-yaml"],
}


@pytest.mark.parametrize("text", WRONG, ids=range(len(WRONG)))
def test_issue_has_its_line_path_and_code(tmp_path: Path, text: str) -> None:
    found = issues(tmp_path, text)
    assert [f"{it.location.line} {it.path} {it.code}" for it in found] == WRONG[text]
    assert {it.location.source for it in found} == {str(tmp_path / "x.yaml")}
    assert not any("secret@" in str(it) for it in found)


def test_issue_is_formatted_as_location_path_and_message(tmp_path: Path) -> None:
    (issue,) = issues(tmp_path, GOOD + "time_limt: 1s")
    assert str(issue) == f"{tmp_path}/x.yaml:3: time_limt: {issue.message}"
    assert "'time_limit'" in issue.message


@pytest.mark.parametrize(
    ("text", "hosts"),
    [
        ("hosts: namespaces", "namespaces"),
        (
            "hosts: [ssh://n1, ssh://root@10.77.0.2:2222/]",
            ("ssh://n1", "ssh://root@10.77.0.2:2222"),
        ),
        ("hosts: ssh://n1, ssh://n2", ("ssh://n1", "ssh://n2")),
    ],
)
def test_hosts_are_a_word_or_addresses(tmp_path: Path, text: str, hosts: object) -> None:
    assert load(tmp_path, GOOD + text).hosts == hosts


def test_missing_file_is_named(tmp_path: Path) -> None:
    with pytest.raises(PlanError, match=r"nope\.yaml: no such file"):
        load_plan(tmp_path / "nope.yaml")


def test_file_that_is_no_text_is_named(tmp_path: Path) -> None:
    (tmp_path / "x.yaml").write_bytes(b"\xff\xfe\x00")
    with pytest.raises(PlanError, match="not UTF-8 text"):
        load_plan(tmp_path / "x.yaml")


def test_device_that_never_ends_is_not_read() -> None:
    with pytest.raises(PlanError, match="/dev/zero: is a device"):
        load_plan(Path("/dev/zero"))
    with pytest.raises(UserError, match="/dev/zero: is a device"):
        load_history("/dev/zero")


OVERRIDES = {
    "system.bug=stale": {"system": Named("craq", {"bug": "stale"})},
    "system=raft": {"system": Named("raft")},
    "workload={name: list, keys: 2}": {"workload": Named("list", {"keys": 2})},
    "time_limit=2m": {"time_limit": 120 * SECOND},
    "rate=5": {"rate": 5.0},
    "thresholds.min_ok_ops=0": {"thresholds": Thresholds(min_ok_ops=0)},
    "expect.linearizable=invalid": {"expect": {"linearizable": "invalid"}},
    "nemesis.0.interval=2s": {"nemesis": (Named("kill", {"interval": "2s"}), Named("pause"))},
    "nemesis.1=partition": {"nemesis": (Named("kill"), Named("partition"))},
    "nemesis=[]": {"nemesis": ()},
    "driver_options.network.latency=1ms": {"driver_options": {"network": {"latency": "1ms"}}},
    "title=": {},
}


@pytest.mark.parametrize("change", OVERRIDES)
def test_override_changes_one_field(tmp_path: Path, change: str) -> None:
    text = GOOD + "nemesis: [kill, {fault: pause}]\n"
    plain = load(tmp_path, text)
    assert load(tmp_path, text, change) == replace(plain, **OVERRIDES[change])


WRONG_OVERRIDES = {
    "zz=1": ("zz", "unknown-key"),
    "rate=fast": ("rate", "wrong-type"),
    "rate=[1": ("rate", "invalid-yaml"),
    "rate": ("", "invalid-value"),
    "a..b=1": ("", "invalid-value"),
    "seed.x=1": ("seed.x", "unknown-key"),
    "nemesis.1.interval=2s": ("nemesis.1.interval", "unknown-key"),
    "nemesis.x=kill": ("nemesis.x", "unknown-key"),
}


@pytest.mark.parametrize("change", WRONG_OVERRIDES)
def test_wrong_override_is_named_with_its_flag(tmp_path: Path, change: str) -> None:
    (issue,) = issues(tmp_path, GOOD + "seed: 3\nnemesis: [kill]", change)
    assert str(issue.location) == f"--set {change}"
    assert (issue.path, issue.code) == WRONG_OVERRIDES[change]


def test_variables_are_put_in_before_types_are_told_but_not_in_a_title(
    tmp_path: Path,
) -> None:
    text = GOOD + "rate: ${RATE}\ntitle: '${WHO}, $${WHO} and ${NONE:-nobody}'"
    plan = load(tmp_path, text, RATE="2.5", WHO="me")
    assert (plan.rate, plan.title) == (2.5, "${WHO}, ${WHO} and ${NONE:-nobody}")


def test_merge_key_and_alias_are_taken_as_yaml_has_them(tmp_path: Path) -> None:
    text = GOOD + "nemesis:\n  - &a {fault: kill, targets: one}\n  - &b {<<: *a, targets: all}\n"
    one, other, third = load(tmp_path, text + "  - {<<: *b}\n").nemesis
    assert third == other
    assert (one.options["targets"], other.options["targets"]) == ("one", "all")
    assert one.name == other.name == "kill"


@pytest.mark.parametrize("path", PLANS, ids=lambda path: path.stem)
def test_bundled_plan_is_the_same_after_a_round_trip(tmp_path: Path, path: Path) -> None:
    plan = read_plan(path)
    again = load(tmp_path, dump_plan(plan, "weaklink run x"))
    assert replace(again, path=plan.path) == plan


def test_dump_keeps_odd_values(tmp_path: Path) -> None:
    plan = Plan(
        "x",
        Named("mine:factory", {"a": None, "b": [1, {"c": "${D}"}], "on": "no"}),
        Named("register"),
        time_limit=1,
        rate=1e20,
        description="two\nlines: # not a comment\n",
        path=tmp_path / "x.yaml",
    )
    assert load(tmp_path, dump_plan(plan)) == plan


def test_dump_keeps_variables_where_they_may_be_secrets_and_values_elsewhere(
    tmp_path: Path,
) -> None:
    rest = "workload: {name: kv, keys: '${N}'}\nrate: ${N}\nnodes: 7\n"
    mine = load(
        tmp_path,
        "system:\n  name: a:B\n  pin: ${N}\n  text: '${N}'\n  x: [7, '${N}']\n" + rest,
        N="7",
    )
    saved = dump_plan(mine)
    assert "  pin: ${N}\n  text: '${N}'\n  x:\n  - 7\n  - '${N}'\n" in saved
    again = load(tmp_path, saved, N="8")
    assert again.system.options == {"pin": 8, "text": "8", "x": [7, "8"]}
    assert (again.workload.options, again.rate, again.nodes) == ({"keys": "7"}, 7.0, 7)
    program = load(tmp_path, "system: {command: [x, '--pin=${N}']}\n" + rest, N="7")
    assert "- '--pin=${N}'" in dump_plan(program)
    bundled = load(tmp_path, "system: {name: toy, timeout: '${N}'}\n" + rest, N="7")
    assert "${" not in dump_plan(bundled)


def test_aliases_that_multiply_are_refused_before_they_fill_the_memory(tmp_path: Path) -> None:
    lines = ["a: &a [x, x, x, x, x, x, x, x]"]
    lines += [f"{k}: &{k} [{', '.join([f'*{j}'] * 8)}]" for j, k in pairwise("abcdefgh")]
    path = tmp_path / "x.yaml"
    path.write_text("\n".join(lines))
    with pytest.raises(PlanError, match="a plan of more than 100,000 values"):
        load_plan(path)
