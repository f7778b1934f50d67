"""Measure the default sweep of published applications, one at a time. See README.md."""

from __future__ import annotations

import argparse
import json
import math
import os
import shlex
import shutil
import signal
import sys
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import msgspec

from apps.bench.published.containers import load_application_image, open_engine
from apps.bench.published.measurement import (
    CgroupUnavailableError,
    CommandMeasurement,
    enter_new_cgroup,
    measure_command,
)
from apps.tests.support.container_engines import DOCKER, ENGINE_KINDS, EngineUnavailableError
from tests.support.paths import ROOT

APPLICATIONS = sorted(plan.stem for plan in Path(__file__).parent.glob("*.yaml"))
COMPOSE_SUFFIX = "-compose"
TABLE_HEADER = """\
| Application | CPU | Wall | First finding | Findings | Cases | Exit code |
|---|---|---|---|---|---|---|"""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m apps.bench.published", description=__doc__)
    parser.add_argument(
        "applications", nargs="*", default=APPLICATIONS, help=f"default: {' '.join(APPLICATIONS)}"
    )
    parser.add_argument(
        "--weaklink",
        type=os.path.abspath,
        default=str(Path(sys.executable).with_name("weaklink")),
        help="the program to measure, such as another checkout's .venv/bin/weaklink",
    )
    parser.add_argument(
        "--cpu-limit", type=float, default=math.inf, help="stop a sweep after so many CPU seconds"
    )
    parser.add_argument(
        "--engine",
        choices=ENGINE_KINDS,
        help="the engine and the user, as in apps/tests/support/container_engines.py; "
        "default: docker for Compose projects",
    )
    parser.add_argument(
        "--options", type=shlex.split, default=[], help="for the sweep, as in --options='--jobs 1'"
    )
    parser.add_argument(
        "--output",
        type=Path,
        default=ROOT / "results/published" / time.strftime("%Y%m%d-%H%M%S"),
        help="the directory for the measurements",
    )
    arguments = parser.parse_args()
    if "PUBLISHED" not in os.environ:
        parser.error("set PUBLISHED to the directory into which install.sh has installed")
    for name in arguments.applications:
        if name not in APPLICATIONS:
            parser.error(f"there is no application {name}; choose from {', '.join(APPLICATIONS)}")
        if not locate_installation(name).is_dir():
            parser.error(f"{locate_installation(name)} is missing; run install.sh")
        if (arguments.output / name).exists():
            parser.error(f"{arguments.output / name} already exists")
    return arguments


def locate_installation(name: str) -> Path:
    return Path(os.environ["PUBLISHED"], name.removesuffix(COMPOSE_SUFFIX))


def measure_sweep(name: str, arguments: argparse.Namespace, directory: Path) -> CommandMeasurement:
    """Sweep an application, and leave output.log and results/ in `directory`."""
    command = ["env", f"--chdir={ROOT}", arguments.weaklink, "sweep"]
    environment = dict(os.environ)
    results = directory / "results"
    installation = locate_installation(name)
    with ExitStack() as stack:
        cgroups = [stack.enter_context(enter_new_cgroup())]
        if arguments.engine or name.endswith(COMPOSE_SUFFIX):
            engine = open_engine(arguments.engine or DOCKER, installation.parent)
            session, container_cgroups = stack.enter_context(engine)
            if name.endswith(COMPOSE_SUFFIX):
                load_application_image(session, installation)
            cgroups += container_cgroups
            command = session.command_prefix + command
            environment |= session.environment
            stack.callback(shutil.move, session.directory, results)
            results = session.directory  # The session's user can write here.
        command += [
            f"apps/bench/published/{name}.yaml",
            f"--results-dir={results}",
            *arguments.options,
        ]
        with (directory / "output.log").open("w") as log:
            return measure_command(command, environment, cgroups, log, arguments.cpu_limit)


def read_verdicts(results: Path) -> dict[str, Any]:
    """Return the ranked findings and each case's status. Any version may have written them."""
    path = next(results.rglob("sweep.json"), None)
    state = json.loads(path.read_text()) if path else {}
    findings = [
        {"rank": rank} | {key: finding[key] for key in ("request", "summary", "cases")}
        for rank, finding in enumerate(state.get("findings", []), 1)
    ]
    statuses = {key: case["status"] for key, case in state.get("results", {}).items()}
    return {"findings": findings, "cases": statuses, "gaps": state.get("gaps", [])}


def format_row(name: str, measured: CommandMeasurement, verdicts: dict[str, Any]) -> str:
    statuses = Counter(verdicts["cases"].values())
    cells = [
        name,
        f"{measured.total.cpu_s:.0f} s",
        f"{measured.total.wall_s:.0f} s",
        f"{measured.first_finding.wall_s:.0f} s" if measured.first_finding else "none",
        str(len(verdicts["findings"])),
        ", ".join(f"{count} {status}" for status, count in statuses.most_common()) or "none",
        "stopped" if measured.is_stopped else str(measured.exit_code),
    ]
    return f"| {' | '.join(cells)} |"


def main() -> None:
    arguments = parse_arguments()
    # A background job ignores SIGINT, and the sweep would inherit that.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    print(f"Writing to {arguments.output}\n\n{TABLE_HEADER}", flush=True)
    for name in arguments.applications:
        directory = arguments.output.absolute() / name
        directory.mkdir(parents=True)
        try:
            measured = measure_sweep(name, arguments, directory)
        except (CgroupUnavailableError, EngineUnavailableError) as error:
            sys.exit(f"cannot measure {name}: {error}")
        verdicts = read_verdicts(directory / "results")
        record = {"arguments": sys.argv[1:], **msgspec.to_builtins(measured), **verdicts}
        (directory / "measurement.json").write_text(json.dumps(record, indent=2))
        print(format_row(name, measured, verdicts), flush=True)


if __name__ == "__main__":
    main()
