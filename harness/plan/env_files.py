"""Read a program's `env_file`, and reject the variables that point outside the run."""

from __future__ import annotations

import io
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from weaklink.harness.base.errors import PlanError, SourceLocation, ValidationIssue
from weaklink.harness.base.literal_braces import protect_braces, restore_braces
from weaklink.harness.base.options import (
    EnvironmentValue,
    OneOrMany,
    OptionCode,
    OptionError,
    OptionErrors,
    OptionPath,
    Options,
    OsString,
    convert_options,
)
from weaklink.harness.base.secret_values import find_secret_names
from weaklink.harness.plan.external_references import (
    SERVER,
    find_external_target,
    find_host_variables,
)
from weaklink.harness.plan.schema import PROGRAM, SERVICES, Plan
from weaklink.nemesis.targets import list_names, parse_targets

IMPLICIT_FILE = ".env"  # Many frameworks load it from their working directory.
MAX_FILE_LENGTH = 1_000_000  # In characters.


class EnvironmentSources(Options):
    """The options of a program that determine its environment. See `ProgramOptions`."""

    cwd: OsString = ""
    env_file: OneOrMany[OsString] = ()
    environment: dict[str, EnvironmentValue] | None = None
    allow_external: OneOrMany[str] = ()


class _Definitions:
    """The variables that env files define, as templates, with the location of each.

    `overrides` take precedence over the variables in the files.
    """

    def __init__(self, overrides: Mapping[str, str]) -> None:
        self._overrides = overrides
        self.values = dict(overrides)
        self.locations: dict[str, SourceLocation] = {}
        self.invalid_lines: list[SourceLocation] = []

    def read(self, path: str) -> _Definitions:
        """Add the variables of a file, and return `self`. Raises OSError and ValueError."""
        from dotenv.parser import parse_stream
        from dotenv.variables import Literal, parse_variables

        if not os.path.isfile(path):  # Reading a pipe or a device may never end.
            raise OSError(0, "there is no such file")
        with open(path, encoding="utf-8-sig") as file:
            text = file.read(MAX_FILE_LENGTH + 1)
        if len(text) > MAX_FILE_LENGTH or "\0" in text:
            raise ValueError
        for name, value, original, is_invalid in parse_stream(io.StringIO(text)):
            source = original.string
            leading_lines = source[: len(source) - len(source.lstrip())].count("\n")
            location = SourceLocation(path, original.line + leading_lines)
            if is_invalid or "=" in (name or ""):
                self.invalid_lines.append(location)
            elif name and value is not None and name not in self._overrides:
                is_quoted = re.match(r"[^=]*=\s*'", source)
                atoms = [Literal(value)] if is_quoted else parse_variables(value)
                # Unlike `dotenv_values`, this does not expand the variables of the user's shell.
                self.values[name] = "".join(
                    protect_braces(atom.value)
                    if isinstance(atom, Literal)
                    else atom.resolve(self.values)
                    for atom in atoms
                )
                self.locations[name] = location
        return self


def load_environment(sources: EnvironmentSources) -> dict[str, str]:
    """Return a program's variables from `env_file` and `environment`, as templates.

    Raises:
        OptionError: If a file cannot be read.
        PlanError: If a line is invalid, or points outside the run without permission.
    """
    loaded, implicit = _read_files(sources)
    message = "expected NAME=value"
    issues = [
        ValidationIssue(location, "", message, OptionCode.INVALID_VALUE)
        for location in loaded.invalid_lines
    ]
    for definitions in (loaded, implicit):
        issues += _find_external_references(definitions, sources.allow_external)
    if issues:
        raise PlanError(issues)
    return loaded.values


def check_program_files(plan: Plan) -> tuple[list[OptionError], list[ValidationIssue]]:
    """Check the `cwd` and `env_file` of a plan's programs.

    Returns:
        The errors in the plan, and the problems in the files.
    """
    errors: list[OptionError] = []
    issues: list[ValidationIssue] = []
    for path, sources in _list_sources(plan):
        if sources.cwd and not os.path.isdir(sources.cwd):
            message = f"{sources.cwd} is not a directory; paths are relative to {os.getcwd()}"
            errors.append(OptionError((*path, "cwd"), message, OptionCode.UNREADABLE_FILE))
        try:
            load_environment(sources)
        except OptionError as error:
            errors += error.with_path_prefix(*path).errors
        except PlanError as error:
            issues += error.issues
    return errors, issues


