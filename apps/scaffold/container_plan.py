"""Draft a plan that runs a Compose project in containers. It contains no value from `.env`."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from weaklink.apps.compose import isolation
from weaklink.apps.compose.container_spec import HTTP_PROTOCOLS, EntryChoice, ObservedService
from weaklink.apps.compose.loader import get_environment
from weaklink.apps.compose.naming import group_services
from weaklink.apps.compose.servers import find_endpoint
from weaklink.apps.compose.system import count_replicas
from weaklink.apps.scaffold.compose_project import INCLUSION_HINT, ComposeProject
from weaklink.apps.scaffold.entry import choose_entry
from weaklink.apps.scaffold.plan_text import BLANK, format_comment, format_flow, indent_lines
from weaklink.apps.scaffold.starter_workload import ServiceSummary, format_starter_workload
from weaklink.harness.base.errors import UserError


class ContainerDraft:
    """The plan for a project. Its system can be started even before `add_observations`.

    Attributes:
        notes: What the user should review.
        entry: The service that receives the clients' requests, after `add_observations`.

    Raises:
        UserError: If a service that cannot be isolated is necessary.
    """

    def __init__(self, project: ComposeProject) -> None:
        self.project = project
        self._excluded = project.find_isolation_problems()
        self._included = [name for name in project.services if name not in self._excluded]
        self._require_harmless_exclusions()

        self.notes = [f"Left out {name}: {problem}." for name, problem in self._excluded.items()]
        self._external = {name: _replace_external(project, name) for name in self._included}
        self._additions: dict[str, dict[str, Any]] = {name: {} for name in self._included}
        self._services: dict[str, ServiceSummary] = {}
        self._node_count = 0
        self.entry = ""

    def _require_harmless_exclusions(self) -> None:
        errors = [
            f"{self.project.options.compose[0]}: {name} cannot be isolated: {problem}. "
            f"It is not left out, because {need}. {INCLUSION_HINT}. "
            "To test the rest without it, give it `scale: 0` there"
            for name, problem in self._excluded.items()
            if (need := next(self._list_needs(name), ""))
        ]
        if errors:
            raise UserError("\n".join(errors))

    def _list_needs(self, name: str) -> Iterator[str]:
        """Yield the reasons why a test without a service would be meaningless."""
        services = self.project.services
        address = re.compile(rf"(//|@){re.escape(name)}([:/]|$)|^{re.escape(name)}:\d+$")
        for other in self._included:
            if name in services[other].get("depends_on", {}):
                yield f"{other} depends on it"
            for variable, value in get_environment(services[other]).items():
                if address.search(value):
                    yield f"{variable} of {other} points at it"
        if "build" in services[name]:
            yield "it is built from the project's code"
        if not self._included:
            yield "no service would be left"

    def add_observations(
        self, observed: Mapping[str, ObservedService], choice: EntryChoice
    ) -> None:
        """Record what the services did, and determine the entry. Raises UserError."""
        project = self.project
        observed = {name: seen for name, seen in observed.items() if name in self._additions}
        jobs = [
            name
            for name, seen in observed.items()
            if seen.has_exited and not project.is_looping(name)
        ]
        groups = group_services([name for name in observed if name not in jobs], project.model)
        self.entry, entry_port = choose_entry(project, observed, groups, choice)

        for name in jobs:
            self._additions[name]["oneshot"] = True
        for name, group in groups.items():
            seen = observed[name]
            if group == self.entry and entry_port in seen.http_ports:
                seen = replace(
                    seen, port=entry_port, protocol=seen.http_ports[entry_port], login={}
                )
            self._add_service(name, group, seen)

        # The additions to a member replace those to its group, so only identical ones are merged.
        for group in self._services:
            members = [name for name in groups if groups[name] == group]
            shared = self._additions[members[0]]
            if all(
                self._additions[name] == shared and not self._external[name] for name in members
            ):
                for name in members:
                    self._additions[name] = {}
                self._additions[group] = shared

    def _add_service(self, name: str, group: str, seen: ObservedService) -> None:
        """Add the keys in which a running service differs from what the file implies."""
        service = self.project.services[name]
        keys = self._additions[name]
        default = find_endpoint(service, self.project.model)
        if seen.port != next(iter(default.ports), 0):
            keys["port"] = seen.port or "none"
        if seen.protocol not in ("", default.server or "http"):
            keys |= {"port": seen.port, "protocol": seen.protocol}
        keys |= seen.login or {}
        if seen.login is None:
            self.notes.append(f"No login in the project works for {name}: set its `url`.")
        if seen.protocol == "etcd" and group == self.entry:
            keys["etcd"] = {}

        probe = self.project.find_http_probe(name)
        path = probe.path if probe and probe.port == seen.port else ""
        server = "" if seen.protocol in HTTP_PROTOCOLS else seen.protocol
        self._services[group] = ServiceSummary(group, server, seen.protocol in HTTP_PROTOCOLS, path)
        self._node_count += count_replicas(service)

    def describe_variables(self) -> Iterator[str]:
        """Yield a note on each way in which the variables may differ from the user's."""
        options = self.project.options
        yield from (f"Used {file}, because there is no .env." for file in options.env_file)
        if options.variables:
            yield f"Took {', '.join(options.variables)} from your shell, or used stand-ins."
        for variable in sorted({name for names in self._external.values() for name in names}):
            yield f"Replaced {variable}, which points outside the project, with a blocked address."

    def format_system(self) -> list[str]:
        lines = [*_format_sources(self.project), *_format_exclusions(self._excluded)]
        if additions := list(self._format_additions()):
            lines += ["services:  # additions to the file's services", *indent_lines(additions, 2)]
        return ["system:", *indent_lines(lines, 2)]

    def _format_additions(self) -> Iterator[str]:
        for name, keys in self._additions.items():
            replaced = {}
            if external := self._external.get(name):
                names = ", ".join(external)
                yield f"# {BLANK}: replace the servers outside the project in {names}."
                replaced["environment"] = keys.get("environment", {}) | external
            if keys or replaced:
                yield f"{format_flow(name)}: {format_flow(keys | replaced)}"

    def format_workload(self) -> list[str]:
        services = self._services
        return format_starter_workload(
            services[self.entry], list(services.values()), self._node_count
        )


