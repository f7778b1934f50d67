"""Tests for ZooKeeper's hierarchy of consistency models, each against a slow reference."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import permutations
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, keyed_op, ok_op
from tests.support.fakes.zookeeper_ensemble import FakeZkEnsemble
from tests.support.oracles.zookeeper_order import random_history
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.base.op_queries import call_zxid
from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.models.register import CasRegisterModel
from weaklink.checker.zookeeper.checker import ZooKeeperChecker
from weaklink.checker.zookeeper.consistency_levels import (
    CONSISTENCY_LEVELS,
    SESSION_GUARANTEES,
    check_session_guarantees,
    find_real_time_conflict,
)
from weaklink.checker.zookeeper.order_search import check_by_search
from weaklink.checker.zookeeper.request import READ, ZooKeeperCall
from weaklink.checker.zookeeper.tree_model import ReplayTree
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, INVOKE, OK, Op

UNLIMITED = UnlimitedBudget()


def write_op(start: float, process: int, value: int, key: str = "x") -> list[Any]:
    return ok_op(start, start + 1, process, "write", value, key=key)


def read_op(start: float, process: int, value: Any, key: str = "x") -> list[Any]:
    return ok_op(start, start + 1, process, "read", value, key=key)


def strongest_model(*parts: list[Any]) -> tuple[str, str]:
    data = ZooKeeperChecker().check(build_history(*parts), UNLIMITED).data
    return data["strongest"], data["statement"]


def test_statement_names_the_strongest_model_that_held() -> None:
    assert strongest_model(write_op(0, 0, 1), read_op(2, 1, 1)) == (
        "linearizable",
        "linearizable, which is more than ZooKeeper guarantees",
    )
    assert strongest_model(write_op(0, 0, 1), read_op(2, 1, None)) == (
        "zookeeper",
        "not linearizable, but as consistent as ZooKeeper guarantees",
    )
    assert strongest_model(read_op(0, 1, 1), write_op(2, 0, 1)) == (
        "sequential",
        "less consistent than ZooKeeper guarantees, but sequentially consistent",
    )
    crossed = [read_op(4, 1, None, "x"), read_op(4, 0, None, "y")]
    assert strongest_model(write_op(0, 0, 1, "x"), write_op(0, 1, 2, "y"), *crossed) == (
        "session guarantees",
        "not sequentially consistent, but the session guarantees hold",
    )
    assert strongest_model(write_op(0, 0, 1), read_op(2, 0, None)) == (
        "none",
        "not even the session guarantees hold",
    )


def test_each_violated_level_reports_a_reason() -> None:
    result = ZooKeeperChecker().check(
        build_history(write_op(0, 0, 1), read_op(2, 0, None)), UNLIMITED
    )
    assert result.data["violated_levels"]["session guarantees"] == "read your writes does not hold"
    assert set(result.data["models"].values()) == {"invalid"}


def test_session_guarantees_are_checked_for_keyless_register() -> None:
    assert strongest_model(ok_op(0, 1, 0, "write", 1), ok_op(2, 3, 0, "read", None))[0] == "none"


def test_sync_is_ignored_by_register_model() -> None:
    parts = write_op(0, 0, 1), ok_op(2, 3, 1, "sync", None), read_op(4, 1, 1)
    assert strongest_model(*parts)[0] == "linearizable"


@pytest.mark.slow
def test_each_model_implies_all_weaker_models(seeds: Seeds) -> None:
    strongest: Counter[str] = Counter()
    for seed in seeds(400):
        rng = Random(f"implies/{seed}")
        calls, history = random_history(rng, tree=rng.random() < 0.3)
        history = History([replace(op, time=i) for i, op in enumerate(history.ops)])
        # Pipelined requests are ordered by their session as well as by real time.
        is_unpipelined = all(d.session is None for d in calls)
        evidence = ZooKeeperHistoryIndex(history)
        results = [
            check_by_search(evidence, UNLIMITED),
            check_by_search(evidence, UNLIMITED, real_time=False),
        ]
        if {d.f for d in calls} <= {"read", "write", "cas"} and is_unpipelined:
            results.insert(0, LinearizabilityChecker(CasRegisterModel()).check(history, UNLIMITED))
        results.append(check_session_guarantees(evidence, UNLIMITED))
        verdicts = [result.verdict for result in results]
        first = verdicts.index("valid") if "valid" in verdicts else len(verdicts)
        assert "invalid" not in verdicts[first:], (verdicts, history.ops)
        strongest[
            CONSISTENCY_LEVELS[len(CONSISTENCY_LEVELS) - len(results) :][first]
            if first < len(results)
            else "none"
        ] += 1
    assert set(strongest) == {*CONSISTENCY_LEVELS, "none"}, strongest


# Session guarantees


def test_session_guarantees_agree_with_brute_force(seeds: Seeds) -> None:
    violations: Counter[str] = Counter()
    for seed in seeds(400):
        accesses = _random_accesses(Random(f"looks/{seed}"))
        expected = _brute_force_guarantees(accesses)
        result = check_session_guarantees(
            ZooKeeperHistoryIndex(_build_history(accesses)), UNLIMITED
        )
        assert {name: result.data[name] for name in SESSION_GUARANTEES} == {
            name: "valid" if expected[name] else "invalid" for name in SESSION_GUARANTEES
        }, accesses
        assert (result.verdict == "valid") == expected["all"], accesses
        violations.update(name for name in (*SESSION_GUARANTEES, "all") if not expected[name])
        if all(expected.values()):
            violations["none broken"] += 1
        if not expected["all"] and all(expected[n] for n in SESSION_GUARANTEES):
            violations["only together"] += 1
    assert len(violations) == 6 and min(violations.values()) > seeds.case_count / 100, violations


Access = tuple[int, str, bool, Any]  # (process, key, is_write, version)


def _random_accesses(rng: Random) -> list[Access]:
    """Generate up to 7 accesses by 3 processes. Reads return any version, even future ones."""
    requests = [
        (rng.randrange(3), rng.choice("xy"), rng.random() < 0.5) for _ in range(rng.randint(2, 7))
    ]
    versions = {
        key: [
            None,
            *(
                i
                for i, (_, other_key, is_write) in enumerate(requests, 1)
                if is_write and other_key == key
            ),
        ]
        for key in "xy"
    }
    return [
        (process, key, is_write, i if is_write else rng.choice(versions[key]))
        for i, (process, key, is_write) in enumerate(requests, 1)
    ]


def _build_history(accesses: list[Access]) -> History:
    parts = [
        (write_op if is_write else read_op)(2 * i, process, version, key)
        for i, (process, key, is_write, version) in enumerate(accesses)
    ]
    return build_history(*parts)


def _brute_force_guarantees(accesses: list[Access]) -> dict[str, bool]:
    """Decide each guarantee, and "all" four together, by trying every version order of each key."""
    rules = {name: {name} for name in SESSION_GUARANTEES} | {"all": set(SESSION_GUARANTEES)}
    by_key = {key: [access for access in accesses if access[1] == key] for key in "xy"}
    return {
        name: all(
            any(
                _satisfies_guarantees(key_accesses, order, guarantees)
                for order in _version_orders(key_accesses)
            )
            for key_accesses in by_key.values()
        )
        for name, guarantees in rules.items()
    }


def _version_orders(accesses: list[Access]) -> Iterator[dict[Any, int]]:
    versions = [version for _, _, is_write, version in accesses if is_write]
    return ({v: i for i, v in enumerate((None, *order))} for order in permutations(versions))


GUARANTEE_BY_ACCESS_PAIR = {
    (True, False): "read your writes",
    (False, False): "monotonic reads",
    (True, True): "monotonic writes",
    (False, True): "writes follow reads",
}


def _satisfies_guarantees(
    accesses: list[Access], order: dict[Any, int], guarantees: set[str]
) -> bool:
    for i, (process, _, a_is_write, a) in enumerate(accesses):
        for other, _, b_is_write, b in accesses[i + 1 :]:
            if process == other and GUARANTEE_BY_ACCESS_PAIR[a_is_write, b_is_write] in guarantees:
                if order[b] < order[a] or (b_is_write and order[b] == order[a]):
                    return False
    return True


# Linearizability by zxids


class LogOrderModel:
    """A model whose state is the number of log entries applied, in log order.

    The value of a read lists the states in which the read is legal.
    """

    def initial(self) -> int:
        return 0

    def step(self, state: int, f: str, value: Any, result: Any) -> int | None:
        if f == "entry":
            return value if state == value - 1 else None
        return state if state in value else None


def _to_log_order_history(history: History) -> History:
    """Translate a history for `LogOrderModel`, by comparing each read's reply with every state."""
    evidence = ZooKeeperHistoryIndex(history)
    log = evidence.log
    requests = evidence.requests
    states = [ReplayTree()]
    for entry in log.entries:
        states.append(ReplayTree())
        for earlier in log.entries[: entry.index]:
            if earlier.error is None:
                states[-1].apply(
                    earlier.type, earlier.value, earlier.position, earlier.session, earlier.time
                )
    entry_index = {r.invoke_line: call_zxid(r) & 0xFFFFFFFF for r in evidence.writes}
    ops = [
        Op(-1, -1, 10**6 + e.index, INVOKE, "entry", e.index)
        for e in log.entries
        if e.index not in entry_index.values()
    ]
    for r in requests:
        if r.invoke_line in entry_index:
            f = "entry"
            value = entry_index[r.invoke_line]
        elif r.kind == READ and r.position is not None:
            f = "read"
            value = tuple(i for i, s in enumerate(states) if _state_matches_reply(s, r))
        else:
            continue
        invoked = replace(history.ops[r.invoke_line], f=f, value=value)
        ops.append(invoked)
        if r.completion_line >= 0:
            type_ = OK if r.outcome != "info" else INFO
            ops.append(
                replace(
                    invoked,
                    type=type_,
                    time=history.ops[r.completion_line].time,
                    index=r.completion_line,
                )
            )
    ops.sort(key=lambda op: (op.time, op.index))
    return History([replace(op, key="all") for op in ops])


