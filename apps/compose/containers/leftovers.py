"""Find and remove the projects of runs that were killed together with their reapers.

A helper exits with 0 when its controller disconnects. The engine therefore knows which projects
are in use, even by the clients on other machines.
"""

from __future__ import annotations

import os
import re
import time
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import unquote

from msgspec import Struct

from weaklink.apps.checkpoints.store import STORE_PREFIX
from weaklink.apps.compose.containers import engine
from weaklink.apps.compose.containers.cleanup import remove_project
from weaklink.apps.compose.containers.engine_address import find_engine_address
from weaklink.harness.base.text import pluralize

FIRST_HELPER_TIMEOUT_S = 600  # A project that is this new may be about to start its first helper.
_PROJECT_NAME = re.compile(rf"weaklink-[0-9a-f]{{12}}|{STORE_PREFIX}\w+")
Resources = Mapping[str, Sequence[Mapping[str, Any]]]  # The engine's listings, by their kind.


class DeadProject(Struct, frozen=True):
    """What a dead run has left.

    Attributes:
        counts: The number of its containers, networks, volumes and images.
        directory: Its temporary directory, on the machine of its controller.
    """

    name: str
    counts: Mapping[str, int]
    directory: str

    def __str__(self) -> str:
        counts = ", ".join(pluralize(count, kind) for kind, count in self.counts.items())
        return f"{self.name} ({counts})"


def find_dead_projects() -> list[DeadProject]:
    """Return the dead projects on the user's engine, or raise InfrastructureError."""
    filters = {"label": engine.PROJECT_LABEL}
    with closing(engine.connect(find_engine_address())) as api:
        with engine.engine_errors("list the projects"):
            resources = {  # Containers come last, so that no new project seems to have none.
                "image": api.images(filters=filters),
                "volume": api.volumes(filters=filters)["Volumes"] or (),
                "network": api.networks(filters=filters),
                "container": api.containers(all=True, filters=filters),
            }
    return select_dead_projects(resources, time.time())


def select_dead_projects(resources: Resources, now: float) -> list[DeadProject]:
    """Return the projects that have no running helper, and are not about to start one.

    Checkpoints have no helper. Any living project may belong to the sweep that needs them.
    """
    projects = defaultdict[str, list[tuple[str, Mapping[str, Any]]]](list)
    for kind, listing in sorted(resources.items()):
        for resource in listing:
            name = (resource["Labels"] or {}).get(engine.PROJECT_LABEL, "")
            projects[name].append((kind, resource))

    dead = []
    for name in sorted(filter(_PROJECT_NAME.fullmatch, projects)):
        containers = [resource for kind, resource in projects[name] if kind == "container"]
        helpers = [
            container for container in containers if engine.NODE_LABEL not in container["Labels"]
        ]
        if any(helper["State"] in ("running", "paused") for helper in helpers):
            continue

        labels = [resource["Labels"] for _, resource in projects[name]]
        age_s = now - max(int(label_set.get(engine.CREATED_LABEL, 0)) for label_set in labels)
        has_started = len(helpers) > 1 or any(
            helper["Status"].startswith("Exited (0)") for helper in helpers
        )
        if has_started or age_s > FIRST_HELPER_TIMEOUT_S:
            directory = unquote(labels[0].get(engine.DIRECTORY_LABEL, ""))
            dead.append(DeadProject(name, Counter(kind for kind, _ in projects[name]), directory))

    living = set(filter(_PROJECT_NAME.fullmatch, projects)) - {project.name for project in dead}
    if living:
        return [project for project in dead if not project.name.startswith(STORE_PREFIX)]
    return dead


def remove_dead_project(project: DeadProject) -> None:
    """Remove a project, and its directory if it is this user's. Raises InfrastructureError."""
    path = Path(project.directory)
    is_ours = False
    with suppress(OSError):
        is_ours = path.resolve() == path and path.stat().st_uid == os.getuid()
    directory = path if is_ours and path.name == project.name else None
    remove_project(find_engine_address(), project.name, directory)
