"""Draft a plan that simulates a Compose project's Python programs, PostgreSQL and Redis."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from weaklink.harness.base.errors import UserError
from weaklink.harness.plan.secret_variables import DSN_PASSWORD, URL_PASSWORD, find_secret_names
from weaklink.harness.plan.yaml_source import MIN_SECRET_LENGTH
from weaklink.harness.scaffold.compose_project import ComposeProject
from weaklink.harness.scaffold.native_addresses import AddressRewriter
from weaklink.harness.scaffold.plan_text import format_comment, format_flow, indent_lines
from weaklink.harness.scaffold.python_service import PythonService, find_python_service
from weaklink.harness.scaffold.schemas import BLANK
from weaklink.harness.scaffold.starter_workload import (
    choose_entry_service,
    format_starter_workload,
)
from weaklink.systems.compose.loader import escape, get_environment, read_variables
from weaklink.systems.compose.naming import to_service_name
from weaklink.systems.compose.servers import find_endpoint, split_command
from weaklink.systems.compose.system import count_replicas, find_restart_policy

# Weaklink assigns a server's addresses, directories and credentials.
_ASSIGNED_SETTINGS = re.compile(
    r"port|bind|dir|requirepass|masterauth|listen_addresses|unix_socket_directories"
    r"|data_directory|\w+_file"
)
_TAKES_PORT_OPTION = ("uvicorn", "flask", "fastapi", "daphne")


def draft_native_plan(project: ComposeProject) -> tuple[list[str], list[str]]:
    """Return the lines of the plan, and notes on what it leaves out or guesses.

    The plan starts with the same notes.

    Raises:
        UserError: If no Python service keeps running.
    """
    programs, databases, notes = dict[str, PythonService](), dict[str, str](), list[str]()
    for name, service in project.services.items():
        server = find_endpoint(service, project.model).server
        if server in ("postgres", "redis"):
            databases[name] = server
        elif program := find_python_service(service, project.model):
            programs[name] = program
        else:
            notes += [f"Left out {name}: it is not PostgreSQL, Redis, or Python from this project."]
    jobs = [it for it in programs if project.is_declared_job(it) or project.is_probable_job(it)]
    if len(jobs) == len(programs):
        raise UserError(
            f"{project.options.compose[0]}: found no Python service to simulate. One needs a "
            "`build` section, or its code mounted as its working directory. To run the services "
            "in containers, omit --native"
        )
    notes += [
        "The programs run with the Python and the packages on your PATH, not those of the images. "
        f"Install the requirements of {', '.join(programs)} first.",
        "Addresses in code and in configuration files were not replaced.",
    ]
    if project.options.variables:
        notes += [f"Used stand-ins for the unset variables {', '.join(project.options.variables)}."]
    rewriter = AddressRewriter(project, databases, [it for it in programs if it not in jobs], jobs)
    services = []
    for name in (it for it in project.services if it in databases or it in programs):
        if name in databases:
            entries, guesses = _translate_database(project, name, databases[name])
        else:
            entries, guesses = _translate_program(project, name, programs[name], rewriter)
            entries |= _translate_lifecycle(project, name, name in jobs, [*databases, *programs])
        if name in jobs and not project.is_declared_job(name):
            guesses += ["guessed that it is a job that runs once"]
        notes += [f"{name}: {guess}." for guess in guesses]
        services += [f"{to_service_name(name)}:", *indent_lines(_format_service(entries), 2)]
    notes += [
        f"{name}: found its address in no command or variable. Pass it to the programs."
        for name in databases
        if not rewriter.is_addressed(name)
    ]
    running = [name for name in (*databases, *programs) if name not in jobs]
    summaries = [project.summarize(name, to_service_name(name)) for name in running]
    entry = choose_entry_service(summaries)
    notes += [f"Guessed that clients send their requests to {entry.name}."]
    node_count = sum(count_replicas(project.services[name]) for name in running)
    lines = ["# This plan is a translation. Check what it leaves out or guesses:"]
    for note in notes:
        first, *rest = (line.removeprefix("# ") for line in format_comment(note))
        lines += [f"# - {first}", *(f"#   {line}" for line in rest)]
    lines += ["system:", "  services:", *indent_lines(services, 4), ""]
    return [*lines, *format_starter_workload(summaries, node_count), "driver: sim"], notes


def _format_service(entries: Mapping[str, Any]) -> list[str]:
    lines = []
    for key, value in entries.items():
        if key == "environment":
            variables = (f"{format_flow(name)}: {format_flow(it)}" for name, it in value.items())
            lines += ["environment:", *indent_lines(variables, 2)] if value else []
        else:
            lines += [f"{key}: {format_flow(value)}"]
    return lines


def _translate_database(
    project: ComposeProject, name: str, server: str
) -> tuple[dict[str, Any], list[str]]:
    """Return the plan's entries for a database, and notes on how it differs from the image."""
    service = project.services[name]
    image, words = service.get("image", "its image"), split_command(service, {})
    if server == "postgres":
        pairs = (re.fullmatch(r"(?:-c|--)?([\w.-]+)=(.*)", word) for word in words)
        settings = {pair[1].replace("-", "_"): pair[2] for pair in pairs if pair}
        notes = [
            f"Weaklink's PostgreSQL replaces {image}. Its version may differ, it has the C locale, "
            "and it may lack extensions such as uuid-ossp and pgcrypto",
            "programs connect as the superuser, to the database `postgres`",
        ]
    else:
        options = (it.partition(" ") for it in f" {' '.join(words)}".split(" --")[1:])
        settings = {option: value for option, _, value in options}
        notes = [
            f"Weaklink's Valkey replaces {image}. It has no modules, and it requires a password. "
            "To use this machine's redis-server, write `redis` instead of `valkey`"
        ]
        if "appendonly" not in settings:
            notes += ["guessed that it has no append-only file, so a kill loses recent writes"]
    secrets = _find_secrets(project, get_environment(service))
    settings = {
        key: _hide_secrets(_escape_variables(value), secrets)
        for key, value in settings.items()
        if not _ASSIGNED_SETTINGS.fullmatch(key)
    }
    files = [
        it["target"]
        for it in service.get("volumes", ())
        if it["type"] == "bind" and re.search(r"conf|initdb|^/etc/", it["target"])
    ]
    variables = [
        it
        for it in get_environment(service)
        if re.match("POSTGRES|REDIS|VALKEY", it)
        and not re.search("USER|PASS|_DB$|DATABASE|HOST|PORT", it)
    ]
    if ignored := [*files, *variables, *["its Dockerfile"] * ("build" in service)]:
        notes += [f"left out {', '.join(ignored)}. Use `settings`, or `setup` for SQL"]
    key = "postgres" if server == "postgres" else "valkey"
    return {key: {"settings": settings} if settings else {}}, notes


