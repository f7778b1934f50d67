"""pdb in a simulated program, on the terminal of whoever runs the world. Time stands still while
somebody types, so nothing times out.

A program stops at `breakpoint()`, or where it waits at a moment that somebody chose (`weaklink
replay --debug`). Who looks then has the frames and variables of all its threads and tasks."""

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

HERE = os.path.dirname(__file__)
LIBRARIES = os.path.dirname(os.__file__), "<"
END_WITH_PARENT = 1  # PR_SET_PDEATHSIG
CLEAR = "\r\x1b[K\x1b[?25h"  # the line of a progress bar, which hides the cursor, too
WAITS_FOR = {"cr_frame": "cr_await", "gi_frame": "gi_yieldfrom", "ag_frame": "ag_await"}

_debugger: "Debugger | None" = None


def _is_ours(frame: "FrameType") -> bool:
    return os.path.dirname(frame.f_code.co_filename) == HERE


def _is_program(frame: "FrameType") -> bool:
    file = frame.f_code.co_filename
    return not file.startswith(LIBRARIES) and "-packages" + os.sep not in file


def _of_thread(frame: "FrameType | None") -> "list[FrameType]":
    """The frames of a thread, the outermost first, without ours and those of a debugger."""
    frames: list[FrameType] = []
    while frame is not None:
        if frame.f_globals.get("__name__") in ("bdb", __name__):
            frames.clear()
        elif not _is_ours(frame):
            frames.insert(0, frame)
        frame = frame.f_back
    return frames


def _of_task(task: "Task[Any]") -> "list[FrameType]":
    """The frames of a task of asyncio that waits."""
    frames: list[FrameType] = []
    it: object = task.get_coro()
    while it is not None:
        kind = next((kind for kind in WAITS_FOR if getattr(it, kind, None)), None)
        if kind:
            frames.append(getattr(it, kind))
        it = getattr(it, WAITS_FOR[kind]) if kind else None
    return frames


def _stacks() -> "list[tuple[str, list[FrameType]]]":
    """By name, the frames of all threads and tasks that are somewhere in the program's own code; of
    the main thread alone, where none is."""
    running = sys._current_frames()
    found = [
        (thread.name, _of_thread(running[thread.ident]))
        for thread in threading.enumerate()
        if thread.ident in running
    ]
    if "asyncio" in sys.modules:
        kind = sys.modules["asyncio"].Task
        tasks = [it for it in gc.get_objects() if issubclass(type(it), kind) and not it.done()]
        tasks.sort(key=lambda task: (len(task.get_name()), task.get_name()))
        waiting = (it for it in tasks if not getattr(it.get_coro(), "cr_running", False))
        found += [(task.get_name(), _of_task(task)) for task in waiting]
    return [(name, it) for name, it in found if any(map(_is_program, it))] or found[:1]


class Debugger(pdb.Pdb):
    """pdb, which also knows threads."""

    def __init__(self, terminal: str) -> None:
        self._out = open(terminal, "w")
        super().__init__(stdout=self._out, skip=["weaklink_guest*"], nosigint=True)
        self.use_rawinput, self.prompt = True, f"({channel.me['host']}) "
        self._terminal = terminal
        self._chosen: list[FrameType] | None = (
            None  # frames that somebody looks at, which do not run
        )

    def look(self) -> None:
        """Stop where the program waits."""
        self.reset()
        threads.traced = self._join
        who = f"{CLEAR}{channel.me['host']}"
        self.message(f"{who} stands still. `c` goes on, `threads 1` looks there:")
        self.do_threads("")
        self._chosen = _stacks()[-1][1]
        self.botframe = sys._getframe()  # "not before this returns" is what `c` means to pdb
        while self.botframe.f_back:
            self.botframe = self.botframe.f_back
        self.interaction(self._chosen[-1], None)
        self._chosen = None

    def do_threads(self, number: str) -> None:
        """threads [number]
        List the threads and tasks that are in the program's own code, or look at one of them.
        """
        stacks = _stacks()
        if not number:
            for place, (name, frames) in enumerate(stacks, 1):
                frame = frames[_innermost(frames)]
                file, code = os.path.basename(frame.f_code.co_filename), frame.f_code.co_name
                self.message(f"  {place} {name}: {code} ({file}:{frame.f_lineno})")
        elif number.isdigit() and 0 < int(number) <= len(stacks):
            before, self._chosen = self._chosen, stacks[int(number) - 1][1]
            self.setup(self._chosen[-1], None)
            self._chosen = before
            self.print_stack_entry(self.stack[self.curindex])
        else:
            self.error(f"expected a number from 1 to {len(stacks)}")

    def get_stack(
        self, frame: "FrameType | None", traceback: "TracebackType | None"
    ) -> "tuple[list[tuple[FrameType, int]], int]":
        """See pdb."""
        if self._chosen:
            return [(it, it.f_lineno) for it in self._chosen], _innermost(self._chosen)
        stack = [it for it in super().get_stack(frame, traceback)[0] if not _is_ours(it[0])]
        return stack, len(stack) - 1

    def set_trace(self, frame: "FrameType | None" = None) -> None:
        """Stop at the next line."""
        threads.traced = self._join
        self.message(CLEAR)
        super().set_trace(frame)

    def set_continue(self) -> None:
        """See bdb."""
        super().set_continue()
        if not self.breaks:
            threads.traced = None

    def set_quit(self) -> None:
        """End the world."""
        channel.ask("quit")

    trace_dispatch = import_hooks.unwatched(pdb.Pdb.trace_dispatch)

    def cmdloop(self, intro: object = None) -> None:
        """Commands are read from descriptor 0, which alone lets people edit their lines."""
        inner = sys.stdin, sys.stdout
        kept = [os.dup(0), os.dup(1)]
        fd = os.open(self._terminal, os.O_RDWR | os.O_NOCTTY)
        for place in (0, 1):
            channel._dup2(fd, place)
        os.close(fd)
        sys.stdin, sys.stdout = open(0, closefd=False), open(1, "w", closefd=False)
        ctypes.CDLL(None).prctl(END_WITH_PARENT, signal.SIGKILL)  # not to be left at the terminal
        try:
            super().cmdloop(intro)
        finally:
            sys.stdin, sys.stdout = inner
            for place in (0, 1):
                channel._dup2(kept[place], place)
                os.close(kept[place])

    def _join(self) -> None:
        """A thread goes on: it, too, stops at breakpoints."""
        if sys.gettrace() is None:
            frame: FrameType | None = sys._getframe(1)
            while frame is not None:
                if not _is_ours(frame):
                    frame.f_trace = self.trace_dispatch
                frame = frame.f_back
            sys.settrace(self.trace_dispatch)


def _innermost(frames: "list[FrameType]") -> int:
    """The place of the innermost frame of the program's own."""
    own = [place for place, frame in enumerate(frames) if _is_program(frame)]
    return own[-1] if own else len(frames) - 1


def debugger() -> "Debugger | None":
    """The debugger; None where there is no terminal, which is said."""
    global _debugger
    terminal = channel.ask("terminal")
    if not terminal:
        what = "breakpoint(): the program goes on, since this run has no terminal to debug it in"
        print(what, file=sys.stderr, flush=True)  # noqa: T201
        channel.note(what)
        return None
    _debugger = _debugger or Debugger(terminal)
    return _debugger
