"""Report where the program's own code sends data, syncs a file or renames one.

This is enabled only in runs that track steps (apps/intercept/step_tracker.py).
"""

import os
import sys

from weaklink_guest import channel, clock, threads
from weaklink_guest.patching import patch

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import FrameType, ModuleType
    from typing import Any

CRASH_WAIT_NS = 10_000_000_000  # How long a process waits at a step for the fault that kills it.
MAX_SITE_LINES = 5
_has_audit_hook = False
_is_vendored: "dict[str, bool]" = {}  # By file name.


def find_site() -> str:
    """Return the lines of the program's own code on the stack, such as "api.py:13 < 40", or "".

    The callers follow the innermost line, so that the uses of a wrapper function are different
    steps. A task that runs only library code, as `asyncio.wait_for` may start one, has the site
    that created it.
    """
    frame: FrameType | None = sys._getframe()
    lines: list[str] = []
    last_file = ""
    while frame is not None and len(lines) < MAX_SITE_LINES:
        code = frame.f_code
        if code.co_name == "_run_once" and "asyncio" in code.co_filename:
            task = sys.modules["asyncio"].current_task(frame.f_locals["self"])
            return " < ".join(lines) or getattr(task, "_weaklink_site", "")

        # A caller at the top level of a module usually just starts the server.
        is_module_level_caller = lines and code.co_name == "<module>"
        file = _get_program_file(frame)
        if file and not is_module_level_caller:
            lines.append(str(frame.f_lineno) if file == last_file else f"{file}:{frame.f_lineno}")
            last_file = file
        frame = frame.f_back
    return " < ".join(lines)


def _get_program_file(frame: "FrameType") -> str:
    """Return a short name for the file of a frame, or "" if it is not the program's own."""
    file = frame.f_code.co_filename
    is_library = file.startswith(threads.STDLIB_PREFIXES) or "-packages/" in file
    is_launcher = os.path.dirname(file).endswith("/bin") and not file.endswith(".py")
    if is_library or is_launcher or file.startswith(os.path.dirname(threads.GUEST_PACKAGE_DIR)):
        return ""
    if file not in _is_vendored:
        _is_vendored[file] = _was_installed_by_pip(os.path.abspath(file))
    if _is_vendored[file]:
        return ""
    name = file.removeprefix(os.getcwd() + "/").removeprefix("./")
    return os.path.basename(name) if os.path.isabs(name) else name


def _was_installed_by_pip(file: str) -> bool:
    """Return whether a distribution on `sys.path` lists a file, as after `pip install --target`."""
    for root in map(os.path.abspath, sys.path):
        if file.startswith(f"{root}/") and os.path.isdir(root):
            entry = os.fsencode(f"\n{file[len(root) + 1 :]},")
            for name in sorted(os.listdir(root)):
                if name.endswith(".dist-info") and os.path.isfile(f"{root}/{name}/RECORD"):
                    with open(f"{root}/{name}/RECORD", "rb") as record:
                        if entry in b"\n" + record.read():
                            return True
    return False


def patch_event_loop(base_events: "ModuleType") -> None:
    """Make each asyncio task remember the site that created it."""
    real_create_task = base_events.BaseEventLoop.create_task

    def create_task(*args: "Any", **kwargs: "Any") -> "Any":
        task = real_create_task(*args, **kwargs)
        if channel.settings.get("tracks_steps"):
            task._weaklink_site = find_site()
        return task

    patch(base_events.BaseEventLoop, create_task=create_task)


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