def find_file_secrets(plan: Plan) -> Iterator[tuple[str, str, SourceLocation]]:
    """Yield the name, value and location of each secret in the env files of a plan's programs."""
    for _, sources in _list_sources(plan):
        with suppress(OptionError):  # The program cannot start, so it does not see the secrets.
            for definitions in _read_files(sources):
                values = {
                    name: restore_braces(definitions.values[name]) for name in definitions.locations
                }
                for name in sorted(find_secret_names(values, plan.secrets)):
                    yield name, values[name], definitions.locations[name]


def _may_target(options: Mapping[str, Any], program: OptionPath) -> bool:
    """Return whether a fault names the program at a path of the plan, or one of its nodes."""
    if program == ("system",):
        return True
    try:
        names = list_names(parse_targets(options))
    except OptionError:  # Building the fault reports that.
        return False
    pattern = re.compile(rf"{re.escape(str(program[-1]))}(-?\d+)?")
    return any(pattern.fullmatch(name.service or name.word) for name in names)


def _list_sources(plan: Plan) -> Iterator[tuple[OptionPath, EnvironmentSources]]:
    """Yield the path and the environment options of each program that has valid ones."""
    programs: dict[OptionPath, Any] = {}
    services = plan.system.options.get("services")
    if plan.system.name == PROGRAM:
        programs["system",] = plan.system.options
    elif plan.system.name == SERVICES and isinstance(services, Mapping):
        programs = {("system", "services", name): spec for name, spec in services.items()}
    programs = {path: spec for path, spec in programs.items() if isinstance(spec, Mapping)}

    sources = list(programs.items())

    # An upgrade starts a program with changed options.
    for index, fault in enumerate(plan.nemesis):
        changes = fault.options.get("to")
        if isinstance(changes, Mapping) and changes.keys() & {"cwd", "env_file"}:
            bases = [spec for path, spec in programs.items() if _may_target(fault.options, path)]
            sources += [(("nemesis", index, "to"), {**base, **changes}) for base in bases or [{}]]

    for path, spec in sources:
        options = {key: spec[key] for key in EnvironmentSources.__struct_fields__ if key in spec}
        if options.keys() & {"cwd", "env_file"}:
            with suppress(OptionErrors):  # Building the system reports these.
                yield path, convert_options(EnvironmentSources, options)


def _read_files(sources: EnvironmentSources) -> tuple[_Definitions, _Definitions]:
    """Return the variables that Weaklink passes, and those that the program may load itself."""
    loaded = _Definitions(sources.environment or {})
    for index, path in enumerate(sources.env_file):
        try:
            loaded.read(path)
        except (OSError, ValueError) as error:
            reason = error.strerror if isinstance(error, OSError) else "it is not a short text file"
            message = f"cannot read {path}: {reason}"
            if os.path.isfile(in_cwd := os.path.join(sources.cwd, path)) and in_cwd != path:
                message += f"; the path is not relative to `cwd`, so write {in_cwd}"
            raise OptionError(("env_file", index), message, OptionCode.UNREADABLE_FILE) from None
    implicit = _Definitions(loaded.values)
    if sources.cwd:
        with suppress(OSError, ValueError):
            implicit.read(os.path.normpath(os.path.join(sources.cwd, IMPLICIT_FILE)))
    return loaded, implicit


def _find_external_references(
    definitions: _Definitions, allowed: Sequence[str]
) -> Iterator[ValidationIssue]:
    """Yield an issue for each variable that points outside the run. It never quotes the value.

    Allowing a host, such as DB_HOST, also allows its port.
    """
    for name, location in definitions.locations.items():
        is_allowed = {name, *find_host_variables(name, definitions.values)} & set(allowed)
        if not is_allowed and (target := find_external_target(name, definitions.values)):
            example = "{db}" if target == SERVER else "{data}"
            message = (
                f"this variable points at {target} outside the run, which the test could damage. "
                f"Override it in the program's `environment`, with a placeholder such as {example} "
                f'or with "", or allow it with `allow_external: [{name}]`'
            )
            yield ValidationIssue(location, name, message, OptionCode.EXTERNAL_REFERENCE)
