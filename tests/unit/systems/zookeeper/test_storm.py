"""The ZooKeeper-like service in storms, and the stale reads that it does not deny."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import Any

import pytest
from msgspec import UNSET

from tests.support.oracles.zxid_positions import complaints
from tests.support.random_faults import Run, register_op, run_storm
from tests.support.seeds import Seeds
from weaklink import CasRegister, Register, check
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.zookeeper.checker import ZooKeeperGuarantee
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import UserError
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.driver import SystemSpec
from weaklink.harness.contracts.nemesis import Action, Cut, View
from weaklink.harness.contracts.system import System
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK, WATCH, Op, invoke
from weaklink.harness.runner.components import build_system

NODES = (3, 3, 5, 4, 2, 1)


def storm(seed: int, read_mode: str, **options: Any) -> Run:
    return run_storm(
        "zookeeper",
        seed,
        nodes=NODES[seed % len(NODES)],
        make=register_op(),
        final_keys=(0, 1, 2),
        recovery=2 * SECOND,
        options={"read_mode": read_mode, **options},
    )


@pytest.mark.parametrize("read_mode", ["plain", "sync"])
def test_storm_breaks_no_promise(read_mode: str, seeds: Seeds) -> None:
    fresh = read_mode == "sync"
    for seed in seeds(12):
        run = storm(seed, read_mode)
        assert run.ending.violation is None
        assert complaints(run.history, run.dumps[0].log, fresh_reads=fresh) == []
        assert not fresh or check(run.history, CasRegister()).verdict == Verdict.VALID
        assert len(run.dumps) == NODES[seed % len(NODES)]
        assert len({dump.digest for dump in run.dumps}) == 1
        assert all(dump.log == run.dumps[0].log for dump in run.dumps)
        assert run.recovery < 1 * SECOND


def test_storm_with_short_sessions_and_many_snapshots_breaks_none_either(seeds: Seeds) -> None:
    short = {"snapshot_every": 15, "keep_log": True, "session_timeout": "400ms"}
    too_late = 0  # moves of sessions that had ended
    for seed in seeds(6):
        mode = ("plain", "sync")[seed % 2]
        run = storm(seed, mode, **short)
        assert run.ending.violation is None
        log = whole_log(run)
        assert complaints(run.history, log, fresh_reads=mode == "sync") == []
        assert len({dump.digest for dump in run.dumps}) == 1
        too_late += sum((at["type"], at["error"]) == ("attach", "session-expired") for at in log)
    assert too_late


def whole_log(run: Run) -> list[dict[str, Any]]:
    """All lines that any server still has: who was sent a snapshot lacks what was before."""
    whole = {line["index"]: line for dump in run.dumps for line in dump.log}
    assert sorted(whole) == list(range(1, len(whole) + 1))
    for dump in run.dumps:
        assert all(line == whole[line["index"]] for line in dump.log)
    return [whole[index] for index in sorted(whole)]


def cut_off_n3(view: View, rng: Random) -> Sequence[Action]:
    links = tuple((a, b) for a in view.nodes for b in view.nodes if "n3" in (a, b) and a != b)
    return [Cut("n3", links)]


def two_read_at_n3(rng: Random, number: int, system: System, thread: int) -> Op:
    if thread >= 3:
        return invoke("read", key=rng.randrange(3), node="n3")
    return invoke("write", number, key=rng.randrange(3))


def cut_off(seed: int, read_mode: str) -> Run:
    """Two of five clients read at n3 only, which is cut off from about 0.5 s to 3 s."""
    return run_storm(
        "zookeeper",
        seed,
        make=two_read_at_n3,
        kinds=[cut_off_n3],
        every=500 * MS,
        recovery=1 * SECOND,
        options={"read_mode": read_mode},
    )


def while_cut_off(run: Run, f: str) -> list[Op]:
    """The operations that were answered when n3 had been cut off for a while."""
    done = [op for op in run.client_ops if (op.f, op.type) == (f, OK)]
    return [op for op in done if 1500 * MS < op.time < 3 * SECOND]


def test_follower_that_is_cut_off_goes_on_answering_with_old_values(seeds: Seeds) -> None:
    for seed in seeds(2):
        run = cut_off(seed, "plain")
        if not any(op.f == "read" and op.type == OK and op.time < SECOND for op in run.client_ops):
            continue  # nobody led yet when it was cut off, so its clients had no sessions
        reads = while_cut_off(run, "read")
        assert len(reads) > 50 and {op.node for op in reads} == {"n3"}
        assert len({op.position for op in reads}) == 1
        assert len(while_cut_off(run, "write")) > 50
        assert check(run.history, Register()).verdict == Verdict.INVALID
        assert complaints(run.history, run.dumps[0].log, fresh_reads=False) == []
        assert run.ending.violation is None


def test_sync_reads_at_a_follower_that_is_cut_off_fail_and_none_is_old(seeds: Seeds) -> None:
    for seed in seeds(1):
        run = cut_off(seed, "sync")
        assert while_cut_off(run, "read") == []
        assert check(run.history, Register()).verdict == Verdict.VALID


def test_witness_sees_an_acknowledged_write_that_is_lost_or_done_twice() -> None:
    run = storm(0, "plain")
    log = run.dumps[0].log
    told = {op.position for op in run.client_ops if (op.f, op.type) == ("write", OK)}
    place = next(i for i, line in enumerate(log) if line["position"] in told and i > 20)
    lost = [*log[:place], *log[place + 1 :]]
    assert any("not in the log" in c for c in complaints(run.history, lost, fresh_reads=False))
    again = {**log[place], "position": log[-1]["position"] + 1}
    twice = complaints(run.history, [*log, again], fresh_reads=False)
    assert len(twice) == 1 and "expected error duplicate" in twice[0]


# --- everything the tree can do


def anything(rng: Random, number: int, system: System, thread: int) -> Op:
    """Of few znodes: ephemeral, sequential and plain ones, watched, changed together, left."""
    path = rng.choice(("/a/x", "/a/y", "/a/z"))
    dice = rng.random()
    if number < 10 or dice < 0.05:
        return invoke("create", ["/a", number])
    if dice < 0.3:
        where = ("/a/q-", "s") if rng.random() < 0.3 else (path, rng.choice(("", "e", "e")))
        return invoke("create", [where[0], number, where[1]])
    if dice < 0.45:
        return invoke("setData", [path, number, rng.choice((-1, -1, 0, 1))])
    if dice < 0.52:
        return invoke("delete", [path, -1])
    if dice < 0.6:
        parts = [["setData", "/a", number, -1], ["create", path, number, "e"]]
        return invoke("multi", rng.choice((parts, parts[::-1])))
    if dice < 0.61:
        return invoke("close")
    if dice < 0.65:
        return invoke("sync")
    node = rng.choice(system.nodes) if rng.random() < 0.1 else UNSET
    f = rng.choice(("getData", "exists", "getChildren"))
    return invoke(f, [path if f != "getChildren" else "/a", rng.random() < 0.4], node=node)


def tree_storm(seed: int) -> Run:
    return run_storm(
        "zookeeper",
        f"tree {seed}",
        nodes=NODES[seed % len(NODES)],
        make=anything,
        every=200 * MS,
        recovery=3 * SECOND,  # long enough for silent sessions to end
        options={
            "session_timeout": ("600ms", "1500ms")[seed // 2 % 2],  # faults outlast the short ones
            "keep_log": True,
            "snapshot_every": (0, 60)[seed % 2],
        },
    )


def stat_of(op: Op) -> dict[str, Any] | None:
    found = op.value if op.f == "exists" else op.value[1]
    return None if found is None else dict(found)


def test_storm_on_a_tree_keeps_the_guarantee(seeds: Seeds) -> None:
    seen: Counter[Any] = Counter()
    for seed in seeds(12):
        run = tree_storm(seed)
        assert run.ending.violation is None
        history = History(run.history, dumps=run.ending.dumps)
        result = ZooKeeperGuarantee().check(history, Unlimited())
        assert (result.verdict, result.cause) == (Verdict.VALID, None)
        log = whole_log(run)
        assert all((d.log[-1], d.digest) == (log[-1], run.dumps[0].digest) for d in run.dumps)

        # ephemerals die with their sessions
        ends = {line["value"]: line["position"] for line in log if line["type"] == "closeSession"}
        reads = [o for o in run.client_ops if o.type == OK and o.f in ("exists", "getData")]
        owned = [(o, owner) for o in reads if (owner := (stat_of(o) or {}).get("ephemeralOwner"))]
        assert all(o.position < ends.get(owner, o.position + 1) for o, owner in owned)
        state = run.dumps[0].state
        owners = {znode[6] for znode in state["znodes"].values()} - {None}
        assert owners <= set(state["sessions"])

        # nothing is done twice
        done = Counter(
            (at["session"], at["seq"]) for at in log if at["session"] and not at["error"]
        )
        assert max(done.values()) == 1

        told = [op for op in run.history if op.process == WATCH]
        seen.update(op.value if op.f == "session" else op.f for op in told)
        seen.update(ended=len(ends), owned=len(owned))
    assert min(seen[what] for what in ("watch", "moved", "expired", "ended", "owned")) > 0


def test_natives_work_on_a_tree() -> None:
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

    run = run_storm(
        "zookeeper", 1, make=next_op, clients=1, lasts=SECOND, every=2 * SECOND, recovery=0
    )
    done = [op for op in run.client_ops if op.type != "invoke"][: len(script)]
    codes = ["ok" if op.type == OK else op.error for op in done]
    assert codes == [
        *("ok", "ok", "node-exists", "not-empty", "ok", "bad-version"),
        *("ok", "ok", "ok", "ok", "ok"),
    ]
    data, stat = done[7].value
    assert (data, stat["version"], stat["mzxid"]) == (3, 1, done[4].position)
    assert done[8].value[0] == ["b"]
    assert done[10].value is None


def test_unknown_read_mode_is_refused() -> None:
    with pytest.raises(UserError, match=r"^read_mode: .*'stale'"):
        build_system(SystemSpec("zookeeper", 3, {"read_mode": "stale"}))
