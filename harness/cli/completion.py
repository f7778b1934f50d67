"""Shell completion of arguments."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import click
    from click.shell_completion import CompletionItem


def complete_plan(
    _context: click.Context, _parameter: click.Parameter, prefix: str
) -> list[CompletionItem]:
    """Return the names of the plans that start with `prefix`, or else let the shell list files."""
    from click.shell_completion import CompletionItem

    from weaklink.harness.plan.lookup import list_named_plans, list_plans_in

    names = {path.stem for path in list_named_plans() if path.stem.startswith(prefix)}
    if not names:
        return [CompletionItem(prefix, type="file")]
    # Bash cannot combine its own completion of files with other words.
    local_paths = [*list_plans_in(Path()), *Path().glob("[!.]*/")]
    names.update(path.name for path in local_paths if path.name.startswith(prefix))
    return [CompletionItem(name) for name in sorted(names)]
