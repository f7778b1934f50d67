"""The rows of the table: which histories, what their verdicts are, and what is asked of each."""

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

DEFAULT_LIMIT_MS = 60_000.0  # ms that any row may take
ETCD_MODEL = "etcd"  # the model of the row that is a report of etcd's robustness tests
JSON_STYLES = ("json.dumps", "sorted keys", "more keys", "no times")  # of files that others write
SIZE_LABELS = {1_000: "1k", 10_000: "10k", 100_000: "100k"}
TARGET_SPEEDUP, MIN_PORCUPINE_MS = 20, 20.0  # than Porcupine, where it took over so many ms

RECORDED_DIR = Path(__file__).resolve().parents[3].parent / "shared" / "histories"

_TIME_PATTERN = re.compile(r"([\d.]+)(?:-([\d.]+))? (ms|s)\b")
_MS_PER_UNIT = {"ms": 1.0, "s": 1000.0}


class PorcupineTiming(Struct, frozen=True):
    """A figure as it is written down. `ms` is the least that it says, None where it names no time;
    `is_lower_bound` where there was no verdict after that, or for want of memory."""

    text: str
    ms: float | None = None
    is_lower_bound: bool = False


class CheckerBenchmarkCase(Struct, frozen=True):
    """One history, or several that count as one: from files that are there (`paths`), or made of a
    `shape`, in one of the FORMS or as we write it. `max_check_ms` is how many ms its check may take,
    `max_total_ms` with reading the file; None where nothing is asked. `in_new_process`: in a process of its
    own, from the file to the verdict."""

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
    """All rows, in the order of the table."""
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
    name = "1,000,000 ops, a report of etcd with three watches of all keys, from the folder"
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
    """Each log; `main` adds them up."""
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
    """Every history of one mix, one number of clients and one of operations."""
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
    """No bad window; one stale read while others go on, and where no answer is lost also while all
    is quiet; the other kinds while others go on."""
    yield None, False
    yield STALE_READ, False
    if not unknown and not observed:
        yield STALE_READ, True
        yield REORDERED_READS, False
        yield from ((kind, False) for kind in (WRONGLY_FAILED_CAS, DOUBLE_CAS) if cas)


def _make_generated_case(
    timings: dict[tuple[str, int], PorcupineTiming], shape: Shape, has_limits: bool = True
) -> CheckerBenchmarkCase:
    """The row of a shape, with what is asked of it (nothing beyond deciding it where not
    `has_limits`)."""
    size = SIZE_LABELS.get(shape.ops, str(shape.ops))
    unknown_suffix = ", 0.5 % unknown" if shape.unknown else ""
    porcupine = None
    if shape.bad in (None, STALE_READ):
        porcupine = timings.get(
            (f"{size} {'bad' if shape.bad else 'ok'}{unknown_suffix}", shape.clients)
        )
    return CheckerBenchmarkCase(
        name=f"{format_op_mix(shape)}, {shape.clients} clients, {size} {format_anomaly(shape)}{unknown_suffix}",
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
    """What is done, and to which values."""
    values = "unique" if shape.values is None else f"0..{shape.values - 1}"
    suffix = " observed" if shape.observed else ""
    return f"{'cas' if shape.cas else 'register'} {values}{suffix}"


def format_anomaly(shape: Shape) -> str:
    """Whether it is ok, or what is wrong."""
    return f"{shape.bad} {'quiet' if shape.quiet else 'busy'}" if shape.bad else "ok"


def _compute_limit_ms(shape: Shape, porcupine: PorcupineTiming | None) -> float:
    """ms that issue 5 gives a generated history."""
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
    """A million operations, of one register and of a thousand, from the file to the verdict."""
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


# What Porcupine took, as ../shared/histories has it.


def load_recorded_verdicts() -> list[dict[str, str]]:
    """The rows of VERDICTS.tsv; none where there is no such file."""
    table = RECORDED_DIR / "VERDICTS.tsv"
    if not table.is_file():
        return []
    with table.open() as lines:
        return list(csv.DictReader(lines, delimiter="\t"))


def load_porcupine_timings() -> dict[tuple[str, int], PorcupineTiming]:
    """The figures of generated histories in README.md, by row ("10k ok") and clients."""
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
    """A cell of the table.

    >>> parse_timing("0.3-1.2 s"), parse_timing("no verdict in 60 s, 2 GB").is_lower_bound, parse_timing("not tried").ms
    (PorcupineTiming(text='0.3-1.2 s', ms=300.0, is_lower_bound=False), True, None)
    """
    match = _TIME_PATTERN.search(text)
    is_lower_bound = text.startswith(("no verdict", "out of memory"))
    if match is None:
        return PorcupineTiming(text, None, is_lower_bound)
    return PorcupineTiming(text, float(match[1]) * _MS_PER_UNIT[match[3]], is_lower_bound)
