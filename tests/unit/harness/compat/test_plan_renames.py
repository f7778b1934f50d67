"""Old plan keys are translated, with warnings that point at what the user wrote."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.paths import ROOT, repository_plans
from weaklink.harness.base.errors import PlanDeprecationWarning, PlanError
from weaklink.harness.cli.main import main
from weaklink.harness.plan.parser import parse_plan, read_plan
from weaklink.harness.plan.schema import ComponentSpec, Plan, Thresholds, dump_plan
from weaklink.harness.plan.tunables import find_settings, override_settings
from weaklink.harness.plan.yaml_source import UnexpandedEnviron
from weaklink.harness.runner.building.build import load_plan, load_saved_plan
from weaklink.harness.runner.plans.plan_loader import options_from_flags

MINIMAL_PLAN = "system: craq\nworkload: register\n"
OLD_KEYS_PLAN = """\
system: {name: craq, ping: 50ms, logs: {never: panic, known: false}}
workload: {name: register, read_share: 0.25}
nemesis:
  - {fault: kill, targets: [expendable, n1], wipe: true, announced: false, at: 1s, for: 2s}
  - member
rate: 10
burst: 3
witnesses: {readers: 1}
recovery: 1s
require: {ok: 2, during_faults: 0, faults: 0}
checkers: [faults]
expect: {nodes: invalid, roles: unknown}
logs: {except: [fine]}
costs: {update: 1ms}
options: {settle: 1s}
tune: {detect: 900ms}
"""
NEW_KEYS_PLAN = """\
system: {name: craq, heartbeat: 50ms, logs: {forbid: panic, builtin_patterns: false}}
workload: {name: register, read_ratio: 0.25}
nemesis:
  - {fault: kill, targets: [quorum-safe, n1], wipe: true, silent_wipe: true, at: 1s, duration: 2s}
  - membership
rate: 10
burst_on_role_change: 3
pinned_clients: {readers: 1}
recovery_time: 1s
thresholds: {min_ok_ops: 2, min_ok_ops_during_faults: 0, all_faults_applied: false}
checkers: [faults-applied]
expect: {node-crashes: invalid, single-leader: unknown}
logs: {allow: [fine]}
service_times: {update: 1ms}
driver_options: {cooldown: 1s}
overrides: {failure_timeout: 900ms}
"""


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write_file(text: str, name: str = "x.yaml") -> Path:
    Path(name).write_text(text)
    return Path(name)


def read_plan_text(text: str, *overrides: str) -> Plan:
    return read_plan(write_file(text), overrides)


def validation_issues(text: str, *overrides: str) -> list[tuple[str, str, str]]:
    with pytest.raises(PlanError) as raised, pytest.warns(PlanDeprecationWarning):
        load_plan(write_file(text), overrides)
    return [(str(issue.location), issue.path, issue.code) for issue in raised.value.issues]


def test_old_keys_give_the_same_plan_as_new_keys() -> None:
    assert read_plan_text(OLD_KEYS_PLAN) == read_plan_text(NEW_KEYS_PLAN)
    assert parse_plan(write_file(NEW_KEYS_PLAN)).deprecations == []


def test_only_new_keys_are_saved() -> None:
    assert parse_plan(write_file(dump_plan(read_plan_text(OLD_KEYS_PLAN)))).deprecations == []


def test_warning_names_the_line_and_both_spellings() -> None:
    with pytest.warns(PlanDeprecationWarning, match=r"^x.yaml:3: `recovery`.*`recovery_time`$"):
        load_plan(write_file(MINIMAL_PLAN + "recovery: 1s"))


def test_command_prints_each_warning_once(capsys: pytest.CaptureFixture[str]) -> None:
    write_file(MINIMAL_PLAN + "recovery: 1s", "a.yaml")
    write_file(MINIMAL_PLAN, "b.yaml")
    assert main(["validate", "a.yaml", "a.yaml", "b.yaml", "--set", "require.min_ok_ops=1"]) == 0
    printed = capsys.readouterr()
    assert [line.split(": ")[:2] for line in printed.err.splitlines()] == [
        ["warning", "a.yaml:3"],
        ["warning", "--set require.min_ok_ops=1"],
    ]
    assert "warning" not in printed.out


@pytest.mark.filterwarnings("error")
def test_saved_plan_loads_without_warnings() -> None:
    assert load_saved_plan(write_file(MINIMAL_PLAN + "recovery: 0s")).plan.recovery_time == 0


def test_error_has_the_line_and_the_path_that_the_user_wrote() -> None:
    text = """\
