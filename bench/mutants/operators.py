"""Mutation operators for the source code of protocols.

They follow the selective operators of Offutt et al., "An Experimental Determination of Sufficient
Mutant Operators" (TOSEM 1996), with statement deletion limited to persists and resets.
"""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Iterator
from copy import copy

from msgspec import Struct
from msgspec.structs import replace

_SHIFTED: dict[type, type] = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}
_EXITS = (ast.Return, ast.Continue, ast.Break, ast.Raise)
_EMPTY_VALUES = frozenset({"None", "False", "0", "-1", "''", "()", "[]", "{}", "set()"})
_REMOVALS = frozenset({"clear", "discard", "pop"})


class SourceEdit(Struct, frozen=True, omit_defaults=True):
    """One change to a module. It has no line number, so it survives changes to other code.

    Attributes:
        function: The qualified name of the function that it changes.
        operator: The name of the mutation operator.
        before: The original expression or statement.
        after: Its replacement.
        occurrence: The number of identical edits earlier in the function.
    """

    function: str
    operator: str
    before: str
    after: str
    occurrence: int = 0


def list_edits(source: str) -> list[SourceEdit]:
    """Return every edit of a module's functions, except those of constructors and assertions."""
    return list(_locate_edits(source))


def apply_edit(source: str, edit: SourceEdit) -> str:
    """Return the edited source. Raise KeyError if the module no longer has the edited code."""
    node = _locate_edits(source)[edit]
    assert node.end_lineno is not None
    lines = source.encode().splitlines(keepends=True)  # Column offsets count bytes.
    head = [*lines[: node.lineno - 1], lines[node.lineno - 1][: node.col_offset]]
    tail = [lines[node.end_lineno - 1][node.end_col_offset :], *lines[node.end_lineno :]]
    text = f"({edit.after})" if isinstance(node, ast.expr) else edit.after
    return b"".join([*head, text.encode(), *tail]).decode()


def _locate_edits(source: str) -> dict[SourceEdit, ast.expr | ast.stmt]:
    located = {}
    counts = Counter[SourceEdit]()
    for function, node in _walk(ast.parse(source), ""):
        for operator, target, after in _mutate(node):
            edit = SourceEdit(function, operator, ast.unparse(target), after)
            located[replace(edit, occurrence=counts[edit])] = target
            counts[edit] += 1
    return located


def _walk(parent: ast.AST, scope: str) -> Iterator[tuple[str, ast.AST]]:
    for node in ast.iter_child_nodes(parent):
        if isinstance(node, ast.ClassDef | ast.FunctionDef):
            if node.name != "__init__":
                yield from _walk(node, f"{scope}.{node.name}".lstrip("."))
        elif not isinstance(parent, ast.Module | ast.ClassDef) and not isinstance(node, ast.Assert):
            yield scope, node
            yield from _walk(node, scope)


def _mutate(node: ast.AST) -> Iterator[tuple[str, ast.expr | ast.stmt, str]]:
    match node:
        case ast.If(test=test, body=body, orelse=[]):
            # Without its guard, an early exit never happens, and any other block always runs.
            yield "drop-guard", test, str(not isinstance(body[-1], _EXITS))
        case ast.BoolOp(op=op, values=values):
            for dropped in values:
                kept = [value for value in values if value is not dropped]
                yield "drop-condition", node, ast.unparse(ast.BoolOp(op, kept))
        case ast.Compare(ops=ops):
            for index, comparison in enumerate(ops):
                if type(comparison) in _SHIFTED:
                    shifted = copy(node)
                    shifted.ops = [*ops[:index], _SHIFTED[type(comparison)](), *ops[index + 1 :]]
                    yield "shift-comparison", node, ast.unparse(shifted)
        case ast.List(elts=effects) if any(map(_is_persist, effects)):
            kept = [effect for effect in effects if not _is_persist(effect)]
            yield "skip-persist", node, ast.unparse(ast.List(kept, ast.Load()))
        case ast.Expr(value=ast.Call() as call) if any(map(_is_persist, [call, *call.args])):
            yield "skip-persist", node, "pass"
        case ast.stmt() if _is_reset(node):
            yield "skip-reset", node, "pass"


def _is_persist(node: ast.expr) -> bool:
    return isinstance(node, ast.Call) and "persist" in ast.unparse(node.func).lower()


def _is_reset(node: ast.stmt) -> bool:
    match node:
        case ast.Assign(targets=[ast.Attribute(), *_], value=value):
            return ast.unparse(value) in _EMPTY_VALUES
        case ast.Expr(value=ast.Call(func=ast.Attribute(attr=method))):
            return method in _REMOVALS or "reset" in method
    return isinstance(node, ast.Delete)