def _translate_program(
    project: ComposeProject, name: str, program: PythonService, rewriter: AddressRewriter
) -> tuple[dict[str, Any], list[str]]:
    """Return a program's `command`, `cwd` and `environment`, and notes on the guesses in them."""
    command = [_escape(word) for word in program.command if word != "--reload"] or [BLANK]
    environment = {key: _escape(value) for key, value in program.environment.items()}
    command, environment, notes = rewriter.rewrite(name, command, environment)
    if "runserver" in command and "--noreload" not in command:
        command += ["--noreload"]
    if not program.command:
        notes += [f"found no command. Replace {BLANK} with it"]
    if program.skipped_entrypoint:
        notes += [f"left out the entrypoint {program.skipped_entrypoint}. Put its steps in `init`"]
    if re.search(r"\$\{?HOSTNAME", " ".join(command)):
        environment.setdefault("HOSTNAME", "{node}")
    if project.find_port(name) and "{client}" not in " ".join([*command, *environment.values()]):
        if command[0] in _TAKES_PORT_OPTION:
            command += ["--port", "{client}"]
        else:
            environment["PORT"] = "{client}"
            notes += ["guessed that it reads its port from PORT. It must listen on {client}"]
    service = project.services[name]
    if "on-failure" in str([service.get("restart"), service.get("deploy")]):
        notes += ["left out the limits of `on-failure`, so it is restarted after every exit"]
    mounts = service.get("volumes", ())
    if volumes := [it["target"] for it in mounts if not _is_inside(it, program.directory)]:
        notes += [f"left out the mounts {', '.join(volumes)}. Keep durable files in {{data}}"]

    secrets = _find_secrets(project, program.environment, program.dockerfile)
    command = [_hide_secrets(word, secrets) for word in command]
    environment = {
        key: _refer_to_shell(key, value, secrets, project.source)
        for key, value in environment.items()
    }
    text = " ".join([*command, *environment.values()])
    if hidden_names := [key for key in secrets if f"${{{key}:-{BLANK}}}" in text]:
        notes += [f"did not copy the secrets {', '.join(hidden_names)}. Set them in your shell"]
    directory = os.path.relpath(program.directory)
    return {"command": command, "cwd": directory, "environment": environment}, notes


