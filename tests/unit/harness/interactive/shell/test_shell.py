"""Tests for the shell's command parser, fault commands and session log."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

import pytest

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import UserError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import fail, invoke, ok
from weaklink.harness.interactive.shell import fault_commands
from weaklink.harness.interactive.shell.client_commands import CommandSet, ShellRequest
from weaklink.harness.interactive.shell.parser import (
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
from weaklink.harness.interactive.shell.session_log import (
    ShellSessionLog,
    explain_no_response,
    format_node_table,
    suggest_leader,
)
from weaklink.nemesis.actions import (
    ActionResult,
    ClusterView,
    DropLinks,
    KillNode,
    ResumeNode,
    Role,
    StartNode,
)
from weaklink.nemesis.targets import TargetNames, parse_name

NODES = ("n1", "n2", "n3")
TARGETS = ("leader", "follower", "majority")


REGISTER_COMMANDS = CommandSet({"read", "write"}, allow_unknown=False)


def parse_line(line: str) -> Any:
    return parse_command(line, REGISTER_COMMANDS, NODES, TARGETS)


def make_view(*, up: Sequence[NodeId] = NODES, paused: Sequence[NodeId] = ()) -> ClusterView:
    roles = {"n1": Role("leader", 1), "n2": Role("leader", 2), "n3": Role("follower", 2)}
    return ClusterView(NODES, (), frozenset(up), frozenset(paused), roles)


def names(text: str) -> TargetNames:
    return tuple(map(parse_name, text.split()))


@pytest.mark.parametrize(
    ("line", "command"),
    [
        ("read x", RequestCommand(ShellRequest("read", key="x"))),
        ('  write x "a b"  ', RequestCommand(ShellRequest("write", "a b", "x"))),
        ("use n2", UseCommand("n2")),
        ("kill leader n1", NodeFaultCommand("kill", names("leader n1"))),
        ("start", NodeFaultCommand("start", ())),
        ("partition n3|n1 n2", PartitionCommand((names("n3"), names("n1 n2")))),
        ('partition "n3 | n1, n2"', PartitionCommand((names("n3"), names("n1 n2")))),
        ("partition leader", PartitionCommand((names("leader"),))),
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
    assert (
        format_help(parse_line("help read").usages)
        == "  read KEY  read a value; keys and values are integers or strings"
    )


def test_kill_resolves_roles_and_targets_each_node_once() -> None:
    actions = fault_commands.build_node_actions(
        parse_line("kill leader n2 n3"), make_view(), Random(0)
    )
    assert actions == [("n2", KillNode("n2")), ("n3", KillNode("n3"))]


def test_start_and_resume_default_to_all_affected_nodes() -> None:
    cluster = make_view(up=("n2", "n3"), paused=("n3",))
    assert fault_commands.build_node_actions(parse_line("start"), cluster, Random(0)) == [
        ("n1", StartNode("n1"))
    ]
    assert fault_commands.build_node_actions(parse_line("resume"), cluster, Random(0)) == [
        ("n3", ResumeNode("n3"))
    ]


def test_partition_cuts_both_directions_between_groups_and_nothing_else() -> None:
    sides = fault_commands.resolve_partition(
        parse_line("partition n3|n1 n2").groups, make_view(), Random(0)
    )
    links = {("n3", "n1"), ("n3", "n2"), ("n1", "n3"), ("n2", "n3")}
    action = fault_commands.build_partition_action(sides)
    assert isinstance(action, DropLinks)
    assert set(action.links) == links
    assert fault_commands.format_partition(sides) == "n3 is cut off from n1 n2"


def test_partition_with_one_group_isolates_it() -> None:
    assert fault_commands.resolve_partition((names("leader"),), make_view(), Random(0)) == [
        ("n2",),
        ("n1", "n3"),
    ]


def test_roles_and_counts_select_different_nodes_as_in_a_plan() -> None:
    for seed in range(10):
        command = parse_line("kill follower follower")
        actions = fault_commands.build_node_actions(command, make_view(), Random(seed))
        assert [node for node, _ in actions] == ["n1", "n3"]
        groups = parse_line("partition majority|leader").groups
        sides = fault_commands.resolve_partition(groups, make_view(), Random(seed))
        assert sides == [("n1", "n3"), ("n2",)]


def test_node_named_in_two_groups_belongs_to_the_first() -> None:
    assert fault_commands.resolve_partition(
        (names("leader"), names("n1 n2")), make_view(), Random(0)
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


def test_only_an_availability_error_is_explained_by_the_active_fault() -> None:
    log = ShellSessionLog(REGISTER_COMMANDS)
    read = invoke("read", key="x")
    responses = [
        log.record_operation("read x", read, fail(read, code), "n3", "n3 is paused")
        for code in ("timeout", "refused")
    ]
    assert responses == ["timed out\n  n3 is paused", "rejected"]


def test_history_has_a_line_for_each_command_and_event() -> None:
    log = ShellSessionLog(REGISTER_COMMANDS)
    read = invoke("read", key="x", time=SECOND)
    log.record_operation("read x", read, ok(read, 5, node="n1"), "n3", "")
    log.record_event(2 * SECOND, "partition n3", "n3 is cut off from n1 n2")
    log.record_event(3 * SECOND, "", "session expired", "n3")
    assert log.format_history().splitlines() == [
        "time   node  command       response",
        "1.0 s  n1    read x        5",
        "2.0 s        partition n3  n3 is cut off from n1 n2",
        "3.0 s  n3    *             session expired",
    ]


def test_history_is_sorted_by_time() -> None:
    log = ShellSessionLog(REGISTER_COMMANDS)
    log.record_event(3 * SECOND, "", "the session is over")  # Arrived during the write.
    log.record_event(1 * SECOND, "write x", "no answer")
    assert [line.split()[0] for line in log.format_history().splitlines()] == ["time", "1.0", "3.0"]


def test_node_table_marks_a_stale_leader() -> None:
    cluster = make_view(up=("n1", "n2"), paused=("n1",))
    assert format_node_table(cluster, {"n2": "x=9"}, "n1 is cut off from n2 n3").splitlines() == [
        "node  state   role          epoch  data",
        "n1    paused  stale leader  1      ?",
        "n2    up      leader        2      x=9",
        "n3    down    follower      2      ?",
        "partition: n1 is cut off from n2 n3",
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
    assert "n3 is cut off from n1 n2" in explain_no_response(
        "n3", make_view(), "n3 is cut off from n1 n2"
    )
    assert explain_no_response("n1", make_view(up=("n1",)), "") == "no majority is up"
    assert explain_no_response("n1", make_view(), "") == ""
