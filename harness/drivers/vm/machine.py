"""Start a guest, and serve its kernel's requests until it powers off."""

from __future__ import annotations

import errno
import os
import re
import signal
import socket
import struct
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import IO, Protocol

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, UserError
from weaklink.harness.base.sizes import format_size
from weaklink.harness.drivers.live.processes.libc import call_libc
from weaklink.harness.drivers.vm import protocol
from weaklink.harness.drivers.vm.inputs import FileServer, FileSource
from weaklink.harness.drivers.vm.protocol import GuestMessage, KernelRequest, RequestKind

INIT_SCRIPT = Path(__file__).with_name("init.py")
LAUNCHER_SCRIPT = Path(__file__).with_name("launcher.py")

# Every guest boots at 2027-01-01 00:00:00 UTC, because the date is an input like any other.
BOOT_DATE: Nanos = 1_798_761_600 * SECOND
# A working guest reports to the host several times in each virtual second.
SILENCE_LIMIT_S = 300
# These take about two minutes of the host's CPU time; see kernel/src/spinning.c.
MAX_INTERRUPTIONS = 2000
MAX_PAYLOAD_BYTES = 1 << 20
CONSOLE_TAIL_BYTES = 1 << 16
CONSOLE_TAIL_LINES = 12
MFD_CLOEXEC = 1
MAX_MEMORY = 1 << 40
MAX_COMMAND_LINE_BYTES = 4096  # COMMAND_LINE_SIZE of User-mode Linux.

_REQUEST_KINDS = frozenset(RequestKind)


class GuestJob(Struct, frozen=True, kw_only=True):
    """Everything that determines a guest's execution, except its kernel and the files it reads.

    Attributes:
        seed: Seeds the guest's entropy and its schedule. It has at most 64 bits.
        memory: The guest's memory, in bytes.
        init: The command line of init.py.
        command: The command that init.py runs. The guest powers off when that exits.
        environment: The command's complete environment.
        cwd: Its working directory.
        time_limit: The virtual time after which the guest counts as hung.
        argument: Any text that the command needs. It reads that from `JOB_PATH`.
    """

    seed: int
    memory: int
    init: tuple[str, ...] = (sys.executable, "-I", "-S", str(INIT_SCRIPT))
    command: tuple[str, ...]
    environment: Mapping[str, str]
    cwd: str
    time_limit: Nanos
    argument: str = ""


class GuestExit(Struct, frozen=True):
    """How a guest ended.

    Attributes:
        failure: Why it did not power off normally, or None if it did.
        interrupted_threads: The distinct names of the threads that the watchdog interrupted in a
            loop without system calls. Such a run may not repeat.
        console: The end of what the kernel, init.py and the job's command printed.
    """

    failure: ErrorInfo | None
    interrupted_threads: tuple[str, ...]
    console: str


class GuestStop(Protocol):
    """Stops the guest's processes, and then supplies the input of an interactive session.

    The guest has no time limits in a session, because the user decides how long that takes.
    """

    @property
    def time(self) -> Nanos:
        """When to stop, on the guest's monotonic clock."""
        ...

    def read_input(self, max_bytes: int) -> bytes:
        """Return what a program reads from the channel. The whole guest waits meanwhile."""
        ...


class _GuestFailedError(Exception):
    """The guest must be ended. The argument completes the sentence "the guest ..."."""


def run_guest(
    kernel: bytes,
    job: GuestJob,
    files: FileSource,
    on_message: Callable[[GuestMessage], None],
    *,
    secret_variables: Mapping[str, str] | None = None,
    stop: GuestStop | None = None,
) -> GuestExit:
    """Boot a guest, run a job in it, and wait until it has ended.

    None of the guest's processes outlives this call, or the thread that makes it.

    Args:
        kernel: The kernel's executable.
        job: What to run.
        files: The guest's root file system.
        on_message: Receives each message from the guest's programs. An exception ends the guest.
        secret_variables: Variables that the job's command reads from `SECRETS_PATH`. They are
            separate from the job, which is saved.
        stop: Stops the job at some time. Until then, it has no effect on the guest.

    Raises:
        UserError: If the job cannot be passed to the kernel.
    """
    check_job(job)
    extra_files = {
        protocol.JOB_PATH: msgspec.json.encode(job),
        protocol.SECRETS_PATH: msgspec.json.encode(secret_variables or {}),
    }
    with ExitStack() as stack:
        console = stack.enter_context(tempfile.TemporaryFile())
        file_server = stack.enter_context(FileServer(files, extra_files))
        session = _RequestLoop(job, file_server, on_message, stop)
        problem = ""
        with _start_kernel(kernel, job, console) as (process, channel):
            try:
                session.serve(channel)
                process.wait(SILENCE_LIMIT_S)
            except _GuestFailedError as error:
                problem = str(error)
            except protocol.MalformedMessageError as error:
                problem = f"sent a malformed message: {error}"
            except (TimeoutError, subprocess.TimeoutExpired):
                problem = f"hung: it was silent for {SILENCE_LIMIT_S} s"
        text = _read_tail(console)
    failure = _describe_failure(job, problem, process.returncode, text)
    return GuestExit(failure, tuple(session.interruptions), text)


