"""The model interface, and its documentation in the reference and the how-to guide."""

from __future__ import annotations

import random
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.histories import build_history, ok_op, pending_op
from tests.support.manual import read_section
from tests.support.paths import ROOT
from weaklink import MODELS, UNKNOWN as UNKNOWN_RESULT, Model, check
from weaklink.checker.interface import Verdict
from weaklink.checker.lookup import jepsen_workload_names
from weaklink.harness.base.errors import UserError
from weaklink.harness.cli import main
from weaklink.harness.cli.definitions import inspecting
from weaklink.harness.history.history import dump_jsonl
from weaklink.harness.history.op import fail, invoke, ok as answer

DOCS_DIR = ROOT / "docs"


@pytest.fixture
def account_module_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Write the guide's example to an importable `account.py`, and yield its directory."""
    parts = re.findall(
        r"<!-- example: account.py -->\n```python\n(.*?)```",
        (DOCS_DIR / "models.md").read_text(),
        re.S,
    )
    assert len(parts) == 2
    (tmp_path / "account.py").write_text("\n".join(parts))
    monkeypatch.syspath_prepend(tmp_path)
    yield tmp_path
    sys.modules.pop("account", None)


def failed_withdrawal(start: float, end: float, value: int, error: str) -> list[Any]:
    invocation = (start, 9, "invoke", "withdraw", value)
    return [invocation, (end, 9, "fail", "withdraw", value, {"error": error})]


def balance(start: float, end: float, seen: int) -> list[Any]:
    return [(start, 8, "invoke", "balance", None), (end, 8, "ok", "balance", seen)]


DEPOSIT_AND_WITHDRAW = [ok_op(0, 1, 0, "deposit", 10), ok_op(2, 5, 1, "withdraw", 7)]


@pytest.mark.parametrize("name", ["account:Account", "account:StrictAccount"])
def test_example_model_checks_an_account(account_module_dir: Path, name: str) -> None:
    assert (
        check(build_history(*DEPOSIT_AND_WITHDRAW, balance(3, 4, 10)), name).verdict
        == Verdict.VALID
    )
    assert (
        check(build_history(*DEPOSIT_AND_WITHDRAW, balance(3, 4, 3)), name).verdict == Verdict.VALID
    )
    assert (
        check(build_history(*DEPOSIT_AND_WITHDRAW, balance(6, 7, 10)), name).verdict
        == Verdict.INVALID
    )
    assert (
        check(build_history(*DEPOSIT_AND_WITHDRAW, ok_op(6, 7, 2, "withdraw", 4)), name).verdict
        == Verdict.INVALID
    )
    assert (
        check(
            build_history(*DEPOSIT_AND_WITHDRAW, pending_op(6, 2, "deposit", 1), balance(8, 9, 4)),
            name,
        ).verdict
        == Verdict.VALID
    )
    assert (
        check(
            build_history(*DEPOSIT_AND_WITHDRAW, pending_op(6, 2, "deposit", 1), balance(8, 9, 5)),
            name,
        ).verdict
        == Verdict.INVALID
    )


def test_optional_members_of_example_model_are_used(account_module_dir: Path) -> None:
    wrong = build_history(*DEPOSIT_AND_WITHDRAW, failed_withdrawal(6, 7, 2, "overdraft"))
    assert check(wrong, "account:Account").verdict == Verdict.VALID
    assert check(wrong, "account:StrictAccount").verdict == Verdict.INVALID
    assert (
        check(
            build_history(*DEPOSIT_AND_WITHDRAW, failed_withdrawal(6, 7, 2, "busy")),
            "account:StrictAccount",
        ).verdict
        == Verdict.VALID
    )
    malformed = check(build_history(ok_op(0, 1, 0, "deposit", "x")), "account:StrictAccount")
    assert (malformed.verdict, malformed.message) == (
        Verdict.UNKNOWN,
        "line 1: a deposit takes an amount, not 'x'",
    )


def test_cli_accepts_custom_model(
    account_module_dir: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = account_module_dir / "history.jsonl"
    dump_jsonl(build_history(*DEPOSIT_AND_WITHDRAW, balance(6, 7, 10)), path)
    assert main.main(["check", str(path), "--model", "account:Account"]) == 1
    assert "(account:Account, 3 operations," in capsys.readouterr().out


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("acount:Account", "No module named 'acount'; add its directory to PYTHONPATH"),
        ("account:Acount", "has no attribute 'Acount'"),
        ("account:UNKNOWN", "is not a model: it does not define initial or step"),
        ("registr", "unknown model 'registr': did you mean 'register'"),
        ("mutex:3", "model 'mutex' takes no argument"),
        ("semaphore:x", "model 'semaphore' does not accept 'x': the number of permits"),
        ("semaphore:-1", "the number of permits must be a positive integer, got -1"),
        ("reentrant-mutex:often", "the maximum hold count must be a positive integer, got 'often'"),
    ],
)
def test_unloadable_model_is_reported(account_module_dir: Path, name: str, message: str) -> None:
    with pytest.raises(UserError, match=message):
        check(build_history(), name)


