"""Helper containers, which run helper_main.py, and the controller's connections to them.

A helper's image is empty. The machine's system directories are mounted read-only, so it has the
controller's Python, nft and iptables, and nothing must be pulled or built.
"""

from __future__ import annotations

import io
import json
import os
import socket
import sys
import threading
import time
from collections.abc import Callable, Sequence
from importlib import import_module
from pathlib import Path
from typing import Any

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.containers import helper_main
from weaklink.harness.drivers.live.containers.engine import PROJECT_LABEL, engine_errors

SYSTEM_PATHS = (
    *("/usr", "/bin", "/sbin", "/lib", "/lib64", "/nix"),
    *("/etc/alternatives", "/etc/ld.so.cache", "/etc/protocols"),
)
PYTHON = os.path.realpath(sys.executable)
START_TIMEOUT_S = 60.0
CALL_TIMEOUT_S = 600.0  # A call may copy a large directory.
START_POLL_INTERVAL_S = 0.02
_SCRIPT = os.path.realpath(helper_main.__file__)
_EMPTY_TAR = bytes(10240)


def make_bind(source: str, target: str = "", *, read_only: bool = True) -> dict[str, Any]:
    """Return the API's description of a bind mount. By default, both paths are the same."""
    return {"Type": "bind", "Source": source, "Target": target or source, "ReadOnly": read_only}


def _locate_package(name: str) -> str:
    return str(Path(import_module(name).__file__ or "").resolve().parent)


def _list_import_directories() -> list[str]:
    return [os.path.dirname(_locate_package(name)) for name in ("weaklink", "msgspec")]


def _list_runtime_paths() -> list[str]:
    """Return the paths that a helper needs from this machine. None contains another."""
    paths = {
        *filter(os.path.exists, SYSTEM_PATHS),
        os.path.realpath(sys.base_prefix),
        PYTHON,
        *map(_locate_package, ("weaklink", "weaklink.harness", "msgspec")),
    }
    return sorted(it for it in paths if not any(it.startswith(f"{other}/") for other in paths))


class HelperFactory:
    """Creates the helper containers of one project.

    Attributes:
        image: The name of their image, which `import_image` creates.
    """

    def __init__(self, api: Any, project: str, directory: Path) -> None:
        """Prepare to create helpers. They can write to `directory`, under the same path."""
        self._api, self._project, self._directory = api, project, directory
        self.image = f"localhost/{project}-helper"

    def import_image(self) -> None:
        """Create the empty image, or raise InfrastructureError."""
        with engine_errors("create the helper image"):
            self._api.import_image_from_data(
                _EMPTY_TAR, self.image, changes=[f"LABEL {PROJECT_LABEL}={self._project}"]
            )

    def start(
        self, name: str, mounts: Sequence[dict[str, Any]] = (), **settings: Any
    ) -> HelperContainer:
        """Start a helper that serves requests, or raise InfrastructureError.

        `settings` are fields of the API's container configuration.
        """
        path = self._directory / f"{name}.sock"
        path.unlink(missing_ok=True)
        with engine_errors(f"start the helper container of {name}"):
            container = self._create(["serve", str(path)], mounts, settings, f"{name}-helper")
            self._api.start(container)
            deadline = time.monotonic() + START_TIMEOUT_S
            delay_s = START_POLL_INTERVAL_S
            while not path.exists():
                time.sleep(delay_s := min(1.0, delay_s * 1.3))
                if time.monotonic() > deadline or not (path.exists() or self._runs(container)):
                    output = self._api.logs(container, tail=5).decode(errors="replace").strip()
                    raise InfrastructureError(
                        "Weaklink's helper container did not start. The engine must run on this "
                        f"Linux machine, and see the same files. {output}".strip(),
                        code=ErrorCode.ENGINE_UNAVAILABLE,
                    )
        return HelperContainer(name, container, path)

    def _runs(self, container: str) -> bool:
        return bool(self._api.inspect_container(container)["State"]["Running"])

    def call_once(self, function: Callable[..., Any], *args: str, **host_config: Any) -> Any:
        """Call a function of helper_main.py in a new container, or raise InfrastructureError."""
        with engine_errors(f"run {function.__name__} in a helper container"):
            settings = {"HostConfig": host_config}
            container = self._create(["call", function.__name__, *args], (), settings, "")
            try:
                self._api.start(container)
                status = self._api.wait(container)["StatusCode"]
                output = self._api.logs(container).decode(errors="replace")
            finally:
                self._api.remove_container(container, force=True)
            if status:
                raise OSError(output.strip().rpartition("\n")[2])
        return json.loads(output)

    def _create(
        self,
        arguments: Sequence[str],
        mounts: Sequence[dict[str, Any]],
        settings: dict[str, Any],
        name: str,
    ) -> str:
        """Create a helper container, and return its ID."""
        host_config = {
            "Mounts": [
                *map(make_bind, _list_runtime_paths()),
                make_bind(str(self._directory), read_only=False),
                *mounts,
            ],
            "Tmpfs": {"/run": ""},
            "NetworkMode": "none",
            "SecurityOpt": ["label=disable"],  # SELinux would deny access to the mounts.
            **settings.get("HostConfig", {}),
        }
        config = {
            **settings,
            "Image": self.image,
            "Cmd": [PYTHON, "-I", "-S", _SCRIPT, *arguments],
            "Env": [
                "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
                f"PYTHONPATH={os.pathsep.join(_list_import_directories())}",
                f"LD_LIBRARY_PATH={os.path.realpath(sys.base_prefix)}/lib",
            ],
            "Labels": {PROJECT_LABEL: self._project},
            "HostConfig": host_config,
        }
        full_name = f"{self._project}-{name}" if name else None
        return str(self._api.create_container_from_config(config, full_name)["Id"])


