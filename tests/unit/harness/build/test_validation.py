"""The validator reports all errors together, each at the line and path that the user wrote."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_built_plan, load_plan

PLUGIN = """
from weaklink import Duration, OptionError, Options, plugin
from weaklink.systems.toy import ToySystem

class StoreOptions(Options):
    quorum: int = 2
    lease: Duration = 0

@plugin
def store(nodes, options: StoreOptions):
    if options.quorum > nodes:
        raise OptionError(("quorum",), "exceeds the number of nodes")
    system = ToySystem(nodes)
    system.given = options
    return system
"""


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.delitem(sys.modules, "typed_plugin", raising=False)
    Path("typed_plugin.py").write_text(PLUGIN)


def write_plan(text: str, name: str = "x.yaml") -> Path:
    Path(name).write_text(text)
    return Path(name)


def plan_issues(text: str) -> list[tuple[str, str, str]]:
    with pytest.raises(PlanError) as raised:
        load_built_plan(write_plan(text))
    return [(str(issue.location), issue.path, issue.code) for issue in raised.value.issues]


INVALID_SYSTEMS = [
    "{name: craq, timeot: 1s}",
    "{command: [kv, '{client}'], timeot: 1s}",
    "{services: {api: {command: [kv, '{client}']}}, timeot: 1s}",
    "{name: postgres, timeot: 1s}",
]


@pytest.mark.parametrize("system", INVALID_SYSTEMS)
def test_errors_in_all_parts_are_reported_together(system: str) -> None:
    text = f"""\
