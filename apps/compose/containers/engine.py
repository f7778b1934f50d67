"""Call the API of the container engine. Docker and Podman serve the same one."""

from __future__ import annotations

import asyncio
import os
import ssl
import struct
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import quote, urlsplit

from weaklink.apps.codes import AppErrorCode
from weaklink.apps.compose.containers.engine_address import (
    START_HINT,
    UNIX_SCHEME,
    EngineAddress,
    make_unavailable_error,
)
from weaklink.apps.requirements import require_compose_extra
from weaklink.harness.base.errors import InfrastructureError

T = TypeVar("T")

PROJECT_LABEL = "weaklink.project"  # Everything that a project creates has its name in this label.
NODE_LABEL = "weaklink.node"  # On the containers of nodes and jobs, but not on helpers.
DIRECTORY_LABEL = "weaklink.directory"
CREATED_LABEL = "weaklink.created"
API_TIMEOUT_S = 180
MAX_CONNECTIONS = 256
STANDARD_OUTPUT = 1
_FRAME_HEADER = struct.Struct(">BxxxI")  # The number of the stream, and the size.


def make_labels(directory: Path) -> dict[str, str]:
    """Return the labels for a new part of the project that has this temporary directory."""
    return {
        PROJECT_LABEL: directory.name,
        DIRECTORY_LABEL: quote(str(directory)),
        CREATED_LABEL: str(int(time.time())),
    }


def connect(address: EngineAddress) -> Any:
    """Return a low-level client of the Docker SDK, or raise InfrastructureError."""
    require_compose_extra()
    import docker

    tls = None
    if address.tls_directory:
        authority, certificate, key = map(address.find_tls_file, ("ca", "cert", "key"))
        identity = (certificate, key) if certificate and key else None
        tls = docker.TLSConfig(identity, authority, address.verifies_tls)

    class DirectClient(docker.APIClient):
        """Ignores the shell's proxies and certificates, which would replace the engine's."""

        trust_env: Any = property(lambda _: False, lambda *_: None)

    try:
        return DirectClient(
            address.open_url(), "auto", API_TIMEOUT_S, tls or False, max_pool_size=MAX_CONNECTIONS
        )
    except docker.errors.DockerException as error:
        path = address.url.removeprefix(UNIX_SCHEME)
        if path == address.url:
            problem = str(_find_first_error(error))
        elif os.path.exists(path) and not os.access(path, os.W_OK):
            problem = "you may not open its socket; join the group `docker`, or use rootless Podman"
        else:
            problem = f"it does not respond; {START_HINT}"
        message = f"cannot use the container engine at {address.url}: {problem}"
        raise make_unavailable_error(message) from None


def _find_first_error(error: BaseException) -> BaseException:
    return _find_first_error(error.__context__) if error.__context__ else error


async def attach_container(
    address: EngineAddress, container: str, *, has_input: bool = False
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect to the standard streams of a container, or raise OSError.

    With TLS, the SDK's socket withholds output, and cannot be read and written at once.
    """
    url = address.open_url()
    if url.startswith(UNIX_SCHEME):
        reader, writer = await asyncio.open_unix_connection(url.removeprefix(UNIX_SCHEME))
    else:
        parts = urlsplit(url)
        tls = _create_tls_context(address) if address.tls_directory else None
        reader, writer = await asyncio.open_connection(parts.hostname, parts.port, ssl=tls)

    target = f"/containers/{container}/attach?stream=1&stdout=1&stderr=1&stdin={has_input:d}"
    headers = "Host: docker\r\nContent-Length: 0\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n"
    writer.write(f"POST {target} HTTP/1.1\r\n{headers}\r\n".encode())

    with ExitStack() as on_error:
        on_error.callback(writer.close)
        async with asyncio.timeout(API_TIMEOUT_S):
            status = (await reader.readline()).decode(errors="replace").partition(" ")[2].strip()
            if not status.startswith(("101", "200")):
                raise OSError(f"the engine refused to attach: {status or 'no response'}")
            while (await reader.readline()).strip():
                pass  # Skip the response's headers.
        on_error.pop_all()
    return reader, writer


def _create_tls_context(address: EngineAddress) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=address.find_tls_file("ca"))
    if not address.verifies_tls:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if certificate := address.find_tls_file("cert"):
        context.load_cert_chain(certificate, address.find_tls_file("key"))
    return context


async def read_output_frame(reader: asyncio.StreamReader) -> tuple[int, bytes]:
    """Return a stream's number and data from a container without a terminal, or raise EOFError."""
    stream, size = _FRAME_HEADER.unpack(await reader.readexactly(_FRAME_HEADER.size))
    return stream, await reader.readexactly(size)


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


@contextmanager
def engine_errors(action: str) -> Iterator[None]:
    """Convert the SDK's exceptions to InfrastructureError. `action` completes "cannot ..."."""
    from docker.errors import DockerException

    try:
        yield
    except (DockerException, OSError) as error:
        reason = str(getattr(error, "explanation", "") or error)
        raise InfrastructureError(
            f"cannot {action}: {reason}", code=AppErrorCode.ENGINE_REQUEST_FAILED, output=reason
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
