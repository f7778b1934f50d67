"""The JSON Schema of plans, checked with an independent validator against Weaklink's own."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import nullcontext
from copy import deepcopy
from functools import cache
from itertools import islice
from pathlib import Path
from typing import Any

import pytest
import yaml
from jsonschema import Draft7Validator

from tests.support.paths import ROOT, repository_plans
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.options import OptionCode, OptionPath, format_path
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.describe.plan_schema import plan_json_schema
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.parser import PlanDraft, expand_matrix, read_plan
from weaklink.harness.plan.yaml_source import UnexpandedEnviron

SCHEMA_FILE = ROOT / "docs/generated/plan.schema.json"
BASE_PLAN = {"system": "toy", "workload": "register"}
PROGRAM = {"command": ["kv", "{client}"]}
SECTIONS = ("system", "workload", "nemesis", "properties")
STRUCTURAL_CODES = {OptionCode.UNKNOWN_KEY, OptionCode.WRONG_TYPE}


@cache
def validator() -> Draft7Validator:
    return Draft7Validator(plan_json_schema())


def schema_errors(data: object) -> list[str]:
    return [f"{error.json_path}: {error.message[:200]}" for error in validator().iter_errors(data)]


@pytest.mark.slow
def test_schema_is_valid_draft_7() -> None:
    Draft7Validator.check_schema(plan_json_schema())


def test_every_option_has_a_description() -> None:
    schema = plan_json_schema()
    undocumented = [
        f"{name}.{key}"
        for name, definition in {"plan": schema, **schema["definitions"]}.items()
        if "additionalProperties" in definition
        for key, option in definition["properties"].items()
        if "description" not in option
    ]
    assert undocumented == []


@pytest.mark.slow
def test_every_plan_in_the_repository_matches_the_schema() -> None:
    plans = repository_plans()
    assert len(plans) > 150
    loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
    errors = {path: schema_errors(yaml.load(path.read_text(), loader)) for path in plans}
    assert {path: found for path, found in errors.items() if found} == {}


@pytest.mark.parametrize("key", ["nemesis", "driver_options", "description"])
def test_optional_key_without_a_value_is_accepted(key: str) -> None:
    load_plan({**BASE_PLAN, key: None})
    assert schema_errors({**BASE_PLAN, key: None}) == []


def test_matrix_can_supply_the_required_keys() -> None:
    matrix = {"protocol": {"chain": {"system": "craq"}}, "nodes": [3, 5], "exclude": [{"nodes": 3}]}
    assert schema_errors({"workload": "register", "matrix": matrix}) == []
    assert schema_errors({"workload": "register"}) != []


def test_schema_rejects_an_empty_request_path() -> None:
    assert schema_errors({**BASE_PLAN, "system": {**PROGRAM, "join": {"get": "/"}}}) == []
    assert schema_errors({**BASE_PLAN, "system": {**PROGRAM, "join": {"get": ""}}}) != []


@pytest.mark.slow
def test_saved_plans_match_the_schema() -> None:
    for path in repository_plans()[::10]:
        saved = dump_plan(read_plan(path, environ=UnexpandedEnviron()))
        assert schema_errors(yaml.safe_load(saved)) == [], path


@pytest.mark.parametrize(
    "changes",
    [
        {"rate": "${RATE}", "time_limit": "${LIMIT:-5s}", "driver": "${DRIVER}"},
        {"system": "${SYSTEM}", "workload": {"name": "kv", "keys": "${KEYS}"}},
        {"system": {"name": "craq", "apportioned": "${ON}", "lease": "${N}ms"}},
        {"system": {"name": "my.module:Store", "anything": [1]}},
        {"workload": {"name": "my.module:load", "anything": 1}, "checkers": "my.module:check"},
        {"nemesis": {"fault": "my.module:flood", "anything": 1, "interval": "1s"}},
        {"system": "store.yaml", "workload": "queue"},
        {"system": {**PROGRAM, "logs": {"forbid": "panic"}}},
    ],
)
def test_schema_accepts(changes: dict[str, Any]) -> None:
    assert schema_errors(BASE_PLAN | changes) == []


@pytest.mark.parametrize(
    "changes",
    [
        {"rate": "$RATE"},
        {"recovery": "1s"},  # Editors should point out deprecated keys.
        {"system": "tyo"},
        {"system": {"name": "toy", "apportioned": True}},  # An option of another system.
        {"system": {"nmae": "toy"}},
        {"workload": {"name": "lock", "repair": False}},  # An option of another workload.
        {"nemesis": [{"fault": "kill", "loss": 0.1}]},
        {"nemesis": [{"fault": "packet", "loss": 2}]},
        {"nemesis": {"fault": "my.module:flood", "interval": "often"}},
        {"nodes": 0},
        {"matrix": {"nodes": 3}},
        {"matrix": {"nodes": [3], "show": {"figures": "p42"}}},
    ],
)
def test_schema_rejects(changes: dict[str, Any]) -> None:
    assert schema_errors(BASE_PLAN | changes)


def walk(data: Any, path: OptionPath = ()) -> Iterator[tuple[OptionPath, Any]]:
    """Yield every value below `data` with its path."""
    entries = data.items() if isinstance(data, dict) else enumerate(data)
    for key, value in entries:
        yield (*path, key), value
        if isinstance(value, (dict, list)):
            yield from walk(value, (*path, key))


def value_at(data: Any, path: OptionPath) -> Any:
    for key in path:
        data = data[key]
    return data


def option_identity(plan: dict[str, Any], path: OptionPath) -> tuple[object, ...]:
    """Return a key that is equal for the same option of the same component in any plan."""
    component = value_at(plan, path[:2] if path[0] == "nemesis" else path[:1])
    name = component.get("fault", component.get("name")) if isinstance(component, dict) else None
    general = re.sub(r"\.\d+\b", ".#", format_path(path))
    return name, re.sub(r"(services|operations|environment|files|http|sql)\.[^.]+", r"\1", general)


@cache
def valid_plans() -> dict[Path, dict[str, Any]]:
    """Return the repository's plans as data, without those that need a missing program or file."""
    paths = [path for path in repository_plans() if not expand_matrix(path)]
    plans = {path: PlanDraft(path).tree.to_builtins() for path in paths}
    return {path: plan for path, plan in plans.items() if not error_codes(plan)}


