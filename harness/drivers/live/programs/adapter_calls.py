"""Report bugs in an adapter's methods: wrong return types and persistent exceptions."""

from __future__ import annotations

import re
import sys
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from traceback import walk_tb
from types import FrameType
from typing import Any, TypeVar

from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, describe_exception
from weaklink.harness.base.log import log_warning
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.history.node_state import NodeId

T = TypeVar("T")


def check_return_type(value: T, adapter: object, method: str, *allowed: type) -> T:
    """Check the type of a value that an adapter's or client's method returned, and return it.

    Raises:
        InfrastructureError: If `value` has none of the `allowed` types.
    """
    if isinstance(value, allowed):
        return value
    required = " or ".join(cls.__name__ for cls in allowed)
    found = "None" if value is None else type(value).__name__
    raise InfrastructureError(
        f"{type(adapter).__name__}.{method}() must return {required}, but it returned {found}",
        code=ErrorCode.INVALID_RETURN_VALUE,
        operation=method,
    )


def find_fatal_error(context: Mapping[str, Any]) -> BaseException | None:
    """Return the error with which an unhandled exception in the event loop must end the run.

    If an installed library's own task loses its connection, or is abandoned, this logs a warning
    and returns None. Faults cause both, and the operations on that connection still fail or time
    out. The same in a task of Weaklink is a bug. For an adapter's tasks, see adapter_tasks.py.

    Args:
        context: The argument of the event loop's exception handler.
    """
    error: BaseException | None = context.get("exception")
    if error is None:
        code = getattr(context["task"].get_coro(), "cr_code", None) if "task" in context else None
        if code and _is_library_file(code.co_filename):
            log_warning(f"a library abandoned its background task {code.co_qualname}")
            return None
        return RuntimeError(f"{context['message']} {context.get('task', '')}".strip())
    frames = [frame for frame, _ in walk_tb(error.__traceback__)]
    is_library_task = "future" in context and bool(frames) and all(map(is_in_library, frames))
    # uvloop raises this for a write that asyncio would ignore.
    is_closed = isinstance(error, RuntimeError) and "the handler is closed" in str(error)
    if is_closed and "transport" in context:
        return None  # Its TLS layer has written to a lost connection, whose reader gets an error.
    if not (is_library_task and (is_closed or isinstance(error, ConnectionError))):
        return error
    task = f"{frames[0].f_globals.get('__name__')}.{frames[0].f_code.co_qualname}"
    log_warning(f"the background task {task} lost its connection ({type(error).__name__})")
    return None


def is_in_library(frame: FrameType) -> bool:
    package = frame.f_globals.get("__name__", "").partition(".")[0]
    if package == "uvloop" or package in sys.stdlib_module_names:
        return True
    return package != "weaklink" and _is_library_file(frame.f_globals.get("__file__", ""))


def _is_library_file(path: str) -> bool:
    return bool(re.search(r"/(site|dist)-packages/(?!weaklink/)", path))


class AdapterFailures:
    """Collects the exceptions of adapter methods that may fail without ending the run.

    Such methods often fail during faults, so a method is reported only for the nodes on which it
    never succeeded.
    """

    def __init__(self) -> None:
        self._errors: dict[str, dict[NodeId, str]] = {}
        self._succeeded: set[tuple[str, NodeId]] = set()

    @contextmanager
    def catch(self, method: str, node: NodeId) -> Iterator[None]:
        """Suppress and record an exception that the adapter's `method` raises for `node`."""
        try:
            yield
        except Exception as error:
            if (method, node) not in self._succeeded:
                self._errors.setdefault(method, {})[node] = describe_exception(error).message
        else:
            self._succeeded.add((method, node))
            self._errors.get(method, {}).pop(node, None)

    def find_gaps(self, voters: Collection[NodeId]) -> Iterator[Gap]:
        """Yield a gap if every call of `role` failed for `voters`, the nodes that have terms."""
        has_failed = any(node in self._errors.get("role", ()) for node in voters)
        if has_failed and not any(("role", node) in self._succeeded for node in voters):
            message = "`single-leader` did not run, because no node could be asked for its role"
            yield Gap(GapCode.CHECK_SKIPPED, message, "Correct the system's `role`, or remove it.")

    def notes(self) -> list[RunNote]:
        """Return a note for each adapter method that failed in every call for some node."""
        return [
            RunNote(
                NoteCode.ADAPTER_METHOD_FAILED,
                f"every call of the adapter's {method}() failed for {', '.join(sorted(errors))}: "
                f"{errors[min(errors)]}",
            )
            for method, errors in self._errors.items()
            if errors
        ]
