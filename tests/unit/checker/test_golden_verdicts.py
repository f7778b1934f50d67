"""The verdicts of 10,000 histories, and the sizes of their explanations, stay as they were.

A line of `frozen.txt` has a sign for each history of a kind: `.` is valid, `?` unknown, and a digit
or letter says how many operations explain why it is invalid (`a` is 10, `+` is 36 or more). Moving
code changes no sign. Who means to change one has a proof that the new verdict is right, and writes
the file anew: `pytest tests/unit/checker/test_golden_verdicts.py --real --rewrite`.

Without `--real` (`make test`) a tenth of them are judged.
"""

from __future__ import annotations

import csv
from collections.abc import Callable, Iterable
from functools import partial
from random import Random
from string import ascii_lowercase, digits
from typing import Any

import pytest

from tests.support.fakes import reference_objects, transactional_database
from tests.support.generators import registers
from tests.support.generators.small_collections import CollectionHistoryGenerator
from tests.support.oracles import linearizability, zookeeper_order
from tests.support.paths import DATA, ROOT
from tests.unit.checker.linearizability.test_oracle import random_small_case
from weaklink import MODELS, LinearizabilityChecker, TransactionChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.zookeeper.order_search import check_by_search
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex
from weaklink.harness.contracts.checker import CheckResult, Verdict
from weaklink.harness.history.history import History
from weaklink.harness.store.history_loader import load

GOLDEN_FILE = DATA / "frozen.txt"
VERDICT_TABLE = ROOT.parent / "shared" / "histories" / "VERDICTS.tsv"


def check_unlimited(model: Any, history: History) -> CheckResult:
    """Without a limit of time, by which explanations would differ between machines."""
    return LinearizabilityChecker(model).check(history, UnlimitedBudget())


def check_small_history(name: str, rng: Random) -> CheckResult:
    """Up to 9 operations of any kind."""
    model, history = random_small_case(name, rng)
    return check_unlimited(model, history)


def check_medium_history(name: str, rng: Random) -> CheckResult:
    """Up to 18 operations of an object that sometimes lied."""
    if name in reference_objects.REFERENCE_OBJECTS:
        return check_unlimited(
            reference_objects.make_model(name),
            reference_objects.generate_history(
                rng, reference_objects.REFERENCE_OBJECTS[name](rng), 18
            ),
        )
    model: Any = MODELS[name]()
    generator = (
        linearizability.SmallHistoryGenerator
        if name in linearizability.GENERATED_MODELS
        else CollectionHistoryGenerator
    )
    return check_unlimited(model, generator(rng, model, name).generate(18))


def check_large_register_history(rng: Random) -> CheckResult:
    """Hundreds of operations of a register, by 5 to 20 clients."""
    bad = rng.choice((None, *registers.VIOLATION_KINDS))
    shape = registers.Shape(
        ops=rng.randrange(250, 400),
        clients=rng.choice((5, 10, 20)),
        cas=bad in (registers.WRONGLY_FAILED_CAS, registers.DOUBLE_CAS) or rng.random() < 0.5,
        values=rng.choice((None, 5)),
        unknown=rng.choice((0, 0.02)),
        bad=bad,
        observed=rng.random() < 0.5,
        seed=rng.randrange(10**9),
    )
    return check_unlimited(
        MODELS["cas-register"](), registers.generate_register_history(shape).to_history()
    )


def check_transactions_history(rng: Random) -> CheckResult:
    """Up to 30 transactions of a database that is weak or not."""
    history = transactional_database.generate_history(
        rng.choice(transactional_database.STORE_TYPES), rng.randrange(10**9), rng.randrange(5, 30)
    )
    return TransactionChecker().check(history, UnlimitedBudget())


def check_zookeeper_history(rng: Random) -> CheckResult:
    """Up to 8 operations of registers or of a tree."""
    real_time = rng.choice((True, False))
    _, history = zookeeper_order.random_history(rng, tree=rng.random() < 0.5)
    return check_by_search(ZooKeeperHistoryIndex(history), UnlimitedBudget(), real_time=real_time)


GENERATED_CASES: dict[str, tuple[int, Callable[[Random], CheckResult]]] = {  # how many of each kind
    **{f"{name}, few": (200, partial(check_small_history, name)) for name in MODELS},
    **{f"{name}, more": (200, partial(check_medium_history, name)) for name in MODELS},
    "register, many": (100, check_large_register_history),
    "transactions": (1000, check_transactions_history),
    "zookeeper": (900, check_zookeeper_history),
}


@pytest.mark.ci
@pytest.mark.parametrize("kind", GENERATED_CASES)
def test_generated_histories_match_golden_verdicts(kind: str, request: Any) -> None:
    count, check_case = GENERATED_CASES[kind]
    count = count if request.config.getoption("--real") else count // 10
    compare_with_golden(kind, (check_case(Random(f"{kind}/{i}")) for i in range(count)), request)


@pytest.mark.skipif(
    not VERDICT_TABLE.is_file(), reason=f"no recorded histories in {VERDICT_TABLE.parent}"
)
def test_recorded_histories_match_known_and_golden_verdicts(request: Any) -> None:
    with VERDICT_TABLE.open() as table:
        rows = list(csv.DictReader(table, delimiter="\t"))
    results = [
        check_unlimited(MODELS[row["model"]](), load(VERDICT_TABLE.parent / row["file"]))
        for row in rows
    ]
    for row, result in zip(rows, results, strict=True):
        assert result.verdict == row["verdict"], (row["file"], result.message)
        assert (result.message is None) == (result.verdict == Verdict.VALID)
        assert bool(result.anomalies) == (result.verdict == Verdict.INVALID)
    compare_with_golden("recorded", results, request)


def compare_with_golden(
    kind: str, results: Iterable[CheckResult], request: pytest.FixtureRequest
) -> None:
    """The results of a kind with its line, or with as much of it as there are results."""
    actual = "".join(map(result_symbol, results))
    lines = dict(line.rsplit(" ", 1) for line in GOLDEN_FILE.read_text().splitlines())
    if request.config.getoption("--rewrite"):
        lines[kind] = actual
        GOLDEN_FILE.write_text("".join(f"{kind} {symbols}\n" for kind, symbols in lines.items()))
    changed = [
        i for i, (old, new) in enumerate(zip(lines[kind], actual, strict=False)) if old != new
    ]
    assert not changed, f"histories {changed} of {kind}:\n{lines[kind][: len(actual)]}\n{actual}"


def result_symbol(result: CheckResult) -> str:
    """One character: the verdict, or how many operations explain why it is invalid."""
    if result.verdict != Verdict.INVALID:
        return "." if result.verdict == Verdict.VALID else "?"
    size = len(result.anomalies[0].counterexample)
    return (digits + ascii_lowercase)[size] if size < 36 else "+"
