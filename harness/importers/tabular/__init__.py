"""Convert tables to histories. A row is either a whole operation or a single event.

An ambiguous table is interpreted so as to avoid false positives, and a note records the assumption.
A table is stored by column, and most columns are interpreted only once for each distinct cell.

csv_reader.py and record_reader.py (for JSON and EDN) read a file into a `HistoryTable`.
`TableEvents`, in events.py, then takes these steps:

1. column_detection.py decides which column holds each field of an operation.
2. row_selection.py drops the rows that are not operations.
3. schedule.py puts the invocations and completions in time order.
4. value_syntax.py infers how values are spelled, and value_readers.py parses them.
"""
