"""Replies and events are read as kazoo and the Java client spell them, or are format errors."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import history_from_rows
from weaklink import check
from weaklink.harness.base.errors import HistoryError

KAZOO_STAT = [1, 1, 1700, 1700, 0, 0, 0, 0, 1, 0, 1]


def judge(*steps: tuple[Any, ...]) -> str:
    """Check the creation of /a and then `(f, argument, result[, error])` steps of one session."""
    rows: list[Any] = []
    zxid = 0
    for f, argument, result, *error in (("create", ["/a", "s"], "/a"), *steps):
        zxid += f in ("create", "setData", "multi")
        if f == "watch":
            rows.append(("watch", "info", "watch", argument, {"session": 7}))
            continue
        fields = {"session": 7, "position": zxid} | ({"error": error[0]} if error else {})
        rows += [(0, "invoke", f, argument), (0, "fail" if error else "ok", f, result, fields)]
    history = history_from_rows(*((time, *row) for time, row in enumerate(rows)))
    return str(check(history, "zookeeper", accept_gaps=["logs-not-checked"]).verdict)


@pytest.mark.parametrize(
    "error",
    [
        "BadVersionError",
        "org.apache.zookeeper.KeeperException$BadVersionException",
        "KeeperErrorCode = BadVersion for /a",
        "BADVERSION",
        -103,
    ],
)
def test_errors_are_checked(error: Any) -> None:
    assert judge(("setData", ["/a", "t", 5], None, error)) == "valid"
    assert judge(("setData", ["/a", "t", 0], None, error)) == "invalid"


def test_another_error_implies_nothing() -> None:
    assert judge(("setData", ["/a", "t", 0], None, "no nodes available")) == "valid"


@pytest.mark.parametrize("name", ["CHANGED", "NodeDataChanged", "NONE"])
def test_event_types_are_recognized(name: str) -> None:
    watch = "exists", ["/a", True], {}
    rows = [watch, ("watch", [name, "/a"], None), ("setData", ["/a", "t", -1], None)]
    # The event precedes the request for the change. `NONE` only cancels the watch.
    assert judge(*rows) == ("valid" if name == "NONE" else "invalid")


def test_a_stat_may_be_a_list() -> None:
    assert judge(("getData", "/a", ["s", KAZOO_STAT])) == "valid"
    assert judge(("exists", "/a", [*KAZOO_STAT[:4], 3, *KAZOO_STAT[5:]])) == "invalid"


@pytest.mark.parametrize(("owner", "verdict"), [(7, "valid"), (8, "invalid")])
def test_an_owner_may_be_a_number(owner: int, verdict: str) -> None:
    create = "create", ["/b", "s", "e"], "/b"
    assert judge(create, ("exists", "/b", {"ephemeralOwner": owner})) == verdict


def test_children_are_in_any_order_and_a_multi_needs_no_results() -> None:
    multi = "multi", [["create", "/b", "s"], ["setData", "/a", "t", -1]], None
    assert judge(multi, ("getChildren", "/", ["b", "a"])) == "valid"
    assert judge(multi, ("getChildren", "/", ["b"])) == "invalid"


@pytest.mark.parametrize(
    "step", [("getData", "/a", "s"), ("exists", "/a", [1, 2]), ("watch", ["moved", "/a"], None)]
)
def test_another_form_is_an_error_and_no_violation(step: tuple[Any, ...]) -> None:
    with pytest.raises(HistoryError, match=r"history:\d: "):
        judge(step)
