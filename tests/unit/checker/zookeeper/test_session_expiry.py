"""Tests that a session cannot expire within its timeout of a sign of life."""

from __future__ import annotations

from collections.abc import Iterable
from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import fault_op, history_from_rows, ok_op
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.zookeeper.checker import ZooKeeperChecker
from weaklink.harness.base.durations import MS
from weaklink.harness.history.node_state import NodeState

EARLY_EXPIRY = "session ended early"
N1_LEADS = (0, "watch", "info", "role", ["leader", 1], {"node": "n1"})
END_OPS = {
    "start-partition": "stop-partition",
    "start-packet": "stop-packet",
    "kill": "start",
    "pause": "resume",
    "slow-disk": "heal-disk",
    "bump-clock": "reset-clock",
    "strobe-clock": "reset-clock",
}


def log_entry(index: int, type_: str, value: Any, session: str | None = None, **fields: Any) -> Any:
    defaults = {
        "index": index,
        "term": 1,
        "position": 1 << 32 | index,
        "time": index,
        "error": None,
    }
    seq = 1 if session else 0
    return {**defaults, "session": session, "seq": seq, "type": type_, "value": value, **fields}


def anomaly_counts(end_ms: int, *extra_ops: Any, **close_fields: Any) -> dict[str, int]:
    """Count the anomalies of a history in which a reply at `end_ms` shows that a session ended.

    The session has a timeout of 1 s, and invokes a create at 100 ms.
    """
    log = [
        log_entry(1, "createSession", {"session": "a", "timeout_ms": 1000}),
        log_entry(2, "create", ["/x", 1], "a"),
        log_entry(3, "closeSession", "a", **close_fields),
    ]
    metadata = {"node": "n1", "session": "b", "seq": 1, "position": 1 << 32 | 3}
    history = history_from_rows(
        *ok_op(100, 200, 0, "create", ["/x", 1], node="n1", session="a", seq=1,
            position=1 << 32 | 2),
        *extra_ops,
        *ok_op(end_ms - 50, end_ms, 1, "exists", "/x", **metadata),
        dumps={"n1": NodeState(log, None, "d")},
    )  # fmt: skip
    counts: dict[str, int] = ZooKeeperChecker().check(history, UnlimitedBudget()).data["names"]
    return counts


@pytest.mark.parametrize("end_ms", [300, 1050])
def test_expiry_within_timeout_of_write_is_reported(end_ms: int) -> None:
    assert EARLY_EXPIRY in anomaly_counts(end_ms, expired=True)


def test_expiry_after_timeout_is_allowed() -> None:
    assert EARLY_EXPIRY not in anomaly_counts(1150, expired=True)


def test_close_not_marked_as_expiry_is_allowed() -> None:
    assert EARLY_EXPIRY not in anomaly_counts(300, expired=False)
    assert EARLY_EXPIRY not in anomaly_counts(300)


def test_early_expiry_during_clock_fault_is_allowed() -> None:
    assert EARLY_EXPIRY not in anomaly_counts(1050, *fault_op(900, "strobe-clock"), expired=True)
    assert EARLY_EXPIRY in anomaly_counts(1050, *fault_op(900, "kill"), expired=True)


def fault(f: str, start_ms: int, end_ms: int, *targets: str, **report: Any) -> list[Any]:
    common = {"package": f, "targets": targets}
    return [
        *fault_op(start_ms, f, state="installed", **common, **report),
        *fault_op(end_ms, END_OPS[f], state="healed", **common),
    ]


@pytest.mark.parametrize(
    ("rows", "is_excused"),
    [
        (fault("bump-clock", 500, 5000, "n1"), True),
        (fault("bump-clock", 10, 500, "n1"), True),
        (fault("strobe-clock", 10, 5000, "n1"), True),
        (fault("bump-clock", 10, 5000, "n1"), False),
        (fault("bump-clock", 500, 5000, "n2"), False),
        (fault("strobe-clock", 10, 5000, "n2"), False),
        (fault("strobe-clock", 10, 50, "n1"), False),
    ],
)
def test_only_a_jump_of_the_leaders_clock_after_the_write_excuses(
    rows: list[Any], is_excused: bool
) -> None:
    counts = anomaly_counts(1050, N1_LEADS, *rows, expired=True)
    assert (EARLY_EXPIRY not in counts) == is_excused