class _RequestLoop:
    """Answers the requests of one kernel."""

    def __init__(
        self,
        job: GuestJob,
        files: FileServer,
        on_message: Callable[[GuestMessage], None],
        stop: GuestStop | None,
    ) -> None:
        self.interruptions: Counter[str] = Counter()  # By the name of the thread.
        self._job = job
        self._files = files
        self._on_message = on_message
        self._stop = stop
        self._stop_time = stop.time if stop else protocol.NEVER
        self._decoder = protocol.MessageDecoder()

    def serve(self, channel: socket.socket) -> None:
        """Answer requests until the kernel exits, or raise _GuestFailedError."""
        channel.settimeout(SILENCE_LIMIT_S)
        with channel.makefile("rb") as stream:
            while request := _read_request(stream):
                has_stopped = request.time >= self._stop_time
                if has_stopped:
                    channel.settimeout(None)
                elif request.time > self._job.time_limit:
                    limit = format_duration(self._job.time_limit)
                    raise _GuestFailedError(f"did not finish within {limit} of virtual time")
                if request.kind == RequestKind.SEND:
                    for message in self._decoder.feed(request):
                        self._on_message(message)
                elif request.kind == RequestKind.SPIN:
                    if not has_stopped:
                        self._note_interruption(request.payload.decode(errors="replace"))
                else:
                    with suppress(ConnectionError):  # The next read finds that it has exited.
                        channel.sendall(self._answer(request))

    def _note_interruption(self, thread: str) -> None:
        self.interruptions[thread] += 1
        if self.interruptions.total() >= MAX_INTERRUPTIONS:
            raise _GuestFailedError(
                f"hung: the thread {thread!r} keeps looping without system calls"
            )

    def _answer(self, request: KernelRequest) -> bytes:
        try:
            if request.kind == RequestKind.SETTINGS:
                reply = protocol.STOP_TIME.pack(self._stop_time)
            elif request.kind == RequestKind.RECEIVE:
                reply = self._stop.read_input(request.arg1) if self._stop else b""
            else:
                reply = self._files.answer(request)
        except OSError as error:
            return protocol.REPLY_HEADER.pack(-(error.errno or errno.EIO))
        except struct.error:
            raise _GuestFailedError("sent a malformed request") from None
        return protocol.REPLY_HEADER.pack(len(reply)) + reply


def _read_request(stream: IO[bytes]) -> KernelRequest | None:
    """Return the next request, or None if the kernel has exited."""
    try:
        header = stream.read(protocol.REQUEST_HEADER.size)
        if len(header) < protocol.REQUEST_HEADER.size:
            return None
        kind, length, *fields = protocol.REQUEST_HEADER.unpack(header)
        if length > MAX_PAYLOAD_BYTES or kind not in _REQUEST_KINDS:
            raise _GuestFailedError("sent a malformed request")
        payload = stream.read(length)
    except ConnectionError:
        return None
    time, fingerprint, arg1, arg2 = fields
    is_complete = len(payload) == length
    return KernelRequest(kind, time, fingerprint, arg1, arg2, payload) if is_complete else None


@contextmanager
def _start_kernel(
    kernel: bytes, job: GuestJob, console: IO[bytes]
) -> Iterator[tuple[subprocess.Popen[bytes], socket.socket]]:
    """Yield the kernel's process and the socket to it, and kill the process afterwards."""
    with ExitStack() as stack:
        cpu = stack.enter_context(_claim_cpu())
        channel, guest_end = socket.socketpair()
        stack.enter_context(channel)
        descriptor = call_libc("memfd_create", b"weaklink-kernel", MFD_CLOEXEC)
        with guest_end, open(descriptor, "wb") as executable:
            executable.write(kernel)
            executable.flush()
            launcher = [sys.executable, "-I", "-S", str(LAUNCHER_SCRIPT)]
            settings = map(str, (os.getpid(), cpu, executable.fileno()))
            process = subprocess.Popen(
                [*launcher, *settings, *_list_kernel_arguments(job)],
                stdin=guest_end.fileno(),
                stdout=console,
                stderr=console,
                pass_fds=[executable.fileno()],
                start_new_session=True,
            )
        stack.callback(process.wait)
        stack.callback(_kill_group, process.pid)
        yield process, channel


