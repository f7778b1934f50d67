"""The home directory of a command, which has the user's installed browsers and nothing else.

Test tools keep their browsers in a cache below the real home directory, and write to that cache
when they run: they leave markers, and remove versions that they consider unused. The command
therefore gets a copy of each cache's upper levels, with links to the installations below them.
"""

from __future__ import annotations

import os
import shutil
import sys
from concurrent.futures import Executor
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from weaklink.apps.sweep.scenario.private_files import enter_mount_namespace
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.processes.child_env import private_home_variables
from weaklink.harness.drivers.live.processes.libc import call_libc


class ToolCache(NamedTuple):
    """Where a test tool installs programs.

    Attributes:
        variable: The variable with which a user moves the cache.
        default: Its path in the home directory.
        depth: The number of directory levels in which the tool keeps its records.
        follows_xdg: Whether XDG_CACHE_HOME replaces `.cache` in `default`.
    """

    variable: str
    default: str
    depth: int
    follows_xdg: bool


_PLATFORM_CACHE = "Library/Caches" if sys.platform == "darwin" else ".cache"
TOOL_CACHES = (
    ToolCache("PLAYWRIGHT_BROWSERS_PATH", f"{_PLATFORM_CACHE}/ms-playwright", 2, follows_xdg=True),
    ToolCache("CYPRESS_CACHE_FOLDER", f"{_PLATFORM_CACHE}/Cypress", 2, follows_xdg=True),
    ToolCache("PUPPETEER_CACHE_DIR", ".cache/puppeteer", 3, follows_xdg=False),
    ToolCache("SE_CACHE_PATH", ".cache/selenium", 3, follows_xdg=False),
    ToolCache("COREPACK_HOME", ".cache/node/corepack", 3, follows_xdg=True),  # pnpm and Yarn
)
# These only say where a browser or its driver is installed.
EXECUTABLE_VARIABLES = (
    "CHROME_BIN",
    "CHROME_PATH",
    "CYPRESS_RUN_BINARY",
    "FIREFOX_BIN",
    "PUPPETEER_EXECUTABLE_PATH",
    "SE_BROWSER_PATH",
    "SE_CHROMEDRIVER",
    "SE_EDGEDRIVER",
    "SE_GECKODRIVER",
)
MAX_COPIED_BYTES = 1 << 20  # A larger file is a program or an archive.
_MS_RDONLY = 1
_MS_REMOUNT = 0x20
_MS_BIND = 0x1000
_MS_REC = 0x4000
_LOCKED_FLAGS = 0b1110  # A user namespace may not drop nosuid, nodev or noexec.


def prepare_home(home: Path, thread: Executor) -> dict[str, str]:
    """Make the installed browsers available in an empty directory.

    Args:
        home: The directory, which becomes the command's HOME and TMPDIR.
        thread: The executor whose only thread starts the command. If the machine allows mount
            namespaces, the real caches become read-only for it.

    Returns:
        The variables for the command.

    Raises:
        InfrastructureError: If a cache cannot be copied or protected.
    """
    names = [*EXECUTABLE_VARIABLES, *(cache.variable for cache in TOOL_CACHES)]
    variables = {name: os.environ[name] for name in names if name in os.environ}
    for cache in TOOL_CACHES:
        source = _locate(cache)
        if not os.path.isdir(source) or home.resolve().is_relative_to(source):
            continue
        try:
            _mirror(source, home / cache.default, cache.depth)
            thread.submit(_make_read_only, source).result()
        except OSError as error:
            raise InfrastructureError(
                f"the command cannot be given the programs in {source}: {error}",
                code=ErrorCode.SPAWN_FAILED,
                host="local",
                errno=error.errno,
            ) from None
        if cache.variable in variables:
            variables[cache.variable] = str(home / cache.default)
    return variables | private_home_variables(str(home))


def _locate(cache: ToolCache) -> Path:
    path = f"~/{cache.default}"
    if cache.follows_xdg and (parent := os.environ.get("XDG_CACHE_HOME")):
        path = path.replace("~/.cache", parent)
    return Path(os.path.realpath(os.path.expanduser(os.environ.get(cache.variable) or path)))


def _mirror(source: Path, copy: Path, depth: int) -> None:
    """Copy `depth` levels of directories with their small files, and link to everything else."""
    with suppress(PermissionError):  # The command could not read it either.
        if source.is_dir() and depth > 0:
            copy.mkdir(parents=True)
            for entry in source.iterdir():
                _mirror(entry, copy / entry.name, depth - 1)
        elif source.is_file() and source.stat().st_size <= MAX_COPIED_BYTES:
            shutil.copy2(source, copy)
        else:
            copy.symlink_to(source)


def _make_read_only(directory: Path) -> None:
    if not enter_mount_namespace():
        return
    path = os.fsencode(directory)
    kept_flags = os.statvfs(path).f_flag & _LOCKED_FLAGS
    call_libc("mount", path, path, None, _MS_BIND | _MS_REC, None)
    call_libc("mount", None, path, None, _MS_REMOUNT | _MS_BIND | _MS_RDONLY | kept_flags, None)
