"""Have Compose resolve a project's files. This starts no container, and needs no engine."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

from msgspec import Struct, json

from weaklink.apps.compose.containers.compose_command import (
    INHERITED_VARIABLES,
    compose_environment,
    find_compose,
)
from weaklink.apps.compose.logins import replace_random_root_password
from weaklink.apps.compose.options import ComposeOptions
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.base.options import OptionCode, OptionError, raise_errors

ServiceConfig = Mapping[str, Any]  # A service as `docker compose config` prints it.
_TIMEOUT_S = 120
_DURATION_UNITS_S = {"h": 3600, "m": 60, "s": 1, "ms": 0.001}
_VARIABLE_REFERENCE = re.compile(r"(?<!\$)\$\{?([A-Za-z_]\w*)")


class ComposeModel(Struct, frozen=True):
    """A resolved Compose project. Paths are absolute, and `$$` stands for a dollar sign.

    Attributes:
        name: The project's name.
        directory: The directory of its first file.
        services: The services that the profiles enable.
        volumes: The definitions of the named volumes.
        secrets: The definitions of the secrets. One from a variable has its value as `content`.
        configs: The definitions of the configs, in the same form.
        ignored_variables: The shell's variables that the files refer to, but that are not passed.
    """

    name: str
    directory: str = ""
    services: Mapping[str, ServiceConfig] = {}
    volumes: Mapping[str, Mapping[str, Any]] = {}
    secrets: dict[str, dict[str, Any]] = {}
    configs: dict[str, dict[str, Any]] = {}
    ignored_variables: tuple[str, ...] = ()

    def is_awaited(self, name: str, condition: str) -> bool:
        """Return whether any service depends on the service `name` with this condition."""
        edges = (service.get("depends_on", {}).get(name, {}) for service in self.services.values())
        return any(edge.get("condition") == condition for edge in edges)


def parse_seconds(duration: str) -> float:
    """Return the length of a duration such as "1m30s", or 0 for ""."""
    parts = re.findall(r"([\d.]+)(ms|h|m|s)", duration)
    return sum(float(number) * _DURATION_UNITS_S[unit] for number, unit in parts)


def unescape(text: str) -> str:
    """Return the value that a string of a ComposeModel stands for."""
    return text.replace("$$", "$")


def escape(value: str) -> str:
    """Return the string that stands for a value in a Compose file."""
    return value.replace("$", "$$")


def get_environment(service: ServiceConfig) -> dict[str, str]:
    """Return the values of the variables that are set in a service's containers."""
    variables = service.get("environment") or {}
    return {name: unescape(value) for name, value in variables.items() if value is not None}


def load_compose_model(options: ComposeOptions, target: str = "") -> ComposeModel:
    """Resolve the files that `options` names, and replace MySQL's random root passwords.

    Args:
        options: The files, profiles and variables.
        target: A service to enable with its dependencies, as `docker compose run` does, or "".

    Raises:
        OptionErrors: If a file is missing, Compose is not installed, or it rejects the files.
    """
    document = json.decode(_read_config(options, "--format=json"))
    if target and target not in (document.get("services") or {}):
        addition = json.decode(_read_config(options, "--format=json", "--", target))
        for key in ("services", "volumes", "secrets", "configs"):
            document[key] = (addition.get(key) or {}) | (document.get(key) or {})

    model = ComposeModel(
        document["name"],
        directory=str(_find_directory(options)),
        services=document.get("services") or {},
        volumes=document.get("volumes") or {},
        secrets=document.get("secrets") or {},
        configs=document.get("configs") or {},
        ignored_variables=_find_ignored_variables(options),
    )

    for definition in (*model.secrets.values(), *model.configs.values()):
        if name := definition.get("environment"):
            definition["content"] = escape(read_variables(options).get(name, ""))
    for service in model.services.values():
        if changes := replace_random_root_password(get_environment(service)):
            service["environment"].update(changes)
    return model


def read_variables(options: ComposeOptions) -> dict[str, str]:
    """Return the variables that the files can refer to, including those of `.env`."""
    listing = _read_config(options, "--environment").decode(errors="replace")
    return dict(re.findall(r"(?ms)^([\w.-]+)=(.*?)\n(?=[\w.-]+=|\Z)", listing))


