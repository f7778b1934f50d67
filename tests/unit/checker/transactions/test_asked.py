"""What can be asked beside a level: linearizable keys, a first value, allowed anomalies."""

from __future__ import annotations

from collections import Counter
from itertools import product
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.transactions import t, txns
from tests.support.fakes import transactional_database
from tests.support.options import build_workload
from tests.support.oracles.isolation_levels import Transaction, drawn, history, holds, transactions
from tests.support.paths import DATA
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.transactions import Transactions
from weaklink.checker.transactions.isolation_levels import level
from weaklink.checker.transactions.reads_from import BREAKS
from weaklink.harness.cli.main import main
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.workloads.transactions import append

CASES = DATA / "histories"
SEEDS = range(60)
STRICT = level("strict-serializable")
BEHIND = "lost-update-behind-internal.edn --model list-append:snapshot-isolation"
BOTH = "serializable-and-linearizable.edn --model list-append --level "
NINE = "starts-at-nine.edn --model rw-register"


@pytest.mark.parametrize(
    ("line", "code", "said"),
    [
        (BEHIND, 1, ["): internal (", "\n  lost-update (", "say --allow internal"]),
        (BEHIND + " --allow internal", 1, ["(allowed: 1 internal)", "): lost-update ("]),
        (BEHIND + " --allow lost-update", 254, ["ask for a weaker level, such as prefix"]),
        (BEHIND + " --allow intern", 254, ["did you mean 'internal'?"]),
        (BEHIND + " --initial 9", 254, ["--initial: only with --model register, "]),
        (BOTH + "serializable,linearizable-keys", 0, ["serializable and linearizable for each"]),
        (BOTH + "strict-serializable", 1, ["not strict serializable"]),
        (NINE, 1, ["if registers held 9 at first, give it with --initial"]),
        (NINE + " --initial 9", 0, [": strict serializable"]),
        (NINE + ' --initial {"k":9} --level serializable', 0, [": strict serializable"]),
        (NINE + " --initial 8", 1, ["future-read"]),
    ],
)
def test_cases(line: str, code: int, said: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    file, *options = line.split()
    assert main(["check", str(CASES / file), *options]) == code
    out = "".join(capsys.readouterr())
    assert [words for words in said if words not in out] == []


def test_a_stale_read_is_serializable_and_its_key_is_not_linearizable() -> None:
    stale = txns(t(0, 1, 2, "ay1 ax1"), t(1, 3, 4, "rx"))
    result = Transactions("serializable,linearizable-keys").check(stale, Unlimited())
    assert result.data["statement"] == "not linearizable for each key, but serializable"
    assert "so not linearizable for each key: T1 had returned 1 ms before T2" in str(result.cause)


def test_linearizable_keys_agree_with_trying_every_order_of_each_key() -> None:
    verdicts = Counter[bool]()
    for seed in SEEDS:
        some = drawn(seed)
        expected = all(
            holds([replace(x, parts=[p for p in x.parts if p[1] == key]) for x in some], STRICT)
            for key in "xyz"
        )
        result = Transactions("linearizable-keys").check(history(some), Unlimited())
        assert result.verdict == ("valid" if expected else "invalid"), seed
        verdicts[expected] += 1
    assert min(verdicts[True], verdicts[False]) > 5


def _with(some: list[Transaction], values: dict[tuple[int, int], Any]) -> list[Transaction]:
    """The transactions with other values in these parts."""
    return [
        replace(x, parts=[(f, k, values.get((i, j), v)) for j, (f, k, v) in enumerate(x.parts)])
        for i, x in enumerate(some)
    ]


def test_a_first_value_that_is_written_again_agrees_with_trying_every_order() -> None:
    verdicts = Counter[bool]()
    for seed in SEEDS:
        some = drawn(seed, most=4)
        every = {(i, j): part for i, x in enumerate(some) for j, part in enumerate(x.parts)}
        _, key, first = next((part for part in every.values() if part[0] == "w"), ("w", "x", 99))
        reads = [at for at, p in every.items() if p[:2] == ("r", key) and p[2] in (None, first)]
        ways = (dict(zip(reads, w, strict=True)) for w in product([None, first], repeat=len(reads)))
        expected = any(holds(_with(some, way), STRICT) for way in ways)
        told = history(_with(some, dict.fromkeys(reads, first)))
        result = Transactions(initial={key: first}).check(told, Unlimited())
        assert result.verdict == ("valid" if expected else "invalid"), seed
        verdicts[expected] += 1
    assert min(verdicts[True], verdicts[False]) > 5


def test_transactions_that_read_their_snapshot_only_are_still_judged() -> None:
    judge = build_workload(
        append, nodes=[], rng=Random(0), level="snapshot-isolation", allow="internal"
    ).checkers
    blind = t(0, 1, 2, "ax1 rx ax2 rx"), t(1, 3, 4, "ax3 rx12")
    assert judge["transactions"].check(txns(*blind), Unlimited()).verdict == "valid"
    result = judge["transactions"].check(txns(*blind, t(2, 3, 4, "ax4 rx12")), Unlimited())
    assert (result.data["names"], result.data["allowed"]) == ({"lost-update": 1}, {"internal": 4})


def test_a_read_that_is_allowed_to_differ_makes_no_cycle() -> None:
    twice = txns(t(0, 1, 4, "rx rx1"), t(1, 2, 3, "ax1"))
    assert Transactions().check(twice, Unlimited()).data["names"] == {"unrepeatable": 1}
    assert Transactions(allow=["unrepeatable"]).check(twice, Unlimited()).verdict == "valid"


@pytest.mark.parametrize(
    ("allow", "odd"), [("phantom", "89"), ("G1a", "7"), ("future-read", "6 ax6")]
)
@pytest.mark.parametrize(("seen", "verdict"), [("", "invalid"), ("1", "invalid"), ("12", "valid")])
def test_an_element_that_is_allowed_hides_no_stale_read(
    allow: str, odd: str, seen: str, verdict: str
) -> None:
    before = t(0, 1, 2, "ax1"), t(0, 3, 4, "ax2"), t(1, 1, 2, "ax7", "fail")
    lists = txns(*before, t(2, 5, 6, f"rx{seen}{odd}"))
    result = Transactions(allow=allow).check(lists, Unlimited())
    assert result.verdict == verdict and allow in result.data["allowed"]
    assert all(name.endswith("-realtime") for name in result.data["names"])


@pytest.mark.parametrize(("allow", "odd"), [("phantom", "89"), ("G1a", "7")])
def test_an_element_that_is_allowed_makes_no_second_order(allow: str, odd: str) -> None:
    before = t(0, 1, 2, "ax1"), t(1, 1, 5, "ax7", "fail"), t(2, 3, 4, f"rx1{odd}")
    lists = txns(*before, t(0, 6, 7, "ax2"), t(2, 8, 9, "rx12"))
    assert Transactions(allow=allow).check(lists, Unlimited()).verdict == "valid"
    assert allow in Transactions(allow="internal").check(lists, Unlimited()).data["names"]


STRAYS = [("phantom", "9", ""), ("G1a", "7", ""), ("future-read", "6", "ax6")]
BEFORE = t(0, 1, 2, "ax1"), t(1, 1, 9, "ax7", "fail"), t(0, 3, 4, "ax2"), t(3, 5, 6, "rx12")


@pytest.mark.parametrize(("allow", "odd", "then"), STRAYS)
@pytest.mark.parametrize(
    ("text", "verdict"),
    [
        ("rx?12", "valid"),
        ("rx1?2", "valid"),
        ("ax5 rx125?", "valid"),
        ("rx?1", "invalid"),
        ("rx2?1", "invalid"),
        ("rx?122", "invalid"),
        ("ax5 rx1?2", "invalid"),
    ],
)
def test_a_list_is_judged_as_if_an_allowed_element_were_not_there(
    allow: str, odd: str, then: str, text: str, verdict: str
) -> None:
    lists, without = (
        txns(*BEFORE, t(2, 7, 8, f"{text.replace('?', x)} {then}")) for x in (odd, "")
    )
    result = Transactions(allow=allow).check(lists, Unlimited())
    assert (result.verdict, result.data["allowed"]) == (verdict, {allow: 1})
    assert result.data["names"] == Transactions().check(without, Unlimited()).data["names"]


@pytest.mark.parametrize(("allow", "odd", "then"), STRAYS)
def test_an_allowed_element_may_not_be_there_twice(allow: str, odd: str, then: str) -> None:
    lists = txns(*BEFORE, t(2, 7, 8, f"rx12{odd}{odd} {then}"))
    assert "duplicate-elements" in Transactions(allow=allow).check(lists, Unlimited()).data["names"]


@pytest.mark.parametrize("seen", ["1297", "7912"])
def test_the_element_that_is_not_allowed_is_named_in_the_list_as_it_was_read(seen: str) -> None:
    lists = txns(*BEFORE[:-1], t(2, 7, 8, f"rx{seen}"))
    result = Transactions(allow="G1a").check(lists, Unlimited())
    assert f"as [{', '.join(seen)}], with 9, which nobody wrote" in str(result.cause)


@pytest.mark.parametrize("make", transactional_database.STORES, ids=lambda make: make.__name__)
def test_allowed_elements_anywhere_change_no_verdict(
    make: type[transactional_database.Store], seeds: Seeds
) -> None:
    judge = Transactions("si,linearizable-keys", allow="phantom,G1a,future-read")
    for seed in seeds(6):
        rng, some = Random(seed), transactions(transactional_database.history(make, seed, 15))
        failed = [part for x in some if x.outcome == "fail" for part in x.parts]
        lists = {}
        for i, x in enumerate(some):
            for j, (f, key, seen) in enumerate(x.parts):
                if f != "r" or x.outcome != "ok":
                    continue
                told = lists[i, j] = list(seen or ())
                for g, k, stray in [("append", key, -1), *failed, *x.parts[j:]]:
                    if (g, k) == ("append", key) and stray not in told and rng.random() < 0.5:
                        told.insert(rng.randint(0, len(told)), stray)
        plain, mixed = (judge.check(history(x), Unlimited()) for x in (some, _with(some, lists)))
        assert (mixed.data["models"], mixed.data["names"]) == (
            plain.data["models"], plain.data["names"],
        )  # fmt: skip


def test_two_orders_that_one_transaction_read_are_told_with_its_name() -> None:
    lists = txns(t(0, 1, 2, "ax1"), t(1, 1, 2, "ax2"), t(2, 3, 4, "rx12 rx21"))
    told = Transactions().check(lists, Unlimited()).anomalies
    assert any("as [1, 2], and T1 as [2, 1]: neither" in one.sentence for one in told)


@pytest.mark.parametrize("allow", ["", "G1b"])
@pytest.mark.parametrize("text", ["ax1 rx11", "ax1 rx111", "ax1 ax2 rx112", "ax1 ax2 rx1212"])
def test_an_own_append_that_is_read_twice_is_found(text: str, allow: str) -> None:
    result = Transactions(allow=allow).check(txns(t(0, 1, 2, text)), Unlimited())
    assert result.data["names"] == {"duplicate-elements": 1}


def test_whatever_is_read_an_anomaly_that_is_allowed_is_not_told() -> None:
    for seed in SEEDS:
        rng = Random(seed)
        words = [f"a{'xy'[n % 2]}{n}" for n in range(1, 7)]
        for key, digits in rng.choices([("x", "246"), ("y", "135")], k=4):
            words.append(f"r{key}{''.join(rng.choices(digits, k=rng.randrange(4)))}")
        rng.shuffle(words)
        outcomes = rng.choices(["ok", "fail", "info"], [8, 1, 1], k=4)
        lists = txns(*(t(i, i, i + 1.5, " ".join(words[i::4]), outcomes[i]) for i in range(4)))
        allow = rng.sample(list(BREAKS), rng.choice([0, 5, len(BREAKS)]))
        result = Transactions("si,linearizable-keys", allow=allow).check(lists, Unlimited())
        assert result.verdict != "unknown" and not result.data["names"].keys() & allow, seed


@pytest.mark.parametrize("seen", [[7, 2], [2, 7], [2]])
def test_a_read_that_is_allowed_to_be_internal_hides_nothing_else(seen: list[int]) -> None:
    """It shows a 7 that nobody appended, or it misses the 1."""
    values = [["append", "x", 1]], [["append", "x", 2], ["append", "x", 3], ["r", "x", seen]]
    rows = [(p, type_, value) for p, value in enumerate(values) for type_ in ("invoke", "ok")]
    ops = [Op(i, i, p, type_, "txn", value) for i, (p, type_, value) in enumerate(rows)]
    assert Transactions(allow="internal").check(History(ops), Unlimited()).verdict == "invalid"
