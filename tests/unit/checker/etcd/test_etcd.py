"""Reports of etcd's robustness tests: read as they are, and judged as by trying every order."""

from __future__ import annotations

import json
import os
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.support.generators import etcd_reports
from tests.support.generators.etcd_reports import (
    Json,
    compact,
    delete,
    grant,
    progress,
    put,
    read,
    revoke,
    step,
    txn,
)
from tests.support.paths import ROOT
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.etcd.replay import judge
from weaklink.checker.etcd.violation import HEADLINES
from weaklink.harness.cli.main import main
from weaklink.harness.contracts.checker import Result
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.history.formats.etcd import Place, Report, opened

SAMPLE = ROOT / "docs" / "examples" / "etcd-report"
Output = pytest.CaptureFixture[str]


class Listed(list[Json]):
    def text(self, number: int) -> bytes:
        return msgspec.json.encode(self[number])

    def place(self, number: int) -> Place:
        return Place("file", number, "1")


def judged(ops: list[Json], *watches: Json) -> Result:
    return judge(Report(Listed(ops), Listed(watches)), Unlimited())


def in_turn(*requests: Json) -> tuple[list[Json], etcd_reports.Store]:
    """What a correct store answers to a first read and to these requests, one after another."""
    store = etcd_reports.Store()
    ops = [
        {"ClientId": 1, "Input": one, "Call": 10 * i, "Output": store.do(one), "Return": 10 * i + 5}
        for i, one in enumerate((read("a"), *requests))
    ]
    return ops, store


def story() -> tuple[list[Json], Json]:
    ops, store = in_turn(
        put("a", "1"),  # 1: revision 2
        txn(step(etcd_reports.PUT, "a", "2"), step(etcd_reports.PUT, "b", "2")),  # 2: revision 3
        grant(7),
        put("c", "3", lease=7),  # 4: revision 4
        read("a", "z", limit=2),
        read("a", revision=2),
        compact(3),  # 7
        read("a", revision=2),  # 8: refused
        revoke(7),  # 9: revision 5
        txn(
            step(etcd_reports.DELETE, "a"),
            when={"Key": "a", "ExpectedVersion": 1},
            failure=[step(etcd_reports.RANGE, "b")],
        ),
        read("a", "z"),  # 11
        put("b", "4"),  # 12: revision 6
    )
    return ops, store.watch()


def out(ops: list[Json], number: int) -> Any:
    return ops[number]["Output"]


def event(watch: Json, response: int) -> Any:
    return watch["Responses"][response]["Events"][0]


def split(watch: Json) -> None:
    whole = watch["Responses"][1]
    watch["Responses"][1:2] = [whole | {"Events": [one]} for one in whole["Events"]]


def keep_keys(ops: list[Json], watch: Json) -> None:
    ops[9:] = [ops[9] | {"Output": {"Revision": 4}}]
    watch["Responses"] = []


def swap(watch: Json) -> None:
    watch["Responses"][:2] = watch["Responses"][1::-1]


