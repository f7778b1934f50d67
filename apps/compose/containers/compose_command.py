"""Find the Compose command. It needs no engine to read a file, and no Python library."""

from __future__ import annotations

import os
import shutil
import subprocess
from functools import cache

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError

COMPOSE_HINT = "install Docker Compose 2 or later (docker-compose-plugin), which Podman uses too"
# What Compose needs to find its plugins, its credentials and `~`. No other variable of the shell
# may reach a Compose file.
INHERITED_VARIABLES = ("PATH", "HOME", "DOCKER_CONFIG", "XDG_RUNTIME_DIR", "DOCKER_BUILDKIT")
_CANDIDATES = (("docker", "compose"), ("docker-compose",))
_VERSION_TIMEOUT_S = 60


def compose_environment() -> dict[str, str]:
    """Return the variables with which Compose runs."""
    return {name: os.environ[name] for name in INHERITED_VARIABLES if name in os.environ}


def find_compose() -> tuple[str, ...]:
    """Return the start of a Compose command line, or raise InfrastructureError."""
    if command := _find_on_path(os.environ.get("PATH", "")):
        return command
    raise InfrastructureError(
        f"neither `docker compose` nor `docker-compose` was found: {COMPOSE_HINT}",
        code=ErrorCode.DEPENDENCY_MISSING,
        program="docker-compose",
    )


@cache
def _find_on_path(search_path: str) -> tuple[str, ...]:
    for name, *arguments in _CANDIDATES:
        if program := shutil.which(name, path=search_path):
            result = subprocess.run(
                [program, *arguments, "version"],
                capture_output=True,
                env=compose_environment(),
                timeout=_VERSION_TIMEOUT_S,
            )
            # Version 1 and podman-compose, which cannot print JSON, describe themselves otherwise.
            if result.stdout.startswith(b"Docker Compose version"):
                return (program, *arguments)
    return ()
