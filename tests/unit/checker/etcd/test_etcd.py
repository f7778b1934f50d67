"""Reading and checking the reports of etcd's robustness tests."""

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
    compact_request,
    delete_request,
    grant_request,
    progress_notification,
    put_request,
    range_request,
    revoke_request,
    txn_op,
    txn_request,
)
from tests.support.paths import ROOT
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.etcd.checker import check_report
from weaklink.checker.etcd.violation import HEADLINES
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.cli.main import main
from weaklink.harness.importers.etcd_report import EtcdReport, ReportLocation, open_report

SAMPLE_REPORT = ROOT / "docs" / "examples" / "etcd-report"
COMPACTED = "etcdserver: mvcc: required revision has been compacted"
FUTURE = "etcdserver: mvcc: required revision is a future revision"
CapturedOutput = pytest.CaptureFixture[str]


class InMemoryRecords(list[Json]):
    def read_json(self, index: int) -> bytes:
        return msgspec.json.encode(self[index])

    def locate(self, index: int) -> ReportLocation:
        return ReportLocation("file", index, "1")


def check_ops(ops: list[Json], *watches: Json) -> CheckResult:
    return check_report(
        EtcdReport(InMemoryRecords(ops), InMemoryRecords(watches)), UnlimitedBudget()
    )


def run_sequentially(*requests: Json) -> tuple[list[Json], etcd_reports.ReferenceEtcd]:
    """Apply an initial read and then `requests` to a correct store; return the ops and store."""
    store = etcd_reports.ReferenceEtcd()
    ops = [
        {
            "ClientId": 1,
            "Input": request,
            "Call": 10 * i,
            "Output": store.apply(request),
            "Return": 10 * i + 5,
        }
        for i, request in enumerate((range_request("a"), *requests))
    ]
    return ops, store


def valid_scenario() -> tuple[list[Json], Json]:
    ops, store = run_sequentially(
        put_request("a", "1"),  # 1: revision 2
        # 2: revision 3
        txn_request(txn_op(etcd_reports.PUT, "a", "2"), txn_op(etcd_reports.PUT, "b", "2")),
        grant_request(7),
        put_request("c", "3", lease=7),  # 4: revision 4
        range_request("a", "z", limit=2),
        range_request("a", revision=2),
        compact_request(3),  # 7
        range_request("a", revision=2),  # 8: rejected as compacted
        revoke_request(7),  # 9: revision 5
        txn_request(
            txn_op(etcd_reports.DELETE, "a"),
            condition={"Key": "a", "ExpectedVersion": 1},
            failure=[txn_op(etcd_reports.RANGE, "b")],
        ),
        range_request("a", "z"),  # 11
        put_request("b", "4"),  # 12: revision 6
    )
    return ops, store.make_watch()


def output_at(ops: list[Json], number: int) -> Any:
    return ops[number]["Output"]


def first_event(watch: Json, response: int) -> Any:
    return watch["Responses"][response]["Events"][0]


def split_response(watch: Json) -> None:
    response = watch["Responses"][1]
    watch["Responses"][1:2] = [response | {"Events": [event]} for event in response["Events"]]


def keep_keys_after_revoke(ops: list[Json], watch: Json) -> None:
    ops[9:] = [ops[9] | {"Output": {"Revision": 4}}]
    watch["Responses"] = []


def swap_responses(watch: Json) -> None:
    watch["Responses"][:2] = watch["Responses"][1::-1]


