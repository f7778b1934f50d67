"""Tests of correct, buggy and crashing Maelstrom programs."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.support.live.retry_inconclusive import run_until_conclusive
from tests.support.paths import ROOT
from tests.support.run_page import read_page_data
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.drivers.live.programs.stdio_cluster import InFlightMessage, InMemoryFabric
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.schema import ComponentSpec, Plan, Thresholds
from weaklink.harness.results.run_result import RunResult
from weaklink.nemesis.actions import DropLinks

pytestmark = [pytest.mark.live, pytest.mark.usefixtures("skip_plots")]
PROGRAMS_DIR = ROOT / "docs/examples/maelstrom"
PARTITION = ComponentSpec("partition", {"interval": "1s"})

# The workload, the program, and the check that its seeded bug fails.
FAST_CASES = [("lin-kv", "lin_kv.py", "linearizable")]
SLOW_CASES = [
    ("broadcast", "broadcast.py", "broadcast"),
    ("echo", "echo.py", "echo"),
    ("g-counter", "counter.py", "counter"),
    ("g-set", "g_set.py", "set-full"),
    ("kafka", "kafka.py", "kafka"),
    ("pn-counter", "counter.py", "counter"),
    ("txn-list-append", "txn.py", "transactions"),
    ("txn-rw-register", "txn.py", "transactions"),
    ("unique-ids", "unique_ids.py", "linearizable"),
    ("echo", "echo.js", "echo"),
    ("g-set", "g_set.js", "set-full"),
    ("echo", "echo.go", "echo"),
    ("g-set", "g_set.go", "set-full"),
]


def run_program(
    results: Path, program: Path, *, workload: str = "echo", **plan_fields: Any
) -> RunResult:
    system = {"bin": str(program), "args": plan_fields.pop("args", []), "latency": "5ms"}
    defaults = {"time_limit": 3 * SECOND, "rate": 80.0, "recovery_time": 0}
    plan = Plan(
        name="maelstrom",
        system=ComponentSpec("maelstrom", system),
        workload=ComponentSpec(f"maelstrom-{workload}"),
        driver=DriverMode.LIVE,
        thresholds=Thresholds(1, 0, 0),
        **{**defaults, **plan_fields},
    )
    return run_until_conclusive(plan, results)


def build_program(source: Path, directory: Path) -> Path:
    """Return an executable for the source file, or skip the test if its toolchain is missing."""
    toolchain = {".js": "node", ".go": "go"}.get(source.suffix)
    if toolchain is not None and shutil.which(toolchain) is None:
        pytest.skip(f"requires {toolchain!r}")
    if toolchain != "go":
        return source
    program = directory / source.stem
    cache = {"GOCACHE": str(directory / "cache")}
    subprocess.run(["go", "build", "-o", program, source], env=os.environ | cache, check=True)
    return program


def test_request_batched_with_awaited_response_is_handled() -> None:
    def encode_message(source: str, **body: Any) -> bytes:
        return json.dumps({"src": source, "dest": "n0", "body": body}).encode() + b"\n"

    pipe = subprocess.PIPE
    with subprocess.Popen([PROGRAMS_DIR / "txn.py"], stdin=pipe, stdout=pipe) as node:
        assert node.stdin is not None and node.stdout is not None
        read = [["r", 1, None]]
        node.stdin.write(encode_message("c0", type="init", msg_id=1, node_id="n0", node_ids=["n0"]))
        node.stdin.write(encode_message("c1", type="txn", msg_id=1, txn=read))
        node.stdin.flush()
        assert [json.loads(node.stdout.readline())["dest"] for _ in range(2)] == ["c0", "lin-kv"]
        response = encode_message("lin-kv", type="read_ok", in_reply_to=1, value={})
        node.stdin.write(response + encode_message("c2", type="txn", msg_id=1, txn=read))
        node.stdin.flush()
        assert [json.loads(node.stdout.readline())["dest"] for _ in range(2)] == ["c1", "lin-kv"]
        node.stdin.close()


def failed_checks(outcome: RunResult) -> set[str]:
    return {name for name, check in outcome.results.items() if check.exit_code}


@pytest.mark.parametrize(
    ("workload", "program", "check"),
    [*FAST_CASES, *(pytest.param(*case, marks=pytest.mark.real) for case in SLOW_CASES)],
)
def test_correct_program_passes_and_seeded_bug_is_detected(
    workload: str, program: str, check: str, tmp_path: Path
) -> None:
    path = build_program(PROGRAMS_DIR / program, tmp_path)
    correct = run_program(tmp_path, path, workload=workload, nodes=5, nemesis=(PARTITION,))
    assert not failed_checks(correct)
    buggy = run_program(tmp_path, path, workload=workload, nodes=5, args=["wrong"])
    assert check in failed_checks(buggy)
    assert buggy.directory is not None
    assert read_page_data(buggy.directory / "report.html").recording.messages


def test_partition_of_unused_links_passes_with_a_note(tmp_path: Path) -> None:
    for program, workload, is_idle in (("echo", "echo", True), ("broadcast", "broadcast", False)):
        path = PROGRAMS_DIR / f"{program}.py"
        outcome = run_program(tmp_path, path, workload=workload, nodes=3, nemesis=(PARTITION,))
        assert not failed_checks(outcome)
        assert any(note.code == NoteCode.LINKS_UNUSED for note in outcome.notes) is is_idle
        metrics = outcome.results["faults-applied"].data["partition"]
        assert ("unused" in metrics, "dropped" in metrics) == (is_idle, not is_idle)


def test_links_are_reported_unused_only_before_any_traffic() -> None:
    async def scenario() -> None:
        links = InMemoryFabric(Random(1), lambda *args: None)
        cut = DropLinks("cut", (("n1", "n2"),))
        await links.apply_fault(cut)
        assert await links.heal_fault("cut") == {"unused": 1}
        assert links.faulted_links_unused
        links.transmit(("n1", "n2"), 0, InFlightMessage("n1", b"", lambda: True))
        await links.apply_fault(cut)
        assert await links.heal_fault("cut") == {}
        assert not links.faulted_links_unused

    asyncio.run(scenario())


def write_script(directory: Path, source: str) -> Path:
    """Write an executable Python script and return its path."""
    path = directory / "program"
    path.write_text(f"#!{sys.executable}\n{source}")
    path.chmod(0o755)
    return path


# An echo node that counts its starts in its data directory.
START_COUNTING_NODE = """
import json, os, pathlib, sys
starts = pathlib.Path(os.environ["WEAKLINK_DATA"], "starts")
before = starts.read_text() if starts.exists() else ""
starts.write_text(before + "x")
print("started", before + "x", file=sys.stderr, flush=True)
for line in sys.stdin:
    message = json.loads(line)
    body = message["body"]
    answer = {**body, "type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": answer}), flush=True)
