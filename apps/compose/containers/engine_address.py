"""Find the container engine that the `docker` command would use, or else Podman."""

from __future__ import annotations

import glob
import hashlib
import ipaddress
import json
import os
import subprocess
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from msgspec import Struct

from weaklink.apps.codes import AppErrorCode
from weaklink.harness.base.errors import InfrastructureError

UNIX_SCHEME = "unix://"
DEFAULT_SOCKET = "/var/run/docker.sock"
ADDRESS_VARIABLES = ("DOCKER_HOST", "CONTAINER_HOST")  # The second is Podman's.
CONSENT_VARIABLE = "WEAKLINK_REMOTE_ENGINE"
START_HINT = (
    "start Docker, or Podman's API with `systemctl --user start podman.socket`, or set DOCKER_HOST"
)
_PLAIN_PORT = 2375
_TLS_PORT = 2376


class EngineAddress(Struct, frozen=True):
    """Where an engine's API is.

    Attributes:
        url: A unix://, tcp:// or ssh:// URL.
        tls_directory: The directory with ca.pem, cert.pem and key.pem, or "" for no TLS.
        verifies_tls: Whether the engine's certificate is checked.
    """

    url: str
    tls_directory: str = ""
    verifies_tls: bool = True

    def open_url(self) -> str:
        """Return a unix:// or tcp:// URL, after forwarding a socket over SSH if necessary.

        Raises:
            InfrastructureError: If ssh fails.
        """
        parts = urlsplit(self.url)
        if parts.scheme == "tcp" and not parts.port:
            return f"tcp://{parts.netloc}:{_TLS_PORT if self.tls_directory else _PLAIN_PORT}"
        return _forward_socket(self.url)[0] if parts.scheme == "ssh" else self.url

    def find_tls_file(self, name: str) -> str | None:
        """Return the path of "ca", "cert" or "key", if the directory has that file."""
        path = os.path.join(self.tls_directory, f"{name}.pem")
        return path if os.path.exists(path) else None

    def to_variables(self) -> dict[str, str]:
        """Return the environment variables that make Compose use this engine."""
        mode = "DOCKER_TLS_VERIFY" if self.verifies_tls else "DOCKER_TLS"
        tls = {"DOCKER_CERT_PATH": self.tls_directory, mode: "1"} if self.tls_directory else {}
        return {"DOCKER_HOST": self.open_url(), **tls}


def make_unavailable_error(message: str) -> InfrastructureError:
    """Return the error for an engine that cannot be used."""
    return InfrastructureError(message, code=AppErrorCode.ENGINE_UNAVAILABLE)


