"""A seed gives the same history in every process, even if the protocol iterates over a set."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from weaklink.harness.base.hash_seed import RANDOM_HASH_SEED_WARNING

PROTOCOL_SOURCE = """
from msgspec import Struct
from weaklink import SECOND, CoroutineClient, NodeStateMachine, Send, SendAndWait, Sleep
from weaklink import StateMachineSystem, info, ok

class Value(Struct, frozen=True, tag=True):
    id: int
    value: int | None = None

class Node(NodeStateMachine):
    value = None

    def receive(self, source, message, now):
        self.value = self.value if message.value is None else message.value
        return [Send(source, Value(message.id, self.value))]

def ask(op, now):
    for word in {"one", "two", "three", "four", "five", "six", "seven", "eight"}:
        yield Sleep(len(word) * 1000)
        if len(word) == 3:
            break
    reply = yield SendAndWait("n1", Value(op.index, op.value), SECOND)
    return ok(op, reply.message.value, node="n1") if reply else info(op, "timeout")

class Sets(StateMachineSystem):
    name, supports, message = "sets", frozenset({"read", "write"}), Value

    def node(self, me, rng):
        return Node()

    def client(self, me, home, rng):
        return CoroutineClient(ask, timeout=SECOND)
"""
WORKLOAD_SETTINGS = {"workload": {"name": "register", "keys": 1}, "time_limit": "2s", "rate": 50}
PLAN = {"system": "sets:Sets", "nodes": 1, "seed": 3, **WORKLOAD_SETTINGS}
WEAKLINK = str(Path(sys.executable).with_name("weaklink"))
RUN_PLAN_TEMPLATE = "print(weaklink.run({plan!r}, results_dir={results!r}).notes)"


@pytest.fixture(autouse=True)
def project_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "sets.py").write_text(PROTOCOL_SOURCE)
    (tmp_path / "sets.yaml").write_text(repr(PLAN))
    monkeypatch.chdir(tmp_path)


def run_command(hash_seed: str, *command: str, exit_code: int = 0) -> str:
    environment = {**os.environ, "PYTHONPATH": ".", "PYTHONHASHSEED": hash_seed}
    process = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=300)
    assert process.returncode == exit_code, process.stdout + process.stderr
    return process.stdout


def run_via_library(hash_seed: str, plan: object, results: str) -> str:
    code = f"import weaklink; {RUN_PLAN_TEMPLATE.format(plan=plan, results=results)}"
    return run_command(hash_seed, sys.executable, "-c", code)


def read_history(results: str) -> bytes:
    return next(Path(results).glob("*/2*/history.jsonl")).read_bytes()


def test_cli_workers_replay_and_library_give_the_same_history():
    run_command("1", WEAKLINK, "run", "sets.yaml", "--results-dir", "one")
    run_command(
        "2",
        WEAKLINK,
        "run",
        "sets.yaml",
        "--results-dir",
        "jobs",
        "--jobs",
        "2",
        "--test-count",
        "2",
    )
    assert RANDOM_HASH_SEED_WARNING not in run_via_library("2", "sets.yaml", "file")
    assert read_history("one") == read_history("file")
    assert read_history("one") in {
        path.read_bytes() for path in Path("jobs").glob("*/2*/history.jsonl")
    }
    assert "identical to the recording" in run_command("3", WEAKLINK, "replay", "one/sets/latest")
    # A plan defined in code runs in the calling process and warns about the hash seed. Its
    # different history shows that this protocol does depend on set order.
    assert RANDOM_HASH_SEED_WARNING in run_via_library("2", PLAN, "code")
    assert read_history("code") != read_history("one")


@pytest.mark.parametrize("campaign", ["fuzz", pytest.param("chaos", marks=pytest.mark.real)])
def test_campaign_history_is_independent_of_hash_seed_and_jobs(campaign: str):
    kill = {"fault": "kill", "targets": "n1", "at": "300ms", "duration": "50ms", "every": "300ms"}
    # The plan must fail, because campaigns save only failed runs.
    Path("lossy.yaml").write_text(repr({**PLAN, "nemesis": [kill]}))
    for path in "12":
        options = "--seed", "0", "--max-time", "0s", "--jobs", path, "--results-dir", path
        run_command(path, WEAKLINK, campaign, "lossy.yaml", *options, exit_code=1)
    assert read_history("1") in {path.read_bytes() for path in Path("2").glob("*/2*/history.jsonl")}


def test_reexec_fixes_hash_seed_and_restores_users_value():
    code = (
        "import os; from weaklink.harness.base.hash_seed import reexec_with_fixed_hash_seed; "
        "reexec_with_fixed_hash_seed(); "
    )
    code += "print(hash('n1'), os.environ.get('PYTHONHASHSEED'))"
    one, two, unset = (
        run_command(seed, sys.executable, "-c", code).split() for seed in ("1", "2", "")
    )
    assert one[0] == two[0] == unset[0]
    assert (one[1], two[1], unset[1]) == ("1", "2", "None")
