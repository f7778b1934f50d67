"""Every reader and checker follows the definition of equal values in history-formats.md."""

from __future__ import annotations

import csv
import io
import json
from collections.abc import Callable
from itertools import combinations, product
from random import Random
from typing import Any

import msgspec
import pytest

from tests.support.history_files import load_text
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.lookup import list_model_names
from weaklink.checker.selection import CheckOptions, build_checker
from weaklink.harness.history.history import History
from weaklink.harness.history.values import freeze, thaw, value_key, values_equal

# Each family has different values that are easily confused. "|" separates spellings of one value.
_SHARED_FAMILIES = [
    ["[]", "{}"],
    ["[1]", "[true]", '["1"]'],
    ['["None"]', '["nil"]', '[""]'],
    ['"1.1"', '"1.10"', '"01.1"'],
    ["-1", "-2", str(2**64), str(2**64 + 1), str(-(2**62))],
    ["1", "true"],
    ["false", '""'],
    [r'"é"|"\u00e9"', r'"e\u0301"', r'"😀"|"\ud83d\ude00"'],
]
_TYPED_FAMILIES = [["1", "1.0|1.00", '"1"'], ["0.0|-0.0", "false"]]
_CELL_FAMILIES = [
    *_SHARED_FAMILIES,
    ['{"a": 1}', '{"a": true}', '[["a", 1]]'],
    ['{"a": 1, "b": [{"c": 1, "d": 2}]}|{"b": [{"d": 2, "c": 1}], "a": 1}', '{"a": null}'],
]
_JSON_FAMILIES = [*_CELL_FAMILIES, *_TYPED_FAMILIES]
_EDN_FAMILIES = [
    *_SHARED_FAMILIES,
    *_TYPED_FAMILIES,
    ["#{1 true}|#{true 1N}", "#{1}", "#{true}", "[1]|(1)"],
    ["#{{:a 1 :b 2}}|#{{:b 2 :a 1}}", "#{[[:a 1] [:b 2]]}", "#{[] {}}|#{{} []}"],
    ["{1 2}", '{"1" 2}', "{true 2}", "{1 2 true 2}|{true 2 1 2}"],
    ["{{:a 1 :b 2} 1}|{{:b 2 :a 1} 1}", "{[[:a 1] [:b 2]] 1}"],
    ["1.00000000000000000001M|1.000000000000000000010M", "1.00000000000000000002M"],
    ["1/3|2/6", "0.3333333333333333"],
    ["#a.A{:x 1}", "#a.B{:x 1}", "{:x 1}", "#:a{:x 1}|{:a/x 1}", "#a.A 1"],
    ['#inst "2020"|#inst "2020-01-01T01:00:00.000+01:00"', '#inst "2020-01-01T00:00:00.000000001"'],
    ["[##NaN]", "[nil]", "[##Inf]"],
]
FAMILIES = {
    "jsonl": _JSON_FAMILIES,
    "edn": _EDN_FAMILIES,
    "log": _EDN_FAMILIES,
    "csv": _CELL_FAMILIES,
    "csv values=json": _JSON_FAMILIES,
}

# Sequential operations, as (f, argument, result) with an optional key. In each of these histories,
# the verdict depends on whether A equals B.
A = "<A>"
B = "<B>"
Script = list[tuple[Any, ...]]


def txn(*micro_ops: list[Any]) -> tuple[Any, ...]:
    return "txn", [[f, key, None if f == "r" else v] for f, key, v in micro_ops], micro_ops


def with_keys(put: str, take: str, wrap: Callable[[Any], Any] = lambda v: v) -> list[Script]:
    """Return one script that compares values, and one that compares keys."""
    return [
        [(put, A, A), (take, None, wrap(B))],
        [(put, 7, 7, A), (take, None, wrap(7), B)],
    ]


def in_list(value: Any) -> list[Any]:
    return [value]


