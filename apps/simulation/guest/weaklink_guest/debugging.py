"""Run pdb in a simulated program, on Weaklink's terminal.

Simulated time does not advance at the prompt, so nothing times out. A program stops at
`breakpoint()`, or wherever it is blocked at the time given to `weaklink replay --debug`. The user
can then inspect the frames and variables of all its threads and asyncio tasks, and switch to the
other processes of its host.
"""

import ctypes
import os
import pdb
import signal
import sys

from weaklink_guest import channel, import_hooks, stacks, threads

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import FrameType, TracebackType

PR_SET_PDEATHSIG = 1
PR_GET_PDEATHSIG = 2
CLEAR_LINE = "\r\x1b[K\x1b[?25h"  # Erases a progress bar, and shows the cursor again.

_debugger: "GuestDebugger | None" = None


class GuestDebugger(pdb.Pdb):
    """A pdb that can switch between threads, asyncio tasks and processes."""

    def __init__(self, terminal: str) -> None:
        self._output = open(terminal, "w")
        super().__init__(stdout=self._output, skip=["weaklink_guest*"], nosigint=True)
        self.use_rawinput = True
        self._terminal = terminal
        # The stack of the suspended thread or task that is being inspected.
        self._selected_frames: list[FrameType] | None = None

    def inspect_threads(self) -> None:
        """List the threads, and open a prompt at the point where the program is blocked."""
        self.reset()
        threads.on_resume = self._trace_current_thread
        processes = _list_processes()
        if len(processes) > 1:
            self.message(f"{CLEAR_LINE}Type `processes PID` to switch to another process:")
            self._print_processes(processes)
        self.message(
            f"{CLEAR_LINE}{_get_process_label()} is paused. Type `c` to continue, or `threads N` "
            "to inspect a thread:"
        )
        self.do_threads("")
        self._selected_frames = stacks.collect_stacks()[-1][1]
        self.botframe = sys._getframe()  # pdb's `c` runs until this frame returns.
        while self.botframe.f_back:
            self.botframe = self.botframe.f_back
        self.interaction(self._selected_frames[-1], None)
        self._selected_frames = None

    def do_threads(self, number: str) -> None:
        """Usage: threads [number].

        Without a number, list the threads and asyncio tasks that run the program's own code. With a
        number, switch the debugger to that thread or task.
        """
        listed = stacks.collect_stacks()
        if not number:
            for i, (name, frames) in enumerate(listed, 1):
                self.message(f"  {i} {name}: {stacks.format_location(frames)}")
        elif number.isdigit() and 0 < int(number) <= len(listed):
            previous = self._selected_frames
            self._selected_frames = listed[int(number) - 1][1]
            self.setup(self._selected_frames[-1], None)
            self._selected_frames = previous
            self.print_stack_entry(self.stack[self.curindex])
        else:
            self.error(f"expected a number from 1 to {len(listed)}")

    def do_processes(self, pid: str) -> bool:
        """Usage: processes [pid].

        Without a PID, list the Python processes of this node. With a PID, switch the debugger to
        that process. Breakpoints belong to the process in which they were set.
        """
        processes = _list_processes()
        pids = [str(process[0]) for process in processes]
        if not pid:
            self._print_processes(processes)
        elif pid not in pids:
            self.error(f"expected one of the PIDs {', '.join(pids)}")
        elif int(pid) != channel.sim_pid and channel.request("switch process", int(pid)):
            self.set_continue()
            return True
        else:
            self.print_stack_entry(self.stack[self.curindex])
        return False

    def _print_processes(self, processes: "list[tuple[int, int, str]]") -> None:
        for pid, parent_pid, description in processes:
            marker = "*" if pid == channel.sim_pid else " "
            parent = f", child of {parent_pid}" if parent_pid else ""
            self.message(f"{marker} pid {pid} {description}{parent}")

    def get_stack(
        self, frame: "FrameType | None", traceback: "TracebackType | None"
    ) -> "tuple[list[tuple[FrameType, int]], int]":
        """Return the stack for pdb to show, and the index of its current frame.

        This is the stack of the thread that the user selected, or else the current stack without
        the frames of `weaklink_guest`.
        """
        if self._selected_frames:
            selected = [(entry, entry.f_lineno) for entry in self._selected_frames]
            return selected, stacks.innermost_program_frame(self._selected_frames)

        full_stack, _ = super().get_stack(frame, traceback)
        stack = [(entry, line) for entry, line in full_stack if not stacks.is_guest_frame(entry)]
        return stack, len(stack) - 1

    def set_trace(self, frame: "FrameType | None" = None) -> None:
        """Stop at the next line of `frame`, and also trace other threads as they resume."""
        threads.on_resume = self._trace_current_thread
        self.message(CLEAR_LINE)
        super().set_trace(frame)

    def set_continue(self) -> None:
        """Continue, and stop tracing resumed threads if no breakpoints are set."""
        super().set_continue()
        if not self.breaks:
            threads.on_resume = None

    def forget(self) -> None:
        """Release the inspected frame's variables.

        pdb would keep them until its next stop. That delays finalizers, such as the one that
        closes the socket of an HTTP response, and so changes the run.
        """
        super().forget()
        if "curframe_locals" in vars(self):  # A read-only property since Python 3.14.
            self.curframe_locals = {}

    def set_quit(self) -> None:
        """Abort the whole simulation."""
        channel.request("quit")

    trace_dispatch = import_hooks.without_preemption(pdb.Pdb.trace_dispatch)

    def cmdloop(self, intro: object = None) -> None:
        """Run the prompt with the terminal as descriptors 0 and 1, which line editing requires."""
        channel.request("terminal")  # Suspends the turn timeout, also at a later breakpoint.
        self.prompt = f"({_get_process_label()}) "  # A forked child inherits this object.
        saved_streams = sys.stdin, sys.stdout
        saved_fds = [os.dup(0), os.dup(1)]
        fd = os.open(self._terminal, os.O_RDWR | os.O_NOCTTY)
        for std_fd in (0, 1):
            channel._dup2(fd, std_fd)
        os.close(fd)
        sys.stdin = open(0, closefd=False)
        sys.stdout = open(1, "w", closefd=False)

        # Do not outlive Weaklink at the prompt. Afterwards, a child may outlive its parent again.
        prctl = ctypes.CDLL(None).prctl
        saved_signal = ctypes.c_int()
        prctl(PR_GET_PDEATHSIG, ctypes.byref(saved_signal))
        prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        try:
            super().cmdloop(intro)
        finally:
            prctl(PR_SET_PDEATHSIG, saved_signal.value)
            sys.stdin, sys.stdout = saved_streams
            for std_fd in (0, 1):
                channel._dup2(saved_fds[std_fd], std_fd)
                os.close(saved_fds[std_fd])

    def _trace_current_thread(self) -> None:
        """Enable tracing in a thread that resumes, so that it also stops at breakpoints."""
        if sys.gettrace() is None:
            frame: FrameType | None = sys._getframe(1)
            while frame is not None:
                if not stacks.is_guest_frame(frame):
                    frame.f_trace = self.trace_dispatch
                frame = frame.f_back
            sys.settrace(self.trace_dispatch)


def _get_process_label() -> str:
    """Return the host's name, followed by the PID if this is a child process."""
    host = channel.settings["host"]
    return f"{host} pid {channel.sim_pid}" if channel.settings["parent"] else host


def _list_processes() -> "list[tuple[int, int, str]]":
    """Return the PID, the parent's PID and a description of each Python process of this host."""
    stacks.report_process()
    processes: list[tuple[int, int, str]] = channel.request("list processes")
    return processes


def get_debugger() -> "GuestDebugger | None":
    """Return this process's pdb instance, or warn and return None if there is no terminal."""
    global _debugger
    terminal = channel.request("terminal")
    if not terminal:
        message = "breakpoint() was ignored, because this run has no terminal"
        print(message, file=sys.stderr, flush=True)  # noqa: T201
        channel.add_note(message)
        return None
    _debugger = _debugger or GuestDebugger(terminal)
    return _debugger
