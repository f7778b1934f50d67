"""Determine the entry of a Compose project: the service to which clients send their requests."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from weaklink.harness.base.errors import UserError
from weaklink.harness.contracts.containers import EntryChoice, ObservedService
from weaklink.harness.scaffold.compose_project import INCLUSION_HINT, ComposeProject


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
    published = list[ProjectEntry]()
    listening = list[ProjectEntry]()
    for group in dict.fromkeys(groups.values()):
        name = next(it for it in groups if groups[it] == group)
        seen = observed[name]
        targets = [it["target"] for it in project.services[name].get("ports", ())]
        ports = [it for it in seen.http_ports if it in targets]
        plain = [it for it in ports if seen.http_ports[it] == "http"]
        published += (ProjectEntry(group, it) for it in plain or ports)
        listening += (
            ProjectEntry(group, it) for it in dict.fromkeys((*seen.http_ports, seen.port)) if it
        )
    file = project.options.compose[0]
    candidates = published or listening
    doubts = list(_describe_missing_candidates(project, observed))
    if not candidates:
        raise UserError("\n".join([f"{file}: no service accepts connections", *doubts]))
    if not (choice and isinstance(choice, str)):
        if len(candidates) == 1 and not doubts:
            return candidates[0]
        question = "\n".join([*doubts, "Which service receives the clients' requests?"])
        if isinstance(choice, str):
            options = "".join(f"\n  --entry {it}" for it in candidates)
            raise UserError(f"{file}: {question} Add one of these options after the file:{options}")
        choice = choice(question, list(map(str, candidates)))
    name, _, port = choice.partition(":")
    for entry in (*published, *listening):
        if entry.service == groups.get(name, name) and port in ("", str(entry.port)):
            return entry
    raise UserError(f"--entry {choice}: expected one of {', '.join(map(str, listening))}")


def _describe_missing_candidates(
    project: ComposeProject, observed: Mapping[str, ObservedService]
) -> Iterator[str]:
    """Describe each service that publishes a port, but could not be asked for its protocol."""
    problems = project.find_isolation_problems()
    for name in (name for name, it in project.services.items() if it.get("ports")):
        if name in problems:
            yield f"{name} publishes a port, but is left out: {problems[name]}. {INCLUSION_HINT}."
        elif name in observed and not observed[name].port:
            event = "exited" if observed[name].has_exited else "does not listen at 0.0.0.0"
            yield f"{name} publishes a port, but {event}."
            if not observed[name].has_exited:
                yield f"If it only starts slowly, `--entry {name}` waits for it."
