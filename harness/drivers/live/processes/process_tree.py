"""Find, stop, resume and kill a process together with all its descendants.

Signaling a process group is not enough: some programs, such as PostgreSQL, start children in new
sessions, and children may outlive their parents. Instead, the process table is scanned repeatedly
until every process in the tree is in the desired state.

A process belongs to the tree if its parent does, if another process in its session does, or if it
has the tree's *mark*. The mark is a unique string that descendants inherit in three forms: as an
environment variable, as the name of an open memfd, and as the number in their soft RLIMIT_RSS.
A daemon leaves its parent and session, and may replace its environment and close its files, but it
has no reason to change a limit that Linux ignores. The limit needs no privileges, and unlike an
adoption by a subreaper, it says which node of which run a process belongs to. The other forms cover
a process that has no limit yet, or cannot get one; see limit_mark.py. Without /proc, as on macOS,
only the variable is visible.

A node's tracker is never stopped, because a thread that waits for its answer could not stop.

The reaper imports this module, so it uses only a few standard library modules.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Collection, Container, Iterable, Iterator

from weaklink.harness.drivers.live.disks.tracker_names import TRACKER_NAME
from weaklink.harness.drivers.live.processes.shared_memory import mapped_segments

MARK_VARIABLE = "WEAKLINK_NODE"  # The environment variable that holds the mark.
STOP_TIMEOUT_S = 5.0  # Also applies to resuming.
# Generous, because a process that is blocked on a slow disk cannot exit until its I/O completes.
KILL_TIMEOUT_S = 60.0
POLL_INTERVAL_S = 0.001
# In bytes. The limit of a mark is above any real one, and fits a signed 64-bit integer.
MIN_MARK_LIMIT = 2**62
MARK_LIMIT_COUNT = 2**61 - 1  # A prime, so that each character of the mark changes the remainder.

TreeRoot = tuple[int, str]  # (pid, mark) of the process that was started
NO_PID = -1  # The pid of a root whose processes are identified only by their mark.


class ProcessTableEntry:
    """A row of the operating system's process table.

    `state` is its one-letter state in /proc, where "T" and "t" mean stopped. `ps_command` is the
    command line and the environment, if the row is from `ps`. `start_time` is in clock ticks since
    the boot, and `rss_limit` is its soft RLIMIT_RSS. Both are 0 if they are unknown.
    """

    __slots__ = ("is_stopped", "parent", "pid", "ps_command", "rss_limit", "session", "start_time")

    def __init__(
        self,
        pid: int,
        parent: int,
        session: int,
        state: str,
        ps_command: bytes = b"",
        start_time: int = 0,
        rss_limit: int = 0,
    ) -> None:
        self.pid = pid
        self.parent = parent
        self.session = session
        self.is_stopped = state in "Tt"
        self.ps_command = ps_command
        self.start_time = start_time
        self.rss_limit = rss_limit


def list_tree(pid: int) -> list[int]:
    """Return the pids of a process, its descendants, and the other members of their sessions."""
    return list(_TreeScanner([(pid, "")]).scan())


def measure_cpu_use(pid: int) -> tuple[int, int]:
    """Return the nanoseconds for which the threads of a tree have run, and waited for a CPU.

    Only Linux reports these. Elsewhere, both are 0.
    """
    run_time = 0
    wait_time = 0
    for member in list_tree(pid):
        for thread in _list_threads(member):
            if columns := _read_proc_file(f"/proc/{member}/task/{thread}/schedstat").split():
                run_time += int(columns[0])
                wait_time += int(columns[1])
    return run_time, wait_time


def stop_trees(roots: Collection[TreeRoot]) -> None:
    """Stop these process trees with SIGSTOP, and wait until all their threads have stopped.

    Raises:
        TimeoutError: If a process does not stop, or a root has exited. All processes are then
            resumed.
    """
    try:
        if not {pid for pid, _ in roots} <= _stop_all(_TreeScanner(roots)).keys():
            raise TimeoutError
    except TimeoutError:
        resume_trees(roots)
        raise


def freeze_trees(roots: Collection[TreeRoot]) -> None:
    """Keep these process trees from executing anything more, before they are killed.

    Unlike `stop_trees`, this does not wait for a thread that is blocked, as on a slow disk. Each
    thread gets its own SIGSTOP instead, on which it acts before it returns from the kernel.
    """
    _freeze_all(_TreeScanner(roots))


def freeze_process(pid: int) -> None:
    """Send SIGSTOP to a process and to each of its threads, whose slow syncs then never finish."""
    from weaklink.harness.drivers.live.processes import libc

    if _read_proc_file(f"/proc/{pid}/comm").strip() == TRACKER_NAME:
        return
    _send_signal(signal.SIGSTOP, [pid])
    if os.uname().machine in libc.TKILL_BY_ARCH:
        for thread in _list_threads(pid):
            with contextlib.suppress(OSError):  # It has just exited.
                libc.signal_thread(thread, signal.SIGSTOP)


def _freeze_all(scanner: _TreeScanner) -> None:
    frozen: set[int] = set()
    while pids := scanner.scan().keys() - frozen:
        frozen |= pids
        for pid in pids:
            freeze_process(pid)


def resume_trees(roots: Collection[TreeRoot]) -> None:
    """Resume all stopped processes in these trees, or raise TimeoutError."""
    scanner = _TreeScanner(roots)
    deadline = time.monotonic() + STOP_TIMEOUT_S
    while stopped := [process.pid for process in scanner.scan().values() if process.is_stopped]:
        _send_signal(signal.SIGCONT, stopped)
        _wait_or_time_out(deadline)


def kill_trees(roots: Collection[TreeRoot], excluded_session: int | None = None) -> set[str]:
    """Kill the processes in `roots` and all their descendants, and wait until they are gone.

    Args:
        roots: A `(pid, marker)` pair for each tree. The marker is a unique string that descendants
            inherit, which identifies them even if they become daemons.
        excluded_session: A Unix session whose processes are never killed. This is the controller's
            session, which may include the user's shell. It must be excluded because the controller
            briefly holds a marker while it starts a process.

    Returns:
        The shared memory segments that the processes had mapped.

    Raises:
        TimeoutError: If a process does not end.
    """
    scanner = _TreeScanner(roots, excluded_session)
    deadline = time.monotonic() + KILL_TIMEOUT_S
    # Freeze first, or orphaned children might be missed. Waiting until all threads have stopped
    # would let a sync finish, which a power failure must interrupt.
    _freeze_all(scanner)
    alive = scanner.scan()
    segments = mapped_segments(alive)
    while alive:
        _send_signal(signal.SIGKILL, alive)
        _wait_or_time_out(deadline)
        alive = scanner.scan()
    return segments


def may_belong_to_child(pid: int, port: int) -> bool:
    """Return whether a process has children, and has not itself connected from a TCP port."""
    with contextlib.suppress(OSError):  # Reading the table of sockets takes much longer.
        paths = [
            f"/proc/{pid}/task/{thread}/children" for thread in os.listdir(f"/proc/{pid}/task")
        ]
        if os.path.exists(paths[0]) and not any(map(_read_proc_file, paths)):
            return False
    sockets = _find_sockets(pid, port)
    return bool(sockets) and sockets.isdisjoint(_list_open_files(pid))


def kill_connection_owner(root: TreeRoot, port: int) -> int | None:
    """Kill the process in a tree that has connected from a TCP port, and return its pid, if any.

    A child that has only inherited the socket is not its owner.
    """
    root_pid, _ = root
    sockets = _find_sockets(root_pid, port)
    holders = {
        pid: process.parent
        for pid, process in _TreeScanner([root]).scan().items()
        if not sockets.isdisjoint(_list_open_files(pid))
    }
    owner = next((pid for pid, parent in holders.items() if parent not in holders), None)
    _send_signal(signal.SIGKILL, [owner] if owner else [])
    return owner


def _find_sockets(pid: int, port: int) -> set[bytes]:
    """Return the file names of the open sockets with a local port, in a process's network."""
    port_suffix = b":%04X" % port
    sockets = set()
    for name in ("tcp", "tcp6"):
        for line in _read_proc_file(f"/proc/{pid}/net/{name}").splitlines()[1:]:
            columns = line.split()
            local_address = columns[1]
            inode = columns[9]
            if local_address.endswith(port_suffix) and inode != b"0":
                sockets.add(b"socket:[%b]" % inode)
    return sockets


