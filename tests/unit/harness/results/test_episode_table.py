"""Rows of several visits merge to their worst cells, and findings to the distinct ones."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.symptoms import LOST_WRITES, STALE_READ, Promise, Symptom
from weaklink.harness.report.text.episode_table import describe_totals, format_table
from weaklink.harness.results.episode_table import (
    Disturbance,
    EpisodeCell,
    EpisodeFinding,
    EpisodeRow,
    EpisodeTable,
    merge_findings,
    merge_rows,
)
from weaklink.harness.results.logged_errors import LoggedError

OK = EpisodeCell(Verdict.VALID)
STALE = EpisodeCell(Verdict.INVALID, ("stale read",))


def make_finding(symptom: Symptom, disturbance: Disturbance) -> EpisodeFinding:
    return EpisodeFinding(symptom, Verdict.INVALID, (str(disturbance),), disturbance, "")


def test_row_has_the_worst_verdict_and_the_longest_time_of_its_visits() -> None:
    quick = EpisodeCell(Verdict.VALID, time_ns=1)
    slow = EpisodeCell(Verdict.VALID, time_ns=2)
    (row,) = merge_rows(
        [
            EpisodeRow("isolate", {Promise.ANSWERS: STALE, Promise.FAILOVER: quick}, ("n1",)),
            EpisodeRow("isolate", {Promise.ANSWERS: OK, Promise.FAILOVER: slow}, ("n2",)),
            EpisodeRow("isolate", {Promise.ANSWERS: OK}, ("n1",)),
        ]
    )
    assert row.cells == {Promise.ANSWERS: STALE, Promise.FAILOVER: slow}
    assert (row.verdict, row.visits) == (Verdict.INVALID, ("n1", "n2"))


def test_missed_effect_is_qualified_unless_every_visit_missed_it() -> None:
    both = EpisodeRow("tear", {}, missed_effects={"no tear": True, "no snapshot": True})
    one = EpisodeRow("tear", {}, missed_effects={"no snapshot": True})
    (row,) = merge_rows([both, one, both])
    assert row.list_remarks() == ["in some visits, no tear", "no snapshot"]


def test_violation_replaces_the_text_of_an_unknown_visit() -> None:
    unknown = EpisodeCell(Verdict.UNKNOWN, ("none",))
    assert unknown.merge(STALE) == STALE.merge(unknown) == STALE
    assert unknown.merge(OK) == unknown


def test_failed_row_does_not_say_what_it_missed() -> None:
    row = EpisodeRow("tear", {Promise.ANSWERS: OK}, remarks=("load",), missed_effects={"a": True})
    assert row.list_remarks() == ["load", "a"]
    assert replace(row, cells={Promise.ANSWERS: STALE}).list_remarks() == ["load"]


def test_row_whose_fault_was_not_applied_does_not_pass() -> None:
    assert EpisodeRow("crash", {Promise.ANSWERS: OK}, is_applied=False).verdict == Verdict.UNKNOWN


@pytest.mark.parametrize(
    ("symptom", "disturbances", "count"),
    [
        (STALE_READ, [Disturbance.WITHOUT_CRASH, Disturbance.CRASH], 1),
        (LOST_WRITES, [Disturbance.WITHOUT_CRASH, Disturbance.CRASH], 2),
        (LOST_WRITES, [Disturbance.CRASH, Disturbance.CRASH], 1),
        (LOST_WRITES, [Disturbance.NONE, Disturbance.WITHOUT_CRASH, Disturbance.CRASH], 1),
    ],
)
def test_only_losses_are_told_apart_by_their_faults(
    symptom: Symptom, disturbances: list[Disturbance], count: int
) -> None:
    findings = merge_findings(make_finding(symptom, each) for each in disturbances)
    assert len(findings) == count
    assert {name for each in findings for name in each.episodes} == set(disturbances)


def test_finding_keeps_only_the_errors_that_preceded_its_first_occurrence() -> None:
    first, later = (
        replace(
            make_finding(STALE_READ, Disturbance.CRASH),
            logged_errors=(LoggedError(headline, 1, ("n1",), 0, "n1/node.log:1"),),
        )
        for headline in ("KeyError", "OSError")
    )
    (merged,) = merge_findings([first, later])
    assert merged.logged_errors == first.logged_errors


def test_table_with_a_new_finding_beside_a_known_one_does_not_only_repeat() -> None:
    stale = make_finding(STALE_READ, Disturbance.CRASH)
    lost = make_finding(LOST_WRITES, Disturbance.CRASH)
    assert EpisodeTable(findings=(stale,)).only_repeats([stale])
    assert not EpisodeTable(findings=(stale, lost)).only_repeats([stale])
    assert not EpisodeTable().only_repeats([stale])


def test_text_says_which_episodes_did_not_run_and_keeps_a_name_as_text() -> None:
    row = EpisodeRow("iso\x1b[2Jlate", {Promise.ANSWERS: STALE})
    table = EpisodeTable((row,), unfinished=(row.name, "pause"))
    _, isolate, pause = format_table(table)
    assert "\x1b" not in isolate and isolate.endswith("(not all of its visits ran)")
    assert pause.split() == ["pause", "not", "run"]
    assert describe_totals(table) == "1 of 2 episodes"
