"""The models: docs/reference/models.md has each, and the example of docs/how-to/model.md works."""

from __future__ import annotations

import random
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, get_type_hints

import pytest

from tests.support.builders.histories import lost, merged, ok
from tests.support.paths import ROOT
from weaklink import MODELS, UNKNOWN as UNKNOWN_RESULT, Model, check
from weaklink.harness.base.errors import UserError
from weaklink.harness.cli import main
from weaklink.harness.cli.commands.check import workloads
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.history.history import dump_jsonl
from weaklink.harness.history.op import fail, invoke, ok as answer

DOCS = ROOT / "docs"


@pytest.fixture
def account(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The example as a module that can be imported, as a reader would have it."""
    parts = re.findall(
        r"<!-- example: account.py -->\n```python\n(.*?)```",
        (DOCS / "how-to/model.md").read_text(),
        re.S,
    )
    assert len(parts) == 2
    (tmp_path / "account.py").write_text("\n".join(parts))
    monkeypatch.syspath_prepend(tmp_path)
    yield tmp_path
    sys.modules.pop("account", None)


def refused(start: float, end: float, value: int, error: str) -> list[Any]:
    asked = (start, 9, "invoke", "withdraw", value)
    return [asked, (end, 9, "fail", "withdraw", value, {"error": error})]


def balance(start: float, end: float, seen: int) -> list[Any]:
    return [(start, 8, "invoke", "balance", None), (end, 8, "ok", "balance", seen)]


PLENTY = [ok(0, 1, 0, "deposit", 10), ok(2, 5, 1, "withdraw", 7)]


@pytest.mark.parametrize("name", ["account:Account", "account:Told"])
def test_the_example_judges_an_account(account: Path, name: str) -> None:
    assert check(merged(*PLENTY, balance(3, 4, 10)), name).verdict == Verdict.VALID
    assert check(merged(*PLENTY, balance(3, 4, 3)), name).verdict == Verdict.VALID
    assert check(merged(*PLENTY, balance(6, 7, 10)), name).verdict == Verdict.INVALID
    assert check(merged(*PLENTY, ok(6, 7, 2, "withdraw", 4)), name).verdict == Verdict.INVALID
    assert (
        check(merged(*PLENTY, lost(6, 2, "deposit", 1), balance(8, 9, 4)), name).verdict
        == Verdict.VALID
    )
    assert (
        check(merged(*PLENTY, lost(6, 2, "deposit", 1), balance(8, 9, 5)), name).verdict
        == Verdict.INVALID
    )


def test_what_the_example_says_beside_that_is_used(account: Path) -> None:
    wrong = merged(*PLENTY, refused(6, 7, 2, "overdraft"))
    assert check(wrong, "account:Account").verdict == Verdict.VALID
    assert check(wrong, "account:Told").verdict == Verdict.INVALID
    assert check(merged(*PLENTY, refused(6, 7, 2, "busy")), "account:Told").verdict == Verdict.VALID
    odd = check(merged(ok(0, 1, 0, "deposit", "x")), "account:Told")
    assert (odd.verdict, odd.cause) == (
        Verdict.UNKNOWN,
        "operation 0: a deposit takes an amount, not 'x'",
    )


def test_the_command_line_takes_it(account: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = account / "history.jsonl"
    dump_jsonl(merged(*PLENTY, balance(6, 7, 10)), path)
    assert main.main(["check", str(path), "--model", "account:Account"]) == 1
    assert "(account:Account, 3 ops," in capsys.readouterr().out


@pytest.mark.parametrize(
    ("name", "why"),
    [
        ("acount:Account", "No module named 'acount'; PYTHONPATH says where to look"),
        ("account:Acount", "has no attribute 'Acount'"),
        ("account:UNKNOWN", "is no model: it has no initial and no step"),
        ("registr", "unknown model 'registr': did you mean 'register'"),
        ("mutex:3", "model 'mutex' takes no argument"),
        ("semaphore:x", "model 'semaphore' does not take 'x': expected a number of permits"),
        ("semaphore:-1", "expected a number of permits from 1, got -1"),
        ("reentrant-mutex:often", "expected how often it may be held, from 1, got 'often'"),
    ],
)
def test_a_model_that_cannot_be_had_is_said_to_be_so(account: Path, name: str, why: str) -> None:
    with pytest.raises(UserError, match=why):
        check(merged(), name)


@pytest.mark.parametrize(
    ("step", "why"),
    [
        ("[*state, f]", "unhashable type: 'list': a state must be hashable, such as a tuple"),
        ("value['amount']", "the model broke: TypeError: 'int' object is not subscriptable"),
    ],
)
def test_a_model_that_breaks_is_unknown_and_says_where(
    account: Path, capsys: pytest.CaptureFixture[str], step: str, why: str
) -> None:
    sys.modules.pop("broken", None)
    lines = ["class Broken:", "    def initial(self):", "        return ()"]
    lines += ["    def step(self, state, f, value, result):", f"        return {step}", ""]
    (account / "broken.py").write_text("\n".join(lines))
    path = account / "history.jsonl"
    dump_jsonl(merged(*PLENTY), path)
    assert main.main(["check", str(path), "--model", "broken:Broken"]) == 2
    out = capsys.readouterr().out
    assert why in out.replace("'list')", "'list'")  # Python 3.14 puts its reason in brackets
    assert ("broken.py:5)" in out) == ("amount" in step)


@pytest.mark.parametrize(
    ("first", "after", "verdict"),
    [
        (0, (True, 1), Verdict.UNKNOWN),
        (0, (False, 0), Verdict.UNKNOWN),
        ((None, 0), (True, (1, 1)), Verdict.UNKNOWN),
        ((None, 0), (True, 1), Verdict.VALID),
        ((True, 0), (False, 1), Verdict.VALID),
        (0, (1, 1), Verdict.VALID),
    ],
)
def test_a_step_that_returns_whether_it_is_legal_and_a_state_is_told_so(
    first: Any, after: Any, verdict: str
) -> None:
    """Its every operation would be legal otherwise. States may be such pairs all the same."""

    class Pairs:
        def initial(self) -> Any:
            return first

        def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
            return after

    found = check(merged(*PLENTY), Pairs())
    assert found.verdict == verdict
    assert ("should return the state alone" in str(found.cause)) == (verdict == Verdict.UNKNOWN)


class Bank:
    """Accounts, of which it does not say what only reads them."""

    def initial(self) -> Any:
        return (10,) * 4

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        if f == "read":
            return state if result in (UNKNOWN_RESULT, state) else None
        source, to, amount = value
        after = list(state)
        after[source] -= amount
        after[to] += amount
        return tuple(after) if after[source] >= 0 else None


@pytest.mark.parametrize("seed", range(4))
def test_one_wrong_read_is_told_by_few_operations(seed: int) -> None:
    """Though the object can be in thousands of states."""
    rng = random.Random(seed)
    state, rows = Bank().initial(), []
    for i in range(200):
        process, begun = i % 5, 10 * i
        span = begun, begun + rng.randint(5, 45), process
        after = Bank().step(state, "transfer", value := [*rng.sample(range(4), 2), 1], None)
        if after is not None and i % 2:
            state = after
            rows.append(ok(*span, "transfer", value))
        else:
            wrong = (state[0] + 1, state[1] - 1, *state[2:])
            rows.append(ok(*span, "read", list(wrong if i == 150 else state)))
    (anomaly,) = check(merged(*rows), Bank).anomalies
    assert anomaly.verified and len(anomaly.core) <= 12


def test_every_model_is_in_the_document_and_the_help() -> None:
    cells = re.findall(r"^\| (`[^|]+`) \|", (DOCS / "reference/models.md").read_text(), re.M)
    rows = {name for cell in cells for name in re.findall("`(.+?)`", cell)}
    assert rows == {*MODELS, *workloads(), "list-append"}
    model = get_type_hints(main.check, include_extras=True)["model"]
    assert set(re.findall(r"[a-z-]+", model.__metadata__[0].help)) >= set(MODELS)


def test_a_model_that_does_not_know_unseen_answers_is_still_explained() -> None:
    class Doubled:
        def initial(self) -> int:
            return 1

        def step(self, state: int, f: str, value: Any, result: Any) -> int | None:
            return 2 * state if result + 0 == 2 * state else None

    history = merged(ok(0, 5, 0, "double", 2), ok(1, 9, 1, "double", 3), ok(2, 20, 2, "double", 4))
    result = check(history, Doubled())
    assert result.verdict == Verdict.INVALID and result.anomalies


def test_model_may_have_members_with_names_close_to_the_interface() -> None:
    model = type("WithHelpers", (Bank,), {"kinds": ("deposit",), "land": 1})
    assert check([], model).verdict == Verdict.VALID


@pytest.mark.parametrize("thing", [None, 3, type("Half", (Model,), {"initial": lambda _: 0})])
def test_what_is_no_model_is_said_to_be_none(thing: object) -> None:
    with pytest.raises(UserError, match="a model has `initial"):
        check([], thing)


def test_the_base_class_has_no_step_to_inherit() -> None:
    with pytest.raises(UserError, match="it has no initial and no step"):
        check([], "weaklink:Model")


def test_a_plain_model_may_take_its_members_from_another() -> None:
    class Borrowing:
        def __getattr__(self, name: str) -> Any:
            return getattr(MODELS["cas-register"](1), name)

    cas = invoke("cas", [1, 2], process=0)
    assert check([cas, fail(cas, "precondition-failed")], Borrowing()).verdict == Verdict.INVALID


class Five:
    """A plain model that always holds 5."""

    fs = frozenset({"read"})

    def initial(self) -> int:
        return 5

    def step(self, state: int, f: str, value: Any, result: Any) -> int | None:
        return state if result in (UNKNOWN_RESULT, state) else None


@pytest.mark.parametrize("bases", [(Five,), (Five, Model)])
@pytest.mark.parametrize(
    "members",
    [{"of": lambda *_: Five()}, {"keyed": True, "single": Five()}, {"amounts": ["add"]}],
)
def test_members_may_be_plain(bases: tuple[type, ...], members: dict[str, Any]) -> None:
    read = invoke("read", process=0, key="k")
    for seen, verdict in ((5, Verdict.VALID), (6, Verdict.INVALID)):
        history = [read, answer(read, seen)]
        assert check(history, type("Own", bases, members)).verdict == verdict


def test_a_member_of_a_plain_model_that_is_none_is_not_there() -> None:
    model = type("Own", (Five,), dict.fromkeys(("of", "kind", "lands", "unfit", "show")))
    assert check(merged(ok(0, 5, 0, "read", 6)), model).verdict == Verdict.INVALID
