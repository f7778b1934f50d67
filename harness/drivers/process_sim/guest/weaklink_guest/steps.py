"""Report where the program's own code sends data, syncs a file or renames one.

This is enabled only in runs that track steps (harness/faults/step_interceptor.py).
"""

import os
import sys

from weaklink_guest import channel, clock, threads

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import FrameType
    from typing import Any

CRASH_WAIT_NS = 10_000_000_000  # How long a process waits at a step for the fault that kills it.
_has_audit_hook = False


def find_site() -> str:
    """Return "file:line" of the innermost frame in the program's own code, or ""."""
    frame: FrameType | None = sys._getframe()
    while frame is not None:
        file = frame.f_code.co_filename
        directory = os.path.dirname(file)
        is_library = file.startswith(threads.STDLIB_PREFIXES) or "-packages/" in file
        is_launcher = directory.endswith("/bin") and not file.endswith(".py")
        if not (
            is_library or is_launcher or file.startswith(os.path.dirname(threads.GUEST_PACKAGE_DIR))
        ):
            name = file.removeprefix(os.getcwd() + "/").removeprefix("./")
            return f"{os.path.basename(name) if os.path.isabs(name) else name}:{frame.f_lineno}"
        frame = frame.f_back
    return ""


def before_file_operation(verb: str, path: str) -> None:
    """Report an operation on a file in the node's data directory, and stop if a fault says so."""
    if not channel.settings.get("tracks_steps"):
        return
    root = os.path.realpath(channel.settings["folder"] + "/data")
    path = os.path.realpath(path)
    if f"{path}/".startswith(f"{root}/"):
        name = path[len(root) + 1 :] or "the data directory"
        if channel.request("file step", channel.settings["host"], verb, name, find_site()):
            threads.block_process(clock.now() + CRASH_WAIT_NS)


def _on_audit_event(event: str, arguments: "tuple[Any, ...]") -> None:
    if event == "os.rename":  # `os.replace` raises it too.
        before_file_operation("rename to", os.fsdecode(arguments[1]))


def initialize() -> None:
    """Observe renames, if this run tracks steps."""
    global _has_audit_hook
    if channel.settings["tracks_steps"] and not _has_audit_hook:
        _has_audit_hook = True
        sys.addaudithook(_on_audit_event)
