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
import time
from concurrent.futures import wait
from contextlib import suppress
from pathlib import Path
from typing import Any

from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.containers import helper_main
from weaklink.harness.drivers.live.containers.engine import (
    NODE_LABEL,
    PROJECT_LABEL,
    connect,
    engine_errors,
    start_thread,
)
from weaklink.harness.drivers.live.containers.helper import HelperFactory

NO_PENDING_REQUESTS = b"."  # The controller sends this if it has awaited all of its requests.
SETTLE_TIME_S = 2.0  # The engine completes a request even if its sender has died.
MAX_ATTEMPTS = 10
EXIT_TIMEOUT_S = 120.0


class ProjectReaper:
    """A process that removes a project and its directory when this process closes it or dies.

    Attributes:
        pipe: A child process that inherits this descriptor delays the removal until it exits.
    """

    def __init__(self, address: str, project: str, directory: Path) -> None:
        """Start the process for the engine at `address`."""
        read_fd, self.pipe = os.pipe()
        self._process = subprocess.Popen(
            [sys.executable, "-P", "-m", __name__, address, project, directory],
            stdin=read_fd,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            # Without the run's mark, because the run's own reaper must not kill this one.
            env={"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))},
            start_new_session=True,
        )
        os.close(read_fd)

    def close(self, *, has_pending_requests: bool) -> None:
        """Remove the project now, and wait until that is done."""
        with suppress(BrokenPipeError):
            os.write(self.pipe, b"" if has_pending_requests else NO_PENDING_REQUESTS)
        os.close(self.pipe)
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(EXIT_TIMEOUT_S)


def remove_containers(api: Any, containers: list[str]) -> None:
    """Kill and remove containers in parallel, or raise InfrastructureError."""

    def remove(container: str) -> None:
        # Podman would ask the container to stop first, and wait for ten seconds.
        with suppress(OSError):
            api.kill(container)
        api.remove_container(container, force=True, v=True)

    removals = [start_thread(remove, container) for container in containers]
    wait(removals)
    with engine_errors("remove a container"):
        for removal in removals:
            removal.result()


def _remove_project(api: Any, project: str, directory: Path) -> bool:
    """Remove what has the project's label, and its directory. Return whether there was anything."""
    filters = {"label": f"{PROJECT_LABEL}={project}"}
    with engine_errors("remove the project"):
        containers = api.containers(all=True, filters=filters)
        # A node uses the network of a helper, which Podman does not remove before it.
        for is_node in (True, False):
            selected = [it for it in containers if (NODE_LABEL in it["Labels"]) == is_node]
            remove_containers(api, [it["Id"] for it in selected])
        networks = api.networks(filters=filters)
        for network in networks:
            api.remove_network(network["Id"])
        volumes = api.volumes(filters=filters)["Volumes"] or ()
        for volume in volumes:
            api.remove_volume(volume["Name"])
        images = api.images(filters=filters)
        shutil.rmtree(directory, ignore_errors=True)
        helpers = HelperFactory(api, project, directory)
        if directory.exists() and images:  # The remaining files belong to the containers' users.
            helpers.call_once(helper_main.clear, str(directory))
            directory.rmdir()
        for _ in images:
            api.remove_image(helpers.image, force=True)
    return bool(containers or networks or volumes or images)


def _cancel_builds(project: str) -> None:
    """Interrupt the project's Compose commands. The engine then cancels their builds."""
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            arguments = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
            if f"--project-name={project}".encode() in arguments:
                os.kill(int(pid), signal.SIGTERM)


def main(address: str, project: str, directory: str) -> None:
    """Wait for the end of the input, and then remove the project."""
    for signum in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(signum, signal.SIG_IGN)
    is_settled = sys.stdin.buffer.read() == NO_PENDING_REQUESTS
    if not is_settled:
        _cancel_builds(project)
    for attempt in range(MAX_ATTEMPTS):
        with suppress(InfrastructureError):
            found = _remove_project(connect(address), project, Path(directory))
            if is_settled or (attempt and not found):
                return
        time.sleep(SETTLE_TIME_S)
    shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