PLANTED: list[tuple[str, Callable[[list[Json], Json], object]]] = [
    ("linearizable: a request was sent after another had been answered at revision 2: "
     "expected revision 2 or later, got revision 1",
     lambda ops, _: ops[0].update(Call=16, Return=17)),
    ("revision: two writes got revision 2",
     lambda ops, _: ops.append(ops[1] | {"Input": put("x", "9")})),
    ('revision: no request can have made revision 3, which was seen to put '
     '"a" = "2" and put "b" = "2"',
     lambda ops, _: ops.pop(2)),
    ("revision: revision 5 was read while the store was at 4",
     lambda ops, _: ops[6]["Input"]["Range"].update(Revision=5)),
    ('range: key "a" was read wrongly at revision 2: '
     'expected "1" (mod revision 2, version 1), got "2" (mod revision 3, version 2)',
     lambda ops, _: out(ops, 6)["Range"].update(KVs=out(ops, 5)["Range"]["KVs"][:1])),
    ("range: Count is wrong in an answer at revision 4: expected 3, got 2",
     lambda ops, _: out(ops, 5)["Range"].update(Count=2)),
    ('range: key "b" was read wrongly at revision 4: '
     'expected no key, got "2" (mod revision 3, version 1)',
     lambda ops, _: ops[5]["Input"]["Range"].update(End="b")),
    ("transaction: a transaction that was answered at revision 5 took the wrong branch: "
     "expected success, got failure",
     lambda ops, _: ops[10]["Input"]["Txn"]["Conditions"][0].update(ExpectedVersion=2)),
    ("lease: a key was put with lease 7, which had been revoked",
     lambda ops, _: ops[12].update(Input=put("b", "4", lease=7))),
    ("lease: a key was put with lease 7, which had not been granted", lambda ops, _: ops.pop(3)),
    ('lease: a request that was answered at revision 4 did not change the store: '
     'expected delete "c", got no change',
     keep_keys),
    ("compaction: an older revision was served or compacted after compaction 3",
     lambda ops, _: ops[8].update(Output=out(ops, 6))),
    ("compaction: a request was refused before anybody had compacted revision 3",
     lambda ops, _: ops.pop(7)),
    ("compaction: revision 3 was compacted twice", lambda ops, _: ops.append(ops[7])),
    ("durable: a write was persisted, but no revision can be its own",
     lambda ops, _: ops.append(ops[1] | {"Input": put("x", "9"), "Output": {"Persisted": True}})),
    ('ordered: put "a" = "1" of revision 2 came after an event of revision 3',
     lambda _, watch: swap(watch)),
    ('unique: put "a" = "1" of revision 2 came twice',
     lambda _, watch: watch["Responses"].append(watch["Responses"][0])),
    ('atomic: put "b" = "2" of revision 3 came in a later response than the rest of that revision',
     lambda _, watch: split(watch)),
    ('atomic: a part of revision 3 is missing: expected put "b" = "2", got no such event',
     lambda _, watch: watch["Responses"][1]["Events"].pop()),
    ('reliable: the watch missed revision 5: expected delete "c", got put "b" = "4" of revision 6',
     lambda _, watch: watch["Responses"].pop(3)),
    ('reliable: an event of revision 2 never happened: expected put "a" = "1", got put "a" = "9"',
     lambda _, watch: event(watch, 0)["Value"].update(Value="9")),
    ('resumable: the watch missed revision 2: '
     'expected put "a" = "1", got put "a" = "2" of revision 3',
     lambda _, watch: watch["Responses"].pop(0)),
    ('bookmarkable: put "a" = "2" of revision 3 came after a progress notification for 3',
     lambda _, watch: watch["Responses"].insert(1, progress(3))),
    ("bookmarkable: a progress notification for revision 5 came after an event of 6",
     lambda _, watch: watch["Responses"].append(progress(5))),
    ('prev-value: the value of "a" before revision 3 is wrong: '
     'expected "1" (mod revision 2, version 1), got "0" (mod revision 2, version 1)',
     lambda _, watch: event(watch, 1)["PrevValue"]["Value"].update(Value="0")),
    ('is-create: put "a" = "2" of revision 3 has the wrong IsCreate: expected false, got true',
     lambda _, watch: event(watch, 1).update(IsCreate=True)),
    ('filter: put "b" = "2" of revision 3 came to a watch of "a"',
     lambda _, watch: watch["Request"].update(Key="a")),
]  # fmt: skip


def test_correct_story_is_valid() -> None:
    assert judged(*story()).verdict == "valid"


@pytest.mark.parametrize(("sentence", "plant"), PLANTED, ids=[one[:40] for one, _ in PLANTED])
def test_planted_violation_is_named_and_nothing_else(sentence: str, plant: Any) -> None:
    ops, watch = story()
    plant(ops, watch)
    result = judged(ops, watch)
    assert result.verdict == "invalid"
    assert [one["sentence"] for one in result.data["broken"]] == [sentence]


def test_every_promise_is_planted() -> None:
    assert {sentence.partition(":")[0] for sentence, _ in PLANTED} == HEADLINES.keys()


