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

from bench.performance.checking.row import ETCD, Row
from tests.support.generators.etcd_reports import large
from tests.support.generators.registers import STALE, Shape, generate
from weaklink import MODELS, check
from weaklink.checker.base import jit
from weaklink.harness.contracts.checker import Result, Verdict
from weaklink.harness.history.history import History, dump_jsonl
from weaklink.harness.history.op import Op
from weaklink.harness.store.history_loader import load

LIMIT_S = 60  # of a check; its process may take four times that
MEMORY_LIMIT = 1 << 30
ENOUGH_MS = 1000.0  # of runs, after which no other is made
FEW_RUNS = 9  # which are enough, but where they are so short that Python and processor still adapt:
WARM_MS, MOST_RUNS = 50.0, 200  # then there are others, until they have taken so long

T = TypeVar("T")


class Measured(Struct, frozen=True):
    """What a row took: `ms` the check from the parsed history to the verdict and `read_ms` reading
    the file (medians of `runs`), `mb` the most memory until the verdict; then the seconds of
    explaining it after the verdict and of drawing that, the most memory, and the core's
    operations."""

    verdict: str
    cause: str | None = None
    algorithm: str = ""
    ms: float = 0.0
    read_ms: float = 0.0
    runs: int = 0
    mb: int = 0
    explain_s: float | None = None
    draw_s: float | None = None
    explain_mb: int = 0
    core: int = 0


@cache
def load_kernels() -> None:
    """Have the kernels of registers loaded, or compiled where they never were. That is no part of
    any row, and the processes of the rows have them from here. They use machine code throughout."""
    jit.MODE = "always"
    for shape in NEEDS:
        check(generate(shape).history(), MODELS["cas-register"]())


def measure(row: Row, explain: bool = True) -> Measured:
    """Make the history where it must be made, and measure the row."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        if row.model == ETCD:
            _in_child(lambda: large(folder, 1_000_000), 10 * LIMIT_S)
            return _alone(folder, row.model)
        load_kernels()
        path = Path(row.paths[0]) if row.paths else _generated(row, folder)
        if row.is_alone:
            return _alone(path, row.model)
        out = folder / "measured"
        spent = _in_child(lambda: _measure(path, row.model, out, explain), 4 * LIMIT_S)
        if not out.is_file():
            return Measured("none", f"its process was ended after {spent:.0f} s")
        return msgspec.json.decode(out.read_bytes().splitlines()[-1], type=Measured)


def _generated(row: Row, folder: Path) -> Path:
    """The generated history as a file."""
    shape = row.shape
    assert shape is not None
    path = folder / "history.jsonl"
    write = partial(_write, row.form) if row.form else dump_jsonl
    _in_child(lambda: write(generate(shape).ops(), path), 10 * LIMIT_S)
    return path


def _write(form: str, ops: Iterable[Op], path: Path) -> None:
    """The file as Python's own json writes it, with spaces."""
    with path.open("w") as file:
        for op in ops:
            line = msgspec.to_builtins(op)
            if form == "more keys":
                line |= {"host": f"n{op.process}", "seconds": op.time / 1e9}
            if form == "no times":
                del line["index"], line["time"]
            file.write(json.dumps(line, sort_keys=form == "sorted keys") + "\n")


def _in_child(work: Callable[[], object], limit: float) -> float:
    """Do it in a fork of this process, so that its memory is its own; how many seconds it took."""
    begun = time.monotonic()
    pid = os.fork()
    if pid == 0:
        try:
            work()
        finally:
            sys.stderr.flush()
            os._exit(0)
    while time.monotonic() - begun < limit:
        if os.waitpid(pid, os.WNOHANG)[0]:
            return time.monotonic() - begun
        time.sleep(0.002)
    os.kill(pid, signal.SIGKILL)
    os.waitpid(pid, 0)
    return time.monotonic() - begun


def _measure(path: Path, model: str, out: Path, explain: bool) -> None:
    """In the child: write a line of what the verdict took, and then one with its explanation."""
    checks: list[float] = []
    reads: list[float] = []
    result = Result(Verdict.VALID)
    while _goes_on(checks):
        history, read = _timed(lambda: load(path))
        result, took = _timed(lambda h=history: _check(h, model, explain=False))  # type: ignore[misc]
        checks.append(took)
        reads.append(read)
    if len(checks) > 1:  # the first run loads what the others find in place
        del checks[0], reads[0]
    measured = Measured(
        result.verdict,
        result.cause,
        ", ".join(result.data.get("algorithms", ())),
        median(checks),
        median(reads),
        len(checks),
        _peak_mb(),
    )
    out.write_bytes(msgspec.json.encode(measured) + b"\n")
    if explain and result.verdict == Verdict.INVALID:
        line = msgspec.json.encode(_explained(measured, load(path), model, out.parent))
        out.write_bytes(out.read_bytes() + line + b"\n")


def _goes_on(checks: list[float]) -> bool:
    """At least two runs where the first is not long, more where they are short."""
    if len(checks) < 2:
        return not checks or checks[0] < 10_000
    spent = sum(checks[1:])
    most, enough = (FEW_RUNS, ENOUGH_MS) if len(checks) < FEW_RUNS else (MOST_RUNS, WARM_MS)
    return len(checks) < most and spent < enough


