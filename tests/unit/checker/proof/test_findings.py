"""The built-in checkers report findings with documented codes."""

from __future__ import annotations

import ast
import pickle
import re

import msgspec
import pytest

from tests.support.paths import ROOT, list_source_files
from weaklink.checker.proof.codes import FindingCode, find_rule
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap, GapCode

SOURCES = {path.relative_to(ROOT): path.read_text() for path in list_source_files()}
HAVE_REMEDY = {code.name for code in FindingCode if code.rule.remedy}


def results_without_findings(source: str) -> list[int]:
    """Return the lines that create a possibly non-valid CheckResult without findings."""
    return [
        node.lineno
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "CheckResult"
        if [ast.unparse(argument) for argument in node.args[:1]] != ["Verdict.VALID"]
        if not any(keyword.arg == "findings" for keyword in node.keywords)
    ]


def test_built_in_results_that_are_not_valid_have_findings() -> None:
    sample = 'CheckResult(Verdict.UNKNOWN, "why")\nCheckResult(verdict)'
    assert results_without_findings(sample) == [1, 2]
    offenders = {
        path: lines
        for path, source in SOURCES.items()
        if re.search(r"\bCheckResult\(", source) and (lines := results_without_findings(source))
    }
    assert offenders == {}


def find_unknowns_without_remedy(source: str) -> list[int]:
    """Return the lines of findings without a remedy, in functions that report no violation."""
    return [
        call.lineno
        for function in ast.walk(ast.parse(source))
        if isinstance(function, ast.FunctionDef)
        for call in ast.walk(function)
        if isinstance(call, ast.Call) and getattr(call.func, "attr", "") == "finding"
        if (code := re.fullmatch(r"\w*FindingCode\.(\w+)\.finding", ast.unparse(call.func)))
        if code[1] not in HAVE_REMEDY | {"CUSTOM"}
        if not any(keyword.arg == "remedy" for keyword in call.keywords)
        if not re.search(r"\.invalid\(|INVALID|Violation\(|LogExcerpt\(", ast.unparse(function))
    ]


def test_findings_of_unknown_verdicts_have_remedies() -> None:
    sample = "def f(): return CheckResult.unknown(FindingCode.LONG_FORK.finding('why'))"
    assert find_unknowns_without_remedy(sample) == [1]
    offenders = {
        str(path): lines
        for path, source in SOURCES.items()
        if ".finding(" in source and (lines := find_unknowns_without_remedy(source))
    }
    assert offenders == {}


def test_reference_lists_each_gap() -> None:
    page = (ROOT / "docs/generated/codes.md").read_text()
    section = page.partition("\n## Gaps\n")[2].partition("\n## ")[0]
    assert sorted(re.findall(r"^\| `([a-z-]+)` \| \S", section, re.MULTILINE)) == sorted(GapCode)


def test_finding_separates_identifying_fields_from_details() -> None:
    finding = FindingCode.TRANSACTION_ANOMALY.finding("text", anomaly="G1a", pattern=None, index=0)
    assert (finding.identity, finding.details) == ({"anomaly": "G1a"}, {"index": 0})


def test_code_is_a_string_that_leads_to_its_rule() -> None:
    code = FindingCode("element-lost")
    assert code is FindingCode.ELEMENT_LOST and msgspec.json.encode(code) == b'"element-lost"'
    assert pickle.loads(pickle.dumps(code)) is code
    assert find_rule("element-lost") is code.rule
    assert find_rule("my-code") is None


def test_no_two_rules_have_the_same_code() -> None:
    assert len(FindingCode.__members__) == len(FindingCode)  # The second would be an alias.


def test_reworded_rule_keeps_its_other_words_and_its_findings() -> None:
    rule = FindingCode.TWO_LOCK_HOLDERS.rule
    reworded = rule.reword(headline="n1 and n2 held the lock")
    assert (reworded.label, reworded.headline) == (rule.label, "n1 and n2 held the lock")
    assert reworded.finding("text", key=1) == rule.finding("text", key=1)


def test_identifying_fields_must_be_scalars() -> None:
    with pytest.raises(TypeError, match="nodes"):
        Finding("silent", "text", {"nodes": ["n1"]})  # type: ignore[dict-item]


def test_saved_gap_may_have_the_code_of_an_absent_package_but_no_other_text() -> None:
    fields = {"message": "", "remedy": ""}
    assert msgspec.convert({"code": "other-gap", **fields}, Gap).code == "other-gap"
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({"code": "<script>", **fields}, Gap)
