"""Instrument `assert` statements, to count those that ran and to show the values that failed.

As in pytest, the syntax tree of a module is rewritten when it is imported. `assert a == b` becomes

    assert hooks.end(hooks.begin("a == b", "Eq"), hooks.keep(a, "a") == hooks.keep(b, "b"))

pytest's own rewriter is not used, because it is not a public API and needs a pytest session.
"""

from __future__ import annotations

import ast
import re
import reprlib
import sys
import threading
from collections import Counter
from collections.abc import Callable, Mapping, Set
from importlib.machinery import SourceFileLoader
from types import CodeType, FrameType, ModuleType
from typing import Any

from weaklink.apps.services.properties.values import equality_key, format_sample
from weaklink.apps.services.workload.users.json_values import to_json_data
from weaklink.harness.base.value_types import is_number

_HOOKS_NAME = "__weaklink_assertions__"
_SUPERSET_OPERATORS = ("GtE", "Gt")
_SUBSET_OPERATORS = ("LtE", "Lt")
# The members of `httpx.Response`.
_STATUS_ATTRIBUTES = frozenset(
    ("status_code", "is_success", "is_redirect", "is_error", "is_client_error", "is_server_error",
     "raise_for_status")
)  # fmt: skip
_CONTENT_ATTRIBUTES = frozenset(("json", "text", "content", "headers"))
_repr = reprlib.Repr()
_repr.maxstring = _repr.maxother = 80


class AssertionTrace:
    """One execution of an `assert` statement.

    Attributes:
        source: The text of its condition.
        operator: The name of the `ast` class of the outermost operator, such as "Eq" or "Not".
        operands: The source and value of each operand of that operator.
    """

    def __init__(self, source: str, operator: str) -> None:
        self.source = source
        self.operator = operator
        self.operands: list[tuple[str, Any]] = []

    def describe(self) -> str:
        """Return the condition, and the values of its operands or how they differ."""
        if differences := self._find_differences():
            parts = [f"only in {name}: {format_sample(values)}" for name, values in differences]
        else:
            shown = [(name, _repr.repr(value)) for name, value in self.operands]
            parts = [f"{name} is {text}" for name, text in shown if name != text]
        return f"assert {self.source}" + (f" ({'; '.join(parts)})" if parts else "")

    def is_about_status(self, status: int) -> bool:
        """Return whether the condition only tests an HTTP status, whose value is `status`."""
        if any(isinstance(value, int) and value == status for _, value in self.operands):
            return True
        attributes = set(re.findall(r"\.(\w+)", self.source))
        return bool(attributes & _STATUS_ATTRIBUTES) and not attributes & _CONTENT_ATTRIBUTES

    def find_offending_values(self) -> list[Any]:
        """Return the elements that made a condition on collections false, as JSON data."""
        match self.operator, [value for _, value in self.operands]:
            case "Not", [Set() | list() | tuple() | Mapping() as elements]:
                return list(map(to_json_data, _list_elements(elements)))
            case "In" | "NotIn", [element, _]:
                return [to_json_data(element)]
        return [value for _, values in self._find_differences() for value in values]

    def measure_distance(self) -> float:
        """Return the difference of two numbers, or else the number of offending elements."""
        match [value for _, value in self.operands]:
            case [left, right] if is_number(left) and is_number(right):
                distance: float = abs(left - right)
                return distance if distance < float("inf") else 0
        return len(self.find_offending_values())

    def _find_differences(self) -> list[tuple[str, list[Any]]]:
        """Return the offending elements of each side of a comparison of two collections."""
        is_comparison = self.operator in ("Eq", *_SUBSET_OPERATORS, *_SUPERSET_OPERATORS)
        if not is_comparison or len(self.operands) != 2:
            return []
        if not all(isinstance(value, Set | list | tuple | Mapping) for _, value in self.operands):
            return []
        left, right = (
            list(map(to_json_data, value.items() if isinstance(value, Mapping) else value))
            for value in (_sort_set(value) for _, value in self.operands)
        )
        sides = [
            (self.operands[0][0], _subtract(left, right), _SUPERSET_OPERATORS),
            (self.operands[1][0], _subtract(right, left), _SUBSET_OPERATORS),
        ]
        return [(name, extra) for name, extra, ok in sides if extra and self.operator not in ok]


def _sort_set(collection: Any) -> Any:
    """Order a set's elements independently of the hash seed. Return other objects unchanged."""
    return to_json_data(collection) if isinstance(collection, Set) else collection