def _state_matches_reply(state: ReplayTree, request: ZooKeeperCall) -> bool:
    """Return whether the read `request` would have received the same reply in `state`."""
    path = request.path or ""
    znode = state.znodes.get(path)
    if request.f == "read":
        return request.result == (None if znode is None else znode.data)
    if znode is None:
        return request.code == "no-node" or (request.f == "exists" and request.result is None)
    if request.code or request.result is None:
        return False
    if request.f == "exists":
        return bool(request.result == state.stat(path))
    payload = state.children(path) if request.f == "getChildren" else znode.data
    return list(request.result) == [payload, state.stat(path)]


@pytest.mark.slow
def test_linearizability_by_zxids_agrees_with_the_search(seeds: Seeds) -> None:
    verdicts: Counter[str] = Counter()
    for seed in seeds(50):
        rng = Random(seed)
        history = FakeZkEnsemble(
            seed, sessions=rng.randint(1, 4), read_ratio=rng.choice((0.2, 0.5, 0.8))
        ).run(rng.randint(4, 25))
        stale = find_real_time_conflict(ZooKeeperHistoryIndex(history))
        search = LinearizabilityChecker(LogOrderModel(), split=None).check(
            _to_log_order_history(history), UNLIMITED
        )
        assert search.verdict == ("valid" if stale is None else "invalid")
        verdicts[search.verdict] += 1
    assert min(verdicts.values()) > seeds.case_count / 5, verdicts


