"""The verdicts of 10,000 histories, and the sizes of their explanations, stay as they were.

A line of `frozen.txt` has a sign for each history of a kind: `.` is valid, `?` unknown, and a digit
or letter says how many operations explain why it is invalid (`a` is 10, `+` is 36 or more). Moving
code changes no sign. Who means to change one has a proof that the new verdict is right, and writes
the file anew: `pytest tests/unit/checker/test_frozen.py --real --rewrite`.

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
from tests.support.generators.small_collections import CollectionDice
from tests.support.oracles import linearizability, zookeeper_order
from tests.support.paths import DATA, ROOT
from tests.unit.checker.linearizability.test_oracle import small
from weaklink import MODELS, Linearizable, Transactions
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.zookeeper.search import ordered
from weaklink.checker.zookeeper.write_matching import Witness
from weaklink.harness.contracts.checker import Result, Verdict
from weaklink.harness.history.history import History
from weaklink.harness.store.history_loader import load

FROZEN = DATA / "frozen.txt"
TABLE = ROOT.parent / "shared" / "histories" / "VERDICTS.tsv"


def judge(model: Any, history: History) -> Result:
    """Without a limit of time, by which explanations would differ between machines."""
    return Linearizable(model).check(history, Unlimited())


def few(name: str, rng: Random) -> Result:
    """Up to 9 operations of any kind."""
    model, history = small(name, rng)
    return judge(model, history)


def more(name: str, rng: Random) -> Result:
    """Up to 18 operations of an object that sometimes lied."""
    if name in reference_objects.OBJECTS:
        return judge(
            reference_objects.model_of(name),
            reference_objects.history(rng, reference_objects.OBJECTS[name](rng), 18),
        )
    model: Any = MODELS[name]()
    dice = linearizability.Dice if name in linearizability.DICE else CollectionDice
    return judge(model, dice(rng, model, name).history(18))


def many(rng: Random) -> Result:
    """Hundreds of operations of a register, by 5 to 20 clients."""
    bad = rng.choice((None, *registers.KINDS))
    shape = registers.Shape(
        ops=rng.randrange(250, 400),
        clients=rng.choice((5, 10, 20)),
        cas=bad in (registers.REFUSED, registers.TWICE) or rng.random() < 0.5,
        values=rng.choice((None, 5)),
        unknown=rng.choice((0, 0.02)),
        bad=bad,
        observed=rng.random() < 0.5,
        seed=rng.randrange(10**9),
    )
    return judge(MODELS["cas-register"](), registers.generate(shape).history())


def transactions(rng: Random) -> Result:
    """Up to 30 transactions of a database that is weak or not."""
    history = transactional_database.history(
        rng.choice(transactional_database.STORES), rng.randrange(10**9), rng.randrange(5, 30)
    )
    return Transactions().check(history, Unlimited())


def zookeeper(rng: Random) -> Result:
    """Up to 8 operations of registers or of a tree."""
    real_time = rng.choice((True, False))
    _, history = zookeeper_order.random_history(rng, tree=rng.random() < 0.5)
    return ordered(Witness(history), Unlimited(), real_time=real_time)


DRAWN: dict[str, tuple[int, Callable[[Random], Result]]] = {  # how many of each kind
    **{f"{name}, few": (200, partial(few, name)) for name in MODELS},
    **{f"{name}, more": (200, partial(more, name)) for name in MODELS},
    "register, many": (100, many),
    "transactions": (1000, transactions),
    "zookeeper": (900, zookeeper),
}


@pytest.mark.ci
@pytest.mark.parametrize("kind", DRAWN)
def test_generated_histories_are_judged_as_they_were(kind: str, request: Any) -> None:
    count, result_of = DRAWN[kind]
    count = count if request.config.getoption("--real") else count // 10
    compare(kind, (result_of(Random(f"{kind}/{i}")) for i in range(count)), request)


@pytest.mark.skipif(not TABLE.is_file(), reason=f"no recorded histories in {TABLE.parent}")
def test_recorded_histories_are_judged_right_and_as_they_were(request: Any) -> None:
    with TABLE.open() as table:
        rows = list(csv.DictReader(table, delimiter="\t"))
    results = [judge(MODELS[row["model"]](), load(TABLE.parent / row["file"])) for row in rows]
    for row, result in zip(rows, results, strict=True):
        assert result.verdict == row["verdict"], (row["file"], result.cause)
        assert (result.cause is None) == (result.verdict == Verdict.VALID)
        assert bool(result.anomalies) == (result.verdict == Verdict.INVALID)
    compare("recorded", results, request)


def compare(kind: str, results: Iterable[Result], request: pytest.FixtureRequest) -> None:
    """The results of a kind with its line, or with as much of it as there are results."""
    now = "".join(map(sign, results))
    lines = dict(line.rsplit(" ", 1) for line in FROZEN.read_text().splitlines())
    if request.config.getoption("--rewrite"):
        lines[kind] = now
        FROZEN.write_text("".join(f"{kind} {signs}\n" for kind, signs in lines.items()))
    changed = [i for i, (old, new) in enumerate(zip(lines[kind], now, strict=False)) if old != new]
    assert not changed, f"histories {changed} of {kind}:\n{lines[kind][: len(now)]}\n{now}"


def sign(result: Result) -> str:
    """One character: the verdict, or how many operations explain why it is invalid."""
    if result.verdict != Verdict.INVALID:
        return "." if result.verdict == Verdict.VALID else "?"
    size = len(result.anomalies[0].core)
    return (digits + ascii_lowercase)[size] if size < 36 else "+"
