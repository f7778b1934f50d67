"""Find code that searches for a phrase which the same code base writes."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator, Mapping

_SEARCH_METHODS = frozenset(
    "startswith endswith removeprefix removesuffix partition rpartition split rsplit replace "
    "find rfind index count compile match fullmatch search findall finditer sub".split()
)
_PHRASE = re.compile(r"[A-Za-z]{2,}(?: [A-Za-z]+)+")


def find_matches_on_own_text(sources: Mapping[str, str]) -> set[tuple[str, str]]:
    """Return `(file, phrase)` for each phrase that is searched for, and also written somewhere.

    A phrase is two or more words. A phrase from another program's output is not reported, because
    no other string in `sources` contains it.
    """
    searched: set[tuple[str, str]] = set()
    written: list[str] = []
    for name, source in sources.items():
        tree = ast.parse(source)
        nodes = list(ast.walk(tree))
        constants = {
            target.id: statement.value
            for statement in tree.body
            if isinstance(statement, ast.Assign)
            for target in statement.targets
            if isinstance(target, ast.Name)
        }
        needles = {
            literal
            for operand in map(_search_operand, nodes)
            for literal in _literals(operand, constants)
        }
        searched |= {
            (name, phrase) for needle in needles for phrase in _PHRASE.findall(needle.value)
        }
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        excluded = needles | docstrings
        written += [node.value for node in nodes if _is_string(node) and node not in excluded]
    text = "\n".join(written)
    return {(name, phrase) for name, phrase in searched if phrase in text}


def _search_operand(node: ast.AST) -> ast.expr | None:
    match node:
        case ast.Compare(left=left, ops=[ast.In() | ast.NotIn()]):
            return left
        case ast.Call(func=ast.Attribute(attr=method), args=[first, *_]) if (
            method in _SEARCH_METHODS
        ):
            return first
    return None


def _literals(node: ast.expr | None, constants: Mapping[str, ast.expr]) -> Iterator[ast.Constant]:
    match node:
        case ast.Constant(value=str()):
            yield node
        case ast.Tuple(elts=parts) | ast.JoinedStr(values=parts):
            for part in parts:
                yield from _literals(part, constants)
        case ast.Name(id=name):
            yield from _literals(constants.get(name), {})


def _is_string(node: ast.AST) -> bool:
    return isinstance(node, ast.Constant) and isinstance(node.value, str)
