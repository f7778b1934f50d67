"""Tests that Maelstrom's services provide their consistency guarantees, and no stronger ones."""

from __future__ import annotations

from random import Random
from typing import Any

from tests.support.seeds import Seeds
from weaklink.systems.maelstrom.services import create_services


def call_service(service: Any, f: str, source: str = "n0", **fields: Any) -> Any:
    """Send a request, and return the error code, the value, or None for a plain acknowledgment."""
    response = service.handle_request(source, {"type": f, "key": "x", **fields})
    return response["code"] if response["type"] == "error" else response.get("value")


def test_lin_kv_returns_maelstrom_error_codes() -> None:
    store = create_services(Random(0))["lin-kv"]
    assert call_service(store, "read") == 20
    assert call_service(store, "cas", **{"from": 1, "to": 2}) == 20
    assert call_service(store, "cas", **{"from": 1, "to": 2, "create_if_not_exists": True}) is None
    assert call_service(store, "cas", **{"from": 1, "to": 3}) == 22
    assert call_service(store, "cas", **{"from": 2, "to": [3]}) is None
    assert call_service(store, "read") == [3]
    assert call_service(store, "read", key=["x"]) == 20
    assert call_service(store, "write") == 12
    assert call_service(store, "delete") == 10


def test_seq_kv_reads_may_be_stale_but_are_monotonic(seeds: Seeds) -> None:
    first_reads = []  # The first value that n1 reads, for each seed.
    for seed in seeds(10):
        store = create_services(Random(seed))["seq-kv"]
        for value in range(20):
            call_service(store, "write", value=value)
            assert call_service(store, "read") == value
        seen = [call_service(store, "read", "n1") for _ in range(100)]
        seen = [-1 if value == 20 else value for value in seen]  # Error 20: key not yet written.
        assert seen == sorted(seen)
        assert seen[-1] == 19
        first_reads.append(seen[0])
    assert min(first_reads) < 19


def test_seq_kv_applies_writes_to_latest_state() -> None:
    store = create_services(Random(0))["seq-kv"]
    for value in range(50):
        fields = {"from": value - 1, "to": value, "create_if_not_exists": True}
        responses = [call_service(store, "cas", f"n{value}", **fields) for _ in range(100)]
        assert responses.count(None) == 1  # The others fail with error 22 (precondition failed).


def test_lww_kv_replicas_diverge_and_then_converge(seeds: Seeds) -> None:
    distinct_counts = []  # The number of distinct values read before convergence, for each seed.
    for seed in seeds(10):
        store = create_services(Random(seed))["lww-kv"]
        for value in range(30):
            call_service(store, "write", value=value)
        distinct_counts.append(len({call_service(store, "read") for _ in range(300)}))
        assert len({call_service(store, "read") for _ in range(100)}) == 1
    assert max(distinct_counts) > 1


def test_lin_tso_returns_consecutive_timestamps() -> None:
    oracle = create_services(Random(0))["lin-tso"]
    assert [oracle.handle_request("n0", {"type": "ts"})["ts"] for _ in range(3)] == [0, 1, 2]
