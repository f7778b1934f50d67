"""Read a Compose project for `weaklink init` and `weaklink sweep`."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.compose import isolation
from weaklink.apps.compose.loader import (
    ComposeModel,
    ServiceConfig,
    find_unset_variables,
    get_environment,
    load_compose_model,
)
from weaklink.apps.compose.options import ComposeOptions
from weaklink.apps.compose.system import count_replicas, find_restart_limits, find_restart_policy
from weaklink.apps.scaffold.plan_text import BLANK
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.options import OptionErrors

_DEFAULT_FILE = re.compile(r"(docker-)?compose\.ya?ml")
_OVERRIDE_FILES = tuple(
    f"{prefix}compose.override.{suffix}" for prefix in ("", "docker-") for suffix in ("yml", "yaml")
)
_ENV_EXAMPLES = (".env.example", ".env.sample", ".env.template", ".env.dist", "example.env")
INCLUSION_HINT = (
    "To include it, remove that setting, or undo it with `KEY: !reset null` in an override file "
    "such as compose.override.yaml"
)
_LOCAL_URL = re.compile(
    r"(?<![\w.-])(?<!https://)(?:localhost|127\.0\.0\.1|0\.0\.0\.0)(?::(\d+))?(/[\w./~-]*)?"
)


class HttpProbe(Struct, frozen=True):
    """The request of a health check. `path` is "" if it is unknown."""

    port: int
    path: str = ""


class ComposeProject(Struct, frozen=True):
    """A resolved Compose project.

    Attributes:
        options: The files and profiles. `variables` has a stand-in for each unset variable.
        model: What Compose made of them.
        source: The text of the files. A value that is not in it may be a secret from `.env`.
    """

    options: ComposeOptions
    model: ComposeModel
    source: str

    @property
    def services(self) -> dict[str, ServiceConfig]:
        """The services that `docker compose up` starts."""
        return {
            name: service
            for name, service in self.model.services.items()
            if count_replicas(service)
        }

    def find_isolation_problems(self) -> dict[str, str]:
        """Return the services that cannot be isolated, each with a reason."""
        return {
            name: problem
            for name, service in self.services.items()
            if (problem := next(isolation.list_problems(service, self.model), ""))
        }

    def is_looping(self, name: str) -> bool:
        """Return whether Compose restarts a service even after an exit with status 0."""
        service = self.services[name]
        return (
            bool(find_restart_policy(service)) and not find_restart_limits(service).only_on_failure
        )

    def find_http_probe(self, name: str) -> HttpProbe | None:
        """Return the HTTP request that a service's health check sends to its own container."""
        service = self.model.services[name]
        check = service.get("healthcheck") or {}
        variables = get_environment(service)
        command = re.sub(
            r"\$\$\{?(\w+)\}?",
            lambda match: variables.get(match[1], ""),
            " ".join(check.get("test", ())),
        )
        url = _LOCAL_URL.search(command)
        if check.get("disable") or not url or not re.search("http|curl|wget", command):
            return None
        path = url[2] or "/"
        return HttpProbe(int(url[1] or 80), path if path in self.source else "")


def read_compose_project(files: Sequence[str], profiles: Sequence[str]) -> ComposeProject:
    """Resolve Compose files, with stand-ins for the variables that have no value.

    Raises:
        UserError: If Compose is missing, or a file is missing or invalid, or no service is enabled.
    """
    directory = Path(files[0]).parent
    if len(files) == 1 and _DEFAULT_FILE.fullmatch(Path(files[0]).name):
        files = [*files, *_find_first(directory, _OVERRIDE_FILES)]
    example = [] if (directory / ".env").exists() else _find_first(directory, _ENV_EXAMPLES)
    options = ComposeOptions(
        compose=tuple(files), profiles=tuple(profiles), env_file=tuple(example)
    )
    try:
        while stand_ins := _choose_stand_ins(find_unset_variables(options), options.variables):
            options = replace(options, variables=options.variables | stand_ins)
        model = load_compose_model(options)
    except OptionErrors as error:
        raise UserError(error.errors[0].message) from None
    source = "\n".join(Path(file).read_text(errors="replace") for file in files)
    project = ComposeProject(options, model, source)
    if not project.services:
        raise UserError(f"{files[0]}: no service is enabled. Choose a profile with --profile")
    return project


def _find_first(directory: Path, names: Sequence[str]) -> list[str]:
    """Return a list with the path of the first of these files that exists, or an empty list."""
    return [str(directory / name) for name in names if os.path.isfile(directory / name)][:1]


def _choose_stand_ins(unset: Mapping[str, bool], chosen: Mapping[str, str]) -> dict[str, str]:
    """Return values that Compose is likely to accept for the `unset` variables not yet `chosen`.

    >>> _choose_stand_ins({"DB_PASSWORD": False, "DEBUG": False, "TAG": True, "PORT": True}, {})
    {'DB_PASSWORD': '', 'DEBUG': '', 'PORT': '8000', 'TAG': 'TODO'}
    """
    stand_ins = {}
    for name in sorted(unset.keys() - chosen.keys()):
        if name.upper().endswith("PORT"):
            stand_ins[name] = "8000"
        elif re.search(r"(?i)(DIR|DIRECTORY|PATH|LOCATION|FOLDER|ROOT|VOLUME)$", name):
            stand_ins[name] = f"./{name.lower()}"
        else:
            stand_ins[name] = BLANK if unset[name] else ""
    return stand_ins
