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

MARK = "weaklink unpacked "  # before our one line: what a login shell says besides is no matter
MONTH = 30 * 24 * 3600  # seconds for which an archive that nobody uses is kept


def main(names: "list[str]", token: str) -> None:
    """Unpack what was sent under these names and this token; print what is there now."""
    folder = why = ""
    try:
        folder = cache()
        for name in names:
            unpack(os.path.join(folder, name), token)
    except Exception as error:
        why = f"{type(error).__name__}: {error}"
    there = [name for name in names if os.path.isdir(os.path.join(folder, name))]
    report = {
        "version": list(sys.version_info[:3]),
        "suffix": str(sysconfig.get_config_var("EXT_SUFFIX")),
        "python": sys.executable,
        "cache": folder,
        "there": there,
        "why": why,
        "has_packages": _has_packages(),
    }
    sys.stdout.write("\n" + MARK + json.dumps(report) + "\n")


def cache(*part: str) -> str:
    """The folder of what is kept to be run later, or this part of it: in the user's cache, or where
    others could put something there, in a folder of ours in /tmp. Raises OSError."""
    user = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    ours = os.path.join(tempfile.gettempdir(), f"weaklink-{os.geteuid()}")
    for folder in (os.path.join(user, "weaklink", *part), os.path.join(ours, *part)):
        try:
            if os.path.isabs(folder):
                os.makedirs(folder, mode=0o755, exist_ok=True)
                if os.access(folder, os.W_OK) and is_private(folder):
                    return folder
        except OSError:
            continue
    what = "is a folder that this user alone can write to: set XDG_CACHE_HOME to one"
    raise OSError(f"neither {user} nor {ours} {what}")


def is_private(path: str) -> bool:
    """Whether nobody else can put something else into this place: what is kept there is run. It and
    each folder on the way belong to this user or to root, and others may not write to them, or only
    what is their own (as in /tmp). Where root has no number, as in a process that has taken rights
    (unshare.py), he is who has `/`; but then the place itself must be this user's."""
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


def unpack(folder: str, token: str) -> None:
    """Unpack what was sent for this folder, if anything was, so that it is there whole or not at
    all; and take away what has not been used for long."""
    packed = f"{folder}.{token}.zip"
    if os.path.isdir(folder):
        os.utime(folder)
    if not os.path.exists(packed):
        return
    part = f"{folder}.{token}.part"
    try:
        with zipfile.ZipFile(packed) as archive:
            archive.extractall(part)
        try:
            os.rename(part, folder)
        except OSError:  # somebody else was first
            if not os.path.isdir(folder):
                raise
    finally:
        os.remove(packed)
        shutil.rmtree(part, ignore_errors=True)
    for old in os.listdir(os.path.dirname(folder)):
        path = os.path.join(os.path.dirname(folder), old)
        try:
            is_old = time.time() - os.path.getmtime(path) > MONTH
        except OSError:  # somebody else who unpacks has just taken it away
            continue
        if is_old:
            shutil.rmtree(path, ignore_errors=True)


def _has_packages() -> bool:
    """Whether this Python has the compiled packages by itself."""
    try:
        import msgspec  # noqa: F401
        import uvloop  # noqa: F401
    except ImportError:
        return False
    return True
