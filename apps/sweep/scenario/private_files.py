"""Give the command of a scenario its own sockets and mounts."""

from __future__ import annotations

import os
import tempfile

from weaklink.harness.drivers.live.platforms.namespaces.unshare import (
    CLONE_NEWNS,
    MS_REC_SLAVE,
    has_admin_capability,
)
from weaklink.harness.drivers.live.processes.libc import call_libc
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory

# The path of a socket is limited to 103 bytes on macOS, and Chromium adds 46 to its TMPDIR.
_MAX_SOCKET_PARENT_LENGTH = 35


def create_socket_directory() -> ScratchDirectory:
    """Create a directory whose path is short enough for Unix sockets, even in a subdirectory."""
    parent = tempfile.gettempdir()
    if len(os.fsencode(parent)) > _MAX_SOCKET_PARENT_LENGTH:
        parent = "/tmp"
    return ScratchDirectory(parent=parent)


def enter_mount_namespace() -> bool:
    """Make the future mounts of this thread and its children private, if that is permitted.

    Returns:
        Whether it succeeded. The thread cannot undo it.
    """
    if not has_admin_capability():
        return False
    try:
        call_libc("unshare", CLONE_NEWNS)
        call_libc("mount", None, b"/", None, MS_REC_SLAVE, None)
    except OSError:
        return False
    return True
