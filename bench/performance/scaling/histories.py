"""Generate histories of several workloads, and write them in each format that `check` reads."""

from __future__ import annotations

import csv
import json
import re
import sys
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, NamedTuple, TextIO

from weaklink.harness.base.gc_paused import gc_paused

Event = dict[str, Any]
Operations = Iterator[tuple[str, Any, Any]]  # (f, argument, result), in the order of their effects
Convert = Callable[[int], Any]  # Gives the value that stands for an integer.

CLIENTS = 5
FAULT_INTERVAL = 100  # A fault and an exception follow this many operations.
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


class HistoryCase(NamedTuple):
    """A history, how it is written, and the model and the exit code of its check."""

    generate: Callable[[int, Convert], Operations]
    model: str
    write: Callable[[list[Event], TextIO], None] = write_jsonl
    convert: Convert = int
    exit_code: int = 0

    def save(self, path: Path, count: int) -> None:
        """Write the history with `count` operations."""
        with gc_paused(), path.open("w", newline="") as file:
            self.write(schedule_events(self.generate(count, self.convert)), file)


REGISTER = HistoryCase(partial(generate_register, values=sys.maxsize, is_stale=False), "register")
HISTORIES = {
    "unique values": REGISTER,
    "EDN": REGISTER._replace(write=write_edn),
    "CSV of events": REGISTER._replace(write=write_event_csv),
    "CSV with ISO times": REGISTER._replace(
        write=partial(write_operation_csv, format_time=_format_timestamp)
    ),
    "maps as values": REGISTER._replace(convert=lambda number: {"id": number, "by": "a"}),
    "a stale read": REGISTER._replace(
        generate=partial(generate_register, values=sys.maxsize, is_stale=True), exit_code=1
    ),
    "list-append": HistoryCase(generate_appends, "list-append"),
    "bank": HistoryCase(generate_transfers, "bank:200"),
    "set": HistoryCase(generate_adds, "set-full"),
}