_REGISTER = with_keys("write", "read")
_CAS: Script = [("write", A, A), ("cas", [B, 7], [B, 7])]
_TXNS = [[txn(["w", 7, A]), txn(["r", 7, B])], [txn(["w", A, 7]), txn(["r", B, 7])]]
_SCRIPTS_BY_MODELS: dict[str, list[Script]] = {
    "register": _REGISTER,
    "cas-register kv bounded-staleness zookeeper": [*_REGISTER, _CAS],
    "versioned-register rising-versions": [[("write", A, 1), ("read", None, [B, 1])]],
    "multi-register multi-kv": [*_TXNS, _REGISTER[1]],
    "rw-register": _TXNS,
    "list-append": [
        [txn(["append", 7, A]), txn(["r", 7, [B]])],
        [txn(["append", A, 7]), txn(["r", B, [7]])],
    ],
    "kv-append kv-fetch-append": [[("put", "v", "v", A), ("get", None, "v", B)]],
    "append-list": with_keys("append", "read", in_list),
    "set jepsen:set set-full g-set": with_keys("add", "read", in_list),
    "broadcast": with_keys("broadcast", "read", in_list),
    "lost-writes": with_keys("add", "elements", in_list),
    "fresh-reads": [
        [("add", A, A), ("elements", None, [B]), ("add", 7, 7), ("elements", None, [A, 7])]
    ],
    "fifo-queue queue total-queue unordered-queue": with_keys("enqueue", "dequeue"),
    "acked-queue": with_keys("enqueue", "receive"),
    "stack": with_keys("push", "pop"),
    "priority-queue": [[("insert", [7, A], [7, A]), ("extract-min", None, [7, B])]],
    "counter jepsen:counter": with_keys("add", "read")[1:],
    "unique-ids": [[("generate", None, A), ("generate", None, B)]],
    "mutex semaphore": [[("acquire", None, None, A), ("acquire", None, None, B)]],
    "lock": [[("acquire", None, 7, A), ("acquire", None, 7, B)]],
    "owner-mutex reentrant-mutex fenced-lock leased-lock": [
        [("acquire", {"client": A}, {"client": A}), ("release", {"client": B}, {"client": B})]
    ],
    "echo": [[("echo", A, B)]],
    "adya": [[("insert", [key, [7, None]], [key, [7, None]]) for key in (A, B)]],
    "bank": [[("read", None, [[A, 7]]), ("read", None, [[B, 7]])]],
    "causal": [[("read-init", None, 0), *_REGISTER[0]]],
    "causal-reverse comments": [[("write", A, A), ("write", 7, 7), ("read", None, [B, 7])]],
    "long-fork": [[txn(["r", A, 7], ["r", 8, None]), txn(["r", B, None], ["r", 8, 7])]],
    "kafka": [
        [
            ("send", [["send", "k", A]], [["send", "k", [0, A]]]),
            ("poll", [["poll"]], [["poll", {"k": [[0, B]]}]]),
        ]
    ],
    "zookeeper-queue": [[("put", A, [7, A]), ("take", None, [7, B])]],
}
SCRIPTS = {name: s for names, s in _SCRIPTS_BY_MODELS.items() for name in names.split()}
# These compare no arbitrary values, or need fields that only some formats have.
UNSCRIPTED_MODELS = {
    "availability", "convergence", "g-counter", "pn-counter", "revisions", "sequential", "stats",
    "zookeeper-barrier", "zookeeper-config", "zookeeper-counter", "zookeeper-leader",
    "zookeeper-lock", "answers", "increments", "transfers",
}  # fmt: skip


def write_history(script: Script, format: str, a: str, b: str) -> str:
    """Return the text of a history, with the spellings `a` and `b` for A and B."""

    def spell(value: Any) -> str:
        text = json.dumps(value)
        if format in ("edn", "log"):
            text = text.replace("null", "nil").replace(":", "")
        return text.replace(f'"{A}"', a).replace(f'"{B}"', b)

    if format == "csv":
        names = "value", "output", "key"
        rows = [{"f": f, **dict(zip(names, map(spell, rest), strict=False))} for f, *rest in script]
        return write_csv(rows)
    line = {
        "jsonl": '{{"process": 0, "type": "{}", "f": "{}", "value": {}}}\n',
        "edn": "{{:process 0 :type :{} :f :{} :value {}}}\n",
        "log": "0\t:{}\t:{}\t{}\n",
    }[format]
    return "".join(
        line.format(type_, f, spell([*key, value] if key else value))
        for f, argument, result, *key in script
        for type_, value in (("invoke", argument), ("ok", result))
    )


