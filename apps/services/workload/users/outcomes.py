"""Classify the outcome of a Python operation, and tell the user's bugs from the system's errors."""

from __future__ import annotations

import linecache
import os
import re
from json import JSONDecodeError
from traceback import walk_tb
from types import ModuleType

import httpx
from msgspec.structs import replace

from weaklink.apps.services.errors import WorkloadCodeError
from weaklink.apps.services.operation_outcome import combine_outcomes, may_be_truncated
from weaklink.apps.services.operation_report import ASSERTION_FAILED, UNEXPLAINED_EXCEPTION
from weaklink.apps.services.workload.retries import find_indeterminate_attempt
from weaklink.apps.services.workload.users.api import ApiMisuseError, Indeterminate, Rejected, User
from weaklink.apps.services.workload.users.assertions import is_instrumented
from weaklink.apps.services.workload.users.http_tracking import RequestLog
from weaklink.harness.base.errors import (
    find_user_code_location,
    stable_exception_name,
    truncate_middle,
)
from weaklink.harness.clients.request_codes import SUSPECTED_ERROR
from weaklink.harness.clients.request_outcome import RequestOutcome
from weaklink.harness.history.op import FAIL, INFO, OK

# No response of the system can cause these.
_BUG_TYPES = (NameError, ImportError, SyntaxError, ApiMisuseError, SystemExit)
# These are bugs, unless the system returned something unexpected.
_POSSIBLE_BUG_TYPES = (
    LookupError, TypeError, AttributeError, ValueError, ArithmeticError, StopIteration,
    FileNotFoundError,
)  # fmt: skip
# The start of Python's message about a call with the wrong arguments.
_API_CALL = re.compile(r"(PropertyRun|User)\.\w+\(\) ")


def classify_operation(
    error: BaseException | None,
    requests: RequestLog,
    *,
    is_read_only: bool,
    is_strict: bool,
    uses_other_clients: bool,
    assertion: str = "",
) -> RequestOutcome:
    """Decide whether an operation took effect, and whether the system served it.

    Args:
        error: The exception that it raised, or None if it returned.
        requests: What it sent with the user's HTTP client.
        is_read_only: Whether it is declared to change nothing.
        is_strict: Whether its assertions are declared to hold despite errors.
        uses_other_clients: Whether it may have sent something that is not in `requests`.
        assertion: The description of `error`, if that is a failed assertion.
    """
    outcomes = requests.list_outcomes()
    outcome = combine_outcomes(outcomes)
    if (error or outcome.type != OK) and not (assertion or is_read_only):
        resent = (exchange.classify() for exchange in requests.exchanges[:] if exchange.is_resent)
        if unresolved := find_indeterminate_attempt(resent):
            return replace(unresolved, needs_login=outcome.needs_login)
    if isinstance(error, Rejected | Indeterminate):
        return _apply_declaration(error, outcome)
    if outcome.type == OK and error is None:
        return outcome

    if outcome.type == OK:
        outcome = RequestOutcome(INFO)
    # A response to a read can give the code a URL for another client.
    has_success = any(sent.type == OK for sent in outcomes)
    has_only_read = has_success and all(sent.is_read for sent in outcomes)
    if is_read_only:
        outcome = replace(outcome, type=FAIL, is_rejection=False)
    elif uses_other_clients or (has_only_read and not outcome.is_served):
        outcome = replace(outcome, type=INFO, is_rejection=False)
    if error is None or (outcome.code == SUSPECTED_ERROR and outcome.needs_login):
        return outcome

    detail = assertion or describe_user_exception(error)
    if outcome.code:
        detail += f"; after {outcome.code}: {outcome.detail}"
    if assertion:
        return replace(outcome, code=ASSERTION_FAILED, detail=detail)
    return _explain_exception(
        error,
        outcome,
        detail,
        requests,
        is_read_only=is_read_only,
        is_strict=is_strict,
        uses_other_clients=uses_other_clients,
    )


def _explain_exception(
    error: BaseException,
    outcome: RequestOutcome,
    detail: str,
    requests: RequestLog,
    *,
    is_read_only: bool,
    is_strict: bool,
    uses_other_clients: bool,
) -> RequestOutcome:
    """Attribute an exception to a failed request or to an outage, or else mark it unexplained."""
    if is_strict and outcome.code.startswith("status-5"):
        # The application's own error kept the assertions from being evaluated.
        return replace(outcome, code=UNEXPLAINED_EXCEPTION, detail=detail, is_served=True)
    is_rejected_read = (outcome.is_read or is_read_only) and outcome.code != SUSPECTED_ERROR
    if outcome.code and not (outcome.is_served and is_rejected_read):
        return outcome
    if not outcome.code and (code := find_outage_code(error, requests, uses_other_clients)):
        return replace(outcome, code=code, detail=detail, is_served=False)
    return replace(outcome, code=UNEXPLAINED_EXCEPTION, detail=detail)


def _apply_declaration(error: Rejected | Indeterminate, outcome: RequestOutcome) -> RequestOutcome:
    """Return the outcome that `error` declares for an operation whose requests had `outcome`."""
    is_rejected = isinstance(error, Rejected)
    is_answered = outcome.type == OK or (outcome.code != "unavailable" and 0 < outcome.status < 500)
    return RequestOutcome(
        FAIL if is_rejected else INFO,
        "refused" if is_rejected else "unconfirmed",
        truncate_middle(str(error)),
        is_served=is_rejected
        and is_answered
        and not isinstance(error.__context__, ConnectionError | TimeoutError),
        is_declared=True,
        needs_login=outcome.needs_login,
    )


def find_outage_code(error: BaseException, requests: RequestLog, uses_other_clients: bool) -> str:
    """Return the error code if an exception stands for a request that was not served, or ""."""
    if isinstance(error, TimeoutError | httpx.TimeoutException):
        return "timeout"
    if isinstance(error, OSError | EOFError | httpx.TransportError) and not _names_file(error):
        return "connection-lost"
    responses = (exchange.parse_response() for exchange in requests.exchanges[-1:])
    if isinstance(error, JSONDecodeError) and any(map(may_be_truncated, responses)):
        return "malformed-response"
    return "failed" if uses_other_clients and not _is_users_own(error) else ""


def _names_file(error: BaseException) -> bool:
    return isinstance(error, OSError) and error.filename is not None


def _is_users_own(error: BaseException) -> bool:
    """Return whether the user's code raised a built-in exception, and no library caused that."""
    frames = [frame for frame, _ in walk_tb(error.__traceback__)]
    is_builtin = type(error).__module__ == "builtins"
    return is_builtin and not error.__context__ and is_instrumented(frames[-1])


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
        file = error.filename
        line = error.lineno or 0
    else:
        file, line = find_user_code_location(error) or ("", 0)
    if not file:  # The user's module may be installed.
        for frame, number in walk_tb(error.__traceback__):
            if is_instrumented(frame):
                file = frame.f_code.co_filename
                line = number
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
