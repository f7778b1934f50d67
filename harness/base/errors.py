"""Exceptions that Weaklink raises on purpose, and their representation as data.

    WeaklinkError
    ├── UserError                invalid plan, argument or file: exit code 254
    │   ├── PlanError            all errors in a plan
    │   ├── FatalClientError     a client found a mistake that ends the run
    │   └── HistoryError         a history that cannot be read
    ├── InfrastructureError      a host, process or node failed: exit code 255
    └── InvariantViolationError  a state machine violated an invariant

Every error has a stable `code` and typed `fields`. Programs use those, and never the message. The
outcome of an operation is not an exception: it is ok, or else fail or info with a code from
`IS_DEFINITE_FAILURE`.
"""

from __future__ import annotations

import errno
import sysconfig
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from functools import cache
from traceback import walk_tb
from typing import TYPE_CHECKING, Any, NamedTuple, Self, TypedDict, Unpack

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.suggestions import find_suggestion

if TYPE_CHECKING:
    from weaklink.harness.base.cited_steps import CitedStep


class ErrorFields(TypedDict, total=False):
    """The structured details of an error. Each error sets those that apply.

    Attributes:
        node: The node or job that failed.
        host: The host on which the error occurred.
        program: The program, library or file that is missing or that failed.
        command: The command line of a node that did not start.
        library: The PyPI package that is missing.
        operation: The name of the client operation that failed.
        path: The file that contains the error.
        line: The line in `path`, starting at 1.
        port: The TCP port.
        errno: The operating system's error number.
        exit_status: The exit code of a process, or the negated number of the signal that ended it.
        log_path: The log file of the process.
        log_tail: The last lines of that log.
        fatal_error: The panic message, exception type or failed assertion that ends that log.
        stack_trace: The stack trace with which a node exited.
        output: Text from another program or from user code, such as a command's error output.
        exception: The type of an unexpected exception; see `stable_exception_name`.
        function: The qualified name of the function that raised that exception.
        peers_down: Whether other nodes were down or partitioned when the node failed.
        time_ns: When the error occurred, since the start of the run.
        hint: Advice on what to do next.
    """

    node: str
    host: str
    program: str
    command: str
    library: str
    operation: str
    path: str
    line: int
    port: int
    errno: int | None
    exit_status: int | None
    log_path: str
    log_tail: str
    fatal_error: str
    stack_trace: str
    output: str
    exception: str
    function: str
    peers_down: bool
    time_ns: int
    hint: str


@dataclass(frozen=True)  # Not a Struct: `weaklink --help` must not import msgspec.
class ErrorInfo:
    """An error as data, for results, JSON output and messages between processes.

    Attributes:
        code: A stable identifier: an `ErrorCode`, or the code of a system's invariant.
        message: What went wrong, without the log lines and the hint.
        fields: The structured details.
    """

    code: str
    message: str
    fields: ErrorFields = field(default_factory=ErrorFields)

    def __str__(self) -> str:
        """Return the message, followed by the end of the log, the command and the hint."""
        text = self.message
        fields = self.fields
        if "log_tail" in fields:
            text += f"; last lines of {fields.get('log_path', 'its log')}: {fields['log_tail']}"
        return "\n".join([text, *self.list_notes()])

    def list_notes(self) -> list[str]:
        """Return the lines that follow the message: the command, and the hint."""
        command = self.fields.get("command")
        hints = self.fields.get("hint", "").splitlines()
        return [f"Command: {command}", *hints] if command else hints

    def with_context(self, prefix: str = "", **fields: Unpack[ErrorFields]) -> ErrorInfo:
        """Return a copy with `prefix` before the message, and with additional fields."""
        message = f"{prefix}: {self.message}" if prefix else self.message
        return ErrorInfo(self.code, message, self.fields | fields)


