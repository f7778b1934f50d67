"""How a plan's clients ask a program: by HTTP, by Redis' protocol, in SQL, by lines of text, or
through a client that is a program itself, in any language.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec import Struct

from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.systems.external.clients.http import ByHttp, Http
from weaklink.systems.external.clients.jsonl_process import ByLines
from weaklink.systems.external.clients.outcome import Heard, Way
from weaklink.systems.external.clients.redis import ByRedis
from weaklink.systems.external.clients.sql import BySql
from weaklink.systems.external.clients.text_protocol import ByText, Text
from weaklink.systems.external.placeholders import Command


class Asking(Struct, frozen=True, forbid_unknown_fields=True):
    """One of these: requests by operation (`http`), words of Redis' commands by operation
    (`redis`), lines of `text` by operation, statements of `sql` by operation, or the `command` of a
    client that gets and answers lines of JSON and `does` these operations.

    `headers` are those of all requests. With `follow` clients go on to the node that another one
    sends them to: true for redirects, or the way to its name or address in an answer of JSON."""

    http: dict[str, Http | list[Http]] | None = None
    redis: dict[str, list[Any]] | None = None
    text: dict[str, Text | list[Text]] | None = None
    sql: dict[str, str | list[str]] | None = None
    command: Command | None = None
    does: list[str] = []
    headers: dict[str, str] = {}
    follow: bool | str = False


def asking(spec: Asking, find: Callable[[str], NodeAddress | None] = lambda name: None) -> Way:
    """The way that a plan asks for; `find` gives the node of a name or address. Raises
    ValueError."""
    ways = ("http", "redis", "text", "sql", "command")
    given = [name for name in ways if getattr(spec, name)]
    if len(given) != 1:
        what = f"expected one of {', '.join(ways)}, got {' and '.join(given) or 'none'}"
        raise ValueError(f"client: {what}")
    return Heard(_way(spec, find))


def _way(spec: Asking, find: Callable[[str], NodeAddress | None]) -> Way:
    if spec.http:
        return ByHttp(spec.http, spec.headers, spec.follow, find)
    if spec.redis:
        return ByRedis(spec.redis, bool(spec.follow), find)
    if spec.text:
        return ByText(spec.text)
    return BySql(spec.sql, find) if spec.sql else ByLines(spec.command or [], spec.does)
