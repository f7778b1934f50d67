"""Assertions of Antithesis' SDKs: the lines of JSON that a node writes to the file which a variable
names.

An SDK writes an assertion the first time that it is true, and the first time that it is false. It
also declares assertions that have not been reached yet, where it knows of them. The format is the
same in every language: https://antithesis.com/docs/using_antithesis/sdk/fallback/
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, Literal, get_args

from msgspec import Struct

from weaklink.harness.base.errors import shortened

VARIABLE = "ANTITHESIS_SDK_LOCAL_OUTPUT"
FILES = "assertions-*.jsonl"  # in a node's folder; one for each start, since some SDKs empty theirs

ALWAYS, ALWAYS_OR_UNREACHABLE = "always", "always_or_unreachable"
SOMETIMES, REACHABLE, UNREACHABLE = "sometimes", "reachable", "unreachable"
# How far a run got with an assertion, best first.
Reached = Literal["seen", "never true", "never reached"]
ORDER: tuple[Reached, ...] = get_args(Reached)
SEEN, NEVER_TRUE, NEVER_REACHED = ORDER
_KINDS = {  # by the SDKs' `assert_type` and `must_hit`
    ("always", True): ALWAYS,
    ("always", False): ALWAYS_OR_UNREACHABLE,
    ("sometimes", True): SOMETIMES,
    ("sometimes", False): SOMETIMES,
    ("reachability", True): REACHABLE,
    ("reachability", False): UNREACHABLE,
}
# Go's SDK fails this one itself, since Antithesis needs cgo. It says nothing about the program.
_OF_THE_SDK = "Go application under test compiled with CGO enabled"
_START = '{"antithesis_'  # of every line
_FALSE = re.compile(r'"condition":\s*false')
_HARMLESS = re.compile(r'"hit":\s*false|"assert_type":\s*"sometimes"')
_LONGEST = 2_000  # characters that are kept of a text


class Assertion(Struct, frozen=True):
    """What a node said of one assertion. `holds` is None where it only declared it. `where` is its
    place in the source, and `details` are JSON; both may be empty."""

    kind: str
    message: str
    holds: bool | None = None
    where: str = ""
    details: str = ""

    @property
    def has_failed(self) -> bool:
        """Whether it shows a bug. A `sometimes` that is false does not."""
        return self.holds is False and self.kind != SOMETIMES


def file_of(folder: str, start: int) -> dict[str, str]:
    """The variable for a node that starts for this time, and the file in its folder that it names.

    >>> file_of("/run/n1", 2)
    {'ANTITHESIS_SDK_LOCAL_OUTPUT': '/run/n1/assertions-2.jsonl'}
    """
    return {VARIABLE: f"{folder}/{FILES.replace('*', str(start))}"}


def assertion_in(line: str) -> Assertion | None:
    """The assertion in a line; None for the other things that SDKs write. What a killed process has
    left of a line before it is skipped.

    Raises ValueError for a line that cannot be read and may be a failed assertion.
    """
    for text in (line, line[max(0, line.rfind(_START)) :]):
        try:
            said = json.loads(text, strict=False)  # which takes NaN and tabs, as SDKs write them
            return _assertion(said["antithesis_assert"]) if "antithesis_assert" in said else None
        except (ValueError, RecursionError, TypeError, KeyError, AttributeError):
            continue
    if "antithesis_assert" in line and _FALSE.search(line) and not _HARMLESS.search(line):
        raise ValueError(_text(line))
    return None


def add(states: dict[str, Reached], more: Mapping[str, Reached]) -> None:
    """Add how far another run got with each assertion; both are by their messages."""
    for message, state in more.items():
        states[message] = min(state, states.get(message, state), key=ORDER.index)


def unseen(states: Mapping[str, Reached]) -> dict[str, list[str]]:
    """The messages of the assertions that were never true, and of those never reached.

    >>> unseen({"a": SEEN, "b": NEVER_TRUE})
    {'never true': ['b']}
    """
    found: dict[str, list[str]] = {NEVER_TRUE: [], NEVER_REACHED: []}
    for message, state in sorted(states.items()):
        found.get(state, []).append(message)
    return {state: messages for state, messages in found.items() if messages}


def _assertion(said: dict[str, Any]) -> Assertion | None:
    kind = _KINDS[said["assert_type"], bool(said["must_hit"])]
    if said["message"] == _OF_THE_SDK:
        return None
    holds = {REACHABLE: True, UNREACHABLE: False}.get(kind, bool(said.get("condition")))
    details = json.dumps(said["details"], ensure_ascii=False) if said.get("details") else ""
    where = _where(said.get("location") or {})
    return Assertion(
        kind, _text(said["message"]), holds if said["hit"] else None, _text(where), _text(details)
    )


def _where(location: dict[str, Any]) -> str:
    """Java and .NET know no location without their instrumentors: then the line is 0 or less."""
    line, function = location.get("begin_line"), location.get("function")
    if not isinstance(line, int) or line <= 0:
        return ""
    return f"{location.get('file')}:{line}" + (f", in {function}" if function else "")


def _text(value: object) -> str:
    """Text that a history can hold: JSON may have halves of characters."""
    return shortened(str(value), _LONGEST).encode(errors="replace").decode()
