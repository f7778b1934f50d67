"""Finding exceptions, panics and aborts in a log. The logs are the output of real programs."""

from __future__ import annotations

import pytest

from tests.support.paths import DATA
from weaklink.harness.base.crash_log_parser import DUMP_BEGINS, DUMP_ENDS
from weaklink.harness.base.error_reports import find_error_reports

LOGS = DATA / "error_logs"
RUST = [
    "panicked at main.rs:1:65: index out of bounds: the len is 0 but the index is 1",
    "panicked at main.rs:1:127: called `Option::unwrap()` on a `None` value",
]
HEADLINES = {
    "cpp-asan": ["AddressSanitizer: heap-use-after-free"],
    "cpp-assert": ["store.cpp:5: Assertion `c==0' failed"],
    "cpp-free": ["free(): double free detected in tcache 2"],
    "cpp-none": ["terminate called without an active exception"],
    "cpp-throw": [
        "terminate called after throwing an instance of 'std::runtime_error': short read"
    ],
    "go-fatal": ["fatal error: sync: unlock of unlocked mutex"],
    "go-http": ["panic: assignment to entry in nil map"] * 2,
    "go-panic": ["panic: runtime error: index out of range [2] with length 0"],
    "java": [
        'java.lang.NullPointerException: Cannot invoke "String.length()" because '
        '"<local0>" is null',
        "java.lang.IllegalStateException: bad snapshot",
    ],
    "node-assert": ["AssertionError [ERR_ASSERTION]: Expected values to be strictly equal:"],
    "node-class": ["NotLeader [Error]: ask n2"],
    "node-reject": ["Error: ENOENT: no such file or directory, open 'state.json'"],
    "node-string": ["no quorum"],
    "node-throw": ["TypeError: Cannot read properties of undefined (reading 'term')"],
    "python-abort": ["Fatal Python error: Aborted"],
    "python-group": ["ValueError: term went back"],
    "python-thread": ["KeyError: 'k3'", "KeyError: 'k12'", "RuntimeError: the log has a gap"],
    "rust": RUST,
    "rust-short": RUST,
}


def read_log(name: str) -> str:
    return (LOGS / f"{name}.txt").read_text()


def list_headlines(log: str) -> list[str]:
    return [report.headline for report in find_error_reports(log)]


@pytest.mark.parametrize("name", HEADLINES)
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_each_report_is_found_once(name: str, newline: str) -> None:
    assert list_headlines(read_log(name).replace("\n", newline)) == HEADLINES[name]


def test_reports_are_found_among_other_output() -> None:
    log = "".join(f"serving\n{read_log(name)}" for name in HEADLINES)
    assert list_headlines(log) == [line for lines in HEADLINES.values() for line in lines]


def test_line_number_is_that_of_the_headline() -> None:
    log = "x" * 50_000 + "\n" + read_log("python-thread")
    lines = log.split("\n")
    assert [lines[number - 1] for number, _ in find_error_reports(log)] == list_headlines(log)


def test_mention_of_an_error_is_no_report() -> None:
    log = (
        "INFO retrying after KeyError: 'k3'\n"
        "ValueError: handled\n"
        "WARN no panic: all is well\n"
        "election started\n    at term 4\n"
        "Exception count: 0\n"
    )
    assert list_headlines(log) == []


def test_stacks_that_the_driver_took_are_skipped() -> None:
    dump = f"{DUMP_BEGINS}\n{read_log('python-abort')}{DUMP_ENDS}\n"
    [report] = find_error_reports(f"{dump}panic: late\n{DUMP_BEGINS}\n{read_log('go-fatal')}")
    assert report == (dump.count("\n") + 1, "panic: late")
