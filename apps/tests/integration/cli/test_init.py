"""`weaklink init` writes valid plans from OpenAPI documents and commands."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.paths import ROOT
from weaklink.apps.cli.init import init_plan
from weaklink.apps.services.building.smoke import SmokeStep
from weaklink.harness.base.errors import UserError
from weaklink.harness.cli.commands.smoke import format_advice
from weaklink.harness.runner.plans import plan_loader

NOTES = ROOT / "docs/examples/notes-openapi.yaml"
COMMAND = [sys.executable, "server.py", "{address}", "{client}"]
TEXT = {"type": "string"}
INTEGER = {"type": "integer"}
SERVER = """
import json, sys
from http.server import BaseHTTPRequestHandler, HTTPServer

notes = []

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if body == b"grant_type=password&username=ann&password=sesame":
            status, value = 200, {"access_token": "granted"}
        elif self.headers["Authorization"] != "Bearer granted":
            status, value = 401, {}
        elif self.command == "POST":
            notes.append({"id": len(notes), "title": json.loads(body)["title"]})
            status, value = 201, notes[-1]
        else:
            value = {f"/notes/{note['id']}": note for note in notes}.get(self.path)
            status = 200 if value else 404
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())

    do_GET = do_POST

HTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"""


@pytest.fixture(autouse=True)
def _work_in_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("server.py").write_text(SERVER)


def generate_plan(document: Mapping[str, Any] | None, command: list[str] = COMMAND) -> Any:
    """Run `init`, assert that its plan is valid, and return the plan's data."""
    Path("api.json").write_text(json.dumps(document))
    init_plan(command, "api.json" if document else None, Path("plan.yaml"))
    assert plan_loader.build_plans(["plan.yaml"], plan_loader.PlanOverrides())
    return yaml.safe_load(Path("plan.yaml").read_text())


def make_operation(sent: Mapping[str, Any] | None = None, **received: Any) -> dict[str, Any]:
    """Return an operation that requires the fields `sent`, and responds with `received`."""

    def to_content(fields: Mapping[str, Any]) -> dict[str, Any]:
        schema = {"type": "object", "properties": fields, "required": list(fields)}
        return {"content": {"application/json": {"schema": schema}}}

    response = {"description": "", **(to_content(received) if received else {})}
    return {"responses": {"200": response}} | ({"requestBody": to_content(sent)} if sent else {})


def make_resource(path: str, create: Mapping[str, Any], key: Any = TEXT) -> dict[str, Any]:
    parameter = {"name": "item", "in": "path", "required": True, "schema": key}
    read = {"get": make_operation(name=TEXT), "parameters": [parameter]}
    return {path: {"post": create}, f"{path}/{{item}}": read}


def make_document(paths: Mapping[str, Any], **schemes: Any) -> dict[str, Any]:
    return {
        "openapi": "3.0.3",
        "info": {"title": "Teams", "version": "1"},
        "paths": paths,
        "security": [{name: []} for name in schemes],
        "components": {"securitySchemes": schemes},
    }


TEAMS = make_resource("/teams", make_operation({"name": TEXT}, id=INTEGER, name=TEXT), INTEGER)
LOGIN = {"/login": {"post": make_operation({"email": TEXT, "password": TEXT}, token=TEXT)}}
BEARER = {"type": "http", "scheme": "bearer"}
COOKIE = {"type": "apiKey", "in": "cookie", "name": "sid"}
API_KEY = {"type": "apiKey", "in": "header", "name": "X-API-Key"}


