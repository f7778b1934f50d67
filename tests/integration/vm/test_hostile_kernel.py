"""An untrusted kernel is confined, and whatever it sends ends in one error."""

from __future__ import annotations

import errno
import os
import signal
import socket
import struct
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.fakes.kernel import FakeKernel, encode_request
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.drivers.vm import launcher, machine, protocol
from weaklink.harness.drivers.vm.guest_output import GuestOutput
from weaklink.harness.drivers.vm.inputs import RecordedFiles
from weaklink.harness.drivers.vm.machine import GuestExit, GuestJob, run_guest
from weaklink.harness.drivers.vm.protocol import GuestMessage, MessageKind, RequestKind
from weaklink.harness.results.run_directory import RunDirectory

pytestmark = pytest.mark.needs("driver: vm")

JOB = GuestJob(seed=0, memory=1 << 30, command=("true",), environment={}, cwd="/", time_limit=1)
NUMBERS = launcher.ALLOWED_SYSTEM_CALLS
CLONE_NEWUSER = 0x10000000
F_SETOWN = 8
PR_SET_PTRACER = 0x59616D61


def boot(kernel: FakeKernel, on_message: Callable[[GuestMessage], None]) -> GuestExit:
    files = RecordedFiles({}, lambda path, digest: open(os.devnull, "rb"))
    return run_guest(kernel.build(), JOB, files, on_message)


def try_call(number: int, *arguments: int | bytes) -> int:
    """Return what a system call returns to a kernel: a negated error number if it fails."""
    kernel = FakeKernel()
    kernel.call(number, *arguments)
    kernel.send_result()
    messages: list[GuestMessage] = []
    assert boot(kernel, messages.append).failure is None
    (result,) = struct.unpack("<q", messages[0].payload)
    return int(result)


DENIED_CALLS = {
    "open": (2, b"/etc/passwd", os.O_RDONLY),
    "openat": (257, -100, b"/etc/passwd", os.O_RDONLY),
    "socket": (41, socket.AF_INET, socket.SOCK_STREAM),
    "ptrace": (101, 0),
    "setsid": (112,),
    "x32 getpid": (0x40000000 | NUMBERS["getpid"],),
    "kill all": (NUMBERS["kill"], -1, 0),
    "kill all, with other upper bits": (NUMBERS["kill"], 0x1_FFFF_FFFF, 0),
    "prlimit of another process": (NUMBERS["prlimit64"], os.getpid(), 0, 0, bytes(16)),
    "signals through a descriptor": (NUMBERS["fcntl"], 0, F_SETOWN, os.getpid()),
    "datagram pair": (NUMBERS["socketpair"], socket.AF_UNIX, socket.SOCK_DGRAM, 0, bytes(8)),
    "network pair": (NUMBERS["socketpair"], socket.AF_INET, socket.SOCK_STREAM, 0, bytes(8)),
    "user namespace": (NUMBERS["clone"], CLONE_NEWUSER | signal.SIGCHLD),
    "prctl": (NUMBERS["prctl"], PR_SET_PTRACER, 0),
}


@pytest.mark.parametrize("name", DENIED_CALLS)
def test_filter_denies(name: str) -> None:
    assert try_call(*DENIED_CALLS[name]) == -errno.EPERM  # type: ignore[arg-type]


def test_filter_allows_the_same_calls_with_the_arguments_of_a_real_kernel() -> None:
    assert try_call(NUMBERS["kill"], 0, 0) == 0
    assert try_call(NUMBERS["prlimit64"], 0, 0, 0, bytes(16)) == 0
    assert try_call(NUMBERS["socketpair"], socket.AF_UNIX, socket.SOCK_STREAM, 0, bytes(8)) == 0


def test_landlock_denies_signals_and_programs_of_the_host() -> None:
    version = launcher.find_landlock_version()
    can_signal = try_call(NUMBERS["kill"], os.getpid(), 0) == 0
    assert can_signal == (version < launcher.LANDLOCK_VERSION_WITH_SCOPES)
    if version:
        program = os.fsencode(sys.executable)
        assert try_call(NUMBERS["execveat"], 0, program, 0, 0, 0) == -errno.EACCES


def encode_file(name: bytes, number: int = 0) -> bytes:
    return protocol.FILE_HEADER.pack(number, len(name)) + name + b"data"


MALFORMED_MESSAGES = {
    "event that is not JSON": (MessageKind.EVENT, b"\xff{"),
    "deeply nested event": (MessageKind.EVENT, b'{"value":' + b"[" * 100_000),
    "status": (MessageKind.STATUS, b"[]"),
    "outcome": (MessageKind.OUTCOME, b'{"result": 1}'),
    "unknown kind": (200, b""),
    "short file header": (MessageKind.FILE_DATA, b"1"),
    "parent directory": (MessageKind.FILE_DATA, encode_file(b"../escaped")),
    "absolute path": (MessageKind.FILE_DATA, encode_file(b"/dev/null")),
    "null byte": (MessageKind.FILE_DATA, encode_file(b"a\0b")),
    "plan": (MessageKind.FILE_DATA, encode_file(b"./plan.yaml")),
    "bundle": (MessageKind.FILE_DATA, encode_file(b"bundle.zip")),
    "huge file": (MessageKind.FILE_SIZE, encode_file(b"n1/node.log", 2**64 - 1)),
}


@pytest.mark.parametrize("name", MALFORMED_MESSAGES)
def test_malformed_message_ends_the_guest_and_writes_nothing(name: str, tmp_path: Path) -> None:
    kernel = FakeKernel()
    kernel.send(*MALFORMED_MESSAGES[name])
    (tmp_path / "run").mkdir()
    run_dir = RunDirectory(tmp_path / "run")
    failure = boot(kernel, GuestOutput(run_dir, None).receive).failure
    assert failure and failure.code == ErrorCode.GUEST_FAILED
    assert {path.name for path in tmp_path.rglob("*")} == {"run", "history.jsonl"}


MALFORMED_REQUESTS = {
    "unknown kind": encode_request(999, arg1=protocol.ROOT_INODE),
    "read without a length": encode_request(RequestKind.READ, arg1=protocol.ROOT_INODE),
    "huge request": protocol.REQUEST_HEADER.pack(RequestKind.SEND, 2**32 - 1, 0, 0, 0, 0),
    "huge message": encode_request(RequestKind.SEND, protocol.MESSAGE_HEADER.pack(1, 2**32 - 1)),
}


@pytest.mark.parametrize("name", MALFORMED_REQUESTS)
def test_malformed_request_ends_the_guest(name: str) -> None:
    kernel = FakeKernel()
    kernel.write(MALFORMED_REQUESTS[name])
    failure = boot(kernel, lambda message: None).failure
    assert failure and failure.code == ErrorCode.GUEST_FAILED


def test_kernel_that_closes_its_socket_and_stays_is_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "SILENCE_LIMIT_S", 1)
    kernel = FakeKernel()
    kernel.call(NUMBERS["close"], 0)
    kernel.call(NUMBERS["futex"], bytes(8), 0, 0)  # FUTEX_WAIT, forever.
    failure = boot(kernel, lambda message: None).failure
    assert failure and "silent" in failure.message
