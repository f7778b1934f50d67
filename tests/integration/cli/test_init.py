"""`weaklink new` finds out how nodes want to be started."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.exit_codes import EXIT_BROKEN, EXIT_UNKNOWN
from weaklink.harness.cli.commands import init


def test_nodes_that_need_n1_are_started_after_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def started(options: Mapping[str, Any], nodes: int) -> init.Seen:
        if options.get("bootstrap_node") != "n1":
            raise InfrastructureError(
                "node n3 ended before it was ready", code=ErrorCode.NODE_START_FAILED
            )
        return init.Seen(options)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(init, "_started", started)
    assert init.new(["sh", "-c", "exec db {client} {n1}"], tmp_path) == EXIT_UNKNOWN
    assert yaml.safe_load((tmp_path / "db.yaml").read_text())["bootstrap_node"] == "n1"


@pytest.mark.parametrize(
    ("command", "codes", "drivers"),
    [
        (["python3", "-m", "db"], [EXIT_UNKNOWN], ["sim"]),
        (["./db"], [EXIT_UNKNOWN], ["sim"]),
        (["sh", "-c", "exec ./db"], [EXIT_BROKEN, EXIT_UNKNOWN], ["sim", "live"]),
        (["sleep"], [EXIT_BROKEN], ["live"]),
    ],
)
def test_python_is_simulated_unless_that_breaks_off(
    command: list[str],
    codes: list[int],
    drivers: list[str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    tried = []

    def run(plans: list[str], *_: Any, **__: Any) -> int:
        tried.append(yaml.safe_load(Path(plans[0]).read_text())["driver"])
        return codes[len(tried) - 1]

    monkeypatch.chdir(tmp_path)
    Path("db").write_text("#!/usr/bin/env python3\n")
    Path("db").chmod(0o755)
    for name in ("db", "sleep"):
        Path(f"{name}.yaml").touch()  # so that nothing is started
    monkeypatch.setattr(init.run, "run", run)
    init.new([*command, "{client}"], tmp_path)
    assert tried == drivers
