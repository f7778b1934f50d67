"""Remove everything of a project from the engine, even if the controller was killed.

`ProjectReaper` runs this module as a process that waits for the end of its input. That comes when
the controller closes the pipe or dies, and all of its Compose commands have exited.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from msgspec import json

from weaklink.apps.checkpoints.store import STORE_PREFIX
from weaklink.apps.compose.containers import helper_main
from weaklink.apps.compose.containers.engine import (
    NODE_LABEL,
    PROJECT_LABEL,
    connect,
    engine_errors,
    remove_containers,
)
from weaklink.apps.compose.containers.engine_address import EngineAddress
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.project_imports import make_import_variables

NO_PENDING_REQUESTS = b"."  # The controller sends this if it has awaited all of its requests.
SETTLE_TIME_S = 2.0  # The engine completes a request even if its sender has died.
SSH_VARIABLES = ("PATH", "HOME", "SSH_AUTH_SOCK", "TMPDIR")
MAX_ATTEMPTS = 10
EXIT_TIMEOUT_S = 120.0


def make_command(address: EngineAddress, directory: Path) -> list[str]:
    """Return the command that runs `main`."""
    return [sys.executable, "-P", "-m", __name__, json.encode(address).decode(), str(directory)]


def make_environment() -> dict[str, str]:
    """Return that command's variables. They lack the run's mark, so that it outlives the run."""
    ssh = {name: os.environ[name] for name in SSH_VARIABLES if name in os.environ}
    return {**ssh, **make_import_variables()}


class ProjectReaper:
    """A process that removes a project and its directory when this process closes it or dies.

    Attributes:
        pipe: A child process that inherits this descriptor delays the removal until it exits.
    """

    def __init__(self, address: EngineAddress, directory: Path) -> None:
        """Start the process for the project that is named like its `directory`."""
        read_fd, self.pipe = os.pipe()
        self._lock = threading.Lock()
        self._is_closed = False
        self._process = subprocess.Popen(
            make_command(address, directory),
            stdin=read_fd,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            env=make_environment(),
            start_new_session=True,
        )
        os.close(read_fd)

    def report_build(self, group: int) -> None:
        """Name the process group of a build that must be canceled first, or 0 once it has ended."""
        with self._lock, suppress(BrokenPipeError):
            if not self._is_closed:
                os.write(self.pipe, b"%d\n" % group)

    def close(self, *, has_pending_requests: bool) -> None:
        """Remove the project now, and wait until that is done."""
        with self._lock, suppress(BrokenPipeError):
            self._is_closed = True
            os.write(self.pipe, b"" if has_pending_requests else NO_PENDING_REQUESTS)
        os.close(self.pipe)
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(EXIT_TIMEOUT_S)


def remove_project(address: EngineAddress, project: str, directory: Path | None) -> bool:
    """Remove what has the project's label, and its directory. Return whether there was anything."""
    filters = {"label": f"{PROJECT_LABEL}={project}"}
    with closing(connect(address)) as api, engine_errors("remove the project"):
        containers = api.containers(all=True, filters=filters)
        # A node uses the network of a helper, which Podman does not remove before it.
        for is_node in (True, False):
            selected = [
                container
                for container in containers
                if (NODE_LABEL in container["Labels"]) == is_node
            ]
            remove_containers(api, [container["Id"] for container in selected])

        networks = api.networks(filters=filters)
        for network in networks:
            api.remove_network(network["Id"])
        volumes = api.volumes(filters=filters)["Volumes"] or ()
        for volume in volumes:
            api.remove_volume(volume["Name"])

        images = api.images(filters=filters)
        if directory:
            shutil.rmtree(directory, ignore_errors=True)
            if directory.exists() and images and not project.startswith(STORE_PREFIX):
                _remove_foreign_files(api, address, directory)
        for image in images:
            api.remove_image(image["Id"], force=True)
    return bool(containers or networks or volumes or images)


def _remove_foreign_files(api: Any, address: EngineAddress, directory: Path) -> None:
    """Remove a directory whose files belong to the users of containers."""
    from weaklink.apps.compose.containers.helper import HelperFactory
    from weaklink.apps.compose.containers.helper_image import describe_empty_image

    with closing(
        HelperFactory(api, address, describe_empty_image(directory), directory)
    ) as helpers:
        helpers.call_once(helper_main.clear, str(directory))
    directory.rmdir()


def main(address: EngineAddress, directory: Path) -> None:
    """Wait for the end of the input, and then remove the project."""
    for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(signum, signal.SIG_IGN)

    # Each complete line has the process group of the current build, or 0 if none is running.
    *builds, last_line = sys.stdin.buffer.read().split(b"\n")
    is_settled = last_line == NO_PENDING_REQUESTS
    if builds and (group := int(builds[-1])):
        with suppress(OSError):  # The engine cancels the build when Compose disconnects.
            os.killpg(group, signal.SIGTERM)

    # A pending request may still create something, so repeat until a later pass finds nothing.
    for attempt in range(MAX_ATTEMPTS):
        with suppress(InfrastructureError):
            found = remove_project(address, directory.name, directory)
            if is_settled or (attempt and not found):
                return
        time.sleep(SETTLE_TIME_S)
    shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main(json.decode(sys.argv[1], type=EngineAddress), Path(sys.argv[2]))
