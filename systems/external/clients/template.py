"""Texts of a plan with words in braces, and ways into an answer of JSON."""

from __future__ import annotations

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Collection, Iterator, Mapping
from typing import Annotated, Any, TypeVar
from urllib.parse import quote

from msgspec import UNSET, Meta

from weaklink.harness.base.errors import nearest
from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.history.op import Op, invoke

T = TypeVar("T")

# The operations of the built-in workloads. A user's own workload may use any other name.
_OPERATIONS = (
    "read", "write", "cas", "add", "elements", "enqueue", "dequeue", "drain", "acquire", "release",
    "transfer",
)  # fmt: skip
ClientOperation = Annotated[str, Meta(examples=list(_OPERATIONS))]
READS = frozenset(("read", "get", "elements"))  # operations that change nothing, by their names
TAKES = frozenset(("dequeue", "drain", "acquire"))  # those that change something and are told what
BASE64 = ":base64"
WORD = re.compile(rf"\{{(?:\{{([^\W\d]\w*)\}}|([^\W\d]\w*)({BASE64}|:text)?)\}}")


def filled(template: Any, words: Mapping[str, Any], *, in_url: bool = False) -> Any:
    """A template with its words filled in: a text that is one word alone becomes what that stands
    for, a number or a list; within a longer text, and in the names of a mapping, it is written out,
    and so is {value:text}. Double braces stand for single ones. Raises ValueError for a word that
    is not known.

    >>> filled({"v{key}": "{value}", "t": "{{key}}", "k": "{key:text}"}, {"value": [1], "key": 2})
    {'v2': [1], 't': '{key}', 'k': '2'}
    """
    if isinstance(template, dict):
        return {written(name, words): filled(value, words) for name, value in template.items()}
    if isinstance(template, list):
        return [filled(value, words) for value in template]
    if not isinstance(template, str):
        return template
    alone = WORD.fullmatch(template)
    if alone and alone[2] and not alone[3] and not in_url:
        return _word(alone[2], words)
    return written(template, words, in_url=in_url)


def written(template: str, words: Mapping[str, Any], *, in_url: bool = False) -> str:
    """A text with its words written out.

    >>> written("{key}, {key:base64}", {"key": 2})
    '2, Mg=='
    """

    def text(match: re.Match[str]) -> str:
        if match[1]:
            return f"{{{match[1]}}}"
        value = _word(match[2], words)
        shown = value if isinstance(value, str) else json.dumps(value)
        shown = b64encode(shown.encode()).decode() if match[3] == BASE64 else shown
        return quote(shown, safe="") if in_url else shown

    return restore_braces(WORD.sub(text, template))


def _word(name: str, words: Mapping[str, Any]) -> Any:
    if name not in words:
        known = f"there are {', '.join(words)}" if words else "there are no words"
        raise ValueError(f"{{{name}}} is not known here: {known}. The text is {{{{{name}}}}}")
    return words[name]


def check_placeholders(
    path: OptionPath, template: Any, known: Collection[str]
) -> Iterator[OptionError]:
    """Yield an error for each unknown placeholder in a string, or in nested lists and mappings.

    >>> [it.path for it in check_placeholders(("json",), {"a": ["{key}", "{vaule}"]}, ["key"])]
    [('json', 'a', 1)]
    """
    if isinstance(template, Mapping):
        for key, value in template.items():
            yield from check_placeholders((*path, key), key, known)
            yield from check_placeholders((*path, key), value, known)
    elif isinstance(template, list):
        for index, value in enumerate(template):
            yield from check_placeholders((*path, index), value, known)
    elif isinstance(template, str):
        for name in dict.fromkeys(match[2] for match in WORD.finditer(template)):
            if name and name not in known:
                hint = nearest(name, set(known)) if known else "none are available here"
                message = f"unknown placeholder {{{name}}} (literal: {{{{{name}}}}}): {hint}"
                yield OptionError(path, message, OptionCode.UNKNOWN_NAME)


def with_paths(path: OptionPath, items: T | list[T]) -> list[tuple[OptionPath, T]]:
    """Pair each item of an option that is one item or a list with the path that the plan has."""
    if isinstance(items, list):
        return [((*path, index), item) for index, item in enumerate(items)]
    return [(path, items)]


def words_at(place: NodeAddress) -> dict[str, Any]:
    """What templates may name of where a node is."""
    return {"node": place.name, "address": place.address, **place.ports}


def words_of(op: Op) -> dict[str, Any]:
    """What an operation's templates may name."""
    words = {"key": None if op.key is UNSET else op.key, "value": op.value}
    if op.f == "cas" and isinstance(op.value, (list, tuple)) and len(op.value) == 2:
        words |= {"old": op.value[0], "new": op.value[1]}
    elif isinstance(op.value, dict) and (op.f == "transfer" or op.key is UNSET):
        words = dict(op.value)
    elif op.f in ("acquire", "release"):  # who may have several locks, and no two of them the same
        words |= {"holder": f"p{op.process}", "token": op.value}
    return words


def example(f: str) -> dict[str, Any]:
    """The words of an operation, to see whether a template fits it."""
    values = {"cas": [1, 2], "transfer": {"from": 1, "to": 2, "amount": 3}}
    return words_of(invoke(f, values.get(f, 1), process=0, key=1))


def picked(value: Any, way: str) -> Any:
    """What stands at a way such as "data.0.name" in some JSON, or "data.0.name:base64" where it is
    written so; raises KeyError where there is none.

    >>> picked({"data": [{"name": 5}]}, "data.0.name")
    5
    >>> picked({"value": "NQ=="}, "value:base64")
    '5'
    """
    if way.endswith(BASE64):
        try:
            text = picked(value, way.removesuffix(BASE64))
            return b64decode(str(text), validate=True).decode(errors="replace")
        except ValueError:
            raise KeyError(way) from None
    for step in filter(None, way.split(".")):
        if isinstance(value, list) and step.isdecimal() and int(step) < len(value):
            value = value[int(step)]
        elif isinstance(value, dict) and step in value:
            value = value[step]
        else:
            raise KeyError(way)
    return value
