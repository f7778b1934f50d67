"""`weaklink claims`: measure what the lectures and papers claim, two rows at a time."""

from __future__ import annotations

import shutil
import time
import traceback
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

import msgspec

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_BROKEN, EXIT_OK, EXIT_WRONG
from weaklink.harness.cli.progress import counted
from weaklink.harness.cli.terminal import say
from weaklink.harness.runner.process_pool import carry_out
from weaklink.harness.store.run_directory import ask_inside, write_whole
from weaklink.papers import page
from weaklink.papers.lab import Claim, Lab, Row, row
from weaklink.papers.registry import CLAIMS, chosen, in_order_of_work

PATIENCE = 900.0  # seconds; a row that takes longer is given up


def claims(
    names: Sequence[str], *, live: bool, jobs: int, results: Path, table: Path | None
) -> int:
    """Measure the rows of these names, or all, print the table, and keep what was found in
    `results`/claims/; with `table` also write the page there, its plots in a folder beside it.
    Rows of the page that were not measured now are as they were kept there.

    0: every row holds; 1: one does not; 255: one broke, which is told, and the others are measured.
    """
    if jobs < 1:
        raise UserError(f"--jobs: expected at least 1, got {jobs}")
    todo = in_order_of_work(chosen(tuple(names), live=live))
    folder = results / "claims"
    ask_inside(results, folder, *folder.rglob("*"))
    try:
        (folder / "rows").mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise UserError(f"--results {results}: {error.strerror}") from None
    begun = time.monotonic()
    by_name = {row.name: row for row in _measured(todo, folder, jobs)}
    rows = [by_name[claim.name] for claim in CLAIMS if claim.name in by_name]
    say(page.text(rows, shutil.get_terminal_size((140, 24)).columns))
    _write(_with_kept(rows, folder), folder, table)
    say(f"{time.monotonic() - begun:.0f} s; figures and plots are in {folder}/")
    if any(row.found is None for row in rows):
        return EXIT_BROKEN
    return EXIT_OK if all(row.holds for row in rows) else EXIT_WRONG


def list_claims() -> int:
    """Say which rows there are, and what each runs."""
    wide = max(len(claim.name) for claim in CLAIMS)
    for claim in CLAIMS:
        mark = " (live)" if claim.live else ""
        say(f"{claim.name:<{wide}}  {claim.says}{mark} [{', '.join(claim.plans)}]")
    return EXIT_OK


def _with_kept(rows: Sequence[Row], folder: Path) -> list[Row]:
    """These rows, and the kept rows of all other claims, in the order of the table."""
    by_name = {row.name: row for row in rows}
    for claim in CLAIMS:
        path = _row_file(folder, claim.name)
        if claim.name not in by_name and path.exists():
            by_name[claim.name] = _read(path)
    older = len(by_name) - len(rows)
    if older:
        say(f"rows kept from before: {older}")
    return [by_name[claim.name] for claim in CLAIMS if claim.name in by_name]


def _write(rows: Sequence[Row], folder: Path, table: Path | None) -> None:
    (folder / "claims.md").write_text(page.markdown(rows, "."))
    (folder / "details.md").write_text(page.details(rows))
    if table is None:
        return
    plots = table.with_suffix("")
    plots.mkdir(parents=True, exist_ok=True)
    for measured in rows:
        for name in measured.found.plots if measured.found else ():
            shutil.copyfile(folder / name, plots / name)
    table.write_text(page.markdown(rows, plots.name))
    (plots / "details.md").write_text(page.details(rows))


def _read(path: Path) -> Row:
    return msgspec.json.decode(path.read_bytes(), type=Row)


def _measured(todo: Sequence[Claim], folder: Path, jobs: int) -> Iterator[Row]:
    """Measure each claim in a process of its own, `jobs` at a time, live ones alone; yields rows as
    they are done."""
    for claim in todo:  # what was kept is of another run
        _row_file(folder, claim.name).unlink(missing_ok=True)
    done = 0
    with counted("all", "rows measured") as shown:
        for is_live in (False, True):
            claims = [claim for claim in todo if claim.live == is_live]
            names = [claim.name for claim in claims]
            at_once = 1 if is_live else jobs
            work = carry_out(partial(_work, folder), names, at_once, lambda name: PATIENCE)
            for place, _, came in work:
                measured = came if isinstance(came, Row) else row(claims[place], None, str(came))
                done += 1
                shown.pause()
                say(f"  {_said(measured)}", err=True)
                shown.update(done, len(todo))
                yield measured


def _said(row: Row) -> str:
    what = "holds" if row.holds else "does NOT hold" if row.found else f"broke: {row.broke}"
    return f"{row.name}: {what} ({row.took_s:.1f} s)"


def _row_file(folder: Path, name: str) -> Path:
    return folder / "rows" / f"{name}.json"


def _work(folder: Path, name: str) -> Row:
    """One row, which is kept in its file."""
    claim = next(claim for claim in CLAIMS if claim.name == name)
    begun, worked = time.monotonic(), time.process_time()
    try:
        done = _found(claim, folder)
        took, cpu = round(time.monotonic() - begun, 1), round(time.process_time() - worked, 1)
        done = msgspec.structs.replace(done, took_s=took, cpu_s=cpu)
        write_whole(_row_file(folder, name), msgspec.json.format(msgspec.json.encode(done)))
    except OSError as error:  # a full disk, for one
        return row(claim, None, f"it could not be kept: {error}")
    return done


def _found(claim: Claim, folder: Path) -> Row:
    try:
        return row(claim, claim.measure(Lab(folder, folder / "runs")))
    except Exception as error:
        log = folder / "rows" / f"{claim.name}.log"
        log.write_text(traceback.format_exc())
        return row(claim, None, f"{type(error).__name__}: {error} (all of it: {log})")
