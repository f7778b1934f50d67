"""A broken invariant is said first, in the terminal, on the page and in the list of runs."""

from __future__ import annotations

from pathlib import Path

import msgspec

from weaklink.harness.base.exit_codes import EXIT_WRONG
from weaklink.harness.cli.summary import reasons, verdicts
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.report.html.run_page import heading, summary, verdicts as rows
from weaklink.harness.store.campaign_stats import kept
from weaklink.harness.store.run_result import Judged

BROKEN = "n2 is broken; the run was stopped there, at 6.278 s"
NOT_HEALED = "packet was never healed"
RESULTS = {
    "linearizable": Judged(Verdict.VALID, Verdict.VALID),
    "faults-applied": Judged(Verdict.UNKNOWN, Verdict.VALID, NOT_HEALED),
    "invariants": Judged(Verdict.INVALID, Verdict.VALID, BROKEN),
}


def test_terminal_begins_with_it_and_says_the_rest_until_then() -> None:
    said = verdicts("craq", RESULTS, EXIT_WRONG)
    assert said == "craq: an invariant is broken, NOT as the plan expects; linearizable until then"
    assert reasons(RESULTS) == [
        f"invariants: {BROKEN}",
        f"faults-applied: the run was stopped early: {NOT_HEALED}",
    ]


def test_page_begins_with_it_and_takes_what_was_still_to_come_for_no_fault_of_its_own() -> None:
    table = rows(RESULTS)
    said, tone = summary(RESULTS)
    assert heading(RESULTS) == f"An invariant is broken: {BROKEN.partition(';')[0]}"
    assert said == "An invariant is broken; linearizable until then"
    assert tone == "bad"
    assert [row.name for row in table] == ["invariants", "linearizable", "faults-applied"]
    assert table[2].cause == f"the run was stopped early: {NOT_HEALED}"


def test_page_says_it_too_where_the_plan_expects_it() -> None:
    expected = {**RESULTS, "invariants": Judged(Verdict.INVALID, Verdict.INVALID, BROKEN)}
    assert summary(expected)[0].startswith("An invariant is broken, as the plan expects")
    alone = {"invariants": expected["invariants"]}
    assert heading(alone).startswith("As expected: an invariant is broken: ")


def test_list_of_runs_has_it_for_the_reason(tmp_path: Path) -> None:
    folder = tmp_path / "a-plan" / "20260101T100000.000+0000"
    folder.mkdir(parents=True)
    said = {"plan": "a-plan", "exit": 1, "results": msgspec.to_builtins(RESULTS)}
    (folder / "results.json").write_bytes(msgspec.json.encode(said))
    (run,) = kept(tmp_path)
    assert BROKEN.partition(";")[0] in run.headline


def test_faults_that_did_not_happen_are_said_as_before_where_nothing_was_stopped() -> None:
    whole = {**RESULTS, "invariants": Judged(Verdict.VALID, Verdict.VALID)}
    assert verdicts("craq", whole, 2) == "craq: linearizable, as expected; faults-applied unknown"
    assert reasons(whole) == [f"faults-applied: {NOT_HEALED}"]
    assert heading(whole) == f'No verdict from the check "faults-applied": {NOT_HEALED}'


def test_terminal_quotes_a_promise_that_is_broken() -> None:
    said = verdicts(
        "api",
        {"each order is charged": Judged(Verdict.INVALID, Verdict.VALID, is_property=True)},
        EXIT_WRONG,
    )
    assert said == 'api: "each order is charged" is broken, NOT as the plan expects'
