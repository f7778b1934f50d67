"""Format a starter plan as YAML with comments."""

from __future__ import annotations

import math
import re
import textwrap
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import yaml

BLANK = "TODO"  # Marks what the user must fill in.
_BUILTIN_PLACEHOLDER = re.compile(r"client|node|number|address|data")
# Placeholders that expand to the addresses of other nodes.
_PEER_PLACEHOLDER = re.compile(r"peers|members|each_peer|each_member|n\d+")
_PLACEHOLDER = re.compile(r"(?<![{$])\{(?:public_)?([a-z]\w*)\}")

_HEADER = f"""\
# Fill in each {BLANK} in this plan, and then:
#   weaklink run {{path}} --smoke   # sends each request once, and shows the responses
#   weaklink run {{path}}           # runs the test with faults
# Other comments name pages of the manual. To get a copy, run `weaklink docs`.
"""
_COMMAND_HELP = """\
# {client} is the port to listen on, {address} the address, and {data} a directory that
# survives a kill. All keys are described in docs/programs.md."""
_SERVICE_OPTIONS = """\
      # environment: {DATABASE_URL: "{db}"}  # your shell's variables are not inherited
      # healthcheck: {get: /health}  # by default, it is ready once it accepts connections
    # db: postgres  # see docs/programs.md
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
nemesis:  # see docs/faults.md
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

workload: register  # checks linearizability; see docs/workloads.md

nemesis:  # see docs/faults.md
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


def format_comment(text: str) -> str:
    """Format text, which may come from a Compose file, as a comment on one line."""
    printable = " ".join("".join(char if char.isprintable() else " " for char in text).split())
    return f"# {printable}"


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
    return yaml.safe_dump(value, default_style='"', allow_unicode=True, width=math.inf).rstrip()