@pytest.mark.parametrize(("password", "exit_code"), [("sesame", 0), ("wrong", 2)])
def test_smoke_run_needs_only_the_credentials(
    password: str, exit_code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    init_plan(COMMAND, str(NOTES), Path("plan.yaml"))
    monkeypatch.setenv("API_USER", "ann")
    monkeypatch.setenv("API_PASSWORD", password)
    weaklink = Path(sys.executable).with_name("weaklink")
    run = subprocess.run([weaklink, "run", "plan.yaml", "--smoke"], capture_output=True, text=True)
    assert run.returncode == exit_code, run.stdout + run.stderr
    assert ("> GET /notes/0" in run.stdout) == (exit_code == 0)


@pytest.mark.parametrize(
    ("paths", "schemes", "headers", "has_login"),
    [
        ({}, [BEARER], {"Authorization": "Bearer ${API_TOKEN:-TODO}"}, False),
        (LOGIN, [BEARER], {"Authorization": "Bearer {login.token}"}, True),
        ({}, [COOKIE], {"Cookie": "sid=${API_SID_TOKEN:-TODO}"}, False),
        (LOGIN, [COOKIE], None, True),
        ({}, [API_KEY], {"X-API-Key": "${API_KEY:-TODO}"}, False),
        (
            {},
            [API_KEY, {"type": "http", "scheme": "basic"}],
            {"Authorization": "Basic ${API_BASIC_TOKEN:-TODO}"},
            False,
        ),
    ],
)
def test_operations_and_properties_send_credentials(
    paths: dict[str, Any], schemes: list[Any], headers: dict[str, str] | None, has_login: bool
) -> None:
    plan = generate_plan(make_document(TEAMS | paths, **dict(zip("ab", schemes, strict=False))))
    assert plan["workload"]["operations"]["create_team"].get("headers") == headers
    assert plan["properties"][0]["eventually"].get("headers") == headers
    assert ("login" in plan["workload"]) == has_login


@pytest.mark.parametrize(
    ("received", "key", "capture", "url"),
    [
        ({"id": INTEGER, "name": TEXT}, INTEGER, "id", "/teams/{create_team.created_id}"),
        ({"id": INTEGER, "name": TEXT}, TEXT, "name", "/teams/{create_team.created_id}"),
        ({}, TEXT, None, "/teams/{create_team.name}"),
    ],
)
def test_record_is_read_by_an_identifier_of_the_right_type(
    received: dict[str, Any], key: Any, capture: str | None, url: str
) -> None:
    paths = make_resource("/teams", make_operation({"name": TEXT}, **received), key)
    plan = generate_plan(make_document(paths))
    create = plan["workload"]["operations"]["create_team"]
    assert create.get("capture", {}).get("created_id") == capture
    assert plan["properties"][0]["eventually"] == {
        "get": url,
        "value_path": "name",
        "expect": "{create_team.name}",
    }


@pytest.mark.parametrize("sent", [None, {"public_key": TEXT}, {"config": {"type": "object"}}])
def test_resource_that_needs_unknown_values_is_commented_out(sent: dict[str, Any] | None) -> None:
    hooks = make_resource("/hooks", make_operation(sent, id=INTEGER))
    plan = generate_plan(make_document(hooks | TEAMS))
    assert list(plan["workload"]["operations"]) == ["create_team", "read_team"]
    assert "# create_hook: " in Path("plan.yaml").read_text()


def test_swagger_form_is_sent_below_the_base_path() -> None:
    field = {"name": "name", "in": "formData", "required": True, **TEXT}
    paths = {"/teams": {"post": {"parameters": [field], "responses": {}}}}
    plan = generate_plan({"swagger": "2.0", "basePath": "/v2", "paths": paths})
    assert plan["workload"]["operations"] == {
        "post_teams": {"post": "/v2/teams", "form": {"name": "name{unique}"}}
    }


def test_document_cannot_make_the_plan_read_a_variable() -> None:
    create = make_operation({"name": TEXT, "motto": {**TEXT, "example": "${HOME}"}}, id=INTEGER)
    generate_plan(make_document(make_resource("/teams", create)))
    assert "$${{HOME}}" in Path("plan.yaml").read_text()


def describe(summary: str, *statuses: int, sent: Mapping[str, Any] | None = None) -> dict[str, Any]:
    """Return an operation with a summary, and with undescribed responses."""
    responses = {str(status): {"description": ""} for status in statuses}
    return make_operation(sent) | {"summary": summary, "responses": responses}


def generate_operations(paths: Mapping[str, Any]) -> dict[str, Any]:
    return dict(generate_plan(make_document(paths))["workload"]["operations"])


def test_record_that_is_named_in_the_path_is_recognized_by_that_name() -> None:
    read = make_operation(name=TEXT, members={"type": "array", "items": TEXT})
    paths = {"/teams/{team_name}": {"post": describe("Create a team", 201), "get": read}}
    assert generate_plan(make_document(paths))["properties"][0]["eventually"] == {
        "get": "/teams/team{create_team.serial}",
        "value_path": "name",
        "expect": "team{create_team.serial}",
    }


@pytest.mark.parametrize(
    ("summary", "statuses", "is_create"),
    [
        ("Create or update a job", [200, 404], True),
        ("Replace a job", [200, 201], True),
        ("", [201], True),
        ("Store a job", [204], True),
        ("Updates a job", [201], False),
        ("Pause a job", [201, 404], False),
        ("", [200], False),
    ],
)
def test_put_is_a_create_only_with_evidence(
    summary: str, statuses: list[int], is_create: bool
) -> None:
    job = {"put": describe(summary, *statuses, sent={"name": TEXT}), "get": make_operation()}
    assert ("create_job" in generate_operations(TEAMS | {"/jobs/{id}": job})) == is_create


def test_post_to_the_collection_is_preferred_to_an_update() -> None:
    paths = make_resource("/teams", describe("", 200, sent={"name": TEXT}))
    paths["/teams/{item}"]["post"] = make_operation({"name": TEXT}) | {"operationId": "updateTeam"}
    assert generate_operations(paths)["create_team"]["post"] == "/teams"


def test_parameter_that_selects_a_list_is_not_an_identifier() -> None:
    create = describe("Create a column", 200, sent={"name": TEXT})
    columns = {"/columns/{table}": {"post": create, "get": describe("List columns", 200)}}
    assert "create_column" not in generate_operations(TEAMS | columns)


RECORDS = {"type": "array", "items": {"properties": {"id": INTEGER}}}


@pytest.mark.parametrize(
    ("schema", "capture"),
    [
        (RECORDS, "[0].id"),
        ({"properties": {"data": RECORDS}}, "data[0].id"),
        ({"type": "array", "items": INTEGER}, "[0]"),
    ],
)
def test_identifier_is_captured_from_an_array(schema: dict[str, Any], capture: str) -> None:
    create = make_operation({"name": TEXT})
    create["responses"]["200"]["content"] = {"application/json": {"schema": schema}}
    operations = generate_operations(make_resource("/teams", create, INTEGER))
    assert operations["create_team"]["capture"] == {"created_id": capture}
    assert "Check `capture`" not in Path("plan.yaml").read_text()


def test_deprecated_operation_is_not_the_login() -> None:
    login = {"/login": {"post": LOGIN["/login"]["post"] | {"deprecated": True}}}
    assert "login" not in generate_plan(make_document(TEAMS | login, a=BEARER))["workload"]


@pytest.mark.parametrize(("path", "has_login"), [("/login", True), ("/registry/auth", False)])
def test_login_operation_is_used_without_a_security_scheme(path: str, has_login: bool) -> None:
    plan = generate_plan(make_document(TEAMS | {path: LOGIN["/login"]}))
    assert ("login" in plan["workload"]) == has_login


def test_fallback_enables_only_harmless_operations_that_can_succeed() -> None:
    body = {"force": {"type": "boolean"}}
    paths = {
        "/error": {"get": describe("", 500)},
        "/images/prune": {"post": describe("", 200, sent=body)},
        "/admin": {"post": describe("Shut down the server", 200, sent=body)},
        "/compact": {"post": describe("", 200)},
        "/old": {"get": describe("", 200) | {"deprecated": True}},
        "/events": {"post": describe("", 200, sent=body), "get": describe("", 200)},
    }
    assert list(generate_operations(paths)) == ["post_events", "get_events"]


def test_document_with_only_destructive_operations_is_rejected() -> None:
    with pytest.raises(UserError, match="every operation may delete data"):
        generate_operations({"/shutdown": {"post": describe("", 200)}})


def test_create_may_have_its_own_path() -> None:
    paths = {"/teams/create": TEAMS["/teams"], "/teams/{item}": TEAMS["/teams/{item}"]}
    operations = generate_operations(paths)
    assert operations["create_team"]["post"] == "/teams/create"
    assert operations["read_team"]["get"] == "/teams/{create_team.created_id}"


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        ({"minProperties": 1, "properties": {"a": INTEGER, "b": INTEGER}}, {"a": 1}),
        ({"minProperties": 2, "additionalProperties": INTEGER}, {"key1": 1, "key2": 1}),
        (
            {"maxProperties": 1, "required": ["a"], "properties": {"a": INTEGER, "name": TEXT}},
            {"a": 1},
        ),
    ],
)
def test_object_has_an_allowed_number_of_fields(limits: dict[str, Any], expected: Any) -> None:
    create = make_operation({"quota": {"type": "object", **limits}}, id=INTEGER)
    operations = generate_operations(make_resource("/teams", create))
    assert operations["create_team"]["json"] == {"quota": expected}


