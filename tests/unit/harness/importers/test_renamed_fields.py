"""With any model, renaming or adding a field may remove the verdict, but never switches it."""

from __future__ import annotations

import json
from collections import Counter
from random import Random
from typing import Any

import pytest

from tests.support.generators.checkable_records import GENERATED_MODELS, Record, generate_records
from tests.support.history_files import load_text
from tests.support.seeds import Seeds
from tests.unit.harness.importers.test_unused_fields import NO_VERDICT, iter_changes, rename_field
from weaklink import check
from weaklink.checker.lookup import list_model_names
from weaklink.harness.base.errors import HistoryError

NEVER_INVALID = ("availability", "convergence", "stats")  # Without a run's other files.


def judge(records: list[Record], model: str) -> str:
    """Return "valid", "invalid" or NO_VERDICT. No gap keeps a history from passing."""
    history = load_text("\n".join(map(json.dumps, records)), "jsonl", is_columnar=False)
    if isinstance(history, str):
        return NO_VERDICT
    options: dict[str, Any] = {"max_staleness_versions": 0} if "staleness" in model else {}
    gaps = ("logs-not-checked", "sessions-not-moved")
    try:
        verdict = check(history, model, explain=False, accept_gaps=gaps, **options).verdict
    except HistoryError:
        return NO_VERDICT
    return NO_VERDICT if verdict == "unknown" else str(verdict)


def test_every_model_is_generated() -> None:
    names = {name if "jepsen" in name else name.partition(":")[0] for name in GENERATED_MODELS}
    assert names == set(list_model_names())


@pytest.mark.parametrize("model", GENERATED_MODELS)
def test_renaming_or_adding_a_field_never_switches_the_verdict(model: str, seeds: Seeds) -> None:
    """Only the first histories with each verdict are changed, because one verdict may be rare."""
    verdicts = Counter[str]()
    for seed in seeds(1):
        rng = Random(f"{model}/{seed}")
        found = Counter[str]()
        for _ in range(5 if model in NEVER_INVALID else 200):
            records = generate_records(model, rng)
            if rng.random() < 0.5:
                records.sort(
                    key=lambda record: str(record["process"])
                )  # Only the times order them.
            before = judge(records, model)
            found[before] += 1
            if before == NO_VERDICT or found[before] > 2:
                continue
            for changed in iter_changes(records, rng):
                assert {before, judge(changed, model)} != {"valid", "invalid"}, (before, changed)
            if min(found["valid"], found["invalid"]) >= 2:
                break
        verdicts += found
    assert model in NEVER_INVALID or (verdicts["valid"] and verdicts["invalid"])


def make_call(time: int, f: str, value: Any, result: Any, **fields: Any) -> list[Record]:
    """Return the events of an operation. Only its completion has `fields`, except for `key`."""
    common = {"process": 0, "f": f} | ({"key": fields["key"]} if "key" in fields else {})
    return [
        common | {"type": "invoke", "time": time, "value": value},
        common | {"type": "ok", "time": time + 1, "value": result, **fields},
    ]


@pytest.mark.parametrize(
    ("model", "field", "calls", "verdict"),
    [
        ("multi-kv", "key", [make_call(0, "get", None, 1, key="x"),
                             make_call(2, "txn", [["read", "y", None]], [["read", "y", None]])],
         "invalid"),
        ("fenced-lock", "value", [make_call(0, "acquire", None, 0)], "invalid"),
        ("rw-register:read-your-writes", "session",
         [make_call(0, "write", 1, 1, session="a"), make_call(2, "read", None, None, session="b")],
         "valid"),
        ("lost-writes", "node",
         [make_call(0, "add", 1, 1), make_call(2, "elements", None, [], node="n1"),
          make_call(4, "elements", None, [1], node="n2")],
         "invalid"),
    ],
)  # fmt: skip
def test_field_that_decides_a_verdict_must_be_mapped(
    model: str, field: str, calls: list[list[Record]], verdict: str
) -> None:
    records = [event for call in calls for event in call]
    assert judge(records, model) == verdict
    assert judge(rename_field(records, field, "k"), model) == NO_VERDICT
