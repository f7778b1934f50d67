"""A copy of gostore whose defects are in its source, so that a fix is an edit and a rebuild."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from pathlib import Path
from typing import NamedTuple

from bench.ordinary_bugs.running import WEAKLINK
from bench.ordinary_bugs.servers import Edit, load_server

SERVER = load_server("gostore")
TIMEOUT_S = 2400  # Longer than the default of `weaklink verify`.
_TIMERS_MS = {"heartbeatInterval   =": 100, "electionTimeout     =": 400}


class CommandResult(NamedTuple):
    """How a command ended, and after how long."""

    exit_code: int
    wall_s: float


class Project:
    """The server and its plans in `directory`, where log.txt gets the output of all commands."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        shutil.copytree(SERVER.directory, directory)
        for plan in directory.glob("plans/*.yaml"):
            plan.write_text(Edit(plan.name, "-mode, plain, ", "").apply(plan.read_text()))

    def build(self, modes: str, slowdown: float = 1) -> None:
        """Build the server with some defects, and with timers that take `slowdown` as long."""
        edits = [Edit("main.go", '"mode", string(Plain)', f'"mode", "{modes}"')]
        for assignment, time_ms in _TIMERS_MS.items():
            scaled = f"{assignment} {round(slowdown * time_ms)} "
            edits.append(Edit("node.go", f"{assignment} {time_ms} ", scaled))
        sources = {edit.file: (SERVER.directory / edit.file).read_text() for edit in edits}
        for edit in edits:
            sources[edit.file] = edit.apply(sources[edit.file])
        for name, source in sources.items():
            (self.directory / name).write_text(source)
        subprocess.run(SERVER.build, cwd=self.directory, check=True)

    def run(self, *arguments: str, session: str = "") -> CommandResult:
        """Run a command of Weaklink. Searches with the same `session` are one night."""
        environment = {**os.environ, "WEAKLINK_SESSION": session} if session else None
        start_s = time.monotonic()
        with (self.directory / "log.txt").open("a") as log:
            print(f"\n$ weaklink {' '.join(arguments)}", file=log, flush=True)
            exit_code = subprocess.call(
                [WEAKLINK, *arguments],
                cwd=self.directory,
                env=environment,
                stdout=log,
                stderr=log,
                timeout=TIMEOUT_S,
            )
        return CommandResult(exit_code, time.monotonic() - start_s)