def find_engine_address() -> EngineAddress:
    """Return the engine of DOCKER_HOST, of the selected context, or of a default socket.

    Raises:
        InfrastructureError: If there is none, or it is on another machine and the user has not
            named it in CONSENT_VARIABLE.
    """
    config = Path(os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker")).absolute()
    address = _read_variables(config) or _read_context(config) or _find_default_socket()
    if not (_is_on_this_machine(address.url) or os.environ.get(CONSENT_VARIABLE) == address.url):
        raise make_unavailable_error(
            f"the container engine at {address.url} is on another machine, which may serve "
            f"production. To run tests there, set {CONSENT_VARIABLE}={address.url}"
        )
    return address


def find_engine_sockets(environment: Mapping[str, str]) -> set[str]:
    """Find the sockets of all engines that a client could select without being given an address.

    Args:
        environment: The client's variables.

    Returns:
        The real paths of the existing sockets that are a default, or that a variable or any Docker
        context names.
    """
    home = environment.get("HOME") or os.path.expanduser("~")
    urls = [environment.get(name, "") for name in ADDRESS_VARIABLES]
    for config in filter(None, (environment.get("DOCKER_CONFIG"), f"{home}/.docker")):
        for file in glob.glob("contexts/meta/*/meta.json", root_dir=config):
            with suppress(OSError, ValueError, KeyError):
                urls.append(_read_endpoint(Path(config, file))["Host"])
    paths = [url.removeprefix("unix:") for url in urls if url.startswith("unix:")]
    paths += _list_default_sockets(environment)
    paths += _list_default_sockets({})  # The client may drop its variables.
    sockets = set()
    for path in paths:
        with suppress(PermissionError):
            if Path(path).is_socket():
                sockets.add(os.path.realpath(path))
    return sockets


def _is_on_this_machine(url: str) -> bool:
    if url.startswith(UNIX_SCHEME):
        return True
    with suppress(ValueError):
        parts = urlsplit(url)
        if parts.scheme in ("tcp", "ssh") and parts.hostname and parts.port != 0:
            with suppress(ValueError):
                return ipaddress.ip_address(parts.hostname).is_loopback
            return parts.hostname == "localhost"
    raise make_unavailable_error(
        f"the container engine's address must be unix://PATH, tcp://HOST:PORT or ssh://HOST: {url}"
    )


def _read_variables(config: Path) -> EngineAddress | None:
    """Return the engine that DOCKER_HOST and Docker's TLS variables select, if any."""
    if not (url := os.environ.get("DOCKER_HOST")):
        return None
    if "://" not in url:
        url = f"tcp://{url}"
    verifies = os.environ.get("DOCKER_TLS_VERIFY")
    if not (url.startswith("tcp:") and (verifies or os.environ.get("DOCKER_TLS"))):
        return EngineAddress(url)
    directory = os.path.abspath(os.environ.get("DOCKER_CERT_PATH") or config)
    return EngineAddress(url, directory, bool(verifies))


def _read_context(config: Path) -> EngineAddress | None:
    name = os.environ.get("DOCKER_CONTEXT")
    with suppress(OSError, ValueError, KeyError):
        name = name or json.loads((config / "config.json").read_bytes())["currentContext"]
    if not name or name == "default":
        return None

    key = hashlib.sha256(name.encode()).hexdigest()
    try:
        endpoint = _read_endpoint(config / "contexts/meta" / key / "meta.json")
        url = endpoint["Host"]
    except (OSError, ValueError, KeyError):
        message = f"cannot read the Docker context {name!r}: see `docker context ls`"
        raise make_unavailable_error(message) from None

    tls = config / "contexts/tls" / key / "docker"
    skips_check = endpoint.get("SkipTLSVerify")
    has_tls = url.startswith("tcp:") and (tls.is_dir() or skips_check)
    return EngineAddress(url, str(tls), not skips_check) if has_tls else EngineAddress(url)


def _read_endpoint(context_file: Path) -> Any:
    return json.loads(context_file.read_bytes())["Endpoints"]["docker"]


def _list_default_sockets(environment: Mapping[str, str]) -> tuple[str, ...]:
    runtime = environment.get("XDG_RUNTIME_DIR", f"/run/user/{os.getuid()}")
    return (
        DEFAULT_SOCKET,
        f"{runtime}/docker.sock",
        f"{runtime}/podman/podman.sock",
        "/run/podman/podman.sock",
    )


def _find_default_socket() -> EngineAddress:
    sockets = _list_default_sockets(os.environ)
    present = sorted(filter(os.path.exists, sockets), key=lambda path: not os.access(path, os.W_OK))
    if not present:
        raise make_unavailable_error(f"no container engine is running: {START_HINT}")
    return EngineAddress(UNIX_SCHEME + present[0])


@cache
def _forward_socket(url: str) -> tuple[str, subprocess.Popen[bytes]]:
    """Return a local URL for an engine's socket, and an ssh that runs until this process exits."""
    parts = urlsplit(url)
    directory = tempfile.mkdtemp(prefix="weaklink-")
    forwarding = f"{directory}/api:{parts.path.rstrip('/') or DEFAULT_SOCKET}"
    options = ("-oBatchMode=yes", "-oExitOnForwardFailure=yes", "-oConnectTimeout=30", "-Snone")
    command = ["ssh", *options, "-TL", forwarding, "--", f"ssh://{parts.netloc}", "echo ready; cat"]
    with tempfile.TemporaryFile() as errors:
        process = subprocess.Popen(
            ["sh", "-c", '"$@"; rm -r "$0"', directory, *command],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=errors,
            start_new_session=True,  # After Ctrl-C, the cleanup still needs it.
        )
        if b"ready\n" not in (process.stdout or ()):
            process.communicate()
            errors.seek(0)
            reason = errors.read().decode(errors="replace").strip()
            raise make_unavailable_error(f"cannot use the container engine at {url}: {reason}")
    return f"{UNIX_SCHEME}{directory}/api", process