class WeaklinkError(Exception):
    """The base class of all exceptions that Weaklink raises on purpose.

    Args:
        message: What went wrong.
        code: A stable kebab-case identifier. The default depends on the subclass.
        **fields: The structured details; see `ErrorFields`.
    """

    code: str = ErrorCode.INTERNAL_ERROR

    def __init__(self, message: str, *, code: str = "", **fields: Unpack[ErrorFields]) -> None:
        self.code = code or self.code
        self.info = ErrorInfo(str(self.code), message, fields)
        super().__init__(str(self.info))

    @classmethod
    def from_info(cls, info: ErrorInfo) -> Self:
        """Create an exception from the message, code and fields of a serializable ErrorInfo."""
        return cls(info.message, code=info.code, **info.fields)

    def with_context(self, prefix: str = "", **fields: Unpack[ErrorFields]) -> Self:
        """Return an error with the same code, `prefix` before the message, and more fields."""
        return self.from_info(self.info.with_context(prefix, **fields))

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle without calling `__init__`, whose parameters differ between subclasses."""
        return _restore_error, (type(self), self.args), self.__dict__


def _restore_error(cls: type[WeaklinkError], args: tuple[object, ...]) -> WeaklinkError:
    """Recreate a pickled exception from its `args`, without calling `__init__`."""
    return cls.__new__(cls, *args)


class UserError(WeaklinkError):
    """An argument, plan or file is not valid. The message says where."""

    code: str = ErrorCode.INVALID_ARGUMENT


class SourceLocation(NamedTuple):
    """Where a value was written: a line of a file, or a command-line flag if `line` is 0."""

    source: str
    line: int = 0

    def __str__(self) -> str:
        return f"{self.source}:{self.line}" if self.line else self.source


class ValidationIssue(NamedTuple):
    """One problem in a plan.

    Attributes:
        location: Where the offending value was written.
        path: Its dotted path, spelled as the user wrote it. Empty for the plan as a whole.
        message: What is wrong.
        code: An `OptionCode`.
    """

    location: SourceLocation
    path: str
    message: str
    code: str

    def __str__(self) -> str:
        return ": ".join(filter(None, (str(self.location), self.path, self.message)))


class PlanError(UserError):
    """All errors in a plan."""

    code: str = ErrorCode.INVALID_PLAN

    def __init__(self, issues: Sequence[ValidationIssue]) -> None:
        super().__init__("\n".join(map(str, issues)))
        self.issues = tuple(issues)

    @classmethod
    def from_location(cls, location: SourceLocation, message: str, code: str) -> PlanError:
        """Create the error for a single problem with a file or a flag as a whole."""
        return cls([ValidationIssue(location, "", message, code)])


class FatalClientError(UserError):
    """Ends the run if a client raises it. Any other exception is the outcome of an operation."""


class PlanWarning(Warning):
    """A plan is valid, but may not do what its author expects."""


class HistoryError(UserError):
    """A history cannot be read. The message names the file and the line."""

    code: str = ErrorCode.INVALID_HISTORY

    @classmethod
    def from_location(cls, location: SourceLocation, message: str) -> HistoryError:
        """Create the error for one line of a history, naming the file if there is one."""
        source, line = location
        if not source:
            return cls(f"line {line}: {message}", line=line)
        return cls(f"{location}: {message}", path=source, line=line)


class InfrastructureError(WeaklinkError):
    """A host, a process or a node failed. There is no default code."""

    def __init__(self, message: str, *, code: str, **fields: Unpack[ErrorFields]) -> None:
        super().__init__(message, code=code, **fields)


class FaultError(WeaklinkError):
    """A fault that a test asked for cannot be injected, or had no effect."""

    code: str = ErrorCode.FAULT_NOT_APPLIED


class InvariantViolationError(WeaklinkError):
    """A state machine violated an invariant of its protocol during a simulated run.

    Args:
        message: A description of the violation.
        code: A kebab-case name for the invariant, such as "election-safety". Violations with the
            same code count as one failure. Without a code, they are grouped by their message,
            ignoring numbers and node names.
        steps: The earlier steps that explain the violation, most important first. Its picture shows
            up to seven, besides the violating step.
        effect: The effect of the violating step that is wrong, such as a `Send`, if there is one.
        **fields: Structured details, such as `node`.
    """

    code: str = ErrorCode.INVARIANT_VIOLATED

    def __init__(
        self,
        message: str,
        *,
        code: str = "",
        steps: Sequence[CitedStep] = (),
        effect: object = None,
        **fields: Unpack[ErrorFields],
    ) -> None:
        super().__init__(message, code=code, **fields)
        self.steps = list(steps)
        self.effect = effect


def describe_exception(error: BaseException) -> ErrorInfo:
    """Convert any exception to an `ErrorInfo`, with a code, a message and structured fields.

    An exception that is not a WeaklinkError gets the code `user-code-error` if the user's code was
    on the stack, and otherwise `disk-full` or `internal-error`.
    """
    if isinstance(error, WeaklinkError):
        return error.info
    name = type(error).__name__
    location = format_user_code_location(error)
    first_line = truncate_middle("".join(str(error).splitlines()[:1]))
    fields = ErrorFields(exception=stable_exception_name(error), output=first_line)
    for frame, _ in walk_tb(error.__traceback__):  # The innermost frame comes last, and wins.
        fields["function"] = f"{frame.f_globals.get('__name__')}.{frame.f_code.co_qualname}"
    if isinstance(error, OSError):
        fields["errno"] = error.errno
    code = ErrorCode.USER_CODE_ERROR if location else ErrorCode.INTERNAL_ERROR
    if not location and fields.get("errno") in (errno.ENOSPC, errno.EDQUOT):
        code = ErrorCode.DISK_FULL
    summary = f"{name}: {first_line}" if first_line else name
    return ErrorInfo(str(code), summary + location, fields)


def is_internal_name(name: str) -> bool:
    """Return whether a qualified name is Weaklink's own, and so may change in any release."""
    return f"{name}.".startswith(("weaklink.", "weaklink_guest.", "bench.bugs."))


