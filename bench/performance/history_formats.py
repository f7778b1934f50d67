"""Measure `weaklink check` on the same histories in each format, relative to JSON Lines.

    python -m bench.performance.history_formats
    python -m bench.performance.history_formats --only "^register: (EDN|CSV)" --repeats 1

docs/measurements.md has the results. The exit code is 1 if a verdict is wrong.
"""

from __future__ import annotations

import argparse
import csv
import json
import os
import re
import sys
import tempfile
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, NamedTuple, TextIO

from bench.performance.process_tree import ProcessTreeUsage, measure_command, median_usage
from weaklink.harness.base.gc_paused import gc_paused

Event = dict[str, Any]
Operations = Iterator[tuple[str, Any, Any]]  # (f, argument, result), in the order of their effects
Convert = Callable[[int], Any]  # Gives the value that stands for an integer.

CLIENTS = 5
FAULT_INTERVAL = 100  # A fault and an exception follow this many operations.
TARGET_RATIO = 2
STACK_TRACE = " ".join(f'[jepsen.core$run_BANG_$fn__{i} invoke "core.clj" {i}]' for i in range(30))


def generate_register(count: int, convert: Convert, values: int, is_stale: bool) -> Operations:
    """Yield reads and writes that cycle through `values` values, and possibly one stale read."""
    rng = Random(1)
    state = None
    for i in range(count):
        if is_stale and i == count * 9 // 10:
            yield "read", None, convert(-1)
        elif i == count * 8 // 10 or rng.random() < 0.5:
            state = convert(-1 if i == count * 8 // 10 else i % values)
            yield "write", state, state
        else:
            yield "read", None, state


def generate_appends(count: int, convert: Convert) -> Operations:
    """Yield transactions on lists of about 30 elements."""
    rng = Random(1)
    lists = dict[int, list[Any]]()
    for i in range(count):
        steps = []
        for key in rng.choices(range(i // 25, i // 25 + 10), k=rng.randint(1, 4)):
            stored = lists.setdefault(key, [])
            if is_append := rng.random() < 0.5:
                stored.append(convert(len(stored)))
            steps.append(["append", key, stored[-1]] if is_append else ["r", key, stored[:]])
        yield "txn", [[f, key, None if f == "r" else value] for f, key, value in steps], steps


def generate_transfers(count: int, _: Convert) -> Operations:
    """Yield transfers between eight accounts, and reads of all balances."""
    rng = Random(1)
    accounts = dict.fromkeys(range(8), 25)
    for _index in range(count):
        source, target = rng.sample(range(8), 2)
        if accounts[source] and rng.random() < 0.5:
            accounts = accounts | {source: accounts[source] - 1, target: accounts[target] + 1}
            transfer = {"from": source, "to": target, "amount": 1}
            yield "transfer", transfer, transfer
        else:
            yield "read", None, accounts


def generate_adds(count: int, _: Convert) -> Operations:
    """Yield additions to a set, and ten reads of it."""
    for i in range(count):
        yield "add", i, i
        if (count - 1 - i) % (count // 10) == 0:
            yield "read", None, frozenset(range(i + 1))


def schedule_events(operations: Operations) -> list[Event]:
    """Return events in which each operation overlaps those of the other clients."""
    events = []
    for i, (f, argument, result) in enumerate(operations):
        for type_, value, step in (
            ("invoke", argument, 2 * i),
            ("ok", result, 2 * (i + CLIENTS) - 1),
        ):
            time = step * 101_000
            events.append(
                {"time": time, "type": type_, "process": i % CLIENTS, "f": f, "value": value}
            )
    return sorted(events, key=lambda event: event["time"])


_encode_json = json.JSONEncoder(default=list).encode


def write_jsonl(events: list[Event], file: TextIO) -> None:
    """Write one object per line."""
    file.writelines(_encode_json({"index": i} | event) + "\n" for i, event in enumerate(events))


def write_edn(events: list[Event], file: TextIO) -> None:
    """Write one vector of Jepsen's records, with faults and exceptions among them."""
    file.write("[")
    for i, event in enumerate(events):
        start = f"#jepsen.history.Op{{:index {i}, :time {event['time']}"
        file.write(
            f"{start}, :type :{event['type']}, :process {event['process']}, :f :{event['f']}, "
            f":value {_encode_edn(event['value'])}}}\n"
        )
        if i % (2 * FAULT_INTERVAL) == 0:
            file.write(
                f'{start}, :process :nemesis, :type :info, :f :start, :value [:isolated {{"n1" '
                f'#{{"n2" "n3"}}}}], :exception {{:cause "\\"{i}\\"", :trace [{STACK_TRACE}]}}}}\n'
            )
    file.write("]\n")


def _encode_edn(value: Any) -> str:
    if isinstance(value, frozenset):
        return f"#{{{' '.join(map(str, value))}}}"
    text = _encode_json(value).replace("null", "nil").replace('":', '"').replace(",", "")
    return re.sub(r'"(\d+)"|"([a-z]+)"', lambda match: match[1] or f":{match[2]}", text)


def write_event_csv(events: list[Event], file: TextIO) -> None:
    """Write one row per event."""
    rows = ((event | {"value": _encode_json(event["value"])}).values() for event in events)
    csv.writer(file).writerows([events[0], *rows])


def write_operation_csv(events: list[Event], file: TextIO, format_time: Convert = str) -> None:
    """Write one row per operation."""
    writer = csv.writer(file)
    starts = {}
    writer.writerow(["client", "op", "value", "start", "end", "status"])
    for time, type_, process, f, value in map(dict.values, events):
        if type_ == "invoke":
            starts[process] = format_time(time)
        else:
            writer.writerow(
                [process, f, _encode_json(value), starts[process], format_time(time), type_]
            )


def _format_timestamp(time: int) -> str:
    return datetime.fromtimestamp(1_790_000_000 + time / 1e9, UTC).isoformat()


class FormatVariant(NamedTuple):
    """A way to write a history."""

    write: Callable[[list[Event], TextIO], None]
    convert: Convert = int


class FormatCase(NamedTuple):
    """A history, the model and exit code of its check, and whether its values can have any type."""

    generate: Callable[[int, Convert], Operations]
    model: str
    exit_code: int = 0
    has_any_values: bool = True


BASELINE = "JSON Lines"
VARIANTS = {
    BASELINE: FormatVariant(write_jsonl),
    "EDN": FormatVariant(write_edn),
    "CSV, operations": FormatVariant(write_operation_csv),
    "CSV, ISO times": FormatVariant(partial(write_operation_csv, format_time=_format_timestamp)),
    "CSV, events": FormatVariant(write_event_csv),
    "Strings": FormatVariant(write_jsonl, "v{}".format),
    "Maps": FormatVariant(write_jsonl, lambda number: {"id": number, "by": "a"}),
}
CASES = {
    "register": FormatCase(partial(generate_register, values=5, is_stale=False), "register"),
    "register, stale read": FormatCase(
        partial(generate_register, values=5, is_stale=True), "register", 1
    ),
    "register, unique values": FormatCase(
        partial(generate_register, values=sys.maxsize, is_stale=False), "register"
    ),
    "list-append": FormatCase(generate_appends, "list-append"),
    "bank": FormatCase(generate_transfers, "bank:200", has_any_values=False),
    "set": FormatCase(generate_adds, "set-full", has_any_values=False),
}


def measure_case(
    case: FormatCase, names: list[str], count: int, repeats: int
) -> dict[str, ProcessTreeUsage]:
    """Check the named variants of a history in turn, and return the median usage of each."""
    samples: dict[str, list[ProcessTreeUsage]] = {name: [] for name in names}
    program = Path(sys.executable).with_name("weaklink")
    with tempfile.TemporaryDirectory() as directory:
        for name in names:
            write, convert = VARIANTS[name]
            with gc_paused(), Path(directory, name).open("w", newline="") as file:
                write(schedule_events(case.generate(count, convert)), file)
        for name in names * repeats:
            usage = measure_command(
                [program, "check", Path(directory, name), "--model", case.model]
            )
            if usage.exit_code != case.exit_code:
                sys.exit(f"wrong verdict for {name}:\n{usage.output}")
            samples[name].append(usage)
    return {name: median_usage(usages) for name, usages in samples.items()}


def _format_usage(usage: ProcessTreeUsage | None, baseline: ProcessTreeUsage) -> str:
    if usage is None:
        return ""
    if usage is baseline:
        return f"{usage.cpu_s:.2f} s, {usage.peak_mb:.0f} MB"
    ratios = usage.cpu_s / baseline.cpu_s, usage.peak_mb / baseline.peak_mb
    return ", ".join(f"**{r:.1f}**" if r > TARGET_RATIO else f"{r:.1f}" for r in ratios)


def main() -> None:
    """Print one row for each selected history."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default="", help='a regex that selects from "HISTORY: FORMAT"')
    parser.add_argument("--operations", type=int, default=100_000, help="in each history")
    parser.add_argument("--repeats", type=int, default=3, help="runs for each file")
    args = parser.parse_args()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # An installed package has its bytecode.
    print(f"| History | {' | '.join(VARIANTS)} |\n|{'---|' * (len(VARIANTS) + 1)}")
    for title, case in CASES.items():
        names = [
            name
            for name, variant in VARIANTS.items()
            if name != BASELINE
            and re.search(args.only, f"{title}: {name}")
            and (case.has_any_values or variant.convert is int)
        ]
        if names:
            usages = measure_case(case, [BASELINE, *names], args.operations, args.repeats)
            cells = (_format_usage(usages.get(name), usages[BASELINE]) for name in VARIANTS)
            print(f"| {title} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
