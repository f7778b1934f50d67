"""Find the report with which a program ends its log when it crashes."""

from __future__ import annotations

import re
from collections.abc import Sequence

SEARCHED_BYTES = 1 << 20
_MAX_HEADLINE = 2_000

# The lines around the stacks that the driver takes of a hung node, and the heading of each process.
DUMP_BEGINS = "=== weaklink: stack dump begins ==="
DUMP_ENDS = "=== weaklink: stack dump ends ==="
DUMP_PROCESS = "=== process "

# The patterns use atomic groups, because `(?:...)*+` matches wrongly before Python 3.11.5.
# Bundled nodes start their log lines with a right-aligned time.
_INDENTED = r"[ \t](?! *\d+\.\d{6} ).*"
_MESSAGE_LINES = r"(?:.*\n){0,20}?"
_ALL_LINES = r"(?s:.*)"
_SOURCE_FILE = r"(?:[\w./+-]*/)?(?P<file>[\w.-]+)"
_GO_STACK = (
    rf"(?>(?:(?:{_INDENTED}|(?:goroutine |created by |runtime stack:|exit status |\[|\.\.\.).*"
    r"|[^\s(]+\(.*\)|\w+ +0x[0-9a-f]+|-+|)\n)*)"
)
_RUST_STACK = rf"(?>(?:(?:{_INDENTED}|(?:note: |stack backtrace:|error: process |Aborted).*|)\n)*)"
_EXCEPTION_DETAILS = (
    rf"(?>(?:(?:{_INDENTED}|(?:Caused by: |DETAIL: |HINT: |CONTEXT: |LINE \d|\[SQL: |\[parameters: "
    r"|\(Background on |Node\.js v).*|\}|)\n)*)"
)
# The first line of each kind of report, and what may follow it up to the end of the log.
_REPORTS = (
    (
        r"(?P<panic>(?:panic|fatal error): .*)",
        rf"(?:{_MESSAGE_LINES}goroutine \d.*\n)?{_GO_STACK}",
    ),
    (
        r"thread '.*' (?:\(\d+\) )?panicked at (?:\S+:\n|')(?P<rust>.*?)(?:', \S+:\d+)?",
        rf"(?:{_MESSAGE_LINES}(?:note: run |stack backtrace:).*\n)?{_RUST_STACK}",
    ),
    (  # An exception group is identified by its last member.
        r" +(?:\|   File .*|\+[-+]* \d+ -+)\n(?>(?: +\|    .*\n)*) +\| (?P<type>[\w.<>]+)(?::.*)?",
        rf"{_MESSAGE_LINES} +\+-+\n(?>(?: +[|+].*\n|\n)*)",
    ),
    (  # A Python traceback names an exception, whatever its class is called.
        r'  File ".*\n(?>(?:(?:   |  \[).*\n)*)(?P<type>[\w.<>]+)(?::.*)?',
        _EXCEPTION_DETAILS,
    ),
    (r'Exception in thread ".*?" (?P<type>[\w.$]+).*', _EXCEPTION_DETAILS),
    (r"(?P<type>[\w.$]*(?:Error|Exception))\b.*", _EXCEPTION_DETAILS),
    (  # Only a traceback that reaches the main module is known to be fatal, whatever its message.
        r"Traceback \(most recent call last\):\n  File .*, in (?:<module>|_run_module_as_main)\n"
        r"(?>(?:  .*\n)*)(?P<type>[\w.<>]+):.*",
        _MESSAGE_LINES,
    ),
    # A failed assertion is identified by its source file. These are the formats of the C library,
    # of InnoDB in MySQL and MariaDB, of MongoDB, and of Redis, whose child processes use it too.
    (rf"\S+: {_SOURCE_FILE}:\d+: .*: Assertion `.*' failed\.", _MESSAGE_LINES),
    (rf".*InnoDB[]:] Assertion failure(?::| in file) {_SOURCE_FILE}[: ].*", _ALL_LINES),
    (
        rf'{{"t":.*"msg":"(?:Fatal assertion|Invariant failure)".*"(?:file|location)":"'
        rf'{_SOURCE_FILE}[:"].*',
        _ALL_LINES,
    ),
    (
        rf"\d+:.* # ==> {_SOURCE_FILE}:\d+ '.*' is not true",
        rf"(?:.*\n)*?=== \w+ BUG REPORT END.*\n{_MESSAGE_LINES}",
    ),
)
_HEADLINE_PREFIXES = {"rust": "panic: ", "file": "assertion failed in "}

# Stack traces that follow their message: Go's, Rust's, and those of Java and JavaScript.
_LONG_TRACE = re.compile(
    r"^(?:goroutine \d.*|runtime stack):\n"
    r"(?:.*\n\t.*:\d+(?: .*)?\n"  # A function, and its file.
    r"|(?:goroutine \d.*:|\tgoroutine running .*|\.\.\..*elided\.\.\.|\w+ +0x[0-9a-f]+|)\n)*"
    r"|^stack backtrace:\n(?: +(?:\d+:|at) .*\n)*"
    r"|^(?:[ \t]+at .*\n)+",
    re.MULTILINE,
)
_KEPT_TRACE_LINES = 3
# Python's traceback precedes its message, so its frames in the standard library hide the program's.
_LIBRARY_FRAME = r'  File ".*/lib/python3[.\d]*/(?!site-packages|dist-packages).*\n(?:    .*\n)*'
_LIBRARY_FRAMES = re.compile(
    rf"^(?<!call last\):\n)(?>(?:{_LIBRARY_FRAME})+)(?=\w)",
    re.MULTILINE,
)
# What follows the line with a frame's file: its source, and the markers below that.
_FRAME_BODY = re.compile(r'^  File ".*\n((?:    .*\n)+)', re.MULTILINE)
# How Go's runtime reports a signal that it dies of, and one that it has turned into a panic.
_GO_SIGNAL = re.compile(r"^(SIG[A-Z]+): .*\nPC=0x|^\[signal (SIG[A-Z]+): ", re.MULTILINE)