def test_own_identifier_is_unique_but_a_foreign_one_is_blank() -> None:
    links = make_resource("/links", make_operation({"link_id": TEXT}, id=TEXT))
    jobs = make_resource("/jobs", make_operation({"owner_id": TEXT}, id=TEXT))
    operations = generate_operations(links | jobs)
    assert operations["create_link"]["json"] == {"link_id": "linkid{unique}"}
    assert "create_job" not in operations


@pytest.mark.parametrize("path", ["/api_keys", "/user/accessTokens", "/sessions"])
def test_credentials_are_not_an_enabled_resource(path: str) -> None:
    paths = make_resource(path, TEAMS["/teams"]["post"]) | TEAMS
    assert list(generate_operations(paths)) == ["create_team", "read_team"]


def test_listed_blank_is_a_whole_sentence(capsys: pytest.CaptureFixture[str]) -> None:
    generate_operations({"/status": {"get": make_operation()}})
    assert "cannot detect a lost write.\n" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("suffix", "addition", "warning"),
    [
        ("yaml", '"x-a": 1, "x-a": 2', "x-a: duplicate key"),
        ("json", '"x-a": 1, "x-a": 2', "x-a: duplicate key"),
        ("json", '"security": [{"key": []}]', "security.0.key: undefined security scheme"),
        ("json", '"components": {"schemas": {"A": {"pattern": "(["}}}', "A.pattern: cannot parse"),
        ("json", '"component": {}', "unknown key 'component'"),
        ("json", '"components": {"schemas": {"A": {"example": {"pattern": "*"}}}}', ""),
    ],
)
def test_mistake_in_the_document_is_a_warning(
    suffix: str, addition: str, warning: str, capsys: pytest.CaptureFixture[str]
) -> None:
    document = {key: make_document(TEAMS)[key] for key in ("openapi", "info", "paths")}
    text = f"{json.dumps(document)[:-1]},\n{addition}}}"
    Path(f"api.{suffix}").write_text(text if suffix == "json" else f"---\n{text}")
    init_plan(COMMAND, f"api.{suffix}", Path("plan.yaml"))
    warnings = capsys.readouterr().err.splitlines()
    assert [warning in line for line in warnings] == ([True] if warning else [])


