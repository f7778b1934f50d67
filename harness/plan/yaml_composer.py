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
# The parsers differ on tabs, byte order marks, tags, directives, question marks in a flow
# collection, and a comment directly after the header of a block scalar.
_DISPUTED_SYNTAX = re.compile(r"[\t\ufeff!?]|^%|[|>][-+\d]*#", re.MULTILINE)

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
    if yaml.__with_libyaml__ and not _DISPUTED_SYNTAX.search(text):
        with suppress(yaml.YAMLError, RecursionError, UnicodeError):
            return _NativeLoader(text).get_single_node()
    return yaml.SafeLoader(text).get_single_node()
