"""`weaklink init` detects how to start a program's nodes."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_UNKNOWN
from weaklink.harness.cli.commands import init


def test_init_detects_that_n1_must_start_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fake_start(options: Mapping[str, Any], nodes: int) -> init.ProgramProfile:
        if options.get("bootstrap_node") != "n1":
            raise InfrastructureError(
                "node n3 ended before it was ready", code=ErrorCode.NODE_START_FAILED
            )
        return init.ProgramProfile(options)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(init, "_probe_with_non_root_fallback", fake_start)
    assert init.init_plan(["sh", "-c", "exec db {client} {n1}"], tmp_path) == EXIT_UNKNOWN
    assert yaml.safe_load((tmp_path / "db.yaml").read_text())["bootstrap_node"] == "n1"


@pytest.mark.parametrize(
    ("command", "exit_codes", "drivers"),
    [
        (["python3", "-m", "db"], [EXIT_UNKNOWN], ["sim"]),
        (["./db"], [EXIT_UNKNOWN], ["sim"]),
        (["sh", "-c", "exec ./db"], [EXIT_ERROR, EXIT_UNKNOWN], ["sim", "live"]),
        (["sleep"], [EXIT_ERROR], ["live"]),
    ],
)
def test_init_simulates_python_and_falls_back_to_live_on_error(
    command: list[str],
    exit_codes: list[int],
    drivers: list[str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    drivers_tried = []

    def run(plans: list[str], *_: Any, **__: Any) -> int:
        drivers_tried.append(yaml.safe_load(Path(plans[0]).read_text())["driver"])
        return exit_codes[len(drivers_tried) - 1]

    monkeypatch.chdir(tmp_path)
    Path("db").write_text("#!/usr/bin/env python3\n")
    Path("db").chmod(0o755)
    for name in ("db", "sleep"):
        Path(f"{name}.yaml").touch()  # With an existing plan, `init` does not probe the program.
    monkeypatch.setattr(init.run, "run_plans", run)
    init.init_plan([*command, "{client}"], tmp_path)
    assert drivers_tried == drivers
