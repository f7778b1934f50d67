"""Tests for importing CSV files and Jepsen logs."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec import UNSET

from tests.support.paths import DATA
from weaklink import check
from weaklink.harness.base.errors import UserError
from weaklink.harness.cli.main import main
from weaklink.harness.history.history import History
from weaklink.harness.results.history_loader import load

HISTORIES_DIR = DATA / "histories"
CSV_HEADER = "client,op,value,start,end,status\n"


@pytest.fixture(autouse=True)
def _in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def load_text(text: str, columns: str = "", encoding: str = "utf-8") -> History:
    Path("h").write_bytes(text.encode(encoding))
    return load("h", columns=columns)


def summarize_calls(history: History) -> list[tuple[Any, ...]]:
    """Return `(f, argument, completion type, result)` for each completed call."""
    return [
        (call.invoke.f, call.invoke.value, call.completion.type, call.completion.value)
        for call in history.calls
        if call.completion
    ]


@pytest.mark.parametrize(
    ("file", "code", "message"),
    [
        ("ops.csv", 1, 'read of key "a" by process 2 returned 4 at 4 ms'),
        (
            "ops.csv",
            1,
            "guessed the column mapping: --columns "
            "process=client,f=op,key=key,value=value,type=result,",
        ),
        ("jepsen-logging-json.log", 1, "returned nothing, after write 7"),
        ("last-line.jsonl", 254, ":2: Object missing required field `type` (found `typ` instead)"),
    ],
)
def test_check_reports_on_sample_files(
    file: str, code: int, message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["check", str(HISTORIES_DIR / file), "--model", "register"]) == code
    assert message in "".join(capsys.readouterr())


@pytest.mark.parametrize(
    ("delimiter", "encoding"),
    [(",", "utf-8"), (";", "utf-8-sig"), ("\t", "utf-16"), ("|", "utf-8")],
)
def test_csv_with_one_row_per_operation(delimiter: str, encoding: str) -> None:
    text = (
        CSV_HEADER
        + 'b,READ,1.0,30,40,OK\na,write,"1",10,20,ok\n\n'
        + CSV_HEADER
        + "a,write,2,20,,\n"
    )
    history = load_text(text.replace(",", delimiter).replace("\n", "\r\n"), encoding=encoding)
    assert summarize_calls(history) == [
        ("write", 1, "ok", 1),
        ("write", 2, "info", 2),
        ("read", None, "ok", 1),
    ]
    assert [history.line_number(i) for i in history.invocation_indices] == [3, 6, 2]
    assert [call.invoke.process_name for call in history.calls] == ["a", "a", "b"]
    assert check(history, "register").verdict == "valid"


def test_csv_with_one_row_per_event() -> None:
    text = "time,process,event,f,key,value\n1,0,call,write,k,5\n3,0,ok,,,\n"
    history = load_text(text + "2,1,call,read,k,\n4,1,ok,read,k,5\n")
    assert summarize_calls(history) == [("write", 5, "ok", None), ("read", None, "ok", 5)]
    assert [(op.time, op.key) for op in history] == [(1, "k"), (2, "k"), (3, "k"), (4, "k")]


@pytest.mark.parametrize(
    ("start", "end", "columns", "duration_ns"),
    [
        ("1790000000.000000001", "1790000000.000000003", "", 2),
        ("1790000000000", "1790000000002", "", 2 * 10**6),
        ("1790000000000000", "1790000000000002", "", 2000),
        ("1790000000000000001", "1790000000000000003", "", 2),
        ("2026-11-02T09:14:01.000000001Z", "2026-11-02 10:14:01.000000003+01:00", "", 2),
        ("1,5", "2", "unit=ms", 500_000),
        ("0", "0,25", "", 250 * 10**6),
        ("20261102T091401.1Z", "20261102T091401.2Z", "", 10**8),
    ],
)
def test_timestamps_keep_full_precision(
    start: str, end: str, columns: str, duration_ns: int
) -> None:
    call, completion = load_text(f"op;value;start;end\nwrite;1;{start};{end}\n", columns)
    assert completion.time - call.time == duration_ns


def test_unused_column_is_noted() -> None:
    first, second, *_ = load_text("op,value,start,end,http\nwrite,1,1,2,504\n", "type=").assumptions
    assert first.endswith("unused columns: http") and second.endswith("with an end time as ok")


def test_column_mapping_is_the_same_inline_and_from_a_file() -> None:
    text = "who,verb,was,body,reply,t0,t1,http\n1,SET,,5,OK,1,2,201\n1,swap,5,6,false,2,3,200\n"
    text += "1,PING,,,,3,4,200\n1,SET,,7,,4,50,504\n1,GET /k,,,5,5,6,200\n1,SET,,8,,6,7,409\n"
    mapping = "process=who,f=verb,old=was,value=body,output=reply,start=t0,end=t1,type=http,"
    mapping += (
        "f.write=SET,f.cas=swap,f.read=GET*,type.ok=2*,type.fail=409,type.info=5*,skip.verb=PING"
    )
    Path("names").write_text("# ours\n" + mapping.replace(",", "\n"))
    history = load_text(text, mapping)
    assert list(history) == list(load_text(text, "names"))
    assert summarize_calls(history) == [
        ("write", 5, "ok", None),
        ("cas", [5, 6], "fail", [5, 6]),
        ("write", 7, "info", 7),
        ("read", None, "ok", 5),
        ("write", 8, "fail", 8),
    ]
    assert "ignored: PING (1)" in history.assumptions


def test_row_with_an_error_can_be_mapped_to_indeterminate() -> None:
    history = load_text("op,value,start,end,error\nwrite,1,1,2,reset\nread,1,3,4,\n", "type.info=*")
    assert summarize_calls(history) == [("write", 1, "info", 1), ("read", None, "ok", 1)]


def test_ties_keep_client_order_in_a_newest_first_file() -> None:
    history = load_text(CSV_HEADER + "1,read,2,2,2,ok\n1,write,2,1,1,ok\n1,write,1,1,1,ok\n")
    assert check(history, "register").verdict == "valid"


def test_ties_keep_client_order_in_a_file_sorted_by_client() -> None:
    history = load_text(
        CSV_HEADER + "1,write,1,5,5,ok\n1,read,1,5,5,ok\n2,read,,1,2,ok\n2,read,,3,4,ok\n"
    )
    assert check(history, "register").verdict == "valid"


def test_times_with_and_without_a_zone_get_a_note() -> None:
    history = load_text(CSV_HEADER + "1,write,1,2026-11-02 09:14:01+01,2026-11-02 09:14:02,ok\n")
    assert any("only some times have a time zone" in note for note in history.assumptions)


@pytest.mark.parametrize("cell", ["\\N", "NULL", "nan", "false", "0"])
def test_null_like_error_cell_means_success(cell: str) -> None:
    assert summarize_calls(load_text(f"op,value,start,end,error\nwrite,1,1,2,{cell}\n")) == [
        ("write", 1, "ok", 1)
    ]


@pytest.mark.parametrize(("yes", "no"), [("t", "f"), ("TRUE", "FALSE"), ("True", "False")])
def test_common_boolean_spellings_are_parsed(yes: str, no: str) -> None:
    text = f"op,old,value,output,start,end\ncas,1,2,{yes},1,2\ncas,1,3,{no},3,4\n"
    assert [call[2] for call in summarize_calls(load_text(text))] == ["ok", "fail"]
    text = f"op,value,result,start,end\ncontains,1,{yes},1,2\ncontains,2,{no},3,4\n"
    assert [call[3] for call in summarize_calls(load_text(text))] == [True, False]


@pytest.mark.parametrize("cell", ["['a', 1, None]", "('a', 1, None)", "{a,1,NULL}"])
def test_python_and_postgresql_lists_are_parsed(cell: str) -> None:
    assert summarize_calls(load_text(CSV_HEADER + f'1,read,"{cell}",1,2,ok\n'))[0][3] == [
        "a",
        1,
        None,
    ]


@pytest.mark.parametrize("cell", ["[a b]", "[x]", "[1j]", "(" * 300, "['\\ud800']"])
def test_malformed_list_stays_a_string(cell: str) -> None:
    assert summarize_calls(load_text(CSV_HEADER + f"1,read,{cell},1,2,ok\n"))[0][3] == cell


def test_empty_read_is_not_dropped() -> None:
    table = "op,value,result,start,end\nwrite,1,ok,1,2\nread,,,3,4\n"
    assert check(load_text(table), "register").verdict == "invalid"


def test_completion_keeps_its_own_key_and_node() -> None:
    history = load_text("process,type,f,key,value,node\n0,invoke,write,a,1,\n0,ok,write,b,1,n2\n")
    assert history.ops[1].node == "n2" and check(history, "register").verdict == "unknown"


def test_values_can_be_read_as_strings() -> None:
    text = CSV_HEADER + "1,put,1,1,2,ok\n1,append, 2,3,4,ok\n1,get,1 2,5,6,ok\n"
    assert check(load_text(text, "values=text"), "kv-append").verdict == "valid"


@pytest.mark.parametrize(
    ("text", "columns", "message"),
    [
        (
            CSV_HEADER + "1,read,1,1,2,ok",
            "f=verb",
            "'verb' was not found. Available columns: client, op, value, start, ",
        ),
        (CSV_HEADER + "1,read,1,1,2,ok", "proces=client", "did you mean 'process'?"),
        (CSV_HEADER + "1,read,1,1,2,ok", "unit=min", "unit: unknown 'min': one of ms, ns, s, us"),
        (CSV_HEADER + "1,read,1,1,2,ok", "nowhere", "expected NAME=COLUMN,... or a file"),
        (
            "a,b,c\n1,2,3",
            "",
            "Specify it with --columns f=NAME. Available columns: a, b",
        ),
        ("method,at,took\nGET,1,2", "", "start=NAME. If rows have a time and a duration"),
        ("op,value,start,end,HTTP Status\nread,1,1,2,200", "", "--columns 'type=HTTP Status', or"),
        ("op,body,output,start,end\nwrite,1,,1,2", "", "If it is, use --columns value=body"),
        ("op,value,got,start,end\nread,,1,1,2", "", "If it is, use --columns output=got"),
        (
            "op,value,result,start,end\nread,1,200,1,2",
            "",
            "h:2: the result of this read could be in column value or",
        ),
        (CSV_HEADER, "", "h:1: the file contains no operations"),
        (
            CSV_HEADER + '1,write,"a\nb",1,2,ok\n1,read,1,3',
            "",
            "h:4: the row has 4 cells, but the header has 6 columns",
        ),
        (CSV_HEADER + '1,write,"a,1,2,ok', "", "h:2: a quote in this row is never closed"),
        (CSV_HEADER + "1,read,1,soon,2,ok", "", "h:2: start is 'soon': expected a number"),
        (CSV_HEADER + "1,read,1,3,2,ok", "", "h:2: the operation ends before it starts"),
        (CSV_HEADER + "1,read,1,1,1e30,ok", "", "h:2: this time is centuries after"),
        (CSV_HEADER + "1,read,1,1,2,503", "", "h:2: unknown status '503'"),
        (
            CSV_HEADER + "1,read,1,1,2,404\n1,read,1,3,4,ok\n1,read,1,5,6,200\n1,read,1,7,8,404",
            "",
            "is unknown. Also unknown: '200'",
        ),
        (CSV_HEADER + "1,write,1,1,2,202", "type.ok=2*", "h:2: unknown status '202'"),
        (
            "op,value,status,at,took\nwrite,1,ok,9,8\nread,1,ok,5,2",
            "start=at,end=at",
            "h:1: operations start and end at the same time, but 'took' could be their duration",
        ),
        (
            CSV_HEADER + "1,read,1,1,5,ok\n1,read,1,2,6,ok",
            "",
            "h:3: client 1 is still busy with the operation on line 2",
        ),
        (
            CSV_HEADER + "".join(f"1,read,1,{t},{t},ok\n" for t in "2132"),
            "",
            "precedes or follows the one on line 2.",
        ),
        (
            CSV_HEADER + "1,read,1,1,1,ok\n2,write,1,1,1,ok",
            "",
            "h:1: all operations have the same time",
        ),
        ("op,key,start,end\nread,a,1,2\nread,,3,4", "", "h:3: this row has no key, but others do"),
        ("client,op,status\n1,read,ok", "", "h:2: a completion has no invocation"),
        ('{"resourceSpans": [3]}', "", "h:1: OpenTelemetry spans are not supported"),
        ('{"process": 0, "type": "invoke", "f": "read"}', "f=op", "'op' was not found"),
    ],
)
def test_invalid_input_gives_a_descriptive_error(text: str, columns: str, message: str) -> None:
    with pytest.raises(UserError) as error:
        load_text(text, columns)
    assert message in str(error.value)


@pytest.mark.parametrize(
    ("columns", "verdict"),
    [
        ("type.ok=2*,type.info=202", "valid"),
        ("type.ok=2*,type.info=*", "valid"),
        ("type.ok=2*,type.ok=202", "invalid"),
    ],
)
def test_accepted_request_is_a_success_only_if_named(columns: str, verdict: str) -> None:
    rows = "1,write,1,1,2,200\n1,write,2,3,4,202\n2,read,1,5,6,200\n"
    assert check(load_text(CSV_HEADER + rows, columns), "register").verdict == verdict


def test_operations_may_be_instantaneous_if_no_column_could_be_their_duration() -> None:
    text = "action,value,status,at,size\nwrite,1,ok,1,8\nread,1,ok,5,2"
    assert check(load_text(text, "start=at,end=at,ignore=size"), "register").verdict == "valid"


@pytest.mark.parametrize(
    ("read_value", "verdict"), [("1.0", "valid"), ("1", "valid"), ("2", "invalid")]
)
def test_fractions_may_sum_to_an_integer(read_value: str, verdict: str) -> None:
    history = load_text(
        f"{CSV_HEADER}1,add,0.5,1,2,ok\n1,add,0.5,3,4,ok\n1,read,{read_value},5,6,ok\n"
    )
    assert check(history, "counter").verdict == verdict


@pytest.mark.parametrize(
    "prefix",
    [
        "INFO [2026-03-01 00:02:11,257] jepsen worker 0 - jepsen.print ",
        "2026-03-01 00:02:11,257{GMT}\tINFO\t[jepsen worker 0] jepsen.print: ",
        None,
    ],
)
def test_current_jepsen_log_formats_are_parsed(prefix: str | None) -> None:
    messages = [
        "Waiting ...",
        "0\t:invoke\t:write\t1",
        "0\t:info\t:write\t1\tindeterminate: (timed out",
    ]
    lines = [
        prefix + message
        if prefix
        else json.dumps({"message": message, "logger_name": "jepsen.print"})
        for message in messages
    ]
    history = load_text("\n".join(lines) + "\n")
    assert [op.error for op in history] == [UNSET, "indeterminate: (timed out"]
    assert history.line_number(1) == 3
    with pytest.raises(UserError, match="h:3: "):
        load_text("\n".join(lines)[: -len(messages[2]) + 4])


@pytest.mark.parametrize(
    "ids",
    [
        ("1.1", "1.10"),
        ("1", "1.0"),
        ("0", "-0"),
        ("[2.5]", "[2.50]"),
        ("0.1", "0.10000000000000001"),
    ],
)
@pytest.mark.parametrize(
    "table",
    [
        "op,value,start,end\ngenerate,{0},1,2\ngenerate,{1},3,4\ngenerate,{1},5,6",
        "op,output,start,end\ngenerate,{0},1,2\ngenerate,{1},3,4\ngenerate,{1},5,6",
        "process,type,op,value\n"
        + "".join(f"0,invoke,generate,\n0,ok,generate,{{{i}}}\n" for i in (0, 1, 1)),
        "op;value;start;end\n"
        + "".join(f'txn;[["r", "{{{min(i, 1)}}}", 5]];{i};{i}\n' for i in range(3)),
    ],
    ids=["value", "output", "events", "transaction keys"],
)
def test_identifiers_are_equal_only_if_spelled_alike(table: str, ids: tuple[str, str]) -> None:
    history = load_text(table.format(*ids))
    first, second, third = (call.result for call in history.calls)
    assert first != second == third


def test_transaction_key_does_not_make_a_value_a_label() -> None:
    table = 'op;value;start;end\ntxn;[["w", 1, 1.0]];1;2\ntxn;[["r", 1, 1]];3;4'
    history = load_text(table)
    assert [call.result[0][2] for call in history.calls] == [1, 1]


@pytest.mark.parametrize(
    ("rows", "model", "columns", "exit_code"),
    [
        ("echo,a,OK", "echo", "", 1),
        ("generate,,a|generate,,a", "unique-ids", "", 1),
        ("read-init,,|write,1,|read,,", "causal", "", 1),
        ("echo,OK,OK", "echo", "", 0),
        ("increment,1,|increment,1,OK|increment,1,3", "counter", "", 0),
        ('cas,"[0,7]",true|read,,"[7,1]"', "versioned-register", "", 0),
        ("read,,NA|write,1,", "register", "", 2),
        ("read,,-|write,1,", "register", "", 2),
        ("read,NA,NA|write,1,NA", "register", "null=NA", 0),
        ("read,,NA|write,1,", "register", "null=", 1),
        ("read,,null|write,1,", "register", "null=NA", 1),
        ("read,,NA|write,1,", "register:NA", "", 0),
        ("write,1,|read,,NA", "register", "", 1),
        ("read,,|read,,NA", "register", "", 1),
        ("read,,a|write,a,", "register", "", 1),
        ("write,None,|read,,", "register", "", 1),
        ("write,null,|read,,NULL", "register", "", 1),
        ("write,None,|read,,", "register", "null=None", 0),
        ("write,None,|read,,None", "register", "", 0),
        ("read,,None|write,None,", "register", "", 2),
        ("read,None,None|write,None,None", "register", "", 0),
        ("write,a,|write,a ,|read,,a", "register", "", 1),
        ("write,a,|write,a ,|read,,a ", "register", "", 0),
        ("write,1,|write, 1,|read,,1", "register", "", 1),
        ('write,7,|cas,"[""7"",""b""]",|write,[draft] hi,', "cas-register", "", 0),
        ('write,7,|cas,"[""7"",""b""]",|write,"""a"" or ""b""",', "cas-register", "", 0),
        ("write, ,|read,,", "register", "", 1),
        ("write, 1,|read,,1", "register", "", 0),
        ("write,a  ,|read ,,a", "register", "", 0),
    ],
)
def test_outputs_nulls_and_whitespace(rows: str, model: str, columns: str, exit_code: int) -> None:
    lines = (f"{row},{2 * i},{2 * i + 1}\n" for i, row in enumerate(rows.split("|")))
    Path("h").write_text("op,input,output,start,end\n" + "".join(lines))
    assert main(["check", "h", "--model", model, "--columns", columns]) == exit_code


def test_ambiguous_null_is_reported_with_its_line_and_the_option() -> None:
    result = check(load_text("op,value,start,end\nread,NA,1,2\nwrite,1,3,4"), "register")
    assert "'NA' on line 2 means null" in str(result.message)
    assert "--columns null=NA" in result.findings[0].remedy


def test_unused_column_does_not_hide_a_lost_write() -> None:
    events = "id,process,type,f,value\n0,0,call,write,1\n1,0,ok,,\n2,0,call,read,\n3,0,ok,read,"
    operations = "id,op,value,start,end\n0,write,1,1,2\n1,read,,3,4"
    for history in (load_text(events, "ignore=id"), load_text(operations, "ignore=id")):
        assert check(history, "register").verdict == "invalid"


@pytest.mark.parametrize(
    "title", ["sep=;\n", "Requests, by client\n\n", "Run 7;;;\nDate;May 1;;\n"]
)
def test_lines_above_the_header_are_skipped(title: str) -> None:
    history = load_text(title + "op;value;start;end\nwrite;1;1;2\n")
    assert summarize_calls(history) == [("write", 1, "ok", 1)]
    assert history.line_number(0) == title.count("\n") + 2


@pytest.mark.parametrize("number", ["1.100", "1,100", "1.100.000"])
def test_thousands_separators_are_not_read_as_decimal_points(number: str) -> None:
    for rows in (f"write;1;900;{number}", f"add;900;1;2\nread;{number};3;4"):
        with pytest.raises(UserError, match="thousands separator"):
            load_text(f"op;value;start_ms;end_ms\n{rows}\n")


@pytest.mark.parametrize("start", ["0", "0.900", "1.000", "0.5"])
def test_three_decimals_are_a_fraction_beside_other_fractions(start: str) -> None:
    history = load_text(f"op;value;start_ms;end_ms\nwrite;1;{start};1.100\n")
    assert history.times[1] == 1_100_000


def test_malformed_operation_after_a_comment_is_reported_with_its_line() -> None:
    history = load_text("#TYPE System.Foo\nop,input,output,start,end\ncontains,7,1,3,4")
    assert str(check(history, "set").message).startswith("line 3: contains must return")


@pytest.mark.parametrize("filler_count", [0, pytest.param(8000, marks=pytest.mark.slow)])
def test_messages_call_clients_by_their_names(filler_count: int) -> None:
    """A large file is stored in columns, which must keep the names too."""
    filler = "".join(f"carol,write,0,{10 * n},{10 * n + 5},ok\n" for n in range(filler_count))
    stale_read = "alice,write,1,100000,100010,ok\nbob,read,null,100020,100030,ok\n"
    history = load_text(CSV_HEADER + filler + stale_read)
    assert (history.columns is not None) == bool(filler_count)
    description = check(history, "register").anomalies[0].description
    assert "client alice" in description and "client bob" in description
    assert "process" not in description
