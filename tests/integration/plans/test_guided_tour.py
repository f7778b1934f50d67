"""Each command of the guided tour gives the verdict that its comment states.

`make gallery` draws the tour's graphs of anomalies. The commands without a comment are matrices;
see test_experiments.py.
"""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.harness.build.plan_loader import load_plans
from weaklink.harness.cli.app import app
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.run.run_plan import run_plan

PAGE = (ROOT / "docs/guided-tour.md").read_text(encoding="utf-8")
EXAMPLE_FILE = re.compile(r"<!-- example: (\S+) -->\n```yaml\n(.*?)```", re.DOTALL)


def parse_command(line: str) -> object:
    """Return the test case for a line of the form "ARGUMENTS  # CHECK: VERDICT"."""
    arguments, comment = line.split("#")
    check, verdict = comment.strip().split(": ")
    # The slow suite has one violation of each check. Other tests cover the correct systems.
    is_repetition = check == "linearizable" and "leader.yaml" not in arguments
    marks = NIGHT_ONLY if verdict == "valid" or is_repetition else ()
    return pytest.param(shlex.split(arguments), check, verdict, id=arguments.strip(), marks=marks)


COMMANDS = [parse_command(line) for line in re.findall(r"(?m)^weaklink run (.*#.*)$", PAGE)]


@pytest.mark.parametrize(("argv", "check", "verdict"), COMMANDS)
def test_command_gives_the_stated_verdict(
    argv: list[str], check: str, verdict: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for file_name, text in EXAMPLE_FILE.findall(PAGE):
        Path(file_name).write_text(text)

    params = app.commands["run"].make_context("run", list(argv)).params
    overrides = PlanOverrides(
        time_limit=params["time_limit"], set_options=tuple(params["set_"] or ())
    )
    (plan,) = load_plans(params["plans"], overrides)

    result = run_plan(plan)

    assert result.results[check].verdict == verdict
    has_seeded_bug = any(".bug=" in argument for argument in argv)
    assert result.exit_code == (1 if has_seeded_bug else 0), result.summary
