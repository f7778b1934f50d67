"""The stacks and log lines that a report shows for a crash or an outage."""

from __future__ import annotations

import pytest

from weaklink.harness.base.crash_log_parser import (
    DUMP_BEGINS,
    DUMP_ENDS,
    DUMP_PROCESS,
    find_crash_stack,
    skip_stack_dumps,
)
from weaklink.harness.base.durations import SECOND
from weaklink.harness.report.text.log_selection import select_outage_lines
from weaklink.harness.report.text.stacks import condense_dump, select_stacks
from weaklink.harness.results.node_logs import LogLine, separate_stack_dumps

GO_PANIC = "panic: lost\n\ngoroutine 7 [running]:\nmain.apply()\n\tmain.go:9 +0x1d"
JAVA_EXCEPTION = (
    "a.Bad: x\n\tat a.B.run(B.java:1)\nCaused by: a.Worse\n\tat a.C.f(C.java:2)\nExiting"
)
PYTHON_EXCEPTION = 'Traceback (most recent call last):\n  File "a.py", line 1\n    f()\nKeyError: 1'


def make_log(node: str, *entries: tuple[int, str]) -> list[LogLine]:
    return [
        LogLine(node, time * SECOND, number, text) for number, (time, text) in enumerate(entries, 1)
    ]


@pytest.mark.parametrize("trace", [GO_PANIC, JAVA_EXCEPTION, PYTHON_EXCEPTION])
def test_crash_stack_is_the_last_trace_of_the_log(trace: str) -> None:
    assert find_crash_stack(f"{PYTHON_EXCEPTION}\nserving\n{trace}\n") == trace


def test_exception_that_the_program_survived_is_not_its_crash_stack() -> None:
    assert find_crash_stack(JAVA_EXCEPTION + "\nserving" * 30) == ""


def test_only_the_lines_between_a_nodes_markers_are_a_dump() -> None:
    texts = ["before", DUMP_BEGINS, "SIGABRT", DUMP_ENDS, "after"]
    log = make_log("n1", *enumerate(texts))
    own_lines, dumps = separate_stack_dumps([*log[:2], *make_log("n2", (1, "other")), *log[2:]])
    assert [line.text for line in own_lines] == ["before", "other", "after"]
    assert dumps == [log[1:4]]
    assert skip_stack_dumps("\n".join(texts)) == "after"


def test_thread_that_waits_for_a_lock_is_not_displaced_by_idle_ones() -> None:
    idle = [
        f"goroutine {n} [select]:\nmain.idle{n % 50}(0x{n})\n\tmain.go:1" for n in range(2, 200)
    ]
    stuck = "goroutine 200 [semacquire]:\nsync.(*Mutex).Lock(...)\n\tmutex.go:90"
    text = condense_dump("\n\n".join([*idle, stuck]))
    assert text.startswith("goroutine 200 ")
    assert text.count("main.idle2(") == 1


def test_outage_shows_new_messages_instead_of_the_start_up() -> None:
    banner = [f"option {letter} = 1" for letter in "ghijklmnopq"]
    log = make_log(
        "n1",
        *((0, text) for text in banner),
        (2, "compacting"),
        *((4, text.replace("1", "2")) for text in banner),
        *((time, f"segment {time} is locked") for time in range(9, 40)),
    )
    selected = select_outage_lines(log, 3 * SECOND, {})
    assert [line.text for line in selected] == ["compacting", "segment 9 is locked"]
    assert select_outage_lines(log[: len(banner)], 0, {})[-1].text == banner[-1]


def test_crash_shows_the_lines_before_its_trace_despite_verbose_peers() -> None:
    texts = ["applying 7", *GO_PANIC.splitlines(), *["\tmore.go:1"] * 50]
    log = make_log("n1", *((1, text) for text in texts))
    for peer in ("n2", "n3", "n4"):
        log += make_log(peer, *((2, "retry" + "." * n) for n in range(20)))
    selected = select_outage_lines(log, 2 * SECOND, {"node": "n1", "stack_trace": GO_PANIC})
    assert [line.text for line in selected if line.node == "n1"] == ["applying 7", "panic: lost"]


def make_python_thread(number: int, *files: str) -> str:
    frames = [f'  File "{file}", line {number} in f' for file in files]
    return "\n".join([f"Thread 0x{number:x} (most recent call first):", *frames])


def test_dump_omits_idle_threads_and_the_frames_that_start_a_thread() -> None:
    library = "/usr/lib/python3.12/threading.py"
    package = "/venv/lib/python3.12/site-packages/store/log.py"
    idle = [make_python_thread(number, library, library) for number in range(1, 41)]
    stuck = make_python_thread(99, library, package, library)
    assert condense_dump("\n\n".join([*idle, stuck])).splitlines() == [
        *stuck.splitlines()[:-1],
        "",
        "... and 40 idle threads",
    ]


def test_nodes_with_the_same_stacks_show_them_once() -> None:
    def make_dump(node: str, pid: int, file: str, count: int) -> list[LogLine]:
        threads = [make_python_thread(1, file).replace("0x1", hex(pid))] * count
        text = "\n\n".join([f"{DUMP_PROCESS}{pid} (python3)", *threads])
        return make_log(node, *enumerate([DUMP_BEGINS, *text.splitlines(), DUMP_ENDS]))

    dumps = [
        make_dump("n1", 7, "a.py", 3),
        make_dump("n2", 8, "a.py", 1),
        make_dump("n3", 9, "b.py", 1),
    ]
    first, second, third = (stacks.text for stacks in select_stacks([], dumps))
    assert "a.py" in first and "b.py" in third
    assert second == "The same stacks as n1."
