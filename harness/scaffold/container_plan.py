"""Draft a plan that runs a Compose project in containers. It contains no value from `.env`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from weaklink.harness.base.errors import UserError
from weaklink.harness.scaffold.compose_project import ComposeProject
from weaklink.harness.scaffold.plan_text import format_comment, format_flow, indent_lines
from weaklink.harness.scaffold.schemas import BLANK
from weaklink.harness.scaffold.starter_workload import (
    ServiceSummary,
    choose_entry_service,
    format_starter_workload,
)
from weaklink.systems.compose import isolation
from weaklink.systems.compose.loader import get_environment
from weaklink.systems.compose.naming import group_services
from weaklink.systems.compose.servers import find_endpoint
from weaklink.systems.compose.system import count_replicas


class _SystemDraft(NamedTuple):
    lines: list[str]
    notes: list[str]
    services: list[ServiceSummary]
    node_count: int


def draft_container_plan(project: ComposeProject) -> tuple[list[str], list[str]]:
    """Return the lines of the plan, and a note on each service that it leaves out or guesses.

    Raises:
        UserError: If no service can be isolated.
    """
    system = _draft_system(project)
    workload = format_starter_workload(system.services, system.node_count)
    return [*system.lines, "", *workload], [*system.notes, _describe_entry(system)]


def draft_sweep_plan(project: ComposeProject) -> tuple[list[str], list[str]]:
    """Draft like `draft_container_plan`, for a command. The user sees only the notes."""
    system = _draft_system(project)
    notes, options = system.notes, project.options
    if sum(it.has_port and not it.server for it in system.services) != 1:
        notes.append(_describe_entry(system))
    notes += [f"Used {file}, because there is no .env." for file in options.env_file]
    if options.variables:
        notes.append(f"Took {', '.join(options.variables)} from your shell, or used stand-ins.")
    external = {it for name in project.services for it in _find_external_variables(project, name)}
    notes += [f"Emptied {it}, which points outside the project." for it in sorted(external)]
    workload = {"service": choose_entry_service(system.services).name}
    return [*system.lines, f"workload: {format_flow(workload)}"], notes


def _describe_entry(system: _SystemDraft) -> str:
    entry = choose_entry_service(system.services)
    return f"Guessed that clients send their requests to {entry.name}."


def _draft_system(project: ComposeProject) -> _SystemDraft:
    excluded = {
        name: problem
        for name, service in project.services.items()
        if (problem := next(isolation.list_problems(service, project.model), ""))
    }
    notes = [f"Left out {name}: {problem}." for name, problem in excluded.items()]
    included = [name for name in project.services if name not in excluded]
    undeclared = [name for name in included if not project.is_declared_job(name)]
    jobs = [name for name in undeclared if project.is_probable_job(name)]
    running = group_services([it for it in undeclared if it not in jobs], project.model)
    if not running:
        raise UserError("\n".join([f"{project.options.compose[0]}: no service is left", *notes]))
    notes += [f"Guessed that {name} is a job that runs once." for name in jobs]
    summaries = {group: project.summarize(name, group) for name, group in running.items()}
    entry = choose_entry_service([*summaries.values()])

    additions = {name: [*_format_external_variables(project, name)] for name in included}
    for name in jobs:
        additions[name] += ["oneshot: true  # a guess; remove it if the service keeps running"]
    members = [name for name, group in running.items() if group == entry.name]
    if entry.server == "etcd":
        # The additions to a member replace those to its group.
        is_shared = members[1:] and not any(additions[name] for name in members)
        for key in [entry.name] if is_shared else members:
            additions.setdefault(key, []).append("etcd: {}  # use Weaklink's client for etcd")
    for name in members:
        ports = find_endpoint(project.services[name], project.model).ports
        if not entry.server and (probe := project.find_http_probe(name)):
            if ports[:1] != (probe.port,):
                additions[name] += [f"port: {probe.port}  # from its health check"]
    system = [*_format_sources(project), *_format_exclusions(excluded)]
    system += _format_additions(additions, entry)
    node_count = sum(count_replicas(project.services[name]) for name in running)
    lines = ["system:", *indent_lines(system, 2)]
    return _SystemDraft(lines, notes, [*summaries.values()], node_count)


def _format_sources(project: ComposeProject) -> Iterator[str]:
    options = project.options
    files = [*options.compose]
    yield f"compose: {format_flow(files if files[1:] else files[0])}"
    if options.profiles:
        yield f"profiles: {format_flow([*options.profiles])}"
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
        yield f"  - {format_flow(name)}  {format_comment(problem, width=1000)[0]}"


def _find_external_variables(project: ComposeProject, name: str) -> list[str]:
    groups = group_services(project.services, project.model)
    hosts = isolation.list_host_names(project.model) | {*groups.values()}
    return [
        variable
        for variable, value in get_environment(project.services[name]).items()
        if any(isolation.check_variables(name, {variable: value}, hosts, ()))
    ]


def _format_external_variables(project: ComposeProject, name: str) -> Iterator[str]:
    """Yield an `environment` that empties each variable that points at an outside server."""
    if external := _find_external_variables(project, name):
        yield f"# {BLANK}: replace the servers outside the project in {', '.join(external)}."
        yield f"environment: {format_flow(dict.fromkeys(external, ''))}"


def _format_additions(additions: Mapping[str, list[str]], entry: ServiceSummary) -> Iterator[str]:
    if any(additions.values()):
        yield "services:  # additions to the file's services"
    elif not entry.server:
        yield f"# services: {{{entry.name}: {{replicas: 2}}}}  # additions to the file's services"
    for name, lines in additions.items():
        if lines:
            yield from indent_lines([f"{format_flow(name)}:", *indent_lines(lines, 2)], 2)
