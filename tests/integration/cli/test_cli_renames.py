"""An old command or option gets an error that says what replaces it."""

from __future__ import annotations

import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.exit_codes import EXIT_USAGE
from weaklink.harness.cli.main import main
from weaklink.harness.cli.old_names import RENAMED
from weaklink.harness.store.triage import _safe_repro_command

pytestmark = pytest.mark.quick


@pytest.mark.parametrize(
    ("arguments", "replacement"),
    [
        ("-v explore raft", "`fuzz`"),
        ("fuzz raft --budget=0s", "`--max-time`"),
        ("check - --pictures p", "`--plot-dir`"),
        ("github --pictures", "`--upload-images`"),
        ("check - --time-limit 1s", "`--timeout`"),
        ("maelstrom test --results r", "`--results-dir`"),
        ("mutate raft-bank", "was removed"),
        ("bugs --list", "python -m bench.bugs"),
        ("claims --list", "python -m bench.papers"),
    ],
)
def test_old_name_is_an_error_that_names_its_replacement(
    arguments: str, replacement: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(arguments.split()) == EXIT_USAGE
    assert replacement in capsys.readouterr().err


def test_new_name_is_not_offered_to_a_command_without_it(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert main(["schema", "--budget", "1s"]) == EXIT_USAGE
    assert "--max-time" not in capsys.readouterr().err


def test_documentation_lists_every_renamed_command_and_option() -> None:
    page = (ROOT / "docs/how-to/upgrade.md").read_text(encoding="utf-8")
    assert [(old, new) for old, new in RENAMED if f"`{old}` → `{new}`" not in page] == []


@pytest.mark.parametrize("saved", ["weaklink run a.yaml", "weaklink fuzz raft --max-time 0s"])
def test_saved_command_is_offered(saved: str) -> None:
    assert _safe_repro_command(saved, None, "weaklink") == saved


def test_saved_command_may_name_variables_but_not_run_other_programs() -> None:
    for assignment in ('BUG="${BUG?}"', "BUG=1"):
        saved = f"{assignment} weaklink run a.yaml"
        assert _safe_repro_command(saved, None, "weaklink") == saved
    for assignment in ("BUG=$(id)", "PATH=results", "LD_PRELOAD=evil", "PYTHONPATH=results"):
        assert _safe_repro_command(f"{assignment} weaklink run a.yaml", None, "weaklink") == ""
    for saved in ('BUG="${BUG?$(id)}" weaklink run a.yaml', 'B="${B?}" weaklink run $(id)'):
        assert _safe_repro_command(saved, None, "weaklink") == ""
