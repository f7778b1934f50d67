"""Tests that a verdict names every kind of cycle, and none that the history or the level lacks."""

from __future__ import annotations

from itertools import combinations
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.transactions import list_txn, parse_micro_ops, txn_history
from tests.support.oracles import isolation_levels
from tests.support.oracles.cycle_kinds import list_cycle_names
from tests.support.oracles.proof_citations import CitationVerifier
from tests.support.seeds import Seeds
from tests.unit.checker.transactions.test_anomalies import check_history
from tests.unit.checker.transactions.test_known_anomalies import RECORDED_DIR, load_recorded_cases
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.transactions import checker
from weaklink.checker.transactions.cycle_survey import survey_cycles
from weaklink.checker.transactions.isolation_levels import LEVELS
from weaklink.checker.transactions.micro_ops import parse_transactions
from weaklink.checker.transactions.reads_from import build_reads_from
from weaklink.checker.transactions.solver import check_level
from weaklink.harness.history.history import History
from weaklink.harness.results.history_loader import load

EXAMPLES = {  # Each has its own keys.
    "G0": ("aa1 ab1", "aa2 ab2", "ra12 rb21"),
    "G1c": ("ac1 rd1", "ad1 rc1"),
    "non-monotonic-view": ("ae1 af1", "re1 rf"),
    "G-single": ("ag1 ah1", "rg rh1"),
    "lost-update": ("ri ai1", "ri ai2", "ai3", "ri1"),
    "long-fork": ("aj1", "ak1", "rj1 rk", "rk1 rj"),
    "G2-item": ("rl am1", "rm al1"),
    "unrepeatable": ("an1", "rn rn1"),
    "internal": ("ao1 ro",),
}
ALL_EXAMPLES = [text for texts in EXAMPLES.values() for text in texts]


def make_concurrent(*texts: str) -> History:
    return txn_history(*(list_txn(process, 0, 9, text) for process, text in enumerate(texts)))


def find_kinds(history: History, level: str = "serializable") -> set[Any]:
    """Return the most specific name of each reported anomaly, after verifying its proof."""
    result = check_history(history, level=level)
    assert len(result.anomalies) == len(result.findings)
    for anomaly in result.anomalies:
        CitationVerifier(history, anomaly).verify()
    return {found.identity.get("pattern", found.identity["anomaly"]) for found in result.findings}


def survey_and_confirm(history: History) -> set[str]:
    """Return the surveyed names, and assert that each example alone violates its level."""
    txns = parse_transactions(history)
    reads_from = replace(build_reads_from(txns), anomalies=())
    examples = survey_cycles(txns, reads_from, LEVELS, UnlimitedBudget())
    for proof, level in examples.values():
        involved = reads_from.restrict_to(sorted(proof.transactions()))
        assert check_level(involved, level, UnlimitedBudget()).verdict == "invalid"
    return {name for name, _ in examples}


@pytest.mark.slow
def test_no_anomaly_hides_another() -> None:
    for first, second in combinations(EXAMPLES, 2):
        assert find_kinds(make_concurrent(*EXAMPLES[first], *EXAMPLES[second])) == {first, second}


@pytest.mark.parametrize(
    ("level", "allowed"),
    [
        ("serializable", set()),
        ("repeatable-read", set()),
        ("snapshot isolation", {"G2-item"}),
        ("prefix", {"G2-item", "lost-update"}),
        ("psi", {"G2-item", "long-fork"}),
        ("mav", {"G2-item", "long-fork", "lost-update", "G-single", "unrepeatable"}),
    ],
)
def test_only_anomalies_that_the_level_forbids_are_named(level: str, allowed: set[str]) -> None:
    assert find_kinds(make_concurrent(*ALL_EXAMPLES), level) == EXAMPLES.keys() - allowed


def test_statement_lists_all_kinds() -> None:
    statement = check_history(make_concurrent(*ALL_EXAMPLES)).data["statement"]
    assert all(kind in statement for kind in EXAMPLES)


def test_read_skew_does_not_hide_stale_read() -> None:
    history = txn_history(
        list_txn(0, 0, 1, "ax1 ay1"), list_txn(1, 0, 1, "rx ry1"), list_txn(2, 5, 6, "rx")
    )
    assert find_kinds(history, "strict serializable") == {"G-single", "stale-read"}
    assert find_kinds(history) == {"G-single"}


def test_reads_of_different_appends_of_one_writer_are_no_lost_update() -> None:
    history = make_concurrent("ax1 ax3", "rx1 ax2", "rx123 ax4")
    assert "lost-update" not in find_kinds(history)


def test_valid_history_is_not_surveyed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(checker, "survey_cycles")
    assert not find_kinds(make_concurrent(*EXAMPLES["lost-update"]), "read committed")


@pytest.mark.slow
def test_names_agree_with_brute_force(seeds: Seeds) -> None:
    for seed in seeds(60):
        rng = Random(seed)
        lists = {key: rng.sample(range(5), rng.randint(1, 2)) for key in "wxyz"}
        digits = {key: "".join(map(str, elements)) for key, elements in lists.items()}
        texts = []
        for txn in range(5):
            tokens = []
            for key in rng.sample("wxyz", rng.randint(1, 2)):
                visible = digits[key].partition(str(txn))[0]
                tokens.append(f"r{key}{visible[: rng.randint(0, 2)]}")
            tokens += [f"a{key}{txn}" for key in lists if txn in lists[key]]
            texts.append(" ".join(tokens))
        history = make_concurrent(*texts, " ".join(f"r{key}{digits[key]}" for key in lists))
        expected = list_cycle_names(list(map(parse_micro_ops, texts)), lists)
        assert survey_and_confirm(history) == expected - {"G0"}, texts


def test_register_cycles_violate_their_levels(seeds: Seeds) -> None:
    for seed in seeds(30):
        txns = isolation_levels.generate_unconstrained_txns(seed)
        survey_and_confirm(isolation_levels.to_history(txns))


@pytest.mark.slow
@pytest.mark.parametrize(("name", "si_verdict", "serializable_verdict"), load_recorded_cases())
def test_cycles_in_recorded_histories_are_confirmed(
    name: str, si_verdict: str, serializable_verdict: str
) -> None:
    history = load(RECORDED_DIR / name)
    names = survey_and_confirm(history) - {"G-single-realtime"}
    if si_verdict == "valid":
        assert names <= (set() if serializable_verdict == "valid" else {"G2-item"})
    else:
        assert find_kinds(history, "strong session serializable")
