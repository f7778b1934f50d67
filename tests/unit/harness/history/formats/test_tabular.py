"""CSV, OpenTelemetry's spans and Jepsen's JSON logs are read as they are exported."""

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
from weaklink.harness.store.history_loader import load

CASES = DATA / "histories"
HEAD = "client,op,value,start,end,status\n"


@pytest.fixture(autouse=True)
def _in_a_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def read(text: str, columns: str = "", encoding: str = "utf-8") -> History:
    Path("h").write_bytes(text.encode(encoding))
    return load("h", columns=columns)


def calls(history: History) -> list[tuple[Any, ...]]:
    """Each operation: f, what it was called with, how it ended, and its answer."""
    return [
        (call.invoke.f, call.invoke.value, call.completion.type, call.completion.value)
        for call in history.calls
        if call.completion
    ]


@pytest.mark.parametrize(
    ("file", "code", "said"),
    [
        ("ops.csv", 1, 'read of key "a" by process 2 returned 4 at 4 ms'),
        ("ops.csv", 1, "read as --columns process=client,f=op,key=key,value=value,type=result,"),
        ("spans.json", 1, "returned 4 at 4 us, which nobody had written"),
        ("jepsen-logging-json.log", 1, "returned nothing, after write 7"),
        ("last-line.jsonl", 254, ":2: Object missing required field `type` (it has `typ`)"),
    ],
)
def test_cases(file: str, code: int, said: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["check", str(CASES / file), "--model", "register"]) == code
    assert said in "".join(capsys.readouterr())


@pytest.mark.parametrize(
    ("mark", "encoding"), [(",", "utf-8"), (";", "utf-8-sig"), ("\t", "utf-16"), ("|", "utf-8")]
)
def test_a_row_for_each_operation(mark: str, encoding: str) -> None:
    text = HEAD + 'b,READ,1.0,30,40,OK\na,write,"1",10,20,ok\n\n' + HEAD + "a,write,2,20,,\n"
    history = read(text.replace(",", mark).replace("\n", "\r\n"), encoding=encoding)
    assert calls(history) == [
        ("write", 1, "ok", 1),
        ("write", 2, "info", 2),
        ("read", None, "ok", 1),
    ]
    assert [history.line(i) for i in history.invoked] == [3, 6, 2]
    assert "process 0 is b, 1 is a" in history.taken
    assert check(history, "register").verdict == "valid"


def test_a_row_for_each_event() -> None:
    text = "time,process,event,f,key,value\n1,0,call,write,k,5\n3,0,ok,,,\n"
    history = read(text + "2,1,call,read,k,\n4,1,ok,read,k,5\n")
    assert calls(history) == [("write", 5, "ok", 5), ("read", None, "ok", 5)]
    assert [(op.time, op.key) for op in history] == [(1, "k"), (2, "k"), (3, "k"), (4, "k")]


