"""A restore may undo the operations since its backup, and no others."""

from __future__ import annotations

import pytest

from weaklink.apps.services.properties.operations import OperationLog, select_field
from weaklink.harness.history.op import NEMESIS, Op


@pytest.mark.parametrize(("state", "undone"), [("installed", [1, 2, 3]), ("skipped", [])])
def test_restore_reopens_operations(state: str, undone: list[int]) -> None:
    steps = [("backup", state), ("restore", "healed"), ("restore", "skipped")]
    events = [(f, value) for f, result in steps for value in ({}, {"state": result})]
    log = OperationLog()
    for number, (f, value) in enumerate(events):
        for event in ("invoke", "ok"):
            log.add(
                Op(index=0, time=2 * number, process=0, type=event, f="save", value={"id": number})
            )
        log.add(Op(index=0, time=2 * number + 1, process=NEMESIS, type="info", f=f, value=value))
    assert select_field(log.classify("save", 100, 101).open, "id") == undone
