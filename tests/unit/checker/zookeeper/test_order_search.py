"""Tests of the search for ordered sequential consistency, including a brute-force comparison."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import permutations
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import MS, build_history, ok_op
from tests.support.oracles import zookeeper_order
from tests.support.oracles.zookeeper_order import (
    RegisterOracleModel,
    TreeOracleModel,
    ZkOracleOp,
    has_legal_order,
    random_history,
)
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.zookeeper.order_search import check_by_search
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex


@pytest.mark.parametrize("tree", [False, True])
def test_search_agrees_with_brute_force(tree: bool, seeds: Seeds) -> None:
    model = TreeOracleModel if tree else RegisterOracleModel
    verdicts: Counter[str] = Counter()
    features: Counter[str] = Counter()
    for seed in seeds(100):
        calls, history = random_history(Random(f"{tree}/{seed}"), tree)
        assert len(calls) <= 8
        features.update(history_features(calls))
        for real_time in (True, False):
            expected = "valid" if has_legal_order(calls, model, real_time) else "invalid"
            result = check_by_search(
                ZooKeeperHistoryIndex(history), UnlimitedBudget(), real_time=real_time
            )
            assert result.verdict == expected, (real_time, result.message, history.ops)
            verdicts[f"{real_time=} {expected}"] += 1
    assert len(verdicts) == 4 and min(verdicts.values()) > seeds.case_count / 5, verdicts
    required = {*COMMON_FEATURES, *(TREE_FEATURES if tree else REGISTER_FEATURES)}
    assert not [feature for feature in required if features[feature] < seeds.case_count / 25], (
        features
    )


COMMON_FEATURES = ("unknown outcome", "pipelined", "equal times", "sync", "no sessions", "refused")
REGISTER_FEATURES = ("cas",)
TREE_FEATURES = ("multi", "ephemeral", "sequential", "close")


def history_features(calls: Sequence[ZkOracleOp]) -> set[str]:
    """Return the operation names and features that occur in a history, to measure coverage."""
    functions = {call.f for call in calls}
    creates = [part for call in calls for part in sub_operations(call) if part[0] == "create"]
    conditions = {
        "unknown outcome": any(call.outcome in ("info", "open") for call in calls),
        "refused": any(call.outcome == "fail" for call in calls),
        "no sessions": all(call.session is None for call in calls),
        "equal times": any(a.ret == b.call for a in calls for b in calls if a is not b),
        "pipelined": any(
            a.session is not None and a.session == b.session and a.call <= b.call < a.ret
            for a, b in permutations(calls, 2)
        ),
        "ephemeral": any("e" in part[3] for part in creates),
        "sequential": any("s" in part[3] for part in creates),
    }
    return functions | {feature for feature, holds in conditions.items() if holds}


def sub_operations(call: ZkOracleOp) -> list[list[Any]]:
    """Return the call as a list of `[f, *args]` sub-operations, in the format of a multi."""
    if call.f == "multi":
        return list(call.value)
    return [[call.f, *call.value]] if isinstance(call.value, list) else []


def test_brute_force_oracle_does_not_import_checker() -> None:
    """The oracle must not share bugs with the checker."""
    source = Path(zookeeper_order.__file__).read_text(encoding="utf-8")
    imported = [line for line in source.splitlines() if line.startswith(("import ", "from "))]
    assert not [line for line in imported if "checker" in line], imported


@pytest.mark.parametrize(("tree", "order", "holds"), [
    (False, ["w1", "r1"], True),
    (False, ["w1", "r2"], False),
])  # fmt: skip
def test_brute_force_oracle_on_constructed_histories(
    tree: bool, order: list[str], holds: bool
) -> None:
    """One process writes key 1 and then reads it."""
    calls = [
        ZkOracleOp(
            "write" if token[0] == "w" else "read", int(token[1]) if token[0] == "w" else None,
            1, 0, None, None, call=10 * i, ret=10 * i + 5, outcome="ok", result=int(token[1]),
            history_index=i,
        )
        for i, token in enumerate(order)
    ]  # fmt: skip
    assert has_legal_order(calls, TreeOracleModel if tree else RegisterOracleModel, True) is holds


def write_op(start: float, end: float, process: int, value: int, key: str = "x") -> list[Any]:
    return ok_op(start, end, process, "write", value, key=key)


def read_op(start: float, end: float, process: int, value: Any, key: str = "x") -> list[Any]:
    return ok_op(start, end, process, "read", value, key=key)


def search_verdicts(*parts: list[Any]) -> tuple[str, str]:
    """Return the verdicts for ordered sequential consistency and for sequential consistency."""
    evidence = ZooKeeperHistoryIndex(build_history(*parts))
    results = (
        check_by_search(evidence, UnlimitedBudget()),
        check_by_search(evidence, UnlimitedBudget(), real_time=False),
    )
    return results[0].verdict, results[1].verdict


def test_read_in_another_session_may_be_stale() -> None:
    assert search_verdicts(write_op(0, 1, 0, 5), read_op(2, 3, 1, None)) == ("valid", "valid")


def test_read_after_sync_must_not_be_stale() -> None:
    synced = ok_op(2, 3, 1, "sync", None)
    assert search_verdicts(write_op(0, 1, 0, 5), synced, read_op(4, 5, 1, None)) == (
        "invalid",
        "valid",
    )


def test_reads_must_be_monotonic() -> None:
    parts = write_op(0, 1, 0, 5), read_op(2, 3, 1, 5), read_op(4, 5, 1, None)
    assert search_verdicts(*parts) == ("invalid", "invalid")


def test_session_reads_its_own_write() -> None:
    assert search_verdicts(write_op(0, 1, 0, 5), read_op(2, 3, 0, None)) == ("invalid", "invalid")


def test_write_is_ordered_after_completed_operations() -> None:
    before = read_op(0, 1, 0, 5)
    assert search_verdicts(before, write_op(2, 3, 1, 5)) == ("invalid", "valid")


def test_keys_are_checked_together() -> None:
    """Each register is consistent alone, but the two together are not (Herlihy and Wing)."""
    x = write_op(0, 1, 0, 1, "x"), read_op(6, 7, 1, None, "x")
    y = write_op(0, 1, 1, 2, "y"), read_op(6, 7, 0, None, "y")
    assert search_verdicts(*x) == search_verdicts(*y) == ("valid", "valid")
    assert search_verdicts(*x, *y) == ("invalid", "invalid")


def test_pipelined_requests_are_ordered_by_sequence_number() -> None:
    def metadata(seq: int) -> dict[str, Any]:
        return {"session": "0x1", "seq": seq}

    first = ok_op(0, 9, 0, "write", 1, key="x", **metadata(1))
    second = ok_op(0, 8, 1, "read", None, key="x", **metadata(2))
    assert search_verdicts(first, second) == ("invalid", "invalid")
    assert search_verdicts(first, ok_op(0, 8, 1, "read", None, key="x", **metadata(0))) == (
        "valid",
        "valid",
    )


def test_indeterminate_write_may_apply_late_or_never() -> None:
    indeterminate = [
        (0, 0, "invoke", "write", 5, {"key": "x"}),
        (1, 0, "info", "write", 5, {"key": "x"}),
    ]
    assert search_verdicts(indeterminate, read_op(2, 3, 1, None), read_op(4, 5, 1, 5)) == (
        "valid",
        "valid",
    )
    assert search_verdicts(indeterminate, read_op(2, 3, 1, 5), read_op(4, 5, 1, None)) == (
        "invalid",
        "invalid",
    )


def tree_read_op(
    start: float, process: int, f: str, path: str, result: Any, **fields: Any
) -> list[Any]:
    """Return the rows of a successful tree read that takes 1 ms."""
    return [(start, process, "invoke", f, path), (start + 1, process, "ok", f, result, fields)]


def test_ephemeral_znode_is_deleted_when_session_ends() -> None:
    owner = {"session": "0x1"}
    create = ok_op(0, 1, 0, "create", ["/a", 1, "e"], **owner, seq=1)
    close = ok_op(2, 3, 0, "close", None, **owner, seq=2)
    gone = tree_read_op(6, 1, "exists", "/a", None, session="0x2", seq=2)
    synced = ok_op(4, 5, 1, "sync", None, session="0x2", seq=1)
    assert search_verdicts(create, close, synced, gone) == ("valid", "valid")
    late = ok_op(8, 9, 2, "create", ["/a", 2, ""], session="0x2", seq=9)
    assert search_verdicts(create, close, late)[0] == "valid"
    assert search_verdicts(create, late)[0] == "valid"  # The session may have expired.
    old = tree_read_op(10, 0, "getData", "/a", [1, {}], **owner, seq=3)
    # A lagging server may serve the read from a state before the expiry.
    assert search_verdicts(create, late, old)[0] == "valid"
    again = ok_op(10, 11, 0, "sync", None, **owner, seq=3)
    assert search_verdicts(create, late, again)[0] == "invalid"  # An expired session cannot sync.


def test_ephemeral_znode_exists_while_session_is_active() -> None:
    owner = {"session": "0x1"}
    create = ok_op(0, 1, 0, "create", ["/a", 1, "e"], **owner, seq=1)
    synced = ok_op(2, 3, 1, "sync", None, session="0x2", seq=1)
    gone = tree_read_op(4, 1, "exists", "/a", None, session="0x2", seq=2)
    later = ok_op(6, 7, 0, "sync", None, **owner, seq=2)
    assert search_verdicts(create, synced, gone) == ("valid", "valid")  # It may have expired.
    assert search_verdicts(create, synced, gone, later)[0] == "invalid"


def test_reports_shortest_invalid_prefix() -> None:
    later = [part for t in range(20, 60, 2) for part in read_op(t, t + 1, 2, 7)]
    history = build_history(
        write_op(0, 1, 0, 5),
        read_op(2, 3, 1, 5),
        read_op(4, 5, 1, None),
        write_op(6, 7, 0, 7),
        later,
    )
    result = check_by_search(ZooKeeperHistoryIndex(history), UnlimitedBudget())
    (anomaly,) = result.anomalies
    assert history.ops[anomaly.proof.culprit].time == 4 * MS
    assert anomaly.message == result.message
    assert "read /kx by process 1 returned nothing at 5 ms" in anomaly.description


def test_reports_read_of_znode_that_was_never_created() -> None:
    history = build_history(tree_read_op(0, 0, "exists", "/a", {"version": 0}))
    assert (
        "exists /a by process 0 found the znode"
        in check_by_search(ZooKeeperHistoryIndex(history), UnlimitedBudget()).message
    )


@pytest.mark.slow
def test_expired_budget_makes_result_unknown() -> None:
    class ExpiredBudget:
        def exceeded_limit(self) -> Finding:
            return FindingCode.TIME_LIMIT.finding("time limit of 1 s")

    writes = [write_op(0, 9, p, p, f"x{p}") for p in range(11)]
    result = check_by_search(
        ZooKeeperHistoryIndex(
            build_history(*writes, write_op(0, 1, 50, 99), read_op(2, 3, 50, None))
        ),
        ExpiredBudget(),
    )
    assert result.verdict == "unknown" and "time limit of 1 s" in (result.message or "")


def test_malformed_operation_makes_result_unknown() -> None:
    for f, value in (("multi", 3), ("create", []), ("getData", 5), ("cas", None)):
        result = check_by_search(
            ZooKeeperHistoryIndex(build_history(ok_op(0, 1, 0, f, value))), UnlimitedBudget()
        )
        assert result.verdict == "unknown" and f"not ZooKeeper requests: {f}" in (
            result.message or ""
        )
    assert "dequeue" in (
        check_by_search(
            ZooKeeperHistoryIndex(build_history(ok_op(0, 1, 0, "dequeue", 3))), UnlimitedBudget()
        ).message
        or ""
    )