@pytest.mark.slow
def test_strongest_model_is_found_for_history_with_zxids(seeds: Seeds) -> None:
    found = set()
    for seed in seeds([0, 6]):  # Seed 0 is also linearizable.
        for bug in (None, "sync-local"):
            result = ZooKeeperChecker().check(FakeZkEnsemble(seed, bug=bug).run(300), UNLIMITED)
            strongest = result.data["strongest"]
            is_valid = strongest in ("linearizable", "zookeeper")
            assert result.verdict == ("valid" if is_valid else "invalid")
            assert is_valid or bug
            found.add(f"{bug} {strongest}")
    assert found == {"None linearizable", "None zookeeper", "sync-local sequential"}


def test_stale_non_monotonic_read_after_sync_violates_z2_and_z5() -> None:
    """A stale read after a sync violates only Z5, unless its zxid also decreases in the session."""

    def metadata(seq: int, position: int) -> dict[str, Any]:
        return {"session": "0x1", "seq": seq, "position": position}

    written = [
        ok_op(t, t + 1, 1, "write", t, key="x", session="0x2", seq=t + 1, position=t + 1)
        for t in (0, 2, 4)
    ]
    synced = ok_op(7, 8, 0, "sync", None, **metadata(2, 5))
    for first, names in ((1, {"stale after sync"}), (5, {"stale after sync", "read moved back"})):
        first_read = [
            (6, 0, "invoke", "exists", "/b"),
            (6.5, 0, "ok", "exists", None, metadata(1, first)),
        ]
        stale_read = [
            (9, 0, "invoke", "exists", "/b"),
            (10, 0, "ok", "exists", None, metadata(3, 3)),
        ]
        data = (
            ZooKeeperChecker()
            .check(build_history(*written, first_read, synced, stale_read), UNLIMITED)
            .data
        )
        assert set(data["names"]) == names
        assert set(data["violations"]) == ({"Z5"} if first == 1 else {"Z2", "Z5"})


