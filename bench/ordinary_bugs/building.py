"""Builds a server in a temporary directory, with a bug in its libraries if a case has one."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

from bench.ordinary_bugs.servers import BenchmarkError, Edit, Server

INSTALLED_GOPATH = Path("/usr/share/gocode")  # Debian installs Go libraries here.


def find_missing_tools(server: Server) -> list[str]:
    """Return the programs and libraries that `server` needs, and that are not installed."""
    programs = [name for name in server.programs if not shutil.which(name)]
    packages = [INSTALLED_GOPATH / "src" / name for name in server.go_packages]
    return programs + [str(path) for path in packages if not path.is_dir()]


def build_server(server: Server, edit: Edit | None, scratch: Path) -> Path:
    """Copy `server` to a new directory under `scratch`, build it there, and return the copy."""
    parent = Path(tempfile.mkdtemp(dir=scratch))
    copy = parent / server.name
    shutil.copytree(server.directory, copy, ignore=shutil.ignore_patterns("results", ".git"))
    if not server.build:
        return copy
    environment = dict(os.environ)
    if server.go_packages:
        gopath = parent / "gopath"
        _copy_libraries(server, edit, gopath / "src")
        environment |= {"GO111MODULE": "off", "GOPATH": f"{gopath}:{INSTALLED_GOPATH}"}
    build = subprocess.run(server.build, cwd=copy, env=environment, capture_output=True, text=True)
    if build.returncode:
        raise BenchmarkError(f"{server.name} does not build:\n{build.stderr}")
    return copy


def _copy_libraries(server: Server, edit: Edit | None, sources: Path) -> None:
    for package in server.go_packages:
        shutil.copytree(INSTALLED_GOPATH / "src" / package, sources / package)
    if edit is None:
        return
    path = sources / edit.file
    if not path.is_file():
        raise BenchmarkError(f"the installed libraries of {server.name} have no {edit.file}")
    path.write_text(edit.apply(path.read_text()))