def write_csv(rows: list[dict[str, str]]) -> str:
    file = io.StringIO()
    cells = ([0, 2 * i, 2 * i + 1, *row.values()] for i, row in enumerate(rows))
    csv.writer(file).writerows([["process", "start", "end", *rows[0]], *cells])
    return file.getvalue()


def load_script(script: Script, variant: str, a: str, b: str, is_columnar: bool = False) -> Any:
    format, _, columns = variant.partition(" ")
    text = write_history(script, format, a, b)
    has_keys = len(script[0]) > 3
    return load_text(text, format, is_columnar=is_columnar, split_key=has_keys, columns=columns)


def find_verdict(model: str, history: History | str) -> str:
    assert isinstance(history, History), history
    if model == "lock":  # It compares no other values than fencing tokens.
        model = 'lock:{"fencing": true}'
    options = CheckOptions(
        model, 10**12, 2**30, max_staleness=0 if model == "bounded-staleness" else None
    )
    result = build_checker(options, history).check(history, UnlimitedBudget())
    msgspec.json.encode([result.data, result.findings])  # As for --json.
    return result.verdict


def test_every_model_has_a_script() -> None:
    assert {*SCRIPTS, *UNSCRIPTED_MODELS} == set(list_model_names())


@pytest.mark.parametrize("model", SCRIPTS)
@pytest.mark.slow
def test_renaming_values_and_keys_does_not_change_the_verdict(model: str, seeds: Seeds) -> None:
    for seed, script in ((seed, script) for seed in seeds(2) for script in SCRIPTS[model]):
        rng = Random(f"{seed} {model} {script}")
        if_same, if_different = (
            find_verdict(model, load_script(script, "jsonl", "5", b)) for b in "56"
        )
        assert if_same != if_different
        for variant, families in FAMILIES.items():
            first, second = (value.split("|") for value in rng.sample(rng.choice(families), 2))
            for b, expected in ((first[-1], if_same), (second[-1], if_different)):
                history = load_script(script, variant, first[0], b, rng.random() < 0.5)
                allowed = {expected}
                if model == "bank" and b not in first:  # Two accounts may have the same name.
                    allowed.add("unknown")
                assert find_verdict(model, history) in allowed, (variant, script, first[0], b)


@pytest.mark.parametrize("variant", FAMILIES)
def test_readers_preserve_equality(variant: str) -> None:
    for family in FAMILIES[variant]:
        spellings = [(value, text) for value in family for text in value.split("|")]
        for (first, a), (second, b) in combinations(spellings, 2):
            ops = load_script(_REGISTER[0], variant, a, b).ops
            forms = [
                [v, freeze(v), value_key(v), thaw(value_key(v))]
                for v in (ops[0].value, ops[3].value)
            ]
            assert {values_equal(*pair) for pair in product(*forms)} == {first == second}, (a, b)


@pytest.mark.parametrize("format", ["edn", "log"])
@pytest.mark.parametrize(
    ("a", "b"),
    [
        (":a", '"a"'),
        ("[a]", "[:a]"),
        (r"\a", '"a"'),
        ("{:a 1}", '{"a" 1}'),
        ("#{1.5M}", "#{1.5}"),
        ("1/2", "0.5"),
        ('#uuid "AB"', '"ab"'),
    ],
)
def test_edn_values_that_would_be_merged_are_rejected(format: str, a: str, b: str) -> None:
    assert load_script(_REGISTER[0], format, a, b).startswith("file:4: ")


def test_edn_syntax_and_faults_do_not_conflict_with_values() -> None:
    text = """{:value :w :process :nemesis :type :info :f :start}
              {:process 0 :type :invoke :f :txn :value [[:w "w" {:id "id"}] [:r "txn" nil]]}"""
    assert isinstance(load_text(text, "edn", is_columnar=False), History)