class HelperContainer:
    """A running helper. Its methods block, and may be called from any thread.

    Attributes:
        id: The container's ID.
        address: Its IPv4 address in the project's network, or "" if it has none.
    """

    def __init__(self, name: str, container: str, socket_path: Path) -> None:
        self.id, self.address = container, ""
        self._name, self._socket_path = name, socket_path
        self._socket_connection: socket.socket | None = None
        self._socket_lock = threading.Lock()

    def connect(self) -> socket.socket:
        """Open a connection to the helper, or raise OSError."""
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        connection.settimeout(CALL_TIMEOUT_S)
        directory = os.open(self._socket_path.parent, os.O_PATH)
        try:  # The real path may be too long for a socket's address.
            connection.connect(f"/proc/self/fd/{directory}/{self._socket_path.name}")
        except OSError:
            connection.close()
            raise
        finally:
            os.close(directory)
        return connection

    def call(self, function: Callable[..., Any], *args: Any) -> Any:
        """Call a function of helper_main.py in the helper, or raise InfrastructureError."""
        try:
            with self.connect() as connection:
                return request(connection, function, args)[0]
        except OSError as error:
            raise InfrastructureError(
                f"container {self._name}: {error}",
                code=ErrorCode.HOST_CALL_FAILED,
                host=self._name,
                errno=error.errno,
            ) from None

    def open_socket(self, bind_to: tuple[str, int] | None = None, mark: int = 0) -> socket.socket:
        """Return a non-blocking TCP socket in the helper's network, or raise OSError.

        A socket stays in the network in which it was created. This is how the controller reaches
        containers without privileges, and without publishing a port.
        """
        with self._socket_lock:
            self._socket_connection = self._socket_connection or self.connect()
            _, (fd,) = request(self._socket_connection, helper_main.open_socket, (bind_to, mark))
        os.set_inheritable(fd, False)
        sock = socket.socket(fileno=fd)
        sock.setblocking(False)
        return sock

    def open_unix_table(self) -> io.FileIO:
        """Open the table of the Unix sockets in the helper's network, or raise OSError."""
        with self.connect() as connection:
            _, (fd,) = request(connection, helper_main.open_unix_table, ())
        os.set_inheritable(fd, False)
        return io.FileIO(fd)

    def disconnect(self) -> None:
        """Close the connection that `open_socket` keeps."""
        with self._socket_lock:
            if self._socket_connection:
                self._socket_connection.close()
            self._socket_connection = None


def request(
    connection: socket.socket,
    function: Callable[..., Any],
    args: Sequence[Any],
    fds: Sequence[int] = (),
) -> tuple[Any, list[int]]:
    """Send a request to a helper, and return the result and descriptors, or raise OSError."""
    socket.send_fds(connection, [json.dumps([function.__name__, *args]).encode()], fds)
    return receive(connection)


def receive(connection: socket.socket) -> tuple[Any, list[int]]:
    """Return the result and the descriptors of a helper's next response, or raise OSError."""
    data, fds, _, _ = socket.recv_fds(connection, helper_main.MAX_MESSAGE_BYTES, 1)
    if not data:
        raise ConnectionResetError("its helper container has exited")
    response = json.loads(data)
    if "error" in response:
        error = OSError(response["error"])
        error.errno, error.strerror = response["errno"], None
        raise error
    return response["result"], fds
