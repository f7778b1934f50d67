"""Format a starter plan as YAML with comments."""

from __future__ import annotations

import json
import re
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import yaml

from weaklink.apps.scaffold.credentials import PlanCredentials
from weaklink.apps.scaffold.resources import OperationDraft, PropertyDraft, has_blank
from weaklink.apps.scaffold.schemas import BLANK

COMMENT_WIDTH = 100
_BUILTIN_PLACEHOLDER = re.compile(r"client|node|number|address|data")
# Placeholders that expand to the addresses of other nodes.
_PEER_PLACEHOLDER = re.compile(r"peers|members|each_peer|each_member|n\d+")
_PLACEHOLDER = re.compile(r"(?<![{$])\{(?:public_)?([a-z]\w*)\}")

_HEADER = f"""\
# Fill in each {BLANK} in this plan, and then:
#   weaklink run {{path}} --smoke   # sends each request once, and shows the responses
#   weaklink run {{path}}           # runs the test with faults
"""
_COMMAND_HELP = """\
# {client} is the port to listen on, {address} the address, and {data} a directory that
# survives a kill. All keys are described in docs/reference/programs.md."""
_SERVICE_OPTIONS = """\
      # environment: {DATABASE_URL: "{db}"}  # your shell's variables are not inherited
      # healthcheck: {get: /health}  # by default, it is ready once it accepts connections
    # db: postgres  # see docs/reference/services.md
    # setup: {command: [./migrate], environment: {DATABASE_URL: "{db}"}, oneshot: true}
  timeout: 5s  # per operation
"""
_EXAMPLE_WORKLOAD = f"""\
workload:
  operations:
    # {BLANK}: a request that writes. {{unique}} is a number that no other request has.
    create: {{post: /{BLANK}, json: {{name: "item{{unique}}"}}, capture: {{id: id}}}}

properties:
  # {BLANK}: a request that reads what `create` wrote. See apps/docs/reference/properties.md.
  - name: every created item can be read
    eventually: {{get: "/{BLANK}/{{create.id}}", value_path: name, expect: "{{create.name}}"}}
"""
_SERVICE_FAULTS = """\
nemesis:  # see docs/reference/faults.md
  - {fault: kill, targets: api, interval: 5s}  # use `pause` if the data is only in memory
thresholds: {min_ok_ops_during_faults: 0}  # no other replica serves requests during a fault
"""
_CLUSTER_TEST = f"""\
  # peer_format: "{{node}}={{address}}:{{client}}"  # the format of each node in {{peers}}
  client:
    # {BLANK}: how to read and write a key. Redis, SQL and other protocols are also supported.
    http:
      read: {{get: "/{BLANK}/{{key}}", value_path: value, not_found_on: 404}}
      write: {{put: "/{BLANK}/{{key}}", json: {{value: "{{value}}"}}}}
  timeout: 5s  # per operation
nodes: 3

workload: register  # checks linearizability; see docs/reference/workloads.md

nemesis:  # see docs/reference/faults.md
  - {{fault: kill, targets: quorum-safe, interval: 4s}}  # a majority stays up
  - {{fault: partition, targets: quorum-safe, interval: 4s}}
"""
_FOOTER = """\
time_limit: 30s
driver: live  # or `sim` for Python programs, where each seed gives the same run every time
"""


def format_header(path: str) -> str:
    """Return the comment at the top of a plan that is saved at `path`."""
    return _HEADER.format(path=path)


def format_template(path: str, command: Sequence[str]) -> str:
    """Return a plan whose requests are blanks, to be saved at `path`.

    A command that refers to other nodes gets a plan for a replicated key-value store. Any other
    command gets a plan for an application. An empty command is a blank.
    """
    header = format_header(path)
    if any(map(_PEER_PLACEHOLDER.fullmatch, _PLACEHOLDER.findall(" ".join(command)))):
        system = f"system:\n{textwrap.indent(_format_command(command), '  ')}{_CLUSTER_TEST}"
        return f"{header}\n{system}{_FOOTER}"
    sections = header, _format_services(command), _EXAMPLE_WORKLOAD, _SERVICE_FAULTS + _FOOTER
    return "\n".join(sections)


def format_api_plan(
    path: str,
    command: Sequence[str],
    title: str,
    operations: Sequence[OperationDraft],
    properties: Sequence[PropertyDraft],
    credentials: PlanCredentials,
) -> str:
    """Return a plan for the API named `title`, to be saved at `path`."""
    header = format_header(path).splitlines()
    if credentials.variables:
        header += ["#", "# Set these environment variables, or replace them in the requests below."]
        header += ["# Each run starts a new system, which must accept these credentials."]
    for name, description in credentials.variables.items():
        # `init` prints each line that starts with BLANK, so it must not be wrapped.
        header += format_comment(f"{BLANK}: {name} is {description}", width=1000)
    header += [line for note in credentials.notes for line in format_comment(note)]
    header += [f"title: {format_flow(' '.join(title.split()).replace('${', '$${'))}", ""]

    workload = ["workload:"]
    if credentials.login:
        workload += ["  login:", *indent_lines(format_entries(credentials.login), 4)]
    workload += ["  operations:"]
    enabled = [operation for operation in operations if operation.is_enabled]
    workload += indent_lines(_format_operations(enabled, credentials), 4)
    disabled = [operation for operation in operations if not operation.is_enabled]
    if disabled:
        workload += ["", "    # More operations are listed at the end of this file."]

    sections = [
        "\n".join(header),
        _format_services(command),
        "\n".join([*workload, ""]),
        "\n".join([*_format_properties(properties, credentials), ""]),
        _SERVICE_FAULTS + _FOOTER,
    ]
    if disabled:
        advice = (
            "To use one of these operations, move it to `operations`. If it deletes a record or "
            "changes a field that a property reads, adjust that property."
        )
        lines = [*format_comment(advice), *_format_operations(disabled, credentials), ""]
        sections.append("\n".join(lines))
    return "\n".join(sections)