@pytest.mark.parametrize(
    ("step", "message"),
    [
        ("[*state, f]", "unhashable type: 'list': a state must be hashable, such as a tuple"),
        (
            "value['amount']",
            "the model raised an exception: TypeError: 'int' object is not subscriptable",
        ),
    ],
)
def test_model_that_raises_is_unknown_with_source_location(
    account_module_dir: Path, capsys: pytest.CaptureFixture[str], step: str, message: str
) -> None:
    sys.modules.pop("broken", None)
    lines = ["class Broken:", "    def initial(self):", "        return ()"]
    lines += ["    def step(self, state, f, value, result):", f"        return {step}", ""]
    (account_module_dir / "broken.py").write_text("\n".join(lines))
    path = account_module_dir / "history.jsonl"
    dump_jsonl(build_history(*DEPOSIT_AND_WITHDRAW), path)
    assert main.main(["check", str(path), "--model", "broken:Broken"]) == 2
    out = capsys.readouterr().out
    assert message in out.replace("'list')", "'list'")  # Python 3.14 parenthesizes the reason.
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
def test_step_that_returns_legal_and_state_pair_is_reported(
    first: Any, after: Any, verdict: str
) -> None:
    """Otherwise every operation would be legal. A state may still be a pair of this form."""

    class PairStateModel:
        def initial(self) -> Any:
            return first

        def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
            return after

    found = check(build_history(*DEPOSIT_AND_WITHDRAW), PairStateModel())
    assert found.verdict == verdict
    assert ("should return only the next state" in str(found.message)) == (
        verdict == Verdict.UNKNOWN
    )


class FourAccountBankModel:
    """Four accounts. The model does not declare which operations are read-only."""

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


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.slow
def test_one_wrong_read_has_a_small_counterexample(seed: int) -> None:
    """This holds although the model has thousands of states."""
    rng = random.Random(seed)
    state = FourAccountBankModel().initial()
    rows = []
    for i in range(200):
        process = i % 5
        start = 10 * i
        span = start, start + rng.randint(5, 45), process
        after = FourAccountBankModel().step(
            state, "transfer", value := [*rng.sample(range(4), 2), 1], None
        )
        if after is not None and i % 2:
            state = after
            rows.append(ok_op(*span, "transfer", value))
        else:
            wrong = (state[0] + 1, state[1] - 1, *state[2:])
            rows.append(ok_op(*span, "read", list(wrong if i == 150 else state)))
    (anomaly,) = check(build_history(*rows), FourAccountBankModel).anomalies
    assert anomaly.proof.verified and len(anomaly.proof.ops) <= 12


def test_every_model_is_in_the_document_and_the_help() -> None:
    tables = "".join(
        read_section("models.md", title) for title in ("Linearizability models", "Workloads")
    )
    cells = re.findall(r"^\| (`[^|]+`) \|", tables, re.M)
    rows = {name for cell in cells for name in re.findall("`(.+?)`", cell)}
    assert rows == {*MODELS, *jepsen_workload_names(), "list-append"}
    model = next(param for param in inspecting.check.params if param.name == "model")
    assert set(re.findall(r"[a-z-]+", model.help)) >= set(MODELS)


def test_model_without_unknown_result_support_is_still_explained() -> None:
    class DoublingModel:
        def initial(self) -> int:
            return 1

        def step(self, state: int, f: str, value: Any, result: Any) -> int | None:
            return 2 * state if result + 0 == 2 * state else None

    history = build_history(
        ok_op(0, 5, 0, "double", 2), ok_op(1, 9, 1, "double", 3), ok_op(2, 20, 2, "double", 4)
    )
    result = check(history, DoublingModel())
    assert result.verdict == Verdict.INVALID and result.anomalies


def test_model_may_have_members_with_names_close_to_the_interface() -> None:
    model = type(
        "WithHelpers", (FourAccountBankModel,), {"kinds": ("deposit",), "resulting_states": 1}
    )
    assert check([], model).verdict == Verdict.VALID


@pytest.mark.parametrize("candidate", [None, 3, type("Half", (Model,), {"initial": lambda _: 0})])
def test_non_model_is_rejected(candidate: object) -> None:
    with pytest.raises(UserError, match="a model must define `initial"):
        check([], candidate)


def test_the_base_class_has_no_step_to_inherit() -> None:
    with pytest.raises(UserError, match="it does not define initial or step"):
        check([], "weaklink:Model")


def test_plain_model_may_delegate_its_members() -> None:
    class DelegatingModel:
        def __getattr__(self, name: str) -> Any:
            return getattr(MODELS["cas-register"](1), name)

    cas = invoke("cas", [1, 2], process=0)
    assert (
        check([cas, fail(cas, "precondition-failed")], DelegatingModel()).verdict == Verdict.INVALID
    )


class ConstantFiveModel:
    """A plain model that always holds 5."""

    operations = frozenset({"read"})

    def initial(self) -> int:
        return 5

    def step(self, state: int, f: str, value: Any, result: Any) -> int | None:
        return state if result in (UNKNOWN_RESULT, state) else None


@pytest.mark.parametrize("bases", [(ConstantFiveModel,), (ConstantFiveModel, Model)])
@pytest.mark.parametrize(
    "members",
    [
        {"specialize": lambda *_: ConstantFiveModel()},
        {"multi_key": True, "single_key_model": ConstantFiveModel()},
        {"increment_ops": ["add"]},
    ],
)
def test_optional_members_may_be_plain_values(
    bases: tuple[type, ...], members: dict[str, Any]
) -> None:
    read = invoke("read", process=0, key="k")
    for seen, verdict in ((5, Verdict.VALID), (6, Verdict.INVALID)):
        history = [read, answer(read, seen)]
        assert check(history, type("Own", bases, members)).verdict == verdict


def test_member_set_to_none_counts_as_absent() -> None:
    model = type(
        "Own",
        (ConstantFiveModel,),
        dict.fromkeys(("specialize", "kind", "resulting_state", "validate_op", "format_state")),
    )
    assert check(build_history(ok_op(0, 5, 0, "read", 6)), model).verdict == Verdict.INVALID
