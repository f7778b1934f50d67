"""Tests for loading histories that other tools recorded."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec import UNSET

from weaklink.harness.base.errors import HistoryError, UserError
from weaklink.harness.history.history import History, dump_jsonl
from weaklink.harness.history.op import Op
from weaklink.harness.importers.edn import dump_edn, format_edn
from weaklink.harness.importers.import_assumptions import describe_assumptions
from weaklink.harness.results.history_loader import load

JEPSEN_LOG = """INFO  jepsen.util - 4\t:invoke\t:cas\t[1 2]
INFO  jepsen.core - something else happened

INFO  jepsen.util - 3   :invoke :read   nil
INFO  jepsen.util - 4\t:fail\t:cas\t[1 2]
INFO  jepsen.util - 3   :fail   :read   :timed-out
INFO  jepsen.util - :nemesis\t:info\t:start\t"cut off n1"
INFO  jepsen.util - 4\t:invoke\t:write\t3
INFO  jepsen.util - 4\t:info\t:write\t:timed-out
"""


def write_history(directory: Path, text: str | bytes) -> Path:
    path = directory / "history"
    path.write_bytes(text.encode() if isinstance(text, str) else text)
    return path


def test_jepsen_log_is_parsed(tmp_path: Path) -> None:
    history = load(write_history(tmp_path, JEPSEN_LOG))
    assert [(op.process, op.type, op.f, op.value, op.error) for op in history] == [
        (4, "invoke", "cas", [1, 2], UNSET),
        (3, "invoke", "read", None, UNSET),
        (4, "fail", "cas", [1, 2], UNSET),
        (3, "fail", "read", None, "timed-out"),
        ("nemesis", "info", "start", "cut off n1", UNSET),
        (4, "invoke", "write", 3, UNSET),
        (4, "info", "write", None, "timed-out"),
    ]
    assert [op.time for op in history] == list(range(7))
    assert not history.is_timed


LOG_PREFIX_2019 = "INFO [2019-11-08 06:38:56,868] jepsen worker 0 - jepsen.util "
LOG_PREFIX_2020 = "2020-09-11 15:37:05,049{GMT}\tINFO\t[jepsen worker 0] jepsen.util: "
MULTILINE_MESSAGES = """\
2020-09-11 15:37:05,050{GMT}\tINFO\t[jepsen test runner] jepsen.core: Running test:
 {:nodes ["n1"],
  :last-op {:process 3 :type :ok :f :read :value nil}}
2020-09-11 15:37:05,051{GMT}\tINFO\t[jepsen node n1] jepsen.util: Waiting for port 2379 ...
2020-09-11 15:37:05,052{GMT}\tWARN\t[jepsen worker 0] jepsen.core: Process 0 crashed
java.lang.RuntimeException: sudo returned non-zero exit status 2 on n5. STDOUT:


STDERR:
ERROR: no such table
\tat java.util.concurrent.FutureTask.report(FutureTask.java:122) ~[na:1.8.0_352]
"""


@pytest.mark.parametrize("prefix", [LOG_PREFIX_2019, LOG_PREFIX_2020, ""])
@pytest.mark.parametrize("separator", ["\t", "  "])
def test_newer_jepsen_logs_and_history_txt_are_parsed(
    tmp_path: Path, prefix: str, separator: str
) -> None:
    messages = ["0 :invoke :cas [0,[1,2]]", "0 :fail :cas [0,[1,2]] :timed-out"]
    messages.append(":nemesis :info :start nil")
    text = "".join(f"{prefix}{line.replace(' ', separator)}\n" for line in messages)
    assert [
        (op.process, op.type, op.f, op.value, op.error)
        for op in load(write_history(tmp_path, text))
    ] == [
        (0, "invoke", "cas", [0, [1, 2]], UNSET),
        (0, "fail", "cas", [0, [1, 2]], "timed-out"),
        ("nemesis", "info", "start", None, UNSET),
    ]


def test_multiline_log_messages_are_skipped(tmp_path: Path) -> None:
    line = f"{LOG_PREFIX_2020}0\t:invoke\t:read\tnil\n"
    history = load(
        write_history(
            tmp_path,
            MULTILINE_MESSAGES
            + line
            + MULTILINE_MESSAGES
            + line.replace("invoke", "ok")
            + MULTILINE_MESSAGES,
        )
    )
    assert [op.type for op in history] == ["invoke", "ok"]


@pytest.mark.parametrize("prefix", [LOG_PREFIX_2019, LOG_PREFIX_2020, ""])
def test_truncated_operation_is_an_error_in_every_log_format(tmp_path: Path, prefix: str) -> None:
    line = f"{prefix}0\t:invoke\t:read\t"
    before = f"{line}nil\n" + (MULTILINE_MESSAGES if prefix else "")
    line_number = before.count("\n") + 1
    for end in range(len(prefix) or 1, len(line)):
        path = write_history(tmp_path, before + line[:end])
        with pytest.raises(
            HistoryError, match=f":{line_number}: incomplete or malformed log line: "
        ):
            load(path)


def test_edn_vector_list_and_lines_are_equivalent(tmp_path: Path) -> None:
    lines = (
        "{:type :invoke, :f :write, :value 1, :process 0, :time 10, :index 0}\n"
        "; a remark\n"
        "#jepsen.history.Op{:type :ok, :f :write, :value 1, :process 0, :time 12, :index 1}\n"
    )
    from_lines = load(write_history(tmp_path, lines))
    from_vector = load(write_history(tmp_path, f"[{lines}]"))
    from_list = load(write_history(tmp_path, f"({lines})"))
    assert list(from_lines) == list(from_vector) == list(from_list)
    assert [(op.type, op.time) for op in from_lines] == [("invoke", 10), ("ok", 12)]
    assert from_lines.is_timed


def test_failure_reason_is_preserved_and_never_invented(tmp_path: Path) -> None:
    text = """{:process 0 :type :invoke :f :cas :value [1 2]}
    {:process 0 :type :fail :f :cas :value [1 2] :error :not-leader}
    {:process 0 :type :invoke :f :cas :value [1 2]}
    {:process 0 :type :fail :f :cas :value [1 2]}
    {:process 0 :type :invoke :f :cas :value [1 2]}
    {:process 0 :type :fail :f :cas :value :timed-out}
    {:process 0 :type :invoke :f :write :value 1}
    {:process 0 :type :fail :f :write :value 1}"""
    errors = [op.error for op in load(write_history(tmp_path, text)) if op.type == "fail"]
    assert errors == ["not-leader", UNSET, "timed-out", UNSET]


def test_edn_key_field_is_parsed(tmp_path: Path) -> None:
    text = """{:process 0, :type :invoke, :f :append, :key "7", :value "x"}
    {:process 0, :type :ok, :f :append, :key "7", :value "x"}"""
    assert [(op.key, op.value) for op in load(write_history(tmp_path, text))] == [("7", "x")] * 2


def test_edn_values_are_split_into_key_and_value_only_on_request(tmp_path: Path) -> None:
    text = """{:process 0, :type :invoke, :f :cas, :value [1 [2 3]]}
    {:process 0, :type :ok, :f :cas, :value [1 [2 3]]}"""
    path = write_history(tmp_path, text)
    assert load(path).ops[0].value == [1, [2, 3]]
    split = load(path, split_key=True).ops[0]
    assert (split.key, split.value) == (1, [2, 3])
    with pytest.raises(HistoryError, match=r"history:1: the value should be \[key value\]: 3"):
        load(
            write_history(tmp_path, "{:process 0, :type :invoke, :f :write, :value 3}"),
            split_key=True,
        )


@pytest.mark.parametrize("index_and_time", ['"index":0,"time":1,', ""])
def test_json_values_are_split_into_key_and_value_on_request(
    tmp_path: Path, index_and_time: str
) -> None:
    def line(value: str) -> str:
        return f'{{{index_and_time}"process":0,"type":"invoke","f":"write","value":{value}}}\n'

    path = write_history(tmp_path, line('["x",[1,2]]'))
    assert load(path).ops[0].value == ["x", [1, 2]]
    split = load(path, split_key=True).ops[0]
    assert (split.key, split.value) == ("x", [1, 2])
    nemesis = '{"index":1,"time":2,"process":"nemesis","type":"info","f":"kill","value":"n1"}\n'
    more = "\n" + line('["x",3]').replace("0", "1") + nemesis + line("3").replace("0", "2")
    with pytest.raises(HistoryError, match=r"history:4: the value should be \[key value\]: 3"):
        load(write_history(tmp_path, more), split_key=True)
    keyed = line("3").replace('"f"', '"key":"x","f"')
    assert load(write_history(tmp_path, keyed), split_key=True).ops[0].value == 3


def test_byte_order_mark_is_ignored(tmp_path: Path) -> None:
    text = "\ufeff{:process 0, :type :invoke, :f :read, :value nil}"
    assert len(load(write_history(tmp_path, text)).ops) == 1


def test_exported_edn_round_trips(tmp_path: Path) -> None:
    ops = [
        Op(0, 0, 0, "invoke", "cas", [1, 2], key="a"),
        Op(1, 1, 1, "invoke", "read", None, key="b", node="n1"),
        Op(2, 1, 0, "fail", "cas", [1, 2], "precondition-failed", key="a", observed=3),
        Op(3, 2, "nemesis", "info", "kill", {"state": "installed", "targets": ["n1"]}),
        Op(4, 3, 1, "ok", "read", ["b", 2], key="b", node="n1", position=[1, 2], session=7, seq=0),
        Op(5, 4, 2, "invoke", "write", 3, key=5),
        Op(6, 5, 2, "info", "write", 3, ["timeout", "late"], key=5),
    ]
    path = tmp_path / "history.edn"
    dump_edn(ops, path)
    assert list(load(path)) == ops


def test_json_lines_with_and_without_times(tmp_path: Path) -> None:
    ops = [Op(0, 7, 0, "invoke", "read"), Op(1, 9, 0, "ok", "read", 3)]
    path = tmp_path / "h.jsonl"
    dump_jsonl(ops, path)
    assert list(load(path)) == ops
    bare = """{"process": 0, "type": "invoke", "f": "read"}

    {"process": 0, "type": "ok", "f": "read", "value": 3}"""
    assert [(op.index, op.time, op.value) for op in load(write_history(tmp_path, bare))] == [
        (0, 0, None),
        (1, 1, 3),
    ]


def test_keys_nested_in_an_unknown_field_are_ignored(tmp_path: Path) -> None:
    """The nested keys must not make the loader require a top-level time and index."""
    line = '{"process": 0, "type": "invoke", "f": "read", "at": {"index": 0, "time": 1}}'
    assert not load(write_history(tmp_path, line), columns="ignore=at").is_timed


def test_run_directory_loads_as_a_history(tmp_path: Path) -> None:
    dump_jsonl([Op(0, 0, 0, "invoke", "read")], tmp_path / "history.jsonl")
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1/log.jsonl").write_bytes(b"1\n")
    (tmp_path / "n1/state.json").write_text('{"digest": "d", "state": 1}')
    history = load(tmp_path)
    assert len(history) == 1
    assert history.node_states["n1"].digest == "d"


EDN_INVOKE = "{:process 0, :type :invoke, :f :read}\n"


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("", ":1: the file is empty"),
        ("\n \n", ":1: the file is empty"),
        ("; nothing\n", ":1: the file contains only blank lines and comments"),
        (b"\x7fELF\x02\x01\x00\xff\xfe", ":1: not text: contains a NUL byte"),
        (b"{:a 1}\n\x00\x00", ":2: not text: contains a NUL byte"),
        (b'{"index":0}\n\xff\xfe\n', ":2: "),
        ("hello world\n", ":1: not a history: expected JSON, EDN, CSV or a jepsen.log"),
        (EDN_INVOKE + "{:process 0, :type :ok, :f", ":2: unexpected end of file in"),
        (EDN_INVOKE + "{:process 0, :type :done, :f :read}", ":2: type is 'done'"),
        (
            EDN_INVOKE + EDN_INVOKE,
            ":2: process 0 invokes 'read' while its 'read' of line 1 is pending",
        ),
        (
            EDN_INVOKE + "{:process 1, :type :ok, :f :read}",
            ":2: process 1 completes 'read' as ok, but has",
        ),
        ("{:process 0, :type :invoke}", ":1: this operation has no :f field"),
        (
            '{:process 0, :type :invoke, :f :read} {:process "a", :type :invoke, :f :read}',
            ":1: process is 'a'",
        ),
        ("{:process 1.5, :type :invoke, :f :read}", ":1: process is 1.5"),
        ("[1 2]", ":1: not a map: '1'"),
        (
            "# Weaklink\n\nAs jepsen does.",
            ":1: not a history: expected JSON, EDN, CSV or a",
        ),
        ("[]", ":1: the file contains no operations"),
        (
            "[{:process 0 :type :invoke :f :read :time 9}\n"
            " {:process 0 :type :ok :f :read :time 3}]",
            ":2: 'read' of process 0 returns at 3, before it is called at 9 (line 1)",
        ),
        (
            JEPSEN_LOG + "INFO  jepsen.util - 4\t:invoke\t:wri",
            ":10: incomplete or malformed log line",
        ),
        (JEPSEN_LOG + "INFO  jepsen.util - 4", ":10: incomplete or malformed log line"),
        (JEPSEN_LOG + "%%% garbage", ":10: incomplete or malformed log line"),
        (
            JEPSEN_LOG + "INFO  jepsen.util - ,\t:invoke\t:read\tnil",
            ":10: this operation has no :process field",
        ),
        (JEPSEN_LOG + "INFO  jepsen.util - 9\t:ok\t:read\t3", ":10: process 9 completes 'read'"),
        (JEPSEN_LOG + "INFO  jepsen.util - 9\t:done\t:read\t3", ":10: type is 'done'"),
        (
            JEPSEN_LOG + "INFO  jepsen.util - 9\t:invoke\t:cas\t[1 2",
            ":10: unexpected end of file in",
        ),
        ('{"process": 0, "type": "invoke", "f": "read"', ":1: the last line is truncated"),
        ('{"process": 0, "type": "invoke"}\n', ":1: "),
    ],
)
def test_invalid_input_gives_one_error_with_its_location(
    tmp_path: Path, content: str | bytes, message: str
) -> None:
    path = write_history(tmp_path, content)
    with pytest.raises(HistoryError) as error:
        load(path)
    assert str(error.value).startswith(f"{path}{message}")
    fields = error.value.info.fields
    assert str(error.value).startswith(f"{fields['path']}:{fields['line']}: ")
    assert "\n" not in str(error.value)


def test_missing_file_and_unknown_format_are_user_errors(tmp_path: Path) -> None:
    with pytest.raises(UserError, match="No such file"):
        load(tmp_path / "none")
    with pytest.raises(UserError, match=r"no history\.jsonl, history\.edn"):
        load(tmp_path)
    with pytest.raises(UserError, match="unknown format 'end': did you mean 'edn'"):
        load(write_history(tmp_path, EDN_INVOKE), "end")


@pytest.mark.slow
def test_every_prefix_of_a_file_is_parsed_or_rejected(tmp_path: Path) -> None:
    for text in (JEPSEN_LOG, f"[{EDN_INVOKE}]", '{"process": 0, "type": "invoke", "f": "read"}\n'):
        for end in range(len(text)):
            path = write_history(tmp_path, text[:end])
            try:
                assert isinstance(load(path), History)
            except HistoryError as error:
                assert str(error).startswith(f"{path}:")


@pytest.mark.parametrize("name", ["h.jsonl", "h.edn"])
def test_identical_times_fall_back_to_line_order(tmp_path: Path, name: str) -> None:
    """Otherwise all operations would be concurrent, and a lost write would go undetected."""
    rows = [(0, "invoke", "write", 1), (0, "ok", "write", 1), (1, "invoke", "read", None)]
    rows.append((1, "ok", "read", None))
    ops = [Op(i, 0, process, type_, f, value) for i, (process, type_, f, value) in enumerate(rows)]
    (dump_jsonl if name.endswith("jsonl") else dump_edn)(ops, tmp_path / name)
    history = load(tmp_path / name)
    assert not history.is_timed
    assert [op.time for op in history.ops] == [0, 1, 2, 3]


FILE_FORMATS = ["json", "whole", "array", "edn"]


def encode_rows(file_format: str, rows: list[dict[str, Any]]) -> str:
    """Encode rows in one of FILE_FORMATS. "whole" is JSON Lines with an `index` field."""
    if file_format == "edn":
        fields = [
            " ".join(f":{name} {format_edn(value)}" for name, value in r.items()) for r in rows
        ]
        return "".join(f"{{{row}}}\n" for row in fields)
    if file_format == "whole":
        rows = [{"index": i} | row for i, row in enumerate(rows)]
    lines = [msgspec.json.encode(row).decode() for row in rows]
    return "[" + ",\n".join(lines) + "]\n" if file_format == "array" else "\n".join(lines)


def make_row(
    process: int | str, type_: str, f: str, value: object, **extra: object
) -> dict[str, Any]:
    return {"process": process, "type": type_, "f": f, "value": value} | extra


@pytest.mark.parametrize("file_format", FILE_FORMATS)
def test_negative_time_among_valid_times_is_an_error(tmp_path: Path, file_format: str) -> None:
    """Falling back to line order could make an invalid history valid."""
    rows = [
        make_row(1, "invoke", "read", None, time=100),
        make_row(1, "ok", "read", None, time=110),
        make_row(7, "invoke", "read", None, time=-1),
        make_row(7, "ok", "read", None, time=0),
        make_row(0, "invoke", "write", 1, time=10),
        make_row(0, "ok", "write", 1, time=20),
    ]
    path = write_history(tmp_path, encode_rows(file_format, rows))
    with pytest.raises(HistoryError) as error:
        load(path)
    assert str(error.value) == f"{path}:3: time is -1; it must be a non-negative integer"


@pytest.mark.parametrize("file_format", ["json", "array", "edn"])
def test_missing_time_is_reported_with_its_line(tmp_path: Path, file_format: str) -> None:
    rows = [make_row(0, "invoke", "read", None, time=1), make_row(0, "ok", "read", None)]
    path = write_history(tmp_path, encode_rows(file_format, rows))
    with pytest.raises(HistoryError) as error:
        load(path)
    assert str(error.value) == f"{path}:2: this operation has no time, but others do"


@pytest.mark.parametrize("file_format", FILE_FORMATS)
@pytest.mark.parametrize(
    "times", [(1767200000.25, 1767200001.75), ("2026-01-01T00:00:00Z", "2026-01-01T00:00:01.5Z")]
)
def test_times_may_be_seconds_or_dates(
    tmp_path: Path, file_format: str, times: tuple[object, object]
) -> None:
    rows = [
        make_row(0, "invoke", "read", None, time=times[0]),
        make_row(0, "ok", "read", None, time=times[1]),
    ]
    assert load(write_history(tmp_path, encode_rows(file_format, rows))).times == [0, 1_500_000_000]


def test_a_fraction_after_whole_times_needs_a_unit(tmp_path: Path) -> None:
    rows = [make_row(0, "invoke", "read", None, time=0), make_row(0, "ok", "read", None, time=1.5)]
    path = write_history(tmp_path, encode_rows("edn", rows))
    with pytest.raises(HistoryError, match=r":2: time is 1.5; .* --columns unit=s"):
        load(path)
    assert load(path, columns="unit=s").times == [0, 1_500_000_000]


@pytest.mark.parametrize("file_format", FILE_FORMATS)
def test_only_client_times_decide_whether_a_history_is_timed(
    tmp_path: Path, file_format: str
) -> None:
    fault = make_row("nemesis", "info", "kill", "n1")
    rows = [make_row(0, "invoke", "read", None), fault, make_row(0, "ok", "read", 3)]
    times = [(5, -1, 9), (-1, 7, -1)]
    with_times, without = [
        load(
            write_history(
                tmp_path,
                encode_rows(
                    file_format, [r | {"time": t} for r, t in zip(rows, timestamps, strict=True)]
                ),
            )
        )
        for timestamps in times
    ]
    assert with_times.is_timed
    assert [op.time for op in with_times] == [5, 5, 9]
    assert not without.is_timed
    assert [op.time for op in without] == [0, 1, 2]


@pytest.mark.parametrize("file_format", FILE_FORMATS)
def test_history_without_a_value_field_is_an_error(tmp_path: Path, file_format: str) -> None:
    rows: list[dict[str, Any]] = [
        {"time": 0, "process": "nemesis", "type": "info", "f": "kill", "value": "n1"},
        {"time": 1, "process": 0, "type": "invoke", "f": "write", "body": 1, "host": "a"},
        {"time": 2, "process": 0, "type": "ok", "f": "write"},
    ]
    path = write_history(tmp_path, encode_rows(file_format, rows))
    with pytest.raises(HistoryError) as error:
        load(path)
    assert str(error.value).startswith(f"{path}:2: cannot tell whether 'body' or 'host' is the val")
    del rows[1]["body"], rows[1]["host"]
    with pytest.raises(HistoryError, match=r":3: no operation has the field 'value' \(write null"):
        load(write_history(tmp_path, encode_rows(file_format, rows)))


@pytest.mark.parametrize("file_format", FILE_FORMATS)
def test_a_lock_needs_no_values(tmp_path: Path, file_format: str) -> None:
    rows = [
        {"time": time, "process": 0, "type": type_, "f": "acquire", "host": "a"}
        for time, type_ in enumerate(("invoke", "ok"))
    ]
    assert len(load(write_history(tmp_path, encode_rows(file_format, rows)))) == 2


# Exceeds Python's recursion limit, but not the parser's.
EXCESSIVE_DEPTH = 600 if sys.version_info < (3, 12) else 1100


@pytest.mark.parametrize(
    ("file_format", "depth", "line"),
    [
        ("json", EXCESSIVE_DEPTH, 2),
        ("array", EXCESSIVE_DEPTH, 2),
        ("edn", EXCESSIVE_DEPTH, 2),
        ("json", 100_000, 2),
        ("whole", 100_000, 2),
        ("array", 2_000_000, 1),  # The whole array is unreadable.
        ("edn", 100_000, 2),
    ],
)
def test_excessive_nesting_is_an_error(
    tmp_path: Path, file_format: str, depth: int, line: int
) -> None:
    deep = "[" * depth + "]" * depth
    rows = [make_row(0, "invoke", "read", None, time=0), make_row(0, "ok", "read", "DEEP", time=1)]
    path = write_history(tmp_path, encode_rows(file_format, rows).replace('"DEEP"', deep))
    with pytest.raises(HistoryError) as error:
        load(path)
    assert str(error.value).startswith(f"{path}:{line}: nested too deeply")


def test_json_array_elements_keep_their_line_numbers(tmp_path: Path) -> None:
    text = """[
      {"process": 0, "type": "invoke", "f": "write", "value": 1},
      {
        "process": 0, "type": "ok", "f": "write", "value": 1
      }, {"process": 0, "type": "invoke", "f": "write", "value": 1}
    ]"""
    history = load(write_history(tmp_path, text))
    assert [(op.type, op.value) for op in history] == [("invoke", 1), ("ok", 1), ("invoke", 1)]
    assert history.line_numbers == [2, 3, 5]
    for malformed, message in [
        (text.replace('"ok"', "3"), ":3: Expected `str`, got `int`"),
        (text.replace("}, {", "} {"), ":5: JSON is malformed"),
        (text[:-1], ":6: the file is truncated"),
    ]:
        path = write_history(tmp_path, malformed)
        with pytest.raises(HistoryError) as error:
            load(path)
        assert str(error.value).startswith(f"{path}{message}")
    fields = error.value.info.fields
    assert str(error.value).startswith(f"{fields['path']}:{fields['line']}: ")


@pytest.mark.parametrize("fragment", ["INFO ", "jepsen.", "a", " "])
@pytest.mark.slow
def test_very_long_log_lines_are_skipped(fragment: str, tmp_path: Path) -> None:
    log = tmp_path / "jepsen.log"
    long = f"INFO jepsen.core - {fragment * 200_000}"
    log.write_text(f"{long}\nINFO  jepsen.util - 0 :invoke :read nil\n{long}\n")
    assert len(load(log)) == 1


def test_fields_omitted_by_elle_are_inferred_and_noted(tmp_path: Path) -> None:
    completions_only = "{:type :ok, :value [[:append :x 1]]}\n{:type :ok, :value [[:r :x [1 2]]]}"
    history = load(write_history(tmp_path, completions_only))
    assert [(op.process, op.type, op.f) for op in history] == [
        (0, "invoke", "txn"), (1, "invoke", "txn"), (0, "ok", "txn"), (1, "ok", "txn")
    ]  # fmt: skip
    assert [note.split(":")[0] for note in describe_assumptions(history)][:2] == [
        "no operation has a process", "the history has only completions"
    ]  # fmt: skip
    alternating = (
        '{"type": "invoke", "f": "read", "value": null}\n{"type": "ok", "f": "read", "value": 1}'
    )
    assert [op.process for op in load(write_history(tmp_path, alternating))] == [0, 0]