system:
  name: craq
  ping: often
workload: register
nemesis:
  - fault: kill
    at: 1s
    for: [1s]
require:
  ok: many
options:
  latncy: 1ms
"""
    assert validation_issues(text, "recovery=soon") == [
        ("x.yaml:3", "system.ping", "invalid-value"),
        ("x.yaml:8", "nemesis.0.for", "wrong-type"),
        ("x.yaml:10", "require.ok", "wrong-type"),
        ("x.yaml:12", "options.latncy", "unknown-key"),
        ("--set recovery=soon", "recovery", "invalid-value"),
    ]


def test_both_spellings_are_an_error() -> None:
    text = MINIMAL_PLAN + "recovery_time: 1s\nrecovery: 2s\nburst: 0"
    assert validation_issues(text) == [("x.yaml:4", "recovery", "duplicate-key")]


def test_removed_option_names_its_replacement() -> None:
    with pytest.raises(PlanError, match="`fuse`") as raised:
        read_plan_text(MINIMAL_PLAN + "options: {disk: lazyfs}")
    assert [(issue.path, issue.code) for issue in raised.value.issues] == [
        ("options.disk", "removed-option")
    ]


@pytest.mark.parametrize("text", [OLD_KEYS_PLAN, NEW_KEYS_PLAN], ids=["old file", "new file"])
@pytest.mark.parametrize(
    "overrides",
    [
        ("require.ok=7", "nemesis.0.for=3s", "system.ping=20ms"),
        ("thresholds.min_ok_ops=7", "nemesis.0.duration=3s", "system.heartbeat=20ms"),
        ("thresholds.min_ok_ops=1", "require.ok=7", "nemesis.0.for=3s", "system.ping=20ms"),
    ],
    ids=["old", "new", "both"],
)
def test_override_in_either_spelling_changes_one_value(text: str, overrides: list[str]) -> None:
    expected = (
        NEW_KEYS_PLAN.replace("ops: 2", "ops: 7").replace("2s}", "3s}").replace("50ms", "20ms")
    )
    assert read_plan_text(text, *overrides) == read_plan_text(expected)


def test_override_of_a_whole_mapping_replaces_it() -> None:
    assert read_plan_text(NEW_KEYS_PLAN, "require={ok: 7}").thresholds == Thresholds(min_ok_ops=7)


def test_flags_of_commands_without_a_plan_are_translated() -> None:
    with pytest.warns(PlanDeprecationWarning):
        assert options_from_flags(["system.ping=1s"], "system", "craq") == {"heartbeat": "1s"}
    with pytest.warns(PlanDeprecationWarning):
        assert options_from_flags(["options.python=p"], "driver_options") == {"python": "p"}


def test_system_keys_are_translated_wherever_they_occur() -> None:
    write_file(
        "services:\n  api: {command: [a], wait: 1s}\n  db: {etcd: {patience: 1s}}", "app.yaml"
    )
    plan = read_plan_text("""\
system: app.yaml
workload: register
nemesis: [{fault: upgrade, to: {wait: 2s}}, {fault: upgrade, to: {etcd: {patience: 2s}}}]
tune: {api wait: 3s, db patience: 3s}
""")
    assert plan.system.options["services"] == {
        "api": {"command": ["a"], "startup_timeout": "1s"},
        "db": {"etcd": {"lock_timeout": "1s"}},
    }
    assert [fault.options["to"] for fault in plan.nemesis] == [
        {"startup_timeout": "2s"},
        {"etcd": {"lock_timeout": "2s"}},
    ]
    assert plan.overrides == {"api startup_timeout": "3s", "db lock_timeout": "3s"}


def test_keys_of_user_defined_components_are_left_alone() -> None:
    plan = read_plan_text("""\
