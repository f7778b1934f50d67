"""Compare the CPU time of a repeated run in containers with that of the same services run natively.

    python -m apps.bench.performance.containers [--runs 3]

It needs root, and starts a private Docker engine as the tests do. The times include the
controller, the engine and all services. The cost of a repeated run is the
difference between a campaign of two runs and a longer one, divided by the number of further runs.
"""

from __future__ import annotations

import argparse
import os
import tempfile
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import psutil
import yaml

from apps.tests.support.container_engines import DOCKER, EngineSession, start_engine

SHOP = {
    "environment": {"DATABASE_URL": "{db}", "REDIS_URL": "{queue}"},
    "depends_on": ["tables", "queue"],
    "restart": "always",
}
NATIVE_SHOP = {
    "db": "postgres",
    "queue": {"redis": {"settings": {"appendonly": "yes"}}},
    "tables": {
        "command": ["python", "../shop.py", "tables"],
        "environment": SHOP["environment"],
        "oneshot": True,
        "depends_on": "db",
    },
    "api": {
        **SHOP,
        "command": ["python", "../shop.py", "serve", "{client}"],
        "healthcheck": {"get": "/health"},
    },
    "worker": {**SHOP, "command": ["python", "../shop.py", "work", "{node}"], "replicas": 2},
}
NATIVE_SYSTEMS: dict[str, Any] = {
    "compose-shop": {"services": NATIVE_SHOP},
    "compose-etcd": {"services": {"etcd": {"etcd": {}, "replicas": 3}}},
}


def read_cpu_seconds() -> float:
    """Return the CPU time of all descendants, running or exited. Orphans are included."""
    total = sum(os.times()[2:4])
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            total += sum(process.cpu_times()[:4])
    return total


def measure_campaign(engine: EngineSession, plan: Path, runs: int) -> float:
    """Return the CPU seconds of `runs` runs of a plan in one process."""
    started = read_cpu_seconds()
    command = ("weaklink", "run", plan.name, f"--test-count={runs}", "--quiet")
    process = engine.start(*command, cwd=plan.parent)
    output = process.communicate()
    if process.returncode:
        raise SystemExit("".join(output))
    return read_cpu_seconds() - started


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=3, help="the number of repeated runs")
    runs = parser.parse_args().runs
    with (
        tempfile.TemporaryDirectory() as directory,
        start_engine(DOCKER, Path(directory)) as docker,
        closing(EngineSession(docker, DOCKER, Path(directory, "session"))) as engine,
    ):
        for example, system in NATIVE_SYSTEMS.items():
            containers = engine.copy_example(example)
            native = containers.with_name("native.yaml")
            plan = yaml.safe_load(containers.read_text()) | {"system": system, "driver": "live"}
            native.write_text(yaml.safe_dump(plan, sort_keys=False))
            repeated = {}
            measure_campaign(engine, containers, 1)  # Builds the images.
            measure_campaign(engine, native, 1)  # Fills the caches.
            for path in (native, containers):
                short, long = (measure_campaign(engine, path, n) for n in (2, 2 + runs))
                repeated[path] = (long - short) / runs
            print(
                f"{example}: {repeated[containers]:.2f} s in containers, {repeated[native]:.2f} s "
                f"natively, ratio {repeated[containers] / repeated[native]:.2f}",
                flush=True,
            )


if __name__ == "__main__":
    main()
