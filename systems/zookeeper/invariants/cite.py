"""The earlier steps that violations of ZooKeeper's rules cite, for their pictures."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.message import LogSuffix, RaftEntry, make_position
from weaklink.systems.zookeeper.message import (
    AttachSession,
    ConnectRequest,
    Multi,
    SessionPing,
    SessionRequest,
    SessionTxn,
    StreamItem,
    TouchSessions,
    format_session_id,
)


def _describe_op(op: Any) -> str:
    if isinstance(op, Multi):
        return " and ".join(map(_describe_op, op.ops))
    return f"{type(op).__name__} {getattr(op, 'path', '')}".rstrip()


def _describe_entry(index: int, entry: RaftEntry[Any]) -> str:
    command = entry.command
    if isinstance(command, SessionTxn):
        text = f"{_describe_op(command.op)}, write {entry.seq} of session {entry.client}"
    elif isinstance(command, AttachSession):
        text = f"session {entry.client} moves to {command.server}"
    else:
        text = f"{type(command).__name__} {entry.client}"
    return f"logs entry {index}: {text}"


def entry_where(node: NodeId, condition: Callable[[int, RaftEntry[Any]], object]) -> CitedStep:
    """Cite the latest write of a log entry whose index and content satisfy `condition`."""

    def find(suffix: LogSuffix[Any]) -> list[tuple[int, RaftEntry[Any]]]:
        entries = enumerate(suffix.entries, suffix.first_index)
        return [(i, logged) for i, logged in entries if logged.command and condition(i, logged)]

    return CitedStep.persisting(node, LogSuffix, lambda s: _describe_entry(*find(s)[-1]), find)


def entry(node: NodeId, index: int) -> CitedStep:
    """Cite the write of the log entry `index`."""
    return entry_where(node, lambda position, _: position == index)


def session_change(node: NodeId, session: str, before: int) -> CitedStep:
    """Cite the last entry that opened, moved or expired a session before the entry `before`."""

    def matches(index: int, logged: RaftEntry[Any]) -> bool:
        is_opening = format_session_id(make_position(logged.term, index)) == session
        is_change = logged.client == session and type(logged.command) is not SessionTxn
        return index < before and (is_opening or is_change)

    return entry_where(node, matches)


def write(node: NodeId, session: str, seq: int) -> CitedStep:
    """Cite the entry with a session's write number `seq`."""
    return entry_where(
        node, lambda _, e: (e.client, e.seq) == (session, seq) and type(e.command) is SessionTxn
    )


def request(node: NodeId, session: str, seq: int) -> CitedStep:
    """Cite the arrival of a session's request number `seq`."""
    return CitedStep.receiving(
        node,
        SessionRequest,
        lambda r: f"gets request {seq} of session {session}: {_describe_op(r.body)}",
        lambda r: (r.session, r.seq) == (session, seq),
        first=True,
    )


def watch(session: str, path: str) -> CitedStep:
    """Cite the latest request in which a session asked any server to watch `path`."""
    return CitedStep.receiving(
        None,
        SessionRequest,
        lambda r: f"is asked by session {session} to watch {path} with {type(r.body).__name__}",
        lambda r: r.session == session and r.watch and getattr(r.body, "path", "") == path,
    )


def reconnection(node: NodeId, session: str) -> CitedStep:
    """Cite the latest request to resume a session at a server."""
    return CitedStep.receiving(
        node,
        ConnectRequest,
        f"is asked to resume session {session}",
        lambda message: message.session == session,
    )


def event(session: str, path: str) -> CitedStep:
    """Cite the latest watch event for `path` that a session's client has received."""
    return CitedStep.receiving(
        None,
        StreamItem,
        lambda item: f"gets the event '{item.payload.kind}' for {path}",
        lambda item: item.session == session and getattr(item.payload, "path", "") == path,
    )


def sign_of_life(node: NodeId, session: str) -> CitedStep:
    """Cite the latest message in which a server heard from or of a session."""

    def matches(message: SessionRequest | SessionPing | TouchSessions) -> bool:
        if isinstance(message, TouchSessions):
            return session in message.sessions
        return message.session == session

    kind = SessionRequest | SessionPing | TouchSessions
    return CitedStep.receiving(node, kind, f"hears that session {session} is alive", matches)


def seen_zxid(session: str, zxid: int) -> CitedStep:
    """Cite the first reply or event that showed a session `zxid`."""
    return CitedStep.sending(
        None,
        StreamItem,
        f"shows session {session} zxid {format_zxid(zxid)}",
        lambda item: (item.session, item.payload.zxid) == (session, zxid),
        first=True,
    )