def stable_exception_name(error: BaseException) -> str:
    """Return a name for an exception's type that does not change between releases.

    Weaklink's own exceptions are named by their code, or else by their nearest built-in base class.
    """
    if isinstance(error, WeaklinkError):
        return error.info.code
    return next(cls.__name__ for cls in type(error).__mro__ if not is_internal_name(cls.__module__))


def format_user_code_location(error: BaseException) -> str:
    """Return the innermost line of user code in a traceback, as " (file.py:12)", or ""."""
    location = find_user_code_location(error)
    return f" ({location})" if location else ""


@cache  # Each failed check of a starting node asks, and sysconfig computes all its paths each time.
def _locate_standard_library() -> str:
    return sysconfig.get_path("stdlib")


def find_user_code_location(error: BaseException) -> SourceLocation | None:
    """Return the innermost line of user code in a traceback, or None if there is none."""
    library_prefixes = (_locate_standard_library(), "<")
    location = None
    for frame, line in walk_tb(error.__traceback__):
        frame_globals = frame.f_globals
        file = frame.f_code.co_filename
        # The frames of compiled modules, such as uvloop, have relative file names.
        is_installed = "site-packages" in f"{file} {frame_globals.get('__file__')}"
        is_internal = is_internal_name(
            str(frame_globals.get("__package__") or frame_globals.get("__name__"))
        )
        if not (
            is_internal
            or is_installed
            or file.startswith(library_prefixes)
            or file.endswith(".pyx")
        ):
            location = SourceLocation(file, line)
    return location


# Codes of operation errors. True: the operation certainly did not take effect (fail);
# False: it may have (info), unless the operation only reads.
IS_DEFINITE_FAILURE: dict[str, bool] = {
    "timeout": False,
    "connection-lost": False,
    "commit-error": False,  # A reply to COMMIT that is not known to mean a rollback.
    "error-reply": False,  # Neither the protocol nor the plan says what this error means.
    "malformed-response": False,  # The client could not parse the response.
    "unconfirmed": False,  # The plan says that the response does not show the outcome.
    "constraint-violated": True,  # The database rolled back the transaction.
    "unavailable": True,  # The request was never sent, or was rejected before execution.
    "not-leader": True,
    "not-sent": True,  # The client gave up before sending, so no node is implicated.
    "wrong-epoch": True,
    "busy": True,  # Conflict with a pending write or transaction. Implies nothing about the value.
    "bad-version": True,  # The version differed, but the value may have matched.
    "precondition-failed": True,  # The value differed at the operation's linearization point.
    "empty": True,  # The queue or stack was empty at the linearization point.
    "present": True,  # The element to add was already in the set.
    "absent": True,  # The element to remove was not in the set.
    "no-node": True,
    "node-exists": True,
    "not-empty": True,
    "no-children-for-ephemerals": True,
    "too-large": True,  # The data exceeds the size limit.
    "no-memory": True,  # The service has reached its memory limit.
    "session-expired": False,
    "session-moved": False,  # The request reached a server that the session had left.
    "refused": True,
    "no-rows": True,
    "on-no-rows": True,  # The plan says that a statement without rows rejects the operation.
    "unsupported": True,
}


def suggest_spelling(name: str, candidates: Collection[str]) -> str:
    """Return a hint for an unknown name: the candidate that was meant, or else all candidates.

    >>> suggest_spelling("zookeper", ["craq", "zookeeper"])
    "did you mean 'zookeeper'?"
    >>> suggest_spelling("xyz", ["craq", "raft"])
    'one of craq, raft'
    """
    if suggestion := find_suggestion(name, candidates):
        return suggestion.question
    return f"one of {', '.join(sorted(candidates))}"


# Replaces the middle of a long string. harness/plan/redaction.py looks for partial secrets on both
# sides of it.
TRUNCATION_MARKER = " ... "


def truncate_middle(text: str, max_length: int = 400) -> str:
    """Shorten a string to `max_length` characters by omitting its middle.

    >>> truncate_middle("a" * 9 + "b" * 9, 11)
    'aaa ... bbb'
    """
    half = (max_length - len(TRUNCATION_MARKER)) // 2
    return text if len(text) <= max_length else f"{text[:half]}{TRUNCATION_MARKER}{text[-half:]}"
