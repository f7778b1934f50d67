"""Tests for the causal and session levels of plain reads and writes."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import history_from_rows
from tests.support.oracles.session_guarantees import (
    GUARANTEES,
    WEAK_LEVELS,
    generate_plain_ops,
    parse_sessions,
    satisfies_weak_level,
    to_history,
)
from tests.support.seeds import Seeds
from tests.unit.checker.transactions.test_anomalies import CASES, check_history
from tests.unit.checker.transactions.test_registers import ExpiredBudget, check_sessions
from weaklink import TransactionChecker
from weaklink.harness.build.build import load_plan
from weaklink.harness.cli.main import main
from weaklink.harness.history.history import History
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

RYW, MR, MW, WFR = GUARANTEES
STRONGER = {"causal", "sequential"}

SESSION_CASES = {
    "stale read": (("wx1", "rx_"), set()),
    "store buffering": (("wx1 ry_", "wy1 rx_"), {"sequential"}),
    "own write missed": (("wx1 rx_",), {RYW, "PRAM", *STRONGER}),
    "own older write read": (("wx1 wx2 rx1",), {RYW, "PRAM", *STRONGER}),
    "replaced value read": (("wx1", "rx1 wx2 rx1"), {RYW, "PRAM", *STRONGER}),
    "read goes back": (("wx1", "rx1 rx_"), {MR, "PRAM", *STRONGER}),
    "reads go back and forth": (("wx1", "wx2", "rx1 rx2 rx1"), {MR, "PRAM", *STRONGER}),
    "writes seen out of order": (("wx1 wy1", "ry1 rx_"), {MW, "PRAM", *STRONGER}),
    "reply without its question": (("wx1", "rx1 wy1", "ry1 rx_"), {WFR, *STRONGER}),
    "longer causal chain": (("wx1", "rx1 wy1", "ry1 wz1", "rz1 rx_"), STRONGER),
    "readers disagree": (("wx1", "wx2", "rx1 rx2", "rx2 rx1"), {MR, *STRONGER}),
    "last writer wins": (("wz1 wx1 wy1", "wx2 rz_ ry1 rx2"), {"PRAM", "sequential"}),
    "own later write read": (("rx1 wx1",), set(WEAK_LEVELS)),
    "failed write read": (("wx1!", "rx1"), set(WEAK_LEVELS)),
    "unwritten value read": (("rx7",), set(WEAK_LEVELS)),
    "indeterminate write arrives late": (("wx1? rx_ wx2 rx1",), set()),
    "indeterminate write disappears": (("wx1?", "rx1 rx_"), {MR, "PRAM", *STRONGER}),
    "indeterminate write overtakes": (("wx1 wy1?", "ry1 rx_"), {MW, "PRAM", *STRONGER}),
}


@pytest.mark.slow
@pytest.mark.parametrize("case", SESSION_CASES)
def test_history_violates_exactly_the_expected_levels(case: str) -> None:
    sessions, violated = SESSION_CASES[case]
    ops = parse_sessions(*sessions)
    for level in WEAK_LEVELS:
        assert satisfies_weak_level(ops, level) == (level not in violated), level
        verdict = check_history(to_history(ops), level=level).verdict
        assert verdict == ("invalid" if level in violated else "valid"), level


def compare_with_oracle(seeds: Iterable[int]) -> Counter[tuple[str, bool]]:
    outcomes: Counter[tuple[str, bool]] = Counter()
    for seed in seeds:
        ops = generate_plain_ops(seed)
        models = check_history(to_history(ops), level=",".join(WEAK_LEVELS)).data["models"]
        models["causal"] = models["strong session causal"]
        models["sequential"] = models["strong session serializable"]
        for level in WEAK_LEVELS:
            holds = satisfies_weak_level(ops, level)
            assert models[level] == ("valid" if holds else "invalid"), (seed, level)
            outcomes[level, holds] += 1
    return outcomes


def test_a_few_generated_histories_agree_with_the_oracle() -> None:
    assert compare_with_oracle(range(4))


@pytest.mark.slow
def test_generated_histories_agree_with_the_oracle(seeds: Seeds) -> None:
    outcomes = compare_with_oracle(seeds(600))
    assert all(outcomes[level, holds] >= 30 for level in WEAK_LEVELS for holds in (True, False))


def test_statement_names_the_requested_levels_and_linearizability() -> None:
    stale = to_history(parse_sessions("wx1", "rx_"))
    statement = check_history(stale, level="causal,pram").data["statement"]
    assert statement == "causal and PRAM, but not linearizable"
    regressed = to_history(parse_sessions("wx1", "rx1 rx_"))
    statement = check_history(regressed, level="monotonic-reads,read-your-writes").data["statement"]
    assert statement == "does not satisfy monotonic reads, but satisfies read your writes"


def test_pass_says_if_only_the_level_with_session_order_is_violated() -> None:
    result = check_sessions("wx1 wy1", "ry1 | wx2 | rx1", level="TCC")
    assert result.verdict == "valid"
    assert result.data["statement"] == (
        "serializable, but not strong session causal, which adds the order of each client"
    )


@pytest.mark.parametrize("level", WEAK_LEVELS)
def test_read_of_a_repeated_value_has_no_verdict(level: str) -> None:
    result = check_history(to_history(parse_sessions("wx1 wx2 wx1", "rx2 rx1")), level=level)
    assert result.verdict == "unknown"
    assert "must be unique" in result.message


def test_initial_value_takes_the_place_of_null() -> None:
    for session, verdict in (("rx0 wx1 rx1", "valid"), ("wx1 rx0", "invalid")):
        history = to_history(parse_sessions(session))
        assert check_history(history, level=RYW, initial=0).verdict == verdict


def test_write_counts_with_its_argument_even_without_a_key() -> None:
    history = history_from_rows(
        (0, 0, "invoke", "write", 1),
        (1, 0, "ok", "write", None),
        (2, 0, "invoke", "read", None),
        (3, 0, "ok", "read", 1),
    )
    assert check_history(history, level=RYW).verdict == "valid"


@pytest.mark.parametrize("level", [RYW, "PRAM", "causal"])
def test_guarantees_end_with_the_recorded_session(level: str) -> None:
    *earlier, read = to_history(parse_sessions("wx1 rx_")).ops
    earlier = [replace(op, session="a") for op in earlier]
    for session, verdict in (("a", "invalid"), ("b", "valid")):
        history = History([*earlier, replace(read, session=session)])
        assert check_history(history, level=level).verdict == verdict


def test_session_guarantees_give_no_verdict_on_larger_transactions() -> None:
    assert check_sessions("wx1 wy1", level=RYW).verdict == "unknown"
    assert check_history(CASES["stale read"][2], level="pram").verdict == "unknown"
    assert check_sessions("wx1 | rx_", level=RYW).verdict == "invalid"


@pytest.mark.parametrize("level", [MW, "PRAM"])
def test_exhausted_budget_gives_no_verdict(level: str) -> None:
    history = to_history(parse_sessions("wx1 wy1", "ry1 rx_"))
    assert TransactionChecker(level).check(history, ExpiredBudget()).verdict == "unknown"


@pytest.mark.parametrize(
    ("sessions", "level", "verdict"),
    [
        (("rx8", "rz_ | wx8"), "strong read uncommitted", "invalid"),
        (("rx8", "rz_ | wx8"), "strong session read uncommitted", "valid"),
        (("rx8 | wx8",), "strong session read uncommitted", "invalid"),
        (("rx8", "wx8"), "strong read uncommitted", "valid"),
    ],
)
def test_read_uncommitted_forbids_a_read_that_its_order_puts_before_the_write(
    sessions: tuple[str, ...], level: str, verdict: str
) -> None:
    assert check_sessions(*sessions, level=level).verdict == verdict


@pytest.mark.parametrize(
    ("read_value", "options", "exit_code", "fragment"),
    [
        ("[4 0]", "", 1, "read key 4 as 0"),
        ("[5 0]", "", 0, "valid: causal"),
        ("[5 0]", "--partition-by none", 1, "never written"),
    ],
)
def test_check_command_takes_keys_from_pairs_unless_told_not_to(
    read_value: str,
    options: str,
    exit_code: int,
    fragment: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    path = tmp_path / "history.edn"
    path.write_text(
        "{:process 0, :type :ok, :f :write, :value [4 1]}\n"
        f"{{:process 0, :type :ok, :f :read, :value {read_value}}}\n"
    )
    flags = f"--model rw-register --consistency-models causal --initial-value 0 {options}"
    assert main(["check", str(path), *flags.split()]) == exit_code
    assert fragment in capsys.readouterr().out


def test_pairs_are_values_if_a_read_is_invoked_without_one(tmp_path: Path) -> None:
    path = tmp_path / "history.edn"
    lines = []
    for f, argument, result in (
        ("write", "[1 7]", "[1 7]"),
        ("write", "[2 8]", "[2 8]"),
        ("read", "nil", "[1 7]"),
    ):
        lines.append(f"{{:process 0, :type :invoke, :f :{f}, :value {argument}}}")
        lines.append(f"{{:process 0, :type :ok, :f :{f}, :value {result}}}")
    path.write_text("\n".join(lines))
    assert main(["check", str(path), "--model", "register", "--consistency-models", RYW]) == 1


@pytest.mark.parametrize("level", ["causal", "sequential", "monotonic-reads", "pram,causal"])
def test_level_given_as_a_model_leads_to_the_options_that_check_it(
    level: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "stale.edn"
    path.write_text(
        "{:process 0, :type :invoke, :f :write, :value 1}\n"
        "{:process 0, :type :ok, :f :write, :value 1}\n"
        "{:process 1, :type :invoke, :f :read}\n"
        "{:process 1, :type :ok, :f :read, :value nil}\n"
        "{:process 1, :type :invoke, :f :read}\n"
        "{:process 1, :type :ok, :f :read, :value 1}\n"
    )
    assert main(["check", str(path), "--model", level]) not in (0, 1)
    (flags,) = re.findall(r"`(--model [^`]+)`", "".join(capsys.readouterr()))
    assert main(["check", str(path), *flags.split()]) == 0
    assert "consistency  valid" in capsys.readouterr().out
    assert main(["check", str(path), *f"{flags},linearizable".split()]) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "round_robin_reads", "has_gap"),
    [("raft", False, True), ("raft", True, False), ("zookeeper", True, True)],
)
def test_run_in_which_no_session_moved_is_unknown(
    system: str, round_robin_reads: bool, has_gap: bool
) -> None:
    workload = {"name": "register", "level": RYW, "round_robin_reads": round_robin_reads}
    plan = {"system": system, "workload": workload, "time_limit": "1s", "wait_until_ready": True}
    result = run_plan(load_plan(plan), RunOptions(results_dir=None))
    codes = [gap.code for gap in result.results["consistency"].gaps]
    assert (result.exit_code, codes) == ((2, ["sessions-not-moved"]) if has_gap else (0, []))
