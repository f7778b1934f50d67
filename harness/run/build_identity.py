"""Find out which build of a system a run is about to test.

The programs are the files that the nodes' commands name, or the source of state machines. A Python
file brings along the adjacent modules that it imports. Other files that a program loads, such as
shared libraries, are not covered, and neither is what only a remote host has.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

from weaklink.harness.base.project_imports import resolve_module_name
from weaklink.harness.build.build import RunnableTest
from weaklink.harness.build.describe.plan_info import is_named_after_file
from weaklink.harness.build.seeded_bugs import bugs_in_plan
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.stdio_node import StdioSystem
from weaklink.harness.interfaces.system import System, all_node_ids, is_import_path
from weaklink.harness.machine.installer.installation import Installation
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.program_build import ProgramBuild

_GIT_TIMEOUT_S = 10
_COMMIT = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")
_IMPORT = re.compile(rb"(?m)^[ \t]*(?:from[ \t]+(\w+)|import[ \t]+([\w., \t]+))")
_FIRST_WORDS = re.compile(rb"(?:^|,)[ \t]*(\w+)")


def identify_build(plan: Plan, test: RunnableTest) -> ProgramBuild:
    """Return the current commit, and the digests of the programs that `test` will run."""
    system = test.driver_config.system
    digests = {}
    for path in _add_imported_modules(_list_programs(plan, system)):
        with suppress(OSError):  # The driver reports a program that is missing.
            digests[path] = _hash_program(path)

    parts = sorted(set(digests.values()))
    parts += sorted(f"{package.name}={package.version}" for package in test.packages)
    parts += bugs_in_plan(plan)
    secrets = SecretRedactor(plan)
    return ProgramBuild(
        commit=find_commit(),
        digest=_hash_lines(parts) if parts else "",
        programs={secrets.redact(_format_path(path)): digest for path, digest in digests.items()},
        name=secrets.redact(system.name) if is_named_after_file(plan) else "",
    )


def has_unchanged_programs(build: ProgramBuild) -> bool:
    """Return whether the files of a saved build are known, and still have the same contents."""
    try:
        digests = {name: _hash_program(Path(name)) for name in build.programs}
    except (OSError, ValueError):
        return False
    return bool(digests) and digests == build.programs


def find_commit() -> str:
    """Return the commit that is checked out in the working directory, or "" if there is none.

    A CI job may have no Git, or a checkout that Git refuses because another user owns it.
    """
    checked_out = ""
    with suppress(OSError, subprocess.SubprocessError):
        checked_out = subprocess.run(
            ["git", "rev-parse", "--quiet", "--verify", "HEAD"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="ascii",
            errors="replace",
            timeout=_GIT_TIMEOUT_S,
            check=False,
        ).stdout.strip()
    commit = checked_out or os.environ.get("GITHUB_SHA", "")
    return commit if _COMMIT.fullmatch(commit) else ""


def _list_programs(plan: Plan, system: System) -> Iterator[Path]:
    """Yield the files and Python packages of which a system's nodes consist."""
    if isinstance(system, ExternalSystem):
        for service in dict.fromkeys(map(system.service_of, all_node_ids(system))):
            settings = service.node_settings
            if isinstance(plan.hosts, str):  # The nodes run on this machine.
                for name in settings.list_programs():
                    yield _locate_program(name, settings.packages)
                yield from map(Path, settings.absolute_programs)
            yield from map(Path, settings.uploads)
    elif isinstance(system, StdioSystem):
        program, *arguments = system.program
        yield Path(program) if os.path.isfile(program) else _locate_program(program, ())
        yield from map(Path, filter(os.path.isfile, arguments))
    else:
        module_name = type(system).__module__
        if is_import_path(plan.system.name):
            module_name = resolve_module_name(plan.system.name.partition(":")[0])
        if file := getattr(sys.modules.get(module_name), "__file__", None):
            source = Path(file)
            yield source.parent if source.with_name("__init__.py").exists() else source


def _locate_program(name: str, packages: tuple[str, ...]) -> Path:
    # It imports asyncio, which a simulated run does not need.
    from weaklink.harness.drivers.live.processes.child_env import child_environment

    installed = Installation(packages).find_program(name) if packages else None
    return Path(installed or shutil.which(name, path=child_environment()["PATH"]) or name)


def _add_imported_modules(programs: Iterable[Path]) -> list[Path]:
    """Return `programs`, followed by the adjacent modules and packages that they import."""
    paths = list(dict.fromkeys(path.absolute() for path in programs))
    for path in paths:  # The list grows.
        if path.suffix != ".py" or not os.path.isfile(path):
            continue
        with suppress(OSError):
            for name in _list_imported_names(path.read_bytes()):
                package = path.with_name(name)
                module = package.with_suffix(".py")
                if module.is_file() and module not in paths:
                    paths.append(module)
                elif package.is_dir() and package not in paths:
                    paths.append(package)
    return paths


def _list_imported_names(source: bytes) -> Iterator[str]:
    """Yield the top-level name of each module that Python source imports."""
    for from_name, import_list in _IMPORT.findall(source):
        for name in _FIRST_WORDS.findall(from_name or import_list):
            yield name.decode()


def _hash_program(path: Path) -> str:
    return _hash_package(path) if path.is_dir() else _hash_file(path)


def _hash_package(directory: Path) -> str:
    """Return the digest of a Python package, or of a directory on a Java class path."""
    files = (path for path in directory.rglob("*") if path.suffix in (".py", ".class", ".jar"))
    return _hash_lines(map(_hash_file, sorted(files)))


def _hash_file(path: Path) -> str:
    """Return a file's SHA-256. Raise OSError if it is not a regular file, or cannot be read."""
    if not path.is_file():
        raise FileNotFoundError(path)
    status = path.stat()
    return _hash_version(path, (status.st_ino, status.st_size, status.st_ctime_ns))


@lru_cache(maxsize=4096)
def _hash_version(path: Path, version: tuple[int, ...]) -> str:
    """Read each version of a file only once, because a search runs a large server many times."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _hash_lines(lines: Iterable[str]) -> str:
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()


def _format_path(path: Path) -> str:
    """Return a path as valid Unicode, and relative if it is under the working directory."""
    if path.is_relative_to(Path.cwd()):
        path = path.relative_to(Path.cwd())
    return os.fsencode(path).decode(errors="replace")
