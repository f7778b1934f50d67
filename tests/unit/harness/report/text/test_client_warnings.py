"""Tests for the warnings that point to a problem with the clients rather than the system."""

from __future__ import annotations

from typing import Any

from tests.support.builders.histories import build_history, fault_op, ok_op as answered
from weaklink.harness.analysis.uniform_failures import warn_uniform_failures
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, fail, invoke, ok
from weaklink.harness.report.text.warnings import warn_lost_majority, warn_unchecked_reads


def make_history(last_read_value: Any, *, writes_succeed: bool = True) -> History:
    """Return ten writes and ten reads. Only the last read returns `last_read_value`.

    The other reads return None.
    """
    ops: list[Op] = []
    for i in range(10):
        write = invoke("write", i, process=0, key=1)
        ops += [
            write,
            ok(write, i) if writes_succeed else fail(write, ["status-404", "no such page"]),
        ]
        invocation = invoke("read", None, process=0, key=1)
        ops += [invocation, ok(invocation, last_read_value if i == 9 else None)]
    return History(ops)


def test_warns_when_reads_never_see_written_values() -> None:
    [note] = warn_uniform_failures(make_history(None))
    assert note.code == NoteCode.READS_ALWAYS_EMPTY
    assert warn_uniform_failures(make_history(5)) == []


def test_warns_when_read_responses_have_no_value() -> None:
    invocation = invoke("read", None, process=0, key=1)
    malformed = fail(
        invocation, ["malformed-response", "there is no 'value' in the answer to GET /1: ''"]
    )
    [note] = warn_unchecked_reads(
        History([*make_history(5).ops, invocation, malformed, invocation, malformed])
    )
    assert note.code == NoteCode.READS_NOT_CHECKED and note.message.startswith("2 ")
    assert note.message.endswith(": there is no 'value' in the answer to GET /1: ''")
    assert (
        warn_unchecked_reads(make_history(5))
        == warn_unchecked_reads(History([invocation, malformed]))
        == []
    )


def test_warns_with_the_error_when_an_operation_always_fails() -> None:
    [note] = warn_uniform_failures(make_history(None, writes_succeed=False))
    assert (
        note.code == NoteCode.OPERATION_ALWAYS_FAILED and "status-404: no such page" in note.message
    )


def test_warns_when_all_ops_on_one_node_fail() -> None:
    ops = []
    for i in range(10):
        for process, node in enumerate(("n1", "n2")):
            invocation = invoke("write", i, process=process, node=node)
            ops += [
                invocation,
                ok(invocation, i) if node == "n1" else fail(invocation, ["status-504"]),
            ]
    [note] = warn_uniform_failures(History(ops))
    assert note.code == NoteCode.NODE_ALWAYS_FAILED and "n2" in note.message


def test_warns_about_quorum_loss_and_names_unavailable_nodes() -> None:
    def fault_ops(f: str, end: str, node: str, times: tuple[int, int]) -> list[Any]:
        fields = {"fault": f.removeprefix("start-"), "targets": [node]}
        start_ops = fault_op(times[0], f, state="installed", **fields)
        return [*start_ops, *fault_op(times[1], end, state="healed", **fields)]

    faults = [
        fault_ops("kill", "start", "n1", (2999, 4199)),
        fault_ops("start-partition", "stop-partition", "n3", (999, 7999)),
    ]
    ok_ops = [answered(time, time + 1, 0, "read", 1) for time in (2900, 4300)]
    nodes = ["n1", "n2", "n3"]
    assert list(map(str, warn_lost_majority(build_history(*faults, *ok_ops), nodes))) == [
        "no client was served from 3 s to 4.2 s, while no majority could communicate: "
        "n1 was down and n3 was isolated"
    ]
    assert (
        warn_lost_majority(
            build_history(*faults, *ok_ops, answered(4000, 4001, 0, "read", 1)), nodes
        )
        == []
    )
    assert warn_lost_majority(build_history(*faults, *ok_ops), [*nodes, "n4", "n5"]) == []


def test_warns_when_no_rejection_of_a_cas_is_declared_as_a_mismatch() -> None:
    cas = invoke("cas", (1, 2), process=0, key=1)
    ops = [cas, ok(cas, (1, 2)), *[cas, fail(cas, ["status-409", ""])] * 10]
    [note] = warn_uniform_failures(History(ops))
    assert note.code == NoteCode.MISMATCH_NOT_DECLARED
    assert warn_uniform_failures(History([*ops, cas, fail(cas, "precondition-failed")])) == []