def has_marked_process(session: int, roots: Collection[TreeRoot]) -> bool:
    """Return whether a process in a Unix session has inherited the marker of one of `roots`.

    Each root is a `(pid, marker)` pair, where the marker is a unique string.
    """
    scanner = _TreeScanner(roots)
    table = _read_process_table()
    return any(entry.session == session and scanner.is_marked(entry) for entry in table.values())


def _stop_all(scanner: _TreeScanner) -> dict[int, ProcessTableEntry]:
    """Stop all processes that the scanner finds, and return them by pid.

    Parents are stopped before their children, because a parent in vfork cannot stop until its child
    has called exec. During a scan, a process may fork and then stop, so that its child is missed.
    Two consecutive scans must therefore find the same processes, all stopped.

    Raises:
        TimeoutError: After `STOP_TIMEOUT_S` seconds.
    """
    deadline = time.monotonic() + STOP_TIMEOUT_S
    previous_pids: set[int] | None = None
    while True:
        processes = scanner.scan()
        running = {
            pid
            for pid, process in processes.items()
            if not (process.is_stopped and _all_threads_stopped(pid))
            and _read_proc_file(f"/proc/{pid}/comm").strip() != TRACKER_NAME
        }
        if not running and processes.keys() == previous_pids:
            return processes

        _send_signal(
            signal.SIGSTOP, [pid for pid in running if processes[pid].parent not in running]
        )
        previous_pids = None if running else set(processes)
        if running:
            _wait_or_time_out(deadline)


