"""Determine the entry of a Compose project: the service to which clients send their requests."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from weaklink.apps.compose.container_spec import EntryChoice, ObservedService
from weaklink.apps.scaffold.compose_project import INCLUSION_HINT, ComposeProject
from weaklink.harness.base.errors import UserError


class ProjectEntry(NamedTuple):
    """A service of the plan, and a port of its containers."""

    service: str
    port: int

    def __str__(self) -> str:
        return f"{self.service}:{self.port}"


def choose_entry(
    project: ComposeProject,
    observed: Mapping[str, ObservedService],
    groups: Mapping[str, str],
    choice: EntryChoice,
) -> ProjectEntry:
    """Return the only published port that answers HTTP, or else the user's choice.

    `groups` has the plan's name of each service that keeps running.

    Raises:
        UserError: If the choice is necessary but missing, or nothing listens there.
    """
    published, listening = _list_entries(project, observed, groups)

    file = project.options.compose[0]
    candidates = published or listening
    doubts = list(_describe_missing_candidates(project, observed))
    if not candidates:
        raise UserError("\n".join([f"{file}: no service accepts connections", *doubts]))

    if not (choice and isinstance(choice, str)):  # No --entry was given. A function asks the user.
        if len(candidates) == 1 and not doubts:
            return candidates[0]
        question = "\n".join([*doubts, "Which service receives the clients' requests?"])
        if isinstance(choice, str):
            options = "".join(f"\n  --entry {candidate}" for candidate in candidates)
            raise UserError(f"{file}: {question} Add one of these options after the file:{options}")
        choice = choice(question, list(map(str, candidates)))

    name, _, port = choice.partition(":")
    for entry in (*published, *listening):
        if entry.service == groups.get(name, name) and port in ("", str(entry.port)):
            return entry
    raise UserError(f"--entry {choice}: expected one of {', '.join(map(str, listening))}")


def _list_entries(
    project: ComposeProject, observed: Mapping[str, ObservedService], groups: Mapping[str, str]
) -> tuple[list[ProjectEntry], list[ProjectEntry]]:
    """Return the published HTTP ports, preferring those without TLS, and all listening ports."""
    published: list[ProjectEntry] = []
    listening: list[ProjectEntry] = []
    for group in dict.fromkeys(groups.values()):
        first_member = next(name for name in groups if groups[name] == group)
        seen = observed[first_member]
        targets = [mapping["target"] for mapping in project.services[first_member].get("ports", ())]
        http_ports = [port for port in seen.http_ports if port in targets]
        plain_ports = [port for port in http_ports if seen.http_ports[port] == "http"]
        published += [ProjectEntry(group, port) for port in plain_ports or http_ports]

        open_ports = dict.fromkeys((*seen.http_ports, seen.port))
        listening += [ProjectEntry(group, port) for port in open_ports if port]
    return published, listening


def _describe_missing_candidates(
    project: ComposeProject, observed: Mapping[str, ObservedService]
) -> Iterator[str]:
    """Describe each service that publishes a port, but could not be asked for its protocol."""
    problems = project.find_isolation_problems()
    for name, service in project.services.items():
        if not service.get("ports"):
            continue
        if name in problems:
            yield f"{name} publishes a port, but is left out: {problems[name]}. {INCLUSION_HINT}."
        elif name in observed and not observed[name].port:
            event = "exited" if observed[name].has_exited else "does not listen at 0.0.0.0"
            yield f"{name} publishes a port, but {event}."
            if not observed[name].has_exited:
                yield f"If it only starts slowly, `--entry {name}` waits for it."