def _timed(work: Callable[[], T]) -> tuple[T, float]:
    """What it returns, and how many ms of processor time it takes: what others do on the machine
    does not count."""
    begun = time.process_time()
    done = work()
    return done, (time.process_time() - begun) * 1000


def _check(history: History, model: str, *, explain: bool) -> Result:
    return check(
        history,
        MODELS[model](),
        time_limit=LIMIT_S,
        memory_limit=MEMORY_LIMIT,
        explain=explain,
    )


def _explained(measured: Measured, history: History, model: str, folder: Path) -> Measured:
    """Add what explaining takes: a check with explanation, less one without."""
    from weaklink.harness.analysis.fault_intervals import intervals
    from weaklink.harness.report.plots.anomaly import draw

    result, took = _timed(lambda: _check(history, model, explain=True))
    anomaly = result.anomalies[0]
    calls = {call.invoke.index: call for call in history.calls}
    _, drawn = _timed(
        lambda: draw(folder / "x.svg", anomaly, calls, intervals(history), title="bench", png=False)
    )
    return replace(
        measured,
        explain_s=max(0.0, took - measured.ms) / 1000,
        draw_s=drawn / 1000,
        explain_mb=_peak_mb(),
        core=len(anomaly.core),
    )


def _peak_mb() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10


ALONE = """
import json, resource, sys, time
begun = time.process_time()
from weaklink import MODELS, check
imported = time.process_time()
result = check(sys.argv[1], sys.argv[2], time_limit=60, memory_limit=1 << 30, explain=False)
done = time.process_time()
print(json.dumps([
    result.verdict, result.cause, sorted(result.data.get("algorithms", ())),
    (done - imported) * 1000, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10,
]))
"""

REPORT = """
import json, pathlib, resource, sys, time
from weaklink.checker.etcd.replay import judge
from weaklink.checker.base.budget import Unlimited
from weaklink.harness.history.formats.etcd import opened
with opened(pathlib.Path(sys.argv[1])) as report:
    result = judge(report, Unlimited())
print(json.dumps([
    result.verdict, result.cause, ["replay by revision"],
    time.process_time() * 1000, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10,
]))
"""


def _alone(path: Path, model: str) -> Measured:
    """From the file to the verdict, in a new Python; `read_ms` is all of it."""
    words = [sys.executable, "-c", REPORT if model == ETCD else ALONE, str(path), model]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    if done.returncode:
        return Measured("none", done.stderr[-300:])
    verdict, cause, algorithms, ms, mb = json.loads(done.stdout)
    return Measured(verdict, cause, ", ".join(algorithms), 0.0, ms, 1, mb)


# What it takes to start, in seconds: importing the checker, and the first checks of a process.
# These compile only what pays; to compile all kernels of registers is their worst case.

RUNS = 5

NEEDS = (  # histories that between them need every kernel of a register
    Shape(10_000, 20),
    Shape(10_000, 20, cas=True),
    Shape(10_000, 50, values=5),
    Shape(10_000, 20, cas=True, values=5, bad=STALE),
    Shape(2_000, 10, cas=True, values=5, unknown=0.005),
)

USE = """
import sys, time
from weaklink import check
begun = time.perf_counter()
for path in sys.argv[1:]:
    assert check(path, "cas-register", explain=False).verdict in ("valid", "invalid")
print(time.perf_counter() - begun)
"""


class Start(Struct, frozen=True):
    """A figure, and what it may be."""

    name: str
    seconds: float
    most: float


def starts() -> Iterator[Start]:
    """The figures: medians, but of first uses."""
    yield Start("import weaklink", _import(), 0.3)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        paths = []
        for i, shape in enumerate(NEEDS):
            paths.append(str(folder / f"{i}.jsonl"))
            dump_jsonl(generate(shape).ops(), Path(paths[-1]))
        cache = folder / "cache"
        yield Start("first use: nothing is compiled yet", _use(paths, cache), 10.0)
        yield Start("all kernels of registers compiled", _use(paths, cache, "always"), 10.0)
        later = median(_use(paths, cache) for _ in range(3))
        yield Start("later use: kernels loaded", later, 1.0)


def _import() -> float:
    """Seconds of `import weaklink` and of what a user imports from it."""
    code = (
        "import time; begun = time.perf_counter(); "
        "from weaklink import CasRegister, Model, check; print(time.perf_counter() - begun)"
    )
    return median(float(_python("-c", code)) for _ in range(RUNS))


def _use(paths: list[str], cache: Path, mode: str = "") -> float:
    """Seconds that the first checks of a process take."""
    return float(_python("-c", USE, *paths, NUMBA_CACHE_DIR=str(cache), WEAKLINK_COMPILE=mode))


def _python(*words: str, **settings: str) -> str:
    """What a Python prints, which keeps the bytecode of modules as it does where nobody forbids
    it (else it would make that of NumPy and Numba once more, which takes a second)."""
    environment = {**os.environ, **settings}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    done = subprocess.run(
        [sys.executable, *words], capture_output=True, text=True, check=True, env=environment
    )
    return done.stdout
