"""A copy of gostore whose defects are in its source, so that a fix is an edit and a rebuild."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import yaml

from bench.ordinary_bugs.running import WEAKLINK
from bench.ordinary_bugs.servers import Edit, load_server
from bench.performance.process_tree import ProcessTreeUsage, measure_command
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.run.series import list_episode_names

SERVER = load_server("gostore")
TIMEOUT_S = 2400  # Longer than the default of `weaklink verify`.
SHORT_EPISODES = ("one-client", "no-faults", "isolate", "power-failure")
_TIMERS_MS = {"heartbeatInterval   =": 100, "electionTimeout     =": 400}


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

    def shorten_plan(self, name: str) -> None:
        """Exclude all standard episodes but SHORT_EPISODES from a plan. Build the server first."""
        path = self.directory / name
        episodes = list_episode_names(load_built_plan(path, []).plan)
        excluded = {each: "It takes too long." for each in episodes if each not in SHORT_EPISODES}
        path.write_text(path.read_text() + yaml.safe_dump({"excluded_episodes": excluded}))

    def run(self, *arguments: str, session: str = "") -> ProcessTreeUsage:
        """Run a command of Weaklink. Searches with the same `session` are one night."""
        environment = {**os.environ, "WEAKLINK_SESSION": session} if session else None
        usage = measure_command(
            [WEAKLINK, *arguments], cwd=self.directory, env=environment, timeout_s=TIMEOUT_S
        )
        with (self.directory / "log.txt").open("a") as log:
            log.write(f"$ weaklink {' '.join(arguments)}\n{usage.output}\n")
        return usage
