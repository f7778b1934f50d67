"""A script that unpacks uploaded archives on a remote host and describes the host's Python.

Its source is piped to `python -`, followed by a call to `main`. It must therefore run with only the
standard library of Python 3.6.
"""

import json
import os
import shutil
import sys
import sysconfig
import tempfile
import time
import zipfile

# Distinguishes the report from the login shell's output.
REPORT_PREFIX = "weaklink unpacked "
MAX_UNUSED_AGE_S = 30 * 24 * 3600  # Archives that are unused for this long are deleted.


def main(names: "list[str]", token: str) -> None:
    """Install Weaklink's uploaded code archives on this SSH host, and print a JSON report.

    `names` are the archives to install. `token` identifies this upload, and is part of the uploaded
    files' names. The report describes the host's Python, and lists the archives that are now
    installed.
    """
    directory = failure = ""
    try:
        directory = cache_directory()
        for name in names:
            unpack_archive(os.path.join(directory, name), token)
    except Exception as error:
        failure = f"{type(error).__name__}: {error}"
    installed = [name for name in names if os.path.isdir(os.path.join(directory, name))]
    report = {
        "version": list(sys.version_info[:3]),
        "suffix": str(sysconfig.get_config_var("EXT_SUFFIX")),
        "python": sys.executable,
        "cache": directory,
        "there": installed,
        "why": failure,
        "has_packages": _has_compiled_packages(),
    }
    sys.stdout.write("\n" + REPORT_PREFIX + json.dumps(report) + "\n")


def cache_directory(*parts: str) -> str:
    """Return a private directory for caching executable code, creating it if necessary.

    It is in the user's cache directory, or in the temporary directory if other users could write to
    the cache.

    Args:
        parts: The path of a subdirectory.

    Raises:
        OSError: If neither location is private and writable.
    """
    user_cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    fallback = os.path.join(tempfile.gettempdir(), f"weaklink-{os.geteuid()}")
    for directory in (os.path.join(user_cache, "weaklink", *parts), os.path.join(fallback, *parts)):
        try:
            if os.path.isabs(directory):
                os.makedirs(directory, mode=0o755, exist_ok=True)
                if os.access(directory, os.W_OK) and is_private(directory):
                    return directory
        except OSError:
            continue
    problem = "is a directory that only this user can write to: set XDG_CACHE_HOME to one"
    raise OSError(f"neither {user_cache} nor {fallback} {problem}")


def is_private(path: str) -> bool:
    """Return whether other users are unable to modify or replace what is at `path`.

    The path and all its ancestors must belong to this user or root, and must not be writable by
    others. Ancestors with the sticky bit, such as /tmp, may be writable. In a user namespace (see
    unshare.py), root has no UID mapping, so the owner of `/` is also accepted for the ancestors.
    """
    if not hasattr(os, "getuid"):
        return True
    target = directory = os.path.realpath(path)
    owners = {0, os.getuid()}
    while True:
        status = os.stat(directory)
        others_can_write = status.st_mode & 0o022
        is_sticky_ancestor = status.st_mode & 0o1000 and directory != target
        is_shared = others_can_write and not is_sticky_ancestor
        if is_shared or status.st_uid not in owners:
            return False
        owners.add(os.stat("/").st_uid)
        if directory == os.path.dirname(directory):
            return True
        directory = os.path.dirname(directory)


def unpack_archive(directory: str, token: str) -> None:
    """Atomically unpack `DIRECTORY.TOKEN.zip` into `directory`, if that file was uploaded.

    Afterwards, delete cached archives that have not been used for MAX_UNUSED_AGE_S.
    """
    zip_path = f"{directory}.{token}.zip"
    if os.path.isdir(directory):
        os.utime(directory)
    if not os.path.exists(zip_path):
        return
    partial = f"{directory}.{token}.part"
    try:
        with zipfile.ZipFile(zip_path) as archive:
            archive.extractall(partial)
        # If a run with sudo created these directories, this user could not delete the cache.
        for parent, _, _ in list(os.walk(partial)):
            os.makedirs(os.path.join(parent, "__pycache__"), exist_ok=True)
        try:
            os.rename(partial, directory)
        except OSError:  # Another run may have unpacked it first.
            if not os.path.isdir(directory):
                raise
    finally:
        os.remove(zip_path)
        shutil.rmtree(partial, ignore_errors=True)
    for entry in os.listdir(os.path.dirname(directory)):
        path = os.path.join(os.path.dirname(directory), entry)
        try:
            is_stale = time.time() - os.path.getmtime(path) > MAX_UNUSED_AGE_S
        except OSError:  # Another run has just removed it.
            continue
        if is_stale:
            shutil.rmtree(path, ignore_errors=True)


def _has_compiled_packages() -> bool:
    """Return whether this Python already has msgspec and uvloop."""
    try:
        import msgspec  # noqa: F401
        import uvloop  # noqa: F401
    except ImportError:
        return False
    return True
