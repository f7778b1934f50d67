"""Tests that the `zookeeper` checker accepts correct histories and that each rule detects bugs."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, ok_op
from tests.support.fakes.zookeeper_ensemble import NODES, FakeZkEnsemble
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.zookeeper.checker import ZooKeeperChecker
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.history.op import Op

ALL_RULES = [*(f"Z{i}" for i in range(1, 12)), *(f"W{i}" for i in range(1, 7))]


@pytest.fixture(autouse=True)
def limit_consistency_search(monkeypatch: pytest.MonkeyPatch) -> None:
    """Limit the slow search for weaker models, which test_consistency_levels.py covers."""
    monkeypatch.setattr("weaklink.checker.zookeeper.consistency_levels.MAX_FALLBACK_CONFIGS", 20)


def check_history(history: History) -> CheckResult:
    return ZooKeeperChecker().check(history, UnlimitedBudget())


def filter_logs(history: History, keep: Callable[[str, list[Any]], list[Any]]) -> History:
    """Return the history with each node's log replaced by `keep(node, log)`."""
    dumps = {
        node: NodeState(keep(node, dump.log), None, "")
        for node, dump in history.node_states.items()
    }
    return History(history.ops, node_states=dumps)


def with_log_gaps(history: History) -> History:
    """Remove different random ranges from each node's log."""
    rng = Random(len(history.ops))

    def keep(node: str, log: list[Any]) -> list[Any]:
        kept = []
        is_kept = rng.random() < 0.6
        for line in log:
            is_kept ^= rng.random() < 0.08
            if is_kept:
                kept.append(line)
        return kept

    return filter_logs(history, keep)


def with_shuffled_log_slices(history: History) -> History:
    """Replace each node's log with a shuffled random slice of it, which may be empty."""
    rng = Random(len(history.ops))

    def keep(node: str, log: list[Any]) -> list[Any]:
        ends = sorted(rng.randrange(len(log) + 1) for _ in range(2))
        kept = log[slice(*ends)] if rng.random() < 0.8 else []
        rng.shuffle(kept)
        return kept

    return filter_logs(history, keep)


