"""The identity of an error depends on its code and fields, and not on its message."""

from __future__ import annotations

import re

import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorFields, ErrorInfo, InvariantViolationError
from weaklink.harness.results.error_findings import error_to_finding, summarize_errors


def crash_error(message: str = "crashed", **fields: object) -> ErrorInfo:
    defaults = ErrorFields(node="n1", exit_status=1, log_path="n1.log", log_tail="\n  KeyError: 1")
    return ErrorInfo(ErrorCode.NODE_CRASHED, message, defaults | fields)  # type: ignore[operator]


def identity(error: ErrorInfo) -> object:
    finding = error_to_finding(error)
    return finding.code, finding.identity


@pytest.mark.parametrize(
    "other",
    [
        crash_error("a different wording"),
        crash_error(node="n3", log_path="n3.log", exit_status=2, time_ns=5, hint="restart it"),
        crash_error(log_tail="\n  starting\n  KeyError: 'other'"),
    ],
)
def test_circumstances_do_not_change_the_identity(other: ErrorInfo) -> None:
    assert identity(other) == identity(crash_error())


@pytest.mark.parametrize(
    "other",
    [
        crash_error(node="api"),
        crash_error(exit_status=-11),
        crash_error(log_tail="\n  ValueError: 1"),
        crash_error(log_tail="\n  panic: index out of range\n  goroutine 1"),
        ErrorInfo(ErrorCode.NODE_START_FAILED, crash_error().message, crash_error().fields),
    ],
)
def test_different_failures_have_different_identities(other: ErrorInfo) -> None:
    assert identity(other) != identity(crash_error())


TRACEBACK_FRAME = '\n    File "app.py", line 3, in save\n      write(page)\n      ^^^^^^^^^^^\n  '


@pytest.mark.parametrize(
    ("log_tail", "expected"),
    [
        (TRACEBACK_FRAME + "Corrupt: page 7", "Corrupt"),
        (TRACEBACK_FRAME + "queue.Empty", "queue.Empty"),
        (TRACEBACK_FRAME + "StopIteration\n", "StopIteration"),
        (TRACEBACK_FRAME + "save.<locals>.Full: 3", "save.<locals>.Full"),
        (TRACEBACK_FRAME + "S3Error: denied", "S3Error"),
        (TRACEBACK_FRAME + "Corrupt: page 7\n  " + TRACEBACK_FRAME + "Fatal", "Fatal"),
        (TRACEBACK_FRAME + "Corrupt: page 7\n  retrying", None),
        (TRACEBACK_FRAME + "Corrupt: bad record\n    expected 1\n    got 2", "Corrupt"),
        (TRACEBACK_FRAME + "weaklink.harness.Stop", None),
        ("\n  starting\n  INFO: listening", None),
    ],
)
def test_exception_that_ends_a_traceback_identifies_a_crash(
    log_tail: str, expected: str | None
) -> None:
    assert error_to_finding(crash_error(log_tail=log_tail)).identity.get("output") == expected


def test_invariant_without_a_code_is_identified_by_its_normalized_message() -> None:
    first, second, third = (
        identity(InvariantViolationError(text).info)
        for text in ("n1 leads term 3 twice", "n2 leads term 7 twice", "n1 lost entry 3")
    )
    assert first == second != third


def test_invariant_with_a_code_is_identified_by_it() -> None:
    first, second = (InvariantViolationError(text, code="election-safety").info for text in "ab")
    assert identity(first) == identity(second) == ("election-safety", {})


def test_summary_repeats_neither_errors_nor_log_lines() -> None:
    first = crash_error("FIRST", log_tail="\n  OLD")
    second = crash_error("SECOND", log_tail="\n  OLD\n  NEW")
    summary = summarize_errors([first, second, first, second, first])
    assert [summary.count(word) for word in ("FIRST", "SECOND", "OLD", "NEW")] == [1, 1, 1, 1]
    assert summary.index("FIRST") < summary.index("3") < summary.index("SECOND")


def test_reference_lists_the_identifying_fields_of_errors() -> None:
    page = (ROOT / "docs/generated/codes.md").read_text()
    section = page.partition("### Identifying fields of an error")[2].partition("\n#")[0]
    every_field = dict.fromkeys(ErrorFields.__annotations__, "text") | {
        "exit_status": -9,
        "time_ns": 0,
    }
    documented = re.findall(r"^\| `(\w+)` \|", section, re.MULTILINE)
    assert documented == list(error_to_finding(crash_error(**every_field)).identity)


@pytest.mark.parametrize(
    "error",
    [
        crash_error(
            log_tail="", exception="KeyError", function="weaklink.systems.f", output="weaklink"
        ),
        crash_error(log_tail="\n  weaklink.harness.base.errors.UserError: text"),
        ErrorInfo(ErrorCode.INTERNAL_ERROR, "", {"function": "json.loads", "output": "weaklink"}),
    ],
)
def test_internal_names_are_details_only(error: ErrorInfo) -> None:
    finding = error_to_finding(error)
    assert finding.identity.keys() <= {"exception"}
    assert finding.identity.get("exception") == error.fields.get("exception")
    assert finding.details == error.fields


def test_report_before_a_fatal_signal_does_not_identify_the_crash() -> None:
    assert identity(crash_error(exit_status=-11)) == identity(
        crash_error(exit_status=-11, log_tail="")
    )


def test_summary_gives_each_hint_once_after_the_errors() -> None:
    errors = [
        ErrorInfo("node-crashed", message, {"hint": "Restart it"})
        for message in ("first", "second")
    ]
    assert summarize_errors(errors) == "first; second\nRestart it"
