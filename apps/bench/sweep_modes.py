"""Check that a live sweep finds the same from checkpoints as with `--isolated`.

    python -m apps.bench.sweep_modes PLAN [SWEEP OPTIONS] [-- COMMAND]

The plan is swept in both modes without its properties. The exit code is 1 if a request has an
outcome in only one of them.
"""

from __future__ import annotations

import json
import sys
import tempfile
from collections import Counter
from pathlib import Path

from bench.performance.process_tree import measure_command

TIMEOUT_S = 7200


def sweep(*arguments: str) -> set[tuple[str, str]]:
    """Print the cost of a sweep, and return the request and the outcome of each difference."""
    weaklink = str(Path(sys.executable).with_name("weaklink"))
    with tempfile.TemporaryDirectory() as results:
        options = [f"--results-dir={results}", "--driver=live", "--set=properties=[]"]
        command = [weaklink, "sweep", *options, *arguments]
        usage = measure_command(command, timeout_s=TIMEOUT_S)
        (state,) = Path(results).glob("sweeps/*/sweep.json")
        cases = json.loads(state.read_text())["results"].values()
    found = {
        (difference["request"], difference["outcome"])
        for case in cases
        for difference in case.get("differences", ())
    }
    statuses = dict(Counter(case["status"] for case in cases))
    print(*arguments, f"{usage.cpu_s:.0f} CPU s", statuses, sorted(found), flush=True)
    return found


if __name__ == "__main__":
    sys.exit(sweep("--isolated", *sys.argv[1:]) != sweep(*sys.argv[1:]))
