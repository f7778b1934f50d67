"""Render request templates that contain `{placeholders}`."""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Collection, Iterator, Mapping
from functools import lru_cache
from typing import Annotated, Any, TypeVar
from urllib.parse import quote, urlsplit

from msgspec import UNSET, Meta, Struct
from msgspec.json import encode

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.json_path import BASE64_SUFFIX
from weaklink.harness.base.literal_braces import protect_doubled_braces, restore_braces
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.history.op import Op, invoke
from weaklink.harness.interfaces.node_address import NodeAddress

T = TypeVar("T")

# The operations of the built-in workloads. A user's own workload may use any other name.
_OPERATIONS = (
    "read", "write", "cas", "delete", "add", "remove", "elements", "enqueue", "dequeue", "drain",
    "acquire", "release", "transfer", "receive", "ack", "reject",
)  # fmt: skip
ClientOperation = Annotated[str, Meta(examples=list(_OPERATIONS))]
# Read-only operations.
READ_OPERATIONS = frozenset(("read", "get", "elements"))
# Operations that both change state and return a value.
TAKE_OPERATIONS = frozenset(("dequeue", "receive", "drain", "acquire"))
# Operations that can use what the client's last `receive` captured, such as a receipt handle.
SETTLE_OPERATIONS = frozenset(("ack", "reject"))
CACHED_TEMPLATES = 1024  # More than a plan has.
PLACEHOLDER_PATTERN = re.compile(
    rf"\{{(?:\{{(?P<escaped>[^\W\d]\w*)\}}|(?P<name>[^\W\d]\w*)(?P<suffix>{BASE64_SUFFIX}|:text)?)\}}"
)


def render_value(template: Any, placeholders: Mapping[str, Any], *, in_url: bool = False) -> Any:
    """Fill in the placeholders of a string, or of nested lists and mappings.

    A string that consists of one placeholder becomes that placeholder's value, with its type. In
    longer strings, in mapping keys and as `{value:text}`, the value is formatted as a string.
    `{{name}}` produces a literal `{name}`.

    Raises:
        ValueError: If a placeholder is unknown.

    >>> template = {"v{key}": "{value}", "t": "{{key}}", "k": "{key:text}"}
    >>> render_value(template, {"value": [1], "key": 2})
    {'v2': [1], 't': '{key}', 'k': '2'}
    """
    if isinstance(template, dict):
        return {
            render_text(name, placeholders): render_value(value, placeholders)
            for name, value in template.items()
        }
    if isinstance(template, list):
        return [render_value(value, placeholders) for value in template]
    if not isinstance(template, str):
        return template
    match = PLACEHOLDER_PATTERN.fullmatch(template)
    if match and match["name"] and not match["suffix"] and not in_url:
        return _lookup_placeholder(match["name"], placeholders)
    return render_text(template, placeholders, in_url=in_url)


def render_text(template: str, placeholders: Mapping[str, Any], *, in_url: bool = False) -> str:
    """Fill in the placeholders of a string. With `in_url`, percent-encode their values.

    >>> render_text("{key}, {key:base64}", {"key": 2})
    '2, Mg=='
    """
    if "{" not in template:
        return template
    rendered = ""
    for part in _split_template(template):
        if isinstance(part, str):
            rendered += part
            continue
        text = format_text(_lookup_placeholder(part.name, placeholders))
        if part.is_base64:
            text = b64encode(text.encode()).decode()
        rendered += quote(text, safe="") if in_url else text
    return restore_braces(rendered)


class _Placeholder(Struct, frozen=True):
    name: str
    is_base64: bool


@lru_cache(CACHED_TEMPLATES)
def _split_template(template: str) -> tuple[str | _Placeholder, ...]:
    """Return the literal texts and the placeholders of a template, in order."""
    template = protect_doubled_braces(template)
    parts: list[str | _Placeholder] = []
    end = 0
    for match in PLACEHOLDER_PATTERN.finditer(template):
        parts.append(template[end : match.start()])
        end = match.end()
        if escaped_name := match["escaped"]:
            parts.append(f"{{{escaped_name}}}")
        else:
            parts.append(_Placeholder(match["name"], match["suffix"] == BASE64_SUFFIX))
    return (*parts, template[end:])


