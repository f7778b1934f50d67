"""An independent oracle confirms the plotted proofs about ZooKeeper's guarantees."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.anomalies import with_proof
from tests.support.builders.histories import build_history, history_from_rows, keyed_op, ok_op
from tests.support.fakes.zookeeper_ensemble import FakeZkEnsemble
from tests.support.oracles import zookeeper_order
from tests.support.oracles.drawn_coordination import (
    AnomalyDrawing,
    draw,
    find_flaws,
    iter_damaged_drawings,
)
from tests.support.oracles.stated_facts import find_false_notes
from tests.support.oracles.zookeeper_proofs import ValueOrderRules, ZooKeeperRules
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.base.violation import MAX_PLOTTED_VIOLATIONS
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.proof import ProofVertex, name_operations
from weaklink.checker.zookeeper.checker import ZooKeeperChecker
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.report.edge_kinds import EDGE_KINDS

CODES_BY_BUG = {
    "zxid-reuse": "zxid-reused log-zxid-reused",
    "sync-local": "stale-sync stale-read-after-sync state-older-than-session",
    "sync-not-awaited": "stale-read-after-sync",
    "passes-lost-write": "session-write-skipped",
    "read-moves-back": "non-monotonic-read",
    "read-passes-own-write": "own-write-missed",
    "skips-entry": "reply-differs-from-log",
    "zxid-ahead": "future-value non-monotonic-sync session-writes-reordered writes-reordered",
    "session-moves-back": "non-monotonic-after-move",
    "acknowledged-then-lost": "acknowledged-write-lost",
    "ephemeral-leak": "ephemeral-outlived-session sequence-number-wrong",
    "sequence-reuse": "sequence-number-reused",
    "partial-multi": "multi-not-atomic",
    "watch-after-reply": "watch-event-late",
    "watch-twice": "watch-event-duplicated",
    "watch-wrong-type": "watch-event-wrong",
    "watch-out-of-order": "watch-events-reordered",
    "watch-lost": "watch-event-lost",
    "watch-for-nothing": "watch-event-without-change",
    "watch-of-others": "watch-event-unrequested",
    "events-after-close": "watch-event-after-session-end",
}


def find_violations(history: History) -> CheckResult:
    """Return the checker's first result, which has the anomalies but not the weaker models."""
    stages = ZooKeeperChecker().check_in_stages(history, UnlimitedBudget())
    result = next(stages)
    stages.close()
    return result


def confirm_proofs(history: History) -> list[tuple[str, AnomalyDrawing]]:
    """Confirm the proof of each anomaly of a history, and return their codes and drawings."""
    proofs = []
    result = find_violations(history)
    assert len(result.anomalies) >= min(len(result.findings), MAX_PLOTTED_VIOLATIONS)
    for anomaly in result.anomalies:
        drawing = draw(anomaly, history)
        assert not find_flaws(drawing, ZooKeeperRules()), drawing
        assert not find_false_notes(drawing, history), drawing
        assert {edge.kind for edge in anomaly.proof.cycle} <= set(EDGE_KINDS)
        assert anomaly.proof.cycle or anomaly.proof.notes
        assert anomaly.finding and anomaly.headline.endswith(")")
        proofs.append((anomaly.finding.code, drawing))
    return proofs


def run_with_bug(bug: str, seed: int, count: int = 200) -> History:
    options: dict[str, Any] = {"pipeline": 4, "unknown": 0.06} if bug == "passes-lost-write" else {}
    return FakeZkEnsemble(seed, bug=bug, move_probability=0.03, **options).run(count)


@pytest.mark.slow
@pytest.mark.parametrize("bug", CODES_BY_BUG)
def test_seeded_bug_has_confirmed_proofs(bug: str, seeds: Seeds) -> None:
    codes = {code for seed in seeds(25) for code, _ in confirm_proofs(run_with_bug(bug, seed))}
    assert codes >= set(CODES_BY_BUG[bug].split())


