"""One field mapping serves JSON, EDN, CSV and Jepsen's logs."""

import json
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.support.history_files import load_text, with_types
from weaklink import check, load
from weaklink.harness.history.history import History

Record = dict[str, Any]


def format_records(records: list[Record], format: str) -> str:
    if format == "csv":
        names = list(dict.fromkeys(name for record in records for name in record))
        rows = [[str(record.get(name, "")) for name in names] for record in records]
        return "\n".join(map(",".join, [names, *rows]))
    if format == "edn":
        lines = [json.dumps(record, separators=(", ", " ")) for record in records]
        return "\n".join(lines).replace("null", "nil")
    return "\n".join(map(json.dumps, records))


def load_valid(text: str, format: str, *, is_columnar: bool = False, **options: Any) -> History:
    history = load_text(text, format, is_columnar=is_columnar, **options)
    assert isinstance(history, History), history
    return history


def load_records(records: list[Record], format: str = "jsonl", **options: Any) -> History:
    return load_valid(format_records(records, format), format, **options)


def generate_layouts(rng: Random, values: list[Any]) -> dict[str, list[Record]]:
    """Return the same random operations as several tools would record them."""
    layouts: dict[str, list[Record]] = {"jepsen": [], "events": [], "calls": [], "porcupine": []}
    for i in range(8):
        f = rng.choice(["read", "write"])
        key = rng.randrange(2)
        outcome = rng.choice(["ok", "ok", "fail", "info"])
        value = rng.choice(values)
        argument = value if f == "write" else None
        result = value if outcome == "ok" else argument
        start = 10 * i
        end = start + rng.choice([1, 12, 23])
        for phase, type_, data, time in (
            ("call", "invoke", argument, start),
            ("return", outcome, result, end),
        ):
            common = {"key": key, "value": data}
            layouts["jepsen"].append(common | {"process": i, "f": f, "type": type_, "time": time})
            event = common | {"client_id": i, "op": f, "kind": phase, "time_ns": time}
            layouts["events"].append(event if phase == "call" else event | {"status": outcome})
        call = {"ClientId": i, "Call": start, "Return": end, "Status": outcome}
        layouts["calls"].append(call | {"kind": f.upper(), "key": key, "value": result})
        request = {"Op": f, "Key": key, "Value": argument}
        layouts["porcupine"].append(call | {"Input": request, "Output": {"Value": result}})
    layouts["jepsen"].sort(key=lambda record: record["time"])
    return layouts


@pytest.mark.parametrize("is_columnar", [False, True])
@pytest.mark.parametrize("format", ["jsonl", "edn", "csv"])
@pytest.mark.slow
def test_every_layout_gives_the_recorded_operations(format: str, is_columnar: bool) -> None:
    values: list[Any] = [1, 2, "a"]
    if format != "csv":
        values += ["1", 1.0, True, "", "None", " a", "ok", [1], {"a": 1}]
    for seed in range(20):
        layouts = generate_layouts(Random(seed), values)
        expected = layouts["jepsen"]
        if format == "csv":
            del layouts["porcupine"]
        for records in layouts.values():
            history = load_records(records, format, is_columnar=is_columnar)
            loaded = [{name: getattr(op, name) for name in expected[0]} for op in history]
            assert with_types(loaded) == with_types(expected), records


@pytest.mark.parametrize("format", ["jsonl", "edn", "csv"])
def test_the_same_pairs_apply_to_every_format(format: str) -> None:
    records: list[Record] = [
        {"who": "a", "way": "out", "verb": "SET", "body": 1},
        {"who": "nemesis", "verb": "crash"},
        {"who": "b", "way": "out", "verb": "PING"},
        {"who": "a", "way": "in", "code": 504},
    ]
    columns = "process=who,phase=way,f=verb,value=body,type=code"
    columns += ",type.invoke=out,type.info=5*,f.write=SET,skip.verb=PING"
    history = load_records(records, format, columns=columns)
    assert [(op.process, op.type, op.f) for op in history] == [
        (0, "invoke", "write"),
        ("nemesis", "info", "crash"),
        (0, "info", "write"),
    ]