@pytest.mark.parametrize(
    "seeds", [range(400), pytest.param(range(400, 20_000), marks=pytest.mark.real)]
)
def test_verdicts_are_those_of_trying_every_order(seeds: range) -> None:
    verdicts: Counter[str] = Counter()
    for seed in seeds:
        ops, watches = etcd_reports.small(seed)
        verdicts[verdict := judged(ops, *watches).verdict] += 1
        assert verdict == ("valid" if etcd_reports.is_possible(ops, watches) else "invalid"), seed
    assert verdicts["invalid"] > len(seeds) / 5 < verdicts["valid"]


@pytest.mark.parametrize("watches", [0, 1])
def test_correct_store_with_many_lost_answers_is_valid(watches: int, tmp_path: Path) -> None:
    with opened(etcd_reports.large(tmp_path, 2_000, lost=0.03, watches=watches)) as report:
        assert judge(report, Unlimited()).verdict == "valid"


@pytest.mark.parametrize(
    ("answer", "verdict"),
    [
        ({"Error": "timeout"}, "valid"),
        ({"Persisted": True}, "valid"),
        ({"Persisted": True, "PersistedRevision": 3}, "valid"),
        ({"PartialResponse": True, "Revision": 3}, "valid"),
        ({"Persisted": True, "PersistedRevision": 2}, "invalid"),
    ],
)
def test_write_without_an_answer_fills_its_gap(answer: Json, verdict: str) -> None:
    ops, _ = in_turn(put("a", "1"), put("a", "2"), read("a"))
    ops[2]["Output"] = answer
    assert judged(ops).verdict == verdict


def test_one_unanswered_delete_does_not_fill_two_gaps() -> None:
    ops, store = in_turn(put("a", "1"), delete("a"), put("a", "2"), delete("a"), read("a"))
    ops[2]["Output"] = ops[4]["Output"] = etcd_reports.LOST
    assert judged(ops, store.watch()).verdict == "valid"
    del ops[4]
    assert "no request can have made revision 5" in str(judged(ops, store.watch()).cause)


def test_watch_of_all_keys_must_not_skip_a_revision_whoever_made_it() -> None:
    ops, store = in_turn(*(put(key, "1") for key in "bcdefghijklm"), put("a", "1"))
    for op in ops[1:-1]:
        op["Output"] = etcd_reports.LOST
    watch = store.watch()
    del watch["Responses"][:-1]
    assert str(judged(ops, watch).cause).startswith("resumable: the watch missed revision 2")


def test_store_that_was_not_empty_is_not_accused() -> None:
    ops, _ = in_turn(*(put("a", str(i)) for i in range(30)), read("a"), delete("a"), read("a"))
    ops[-4]["Output"] = etcd_reports.LOST
    result = judged(ops[-4:])
    assert result.verdict == "unknown" and "not empty at the start" in str(result.cause)


def test_report_without_answers_is_unknown() -> None:
    ops, _ = in_turn()
    ops[0]["Output"] = etcd_reports.LOST
    assert judged(ops).cause == "too little observed: no request was answered"


def test_gaps_that_take_too_long_are_unknown() -> None:
    class Short:
        looks = 0

        def expired(self) -> Finding | None:
            self.looks += 1
            return Code.TIME_LIMIT.finding("time limit") if self.looks > 5 else None

    ops, _ = in_turn(*(put(key, "1") for key in "bcdefghijklm"), read("a"))
    for op in ops[1:-1]:
        op["Output"] = etcd_reports.LOST
    ops[-1]["Output"]["Range"]["Count"] = 1
    result = judge(Report(Listed(ops), Listed()), Short())
    assert result.verdict == "unknown"
    assert str(result.cause).startswith("time limit while trying which unanswered requests made")


def without_zeros(value: Any) -> Any:
    if isinstance(value, list):
        return [without_zeros(one) for one in value]
    if isinstance(value, dict):
        return {name: without_zeros(part) for name, part in value.items() if part}
    return value


def without(names: set[str], value: Any) -> Any:
    return json.loads(json.dumps(value), object_hook=lambda d: {k: d[k] for k in d.keys() - names})


