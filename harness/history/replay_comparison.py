"""Compare histories that different releases recorded."""

from __future__ import annotations

from typing import Any

import msgspec

from weaklink.harness.history.op import NEMESIS, error_code


def normalize_events(jsonl: bytes) -> list[bytes]:
    """Return the lines of a history.jsonl without free text, so that releases can be compared."""
    return [_strip_descriptions(line) for line in jsonl.splitlines()]


def _strip_descriptions(line: bytes) -> bytes:
    """Remove from a history line the text that another release may word differently."""
    try:
        event = msgspec.json.decode(line, type=dict[str, Any])
    except msgspec.MsgspecError:
        return line
    if "error" in event:
        event["error"] = error_code(event["error"])
    if event.get("process") == NEMESIS and isinstance(value := event.get("value"), dict):
        # An invocation repeats the plan's spelling. Its completion says what happened.
        stable_fields = ("fault", "state", "targets") if "state" in value else ("package",)
        event["value"] = {name: value.get(name) for name in stable_fields}
    return msgspec.json.encode(event)
