"""Tests of --version, -q, -v and shell completion."""

from __future__ import annotations

import logging
import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.exit_codes import EXIT_USAGE
from weaklink.harness.base.log import LOGGER, log_command, log_to_stderr, redacting
from weaklink.harness.cli.main import main
from weaklink.systems.databases.server import database_password

PLAN = "{system: toy, nodes: 1, workload: register, time_limit: 1s, recovery_time: 0s, rate: 99}"

pytestmark = pytest.mark.usefixtures("skip_plots")


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "plan.yaml").write_text(PLAN)
    monkeypatch.chdir(tmp_path)


def test_version_is_that_of_the_project(capsys: pytest.CaptureFixture[str]) -> None:
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    assert main(["--version"]) == 0
    assert capsys.readouterr().out == f"weaklink {version}\n"


@pytest.mark.parametrize("args", [["-q", "run", "plan.yaml"], ["run", "plan.yaml", "--quiet"]])
def test_quiet_hides_runs_that_pass(args: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert main(args) == 0
    assert tuple(capsys.readouterr()) == ("", "")
    assert LOGGER.level == logging.NOTSET and not LOGGER.handlers


def test_quiet_shows_runs_that_fail(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["-q", "run", "plan.yaml", "--set", "expect.linearizable=invalid"]) != 0
    assert "plan.yaml" in capsys.readouterr().out


def test_verbose_shows_the_commands_of_worker_processes() -> None:
    command = [sys.executable, "-m", "weaklink.harness.cli.main", "-v", "run", "plan.yaml"]
    command += ["--driver", "live", "--test-count", "2", "--jobs", "2"]
    process = subprocess.run(command, capture_output=True, text=True)
    assert process.stderr.count("node_main n1") == 2, process.stderr


def test_logged_commands_hold_no_secrets_or_control_characters(
    capsys: pytest.CaptureFixture[str],
) -> None:
    log_to_stderr(logging.DEBUG)
    try:
        with redacting(lambda text: text.replace("it's secret", "KEY")):
            log_command(
                "local", ["x", "it's secret", database_password(), "redis://:pw@h/0", "\x1b[2J"]
            )
    finally:
        log_to_stderr(logging.NOTSET)
    assert capsys.readouterr().err.endswith("local: x KEY '***' 'redis://:***@h/0' '\\x1b[2J'\n")


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ("weaklink vali", "validate"),
        ("weaklink run --verb", "--verbose"),
        ("weaklink run craq-kill-ta", "craq-kill-tail"),
    ],
)
def test_bash_completes_commands_and_options(
    typed: str, expected: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("_WEAKLINK_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", typed)
    monkeypatch.setenv("COMP_CWORD", str(typed.count(" ")))
    assert main([]) == 0
    assert capsys.readouterr().out.split() == [f"plain,{expected}"]


def test_show_completion_prints_a_script_for_the_calling_shell() -> None:
    command = ["bash", "-c", '"$0" -m weaklink.harness.cli.main --show-completion; exit $?']
    process = subprocess.run(
        [*command, sys.executable], env=os.environ, capture_output=True, text=True
    )
    assert process.returncode == 0 and "_WEAKLINK_COMPLETE=bash_complete" in process.stdout


def test_completion_is_never_installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    assert main(["--install-completion"]) == EXIT_USAGE


@pytest.mark.parametrize("flags", [["-q", "-v"], ["-v", "-q"]])
def test_quiet_and_verbose_are_independent(
    flags: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["run", "plan.yaml", "--driver", "live", *flags]) == 0
    out, err = capsys.readouterr()
    assert not out and "node_main n1" in err


@pytest.mark.parametrize("model", [[], ["--model", "cas-register"]])
def test_quiet_hides_checks_that_pass(model: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["-q", "run", "plan.yaml"]) == 0
    assert main(["-q", "check", "results/latest", *model]) == 0
    assert not capsys.readouterr().out
    assert main(["check", "results/latest", *model]) == 0
    assert capsys.readouterr().out
