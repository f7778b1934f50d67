"""`weaklink accept`: update the file of accepted differences."""

from __future__ import annotations

from weaklink.harness.cli.terminal import echo
from weaklink.harness.search.accept import AcceptanceUpdate


def print_update(update: AcceptanceUpdate) -> None:
    """Print what has changed in the file, and which findings are still new."""
    for entry in update.added:
        echo(f"accepted   {entry}")
    for entry in update.removed:
        echo(f"removed    {entry}")
    for text in update.remaining:
        echo(f"still new  {text}")
    echo(f"Updated {update.path}" if update.added or update.removed else "Nothing to update.")
