"""Measure checker benchmark cases in child processes with a timeout, and startup times."""

from __future__ import annotations

import json
import os
import resource
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from functools import cache, partial
from pathlib import Path
from statistics import median
from typing import TypeVar

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from bench.performance.checking.cases import ETCD_MODEL, CheckerBenchmarkCase
from tests.support.generators.etcd_reports import write_large_report
from tests.support.generators.registers import STALE_READ, Shape, generate_register_history
from weaklink import MODELS, check
from weaklink.checker.base import jit
from weaklink.harness.contracts.checker import CheckResult, Verdict
from weaklink.harness.history.history import History, dump_jsonl
from weaklink.harness.history.op import Op
from weaklink.harness.store.history_loader import load

CHECK_TIMEOUT_S = 60  # The child process is killed after four times this.
MEMORY_LIMIT = 1 << 30
# Repeat a check up to TARGET_RUNS times within RUN_BUDGET_MS. Very short checks repeat further, up
# to MAX_RUNS times or MIN_TOTAL_MS, so that the interpreter and the CPU can warm up.
RUN_BUDGET_MS = 1000.0
TARGET_RUNS = 9
MIN_TOTAL_MS, MAX_RUNS = 50.0, 200

T = TypeVar("T")


class CheckerMeasurement(Struct, frozen=True):
    """The measured cost of one benchmark case.

    Attributes:
        verdict: The checker's verdict, or "none" if the process failed.
        message: The checker's message, or the reason for the failure.
        algorithm: The algorithms that were used, separated by commas.
        check_ms: The median CPU time from the parsed history to the verdict.
        read_ms: The median CPU time to read the file.
        runs: The number of runs behind the medians.
        peak_mb: The peak memory up to the verdict.
        explain_s: The additional time to find a counterexample, if that was measured.
        plot_s: The time to plot the counterexample, if that was measured.
        explain_mb: The peak memory including the counterexample and its plot.
        counterexample_ops: The number of operations in the counterexample.
    """

    verdict: str
    message: str | None = None
    algorithm: str = ""
    check_ms: float = 0.0
    read_ms: float = 0.0
    runs: int = 0
    peak_mb: int = 0
    explain_s: float | None = None
    plot_s: float | None = None
    explain_mb: int = 0
    counterexample_ops: int = 0


@cache
def load_kernels() -> None:
    """Force JIT compilation, and load the register kernels before any case is measured.

    Forked children inherit the compiled kernels, so measurements exclude compilation.
    """
    jit.COMPILE_MODE = "always"
    for shape in WARMUP_SHAPES:
        check(generate_register_history(shape).to_history(), MODELS["cas-register"]())


def measure_case(case: CheckerBenchmarkCase, explain: bool = True) -> CheckerMeasurement:
    """Measure one case in a child process, generating its history first if necessary."""
    with tempfile.TemporaryDirectory() as tmp:
        directory = Path(tmp)
        if case.model == ETCD_MODEL:
            _run_in_fork(lambda: write_large_report(directory, 1_000_000), 10 * CHECK_TIMEOUT_S)
            return _measure_in_new_process(directory, case.model)
        load_kernels()
        path = Path(case.paths[0]) if case.paths else _generate_history_file(case, directory)
        if case.in_new_process:
            return _measure_in_new_process(path, case.model)
        output_path = directory / "measured"
        elapsed_s = _run_in_fork(
            lambda: _measure_in_child(path, case.model, output_path, explain), 4 * CHECK_TIMEOUT_S
        )
        if not output_path.is_file():
            return CheckerMeasurement(
                "none", f"the process ended without a result after {elapsed_s:.0f} s"
            )
        return msgspec.json.decode(
            output_path.read_bytes().splitlines()[-1], type=CheckerMeasurement
        )


def _generate_history_file(case: CheckerBenchmarkCase, directory: Path) -> Path:
    """Write the case's generated history to a file in `directory`, and return its path."""
    shape = case.shape
    assert shape is not None
    path = directory / "history.jsonl"
    write = partial(_write_foreign_jsonl, case.json_style) if case.json_style else dump_jsonl
    _run_in_fork(
        lambda: write(generate_register_history(shape).to_ops(), path), 10 * CHECK_TIMEOUT_S
    )
    return path


