"""Recognize a scenario's command that is a plain `docker compose run` or `docker compose exec`."""

from __future__ import annotations

import getopt
import os
import shlex
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.base.options import OptionCode, OptionError

_PROGRAMS = (["docker", "compose"], ["podman", "compose"], ["docker-compose"], ["podman-compose"])
_SUBCOMMANDS = ("run", "exec")
# In the notation of getopt. The options that are never read make no difference in a private copy.
_PROJECT_OPTIONS = ("f:p:", "file= profile= env-file= project-name= ansi= progress=")
_CONTAINER_OPTIONS = (
    "e:u:w:TitqP",
    "env= user= workdir= entrypoint= rm build no-deps no-TTY no-tty tty interactive name= pull= "
    "quiet quiet-build quiet-pull remove-orphans service-ports",
)
_LONG_NAMES = {"-f": "--file", "-e": "--env", "-u": "--user", "-w": "--workdir"}


class ServiceCommand(Struct, frozen=True, kw_only=True):
    """A command that runs in a container of a Compose service.

    Attributes:
        service: The service's name in the Compose file.
        is_exec: Whether the command expects to run inside the service's running container.
        overrides: The keys of the service that it replaces, such as `command`, without escapes.
        environment: The variables that it adds.
        files: The Compose files that it names.
        env_files: The files with variables that it names.
        profiles: The profiles that it enables.
    """

    service: str
    is_exec: bool = False
    overrides: Mapping[str, Any] = {}
    environment: Mapping[str, str] = {}
    files: tuple[str, ...] = ()
    env_files: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()

    @property
    def is_whole_service(self) -> bool:
        """Whether the service's own command is the test, so that it is no part of the system."""
        return "command" not in self.overrides


def parse_service_command(command: Sequence[object]) -> ServiceCommand | None:
    """Return what a command asks Compose to run, or None if it is any other command.

    Raises:
        OptionError: If it has an option that cannot be applied to the private copy.
    """
    arguments = _remove_program([restore_braces(str(word)) for word in command])
    if not any(word in _SUBCOMMANDS for word in arguments):
        return None
    project_options, arguments = _parse_options(arguments, *_PROJECT_OPTIONS)
    if not arguments or arguments[0] not in _SUBCOMMANDS:
        return None

    is_exec = arguments[0] == "exec"
    options, arguments = _parse_options(arguments[1:], *_CONTAINER_OPTIONS)
    if not arguments:
        raise make_command_error("it names no service")
    service, *argv = arguments
    if is_exec and not argv:
        raise make_command_error("`exec` needs a program after the service")
    return ServiceCommand(
        service=service,
        is_exec=is_exec,
        overrides=_collect_overrides(options, argv, is_exec=is_exec),
        environment=dict(map(_parse_variable, options.get("--env", ()))),
        files=tuple(project_options.get("--file", ())),
        env_files=tuple(project_options.get("--env-file", ())),
        profiles=tuple(project_options.get("--profile", ())),
    )


def make_command_error(reason: str) -> OptionError:
    """Return the error for a recognized command that cannot be used."""
    message = f"the command cannot run in a private copy of the project: {reason}"
    return OptionError(("compose",), message, OptionCode.UNSUPPORTED)


def _remove_program(words: list[str]) -> list[str]:
    """Return the arguments for Compose, or [] if the program is another one."""
    for program in _PROGRAMS:
        if [os.path.basename(word) for word in words[: len(program)]] == program:
            return words[len(program) :]
    return []


def _parse_options(
    arguments: list[str], short_options: str, long_options: str
) -> tuple[dict[str, list[str]], list[str]]:
    """Return the values of the leading options by their long names, and the other arguments."""
    try:
        pairs, rest = getopt.getopt(arguments, short_options, long_options.split())
    except getopt.GetoptError as error:
        problem = error.msg.replace("not recognized", "is not supported")
        raise make_command_error(f"{problem}; remove it, or set it in the Compose file") from None
    options: dict[str, list[str]] = {}
    for name, value in pairs:
        options.setdefault(_LONG_NAMES.get(name, name), []).append(value)
    return options, rest


def _collect_overrides(
    options: Mapping[str, Sequence[str]], argv: list[str], *, is_exec: bool
) -> dict[str, Any]:
    overrides: dict[str, Any] = {}
    if is_exec:
        overrides = {"entrypoint": argv[:1], "command": argv[1:]}
    elif "--entrypoint" in options:
        try:
            overrides = {"entrypoint": shlex.split(options["--entrypoint"][-1]), "command": argv}
        except ValueError as error:
            raise make_command_error(f"--entrypoint: {error}") from None
    elif argv:
        overrides = {"command": argv}
    for option, key in (("--user", "user"), ("--workdir", "working_dir")):
        if option in options:
            overrides[key] = options[option][-1]
    return overrides


def _parse_variable(assignment: str) -> tuple[str, str]:
    name, separator, value = assignment.partition("=")
    if not separator:
        raise make_command_error(f'it gets no variable of the shell; write `-e {name}="${name}"`')
    return name, value