@pytest.mark.parametrize(
    ("start", "end", "columns", "lasts"),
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
def test_times_keep_all_their_digits(start: str, end: str, columns: str, lasts: int) -> None:
    call, answer = read(f"op;value;start;end\nwrite;1;{start};{end}\n", columns)
    assert answer.time - call.time == lasts


def test_a_column_that_is_not_used_is_named() -> None:
    first, second, *_ = read("op,value,start,end,http\nwrite,1,1,2,504\n").taken
    assert first.endswith("not used: http") and second.endswith("counts as ok")


def test_names_on_the_command_line_and_in_a_file_are_the_same() -> None:
    text = "who,verb,was,body,reply,t0,t1,http\n1,SET,,5,OK,1,2,201\n1,swap,5,6,false,2,3,200\n"
    text += "1,PING,,,,3,4,200\n1,SET,,7,,4,50,504\n1,GET /k,,,5,5,6,200\n1,SET,,8,,6,7,409\n"
    names = "process=who,f=verb,old=was,value=body,output=reply,start=t0,end=t1,type=http,"
    names += (
        "f.write=SET,f.cas=swap,f.read=GET*,type.ok=2*,type.fail=409,type.info=5*,skip.verb=PING"
    )
    Path("names").write_text("# ours\n" + names.replace(",", "\n"))
    history = read(text, names)
    assert list(history) == list(read(text, "names"))
    assert calls(history) == [
        ("write", 5, "ok", 5),
        ("cas", [5, 6], "fail", [5, 6]),
        ("write", 7, "info", 7),
        ("read", None, "ok", 5),
        ("write", 8, "fail", 8),
    ]
    assert "left out: PING (1)" in history.taken


def test_an_error_may_have_taken_effect() -> None:
    history = read("op,value,start,end,error\nwrite,1,1,2,reset\nread,1,3,4,\n")
    assert calls(history) == [("write", 1, "info", 1), ("read", None, "ok", 1)]


def test_a_clients_operations_at_one_time_keep_their_order_also_newest_first() -> None:
    history = read(HEAD + "1,read,2,2,2,ok\n1,write,2,1,1,ok\n1,write,1,1,1,ok\n")
    assert check(history, "register").verdict == "valid"


def test_a_clients_ties_keep_their_order_in_a_file_that_is_sorted_by_client() -> None:
    history = read(HEAD + "1,write,1,5,5,ok\n1,read,1,5,5,ok\n2,read,,1,2,ok\n2,read,,3,4,ok\n")
    assert check(history, "register").verdict == "valid"


def test_times_with_and_without_a_zone_get_a_note() -> None:
    history = read(HEAD + "1,write,1,2026-11-02 09:14:01+01,2026-11-02 09:14:02,ok\n")
    assert any("only some times have a zone" in note for note in history.taken)


@pytest.mark.parametrize("none", ["\\N", "NULL", "nan", "false", "0"])
def test_no_error_is_no_error(none: str) -> None:
    assert calls(read(f"op,value,start,end,error\nwrite,1,1,2,{none}\n")) == [("write", 1, "ok", 1)]


@pytest.mark.parametrize(("yes", "no"), [("t", "f"), ("TRUE", "FALSE"), ("True", "False")])
def test_yes_and_no_as_tools_write_them(yes: str, no: str) -> None:
    text = f"op,old,value,output,start,end\ncas,1,2,{yes},1,2\ncas,1,3,{no},3,4\n"
    assert [call[2] for call in calls(read(text))] == ["ok", "fail"]
    text = f"op,value,result,start,end\ncontains,1,{yes},1,2\ncontains,2,{no},3,4\n"
    assert [call[3] for call in calls(read(text))] == [True, False]


@pytest.mark.parametrize("cell", ["['a', 1, None]", "('a', 1, None)", "{a,1,NULL}"])
def test_lists_of_python_and_postgresql(cell: str) -> None:
    assert calls(read(HEAD + f'1,read,"{cell}",1,2,ok\n'))[0][3] == ["a", 1, None]


@pytest.mark.parametrize("cell", ["[a b]", "[x]", "[1j]", "(" * 300, "['\\ud800']"])
def test_what_only_looks_like_a_list_is_text(cell: str) -> None:
    assert calls(read(HEAD + f"1,read,{cell},1,2,ok\n"))[0][3] == cell


def test_a_read_that_found_nothing_is_not_lost() -> None:
    table = "op,value,result,start,end\nwrite,1,ok,1,2\nread,,,3,4\n"
    spans = document(span("Write", 10, value={"intValue": "1"}), span("Read", 20))
    for text in (table, spans):
        assert check(read(text), "register").verdict == "invalid"


def test_an_answer_has_its_own_key_and_node() -> None:
    history = read("process,type,f,key,value,node\n0,invoke,write,a,1,\n0,ok,write,b,1,n2\n")
    assert history.ops[1].node == "n2" and check(history, "register").verdict == "unknown"


def test_digits_and_blanks_can_stay_text() -> None:
    text = HEAD + "1,put,1,1,2,ok\n1,append, 2,3,4,ok\n1,get,1 2,5,6,ok\n"
    assert check(read(text, "values=text"), "kv-append").verdict == "valid"


@pytest.mark.parametrize(
    ("text", "columns", "said"),
    [
        (HEAD + "1,read,1,1,2,ok", "f=verb", "no 'verb'. The columns: client, op, value, start, "),
        (HEAD + "1,read,1,1,2,ok", "proces=client", "did you mean 'process'?"),
        (HEAD + "1,read,1,1,2,ok", "unit=min", "unit: unknown 'min': one of ms, ns, s, us"),
        (HEAD + "1,read,1,1,2,ok", "nowhere", "expected NAME=COLUMN,... or a file"),
        ("a,b,c\n1,2,3", "", "h:1: which is `f`? Say so with --columns f=NAME. The columns: a, b"),
        ("op,body,output,start,end\nwrite,1,,1,2", "", "h:1: which is `value`?"),
        ("op,value,got,start,end\nread,,1,1,2", "", "h:1: no read has a value"),
        ("op,value,result,start,end\nread,1,200,1,2", "", "h:2: did this read return value or"),
        (HEAD, "", "h:1: no operation"),
        (HEAD + '1,write,"a\nb",1,2,ok\n1,read,1,3', "", "h:4: 4 cells, but 6 columns"),
        (HEAD + '1,write,"a,1,2,ok', "", "h:2: unexpected end of data"),
        (HEAD + "1,read,1,soon,2,ok", "", "h:2: start is 'soon': expected a number"),
        (HEAD + "1,read,1,3,2,ok", "", "h:2: it ends before it starts"),
        (HEAD + "1,read,1,1,1e30,ok", "", "h:2: this time is centuries after"),
        (HEAD + "1,read,1,1,2,503", "", "h:2: what does status '503' mean?"),
        (HEAD + "1,read,1,1,5,ok\n1,read,1,2,6,ok", "", "h:3: client 1 is still busy with line 2"),
        (HEAD + "".join(f"1,read,1,{t},{t},ok\n" for t in "2132"), "", "before or after line 2?"),
        (HEAD + "1,read,1,1,1,ok\n2,write,1,1,1,ok", "", "h:1: all operations have the same time"),
        ("op,key,start,end\nread,a,1,2\nread,,3,4", "", "h:3: no key, though others have one"),
        ("client,op,status\n1,read,ok", "", "h:2: an answer without a call"),
        ('{"resourceSpans": []}\n{"resourceSpans": [', "", "h:2: not JSON, or cut short"),
        ('{"resourceSpans": [3]}', "", "h:1: these are no spans"),
        ('{"process": 0, "type": "invoke", "f": "read"}', "f=op", "is for CSV and spans"),
    ],
)
def test_what_is_wrong_is_named(text: str, columns: str, said: str) -> None:
    with pytest.raises(UserError) as error:
        read(text, columns)
    assert said in str(error.value)


def span(name: str, start: int, code: Any = 0, kind: int = 3, **attributes: Any) -> dict[str, Any]:
    return {
        "spanId": f"{start:016x}",
        "name": name,
        "kind": kind,
        "startTimeUnixNano": str(start),
        "endTimeUnixNano": str(start + 5),
        "attributes": [{"key": key, "value": value} for key, value in attributes.items()],
        "status": {"code": code},
    }


def document(*spans: dict[str, Any], indent: int | None = None) -> str:
    return json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]}, indent=indent) + "\n"


