"""Compare the verdict on harm with a model application that knows which rows are its work.

The oracle compares whole states for equality. It uses no reference, deviation or outcome.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import NamedTuple

from apps.tests.support.generators.effect_applications import Row, Rows, compare_snapshots
from apps.tests.support.generators.effect_cases import REQUEST
from tests.support.seeds import Seeds
from weaklink.apps.sweep.effects.outcomes import classify_case
from weaklink.apps.sweep.effects.profiles import learn_profile
from weaklink.apps.sweep.effects.records import CURRENT_TIME, ColumnValue
from weaklink.apps.sweep.session_spec import CaseRecord, ClientReply, RequestObservation

SUCCESS = 302
REFUSAL = 200  # The form is shown again.
VALUES: list[ColumnValue] = [None, "", "paid", "<p>Paid</p>", CURRENT_TIME, True, 20, 9.5]


class Statement(NamedTuple):
    """A write to the row `name`. The verb is insert, put, set, increment or delete."""

    verb: str
    table: str
    name: str
    value: ColumnValue = None


def execute(before: Rows, statements: Sequence[Statement]) -> Rows:
    rows = dict(before)
    for verb, table, name, value in statements:
        key = table, name
        while verb == "insert" and key in rows:
            key = table, f"another {key[1]}"
        if verb in ("insert", "put"):
            rows[key] = {"name": name, "value": value, "total": 0}
        elif verb == "delete":
            rows.pop(key, None)
        elif key in rows:
            total = rows[key]["total"]
            assert isinstance(total, int)
            update: Row = {"value": value} if verb == "set" else {"total": total + 1}
            rows[key] = rows[key] | update
    return rows


class ModelForm:
    """A form with a single-use token. Its tokens and its log may share tables with its work."""

    def __init__(self, rng: Random) -> None:
        first, last = rng.sample(VALUES, 2)
        tasks = [
            [
                Statement("insert", "orders", "order", first),
                Statement("set", "orders", "order", last),
                Statement("increment", "orders", "order"),
            ],
            [Statement("increment", "stock", "item")],
            [Statement("delete", "carts", "cart")],
            [Statement("delete", "tags", "tag"), Statement("put", "tags", "tag")],
            [Statement("insert", "POST /charges", "charge", 25)],
        ]
        self.work = [statement for task in rng.sample(tasks, 3) for statement in task]

        tokens = rng.choice(["tokens", "orders", "stock", "carts"])
        visit = Statement("insert", rng.choice(["log", "orders", "stock"]), "visit")
        self._preamble = [visit, Statement("delete", tokens, "token")]
        self._refusal = [visit, Statement("insert", tokens, "new token")]
        existing = [("stock", "item"), ("carts", "cart"), ("tags", "tag"), (tokens, "token")]
        self._initial = execute({}, [Statement("insert", *key) for key in existing])

    def record(self, statements: Sequence[Statement], status: int) -> CaseRecord:
        """Observe an attempt that spends the token, and its refused repetition."""
        attempt = [*self._preamble, *statements]
        retry = self._observe(attempt + self._refusal, REFUSAL)
        return CaseRecord("", self._observe(attempt, status), retry=retry)

    def _observe(self, statements: Sequence[Statement], status: int) -> RequestObservation:
        effects = compare_snapshots(self._initial, execute(self._initial, statements))
        return RequestObservation(REQUEST, ClientReply(status), effects)

    def is_harmed(self, done: Sequence[Statement], status: int) -> bool:
        """Return whether the work that was `done` is neither all of it, nor none after an error."""
        allowed = [execute(self._initial, self.work)]
        if status != SUCCESS:
            allowed.append(self._initial)
        return execute(self._initial, done) not in allowed


def list_faulty_executions(work: list[Statement]) -> list[list[Statement]]:
    """Return the work itself, and the results of stopping at, skipping or repeating each write."""
    executions = [work]
    for index in range(len(work)):
        executions.append(work[:index])
        executions.append(work[:index] + work[index + 1 :])
        executions.append(work[: index + 1] + work[index:])
    return executions


def test_harm_is_reported_exactly_if_the_model_is_harmed(seeds: Seeds) -> None:
    reports = [Statement("insert", "errors", "error"), Statement("insert", "POST /alerts", "alert")]
    verdicts = set[str]()
    for seed in seeds(10):
        rng = Random(seed)
        form = ModelForm(rng)
        profile = learn_profile([form.record(form.work, SUCCESS)])
        for done in list_faulty_executions(form.work):
            status = rng.choice([SUCCESS, 0, 400, 500])
            reported = rng.sample(reports, rng.randint(0, 1))
            differences = classify_case(profile, form.record(done + reported, status))

            has_harm = any(difference.is_harmful for difference in differences)
            assert has_harm == form.is_harmed(done, status), (form.work, done, status)
            assert differences or not reported
            if differences:
                verdicts.add("harm" if has_harm else "review")
    assert verdicts == {"harm", "review"}
