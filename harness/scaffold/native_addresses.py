"""Replace a Compose project's host names, ports and credentials with a plan's placeholders."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from weaklink.harness.scaffold.compose_project import ComposeProject
from weaklink.systems.compose.isolation import list_aliases
from weaklink.systems.compose.naming import to_service_name

_ADDRESS = re.compile(
    r"(?:(?P<scheme>[a-z][\w+]*)://(?:[^/\s]*@)?|(?<![\w./@-])(?=[\w.-]+:\d+\b))"
    r"(?P<host>[\w.-]+)(?::\d+)?(?P<path>/[\w.-]*)?"
)
_HOST_VARIABLE = re.compile(r"(.*?)(HOST(NAME)?|SERVER|ADDR(ESS)?)")
# For each kind of server, the names that go with a variable such as DB_HOST, and their values.
_PORT = ("PORT", "{%s_port}")
_PASSWORD = ("PASSWORD|PASS|PWD", "{%s_password}")
_COMPANION_VARIABLES = {
    "": (_PORT,),
    "redis": (_PORT, _PASSWORD),
    "postgres": (
        _PORT,
        _PASSWORD,
        ("USER|USERNAME", "{%s_user}"),
        ("DB|NAME|DATABASE", "postgres"),
    ),
}


class AddressRewriter:
    """Rewrites the commands and the variables of a project's programs.

    Args:
        project: The project.
        databases: The kind of each database in the plan, "postgres" or "redis".
        programs: The programs in the plan that keep running.
        jobs: The programs in the plan that run once.
    """

    def __init__(
        self,
        project: ComposeProject,
        databases: Mapping[str, str],
        programs: Sequence[str],
        jobs: Sequence[str],
    ) -> None:
        """Index the project's host names and dependencies."""
        self._project = project
        self._addressed: set[str] = set()
        self._kinds = {**databases, **{it: "" for it in programs if project.find_port(it)}}
        self._service_by_host = {
            alias: name for name in project.services for alias in list_aliases(name, project.model)
        }
        self._dependencies = {
            name: {*project.services[name].get("depends_on", ())} for name in (*programs, *jobs)
        }

    def rewrite(
        self, name: str, command: Sequence[str], environment: Mapping[str, str]
    ) -> tuple[list[str], dict[str, str], list[str]]:
        """Return the command and the variables of the program `name`, and notes on the guesses."""
        notes: list[str] = []
        port = self._project.find_port(name)

        def rewrite_text(text: str, has_own_port: bool) -> str:
            text = _ADDRESS.sub(lambda it: self._rewrite_address(name, it, notes), text)
            if port and has_own_port:
                text = re.sub(rf"(?<![\w./-]){port}(?![\w./-])", "{client}", text)
            return text

        variables = {
            key: rewrite_text(value, bool(re.search("PORT|BIND|LISTEN|ADDR|ARGS", key)))
            for key, value in environment.items()
        }
        for key, value in environment.items():
            if (host := _HOST_VARIABLE.fullmatch(key)) and (it := self._link(name, value, notes)):
                variables[key] = f"{{{_to_placeholder(it)}_host}}"
                for suffixes, template in _COMPANION_VARIABLES[self._kinds[it]]:
                    keys = [host[1] + suffix for suffix in suffixes.split("|")]
                    keys = [key for key in keys if key != "DB_DB"]
                    if not (found := [key for key in keys if key in environment]):
                        notes += [f"guessed that it reads {keys[0]}, which it needs to reach {it}"]
                    companion = template.replace("%s", _to_placeholder(it))
                    variables |= dict.fromkeys(found or keys[:1], companion)
        return [rewrite_text(word, True) for word in command], variables, [*dict.fromkeys(notes)]

    def is_addressed(self, name: str) -> bool:
        """Return whether any of the rewritten programs refers to the service `name`."""
        return name in self._addressed

    def _rewrite_address(self, name: str, address: re.Match[str], notes: list[str]) -> str:
        scheme, path = address["scheme"], address["path"] or ""
        prefix = f"{scheme}://" if scheme else ""
        if self._service_by_host.get(address["host"]) == name and name in self._kinds:
            return f"{prefix}{{address}}:{{client}}{path}"
        if not (target := self._link(name, address["host"], notes)):
            return address[0]
        kind, stem = self._kinds[target], _to_placeholder(target)
        if scheme == "postgresql" or (scheme == "redis" and path in ("", "/", "/0")):
            return f"{{{stem}}}"
        if scheme and kind == "postgres":
            prefix, path = f"{prefix}{{{stem}_user}}:{{{stem}_password}}@", "/postgres"
        elif scheme and kind == "redis":
            prefix = f"{prefix}:{{{stem}_password}}@"
        elif kind:
            notes += [f"pass it the password of {target}, which is {{{stem}_password}}"]
        return f"{prefix}{{{stem}_host}}:{{{stem}_port}}{path}"

    def _link(self, name: str, host: str, notes: list[str]) -> str:
        """Return the service at `host` if `name` can use its placeholders, and otherwise "".

        A placeholder creates a dependency, so this records it, and refuses to create a cycle.
        """
        target = self._service_by_host.get(host, name)
        if target == name:
            return ""
        if target not in self._kinds:
            notes += [f"it cannot reach {target}, which was left out or declares no port"]
        elif self._depends_on(target, name):
            notes += [f"it cannot reach {target}, because each would have to start first"]
        else:
            self._dependencies[name].add(target)
            self._addressed.add(target)
            return target
        return ""

    def _depends_on(self, name: str, other: str) -> bool:
        direct = self._dependencies.get(name, set())
        return other in direct or any(self._depends_on(it, other) for it in direct)


def _to_placeholder(service: str) -> str:
    return to_service_name(service).replace("-", "_")
