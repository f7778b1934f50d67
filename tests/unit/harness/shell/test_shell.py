"""Tests for the shell's command parser, fault commands and session log."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import pytest

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import UserError
from weaklink.harness.contracts.nemesis import (
    ActionResult,
    ClusterView,
    DropLinks,
    KillNode,
    ResumeNode,
    Role,
    StartNode,
)
from weaklink.harness.contracts.system import System
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import Op, fail, info, invoke, ok
from weaklink.harness.shell import fault_commands
from weaklink.harness.shell.command_set_interface import AccessSet, CommandUsage, ShellRequest
from weaklink.harness.shell.parser import (
    HealCommand,
    NodeFaultCommand,
    NodesCommand,
    PartitionCommand,
    QuitCommand,
    RequestCommand,
    UseCommand,
    WaitCommand,
    command_names,
    format_help,
    parse_command,
)
from weaklink.harness.shell.session_log import (
    ShellClientState,
    ShellSessionLog,
    explain_no_response,
    format_node_table,
    format_prompt,
    suggest_leader,
)

NODES = ("n1", "n2", "n3")
TARGETS = ("leader", "follower", "majority")


class RegisterCommands:
    """A minimal command set that reads and writes registers."""

    usages = (CommandUsage("read KEY", "a value"), CommandUsage("write KEY VALUE", "a new one"))
    options: Mapping[str, Any] = {}
    has_sessions = True
    applied_heading = "applied"

    def prepare(self, system: System) -> System:
        return system

    def parse(self, argv: Sequence[str]) -> ShellRequest:
        return ShellRequest(argv[0], list(argv[1:]))

    def format_response(self, invocation: Op, completion: Op) -> str:
        return str(completion.value) if completion.type == "ok" else str(completion.error)

    def format_event(self, op: Op) -> str:
        return str(op.value)

    def access_set(self, invocation: Op, completion: Op) -> AccessSet:
        if completion.type != "ok":
            return AccessSet()
        key = invocation.value[0]
        return AccessSet((key,)) if invocation.f == "read" else AccessSet((), (key,))

    def format_position(self, position: Any) -> str:
        return f"index {position}"

    def applied_state(self, node_state: NodeState) -> Any:
        return len(node_state.log)


REGISTER_COMMANDS = RegisterCommands()


def parse_line(line: str) -> Any:
    return parse_command(line, REGISTER_COMMANDS, NODES, TARGETS)


def make_view(*, up: Sequence[NodeId] = NODES, paused: Sequence[NodeId] = ()) -> ClusterView:
    roles = {"n1": Role("leader", 1), "n2": Role("leader", 2), "n3": Role("follower", 2)}
    return ClusterView(NODES, (), frozenset(up), frozenset(paused), roles)


def resolve_target(target: str) -> tuple[NodeId, ...]:
    return ("n2",) if target == "leader" else (target,)


@pytest.mark.parametrize(
    ("line", "command"),
    [
        ("read x", RequestCommand(ShellRequest("read", ["x"]))),
        ('  write x "a b"  ', RequestCommand(ShellRequest("write", ["x", "a b"]))),
        ("use n2", UseCommand("n2")),
        ("kill leader n1", NodeFaultCommand("kill", ("leader", "n1"))),
        ("start", NodeFaultCommand("start", ())),
        ("partition n3|n1 n2", PartitionCommand((("n3",), ("n1", "n2")))),
        ('partition "n3 | n1, n2"', PartitionCommand((("n3",), ("n1", "n2")))),
        ("partition leader", PartitionCommand((("leader",),))),
        ("heal", HealCommand()),
        ("status", NodesCommand()),
        ("nodes", NodesCommand()),
        ("wait 0.5", WaitCommand(0.5)),
        ("wait 2s", WaitCommand(2.0)),
        ("exit", QuitCommand()),
        ("", None),
        ("# a remark 'that is not closed", None),
    ],
)
def test_line_is_parsed_as_a_command(line: str, command: Any) -> None:
    assert parse_line(line) == command


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("raed x", "unknown command 'raed': did you mean 'read'?"),
        ("quti", "unknown command 'quti': did you mean 'quit'?"),
        ("xyzzy", "unknown command 'xyzzy': `help` lists them"),
        ("use n4", "use: there is no node 'n4': one of n1, n2, n3"),
        ("use", "use: expected one node out of n1, n2, n3"),
        ("kill", "kill: missing node: expected kill NODE..., such as: kill n3"),
        ("kill laeder", "kill: there is no node or target 'laeder': did you mean 'leader'?"),
        ("partition", 'partition: expected groups of nodes, such as: partition "n3|n1 n2"'),
        ("partition n1|", 'partition: expected groups of nodes, such as: partition "n3|n1 n2"'),
        ("partition n1|n1 n2", "partition: n1 is named twice"),
        ("wait long", "wait: expected seconds, such as: wait 0.5; got 'long'"),
        ("wait nan", "wait: expected seconds, such as: wait 0.5; got 'nan'"),
        ("heal n1", "heal: expected no arguments, got 'n1'"),
        ("help reda", "help: unknown command 'reda': did you mean 'read'?"),
        ('write x "a', 'a quotation mark is not closed: write x "a'),
    ],
)
def test_invalid_command_gives_a_one_line_error_with_a_suggestion(line: str, error: str) -> None:
    with pytest.raises(UserError) as raised:
        parse_line(line)
    assert str(raised.value) == error


def test_help_has_every_command() -> None:
    text = format_help(parse_line("help").usages)
    assert all(word in text for word in command_names(REGISTER_COMMANDS))
    assert format_help(parse_line("help read").usages) == "  read KEY  a value"


def test_kill_resolves_roles_and_targets_each_node_once() -> None:
    actions = fault_commands.build_node_actions(
        parse_line("kill leader n2 n3"), make_view(), resolve_target
    )
    assert actions == [("n2", KillNode("n2")), ("n3", KillNode("n3"))]


def test_start_and_resume_default_to_all_affected_nodes() -> None:
    cluster = make_view(up=("n2", "n3"), paused=("n3",))
    assert fault_commands.build_node_actions(parse_line("start"), cluster, resolve_target) == [
        ("n1", StartNode("n1"))
    ]
    assert fault_commands.build_node_actions(parse_line("resume"), cluster, resolve_target) == [
        ("n3", ResumeNode("n3"))
    ]


def test_partition_cuts_both_directions_between_groups_and_nothing_else() -> None:
    sides = fault_commands.resolve_partition(
        parse_line("partition n3|n1 n2").groups, make_view(), resolve_target
    )
    links = {("n3", "n1"), ("n3", "n2"), ("n1", "n3"), ("n2", "n3")}
    action = fault_commands.build_partition_action(sides)
    assert isinstance(action, DropLinks)
    assert set(action.links) == links
    assert fault_commands.format_partition(sides) == "[n3] | [n1 n2]"


def test_partition_with_one_group_isolates_it() -> None:
    assert fault_commands.resolve_partition((("leader",),), make_view(), resolve_target) == [
        ("n2",),
        ("n1", "n3"),
    ]


def test_node_named_in_two_groups_belongs_to_the_first() -> None:
    assert fault_commands.resolve_partition(
        (("leader",), ("n1", "n2")), make_view(), resolve_target
    ) == [("n2",), ("n1",)]


def test_fault_outcome_is_described_with_its_evidence() -> None:
    assert fault_commands.format_action_result("n1", "kill", ActionResult(True)) == "n1 killed"
    assert fault_commands.format_action_result("n1", "kill", ActionResult(False, "n1 is down")) == (
        "n1: skipped: n1 is down"
    )
    assert (
        fault_commands.format_heal_result(ActionResult(True, "", {"dropped": 7}))
        == "healed: 7 messages were dropped"
    )
    assert fault_commands.format_heal_result(ActionResult(False, "x")) == "no partition is active"


class SessionLogTester:
    """A helper that records sequential operations in a session log."""

    def __init__(self) -> None:
        self.log = ShellSessionLog(REGISTER_COMMANDS)
        self.time = 0

    def write(self, key: str, position: int, node: str = "n1") -> str:
        invocation = self._invoke("write", [key, "v"])
        return self._complete(invocation, ok(invocation, "done", node=node, position=position))

    def read(self, key: str, position: int, node: str = "n3") -> str:
        invocation = self._invoke("read", [key])
        return self._complete(invocation, ok(invocation, "v", node=node, position=position))

    def time_out(self, f: str) -> str:
        invocation = self._invoke(f, ["x"])
        return self._complete(invocation, (info if f == "write" else fail)(invocation, "timeout"))

    def _invoke(self, f: str, value: Any) -> Op:
        self.time += SECOND
        return invoke(f, value, process=0, time=self.time)

    def _complete(self, invocation: Op, completion: Op) -> str:
        command = f"{invocation.f} {invocation.value[0]}"
        return self.log.record_operation(command, invocation, completion, "n3", "n3 is paused")


def test_read_before_an_acknowledged_write_of_its_key_is_stale() -> None:
    tester = SessionLogTester()
    tester.write("x", 9)
    assert tester.read("x", 7) == (
        "v\n  n3, index 7; STALE: x was changed at index 9, but n3 has not seen that write"
    )


def test_read_at_or_above_the_write_is_not_stale() -> None:
    tester = SessionLogTester()
    tester.write("x", 9)
    assert tester.read("x", 9) == "v\n  n3, index 9"


def test_read_before_a_write_of_another_key_is_only_behind() -> None:
    tester = SessionLogTester()
    tester.write("x", 9)
    assert (
        tester.read("y", 7) == "v\n  n3, index 7; n3 is behind: clients have already seen index 9"
    )


def test_unacknowledged_write_makes_no_read_stale() -> None:
    tester = SessionLogTester()
    tester.time_out("write")
    assert tester.read("x", 7) == "v\n  n3, index 7"


def test_timeout_names_the_node_and_the_earlier_pending_request() -> None:
    tester = SessionLogTester()
    assert tester.time_out("read") == "timeout\n  n3 is paused"
    assert tester.time_out("read") == (
        "timeout\n  n3 is paused\n"
        "  a session's requests complete in order, and 'read x' is still pending"
    )
    tester.read("x", 1)
    assert tester.time_out("read") == "timeout\n  n3 is paused"


def test_history_has_a_line_for_each_command_and_event() -> None:
    tester = SessionLogTester()
    tester.write("x", 9)
    tester.log.record_event(2 * SECOND, "partition n3", "[n3] | [n1 n2]")
    tester.read("x", 7)
    tester.log.record_event(3 * SECOND, "", "x was changed", "n3", "index 9")
    assert tester.log.format_history().splitlines() == [
        "time   node  command       response        at",
        "1.0 s  n1    write x       done            index 9",
        "2.0 s        partition n3  [n3] | [n1 n2]",
        "2.0 s  n3    read x        STALE: v        index 7",
        "3.0 s  n3    *             x was changed   index 9",
    ]


def test_history_is_sorted_by_time() -> None:
    log = ShellSessionLog(REGISTER_COMMANDS)
    log.record_event(3 * SECOND, "", "the session is over")  # Arrived during the write.
    log.record_event(1 * SECOND, "write x", "no answer")
    assert [line.split()[0] for line in log.format_history().splitlines()] == ["time", "1.0", "3.0"]


def test_client_follows_its_session_and_keeps_the_highest_position() -> None:
    client = ShellClientState("n3", "n3", "0x1", 7)
    completion = ok(invoke("read"), node="n1", session="0x1", position=5)
    assert client.updated_by(completion) == ShellClientState("n3", "n1", "0x1", 7)
    assert format_prompt(client.updated_by(completion)) == "n3 (session at n1)> "
    other = ok(invoke("read"), node="n1", session="0x2", position=5)
    assert client.updated_by(other) == ShellClientState("n3", "n1", "0x2", 5)


def test_late_response_does_not_revive_an_ended_session() -> None:
    late = ok(invoke("close"), node="n1", session="0x1", position=8)
    assert ShellClientState("n1", "n1", "0x1", 7).updated_by(late, {"0x1"}) == ShellClientState(
        "n1", "n1", "", 8
    )


def test_node_table_marks_a_stale_leader() -> None:
    cluster = make_view(up=("n1", "n2"), paused=("n1",))
    clients = [ShellClientState("n1", "n2", "0x1")]
    assert format_node_table(
        cluster, clients, {"n2": 9}, REGISTER_COMMANDS, "[n1] | [n2 n3]"
    ).splitlines() == [
        "node  state   role          epoch  applied  sessions",
        "n1    paused  stale leader  1      ?",
        "n2    up      leader        2      index 9  0x1",
        "n3    down    follower      2      ?",
        "partition: [n1] | [n2 n3]",
    ]


def test_leader_hint_is_given_only_if_nodes_report_roles() -> None:
    assert suggest_leader(make_view(), has_roles=True) == "n2 is the leader: `use n2`"
    assert (
        suggest_leader(make_view(up=()), has_roles=True)
        == "there is no leader now; try again after `wait 1`"
    )
    assert suggest_leader(make_view(up=()), has_roles=False).startswith(
        "try another node with `use`; "
    )


def test_timeout_hint_names_the_active_fault() -> None:
    assert (
        explain_no_response("n3", make_view(up=("n1",)), "")
        == "n3 is down; restart it with `start n3`"
    )
    assert (
        explain_no_response("n3", make_view(paused=("n3",)), "x")
        == "n3 is paused; continue it with `resume n3`"
    )
    assert "[n3] | [n1 n2]" in explain_no_response("n3", make_view(), "[n3] | [n1 n2]")
    assert explain_no_response("n1", make_view(up=("n1",)), "") == "no majority is up"
    assert explain_no_response("n1", make_view(), "") == ""
