"""Measure how long the tutorial's sweep takes to print its double charge.

    python -m bench.performance.first_finding

The sweep is then interrupted. For a comparison with commit 86563fc6, which cannot run a test
command, sweep checkout/baseline.yaml with that version, `--driver live` and `--jobs 1`.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

from bench.performance.process_tree import DescendantCpuCounter

EXAMPLE = Path(__file__).parents[2] / "docs/examples/checkout"


def main() -> None:
    with tempfile.TemporaryDirectory() as results, closing(DescendantCpuCounter()) as counter:
        command = ["weaklink", "sweep", "shop.yaml", "--fail-fast", f"--results-dir={results}"]
        start = time.monotonic()
        with subprocess.Popen(
            [*command, *sys.argv[1:], "--", "pytest", "test_checkout.py"],
            cwd=EXAMPLE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as sweep:
            assert sweep.stdout is not None
            for line in sweep.stdout:
                wall_s, cpu_s = time.monotonic() - start, counter.read_seconds()
                print(f"{wall_s:.0f} s, {cpu_s:.0f} CPU s: {line}", end="", flush=True)
                if "DOUBLED" in line:
                    print(f"load average: {os.getloadavg()[0]:.1f}")
                    sweep.send_signal(signal.SIGINT)
                    sweep.communicate()
                    return
    sys.exit("the sweep did not report the double charge")


if __name__ == "__main__":
    main()
