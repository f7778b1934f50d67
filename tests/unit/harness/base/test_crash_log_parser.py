"""A crash report is recognized at any length, but only at the end of a log."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from weaklink.harness.base.crash_log_parser import (
    find_fatal_error,
    select_log_tail,
    shorten_stack_traces,
)
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.drivers.live.platforms.host_files import inspect_log
from weaklink.harness.results.error_findings import error_to_finding

GO = "\ngoroutine 7 [running]:\nmain.(*T).g(0x1)\n\t/a/main.go:19 +0x1d\n" * 60
JAVA = "\tat a.B.f(B.java:1)\n" * 25
PYTHON = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\n    g()\n'
RUST = "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace\n"
REPORTS = {
    "panic: lost": f"panic: lost\nsecond line\n{GO}exit status 2\n",
    "fatal error: concurrent map writes": f"fatal error: concurrent map writes\n{GO}",
    "panic: overflow": f"thread 'main' panicked at src/a.rs:1:5:\noverflow\n{RUST}",
    "panic: old": f"thread 'main' panicked at 'old', src/a.rs:1:5\n{RUST}",
    "a.Bad": f'Exception in thread "main" a.Bad: x\n{JAVA}Caused by: a.IOException\n{JAVA}',
    "Corrupt": f"{PYTHON}Corrupt: bad record:\n  expected 1\n  got 2\n",
}


@pytest.mark.parametrize("expected", REPORTS)
def test_last_report_identifies_the_crash(expected: str) -> None:
    for earlier in ("", *REPORTS.values()):
        assert find_fatal_error(f"{earlier}12:00 serving\n{REPORTS[expected]}") == expected


@pytest.mark.parametrize("name", REPORTS)
def test_report_that_the_program_survived_is_ignored(name: str) -> None:
    assert find_fatal_error(f"{REPORTS[name]}12:00 serving\n") == ""


REDIS_ASSERTION = (
    "7:M 04 Jan 2027 20:38:26.768 # ==> t_zset.c:1201 'zzlFind(zl) == NULL' is not true\n"
    "------ STACK TRACE ------\n=== REDIS BUG REPORT END. Make sure to include from START to END.\n"
)


@pytest.mark.parametrize(
    ("file", "report"),
    [
        ("log.c", "kvd: src/log.c:12: append: Assertion `size > 0' failed.\n"),
        (
            "page0page.cc",
            "2027-01-04T20:38:26Z 0 [ERROR] [MY-013183] [InnoDB] Assertion failure: "
            "page0page.cc:144 thread 139792922699456\nmysqld got signal 6 ;\n",
        ),
        (
            "btr0cur.cc",
            "2027-01-04 20:38:26 0x7f  InnoDB: Assertion failure in file "
            "./storage/innobase/btr/btr0cur.cc line 336\nmysqld got signal 6 ;\n",
        ),
        (
            "oplog.cpp",
            '{"t":{},"msg":"Fatal assertion","attr":{"file":"src/mongo/oplog.cpp","line":9}}\n'
            '{"t":{},"msg":"Got signal: 6 (Aborted)."}\n',
        ),
        ("t_zset.c", REDIS_ASSERTION),
    ],
)
def test_failed_assertion_is_identified_by_its_source_file(file: str, report: str) -> None:
    cause = find_fatal_error(f"12:00 serving\n{report}")
    error = ErrorInfo(ErrorCode.NODE_CRASHED, "n1 exited", {"fatal_error": cause, "exit_status": 2})
    assert error_to_finding(error).identity == {"output": f"assertion failed in {file}"}


def test_assertion_of_a_child_that_redis_survived_is_ignored() -> None:
    assert find_fatal_error(REDIS_ASSERTION + "7:M 04 Jan 2027 * serving\n" * 30) == ""


def test_report_of_an_earlier_incarnation_is_ignored(tmp_path: Path) -> None:
    log = tmp_path / "node.log"
    log.write_text(REPORTS["a.Bad"])
    _, fatal_error, size = inspect_log(str(log))
    assert (fatal_error, inspect_log(str(log), size)[1]) == ("a.Bad", "")


TASK_GROUP = """
import asyncio
async def fail(): raise KeyError("k")
async def main():
    async with asyncio.TaskGroup() as group: group.create_task(fail())
asyncio.run(main())
"""


@pytest.mark.parametrize(
    ("program", "expected"),
    [
        (TASK_GROUP, "KeyError"),
        ("raise ExceptionGroup('a', [ExceptionGroup('b', [OSError('x\\ny')])])", "OSError"),
        ("raise ValueError('2 errors\\nname\\n  Field required\\nage')", "ValueError"),
        ("try: 1 / 0\nexcept Exception: raise OSError('first\\nsecond line')", "OSError"),
    ],
    ids=["task group", "nested group", "multi-line message", "chained"],
)
def test_uncaught_python_exception_is_identified(program: str, expected: str) -> None:
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert find_fatal_error(result.stderr) == expected


@pytest.mark.parametrize(("max_lines", "kept"), [(1, 1), (3, 1), (4, 4), (5, 4), (6, 4), (7, 7)])
def test_tail_does_not_begin_within_a_frame(max_lines: int, kept: int) -> None:
    frame = ['  File "/srv/store.py", line 53, in load', "    x = load(line)", "        ^^^^^^^^^^"]
    lines = ["Traceback (most recent call last):", *frame, *frame, "ValueError: bad"]
    assert select_log_tail(lines, max_lines) == lines[-kept:]


@pytest.mark.parametrize("has_own_frame", [True, False])
def test_tail_of_a_python_traceback_shows_the_programs_frame(has_own_frame: bool) -> None:
    own = ['  File "/srv/store.py", line 53, in load', "    json.loads(line)"]
    library = ['  File "/usr/lib/python3.11/json/decoder.py", line 3, in decode', "    scan()"]
    start = ["Traceback (most recent call last):", *(own if has_own_frame else library)]
    lines = shorten_stack_traces([*start, *library * 3, "json.Torn: bad"])
    assert lines == [*start, "  [3 more frames in the standard library]", "json.Torn: bad"]
    assert find_fatal_error("\n".join(lines)) == "json.Torn"
