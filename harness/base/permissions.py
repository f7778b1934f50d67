"""Check that a path is safe to execute code from."""

from __future__ import annotations

import os


def is_private(path: str) -> bool:
    """Return True if no other user can replace the file or directory at `path`.

    The path and each parent must belong to this user or to root, and must not be writable by
    others, except for sticky parents such as /tmp. In a user namespace root is not mapped, so the
    owner of `/` counts as root for the parents.

    harness/drivers/live/hosts/bootstrap.py has a copy, because that script must be self-contained.
    """
    if not hasattr(os, "getuid"):
        return True
    place = folder = os.path.realpath(path)
    owners = {0, os.getuid()}
    while True:
        status = os.stat(folder)
        is_open = status.st_mode & 0o022 and not (status.st_mode & 0o1000 and folder != place)
        if is_open or status.st_uid not in owners:
            return False
        owners.add(os.stat("/").st_uid)
        if folder == os.path.dirname(folder):
            return True
        folder = os.path.dirname(folder)
