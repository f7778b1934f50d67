"""Convert anomalies to the data that `weaklink check --json` prints."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.proof import Proof
from weaklink.harness.history.formatting import format_call_label, format_unquoted
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INFO, OK
from weaklink.harness.history.values import to_json_data
from weaklink.harness.report.swimlanes import get_return_time, index_calls

MAX_VALUE_BYTES = 2_000  # Of a value encoded as JSON.


def serialize_anomalies(history: History, result: CheckResult) -> tuple[dict[str, object], ...]:
    """Convert all anomalies to JSON-compatible dictionaries."""
    proofs = [anomaly.minimal_proof for anomaly in result.anomalies if anomaly.minimal_proof]
    proofs += [anomaly.proof for anomaly in result.anomalies]
    calls = index_calls(history, {index for proof in proofs for index in proof.ops})
    return tuple(anomaly_to_dict(anomaly, calls) for anomaly in result.anomalies)


def anomaly_to_dict(anomaly: Anomaly, calls: Mapping[int, Call]) -> dict[str, object]:
    """Convert an anomaly to the JSON-compatible data that `--json` prints."""
    minimal_proof = anomaly.minimal_proof
    return {
        "description": anomaly.message,
        "kind": anomaly.kind,
        "key": to_json_data(anomaly.key),
        "window": list(anomaly.window),
        **_proof_to_dict(anomaly.proof, calls),
        "minimal_proof": _proof_to_dict(minimal_proof, calls) if minimal_proof else None,
    }


def _proof_to_dict(proof: Proof, calls: Mapping[int, Call]) -> dict[str, object]:
    op_indices = [i for i in sorted(proof.ops) if i in calls]
    return {
        "violating_op": proof.culprit,
        "verified": proof.verified,
        "counterexample": [_call_to_dict(proof, i, calls[i]) for i in op_indices],
        "edges": [
            {
                "source": edge.source.op,
                "target": edge.target.op,
                "kind": edge.kind,
                "label": edge.reason,
                "evidence": sorted(proof.list_evidence(edge)),
            }
            for edge in proof.cycle
        ],
        "op_names": [{"op": op, "name": name} for op, name in proof.names.items()],
        "start_states": list(proof.start_states),
        "notes": list(proof.explanation),
    }


def _call_to_dict(proof: Proof, index: int, call: Call) -> dict[str, object]:
    """Convert the counterexample operation at history index `index` to JSON-compatible data."""
    completion = call.completion
    return {
        "index": index,
        "process": call.invoke.process,
        "f": call.invoke.f,
        "description": format_call_label(call),
        "value": _to_json_value(call.invoke.value),
        "type": completion.type if completion is not None else INFO,
        "result": _to_json_value(completion.value)
        if completion is not None and completion.type == OK
        else None,
        "call": call.invoke.time,
        "return": get_return_time(call),
        "optional": index in proof.optional_ops,
    }


def _to_json_value(value: Any) -> Any:
    """Return `value` unchanged, or as a truncated string if it is too large or not JSON."""
    try:
        if len(msgspec.json.encode(value)) <= MAX_VALUE_BYTES:
            return value
    except (TypeError, ValueError):
        pass
    return format_unquoted(value, 200)