def test_smoke_run_says_what_to_remove_if_one_resource_fails() -> None:
    Path("server.py").write_text(
        SERVER.replace('self.headers["Authorization"] != "Bearer granted"', '"teams" in self.path')
    )
    notes = make_resource("/notes", make_operation({"title": TEXT}, id=INTEGER), INTEGER)
    generate_plan(make_document(TEAMS | notes))
    weaklink = Path(sys.executable).with_name("weaklink")
    run = subprocess.run([weaklink, "run", "plan.yaml", "--smoke"], capture_output=True, text=True)
    assert run.stdout.splitlines()[-4:] == [
        "Other requests worked. Correct these parts of the plan, or remove them:",
        "  operation `create_team`",
        "    if you remove it, also remove operation `read_team`",
        "    if you remove it, also remove property `every created team can be read`",
    ]


def test_smoke_run_does_not_blame_the_plan_for_a_violation_or_a_crash() -> None:
    works = SmokeStep("operation", "a", "ok", True)
    fails = SmokeStep("operation", "b", "fail", False)
    assert list(format_advice([works, fails]))
    assert not list(format_advice([works, SmokeStep("property", "c", "invalid", False)]))
    assert not list(
        format_advice([works, fails, SmokeStep("check", "node-crashes", "invalid", False)])
    )


@pytest.mark.parametrize(("argument", "key"), [("{data}", "services"), ("{peers}", "client")])
def test_template_suits_the_command(argument: str, key: str) -> None:
    assert key in generate_plan(None, [*COMMAND, argument])["system"]


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("openapi: 3.1.0", "", "not an OpenAPI document"),
        ("3.1.0", "4.0.0", "api.yaml:1: openapi: unsupported version"),
        ("title: Notes,", "title: [Notes,", "api.yaml:2: invalid YAML"),
        ("#/components/schemas/Note", "#/missing", r"api.yaml:\d+: .*'#/missing' does not exist"),
        ("#/components/schemas/Note", "http://127.0.0.1:1/a.json", "does not download"),
    ],
)
def test_unusable_document_is_rejected_with_its_location(old: str, new: str, message: str) -> None:
    Path("api.yaml").write_text(NOTES.read_text().replace(old, new))
    with pytest.raises(UserError, match=message):
        init_plan(COMMAND, "api.yaml", Path("plan.yaml"))
    assert not Path("plan.yaml").exists()


def test_existing_file_is_not_overwritten() -> None:
    with pytest.raises(UserError, match="already exists"):
        init_plan(COMMAND, None, Path("server.py"))
    assert Path("server.py").read_text() == SERVER