"""


def test_data_directory_survives_kill(tmp_path: Path) -> None:
    kills = ComponentSpec("kill", {"at": "1s", "duration": "500ms", "targets": ["n1"]})
    outcome = run_program(
        tmp_path, write_script(tmp_path, START_COUNTING_NODE), nodes=2, nemesis=(kills,)
    )
    assert not failed_checks(outcome)
    assert outcome.directory is not None
    logs = [(outcome.directory / node / "node.log").read_text() for node in ("n0", "n1")]
    starts = [[line for line in log.splitlines() if "started" in line] for log in logs]
    assert starts == [["started x"], ["started x", "started xx"]]


# Forwards client requests to n0, which responds to the clients directly.
FORWARDING_NODE = """
import json, sys
for line in sys.stdin:
    message = json.loads(line)
    body, me = message["body"], message["dest"]
    if body["type"] == "init" or me == "n0":
        answer = {**body, "type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
        message = {"src": me, "dest": message["src"], "body": answer}
    else:
        message["dest"] = "n0"
    print(json.dumps(message), flush=True)
"""


def test_node_may_respond_to_forwarded_request(tmp_path: Path) -> None:
    outcome = run_program(tmp_path, write_script(tmp_path, FORWARDING_NODE), nodes=3)
    assert not failed_checks(outcome)
    assert outcome.results["stats"].data["by_node"].keys() == {"n0", "n1", "n2"}


# Writes to a service before responding to `init`, as Maelstrom's datomic demo does.
SERVICE_BEFORE_INIT_NODE = """
import json, sys
for line in sys.stdin:
    message = json.loads(line)
    body, me = message["body"], message["dest"]
    if body["type"] == "init":
        first, to, answer = message, "lin-kv", {"type": "write", "key": 1, "value": 2, "msg_id": 1}
    else:
        asked = first if body["type"] == "write_ok" else message
        to, body = asked["src"], asked["body"]
        answer = {**body, "type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    print(json.dumps({"src": me, "dest": to, "body": answer}), flush=True)
"""


def test_node_may_call_service_before_init_response(tmp_path: Path) -> None:
    outcome = run_program(
        tmp_path, write_script(tmp_path, SERVICE_BEFORE_INIT_NODE), nodes=1, time_limit=SECOND
    )
    assert not failed_checks(outcome)


@pytest.mark.parametrize(
    ("source", "pattern"),
    [
        ("import sys; sys.exit('no database')", r"exit code 1\).*\n.*no database"),
        (
            "print('hello', flush=True); input(); input()",
            "wrote a line that is not a valid message.*'hello'",
        ),
    ],
)
def test_startup_failure_is_reported_with_program_output(
    source: str, pattern: str, tmp_path: Path
) -> None:
    with pytest.raises(InfrastructureError, match=pattern):
        run_program(tmp_path, write_script(tmp_path, source), nodes=1)


def test_missing_program_is_reported(tmp_path: Path) -> None:
    with pytest.raises(InfrastructureError, match=r"No such file or directory: .*nowhere"):
        run_program(tmp_path, tmp_path / "nowhere", nodes=1)
