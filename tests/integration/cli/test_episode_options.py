"""`weaklink run` prints a row as each episode ends, and takes `--episode` and `--fail-fast`."""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import Any

import pytest

from tests.integration.plans.test_episode_series import ISOLATE_LEADER, QUIET, STALE_LEADER
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_INTERRUPTED, EXIT_OK, EXIT_USAGE
from weaklink.harness.cli.main import main
from weaklink.harness.executors import series

Capture = pytest.CaptureFixture[str]
CALM = QUIET | {"episode": "calm"}


@pytest.fixture(autouse=True)
def write_plan(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    plan = STALE_LEADER | {"nemesis": [QUIET, ISOLATE_LEADER, CALM], "time_limit": "1s"}
    Path("plan.yaml").write_text(json.dumps(plan))


def list_rows(output: str) -> dict[str, str]:
    words = [line.split() for line in output.splitlines()]
    return {row[0]: row[1] for row in words if row[:1] in (["quiet"], ["isolate"], ["calm"])}


def test_table_precedes_the_status_and_each_finding_has_a_command(capsys: Capture) -> None:
    assert main(["run", "plan.yaml"]) == EXIT_FAILED
    table, _, summary = capsys.readouterr().out.partition("FAIL  plan")
    assert list_rows(table) == {"quiet": "ok", "isolate": "stale", "calm": "ok"}
    assert table.index("> isolate leader") < table.index("  calm")

    again = summary.partition("Again:")[2].splitlines()[0]
    assert main(shlex.split(again)[1:]) == EXIT_FAILED
    assert "identical" in capsys.readouterr().out


def test_episode_selects_what_runs_and_is_part_of_the_command(capsys: Capture) -> None:
    assert main(["run", "plan.yaml", "--episode", "calm"]) == EXIT_OK
    output = capsys.readouterr().out
    assert list_rows(output) == {"calm": "ok"}
    assert "--episode calm" in output.splitlines()[-1]


@pytest.mark.quick
@pytest.mark.parametrize(
    ("arguments", "hint"),
    [
        (["plan.yaml", "--episode", "isolat"], "'isolate'"),
        (["raft-kv", "--episode", "isolate"], "nemesis: standard"),
        (
            ["raft-standard", "--episode", "pause", "--set", "excluded_episodes.pause=No time."],
            "No time.",
        ),
    ],
)
def test_episode_that_the_plan_lacks_is_refused(
    arguments: list[str], hint: str, capsys: Capture
) -> None:
    assert main(["run", *arguments]) == EXIT_USAGE
    assert hint in capsys.readouterr().err
    assert not Path("results/latest").exists()


def test_fail_fast_names_the_episodes_that_did_not_run(capsys: Capture) -> None:
    assert main(["run", "plan.yaml", "--fail-fast"]) == EXIT_FAILED
    assert "not run: calm" in capsys.readouterr().out


def test_json_is_one_line_with_the_table_of_all_clusters(capsys: Capture) -> None:
    assert main(["run", "plan.yaml", "--json"]) == EXIT_FAILED
    document = json.loads(capsys.readouterr().out)
    table = document["episode_table"]
    assert [row["name"] for row in table["rows"]] == ["quiet", "isolate", "calm"]
    assert table["rows"][1]["cells"]["answers"]["verdict"] == "invalid"
    assert Path(document["directory"]).resolve() == Path("results/latest").resolve()


def test_interrupt_prints_the_findings_so_far(
    capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    follow_run = series._follow_run

    def interrupt_second_run(plan: Any, earlier: Any, *others: Any) -> Any:
        if earlier:
            raise KeyboardInterrupt
        return follow_run(plan, earlier, *others)

    monkeypatch.setattr(series, "_follow_run", interrupt_second_run)
    assert main(["run", "plan.yaml"]) == EXIT_INTERRUPTED
    table, _, summary = capsys.readouterr().out.partition("INTERRUPTED  plan")
    assert "not run: calm" in table
    assert "1. Stale read" in summary
