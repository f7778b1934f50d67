"""The messages around the first error: which are drawn, what becomes of a damaged file."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec import json

from tests.support.builders.anomalies import Builder
from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import UserError
from weaklink.harness.report.plots import spacetime
from weaklink.harness.report.plots.swimlanes import index_calls
from weaklink.harness.store import message_log
from weaklink.harness.store.message_log import FILE, MessageLog, messages


def keep(folder: Path, *sent: tuple[int, str, str, dict[str, Any]], lost: str = "") -> None:
    """Messages, each sent at this ms by a node to another; those to `lost` never arrive."""
    log = MessageLog(folder)
    for at, source, to, body in sent:
        line = json.encode({"src": source, "dest": to, "body": body})
        log.write(at * MS, (at + 1) * MS, source, line, is_lost=to == lost)
    log.close()


def test_messages_about_the_lost_value_are_drawn_and_no_others(
    tmp_path: Path, builder: Builder
) -> None:
    keep(
        tmp_path,
        (1, "c0", "n0", {"type": "broadcast", "message": 7, "msg_id": 1}),
        (3, "n0", "n1", {"type": "tell", "message": 7}),
        (4, "n0", "c0", {"type": "broadcast_ok", "in_reply_to": 1}),
        *((5 + i, "n2", "n0", {"type": "heartbeat", "term": 1}) for i in range(200)),
        (301, "c1", "n1", {"type": "read", "msg_id": 1}),
        lost="n1",
    )
    added = builder.op(0, "broadcast", 7, 0, 6 * MS)
    read = builder.op(1, "read", None, 300 * MS, 310 * MS, result=[])
    history = builder.history()
    anomaly = builder.anomaly(history, [added, read], read, [], "7 is lost")
    calls = index_calls(history)
    chosen = spacetime.choose(partial(messages, tmp_path), list(calls.values()))
    types = [sent.message.body["type"] for sent in chosen.messages]
    assert types == ["broadcast", "tell", "broadcast_ok", "read"]
    assert chosen.words.startswith("4 of 204 messages: ")
    assert [sent.lost for sent in chosen.messages] == [None, 4 * MS, None, 302 * MS]

    path = tmp_path / "messages.svg"
    spacetime.draw(path, anomaly, calls, [])
    drawn = path.read_bytes()
    assert b"tell message 7 to n1" in drawn
    assert b"heartbeat" not in drawn
    spacetime.draw(path, anomaly, calls, [])
    assert path.read_bytes() == drawn


def test_file_that_unpacks_to_more_than_is_read_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(message_log, "MOST", 1 << 20)
    keep(tmp_path, *((i, "n0", "n1", {"type": "tell"}) for i in range(20_000)))
    assert (tmp_path / FILE).stat().st_size < 1 << 18
    with pytest.raises(UserError, match=r"messages\.jsonl\.gz: more than 1 MB of messages"):
        list(messages(tmp_path))


def test_file_that_was_cut_short_is_read_as_far_as_it_goes(tmp_path: Path) -> None:
    keep(tmp_path, *((i, "n0", "n1", {"type": str(i * i)}) for i in range(9_000)))
    file = tmp_path / FILE
    file.write_bytes(file.read_bytes()[:-2_000])
    assert 0 < sum(1 for _ in messages(tmp_path)) < 9_000
    assert not list(messages(tmp_path / "nowhere"))
