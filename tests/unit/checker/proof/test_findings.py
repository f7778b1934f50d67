"""The built-in checkers report findings with documented codes."""

from __future__ import annotations

import ast
import re

import msgspec
import pytest

from tests.support.paths import ROOT, list_source_files
from weaklink.checker.proof.findings import DEFAULT_REMEDIES, BaseFindingCode, Finding, FindingCode
from weaklink.checker.proof.gaps import Gap, GapCode

SOURCES = {path.relative_to(ROOT): path.read_text() for path in list_source_files()}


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


def check_findings_are_documented(codes: type[BaseFindingCode], page: str) -> None:
    section = page.partition("\n## Verdict codes\n")[2].partition("\n## ")[0]
    rows = re.findall(r"^\| `([a-z-]+)` \|([^|]*)\| \S", section, re.MULTILINE)
    documented = [(code, tuple(re.findall(r"`(\w+)`", fields))) for code, fields in rows]
    assert documented == [(code.value, code.identifying_fields) for code in codes]


def test_reference_lists_each_code_with_its_identifying_fields() -> None:
    check_findings_are_documented(FindingCode, (ROOT / "docs/reference/codes.md").read_text())


def find_unknowns_without_remedy(source: str) -> list[int]:
    """Return the lines of findings without a remedy, in functions that report no violation."""
    return [
        call.lineno
        for function in ast.walk(ast.parse(source))
        if isinstance(function, ast.FunctionDef)
        for call in ast.walk(function)
        if isinstance(call, ast.Call) and getattr(call.func, "attr", "") == "finding"
        if (code := re.fullmatch(r"\w*FindingCode\.(\w+)\.finding", ast.unparse(call.func)))
        if FindingCode.__members__.get(code[1]) not in {*DEFAULT_REMEDIES, FindingCode.CUSTOM}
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
    page = (ROOT / "docs/reference/codes.md").read_text()
    section = page.partition("\n## Gaps\n")[2].partition("\n## ")[0]
    assert sorted(re.findall(r"^\| `([a-z-]+)` \| \S", section, re.MULTILINE)) == sorted(GapCode)


def test_finding_separates_identifying_fields_from_details() -> None:
    finding = FindingCode.TRANSACTION_ANOMALY.finding("text", anomaly="G1a", pattern=None, index=0)
    assert (finding.identity, finding.details) == ({"anomaly": "G1a"}, {"index": 0})


def test_identifying_fields_must_be_scalars() -> None:
    with pytest.raises(TypeError, match="nodes"):
        Finding("silent", "text", {"nodes": ["n1"]})  # type: ignore[dict-item]


def test_saved_gap_may_have_the_code_of_an_absent_package_but_no_other_text() -> None:
    fields = {"message": "", "remedy": ""}
    assert msgspec.convert({"code": "other-gap", **fields}, Gap).code == "other-gap"
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert({"code": "<script>", **fields}, Gap)
