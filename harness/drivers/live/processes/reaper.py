"""The reaper: a process that kills all nodes and proxies when their controller dies.

It reads instructions from a pipe whose write end only the controller holds:

    ?MARK        kill every process with this mark; sent before such a process is started
    +PID MARK    kill this process and its descendants; replaces ?MARK
    -PID         cancel that
    ^PID         kill this process, which has no mark until it calls exec; `^` alone cancels that,
                 and `^-1` says that such a process is about to be started
    !COMMAND     run this command (a JSON list); the last one runs first
    ~COMMAND     cancel that
    =SEGMENT     this shared memory existed before the run: never remove it
    *SEGMENT     a killed process had this shared memory mapped: remove it

Its arguments are the controller's pid and session ID. `--shared-memory` enables the removal of
shared memory.

It executes the instructions when the pipe closes, which happens however the controller exits. It
must start within a few milliseconds, so it is run by path and imports very little.
"""

from __future__ import annotations

import os
import select
import signal
import sys

PARENT_POLL_INTERVAL_S = 0.5
COMMAND_TIMEOUT_S = 5


def main() -> None:
    """Wait for the controller to exit, and then clean up after it."""
    for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(signum, signal.SIG_IGN)
    # Import now, also what `kill_trees` needs: the files may be gone when the controller exits.
    from weaklink.harness.drivers.live.processes import process_tree, shared_memory

    controller_pid, session, *flags = sys.argv[1:]
    cleanup = read_until_controller_exits(int(controller_pid))

    def kill(roots: list[process_tree.TreeRoot]) -> set[str]:
        try:
            return process_tree.kill_trees(roots, int(session))
        except TimeoutError:
            return set()  # Nothing more can be done about a process that survives SIGKILL.

    marked = [(process_tree.NO_PID, mark) for mark in cleanup.marks]
    # A child that the controller was starting may still be in the controller's session, where
    # nothing is killed. It holds the pipe open until it has left that session.
    has_late_child = not cleanup.is_pipe_closed and (
        bool(cleanup.starting) or process_tree.has_marked_process(int(session), marked)
    )

    cleanup.mapped |= kill([*cleanup.roots.items(), *cleanup.starting, *marked])
    if "--shared-memory" in flags and (leaked := cleanup.mapped - cleanup.preexisting):
        shared_memory.remove_segments(leaked)
    if cleanup.commands:
        run_cleanup_commands(cleanup.commands[::-1])

    if has_late_child:
        late = PendingCleanup()
        for line in sys.stdin.buffer.read().splitlines():
            late.apply(line)
        kill([*late.starting, *marked])


class PendingCleanup:
    """What the controller has asked the reaper to clean up."""

    def __init__(self) -> None:
        self.roots: dict[int, str] = {}  # marks, by pid
        self.marks: set[str] = set()  # of processes whose pids are unknown
        self.starting: list[tuple[int, str]] = []  # at most one process, without a mark
        self.is_pipe_closed = False
        self.commands: list[bytes] = []
        self.preexisting: set[str] = set()
        self.mapped: set[str] = set()

    def apply(self, line: bytes) -> None:
        """Update the list of things to clean up with one instruction from the controller.

        The first byte of `line` selects the action, and the rest is its argument. For example, "+"
        registers a process to kill, "-" unregisters a process, and "!" registers a command to run.
        Other instructions concern shared memory segments, or cancel a command.
        """
        kind = line[:1]
        argument = line[1:]
        if kind == b"?":
            self.marks.add(argument.decode())
        elif kind == b"+":
            pid, mark = argument.decode().split(" ")
            self.roots[int(pid)] = mark
            self.marks.discard(mark)
        elif kind == b"^":
            self.starting = [(int(argument), "")] if argument else []
        elif kind == b"-":
            self.roots.pop(int(argument), None)
        elif kind == b"!":
            self.commands.append(argument)
        elif kind == b"=":
            self.preexisting.add(argument.decode())
        elif kind == b"*":
            self.mapped.add(argument.decode())
        elif argument in self.commands:
            self.commands.remove(argument)


def read_until_controller_exits(controller_pid: int) -> PendingCleanup:
    """Read cleanup instructions from stdin until the controller exits, and return them."""
    cleanup = PendingCleanup()
    partial_line = b""
    while True:
        # A fork of the controller could hold the pipe open, so check the parent pid too. Any input
        # that the controller wrote before it died is still read.
        orphaned = os.getppid() != controller_pid
        readable, _, _ = select.select([0], [], [], 0 if orphaned else PARENT_POLL_INTERVAL_S)
        if not readable:
            if orphaned:
                return cleanup
            continue
        data = os.read(0, 4096)
        if not data:
            cleanup.is_pipe_closed = True
            return cleanup
        *lines, partial_line = (partial_line + data).split(b"\n")
        for line in lines:
            cleanup.apply(line)


def run_cleanup_commands(commands: list[bytes]) -> None:
    """Run JSON-encoded commands in order, ignoring failures."""
    import json  # Imported late, because most reapers never need them.
    import subprocess

    for command in commands:
        try:
            subprocess.run(
                json.loads(command),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                timeout=COMMAND_TIMEOUT_S,
                check=False,
            )
        except (OSError, subprocess.SubprocessError):
            continue


if __name__ == "__main__":
    main()