def test_old_and_new_formats_are_read(tmp_path: Path) -> None:
    ops, watch = story()
    old = without({"Version", "IsCreate"}, [ops, [watch]])
    new = without_zeros([[op | {"Metadata": {"MemberID": "ab"}} for op in ops], [watch]])
    folders = (
        etcd_reports.write(tmp_path / "old", *old),
        etcd_reports.write(tmp_path / "new", *new, indent=True),
    )
    (folders[1] / "server-1/member/wal").mkdir(parents=True)
    (folders[1] / "history.html").write_text("<html>")
    (folders[1] / "client-9").mkdir()
    (folders[1] / "client-9/watch.json").touch()
    assert main(["check", *map(str, folders)]) == 0


def test_long_value_is_known_by_its_hash_and_keys_only_have_none() -> None:
    text = "The quick brown fox jumps over the lazy dog"
    ops, _ = in_turn(put("a", text), read("a"), read("a"))
    ops[3]["Input"]["Range"]["KeysOnly"] = True
    out(ops, 3)["Range"]["KVs"][0]["Value"] = {}
    for number, verdict in ((0x048FFF90, "valid"), (0x048FFF91, "invalid")):  # FNV-1a of the text
        out(ops, 2)["Range"]["KVs"][0]["Value"] = {"Value": "", "Hash": number}
        assert judged(ops).verdict == verdict


def test_sample_is_judged_with_the_places_that_show_it(capsys: Output) -> None:
    assert main(["check", str(SAMPLE)]) == 1
    lines = capsys.readouterr().out.replace(f"{SAMPLE}/", "").splitlines()
    assert lines[2:4] == [
        '    client-3/operations.json:1: client 3: range "pear" -> revision 2 (7 ms to 8 ms)',
        '    client-1/operations.json:2: client 1: put "pear" = "42" -> revision 3 (3 ms to 4 ms)',
    ]
    assert [line.split(":")[0] for line in lines[1::3]] == [
        "  linearizable",
        "  range",
        "  reliable",
    ]


def test_report_takes_no_model(capsys: Output) -> None:
    assert main(["check", str(SAMPLE), "--model", "kv"]) == 254
    assert "leave out --model" in capsys.readouterr().err


def test_json_names_member_key_and_line_of_an_indented_file(tmp_path: Path, capsys: Output) -> None:
    ops, _ = in_turn(put("a", "1"), read("a"))
    out(ops, 2).update(Range={}, MemberID="bf19ae4419db00dc")
    assert main(["check", str(etcd_reports.write(tmp_path, ops, [], indent=True)), "--json"]) == 1
    (broken,) = json.loads(capsys.readouterr().out)["anomalies"]
    place = broken["places"][0]
    assert (broken["key"], broken["revision"], broken["got"]) == ("a", 2, "no key")
    assert place["member"] == "bf19ae4419db00dc"
    lines = Path(place["file"]).read_text().splitlines()
    assert json.loads("".join(lines[place["line"] - 1 :])) == ops[2]


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('{"Input": {"Type": "range"', "operations.json:2: Input data was truncated"),
        ('{"Input": {"Type": "txn"}, "Output": {}}', ":2: a request of type txn does not say what"),
        (
            '{"Input": {"Type": "range", "Range": {"Sort": 1}}}',
            ":2: Object contains unknown field `Sort`",
        ),
    ],
)
def test_what_cannot_be_read_is_refused_with_its_line(
    text: str, said: str, tmp_path: Path, capsys: Output
) -> None:
    with (etcd_reports.write(tmp_path, in_turn()[0], []) / "client-1/operations.json").open(
        "a"
    ) as file:
        file.write(text)
    assert main(["check", str(tmp_path)]) == 254
    assert said in capsys.readouterr().err


def test_pipe_in_a_report_is_not_waited_for(tmp_path: Path, capsys: Output) -> None:
    os.mkfifo(etcd_reports.write(tmp_path, in_turn()[0], []) / "client-1/watch.json")
    assert main(["check", str(tmp_path)]) == 254
    assert "watch.json: not a file" in capsys.readouterr().err
