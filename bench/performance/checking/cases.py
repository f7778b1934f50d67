"""The cases of the checker benchmark: histories, expected verdicts and performance targets."""

from __future__ import annotations

import csv
import re
from collections.abc import Iterator
from itertools import product
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from tests.support.generators.registers import (
    DOUBLE_CAS,
    REORDERED_READS,
    STALE_READ,
    WRONGLY_FAILED_CAS,
    Shape,
)
from weaklink.harness.contracts.checker import Verdict

DEFAULT_LIMIT_MS = 60_000.0
ETCD_MODEL = "etcd"  # Marks the case that checks a report from etcd's robustness tests.
JSON_STYLES = ("json.dumps", "sorted keys", "more keys", "no times")  # As other tools write.
SIZE_LABELS = {1_000: "1k", 10_000: "10k", 100_000: "100k"}
# The speedup target applies only where Porcupine took longer than MIN_PORCUPINE_MS.
TARGET_SPEEDUP, MIN_PORCUPINE_MS = 20, 20.0

RECORDED_DIR = Path(__file__).resolve().parents[3].parent / "shared" / "histories"

_TIME_PATTERN = re.compile(r"([\d.]+)(?:-([\d.]+))? (ms|s)\b")
_MS_PER_UNIT = {"ms": 1.0, "s": 1000.0}


class PorcupineTiming(Struct, frozen=True):
    """A recorded timing of Porcupine.

    Attributes:
        text: The timing as written in the source table.
        ms: The smallest time in `text`, or None if it has none.
        is_lower_bound: Whether Porcupine timed out or ran out of memory without a verdict.
    """

    text: str
    ms: float | None = None
    is_lower_bound: bool = False


class CheckerBenchmarkCase(Struct, frozen=True):
    """A history to check, with its expected verdict and performance targets.

    Attributes:
        name: The label in the table.
        model: The name of the model to check against.
        verdict: The expected verdict.
        paths: The files of a recorded history.
        shape: The parameters of a generated history.
        json_style: One of `JSON_STYLES`, or "" for Weaklink's own format.
        porcupine: Porcupine's timing on a comparable history.
        max_check_ms: The target time for the check, or None for no target.
        max_total_ms: The target time including reading the file, or None for no target.
        max_mb: The target for peak memory, or None for no target.
        in_new_process: Whether to time a new Python process from file to verdict.
        is_quick: Whether `--quick` includes the case.
    """

    name: str
    model: str
    verdict: str
    paths: tuple[str, ...] = ()
    shape: Shape | None = None
    json_style: str = ""
    porcupine: PorcupineTiming | None = None
    max_check_ms: float | None = DEFAULT_LIMIT_MS
    max_total_ms: float | None = None
    max_mb: int | None = 1024
    in_new_process: bool = False
    is_quick: bool = True


def iter_cases() -> Iterator[CheckerBenchmarkCase]:
    """Yield all benchmark cases in table order."""
    yield from _iter_etcd_cases()
    yield from _iter_other_recorded_cases()
    timings = load_porcupine_timings()
    for cas, values in product((False, True), (None, 5)):
        for clients, ops in product((5, 10, 20, 50), SIZE_LABELS):
            yield from _iter_generated_cases(timings, cas, values, clients, ops)
    for cas, values, ops, anomaly in product(
        (False, True), (None, 5), SIZE_LABELS, (None, STALE_READ)
    ):
        yield _make_generated_case({}, Shape(ops, 200, cas, values, bad=anomaly), has_limits=False)
    for ops, json_style in product((10_000, 100_000), JSON_STYLES):
        case = _make_generated_case({}, Shape(ops, 10))
        yield replace(case, name=f"{case.name}, {json_style}", json_style=json_style, is_quick=True)
    yield from _iter_million_op_cases()
    name = "1,000,000 ops, etcd report with three watches on all keys, from the directory"
    yield CheckerBenchmarkCase(
        name,
        ETCD_MODEL,
        Verdict.VALID,
        max_check_ms=None,
        max_total_ms=DEFAULT_LIMIT_MS,
        in_new_process=True,
        is_quick=False,
    )


