"""The workload `same-state` on real Redis servers."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = [pytest.mark.live, pytest.mark.real]
REWRITE = [["CONFIG", "SET", "aof-use-rdb-preamble", "no"], ["BGREWRITEAOF"]]
LIBRARY = "#!lua name=l{case}\nredis.register_function('f{case}', function() end)"


def command(text: str) -> dict[str, Any]:
    return {"f": "command", "value": text.split()}


def run_crash(
    requests: list[dict[str, Any]], tmp_path: Path, nodes: int = 1
) -> tuple[RunResult, History]:
    pytest.importorskip("rattler")
    system = {"name": "redis", "version": "8.8.0", "fsync": "always", "down_after": "60m"}
    plan = {
        "system": {**system, "sentinels": nodes - 1},
        "nodes": nodes,
        "workload": {"name": "same-state", "requests": requests},
        "nemesis": [{"episode": "crash", "fault": "kill", "targets": "n1", "duration": "100ms"}],
        "time_limit": "1ms",
    }
    histories: list[History] = []
    options = RunOptions(
        results_dir=tmp_path, on_checked=lambda history, results: histories.append(history)
    )
    return run_plan(load_plan(plan), options), histories[0]


def test_every_type_is_the_same_on_a_replica_and_after_a_rewrite(tmp_path: Path) -> None:
    requests = [
        command("SET short:{case} 1 PX 300"),
        command("SET long:{case} 1 EX 1000"),
        command("SADD set:{case} 3 a 1"),
        command("ZADD zset:{case} -0 a 3e300 b"),
        command("HSETEX hash:{case} EX 1000 FIELDS 1 a 1"),
        command("ARINSERT array:{case} a b"),
        command("MOVE array:{case} 3"),
        command("XADD stream:{case} * a 1"),
        command("XGROUP CREATE stream:{case} group 0"),
        command("XREADGROUP GROUP group reader STREAMS stream:{case} >"),
        {"f": "command", "value": ["FUNCTION", "LOAD", "REPLACE", LIBRARY]},
        {"f": "pipeline", "value": REWRITE},
        command("& BLMOVE queue:{case} done:{case} LEFT RIGHT 0"),
        command("RPUSH queue:{case} a b"),
    ]
    result, _ = run_crash(requests, tmp_path, nodes=2)
    assert result.exit_code == 0, result.summary


def test_loss_in_a_rewrite_is_shrunk(tmp_path: Path) -> None:
    causes = [command("XADD s:{case} IDMP p i * a 1"), command("XTRIM s:{case} MAXLEN 0")]
    rewrite = {"f": "pipeline", "value": REWRITE}
    requests = [command("INCR n:{case}"), *causes, rewrite, command("INCR n:{case}")]
    result, _ = run_crash(requests, tmp_path)
    (finding,) = result.results["same-state"].findings
    assert finding.identity == {"part": "stream: producer IDs", "request": "XTRIM"}
    assert [request["value"] for request in finding.details["requests"]] == [
        request["value"] for request in (*causes, rewrite)
    ]


def test_generated_commands_are_compared_and_reach_nothing_outside(tmp_path: Path) -> None:
    result, history = run_crash([], tmp_path)
    assert result.results["same-state"].data["across_episodes"] > 50
    grammars = next(call.result for call in history.calls if call.invoke.f == "list-commands")
    names = {grammar["name"] for grammar in grammars}
    assert {"SET", "HPERSIST", "XGROUP CREATE", "ARSET"} <= names
    assert names.isdisjoint({"MIGRATE", "REPLICAOF", "CONFIG SET", "EVAL", "FLUSHALL", "VADD"})
