"""A live test with more data than fits in one frame."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.conformance.scenario import InjectActions, RunOp, WaitFor, run_scenario
from weaklink.harness.base.durations import MS
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.live.links.connections import MAX_FRAME_BYTES
from weaklink.nemesis.actions import KillNode, StartNode

VALUE_SIZE = 900_000
WRITE_COUNT = MAX_FRAME_BYTES // VALUE_SIZE + 5


def catch_up_scenario() -> Any:
    yield WaitFor(500 * MS)
    assert (yield RunOp("create", ["/big", ""])).type == "ok"
    yield InjectActions((KillNode("n3"),))
    for number in range(WRITE_COUNT):
        write = yield RunOp("setData", ["/big", f"{number:05d}" + "x" * VALUE_SIZE, -1])
        assert write.type == "ok", write.error
    yield InjectActions((StartNode("n3"),))
    for _ in range(20):
        yield WaitFor(500 * MS)
        yield RunOp("sync", None, node="n3")
        read = yield RunOp("getData", "/big", node="n3")
        if read.type == "ok" and read.value[0].startswith(f"{WRITE_COUNT - 1:05d}"):
            return
    pytest.fail("n3 did not catch up")


@pytest.mark.live
@pytest.mark.real
def test_server_catches_up_on_backlog_larger_than_max_frame(tmp_path: Path) -> None:
    options = {"timeout": "3s"}
    run_scenario(
        LiveDriver(),
        catch_up_scenario,
        system="zookeeper",
        directory=tmp_path,
        system_options=options,
    )
