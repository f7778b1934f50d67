"""Run pdb in a simulated program, on Weaklink's terminal.

Simulated time does not advance at the prompt, so nothing times out. A program stops at
`breakpoint()`, or wherever it is blocked at the time given to `weaklink replay --debug`. The user
can then inspect the frames and variables of all its threads and asyncio tasks.
"""

import ctypes
import gc
import os
import pdb
import signal
import sys
import threading

from weaklink_guest import channel, import_hooks, threads

TYPE_CHECKING = False
if TYPE_CHECKING:
    from asyncio import Task
    from types import FrameType, TracebackType
    from typing import Any

GUEST_PACKAGE_DIR = os.path.dirname(__file__)
STDLIB_PREFIXES = os.path.dirname(os.__file__), "<"
PR_SET_PDEATHSIG = 1
CLEAR_LINE = "\r\x1b[K\x1b[?25h"  # Erases a progress bar, and shows the cursor again.
AWAITED_ATTR_BY_FRAME_ATTR = {
    "cr_frame": "cr_await",
    "gi_frame": "gi_yieldfrom",
    "ag_frame": "ag_await",
}

_debugger: "GuestDebugger | None" = None


def _is_guest_frame(frame: "FrameType") -> bool:
    """Return whether a stack frame belongs to Weaklink's `weaklink_guest` package."""
    return os.path.dirname(frame.f_code.co_filename) == GUEST_PACKAGE_DIR


def _is_program_frame(frame: "FrameType") -> bool:
    """Return whether a stack frame is outside the standard library and installed packages."""
    file = frame.f_code.co_filename
    return not file.startswith(STDLIB_PREFIXES) and "-packages" + os.sep not in file


def _thread_frames(frame: "FrameType | None") -> "list[FrameType]":
    """Return the call stack that ends at `frame`, outermost first.

    Frames of `weaklink_guest` and of the debugger are omitted.
    """
    frames: list[FrameType] = []
    while frame is not None:
        if frame.f_globals.get("__name__") in ("bdb", __name__):
            frames.clear()
        elif not _is_guest_frame(frame):
            frames.insert(0, frame)
        frame = frame.f_back
    return frames


def _task_frames(task: "Task[Any]") -> "list[FrameType]":
    """Return the frames of a suspended asyncio task, outermost first."""
    frames: list[FrameType] = []
    awaitable: object = task.get_coro()
    while awaitable is not None:
        attr = next(
            (attr for attr in AWAITED_ATTR_BY_FRAME_ATTR if getattr(awaitable, attr, None)), None
        )
        if attr:
            frames.append(getattr(awaitable, attr))
        awaitable = getattr(awaitable, AWAITED_ATTR_BY_FRAME_ATTR[attr]) if attr else None
    return frames


def _collect_stacks() -> "list[tuple[str, list[FrameType]]]":
    """Return the name and frames of each thread and task that is in the program's own code.

    If there is none, return only the main thread.
    """
    top_frames = sys._current_frames()
    stacks = [
        (thread.name, _thread_frames(top_frames[thread.ident]))
        for thread in threading.enumerate()
        if thread.ident in top_frames
    ]
    if "asyncio" in sys.modules:
        task_class = sys.modules["asyncio"].Task
        tasks = [
            item
            for item in gc.get_objects()
            if issubclass(type(item), task_class) and not item.done()
        ]
        tasks.sort(key=lambda task: (len(task.get_name()), task.get_name()))
        waiting = (item for item in tasks if not getattr(item.get_coro(), "cr_running", False))
        stacks += [(task.get_name(), _task_frames(task)) for task in waiting]
    return [(name, item) for name, item in stacks if any(map(_is_program_frame, item))] or stacks[
        :1
    ]


