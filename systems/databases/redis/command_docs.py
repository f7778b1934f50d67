"""Read a server's own description of its commands, and select those that only touch their keys.

The selection is a list of what is allowed. A command with any other flag or category is left out,
so that a new release cannot add one that reaches another host or a file.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct

from weaklink.systems.databases.redis.connection import pair_fields

ALLOWED_FLAGS = frozenset({"write", "readonly", "denyoom", "fast", "blocking", "movablekeys"})
ALLOWED_CATEGORIES = frozenset(
    {"@read", "@write", "@fast", "@slow", "@blocking", "@keyspace", "@string", "@bitmap", "@list",
     "@set", "@sortedset", "@hash", "@geo", "@hyperloglog", "@stream", "@array"}
)  # fmt: skip
ARGUMENT_TYPES = frozenset(
    {"key", "string", "integer", "double", "unix-time", "pure-token", "oneof", "block"}
)
_OUTSIDE_NAME = re.compile(r"host|port|path|file|addr|url|socket", re.IGNORECASE)


class CommandArgument(Struct, frozen=True, omit_defaults=True):
    """An argument in `COMMAND DOCS`. A `oneof` or a `block` consists of other `arguments`."""

    name: str
    type: str
    token: str = ""
    flags: tuple[str, ...] = ()
    arguments: tuple[CommandArgument, ...] = ()


class CommandGrammar(Struct, frozen=True, omit_defaults=True):
    """A command, such as "HSET" or "XGROUP CREATE", with its group, such as "hash"."""

    name: str
    group: str
    flags: tuple[str, ...]
    arguments: tuple[CommandArgument, ...]


def select_commands(infos: Sequence[Any], docs: Sequence[Any]) -> list[CommandGrammar]:
    """Return the commands that may be generated, given the replies of COMMAND and COMMAND DOCS."""
    docs_by_name = dict(_list_docs(docs))
    commands = []
    for name, flags, categories in _list_infos(infos):
        doc = docs_by_name.get(name, {})
        arguments = _parse_arguments(doc)
        if _is_allowed(flags, categories, arguments):
            words = name.upper().replace("|", " ")
            commands.append(CommandGrammar(words, doc["group"], tuple(flags), arguments))
    return sorted(commands, key=lambda command: command.name)


def _is_allowed(
    flags: Sequence[str], categories: Sequence[str], arguments: Sequence[CommandArgument]
) -> bool:
    if not (ALLOWED_FLAGS.issuperset(flags) and ALLOWED_CATEGORIES.issuperset(categories)):
        return False
    # A read can only delete what has expired, and a slow one may take minutes for a large count.
    if not ("@write" in categories or {"@read", "@fast"}.issubset(categories)):
        return False
    nested = list(_walk(arguments))
    if any(each.type not in ARGUMENT_TYPES or _OUTSIDE_NAME.search(each.name) for each in nested):
        return False
    return any(argument.type == "key" for argument in nested)


def _list_infos(infos: Sequence[Any]) -> Iterator[tuple[str, Sequence[str], Sequence[str]]]:
    for name, _, flags, _, _, _, categories, _, _, subcommands, *_ in infos:
        if subcommands:
            yield from _list_infos(subcommands)
        else:
            yield name, flags, categories


def _list_docs(docs: Sequence[Any]) -> Iterator[tuple[str, Mapping[str, Any]]]:
    for name, fields in pair_fields(docs).items():
        doc = pair_fields(fields)
        yield name, doc
        yield from _list_docs(doc.get("subcommands", ()))


def _parse_arguments(parent: Mapping[str, Any]) -> tuple[CommandArgument, ...]:
    return tuple(
        CommandArgument(
            fields["name"],
            fields["type"],
            fields.get("token", ""),
            tuple(fields.get("flags", ())),
            _parse_arguments(fields),
        )
        for fields in map(pair_fields, parent.get("arguments", ()))
    )


def _walk(arguments: Sequence[CommandArgument]) -> Iterator[CommandArgument]:
    for argument in arguments:
        yield argument
        yield from _walk(argument.arguments)
