"""A controller to be killed: pauses a node of three, says so, then waits for a minute.

Arguments: the run's folder, the first port, and perhaps "fork": then a fork of the controller, as a
pool of processes makes them, lives on with all its files; or "--hosts" and a word, or addresses
with commas.
"""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path
from typing import Any

from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.nemesis import DropLinks, PauseNode
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.testing.scenario import InjectActions, RunOp, WaitFor, run_scenario


def pause_node_and_wait() -> Any:
    completion = yield RunOp("put", 1, node="n2")
    assert completion.type == "ok", completion
    outcomes = yield InjectActions((DropLinks("cut", (("n1", "n3"),)), PauseNode("n2")))
    assert all(outcome.applied for outcome in outcomes), outcomes
    fork_pid = os.fork() if sys.argv[3:] == ["fork"] else -1
    if fork_pid == 0:
        time.sleep(20)
        os._exit(0)
    sys.stdout.write(f"paused {fork_pid}\n")
    sys.stdout.flush()
    yield WaitFor(60 * SECOND)


if __name__ == "__main__":
    run_dir, port = Path(sys.argv[1]), int(sys.argv[2])
    try:
        host_args = sys.argv[4].split(",") if sys.argv[3:4] == ["--hosts"] else ["local"]
        hosts = tuple(host_args) if "ssh" in host_args[0] else host_args[0]
        run_scenario(
            LiveDriver(),
            pause_node_and_wait,
            directory=run_dir,
            options={"base_port": port},
            hosts=hosts,
        )
    except KeyboardInterrupt:
        sys.exit(130)
