"""Programs written for Maelstrom: right ones are accepted, wrong ones caught, broken ones named."""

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

from tests.support.live.slow_machine import observed
from tests.support.paths import ROOT
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.notes import NoteCode
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.nemesis import Cut
from weaklink.harness.drivers.live.stdio_cluster import Parcel, Wires
from weaklink.harness.plan.schema import Named, Plan, Thresholds
from weaklink.harness.store.run_result import RunResult

pytestmark = pytest.mark.live
PROGRAMS = ROOT / "docs/examples/maelstrom"
CUT = Named("partition", {"interval": "1s"})

# What the planted mistake of each breaks.
SOON = [("lin-kv", "lin_kv.py", "linearizable")]
LATER = [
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


def run(results: Path, program: Path, *, workload: str = "echo", **parts: Any) -> RunResult:
    system = {"bin": str(program), "args": parts.pop("args", []), "latency": "5ms"}
    defaults = {"time_limit": 3 * SECOND, "rate": 80.0, "recovery_time": 0}
    plan = Plan(
        name="maelstrom",
        system=Named("maelstrom", system),
        workload=Named(workload),
        driver=DriverMode.LIVE,
        thresholds=Thresholds(1, 0, 0),
        **{**defaults, **parts},
    )
    return observed(plan, results)


def built(source: Path, folder: Path) -> Path:
    """What can be started; skips the test where its language is not here."""
    takes = {".js": "node", ".go": "go"}.get(source.suffix)
    if takes is not None and shutil.which(takes) is None:
        pytest.skip(f"takes the program {takes!r}")
    if takes != "go":
        return source
    program, cache = folder / source.stem, {"GOCACHE": str(folder / "cache")}
    subprocess.run(["go", "build", "-o", program, source], env=os.environ | cache, check=True)
    return program


def test_a_request_that_comes_with_an_awaited_answer_is_answered() -> None:
    def line(source: str, **body: Any) -> bytes:
        return json.dumps({"src": source, "dest": "n0", "body": body}).encode() + b"\n"

    pipe = subprocess.PIPE
    with subprocess.Popen([PROGRAMS / "txn.py"], stdin=pipe, stdout=pipe) as node:
        assert node.stdin is not None and node.stdout is not None
        read = [["r", 1, None]]
        node.stdin.write(line("c0", type="init", msg_id=1, node_id="n0", node_ids=["n0"]))
        node.stdin.write(line("c1", type="txn", msg_id=1, txn=read))
        node.stdin.flush()
        assert [json.loads(node.stdout.readline())["dest"] for _ in range(2)] == ["c0", "lin-kv"]
        answer = line("lin-kv", type="read_ok", in_reply_to=1, value={})
        node.stdin.write(answer + line("c2", type="txn", msg_id=1, txn=read))
        node.stdin.flush()
        assert [json.loads(node.stdout.readline())["dest"] for _ in range(2)] == ["c1", "lin-kv"]
        node.stdin.close()


def wrong(outcome: RunResult) -> set[str]:
    """The checks that did not come out valid."""
    return {name for name, judged in outcome.results.items() if judged.exit}


@pytest.mark.parametrize(
    ("workload", "program", "check"),
    [*SOON, *(pytest.param(*case, marks=pytest.mark.real) for case in LATER)],
)
def test_right_program_is_accepted_and_its_mistake_caught(
    workload: str, program: str, check: str, tmp_path: Path
) -> None:
    path = built(PROGRAMS / program, tmp_path)
    right = run(tmp_path, path, workload=workload, nodes=5, nemesis=(CUT,))
    assert not wrong(right)
    mistaken = run(tmp_path, path, workload=workload, nodes=5, args=["wrong"])
    assert check in wrong(mistaken)
    assert mistaken.folder is not None and (mistaken.folder / "messages.svg").exists()


def test_partition_of_nodes_that_never_talk_is_no_fault_of_theirs_and_said(tmp_path: Path) -> None:
    for program, workload, is_idle in (("echo", "echo", True), ("broadcast", "broadcast", False)):
        path = PROGRAMS / f"{program}.py"
        outcome = run(tmp_path, path, workload=workload, nodes=3, nemesis=(CUT,))
        assert not wrong(outcome)
        assert any(note.code == NoteCode.LINKS_UNUSED for note in outcome.notes) is is_idle
        figures = outcome.results["faults-applied"].data["partition"]
        assert ("unused" in figures, "dropped" in figures) == (is_idle, not is_idle)


def test_links_that_are_used_must_have_lost_a_message() -> None:
    async def story() -> None:
        wires = Wires(Random(1), lambda *what: None)
        cut = Cut("cut", (("n1", "n2"),))
        await wires.disturb(cut)
        assert await wires.mend("cut") == {"unused": 1}
        assert wires.are_idle
        wires.carry(("n1", "n2"), 0, Parcel("n1", b"", lambda: True))
        await wires.disturb(cut)
        assert await wires.mend("cut") == {}
        assert not wires.are_idle

    asyncio.run(story())


def script(folder: Path, text: str) -> Path:
    """A program in Python."""
    path = folder / "program"
    path.write_text(f"#!{sys.executable}\n{text}")
    path.chmod(0o755)
    return path


# Echoes, after it has counted in its own folder how often it was started.
COUNTING = """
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


def test_killed_program_finds_its_folder_as_it_was(tmp_path: Path) -> None:
    kills = Named("kill", {"at": "1s", "duration": "500ms", "targets": ["n1"]})
    outcome = run(tmp_path, script(tmp_path, COUNTING), nodes=2, nemesis=(kills,))
    assert not wrong(outcome)
    assert outcome.folder is not None
    logs = [(outcome.folder / node / "node.log").read_text() for node in ("n0", "n1")]
    starts = [[line for line in log.splitlines() if "started" in line] for log in logs]
    assert starts == [["started x"], ["started x", "started xx"]]


# Passes what clients ask on to n0, which answers them itself.
PASSING_ON = """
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


def test_node_may_answer_a_client_that_asked_another(tmp_path: Path) -> None:
    outcome = run(tmp_path, script(tmp_path, PASSING_ON), nodes=3)
    assert not wrong(outcome)
    assert outcome.results["stats"].data["by_node"].keys() == {"n0", "n1", "n2"}


# Answers `init` once a service has kept something for it, as Maelstrom's own datomic demo does.
ASKING_FIRST = """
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


def test_node_may_ask_a_service_before_it_answers_init(tmp_path: Path) -> None:
    outcome = run(tmp_path, script(tmp_path, ASKING_FIRST), nodes=1, time_limit=SECOND)
    assert not wrong(outcome)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("import sys; sys.exit('no database')", r"exit code 1\).*\n.*no database"),
        (
            "print('hello', flush=True); input(); input()",
            "wrote a line that is no message.*'hello'",
        ),
    ],
)
def test_program_that_cannot_begin_is_named_with_its_words(
    text: str, said: str, tmp_path: Path
) -> None:
    with pytest.raises(InfrastructureError, match=said):
        run(tmp_path, script(tmp_path, text), nodes=1)


def test_missing_program_is_named(tmp_path: Path) -> None:
    with pytest.raises(InfrastructureError, match=r"No such file or directory: .*nowhere"):
        run(tmp_path, tmp_path / "nowhere", nodes=1)
