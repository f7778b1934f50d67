"""Select the messages around an anomaly from the log of programs that use Maelstrom's protocol."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.formatting import format_unquoted
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.recording.message_log import LoggedMessage

MAX_MESSAGES = 60
MAX_LANES = 16
MAX_FALLBACK_MESSAGES = 20
# Fields of a message body that are not payload.
ENVELOPE_FIELDS = frozenset({"type", "msg_id", "in_reply_to"})


class MessageSelection(Struct, frozen=True):
    """The messages to draw, sorted by send time, and a caption that describes the selection."""

    messages: tuple[LoggedMessage, ...]
    caption: str


def select_messages(
    read_log: Callable[[], Iterable[LoggedMessage]], counterexample: Sequence[Call], key: Any = None
) -> MessageSelection:
    """Select the logged messages to draw in the diagram of a counterexample.

    The selection has the requests and responses of the counterexample's operations. It also has the
    messages between nodes that mention `key`, or by default the operations' keys or values. If
    there are no such messages, the last messages between nodes before the error are used.

    `read_log` returns all messages of the run, and is called twice.
    """
    start = min(call.invoke.time for call in counterexample)
    end = max(call.end_time for call in counterexample)
    topic, subjects = _find_subjects(counterexample, key)
    relevant_exchanges = {
        _get_exchange_id(record)
        for record in read_log()
        if start <= record.sent <= end
        and not subjects.isdisjoint(_iter_scalars(record.message.body))
    }

    client_messages = []
    peer_messages = []
    total = 0
    recent: deque[LoggedMessage] = deque(maxlen=MAX_FALLBACK_MESSAGES)
    for record in read_log():
        total += 1
        if is_client(record.by) or is_client(record.message.dest):
            if any(_belongs_to_call(record, call) for call in counterexample):
                client_messages.append(record)
        elif start <= record.sent <= end and _get_exchange_id(record) in relevant_exchanges:
            peer_messages.append(record)
        elif record.sent <= end:
            recent.append(record)

    if not peer_messages:
        peer_messages = list(recent)
        topic = "the last messages between nodes" if recent else ""
    selected = sorted(
        _limit_messages(client_messages, peer_messages, counterexample),
        key=lambda record: record.sent,
    )
    ops_text = (
        "the messages of the conflicting operations"
        if len(counterexample) > 1
        else "the messages of the operation"
    )
    caption = ", and ".join(filter(None, [ops_text, topic]))
    return MessageSelection(tuple(selected), f"{len(selected)} of {total:,} messages: {caption}")


def _limit_messages(
    client_messages: Sequence[LoggedMessage],
    peer_messages: Sequence[LoggedMessage],
    counterexample: Sequence[Call],
) -> list[LoggedMessage]:
    """Choose which messages to draw, within the size limits of the page.

    Client messages are chosen first. Messages between nodes (`peer_messages`) fill the remaining
    space, in this order:

    1. Messages to or from a node while the node served an operation of the counterexample.
    2. The first message of each type between two nodes.
    3. The messages closest to the end of the counterexample.
    """
    end = max(call.end_time for call in counterexample)
    seen_kinds = set()
    ranked: list[tuple[int, Nanos, int, LoggedMessage]] = []
    for record in sorted(peer_messages, key=lambda record: record.sent):
        endpoints = record.by, record.message.dest
        kind = (*endpoints, str(record.message.body.get("type")), record.received is None)
        is_during_op = any(
            call.served_by in endpoints and call.invoke.time <= record.sent <= call.end_time
            for call in counterexample
        )
        if is_during_op:
            rank = 0
        elif kind not in seen_kinds:
            rank = 1
        else:
            rank = 2
        ranked.append((rank, end - record.sent if rank == 2 else record.sent, len(ranked), record))
        seen_kinds.add(kind)

    selected = list(client_messages[:MAX_MESSAGES])
    lanes: set[NodeId] = set().union(*map(_get_endpoints, selected))
    for rank, _, _, record in sorted(ranked, key=lambda item: item[:3]):
        limit = MAX_MESSAGES if rank < 2 else MAX_MESSAGES // 2
        if len(selected) < limit and len(lanes | _get_endpoints(record)) <= MAX_LANES:
            lanes |= _get_endpoints(record)
            selected.append(record)
    return selected


def _get_exchange_id(record: LoggedMessage) -> tuple[NodeId, NodeId, str]:
    """Return `(requester, responder, message ID)`, which is equal for a request and its reply.

    A message without an ID is identified by its send time.
    """
    source = record.by
    dest = record.message.dest
    body = record.message.body
    if "in_reply_to" in body:
        return dest, source, str(body["in_reply_to"])
    return source, dest, str(body.get("msg_id", f"at {record.sent}"))


def _get_endpoints(record: LoggedMessage) -> set[NodeId]:
    return {record.by} if record.received is None else {record.by, record.message.dest}


def is_client(name: NodeId) -> bool:
    """Return whether a name in a message log is that of a client, such as "c4"."""
    return name[:1] == "c" and name[1:].isdecimal()


def _get_client_id(call: Call) -> NodeId:
    return f"c{call.invoke.process}"


def _belongs_to_call(record: LoggedMessage, call: Call) -> bool:
    """Return whether the client of `call` sent or was sent a message while `call` was pending."""
    is_after_completion = call.completion is not None and record.sent > call.completion.time
    involves_client = _get_client_id(call) in (record.by, record.message.dest)
    return involves_client and call.invoke.time <= record.sent and not is_after_completion


def _find_subjects(counterexample: Sequence[Call], key: Any) -> tuple[str, set[Any]]:
    """Return the keys or values that a counterexample is about.

    The page shows the messages that mention these subjects. If `key` is given, it is the subject.
    Otherwise the subjects are the keys of the operations, including keys in transactions. If the
    operations have no keys, their arguments are used.

    Returns:
        A phrase that names the subjects in the caption, and the set of subjects.
    """
    keys = [call.invoke.key for call in counterexample if call.invoke.key is not UNSET]
    values = [call.invoke.value for call in counterexample]
    lists = [value for value in values if isinstance(value, list | tuple)]
    keys += [
        micro_op[1]
        for txn in lists
        for micro_op in txn
        if isinstance(micro_op, list) and len(micro_op) > 1
    ]
    subjects = set(_iter_scalars((keys or values) if key is None else key))
    names = ", ".join(sorted(map(format_unquoted, subjects)))
    return f"the messages between nodes about {'key ' if keys else ''}{names}", subjects


def _iter_scalars(value: Any) -> Iterator[Any]:
    """Yield the strings and numbers nested in a value, except message types and message IDs."""
    if isinstance(value, dict):
        for name, item in value.items():
            if name not in ENVELOPE_FIELDS:
                yield from _iter_scalars(item)
    elif isinstance(value, list | tuple):
        for item in value:
            yield from _iter_scalars(item)
    elif value is not None and not isinstance(value, bool):
        yield value
