"""Protect external text, such as a variable's value, from placeholder expansion.

A string may pass through several template languages: `{order.id}`, `{1..5}`, `{node}`. A guard
character after the brace hides it from all of them. The last expansion removes the guard.
"""

from __future__ import annotations

import re

_GUARDED_BRACE = "{\N{MEDIUM LEFT CURLY BRACKET ORNAMENT}"
_PLACEHOLDER_START = re.compile(r"\{(?=[\w.|=:-]+\}|\{)")


def protect_braces(text: str) -> str:
    """Escape the `{name}` patterns in `text`, so that they are not expanded as placeholders.

    A guard character is inserted after the opening brace. `restore_braces` removes it.
    """
    return _PLACEHOLDER_START.sub(_GUARDED_BRACE, text)


def protect_doubled_braces(template: str) -> str:
    """Replace each `{{...}}` in a template with single braces that are not a placeholder.

    Both ends must be doubled, so nested JSON and Lua tables are unchanged.

    >>> [restore_braces(protect_doubled_braces(text)) for text in ('{{"a": {b}}}', "{{1},{2}}")]
    ['{"a": {b}}', '{{1},{2}}']
    """
    if "{{" not in template:
        return template
    parts = list(template)
    opened = list[int]()
    closing = dict[int, int]()
    for index, char in enumerate(template):
        if char == "{":
            opened.append(index)
        elif char == "}" and opened:
            closing[opened.pop()] = index
    for start, end in sorted(closing.items()):
        if parts[start] == "{" and closing.get(start + 1) == end - 1:
            parts[start] = ""
            parts[start + 1] = _GUARDED_BRACE
            parts[end] = ""
    return "".join(parts)


def restore_braces(text: str) -> str:
    """Remove the guard characters that `protect_braces` inserted to stop placeholder expansion.

    >>> restore_braces(protect_braces("a{node}{{b}}"))
    'a{node}{{b}}'
    """
    return text.replace(_GUARDED_BRACE, "{")
