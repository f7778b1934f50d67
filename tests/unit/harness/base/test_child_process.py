"""Child processes, and the messages that they exchange with their parent."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.child_functions import echo, print_and_read
from weaklink.harness.base.child_process import (
    Channel,
    ChildFunction,
    ChildProcess,
    ForkedProcess,
    SpawnedProcess,
    wait_for_messages,
)

LARGE = b"x" * 1_000_000  # More than a pipe holds.
Start = Callable[[ChildFunction], ChildProcess]
each_kind = pytest.mark.parametrize("start", [ForkedProcess, SpawnedProcess])
# The children here take no lock that another thread of pytest could hold.
pytestmark = pytest.mark.filterwarnings("ignore:.*is multi-threaded:DeprecationWarning")


@each_kind
def test_child_answers_until_it_is_killed(start: Start) -> None:
    with start(echo) as child:
        assert wait_for_messages([child], 0) == []
        for message in (None, {"a": (1, 2)}, LARGE):
            child.channel.send(message)
            assert wait_for_messages([child], 60) == [child]
            assert child.channel.receive() == message
    assert child.poll() == -signal.SIGKILL
    child.close()


@each_kind
def test_exit_of_the_child_ends_the_channel(start: Start) -> None:
    with start(echo) as child:
        child.send_signal(signal.SIGKILL)
        assert child.wait() == -signal.SIGKILL
        assert wait_for_messages([child], 0) == [child]
        with pytest.raises(EOFError):
            child.channel.receive()
        with pytest.raises(BrokenPipeError):
            child.channel.send(1)


@each_kind
def test_child_exits_silently_without_its_parent(
    start: Start, capfd: pytest.CaptureFixture[str]
) -> None:
    child = start(echo)
    child.channel.close()  # The kernel does this for a parent that was killed.
    assert child.wait() >= 0
    assert capfd.readouterr() == ("", "")


def test_standard_streams_cannot_corrupt_messages(capfd: pytest.CaptureFixture[str]) -> None:
    with SpawnedProcess(print_and_read) as child:
        child.channel.send("message")
        assert child.channel.receive() == ("", "message")
    assert capfd.readouterr() == ("", "printed\nwritten\n")


def test_spawned_child_imports_nothing_from_the_project(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("pickle", "select", "signal"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit(3)")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [str(tmp_path), *sys.path])
    with SpawnedProcess(echo) as child:
        child.channel.send(1)
        assert child.channel.receive() == 1


def test_full_pipe_delays_messages_but_not_the_sender() -> None:
    with ForkedProcess(lambda parent: parent.send([parent.receive() for _ in range(3)])) as child:
        child.send_signal(signal.SIGSTOP)
        child.channel.send(LARGE, block=False)
        child.channel.send(2, block=False)
        child.send_signal(signal.SIGCONT)
        child.channel.send(3)
        assert child.channel.receive() == [LARGE, 2, 3]


def test_incomplete_message_is_the_end_of_the_channel() -> None:
    read_fd, write_fd = os.pipe()
    sender = Channel(os.open(os.devnull, os.O_RDONLY), write_fd)
    receiver = Channel(read_fd, os.open(os.devnull, os.O_WRONLY))
    sender.send(LARGE, block=False)
    sender.close()
    with pytest.raises(EOFError):
        receiver.receive()
    receiver.close()
