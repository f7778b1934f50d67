"""A run says where its clients, not its system, look wrong."""

from __future__ import annotations

from typing import Any

from tests.support.builders.histories import fault, merged, ok as answered
from weaklink.harness.base.notes import NoteCode
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, invoke, ok
from weaklink.harness.report.warnings import one_sided, unable, unread


def history(read: Any, *, written: bool = True) -> History:
    """Ten writes, which are acknowledged or not, and ten reads that return `read`."""
    ops: list[Op] = []
    for i in range(10):
        write = invoke("write", i, process=0, key=1)
        ops += [write, ok(write, i) if written else fail(write, ["status-404", "no such page"])]
        ask = invoke("read", None, process=0, key=1)
        ops += [ask, ok(ask, read if i == 9 else None)]
    return History(ops)


def test_reads_that_never_find_what_was_written_are_told() -> None:
    [line] = one_sided(history(None))
    assert line.code == NoteCode.READS_ALWAYS_EMPTY
    assert one_sided(history(5)) == []


def test_reads_that_were_answered_without_a_value_are_told() -> None:
    ask = invoke("read", None, process=0, key=1)
    odd = fail(ask, ["odd-answer", "there is no 'value' in the answer to GET /1: ''"])
    [line] = unread(History([*history(5).ops, ask, odd, ask, odd]))
    assert line.code == NoteCode.READS_NOT_CHECKED and line.message.startswith("2 ")
    assert line.message.endswith(": there is no 'value' in the answer to GET /1: ''")
    assert unread(history(5)) == unread(History([ask, odd])) == []


def test_operations_that_always_fail_are_told_with_the_answer() -> None:
    [line] = one_sided(history(None, written=False))
    assert (
        line.code == NoteCode.OPERATION_ALWAYS_FAILED and "status-404: no such page" in line.message
    )


def test_a_node_through_which_everything_fails_is_told() -> None:
    ops = []
    for i in range(10):
        for process, node in enumerate(("n1", "n2")):
            ask = invoke("write", i, process=process, node=node)
            ops += [ask, ok(ask, i) if node == "n1" else fail(ask, ["status-504"])]
    [line] = one_sided(History(ops))
    assert line.code == NoteCode.NODE_ALWAYS_FAILED and "n2" in line.message


def test_a_time_without_a_majority_is_told_with_who_was_out() -> None:
    def hit(f: str, end: str, node: str, times: tuple[int, int]) -> list[Any]:
        names = {"fault": f.removeprefix("start-"), "targets": [node]}
        begun = fault(times[0], f, state="installed", **names)
        return [*begun, *fault(times[1], end, state="healed", **names)]

    out = [
        hit("kill", "start", "n1", (2999, 4199)),
        hit("start-partition", "stop-partition", "n3", (999, 7999)),
    ]
    served = [answered(time, time + 1, 0, "read", 1) for time in (2900, 4300)]
    nodes = ["n1", "n2", "n3"]
    assert list(map(str, unable(merged(*out, *served), nodes))) == [
        "no majority was up from 3 s to 4.2 s, so nobody was served: n1 was down and n3 was cut off"
    ]
    assert unable(merged(*out, *served, answered(4000, 4001, 0, "read", 1)), nodes) == []
    assert unable(merged(*out, *served), [*nodes, "n4", "n5"]) == []
