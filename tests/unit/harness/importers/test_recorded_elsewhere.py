"""Tests for histories as other tools record them: numerals, encodings and stores."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from weaklink import check
from weaklink.checker.properties import OTHER_CHECKERS
from weaklink.harness.cli.main import main
from weaklink.harness.results.history_loader import load
from weaklink.nemesis.recorded.intervals import find_fault_intervals

VALID = 0
INVALID = 1
UNKNOWN = 2
REJECTED = 254


@pytest.fixture(autouse=True)
def _in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def check_text(text: str | bytes, model: str, *flags: str) -> int:
    Path("h").write_bytes(text.encode() if isinstance(text, str) else text)
    return main(["check", "h", "--model", model, *flags])


def edn(*ops: str) -> str:
    """Return a sequential history of "f | argument | result" operations."""
    lines = []
    for op in ops:
        f, argument, result = op.split(" | ")
        lines += [
            f"{{:process 0, :type :invoke, :f :{f}, :value {argument}}}\n",
            f"{{:process 0, :type :ok, :f :{f}, :value {result}}}\n",
        ]
    return "".join(lines)


def table(*ops: str) -> str:
    """Return a sequential table of "f|value" operations."""
    rows = (f"{op}|{2 * i}|{2 * i + 1}\n" for i, op in enumerate(ops))
    return "op|value|start|end\n" + "".join(rows)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("1.1", "1.10"),
        ("1", "1.0"),
        ("7", "007"),
        ("1000", "1e3"),
        ("1", "true"),
        ("0.1", "0.10000000000000001"),
        ("9007199254740992.0", "9007199254740993.0"),
        (str(10**30), str(10**30 + 1)),
        ("[1.1]", "[1.10]"),
    ],
)
def test_differently_written_values_are_not_merged(first: str, second: str) -> None:
    writes = f"write|{first}", f"write|{second}"
    assert check_text(table(*writes, f"read|{first}"), "register") == INVALID
    assert check_text(table(*writes, f"read|{second}"), "register") == VALID


@pytest.mark.parametrize(
    ("model", "ops", "columns"),
    [
        ("register", ["write|2.5", "read|2.50"], ""),
        ("register", ["write|1", "write|1.0", "read|1.00"], ""),
        ("register", ["write|1.1", "write|1.10", "read|1.1"], "values=numbers"),
        ("cas-register", ["write|1", "cas|[1.0, 2]", "read|2.0"], ""),
        ("counter", ["add|0.5", "add|0.50", "read|1"], ""),
    ],
)
def test_reformatted_numbers_are_equal(model: str, ops: list[str], columns: str) -> None:
    assert check_text(table(*ops), model, "--columns", columns) == VALID


@pytest.mark.parametrize(
    ("initial", "read", "verdict"),
    [
        ("0.0", "0", "valid"),
        ("0", "0.0", "valid"),
        ("[1.0]", "[1]", "valid"),
        ("1", "true", "invalid"),
    ],
)
def test_initial_number_matches_either_spelling(initial: str, read: str, verdict: str) -> None:
    code = check_text(edn(f"read | nil | {read}"), "register", "--initial-value", initial)
    assert (code == VALID) == (verdict == "valid")
    assert check("h", f"register:{initial}").verdict == verdict


@pytest.mark.parametrize(
    "encoding", ["cp1252", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "shift-jis"]
)
def test_values_stay_distinct_in_any_encoding(encoding: str) -> None:
    old, new = ('"あ"', '"い"') if encoding == "shift-jis" else ('"é"', '"è"')
    for read, expected in (new, VALID), (old, INVALID):
        ops = [("write", old), ("write", new), ("read", read)]
        events = [(f, value, type_) for f, value in ops for type_ in ("invoke", "ok")]
        for text in (
            table(*map("|".join, ops)),
            "".join(f"INFO jepsen.util - 0\t:{t}\t:{f}\t{v}\n" for f, v, t in events),
            "".join(f'{{"process":0,"type":"{t}","f":"{f}","value":{v}}}\n' for f, v, t in events),
        ):
            assert check_text(text.encode(encoding), "register") == expected


@pytest.mark.parametrize("directory", ["store", "store/latest", "store/test/1"])
@pytest.mark.parametrize("file", ["history.edn", "history.txt"])
def test_jepsen_store_with_independent_keys(directory: str, file: str) -> None:
    Path("store/test/1/independent/1").mkdir(parents=True)
    Path("store/latest").symlink_to("test/1")
    text = edn("write | [1 5] | [1 5]")
    if file == "history.txt":
        text = "0\t:invoke\t:write\t[1 5]\n0\t:ok\t:write\t[1 5]\n"
    Path("store/test/1", file).write_text(text)
    assert [(op.key, op.value) for op in load(directory)] == [(1, 5), (1, 5)]
    assert main(["check", directory, "--model", "register"]) == VALID
    assert main(["check", "store/test", "--model", "register"]) == REJECTED


@pytest.mark.parametrize(
    ("model", "setup", "last", "good", "bad"),
    [
        ("broadcast", "broadcast | 1 | 1", "read | nil | {}", "[1]", "[]"),
        ("g-set", "add | 1 | 1", "read | nil | {}", "[1]", "[]"),
        ("lost-writes", "add | 1 | 1", "elements | nil | {}", "[1]", "[]"),
        ("pn-counter", "add | -2 | -2", "read | nil | {}, :final? true", "-2", "0"),
        ("echo", "echo | 1 | 1", 'echo | 2 | {{:type "echo_ok", :echo {}}}', "2", "1"),
        ("lin-kv", "write | [0 1] | [0 1]", "read | [0 nil] | [0 {}]", "1", "2"),
        (
            "rw-register",
            "write | [[:w 1 5]] | [[:w 1 5]]",
            "read | [[:r 1 nil]] | [[:r 1 {}]]",
            "5",
            "nil",
        ),
    ],
)
def test_workload_is_checked_from_a_file(
    model: str, setup: str, last: str, good: str, bad: str
) -> None:
    assert check_text(edn(setup, last.format(good)), model) == VALID
    assert check_text(edn(setup, last.format(good), last.format(bad)), model) == INVALID


# The three that are left out judge only outcomes, and so apply to every workload.
@pytest.mark.parametrize(
    "model", sorted(set(OTHER_CHECKERS) - {"stats", "availability", "answers"})
)
def test_checker_does_not_pass_a_history_of_another_workload(model: str) -> None:
    model += ":2" if model == "zookeeper-barrier" else ""
    assert check_text(edn("push | 1 | 1", "pop | nil | 2"), model) == UNKNOWN


def test_transaction_named_read_in_a_table() -> None:
    text = table('write|[["w", 1, 5]]', 'read|[["r", 1, 5]]')
    assert check_text(text, "rw-register") == VALID


@pytest.mark.parametrize(("second", "expected"), [("unlock", VALID), ("lock", INVALID)])
@pytest.mark.parametrize(
    "line",
    [
        '{{"process": 0, "type": "{}", "f": "{}"}}\n',
        "{{:process 0, :type :{}, :f :{}}}\n",
        "0\t:{}\t:{}\tnil\n",
    ],
)
def test_operations_can_be_renamed_in_any_format(line: str, second: str, expected: int) -> None:
    text = "".join(line.format(t, f) for f in ("lock", second) for t in ("invoke", "ok"))
    assert check_text(text, "mutex", "--columns", "f.acquire=lock,f.release=unlock") == expected


def test_linearization_is_printed_on_request(capsys: pytest.CaptureFixture[str]) -> None:
    text = "op,value,start,end\nread,1,1,9\nwrite,1,2,3\n"
    assert check_text(text, "register", "--show-linearization", "--json") == VALID
    (key,) = json.loads(capsys.readouterr().out)["linearization"]
    assert [(step["line"], step["state"]) for step in key["steps"]] == [(3, "1"), (2, "1")]
    assert check_text(text, "bank", "--show-linearization") == REJECTED


KAFKA_OPS = [
    ("send", '[[:send "4" 71]]', '[[:send "4" [0 71]]]'),
    ("assign", '["4"]', '["4"]'),
    ("poll", "[[:poll]]", "[[:poll {}]]"),
]


@pytest.mark.parametrize(("polled", "expected"), [('{"4" [[0 71]]}', VALID), ("{}", INVALID)])
def test_results_that_history_edn_lacks_come_from_history_txt(polled: str, expected: int) -> None:
    Path("store").mkdir()
    text = edn(*map(" | ".join, KAFKA_OPS)).replace("[:poll {}]", "[:poll]")
    Path("store/history.edn").write_text(text)
    assert main(["check", "store", "--model", "kafka"]) == UNKNOWN
    lines = [f"0\t:invoke\t:{f}\t{sent}\n0\t:ok\t:{f}\t{got}\n" for f, sent, got in KAFKA_OPS]
    Path("store/history.txt").write_text("".join(lines).replace("{}", polled))
    assert main(["check", "store", "--model", "kafka"]) == expected
    Path("store/history.txt").write_text("".join(lines[1:]))  # It is of another test.
    assert main(["check", "store", "--model", "kafka"]) == UNKNOWN


@pytest.mark.parametrize(
    ("start", "stop"), [("start-partition", "stop-partition"), ("cut", "heal")]
)
@pytest.mark.parametrize("has_failed", [False, True])
@pytest.mark.parametrize("outcome", ["ok", "info"])
def test_a_failed_heal_and_a_fault_without_successes_are_shown(
    start: str, stop: str, has_failed: bool, outcome: str, capsys: pytest.CaptureFixture[str]
) -> None:
    def fault(f: str, error: str = "") -> str:
        entry = f"{{:process :nemesis, :type :info, :f :{f}"
        return f"{entry}}}\n{entry}{error}}}\n"

    write = edn("write | 1 | 1")
    during = write.replace(":ok", f":{outcome}")
    text = write + fault(start) + during + fault(stop, ', :error "timeout"' if has_failed else "")
    assert check_text(text, "register") == VALID
    output = capsys.readouterr().out
    assert (f"got an error in {stop} on line 8" in output) == has_failed
    assert ("no operation succeeded during" in output) == (outcome == "info")
    (interval,) = find_fault_intervals(load("h"), for_display=True)
    assert interval.ended != has_failed


@pytest.mark.parametrize("ending", ["\r", "\r\n"])
def test_any_line_ending_separates_operations(ending: str) -> None:
    lines = ["0 :invoke :write 1", "0 :ok :write 1", "0 :invoke :read nil", "0 :ok :read nil"]
    assert check_text(ending.join(lines), "register") == INVALID


@pytest.mark.parametrize(
    ("columns", "expected"), [("", REJECTED), ("unit=s", INVALID), ("unit=ms", VALID)]
)
def test_a_bound_on_staleness_needs_the_unit_of_the_times(columns: str, expected: int) -> None:
    flags = "--max-staleness", "500ms", "--columns", columns
    assert (
        check_text(table("write|1", "write|2", "read|1"), "bounded-staleness", *flags) == expected
    )


def test_a_bound_on_staleness_needs_times() -> None:
    text = edn("write | 1 | 1", "write | 2 | 2", "read | nil | 1")
    assert check_text(text, "bounded-staleness", "--max-staleness", "500ms") == UNKNOWN
    assert check_text(text, "bounded-staleness", "--max-staleness-versions", "0") == INVALID
