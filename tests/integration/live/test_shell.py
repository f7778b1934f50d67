"""End-to-end tests of `weaklink shell` through a pipe and a terminal."""

from __future__ import annotations

import os
import pty
import re
import select
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import IO

import pytest

from tests.support.live.leaked_processes import find_processes, wait_for_leaked_processes
from tests.support.paths import ROOT

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(not Path("/proc/self/environ").exists(), reason="requires /proc"),
]
SHELL = [sys.executable, "-m", "weaklink.harness.cli.main", "shell"]
COMMAND = [*SHELL, "zookeeper"]
KVD_PLAN = "docs/examples/kvd.yaml"
TIMEOUT_S = 120.0
OTHER_SIGNALS = (signal.SIGINT, signal.SIGKILL)  # Also covered by test_run_cleanup.py.


def run_shell(
    *lines: str, system: str = "zookeeper", extra_args: tuple[str, ...] = ()
) -> tuple[int, str]:
    """Run the commands in a shell session, and return its exit code and output."""
    text = "".join(f"{line}\n" for line in lines)
    process = subprocess.run(
        [*SHELL, system, *extra_args],
        input=text,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    return process.returncode, process.stdout + process.stderr


def parse_transcript(output: str) -> list[tuple[str, str]]:
    """Return `(command, response)` pairs, omitting asynchronous event lines."""
    output = re.sub(r"^\* .*\n", "", output, flags=re.MULTILINE)
    parts = re.split(r"^(?:n\d(?: \(session at n\d\))?)> (.*)$", output, flags=re.MULTILINE)
    return [(parts[i], parts[i + 1].strip()) for i in range(1, len(parts), 2)]


def test_stale_read_is_flagged_and_fixed_by_sync(run_token: str) -> None:
    code, output = run_shell(
        "create /config old",
        "use n3",
        "sync",
        "partition n3|n1 n2",
        "use n1",
        "set /config new",
        "use n3",
        "get /config",
        "sync",
        "heal",
        "sync",
        "get /config",
        "history",
    )
    transcript = parse_transcript(output)
    assert code == 0, output
    assert len(transcript) == 13
    stale = transcript[7][1]
    timed_out = transcript[8][1]
    fresh = transcript[11][1]
    assert stale.startswith("old "), output
    assert re.search(r"n3, zxid 1:\d+; STALE: /config was changed at zxid \d+:\d+", stale)
    assert timed_out.startswith("timed out\n  partition [n3] | [n1 n2] is active"), output
    assert fresh.startswith("new "), output
    assert "STALE" not in fresh
    assert re.search(r"n3    get /config +STALE: old", transcript[12][1])
    assert wait_for_leaked_processes(run_token, 0) == []


def test_killing_leader_elects_another_and_moves_sessions(run_token: str) -> None:
    code, output = run_shell(
        "create /x 1", "kill leader", "set /x 2", "use n1", "get /x", "nodes", "start", "nodes"
    )
    transcript = parse_transcript(output)
    assert code == 0, output
    killed = transcript[1][1].split()[0]
    assert re.search(r"session 0x\w+ moved to ", output)
    assert transcript[2][1].endswith(f"zxid {transcript[2][1].rpartition('zxid ')[2]}")
    assert "set: version 1" in transcript[2][1]
    assert transcript[4][1].startswith("2 ")
    assert re.search(rf"^{killed}    down ", transcript[5][1], re.MULTILINE)
    assert re.search(r" up +leader +[2-9]", transcript[5][1])
    assert re.search(rf"^{killed}    up ", transcript[7][1], re.MULTILINE)
    assert wait_for_leaked_processes(run_token, 0) == []


def test_watch_fires_once_for_write_through_another_node(run_token: str) -> None:
    code, output = run_shell(
        "use n2",
        "watch /x",
        "use n1",
        "create /x 1",
        "wait 1",
        "set /x 2",
        "wait 0.5",
    )
    assert code == 0, output
    events = re.findall(r"^\* watch: (.*) \(zxid \d+:\d+, from (n\d)\)$", output, re.MULTILINE)
    assert events == [("/x was created", "n2")], output
    assert wait_for_leaked_processes(run_token, 0) == []


def test_unknown_command_is_reported_and_sets_exit_code(run_token: str) -> None:
    code, output = run_shell("gte /", "ls /", extra_args=("--nodes", "1"))
    assert code == 254
    assert parse_transcript(output) == [
        ("gte /", "unknown command 'gte': did you mean 'get'?"),
        ("ls /", "(no children)\n  n1, zxid 1:2"),
    ]
    assert wait_for_leaked_processes(run_token, 0) == []


@pytest.mark.parametrize(
    "system",
    [
        "toy",
        "raft",
        "craq",
        pytest.param("etcd", marks=[pytest.mark.real, pytest.mark.needs("system: etcd")]),
    ],
)
def test_write_is_readable_at_another_node_after_kill(system: str, run_token: str) -> None:
    delayed_cas = ("wait 1", "cas x 4 6")  # CRAQ's head is busy until the tail acknowledges x.
    code, output = run_shell(
        "write x 5", *delayed_cas, "kill n1", "wait 4", "read x", system=system
    )
    transcript = parse_transcript(output)
    assert code == 0, output
    assert [response for _, response in transcript] == [
        "done",
        "",
        "failed: x is 5",
        "n1 killed\nusing n2",
        "",
        "5",
    ]
    assert wait_for_leaked_processes(run_token, 0) == []


@pytest.mark.real
@pytest.mark.needs("system: redis", "hosts: namespaces")
def test_database_node_can_be_partitioned(run_token: str) -> None:
    code, output = run_shell("use n3", "write x 1", "partition n3", system="redis")
    rejected, partitioned = (response for _, response in parse_transcript(output)[1:])
    assert code == 0, output
    assert rejected.startswith("rejected: this node is not the leader")
    assert rejected.endswith("\n  n1 is the leader: `use n1`")
    assert partitioned == "[n3] | [n1 n2 m1 m2 m3]: clients still reach every node"
    assert wait_for_leaked_processes(run_token, 0) == []


def test_partitioned_program_returns_stale_value(
    run_token: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("BUG", "split")
    lines = ("write x 1", "use n3", "partition n3", "write x 2", "use n1", "read x")
    code, output = run_shell(*lines, system=KVD_PLAN)
    assert code == 0, output
    assert (
        parse_transcript(output)[-1][1]
        == "1   STALE: x was set to 2, but n1 has not seen that write"
    )
    assert wait_for_leaked_processes(run_token, 0) == []


@pytest.mark.parametrize(
    ("system", "extra_args", "code", "error"),
    [
        ("crqa", (), 254, "unknown system 'crqa': did you mean 'craq'?"),
        (
            "maelstrom",
            (),
            254,
            "needs a program; use weaklink shell maelstrom --set system.bin=./node",
        ),
        ("mine.yaml", (), 254, "mine.yaml: no such file"),
        (
            KVD_PLAN,
            ("--set", 'system.command=[pyhton3, "{client}"]'),
            255,
            "needs the program pyhton3",
        ),
        (
            KVD_PLAN,
            ("--set", 'system.command=[python3, docs/examples/kvd.py, -x, "{client}"]'),
            255,
            "arguments: -x",
        ),
    ],
)
def test_startup_failure_is_explained(
    system: str,
    extra_args: tuple[str, ...],
    code: int,
    error: str,
    run_token: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(ROOT)
    exit_code, output = run_shell(system=system, extra_args=extra_args)
    assert (exit_code, error in output) == (code, True), output
    assert wait_for_leaked_processes(run_token, 0) == []


def read_until(stream: IO[bytes], pattern: str) -> str:
    """Read until the output matches `pattern`, and return the output."""
    deadline = time.monotonic() + TIMEOUT_S
    output = ""
    while not re.search(pattern, output):
        remaining_s = deadline - time.monotonic()
        assert remaining_s > 0 and select.select([stream], [], [], remaining_s)[0], output
        output += os.read(stream.fileno(), 65_536).decode()
    return output


@pytest.mark.parametrize(
    "signum", [signal.SIGTERM, *(pytest.param(n, marks=pytest.mark.real) for n in OTHER_SIGNALS)]
)
def test_signal_at_prompt_cleans_up_with_paused_node(signum: int, run_token: str) -> None:
    with subprocess.Popen(COMMAND, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None and process.stdout is not None
        process.stdin.write(b"pause n2\n")
        process.stdin.flush()
        read_until(process.stdout, "n2 paused")
        assert len(find_processes(run_token)) == 6  # Shell, reaper, proxy, three nodes.
        process.send_signal(signum)
        assert process.wait(TIMEOUT_S) == (-9 if signum == signal.SIGKILL else 130)
    assert wait_for_leaked_processes(run_token, 5.0 if signum == signal.SIGKILL else 0) == []


@pytest.mark.parametrize(("key", "code"), [(b"\x04", 0), (b"\x03", 130)])
def test_terminal_prints_events_above_input_line(key: bytes, code: int, run_token: str) -> None:
    master_fd, slave_fd = pty.openpty()
    with (
        open(master_fd, "r+b", buffering=0) as screen,
        subprocess.Popen(
            COMMAND, stdin=slave_fd, stdout=slave_fd, stderr=slave_fd, start_new_session=True
        ) as process,
    ):
        os.close(slave_fd)
        read_until(screen, "n1> ")
        screen.write(b"create -e /mine\n")
        read_until(screen, "created /mine.*\n.*zxid.*\n.*n1> ")
        screen.write(b"kill n1\nget /ha")  # The session moves while a line is being typed.
        read_until(screen, r"\* session 0x\w+ moved to n\d\r\n.*> get /ha")
        screen.write(b"\x15" + key if key == b"\x04" else key)
        if key == b"\x03":  # This is not the shell's controlling terminal.
            process.send_signal(signal.SIGINT)
        assert process.wait(TIMEOUT_S) == code
    assert wait_for_leaked_processes(run_token, 0) == []
