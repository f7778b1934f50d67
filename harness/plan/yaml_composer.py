"""Parse YAML text into PyYAML's nodes, with libyaml where that gives the same result.

PyYAML's Python parser defines which plans are valid, and words the errors. libyaml is ten times
faster, which matters to commands that read hundreds of plans.
"""

from __future__ import annotations

import re
from contextlib import suppress
from functools import lru_cache

import yaml

_MAX_NATIVE_DEPTH = 100
_MAX_SCANNED_LENGTH = 10_000  # Scanning nested brackets takes quadratic time.
_BLOCK_HEADER_WITH_COMMENT = re.compile(r"[|>][-+\d]*#")

if yaml.__with_libyaml__:

    class _NativeLoader(yaml.CSafeLoader):
        """A loader that stops before deep nesting overflows the C stack."""

        _depth = 0

        def descend_resolver(self, current_node: object, current_index: object) -> None:
            self._depth += 1
            if self._depth > _MAX_NATIVE_DEPTH:
                raise RecursionError

        def ascend_resolver(self) -> None:
            self._depth -= 1


@lru_cache(maxsize=256)
def compose_document(text: str) -> yaml.Node | None:
    """Parse YAML into shared nodes. A search reads each plan twice: to select it and to load it.

    The `style` of a plain scalar is None or "". The result is None if there is no document.

    Raises:
        yaml.YAMLError: If the text is not a single YAML document.
        RecursionError: If it is nested too deeply.
    """
    with suppress(yaml.YAMLError, RecursionError, UnicodeError):
        if yaml.__with_libyaml__ and not _has_disputed_syntax(text):
            return _NativeLoader(text).get_single_node()
    return yaml.SafeLoader(text).get_single_node()


def _has_disputed_syntax(text: str) -> bool:
    """Return whether the two parsers might read `text` differently.

    They differ on tabs, byte order marks, directives, a comment directly after the header of a
    block scalar, tags, and question marks. The last two mean nothing in quotes or in a block.
    """
    if "\t" in text or "\ufeff" in text or "\n%" in f"\n{text}":
        return True
    if _BLOCK_HEADER_WITH_COMMENT.search(text):
        return True
    unquoted_marks = text.count("!") + text.count("?")
    if unquoted_marks and len(text) < _MAX_SCANNED_LENGTH:
        for token in yaml.scan(text, yaml.CSafeLoader):
            if isinstance(token, yaml.ScalarToken) and not token.plain:
                quoted = text[token.start_mark.index : token.end_mark.index]
                unquoted_marks -= quoted.count("!") + quoted.count("?")
    return unquoted_marks > 0
