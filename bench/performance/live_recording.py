"""Compare the CPU time of live runs of the bundled systems with that of another checkout.

    python -m bench.performance.live_recording OTHER_CHECKOUT [--repeats 5] [--case demos]

The other checkout needs its own .venv. The two versions take turns. The time is that of all
processes, and includes the checks, the recording and the report. The target is a ratio of at most
1.10 against commit 48862560, which recorded nothing.

The cases at an unlimited rate end after a fixed number of operations, so that both versions do the
same work however busy the machine is.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
import tempfile
from pathlib import Path

from bench.performance.process_tree import measure_command

WORKLOAD_MODULE = """
from msgspec.structs import replace
from weaklink import plugin
from weaklink.harness.generator.transforms import limit
from weaklink.workloads.register import RegisterOptions, build_register_workload

@plugin
def build(*, nodes, rng):
    workload = build_register_workload(RegisterOptions(keys=3), nodes=nodes, rng=rng)
    return replace(workload, generator=limit(20_000, workload.generator))
"""
# Older versions know only this spelling of `rate: unlimited`.
UNLIMITED = {"rate": "unlimited", "time_limit": "5m", "workload": "counted_workload:build"}
CASES: dict[str, dict[str, object] | None] = {
    "demos": None,
    "craq-unlimited": {"system": "craq", **UNLIMITED},
    "raft-unlimited": {"system": "raft", **UNLIMITED},
    # Its stale reads make the run build a recording.
    "craq-unlimited-stale": {
        "system": {"name": "craq", "read_mode": "eventual"},
        "expect": {"linearizable": "invalid"},
        **UNLIMITED,
    },
}


def measure_run(executable: Path, plan: dict[str, object] | None) -> float:
    """Return the CPU seconds of a run of `plan`, or of both demos if it is None."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        plans = ["demo-zookeeper", "demo-craq"]
        if plan:
            plans = ["bench.yaml"]
            (directory / "bench.yaml").write_text(json.dumps(plan))
            (directory / "counted_workload.py").write_text(WORKLOAD_MODULE)
        usage = measure_command(
            [executable, "run", *plans, "--driver=live"],
            cwd=directory,
            env={**os.environ, "PYTHONPATH": name},
        )
        if usage.exit_code:
            sys.exit(usage.output)
        return usage.cpu_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("other_checkout", type=Path)
    parser.add_argument("--repeats", type=int, default=5)
    parser.add_argument("--case", action="append", choices=CASES)
    args = parser.parse_args()
    old = args.other_checkout.absolute() / ".venv/bin/weaklink"
    new = Path(sys.executable).with_name("weaklink")
    for case in args.case or CASES:
        ratios = []
        for repeat in range(args.repeats):
            order = (new, old) if repeat % 2 else (old, new)
            costs = {executable: measure_run(executable, CASES[case]) for executable in order}
            ratios.append(costs[new] / costs[old])
            print(f"  {case}: old {costs[old]:.2f} s, new {costs[new]:.2f} s", flush=True)
        print(f"{case}: median ratio {statistics.median(ratios):.3f}", flush=True)


if __name__ == "__main__":
    main()
