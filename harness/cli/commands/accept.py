"""`weaklink accept`: update the file of accepted differences."""

from __future__ import annotations

from pathlib import Path

from weaklink.apps.sweep.accept import FindingSelection, update_accepted_file
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.cli.terminal import echo


def accept_findings(
    name: str, results_dir: Path, reason: str | None, selection: FindingSelection
) -> int:
    """Accept findings of the last search of `name`, and print what has changed."""
    update = update_accepted_file(name, results_dir, reason, selection)
    for entry in update.added:
        echo(f"accepted   {entry}")
    for entry in update.removed:
        echo(f"removed    {entry}")
    for text in update.remaining:
        echo(f"still new  {text}")
    echo(f"Updated {update.path}" if update.added or update.removed else "Nothing to update.")
    return EXIT_OK
