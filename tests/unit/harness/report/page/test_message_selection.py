"""Tests for the selection of logged messages, and for damaged message logs."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec import json

from tests.support.builders.anomalies import AnomalyBuilder
from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import UserError
from weaklink.harness.recording import message_log
from weaklink.harness.recording.message_log import MESSAGES_FILE, MessageLogWriter, read_messages
from weaklink.harness.report.page.message_selection import select_messages
from weaklink.harness.report.swimlanes import index_calls


def write_message_log(
    directory: Path, *entries: tuple[int, str, str, dict[str, Any]], unreachable_node: str = ""
) -> None:
    """Write a log of `(time_ms, source, dest, body)` messages.

    Messages to `unreachable_node` are marked as lost.
    """
    log = MessageLogWriter(directory)
    for time_ms, source, dest, body in entries:
        line = json.encode({"src": source, "dest": dest, "body": body})
        log.write(time_ms * MS, (time_ms + 1) * MS, source, line, is_lost=dest == unreachable_node)
    log.close()


def test_only_messages_about_the_lost_value_are_selected(
    tmp_path: Path, builder: AnomalyBuilder
) -> None:
    write_message_log(
        tmp_path,
        (1, "c0", "n0", {"type": "broadcast", "message": 7, "msg_id": 1}),
        (3, "n0", "n1", {"type": "tell", "message": 7}),
        (4, "n0", "c0", {"type": "broadcast_ok", "in_reply_to": 1}),
        *((5 + i, "n2", "n0", {"type": "heartbeat", "term": 1}) for i in range(200)),
        (301, "c1", "n1", {"type": "read", "msg_id": 1}),
        unreachable_node="n1",
    )
    builder.add_op(0, "broadcast", 7, 0, 6 * MS)
    builder.add_op(1, "read", None, 300 * MS, 310 * MS, result=[])
    history = builder.build_history()
    calls = index_calls(history)
    selection = select_messages(partial(read_messages, tmp_path), list(calls.values()))
    types = [sent.message.body["type"] for sent in selection.messages]
    assert types == ["broadcast", "tell", "broadcast_ok", "read"]
    assert selection.caption.startswith("4 of 204 messages: ")
    assert [sent.lost for sent in selection.messages] == [None, 4 * MS, None, 302 * MS]


@pytest.mark.slow
def test_message_log_over_decompressed_size_limit_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(message_log, "MAX_TOTAL_BYTES", 1 << 20)
    write_message_log(tmp_path, *((i, "n0", "n1", {"type": "tell"}) for i in range(20_000)))
    assert (tmp_path / MESSAGES_FILE).stat().st_size < 1 << 18
    with pytest.raises(UserError, match=r"messages\.jsonl\.gz: more than 1 MB of messages"):
        list(read_messages(tmp_path))


def test_truncated_message_log_is_read_up_to_the_truncation(tmp_path: Path) -> None:
    write_message_log(tmp_path, *((i, "n0", "n1", {"type": str(i * i)}) for i in range(9_000)))
    file = tmp_path / MESSAGES_FILE
    file.write_bytes(file.read_bytes()[:-2_000])
    assert 0 < sum(1 for _ in read_messages(tmp_path)) < 9_000
    assert not list(read_messages(tmp_path / "nowhere"))