def _write_foreign_jsonl(json_style: str, ops: Iterable[Op], path: Path) -> None:
    """Write a history with the standard `json` module, in one of the `JSON_STYLES`."""
    with path.open("w") as file:
        for op in ops:
            record = msgspec.to_builtins(op)
            if json_style == "more keys":
                record |= {"host": f"n{op.process}", "seconds": op.time / 1e9}
            if json_style == "no times":
                del record["index"], record["time"]
            file.write(json.dumps(record, sort_keys=json_style == "sorted keys") + "\n")


def _run_in_fork(fn: Callable[[], object], timeout_s: float) -> float:
    """Call `fn` in a forked child to isolate its memory use, and return the elapsed seconds.

    The child is killed after `timeout_s`.
    """
    start = time.monotonic()
    pid = os.fork()
    if pid == 0:
        try:
            fn()
        finally:
            sys.stderr.flush()
            os._exit(0)
    while time.monotonic() - start < timeout_s:
        if os.waitpid(pid, os.WNOHANG)[0]:
            return time.monotonic() - start
        time.sleep(0.002)
    os.kill(pid, signal.SIGKILL)
    os.waitpid(pid, 0)
    return time.monotonic() - start


def _measure_in_child(path: Path, model: str, output_path: Path, explain: bool) -> None:
    """Measure a check, and write the result to `output_path` as a JSON line.

    With `explain`, an invalid history gets a second line that includes the counterexample's cost.
    """
    check_times: list[float] = []
    read_times: list[float] = []
    result = CheckResult(Verdict.VALID)
    while _needs_more_runs(check_times):
        history, read_ms = _call_timed(lambda: load(path))
        result, check_ms = _call_timed(lambda h=history: _check(h, model, explain=False))  # type: ignore[misc]
        check_times.append(check_ms)
        read_times.append(read_ms)
    if len(check_times) > 1:  # Discard the warm-up run.
        del check_times[0], read_times[0]
    measurement = CheckerMeasurement(
        result.verdict,
        result.message,
        ", ".join(result.data.get("algorithms", ())),
        median(check_times),
        median(read_times),
        len(check_times),
        _peak_mb(),
    )
    output_path.write_bytes(msgspec.json.encode(measurement) + b"\n")
    if explain and result.verdict == Verdict.INVALID:
        line = msgspec.json.encode(
            _measure_explanation(measurement, load(path), model, output_path.parent)
        )
        output_path.write_bytes(output_path.read_bytes() + line + b"\n")


def _needs_more_runs(check_times: list[float]) -> bool:
    """Return whether to repeat a check, given the times in ms of its runs so far."""
    if len(check_times) < 2:
        return not check_times or check_times[0] < 10_000
    total_ms = sum(check_times[1:])
    max_runs, budget_ms = (
        (TARGET_RUNS, RUN_BUDGET_MS) if len(check_times) < TARGET_RUNS else (MAX_RUNS, MIN_TOTAL_MS)
    )
    return len(check_times) < max_runs and total_ms < budget_ms


def _call_timed(fn: Callable[[], T]) -> tuple[T, float]:
    """Call `fn`, and return its result and its CPU time in milliseconds."""
    start = time.process_time()
    result = fn()
    return result, (time.process_time() - start) * 1000


def _check(history: History, model: str, *, explain: bool) -> CheckResult:
    return check(
        history,
        MODELS[model](),
        time_limit=CHECK_TIMEOUT_S,
        memory_limit=MEMORY_LIMIT,
        explain=explain,
    )


def _measure_explanation(
    measurement: CheckerMeasurement, history: History, model: str, directory: Path
) -> CheckerMeasurement:
    """Return `measurement` with the cost of finding and plotting a counterexample added."""
    from weaklink.harness.analysis.fault_intervals import find_fault_intervals
    from weaklink.harness.report.plots.anomaly import plot_anomaly

    result, total_ms = _call_timed(lambda: _check(history, model, explain=True))
    anomaly = result.anomalies[0]
    calls = {call.invoke.index: call for call in history.calls}
    _, plot_ms = _call_timed(
        lambda: plot_anomaly(
            directory / "x.svg",
            anomaly,
            calls,
            find_fault_intervals(history),
            title="bench",
            png=False,
        )
    )
    return replace(
        measurement,
        explain_s=max(0.0, total_ms - measurement.check_ms) / 1000,
        plot_s=plot_ms / 1000,
        explain_mb=_peak_mb(),
        counterexample_ops=len(anomaly.counterexample),
    )


def _peak_mb() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10


