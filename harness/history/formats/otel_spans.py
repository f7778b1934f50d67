"""Read OpenTelemetry spans as table rows, from OTLP JSON or Python's console exporter.

A span's cells are its attributes, the attributes of its resource, and its built-in fields, named
`span.name`, `span.start` and so on. See "JSON Protobuf Encoding" in the OTLP specification.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.formats.tabular.table import HistoryTable

SPANS_FILE_START = re.compile(
    rb'\s*\{\s*"(?:resource(?:Spans|Metrics|Logs)"|batches"|name":\s*"[^\n]*",\s*"context":)'
)

_SPAN_KINDS = ("unspecified", "internal", "server", "client", "producer", "consumer")
_SPAN_STATUSES = ("unset", "ok", "error")
# Only spans have this field, so it locates the line of each span.
_SPAN_MARKER = re.compile(r'"startTimeUnixNano"')
_WHITESPACE = re.compile(r"\s*")

# The ways in which instrumentation reports a failure without setting the status of the span.
_FAILURE_EVENT = re.compile(r"exception|error|time[d_ -]*out|deadline|cancel", re.IGNORECASE)
_FAILURE_ATTRIBUTES = (
    "error.type",
    "error.kind",
    "error.message",
    "error.msg",
    "exception.type",
    "exception.message",
)
_FAILURE_FLAGS = ("timeout", "timed_out", "cancelled", "canceled")
_HTTP_SUCCESS = r"[123]\d\d"
_RPC_SUCCESS = "0|OK"
_SUCCESS_CODES = {
    "http.response.status_code": _HTTP_SUCCESS,
    "http.status_code": _HTTP_SUCCESS,
    "rpc.grpc.status_code": _RPC_SUCCESS,
    "rpc.response.status_code": _RPC_SUCCESS,
    "db.response.status_code": r"0|OK|0[012]\w{3}|2\d\d",  # SQLSTATE classes 00 to 02, or HTTP.
    "otel.status_code": "OK|UNSET",
}
_NOT_FOUND = re.compile("404|5|NOT_FOUND", re.IGNORECASE)


def read_spans(text: str, source: str) -> HistoryTable:
    """Parse the OpenTelemetry spans in concatenated JSON documents into one table row each.

    Raises HistoryError if the input is invalid.
    """
    records: dict[Any, tuple[int, dict[str, Any]]] = {}  # The line and cells of each span.
    count = 0
    for line, raw, document in _iter_documents(text, source):
        try:
            spans = (
                [_parse_console_span(document)]
                if "context" in document
                else list(_iter_otlp_spans(document))
            )
        except (AttributeError, LookupError, TypeError, ValueError, RecursionError) as error:
            reason = f"missing field {error}" if isinstance(error, KeyError) else error
            raise HistoryError(
                f"{source}:{line}: invalid OpenTelemetry spans: {reason}", path=source, line=line
            ) from None

        starts = _SPAN_MARKER.finditer(raw)
        offset = 0
        for cells in spans:
            if start := next(starts, None):
                line = line + raw.count("\n", offset, start.end())
                offset = start.end()
            count += 1
            records.setdefault(repr(cells) if cells["span.id"] else count, (line, cells))

    notes = []
    if duplicates := count - len(records):  # Exporters resend spans that were not acknowledged.
        notes.append(f"ignored duplicate spans: {duplicates:,}")
    hosts = {str(cells.get("host.name")) for _, cells in records.values()} - {"None"}
    if len(hosts) > 1:
        notes.append(f"the spans are from {len(hosts)} hosts: assuming that their clocks agree")

    lines = [line for line, _ in records.values()]
    spans = [cells for _, cells in records.values()]
    names = dict.fromkeys(name for cells in spans for name in cells)
    columns = {name: [cells.get(name) for cells in spans] for name in names}
    return HistoryTable(source, lines, columns, notes=tuple(notes), is_spans=True)


def _iter_documents(text: str, source: str) -> Iterator[tuple[int, str, Any]]:
    """Yield `(first line number, source text, value)` for each JSON document."""
    decode = json.JSONDecoder().raw_decode
    line = 1
    last = 0
    end = 0
    while (start := _WHITESPACE.match(text, end).end()) < len(text):  # type: ignore[union-attr]
        line = line + text.count("\n", last, start)
        last = start
        try:
            document, end = decode(text, start)
        except (ValueError, RecursionError) as error:
            line = getattr(error, "lineno", line)
            reason = getattr(error, "msg", error)
            raise HistoryError(
                f"{source}:{line}: invalid or truncated JSON: {reason}", path=source, line=line
            ) from None
        yield line, text[start:end], document


def _iter_otlp_spans(document: Any) -> Iterator[dict[str, Any]]:
    """Yield a flat dict of fields and attributes for each span in an OTLP JSON document."""
    if "resourceMetrics" in document or "resourceLogs" in document:
        return
    for group in document["batches" if "batches" in document else "resourceSpans"]:
        resource = _parse_attributes(group.get("resource", {}).get("attributes"))
        for scope in group.get("scopeSpans") or group.get("instrumentationLibrarySpans") or ():
            for span in scope.get("spans", ()):
                status = span.get("status", {})
                cells = {
                    "span.id": str(span.get("spanId") or ""),
                    "span.trace": span.get("traceId"),
                    "span.parent": str(span.get("parentSpanId") or ""),
                    "span.name": span.get("name"),
                    "span.kind": _enum_name(span.get("kind", 0), _SPAN_KINDS),
                    "span.start": span.get("startTimeUnixNano"),
                    "span.end": int(span.get("endTimeUnixNano", 0)) or None,
                    "span.status": _enum_name(status.get("code", 0), _SPAN_STATUSES),
                    "span.message": status.get("message"),
                    **resource,
                    **_parse_attributes(span.get("attributes")),
                }
                links = [link.get("spanId") for link in span.get("links") or ()]
                yield _add_derived_cells(cells, span.get("events"), links)


def _parse_console_span(span: Any) -> dict[str, Any]:
    """Flatten a span from OpenTelemetry's console exporter into a dict of table cells."""
    cells = {
        "span.id": str(span["context"]["span_id"]),
        "span.trace": span["context"].get("trace_id"),
        "span.parent": str(span.get("parent_id") or ""),
        "span.name": span["name"],
        "span.kind": _enum_name(span["kind"], _SPAN_KINDS),
        "span.start": span["start_time"],
        "span.end": span["end_time"],
        "span.status": _enum_name(span["status"]["status_code"], _SPAN_STATUSES),
        "span.message": span["status"].get("description"),
        **span["resource"].get("attributes", {}),
        **(span["attributes"] or {}),
    }
    links = [link["context"]["span_id"] for link in span.get("links") or ()]
    return _add_derived_cells(cells, span.get("events"), links)