def change_history(history: History, rng: Random) -> History:
    """Change one reply or one entry of a log at random."""
    ops = list(history.ops)
    logs = {
        node: [dict(entry) for entry in state.log] for node, state in history.node_states.items()
    }
    reply = rng.choice([op for op in ops if op.is_client and op.type == "ok"])
    entry = rng.choice(logs["n2"])
    match rng.choice(("zxid", "epoch", "rejection", "entry", "term")):
        case "zxid":
            ops[reply.index] = replace(reply, position=reply.position + rng.randint(-4, 4))
        case "epoch":
            ops[reply.index] = replace(reply, position=reply.position + (1 << 32))
        case "rejection":
            ops[reply.index] = replace(reply, type="fail", error="no-node", value=None)
        case "entry":
            entry["time"] += 1
        case "term":
            for log in logs.values():
                log[entry["index"] - 1]["term"] += 1
    return History(ops, node_states={node: NodeState(log, None, "") for node, log in logs.items()})


@pytest.mark.slow
def test_changed_history_has_confirmed_proofs(seeds: Seeds) -> None:
    codes = set()
    for seed in seeds(200):
        history = change_history(FakeZkEnsemble(seed).run(50), Random(seed))
        codes |= {code for code, _ in confirm_proofs(history)}
    expected = {"logs-diverged", "log-epoch-decreased", "uncommitted-read", "failed-write-visible"}
    assert codes >= expected


@pytest.mark.parametrize("bug", ["sync-local", "zxid-ahead", "watch-after-reply"])
def test_oracle_rejects_damaged_proofs(bug: str) -> None:
    proofs = confirm_proofs(run_with_bug(bug, seed=1, count=120))
    cycles = [drawing for _, drawing in proofs if drawing.arrows]
    assert cycles
    for drawing in cycles:
        for damage, damaged in iter_damaged_drawings(drawing):
            assert find_flaws(damaged, ZooKeeperRules()), (damage, drawing)


def test_early_expiry_shows_the_sign_of_life_and_the_log() -> None:
    common = {"term": 0, "session": None, "seq": 0}
    log = [
        {**common, "type": "createSession", "value": {"session": "a", "timeout_ms": 1000}},
        {**common, "type": "create", "value": ["/x", 1], "session": "a", "seq": 1},
        {**common, "type": "closeSession", "value": "a", "expired": True},
    ]
    log = [{**entry, "index": index, "position": index} for index, entry in enumerate(log, 1)]
    history = history_from_rows(
        *keyed_op(100, 200, 0, "create", ["/x", 1], ["/x", {}], session="a", seq=1, position=2),
        *keyed_op(300, 400, 1, "exists", "/y", None, session="b", seq=1, position=3),
        (500, "watch", "info", "session", "expired", {"session": "a"}),
        dumps={"n1": NodeState(log, None, "")},
    )
    ((code, drawing),) = confirm_proofs(history)
    assert code == "session-expired-early"
    assert [event.argument for event in drawing.events] == ["expired"]


@pytest.mark.parametrize("is_closed_by_client", [False, True])
def test_write_after_the_end_of_its_session_shows_that_end(is_closed_by_client: bool) -> None:
    common = {"term": 0, "session": "a"}
    log = [
        {**common, "index": 1, "position": 1, "seq": 1, "type": "closeSession", "value": "a"},
        {**common, "index": 2, "position": 2, "seq": 2, "type": "create", "value": ["/x", 1]},
    ]
    close = keyed_op(0, 1, 0, "close", session="a", seq=1, position=1)
    history = history_from_rows(
        *(close if is_closed_by_client else ()),
        *keyed_op(2, 3, 0, "create", ["/x", 1], ["/x", {}], session="a", seq=2, position=2),
        dumps={"n1": NodeState(log, None, "")},
    )
    ((code, drawing),) = confirm_proofs(history)
    assert code == "request-after-session-end"
    assert bool(drawing.arrows) == is_closed_by_client


def test_event_after_the_end_of_its_session_shows_the_close() -> None:
    history = history_from_rows(
        *keyed_op(0, 1, 0, "exists", ["/x", True], None, session="a", seq=1, position=1),
        *keyed_op(2, 3, 0, "close", session="a", seq=2, position=2),
        *keyed_op(4, 5, 1, "create", ["/x", 1], ["/x", {}], session="b", seq=1, position=3),
        (6, "watch", "info", "watch", ["created", "/x"], {"session": "a", "position": 3}),
    )
    ((code, drawing),) = confirm_proofs(history)
    assert code == "watch-event-after-session-end"
    close, create = drawing.ops
    assert (close.f, create.f) == ("close", "create")
    for wrong_close in (replace(close, session="c"), replace(close, zxid=None)):
        assert find_flaws(replace(drawing, ops=[wrong_close, create]), ZooKeeperRules())