def encode_as_limit(mark: str) -> int:
    """Return the soft RLIMIT_RSS that stands for a mark."""
    return MIN_MARK_LIMIT + int.from_bytes(mark.encode()) % MARK_LIMIT_COUNT


@contextlib.contextmanager
def open_mark(mark: str) -> Iterator[tuple[int, ...]]:
    """Open an in-memory file named after `mark`, for a child process to inherit.

    The open file identifies the child's descendants, even those that become daemons.

    Yields:
        The file descriptors to give to Popen's `pass_fds`; none on platforms without memfd.
    """
    from weaklink.harness.drivers.live.processes import libc

    if not hasattr(libc.LIBC, "memfd_create"):
        yield ()
        return
    fd = libc.call_libc("memfd_create", f"{MARK_VARIABLE}={mark}".encode(), 1)  # MFD_CLOEXEC
    try:
        yield (fd,)
    finally:
        os.close(fd)


class _TreeScanner:
    """Finds the processes that belong to the given trees.

    A process remains a member even if its parent exits. Unrelated processes are remembered and
    skipped in later scans, because a machine may have thousands.

    Processes whose session ID is `excluded_session` are ignored.
    """

    def __init__(self, roots: Collection[TreeRoot], excluded_session: int | None = None) -> None:
        self._excluded_session = excluded_session
        self._marks = [f"{MARK_VARIABLE}={mark}".encode() for _, mark in roots if mark]
        self._limits = {encode_as_limit(mark) for _, mark in roots if mark}
        self._root_pids = [pid for pid, _ in roots]
        self._member_ids = {pid for pid, _ in roots}  # Both pids and session IDs.
        self._unrelated_pids = {os.getpid()}

    def scan(self) -> dict[int, ProcessTableEntry]:
        """Return the root processes and all their descendants that are still alive, by pid."""
        table = _read_process_table(self._unrelated_pids)
        table = {
            pid: entry for pid, entry in table.items() if entry.session != self._excluded_session
        }

        earliest = self._find_earliest_start(table)
        self._member_ids.update(
            pid
            for pid, entry in table.items()
            if pid not in self._member_ids
            and entry.start_time >= earliest
            and self.is_marked(entry)
        )

        # Add the children and sessions of the members, until there are no more.
        members: dict[int, ProcessTableEntry] = {}
        while relatives := [
            process
            for process in table.values()
            if not self._member_ids.isdisjoint((process.pid, process.parent, process.session))
        ]:
            for process in relatives:
                members[process.pid] = table.pop(process.pid)
                self._member_ids |= {process.pid, process.session}
        self._unrelated_pids |= table.keys()
        return members

    def _find_earliest_start(self, table: dict[int, ProcessTableEntry]) -> int:
        """Return a time before which no member started. Looking for a mark is slow."""
        if not all(pid in table and self.is_marked(table[pid]) for pid in self._root_pids):
            return 0  # A root has exited, and another process may have its pid.
        return min((table[pid].start_time for pid in self._root_pids), default=0)

    def is_marked(self, process: ProcessTableEntry) -> bool:
        """Return whether a process has inherited the unique marker of one of the root processes.

        The marker is looked for in its limits, its environment and the names of its open files.
        """
        if not self._marks:
            return False
        if process.rss_limit in self._limits:
            return True
        environ = process.ps_command or _read_proc_file(f"/proc/{process.pid}/environ")
        if any(mark in environ for mark in self._marks):
            return True
        return any(mark in file for file in _list_open_files(process.pid) for mark in self._marks)