CHECK_FILE_SCRIPT = """
import json, resource, sys, time
begun = time.process_time()
from weaklink import MODELS, check
imported = time.process_time()
result = check(sys.argv[1], sys.argv[2], time_limit=60, memory_limit=1 << 30, explain=False)
done = time.process_time()
print(json.dumps([
    result.verdict, result.message, sorted(result.data.get("algorithms", ())),
    (done - imported) * 1000, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10,
]))
"""

CHECK_ETCD_REPORT_SCRIPT = """
import json, pathlib, resource, sys, time
from weaklink.checker.etcd.checker import check_report
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.harness.history.formats.etcd_report import open_report
with open_report(pathlib.Path(sys.argv[1])) as report:
    result = check_report(report, UnlimitedBudget())
print(json.dumps([
    result.verdict, result.message, ["replay by revision"],
    time.process_time() * 1000, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10,
]))
"""


def _measure_in_new_process(path: Path, model: str) -> CheckerMeasurement:
    """Measure a check in a new Python process. `read_ms` holds the time from file to verdict."""
    argv = [
        sys.executable,
        "-c",
        CHECK_ETCD_REPORT_SCRIPT if model == ETCD_MODEL else CHECK_FILE_SCRIPT,
        str(path),
        model,
    ]
    process = subprocess.run(argv, capture_output=True, text=True, check=False)
    if process.returncode:
        return CheckerMeasurement("none", process.stderr[-300:])
    verdict, message, algorithms, ms, mb = json.loads(process.stdout)
    return CheckerMeasurement(verdict, message, ", ".join(algorithms), 0.0, ms, 1, mb)


# Startup times: importing the checker, and the first checks in a process. Those checks compile only
# the kernels that reach the JIT threshold. The worst case is compiling all register kernels.

IMPORT_RUNS = 5

WARMUP_SHAPES = (  # Together, these use every register kernel.
    Shape(10_000, 20),
    Shape(10_000, 20, cas=True),
    Shape(10_000, 50, values=5),
    Shape(10_000, 20, cas=True, values=5, bad=STALE_READ),
    Shape(2_000, 10, cas=True, values=5, unknown=0.005),
)

FIRST_CHECKS_SCRIPT = """
import sys, time
from weaklink import check
begun = time.perf_counter()
for path in sys.argv[1:]:
    assert check(path, "cas-register", explain=False).verdict in ("valid", "invalid")
print(time.perf_counter() - begun)
"""


class StartupTime(Struct, frozen=True):
    """A measured startup time and its target."""

    name: str
    seconds: float
    target_s: float


def measure_startup() -> Iterator[StartupTime]:
    """Yield the import time, and the times of first checks with a cold and a warm JIT cache."""
    yield StartupTime("import weaklink", _time_import(), 0.3)
    with tempfile.TemporaryDirectory() as tmp:
        directory = Path(tmp)
        paths = []
        for i, shape in enumerate(WARMUP_SHAPES):
            paths.append(str(directory / f"{i}.jsonl"))
            dump_jsonl(generate_register_history(shape).to_ops(), Path(paths[-1]))
        cache_dir = directory / "cache"
        yield StartupTime(
            "first use, with an empty JIT cache", _time_first_checks(paths, cache_dir), 10.0
        )
        yield StartupTime(
            "compiling all register kernels",
            _time_first_checks(paths, cache_dir, "always"),
            10.0,
        )
        warm_s = median(_time_first_checks(paths, cache_dir) for _ in range(3))
        yield StartupTime("later use, with cached kernels", warm_s, 1.0)


def _time_import() -> float:
    """Return the median time in seconds to import Weaklink's checker API."""
    code = (
        "import time; begun = time.perf_counter(); "
        "from weaklink import CasRegisterModel, Model, check; print(time.perf_counter() - begun)"
    )
    return median(float(_run_python("-c", code)) for _ in range(IMPORT_RUNS))


def _time_first_checks(paths: list[str], cache_dir: Path, compile_mode: str = "") -> float:
    """Return the seconds that a new process takes to check the histories in `paths`."""
    return float(
        _run_python(
            "-c",
            FIRST_CHECKS_SCRIPT,
            *paths,
            NUMBA_CACHE_DIR=str(cache_dir),
            WEAKLINK_COMPILE=compile_mode,
        )
    )


def _run_python(*args: str, **extra_env: str) -> str:
    """Run Python with `args`, and return its standard output.

    Bytecode caching is enabled, because recompiling NumPy and Numba would add a second.
    """
    environment = {**os.environ, **extra_env}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    process = subprocess.run(
        [sys.executable, *args], capture_output=True, text=True, check=True, env=environment
    )
    return process.stdout
