"""JUnit XML: a test suite for each plan, a test case for each run, for CI to show."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from xml.etree import ElementTree as xml

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_WORDS, EXIT_WRONG
from weaklink.harness.report.warnings import cause_in, first_things_first
from weaklink.harness.store.ownership import JUNIT_REPORT, check_replaceable
from weaklink.harness.store.run_result import RunResult

# What XML 1.0 cannot hold, even escaped.
_UNFIT = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def write(path: Path, outcomes: Sequence[RunResult], excused: Collection[int] = ()) -> None:
    """Write the file. A run that did not come out as expected is a failure; an unknown verdict and
    a broken harness are errors of two types, so that the three are never confused. Those of
    `excused` exit codes were skipped.

    Raises UserError where the file cannot be written, or exists and is not Weaklink's report.
    """
    check_replaceable(path, JUNIT_REPORT)
    top = xml.Element("testsuites", _counts(outcomes, excused), name="weaklink")
    for plan, runs in _by_plan(outcomes).items():
        suite = xml.SubElement(top, "testsuite", _counts(runs, excused), name=plan)
        for run in runs:
            suite.append(_case(run, excused))
    xml.indent(top)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        xml.ElementTree(top).write(path, encoding="utf-8", xml_declaration=True)
    except OSError as error:
        raise UserError(
            f"{path}: cannot be written: {error.strerror}", code=ErrorCode.RESULTS_UNWRITABLE
        ) from None


def _by_plan(outcomes: Sequence[RunResult]) -> Mapping[str, list[RunResult]]:
    by_plan: dict[str, list[RunResult]] = {}
    for outcome in outcomes:
        by_plan.setdefault(outcome.plan, []).append(outcome)
    return by_plan


def _counts(runs: Sequence[RunResult], excused: Collection[int]) -> dict[str, str]:
    skipped = sum(run.exit in excused for run in runs)
    return {
        "tests": str(len(runs)),
        "failures": str(sum(run.exit == EXIT_WRONG for run in runs)),
        "errors": str(sum(run.exit not in (EXIT_OK, EXIT_WRONG) for run in runs) - skipped),
        **({"skipped": str(skipped)} if skipped else {}),
        "time": f"{sum(run.duration_s for run in runs):.3f}",
    }


def _case(run: RunResult, excused: Collection[int]) -> xml.Element:
    name = f"seed {run.seed} ({run.driver})"
    case = xml.Element("testcase", classname=run.plan, name=name, time=f"{run.duration_s:.3f}")
    if run.exit == EXIT_OK:
        return case
    tag = "failure" if run.exit == EXIT_WRONG else "error"
    if run.exit in excused:
        tag = "skipped"
    reasons = _reasons(run)
    message = run.headline or run.failure
    problem = xml.SubElement(case, tag, type=EXIT_WORDS[run.exit], message=_fit(message))
    lines = [
        *reasons,
        f"failure: {run.failure}",
        *([f"folder: {run.folder}"] if run.folder else []),
        f"again: {run.command}",
    ]
    problem.text = _fit("\n".join(lines))
    return case


def _reasons(run: RunResult) -> list[str]:
    reasons = [
        f"{name}: {judgement.verdict} (expected {judgement.expected}): "
        f"{cause_in(judgement, run.results)}"
        for name, judgement in first_things_first(run.results).items()
        if judgement.exit
    ]
    return reasons + [str(remark) for remark in (run.error, *run.notes) if remark]


def _fit(text: str) -> str:
    return _UNFIT.sub("\N{REPLACEMENT CHARACTER}", text)