# The first line of a report that no program survives: that of Go, Python, the JVM, Redis, MySQL
# or a sanitizer. The stack of the failing thread comes first, and much else may follow.
_FATAL_REPORT = re.compile(
    r"^(?:panic: |fatal error: |SIG[A-Z]+: .*\nPC=0x|Fatal Python error: |# A fatal error has been"
    r"|Current thread 0x|-+ STACK TRACE -|Attempting backtrace|==\d+==ERROR: )",
    re.MULTILINE,
)
# A frame of an exception in Java, JavaScript or Python, or of a panic in Rust.
_EXCEPTION_FRAME = re.compile(r'\s+at |[ |]+File "')
_EXCEPTION_LINE = re.compile(rf"{_INDENTED}|Caused by: |stack backtrace:")
_MAX_LINES_AFTER_EXCEPTION = 20  # A program may log an exception, and then its shutdown.
_MAX_STACK_LINES = 60
_MAX_STACK_LINE_CHARS = 240


def shorten_stack_traces(lines: Sequence[str]) -> list[str]:
    """Shorten each stack trace, so that the tail of a log has its message and where it arose."""

    def shorten(match: re.Match[str]) -> str:
        trace = match[0].splitlines(keepends=True)
        omitted = len(trace) - _KEPT_TRACE_LINES
        if omitted <= 1:
            return match[0]
        return "".join(trace[:_KEPT_TRACE_LINES]) + f"\t... {omitted} more lines of stack trace\n"

    def omit_library(match: re.Match[str]) -> str:
        count = match[0].count('  File "')
        return match[0] if count == 1 else f"  [{count} more frames in the standard library]\n"

    text = _LIBRARY_FRAMES.sub(omit_library, "".join(f"{line}\n" for line in lines))
    return _LONG_TRACE.sub(shorten, text).splitlines()


def select_log_tail(lines: Sequence[str], max_lines: int) -> list[str]:
    """Return the end of a log with short stack traces. It begins in no frame of a traceback."""
    shortened = [f"{line}\n" for line in shorten_stack_traces(lines)]
    text = "".join(shortened)
    start = sum(map(len, shortened[:-max_lines]))
    for frame in _FRAME_BODY.finditer(text):
        if frame.start(1) <= start < frame.end(1) < len(text):
            start = frame.end(1)
    return text[start:].splitlines()


def find_go_signal(log: str) -> str:
    r"""Return the name of the signal that Go's runtime reports as fatal in a log, or "".

    >>> find_go_signal("SIGABRT: abort\nPC=0x4723a1 m=0 sigcode=0\n")
    'SIGABRT'
    >>> find_go_signal("[signal SIGSEGV: segmentation violation code=0x1 addr=0x0 pc=0x47e1d6]")
    'SIGSEGV'
    >>> find_go_signal("SIGHUP: reloading\npanic: no space left on device\n")
    ''
    """
    match = _GO_SIGNAL.search(log)
    if match is None:
        return ""
    return match[1] or match[2]


def find_fatal_error(log: str) -> str:
    r"""Return the panic message, exception type or failed assertion that ends a log, or "".

    A report that other output follows does not count, because the program has survived it.

    >>> find_fatal_error("serving\npanic: lost\n\ngoroutine 7 [running]:\nmain.f()\n")
    'panic: lost'
    """
    log = "\n".join(log[-SEARCHED_BYTES:].splitlines()) + "\n"
    for first_line, remainder in _REPORTS:
        matches = list(re.finditer(f"^{first_line}\n", log, re.MULTILINE))
        if matches and re.compile(remainder).fullmatch(log, matches[-1].end()):
            ((kind, text),) = matches[-1].groupdict().items()  # Each pattern has one named group.
            headline = _HEADLINE_PREFIXES.get(kind, "") + text
            return headline[:_MAX_HEADLINE]
    return ""


def find_crash_stack(log: str) -> str:
    """Return the stack trace at the end of the log of a program that has exited, or ""."""
    if reports := list(_FATAL_REPORT.finditer(log)):
        trace = log[reports[-1].start() :].splitlines()[:_MAX_STACK_LINES]
    else:
        trace = _find_last_exception(log.splitlines())
    if len(trace) > _MAX_STACK_LINES:  # Java has the innermost frame first, and Python last.
        kept = _MAX_STACK_LINES // 2
        trace[kept:-kept] = ["..."]
    return "\n".join(line[:_MAX_STACK_LINE_CHARS] for line in trace).strip("\n")


def _find_last_exception(lines: list[str]) -> list[str]:
    """Return the lines from the heading of the last exception on, if it is near their end."""
    recent = range(len(lines))[-_MAX_LINES_AFTER_EXCEPTION:]
    frames = [index for index in recent if _EXCEPTION_FRAME.match(lines[index])]
    if not frames:
        return []
    start = frames[-1]
    while start > 0 and _EXCEPTION_LINE.match(lines[start]):
        start -= 1
    return lines[start:]


def skip_stack_dumps(log: str) -> str:
    """Return the output of a node's latest processes, without the stacks that the driver took."""
    after_last_dump = log.rpartition(f"{DUMP_ENDS}\n")[2]
    return after_last_dump.partition(DUMP_BEGINS)[0]
