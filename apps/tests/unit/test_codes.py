"""The codes of applications are used and documented, and the harness knows what they mean."""

from __future__ import annotations

import re
from enum import StrEnum

import msgspec
import pytest

from tests.support.code_usage import list_reported_codes
from tests.support.paths import ROOT, list_source_files
from weaklink.apps.codes import AppErrorCode, AppFindingCode, AppGapCode, AppNoteCode
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.run_notes import NoteCode, RunNote, find_nondeterminism_codes
from weaklink.harness.cli.commands.check import parse_gap_codes
from weaklink.harness.plan.parser import PlanDraft
from weaklink.harness.results.attribution import attribute_error

PAGE = (ROOT / "apps/docs/reference/codes.md").read_text()
ENUMS = (AppFindingCode, AppGapCode, AppErrorCode, AppNoteCode)


def test_every_code_is_reported() -> None:
    reported: set[str] = set()
    for path in list_source_files():
        if path.is_relative_to(ROOT / "apps"):
            reported |= list_reported_codes(path.read_text())
    assert {f"{enum.__name__}.{code.name}" for enum in ENUMS for code in enum} - reported == set()


def test_no_code_is_also_a_code_of_the_harness() -> None:
    own = {code for enum in ENUMS for code in enum}
    assert own & {*FindingCode, *GapCode, *ErrorCode, *NoteCode} == set()


@pytest.mark.parametrize(
    ("title", "codes"),
    [("Gaps", AppGapCode), ("Error codes", AppErrorCode), ("Note codes", AppNoteCode)],
)
def test_reference_lists_each_other_code(title: str, codes: type[StrEnum]) -> None:
    section = PAGE.partition(f"\n## {title}\n")[2].partition("\n## ")[0]
    assert re.findall(r"^\| `([a-z-]+)` \| \S", section, re.MULTILINE) == list(codes)


def test_plan_and_command_line_can_accept_a_gap() -> None:
    keys = {"system": "toy", "workload": "register", "accept_gaps": "cases-not-run"}
    assert PlanDraft(keys, ()).parse().require_valid().accept_gaps == (AppGapCode.CASES_NOT_RUN,)
    assert parse_gap_codes(["cases-not-run"]) == (AppGapCode.CASES_NOT_RUN,)


def test_saved_note_explains_why_a_replay_differs() -> None:
    notes = [RunNote(AppNoteCode.NATIVE_THREADS, ""), RunNote(AppNoteCode.SCHEDULE_DELAY, "")]
    saved = msgspec.json.decode(msgspec.json.encode(notes), type=list[RunNote])
    assert find_nondeterminism_codes(saved) == ("native-threads",)


def test_bug_in_a_workload_is_attributed_to_the_plan() -> None:
    attribution = attribute_error(ErrorInfo("workload-code-error", "KeyError"))
    assert attribution.component == "plan"
    assert "Python code" in attribution.reason
