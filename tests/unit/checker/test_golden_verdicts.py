"""The verdicts, signatures and counterexample sizes of 10,000 histories do not change.

`frozen.txt` has a paragraph for each kind of history. Its first line has one symbol per history:
`.` is valid, `?` is unknown, and a digit or letter is the size of the minimal proof (`a` is 10,
`+` is 36 or more). Each further line has the codes and identifying fields of a result's findings,
which make up its signatures, and then the numbers of the histories with that result.

Refactoring must not change any of these. To change one, prove that the new result is right, and
regenerate the file with `pytest tests/unit/checker/test_golden_verdicts.py --real --rewrite`.

`make test` checks a tenth of the histories, and `make night` and `make real` check all.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Iterable
from functools import partial
from random import Random
from string import ascii_lowercase, digits
from typing import Any, NamedTuple

import pytest

from tests.support.common_plugin import NEEDS_COMPILED_KERNELS
from tests.support.fakes import reference_objects, transactional_database
from tests.support.generators import registers
from tests.support.generators.small_collections import CollectionHistoryGenerator
from tests.support.oracles import linearizability, zookeeper_order
from tests.support.paths import DATA, ROOT
from tests.support.suites_plugin import NIGHT_ONLY
from tests.unit.checker.linearizability.test_oracle import random_small_case
from weaklink import MODELS, LinearizabilityChecker, TransactionChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.zookeeper.order_search import check_by_search
from weaklink.checker.zookeeper.write_matching import ZooKeeperHistoryIndex
from weaklink.harness.history.history import History
from weaklink.harness.results.history_loader import load
from weaklink.harness.results.signature import FailureSignature

GOLDEN_FILE = DATA / "frozen.txt"
# A new model has no earlier verdicts to preserve. test_oracle.py covers every registered model.
FROZEN_MODELS = re.findall(r"^(\S+), few ", GOLDEN_FILE.read_text(), re.MULTILINE)
VERDICT_TABLE = ROOT.parent / "shared" / "histories" / "VERDICTS.tsv"


def check_unlimited(model: Any, history: History) -> CheckResult:
    """Check without a time limit, which would make explanations depend on the machine."""
    return LinearizabilityChecker(model, find_minimal_proof=True).check(history, UnlimitedBudget())


def check_small_history(name: str, rng: Random) -> CheckResult:
    """Check a history of up to 9 arbitrary operations."""
    model, history = random_small_case(name, rng)
    return check_unlimited(model, history)


def check_medium_history(name: str, rng: Random) -> CheckResult:
    """Check a history of up to 18 operations, some with corrupted responses."""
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
    """Check a register history of 250 to 400 operations by 5 to 20 clients."""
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
    """Check up to 30 transactions of a database with a random isolation level."""
    history = transactional_database.generate_history(
        rng.choice(transactional_database.STORE_TYPES), rng.randrange(10**9), rng.randrange(5, 30)
    )
    return TransactionChecker().check(history, UnlimitedBudget())


def check_zookeeper_history(rng: Random) -> CheckResult:
    """Check up to 8 ZooKeeper operations on registers or on a tree."""
    real_time = rng.choice((True, False))
    _, history = zookeeper_order.random_history(rng, tree=rng.random() < 0.5)
    return check_by_search(ZooKeeperHistoryIndex(history), UnlimitedBudget(), real_time=real_time)


# Maps each kind to its number of histories, and a function that generates and checks one.
GENERATED_CASES: dict[str, tuple[int, Callable[[Random], CheckResult]]] = {
    **{f"{name}, few": (200, partial(check_small_history, name)) for name in FROZEN_MODELS},
    **{f"{name}, more": (200, partial(check_medium_history, name)) for name in FROZEN_MODELS},
    "register, many": (100, check_large_register_history),
    "transactions": (1000, check_transactions_history),
    "zookeeper": (900, check_zookeeper_history),
}
# Without the compiled search, rechecks of large histories run out of work, so their proofs differ.
KINDS = [
    pytest.param(kind, marks=NEEDS_COMPILED_KERNELS if kind == "register, many" else ())
    for kind in GENERATED_CASES
]


@pytest.mark.parametrize("percent", [10, pytest.param(100, marks=NIGHT_ONLY)])
@pytest.mark.parametrize("kind", KINDS)
def test_generated_histories_match_golden_verdicts(kind: str, percent: int, request: Any) -> None:
    count, check_case = GENERATED_CASES[kind]
    count = count * percent // 100
    compare_with_golden(kind, (check_case(Random(f"{kind}/{i}")) for i in range(count)), request)


@pytest.mark.skipif(
    not VERDICT_TABLE.is_file(), reason=f"no recorded histories in {VERDICT_TABLE.parent}"
)
@pytest.mark.slow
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


class FrozenResult(NamedTuple):
    """What `frozen.txt` records of one history."""

    symbol: str
    signatures: str


def compare_with_golden(
    kind: str, results: Iterable[CheckResult], request: pytest.FixtureRequest
) -> None:
    """Compare `results` with the first frozen results of `kind`."""
    actual = [FrozenResult(result_symbol(result), format_signatures(result)) for result in results]
    frozen = parse_frozen(GOLDEN_FILE.read_text())
    if request.config.getoption("--rewrite"):
        frozen[kind] = actual + frozen.get(kind, [])[len(actual) :]
        GOLDEN_FILE.write_text("".join(format_frozen(*entry) for entry in frozen.items()))
    assert dict(enumerate(actual)) == dict(enumerate(frozen[kind][: len(actual)]))


def parse_frozen(text: str) -> dict[str, list[FrozenResult]]:
    frozen: dict[str, list[FrozenResult]] = {}
    results: list[FrozenResult] = []
    for line in text.splitlines():
        if line.startswith(" "):
            signatures, numbers = line.strip().rsplit(": ", 1)
            for number in map(int, numbers.split()):
                results[number] = results[number]._replace(signatures=signatures)
        else:
            kind, symbols = line.rsplit(" ", 1)
            results = [FrozenResult(symbol, "") for symbol in symbols]
            frozen[kind] = results
    return frozen


def format_frozen(kind: str, results: list[FrozenResult]) -> str:
    numbers: dict[str, list[str]] = {}
    for number, result in enumerate(results):
        if result.signatures:
            numbers.setdefault(result.signatures, []).append(str(number))
    lines = [f"{kind} {''.join(result.symbol for result in results)}"]
    lines += [f"  {signatures}: {' '.join(numbers[signatures])}" for signatures in sorted(numbers)]
    return "\n".join(lines) + "\n"


def format_signatures(result: CheckResult) -> str:
    """Return the distinct signatures of a result in order, without the name of a check."""
    signatures = [
        str(FailureSignature.from_finding("", result.verdict, finding)).removeprefix(": ")
        for finding in result.findings
    ]
    return " + ".join(dict.fromkeys(signatures))


def result_symbol(result: CheckResult) -> str:
    """Return "." for valid, "?" for unknown, or a symbol for the counterexample's size."""
    if result.verdict != Verdict.INVALID:
        return "." if result.verdict == Verdict.VALID else "?"
    if not result.anomalies:  # The violation involves no request, as a duplicate event does.
        return "0"
    anomaly = result.anomalies[0]
    size = len((anomaly.minimal_proof or anomaly.proof).ops)
    return (digits + ascii_lowercase)[size] if size < 36 else "+"