SEEDED_VIOLATIONS: list[tuple[str, Callable[[list[Json], Json], object]]] = [
    ('linearizable: a request got an outdated response, though it was sent after another '
     'request had been answered at revision 2: expected revision 2 or later, got revision 1',
     lambda ops, _: ops[0].update(Call=16, Return=17)),
    ("revision: two writes got revision 2",
     lambda ops, _: ops.append(ops[1] | {"Input": put_request("x", "9")})),
    ('revision: no request can have created revision 3, in which clients observed put '
     '"a" = "2" and put "b" = "2"',
     lambda ops, _: ops.pop(2)),
    ('revision: revision 5 was read while the store had only reached revision 4',
     lambda ops, _: ops[6]["Input"]["Range"].update(Revision=5)),
    ('range: a read of key "a" returned the wrong result at revision 2: '
     'expected "1" (mod revision 2, version 1), got "2" (mod revision 3, version 2)',
     lambda ops, _: output_at(ops, 6)["Range"].update(KVs=output_at(ops, 5)["Range"]["KVs"][:1])),
    ("range: the 'count' field is wrong in a response at revision 4: expected 3, got 2",
     lambda ops, _: output_at(ops, 5)["Range"].update(Count=2)),
    ('range: a read of key "b" returned the wrong result at revision 4: '
     'expected no key, got "2" (mod revision 3, version 1)',
     lambda ops, _: ops[5]["Input"]["Range"].update(End="b")),
    ("transaction: a transaction that was answered at revision 5 took the wrong branch: "
     "expected success, got failure",
     lambda ops, _: ops[10]["Input"]["Txn"]["Conditions"][0].update(ExpectedVersion=2)),
    ("lease: a key was put with lease 7, which had been revoked",
     lambda ops, _: ops[12].update(Input=put_request("b", "4", lease=7))),
    ("lease: a key was put with lease 7, which had not been granted", lambda ops, _: ops.pop(3)),
    ('lease: a request that was answered at revision 4 should have changed the store, but '
     'did not: expected delete "c", got no change',
     keep_keys_after_revoke),
    ('compaction: after the store had been compacted up to revision 3, a request still read'
     ' or compacted an older revision',
     lambda ops, _: ops[8].update(Output=output_at(ops, 6))),
    ('compaction: a request was rejected with a "compacted" error before any client had '
     'compacted revision 3',
     lambda ops, _: ops.pop(7)),
    ("compaction: revision 3 was compacted twice", lambda ops, _: ops.append(ops[7])),
    ('durable: a write was persisted, but no revision of the store is consistent with when '
     'it was sent and persisted',
     lambda ops, _: ops.append(
         ops[1] | {"Input": put_request("x", "9"), "Output": {"Persisted": True}})),
    ('ordered: the watch event for put "a" = "1" at revision 2 came after an event of '
     'revision 3',
     lambda _, watch: swap_responses(watch)),
    ('unique: the watch event for put "a" = "1" at revision 2 was delivered twice',
     lambda _, watch: watch["Responses"].append(watch["Responses"][0])),
    ('atomic: the watch event for put "b" = "2" at revision 3 came in a later response than'
     ' the other events of that revision',
     lambda _, watch: split_response(watch)),
    ('atomic: a watch got only some of the events of revision 3: expected put "b" = "2", '
     'got no such event',
     lambda _, watch: watch["Responses"][1]["Events"].pop()),
    ('reliable: the watch missed revision 5: expected delete "c", got put "b" = "4" of revision 6',
     lambda _, watch: watch["Responses"].pop(3)),
    ('reliable: a watch got an event for a change that did not happen at revision 2: '
     'expected put "a" = "1", got put "a" = "9"',
     lambda _, watch: first_event(watch, 0)["Value"].update(Value="9")),
    ('resumable: the watch missed revision 2: '
     'expected put "a" = "1", got put "a" = "2" of revision 3',
     lambda _, watch: watch["Responses"].pop(0)),
    ('bookmarkable: the watch event for put "a" = "2" at revision 3 came after a progress '
     'notification for revision 3',
     lambda _, watch: watch["Responses"].insert(1, progress_notification(3))),
    ("bookmarkable: a progress notification for revision 5 came after an event of revision 6",
     lambda _, watch: watch["Responses"].append(progress_notification(5))),
    ("bookmarkable: a progress notification for revision 4 was sent to a watch that starts at "
     "revision 6",
     lambda _, watch: watch.update(
         Request={"WithPrefix": True, "Revision": 6}, Responses=[progress_notification(4)])),
    ('compaction: a watch that starts at revision 4 was canceled with a "compacted" error, but no '
     'client had compacted that revision',
     lambda _, watch: watch.update(
         Request={"WithPrefix": True, "Revision": 4}, Responses=[{"Error": COMPACTED}])),
    ('prev-value: a watch event of revision 3 reports the wrong previous value of key "a": '
     'expected "1" (mod revision 2, version 1), got "0" (mod revision 2, version 1)',
     lambda _, watch: first_event(watch, 1)["PrevValue"]["Value"].update(Value="0")),
    ('is-create: the watch event for put "a" = "2" at revision 3 has the wrong IsCreate '
     'flag (whether the key is new): expected false, got true',
     lambda _, watch: first_event(watch, 1).update(IsCreate=True)),
    ('filter: the watch event for put "b" = "2" at revision 3 was sent to a watch on "a"',
     lambda _, watch: watch["Request"].update(Key="a")),
]  # fmt: skip