def _format_services(command: Sequence[str]) -> str:
    api = textwrap.indent(_format_command(command), " " * 6)
    return f"system:\n  services:\n    api:\n{api}{_SERVICE_OPTIONS}"


def _format_command(command: Sequence[str]) -> str:
    """Format the keys that start a program. An unknown placeholder becomes an additional port."""
    names = dict.fromkeys(_PLACEHOLDER.findall(" ".join(command)))
    lines = [_COMMAND_HELP]
    if command:
        lines += [f"command: {format_flow(list(command))}"]
    else:
        lines += [f"# {BLANK}: the command that starts your server in the foreground."]
        lines += [f'command: [{BLANK}, --port, "{{client}}"]']
    ports = [
        name
        for name in names
        if not _BUILTIN_PLACEHOLDER.fullmatch(name) and not _PEER_PLACEHOLDER.fullmatch(name)
    ]
    if ports:
        lines += [f"ports: {format_flow(['client', *ports])}"]
    if command and "client" not in names:
        lines += [f"# {BLANK}: pass {{client}} in the command, or in the variable that it reads."]
        lines += ['environment: {PORT: "{client}"}']
    return "\n".join([*lines, ""])


def _format_operations(
    operations: Sequence[OperationDraft], credentials: PlanCredentials
) -> Iterator[str]:
    for operation in operations:
        request = credentials.authenticate(operation.request)
        summary = " ".join(filter(None, (operation.endpoint.summary, operation.note)))
        if operation.is_enabled:
            yield from format_comment(summary)
            if has_blank(operation.request):
                yield f"# {BLANK}: the document has no value for a part of this request."
            yield from (f"{operation.name}:", *indent_lines(format_entries(request), 2))
        else:
            comment = "".join(f"  {line}" for line in format_comment(summary)[:1])
            yield f"# {operation.name}: {format_flow(request)}{comment}"


def _format_properties(
    properties: Sequence[PropertyDraft], credentials: PlanCredentials
) -> Iterator[str]:
    if any(draft.is_enabled for draft in properties):
        yield "properties:  # see apps/docs/reference/properties.md"
    else:
        yield f"# {BLANK}: add a property. Without one, the plan cannot detect a lost write."
        yield "# The document has no resource that can be created with example values and read."
        yield "# properties:  # see apps/docs/reference/properties.md"
    for draft in sorted(properties, key=lambda draft: not draft.is_enabled):
        query = credentials.authenticate(draft.query)
        if draft.is_enabled:
            yield from indent_lines(format_comment(draft.note), 2)
            yield from (f"  - name: {draft.name}", "    eventually:")
            yield from indent_lines(format_entries(query), 6)
        else:
            yield f"  # - {format_flow({'name': draft.name, 'eventually': query})}"


def format_entries(mapping: Mapping[str, Any]) -> list[str]:
    """Format a mapping as YAML with one line for each key."""
    return [f"{key}: {format_flow(value)}" for key, value in mapping.items()]


def format_comment(text: str, width: int = COMMENT_WIDTH) -> list[str]:
    """Format text, which may come from the document, as at most four lines of a comment."""
    printable = " ".join("".join(char if char.isprintable() else " " for char in text).split())
    return [f"# {line}" for line in textwrap.wrap(printable, width - 6, max_lines=4)]


def indent_lines(lines: Iterable[str], width: int) -> list[str]:
    """Return the lines with `width` spaces before each."""
    return [" " * width + line for line in lines]


def format_flow(value: Any) -> str:
    """Format JSON data as YAML on one line, quoting strings only where necessary.

    >>> format_flow({"get": "/a/{b.c}", "json": ["plain text", "no", "1", 1, None, "--port"]})
    '{get: "/a/{b.c}", json: [plain text, "no", "1", 1, null, --port]}'
    """
    if isinstance(value, Mapping):
        entries = (f"{format_flow(key)}: {format_flow(item)}" for key, item in value.items())
        return f"{{{', '.join(entries)}}}"
    if isinstance(value, list):
        return f"[{', '.join(map(format_flow, value))}]"
    if not isinstance(value, str):
        return yaml.safe_dump(value).splitlines()[0]
    is_plain = re.fullmatch(r"(-{0,2}[A-Za-z_]|\.?/)[\w./ -]*(?<! )", value, re.ASCII)
    if is_plain and yaml.safe_load(value) == value:
        return value
    return json.dumps(value, ensure_ascii=not value.isprintable())
