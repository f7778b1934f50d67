"""Find code that spells out the name of a fault, or of one of its operations.

Many of the names are ordinary words, as in `errors="replace"` and a bank's "transfer". Such a word
counts only if it is listed with another, or compared with something that is named like a fault.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Sequence

from weaklink.nemesis.catalog import CUSTOM, FAULT_ALIASES, FAULT_TYPES

_NAMES = {*FAULT_TYPES, *FAULT_ALIASES}
_OPERATIONS = {
    op for fault in (*FAULT_TYPES.values(), CUSTOM) for op in (fault.start_op, fault.stop_op)
}
_WORDS = (_NAMES | _OPERATIONS) - {"start"}
_FAULT_EXPRESSION = re.compile(r"fault|nemesis|\b(event|events\[.*\])\.(f|kind|name)$")


def find_fault_literals(source: str) -> list[int]:
    """Return the numbers of the lines that name a fault in a string literal."""
    nodes = ast.walk(ast.parse(source))
    return sorted({literal.lineno for node in nodes for literal in _find_in_node(node)})


def _find_in_node(node: ast.AST) -> Iterator[ast.expr]:
    match node:
        case ast.Constant(value=str(text)) if text in _WORDS and "-" in text:
            yield node
        case ast.Tuple() | ast.List() | ast.Set() | ast.Dict():
            if len(words := _list_words([node])) > 1:
                yield from words
        case ast.Compare(left=left, comparators=comparators):
            operands = [left, *comparators]
            words = _list_words(operands)
            if words and any(_FAULT_EXPRESSION.search(ast.unparse(side)) for side in operands):
                yield from words


def _list_words(expressions: Sequence[ast.expr | None]) -> list[ast.expr]:
    """Return the literals among `expressions`, or among their elements, that could name a fault."""
    words: list[ast.expr] = []
    for expression in expressions:
        match expression:
            case ast.Constant(value=str(text)) if text in _WORDS:
                words.append(expression)
            case ast.Tuple(elts=elements) | ast.List(elts=elements) | ast.Set(elts=elements):
                words += _list_words(elements)
            case ast.Dict(keys=keys):
                words += _list_words(keys)
    return words
