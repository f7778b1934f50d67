"""Put the invocations and completions of a table in time order."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from itertools import compress, islice, pairwise
from operator import le, lt
from typing import Any

from msgspec import Struct

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.op import INFO, INVOKE, ProcessId
from weaklink.harness.importers.column_mapping import DURATION_HINT
from weaklink.harness.importers.missing_fields import NO_PROCESSES_NOTE
from weaklink.harness.importers.tabular.mapped_table import NON_CLIENTS, MappedTable
from weaklink.harness.importers.tabular.table import take_rows
from weaklink.harness.importers.tabular.times import read_times

_PROCESS_NUMBER = re.compile(r"0|[1-9][0-9]{0,17}")


class TableSchedule(Struct, frozen=True):
    """The events of a table in time order, without their values.

    Attributes:
        rows: The row of each event.
        types: The type of each event.
        times: The time of each event.
        fs: The operation name of each row.
        processes: The process of each row.
        process_names: The table's name for each process, unless it numbers its clients itself.
    """

    rows: Sequence[int]
    types: list[str]
    times: Sequence[int | None]
    fs: list[str]
    processes: list[ProcessId]
    process_names: dict[ProcessId, str]

    def find_event_cells(self, cells: list[Any], type_: str, fs: Collection[str]) -> set[Any]:
        """Return a column's distinct cells for the events of one type of the operations `fs`."""
        rows = compress(self.rows, map(type_.__eq__, self.types))
        return {str(cells[row]) for row in rows if self.fs[row] in fs}


def build_schedule(table: MappedTable) -> TableSchedule:
    """Determine the operation name and process of each row, and the order of the events."""
    fs = table.map_rows(table.read_f, "f")
    rows_are_events = "start" not in table.field_columns
    time_columns = read_times(table, ("time",) if rows_are_events else ("start", "end"))
    starts = time_columns[0]
    ends = time_columns[-1]
    processes, names = _read_processes(table)

    order: Sequence[int] = table.data.rows
    is_before = le if rows_are_events else lt
    if starts[0] is not None and not all(map(is_before, starts, islice(starts, 1, None))):
        intervals = [(start, end or start) for start, end in zip(starts, ends, strict=True)]
        order = _order_by_time(table, processes, intervals)

    if rows_are_events:
        types = table.map_rows(table.read_type, "phase", "type", "error")
        return TableSchedule(
            order, take_rows(types, order), take_rows(starts, order), fs, processes, names
        )
    rows, types, times = _schedule_operations(table, order, processes, starts, ends)
    return TableSchedule(rows, types, times, fs, processes, names)


def _read_processes(table: MappedTable) -> tuple[list[ProcessId], dict[ProcessId, str]]:
    """Return each row's process number, and the names of the clients that had to be numbered."""
    if "process" not in table.field_columns:
        table.notes.append(f"{NO_PROCESSES_NOTE}: assuming one process per operation")
        return list(table.data.rows), {}
    names = table.get_text_column("process")
    clients = [name for name in dict.fromkeys(names) if name not in NON_CLIENTS]
    numbers: dict[str, ProcessId] = {name: i for i, name in enumerate(clients)}
    if "" in numbers:
        raise table.row_error(names.index(""), f"{table.field_columns['process']} is empty")
    process_names = {}
    if all(map(_PROCESS_NUMBER.fullmatch, numbers)):
        numbers = {name: int(name) for name in numbers}
    else:
        process_names = {number: name for name, number in numbers.items()}
    return list(map(numbers.get, names, names)), process_names


def _order_by_time(
    table: MappedTable, processes: Sequence[ProcessId], times: Sequence[tuple[int, int]]
) -> list[int]:
    """Return the row indices, sorted by their `(start, end)` times.

    Ties are resolved by the order in the file, which may be newest first.

    Raises:
        HistoryError: If the file is unsorted and two instantaneous operations of one process
            have the same time.
    """
    last_start: dict[ProcessId, int] = {}
    increases = False
    decreases = False
    for process, (start, _) in zip(processes, times, strict=True):
        increases |= last_start.get(process, start) < start
        decreases |= last_start.get(process, start) > start
        last_start[process] = start
    if not increases and not decreases:
        decreases = times[0] != times[-1] and all(a >= b for a, b in pairwise(times))

    rows = range(len(times))
    is_newest_first = decreases and not increases
    order = sorted(reversed(rows) if is_newest_first else rows, key=times.__getitem__)
    is_unsorted = increases and decreases
    if not is_unsorted or "start" not in table.field_columns:
        return order

    first_by_interval: dict[tuple[ProcessId, int, int], int] = {}
    for row in order:
        other = first_by_interval.setdefault((processes[row], *times[row]), row)
        if other != row and times[row][0] == times[row][1]:
            raise table.row_error(
                row,
                "cannot tell whether this operation precedes or follows the one on line "
                f"{table.data.lines[other]}. Sort the rows by time, or ignore the process "
                "column with --columns process=",
            )
    return order


def _schedule_operations(
    table: MappedTable,
    order: Sequence[int],
    processes: list[ProcessId],
    starts: list[int],
    ends: list[int | None],
) -> tuple[list[int], list[str], list[int]]:
    """Give each row an invocation and a completion. `order` has the rows in time order.

    Returns:
        The row, the type and the time of each event, in time order.
    """

    def read_outcome(row: int) -> str:
        if ends[row] is None:
            return INFO
        type_ = table.read_type(row)
        return INFO if type_ == INVOKE else type_

    is_unfinished = [end is None for end in ends]
    outcomes = table.map_distinct(
        read_outcome, [*table.get_present_columns("type", "error"), is_unfinished]
    )

    # Events 2i and 2i + 1 belong to the row order[i].
    rows = [0] * (2 * len(order))
    types = [INVOKE] * (2 * len(order))
    times = list[int]()
    rows[::2] = rows[1::2] = list(order)
    types[1::2] = take_rows(outcomes, order)
    last_completion: dict[ProcessId, int] = {}  # By process.
    for row in order:
        process = processes[row]
        start = starts[row]
        end = ends[row]
        if end is not None and end < start:
            raise table.row_error(row, f"the operation ends before it starts{DURATION_HINT}")
        previous = last_completion.get(process)
        if previous and times[previous] > start and process not in NON_CLIENTS:
            if types[previous] != INFO:
                raise table.row_error(
                    row,
                    f"{table.field_columns['process']} {table.get_cell(row, 'process')} is still "
                    f"busy with the operation on line {table.data.lines[rows[previous]]}. If "
                    "it runs operations concurrently, ignore this column with "
                    "--columns process=",
                )
            times[previous] = start
        last_completion[process] = len(times) + 1
        times += (start, start if end is None else end)

    events = sorted(range(len(times)), key=times.__getitem__)
    if len(events) > 2 and times[events[0]] == times[events[-1]]:
        source = table.data.source
        raise HistoryError(
            f"{source}:1: all operations have the same time. If a spreadsheet saved the file, it "
            "may have rounded the times, so use the original",
            path=source,
            line=1,
        )
    return take_rows(rows, events), take_rows(types, events), take_rows(times, events)
