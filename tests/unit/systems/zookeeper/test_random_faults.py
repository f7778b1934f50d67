"""Tests for the bundled ZooKeeper under random faults, including its permitted stale reads."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import Any

import pytest
from msgspec import UNSET

from tests.support.oracles.zookeeper_log_replay import find_zxid_mismatches
from tests.support.random_faults import StressRun, register_op_factory, run_stress_test
from tests.support.seeds import Seeds
from weaklink import CasRegisterModel, RegisterModel, check
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Verdict
from weaklink.checker.zookeeper.checker import ZooKeeperChecker
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import UserError
from weaklink.harness.build.components import build_system
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK, WATCH, Op, invoke
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.harness.interfaces.system import System
from weaklink.nemesis.actions import Action, ClusterView, DropLinks

CLUSTER_SIZES = (3, 3, 5, 4, 2, 1)


def run_register_workload(seed: int, read_mode: str, **options: Any) -> StressRun:
    return run_stress_test(
        "zookeeper",
        seed,
        nodes=CLUSTER_SIZES[seed % len(CLUSTER_SIZES)],
        make_op=register_op_factory(),
        final_keys=(0, 1, 2),
        recovery=2 * SECOND,
        options={"read_mode": read_mode, **options},
    )


@pytest.mark.parametrize("read_mode", ["plain", "sync"])
def test_zookeeper_is_correct_under_random_faults(read_mode: str, seeds: Seeds) -> None:
    fresh_reads = read_mode == "sync"
    for seed in seeds(len(CLUSTER_SIZES)):
        run = run_register_workload(seed, read_mode)
        assert run.result.violation is None
        assert find_zxid_mismatches(run.history, run.dumps[0].log, fresh_reads=fresh_reads) == []
        assert not fresh_reads or check(run.history, CasRegisterModel()).verdict == Verdict.VALID
        assert len(run.dumps) == CLUSTER_SIZES[seed % len(CLUSTER_SIZES)]
        assert len({dump.digest for dump in run.dumps}) == 1
        assert all(dump.log == run.dumps[0].log for dump in run.dumps)
        assert run.recovery_time < 1 * SECOND


@pytest.mark.slow
def test_short_sessions_and_frequent_snapshots_are_safe_under_faults(seeds: Seeds) -> None:
    options = {"snapshot_every": 15, "keep_log": True, "session_timeout": "400ms"}
    expired_attaches = 0  # Attempts to move a session that had expired.
    for seed in seeds(6):
        mode = ("plain", "sync")[seed % 2]
        run = run_register_workload(seed, mode, **options)
        assert run.result.violation is None
        log = merge_server_logs(run)
        assert find_zxid_mismatches(run.history, log, fresh_reads=mode == "sync") == []
        assert len({dump.digest for dump in run.dumps}) == 1
        expired_attaches += sum(
            (line["type"], line["error"]) == ("attach", "session-expired") for line in log
        )
    assert expired_attaches


def merge_server_logs(run: StressRun) -> list[dict[str, Any]]:
    """Merge the logs of all servers, and assert that they agree.

    A server that installed a snapshot lacks the entries before it.
    """
    by_index = {line["index"]: line for dump in run.dumps for line in dump.log}
    assert sorted(by_index) == list(range(1, len(by_index) + 1))
    for dump in run.dumps:
        assert all(line == by_index[line["index"]] for line in dump.log)
    return [by_index[index] for index in sorted(by_index)]


def isolate_n3(view: ClusterView, rng: Random) -> Sequence[Action]:
    links = tuple((a, b) for a in view.nodes for b in view.nodes if "n3" in (a, b) and a != b)
    return [DropLinks("n3", links)]


def read_at_n3_or_write(rng: Random, number: int, system: System, thread: int) -> Op:
    if thread >= 3:
        return invoke("read", key=rng.randrange(3), node="n3")
    return invoke("write", number, key=rng.randrange(3))


def run_with_n3_isolated(seed: int, read_mode: str) -> StressRun:
    """Run five clients, two of which read only at n3. Isolate n3 from about 0.5 s to 3 s."""
    return run_stress_test(
        "zookeeper",
        seed,
        make_op=read_at_n3_or_write,
        kinds=[isolate_n3],
        fault_interval=500 * MS,
        recovery=1 * SECOND,
        options={"read_mode": read_mode},
    )


def ok_ops_during_partition(run: StressRun, f: str) -> list[Op]:
    """Return the successful `f` operations between 1.5 s and 3 s, while n3 is isolated."""
    completions = [op for op in run.client_ops if (op.f, op.type) == (f, OK)]
    return [op for op in completions if 1500 * MS < op.time < 3 * SECOND]


@pytest.mark.slow
def test_partitioned_follower_keeps_serving_stale_reads(seeds: Seeds) -> None:
    for seed in seeds(2):
        run = run_with_n3_isolated(seed, "plain")
        if not any(op.f == "read" and op.type == OK and op.time < SECOND for op in run.client_ops):
            continue  # n3 was isolated before the first election, so its clients have no session.
        reads = ok_ops_during_partition(run, "read")
        assert len(reads) > 50 and {op.node for op in reads} == {"n3"}
        assert len({op.position for op in reads}) == 1
        assert len(ok_ops_during_partition(run, "write")) > 50
        assert check(run.history, RegisterModel()).verdict == Verdict.INVALID
        assert find_zxid_mismatches(run.history, run.dumps[0].log, fresh_reads=False) == []
        assert run.result.violation is None


@pytest.mark.slow
def test_sync_reads_at_partitioned_follower_fail_and_are_never_stale(seeds: Seeds) -> None:
    for seed in seeds(1):
        run = run_with_n3_isolated(seed, "sync")
        assert ok_ops_during_partition(run, "read") == []
        assert check(run.history, RegisterModel()).verdict == Verdict.VALID


def test_oracle_detects_lost_or_duplicated_acknowledged_write() -> None:
    run = run_register_workload(0, "plain")
    log = run.dumps[0].log
    acknowledged = {op.position for op in run.client_ops if (op.f, op.type) == ("write", OK)}
    index = next(i for i, line in enumerate(log) if line["position"] in acknowledged and i > 20)
    log_without_write = [*log[:index], *log[index + 1 :]]
    assert any(
        "not in the log" in c
        for c in find_zxid_mismatches(run.history, log_without_write, fresh_reads=False)
    )
    duplicate = {**log[index], "position": log[-1]["position"] + 1}
    violations = find_zxid_mismatches(run.history, [*log, duplicate], fresh_reads=False)
    assert len(violations) == 1 and "expected error duplicate" in violations[0]


# All tree operations


def random_tree_op(rng: Random, number: int, system: System, thread: int) -> Op:
    """Return a random operation on a few znodes, including watches, multis and session closes."""
    path = rng.choice(("/a/x", "/a/y", "/a/z"))
    roll = rng.random()
    if number < 10 or roll < 0.05:
        return invoke("create", ["/a", number])
    if roll < 0.3:
        path_and_flags = (
            ("/a/q-", "s") if rng.random() < 0.3 else (path, rng.choice(("", "e", "e")))
        )
        return invoke("create", [path_and_flags[0], number, path_and_flags[1]])
    if roll < 0.45:
        return invoke("setData", [path, number, rng.choice((-1, -1, 0, 1))])
    if roll < 0.52:
        return invoke("delete", [path, -1])
    if roll < 0.6:
        ops = [["setData", "/a", number, -1], ["create", path, number, "e"]]
        return invoke("multi", rng.choice((ops, ops[::-1])))
    if roll < 0.61:
        return invoke("close")
    if roll < 0.65:
        return invoke("sync")
    node = rng.choice(system.nodes) if rng.random() < 0.1 else UNSET
    f = rng.choice(("getData", "exists", "getChildren"))
    return invoke(f, [path if f != "getChildren" else "/a", rng.random() < 0.4], node=node)


def run_tree_workload(seed: int) -> StressRun:
    return run_stress_test(
        "zookeeper",
        f"tree {seed}",
        nodes=CLUSTER_SIZES[seed % len(CLUSTER_SIZES)],
        make_op=random_tree_op,
        fault_interval=200 * MS,
        recovery=3 * SECOND,  # Long enough for idle sessions to expire.
        options={
            "session_timeout": ("600ms", "1500ms")[seed // 2 % 2],  # Faults outlast 600 ms.
            "keep_log": True,
            "snapshot_every": (0, 60)[seed % 2],
        },
    )


def stat_of(op: Op) -> dict[str, Any] | None:
    stat = op.value if op.f == "exists" else op.value[1]
    return None if stat is None else dict(stat)


@pytest.mark.slow
def test_tree_workload_satisfies_guarantees_under_random_faults(seeds: Seeds) -> None:
    coverage: Counter[Any] = Counter()
    for seed in seeds(12):
        run = run_tree_workload(seed)
        assert run.result.violation is None
        history = History(run.history, node_states=run.result.node_states)
        result = ZooKeeperChecker().check(history, UnlimitedBudget())
        assert (result.verdict, result.message) == (Verdict.VALID, None)
        log = merge_server_logs(run)
        assert all((d.log[-1], d.digest) == (log[-1], run.dumps[0].digest) for d in run.dumps)

        # Ephemeral znodes are deleted when their session ends.
        close_zxids = {
            line["value"]: line["position"] for line in log if line["type"] == "closeSession"
        }
        reads = [op for op in run.client_ops if op.type == OK and op.f in ("exists", "getData")]
        owned = [
            (op, owner) for op in reads if (owner := (stat_of(op) or {}).get("ephemeralOwner"))
        ]
        assert all(op.position < close_zxids.get(owner, op.position + 1) for op, owner in owned)
        state = run.dumps[0].state
        owners = {znode[6] for znode in state["znodes"].values()} - {None}
        assert owners <= set(state["sessions"])

        # No request is applied twice.
        apply_counts = Counter(
            (line["session"], line["seq"]) for line in log if line["session"] and not line["error"]
        )
        assert max(apply_counts.values()) == 1

        events = [op for op in run.history if op.process == WATCH]
        coverage.update(op.value if op.f == "session" else op.f for op in events)
        coverage.update(ended=len(close_zxids), owned=len(owned))
    assert min(coverage[kind] for kind in ("watch", "moved", "expired", "ended", "owned")) > 0


def test_native_ops_return_expected_results() -> None:
    script = [
        invoke("create", ["/a", 1]),
        invoke("create", ["/a/b", 2]),
        invoke("create", ["/a/b", 2]),
        invoke("delete", ["/a", -1]),
        invoke("setData", ["/a/b", 3, 0]),
        invoke("setData", ["/a/b", 3, 0]),
        invoke("sync"),
        invoke("getData", "/a/b", node="n3"),
        invoke("getChildren", "/a", node="n2"),
        invoke("delete", ["/a/b", 1]),
        invoke("exists", "/a/b"),
    ]

    def next_op(rng: Random, number: int, system: System, thread: int) -> Op:
        return script[number] if number < len(script) else invoke("exists", "/a")

    run = run_stress_test(
        "zookeeper",
        1,
        make_op=next_op,
        clients=1,
        fault_duration=SECOND,
        fault_interval=2 * SECOND,
        recovery=0,
    )
    completions = [op for op in run.client_ops if op.type != "invoke"][: len(script)]
    codes = ["ok" if op.type == OK else op.error for op in completions]
    assert codes == [
        *("ok", "ok", "node-exists", "not-empty", "ok", "bad-version"),
        *("ok", "ok", "ok", "ok", "ok"),
    ]
    data, stat = completions[7].value
    assert (data, stat["version"], stat["mzxid"]) == (3, 1, completions[4].position)
    assert completions[8].value[0] == ["b"]
    assert completions[10].value is None


def test_unknown_read_mode_is_rejected() -> None:
    with pytest.raises(UserError, match=r"^read_mode: .*'stale'"):
        build_system(SystemSpec("zookeeper", 3, {"read_mode": "stale"}))