@pytest.mark.parametrize("field", ["ClientError", "Error"])
@pytest.mark.parametrize(
    ("request_", "error", "verdict"),
    [
        (range_request("a", revision=2), COMPACTED, "valid"),
        (range_request("a", revision=3), COMPACTED, "invalid"),
        (compact_request(3), COMPACTED, "valid"),
        (compact_request(4), COMPACTED, "invalid"),
        (range_request("a", revision=7), FUTURE, "valid"),
        (range_request("a", revision=6), FUTURE, "invalid"),
        (range_request("a", revision=3), "context deadline exceeded", "valid"),
    ],
)
def test_rejection_is_checked_in_either_error_field(
    field: str, request_: Json, error: str, verdict: str
) -> None:
    ops, watch = valid_scenario()
    ops.append({"Input": request_, "Call": 500, "Output": {field: error}, "Return": 505})
    assert check_ops(ops, watch).verdict == verdict


@pytest.mark.parametrize(
    ("start", "response"), [(7, progress_notification(6)), (2, {"Error": COMPACTED})]
)
def test_watch_outside_the_stored_revisions_can_be_valid(start: int, response: Json) -> None:
    watch = {"Request": {"WithPrefix": True, "Revision": start}, "Responses": [response]}
    assert check_ops(*valid_scenario(), watch).verdict == "valid"


def test_valid_scenario_is_accepted() -> None:
    assert check_ops(*valid_scenario()).verdict == "valid"


@pytest.mark.parametrize(
    ("message", "inject"), SEEDED_VIOLATIONS, ids=[one[:40] for one, _ in SEEDED_VIOLATIONS]
)
def test_only_the_seeded_violation_is_reported(message: str, inject: Any) -> None:
    ops, watch = valid_scenario()
    inject(ops, watch)
    result = check_ops(ops, watch)
    assert result.verdict == "invalid"
    assert [violation["message"] for violation in result.data["violations"]] == [message]


def test_every_guarantee_has_a_seeded_violation() -> None:
    assert {message.partition(":")[0] for message, _ in SEEDED_VIOLATIONS} == HEADLINES.keys()


@pytest.mark.parametrize(
    "seeds", [range(400), pytest.param(range(400, 20_000), marks=pytest.mark.real)]
)
def test_verdicts_agree_with_brute_force(seeds: range) -> None:
    verdicts: Counter[str] = Counter()
    for seed in seeds:
        ops, watches = etcd_reports.generate_small_report(seed)
        verdicts[verdict := check_ops(ops, *watches).verdict] += 1
        assert verdict == (
            "valid" if etcd_reports.is_valid_by_brute_force(ops, watches) else "invalid"
        ), seed
    assert verdicts["invalid"] > len(seeds) / 5 < verdicts["valid"]


@pytest.mark.parametrize("watches", [0, 1])
def test_correct_store_with_many_lost_responses_is_valid(watches: int, tmp_path: Path) -> None:
    with open_report(
        etcd_reports.write_large_report(tmp_path, 2_000, loss_probability=0.03, watches=watches)
    ) as report:
        assert check_report(report, UnlimitedBudget()).verdict == "valid"


