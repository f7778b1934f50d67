"""`validate` accepts a plan of services whose requests come from elsewhere."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.cli.main import main

SERVICES = "system: {services: {web: {command: [server, '{client}']}}}"


@pytest.mark.parametrize(
    ("command", "text", "message"),
    [
        ("validate", SERVICES, "only the system was validated"),
        ("validate", SERVICES.replace("{client}", "{clint}"), "clint"),
        ("validate", f"{SERVICES}\nworklod: register", "unknown key"),
        ("validate", "system: raft", "workload: required"),
        ("run", SERVICES, "workload: required"),
    ],
)
def test_only_a_valid_system_of_services_needs_no_workload(
    command: str,
    text: str,
    message: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("plan.yaml").write_text(text)
    exit_code = main([command, "plan.yaml"])
    output = capsys.readouterr()
    assert message in (output.err if exit_code else output.out)