def _iter_etcd_cases() -> Iterator[CheckerBenchmarkCase]:
    """Yield one case per recorded etcd log. The table shows their total and the slowest."""
    for record in load_recorded_verdicts():
        if record["file"].startswith("etcd/"):
            yield _make_recorded_case(record, 2.0)


def _iter_other_recorded_cases() -> Iterator[CheckerBenchmarkCase]:
    for record in load_recorded_verdicts():
        if not record["file"].startswith("etcd/"):
            has_ten_clients = record["file"].startswith("kv/c10")
            yield _make_recorded_case(
                record, float(record["porcupine_ms"]) if has_ten_clients else DEFAULT_LIMIT_MS
            )


def _make_recorded_case(record: dict[str, str], max_check_ms: float) -> CheckerBenchmarkCase:
    ms = record["porcupine_ms"]
    return CheckerBenchmarkCase(
        name=record["file"].rpartition(".")[0],
        model=record["model"],
        verdict=record["verdict"],
        paths=(str(RECORDED_DIR / record["file"]),),
        porcupine=None if ms == "-" else parse_timing(f"{ms} ms"),
        max_check_ms=max_check_ms,
    )


def _iter_generated_cases(
    timings: dict[tuple[str, int], PorcupineTiming],
    cas: bool,
    values: int | None,
    clients: int,
    ops: int,
) -> Iterator[CheckerBenchmarkCase]:
    """Yield all variations of a history with the given operation mix, clients and size."""
    for observed in (False, True) if cas and values is None else (False,):
        for unknown in (0.0, 0.005):
            if unknown and (ops > 10_000 or (ops == 10_000 and clients > 10)):
                continue
            for anomaly, quiet in _iter_anomaly_kinds(cas, unknown, observed):
                shape = Shape(ops, clients, cas, values, unknown, anomaly, quiet, observed)
                yield _make_generated_case(timings, shape)


def _iter_anomaly_kinds(
    cas: bool, unknown: float, observed: bool
) -> Iterator[tuple[str | None, bool]]:
    """Yield the (anomaly, quiet) combinations to generate for a history.

    An anomaly of None means a valid history. `quiet` places the anomaly where no other operation is
    concurrent with it.
    """
    yield None, False
    yield STALE_READ, False
    if not unknown and not observed:
        yield STALE_READ, True
        yield REORDERED_READS, False
        yield from ((kind, False) for kind in (WRONGLY_FAILED_CAS, DOUBLE_CAS) if cas)


def _make_generated_case(
    timings: dict[tuple[str, int], PorcupineTiming], shape: Shape, has_limits: bool = True
) -> CheckerBenchmarkCase:
    """Build the case for a generated history, with targets only if `has_limits` is true."""
    size = SIZE_LABELS.get(shape.ops, str(shape.ops))
    unknown_suffix = ", 0.5 % unknown" if shape.unknown else ""
    porcupine = None
    if shape.bad in (None, STALE_READ):
        porcupine = timings.get(
            (f"{size} {'bad' if shape.bad else 'ok'}{unknown_suffix}", shape.clients)
        )
    return CheckerBenchmarkCase(
        name=f"{format_op_mix(shape)}, {shape.clients} clients, "
        f"{size} {format_anomaly(shape)}{unknown_suffix}",
        model="cas-register" if shape.cas else "register",
        verdict=Verdict.INVALID if shape.bad else Verdict.VALID,
        shape=shape,
        porcupine=porcupine,
        max_check_ms=_compute_limit_ms(shape, porcupine) if has_limits else None,
        max_mb=1024 if has_limits else None,
        is_quick=shape.bad in (None, STALE_READ)
        and shape.ops < 100_000
        and has_limits
        and not shape.unknown,
    )


def format_op_mix(shape: Shape) -> str:
    """Describe a history's operations and values, such as "cas 0..4"."""
    values = "unique" if shape.values is None else f"0..{shape.values - 1}"
    suffix = " observed" if shape.observed else ""
    return f"{'cas' if shape.cas else 'register'} {values}{suffix}"


def format_anomaly(shape: Shape) -> str:
    """Describe a history's anomaly, such as "stale busy", or return "ok" if it has none."""
    return f"{shape.bad} {'quiet' if shape.quiet else 'busy'}" if shape.bad else "ok"


