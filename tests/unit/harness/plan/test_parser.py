"""A plan file either parses completely or is rejected with the line of every error."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.paths import bundled_system_plans
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import PlanError, UserError, ValidationIssue
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.service_time import ServiceTimes
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.migration import dump_saved_plan
from weaklink.harness.plan.parser import PlanDraft, read_plan
from weaklink.harness.plan.schema import ComponentSpec, Plan, Thresholds, list_package_names
from weaklink.harness.results.history_loader import load as load_history

BUNDLED_PLANS = bundled_system_plans()
MINIMAL_PLAN = "system: craq\nworkload: register\n"


def read_plan_text(tmp_path: Path, text: str, *overrides: str, **environ: str) -> Plan:
    """Write `text` to x.yaml and parse it, without resolving component names."""
    path = tmp_path / "x.yaml"
    path.write_text(text)
    return read_plan(path, overrides, environ=environ)


def validation_issues(tmp_path: Path, text: str, *overrides: str) -> list[ValidationIssue]:
    with pytest.raises(PlanError) as raised:
        read_plan_text(tmp_path, text, *overrides)
    return list(raised.value.issues)


def test_minimal_plan_has_defaults_and_is_named_after_its_file(tmp_path: Path) -> None:
    plan = read_plan_text(tmp_path, MINIMAL_PLAN)
    assert plan == Plan(
        "x", ComponentSpec("craq"), ComponentSpec("register"), path=tmp_path / "x.yaml"
    )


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
    assert read_plan_text(tmp_path, text) == Plan(
        name="all",
        title="A title",
        description="What it shows",
        seed=7,
        driver=DriverMode.SIM,
        system=ComponentSpec("craq", {"apportioned": False}),
        workload=ComponentSpec("register", {"keys": 5}),
        nemesis=(
            ComponentSpec("partition", {"targets": ["n1", "n2"], "interval": "2s"}),
            ComponentSpec("kill"),
        ),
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
        service_times=ServiceTimes(
            {"update": 20 * MS, "request/read": 48_700},
            {"update": 1 * MS},
            {"n2": 10.0, "n3": 0.5},
        ),
        driver_options={"latency": "1ms"},
        path=tmp_path / "x.yaml",
    )


# The text of a plan, and its issues as "line path code".
INVALID_PLANS = {
    "worklod: register\nsystem: craq": ["1 worklod unknown-key", "1 workload missing-key"],
    MINIMAL_PLAN + "rate: fast": ["3 rate wrong-type"],
    MINIMAL_PLAN + "rate: 1:30": ["3 rate wrong-type"],  # YAML 1.1 would read it as 90.
    MINIMAL_PLAN + "seed: 010": ["3 seed wrong-type"],  # YAML 1.1 would read it as 8.
    MINIMAL_PLAN + f"name: {'x' * 81}": ["3 name out-of-range"],
    MINIMAL_PLAN + 'title: "\\ud83d"': ["3 title invalid-yaml"],
    MINIMAL_PLAN + f"driver_options: {'[' * 400 + ']' * 400}": ["3  invalid-yaml"],
    MINIMAL_PLAN + "rate: true": ["3 rate wrong-type"],
    MINIMAL_PLAN + "rate: -1": ["3 rate out-of-range"],
    MINIMAL_PLAN + "rate: .nan": ["3 rate out-of-range"],
    MINIMAL_PLAN + "rate: 1.0e-300": ["3 rate out-of-range"],
    MINIMAL_PLAN
    + "driver_options:\n  check_every: -.inf\n  latency: 1.0e+999\nseed: "
    + "9" * 400: [
        "4 driver_options.check_every out-of-range",
        "5 driver_options.latency out-of-range",
        "6 seed out-of-range",
    ],
    MINIMAL_PLAN + f"title: {'x' * (8 << 20)}": ["0  unreadable-file"],
    MINIMAL_PLAN + "time_limit: 5 parsecs": ["3 time_limit invalid-value"],
    MINIMAL_PLAN + "time_limit: 9999999999999h": ["3 time_limit invalid-value"],
    MINIMAL_PLAN + "concurrency: 99999999999": ["3 concurrency out-of-range"],
    MINIMAL_PLAN + "concurrency: 9999999n": ["3 concurrency out-of-range"],
    MINIMAL_PLAN + "nodes: 1000000": ["3 nodes out-of-range"],
    MINIMAL_PLAN + "time_limit: 0s": ["3 time_limit out-of-range"],
    MINIMAL_PLAN + "recovery_time: -3": ["3 recovery_time out-of-range"],
    MINIMAL_PLAN + "recovery_time: [1s]": ["3 recovery_time wrong-type"],
    MINIMAL_PLAN + "seed: 1.5": ["3 seed wrong-type"],
    MINIMAL_PLAN + "seed: -1": ["3 seed out-of-range"],
    MINIMAL_PLAN + "nodes: 0": ["3 nodes out-of-range"],
    MINIMAL_PLAN + "concurrency: 0n": ["3 concurrency invalid-value"],
    MINIMAL_PLAN + "title: [a]": ["3 title wrong-type"],
    MINIMAL_PLAN + "driver: lve": ["3 driver invalid-value"],
    MINIMAL_PLAN + "seed: 1\nrate: 2\nseed: 3": ["5 seed duplicate-key"],
    MINIMAL_PLAN + "name: a/b": ["3 name invalid-value"],
    MINIMAL_PLAN + "name: latest": ["3 name invalid-value"],
    MINIMAL_PLAN + "name: ${NOPE:-x}": ["3 name invalid-value"],
    MINIMAL_PLAN + "nemesis:\n  - 3\n  - {targets: one}": [
        "4 nemesis.0 wrong-type",
        "5 nemesis.1 missing-key",
    ],
    MINIMAL_PLAN + "expect:\n  linearizable: invalidd\n  stats: 3": [
        "4 expect.linearizable invalid-value",
        "5 expect.stats wrong-type",
    ],
    MINIMAL_PLAN + "thresholds:\n  okk: 1\n  min_ok_ops: x": [
        "4 thresholds.okk unknown-key",
        "5 thresholds.min_ok_ops wrong-type",
    ],
    MINIMAL_PLAN + "service_times: 5ms": ["3 service_times wrong-type"],
    MINIMAL_PLAN
    + "service_times:\n  update: fast\n  send:\n    update: -1\n  nodes:\n    n2: slow": [
        "4 service_times.update invalid-value",
        "6 service_times.send.update out-of-range",
        "8 service_times.nodes.n2 invalid-value",
    ],
    MINIMAL_PLAN + "service_times:\n  update: 5\n  send: {update: 0.5}\n  request: 0": [
        "4 service_times.update invalid-value",
        "5 service_times.send.update invalid-value",
    ],
    MINIMAL_PLAN + "ops:\n  - {at: 1s}\n  - {at: 1s, f: read}\n  - {f: read, client: 0}": [
        "5 ops.1.client missing-key",
        "6 ops.2.at missing-key",
    ],
    MINIMAL_PLAN + "fuzz:\n  safe_settings:\n    a.b: [1]\n    c.d: []": [
        "6 fuzz.safe_settings.c.d invalid-value"
    ],
    MINIMAL_PLAN + "checkers: [stats, 3]": ["3 checkers.1 wrong-type"],
    MINIMAL_PLAN + "driver_options: 5ms": ["3 driver_options wrong-type"],
    MINIMAL_PLAN + "hosts: namespace": ["3 hosts invalid-value"],
    MINIMAL_PLAN + "hosts: 3": ["3 hosts wrong-type"],
    MINIMAL_PLAN + "hosts: [ssh://n1:99999, n2, ssh://root:secret@n3]": [
        f"3 hosts.{index} invalid-value" for index in range(3)
    ],
    MINIMAL_PLAN + "hosts: root:secret@n3": ["3 hosts invalid-value"],
    "system: {nam: craq}\nworkload: register": ["1 system missing-key"],
    "system: {name: 3}\nworkload: [register]": [
        "1 system.name wrong-type",
        "2 workload wrong-type",
    ],
    MINIMAL_PLAN + "title: ${NOPE}": ["3 title unset-variable"],
    MINIMAL_PLAN + "checkers: &a [*a]": ["3 checkers.0 invalid-yaml"],
    MINIMAL_PLAN + "title: !!python/name:os.system x": ["3 title invalid-yaml"],
    MINIMAL_PLAN + "seed: 1\n\trate: 2": ["4  invalid-yaml"],
    MINIMAL_PLAN + "title: 'a": ["3  invalid-yaml"],
    MINIMAL_PLAN + "---\nseed: 1": ["3  invalid-yaml"],
    "": ["0  missing-key"],
    "# only words": ["0  missing-key"],
    "just text": ["1  wrong-type"],
    "- system": ["1  wrong-type"],
    "a: \x00": ["1  invalid-yaml"],
}


@pytest.mark.parametrize("text", INVALID_PLANS, ids=range(len(INVALID_PLANS)))
def test_issue_has_its_line_path_and_code(tmp_path: Path, text: str) -> None:
    issues = validation_issues(tmp_path, text)
    assert [
        f"{issue.location.line} {issue.path} {issue.code}" for issue in issues
    ] == INVALID_PLANS[text]
    assert {issue.location.source for issue in issues} == {str(tmp_path / "x.yaml")}
    assert not any("secret@" in str(issue) for issue in issues)


def test_issue_is_formatted_as_location_path_and_message(tmp_path: Path) -> None:
    (issue,) = validation_issues(tmp_path, MINIMAL_PLAN + "time_limt: 1s")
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
def test_hosts_are_a_keyword_or_addresses(tmp_path: Path, text: str, hosts: object) -> None:
    assert read_plan_text(tmp_path, MINIMAL_PLAN + text).hosts == hosts


def test_missing_file_is_reported(tmp_path: Path) -> None:
    with pytest.raises(PlanError, match=r"nope\.yaml: no such file"):
        load_plan(tmp_path / "nope.yaml")


def test_binary_file_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "x.yaml").write_bytes(b"\xff\xfe\x00")
    with pytest.raises(PlanError, match="not UTF-8 or UTF-16 text"):
        load_plan(tmp_path / "x.yaml")


def test_device_file_is_rejected() -> None:
    with pytest.raises(PlanError, match="/dev/zero: is a device"):
        load_plan(Path("/dev/zero"))
    with pytest.raises(UserError, match="/dev/zero: is a device"):
        load_history("/dev/zero")


OVERRIDES = {
    "system.bug=stale": {"system": ComponentSpec("craq", {"bug": "stale"})},
    "system=raft": {"system": ComponentSpec("raft")},
    "workload={name: list, keys: 2}": {"workload": ComponentSpec("list", {"keys": 2})},
    "time_limit=2m": {"time_limit": 120 * SECOND},
    "rate=5": {"rate": 5.0},
    "thresholds.min_ok_ops=0": {"thresholds": Thresholds(min_ok_ops=0)},
    "expect.linearizable=invalid": {"expect": {"linearizable": "invalid"}},
    "nemesis.0.interval=2s": {
        "nemesis": (ComponentSpec("kill", {"interval": "2s"}), ComponentSpec("pause"))
    },
    "nemesis.1=partition": {"nemesis": (ComponentSpec("kill"), ComponentSpec("partition"))},
    "nemesis=[]": {"nemesis": ()},
    "driver_options.network.latency=1ms": {"driver_options": {"network": {"latency": "1ms"}}},
    "title=": {},
}


@pytest.mark.parametrize("override", OVERRIDES)
def test_override_changes_one_field(tmp_path: Path, override: str) -> None:
    text = MINIMAL_PLAN + "nemesis: [kill, {fault: pause}]\n"
    plain = read_plan_text(tmp_path, text)
    assert read_plan_text(tmp_path, text, override) == replace(plain, **OVERRIDES[override])


INVALID_OVERRIDES = {
    "zz=1": ("zz", "unknown-key"),
    "rate=fast": ("rate", "wrong-type"),
    "rate=[1": ("rate", "invalid-yaml"),
    "rate": ("", "invalid-value"),
    "a..b=1": ("", "invalid-value"),
    "seed.x=1": ("seed.x", "unknown-key"),
    "nemesis.1.interval=2s": ("nemesis.1.interval", "unknown-key"),
    "nemesis.x=kill": ("nemesis.x", "unknown-key"),
}


@pytest.mark.parametrize("override", INVALID_OVERRIDES)
def test_invalid_override_is_reported_with_its_flag(tmp_path: Path, override: str) -> None:
    (issue,) = validation_issues(tmp_path, MINIMAL_PLAN + "seed: 3\nnemesis: [kill]", override)
    assert str(issue.location) == f"--set {override}"
    assert (issue.path, issue.code) == INVALID_OVERRIDES[override]


def test_variables_expand_before_type_inference_except_in_the_title(
    tmp_path: Path,
) -> None:
    text = MINIMAL_PLAN + "rate: ${RATE}\ntitle: '${WHO}, $${WHO} and ${NONE:-nobody}'"
    plan = read_plan_text(tmp_path, text, RATE="2.5", WHO="me")
    assert (plan.rate, plan.title) == (2.5, "${WHO}, ${WHO} and ${NONE:-nobody}")


def test_yaml_merge_keys_and_aliases_are_supported(tmp_path: Path) -> None:
    text = (
        MINIMAL_PLAN
        + "nemesis:\n  - &a {fault: kill, targets: one}\n  - &b {<<: *a, targets: all}\n"
    )
    first, second, third = read_plan_text(tmp_path, text + "  - {<<: *b}\n").nemesis
    assert third == second
    assert (first.options["targets"], second.options["targets"]) == ("one", "all")
    assert first.name == second.name == "kill"


@pytest.mark.parametrize("path", BUNDLED_PLANS, ids=lambda path: path.stem)
@pytest.mark.slow
def test_bundled_plan_is_the_same_after_a_round_trip(tmp_path: Path, path: Path) -> None:
    plan = read_plan(path)
    reloaded = read_plan_text(tmp_path, dump_saved_plan(plan, "weaklink run x"))
    assert replace(reloaded, path=plan.path) == plan


def test_dump_preserves_unusual_values(tmp_path: Path) -> None:
    plan = Plan(
        "x",
        ComponentSpec("mine:factory", {"a": None, "b": [1, {"c": "${D}"}], "on": "no"}),
        ComponentSpec("register"),
        time_limit=1,
        rate=1e20,
        description="two\nlines: # not a comment\n",
        path=tmp_path / "x.yaml",
    )
    assert read_plan_text(tmp_path, dump_plan(plan)) == plan


def test_dump_keeps_variables_only_where_they_may_be_secrets(
    tmp_path: Path,
) -> None:
    rest = "workload: {name: kv, keys: '${N}'}\nrate: ${N}\nnodes: 7\n"
    variables = {"N": "7", "S": "hunter2"}
    system = "system:\n  name: a:B\n  pin: ${S}\n  text: '${S}'\n  x: [7, '${S}']\nsecrets: S\n"
    saved = dump_plan(read_plan_text(tmp_path, system + rest, **variables))
    assert "hunter2" not in saved and "${N}" not in saved
    reloaded = read_plan_text(tmp_path, saved, N="8", S="hunter3")
    assert reloaded.system.options == {"pin": "hunter3", "text": "hunter3", "x": [7, "hunter3"]}
    assert (reloaded.workload.options, reloaded.rate, reloaded.nodes) == ({"keys": "7"}, 7.0, 7)
    system = "system: {command: [x, '--pin=${S}']}\nsecrets: S\n"
    assert "- '--pin=${S}'" in dump_plan(read_plan_text(tmp_path, system + rest, **variables))
    bundled = read_plan_text(tmp_path, "system: {name: toy, timeout: '${N}'}\n" + rest, N="7")
    assert "${" not in dump_plan(bundled)


@pytest.mark.slow
def test_exponential_alias_expansion_is_rejected(tmp_path: Path) -> None:
    lines = ["a: &a [x, x, x, x, x, x, x, x]"]
    lines += [f"{k}: &{k} [{', '.join([f'*{j}'] * 8)}]" for j, k in pairwise("abcdefgh")]
    path = tmp_path / "x.yaml"
    path.write_text("\n".join(lines))
    with pytest.raises(PlanError, match="has more than 100,000 values"):
        load_plan(path)


SCALAR_SPELLINGS = ["30", "1.10", "010", "1e3", "1.0e+3", "0x1F", "1_0", "yes", "True"]


@pytest.mark.parametrize("text", SCALAR_SPELLINGS)
def test_environment_values_keep_their_spelling(tmp_path: Path, text: str) -> None:
    variables = f"environment: {{A: {text}}}"
    rest = f"\nworkload: register\nnemesis: {{fault: upgrade, to: {{{variables}}}}}"
    program = f"{{command: [x], {variables}}}"
    overrides = f"system.environment.B={text}", "system.environment.C=${N}"
    plan = read_plan_text(tmp_path, f"system: {program}{rest}", *overrides, N=text)
    assert plan.system.options["environment"] == dict.fromkeys("ABC", text)
    assert plan.nemesis[0].options["to"] == {"environment": {"A": text}}

    services = f"services: {{api: {{{variables}}}}}"
    plan = read_plan_text(tmp_path, f"system: {{{services}}}{rest}")
    assert plan.system.options["services"]["api"]["environment"] == {"A": text}


def test_faults_from_different_modules_get_distinct_names_in_the_history() -> None:
    faults = ["kill", "mine:kill", "a:flood", "b:flood", "mine:drain"]
    plan = PlanDraft({"system": "toy", "workload": "register", "nemesis": faults}).parse()
    names = list_package_names(plan.require_valid())
    assert names == ("kill-1", "kill-2", "flood-3", "flood-4", "drain")


@pytest.mark.parametrize("replicas", [(1000,), (1001,), (500, 500), (500, 501), (10**12,)])
def test_the_replicas_of_all_services_are_limited(
    tmp_path: Path, replicas: tuple[int, ...]
) -> None:
    services = ", ".join(
        f"{name}: {{command: [x], replicas: {count}}}"
        for name, count in zip("ab", replicas, strict=False)
    )
    text = f"workload: register\nsystem: {{services: {{{services}}}}}\n"
    if sum(replicas) <= 1000:
        assert read_plan_text(tmp_path, text).nodes == sum(replicas)
    else:
        (issue,) = validation_issues(tmp_path, text)
        assert "x.yaml:2: system: expected 1,000 `replicas` or less" in str(issue)


def test_a_repeated_standard_test_is_one_error(tmp_path: Path) -> None:
    text = f"{MINIMAL_PLAN}nemesis:\n  - standard\n"
    assert read_plan_text(tmp_path, text).has_standard_test
    (issue,) = validation_issues(tmp_path, text + "  - standard\n" * 50)
    assert "x.yaml:5: nemesis.1: `standard` may be listed only once" in str(issue)
