"""Append the stacks of a node's processes to its log. This runs on the node's host.

Go and Python programs print their stacks only as they die, so the node must be of no further use.
The dump stands between two marker lines, so that it is not mistaken for the node's own output.
"""

from __future__ import annotations

import os
import re
import resource
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from weaklink.harness.base.crash_log_parser import DUMP_BEGINS, DUMP_ENDS, DUMP_PROCESS
from weaklink.harness.drivers.live.disks import tracker_names
from weaklink.harness.drivers.live.platforms.capability_probe import which
from weaklink.harness.drivers.live.platforms.slow_calls import slow_call
from weaklink.harness.drivers.live.processes import process_tree
from weaklink.harness.drivers.live.processes.child_env import child_environment

NODE_TIMEOUT_S = 20.0  # After this long, a node's remaining processes are left out.
PROCESS_TIMEOUT_S = 15.0
POLL_INTERVAL_S = 0.02
_STDOUT = 1
_STDERR = 2
_SHELLS = frozenset({"sh", "dash", "bash", "busybox"})
_GO_BUILD_INFO = b"\xff Go buildinf:"
_JAVA_DUMP_END = b"JNI global ref"  # Only the report of deadlocks and the heap's size follow.
_JAVA_TRAILER_S = 0.3
_GDB_SETTINGS = (
    "set auto-load python-scripts off",
    "set print frame-arguments none",  # Their values may be secrets.
)


@slow_call
def dump_stacks(root_pid: int, log_path: str) -> None:
    """Write the stacks of a process and its descendants to their log. This may end them."""
    deadline = time.monotonic() + NODE_TIMEOUT_S
    pids = process_tree.list_tree(root_pid)
    # A process that ends may take others with it, so those that survive their dump go first.
    aborted = [pid for pid in pids if _prints_stacks_on_abort(pid)]
    surviving = [pid for pid in pids if pid not in aborted]
    _append(log_path, f"\n{DUMP_BEGINS}")
    try:
        for pid in (*surviving, *reversed(aborted)):
            if pid in surviving and time.monotonic() > deadline:
                continue
            try:
                _dump_process(pid, log_path)
            except (OSError, subprocess.TimeoutExpired) as error:
                _append(log_path, f"No stacks of process {pid}: {error}")
    finally:
        _append(log_path, f"\n{DUMP_ENDS}")


@slow_call
def read_core_stack(pid: int, directories: list[str]) -> str:
    """Return the stack in the core file that a process has left in one of `directories`, or "".

    Weaklink does not enable core files, because they can take gigabytes, and contain secrets.
    """
    cores = [Path(directory, name) for directory in directories for name in ("core", f"core.{pid}")]
    for core in filter(Path.is_file, cores):
        with suppress(OSError, subprocess.TimeoutExpired):
            summary = _call_gdb("-c", str(core), "-ex", "info proc mappings").stdout
            program = re.search(r"^ +0x\w+ +0x\w+ +0x\w+ +0x0 +(/.*)", summary, re.MULTILINE)
            if program and f"LWP {pid}]" in summary:  # An earlier process may have left the file.
                return _run_gdb("1", program[1], str(core))  # Thread 1 is the one that crashed.
    return ""


def _dump_process(pid: int, log_path: str) -> None:
    name = Path(f"/proc/{pid}/comm").read_bytes().strip()
    program = Path(f"/proc/{pid}/exe").readlink().name
    if name == tracker_names.TRACKER_NAME or program in _SHELLS:
        return
    _append(log_path, f"\n{DUMP_PROCESS}{pid} ({os.fsdecode(name)})\n")
    is_java = b"/libjvm.so" in Path(f"/proc/{pid}/maps").read_bytes()
    if is_java and _handles(pid, signal.SIGQUIT):
        _dump_with_signal(pid, signal.SIGQUIT, _STDOUT, log_path)
    elif _prints_stacks_on_abort(pid):
        resource.prlimit(pid, resource.RLIMIT_CORE, (0, 0))
        _dump_with_signal(pid, signal.SIGABRT, _STDERR, log_path)
    else:
        # Otherwise the process would resume after gdb, and log its own timeouts amid its stacks.
        os.kill(pid, signal.SIGSTOP)
        _append(log_path, _run_gdb("all", "-p", str(pid)))


