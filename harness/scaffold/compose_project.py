"""Read a Compose project for `weaklink init`, and guess what its services are for."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.options import OptionErrors
from weaklink.harness.base.secret_names import is_secret_variable
from weaklink.harness.scaffold.schemas import BLANK
from weaklink.harness.scaffold.starter_workload import ServiceSummary
from weaklink.systems.compose.loader import (
    ComposeModel,
    ServiceConfig,
    find_unset_variables,
    get_environment,
    load_compose_model,
)
from weaklink.systems.compose.options import ComposeOptions
from weaklink.systems.compose.servers import find_endpoint, split_command
from weaklink.systems.compose.system import count_replicas, find_restart_policy

_DEFAULT_FILE = re.compile(r"(docker-)?compose\.ya?ml")
_OVERRIDE_FILES = tuple(
    f"{prefix}compose.override.{suffix}" for prefix in ("", "docker-") for suffix in ("yml", "yaml")
)
_ENV_EXAMPLES = (".env.example", ".env.sample", ".env.template", ".env.dist", "example.env")
_JOB_NAME = re.compile(
    r"(?i)(?<![a-z])(migrat\w*|init(db|iali[sz]e\w*)?|setup|prestart|bootstrap|seed\w*|fixtures?"
    r"|create\w*|flyway|liquibase)(?![a-z])"
)
_JOB_COMMAND = re.compile(r"\b(migrate|upgrade|collectstatic|loaddata|initdb|create_db|chown)\b")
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
        return {name: it for name, it in self.model.services.items() if count_replicas(it)}

    def is_declared_job(self, name: str) -> bool:
        """Return whether another service waits for this one to exit."""
        return self.model.is_awaited(name, "service_completed_successfully")

    def is_probable_job(self, name: str) -> bool:
        """Return whether the name or the last command of a service suggests that it runs once."""
        service = self.model.services[name]
        is_awaited = self.model.is_awaited(name, "service_healthy")
        is_restarted = find_restart_policy(service) and "on-failure" not in service.get(
            "restart", ""
        )
        if is_awaited or is_restarted or find_endpoint(service, self.model).server:
            return False
        last_command = re.split(r"&&|;", " ".join(split_command(service, {})).rstrip("; "))[-1]
        return not service.get("ports") and bool(
            _JOB_NAME.search(name) or _JOB_COMMAND.search(last_command)
        )

    def find_http_probe(self, name: str) -> HttpProbe | None:
        """Return the HTTP request that a service's health check sends to its own container."""
        service = self.model.services[name]
        check = service.get("healthcheck") or {}
        variables = get_environment(service)
        command = re.sub(
            r"\$\$\{?(\w+)\}?", lambda it: variables.get(it[1], ""), " ".join(check.get("test", ()))
        )
        url = _LOCAL_URL.search(command)
        if check.get("disable") or not url or not re.search("http|curl|wget", command):
            return None
        path = url[2] or "/"
        return HttpProbe(int(url[1] or 80), path if path in self.source else "")

    def find_port(self, name: str) -> int | None:
        """Return the port of a service's health check, or else the first that it declares."""
        if probe := self.find_http_probe(name):
            return probe.port
        return next(iter(find_endpoint(self.model.services[name], self.model).ports), None)

    def summarize(self, name: str, plan_name: str) -> ServiceSummary:
        """Describe the service `name`, which the plan calls `plan_name`."""
        service, probe = self.model.services[name], self.find_http_probe(name)
        return ServiceSummary(
            plan_name,
            find_endpoint(service, self.model).server,
            has_port=bool(self.find_port(name)),
            is_built="build" in service,
            health_path=probe.path if probe else "",
        )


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
        raise UserError(f"{files[0]}: {error.errors[0].message}") from None
    source = "\n".join(Path(file).read_text(errors="replace") for file in files)
    project = ComposeProject(options, model, source)
    if not project.services:
        raise UserError(f"{files[0]}: no service is enabled. Choose a profile with --profile")
    return project


def _find_first(directory: Path, names: Sequence[str]) -> list[str]:
    return [str(directory / name) for name in names if os.path.isfile(directory / name)][:1]


def _choose_stand_ins(unset: Mapping[str, bool], chosen: Mapping[str, str]) -> dict[str, str]:
    """Return values that Compose is likely to accept for the `unset` variables not yet `chosen`.

    >>> _choose_stand_ins({"DB_PASSWORD": False, "DEBUG": False, "TAG": True, "PORT": True}, {})
    {'DB_PASSWORD': 'TODO', 'DEBUG': '', 'PORT': '8000', 'TAG': 'TODO'}
    """
    stand_ins = {}
    for name in sorted(unset.keys() - chosen.keys()):
        if name.upper().endswith("PORT"):
            stand_ins[name] = "8000"
        elif re.search(r"(?i)(DIR|DIRECTORY|PATH|LOCATION|FOLDER|ROOT|VOLUME)$", name):
            stand_ins[name] = f"./{name.lower()}"
        else:
            stand_ins[name] = BLANK if unset[name] or is_secret_variable(name) else ""
    return stand_ins
