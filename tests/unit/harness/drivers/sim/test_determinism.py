"""The same seed gives the same run of any system under any faults, whatever PYTHONHASHSEED is."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest
from msgspec import json

from tests.support.paths import ROOT
from tests.support.seeds import Seeds

RUN_SCRIPT = """
import sys
from hashlib import sha256
from pathlib import Path

from msgspec import json

from weaklink.harness.build import build
from weaklink.harness.history.history import encode_jsonl_line
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.lookup import find_bundled_plan

def run_plan(name, seed, *settings):
    plan = load_plan(find_bundled_plan(name), [f"seed={seed}", *settings])
    test, ops = build.assemble_test(plan), []
    interpreter = Interpreter(test.generator, plan.concurrency, ops.append)
    result = test.driver.drive(test.driver_config, interpreter, lambda status: None)
    output = repr([result.node_states, result.metrics]).encode()
    output += b"".join(map(encode_jsonl_line, ops))
    return [len(ops), sha256(output).hexdigest()]

seed, short = int(sys.argv[1]), "time_limit=4s"
storms = ("raft-storm", "shard-storm", "zookeeper-guarantee")
runs = {name: run_plan(name, seed, short) for name in storms}
for number in (seed, seed + 1):
    runs[f"toy {number}"] = run_plan("toy-split-brain", number, short, "nemesis.0.at=1s")
print(json.encode(runs).decode())
"""


def run_in_subprocess(seed: int, hash_seed: int) -> dict[str, tuple[int, str]]:
    """Run several plans in a new Python process with the given PYTHONHASHSEED.

    Returns:
        The history length and a digest for each run. The digest covers the history, the final node
            states and the metrics, whose `trace_hash` covers all messages.
    """
    process = subprocess.run(
        [sys.executable, "-c", RUN_SCRIPT, str(seed)],
        env={**os.environ, "PYTHONHASHSEED": str(hash_seed), "PYTHONPATH": str(ROOT / "src")},
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    )
    return json.decode(process.stdout, type=dict[str, tuple[int, str]])


@pytest.mark.slow
def test_runs_depend_on_the_seed_but_not_on_the_hash_seed(seeds: Seeds) -> None:
    for seed in seeds([1]):
        first = run_in_subprocess(seed, hash_seed=1)
        assert min(op_count for op_count, _ in first.values()) > 200
        assert first == run_in_subprocess(seed, hash_seed=2)
        assert first[f"toy {seed}"] != first[f"toy {seed + 1}"]