def is_reader_reported(
    *extra_rows: Any,
    reads_ms: Iterable[int] = range(100, 1200, 50),
    end_ms: int = 1250,
    members: Iterable[str] = ("n1", "n2", "n3"),
) -> bool:
    """Check a session with a timeout of 1 s, which reads at n2 and has expired by `end_ms`."""
    log = [
        log_entry(1, "config", {"members": list(members)}),
        log_entry(2, "createSession", {"session": "a", "timeout_ms": 1000}),
        log_entry(3, "closeSession", "a", expired=True),
    ]
    rows = [N1_LEADS, *extra_rows]
    for seq, time in enumerate(reads_ms, 1):
        metadata = {"node": "n2", "session": "a", "seq": seq, "position": 1 << 32 | 2}
        rows += ok_op(time, time + 1, 0, "read", None, **metadata)
    rows += ok_op(end_ms - 1, end_ms, 1, "read", None, node="n1", position=1 << 32 | 3)
    rows.sort(key=lambda row: row[0])
    history = history_from_rows(*rows, dumps={"n1": NodeState(log, None, "d")})
    return EARLY_EXPIRY in ZooKeeperChecker().check(history, UnlimitedBudget()).data["names"]


def test_expiry_of_a_session_that_only_reads_is_reported() -> None:
    assert is_reader_reported()


@pytest.mark.parametrize("f", END_OPS)
def test_fault_excuses_a_read_only_on_its_server_or_the_leader(f: str) -> None:
    assert not is_reader_reported(*fault(f, 200, 2000, "n1"))
    assert not is_reader_reported(*fault(f, 200, 2000, "n2"))
    assert not is_reader_reported(*fault(f, 200, 2000))
    assert is_reader_reported(*fault(f, 200, 2000, "n3"))
    assert is_reader_reported(*fault(f, 1000, 2000, "n2"))


@pytest.mark.parametrize(
    ("sync_ms", "node", "is_reported"), [(210, "n2", True), (190, "n2", False), (210, "n3", False)]
)
def test_fault_excuses_until_the_server_has_reached_the_leader_again(
    sync_ms: int, node: str, is_reported: bool
) -> None:
    sync = ok_op(sync_ms, 220, 2, "sync", None, node=node, position=1 << 32 | 2)
    assert is_reader_reported(*fault("start-partition", 120, 200, "n2"), *sync) == is_reported


def test_only_a_long_delay_excuses_a_read() -> None:
    assert is_reader_reported(*fault("start-packet", 120, 2000, "n2", max_link_delay=20 * MS))
    assert not is_reader_reported(*fault("start-packet", 120, 200, "n2", max_link_delay=900 * MS))


def test_short_delay_is_no_excuse_if_its_report_omits_the_package() -> None:
    report = {"fault": "packet", "targets": ["n2"]}
    assert is_reader_reported(
        *fault_op(120, "start-packet", state="installed", max_link_delay=20 * MS, **report),
        *fault_op(2000, "stop-packet", state="healed", **report),
    )


def test_read_at_a_removed_server_does_not_count() -> None:
    assert not is_reader_reported(members=("n1", "n3"))


def test_read_just_before_a_stall_does_not_count() -> None:
    assert not is_reader_reported(reads_ms=(100, 400, 1150))


def test_reads_during_a_slow_commit_of_the_expiry_do_not_count() -> None:
    assert not is_reader_reported(reads_ms=(100, *range(1200, 3000, 50)), end_ms=3000)


def simulate_expiry(reads_ms: list[int], lost: range, stall: range, delay_ms: int) -> int:
    """Return when a leader expires a session that its server reports at each tick, in ms."""
    timeout_ms = 1000
    tick_ms = 160
    deadline = reads_ms[0] + timeout_ms
    for read in reads_ms:
        sent_at = read + tick_ms - read % tick_ms
        if sent_at in stall:
            sent_at = stall.stop
        if sent_at not in lost and sent_at + delay_ms < deadline:
            deadline = sent_at + delay_ms + timeout_ms
    return deadline


@pytest.mark.slow
def test_verdicts_agree_with_a_model_of_the_leader(seeds: Seeds) -> None:
    for seed in seeds(100):
        rng = Random(seed)
        reads = [10, *sorted(rng.sample(range(20, 4000, 5), rng.choice((5, 15, 60))))]
        start = rng.randrange(20, 3000)
        silence = range(start, start + rng.randrange(10, 2000))
        delay = rng.choice((0, rng.randrange(1000)))
        rows = fault("start-packet", 15, 9000, "n2", max_link_delay=delay * MS)
        if rng.random() < 0.5:
            rows += fault("start-partition", silence.start, silence.stop, "n2")
            decided = simulate_expiry(reads, silence, range(0), delay)
        else:  # The server stalls without a fault.
            reads = [read for read in reads if read not in silence]
            decided = simulate_expiry(reads, range(0), silence, delay)
        end = decided + rng.choice((2, rng.randrange(2, 2000)))
        assert not is_reader_reported(*rows, reads_ms=reads, end_ms=end)

        # The same silence is a bug if the server keeps answering, and there is no fault.
        busy = list(range(10, 6000, 50))
        end = simulate_expiry(busy, range(start, 9000), range(0), 0) + 2
        assert is_reader_reported(reads_ms=[read for read in busy if read < end], end_ms=end)
