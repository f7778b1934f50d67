"""Deprecated command and option names keep working, with a warning."""

from __future__ import annotations

import pytest

from weaklink.harness.cli.app import app
from weaklink.harness.cli.main import main
from weaklink.harness.compat.command_renames import translate_arguments
from weaklink.harness.store.triage import _safe_repro_command

pytestmark = pytest.mark.quick


@pytest.mark.parametrize(
    ("old", "new", "warning_count"),
    [
        ("-v explore raft --budget=0s", "-v fuzz raft --max-time=0s", 2),
        ("doubt p --seeds 2 --seeds 3", "mutate p --runs-per-mutation 2 --runs-per-mutation 3", 2),
        ("check - --pictures p --time-limit 1s", "check - --plot-dir p --timeout 1s", 2),
        ("check --unique --level x h", "check --require-unique-values --consistency-models x h", 2),
        ("github --pictures --results r", "github --upload-images --results-dir r", 2),
        ("run known --time-limit 1s", "run known --time-limit 1s", 0),
        (
            "run p --set --junit --results --cluster",
            "run p --set --junit --results-dir --cluster",
            1,
        ),
        ("new -o r ./kvd --results x", "init -o r ./kvd --results x", 1),
        (
            "maelstrom test --results r -- --results",
            "maelstrom test --results-dir r -- --results",
            1,
        ),
        ("nonsense --results r", "nonsense --results r", 0),
    ],
)
def test_only_command_and_option_names_are_translated(
    old: str, new: str, warning_count: int
) -> None:
    arguments, warnings = translate_arguments(app, old.split())
    assert (arguments, len(warnings)) == (new.split(), warning_count)


def test_deprecated_command_runs_with_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["known", "--help"]) == 0
    out, err = capsys.readouterr()
    assert out.startswith("Usage: weaklink demo ")
    assert err == "warning: `known` is deprecated; use `demo`\n"


@pytest.mark.parametrize(("name", "module"), [("bugs", "bench.bugs"), ("claims", "bench.papers")])
def test_moved_command_names_its_replacement(
    name: str, module: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([name, "--list"]) == 254
    assert f"python -m {module}" in capsys.readouterr().err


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