def _prints_stacks_on_abort(pid: int) -> bool:
    """Return whether a process runs Go, or Python with its `faulthandler`.

    Go also prints its stacks on SIGQUIT, but many servers take that as a request to shut down.
    """
    with suppress(OSError):
        is_python = Path(f"/proc/{pid}/exe").readlink().name.startswith("python")
        return _handles(pid, signal.SIGABRT) and (is_python or _is_go(pid))
    return False


def _is_go(pid: int) -> bool:
    """Look for Go's build information, which even a stripped program has in its writable data."""
    executable = Path(f"/proc/{pid}/exe")
    path = os.fsencode(executable.readlink())
    with executable.open("rb") as file:
        for line in Path(f"/proc/{pid}/maps").read_bytes().splitlines():
            addresses, permissions, offset = line.split()[:3]
            if line.endswith(path) and permissions.startswith(b"rw"):
                start, end = (int(address, 16) for address in addresses.split(b"-"))
                if _GO_BUILD_INFO in os.pread(file.fileno(), end - start, int(offset, 16)):
                    return True
    return False


def _handles(pid: int, signum: int) -> bool:
    status = Path(f"/proc/{pid}/status").read_bytes()
    mask = int(status.partition(b"\nSigCgt:")[2].split()[0], 16)
    return bool(mask & (1 << (signum - 1)))


def _dump_with_signal(pid: int, signum: int, descriptor: int, log_path: str) -> None:
    """Have a runtime print its stacks to one of its descriptors, and wait until it has finished."""
    output = Path(f"/proc/{pid}/fd/{descriptor}")
    destination = output.readlink()
    # Start scripts often redirect the output to a file. A pipe may still lead to the log.
    is_redirected = output.is_file() and not output.samefile(log_path)
    deadline = time.monotonic() + PROCESS_TIMEOUT_S
    with open(output if is_redirected else log_path, "rb") as file:
        file.seek(0, os.SEEK_END)
        os.kill(pid, signum)
        os.kill(pid, signal.SIGCONT)
        printed = b""
        while process_tree.read_thread_state(pid, pid) not in b"ZX" and time.monotonic() < deadline:
            printed += file.read()
            if _JAVA_DUMP_END in printed:
                time.sleep(_JAVA_TRAILER_S)
                break
            time.sleep(POLL_INTERVAL_S)
        printed += file.read()
    if not printed:
        _append(log_path, f"No stacks arrived. The output of the process goes to {destination}.")
    elif is_redirected:
        _append(log_path, printed.decode(errors="replace"))


def _run_gdb(threads: str, *target: str) -> str:
    """Return the stacks of "all" or one of a target's threads, or the reason why there are none."""
    if which("gdb") is None:
        return "No stacks: install gdb to get those of a native program."
    result = _call_gdb("-ex", f"thread apply {threads} backtrace 40", *target)
    start = result.stdout.find("\nThread ")
    if start < 0:
        return f"No stacks from gdb: {result.stderr.strip()}"
    return result.stdout[start:].partition("\n[Inferior ")[0].strip()


def _call_gdb(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["gdb", "-nx", "-batch", *(f"-iex={setting}" for setting in _GDB_SETTINGS), *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        env=child_environment(),  # Without DEBUGINFOD_URLS, so that gdb downloads nothing.
        timeout=PROCESS_TIMEOUT_S,
        check=False,
    )


def _append(log_path: str, text: str) -> None:
    with open(log_path, "a", encoding="utf-8", errors="replace") as log:
        log.write(f"{text}\n")
