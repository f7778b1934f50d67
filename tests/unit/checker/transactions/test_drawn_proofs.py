"""Tests that the graph of a transaction anomaly proves it, and has nothing else."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

import pytest

from tests.support.builders.transactions import list_txn, txn_history
from tests.support.generators.transaction_anomalies import generate_invalid_histories
from tests.support.oracles import isolation_levels, session_guarantees
from tests.support.oracles.transaction_drawings import (
    Drawing,
    list_smaller_cycles,
    read_drawing,
    verify_drawing,
)
from tests.support.oracles.transaction_orders import DrawnTxn, MicroOp, has_valid_order
from tests.support.seeds import Seeds
from tests.unit.checker.transactions.test_anomalies import CASES, check_history
from tests.unit.checker.transactions.test_known_anomalies import parse_sessions
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.transactions import cycle_selection, proof_statements
from weaklink.checker.transactions.isolation_levels import LEVELS, REPEATABLE_READ
from weaklink.harness.history.history import History
from weaklink.harness.report.proof_view import ProofView

# The order of the two writes of x is inferred from T1's read.
OLDER_VERSION = isolation_levels.to_history(parse_sessions("wx1", "rx1 wx2 wy2", "ry2 rx1"))
# Either order of the two writes of z leads to a cycle.
CASE_ANALYSIS = isolation_levels.to_history(parse_sessions("rx_ wy1 wz1", "ry_ wx1 wz2"))
DIRTY_WRITE = CASES["dirty write"][2]


def draw(history: History) -> Drawing:
    anomaly = check_history(history, level="snapshot isolation").anomalies[0]
    return read_drawing(ProofView(anomaly, history))


def verify_anomaly(anomaly: Anomaly, history: History) -> None:
    verify_drawing(read_drawing(ProofView(anomaly, history)))
    steps = tuple(edge for edge in anomaly.proof.edges if not edge.is_premise)
    assert len(steps) == 1 or anomaly.proof.cycle == steps
    assert ProofView(anomaly, history).rule
    if anomaly.proof.cycle:
        cited = {
            op
            for edge in anomaly.proof.cycle
            for op in (edge.source.op, *anomaly.proof.list_evidence(edge))
        }
        assert cited == set(anomaly.proof.ops)


def verify_minimality(anomalies: Sequence[Anomaly], history: History) -> None:
    """Assert that a smaller cycle within a graph is of another kind, which is reported too."""
    if not all(anomaly.proof.cycle for anomaly in anomalies):
        return  # A read that is wrong by itself also yields cycles, which are redundant.
    kinds = {anomaly.kind for anomaly in anomalies}
    for anomaly in anomalies:
        smaller = list_smaller_cycles(read_drawing(ProofView(anomaly, history)))
        assert smaller <= kinds - {anomaly.kind}


def verify_generated(seeds: Iterable[int]) -> Counter[str]:
    counts: Counter[str] = Counter()
    for seed in seeds:
        for history, anomalies in generate_invalid_histories(seed):
            counts["histories"] += 1
            verify_minimality(anomalies, history)
            for anomaly in anomalies:
                verify_anomaly(anomaly, history)
                counts[anomaly.finding.details["level"]] += 1
    return counts


@pytest.mark.parametrize("case", CASES)
def test_graph_of_each_anomaly_proves_it(case: str) -> None:
    history = CASES[case][2]
    for anomaly in check_history(history).anomalies:
        verify_anomaly(anomaly, history)


def test_graphs_of_a_few_generated_histories_prove_their_anomalies() -> None:
    assert verify_generated([0])["histories"]


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_graphs_of_2000_generated_histories_prove_their_anomalies(seeds: Seeds) -> None:
    counts = verify_generated(seeds(600))
    assert counts["histories"] >= 2000
    assert all(counts[level] >= 10 for level in (*session_guarantees.GUARANTEES, "PRAM"))


@pytest.mark.slow
def test_search_for_an_order_agrees_with_the_oracle_of_whole_histories(seeds: Seeds) -> None:
    outcomes: Counter[bool] = Counter()
    for seed in seeds(150):
        txns = isolation_levels.generate_txns(seed)
        if isolation_levels.to_reads_from(txns).anomalies:
            continue
        drawn = {
            str(t): DrawnTxn(
                str(txn.process),
                txn.outcome,
                (txn.call, t),
                txn.ret,
                [MicroOp(*micro_op) for micro_op in txn.micro_ops],
            )
            for t, txn in enumerate(txns)
        }
        for level in LEVELS:
            if level.isolation != REPEATABLE_READ:
                holds = isolation_levels.satisfies_level(txns, level)
                assert has_valid_order(drawn, level.name) == holds, level
                outcomes[holds] += 1
    assert min(outcomes[True], outcomes[False]) > 100


@pytest.mark.parametrize("history", [OLDER_VERSION, CASE_ANALYSIS, DIRTY_WRITE])
def test_oracle_rejects_a_missing_or_reversed_part(history: History) -> None:
    drawing = draw(history)
    verify_drawing(drawing)
    damaged = []
    for name in drawing.txns:
        txns = {other: txn for other, txn in drawing.txns.items() if other != name}
        damaged.append(drawing._replace(txns=txns))
    for number, step in drawing.steps.items():
        steps = {other: kept for other, kept in drawing.steps.items() if other != number}
        damaged.append(drawing._replace(steps=steps))
        reversed_step = step._replace(source=step.target, target=step.source)
        damaged.append(drawing._replace(steps=drawing.steps | {number: reversed_step}))
    for variant in damaged:
        with pytest.raises((AssertionError, KeyError)):
            verify_drawing(variant)


def test_oracle_rejects_a_superfluous_part() -> None:
    drawing = draw(DIRTY_WRITE)
    with pytest.raises(AssertionError, match="is not needed"):
        verify_drawing(drawing._replace(txns=drawing.txns | {"T9": drawing.txns["T3"]}))
    repeated = drawing.steps[1]._replace(is_solid=False)
    with pytest.raises(AssertionError, match="step 9 is not needed"):
        verify_drawing(drawing._replace(steps=drawing.steps | {9: repeated}))


def test_oracle_rejects_a_cycle_that_the_level_allows() -> None:
    with pytest.raises(AssertionError):
        verify_drawing(draw(CASE_ANALYSIS)._replace(level="prefix"))


def test_one_reader_shows_several_orders_if_it_can() -> None:
    history = txn_history(
        list_txn(0, 0, 9, "ax1 ay1"),
        list_txn(1, 0, 9, "ax2 ay2"),
        list_txn(2, 10, 11, "rx12"),
        list_txn(3, 12, 13, "rx12 ry21"),
    )
    assert len(check_history(history).anomalies[0].proof.ops) == 3


def test_lost_update_needs_no_reader_if_both_writers_read_the_key() -> None:
    history = txn_history(
        list_txn(0, 0, 9, "rx ax1"), list_txn(1, 0, 9, "rx ax2"), list_txn(2, 10, 11, "rx12")
    )
    anomaly = check_history(history).anomalies[0]
    assert (anomaly.kind, [edge.kind for edge in anomaly.proof.cycle]) == (
        "lost-update",
        ["rw", "rw"],
    )
    assert len(anomaly.proof.ops) == 2
    assert anomaly.proof.notes[0].startswith('Both T1 and T2 wrote "x"')


def test_oracle_finds_a_smaller_cycle(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cycle_selection, "MAX_TRANSACTIONS", 0)
    history = txn_history(
        list_txn(0, 0, 9, "rx ax1"), list_txn(1, 0, 9, "rx ax2"), list_txn(2, 10, 11, "rx12")
    )
    assert list_smaller_cycles(draw(history)) == {"lost-update"}


def test_supposed_order_has_an_arrow_that_says_so() -> None:
    drawing = draw(CASE_ANALYSIS)
    ((number, step),) = (item for item in drawing.steps.items() if item[1].is_supposed)
    assert step.has_arrow
    unmarked = step._replace(is_supposed=False)
    with pytest.raises(AssertionError, match="does not follow"):
        verify_drawing(drawing._replace(steps=drawing.steps | {number: unmarked}))


def test_lost_write_marks_the_transaction_whose_append_is_missing() -> None:
    history = txn_history(
        list_txn(0, 0, 5, "ax1 ay1"), list_txn(1, 1, 9, "ax2 ay2"), list_txn(2, 10, 11, "rx12 ry2")
    )
    anomaly = check_history(history).anomalies[0]
    assert anomaly.finding.identity["pattern"] == "lost-write"
    assert anomaly.proof.names[anomaly.proof.culprit] == "T1"
    assert "the list that T3 read had to contain T1's 1" in anomaly.proof.notes[0]


def test_value_from_another_key_is_drawn_with_its_write() -> None:
    for history in (
        isolation_levels.to_history(parse_sessions("wy7", "rx7")),
        txn_history(list_txn(0, 0, 1, "ax1 ay7"), list_txn(1, 2, 3, "rx17")),
    ):
        (anomaly,) = check_history(history).anomalies
        assert 'never written to that key: T2 wrote it to "y"' in anomaly.description
        assert (len(anomaly.proof.ops), anomaly.proof.cycle) == (2, ())
        verify_anomaly(anomaly, history)


@pytest.mark.parametrize(
    ("sessions", "level", "term"),
    [
        (("wx1 rx_",), "read your writes", "violation of read your writes"),
        (("wx1", "rx1 rx_"), "monotonic reads", "violation of monotonic reads"),
        (("wx1 wy1", "ry1 rx_"), "monotonic writes", "violation of monotonic writes"),
        (("wx1", "rx1 wy1", "ry1 rx_"), "causal", "violation of writes follow reads"),
        (("rx1", "wx1"), "strong read committed", "read from the future"),
    ],
)
def test_title_ends_with_the_term_for_the_cycle(
    sessions: tuple[str, ...], level: str, term: str
) -> None:
    history = session_guarantees.to_history(session_guarantees.parse_sessions(*sessions))
    anomaly = check_history(history, level=level).anomalies[0]
    assert anomaly.headline.endswith(f" ({term})")
    assert history.ops[anomaly.proof.culprit].f == "read"


def test_proof_with_too_many_steps_has_its_transactions_but_no_arrows(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    complete = check_history(OLDER_VERSION).anomalies[0]
    monkeypatch.setattr(proof_statements, "MAX_PREMISES", 0)
    limited = check_history(OLDER_VERSION).anomalies[0]
    assert set(limited.proof.ops) == set(complete.proof.ops)
    assert limited.proof.edges == ()
    assert "too many steps to show" in limited.description
