"""Run on a remote host, by whatever Python is there: says what it is, unpacks what was sent.

It is sent as text to `python -`, with a call of `main` behind it, so it needs nothing but the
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

# before our one line: what a login shell says besides is no matter
REPORT_PREFIX = "weaklink unpacked "
MAX_UNUSED_AGE_S = 30 * 24 * 3600  # seconds for which an archive that nobody uses is kept


def main(names: "list[str]", token: str) -> None:
    """Unpack what was sent under these names and this token; print what is there now."""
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
    """The folder of what is kept to be run later, or this part of it: in the user's cache, or where
    others could put something there, in a folder of ours in /tmp. Raises OSError."""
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
    problem = "is a folder that this user alone can write to: set XDG_CACHE_HOME to one"
    raise OSError(f"neither {user_cache} nor {fallback} {problem}")


def is_private(path: str) -> bool:
    """Whether nobody else can put something else into this place: what is kept there is run. It and
    each folder on the way belong to this user or to root, and others may not write to them, or only
    what is their own (as in /tmp). Where root has no number, as in a process that has taken rights
    (unshare.py), he is who has `/`; but then the place itself must be this user's."""
    if not hasattr(os, "getuid"):
        return True
    target = directory = os.path.realpath(path)
    owners = {0, os.getuid()}
    while True:
        status = os.stat(directory)
        is_shared = status.st_mode & 0o022 and not (status.st_mode & 0o1000 and directory != target)
        if is_shared or status.st_uid not in owners:
            return False
        owners.add(os.stat("/").st_uid)
        if directory == os.path.dirname(directory):
            return True
        directory = os.path.dirname(directory)


def unpack_archive(directory: str, token: str) -> None:
    """Unpack what was sent for this folder, if anything was, so that it is there whole or not at
    all; and take away what has not been used for long."""
    zip_path = f"{directory}.{token}.zip"
    if os.path.isdir(directory):
        os.utime(directory)
    if not os.path.exists(zip_path):
        return
    partial = f"{directory}.{token}.part"
    try:
        with zipfile.ZipFile(zip_path) as archive:
            archive.extractall(partial)
        try:
            os.rename(partial, directory)
        except OSError:  # somebody else was first
            if not os.path.isdir(directory):
                raise
    finally:
        os.remove(zip_path)
        shutil.rmtree(partial, ignore_errors=True)
    for entry in os.listdir(os.path.dirname(directory)):
        path = os.path.join(os.path.dirname(directory), entry)
        try:
            is_stale = time.time() - os.path.getmtime(path) > MAX_UNUSED_AGE_S
        except OSError:  # somebody else who unpacks has just taken it away
            continue
        if is_stale:
            shutil.rmtree(path, ignore_errors=True)


def _has_compiled_packages() -> bool:
    """Whether this Python has the compiled packages by itself."""
    try:
        import msgspec  # noqa: F401
        import uvloop  # noqa: F401
    except ImportError:
        return False
    return True
