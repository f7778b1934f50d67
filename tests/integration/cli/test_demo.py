"""`weaklink known` says what a finding takes, gets it, and shows it."""

from __future__ import annotations

import subprocess
import sys
from typing import Any

import pytest

from weaklink.harness.cli.commands import demo
from weaklink.harness.cli.main import main

Output = pytest.CaptureFixture[str]
PYTHON = ("yes", sys.version)


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> dict[str, tuple[str, str]]:
    """What is found on this machine: at first nothing but Python, and an ordinary user."""
    findings = {"python": PYTHON, "root": ("no", "an ordinary user")}
    monkeypatch.setattr(demo, "probe", lambda: findings)
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    return findings


@pytest.fixture
def done(
    machine: dict[str, tuple[str, str]], monkeypatch: pytest.MonkeyPatch
) -> list[tuple[str, ...]]:
    """The commands that were carried out, which install what they name, and the plans run."""
    carried: list[tuple[str, ...]] = []

    def install(command: list[str], **_: Any) -> Any:
        carried.append(tuple(command))
        machine.update({word: ("yes", "") for word in command if not word.startswith("-")})
        return subprocess.CompletedProcess(command, 0, "", "")

    def run(plans: list[str], *_: Any, **__: Any) -> int:
        carried.append(("run", *plans))
        return 0

    monkeypatch.setattr(demo.subprocess, "run", install)
    monkeypatch.setattr(demo.run, "run", run)
    return carried


def test_findings_are_listed_with_what_they_take(
    machine: dict[str, tuple[str, str]], capsys: Output
) -> None:
    assert main(["known"]) == 0
    said = capsys.readouterr().out
    assert "no   redis-failover " in said and "takes: apt-get install redis-server" in said
    machine.update(dict.fromkeys(("redis-server", "redis"), ("yes", "")))
    machine.update(dict.fromkeys(("ip", "nft", "networks-as-local"), ("yes", "")))
    assert main(["known"]) == 0
    assert "yes  redis-failover " in capsys.readouterr().out


def test_what_is_installed_is_said_first(
    done: list[tuple[str, ...]],
    machine: dict[str, tuple[str, str]],
    monkeypatch: pytest.MonkeyPatch,
    capsys: Output,
) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 0)
    machine.update(dict.fromkeys(("ip", "nft", "networks-as-local"), ("yes", "")))
    assert main(["known", "redis"]) == 0
    said = capsys.readouterr().out
    assert said.index("installing: apt-get install") < said.index("Redis with Sentinel loses")
    assert [command[0] for command in done[:-1]] != []
    assert done[-1][0] == "run" and done[-1][1].endswith("databases/redis-failover.yaml")


def test_what_only_root_can_install_is_left_to_the_user(
    done: list[tuple[str, ...]], capsys: Output
) -> None:
    assert main(["known", "redis-failover"]) == 255
    said = capsys.readouterr().err
    assert "redis-failover takes more than this machine has: apt-get install redis-server" in said
    assert not any(command[0] in ("run", "apt-get") for command in done)


def test_an_unknown_name_is_told_with_the_nearest(capsys: Output) -> None:
    assert main(["known", "redsi"]) == 254
    assert "nothing is known of 'redsi': did you mean 'redis'?" in capsys.readouterr().err
