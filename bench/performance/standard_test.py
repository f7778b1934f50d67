"""Measure the wall time of a passing standard test, and Weaklink's CPU time for each operation.

    python -m bench.performance.standard_test [--baseline OTHER_CHECKOUT] [--nodes 3] [SERVER ...]

The servers are those of bench/ordinary_bugs, without a defect. With a baseline, the two checkouts
take turns. `perf record` samples all processes of a run, so it needs Linux and `perf`. Everything
but the servers counts as Weaklink's time, including the commands that ask for a node's role.
"""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

import yaml
from msgspec import Struct

from bench.ordinary_bugs.building import build_server
from bench.ordinary_bugs.running import WEAKLINK
from bench.ordinary_bugs.servers import load_server

SERVERS = ("gostore", "nodestore", "ruststore")
PLAN = "plans/register.yaml"
SAMPLES_PER_SECOND = 249  # Not a divisor of the rate of any timer.
ROLE_PROGRAM = "role-command"  # A link to the server, so that its samples have another name.
CONTROLLER = "controller"
MIN_SHOWN_SHARE = 0.01


class Measurement(Struct, frozen=True):
    """One passing run. `cpu_s` is by program, and omits the servers."""

    wall_s: float
    operations: int
    cpu_s: dict[str, float]

    @property
    def ms_per_operation(self) -> float:
        """The CPU time of all of Weaklink's processes for each operation, in milliseconds."""
        return 1000 * sum(self.cpu_s.values()) / self.operations

    def describe(self) -> str:
        """Return the figures, and the share of each program."""
        total_s = sum(self.cpu_s.values())
        shares = ", ".join(
            f"{name} {self.cpu_s[name] / total_s:.0%}"
            for name in sorted(self.cpu_s, key=self.cpu_s.__getitem__, reverse=True)
            if self.cpu_s[name] >= MIN_SHOWN_SHARE * total_s
        )
        return (
            f"{self.wall_s:.1f} s, {self.operations:,} operations, {total_s:.1f} CPU s, "
            f"{self.ms_per_operation:.2f} ms each ({shares})"
        )


def count_own_samples(lines: Iterable[str], server: str) -> Counter[str]:
    """Count the samples "NAME PID" by program, except those of the program `server`.

    The first process is the controller. A server's process counts until it executes the server,
    whose threads may have other names.
    """
    counts = Counter[str]()
    controller_pid = ""
    server_pids = set()
    for line in lines:
        name, pid = line.strip().rsplit(maxsplit=1)
        controller_pid = controller_pid or pid
        if name == server:
            server_pids.add(pid)
        if pid not in server_pids:
            counts[CONTROLLER if pid == controller_pid else name] += 1
    return counts


def measure_run(weaklink: Path, directory: Path, settings: Sequence[str], seed: int) -> Measurement:
    """Test the server that was built in `directory`. Exit unless the test passes."""
    system = yaml.safe_load((directory / PLAN).read_text())["system"]
    arguments = ["run", PLAN, "--seed", str(seed), *(f"--set={setting}" for setting in settings)]
    if role_command := system["role"].get("command"):
        link = directory / ROLE_PROGRAM
        link.unlink(missing_ok=True)
        link.symlink_to(role_command[0])
        arguments += ["--set", f"system.role.command.0=./{ROLE_PROGRAM}"]

    with tempfile.TemporaryDirectory() as scratch:
        samples = f"{scratch}/perf.data"
        record = ["perf", "record", "-qNB", "-e", "cpu-clock", "-F", str(SAMPLES_PER_SECOND)]
        command = [*record, "-o", samples, str(weaklink), *arguments, "--results-dir", scratch]
        started = time.monotonic()
        run = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
        wall_s = time.monotonic() - started
        if run.returncode:
            sys.exit(f"{directory.name} did not pass with {weaklink}:\n{run.stdout}{run.stderr}")
        results = json.loads(next(Path(scratch).glob("*/*/results.json")).read_text())
        listing = ["perf", "script", "-i", samples, "-F", "comm,pid"]
        lines = subprocess.check_output(listing, text=True).splitlines()

    counts = count_own_samples(lines, Path(system["command"][0]).name)
    cpu_s = {name: count / SAMPLES_PER_SECOND for name, count in counts.items()}
    return Measurement(wall_s, results["ops"], cpu_s)


def compare(new: Sequence[Measurement], old: Sequence[Measurement]) -> str:
    """Return the medians of the ratios within pairs of runs."""
    pairs = list(zip(new, old, strict=True))
    wall = statistics.median(a.wall_s / b.wall_s for a, b in pairs)
    cpu = statistics.median(sum(a.cpu_s.values()) / sum(b.cpu_s.values()) for a, b in pairs)
    each = statistics.median(a.ms_per_operation / b.ms_per_operation for a, b in pairs)
    return f"wall time {wall:.2f}, CPU time {cpu:.2f}, CPU time for each operation {each:.2f}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("servers", nargs="*", default=SERVERS)
    parser.add_argument("--baseline", type=Path, help="another checkout, with its own .venv")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--repeats", type=int, default=1)
    parser.add_argument("--disk-backend", default="auto")
    args = parser.parse_args()
    settings = [f"nodes={args.nodes}", f"driver_options.disk_backend={args.disk_backend}"]
    versions = {"new": WEAKLINK}
    if args.baseline:
        versions = {"old": args.baseline.absolute() / ".venv/bin/weaklink", **versions}

    for server in args.servers:
        runs: dict[str, list[Measurement]] = {version: [] for version in versions}
        with tempfile.TemporaryDirectory() as scratch:
            directory = build_server(load_server(server), None, Path(scratch))
            for seed in range(1, args.repeats + 1):
                for version, weaklink in versions.items():
                    measurement = measure_run(weaklink, directory, settings, seed)
                    runs[version].append(measurement)
                    print(f"{server}, {version}: {measurement.describe()}", flush=True)
        if args.baseline:
            print(f"{server}, new / old: {compare(runs['new'], runs['old'])}", flush=True)


if __name__ == "__main__":
    main()