def test_faults_need_no_value_column() -> None:
    text = "id,client,op,start,end\n1,0,acquire,1,2\n2,nemesis,crash,3,4\n"
    assert len(load_valid(text, "csv", columns="ignore=id").faults) == 2


def test_a_jepsen_log_can_be_filtered() -> None:
    text = "0 :invoke :ping nil\n0 :ok :ping nil\n0 :invoke :read nil\n0 :ok :read 1\n"
    assert [op.value for op in load_valid(text, "log", columns="skip.f=ping")] == [None, 1]


def test_a_mapping_keeps_the_other_fields_of_jepsen_entries() -> None:
    text = """{:process 0 :type :invoke :f :getData :value [1 "/a"] :session 3 :link 2}
        {:process 0 :type :info :f :getData :value [1 5] :position 9 :observed nil}
        {:process 1 :type :invoke :f :read :value [1 nil]}
        {:process 1 :type :ok :f :read :value [1 4]}"""
    direct = load_valid(text, "edn", split_key=True)
    mapped = load_valid(text.replace(":f ", ":verb "), "edn", split_key=True, columns="f=verb")
    assert mapped.ops == direct.ops
    assert mapped.details == direct.details == {0: {"link": 2}}


def test_start_and_end_are_used_with_jepsen_names_in_a_directory(tmp_path: Path) -> None:
    records: list[Record] = [
        {"process": 0, "type": "ok", "f": "write", "value": 1, "start": 1, "end": 2},
        {"process": 1, "type": "ok", "f": "read", "value": None, "start": 3, "end": 4},
    ]
    (tmp_path / "history.jsonl").write_text(json.dumps(records, indent=1))
    assert check(load(tmp_path), "register").verdict == "invalid"


@pytest.mark.parametrize(("columns", "outcome"), [("type=done", "info"), ("type=", "ok")])
def test_a_flag_that_may_be_the_outcome_must_be_explained(columns: str, outcome: str) -> None:
    text = '{"op": "write", "value": 1, "call": 1, "return": 2, "done": false}'
    assert "--columns type=done" in str(load_text(text, "jsonl", is_columnar=False))
    assert load_valid(text, "jsonl", columns=columns).ops[1].type == outcome


def test_an_edn_result_in_another_field_must_be_named() -> None:
    text = (
        "{:process 0 :type :invoke :f :read :value nil} {:process 0 :type :ok :f :read :result 1}"
    )
    assert "--columns output=result" in str(load_text(text, "edn", is_columnar=False))
    assert load_valid(text, "edn", columns="output=result").ops[1].value == 1


def test_mapped_edn_values_must_not_differ_only_in_notation() -> None:
    text = '{:op :write :input :a :call 1 :return 2}\n{:op :read :output "a" :call 3 :return 4}'
    assert "file:2: 'a' is a string here" in str(load_text(text, "edn", is_columnar=False))


@pytest.mark.parametrize("is_columnar", [False, True])
@pytest.mark.parametrize(("old", "verdict"), [("p", "valid"), ("x", "invalid")])
def test_a_keyed_cas_may_be_flat(old: str, verdict: str, is_columnar: bool) -> None:
    records = [
        {"process": 0, "type": type_, "f": f, "value": value}
        for f, value in (("write", ["a", "p"]), ("cas", ["a", old, "q"]))
        for type_ in ("invoke", "ok")
    ]
    history = load_records(records, "edn", split_key=True, is_columnar=is_columnar)
    assert check(history, "cas-register").verdict == verdict


def test_a_keyed_read_of_nothing_gets_only_the_hint() -> None:
    read = {"process": 0, "f": "read", "value": [3, None]}
    history = load_records([read | {"type": "invoke"}, read | {"type": "ok"}])
    message = str(check(history, "cas-register").message)
    assert "--partition-by key" in message
    assert "completed with" not in message
