"""Classify the outcome of a Python operation, and tell the user's bugs from the system's errors."""

from __future__ import annotations

import linecache
import os
import re
from json import JSONDecodeError
from traceback import walk_tb
from types import ModuleType
from typing import NamedTuple

import httpx

from weaklink.harness.base.errors import (
    WorkloadCodeError,
    find_user_code_location,
    stable_exception_name,
    truncate_middle,
)
from weaklink.harness.history.op import FAIL, INFO, OK
from weaklink.harness.properties.python_declarations import ASSERTION_FAILED, UNEXPLAINED_EXCEPTION
from weaklink.workloads.application.users.api import ApiMisuseError, Rejected, User
from weaklink.workloads.application.users.assertions import is_instrumented
from weaklink.workloads.application.users.http_tracking import RequestLog

# The error codes that an exception from another client library can get.
LIBRARY_ERRORS = ("timeout", "connection-lost", "malformed-response", "failed")
# No response of the system can cause these.
_BUG_TYPES = (NameError, ImportError, SyntaxError, ApiMisuseError, SystemExit)
# These are bugs, unless the system returned something unexpected.
_POSSIBLE_BUG_TYPES = (
    LookupError, TypeError, AttributeError, ValueError, ArithmeticError, StopIteration,
    FileNotFoundError,
)  # fmt: skip
# The start of Python's message about a call with the wrong arguments.
_API_CALL = re.compile(r"(PropertyRun|User)\.\w+\(\) ")


class OperationOutcome(NamedTuple):
    """How an operation ended.

    Attributes:
        type: OK, FAIL or INFO.
        error: The code and the detail for the history. Empty if the operation succeeded.
        may_be_bug: Whether the exception is typical of a bug, and no response explains it.
    """

    type: str
    error: tuple[str, ...] = ()
    may_be_bug: bool = False


def classify_operation(
    error: BaseException | None,
    requests: RequestLog,
    *,
    is_read_only: bool,
    uses_other_clients: bool,
    assertion: str = "",
) -> OperationOutcome:
    """Decide whether an operation took effect.

    Args:
        error: The exception that it raised, or None if it returned.
        requests: What it sent with the user's HTTP client.
        is_read_only: Whether it is declared to change nothing.
        uses_other_clients: Whether it may have sent something that is not in `requests`.
        assertion: The description of `error`, if that is a failed assertion.
    """
    if isinstance(error, Rejected):
        return OperationOutcome(FAIL, ("refused", truncate_middle(str(error))))
    problem = requests.find_problem()
    if error is None and problem is None:
        return OperationOutcome(OK)
    is_harmless = bool(requests.exchanges) and not (uses_other_clients or requests.may_have_written)
    outcome = FAIL if is_read_only or (is_harmless and problem) else INFO
    if assertion and not (problem and problem.is_outage):
        return OperationOutcome(outcome, (ASSERTION_FAILED, assertion))
    if problem:
        return OperationOutcome(outcome, (problem.code, problem.detail))
    assert error is not None
    if isinstance(error, TimeoutError | httpx.TimeoutException):
        code = "timeout"
    elif isinstance(error, OSError | EOFError | httpx.TransportError) and not _names_file(error):
        code = "connection-lost"
    elif isinstance(error, JSONDecodeError):  # A crash can truncate a body that has no length.
        code = "malformed-response"
    elif requests.has_only_successes and (not uses_other_clients or _is_users_own(error)):
        code = UNEXPLAINED_EXCEPTION
    else:
        code = "malformed-response" if may_be_bug(error) else "failed"
    return OperationOutcome(outcome, (code, describe_user_exception(error)), may_be_bug(error))


def _names_file(error: BaseException) -> bool:
    return isinstance(error, OSError) and error.filename is not None


def _is_users_own(error: BaseException) -> bool:
    """Return whether a typical bug was raised in the user's code, and not because of a library."""
    frames = [frame for frame, _ in walk_tb(error.__traceback__)]
    return may_be_bug(error) and not error.__context__ and is_instrumented(frames[-1])


def is_certainly_bug(error: BaseException | None) -> bool:
    """Return whether an exception is a bug in the user's code, whatever the system did."""
    if isinstance(error, AttributeError):
        is_api = isinstance(error.obj, User | ModuleType | httpx.Client | httpx.Response)
        return is_api or type(error.obj).__module__.startswith("weaklink.")
    if isinstance(error, TypeError):
        return bool(_API_CALL.match(str(error)))
    return isinstance(error, _BUG_TYPES)


def is_failed_check(error: BaseException | None) -> bool:
    """Return whether an exception is an assertion of the user's, and not of a library's own.

    A fault can break an `assert` statement inside a client library. Helpers for tests, such as
    `unittest` and `numpy.testing`, use `raise` instead.
    """
    if not isinstance(error, AssertionError):
        return False
    *_, (frame, line) = walk_tb(error.__traceback__)
    origin = frame.f_code.co_filename, line
    if "__weaklink_assertions__" in frame.f_globals or find_user_code_location(error) == origin:
        return True
    return not re.match(r"\s*assert\b", linecache.getline(*origin))


def may_be_bug(error: BaseException) -> bool:
    """Return whether an exception is a built-in one that programming errors usually cause."""
    return isinstance(error, _POSSIBLE_BUG_TYPES) and type(error).__module__ == "builtins"


def locate_exception(error: BaseException) -> tuple[str, int]:
    """Return the file and line of the user's code that raised an exception, or `("", 0)`."""
    if isinstance(error, SyntaxError) and error.filename:
        file, line = error.filename, error.lineno or 0
    else:
        file, line = find_user_code_location(error) or ("", 0)
    if not file:  # The user's module may be installed.
        for frame, number in walk_tb(error.__traceback__):
            if is_instrumented(frame):
                file, line = frame.f_code.co_filename, number
    is_below_cwd = file.startswith(os.path.join(os.getcwd(), ""))
    return (os.path.relpath(file) if is_below_cwd else file), line


def describe_user_exception(error: BaseException, text: str = "") -> str:
    """Return "file:line: Type: message". `text` replaces the type and the message."""
    if not text:
        message = error.msg if isinstance(error, SyntaxError) else str(error)
        message = truncate_middle("".join(message.splitlines()[:1]))
        name = "" if isinstance(error, ApiMisuseError) else type(error).__name__
        text = ": ".join(filter(None, (name, message)))
    file, line = locate_exception(error)
    return f"{file}:{line}: {text}" if file else text


def make_code_error(error: BaseException, where: str) -> WorkloadCodeError:
    """Return the error that ends a run because of a bug in the user's function `where`."""
    file, line = locate_exception(error)
    wrapped = WorkloadCodeError(
        f"{describe_user_exception(error)} (in {where})",
        path=file,
        line=line,
        exception=stable_exception_name(error),
        hint="This is an error in the test's Python code, not a failure of the system under test.",
    )
    wrapped.__cause__ = error
    return wrapped
