"""Check that a path is safe to execute code from."""

from __future__ import annotations

import os
import stat


def is_private_path(path: str) -> bool:
    """Return True if no other user can replace the file or directory at `path`.

    The path and each parent must belong to this user or to root, and must not be writable by
    others, except for sticky parents such as /tmp. In a user namespace root is not mapped, so the
    owner of `/` counts as root for the parents.

    harness/drivers/live/platforms/ssh/bootstrap.py has a copy, because that script must be
    self-contained.
    """
    if not hasattr(os, "getuid"):
        return True
    target = current = os.path.realpath(path)
    trusted_owners = {0, os.getuid()}
    while True:
        status = os.stat(current)
        is_sticky_parent = status.st_mode & stat.S_ISVTX and current != target
        is_writable_by_others = (
            status.st_mode & (stat.S_IWGRP | stat.S_IWOTH) and not is_sticky_parent
        )
        if is_writable_by_others or status.st_uid not in trusted_owners:
            return False
        trusted_owners.add(os.stat("/").st_uid)
        if current == os.path.dirname(current):
            return True
        current = os.path.dirname(current)
