"""Load the logs and messages that a run's page shows, and say which of them are missing."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from msgspec import Struct

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.formatting import format_unquoted
from weaklink.harness.history.history import Call
from weaklink.harness.recording.message_log import MESSAGES_FILE, LoggedMessage, read_messages
from weaklink.harness.recording.recording import (
    RECORDING_FILE,
    MessageOutcome,
    MessageRecord,
    Recording,
    load_recording,
)
from weaklink.harness.report.page.message_selection import (
    ENVELOPE_FIELDS,
    is_client,
    select_messages,
)
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.results.node_logs import (
    LogLine,
    is_log_truncated,
    list_nodes_with_logs,
    read_node_log,
)

MAX_OPS_WITH_MESSAGES = 12  # Of a proof.


class NodeRecords(Struct, frozen=True):
    """The log of each node, the recording, and sentences about what is missing from them."""

    logs: Mapping[str, Sequence[LogLine]] = {}
    recording: Recording = Recording()
    notes: Sequence[str] = ()


def load_node_records(
    run_dir: Path, calls: Mapping[int, Call], first_proof: ProofView | None
) -> NodeRecords:
    """Read a run's logs and recording. A missing or damaged file becomes a note.

    Args:
        run_dir: The run directory.
        calls: The run's client operations, by invocation index.
        first_proof: Selects the messages of programs that use Maelstrom's protocol.
    """
    recording = _read_recording(run_dir, first_proof)
    notes = list(recording.notes)
    logged_nodes = list_nodes_with_logs(run_dir)
    if not logged_nodes:
        return NodeRecords({}, recording, [*notes, "This run has no logs."])
    logs = {}
    servers = {call.served_by for call in calls.values()} - {""}
    for node in sorted({*logged_nodes, *recording.nodes, *servers}):
        if node not in logged_nodes:
            notes.append(f"The log of {node} is missing.")
            continue
        try:
            logs[node] = read_node_log(run_dir, node)
            if is_log_truncated(run_dir, node):
                notes.append(f"The log of {node} is truncated.")
        except UserError:
            notes.append(f"The log of {node} cannot be read.")
    return NodeRecords(logs, recording, notes)


def _read_recording(run_dir: Path, view: ProofView | None) -> Recording:
    file_name = MESSAGES_FILE if (run_dir / MESSAGES_FILE).exists() else RECORDING_FILE
    try:
        if file_name == MESSAGES_FILE:
            return _convert_message_log(run_dir, view)
        if recording := load_recording(run_dir):
            return recording
    except UserError:
        return Recording(notes=(f"No messages are shown: {file_name} is truncated or damaged.",))
    return Recording(notes=("This run has no recording of messages and states.",))


def _convert_message_log(run_dir: Path, view: ProofView | None) -> Recording:
    if view is None or not view.calls:
        return Recording(notes=(f"The messages are in {MESSAGES_FILE}.",))
    counterexample = list(view.select_calls(MAX_OPS_WITH_MESSAGES).values())
    selection = select_messages(partial(read_messages, run_dir), counterexample, view.anomaly.key)
    names = {name for logged in selection.messages for name in (logged.by, logged.message.dest)}
    return Recording(
        nodes=tuple(sorted(name for name in names if not is_client(name))),
        messages=tuple(map(_convert_message, selection.messages)),
        notes=(f"For the first anomaly, this page has {selection.caption}.",),
    )


def _convert_message(logged: LoggedMessage) -> MessageRecord:
    body = logged.message.body
    fields = (
        f"{name}={format_unquoted(value, 60)}"
        for name, value in body.items()
        if name not in ENVELOPE_FIELDS
    )
    return MessageRecord(
        source=_get_lane(logged.by),
        target=_get_lane(logged.message.dest),
        type=format_unquoted(body.get("type")),
        text=sanitize_line(", ".join(fields)),
        sent=logged.sent,
        outcome=MessageOutcome.DROPPED if logged.received is None else MessageOutcome.DELIVERED,
        received=logged.received,
    )


def _get_lane(name: str) -> str:
    return f"process {name[1:]}" if is_client(name) else name
