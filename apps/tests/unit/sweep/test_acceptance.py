"""What accepted differences cover, and how their file is read and updated."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from apps.tests.support.sweep_findings import (
    REQUEST,
    accept_results,
    make_report,
    make_result,
    missing,
)
from weaklink.apps.sweep.accept import FindingSelection, update_accepted_file
from weaklink.apps.sweep.acceptance import AcceptedFindings, SweepScope, load_accepted_findings
from weaklink.apps.sweep.effects.records import ChangeKind, DeviationKind, TableKey
from weaklink.apps.sweep.result import CaseResult, SweepState
from weaklink.harness.base.errors import PlanError, UserError
from weaklink.harness.plan.lookup import list_plans_in
from weaklink.harness.results.run_directory import write_json
from weaklink.harness.search.accepted_file import save_accepted

AUDIT = missing("audit")
KNOWN = make_result(AUDIT, missing("feed", 2), code="property-empty")


@pytest.mark.parametrize(
    ("result", "is_accepted"),
    [
        (KNOWN, True),
        (make_result(missing("feed")), True),
        (make_result(missing("feed", 3)), False),
        (make_result(AUDIT, missing("orders")), False),
        (make_result(replace(AUDIT, column="user")), False),
        (make_result(replace(AUDIT, kind=DeviationKind.SURPLUS)), False),
        (make_result(replace(AUDIT, key=TableKey("other", "audit", ChangeKind.INSERT))), False),
        (make_result(replace(AUDIT, key=TableKey("db", "audit", ChangeKind.DELETE))), False),
        (make_result(AUDIT, outcome="stuck"), False),
        (make_result(AUDIT, request="POST /refunds"), False),
        (make_result(AUDIT, code="property-not-empty"), False),
        (make_result(), False),
    ],
)
def test_entry_covers_nothing_worse(result: CaseResult, is_accepted: bool) -> None:
    report = make_report(KNOWN, result, accepted=accept_results(KNOWN))
    new = [finding.cases for finding in report.findings if finding.accepted_reason is None]
    assert new == ([] if is_accepted else [(report.cases[1].description,)])

    report = make_report(KNOWN, result, accepted=accept_results(KNOWN, result))
    assert all(finding.accepted_reason for finding in report.findings)


@pytest.mark.parametrize(
    ("written", "found", "is_covered"),
    [
        ('to="user-4f2a@example.com"', 'to="user-91bc@example.com"', True),
        ('to="user-4f2a@example.com"', 'to="staff@example.com"', False),
        ("kind=1", "kind=2", False),
    ],
)
def test_entry_covers_the_generated_names_of_another_recording(
    written: str, found: str, is_covered: bool
) -> None:
    accepted = accept_results(make_result(replace(AUDIT, values=(written,))))
    (difference,) = make_result(replace(AUDIT, values=(found,))).differences
    assert accepted.covers(difference) == is_covered


def test_entry_is_obsolete_only_if_the_sweep_would_have_found_it() -> None:
    accepted = accept_results(KNOWN, depth=2)
    scope = SweepScope({REQUEST.label}, checks={"paid"}, depth=2)
    assert accepted.find_obsolete([], scope) == accepted
    assert not accepted.find_obsolete([], replace(scope, complete=())).entries
    assert not accepted.find_obsolete([], replace(scope, depth=1)).entries
    assert not accepted.find_obsolete([], replace(scope, checks=())).failures
    worse = make_report(make_result(missing("feed", 3))).findings
    assert not accepted.find_obsolete(worse, scope).differences


def test_default_sweep_makes_only_its_own_entries_obsolete() -> None:
    scope = SweepScope({REQUEST.label}, checks={"paid"}, is_thorough=False)
    assert not accept_results(KNOWN).find_obsolete([], scope).entries
    empty = AcceptedFindings()
    entries = empty.draft_entries(make_report(KNOWN).findings, "harmless", is_thorough=False)
    assert empty.with_entries(entries).find_obsolete([], scope).entries == entries


@pytest.mark.parametrize(
    ("written", "recorded", "is_covered"),
    [
        ("PUT /users/ann", ["PUT /users/*"], True),
        ("PUT /users/*", ["PUT /users/ann"], True),
        ("PUT /users/*", ["PUT /users/all", "PUT /users/*"], False),
        ("PUT /users/ann", ["PUT /users/bob"], False),
    ],
)
def test_entry_follows_a_label_whose_mask_has_changed(
    written: str, recorded: list[str], is_covered: bool
) -> None:
    accepted = accept_results(make_result(AUDIT, request=written)).match_labels(recorded)
    assert accepted.covers(make_result(AUDIT, request=recorded[0]).differences[0]) == is_covered


def test_file_survives_a_round_trip_and_is_not_a_plan(tmp_path: Path) -> None:
    path = tmp_path / "shop.accepted.yaml"
    odd = make_result(missing("POST /a/{id}"), missing("010"))
    accepted = replace(
        accept_results(KNOWN, odd, reason="${HOME}: $${x} # ü\nno"), ignore=("*.at",)
    )
    for contents in (accepted, AcceptedFindings()):
        save_accepted(path, contents)
        assert load_accepted_findings(path) == contents
    for text in ("# nothing\n", "differences:\n"):
        path.write_text(text)
        assert load_accepted_findings(path) == AcceptedFindings()
    assert not list_plans_in(tmp_path)


def test_each_error_has_its_line(tmp_path: Path) -> None:
    path = tmp_path / "shop.accepted.yaml"
    path.write_text("""differences:
        - {request: a, outcome: lost}
        - {request: a, outcome: lots, reason: b}
        - {request: a, outcome: lost, reason: " "}
    """)
    with pytest.raises(PlanError) as caught:
        load_accepted_findings(path)
    assert [issue.location.line for issue in caught.value.issues] == [2, 3, 4]


def test_update_reads_the_shards_of_the_last_sweep_and_keeps_reasons(tmp_path: Path) -> None:
    plan = tmp_path / "shop.yaml"
    path = tmp_path / "shop.accepted.yaml"
    plan.touch()
    with pytest.raises(UserError, match="no sweep"):
        update_accepted_file(str(plan), tmp_path, "new", FindingSelection())
    save_accepted(path, accept_results(make_result(AUDIT), reason="old"))
    shards = {
        "": make_result(missing("stale")),
        "1/3": make_result(AUDIT, missing("feed")),
        "2/3": make_result(missing("mail")),
        "3/3": make_result(AUDIT, request="POST /orders/*/pay"),
    }
    for index, (shard, result) in enumerate(shards.items()):
        file = tmp_path / f"sweeps/{index}/sweep.json"
        findings = make_report(result).findings
        file.parent.mkdir(parents=True)
        write_json(file, SweepState("", {}, 1, findings=findings, source=str(plan), shard=shard))
        os.utime(file, (index, index))

    with pytest.raises(UserError, match="--reason"):
        update_accepted_file(str(plan), tmp_path, " ", FindingSelection())
    update = update_accepted_file(str(plan), tmp_path, "new", FindingSelection([REQUEST.label]))
    tables = {
        entry.reason: [deviation.table for deviation in entry.deviations]
        for entry in load_accepted_findings(path).differences
    }
    assert tables == {"old": ["audit"], "new": ["feed", "mail"]}
    assert update.remaining == ["POST /orders/*/pay: lost"]
