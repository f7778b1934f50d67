"""What a person looks at after a run: report.html, its pictures, and the page of all runs."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.store.run_directory import first_picture

if TYPE_CHECKING:
    from weaklink.harness.analysis.fault_intervals import FaultInterval
    from weaklink.harness.contracts.checker import Result
    from weaklink.harness.contracts.workload import SystemInfo
    from weaklink.harness.history.history import History
    from weaklink.harness.plan.schema import Plan
    from weaklink.harness.store.run_result import Judged


def draw(
    folder: Path,
    plan: Plan,
    history: History,
    results: Mapping[str, Result],
    *,
    system: SystemInfo,
    judged: Mapping[str, Judged],
    duration: float,
    command: str,
    warning: str = "",
    told: Sequence[RunNote] = (),
    error: ErrorInfo | None = None,
) -> list[RunNote]:
    """Write report.html, timeline.svg, latency.svg, rate.svg and, for what is invalid,
    anomalies/<key or number>.svg and .html (a page to step through) into the run's folder; the
    first error's picture also as .png, with messages.svg where the run kept its messages. A run
    that did not come out as expected, or that ended in an `error`, also gets its brief.

    `duration` is in seconds; `command` runs it again; `warning` is said below the verdict, and
    `told`, what else is to be known of the run, at the end. Returns a note for each picture that
    could not be drawn: that never raises, and never changes a verdict.
    """
    from weaklink.harness.report import failure_report
    from weaklink.harness.report.html import anomaly_index, run_page
    from weaklink.harness.report.plots import latency, panels, rate, timeline
    from weaklink.harness.report.warnings import Notes
    from weaklink.harness.store.run_result import decisive

    results = {name: results[name] for name in (*decisive(judged), *results) if name in results}
    notes = Notes()
    faults: list[FaultInterval] = []
    notes.try_("the faults", lambda: faults.extend(panels.background(history)))
    errors = [anomaly for result in results.values() for anomaly in result.anomalies]
    shown: list[run_page.Drawn] = []
    draw_anomalies = partial(anomaly_index.draw, folder, history, results, faults, notes)
    notes.try_("the anomalies", lambda: shown.extend(draw_anomalies()))
    tell = partial(failure_report.write, folder, plan, history, results, judged, command=command)
    notes.try_(
        failure_report.MARKDOWN,
        partial(
            tell,
            system=system,
            picture=first_picture(folder),
            notes=told,
            warning=warning,
            error=error,
        ),
    )
    threads = plan.concurrency
    pictures: dict[str, Callable[[Path], None]] = {
        "timeline": lambda to: timeline.draw(to, history, faults, errors, concurrency=threads),
        "latency": lambda to: latency.draw(to, history, faults),
        "rate": lambda to: rate.draw(to, history, faults),
    }
    drawn = []
    for name, make in pictures.items():
        path = folder / f"{name}.svg"
        if notes.try_(path.name, partial(make, path)):
            drawn.append((name, path))
    text = partial(
        run_page.write,
        folder,
        plan,
        history,
        system=system,
        judged=judged,
        anomalies=shown,
        figures=drawn,
        facts=(("seed", str(plan.seed)), ("driver", system.driver), ("took", f"{duration:.1f} s")),
        command=command,
        warning=warning,
        notes=[*map(str, filter(None, [error, *told])), *notes.lines],
    )
    notes.try_("report.html", text)
    return [RunNote(NoteCode.REPORT_FAILED, line) for line in notes.lines]


def index(results: Path, program: str = "weaklink") -> Path:
    """Write results/index.html and runs.html; returns the path of the first. The commands on it
    begin with `program`."""
    from weaklink.harness.report.html import index_page

    return index_page.write(results, program)
