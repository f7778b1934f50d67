"""Measure the claims of papers and lectures in worker processes, and write the results."""

from __future__ import annotations

import shutil
import time
import traceback
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
import psutil

from bench.papers import report
from bench.papers.conclusion import ClaimStatus, Conclusion, require_evidence
from bench.papers.experiment import (
    ClaimRow,
    ExperimentRunner,
    PaperClaim,
    TooFewSamplesError,
    make_claim_row,
)
from bench.papers.registry import CLAIMS, select_claims, sort_for_execution
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import (
    EXIT_ERROR,
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
    combine_exit_codes,
)
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.cli.progress import show_count_progress
from weaklink.harness.cli.terminal import echo
from weaklink.harness.executors.process_pool import imap_unordered
from weaklink.harness.results.atomic_files import write_atomic

CLAIM_TIMEOUT_S = 900.0
MAX_IDLE_CPU_PERCENT = 25
EXIT_CODES = {
    ClaimStatus.HOLDS: EXIT_OK,
    ClaimStatus.VIOLATED: EXIT_FAILED,
    ClaimStatus.UNKNOWN: EXIT_UNKNOWN,
    ClaimStatus.ERROR: EXIT_ERROR,
}


def measure_claims(
    names: Sequence[str], *, live: bool, jobs: int, results: Path, table_path: Path | None
) -> int:
    """Measure claims, print a table, and save the results in `results`/claims/.

    Args:
        names: The claims to measure. If empty, all are measured.
        live: Whether to include live claims when `names` is empty.
        jobs: The number of worker processes.
        results: The results directory.
        table_path: If given, a Markdown page is written there, with its plots in a directory of the
            same name. Claims that were not measured keep their saved results.

    Returns:
        The most severe of the claims' `EXIT_CODES`. An error does not stop the other experiments.
    """
    if jobs < 1:
        raise UserError(f"--jobs: expected at least 1, got {jobs}")
    selected = sort_for_execution(select_claims(tuple(names), live=live))
    directory = results / "claims"
    ensure_inside(results, directory, *directory.rglob("*"))
    try:
        (directory / "rows").mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise UserError(f"--results-dir {results}: {error.strerror}") from None
    start = time.monotonic()
    by_name = {row.name: row for row in _measure_in_workers(selected, directory, jobs)}
    rows = [by_name[claim.name] for claim in CLAIMS if claim.name in by_name]
    echo(report.format_terminal_table(rows, shutil.get_terminal_size((140, 24)).columns))
    _write_pages(_merge_saved_rows(rows, directory), directory, table_path)
    echo(f"finished in {time.monotonic() - start:.0f} s; results and plots are in {directory}/")
    return combine_exit_codes(EXIT_CODES[row.conclusion.status] for row in rows)


def list_claims() -> int:
    """Print each claim's name, statement and plans."""
    name_width = max(len(claim.name) for claim in CLAIMS)
    for claim in CLAIMS:
        suffix = " (live)" if claim.live else ""
        echo(f"{claim.name:<{name_width}}  {claim.statement}{suffix} [{', '.join(claim.plans)}]")
    return EXIT_OK


def _merge_saved_rows(rows: Sequence[ClaimRow], directory: Path) -> list[ClaimRow]:
    """Return `rows` and the saved rows of all other claims, in table order."""
    by_name = {row.name: row for row in rows}
    for claim in CLAIMS:
        path = _row_path(directory, claim.name)
        if claim.name not in by_name and path.exists():
            with suppress(msgspec.DecodeError):  # It was saved in an older format.
                by_name[claim.name] = _load_row(path)
    saved_count = len(by_name) - len(rows)
    if saved_count:
        echo(f"reusing the saved results of {saved_count} other claims")
    return [by_name[claim.name] for claim in CLAIMS if claim.name in by_name]


