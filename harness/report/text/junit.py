"""JUnit XML output for CI, with a test suite per plan, and a test case per run and per episode."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree as xml

from msgspec.structs import replace

from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_DESCRIPTIONS, EXIT_FAILED, EXIT_OK
from weaklink.harness.base.file_markers import FileKind
from weaklink.harness.plan.matrix_labels import format_cell
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.text.evidence import describe_evidence
from weaklink.harness.report.text.junit_episodes import (
    EpisodeCase,
    describe_findings,
    get_test_duration,
    list_episode_cases,
)
from weaklink.harness.report.text.warnings import explain_outcome, order_failures_first
from weaklink.harness.results.file_ownership import check_replaceable
from weaklink.harness.results.outcomes import omit_early_end
from weaklink.harness.results.run_result import RunResult

# Characters that XML 1.0 cannot represent, even when escaped.
_INVALID_XML_CHARS = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")
# With more tests, their episodes would be thousands of cases, which CI systems refuse or truncate.
MAX_RUNS_WITH_EPISODES = 100


class JUnitTest(NamedTuple):
    """A test that has no run, such as a case for which a sweep had no time.

    Attributes:
        tag: "failure", "error" or "skipped", or "" if the test passed. `type`, `message` and `text`
            are the contents of that element.
        suite: The name of its suite. "" selects the last one.
    """

    name: str
    tag: str
    type: str
    message: str
    text: str
    suite: str = ""


def make_gap_test(gap: Gap) -> JUnitTest:
    """Return the test for a gap of a whole search. It is an error unless the gap is accepted."""
    tag = "skipped" if gap.is_accepted else "error"
    return JUnitTest(f"gap: {gap.message}", tag, gap.code, str(gap), gap.advice)


def make_not_run_test(plan: Plan) -> JUnitTest:
    """Return the skipped test for a run that --fail-fast has kept from starting."""
    name = _name_run(plan.seed, plan.driver, plan.cell_labels)
    message = "not run, because an earlier run did not pass (--fail-fast)"
    return JUnitTest(name, "skipped", "not run", message, "", suite=plan.name)


def _name_run(seed: int, driver: str, cell: Mapping[str, str]) -> str:
    name = f"seed {seed} ({driver})"
    return _sanitize_xml(f"{format_cell(cell)}, {name}") if cell else name


def write_junit_xml(
    path: Path,
    results: Sequence[RunResult],
    skipped_exit_codes: Collection[int] = (),
    extra_tests: Sequence[JUnitTest] = (),
    *,
    with_episodes: bool = False,
) -> None:
    """Write the results of runs as a JUnit XML file.

    An unexpected verdict is a failure. An unknown verdict and an error in the harness are errors of
    different types. Accepted failures, and runs whose exit code is in `skipped_exit_codes`, are
    marked as skipped. The evidence of a run is its `system-out`, and each disabled check and gap is
    also a property. `with_episodes` adds a case for each episode after that of its run, unless
    there are too many runs. `extra_tests` follow the runs.

    Raises:
        UserError: If the file cannot be written, or exists and was not written by Weaklink.
    """
    check_replaceable(path, FileKind.JUNIT_REPORT)
    if sum(bool(run.episode_table) for run in results) > MAX_RUNS_WITH_EPISODES:
        with_episodes = False
    root = xml.Element("testsuites", name="weaklink")
    for plan, runs in _group_by_plan(results).items():
        suite = xml.SubElement(root, "testsuite", name=plan)
        # The runs of a sweep share one seed, and differ in their titles.
        has_other_cases = any(not test.suite for test in extra_tests)
        shows_titles = len({run.title for run in runs}) > 1 or (has_other_cases and len(runs) == 1)
        for run in runs:
            episodes = []
            if with_episodes:
                is_skipped = _choose_tag(run, skipped_exit_codes) == "skipped"
                is_tolerated = run.exit_code == EXIT_OK or is_skipped
                episodes = list_episode_cases(run, is_tolerated=is_tolerated)
            suite.append(case := _build_test_case(run, skipped_exit_codes, episodes))
            if shows_titles and not run.cell:
                case.set("name", _sanitize_xml(run.title))
            suite.extend(_build_episode_case(run, episode) for episode in episodes)
    for test in extra_tests:
        _add_test(root, test)
    _save_report(path, root)


def make_unfinished_test(message: str) -> JUnitTest:
    """Return the error that keeps the report of an unfinished command from passing."""
    return JUnitTest("the command finished", "error", "unfinished", message, "")


def ensure_test(path: Path, test: JUnitTest) -> None:
    """Add a test to the report at `path`, unless it has one of that name.

    Raises:
        UserError: If the file cannot be written.
    """
    try:
        root = xml.parse(path).getroot()
    except (OSError, xml.ParseError):  # Writing it was interrupted.
        write_junit_xml(path, [], extra_tests=[test])
        return
    if all(case.get("name") != test.name for case in root.iter("testcase")):
        _add_test(root, test)
        _save_report(path, root)


def _save_report(path: Path, root: xml.Element) -> None:
    for element in (root, *root):
        element.attrib.update(_count_cases(element))
    xml.indent(root)
    head = f"<?xml version='1.0' encoding='utf-8'?>\n{FileKind.JUNIT_REPORT.comment}\n"
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(head.encode() + xml.tostring(root, encoding="utf-8"))
    except OSError as error:
        raise UserError(
            f"{path}: cannot be written: {error.strerror}", code=ErrorCode.RESULTS_UNWRITABLE
        ) from None


def _add_test(root: xml.Element, test: JUnitTest) -> None:
    name, tag, kind, message, text, suite_name = map(_sanitize_xml, test)
    suites = [suite for suite in root if suite_name in ("", suite.get("name"))]
    if suites:
        suite = suites[-1]
    else:
        suite = xml.SubElement(root, "testsuite", name=suite_name or "weaklink")
    case = xml.SubElement(suite, "testcase", classname=suite.attrib["name"], name=name, time="0")
    if tag:
        xml.SubElement(case, tag, type=kind, message=message).text = text


def _group_by_plan(results: Sequence[RunResult]) -> Mapping[str, list[RunResult]]:
    by_plan: dict[str, list[RunResult]] = {}
    for result in results:
        by_plan.setdefault(result.plan, []).append(result)
    return by_plan


def _count_cases(element: xml.Element) -> dict[str, str]:
    """Return the attributes that total the cases in an element, by result and in time."""
    cases = list(element.iter("testcase"))
    tags = [child.tag for case in cases for child in case]
    skipped = tags.count("skipped")
    return {
        "tests": str(len(cases)),
        "failures": str(tags.count("failure")),
        "errors": str(tags.count("error")),
        **({"skipped": str(skipped)} if skipped else {}),
        "time": f"{sum(float(case.get('time', 0)) for case in cases):.3f}",
    }


def _build_episode_case(run: RunResult, episode: EpisodeCase) -> xml.Element:
    name = f"{_sanitize_xml(episode.name)}, {_name_run(run.seed, run.driver, run.cell)}"
    case = xml.Element("testcase", classname=run.plan, name=name, time=f"{episode.duration_s:.3f}")
    if episode.tag:
        message = _sanitize_xml(episode.message)
        problem = xml.SubElement(case, episode.tag, type=episode.type, message=message)
        problem.text = _sanitize_xml(episode.text)
    return case


def _build_test_case(
    run: RunResult, skipped_exit_codes: Collection[int], episodes: Sequence[EpisodeCase]
) -> xml.Element:
    """Build the JUnit `testcase` element of one run, which has the time that its `episodes` leave.

    The run is marked as skipped if its exit code is in `skipped_exit_codes`.
    """
    if run.episode_table.has_other_runs:
        run = replace(run, results=omit_early_end(run.results))
        run = replace(run, evidence=replace(run.evidence, gaps=run.gaps))
    name = _name_run(run.seed, run.driver, run.cell)
    duration_s = max(0, get_test_duration(run) - sum(episode.duration_s for episode in episodes))
    case = xml.Element("testcase", classname=run.plan, name=name, time=f"{duration_s:.3f}")
    caveats = [("disabled", str(check)) for check in run.evidence.disabled]
    caveats += [("gap", str(gap)) for gap in run.gaps]
    if caveats:
        properties = xml.SubElement(case, "properties")
        for kind, text in caveats:
            xml.SubElement(properties, "property", name=kind, value=_sanitize_xml(text))
    if run.exit_code != EXIT_OK:
        case.append(_build_problem(run, skipped_exit_codes))
    rows = describe_evidence(run.evidence)
    if lines := [f"{label}: {line}" for label in rows for line in rows[label]]:
        xml.SubElement(case, "system-out").text = _sanitize_xml("\n".join(lines))
    return case


def _choose_tag(run: RunResult, skipped_exit_codes: Collection[int]) -> str:
    if run.accepted_reason or run.exit_code in skipped_exit_codes:
        return "skipped"
    return "failure" if run.exit_code == EXIT_FAILED else "error"


def _build_problem(run: RunResult, skipped_exit_codes: Collection[int]) -> xml.Element:
    """Build the `failure`, `error` or `skipped` element of a run that did not pass."""
    tag = _choose_tag(run, skipped_exit_codes)
    reasons = _list_failure_reasons(run)
    message = run.summary or EXIT_DESCRIPTIONS[run.exit_code]
    if run.accepted_reason:
        message += f" (accepted: {run.accepted_reason})"
    problem = xml.Element(
        tag, type=EXIT_DESCRIPTIONS[run.exit_code], message=_sanitize_xml(message)
    )
    lines = [
        *describe_findings(run, list(enumerate(run.episode_table.findings, 1))),
        *reasons,
        *([f"Directory: {run.directory}"] if run.directory else []),
        *([f"Reproduce: {run.reproduce}"] if run.reproduce else []),
    ]
    problem.text = _sanitize_xml("\n".join(lines))
    return problem


def _list_failure_reasons(run: RunResult) -> list[str]:
    """Describe each unexpected verdict of a run and its remedy, followed by its error and notes."""
    reasons = [
        f"{name}: {outcome.verdict} (expected {outcome.expected}): "
        f"{explain_outcome(outcome, run.results)}\n{outcome.remedy}".rstrip()
        for name, outcome in order_failures_first(run.results).items()
        if outcome.exit_code
    ]
    return reasons + [str(remark) for remark in (run.error, *run.notes) if remark]


def _sanitize_xml(text: str) -> str:
    return _INVALID_XML_CHARS.sub("\N{REPLACEMENT CHARACTER}", text)