@pytest.mark.parametrize(
    ("output", "verdict"),
    [
        ({"Error": "timeout"}, "valid"),
        ({"Persisted": True}, "valid"),
        ({"Persisted": True, "PersistedRevision": 3}, "valid"),
        ({"PartialResponse": True, "Revision": 3}, "valid"),
        ({"Persisted": True, "PersistedRevision": 2}, "invalid"),
    ],
)
def test_indeterminate_write_fills_its_revision_gap(output: Json, verdict: str) -> None:
    ops, _ = run_sequentially(put_request("a", "1"), put_request("a", "2"), range_request("a"))
    ops[2]["Output"] = output
    assert check_ops(ops).verdict == verdict


def test_one_indeterminate_delete_does_not_fill_two_gaps() -> None:
    ops, store = run_sequentially(
        put_request("a", "1"),
        delete_request("a"),
        put_request("a", "2"),
        delete_request("a"),
        range_request("a"),
    )
    ops[2]["Output"] = ops[4]["Output"] = etcd_reports.TIMEOUT_ERROR
    assert check_ops(ops, store.make_watch()).verdict == "valid"
    del ops[4]
    assert "no request can have created revision 5" in str(
        check_ops(ops, store.make_watch()).message
    )


def test_watch_of_all_keys_must_not_skip_a_revision() -> None:
    ops, store = run_sequentially(
        *(put_request(key, "1") for key in "bcdefghijklm"), put_request("a", "1")
    )
    for op in ops[1:-1]:
        op["Output"] = etcd_reports.TIMEOUT_ERROR
    watch = store.make_watch()
    del watch["Responses"][:-1]
    assert str(check_ops(ops, watch).message).startswith("resumable: the watch missed revision 2")


def test_initially_nonempty_store_is_unknown() -> None:
    ops, _ = run_sequentially(
        *(put_request("a", str(i)) for i in range(30)),
        range_request("a"),
        delete_request("a"),
        range_request("a"),
    )
    ops[-4]["Output"] = etcd_reports.TIMEOUT_ERROR
    result = check_ops(ops[-4:])
    assert result.verdict == "unknown" and "not empty at the start" in str(result.message)


def test_report_without_responses_is_unknown() -> None:
    ops, _ = run_sequentially()
    ops[0]["Output"] = etcd_reports.TIMEOUT_ERROR
    assert check_ops(ops).message == "too little observed: no request received a response"


def test_gap_search_timeout_is_unknown() -> None:
    class ExpiringBudget:
        calls = 0

        def exceeded_limit(self) -> Finding | None:
            self.calls += 1
            return FindingCode.TIME_LIMIT.finding("time limit") if self.calls > 5 else None

    ops, _ = run_sequentially(
        *(put_request(key, "1") for key in "bcdefghijklm"), range_request("a")
    )
    for op in ops[1:-1]:
        op["Output"] = etcd_reports.TIMEOUT_ERROR
    ops[-1]["Output"]["Range"]["Count"] = 1
    result = check_report(EtcdReport(InMemoryRecords(ops), InMemoryRecords()), ExpiringBudget())
    assert result.verdict == "unknown"
    assert str(result.message).startswith(
        "time limit while searching for the unanswered request that"
    )


def drop_zero_values(value: Any) -> Any:
    if isinstance(value, list):
        return [drop_zero_values(item) for item in value]
    if isinstance(value, dict):
        return {name: drop_zero_values(part) for name, part in value.items() if part}
    return value


def drop_fields(names: set[str], value: Any) -> Any:
    return json.loads(json.dumps(value), object_hook=lambda d: {k: d[k] for k in d.keys() - names})


