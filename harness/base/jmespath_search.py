"""Evaluate JMESPath expressions, and distinguish an empty result from a key that does not exist.

JMESPath evaluates a missing key to null, and a projection drops nulls. A misspelled key would
therefore select an empty list, and satisfy `expect: empty` whatever the system does.
"""

from __future__ import annotations

import functools
import json
from collections.abc import Iterator
from typing import Any

import jmespath
from jmespath import functions, visitor
from jmespath.exceptions import JMESPathError

from weaklink.harness.base.errors import suggest_spelling

Node = dict[str, Any]  # A node of the syntax tree.
_IDENTITY: Node = {"type": "identity", "children": []}
_CONTAINER_TYPES = {
    "projection": list,
    "filter_projection": list,
    "flatten": list,
    "index_expression": list,
    "value_projection": dict,
}


class _Functions(functions.Functions):
    """The standard functions, and two for data that is stored as text."""

    @functions.signature({"types": []})
    def _func_from_json(self, value: Any) -> Any:
        """Implement the JMESPath function `from_json`: parse a string, and keep other values."""
        return json.loads(value, parse_constant=str) if isinstance(value, str) else value

    @functions.signature({"types": ["string", "null"]}, {"types": ["string"]})
    def _func_split(self, text: str | None, separator: str) -> list[str]:
        """Implement the JMESPath function `split`. An empty or null `text` gives []."""
        return text.split(separator) if text else []


_OPTIONS = jmespath.Options(custom_functions=_Functions())


class _RecordingInterpreter(visitor.TreeInterpreter):
    """An interpreter that records the nodes that found their input, and those that did not."""

    def __init__(self) -> None:
        super().__init__(_OPTIONS)
        self.found: set[int] = set()  # By the id of the node.
        self.missed: dict[int, str] = {}
        self.searched: dict[int, tuple[str, dict[str, Any]]] = {}  # The key and the object.

    def visit(self, node: Node, value: Any) -> Any:  # type: ignore[override]
        """Evaluate one node of a JMESPath syntax tree against the JSON data `value`.

        Also record whether the key or container that the node selects was found, for error
        messages.
        """
        if node["type"] == "field":
            if isinstance(value, dict) and node["value"] in value:
                self.found.add(id(node))
                return value[node["value"]]
            self.missed[id(node)] = f"there is no key {node['value']!r}"
            if isinstance(value, dict) and value:
                self.searched[id(node)] = node["value"], value
            return None
        if container := _CONTAINER_TYPES.get(node["type"]):
            value = self.visit(node["children"][0], value)
            if isinstance(value, container):
                self.found.add(id(node))
            elif value is not None:
                self.missed[id(node)] = f"expected {'a list' if container is list else 'an object'}"
            node = {**node, "children": [_IDENTITY, *node["children"][1:]]}
        return super().visit(node, value)  # type: ignore[arg-type]


def search(path: str, document: Any) -> Any:
    """Evaluate the JMESPath expression `path` against the parsed JSON `document`.

    Raises:
        LookupError: If the result is falsy and the expression needs a key that was never found in
            `document`. This distinguishes a misspelled key from an empty result.
        ValueError: If the expression is invalid, or a function gets an argument of the wrong type.
    """
    tree = _parse(path)
    interpreter = _RecordingInterpreter()
    try:
        result = interpreter.visit(tree, document)
    except TypeError as error:
        message = f"{error}; convert a string to a number with to_number(...)"
        raise ValueError(message) from error
    if not result:
        for node_id in map(id, _required_nodes(tree)):
            if node_id in interpreter.missed and node_id not in interpreter.found:
                key, others = interpreter.searched.get(node_id, ("", {}))
                hint = f": {suggest_spelling(key, set(others))}" if others else ""
                raise LookupError(interpreter.missed[node_id] + hint)
    return result


def find_syntax_error(path: str) -> str | None:
    """Return a description of the error in a JMESPath expression, or None if it is valid."""
    try:
        tree = _parse(path)
    except JMESPathError as error:
        return f"invalid JMESPath expression {path!r}: {str(error).splitlines()[0].rstrip(':')}"
    known: dict[str, Any] = _Functions.FUNCTION_TABLE
    for node in _walk(tree):
        if node["type"] == "comparator":
            for child in node["children"]:
                if child["type"] == "field" and child["value"] in ("true", "false", "null"):
                    return f"JMESPath reads {child['value']} as a key; write `{child['value']}`"
        if node["type"] != "function_expression":
            continue
        if (name := node["value"]) not in known:
            return f"unknown function {name}(): expected one of {', '.join(sorted(known))}"
        signature = known[name]["signature"]
        if len(signature) != len(node["children"]) and not signature[-1].get("variadic"):
            return f"{name}() takes {len(signature)} argument(s), not {len(node['children'])}"
    return None


@functools.lru_cache(256)
def _parse(path: str) -> Any:
    return jmespath.compile(path).parsed


def _walk(node: Node) -> Iterator[Node]:
    """Yield a node of a JMESPath syntax tree and all its descendants."""
    yield node
    for child in node["children"]:
        if isinstance(child, dict):  # The children of a slice are numbers.
            yield from _walk(child)


def _required_nodes(node: Node, *, is_condition: bool = False) -> Iterator[Node]:
    """Yield the nodes of a JMESPath syntax tree for which missing data is an error.

    Missing data is allowed where the expression tests for a key, as in `[?error]` and `[?error !=
    null]`. It is also allowed where `||` or `not_null` provides a default. `is_condition` says
    whether `node` is inside such a test.
    """
    kind = node["type"]
    children = [child for child in node["children"] if isinstance(child, dict)]
    if is_condition and kind in ("field", "subexpression"):
        return
    if kind == "comparator" and any(child.get("value", "") is None for child in children):
        return
    is_logical = kind in ("or_expression", "and_expression", "not_expression")
    if (kind == "or_expression" and not is_condition) or node.get("value") == "not_null":
        children = children[-1:]
    for index, child in enumerate(children):
        # The children of a filter are its input, its projection and its condition.
        is_filter_condition = kind == "filter_projection" and index == 2
        is_test = is_filter_condition or (is_logical and is_condition)
        yield from _required_nodes(child, is_condition=is_test or kind == "not_expression")
    yield node