@pytest.mark.parametrize("bug", ["sync-local", "sync-raises-nothing", "zxid-ahead"])
def test_search_confirms_realtime_only_violation_is_sequential(bug: str, seeds: Seeds) -> None:
    confirmed = 0
    for seed in seeds(15):
        history = FakeZkEnsemble(seed, bug=bug, sessions=2, paths=1, move_probability=0.01).run(20)
        result = ZooKeeperChecker().check(history, UNLIMITED)
        if result.verdict == "invalid" and result.data["models"]["sequential"] == "valid":
            verdict = check_by_search(
                ZooKeeperHistoryIndex(history), UNLIMITED, 100_000, real_time=False
            ).verdict
            assert verdict != "invalid"
            if verdict == "valid":
                confirmed += 1
    assert confirmed > seeds.case_count / 12


def test_broken_session_guarantees_need_no_search(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail_if_called(*_: Any, **__: Any) -> Any:
        raise AssertionError("check_by_search must not be called")

    monkeypatch.setattr(
        "weaklink.checker.zookeeper.consistency_levels.check_by_search", fail_if_called
    )
    history = build_history(write_op(0, 0, 5), read_op(2, 0, 5), read_op(4, 0, None))
    models = ZooKeeperChecker().check(history, UNLIMITED).data["models"]
    assert models["sequential"] == models["session guarantees"] == "invalid"


def test_session_whose_zxids_go_back_violates_the_session_guarantees() -> None:
    """The two reads are of different keys, so their values alone show nothing."""
    history = build_history(
        ok_op(0, 1, 0, "write", 1, key="x", position=1),
        ok_op(2, 3, 0, "write", 2, key="y", position=2),
        ok_op(4, 5, 1, "read", 2, key="y", position=2),
        ok_op(6, 7, 1, "read", 1, key="x", position=1),
    )
    result = ZooKeeperChecker().check(history, UNLIMITED)
    assert result.has_code("non-monotonic-read")
    assert result.data["statement"] == "not even the session guarantees hold"
    assert result.data["violated_levels"]["session guarantees"] == "monotonic reads does not hold"


def test_session_guarantees_are_not_claimed_for_a_client_that_misses_its_own_znode() -> None:
    history = build_history(
        keyed_op(0, 1, 0, "create", ["/a", 1], ["/a", {}]), keyed_op(2, 3, 0, "exists", "/a", None)
    )
    result = ZooKeeperChecker().check(history, UNLIMITED)
    assert result.verdict == "invalid"
    assert result.data["models"]["session guarantees"] != "valid"