class GuestDebugger(pdb.Pdb):
    """A pdb that can switch between threads and asyncio tasks."""

    def __init__(self, terminal: str) -> None:
        """Open the terminal device at the path `terminal` for the debugger's output."""
        self._output = open(terminal, "w")
        super().__init__(stdout=self._output, skip=["weaklink_guest*"], nosigint=True)
        self.use_rawinput, self.prompt = True, f"({channel.settings['host']}) "
        self._terminal = terminal
        # The stack of the suspended thread or task that is being inspected.
        self._selected_frames: list[FrameType] | None = None

    def inspect_threads(self) -> None:
        """List the threads, and open a prompt at the point where the program is blocked."""
        self.reset()
        threads.on_resume = self._trace_current_thread
        prefix = f"{CLEAR_LINE}{channel.settings['host']}"
        self.message(
            f"{prefix} is paused. Type `c` to continue, or `threads N` to inspect a thread:"
        )
        self.do_threads("")
        self._selected_frames = _collect_stacks()[-1][1]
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
        stacks = _collect_stacks()
        if not number:
            for i, (name, frames) in enumerate(stacks, 1):
                frame = frames[_innermost_program_frame(frames)]
                file, function = os.path.basename(frame.f_code.co_filename), frame.f_code.co_name
                self.message(f"  {i} {name}: {function} ({file}:{frame.f_lineno})")
        elif number.isdigit() and 0 < int(number) <= len(stacks):
            previous, self._selected_frames = self._selected_frames, stacks[int(number) - 1][1]
            self.setup(self._selected_frames[-1], None)
            self._selected_frames = previous
            self.print_stack_entry(self.stack[self.curindex])
        else:
            self.error(f"expected a number from 1 to {len(stacks)}")

    def get_stack(
        self, frame: "FrameType | None", traceback: "TracebackType | None"
    ) -> "tuple[list[tuple[FrameType, int]], int]":
        """Return the stack for pdb to show, and the index of its current frame.

        This is the stack of the thread that the user selected, or else the current stack without
        the frames of `weaklink_guest`.
        """
        if self._selected_frames:
            return [
                (entry, entry.f_lineno) for entry in self._selected_frames
            ], _innermost_program_frame(self._selected_frames)
        stack = [
            entry
            for entry in super().get_stack(frame, traceback)[0]
            if not _is_guest_frame(entry[0])
        ]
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

    def set_quit(self) -> None:
        """Abort the whole simulation."""
        channel.request("quit")

    trace_dispatch = import_hooks.without_preemption(pdb.Pdb.trace_dispatch)

    def cmdloop(self, intro: object = None) -> None:
        """Run the prompt with the terminal as descriptors 0 and 1, which line editing requires."""
        saved_streams = sys.stdin, sys.stdout
        saved_fds = [os.dup(0), os.dup(1)]
        fd = os.open(self._terminal, os.O_RDWR | os.O_NOCTTY)
        for std_fd in (0, 1):
            channel._dup2(fd, std_fd)
        os.close(fd)
        sys.stdin, sys.stdout = open(0, closefd=False), open(1, "w", closefd=False)
        # Do not outlive Weaklink at the prompt.
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        try:
            super().cmdloop(intro)
        finally:
            sys.stdin, sys.stdout = saved_streams
            for std_fd in (0, 1):
                channel._dup2(saved_fds[std_fd], std_fd)
                os.close(saved_fds[std_fd])

    def _trace_current_thread(self) -> None:
        """Enable tracing in a thread that resumes, so that it also stops at breakpoints."""
        if sys.gettrace() is None:
            frame: FrameType | None = sys._getframe(1)
            while frame is not None:
                if not _is_guest_frame(frame):
                    frame.f_trace = self.trace_dispatch
                frame = frame.f_back
            sys.settrace(self.trace_dispatch)


def _innermost_program_frame(frames: "list[FrameType]") -> int:
    """Return the index of the innermost frame in the program's own code, or else the last."""
    indexes = [i for i, frame in enumerate(frames) if _is_program_frame(frame)]
    return indexes[-1] if indexes else len(frames) - 1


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
