"""`weaklink init` writes valid plans from commands."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.apps.cli.init import init_plan
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_USAGE
from weaklink.harness.build import plan_loader
from weaklink.harness.cli.commands.smoke import format_advice
from weaklink.harness.cli.main import main
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.run.smoke import SmokeStep

SERVER = """
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.send_response(401 if "teams" in self.path else 200)
        self.end_headers()
        self.wfile.write(b'{"id": 1}')

HTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"""
TEAMS_AND_NOTES = """
workload:
  operations:
    create_note: {post: /notes}
    create_team: {post: /teams, capture: {id: id}}
    read_team: {get: "/teams/{create_team.id}"}
properties:
  - name: every created team can be read
    eventually: {get: "/teams/{create_team.id}", value_path: id, expect: "{create_team.id}"}
"""
COMMAND = [sys.executable, "server.py", "{address}", "{client}"]


@pytest.fixture(autouse=True)
def _work_in_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("server.py").write_text(SERVER)


def generate_plan(command: list[str]) -> Any:
    """Run `init`, assert that its plan is valid, and return the plan's data."""
    init_plan(command, Path("plan.yaml"))
    assert plan_loader.build_plans(["plan.yaml"], PlanOverrides())
    return yaml.safe_load(Path("plan.yaml").read_text())


def test_smoke_run_says_what_to_remove_if_one_resource_fails() -> None:
    plan = generate_plan(COMMAND) | yaml.safe_load(TEAMS_AND_NOTES)
    Path("plan.yaml").write_text(yaml.safe_dump(plan))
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
    assert key in generate_plan([*COMMAND, argument])["system"]


def test_existing_file_is_not_overwritten() -> None:
    with pytest.raises(UserError, match="already exists"):
        init_plan(COMMAND, Path("server.py"))
    assert Path("server.py").read_text() == SERVER


def test_unknown_option_is_not_taken_for_the_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["init", "--openapi", "api.json", *COMMAND]) == EXIT_USAGE
    assert "--openapi" in capsys.readouterr().err
    assert not Path("plan.yaml").exists()


def test_options_after_the_program_belong_to_it() -> None:
    assert main(["init", "./kvd", "--openapi", "-o", "x"]) == 0
    assert "[./kvd, --openapi, -o, x]" in Path("plan.yaml").read_text()