SPANS = (
    span("get", 30, value={"intValue": "2"}),
    span("put", 10, value={"stringValue": "1"}),
    span("put", 20, "STATUS_CODE_ERROR", value={"stringValue": "2"}),
    span("GET", 40, url={"stringValue": "/health"}),
    span("get", 1),
)


@pytest.mark.parametrize(
    "text",
    [
        document(*SPANS, indent=2),
        "".join(map(document, SPANS)) + '{"resourceMetrics": []}\n' + document(SPANS[0]),
    ],
    ids=["one document", "a document a line"],
)
def test_spans_among_others(text: str) -> None:
    history = read(text)
    assert calls(history) == [
        ("get", None, "ok", None),
        ("put", 1, "ok", 1),
        ("put", 2, "info", 2),
        ("get", None, "ok", 2),
    ]
    assert "left out: GET (1)" in history.taken
    assert '"startTimeUnixNano": "10"' in text.splitlines()[history.line(2) - 1]
    assert check(history, "register").verdict == "valid"
    assert check(read(text, "type.fail=error"), "register").verdict == "invalid"


def test_the_servers_span_of_the_same_name_can_be_left_out() -> None:
    items = {"arrayValue": {"values": [{"intValue": "1"}, {"stringValue": "a"}]}}
    text = document(span("add", 1, item=items), span("add", 2, kind=2, item=items))
    history = read(text, "value=item,only.span.kind=client")
    assert calls(history) == [("add", [1, "a"], "ok", [1, "a"])]
    with pytest.raises(UserError, match=r"no 'itme'. The attributes: span.id, .*, item$"):
        read(text, "value=itme")