def mutations(section: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield plans with one misspelled key or one value of another type, for each option in use."""
    seen = set()
    for file, plan in valid_plans().items():
        for path, value in walk(plan):
            is_in_section = path[0] == section or (not section and path[0] not in SECTIONS)
            if not is_in_section or (identity := option_identity(plan, path)) in seen:
                continue
            seen.add(identity)
            label = f"{file.name}: {format_path(path)}"
            (*parent, key) = path
            if isinstance(key, str):
                mutated = deepcopy(plan)
                value_at(mutated, parent)[f"{key}x"] = value_at(mutated, parent).pop(key)
                yield f"{label} misspelled", mutated
            for wrong_value in (
                (1.5, "text") if isinstance(value, (dict, list, bool)) else (True, [[]])
            ):
                mutated = deepcopy(plan)
                value_at(mutated, parent)[key] = wrong_value
                yield f"{label} = {wrong_value}", mutated


def error_codes(plan: dict[str, Any]) -> set[str]:
    try:
        load_plan(plan)
    except PlanError as error:
        return {issue.code for issue in error.issues}
    return set()


def is_known_to_schema(label: str, plan: dict[str, Any]) -> bool:
    """Return whether a mutated option can be judged without resolving the plan.

    The keys of an upgrade's `to` depend on the service that it targets, and the options of the
    user's own workload on its code.
    """
    if re.search(r"workload\.(?!name\b)", label):
        return not is_import_path(plan["workload"]["name"])
    return not re.search(r"nemesis\.\d+\.to\b", label)


def check_mutated_plans(step: int, section: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)
    disagreements = []
    rejected = 0
    for label, plan in islice(mutations(section), 0, None, step):
        found = error_codes(plan)
        is_accepted = validator().is_valid(plan)
        if not is_accepted:
            rejected += 1
        if not is_accepted and not found:
            disagreements.append(f"only the schema rejects {label}")
        if is_accepted and found & STRUCTURAL_CODES and is_known_to_schema(label, plan):
            disagreements.append(f"only the validator rejects {label}")
    assert disagreements == []
    assert rejected > 20 / step


@pytest.mark.parametrize("section", ["", "system", "workload", "nemesis"])
@pytest.mark.parametrize(
    "step",
    [pytest.param(5, marks=pytest.mark.slow), pytest.param(1, marks=NIGHT_ONLY)],
    ids=["sample", "all"],
)
def test_schema_and_validator_agree_on_mutated_plans(
    step: int, section: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    check_mutated_plans(step, section, monkeypatch)


def test_schema_lists_the_usual_operations_of_a_client() -> None:
    client = json.loads(SCHEMA_FILE.read_text())["definitions"]["ClientOptions"]
    for protocol in ("http", "redis", "text"):
        operations = client["properties"][protocol]["anyOf"][0]
        assert operations["properties"]["cas"] == operations["additionalProperties"]


def check_agreement(changes: dict[str, Any], is_valid: bool) -> None:
    plan = {"driver": "live", "system": "postgres", "workload": "append", **changes}
    assert (schema_errors(plan) == []) == is_valid
    with nullcontext() if is_valid else pytest.raises(PlanError):
        load_plan(plan)


@pytest.mark.parametrize(
    ("changes", "is_valid"),
    [
        ({"system": {"name": "postgres", "logs": None}}, True),
        ({"system": {"name": "postgres", "settings": None}}, True),
        ({"system": {"name": "patroni", "dynamic": None}}, True),
        ({"system": {"name": "postgres", "timeout": None}}, False),
        ({"system": {"services": {"db": {"postgres": {"settings": None}, "logs": None}}}}, True),
        ({"system": {**PROGRAM, "client": {"http": None}}}, False),
        ({"system": {**PROGRAM, "client": {"http": {}}}}, False),
        ({"system": {"name": "nats", "sync_interval": 5}, "workload": "set"}, True),
        ({"system": {"name": "nats", "sync_interval": 0}, "workload": "set"}, False),
        ({"system": {**PROGRAM, "ports": ["client", True]}}, False),
    ],
)
def test_schema_and_validator_agree(changes: dict[str, Any], is_valid: bool) -> None:
    check_agreement(changes, is_valid)