def _format_sources(project: ComposeProject) -> Iterator[str]:
    options = project.options
    files = list(options.compose)
    yield f"compose: {format_flow(files if len(files) > 1 else files[0])}"
    if options.profiles:
        yield f"profiles: {format_flow(list(options.profiles))}"
    if options.env_file:
        yield f"env_file: {format_flow(options.env_file[0])}  # because there is no .env"
    if options.variables:
        yield f"# {BLANK}: set the variables that have no value: {', '.join(options.variables)}."
        yield "variables:  # from your shell, or else a stand-in"
        for name, value in options.variables.items():
            yield f'  {format_flow(name)}: "${{{name}:-{value}}}"'


def _format_exclusions(excluded: Mapping[str, str]) -> Iterator[str]:
    if excluded:
        yield "exclude:  # these cannot be isolated from your machine"
    for name, problem in excluded.items():
        yield f"  - {format_flow(name)}  {format_comment(problem)}"


def _replace_external(project: ComposeProject, name: str) -> dict[str, str]:
    """Return a blocked address for each variable of a service that points outside the project."""
    groups = group_services(project.services, project.model)
    hosts = isolation.list_host_names(project.model) | set(groups.values())
    return {
        variable: _make_blocked_address(variable, value)
        for variable, value in get_environment(project.services[name]).items()
        if any(isolation.check_variables(name, {variable: value}, hosts, ()))
    }


def _make_blocked_address(variable: str, value: str) -> str:
    """Keep only an address's scheme and port. An empty value could disable the calls unnoticed.

    >>> _make_blocked_address("MAIL_URL", "smtp://me:12@mail.acme.com:587/?key=3")
    'smtp://mail-url.example:587'
    >>> _make_blocked_address("EMAIL_HOST", "mail.acme.com"), _make_blocked_address("DB", "host=a")
    ('email-host.example', 'host=db.example')
    """
    host = "-".join(re.findall("[a-z0-9]+", variable.lower())) + ".example"
    if parts := re.fullmatch(r"([\w+:]+://)?(?:.*@)?[\w.-]+(:\d+)?(?:[/?,;].*)?", value):
        return f"{parts[1] or ''}{host}{parts[2] or ''}"
    return f"host={host}"
