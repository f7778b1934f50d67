"""Find the container engine, and call its API. Docker and Podman serve the same one."""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.install_hints import pip_install_command

T = TypeVar("T")

PROJECT_LABEL = "weaklink.project"  # Everything that a project creates has its name in this label.
NODE_LABEL = "weaklink.node"  # On the containers of nodes and jobs, but not on helpers.
UNIX_SCHEME = "unix://"
API_TIMEOUT_S = 180
MAX_CONNECTIONS = 256
START_HINT = (
    "start Docker, or Podman's API with `systemctl --user start podman.socket`, or set DOCKER_HOST"
)


def find_engine_address() -> str:
    """Return the address of the engine that the `docker` command would use, or else of Podman.

    Raises:
        InfrastructureError: If there is no engine, or it is on another machine.
    """
    runtime = os.environ.get("XDG_RUNTIME_DIR", f"/run/user/{os.getuid()}")
    sockets = (
        "/var/run/docker.sock",
        f"{runtime}/docker.sock",
        f"{runtime}/podman/podman.sock",
        "/run/podman/podman.sock",
    )
    present = sorted(filter(os.path.exists, sockets), key=lambda it: not os.access(it, os.W_OK))
    address = os.environ.get("DOCKER_HOST") or _read_context_address()
    if not (address or present):
        raise _make_unavailable_error(f"no container engine is running: {START_HINT}")
    if address and not address.startswith(UNIX_SCHEME):
        raise _make_unavailable_error(
            f"the container engine must run on this machine, at a {UNIX_SCHEME} address, but it is "
            f"at {address}"
        )
    return address or UNIX_SCHEME + present[0]


def _read_context_address() -> str:
    """Return the address in the Docker context that the user has selected, or ""."""
    with suppress(OSError, ValueError, KeyError, RuntimeError):
        directory = Path(os.environ.get("DOCKER_CONFIG") or Path.home() / ".docker")
        name = (
            os.environ.get("DOCKER_CONTEXT")
            or json.loads((directory / "config.json").read_bytes())["currentContext"]
        )
        file = directory / "contexts/meta" / hashlib.sha256(name.encode()).hexdigest() / "meta.json"
        return str(json.loads(file.read_bytes())["Endpoints"]["docker"]["Host"])
    return ""


def _make_unavailable_error(message: str) -> InfrastructureError:
    return InfrastructureError(message, code=ErrorCode.ENGINE_UNAVAILABLE)


def connect(address: str) -> Any:
    """Return a low-level client of the Docker SDK, or raise InfrastructureError."""
    try:
        import docker
    except ModuleNotFoundError:
        raise InfrastructureError(
            f"containers need the Python library docker: {pip_install_command('docker')}",
            code=ErrorCode.DEPENDENCY_MISSING,
            program="docker",
        ) from None
    path = address.removeprefix(UNIX_SCHEME)
    try:
        return docker.APIClient(
            address, version="auto", timeout=API_TIMEOUT_S, max_pool_size=MAX_CONNECTIONS
        )
    except docker.errors.DockerException:
        is_denied = os.path.exists(path) and not os.access(path, os.W_OK)
        problem = (
            "you may not open its socket; join the group `docker`, or use rootless Podman"
            if is_denied
            else f"it does not respond; {START_HINT}"
        )
        message = f"cannot use the container engine at {address}: {problem}"
        raise _make_unavailable_error(message) from None


@contextmanager
def engine_errors(action: str) -> Iterator[None]:
    """Convert the SDK's exceptions to InfrastructureError. `action` completes "cannot ..."."""
    from docker.errors import DockerException

    try:
        yield
    except (DockerException, OSError) as error:
        reason = str(getattr(error, "explanation", "") or error)
        raise InfrastructureError(
            f"cannot {action}: {reason}", code=ErrorCode.ENGINE_REQUEST_FAILED, output=reason
        ) from None


def start_thread(function: Callable[..., T], *args: Any) -> Future[T]:
    """Call a blocking function in a new thread. Unlike a pool's, it cannot delay the exit."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(function(*args))
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, name="engine", daemon=True).start()
    return future


async def run_in_thread(function: Callable[..., T], *args: Any) -> T:
    """Call a blocking function without blocking the event loop."""
    return await asyncio.wrap_future(start_thread(function, *args))