def test_a_span_with_a_value_is_not_left_out_for_lack_of_a_name() -> None:
    one = {"intValue": "1"}
    text = document(span("x", 1, value=one), span("y", 9, op={"stringValue": "read"}, value=one))
    with pytest.raises(UserError, match=r"has a value, but no op.*--columns skip.span.name=x"):
        read(text)
    assert calls(read(text, "skip.span.name=x")) == [("read", None, "ok", 1)]


@pytest.mark.parametrize(("seen", "verdict"), [("1.0", "valid"), ("1", "valid"), ("2", "invalid")])
def test_fractions_may_add_up_to_a_whole_number(seen: str, verdict: str) -> None:
    history = read(f"{HEAD}1,add,0.5,1,2,ok\n1,add,0.5,3,4,ok\n1,read,{seen},5,6,ok\n")
    assert check(history, "counter").verdict == verdict


def test_spans_of_pythons_console_exporter() -> None:
    printed = {
        "name": "write",
        "context": {"trace_id": "0x1", "span_id": "0x2", "trace_state": "[]"},
        "kind": "SpanKind.INTERNAL",
        "start_time": "2026-11-02T09:14:01.120000Z",
        "end_time": "2026-11-02T09:14:01.128000Z",
        "status": {"status_code": "ERROR", "description": "TimeoutError"},
        "attributes": {"key": "a", "value": 1},
        "resource": {"attributes": {"service.name": "shop"}},
    }
    text = json.dumps(printed, indent=4) + "\n"
    history = read(text + json.dumps(printed | {"status": {"status_code": "UNSET"}}, indent=4))
    assert calls(history) == [("write", 1, "info", 1), ("write", 1, "ok", 1)]
    assert history.end == 8 * 10**6


@pytest.mark.parametrize(
    "start",
    [
        "INFO [2026-03-01 00:02:11,257] jepsen worker 0 - jepsen.print ",
        "2026-03-01 00:02:11,257{GMT}\tINFO\t[jepsen worker 0] jepsen.print: ",
        None,
    ],
)
def test_logs_of_todays_jepsen(start: str | None) -> None:
    said = [
        "Waiting ...",
        "0\t:invoke\t:write\t1",
        "0\t:info\t:write\t1\tindeterminate: (timed out",
    ]
    lines = [
        start + one if start else json.dumps({"message": one, "logger_name": "jepsen.print"})
        for one in said
    ]
    history = read("\n".join(lines) + "\n")
    assert [op.error for op in history] == [UNSET, "indeterminate: (timed out"]
    assert history.line(1) == 3
    with pytest.raises(UserError, match="h:3: "):
        read("\n".join(lines)[: -len(said[2]) + 4])
