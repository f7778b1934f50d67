"""Reject what the YAML request language cannot express, and point to Python instead.

Text in braces that is not a placeholder is literal, because it may be JSON or code. An expression
such as `{order.price.sum}` would therefore be sent or compared unchanged.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from weaklink.apps.services.op_templates import (
    COUNT_FIELD,
    GENERATED_PLACEHOLDER,
    OperationTemplate,
    find_strings,
)
from weaklink.harness.base.manual import locate_page
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath

PYTHON_HINT = (
    "for sums, deleted records and anything else that YAML cannot state, write the check in "
    f"Python: see {locate_page('apps/docs/how-to/python-properties.md')}"
)
_BRACED = re.compile(r"(?<![{$])\{([\w\s.()\[\]+*/%|=-]+)\}")
# A function call or a number, as in `sum(` or `2 * `.
_EXPRESSION_START = r"\s*(?:\w+=)?(?:\w*\(|-|\d+\s*[-+*/]\s*)*"
_OPERAND = r"\(?(?:\{[\w.-]+\}|[\d.]+)\)?"
# Without spaces, "-" and "/" usually join the parts of a name or a path.
_ARITHMETIC = re.compile(
    rf"(?=.*\{{){_OPERAND}(?:(?: ?[+*] ?| [-/] ){_OPERAND})+"
    rf"|(?:sum|min|max|avg|len|length|count)\({_OPERAND}\)"
)


def reject_expressions(
    path: OptionPath, written: Any, operations: Mapping[str, OperationTemplate]
) -> Iterator[OptionError]:
    """Yield an error for each string that tries to compute a value from fields of operations.

    Args:
        path: The location of `written` in the plan.
        written: The plan's operations or properties, as plain data.
        operations: The parsed operations.
    """
    names = "|".join(map(re.escape, operations))
    known = {"unique", COUNT_FIELD}.union(*(operation.fields for operation in operations.values()))
    fields = "|".join(map(re.escape, sorted(known)))
    braced = re.compile(rf"{_EXPRESSION_START}(?:(?:{names})[.\[)]|(?:{fields})\s*[-+*/%.)])")
    bare = re.compile(rf"{_EXPRESSION_START}(?:{names})\.(?:{fields})\b")
    for position, text in find_strings(written):
        if position[1:] == ("name",):
            continue
        expressions = [
            match[0]
            for match in _BRACED.finditer(text)
            if braced.match(match[1]) and not GENERATED_PLACEHOLDER.fullmatch(match[0])
        ]
        if expressions:
            expression = expressions[0]
            literal = f"{{{expressions[0]}}}"
        elif position[-1] == "expect" and (_ARITHMETIC.fullmatch(text) or bare.match(text)):
            expression = repr(text)
            literal = f"{{equals: {text!r}}}"
        else:
            continue
        message = (
            f"{expression} cannot be computed: a placeholder is a single field, as in "
            f'"{{OPERATION.FIELD}}" (literal: {literal}); {PYTHON_HINT}'
        )
        yield OptionError((*path, *position), message, OptionCode.UNSUPPORTED)


def add_python_hint(error: OptionError) -> OptionError:
    """Return `error`, with a pointer to Python if the plan may ask for more than YAML offers."""
    path = error.path
    code = error.code
    is_in_request = path[:1] == ("properties",) or path[:2] == ("workload", "operations")
    is_beyond_language = code is OptionCode.UNKNOWN_KEY or (
        "expect" in path
        and code in (OptionCode.UNKNOWN_NAME, OptionCode.WRONG_TYPE, OptionCode.INVALID_VALUE)
    )
    if not (is_in_request and is_beyond_language):
        return error
    return OptionError(path, f"{error.message} ({PYTHON_HINT})", code)
