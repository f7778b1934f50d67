"""`weaklink doctor --clean`: remove what killed runs have left on the container engine."""

from __future__ import annotations

from weaklink.apps.compose.containers.leftovers import find_dead_projects, remove_dead_project
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.cli.terminal import echo, echo_json


def remove_leftovers(*, as_json: bool) -> int:
    """Remove the projects of dead runs from the container engine, and print each."""
    removed = []
    for project in find_dead_projects():
        remove_dead_project(project)
        removed.append(project)
        if not as_json:
            echo(f"removed {project}")
    if as_json:
        echo_json({"removed": removed})
    elif not removed:
        echo("no killed run has left anything on the container engine")
    return EXIT_OK