def _is_inside(mount: Mapping[str, Any], directory: Path) -> bool:
    return mount["type"] == "bind" and Path(mount["source"]).is_relative_to(directory)


def _translate_lifecycle(
    project: ComposeProject, name: str, is_job: bool, included: list[str]
) -> dict[str, Any]:
    """Return the entries that say when a program starts, and how often."""
    service, probe = project.services[name], project.find_http_probe(name)
    needed = [to_service_name(it) for it in service.get("depends_on", ()) if it in included]
    entries: dict[str, Any] = {"depends_on": needed} if needed else {}
    if is_job:
        return entries | {"oneshot": True}
    if probe and probe.path:
        entries["healthcheck"] = {"get": probe.path}
    if count_replicas(service) > 1:
        entries["replicas"] = count_replicas(service)
    if find_restart_policy(service):
        entries["restart"] = "always"
    return entries


def _find_secrets(
    project: ComposeProject, environment: Mapping[str, str], dockerfile: str = ""
) -> dict[str, str]:
    """Return the secret variables whose values are not in the Compose files or the Dockerfile."""
    variables = {**read_variables(project.options), **environment}
    return {
        name: variables[name]
        for name in sorted(find_secret_names(variables, ()))
        if escape(variables[name]) not in project.source + escape(dockerfile)
    }


def _refer_to_shell(name: str, value: str, secrets: Mapping[str, str], source: str) -> str:
    """Return a variable's value, with references to the shell's variables where they are needed.

    They replace secrets, and a variable that the Compose files in `source` take from outside.
    """
    passwords = [*URL_PASSWORD.findall(value), *DSN_PASSWORD.findall(value)]
    has_password = any(not password.startswith("{") for password in passwords)
    if name in secrets and (has_password or value == _escape(secrets[name])):
        return f"${{{name}:-{BLANK}}}"
    value = _hide_secrets(value, secrets)
    is_passed = re.search(rf"\$\{{{re.escape(name)}\b", source)
    return f"${{{name}:-{value}}}" if is_passed and "}" not in value else value


def _hide_secrets(text: str, secrets: Mapping[str, str]) -> str:
    """Replace the value of each secret in `text` with a reference to its variable."""
    names = {_escape(it): name for name, it in secrets.items() if len(it) >= MIN_SECRET_LENGTH}
    pattern = "|".join(map(re.escape, sorted(names, key=len, reverse=True)))
    return re.sub(pattern, lambda it: f"${{{names[it[0]]}:-{BLANK}}}", text) if names else text


def _escape_variables(text: str) -> str:
    return text.replace("${", "$${")


def _escape(text: str) -> str:
    """Return the string that stands for `text` in a program's command or environment."""
    return _escape_variables(re.sub(r"\{\w+\}", r"{\g<0>}", text))
