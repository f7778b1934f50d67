"""Compare runs on a local engine with those on one that shares only its API.

    python -m apps.bench.performance.remote_engine [compose-shop|compose-etcd]...

This needs root, and the programs of the container tests. After a run that builds the images, each
example runs five times with and without its anomaly, on each engine in turn.
"""

from __future__ import annotations

import io
import os
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack, closing, redirect_stderr, redirect_stdout
from itertools import product
from pathlib import Path
from statistics import median

from apps.tests.support import container_engines as engines

SITUATIONS = (engines.DOCKER_GROUP, engines.REMOTE_SOCKET, engines.REMOTE_TCP)
ANOMALIES = {
    "compose-shop": ({"BUG": "lost"}, "every accepted order is charged"),
    "compose-etcd": ({"READ_MODE": "serializable"}, "linearizable"),
}
REPETITIONS = 5


def measure_example(name: str, sessions: list[engines.EngineSession]) -> None:
    """Print the number of right verdicts, and the median wall time, for each engine."""
    plans = {session: session.copy_example(name) for session in sessions}
    (variables, check) = ANOMALIES[name]
    runs = defaultdict[tuple[bool, str], list[tuple[bool, float]]](list)
    with redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()):
        for session, plan in plans.items():
            session.run_plan(plan, "--time-limit=1s")
        for seed, is_buggy, session in product(range(REPETITIONS), (False, True), sessions):
            start = time.monotonic()
            chosen = variables if is_buggy else {}
            run = session.run_plan(plans[session], f"--seed={seed}", **chosen)
            is_right = run.failed_checks == [check] if is_buggy else not run.exit_code
            runs[is_buggy, session.situation].append((is_right, time.monotonic() - start))
            if not is_right:
                print(session.situation, seed, chosen, run, file=sys.__stderr__)
    for (is_buggy, situation), results in runs.items():
        verdicts, times_s = zip(*results, strict=True)
        outcome = f"{sum(verdicts)} of {REPETITIONS} {'found' if is_buggy else 'passed'}"
        print(f"{name}, {situation}: {outcome}, {median(times_s):.1f} s", flush=True)
    print(f"load average: {os.getloadavg()[2]:.1f}")


def main() -> None:
    with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
        (directory := Path(name)).chmod(0o755)
        kinds = {situation: engines.ENGINE_KINDS[situation] for situation in SITUATIONS}
        started = {
            kind: stack.enter_context(engines.start_engine(kind, directory))
            for kind in set(kinds.values())
        }
        sessions = [
            stack.enter_context(
                closing(
                    engines.EngineSession(
                        started[kind], situation, directory / f"client-{situation}"
                    )
                )
            )
            for situation, kind in kinds.items()
        ]
        for example in sys.argv[1:] or ANOMALIES:
            measure_example(example, sessions)


if __name__ == "__main__":
    main()