def _list_elements(collection: Any) -> list[Any]:
    return list(_sort_set(collection))


def _subtract(values: list[Any], others: list[Any]) -> list[Any]:
    surplus = Counter(map(equality_key, values)) - Counter(map(equality_key, others))
    by_key = {equality_key(value): value for value in values}
    return [by_key[key] for key in surplus]


class AssertionHooks(threading.local):
    """The functions that instrumented statements call, and what they saw in the current thread.

    Attributes:
        passed: The number of statements that held since `reset`.
        failed: The last statement that did not hold.
    """

    def __init__(self) -> None:
        self.reset()

    def reset(self, on_pass: Callable[[AssertionTrace], None] = lambda trace: None) -> None:
        """Forget all earlier statements, and call `on_pass` for each later one that holds."""
        self._on_pass = on_pass
        self.passed = 0
        self.failed: AssertionTrace | None = None
        self._running: list[AssertionTrace] = []  # A condition may call a function that asserts.

    @property
    def is_asserting(self) -> bool:
        """Whether the condition of a statement, or the message of a false one, is running."""
        return bool(self._running or self.failed)

    def begin(self, source: str, operator: str) -> AssertionTrace:
        """Start to trace a statement."""
        self._running.append(AssertionTrace(source, operator))
        return self._running[-1]

    def keep(self, value: Any, source: str) -> Any:
        """Remember an operand of the current statement, and return it."""
        self._running[-1].operands.append((source, value))
        return value

    def end(self, trace: AssertionTrace, condition: Any) -> bool:
        """Finish tracing a statement, and return whether it holds."""
        del self._running[self._running.index(trace) :]
        holds = bool(condition)
        self.failed = None if holds else trace
        if holds:
            self.passed += 1
            self._on_pass(trace)
        return holds


HOOKS = AssertionHooks()


class _AssertionRewriter(ast.NodeTransformer):
    def visit_Assert(self, node: ast.Assert) -> ast.Assert:
        test = node.test
        source = ast.unparse(node.test)
        operator = ""
        if isinstance(test, ast.Tuple) and test.elts:
            message = "this assertion is always true; remove the parentheses"
            raise SyntaxError(message, (None, node.lineno, node.col_offset, None))
        if isinstance(test, ast.Compare):
            operator = type(test.ops[0]).__name__
            test.left, *test.comparators = map(_keep, (test.left, *test.comparators))
        elif isinstance(test, ast.UnaryOp) and isinstance(test.op, ast.Not):
            operator = "Not"
            test.operand = _keep(test.operand)
        begin = _call_hook("begin", ast.Constant(source), ast.Constant(operator))
        node.test = ast.copy_location(_call_hook("end", begin, test), test)
        return node


def _keep(operand: ast.expr) -> ast.expr:
    return _call_hook("keep", operand, ast.Constant(ast.unparse(operand)))


def _call_hook(name: str, *arguments: ast.expr) -> ast.expr:
    hook = ast.Attribute(ast.Name(_HOOKS_NAME, ast.Load()), name, ast.Load())
    return ast.Call(hook, list(arguments), [])


def is_instrumented(frame: FrameType) -> bool:
    """Return whether a stack frame belongs to one of the user's modules."""
    return _HOOKS_NAME in frame.f_globals


def convert_pytest_failure(error: BaseException) -> BaseException:
    """Return the exception of `pytest.fail` or `pytest.raises` as an AssertionError.

    Any other exception is returned unchanged.
    """
    pytest = sys.modules.get("pytest")
    if pytest and type(error) is pytest.fail.Exception:
        return AssertionError(str(error)).with_traceback(error.__traceback__)
    return error


class InstrumentingLoader(SourceFileLoader):
    """Imports a source file with instrumented assertions. It neither reads nor writes bytecode."""

    def get_code(self, fullname: str) -> CodeType:
        """Compile the module. Its assertions stay enabled under `python -O`."""
        tree = ast.parse(self.get_data(self.path), self.path)
        try:
            tree = ast.fix_missing_locations(_AssertionRewriter().visit(tree))
        except SyntaxError as error:
            error.filename = self.path
            raise
        return compile(tree, self.path, "exec", dont_inherit=True, optimize=0)

    def exec_module(self, module: ModuleType) -> None:
        """Execute the module, with the hooks among its global variables."""
        setattr(module, _HOOKS_NAME, HOOKS)
        super().exec_module(module)