def _list_threads(pid: int) -> list[int]:
    try:
        return [int(name) for name in os.listdir(f"/proc/{pid}/task")]
    except OSError:
        return []


def _all_threads_stopped(pid: int) -> bool:
    """Return whether all threads have stopped. The main thread may stop before the others."""
    states = (read_thread_state(pid, thread) for thread in _list_threads(pid))
    return all(state in b"TtZX" for state in states)  # Stopped, traced, zombie or dead.


def read_thread_state(pid: int, tid: int) -> bytes:
    """Return the one-letter state of a thread in /proc, which is "X" if it no longer exists."""
    return _read_proc_file(f"/proc/{pid}/task/{tid}/stat").rpartition(b") ")[2][:1] or b"X"


def _read_process_table(excluded: Container[int] = ()) -> dict[int, ProcessTableEntry]:
    """Return all live processes by pid, except the `excluded` pids."""
    if not os.path.exists("/proc/self/stat"):
        return {
            pid: process for pid, process in _read_table_from_ps().items() if pid not in excluded
        }
    pids = [int(name) for name in os.listdir("/proc") if name.isdigit()]
    processes = {pid: _read_process_entry(pid) for pid in pids if pid not in excluded}
    return {pid: process for pid, process in processes.items() if process is not None}


def _read_process_entry(pid: int) -> ProcessTableEntry | None:
    """Read a process's entry from /proc. Return None if the process has exited."""
    fields = _read_proc_file(f"/proc/{pid}/stat").rpartition(b") ")[2].decode().split()
    if not fields or fields[0] in "ZX":  # The states "zombie" and "dead".
        return None
    state, parent_pid, _, session_id = fields[:4]
    return ProcessTableEntry(
        pid,
        int(parent_pid),
        int(session_id),
        state,
        start_time=int(fields[19]),
        rss_limit=int(fields[22]),
    )


def _read_table_from_ps() -> dict[int, ProcessTableEntry]:
    import subprocess

    command = ["/bin/ps", "axeww", "-o", "pid=,ppid=,state=,command="]
    table = {}
    # Ctrl-C must not end `ps`, which the cleanup needs.
    for line in subprocess.check_output(command, env={}, start_new_session=True).splitlines():
        with contextlib.suppress(OSError, ValueError):  # The process has exited.
            pid, parent, state, text = line.split(None, 3)
            if int(pid) and state[0] not in b"ZX":
                session = os.getsid(int(pid))  # The `ps` of macOS does not print it.
                table[int(pid)] = ProcessTableEntry(
                    int(pid), int(parent), session, chr(state[0]), text
                )
    return table


def _read_proc_file(path: str) -> bytes:
    """Read a file in /proc. Return b"" if the process has exited or belongs to another user."""
    try:
        with open(path, "rb", 0) as file:
            return file.read()
    except OSError:
        return b""


def _list_open_files(pid: int) -> Iterator[bytes]:
    """Yield the paths of a process's open files, or nothing if they cannot be read."""
    with contextlib.suppress(OSError):
        for fd in os.listdir(f"/proc/{pid}/fd"):
            with contextlib.suppress(OSError):  # The file was just closed.
                yield os.readlink(f"/proc/{pid}/fd/{fd}".encode())


def _send_signal(signum: int, pids: Iterable[int]) -> None:
    for pid in pids:
        try:
            os.kill(pid, signum)
        except OSError:  # The process has just exited.
            continue


def _wait_or_time_out(deadline: float) -> None:
    """Sleep for one poll interval, or raise TimeoutError if the monotonic `deadline` has passed."""
    if time.monotonic() > deadline:
        raise TimeoutError
    time.sleep(POLL_INTERVAL_S)
