"""OpenTelemetry's spans as the rows of a table: OTLP JSON, or Python's console exporter's.

A span's cells are its attributes, those of its resource, and its own fields as `span.name`,
`span.start` and so on. Source: the OTLP specification, "JSON Protobuf Encoding".
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.formats.tabular import Record, Table

BEGINNING = re.compile(
    rb'\s*\{\s*"(?:resource(?:Spans|Metrics|Logs)"|batches"|name":\s*"[^\n]*",\s*"context":)'
)

_KINDS = ("unspecified", "internal", "server", "client", "producer", "consumer")
_STATUSES = ("unset", "ok", "error")
_SPAN = re.compile(r'"startTimeUnixNano"')  # only spans have it: it tells on which line each is
_BLANK = re.compile(r"\s*")


def read_spans(text: str, source: str) -> Table:
    """The spans of one document, or of several in a row. Raises HistoryError."""
    records: dict[Any, Record] = {}
    count = 0
    for line, raw, document in _documents(text, source):
        try:
            spans = [_printed(document)] if "context" in document else list(_spans(document))
        except (AttributeError, LookupError, TypeError, ValueError, RecursionError) as error:
            why = f"no {error}" if isinstance(error, KeyError) else error
            raise HistoryError(
                f"{source}:{line}: these are no spans: {why}", path=source, line=line
            ) from None
        starts, at = _SPAN.finditer(raw), 0
        for cells in spans:
            if start := next(starts, None):
                line, at = line + raw.count("\n", at, start.end()), start.end()
            count += 1
            record = Record(line, f"{source}:{line}: span {cells['span.id']}", cells)
            records.setdefault(repr(cells) if cells["span.id"] else count, record)
    notes = []
    if again := count - len(records):  # an exporter that got no answer sends them again
        notes.append(f"spans that are in the file twice count once: {again:,}")
    hosts = {str(record.cells.get("host.name")) for record in records.values()} - {"None"}
    if len(hosts) > 1:
        notes.append(f"the spans are from {len(hosts)} hosts: their clocks are taken to agree")
    return Table(source, list(records.values()), tuple(notes), of_spans=True)


def _documents(text: str, source: str) -> Iterator[tuple[int, str, Any]]:
    """Each JSON document, with its first line and its text."""
    decode, line, last, end = json.JSONDecoder().raw_decode, 1, 0, 0
    while (begin := _BLANK.match(text, end).end()) < len(text):  # type: ignore[union-attr]
        line, last = line + text.count("\n", last, begin), begin
        try:
            document, end = decode(text, begin)
        except (ValueError, RecursionError) as error:
            line, why = getattr(error, "lineno", line), getattr(error, "msg", error)
            raise HistoryError(
                f"{source}:{line}: not JSON, or cut short: {why}", path=source, line=line
            ) from None
        yield line, text[begin:end], document


def _spans(document: Any) -> Iterator[dict[str, Any]]:
    """The spans of an OTLP document. One of metrics or logs has none."""
    if "resourceMetrics" in document or "resourceLogs" in document:
        return
    for group in document["batches" if "batches" in document else "resourceSpans"]:
        resource = _pairs(group.get("resource", {}).get("attributes"))
        for scope in group.get("scopeSpans") or group.get("instrumentationLibrarySpans") or ():
            for span in scope.get("spans", ()):
                status = span.get("status", {})
                yield {
                    "span.id": span.get("spanId", ""),
                    "span.name": span.get("name"),
                    "span.kind": _word(span.get("kind", 0), _KINDS),
                    "span.start": span.get("startTimeUnixNano"),
                    "span.end": int(span.get("endTimeUnixNano", 0)) or None,
                    "span.status": _word(status.get("code", 0), _STATUSES),
                    "span.message": status.get("message"),
                    **resource,
                    **_pairs(span.get("attributes")),
                }


def _printed(span: Any) -> dict[str, Any]:
    """A span of the console exporter."""
    return {
        "span.id": span["context"]["span_id"],
        "span.name": span["name"],
        "span.kind": _word(span["kind"], _KINDS),
        "span.start": span["start_time"],
        "span.end": span["end_time"],
        "span.status": _word(span["status"]["status_code"], _STATUSES),
        "span.message": span["status"].get("description"),
        **span["resource"].get("attributes", {}),
        **(span["attributes"] or {}),
    }


def _word(code: int | str, words: tuple[str, ...]) -> str:
    """An enum, which comes as its number or its name.

    >>> _word(2, _STATUSES), _word("STATUS_CODE_ERROR", _STATUSES), _word("SpanKind.CLIENT", _KINDS)
    ('error', 'error', 'client')
    """
    return words[code] if isinstance(code, int) else re.split(r"[._]", code)[-1].lower()


def _pairs(pairs: Any) -> dict[str, Any]:
    return {str(pair["key"]): _value(pair.get("value")) for pair in pairs or ()}


def _value(typed: Any) -> Any:
    """The value in `{"intValue": "5"}` and its kind."""
    kind, value = next(iter((typed or {"": None}).items()))
    if kind == "arrayValue":
        return [_value(item) for item in value.get("values", ())]
    return _pairs(value.get("values")) if kind == "kvlistValue" else value
