"""Tests for the ZooKeeper shell: command parsing, response formatting and client sessions."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import UserError
from weaklink.harness.contracts.driver import SystemSpec
from weaklink.harness.contracts.nemesis import DropLinks, HealLinks
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.history.op import Op, fail, info, invoke, observation, ok
from weaklink.harness.runner.building import components
from weaklink.harness.shell.command_set_interface import (
    CONNECT,
    SESSION_ABANDONED,
    AccessSet,
    ShellRequest,
)
from weaklink.harness.testing.scenario import InjectActions, RunOp, WaitFor, run_scenario
from weaklink.systems.zookeeper.shell import ZooKeeperCommandSet

SHELL = ZooKeeperCommandSet()
STAT = {
    "czxid": 1 << 32 | 5,
    "mzxid": 1 << 32 | 7,
    "pzxid": 1 << 32 | 5,
    "version": 1,
    "cversion": 0,
    "aversion": 0,
    "ephemeralOwner": None,
    "dataLength": 3,
    "numChildren": 0,
    "ctime": 0,
    "mtime": 0,
}


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("ls /", ShellRequest("getChildren", "/")),
        ("get /a", ShellRequest("getData", "/a")),
        ("set /a x", ShellRequest("setData", ["/a", "x", -1])),
        ("set /a x 3", ShellRequest("setData", ["/a", "x", 3])),
        ("create /a", ShellRequest("create", ["/a", None, ""])),
        ("create -s -e /a x", ShellRequest("create", ["/a", "x", "es"])),
        ("create -es /a", ShellRequest("create", ["/a", None, "es"])),
        ("delete /a", ShellRequest("delete", ["/a", -1])),
        ("delete /a 2", ShellRequest("delete", ["/a", 2])),
        ("stat /a", ShellRequest("exists", "/a")),
        ("exists /a", ShellRequest("exists", "/a")),
        ("watch /a", ShellRequest("exists", ["/a", True])),
        ("watch /a data", ShellRequest("getData", ["/a", True])),
        ("watch / children", ShellRequest("getChildren", ["/", True])),
        ("sync", ShellRequest("sync")),
        ("close", ShellRequest("close")),
        (
            "multi create /a 1; set /b 2 ; check /c 3; delete /d",
            ShellRequest(
                "multi",
                [
                    ["create", "/a", "1", ""],
                    ["setData", "/b", "2", -1],
                    ["check", "/c", 3],
                    ["delete", "/d", -1],
                ],
            ),
        ),
    ],
)
def test_command_is_parsed_into_a_request(command: str, expected: ShellRequest) -> None:
    assert SHELL.parse(command.split()) == expected


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("get", "get: expected get PATH"),
        ("get a", "get: 'a' is not a valid path: did you mean '/a'?"),
        ("ls //a/", "ls: '//a/' is not a valid path: did you mean '/a'?"),
        (
            "set /a b c d",
            "set: expected set PATH DATA [VERSION] (quote data with spaces)",
        ),
        ("set /a x one", "set: expected an integer version, got 'one'"),
        ("watch /a child", "watch: unknown kind 'child': did you mean 'children'?"),
        ("sync now", "sync: expected no arguments, got 'now'"),
        ("create -x /a", "create: unknown option -x; expected -e or -s"),
        ("delete /", "delete: the root cannot be deleted"),
        ("multi create /a; delete /", "delete: the root cannot be deleted"),
        ("multi", "multi: expected at least one write, as in: multi create /a 1; set /b 2"),
        ("multi get /a", "multi: unknown write 'get': did you mean 'set'?"),
        ("multi check", "check: expected check PATH [VERSION]"),
    ],
)
def test_invalid_command_gives_one_line_error(command: str, error: str) -> None:
    with pytest.raises(UserError) as raised:
        SHELL.parse(command.split())
    assert str(raised.value) == error


def format_ok_response(f: str, value: Any, result: Any) -> str:
    invocation = invoke(f, value)
    return SHELL.format_response(invocation, ok(invocation, result, node="n2"))


def test_ok_responses_are_formatted() -> None:
    assert (
        format_ok_response("getData", "/a", ["x y", STAT])
        == "x y   (version 1, written at zxid 1:7)"
    )
    assert format_ok_response("getData", "/a", [None, STAT]).startswith("(no data)   ")
    assert format_ok_response("getData", "/a", ["", STAT]).startswith("''   ")
    assert format_ok_response("getChildren", "/", [["a", "b"], STAT]) == "a b"
    assert format_ok_response("getChildren", "/", [[], STAT]) == "(no children)"
    assert format_ok_response("exists", "/a", None) == "there is no such znode"
    assert format_ok_response("create", ["/a", None, ""], ["/a", STAT]) == "created /a"
    assert format_ok_response(
        "create", ["/a", None, "e"], ["/a", {**STAT, "ephemeralOwner": "0x1"}]
    ) == ("created /a, an ephemeral znode of session 0x1")
    assert format_ok_response("exists", ["/a", True], None) == (
        "watching /a, which does not exist; n2 will report the next change"
    )


def test_errors_and_timeouts_are_formatted() -> None:
    invocation = invoke("setData", ["/a", "x", 0])
    assert (
        SHELL.format_response(invocation, fail(invocation, "bad-version"))
        == "the version is not 0 (bad-version)"
    )
    assert "may or may not" in SHELL.format_response(invocation, info(invocation, "timeout"))
    assert SHELL.format_response(invocation, fail(invocation, "timeout")) == "timed out"


@pytest.mark.parametrize(
    ("command", "error", "expected"),
    [
        ("set /nope x", "no-node", "/nope does not exist (no-node)"),
        ("get /nope", "no-node", "/nope does not exist (no-node)"),
        ("watch /nope data", "no-node", "/nope does not exist (no-node)"),
        ("create /a/b/c d", "no-node", "the parent /a/b does not exist (no-node)"),
        ("delete /config 7", "bad-version", "the version is not 7 (bad-version)"),
        ("set /config x 7", "bad-version", "the version is not 7 (bad-version)"),
        ("create /a", "node-exists", "/a already exists (node-exists)"),
        (
            "multi create /a; set /q x; check /{b} 3",
            ["bad-version", "operation 2"],
            "the version is not 3 (bad-version) (write 3 of the multi; none was applied)",
        ),
        (
            "multi create /a; create /q/r",
            ["no-node", "operation 1"],
            "the parent /q does not exist (no-node) (write 2 of the multi; none was applied)",
        ),
    ],
)
def test_error_message_names_the_requested_path_or_version(
    command: str, error: Any, expected: str
) -> None:
    request = SHELL.parse(command.split())
    invocation = invoke(request.f, request.value)
    assert SHELL.format_response(invocation, fail(invocation, error)) == expected


def test_abandoned_session_is_not_described_as_closed() -> None:
    shell = ZooKeeperCommandSet()
    shell.prepare(components.build_system(SystemSpec("zookeeper", 3, {"session_timeout": "3s"})))
    abandoned = observation("session", SESSION_ABANDONED, session="0x1", node="n1", position=1)
    assert shell.format_event(abandoned) == (
        "session 0x1 was abandoned by your client; the servers keep it, and its ephemeral znodes, "
        "until its timeout (3 s)"
    )
    closed = observation("session", "closed", session="0x1", node="n1", position=1)
    assert shell.format_event(closed) == "session 0x1 is closed"


def test_event_message_names_the_change_and_the_server() -> None:
    event = observation("watch", ["changed", "/a"], session="0x1", node="n3", position=1 << 32 | 9)
    assert SHELL.format_event(event) == "watch: the data of /a was changed (zxid 1:9, from n3)"
    moved = observation("session", "moved", session="0x1", node="n2", position=1)
    assert SHELL.format_event(moved) == "session 0x1 moved to n2"


def accessed_paths(f: str, value: Any, result: Any = None) -> AccessSet:
    invocation = invoke(f, value)
    return SHELL.access_set(invocation, ok(invocation, result))


def test_read_and_write_sets_use_matching_keys() -> None:
    assert (
        accessed_paths("getData", "/a/b").reads
        == accessed_paths("setData", ["/a/b", "x", -1]).writes
    )
    written = accessed_paths("create", ["/a/b-", None, "s"], ["/a/b-0000000001", STAT]).writes
    assert written == ("/a/b-0000000001", *accessed_paths("getChildren", "/a").reads)
    assert accessed_paths("exists", ["/a", True]).reads == ("/a",)
    ops = [["check", "/c", 1], ["create", "/a", 1, ""], ["setData", "/b", 1, -1]]
    assert accessed_paths("multi", ops, [None, ["/a", STAT], STAT]).writes == (
        "/a",
        *accessed_paths("getChildren", "/").reads,
        "/b",
    )
    rejected = invoke("setData", ["/a", "x", 0])
    assert SHELL.access_set(rejected, fail(rejected, "bad-version")) == AccessSet()


def run_on_zookeeper(scenario: Any) -> list[Op]:
    """Run a scenario with one client each at n1, n2 and n3, and two threads per client."""
    spec = SystemSpec("zookeeper", 3, SHELL.options)
    system = SHELL.prepare(components.build_system(spec))
    return run_scenario(SimDriver(), scenario, system=system, concurrency=6, pipeline=2).ops


ISOLATE_N1 = DropLinks("cut", (("n1", "n2"), ("n2", "n1"), ("n1", "n3"), ("n3", "n1")))


def test_client_stays_on_partitioned_node_and_reads_stale_until_sync() -> None:
    completions: list[Any] = []

    def scenario() -> Any:
        yield WaitFor(2 * SECOND)
        yield RunOp("create", ["/x", "old"])
        yield InjectActions((ISOLATE_N1,))
        new = ["/x", "new", -1]
        yield [RunOp("exists", "/"), RunOp("exists", "/"), RunOp("setData", new)]
        completions.append((yield RunOp("getData", "/x")))
        completions.append((yield RunOp("sync")))
        yield InjectActions((HealLinks("cut"),))
        completions.append((yield RunOp("sync")))
        completions.append((yield RunOp("getData", "/x")))

    ops = run_on_zookeeper(scenario)
    assert [op for op in ops if op.f == "setData"][-1].type == "ok"
    stale, timed_out, synced, fresh = completions
    assert (stale.node, stale.value[0]) == ("n1", "old")
    assert (timed_out.type, timed_out.error) == ("fail", "timeout")
    assert (synced.type, synced.node) == ("ok", "n1")
    assert (fresh.node, fresh.value[0]) == ("n1", "new")
    assert fresh.session == stale.session


def test_connect_moves_session_to_the_given_node() -> None:
    completions: list[Any] = []

    def scenario() -> Any:
        yield WaitFor(2 * SECOND)
        completions.append((yield RunOp("create", ["/x", "old"])))
        completions.append((yield RunOp(CONNECT, "n3")))
        completions.append((yield RunOp("getData", "/x")))

    run_on_zookeeper(scenario)
    create, connect, read = completions
    assert [op.node for op in completions] == ["n1", "n3", "n3"]
    assert create.session == connect.session == read.session
    assert read.value[0] == "old"


def test_indeterminate_write_abandons_session_and_close_closes_the_next() -> None:
    def scenario() -> Any:
        yield WaitFor(2 * SECOND)
        yield RunOp("create", ["/x", None, "e"])
        yield InjectActions((ISOLATE_N1,))
        yield RunOp("setData", ["/x", "new", -1])
        yield InjectActions((HealLinks("cut"),))
        yield RunOp("close")

    ops = run_on_zookeeper(scenario)
    assert [op.value for op in ops if op.f == "session"] == [
        "opened",
        SESSION_ABANDONED,
        "opened",
        "closed",
    ]


def test_session_does_not_move_to_lagging_node() -> None:
    completions: list[Any] = []

    def scenario() -> Any:
        yield WaitFor(2 * SECOND)
        yield RunOp(CONNECT, "n2")
        yield InjectActions((ISOLATE_N1,))
        yield RunOp("create", ["/x", "new"])
        completions.append((yield RunOp(CONNECT, "n1")))
        completions.append((yield RunOp("getData", "/x")))

    run_on_zookeeper(scenario)
    connect, read = completions
    assert connect.node != "n1"
    assert read.value[0] == "new"


def test_shell_client_keeps_the_seeded_bug() -> None:
    for name in ("read-passes-own-write", "session-moves-back", "sync-local"):
        system: Any = components.build_system(SystemSpec("zookeeper", 3, {"bug": name}))
        buggy_client = system.client_type
        prepared: Any = SHELL.prepare(system)
        assert issubclass(prepared.client_type, buggy_client)
        assert issubclass(prepared.client_type.link_type, buggy_client.link_type)
