"""Tests that each rule of sessions accepts a correct trace, and rejects it with one change."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.tampered_traces import (
    ObservedStep,
    Tampering,
    add_effect,
    after,
    change_output,
    change_received,
    drop_output,
    find_violation,
)
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.interfaces.state_machine import Send
from weaklink.systems.raft.invariants.cluster import CommittedEntry
from weaklink.systems.raft.message import CommitNotice, RaftEntry, ReadIndexReply
from weaklink.systems.zookeeper.invariants.model import ZooKeeperModel
from weaklink.systems.zookeeper.message import (
    AttachSession,
    ConnectRequest,
    ConnectResponse,
    Create,
    Delete,
    ExpireSession,
    OpenSession,
    SessionRejected,
    SessionReply,
    SessionRequest,
    SessionTxn,
    SetData,
    TouchSessions,
    WatchNotification,
    ZkFailure,
    ZkSuccess,
)
from weaklink.systems.zookeeper.state_machine import AppliedWrite, ZooKeeperStateMachine

START = "service zookeeper nodes=3; settle; n1 timer election x2; settle; client c1 n2"
READ = f"{START}; c1 create /a 1; settle; c1 getData /a; settle"
SYNC = f"{READ}; c1 sync /a; settle"
REPORT = f"{READ}; n2 timer sessions; settle"
SESSION = "0x1"


def slow_down_clock(step: ObservedStep) -> None:
    step.now //= 2


def drop_znode(step: ObservedStep) -> None:
    step.machine.machine.tree.znodes.pop("/a", None)


def answer_from_the_past(reply: SessionReply) -> int:
    return reply.zxid - 1 if reply.seq == 2 else reply.zxid


def hide_znode(reply: SessionReply) -> Any:
    return ZkFailure("NoNode") if reply.seq == 2 else reply.result


def reject_as_expired(step: ObservedStep) -> Send:
    return Send(step.source, SessionRejected(step.message.connection_id, "expired"))


CASES: list[tuple[str, str, Tampering]] = [
    ("zookeeper-reply-out-of-order", READ, change_output(SessionReply, seq=2)),
    ("zookeeper-older-than-seen", READ, change_output(SessionReply, zxid=answer_from_the_past)),
    ("zookeeper-older-than-seen", READ, change_received(ConnectRequest, min_zxid=1 << 40)),
    ("zookeeper-wrong-reply", READ, change_output(SessionReply, result=ZkFailure("NodeExists"))),
    ("zookeeper-wrong-reply", READ, change_output(SessionReply, result=hide_znode)),
    ("zookeeper-invalid-connection", READ, change_output(ConnectResponse, session="0x7")),
    ("zookeeper-state-mismatch", READ, after(CommitNotice, drop_znode)),
    ("zookeeper-watch-event-missed", "watch", drop_output(WatchNotification)),
    ("zookeeper-watch-event-missed", "session_expiry", drop_output(WatchNotification)),
    ("zookeeper-spurious-watch-event", "watch", change_received(SessionRequest, watch=False)),
    ("zookeeper-early-expiry", "session_expiry", slow_down_clock),
    ("zookeeper-early-expiry", "session_move", add_effect(ConnectRequest, reject_as_expired)),
    ("zookeeper-invalid-reconnection", "watch", change_output(ConnectRequest, watches=())),
    (
        "zookeeper-invalid-reconnection",
        "session_move",
        change_output(ConnectRequest, last_seen_zxid=0, min_zxid=0),
    ),
    ("zookeeper-early-expiry", REPORT, drop_output(TouchSessions)),
    ("raft-unconfirmed-read", SYNC, change_received(ReadIndexReply, token=0)),
]


@pytest.mark.parametrize("trace", [SYNC, REPORT])
def test_correct_trace_breaks_no_rule(trace: str) -> None:
    assert find_violation(trace) is None


@pytest.mark.parametrize(("code", "trace", "tamper"), CASES, ids=[case[0] for case in CASES])
def test_changed_trace_breaks_a_rule(code: str, trace: str, tamper: Tampering) -> None:
    assert find_violation(trace, tamper) == code


class ModelledServer:
    """A state machine and its model, with one open session."""

    def __init__(self) -> None:
        self.machine = ZooKeeperStateMachine()
        self.model = ZooKeeperModel("n1")
        self.apply(OpenSession(1000, "n1"))

    def apply(self, command: Any, seq: int = 0, result: Any = None) -> None:
        """Apply an entry. The model sees `result`, if given, in place of the real one."""
        index = self.model.index + 1
        entry = RaftEntry(0, SESSION, seq, command)
        applied = self.machine.apply(entry, index)
        if result is not None:
            applied = AppliedWrite(seq, index, result)
        self.model.apply(CommittedEntry(index, entry, applied, 0))


FIRST_WRITE = (SessionTxn(1, 0, Create("/a", 1, "e")), 1)
SUCCESS = ZkSuccess(["/a/b0000000000", None])


@pytest.mark.parametrize(
    ("earlier", "command", "seq", "message"),
    [
        ([], SessionTxn(1, 1, Create("/b")), 2, "the last one executed was 0"),
        ([FIRST_WRITE], FIRST_WRITE[0], 1, "the last one executed was 1"),
        ([(ExpireSession(), 0)], FIRST_WRITE[0], 1, "the session had ended"),
        ([(AttachSession(2, "n2"), 0)], FIRST_WRITE[0], 1, "moved to a newer connection"),
        ([(AttachSession(3, "n2"), 0)], AttachSession(2, "n1"), 0, "accepted an outdated"),
        ([], SessionTxn(1, 0, Delete("/a")), 1, "does not exist"),
        ([FIRST_WRITE], SessionTxn(1, 1, SetData("/a", 2, 5)), 2, "its version is 0, not 5"),
        ([FIRST_WRITE], SessionTxn(1, 1, Create("/a/b", 2, "s")), 2, "missing or ephemeral"),
    ],
)
def test_entry_must_fail(earlier: list[Any], command: Any, seq: int, message: str) -> None:
    correct = ModelledServer()
    broken = ModelledServer()
    for entry in earlier:
        correct.apply(*entry)
        broken.apply(*entry)
    correct.apply(command, seq)
    correct.model.check_whole_state(correct.machine)
    with pytest.raises(InvariantViolationError, match=message):
        broken.apply(command, seq, SUCCESS)


def test_ephemeral_znode_ends_with_its_session() -> None:
    server = ModelledServer()
    server.apply(*FIRST_WRITE)
    server.machine.tree.ephemerals.clear()
    with pytest.raises(InvariantViolationError, match="no owner at /a"):
        server.model.check_changed_znodes(server.machine)
    server.apply(ExpireSession())
    with pytest.raises(InvariantViolationError, match="its log implies no znode"):
        server.model.check_changed_znodes(server.machine)


def test_snapshot_keeps_the_result_of_the_last_write() -> None:
    server = ModelledServer()
    server.apply(*FIRST_WRITE)
    sessions = server.machine.sessions
    sessions[SESSION] = replace(sessions[SESSION], recent_writes=())
    with pytest.raises(InvariantViolationError, match="lacks the result of its last write"):
        server.model.check_whole_state(server.machine)