LOG_MODES: dict[str, Callable[[History], History]] = {
    "whole logs": lambda h: h,
    "no logs": lambda h: History(h.ops),
    "logs that begin late": lambda h: filter_logs(h, lambda n, log: log[len(log) // 3 :]),
    "logs that end early": lambda h: filter_logs(h, lambda n, log: log[: len(log) // 2]),
    "logs with a gap": lambda h: filter_logs(
        h, lambda n, log: log[: len(log) // 4] if n == "n1" else log[len(log) // 2 :]
    ),
    "each node another part": lambda h: filter_logs(
        h, lambda n, log: log[NODES.index(n) * len(log) // 4 :]
    ),
    "logs with holes": with_log_gaps,
    "parts in any order": with_shuffled_log_slices,
}


# Correct histories


@pytest.mark.parametrize("mode", LOG_MODES)
def test_correct_history_has_no_false_positives(mode: str, seeds: Seeds) -> None:
    for seed in seeds(3):
        rng = Random(f"{mode}/{seed}")
        service = FakeZkEnsemble(
            rng.randrange(1 << 32), sessions=rng.randint(1, 6), pipeline=rng.randint(1, 6),
            unknown=rng.choice((0, 0.01, 0.03, 0.05, 0.1)),
            expiry_probability=rng.choice((0, 0.01, 0.03, 0.08)),
            move_probability=rng.choice((0, 0.004, 0.01, 0.019, 0.05)), paths=rng.randint(1, 6),
            read_ratio=rng.choice((0.1, 0.3, 0.5, 0.8)),
        )  # fmt: skip
        result = check_history(LOG_MODES[mode](service.run(rng.randint(20, 250))))
        assert result.verdict == Verdict.VALID, result.message


def test_deleting_znode_implies_children_are_gone_without_log() -> None:
    """An indeterminate write creates /q0 before the logs begin, and /q0 is deleted later."""
    history = FakeZkEnsemble(2819, unknown=0.04, expiry_probability=0.03).run(120)
    assert check_history(LOG_MODES["logs that begin late"](history)).verdict == Verdict.VALID


def test_watch_need_not_fire_if_logs_end_before_session_moves() -> None:
    """The watch may have had no change to report at the session's next server."""
    service = FakeZkEnsemble(
        11521, sessions=4, pipeline=1, unknown=0.05, expiry_probability=0.08,
        move_probability=0.004, paths=5, read_ratio=0.3,
    )  # fmt: skip
    assert (
        check_history(LOG_MODES["logs that end early"](service.run(168))).verdict == Verdict.VALID
    )


def test_complete_logs_check_all_rules_and_most_replies() -> None:
    data = check_history(FakeZkEnsemble(7, sessions=5).run(600)).data
    assert data["checked"] == ALL_RULES and data["not_checked"] == {}
    assert data["compared"] > 500
    assert data["watches_fired"] > 20 and data["log_entries"] > 300


def test_reports_rules_skipped_without_logs() -> None:
    data = check_history(History(FakeZkEnsemble(7).run(200).ops)).data
    assert set(data["not_checked"]) >= {"Z7", "Z8", "Z9"}
    assert data["not_checked"]["Z8"] == "no node reported its log at the end"


# Seeded bugs


ANOMALIES_BY_BUG = {  # Bug: {expected anomaly: violated rule}.
    "zxid-reuse": {"zxid used twice": "Z1", "zxid used twice in the log": "Z7"},
    "sync-local": {
        "stale sync": "Z1",
        "stale after sync": "Z5",
        "sync older than its session": "Z2",
    },
    "sync-not-awaited": {"stale after sync": "Z5", "read older than its session": "Z2"},
    "sync-raises-nothing": {"stale after sync": "Z5"},
    "passes-lost-write": {"session continued after a lost write": "Z2"},
    "read-moves-back": {"read moved back": "Z2"},
    "read-passes-own-write": {"missed its own write": "Z2"},
    "skips-entry": {"reply differs from the state": "Z3"},
    "zxid-ahead": {
        "write seen before it was called": "Z4",
        "sync moved back": "Z2",
        "write reordered in its session": "Z2",
        "write reordered": "Z1",
    },
    "session-moves-back": {"read moved back after a move": "Z6"},
    "acknowledged-then-lost": {"acknowledged write lost": "Z8"},
    "ephemeral-leak": {"ephemeral outlived its session": "Z9", "sequence number wrong": "Z10"},
    "expired-session-writes": {"request after its session's end": "Z9"},
    "sequence-reuse": {"sequence number reused": "Z10"},
    "partial-multi": {"torn multi": "Z11"},
    "watch-after-reply": {"event after reply": "W1"},
    "watch-twice": {"event twice": "W2"},
    "watch-wrong-type": {"wrong event": "W2"},
    "watch-out-of-order": {"events out of order": "W3"},
    "watch-lost": {"lost watch": "W4"},
    "watch-lost-on-move": {"lost watch": "W4"},
    "watch-for-nothing": {"event without a change": "W5"},
    "watch-of-others": {"event without a watch": "W5"},
    "events-after-close": {"event after its session's end": "W6"},
}


@pytest.mark.slow
@pytest.mark.parametrize("bug", ANOMALIES_BY_BUG)
def test_seeded_bug_is_reported_with_expected_anomaly(bug: str) -> None:
    options = {"pipeline": 4, "unknown": 0.06} if bug == "passes-lost-write" else {}
    remaining = dict(ANOMALIES_BY_BUG[bug])
    for seed in range(25):
        result = check_history(
            FakeZkEnsemble(seed, bug=bug, move_probability=0.03, **options).run(250)
        )
        for name in remaining.keys() & result.data["names"].keys():
            rule = remaining.pop(name)
            assert result.verdict == Verdict.INVALID and rule in result.data["violations"]
            assert (result.message or "").partition(": ")[0] in result.data["names"]
            for anomaly in result.anomalies:
                assert anomaly.message.startswith(f"{anomaly.proof.label}: ")
        if not remaining:
            return
    raise AssertionError(f"anomalies not reported in 25 runs: {remaining}")


ISOLATING_BUG_BY_RULE = {
    "Z1": "sync-local", "Z2": "passes-lost-write", "Z3": "skips-entry", "Z4": "zxid-ahead",
    "Z5": "sync-raises-nothing", "Z6": "session-moves-back", "Z7": "zxid-reuse",
    "Z8": "acknowledged-then-lost", "Z9": "expired-session-writes", "Z10": "sequence-reuse",
    "Z11": "partial-multi", "W1": "watch-after-reply", "W2": "watch-wrong-type",
    "W3": "watch-out-of-order", "W4": "watch-lost", "W5": "watch-for-nothing",
    "W6": "events-after-close",
}  # fmt: skip
FIRST_SEED_BY_RULE = {"Z2": 13, "Z5": 55, "Z9": 18, "W3": 86}  # Earlier seeds do not qualify.


@pytest.mark.parametrize("rule", ALL_RULES)
def test_each_rule_finds_a_bug_that_no_other_rule_finds(rule: str) -> None:
    bug = ISOLATING_BUG_BY_RULE[rule]
    options = {"pipeline": 4, "unknown": 0.06} if bug == "passes-lost-write" else {}
    for seed in range(FIRST_SEED_BY_RULE.get(rule, 0), 400):
        result = check_history(
            FakeZkEnsemble(seed, bug=bug, move_probability=0.01, **options).run(60)
        )
        if list(result.data["violations"]) == [rule]:
            return
    raise AssertionError("no run violated only this rule")


# Histories with one corrupted operation or log entry


def replace_op(history: History, index: int, **fields: Any) -> History:
    ops = list(history.ops)
    ops[index] = replace(ops[index], **fields)
    return History(ops, node_states=history.node_states)


def find_completion(history: History, predicate: Callable[[Op, Op], bool]) -> int:
    """Return the index of the first ok or fail for which `predicate(invocation, op)` holds."""
    ops = history.ops
    partner = history.partner
    return next(
        i
        for i, op in enumerate(ops)
        if op.is_client and op.type in ("ok", "fail") and predicate(ops[partner[i]], op)
    )


def edit_logs(history: History, change: Callable[[dict[str, Any]], None]) -> History:
    """Return the history with copies of the logs, after applying `change` to each entry."""
    dumps = {}
    for node, dump in history.node_states.items():
        lines = [dict(line) for line in dump.log]
        for line in lines:
            change(line)
        dumps[node] = NodeState(lines, None, "")
    return History(history.ops, node_states=dumps)


def anomaly_names(history: History) -> list[str]:
    result = check_history(history)
    assert result.verdict == Verdict.INVALID
    return list(result.data["names"])


@pytest.mark.parametrize("field", ["version", "mzxid", "czxid", "pzxid", "cversion", "ctime",
                                   "numChildren", "dataLength", "ephemeralOwner"])  # fmt: skip
def test_z3_detects_wrong_stat_field(field: str) -> None:
    history = FakeZkEnsemble(3).run(200)
    index = find_completion(history, lambda invocation, op: op.f == "exists" and bool(op.value))
    stat = dict(history.ops[index].value)
    wrong = {"ephemeralOwner": "0x7", **dict.fromkeys(("czxid", "mzxid", "pzxid"), 1 << 32 | 1)}
    stat[field] = wrong.get(field, stat[field] + 1 if isinstance(stat[field], int) else None)
    corrupted = replace_op(history, index, value=stat)
    assert anomaly_names(corrupted) == ["reply differs from the state"]
    assert f"returned {field} " in (check_history(corrupted).message or "")


def test_z3_detects_wrong_data() -> None:
    history = FakeZkEnsemble(3).run(200)
    index = find_completion(history, lambda invocation, op: op.f == "getData" and op.type == "ok")
    corrupted = replace_op(history, index, value=["else", history.ops[index].value[1]])
    assert anomaly_names(corrupted) == ["reply differs from the state"]


def test_z3_detects_missing_child() -> None:
    history = FakeZkEnsemble(5, paths=2).run(300)
    index = find_completion(
        history,
        lambda invocation, op: op.f == "getChildren" and op.type == "ok" and len(op.value[0]) > 1,
    )
    corrupted = replace_op(
        history, index, value=[history.ops[index].value[0][1:], history.ops[index].value[1]]
    )
    result = check_history(corrupted)
    assert result.verdict == Verdict.INVALID and "did not see child" in (result.message or "")


def test_z3_detects_wrong_error_code() -> None:
    history = FakeZkEnsemble(3).run(200)
    index = find_completion(
        history, lambda invocation, op: op.f == "setData" and op.error == "no-node"
    )
    assert anomaly_names(replace_op(history, index, error="bad-version")) == [
        "reply differs from the state"
    ]


def test_z3_detects_rejected_write_applied_in_log() -> None:
    history = FakeZkEnsemble(3).run(200)
    index = find_completion(history, lambda invocation, op: op.f == "setData" and op.type == "ok")
    corrupted = replace_op(history, index, type="fail", error="no-node")
    assert "failed write took effect" in anomaly_names(corrupted)


def test_z4_detects_write_observed_before_invocation() -> None:
    history = FakeZkEnsemble(3).run(200)
    write = find_completion(
        history, lambda invocation, op: op.f == "create" and op.type == "ok" and op.index > 200
    )
    invoke_time = history.ops[history.partner[write]].time
    read = max(
        i for i, op in enumerate(history.ops)
        if op.is_client and op.type == "ok" and op.f == "getData" and op.time < invoke_time
    )  # fmt: skip
    corrupted = replace_op(history, read, position=history.ops[write].position)
    assert "write seen before it was called" in anomaly_names(corrupted)


def test_z1_detects_write_ordered_before_acknowledged_write() -> None:
    history = FakeZkEnsemble(3).run(200)
    ops = history.ops
    first = find_completion(
        history, lambda invocation, op: op.f in ("create", "setData") and op.type == "ok"
    )
    later = find_completion(
        history,
        lambda invocation, op: (
            op.f in ("create", "setData")
            and op.type == "ok"
            and invocation.time > ops[first].time
            and op.session != ops[first].session
        ),
    )
    a = ops[first].position
    b = ops[later].position
    swapped = replace_op(replace_op(history, first, position=b), later, position=a)
    corrupted = edit_logs(swapped, lambda line: None)
    for dump in corrupted.node_states.values():
        i = (a & 0xFFFFFFFF) - 1
        j = (b & 0xFFFFFFFF) - 1
        dump.log[i], dump.log[j] = (
            {**dump.log[j], "index": i + 1, "position": a},
            {**dump.log[i], "index": j + 1, "position": b},
        )
    assert "write reordered" in anomaly_names(corrupted)


def test_z1_compares_with_highest_acknowledged_zxid() -> None:
    history = build_history(
        ok_op(0, 10, 0, "create", ["/a", 1], position=5),
        ok_op(5, 20, 1, "create", ["/b", 2], position=3),
        ok_op(30, 40, 2, "create", ["/c", 3], position=4),
    )
    assert "write reordered" in anomaly_names(history)


def test_z2_detects_writes_reordered_within_session() -> None:
    """The writes are concurrent, so only the session orders them."""
    history = FakeZkEnsemble(3, pipeline=4, read_ratio=0.1).run(400)
    ops = history.ops
    partner = history.partner
    pairs = [
        (i, j)
        for i, a in enumerate(ops)
        for j, b in enumerate(ops[i + 1 : i + 40], i + 1)
        if a.type == b.type == "ok" and a.f == b.f == "setData" and a.session == b.session
        and ops[partner[j]].time < a.time
    ]  # fmt: skip
    i, j = pairs[0]
    corrupted = replace_op(replace_op(history, i, seq=ops[j].seq), j, seq=ops[i].seq)
    assert "write reordered in its session" in anomaly_names(corrupted)


def test_z7_detects_diverging_logs() -> None:
    history = FakeZkEnsemble(3).run(200)
    corrupted = edit_logs(history, lambda line: None)
    lines = [line for line in corrupted.node_states["n2"].log if line["type"] == "setData"]
    lines[-1]["value"] = [lines[-1]["value"][0], "else", -1]
    assert "logs disagree" in anomaly_names(corrupted)


def test_z7_reports_how_logs_differ() -> None:
    corrupted = edit_logs(FakeZkEnsemble(3).run(200), lambda line: None)
    line = next(line for line in corrupted.node_states["n2"].log if line["type"] == "create")
    line["time"] += 1
    cause = check_history(corrupted).message or ""
    assert (
        f"(time {line['time'] - 1}), but n2 holds the same (time {line['time']}); "
        "the logs differ in 1 place" in cause
    )


def test_z7_detects_decreasing_epoch() -> None:
    def bump(line: dict[str, Any]) -> None:
        if line["index"] == 5:
            line["term"] += 1

    assert "epoch went back" in anomaly_names(edit_logs(FakeZkEnsemble(3).run(100), bump))


def test_z7_detects_reply_from_uncommitted_state() -> None:
    history = FakeZkEnsemble(3).run(200)
    index = find_completion(
        history, lambda invocation, op: op.f == "getData" and op.type == "ok" and op.index > 100
    )
    position = history.ops[index].position + (1 << 32)
    assert "state never committed" in anomaly_names(replace_op(history, index, position=position))


def test_z8_detects_acknowledged_write_missing_from_log() -> None:
    history = FakeZkEnsemble(3).run(200)
    index = find_completion(
        history, lambda invocation, op: op.f == "setData" and op.type == "ok" and op.index > 50
    )
    lost = history.ops[index].position

    def forget(line: dict[str, Any]) -> None:
        if line["position"] == lost:
            line.update(type="noop", session=None, seq=0, value=None)

    result = check_history(edit_logs(history, forget))
    assert "acknowledged write lost" in result.data["names"]
    assert (result.message or "").startswith("acknowledged write lost: setData ")


@pytest.mark.parametrize(
    ("requested", "logged", "verdict"),
    [
        (["/a", ""], ["/a", "", ""], Verdict.VALID),
        (["/a", 1, None], ["/a", 1, ""], Verdict.VALID),
        (["/a", 1], ["/a", 1, "e"], Verdict.INVALID),
        (["/a", ""], ["/a", 1, ""], Verdict.INVALID),
    ],
)
def test_z8_matches_create_without_flags_to_entry_with_empty_flags(
    requested: list[Any], logged: list[Any], verdict: str
) -> None:
    metadata: dict[str, Any] = {"session": "0x1", "seq": 1, "position": 1}
    ops = [
        Op(0, 0, 0, "invoke", "create", requested),
        Op(1, 1, 0, "ok", "create", ["/a", {}], **metadata),
    ]
    line = {"index": 1, "term": 0, "type": "create", "value": logged, **metadata}
    assert (
        check_history(History(ops, node_states={"n1": NodeState([line], None, "")})).verdict
        == verdict
    )


def test_z8_detects_write_dropped_by_later_epoch() -> None:
    history = FakeZkEnsemble(3).run(60)
    last = max(op.position for op in history.ops if op.is_client and op.type == "ok" and op.f in
               ("create", "setData", "delete", "multi"))  # fmt: skip
    truncated = filter_logs(history, lambda n, log: log[: (last & 0xFFFFFFFF) - 1])
    assert check_history(truncated).verdict == Verdict.VALID  # The nodes may be lagging.
    for dump in truncated.node_states.values():
        index = len(dump.log) + 1
        term = dump.log[-1]["term"] + 1
        dump.log.append(
            {"index": index, "term": term, "position": term << 32 | index, "session": None,
             "seq": 0, "type": "noop", "value": None, "time": 0, "error": None}
        )  # fmt: skip
    assert "acknowledged write lost" in anomaly_names(truncated)


# Incomplete information must not cause false positives


def test_log_decides_outcome_of_indeterminate_write() -> None:
    """Other clients observe the write, so a log that shows it as rejected is invalid."""
    for seed in range(40):
        history = FakeZkEnsemble(seed, unknown=0.1).run(200)
        indeterminate = {
            (op.session, op.seq) for op in history.ops if op.type == "info" and op.is_client
        }
        lines = [
            line for line in history.node_states["n1"].log
            if (line["session"], line["seq"]) in indeterminate and line["error"] is None
        ]  # fmt: skip
        assert check_history(history).verdict == Verdict.VALID
        if not lines:
            continue
        lost = lines[0]["position"]

        def reject(line: dict[str, Any], lost: int = lost) -> None:
            if line["position"] == lost:
                line["error"] = "refused"

        if check_history(edit_logs(history, reject)).verdict == Verdict.INVALID:
            return
    raise AssertionError("no history depended on the outcome of an indeterminate write")


def test_history_without_zxids_falls_back_to_search() -> None:
    ops = [
        replace(op, position=None) if op.is_client else op
        for op in FakeZkEnsemble(1, sessions=2).run(8).ops
        if op.process != "watch"
    ]
    assert check_history(History(ops)).verdict in (Verdict.VALID, Verdict.UNKNOWN)


@pytest.mark.parametrize(
    ("f", "value"),
    [("create", None), ("create", ["/a"]), ("setData", "/a"), ("multi", [["fly", "/a"]]),
     ("delete", ["/a", "b"]), ("getData", ["/a", 1]), ("cas", 5), ("fly", 1)],
)  # fmt: skip
def test_malformed_request_does_not_crash_checker(f: str, value: Any) -> None:
    ops = [
        Op(0, 0, 0, "invoke", f, value),
        Op(1, 5, 0, "ok", f, value, session="0x100000001", seq=1, position=1 << 32 | 2),
        Op(2, 6, 1, "invoke", "getData", "/a"),
        Op(3, 7, 1, "fail", "getData", "/a", "no-node", position=1 << 32 | 2, session="0x100000001",
           seq=2),
    ]  # fmt: skip
    assert check_history(History(ops)).verdict == Verdict.VALID


def _op(time: int, process: int, type_: str, f: str, value: Any, position: int = -1) -> Op:
    metadata: dict[str, Any] = {} if position < 0 else {"position": position, "node": "n1"}
    return Op(-1, time, process, type_, f, value, **metadata, key=1)


def test_zxid_counter_may_restart_in_each_epoch() -> None:
    first = 1 << 32 | 900
    second = 2 << 32 | 3
    ops = [
        *(_op(1, 0, "invoke", "write", 5), _op(2, 0, "ok", "write", 5, first)),
        *(_op(3, 1, "invoke", "read", None), _op(4, 1, "ok", "read", 5, 2 << 32 | 1)),
        *(_op(5, 0, "invoke", "write", 6), _op(6, 0, "ok", "write", 6, second)),
        *(_op(7, 1, "invoke", "read", None), _op(8, 1, "ok", "read", 6, second)),
    ]
    assert check_history(History(ops)).verdict == Verdict.VALID
    ops[7] = _op(8, 1, "ok", "read", 5, second)
    assert check_history(History(ops)).verdict == Verdict.INVALID


@pytest.mark.parametrize(
    ("numbers", "verdict"),
    [
        ((0, 1, 2), Verdict.VALID),
        ((0, 2, 3), Verdict.VALID),
        ((0, 5, 6), Verdict.INVALID),
        ((0, 1, 3), Verdict.INVALID),
    ],
)
def test_sequence_numbers_count_either_creates_or_all_child_changes(
    numbers: tuple[int, ...], verdict: str
) -> None:
    first, second, third = (f"/c/q-{number:010d}" for number in numbers)
    calls = [
        ("create", ["/c", None], ["/c", {}]),
        ("create", ["/c/q-", None, "s"], [first, {}]),
        ("delete", [first, -1], None),
        ("create", ["/c/q-", None, "s"], [second, {}]),
        ("create", ["/c/q-", None, "s"], [third, {}]),
    ]
    ops = []
    for i, (f, value, result) in enumerate(calls):
        ops.append(Op(-1, 2 * i, 0, "invoke", f, value))
        ops.append(Op(-1, 2 * i + 1, 0, "ok", f, result, position=1 << 32 | i + 1, node="n1"))
    assert check_history(History(ops)).verdict == verdict


def test_one_wrong_sequence_number_does_not_make_the_next_one_wrong() -> None:
    calls = [("create", ["/c", None], ["/c", {}])]
    calls += [("create", ["/c/q-", None, "s"], [f"/c/q-{n:010d}", {}]) for n in (0, 7, 2, 3)]
    ops = []
    for i, (f, value, result) in enumerate(calls):
        ops.append(Op(2 * i, 2 * i, 0, "invoke", f, value))
        ops.append(Op(2 * i + 1, 2 * i + 1, 0, "ok", f, result, position=1 << 32 | i + 1))
    (anomaly,) = check_history(History(ops)).anomalies
    assert "q-0000000007" in anomaly.description


def test_reused_sequence_number_is_shown_with_its_first_creation_not_its_deletion() -> None:
    path = "/c/q-0000000000"
    calls = [
        ("create", ["/c", None], ["/c", {}]),
        ("create", ["/c/q-", None, "s"], [path, {}]),
        ("delete", [path, -1], None),
        ("create", ["/c/q-", None, "s"], [path, {}]),
    ]
    ops = []
    for i, (f, value, result) in enumerate(calls):
        ops.append(Op(2 * i, 2 * i, 0, "invoke", f, value))
        ops.append(Op(2 * i + 1, 2 * i + 1, 0, "ok", f, result, position=1 << 32 | i + 1))
    (anomaly,) = check_history(History(ops)).anomalies
    assert sorted(anomaly.proof.ops) == [2, 6]
