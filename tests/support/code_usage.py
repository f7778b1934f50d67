"""Find the codes of findings, gaps, errors and notes that a module can report."""

from __future__ import annotations

import ast


def list_reported_codes(source: str) -> set[str]:
    """Return the codes that `source` uses, such as "GapCode.CHECK_SKIPPED".

    A use does not count if it only recognizes a code that something else has reported.
    """
    if "Code." not in source:
        return set()
    codes = set()
    pending: list[ast.AST] = [ast.parse(source)]
    while pending:
        node = pending.pop()
        if _is_code(node):
            codes.add(ast.unparse(node))
        elif isinstance(node, ast.Dict):
            pending += node.values
        elif not _only_recognizes_codes(node):
            pending += ast.iter_child_nodes(node)
    return codes


def _is_code(node: ast.AST) -> bool:
    return (
        isinstance(node, ast.Attribute)
        and isinstance(node.value, ast.Name)
        and node.value.id.endswith("Code")
    )


def _only_recognizes_codes(node: ast.AST) -> bool:
    """Return whether a node is a comparison, a call of `has_code`, or a list of codes."""
    if isinstance(node, ast.Call):
        return getattr(node.func, "attr", "") == "has_code"
    if isinstance(node, ast.Set | ast.Tuple | ast.List):
        return all(map(_is_code, node.elts))
    return isinstance(node, ast.Compare | ast.MatchValue)