system: {system}
workload: {{name: register, keys: 0, kees: 1}}
nemesis: [{{fault: kill, interval: often}}, {{fault: kil}}]
rate: fast
driver_options: {{latncy: 1ms}}
checkers: [stat]
"""
    assert plan_issues(text) == [
        ("x.yaml:1", "system.timeot", "unknown-key"),
        ("x.yaml:2", "workload.keys", "out-of-range"),
        ("x.yaml:2", "workload.kees", "unknown-key"),
        ("x.yaml:3", "nemesis.0.interval", "invalid-value"),
        ("x.yaml:3", "nemesis.1.fault", "unknown-name"),
        ("x.yaml:4", "rate", "wrong-type"),
        ("x.yaml:5", "driver_options.latncy", "unknown-key"),
        ("x.yaml:6", "checkers.0", "unknown-name"),
    ]


def test_error_in_a_system_file_names_that_file() -> None:
    write_plan("command: [kv, '{client}']\ntimeout: soon\n", "kv.yaml")
    text = "system: kv.yaml\nworkload: register\n"
    assert plan_issues(text) == [("kv.yaml:2", "system.timeout", "invalid-value")]


def check_error_in_upgrade(extra: str = "") -> None:
    text = f"system: {{name: redis}}\nworkload: register\ndriver: live\n{extra}\n"
    text += "nemesis:\n  - fault: upgrade\n    to:\n      binry: x\n"
    assert ("x.yaml:8", "nemesis.0.to.binry", "unknown-key") in plan_issues(text)


def test_error_in_an_upgrade_is_reported_inside_to() -> None:
    check_error_in_upgrade()


def test_user_defined_system_receives_its_option_struct() -> None:
    text = "system: {name: 'typed_plugin:store', lease: 5ms}\nworkload: register\n"
    load_plan(write_plan(text))
    assert "typed_plugin" not in sys.modules
    system = load_built_plan(write_plan(text)).system
    assert system.given.lease == 5 * MS  # type: ignore[attr-defined]
    assert plan_issues(text.replace("lease: 5ms", "lease: [], qorum: 1")) == [
        ("x.yaml:1", "system.lease", "wrong-type"),
        ("x.yaml:1", "system.qorum", "unknown-key"),
    ]
    assert plan_issues(text.replace("lease: 5ms", "quorum: 9")) == [
        ("x.yaml:1", "system.quorum", "invalid-value")
    ]


def test_error_does_not_quote_a_secret(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOKEN", "s3cret-value")
    with pytest.raises(PlanError, match=r"\$\{TOKEN\}") as raised:
        load_plan(write_plan("system: {name: craq, lease: '${TOKEN}'}\nworkload: '${TOKEN}'"))
    assert len(raised.value.issues) == 2
    assert "s3cret" not in str(raised.value)


RAFT = "system: raft\nworkload: register\n"
PROGRAM = "driver: live\nworkload: register\nsystem:\n  command: [x, '{client}']\n"
CLIENT = "\n  client: {http: {read: {get: '/{key}'}, write: {put: '/{key}/{value}'}}}"


def format_issues(text: str) -> list[str]:
    """Return each issue as "line path code"."""
    return [
        f"{location.rpartition(':')[2]} {path} {code}" for location, path, code in plan_issues(text)
    ]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (PROGRAM + "  join: {get: /, node: n9}" + CLIENT, "5 system.join.node"),
        (PROGRAM + "  post_start: {get: /, node: n9}" + CLIENT, "5 system.post_start.node"),
        (
            PROGRAM
            + "  client: {http: {read: [{get: '/{key}', node: n9}], write: {put: '/{key}'}}}",
            "5 system.client.http.read.0.node",
        ),
        (PROGRAM + "  logs: {services: {db: {forbid: x}}}" + CLIENT, "5 system.logs.services.db"),
    ],
)
def test_unknown_node_or_service_is_rejected(text: str, expected: str) -> None:
    assert format_issues(text) == [f"{expected} unknown-name"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (
            PROGRAM + "  client: {http: {read: {get: '/{kye}'}}}\n  bootstrap_node: n9",
            ["5 system.client.http.read.get unknown-name", "6 system.bootstrap_node unknown-name"],
        ),
        (
            RAFT + "driver_options: {zz: 1}\ncheckers: [nope]",
            ["3 driver_options.zz unknown-key", "4 checkers.0 unknown-name"],
        ),
        (
            "system: {name: raft, bug: nope}\nworkload: kv\nnemesis: [{fault: kill, targets: n9}]",
            ["1 system.bug unknown-name", "3 nemesis.0.targets unknown-name"],
        ),
        (
            "system: nope.yaml\nworkload: register\nrate: x",
            ["1 system unreadable-file", "3 rate wrong-type"],
        ),
        (
            RAFT + "nemesis:\n- fault: kill\n  wipe: 7\n  targets: n9",
            ["5 nemesis.0.wipe wrong-type", "6 nemesis.0.targets unknown-name"],
        ),
        (
            RAFT + "nemesis:\n- fault: bump-clock\n  duration: 1s\n  targets: x\n  jitter: 1s",
            [
                "5 nemesis.0.duration missing-key",
                "6 nemesis.0.targets unknown-name",
                "7 nemesis.0.jitter missing-key",
            ],
        ),
        (
            "system: craq\nworkload:\n  name: kv\n  hot_keys: 9999\n  bound: 1s",
            ["4 workload.hot_keys out-of-range", "5 workload.bound conflict"],
        ),
    ],
)
def test_independent_errors_are_all_reported(text: str, expected: list[str]) -> None:
    assert format_issues(text) == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (
            "workload: register\nsystem:\n  name: raft\n  timeout: 2s\n  spares: 7",
            ["5 system.spares out-of-range"],
        ),
        (
            "system: raft\nworkload: {name: kv, read_mode: eventual}",
            ["2 workload.read_mode invalid-value"],
        ),
        (
            "system: toy\nworkload: {name: register, read_mode: sync}",
            ["2 workload.read_mode unsupported"],
        ),
        (
            RAFT
            + "ops:\n- {at: 2s, client: 0, f: wrte}\n- {at: 1s, client: 77, f: read, node: n9}",
            ["4 ops.0.f unknown-name", "5 ops.1.client conflict", "5 ops.1.node unknown-name"],
        ),
        (
            RAFT + "nemesis:\n- fault: kill\n  targets:\n  - n1\n  - n9\n  - laeder",
            ["7 nemesis.0.targets.1 unknown-name", "8 nemesis.0.targets.2 unknown-name"],
        ),
    ],
)
def test_error_is_located_where_the_value_was_written(text: str, expected: list[str]) -> None:
    assert format_issues(text) == expected


@pytest.mark.parametrize(
    "text",
    [
        "  environment: {A=B: c}",
        '  environment: {"A\\0": c}',
        '  environment: {A: "\\0"}',
        '  files: {"a\\0": b}',
        '  backup: [cp, "\\0"]',
        "  join: {get: ''}",
        'nemesis: {fault: exec, command: ["\\0"]}',
    ],
)
def test_unusable_string_is_rejected(text: str) -> None:
    issues = plan_issues(f"{PROGRAM.rstrip()}{CLIENT}\n{text}")
    assert [(location, code) for location, _, code in issues] == [("x.yaml:6", "invalid-value")]


def test_short_variable_is_hidden_only_where_it_is_quoted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("W", "true")
    with pytest.raises(PlanError) as raised:
        load_plan(write_plan(RAFT + "nemesis: {fault: kill, wipe: '${W}'}"))
    assert raised.value.issues[0].message.count("${W}") == 1


@pytest.mark.parametrize(
    ("service", "key"),
    [
        ("put: /b, oneshot: ture", "oneshot"),
        ("put: /b, oneshot: false", "oneshot"),
        ("sql: a, oneshot: null", "oneshot"),
        ("command: [a], oneshot: ture", "oneshot"),
        ("command: [a], oneshot: true, typo: 1", "typo"),
    ],
)
def test_invalid_oneshot_service_is_one_error(service: str, key: str) -> None:
    text = f"system: {{services: {{db: postgres, job: {{{service}}}}}}}\n"
    text += "driver: live\nworkload: register"
    assert [path for _, path, _ in plan_issues(text)] == [f"system.services.job.{key}"]
