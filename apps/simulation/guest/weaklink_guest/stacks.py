"""Find where the threads and asyncio tasks of this process are, for the debugger.

This module does not import pdb, so that listing a process changes little of its memory.
"""

import gc
import os
import sys
import threading

from weaklink_guest import channel

TYPE_CHECKING = False
if TYPE_CHECKING:
    from asyncio import Task
    from types import FrameType
    from typing import Any

GUEST_PACKAGE_DIR = os.path.dirname(__file__)
STDLIB_PREFIXES = os.path.dirname(os.__file__), "<"
DEBUGGER_MODULES = ("bdb", "weaklink_guest.debugging")
AWAITED_ATTR_BY_FRAME_ATTR = {
    "cr_frame": "cr_await",
    "gi_frame": "gi_yieldfrom",
    "ag_frame": "ag_await",
}


def is_guest_frame(frame: "FrameType") -> bool:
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
        if frame.f_globals.get("__name__") in DEBUGGER_MODULES:
            frames.clear()
        elif not is_guest_frame(frame):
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
        if not attr:
            break
        frames.append(getattr(awaitable, attr))
        awaitable = getattr(awaitable, AWAITED_ATTR_BY_FRAME_ATTR[attr])
    return frames


def collect_stacks() -> "list[tuple[str, list[FrameType]]]":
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
            candidate
            for candidate in gc.get_objects()
            if issubclass(type(candidate), task_class) and not candidate.done()
        ]
        tasks.sort(key=lambda task: (len(task.get_name()), task.get_name()))
        waiting = (task for task in tasks if not getattr(task.get_coro(), "cr_running", False))
        stacks += [(task.get_name(), _task_frames(task)) for task in waiting]

    in_program = [(name, frames) for name, frames in stacks if any(map(_is_program_frame, frames))]
    return in_program or stacks[:1]


def innermost_program_frame(frames: "list[FrameType]") -> int:
    """Return the index of the innermost frame in the program's own code, or else the last."""
    indexes = [i for i, frame in enumerate(frames) if _is_program_frame(frame)]
    return indexes[-1] if indexes else len(frames) - 1


def format_location(frames: "list[FrameType]") -> str:
    """Return "function (file:line)" for the innermost frame in the program's own code."""
    frame = frames[innermost_program_frame(frames)]
    file = os.path.basename(frame.f_code.co_filename)
    return f"{frame.f_code.co_name} ({file}:{frame.f_lineno})"


def report_process() -> None:
    """Queue a message that tells the simulator the name and the location of this process."""
    name = os.path.basename(sys.argv[0]) if sys.argv else "python"
    for package in ("multiprocessing", "billiard"):  # Celery uses billiard.
        module = sys.modules.get(f"{package}.process")
        if module and module.current_process().name != "MainProcess":
            name = module.current_process().name
    _, frames = collect_stacks()[-1]
    location = format_location(frames)
    channel.outbox.append(("description", f"{name}: {location}"))
