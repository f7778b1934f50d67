"""A seed gives one history in every process, also of a protocol that iterates over a set."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from weaklink.harness.base.hash_seed import UNFIXED

PROTOCOL = """
from msgspec import Struct
from weaklink import SECOND, Ask, Core, Script, Send, Sleep, StateMachineSystem, info, ok

class Value(Struct, frozen=True, tag=True):
    id: int
    value: int | None = None

class Node(Core):
    value = None

    def receive(self, source, message, now):
        self.value = self.value if message.value is None else message.value
        return [Send(source, Value(message.id, self.value))]

def ask(op, now):
    for word in {"one", "two", "three", "four", "five", "six", "seven", "eight"}:
        yield Sleep(len(word) * 1000)
        if len(word) == 3:
            break
    reply = yield Ask("n1", Value(op.index, op.value), SECOND)
    return ok(op, reply.message.value, node="n1") if reply else info(op, "timeout")

class Sets(StateMachineSystem):
    name, supports, message = "sets", frozenset({"read", "write"}), Value

    def node(self, me, rng):
        return Node()

    def client(self, me, home, rng):
        return Script(ask, timeout=SECOND)
"""
LOAD = {"workload": {"name": "register", "keys": 1}, "time_limit": "2s", "rate": 50}
PLAN = {"system": "sets:Sets", "nodes": 1, "seed": 3, **LOAD}
WEAKLINK = str(Path(sys.executable).with_name("weaklink"))
KEPT = "print(weaklink.run({plan!r}, results={results!r}).notes)"


@pytest.fixture(autouse=True)
def there(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "sets.py").write_text(PROTOCOL)
    (tmp_path / "sets.yaml").write_text(repr(PLAN))
    monkeypatch.chdir(tmp_path)


def said(hash_seed: str, *command: str, ends_with: int = 0) -> str:
    environment = {**os.environ, "PYTHONPATH": ".", "PYTHONHASHSEED": hash_seed}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=300)
    assert done.returncode == ends_with, done.stdout + done.stderr
    return done.stdout


def library(hash_seed: str, plan: object, results: str) -> str:
    code = f"import weaklink; {KEPT.format(plan=plan, results=results)}"
    return said(hash_seed, sys.executable, "-c", code)


def history(results: str) -> bytes:
    return next(Path(results).glob("*/2*/history.jsonl")).read_bytes()


@pytest.mark.real
@pytest.mark.ci
def test_commands_workers_replays_and_the_library_agree():
    said("1", WEAKLINK, "run", "sets.yaml", "--results", "one")
    said("2", WEAKLINK, "run", "sets.yaml", "--results", "jobs", "--jobs", "2", "--test-count", "2")
    assert UNFIXED not in library("2", "sets.yaml", "file")
    assert history("one") == history("file")
    assert history("one") in {it.read_bytes() for it in Path("jobs").glob("*/2*/history.jsonl")}
    assert "the same history" in said("3", WEAKLINK, "replay", "one/sets/latest")
    # A plan in code stays in its process. It says so, and shows that the order matters here.
    assert UNFIXED in library("2", PLAN, "code")
    assert history("code") != history("one")


@pytest.mark.real
@pytest.mark.ci
@pytest.mark.parametrize("campaign", ["explore", "chaos"])
def test_campaigns_agree_too(campaign: str):
    kill = {"fault": "kill", "targets": "n1", "at": "300ms", "duration": "50ms", "every": "300ms"}
    Path("lossy.yaml").write_text(repr({**PLAN, "nemesis": [kill]}))  # only failures are kept
    for it in "12":
        options = "--seed", "0", "--budget", "0s", "--jobs", it, "--results", it
        said(it, WEAKLINK, campaign, "lossy.yaml", *options, ends_with=1)
    assert history("1") in {it.read_bytes() for it in Path("2").glob("*/2*/history.jsonl")}


def test_the_command_starts_again_once_and_leaves_the_users_value_to_what_it_starts():
    code = "import os; from weaklink.harness.base.hash_seed import start_again; start_again(); "
    code += "print(hash('n1'), os.environ.get('PYTHONHASHSEED'))"
    one, two, none = (said(seed, sys.executable, "-c", code).split() for seed in ("1", "2", ""))
    assert one[0] == two[0] == none[0]
    assert (one[1], two[1], none[1]) == ("1", "2", "None")
