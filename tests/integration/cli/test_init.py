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
from weaklink.harness.base.errors import UserError
from weaklink.harness.cli.commands.init import init_plan
from weaklink.harness.runner import plan_loader

NOTES = ROOT / "docs/examples/notes-openapi.yaml"
COMMAND = [sys.executable, "server.py", "{address}", "{client}"]
TEXT, INTEGER = {"type": "string"}, {"type": "integer"}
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
            status, value = 200, notes[int(self.path.removeprefix("/notes/"))]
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
        schema = {"type": "object", "properties": fields, "required": [*fields]}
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


@pytest.mark.parametrize(("password", "exit_code"), [("sesame", 0), ("wrong", 1)])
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
    assert [*plan["workload"]["operations"]] == ["create_team", "read_team"]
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
