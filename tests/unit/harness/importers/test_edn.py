"""Tests for reading Jepsen's EDN, and for round trips of exported EDN."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given, strategies as st

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.op import Op
from weaklink.harness.importers.edn import EdnReader, dump_edn, encode_edn, format_edn, loads
from weaklink.harness.importers.edn_values import EdnKeyword


def test_scalars() -> None:
    text = r'nil true false 1 -2 3N 1.5 2.5M 1e3 1/2 :a/b "x\n\"é" \a \newline \u0041 sym'
    assert loads(text) == [
        *(None, True, False, 1, -2, 3, 1.5, 2.5, 1000.0, 0.5),
        *("a/b", 'x\n"é', "a", "\n", "A", "sym"),
    ]


def test_non_finite_floats_round_trip() -> None:
    text = "[##Inf ##-Inf ##NaN 5]"
    assert repr(loads(text)) == "[[inf, -inf, nan, 5]]"
    assert format_edn(loads(text)[0]) == text


def test_keywords_are_distinguished_from_strings() -> None:
    keyword, string = loads(':a "a"')
    assert keyword == string
    assert isinstance(keyword, EdnKeyword)
    assert not isinstance(string, EdnKeyword)


def test_collections_comments_and_commas() -> None:
    text = "; first\n{:a [1, 2 (3)] ; in between\n :b #{1}, :c {}} #_ gone #_{:x 1} [#_1 2]"
    assert loads(text) == [{"a": [1, 2, [3]], "b": frozenset({1}), "c": {}}, [2]]


def test_tags_are_kept_and_metadata_is_discarded() -> None:
    text = '#inst "2020" #jepsen.history.Op{:index 0, :type :ok} ^:private [1] ^{:a 1} {:b 2}'
    assert loads(text) == [
        "2020-01-01T00:00:00Z",
        {"#tag": "jepsen.history.Op", "index": 0, "type": "ok"},
        [1],
        {"b": 2},
    ]


def test_maps_may_have_collections_as_keys() -> None:
    assert loads('{#{"n1"} [1] [1 2] :x}') == [{frozenset({"n1"}): [1], (1, 2): "x"}]


def test_fast_path_agrees_with_the_general_parser() -> None:
    fast = loads('{:process 3, :value [1 nil], :node "n1", :f :cas}')
    slow = loads('{:process 3, :value [1 nil], :node "n\\u0031", :f :cas}'.replace("\\u0031", "1 "))
    assert fast == [{"process": 3, "value": [1, None], "node": "n1", "f": "cas"}]
    assert slow == [{"process": 3, "value": [1, None], "node": "n1 ", "f": "cas"}]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{:a 1}\n{:a", "x:2: unexpected end of file in the form that starts here: '{:a'"),
        ("[1 2", "x:1: unexpected end of file in the form that starts here"),
        ('{:a "b', "x:1: unterminated string"),
        ("{:a 1 :b}", "x:1: this map has a key without a value"),
        ("[1\n2}", "x:2: expected ']' to close the collection from line 1, got '}'"),
        ("{:a 1\n:a 2}", "x:1: 'a' occurs twice"),
        ("\n#{[1] (1)}", "x:2: '[1]' occurs twice"),
        ('{"#tag" 1}', "x:1: the map key '#tag' is reserved"),
        ('{:a "x\ny"}\n{:a 1"}\n{:a 2}\n{:a "b"}', "x:3: a quote may be stray"),
        ("1 )", "x:1: unexpected ')'"),
        ("12x", "x:1: not a number: '12x'"),
        ("{:a 1/0}", "x:1: not a number: '1/0'"),
        (":", "x:1: a keyword without a name"),
    ],
)
def test_errors_name_the_line(text: str, message: str) -> None:
    with pytest.raises(HistoryError) as error:
        loads(text, "x")
    assert str(error.value).startswith(message)


def test_nothing_may_follow_a_vector_of_ops() -> None:
    with pytest.raises(HistoryError, match="x:2: unexpected content after"):
        list(EdnReader("[{:a 1}]\n{:a 2}", "x").iter_records())


def test_ops_are_encoded_in_jepsen_format_with_extra_fields_last() -> None:
    op = Op(
        7,
        12,
        "nemesis",
        "info",
        "start-partition",
        {"description": "[n1]", "evidence": {"dropped": 3}},
    )
    assert encode_edn(op) == (
        "{:process :nemesis, :type :info, :f :start-partition, "
        ':value {"description" "[n1]", "evidence" {"dropped" 3}}, :time 12, :index 7}'
    )
    keyed = Op(0, 1, 2, "fail", "cas", [1, 2], "precondition-failed", "k", "n1", observed=3)
    assert encode_edn(keyed) == (
        '{:process 2, :type :fail, :f :cas, :value ["k" [1 2]], :time 1, :index 0, '
        ':error :precondition-failed, :key "k", :node "n1", :observed 3}'
    )


def test_each_op_is_written_on_one_line(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    dump_edn([Op(0, 0, 1, "invoke", "read"), Op(1, 1, 1, "ok", "read", "a\nb")], path)
    assert path.read_text().count("\n") == 2


# With the full Unicode alphabet, Hypothesis spends seconds building its character table.
tricky_text = st.text('ab:/"\\{ \n\x00é漢😀')
json_values = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | tricky_text,
    lambda inner: st.lists(inner) | st.dictionaries(tricky_text, inner),
)


@pytest.mark.slow
@given(json_values)
def test_every_json_value_round_trips(value: object) -> None:
    assert loads(format_edn(value)) == [value]


@given(st.text(alphabet='{}[]()#"\\:;^_ ,1a\n-/.\x00', max_size=40))
def test_arbitrary_text_is_parsed_or_raises_history_error(text: str) -> None:
    try:
        loads(text, "x")
    except HistoryError as error:
        assert str(error).startswith("x:")