def find_unset_variables(options: ComposeOptions) -> dict[str, bool]:
    """Return the variables without a value or a default, and whether each is marked as required.

    Compose may stop at a required variable, and report others only once that one is set.
    """
    messages = _run_config(options, "--format=json").stderr.decode(errors="replace")
    optional = re.findall(r'The \\?"(\w+)\\?" variable is not set', messages)
    required = re.findall(r'required variable \\?"?(\w+)', messages)
    return dict.fromkeys(optional, False) | dict.fromkeys(required, True)


def _read_config(options: ComposeOptions, *flags: str) -> bytes:
    """Return the output of `compose config`, or raise OptionError."""
    result = _run_config(options, *flags)
    if result.returncode:
        lines = result.stderr.decode(errors="replace").strip().splitlines()
        problem = truncate_middle(
            " ".join(line for line in lines if "level=warning" not in line), 600
        )
        hint = "; set it in `variables`" if "required variable" in problem else ""
        if re.search(r"env file \S+ not found", problem):
            hint = "; create it, even if you exclude the service that uses it"
        message = f"Compose rejects {' with '.join(options.compose)}: {problem}{hint}"
        raise OptionError(("compose",), message)
    return result.stdout


def _run_config(options: ComposeOptions, *flags: str) -> subprocess.CompletedProcess[bytes]:
    if not options.compose:
        raise OptionError(("compose",), "expected at least one file")
    files = {"compose": options.compose, "env_file": options.env_file}
    raise_errors(
        OptionError(
            (key,), f"cannot find {path} in the directory {Path.cwd()}", OptionCode.UNREADABLE_FILE
        )
        for key, paths in files.items()
        for path in paths
        if not os.path.isfile(path)
    )
    try:
        command = find_compose()
    except InfrastructureError as error:
        raise OptionError(("compose",), str(error), OptionCode.UNSUPPORTED) from None

    arguments = (
        *(f"--file={os.path.abspath(path)}" for path in options.compose),
        *(f"--env-file={os.path.abspath(path)}" for path in options.env_file),
        *(f"--profile={name}" for name in options.profiles),
    )
    variables = {name: restore_braces(value) for name, value in options.variables.items()}
    directory = _find_directory(options)
    environment = tuple({**compose_environment(), "PWD": str(directory), **variables}.items())
    versions = _list_versions(directory, [*options.compose, *options.env_file])
    return _run_compose((*command, *arguments, "config", *flags), environment, versions)


def _find_directory(options: ComposeOptions) -> Path:
    return Path(options.compose[0]).absolute().parent


def _list_versions(directory: Path, files: list[str]) -> tuple[tuple[str, int], ...]:
    """Return the modification times of the files that a project is likely to consist of."""
    versions = []
    with suppress(OSError):
        files = [*files, *sorted(entry.path for entry in os.scandir(directory) if entry.is_file())]
    for path in files:
        with suppress(OSError):
            versions.append((path, os.stat(path).st_mtime_ns))
    return tuple(versions)


@lru_cache(maxsize=16)  # A system is built several times for each run.
def _run_compose(
    command: tuple[str, ...], environment: tuple[tuple[str, str], ...], versions: object
) -> subprocess.CompletedProcess[bytes]:
    """Run Compose, or raise OptionError after a timeout. `versions` invalidates the cache."""
    try:
        return subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            env=dict(environment),
            timeout=_TIMEOUT_S,
        )
    except subprocess.TimeoutExpired:
        message = f"Compose did not resolve the file within {_TIMEOUT_S} s"
        raise OptionError(("compose",), message) from None


def _find_ignored_variables(options: ComposeOptions) -> tuple[str, ...]:
    text = "".join(Path(path).read_text(errors="replace") for path in options.compose)
    passed = {*options.variables, *INHERITED_VARIABLES, "PWD"}
    return tuple(sorted((os.environ.keys() & _VARIABLE_REFERENCE.findall(text)) - passed))