system: {name: "my:store", ping: 1, logs: {never: x}}
workload: {name: "my:load", read_share: 1}
nemesis: {fault: "my:fault", each: 1, at: 1s, for: 1s}
expect: {lost: invalid}
""")
    assert plan.system == ComponentSpec("my:store", {"ping": 1, "logs": {"never": "x"}})
    assert plan.workload == ComponentSpec("my:load", {"read_share": 1})
    assert plan.nemesis == (ComponentSpec("my:fault", {"each": 1, "at": "1s", "duration": "1s"}),)
    assert plan.expect == {"lost": "invalid"}


def test_variable_under_an_old_key_is_saved_as_written() -> None:
    text = MINIMAL_PLAN + "options: {identity: '${KEY}'}\nlogs: {never: '${KEY}'}"
    plan = read_plan(write_file(text), environ={"KEY": "s3cret-value"})
    saved = dump_plan(plan)
    assert "s3cret" not in saved
    reloaded = read_plan(write_file(saved), environ={"KEY": "s3cret-value"})
    assert replace(reloaded, variables={}) == replace(plan, variables={})


def test_no_plan_in_the_repository_uses_an_old_key() -> None:
    parsed = (parse_plan(path, environ=UnexpandedEnviron()) for path in repository_plans())
    assert [warning for plan in parsed for warning in plan.deprecations] == []


def test_no_example_in_the_documentation_uses_an_old_key() -> None:
    warnings = []
    for page in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")):
        for block in re.findall(r"^```yaml\n(.*?)^```", page.read_text(), re.MULTILINE | re.DOTALL):
            if re.search(r"^command:", block, re.MULTILINE):  # A separate system file.
                block = "system:\n" + re.sub(r"(?m)^", "  ", block)
            try:
                parsed = parse_plan(write_file(block), environ=UnexpandedEnviron())
            except PlanError:  # Not a part of a plan, or it refers to another file.
                continue
            warnings += [f"{page.name}: {warning}" for warning in parsed.deprecations]
    assert warnings == []


@pytest.mark.parametrize("step", [1, -1])
def test_old_keys_are_translated_for_the_component_that_an_override_selects(step: int) -> None:
    text = "system: zookeeper\nworkload: {name: tree, spread: 0.5}"
    plan = read_plan_text(text, *["workload.name=register", "workload.spread=true"][::step])
    assert plan.workload == ComponentSpec("register", {"round_robin_reads": True})
    plan = read_plan_text(
        MINIMAL_PLAN + "nemesis: [{fault: kill, each: 1s}]", "nemesis.0.fault=restart"
    )
    assert plan.nemesis[0].options == {"node_interval": "1s"}


@pytest.mark.parametrize(
    ("changes", "nodes"),
    [
        (["postgres={}"], 1),
        (["postgres.nodes=3", "postgres={}"], 1),
        (["postgres={}", "postgres.nodes=3"], 3),
        (["replicas=3"], 3),
    ],
)
def test_replacing_database_options_discards_their_old_keys(changes: list[str], nodes: int) -> None:
    text = "system: {services: {db: {postgres: {nodes: 2}}}}\nworkload: register"
    assert (
        read_plan_text(text, *(f"system.services.db.{issue}" for issue in changes)).nodes == nodes
    )


@pytest.mark.parametrize("name", ["wait", "startup_timeout"])
def test_own_setting_of_a_program_takes_precedence_over_a_renamed_option(name: str) -> None:
    system = f"system: {{command: [a], files: {{c: {name}=5}}}}"
    plan = read_plan_text(f"{system}\nworkload: register\ntune: {{{name}: 7}}")
    options = plan.system.options

    def defaults(_):
        return {"startup_timeout": "30s"}

    assert find_settings("program", options, defaults)[name] == 5
    changed = override_settings("program", options, defaults, plan.overrides)
    assert changed == {**options, "files": {"c": f"{name}=7"}}


def test_errors_point_at_the_trigger_entry_and_the_readers_node() -> None:
    text = """\
system: raft
workload:
  name: register
  readers:
    threads: 2
    node: n9
nemesis:
  - fault: pause
    when:
      - sends: Append
      - sends: NoSuch
    duration: 1s
"""
    with pytest.raises(PlanError) as caught, pytest.warns(PlanDeprecationWarning):
        load_plan(write_file(text))
    assert [(issue.location.line, issue.path) for issue in caught.value.issues] == [
        (6, "workload.readers.node"),
        (11, "nemesis.0.when.1.sends"),
    ]
    assert "NoSuch" in caught.value.issues[1].message