def test_event_for_a_write_that_must_fail_says_so() -> None:
    entry = {"index": 1, "term": 0, "position": 1, "session": "b", "seq": 1}
    history = history_from_rows(
        *keyed_op(0, 1, 0, "exists", ["/x", True], None, session="a", seq=1, position=0),
        (2, "watch", "info", "watch", ["changed", "/x"], {"session": "a", "position": 1}),
        dumps={
            "n1": NodeState(
                [{**entry, "type": "setData", "value": ["/x", 1, -1], "error": None}], None, ""
            )
        },
    )
    ((code, drawing),) = confirm_proofs(history)
    assert code == "watch-event-without-change"
    assert drawing.find_note(r"this one must fail \(no-node\)")


def test_write_that_is_ordered_before_a_sync_is_not_called_two_writes() -> None:
    history = history_from_rows(
        *keyed_op(0, 1, 0, "sync", "/", session="a", seq=1, position=1),
        *keyed_op(2, 3, 1, "close", session="b", seq=1, position=1),
    )
    headlines = [anomaly.headline for anomaly in find_violations(history).anomalies]
    assert any(text.startswith("a write was ordered before a sync") for text in headlines)
    assert not any(text.startswith("two writes") for text in headlines)


def test_violation_without_a_request_draws_only_its_event() -> None:
    event = (5, "watch", "info", "watch", ["changed", "/x"], {"session": "a", "position": 2})
    history = history_from_rows(*keyed_op(0, 1, 0, "exists", "/y", session="a", position=1), event)
    ((code, drawing),) = confirm_proofs(history)
    assert code == "watch-event-unrequested"
    assert not drawing.ops and not drawing.arrows
    assert [event.argument for event in drawing.events] == [["changed", "/x"]]


@pytest.mark.parametrize(
    ("bug", "code"),
    [("ephemeral-leak", "ephemeral-outlived-session"), ("partial-multi", "reply-differs-from-log")],
)
@pytest.mark.slow
def test_reply_that_missed_a_creation_or_removal_has_a_cycle(bug: str, code: str) -> None:
    drawings = [
        drawing
        for seed in range(10)
        for found, drawing in confirm_proofs(run_with_bug(bug, seed))
        if found == code and drawing.find_note("nothing in the log")
    ]
    assert drawings
    for drawing in drawings:
        assert drawing.arrows
        assert find_flaws(replace(drawing, notes=()), ZooKeeperRules())
        for damage, damaged in iter_damaged_drawings(drawing):
            assert find_flaws(damaged, ZooKeeperRules()), (damage, drawing)


def build_misnumbered_history() -> History:
    """Return a history whose last sequential znode ignores a sibling from an unrecorded request."""
    values = [["/q-", 1, "s"], ["/other", 2, ""], ["/q-", 3, "s"]]
    common = {"term": 0, "session": "a", "type": "create", "error": None}
    log = [
        {**common, "index": index, "position": index, "seq": index, "value": value}
        for index, value in enumerate(values, 1)
    ]
    return history_from_rows(
        *keyed_op(
            0, 1, 0, "create", values[0], ["/q-0000000000", {}], session="a", seq=1, position=1
        ),
        *keyed_op(
            2, 3, 0, "create", values[2], ["/q-0000000001", {}], session="a", seq=3, position=3
        ),
        dumps={"n1": NodeState(log, None, "")},
    )


def test_wrong_sequence_number_is_counted_from_a_drawn_sibling() -> None:
    ((code, drawing),) = confirm_proofs(build_misnumbered_history())
    assert code == "sequence-number-wrong"
    assert len(drawing.ops) == 2 and [entry.zxid for entry in drawing.log] == [2]


