"""Measuring one row, in a process of its own that is ended where it takes too long; and what it
takes to start."""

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

CHECK_TIMEOUT_S = 60  # of a check; its process may take four times that
MEMORY_LIMIT = 1 << 30
RUN_BUDGET_MS = 1000.0  # of runs, after which no other is made
# which are enough, but where they are so short that Python and processor still adapt:
TARGET_RUNS = 9
MIN_TOTAL_MS, MAX_RUNS = 50.0, 200  # then there are others, until they have taken so long

T = TypeVar("T")


class CheckerMeasurement(Struct, frozen=True):
    """What a row took: `check_ms` the check from the parsed history to the verdict and `read_ms` reading
    the file (medians of `runs`), `peak_mb` the most memory until the verdict; then the seconds of
    explaining it after the verdict and of drawing that, the most memory, and the core's
    operations."""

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
    """Have the kernels of registers loaded, or compiled where they never were. That is no part of
    any row, and the processes of the rows have them from here. They use machine code throughout."""
    jit.COMPILE_MODE = "always"
    for shape in WARMUP_SHAPES:
        check(generate_register_history(shape).to_history(), MODELS["cas-register"]())


def measure_case(case: CheckerBenchmarkCase, explain: bool = True) -> CheckerMeasurement:
    """Make the history where it must be made, and measure the row."""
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
            return CheckerMeasurement("none", f"its process was ended after {elapsed_s:.0f} s")
        return msgspec.json.decode(
            output_path.read_bytes().splitlines()[-1], type=CheckerMeasurement
        )


def _generate_history_file(case: CheckerBenchmarkCase, directory: Path) -> Path:
    """The generated history as a file."""
    shape = case.shape
    assert shape is not None
    path = directory / "history.jsonl"
    write = partial(_write_foreign_jsonl, case.json_style) if case.json_style else dump_jsonl
    _run_in_fork(
        lambda: write(generate_register_history(shape).to_ops(), path), 10 * CHECK_TIMEOUT_S
    )
    return path


def _write_foreign_jsonl(json_style: str, ops: Iterable[Op], path: Path) -> None:
    """The file as Python's own json writes it, with spaces."""
    with path.open("w") as file:
        for op in ops:
            record = msgspec.to_builtins(op)
            if json_style == "more keys":
                record |= {"host": f"n{op.process}", "seconds": op.time / 1e9}
            if json_style == "no times":
                del record["index"], record["time"]
            file.write(json.dumps(record, sort_keys=json_style == "sorted keys") + "\n")


def _run_in_fork(fn: Callable[[], object], timeout_s: float) -> float:
    """Do it in a fork of this process, so that its memory is its own; how many seconds it took."""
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
    """In the child: write a line of what the verdict took, and then one with its explanation."""
    check_times: list[float] = []
    read_times: list[float] = []
    result = CheckResult(Verdict.VALID)
    while _needs_more_runs(check_times):
        history, read_ms = _call_timed(lambda: load(path))
        result, check_ms = _call_timed(lambda h=history: _check(h, model, explain=False))  # type: ignore[misc]
        check_times.append(check_ms)
        read_times.append(read_ms)
    if len(check_times) > 1:  # the first run loads what the others find in place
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
    """At least two runs where the first is not long, more where they are short."""
    if len(check_times) < 2:
        return not check_times or check_times[0] < 10_000
    total_ms = sum(check_times[1:])
    max_runs, budget_ms = (
        (TARGET_RUNS, RUN_BUDGET_MS) if len(check_times) < TARGET_RUNS else (MAX_RUNS, MIN_TOTAL_MS)
    )
    return len(check_times) < max_runs and total_ms < budget_ms


def _call_timed(fn: Callable[[], T]) -> tuple[T, float]:
    """What it returns, and how many ms of processor time it takes: what others do on the machine
    does not count."""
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
    """Add what explaining takes: a check with explanation, less one without."""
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
    """From the file to the verdict, in a new Python; `read_ms` is all of it."""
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


# What it takes to start, in seconds: importing the checker, and the first checks of a process.
# These compile only what pays; to compile all kernels of registers is their worst case.

IMPORT_RUNS = 5

WARMUP_SHAPES = (  # histories that between them need every kernel of a register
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
    """A figure, and what it may be."""

    name: str
    seconds: float
    target_s: float


def measure_startup() -> Iterator[StartupTime]:
    """The figures: medians, but of first uses."""
    yield StartupTime("import weaklink", _time_import(), 0.3)
    with tempfile.TemporaryDirectory() as tmp:
        directory = Path(tmp)
        paths = []
        for i, shape in enumerate(WARMUP_SHAPES):
            paths.append(str(directory / f"{i}.jsonl"))
            dump_jsonl(generate_register_history(shape).to_ops(), Path(paths[-1]))
        cache_dir = directory / "cache"
        yield StartupTime(
            "first use: nothing is compiled yet", _time_first_checks(paths, cache_dir), 10.0
        )
        yield StartupTime(
            "all kernels of registers compiled",
            _time_first_checks(paths, cache_dir, "always"),
            10.0,
        )
        warm_s = median(_time_first_checks(paths, cache_dir) for _ in range(3))
        yield StartupTime("later use: kernels loaded", warm_s, 1.0)


def _time_import() -> float:
    """Seconds of `import weaklink` and of what a user imports from it."""
    code = (
        "import time; begun = time.perf_counter(); "
        "from weaklink import CasRegisterModel, Model, check; print(time.perf_counter() - begun)"
    )
    return median(float(_run_python("-c", code)) for _ in range(IMPORT_RUNS))


def _time_first_checks(paths: list[str], cache_dir: Path, compile_mode: str = "") -> float:
    """Seconds that the first checks of a process take."""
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
    """What a Python prints, which keeps the bytecode of modules as it does where nobody forbids
    it (else it would make that of NumPy and Numba once more, which takes a second)."""
    environment = {**os.environ, **extra_env}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    process = subprocess.run(
        [sys.executable, *args], capture_output=True, text=True, check=True, env=environment
    )
    return process.stdout