def _kill_group(leader: int) -> None:
    """Kill the kernel and all its processes, which the filter keeps from leaving their group."""
    with suppress(ProcessLookupError):
        os.killpg(leader, signal.SIGKILL)


def check_job(job: GuestJob) -> None:
    """Raise UserError unless each value of a job stays one argument of the kernel."""
    if not 0 <= job.seed < 2**64:
        raise UserError(f"the guest's seed must have at most 64 bits, but is {job.seed}")
    if not 0 < job.memory <= MAX_MEMORY:
        raise UserError(f"a guest can have at most {format_size(MAX_MEMORY)} of memory")
    if not job.init:
        raise UserError("the guest has no first process")
    for text in (*job.init, job.environment.get("LD_LIBRARY_PATH", "")):
        if '"' in text or not text.isprintable():
            raise UserError(
                f"the guest's kernel cannot take quotes or control characters: {text[:200]!r}"
            )
    if len(" ".join(_list_kernel_arguments(job)).encode()) >= MAX_COMMAND_LINE_BYTES:
        raise UserError(
            f"the guest's kernel takes {MAX_COMMAND_LINE_BYTES:,} bytes of arguments, which is too "
            "few for LD_LIBRARY_PATH and the paths of Python and Weaklink"
        )


def _list_kernel_arguments(job: GuestJob) -> list[str]:
    program, *arguments = job.init
    library_path = job.environment.get("LD_LIBRARY_PATH")
    return [
        f"seed={job.seed}",
        f"mem={job.memory}",
        "seccomp=on",
        "time-travel=inf-cpu",
        f"time-travel-start={BOOT_DATE}",
        "root=inputfs",
        "rootfstype=inputfs",
        "stderr=1",
        "console=stderr",
        "quiet",
        *([f'LD_LIBRARY_PATH="{library_path}"'] if library_path else []),
        f'init="{program}"',
        "--",
        *(f'"{argument}"' for argument in arguments),
    ]


@contextmanager
def _claim_cpu() -> Iterator[int]:
    """Yield a CPU that has the fewest guests of this machine, and count this guest meanwhile.

    A claim is the name of an abstract socket, so it ends with its process.
    """
    cpus = sorted(os.sched_getaffinity(0))
    with socket.socket(socket.AF_UNIX) as claim:
        for attempt in count():
            slot, index = divmod(attempt, len(cpus))
            try:
                claim.bind(f"\0weaklink-guest-{cpus[index]}-{slot}")
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    continue
            yield cpus[index]
            return


def _read_tail(file: IO[bytes]) -> str:
    size = file.seek(0, os.SEEK_END)
    file.seek(max(0, size - CONSOLE_TAIL_BYTES))
    return file.read().decode(errors="replace")


def _describe_failure(job: GuestJob, problem: str, status: int, console: str) -> ErrorInfo | None:
    """Return why the guest failed, given the host's `problem` with it and its exit `status`."""
    panic = re.search(r"Kernel panic - not syncing: (.*)", console)
    if panic and panic[1].startswith("Out of memory"):
        return ErrorInfo(
            ErrorCode.GUEST_FAILED,
            f"the guest ran out of memory: it has {format_size(job.memory)} for the nodes and "
            "their files",
            {"hint": "Increase `driver_options.guest_memory`."},
        )
    if panic and not problem:
        problem = f"panicked: {panic[1].strip()}"
    elif status and not problem:
        ending = f"was killed by signal {-status}" if status < 0 else f"exited with status {status}"
        problem = f"ended early: its kernel {ending}"
    if not problem:
        return None
    return describe_guest_failure(problem, console.partition("kmsg_dump:")[0])


def describe_guest_failure(problem: str, console: str) -> ErrorInfo:
    """Return the error "the guest PROBLEM", with the last lines of its console."""
    output = "\n".join(console.splitlines()[-CONSOLE_TAIL_LINES:])
    return ErrorInfo(ErrorCode.GUEST_FAILED, f"the guest {problem}", {"output": output})