def _write_pages(rows: Sequence[ClaimRow], directory: Path, table_path: Path | None) -> None:
    (directory / "claims.md").write_text(report.format_markdown(rows, "."))
    (directory / "details.md").write_text(report.format_details(rows))
    if table_path is None:
        return
    plot_dir = table_path.with_suffix("")
    plot_dir.mkdir(parents=True, exist_ok=True)
    for result in rows:
        if result.found:
            for name in result.found.plots:
                shutil.copyfile(directory / name, plot_dir / name)
    table_path.write_text(report.format_markdown(rows, plot_dir.name))
    (plot_dir / "details.md").write_text(report.format_details(rows))


def _load_row(path: Path) -> ClaimRow:
    return msgspec.json.decode(path.read_bytes(), type=ClaimRow)


def _measure_in_workers(
    selected: Sequence[PaperClaim], directory: Path, jobs: int
) -> Iterator[ClaimRow]:
    """Measure claims in worker processes, and yield their rows as they complete.

    Simulated claims run `jobs` at a time. Live claims then run one at a time.
    """
    for claim in selected:  # Discard results from earlier runs.
        _row_path(directory, claim.name).unlink(missing_ok=True)
    completed = 0
    with show_count_progress("all", "claims measured") as progress:
        for is_live in (False, True):
            claims = [claim for claim in selected if claim.live == is_live]
            names = [claim.name for claim in claims]
            workers = 1 if is_live else jobs
            outcomes = imap_unordered(
                partial(_measure_and_save, directory), names, workers, lambda name: CLAIM_TIMEOUT_S
            )
            for index, _, outcome in outcomes:
                result = (
                    outcome
                    if isinstance(outcome, ClaimRow)
                    else make_claim_row(
                        claims[index], None, Conclusion(ClaimStatus.ERROR, str(outcome))
                    )
                )
                completed += 1
                progress.pause()
                echo(f"  {result.name}: {result.conclusion} ({result.took_s:.1f} s)", err=True)
                progress.update(completed, len(selected))
                yield result


def _row_path(directory: Path, name: str) -> Path:
    return directory / "rows" / f"{name}.json"


def _measure_and_save(directory: Path, name: str) -> ClaimRow:
    """Measure the named claim, save its row as JSON, and return the row."""
    claim = next(claim for claim in CLAIMS if claim.name == name)
    start = time.monotonic()
    start_cpu = time.process_time()
    try:
        result = _measure_claim(claim, directory)
        wall_s = round(time.monotonic() - start, 1)
        cpu_s = round(time.process_time() - start_cpu, 1)
        result = msgspec.structs.replace(result, took_s=wall_s, cpu_s=cpu_s)
        write_atomic(_row_path(directory, name), msgspec.json.format(msgspec.json.encode(result)))
    except OSError as error:  # For example, a full disk.
        return make_claim_row(
            claim, None, Conclusion(ClaimStatus.ERROR, f"cannot save the result: {error}")
        )
    return result


def _measure_claim(claim: PaperClaim, directory: Path) -> ClaimRow:
    runner = ExperimentRunner(directory, directory / "runs")
    measurement = None
    condition = Conclusion()
    try:
        measurement = claim.measure(runner)
    except TooFewSamplesError as error:
        condition = Conclusion(ClaimStatus.UNKNOWN, str(error))
    except Exception as error:
        log_path = directory / "rows" / f"{claim.name}.log"
        log_path.write_text(traceback.format_exc())
        reason = f"{type(error).__name__}: {error} (traceback: {log_path})"
        condition = Conclusion(ClaimStatus.ERROR, reason)
    if claim.live and measurement and not measurement.numbers_agree:
        condition = _require_idle_machine()
    return make_claim_row(claim, measurement, *runner.conditions, condition)


def _require_idle_machine() -> Conclusion:
    busy = psutil.cpu_percent(interval=1)
    return require_evidence(
        busy <= MAX_IDLE_CPU_PERCENT,
        f"the timings differ from the source, but other processes use {busy:.0f}% of the CPUs. "
        "Repeat the experiment on an idle machine",
    )