def render_url(template: str, placeholders: Mapping[str, Any]) -> str:
    """Fill in the path of a request. A leading placeholder may be a link, which is not quoted.

    >>> render_url("{link}/{name}", {"link": "http://example.com/orders/7", "name": "a/b"})
    '/orders/7/a%2Fb'
    """
    match = PLACEHOLDER_PATTERN.match(template)
    link = placeholders.get(match["name"]) if match and not match["suffix"] else None
    if not (match and isinstance(link, str) and link.startswith(("/", "http://", "https://"))):
        return render_text(template, placeholders, in_url=True)
    # The host in a link from a response may be unreachable. A service's URL has no path.
    path = urlsplit(link)._replace(scheme="", netloc="").geturl()
    return (path or link) + render_text(template[match.end() :], placeholders, in_url=True)


def format_text(value: Any) -> str:
    """Return a string unchanged, and any other value as JSON."""
    if type(value) is int:  # The usual key or value, for which the encoder is slow to set up.
        return str(value)
    return value if isinstance(value, str) else json.dumps(value)


def _lookup_placeholder(name: str, placeholders: Mapping[str, Any]) -> Any:
    if name not in placeholders:
        hint = (
            f"expected one of {', '.join(placeholders)}"
            if placeholders
            else "none are available here"
        )
        raise ValueError(f"unknown placeholder {{{name}}} (literal: {{{{{name}}}}}): {hint}")
    return placeholders[name]


def check_placeholders(
    path: OptionPath, template: Any, known_names: Collection[str]
) -> Iterator[OptionError]:
    """Yield an error for each unknown placeholder in a string, or in nested lists and mappings.

    >>> errors = check_placeholders(("json",), {"a": ["{key}", "{vaule}"]}, ["key"])
    >>> [error.path for error in errors]
    [('json', 'a', 1)]
    """
    if isinstance(template, Mapping):
        for key, value in template.items():
            yield from check_placeholders((*path, key), key, known_names)
            yield from check_placeholders((*path, key), value, known_names)
    elif isinstance(template, list):
        for index, value in enumerate(template):
            yield from check_placeholders((*path, index), value, known_names)
    elif isinstance(template, str):
        for name in dict.fromkeys(
            match["name"] for match in PLACEHOLDER_PATTERN.finditer(template)
        ):
            if name and name not in known_names:
                hint = (
                    suggest_spelling(name, set(known_names))
                    if known_names
                    else "none are available here"
                )
                message = f"unknown placeholder {{{name}}} (literal: {{{{{name}}}}}): {hint}"
                yield OptionError(path, message, OptionCode.UNKNOWN_NAME)


def pair_with_paths(path: OptionPath, items: T | list[T]) -> list[tuple[OptionPath, T]]:
    """Return `(option path, item)` pairs for an option that is either one item or a list."""
    if isinstance(items, list):
        return [((*path, index), item) for index, item in enumerate(items)]
    return [(path, items)]


def node_placeholders(node: NodeAddress) -> dict[str, Any]:
    """Return the placeholders for a node's name, address and named ports."""
    return {"node": node.name, "address": node.address, **node.ports}


def op_placeholders(op: Op) -> dict[str, Any]:
    """Return the values of placeholders such as `{key}` in an operation's request templates."""
    placeholders = {"key": None if op.key is UNSET else op.key, "value": op.value}
    if op.f == "cas" and isinstance(op.value, (list, tuple)) and len(op.value) == 2:
        placeholders |= {"old": op.value[0], "new": op.value[1]}
    elif isinstance(op.value, dict) and (op.f == "transfer" or op.key is UNSET):
        placeholders = dict(op.value)
    elif op.f in ("acquire", "release"):  # `holder` identifies the client.
        placeholders |= {"holder": f"p{op.process}", "token": op.value}
    return placeholders


def example_placeholders(f: str) -> dict[str, Any]:
    """Return sample placeholders for the operation `f`, to validate its templates."""
    values = {"cas": [1, 2], "transfer": {"from": 1, "to": 2, "amount": 3}}
    return op_placeholders(invoke(f, values.get(f, 1), process=0, key=1))


def find_keyless_requests(requests: Mapping[Any, object]) -> frozenset[str]:
    """Return the names of the operations whose request templates have no `{key}` placeholder."""
    return frozenset(f for f in requests if not re.search(rb"\{key\b", encode(requests[f])))


def find_value_requests(requests: Mapping[Any, object]) -> frozenset[str]:
    """Return the names of the operations whose request templates have a `{value}` placeholder."""
    return frozenset(f for f in requests if re.search(rb"\{value[:}]", encode(requests[f])))
