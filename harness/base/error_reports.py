"""Find the reports of exceptions, panics and aborts anywhere in a log.

Unlike in crash_log_parser.py, the program may have survived them. A log may be huge, so
each pattern starts with literal text, and looks at few lines.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from weaklink.harness.base.crash_log_parser import DUMP_BEGINS, DUMP_ENDS

_LONG_LINE = re.compile(r"(\n.{1000}).+")  # Patterns could take quadratic time on the rest.
_MAX_MESSAGE_LINES = 20  # Between the first line of an exception and its stack.

# What Python prints between an exception and the one that was raised while handling it.
_PYTHON_CHAIN = re.compile(r"\n[ |]*\n[ |]*(?:During handling of|The above exception was) ")
# The innermost frame of a Python traceback, its source lines, and the exception.
_PYTHON_EXCEPTION = re.compile(
    r'  File "[^"\n]{1,500}", line \d+(?:, in .*)?\n(?:(?: +\| )?(?:   |  \[).*\n){0,20}?'
    r"(?: +\| )?(?P<line>(?:[A-Z]\w*|[\w.<>]+\.\w+)(?::.*)?)$",
    re.MULTILINE,
)
# The consecutive frames of a stack in Java, and in JavaScript.
_STACKS = (
    re.compile(r"\n\tat .*(?:\n\tat .*)*"),
    re.compile(r"\n    at .*(?:\)|:\d+:\d+).*(?:\n    at .*)*"),
)
_EXCEPTION_HEADING = re.compile(
    r'Exception in thread ".*?" (?P<line>[\w.$]+(?::.*)?)'
    r"|\[?(?P<typed>[\w.$]*(?:Error|Exception)(?: \[\w+\])?(?::.*)?)"
)
_OTHER_HEADING = re.compile(r"[A-Z][\w$]*(?: \[\w+\])?: .*")  # That of a program's own class.
# Other reports, each with text that it contains. A pattern's groups together are the headline.
_REPORTS = (
    # Go, and the panics from which its HTTP server recovers
    ("panic: ", r"\n(panic: .*)"),
    ("fatal error: ", r"\n(fatal error: .*)"),
    ("PC=0x", r"\n(SIG[A-Z]+: .*)\nPC=0x"),
    (" panic serving ", r" http2?: (panic) serving \S+(: .*)"),
    # Rust since 1.73, and before
    (" panicked at ", r"\nthread '.{0,200}' (?:\(\d+\) )?(panicked at \S+:\n.*)"),
    (" panicked at '", r"\nthread '.{0,200}' (panicked at '.*)"),
    ("fatal runtime error: ", r"\n(fatal runtime error: .*)"),
    ("memory allocation of ", r"\n(memory allocation of \d+ bytes failed)"),
    # C++, the C library, and sanitizers
    ("terminate called ", r"\n(terminate called .*)(?:\n  what\(\)(:) (.*))?"),
    ("libc++abi: ", r"\nlibc\+\+abi: (terminating .*)"),
    (": Assertion `", r"\n[^\s:]+: ([^\s:]+:\d+: ).*: (Assertion `.*' failed)\."),
    ("(): ", r"\n((?:free|malloc|realloc|munmap_chunk)\(\): .*)"),
    ("corrupt", r"\n(double free or corruption.*|corrupted (?:size vs|double-linked).*)"),
    (" detected ***", r"\n\*\*\* (.{1,40} detected) \*\*\*"),
    ("Sanitizer: ", r"\n==\d+==ERROR: (\w+Sanitizer: \S+)"),
    # The runtimes of Python, Java and Node themselves, and a thrown value that has no stack
    ("Fatal Python error: ", r"\n(Fatal Python error: .*)"),
    (" at pc=", r"\n#  (SIG[A-Z]+) \(0x\w+\) at pc="),
    ("FATAL ERROR: ", r"\n(FATAL ERROR: .* out of memory)"),
    ("--trace-uncaught", r"\n(.*)\n\(Use `node --trace-uncaught"),
)


class ErrorReport(NamedTuple):
    """The line that says what went wrong, and its number in the log, from 1."""

    line_number: int
    headline: str


class _Match(NamedTuple):
    offset: int
    headline: str


def find_error_reports(log: str) -> Iterator[ErrorReport]:
    r"""Yield the reports in a log in their order, except in the stacks that the driver took.

    >>> list(find_error_reports("ready\npanic: lost\n\ngoroutine 7 [running]:\n"))
    [ErrorReport(line_number=2, headline='panic: lost')]
    """
    # Patterns find the start of a line by the newline before it.
    log = _LONG_LINE.sub(r"\1", "\n" + log.replace("\r\n", "\n"))
    line_number = counted = 0
    for start, end in _list_own_output(log):
        text = log[start:end]
        matches = (*_find_python_exceptions(text), *_find_stack_headings(text), *_find_others(text))
        for offset, headline in sorted(matches):
            line_number += log.count("\n", counted, start + offset)
            counted = start + offset
            yield ErrorReport(line_number, headline)


def _list_own_output(log: str) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each part of a log outside the driver's stack dumps."""
    start = 0
    while (end := log.find(DUMP_BEGINS, start)) >= 0:
        yield start, end
        start = log.find(DUMP_ENDS, end)
        if start < 0:
            return
    yield start, len(log)


def _find_python_exceptions(text: str) -> Iterator[_Match]:
    """Yield the last exception of each chain, and each member of a group."""
    for match in _PYTHON_EXCEPTION.finditer(text):
        line = match["line"]
        is_group = line.partition(":")[0].endswith("ExceptionGroup")
        if not (is_group or _PYTHON_CHAIN.match(text, match.end())):
            yield _Match(match.start("line"), line)


def _find_stack_headings(text: str) -> Iterator[_Match]:
    """Yield the exceptions of Java and JavaScript, without their causes."""
    for pattern in _STACKS:
        previous_end = 0
        for stack in pattern.finditer(text):
            if report := _find_heading(text, previous_end, stack.start()):
                yield report
            previous_end = stack.end()


def _find_heading(text: str, start: int, end: int) -> _Match | None:
    """Return the last line that names an exception, among the last few between two offsets."""
    for distance in range(_MAX_MESSAGE_LINES):
        newline = text.rfind("\n", start, end)
        if newline < 0 or text.startswith("Caused by: ", newline + 1):
            return None
        if match := _EXCEPTION_HEADING.fullmatch(text, newline + 1, end):
            return _Match(newline + 1, match["line"] or match["typed"])
        if not distance and (match := _OTHER_HEADING.fullmatch(text, newline + 1, end)):
            return _Match(newline + 1, match[0])
        end = newline
    return None


def _find_others(text: str) -> Iterator[_Match]:
    for marker, pattern in _REPORTS:
        if marker not in text:  # This is much faster than a search for the pattern.
            continue
        for match in re.finditer(pattern, text):
            headline = "".join(filter(None, match.groups())).replace("\n", " ")
            yield _Match(match.start(1), headline)
