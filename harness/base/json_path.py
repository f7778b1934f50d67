"""Parse the body of a response, and select values from it by path.

A path is either a list of keys and indices separated by dots, such as `data.0.value`, or a JMESPath
expression, such as `items[*].id`. The suffix `:base64` decodes the selected text.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode
from typing import Any

from weaklink.harness.base.errors import truncate_middle

BASE64_SUFFIX = ":base64"
_JMESPATH_SYNTAX = re.compile(r"""[][(){}|*?"'`&!<>=,]|^@($|\.)""")
_decode_json = json.JSONDecoder(parse_constant=str).decode


class PathNotFoundError(LookupError):
    """A path does not fit a document: a key does not exist, or a value has the wrong type.

    Attributes:
        path: The path.
        document: The data to which the path was applied.
        reason: Why the path does not fit, or "".
    """

    def __init__(self, path: str, document: Any, reason: str = "") -> None:
        sample = truncate_middle(json.dumps(document, ensure_ascii=False, default=str), 200)
        suffix = f": {reason}" if reason else ""
        super().__init__(f"{path!r} selects nothing from {sample}{suffix}")
        self.path = path
        self.document = document
        self.reason = reason


def parse_body(text: str, content_type: str = "") -> tuple[Any, bool]:
    """Parse the body of a response or the output of a command, if it is JSON.

    The text is tried as JSON if the HTTP `content_type` is JSON, or if it starts with a brace, a
    bracket or a quote.

    Returns:
        The value, and whether it is plain text. An empty body is None.

    >>> parse_body('{"id": "007"}'), parse_body("1e5 "), parse_body("5", "application/json")
    (({'id': '007'}, False), ('1e5', True), (5, False))
    """
    text = text.removeprefix("\ufeff").strip()
    if "json" in content_type.lower() or text.startswith(("{", "[", '"')):
        try:
            return _decode_json(text), False
        except (ValueError, RecursionError):
            pass
    return text or None, True


def find_path_error(path: str) -> str | None:
    """Return a description of the syntax error in a path, or None if it is valid."""
    path = path.removesuffix(BASE64_SUFFIX)
    if path.startswith(("$.", "$[")):
        return f"paths are JMESPath, not JSONPath; write {path[1:].removeprefix('.')!r}"
    if not _JMESPATH_SYNTAX.search(path):
        return None
    from weaklink.harness.base import jmespath_search  # Slow to import.

    return jmespath_search.find_syntax_error(path)


def select_path(document: Any, path: str) -> Any:
    """Return the value at a path in JSON data. The empty path selects the whole document.

    Raises:
        PathNotFoundError: If the path selects nothing because a key does not exist, or because a
            value has the wrong type. An existing null and an empty list are values.

    >>> select_path({"data": [{"name": 5}]}, "data.0.name")
    5
    >>> select_path({"items": [{"id": 1}, {"id": 2}]}, "items[*].id")
    [1, 2]
    >>> select_path({"value": "NQ=="}, "value:base64")
    '5'
    """
    try:
        return _select(document, path)
    except (LookupError, ValueError) as error:
        raise PathNotFoundError(path, document, str(error)) from None


def append_key(path: str, name: str) -> str:
    """Append the key `name` to the JMESPath expression `path`, quoting it if needed."""
    key = name if name.isidentifier() and name.isascii() else json.dumps(name)
    return f"{path}.{key}" if path else key


def list_members(document: Any, path: str = "") -> dict[str, Any]:
    """Return the innermost members of nested objects, by their paths.

    >>> list_members({"a": {"b": 1}, "c": [2]})
    {'a.b': 1, 'c': [2]}
    """
    if not (isinstance(document, dict) and document):
        return {path: document}
    members: dict[str, Any] = {}
    for name, value in document.items():
        members |= list_members(value, append_key(path, name))
    return members


def _select(value: Any, path: str) -> Any:
    """Return the part of the JSON data `value` that a dotted or JMESPath `path` selects.

    Raise LookupError if the path names a key that does not exist.
    """
    if path.endswith(BASE64_SUFFIX):
        return _decode_base64(_select(value, path.removesuffix(BASE64_SUFFIX)))
    if _JMESPATH_SYNTAX.search(path):
        from weaklink.harness.base import jmespath_search  # Slow to import.

        return jmespath_search.search(path, value)
    for segment in filter(None, path.split(".")):
        if isinstance(value, list) and segment.isdecimal() and int(segment) < len(value):
            value = value[int(segment)]
        elif isinstance(value, dict) and segment in value:
            value = value[segment]
        else:
            raise LookupError(f"there is no key {segment!r}")
    return value


def _decode_base64(value: Any) -> Any:
    """Decode a Base64 string, or each one in a list, to text. None is returned unchanged."""
    if isinstance(value, list):
        return [_decode_base64(item) for item in value]
    return None if value is None else b64decode(str(value), validate=True).decode(errors="replace")