def test_old_and_new_formats_are_read(tmp_path: Path) -> None:
    ops, watch = valid_scenario()
    old = drop_fields({"Version", "IsCreate"}, [ops, [watch]])
    new = drop_zero_values([[op | {"Metadata": {"member-id": "ab"}} for op in ops], [watch]])
    directories = (
        etcd_reports.write_report(tmp_path / "old", *old),
        etcd_reports.write_report(tmp_path / "new", *new, indent=True),
    )
    (directories[1] / "server-1/member/wal").mkdir(parents=True)
    (directories[1] / "history.html").write_text("<html>")
    (directories[1] / "client-9").mkdir()
    (directories[1] / "client-9/watch.json").touch()
    assert main(["check", *map(str, directories)]) == 0


def test_long_values_match_by_hash_and_keys_only_reads_omit_values() -> None:
    text = "The quick brown fox jumps over the lazy dog"
    ops, _ = run_sequentially(put_request("a", text), range_request("a"), range_request("a"))
    ops[3]["Input"]["Range"]["KeysOnly"] = True
    output_at(ops, 3)["Range"]["KVs"][0]["Value"] = {}
    for number, verdict in ((0x048FFF90, "valid"), (0x048FFF91, "invalid")):  # FNV-1a of the text
        output_at(ops, 2)["Range"]["KVs"][0]["Value"] = {"Value": "", "Hash": number}
        assert check_ops(ops).verdict == verdict


def test_sample_report_violations_include_source_locations(capsys: CapturedOutput) -> None:
    assert main(["check", str(SAMPLE_REPORT)]) == 1
    lines = capsys.readouterr().out.replace(f"{SAMPLE_REPORT}/", "").splitlines()
    assert lines[2:4] == [
        '    client-3/operations.json:1: client 3: range "pear" -> revision 2 (7 ms to 8 ms)',
        '    client-1/operations.json:2: client 1: put "pear" = "42" -> revision 3 (3 ms to 4 ms)',
    ]
    assert [line.split(":")[0] for line in lines[1::3]] == [
        "  linearizable",
        "  range",
        "  reliable",
    ]


def test_report_rejects_model_flag(capsys: CapturedOutput) -> None:
    assert main(["check", str(SAMPLE_REPORT), "--model", "kv"]) == 254
    assert "omit --model" in capsys.readouterr().err


def test_json_names_member_key_and_line_of_an_indented_file(
    tmp_path: Path, capsys: CapturedOutput
) -> None:
    ops, _ = run_sequentially(put_request("a", "1"), range_request("a"))
    output_at(ops, 2).update({"Range": {}, "member-id": "bf19ae4419db00dc"})
    assert (
        main(["check", str(etcd_reports.write_report(tmp_path, ops, [], indent=True)), "--json"])
        == 1
    )
    (violation,) = json.loads(capsys.readouterr().out)["anomalies"]
    location = violation["locations"][0]
    assert (violation["key"], violation["revision"], violation["actual"]) == ("a", 2, "no key")
    assert location["member"] == "bf19ae4419db00dc"
    lines = Path(location["file"]).read_text().splitlines()
    assert json.loads("".join(lines[location["line"] - 1 :])) == ops[2]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('{"Input": {"Type": "range"', "operations.json:2: Input data was truncated"),
        ('{"Input": {"Type": "txn"}, "Output": {}}', ":2: a request of type txn has no body"),
        (
            '{"Input": {"Type": "range", "Range": {"Sort": 1}}}',
            ":2: Object contains unknown field `Sort`",
        ),
    ],
)
def test_malformed_report_is_rejected_with_line_number(
    text: str, expected: str, tmp_path: Path, capsys: CapturedOutput
) -> None:
    with (
        etcd_reports.write_report(tmp_path, run_sequentially()[0], []) / "client-1/operations.json"
    ).open("a") as file:
        file.write(text)
    assert main(["check", str(tmp_path)]) == 254
    assert expected in capsys.readouterr().err


def test_fifo_in_report_is_rejected_without_blocking(
    tmp_path: Path, capsys: CapturedOutput
) -> None:
    os.mkfifo(
        etcd_reports.write_report(tmp_path, run_sequentially()[0], []) / "client-1/watch.json"
    )
    assert main(["check", str(tmp_path)]) == 254
    assert "watch.json: not a file" in capsys.readouterr().err