@pytest.mark.slow
def test_proof_from_the_log_needs_each_drawn_entry() -> None:
    histories = [change_history(FakeZkEnsemble(seed).run(50), Random(seed)) for seed in range(60)]
    histories.append(build_misnumbered_history())
    codes = {"sequence-number-wrong", "logs-diverged", "uncommitted-read"}
    tested = set()
    for history in histories:
        for code, drawing in confirm_proofs(history):
            for entry in drawing.log if code in codes else ():
                log = [other for other in drawing.log if other is not entry]
                assert find_flaws(replace(drawing, log=log), ZooKeeperRules()), drawing
                tested.add(code)
    assert tested == codes


@pytest.mark.parametrize(
    ("key", "origin"),
    [("y", "7 comes from another znode, /ky"), ("x", "7 comes from a later write, at zxid 2")],
)
def test_wrong_value_is_traced_to_its_write(key: str, origin: str) -> None:
    history = build_history(
        ok_op(0, 1, 0, "write", 5, key="x", position=1),
        ok_op(2, 5, 1, "write", 7, key=key, position=2),
        ok_op(3, 4, 2, "read", 7, key="x", position=1),
    )
    ((_, drawing),) = confirm_proofs(history)
    assert origin in drawing.description
    assert [op.argument for op in drawing.ops] == [5, 7, None]


# Histories without zxids


def build_value_rules(anomaly: Anomaly, history: History, is_illegal: bool) -> ValueOrderRules:
    everything = tuple(
        ProofVertex(index, name, position=anomaly.proof.positions.get(index, ""))
        for index, name in name_operations(call.invoke.index for call in history.calls).items()
    )
    all_ops = draw(with_proof(anomaly, vertices=everything, edges=()), history).ops
    return ValueOrderRules(is_illegal, all_ops)


def confirm_searched_proof(seed: int, *, tree: bool) -> Anomaly | None:
    calls, history = zookeeper_order.random_history(Random(seed), tree)
    history = History([replace(op, index=index) for index, op in enumerate(history.ops)])
    result = find_violations(history)
    if result.verdict != "invalid":
        return None
    (anomaly,) = result.anomalies
    model = zookeeper_order.TreeOracleModel if tree else zookeeper_order.RegisterOracleModel
    drawn = [call for call in calls if call.history_index in anomaly.proof.ops]
    is_illegal = not zookeeper_order.has_legal_order(drawn, model, real_time=True)
    drawing = draw(anomaly, history)
    assert not find_flaws(drawing, build_value_rules(anomaly, history, is_illegal)), drawing
    return anomaly


@pytest.mark.parametrize("count", [60, pytest.param(600, marks=pytest.mark.slow)])
@pytest.mark.parametrize("tree", [False, True])
def test_searched_counterexample_has_no_order_by_itself(
    tree: bool, count: int, seeds: Seeds
) -> None:
    anomalies = [confirm_searched_proof(seed, tree=tree) for seed in seeds(count)]
    has_cycle = Counter(bool(anomaly.proof.cycle) for anomaly in anomalies if anomaly)
    assert has_cycle.total() >= count / 10
    assert has_cycle[True]


def test_reply_at_the_same_time_as_the_wrong_one_is_not_blamed() -> None:
    history = build_history(ok_op(0, 5, 0, "write", 1, key="x"), ok_op(1, 5, 1, "read", 7, key="y"))
    (anomaly,) = find_violations(history).anomalies
    assert [op.f for op in draw(anomaly, history).ops] == ["read"]


def test_read_that_moves_back_without_zxids_has_a_cycle_and_no_bystanders() -> None:
    history = build_history(
        ok_op(0, 1, 0, "write", 1, key="x"),
        ok_op(2, 3, 1, "write", 2, key="x"),
        ok_op(4, 5, 3, "write", 3, key="x"),
        ok_op(4, 5, 4, "write", 9, key="y"),
        ok_op(6, 7, 2, "read", 2, key="x"),
        ok_op(8, 9, 2, "read", 9, key="y"),
        ok_op(10, 11, 2, "read", 1, key="x"),
    )
    (anomaly,) = find_violations(history).anomalies
    drawing = draw(anomaly, history)
    assert [(op.f, op.result) for op in drawing.ops if op.f == "read"] in (
        [("read", 2), ("read", 1)],
        [("read", 9), ("read", 1)],
    )
    assert len(drawing.ops) == 4 and drawing.arrows
    assert not find_flaws(drawing, build_value_rules(anomaly, history, is_illegal=True))
