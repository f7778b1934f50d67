"""The validator reports all errors at once, each at the line and the path that the user wrote."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import PlanError
from weaklink.harness.plan.schema import Named, dump_plan
from weaklink.harness.runner.build import load_built_plan, load_plan

pytestmark = pytest.mark.filterwarnings("ignore::weaklink.PlanDeprecationWarning")

PLUGIN = """
from weaklink import Duration, OptionError, Options, for_plans
from weaklink.systems.toy import Toy

class StoreOptions(Options):
    quorum: int = 2
    lease: Duration = 0

@for_plans
def store(nodes, options: StoreOptions):
    if options.quorum > nodes:
        raise OptionError(("quorum",), "exceeds the number of nodes")
    system = Toy(nodes)
    system.given = options
    return system
"""
PROPERTY = "properties: [{name: it is up, always: {get: /, expect: not_empty}}]\n"


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.delitem(sys.modules, "typed_plugin", raising=False)
    Path("typed_plugin.py").write_text(PLUGIN)


def write(text: str, name: str = "x.yaml") -> Path:
    Path(name).write_text(text)
    return Path(name)


def issues(text: str) -> list[tuple[str, str, str]]:
    with pytest.raises(PlanError) as raised:
        load_built_plan(write(text))
    return [(str(it.location), it.path, it.code) for it in raised.value.issues]


def test_error_in_a_custom_operation_is_reported_in_the_workload() -> None:
    text = """\
title: A mistake in an operation
system:
  services:
    api: {command: [python3, -m, http.server, "{client}"]}
workload:
  operations:
    login: {post: /login, fomr: {user: a}}
promises:
  - it answers: {in the end: {get: /, finds: something}}
"""
    assert issues(text) == [("x.yaml:7", "workload.operations.login.fomr", "unknown-key")]


def test_property_on_a_bundled_system_is_reported_at_the_property() -> None:
    text = """\
system: craq
workload: cas-register
promises:
  - the key exists:
      always: {get: /a, finds: something}
"""
    assert issues(text) == [("x.yaml:4", "promises.0", "unsupported")]


@pytest.mark.parametrize(
    "system",
    [
        "{name: craq, timeot: 1s}",
        "{command: [kv, '{client}'], timeot: 1s}",
        "{services: {api: {command: [kv, '{client}']}}, timeot: 1s}",
        "{name: postgres, timeot: 1s}",
    ],
)
def test_errors_in_all_parts_are_reported_together(system: str) -> None:
    text = f"""\
system: {system}
workload: {{name: register, keys: 0, kees: 1}}
nemesis: [{{fault: kill, interval: often}}, {{fault: kil}}]
rate: fast
driver_options: {{latncy: 1ms}}
checkers: [stat]
properties: [{{name: it is up, alwys: {{}}}}]
"""
    assert issues(text) == [
        ("x.yaml:1", "system.timeot", "unknown-key"),
        ("x.yaml:2", "workload.keys", "out-of-range"),
        ("x.yaml:2", "workload.kees", "unknown-key"),
        ("x.yaml:3", "nemesis.0.interval", "invalid-value"),
        ("x.yaml:3", "nemesis.1.fault", "unknown-name"),
        ("x.yaml:4", "rate", "wrong-type"),
        ("x.yaml:5", "driver_options.latncy", "unknown-key"),
        ("x.yaml:6", "checkers.0", "unknown-name"),
        ("x.yaml:7", "properties.0.alwys", "unknown-key"),
    ]


def test_error_in_a_system_file_names_that_file() -> None:
    write("command: [kv, '{client}']\ntimeout: soon\n", "kv.yaml")
    text = "system: kv.yaml\nworkload: register\n" + PROPERTY
    assert issues(text) == [("kv.yaml:2", "system.timeout", "invalid-value")]


@pytest.mark.parametrize(
    ("system", "more"),
    [("{name: redis}", ""), ("{name: redis}", "properties: [{name: p, python: 'a:b'}]")],
    ids=["alone", "as a service"],
)
def test_error_in_an_upgrade_is_reported_inside_to(system: str, more: str) -> None:
    text = f"system: {system}\nworkload: register\ndriver: live\n{more}\n"
    text += "nemesis:\n  - fault: upgrade\n    to:\n      binry: x\n"
    assert ("x.yaml:8", "nemesis.0.to.binry", "unknown-key") in issues(text)


def test_single_program_with_properties_is_saved_as_written() -> None:
    system = "{command: [kv, '{client}'], logs: {forbid: [panic]}}"
    text = (
        f"system: {system}\nworkload: {{operations: {{a: {{get: /}}}}}}\ndriver: live\nnodes: 2\n"
    )
    built = load_built_plan(write(text + PROPERTY))
    options = {"command": ["kv", "{client}"], "logs": {"forbid": ["panic"]}}
    assert built.plan.system == Named("program", options)
    assert built.system.nodes == ("n1", "n2")
    assert load_plan(write(dump_plan(built.plan))) == built.plan


def test_user_defined_system_receives_its_option_struct() -> None:
    text = "system: {name: 'typed_plugin:store', lease: 5ms}\nworkload: register\n"
    load_plan(write(text))
    assert "typed_plugin" not in sys.modules
    assert load_built_plan(write(text)).system.given.lease == 5 * MS  # type: ignore[attr-defined]
    assert issues(text.replace("lease: 5ms", "lease: [], qorum: 1")) == [
        ("x.yaml:1", "system.lease", "wrong-type"),
        ("x.yaml:1", "system.qorum", "unknown-key"),
    ]
    assert issues(text.replace("lease: 5ms", "quorum: 9")) == [
        ("x.yaml:1", "system.quorum", "invalid-value")
    ]


def test_error_does_not_quote_a_secret(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOKEN", "s3cret-value")
    with pytest.raises(PlanError, match=r"\$\{TOKEN\}") as raised:
        load_plan(write("system: {name: craq, lease: '${TOKEN}'}\nworkload: '${TOKEN}'"))
    assert len(raised.value.issues) == 2
    assert "s3cret" not in str(raised.value)
