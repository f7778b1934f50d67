"""Keep a scenario's command away from the user's container engine.

A command such as `docker compose run tests` would start the user's real project, and write to its
volumes. A private network does not prevent that, because an engine listens on a Unix socket.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Mapping
from concurrent.futures import Executor
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from weaklink.apps.compose.containers.engine_address import (
    ADDRESS_VARIABLES,
    UNIX_SCHEME,
    find_engine_sockets,
)
from weaklink.apps.sweep.scenario.private_files import (
    create_socket_directory,
    enter_mount_namespace,
)
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.processes.libc import call_libc

REFUSAL = "Weaklink does not let a scenario's command use Docker or Podman"
EXPLANATION = (
    "It tried to use Docker or Podman. Weaklink blocks that, because it could change your own "
    "containers and volumes. A private copy of the application is already running: run the test "
    "directly on this machine, and have it send its requests to $BASE_URL. For a Compose "
    "project, the whole command may also be `docker compose run SERVICE`, without a script"
)
# These select another engine than the address variables do, or another protocol.
_REMOVED_VARIABLES = (
    "CONTAINER_CONNECTION",
    "DOCKER_CERT_PATH",
    "DOCKER_CONTEXT",
    "DOCKER_TLS",
    "DOCKER_TLS_VERIFY",
)
_MS_RDONLY = 1
_MS_BIND = 0x1000


class EngineBlocker:
    """A socket that takes the place of every engine, and refuses all requests.

    The creator must call `close`, even if `open` fails.

    Attributes:
        was_contacted: Whether a client has connected. The owner may reset it.
    """

    def __init__(self) -> None:
        self.was_contacted = False
        self._cleanup = ExitStack()

    async def open(self, thread: Executor, variables: Mapping[str, str]) -> dict[str, str]:
        """Start to listen, and hide the real engines if the machine allows mount namespaces.

        Args:
            thread: The executor whose only thread starts the command. Other threads keep their
                access to the engines.
            variables: The command's variables.

        Returns:
            A copy of `variables` that leads the clients of Docker and Podman to this socket.

        Raises:
            InfrastructureError: If the machine has namespaces, but an engine cannot be hidden.
        """
        path = self._cleanup.enter_context(create_socket_directory()) / "blocked.sock"
        server = await asyncio.start_unix_server(self._refuse, path)
        self._cleanup.callback(server.close)
        thread.submit(_hide_engines, path, variables).result()
        kept = {name: value for name, value in variables.items() if name not in _REMOVED_VARIABLES}
        return kept | dict.fromkeys(ADDRESS_VARIABLES, f"{UNIX_SCHEME}{path}")

    def close(self) -> None:
        """Stop listening, and remove the socket."""
        self._cleanup.close()

    async def _refuse(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answer with an error in the format of the Docker API, which clients print."""
        self.was_contacted = True
        body = json.dumps({"message": REFUSAL})
        response = (
            "HTTP/1.1 403 Forbidden\r\nContent-Type: application/json\r\n"
            f"Content-Length: {len(body)}\r\nConnection: close\r\n\r\n{body}"
        )
        with closing(writer), suppress(OSError):
            if await reader.read(1):
                writer.write(response.encode())
                writer.write_eof()
            # A client that cannot send its whole request reports that in place of the response.
            while await reader.read(1 << 16):
                pass


def _hide_engines(replacement: Path, variables: Mapping[str, str]) -> None:
    """Hide the engines that the shell or the plan knows from this thread and its children."""
    if not enter_mount_namespace():
        return
    environments = (dict(os.environ), {**os.environ, **variables})
    for path in {path for known in environments for path in find_engine_sockets(known)}:
        _cover(path, os.fsencode(replacement), None, _MS_BIND)
    for path in {path for known in environments for path in _find_podman_storage(known)}:
        _cover(path, b"tmpfs", b"tmpfs", _MS_RDONLY)


def _find_podman_storage(environment: Mapping[str, str]) -> list[str]:
    """Return the directories that Podman changes directly, without a socket.

    It does so if it does not get CONTAINER_HOST, as when tox filters the environment.
    """
    home = environment.get("HOME") or os.path.expanduser("~")
    user_data = environment.get("XDG_DATA_HOME") or f"{home}/.local/share"
    paths = (f"{parent}/containers/storage" for parent in ("/var/lib", user_data))
    return [path for path in paths if os.path.isdir(path)]


def _cover(path: str, source: bytes, file_system: bytes | None, flags: int) -> None:
    try:
        call_libc("mount", source, os.fsencode(path), file_system, flags, None)
    except OSError as error:
        raise InfrastructureError(
            f"the command cannot be started, because the container engine at {path} cannot be "
            f"hidden from it: {error.strerror}",
            code=ErrorCode.SPAWN_FAILED,
            host="local",
            errno=error.errno,
        ) from None
