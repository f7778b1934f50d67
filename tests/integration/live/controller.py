"""A controller for tests to kill. It pauses one of three nodes, prints "paused", and waits.

The arguments are the run directory and the base port, optionally followed by one of:

- `fork`: leave a forked child that holds the controller's files open, like a pool worker.
- `--hosts HOSTS`: a kind of host, or comma-separated SSH addresses. If `delay` follows, a link is
  delayed instead of cut.
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path
from typing import Any

from tests.support.conformance.scenario import InjectActions, RunOp, WaitFor, run_scenario
from weaklink.harness.base.durations import SECOND
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.nemesis.actions import DropLinks, PauseNode, ShapeLinks

HAS_DELAY = sys.argv[5:] == ["delay"]


def pause_node_and_wait() -> Any:
    completion = yield RunOp("put", 1, node="n2")
    assert completion.type == "ok", completion
    delay = ShapeLinks("slow", (("n1", "n2"),), delay=SECOND)
    partition = DropLinks("cut", (("n1", "n3"),))
    outcomes = yield InjectActions((delay if HAS_DELAY else partition, PauseNode("n2")))
    assert all(outcome.applied for outcome in outcomes), outcomes
    fork_pid = os.fork() if sys.argv[3:] == ["fork"] else -1
    if fork_pid == 0:
        time.sleep(20)
        os._exit(0)
    sys.stdout.write(f"paused {fork_pid}\n")
    sys.stdout.flush()
    yield WaitFor(60 * SECOND)


if __name__ == "__main__":
    run_dir = Path(sys.argv[1])
    port = int(sys.argv[2])
    try:
        host_args = sys.argv[4].split(",") if sys.argv[3:4] == ["--hosts"] else ["local"]
        hosts = tuple(host_args) if "ssh" in host_args[0] else host_args[0]
        run_scenario(
            LiveDriver(),
            pause_node_and_wait,
            directory=run_dir,
            options={"base_port": port, "network_backend": "nft" if HAS_DELAY else "auto"},
            hosts=hosts,
        )
    except KeyboardInterrupt:
        sys.exit(130)
