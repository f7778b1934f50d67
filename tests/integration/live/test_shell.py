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
    parts = re.split(r"^n\d> (.*)$", output, flags=re.MULTILINE)
    return [(parts[i], parts[i + 1].strip()) for i in range(1, len(parts), 2)]


def test_stale_read_at_a_partitioned_node_is_flagged(run_token: str) -> None:
    commands = "use n3", "write x old", "partition n3", "use n1", "write x new", "use n3", "read x"
    # The write may have to wait for an election, and n3 must keep its session until then.
    timeouts = "--set", "system.timeout=20s", "--set", "system.session_timeout=60s"
    code, output = run_shell(*commands, "history", extra_args=timeouts)
    transcript = dict(parse_transcript(output))
    assert code == 0, output
    assert transcript["read x"].startswith("old   STALE: x was set to new"), output
    assert re.search(r"n3    read x +old   STALE", transcript["history"])
    assert wait_for_leaked_processes(run_token, 0) == []


def test_node_table_shows_a_killed_leader_until_it_is_started(run_token: str) -> None:
    code, output = run_shell("kill leader", "nodes", "start", "nodes")
    transcript = parse_transcript(output)
    assert code == 0, output
    killed = transcript[0][1].split()[0]
    assert re.search(rf"^{killed}    down ", transcript[1][1], re.MULTILINE)
    assert re.search(rf"^{killed}    up ", transcript[3][1], re.MULTILINE)
    assert wait_for_leaked_processes(run_token, 0) == []


def test_unknown_command_is_reported_and_sets_exit_code(run_token: str) -> None:
    code, output = run_shell("raed x", "read x", extra_args=("--nodes", "1"))
    assert code == 254
    assert parse_transcript(output) == [
        ("raed x", "unknown command 'raed': did you mean 'read'?"),
        ("read x", "null"),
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
    assert partitioned == "n3 is cut off from n1 n2 m1 m2 m3; clients still reach every node"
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


def kill_one_node(run_token: str) -> None:
    for pid in find_processes(run_token):
        if b"node_main" in Path(f"/proc/{pid}/cmdline").read_bytes():
            os.kill(pid, signal.SIGKILL)
            return
    pytest.fail("no node is running")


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
        screen.write(b"read y")
        read_until(screen, "read y")
        kill_one_node(run_token)  # The shell reports this while a line is being typed.
        read_until(screen, r"(?s)\* .*\r\n.*> read y")
        screen.write(b"\x15" + key if key == b"\x04" else key)
        if key == b"\x03":  # This is not the shell's controlling terminal.
            process.send_signal(signal.SIGINT)
        assert process.wait(TIMEOUT_S) == code
    assert wait_for_leaked_processes(run_token, 0) == []