def _add_derived_cells(cells: dict[str, Any], events: Any, links: list[Any]) -> dict[str, Any]:
    """Add the cells that summarize a span's events, links and status codes.

    `span.failure` is a sign that the operation failed. `span.not_found` is a status code that is a
    result for a read, and a failure for any other operation. `span.links` has the producers of the
    messages that a consumer received.
    """
    codes = {
        f"{name} {cells[name]}": str(cells[name])
        for name, success in _SUCCESS_CODES.items()
        if cells.get(name) is not None
        and not re.fullmatch(success, str(cells[name]), re.IGNORECASE)
    }
    not_found = [text for text, code in codes.items() if _NOT_FOUND.fullmatch(code)]
    failures = [text for text in codes if text not in not_found]
    failures += [str(cells[name]) for name in _FAILURE_ATTRIBUTES if cells.get(name)]
    failures += [name for name in _FAILURE_FLAGS if str(cells.get(name)).lower() == "true"]
    if cells["span.status"] != "ok":  # An explicit ok means that the exception was handled.
        names = (str(event.get("name")) for event in events or ())
        failures += filter(_FAILURE_EVENT.search, names)

    derived = {
        "span.failure": next(iter(failures), None),
        "span.not_found": next(iter(not_found), None),
        "span.links": list(map(str, links)) if cells["span.kind"] == "consumer" else [],
    }
    built_in = {name: cell for name, cell in cells.items() if name.startswith("span.")}
    return built_in | derived | {name: cells[name] for name in cells if name not in derived}


def _enum_name(code: int | str, names: tuple[str, ...]) -> str:
    """Return the lowercase name of an enum value that is given as a number or a name.

    >>> [_enum_name(code, _SPAN_STATUSES) for code in (2, "STATUS_CODE_ERROR")]
    ['error', 'error']
    >>> _enum_name("SpanKind.CLIENT", _SPAN_KINDS)
    'client'
    """
    return names[code] if isinstance(code, int) else re.split(r"[._]", code)[-1].lower()


def _parse_attributes(pairs: Any) -> dict[str, Any]:
    return {str(pair["key"]): _parse_any_value(pair.get("value")) for pair in pairs or ()}


def _parse_any_value(any_value: Any) -> Any:
    """Unwrap an OTLP AnyValue, such as `{"intValue": "5"}`."""
    kind, value = next(iter((any_value or {"": None}).items()))
    if kind == "intValue" and re.fullmatch(r"-?[0-9]{1,20}", str(value)):
        return int(value)
    if kind == "arrayValue":
        return [_parse_any_value(item) for item in value.get("values", ())]
    return _parse_attributes(value.get("values")) if kind == "kvlistValue" else value