def _compute_limit_ms(shape: Shape, porcupine: PorcupineTiming | None) -> float:
    """Return the target check time for a generated history, as specified in issue 5."""
    limits = [DEFAULT_LIMIT_MS]
    if porcupine and porcupine.ms and porcupine.ms > MIN_PORCUPINE_MS:
        limits.append(porcupine.ms / TARGET_SPEEDUP)
    if shape.values is None and shape.ops == 100_000:
        limits.append(200.0 if not shape.cas or shape.observed else 5_000.0)
    if shape.values and not shape.unknown:
        limits.append(
            _REPEATED_VALUE_LIMITS_MS.get((shape.cas, shape.clients, shape.ops), DEFAULT_LIMIT_MS)
        )
    return min(limits)


_REPEATED_VALUE_LIMITS_MS = {
    (False, 50, 1_000): 10.0,
    (False, 50, 100_000): 1_000.0,
    (True, 20, 1_000): 10.0,
    (True, 20, 10_000): 60.0,
    (True, 50, 1_000): 500.0,
}


def _iter_million_op_cases() -> Iterator[CheckerBenchmarkCase]:
    """Yield the cases with a million operations on one register or on a thousand."""
    for name, shape in (
        ("one register, unique", Shape(1_000_000, 10)),
        ("one register, unique, stale busy", Shape(1_000_000, 10, bad=STALE_READ)),
        ("one register, cas unique observed", Shape(1_000_000, 10, cas=True, observed=True)),
        ("one register, 0..4", Shape(1_000_000, 10, values=5)),
        ("1,000 registers, unique", Shape(1_000_000, 50, keys=1000)),
        ("1,000 registers, cas 0..4", Shape(1_000_000, 50, cas=True, values=5, keys=1000)),
    ):
        yield CheckerBenchmarkCase(
            name=f"1,000,000 ops, {name}, from the file",
            model="cas-register" if shape.cas else "register",
            verdict=Verdict.INVALID if shape.bad else Verdict.VALID,
            shape=shape,
            max_check_ms=None,
            max_total_ms=5_000.0,
            max_mb=1536,
            in_new_process=True,
            is_quick=False,
        )


# Porcupine's timings, from ../shared/histories.


def load_recorded_verdicts() -> list[dict[str, str]]:
    """Load the rows of VERDICTS.tsv, or return an empty list if the file does not exist."""
    table = RECORDED_DIR / "VERDICTS.tsv"
    if not table.is_file():
        return []
    with table.open() as lines:
        return list(csv.DictReader(lines, delimiter="\t"))


def load_porcupine_timings() -> dict[tuple[str, int], PorcupineTiming]:
    """Load Porcupine's timings from README.md, keyed by (row label like "10k ok", clients)."""
    path = RECORDED_DIR / "README.md"
    lines = path.read_text().splitlines() if path.is_file() else []
    timings: dict[tuple[str, int], PorcupineTiming] = {}
    clients: list[int] = []
    for line in lines:
        cells = [cell.strip() for cell in line.strip().strip("|").split("|")]
        if cells[0] == "history":
            clients = [int(cell.split()[0]) for cell in cells[1:] if cell.endswith("clients")]
        elif clients and re.match(r"\d+k ", cells[0]):
            for count, cell in zip(clients, cells[1:], strict=False):
                if cell:
                    timings[cells[0], count] = parse_timing(cell)
    return timings


def parse_timing(text: str) -> PorcupineTiming:
    """Parse a cell of Porcupine's timing table.

    >>> parse_timing("0.3-1.2 s")
    PorcupineTiming(text='0.3-1.2 s', ms=300.0, is_lower_bound=False)
    >>> parse_timing("no verdict in 60 s, 2 GB").is_lower_bound, parse_timing("not tried").ms
    (True, None)
    """
    match = _TIME_PATTERN.search(text)
    is_lower_bound = text.startswith(("no verdict", "out of memory"))
    if match is None:
        return PorcupineTiming(text, None, is_lower_bound)
    return PorcupineTiming(text, float(match[1]) * _MS_PER_UNIT[match[3]], is_lower_bound)