@pytest.mark.parametrize("entry", ["{:value 1 :value 2", '{:value {:a 1 "a" 2}', "{:value #{1 1}"])
def test_duplicate_in_edn_is_rejected(entry: str) -> None:
    error = load_text(f"\n{entry} :process 0 :type :invoke :f :add}}", "edn", is_columnar=True)
    assert str(error).startswith("file:2: ")


@pytest.mark.parametrize(
    ("added", "read", "verdict"),
    [
        ("1", '["1"]', "valid"),
        ("1.10", "['1.10']", "valid"),
        ("[1]", '["[1]"]', "valid"),
        ("None", '["None"]', "valid"),
        ("1.10", '["1.1"]', "invalid"),
        ('"true"', "[true]", "invalid"),
        ("{'a': 1, 'b': 2}", "[{'b': 2, 'a': 1}]", "valid"),
        ("[{1: 2}]", "[[{'1': 2}]]", "invalid"),
        ("0.1", "[0.10000000000000001]", "valid"),
        ("1.00000000000000000001", "{1.000000000000000000010}", "valid"),
        ("1.00000000000000000001", "{1.00000000000000000002}", "invalid"),
        ("1", "{}", "invalid"),
    ],
)
def test_untyped_cell_is_compared_with_an_element(added: str, read: str, verdict: str) -> None:
    script = [("add", A, A), ("read", None, B)]
    assert find_verdict("set", load_script(script, "csv", added, read)) == verdict


def test_table_with_structured_values_keeps_quoted_numerals() -> None:
    history = load_script([("write", 1, 1), *_REGISTER[0]], "csv", "[1]", '["1"]')
    assert find_verdict("register", history) == "invalid"


def test_merging_a_quoted_string_with_a_cell_is_reported() -> None:
    assert "values=json" in load_script(_REGISTER[0], "csv", "1", '"1"').assumptions[-1]


@pytest.mark.parametrize("last", ["1", "true"])
def test_indeterminate_extraction_may_remove_either_similar_value(last: str) -> None:
    script = [("insert", [7, A], None), ("insert", [7, B], None), ("extract-min", None, None)]
    text = write_history(script, "edn", "1", "true").replace(":ok :f :e", ":info :f :e")
    text += write_history([("extract-min", None, [7, A]), script[2]], "edn", last, "")
    assert find_verdict("priority-queue", load_text(text, "edn", is_columnar=False)) == "valid"


def test_bank_read_that_lists_an_account_twice_does_not_pass() -> None:
    history = load_script([("read", None, [[A, 7], [B, 7]])], "jsonl", "1", "1")
    assert find_verdict("bank:7", history) == "unknown"


@pytest.mark.parametrize("model", SCRIPTS)
@pytest.mark.slow
def test_null_output_in_a_table_gives_the_same_verdict_as_in_json(model: str) -> None:
    for original in SCRIPTS[model]:
        for i, (f, argument, _, *key) in enumerate(original):
            script = [*original[:i], (f, argument, None, *key), *original[i + 1 :]]
            history = load_script(script, "jsonl", "5", "5")
            operations = write_history(script, "csv", "5", "5")
            events = "process;type;f;key;value\n" + "".join(
                f"0;{op.type};{op.f};{op.key or ''};{json.dumps(op.value)}\n" for op in history
            )
            for text in (operations, operations.replace(",null", ","), events):
                table = load_text(text, "csv", is_columnar=False)
                assert find_verdict(model, table) == find_verdict(model, history), text


@pytest.mark.parametrize("form", ["#'a/b", '{:a 1 "a" 2}', '#{[:a] ["a"]}'])
def test_any_edn_is_accepted_outside_of_compared_values(form: str) -> None:
    text = f"""{{:value {form} :process :nemesis :type :info :f :start}}
               {{:process 0 :type :invoke :error {form} :f :read}}"""
    assert isinstance(load_text(text, "edn", is_columnar=True), History)
