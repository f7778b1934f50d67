"""Compare the CPU time of live runs of the bundled systems with that of another checkout.

    python -m bench.performance.live_recording OTHER_CHECKOUT [--repeats 5] [--case demos]

The other checkout needs its own .venv. The two versions take turns. The time is that of all
processes, and includes the checks, the recording and the report. The target is a ratio of at most
1.10 against commit 48862560, which recorded nothing.

At an unlimited rate, a slower version performs fewer operations in the same time. Those cases
therefore compare the CPU time per operation.
"""

from __future__ import annotations

import argparse
import json
import statistics
import sys
import tempfile
from pathlib import Path

from bench.performance.process_tree import measure_command

# Older versions know only this spelling of `rate: unlimited`.
UNLIMITED = {"rate": 0, "time_limit": "8s", "workload": "register"}
CASES: dict[str, dict[str, object] | None] = {
    "demos": None,
    "craq-unlimited": {"system": "craq", **UNLIMITED},
    "raft-unlimited": {"system": "raft", **UNLIMITED},
    "zookeeper-unlimited-stale": {
        **UNLIMITED,
        "system": "zookeeper",
        "workload": {"name": "register", "keys": 3, "readers": {"node": "n3", "threads": 3}},
        "nemesis": [{"fault": "partition", "targets": "n3", "at": "2s", "duration": "3s"}],
        "expect": {"linearizable": "invalid"},
    },
}


def measure_run(executable: Path, plan: dict[str, object] | None) -> float:
    """Return the CPU seconds of both demos if `plan` is None, or of 10,000 operations of `plan`."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        plans = ["demo-zookeeper", "demo-craq"]
        if plan:
            plans = ["bench.yaml"]
            (directory / "bench.yaml").write_text(json.dumps(plan))
        usage = measure_command([executable, "run", *plans, "--driver=live"], cwd=directory)
        if usage.exit_code:
            sys.exit(usage.output)
        if not plan:
            return usage.cpu_s
        result = json.loads((directory / "results/latest/results.json").read_text())
        return usage.cpu_s * 10_000 / int(result["ops"])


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
