"""Helper containers, which run helper_server.py for as long as the controller is attached."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from weaklink.apps.compose.containers import helper_server
from weaklink.apps.compose.containers.engine import (
    API_TIMEOUT_S,
    attach_container,
    engine_errors,
    make_labels,
    remove_containers,
    start_thread,
)
from weaklink.apps.compose.containers.engine_address import EngineAddress
from weaklink.apps.compose.containers.helper_connection import HelperConnection
from weaklink.apps.compose.containers.helper_image import HelperImage
from weaklink.apps.compose.containers.holder_sockets import PassedSockets, TunneledSockets
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.processes.child_runtime import temporary_event_loop


def make_bind(source: str, target: str = "", *, read_only: bool = True) -> dict[str, Any]:
    """Return the API's description of a bind mount. By default, both paths are the same."""
    return {"Type": "bind", "Source": source, "Target": target or source, "ReadOnly": read_only}


def make_volume_mount(name: str, target: str) -> dict[str, Any]:
    """Return the API's description of a volume's mount."""
    return {"Type": "volume", "Source": name, "Target": target, "VolumeOptions": {"NoCopy": True}}


class HelperFactory:
    """Creates the helper containers of one project. The creator must call `close`.

    Args:
        directory: The project's directory on this machine, which has the project's name.
        workspace: A mount that all helpers get. By default, it is that directory.
    """

    def __init__(
        self,
        api: Any,
        address: EngineAddress,
        image: HelperImage,
        directory: Path,
        workspace: dict[str, Any] | None = None,
    ) -> None:
        self._api = api
        self._address = address
        self.image = image
        self._directory = directory
        self._workspace = workspace or make_bind(str(directory), read_only=False)
        self._helpers: list[HelperContainer] = []
        started = Future[asyncio.AbstractEventLoop]()

        def serve_tunnels() -> None:  # They outlive the event loops of runs.
            with temporary_event_loop() as loop:
                loop.call_soon(started.set_result, loop)
                loop.run_forever()

        self._thread = start_thread(serve_tunnels)
        self._loop = started.result()

    def start(
        self, name: str, mounts: Sequence[dict[str, Any]] = (), **settings: Any
    ) -> HelperContainer:
        """Start a helper, or raise InfrastructureError.

        `settings` are fields of the API's container configuration.
        """
        with engine_errors(f"start the helper container of {name}"), ExitStack() as on_error:
            container = self._create(name, mounts, settings)
            on_error.callback(remove_containers, self._api, [container])
            attaching = asyncio.run_coroutine_threadsafe(self._attach(container), self._loop)
            connection = attaching.result(API_TIMEOUT_S)
            self._api.start(container)
            sockets = (
                PassedSockets(connection, self._directory / f"{container[:12]}.sock")
                if self.image.mounted_paths
                else TunneledSockets(connection)
            )
            on_error.pop_all()
        helper = HelperContainer(name, container, connection, sockets)
        self._helpers.append(helper)
        return helper

    async def _attach(self, container: str) -> HelperConnection:
        return HelperConnection(*await attach_container(self._address, container, has_input=True))

    def remove(self, helper: HelperContainer) -> None:
        """Remove a helper, or raise InfrastructureError."""
        remove_containers(self._api, [helper.id])
        self._helpers.remove(helper)
        helper.sockets.close()
        helper.connection.close()

    def call_once(self, function: Callable[..., Any], *args: Any, **host_config: Any) -> Any:
        """Call a function of helper_main.py in a new container, or raise InfrastructureError."""
        helper = self.start(f"{function.__name__}-{secrets.token_hex(3)}", HostConfig=host_config)
        try:
            return helper.call(function, *args)
        finally:
            self.remove(helper)

    def close(self) -> None:
        """Disconnect from all helpers, which then exit."""
        for helper in self._helpers:
            helper.sockets.close()
        with suppress(RuntimeError):  # It is closed already.
            self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.result()

    def _create(self, name: str, mounts: Sequence[dict[str, Any]], settings: dict[str, Any]) -> str:
        """Create a helper container, and return its ID."""
        host_config = {
            "Mounts": [*map(make_bind, self.image.mounted_paths), self._workspace, *mounts],
            "Tmpfs": {"/run": ""},
            "NetworkMode": "none",
            "SecurityOpt": ["label=disable"],  # SELinux would deny access to the mounts.
            "LogConfig": {"Type": "none"},  # The output is the tunnel.
            **settings.get("HostConfig", {}),
        }
        config = {
            **settings,
            **dict.fromkeys(("OpenStdin", "StdinOnce", "AttachStdin"), True),
            "Image": self.image.name,
            "Entrypoint": list(self.image.python),
            "Cmd": ["-P", "-m", helper_server.__name__],
            "Env": list(self.image.environment),
            "Labels": make_labels(self._directory),
            "HostConfig": host_config,
        }
        full_name = f"{self._directory.name}-{name}-helper"
        return str(self._api.create_container_from_config(config, full_name)["Id"])


class HelperContainer:
    """A running helper. Any thread may use it.

    Attributes:
        id: The container's ID.
        address: Its IPv4 address in the project's network, or "" if it has none.
        sockets: Opens TCP sockets in its network.
    """

    def __init__(
        self,
        name: str,
        container: str,
        connection: HelperConnection,
        sockets: PassedSockets | TunneledSockets,
    ) -> None:
        self._name = name
        self.id = container
        self.address = ""
        self.connection = connection
        self.sockets = sockets

    def call(self, function: Callable[..., Any], *args: Any) -> Any:
        """Call a function of helper_main.py in the helper, or raise InfrastructureError."""
        with self.converting_errors():
            return self.connection.call(function, *args)

    async def call_async(self, function: Callable[..., Any], *args: Any) -> Any:
        """Do the same without blocking the event loop, and without a time limit."""
        with self.converting_errors():
            return await asyncio.wrap_future(self.connection.submit(function, *args))

    @contextmanager
    def converting_errors(self) -> Iterator[None]:
        """Convert the OSError of a call to InfrastructureError."""
        try:
            yield
        except OSError as error:
            raise InfrastructureError(
                f"container {self._name}: {str(error) or 'it does not respond'}",
                code=ErrorCode.HOST_CALL_FAILED,
                host=self._name,
                errno=error.errno,
            ) from None
