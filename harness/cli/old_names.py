"""Commands and options that were renamed or removed. They only select an error message."""

from __future__ import annotations

from collections.abc import Collection

# (old, new). A row applies wherever the new name is valid and the old one is not.
RENAMED = (
    ("explore", "fuzz"),
    ("known", "demo"),
    ("new", "init"),
    ("--allow", "--allow-anomalies"),
    ("--bound", "--max-staleness"),
    ("--bound-versions", "--max-staleness-versions"),
    ("--budget", "--max-time"),
    ("--cas-mismatch", "--failed-cas-means-mismatch"),
    ("--cluster", "--dask-scheduler"),
    ("--correct", "--control-runs"),
    ("--explore", "--fuzz"),
    ("--from-outside", "--black-box"),
    ("--initial", "--initial-value"),
    ("--junit", "--junit-xml"),
    ("--level", "--consistency-models"),
    ("--pictures", "--plot-dir"),
    ("--pictures", "--upload-images"),
    ("--results", "--results-dir"),
    ("--split", "--partition-by"),
    ("--time-limit", "--timeout"),
    ("--unique", "--require-unique-values"),
)
# What to do instead of each removed command or option.
REMOVED = {
    "bugs": "Run `python -m bench.bugs` in a checkout of the Weaklink repository.",
    "claims": "Run `python -m bench.papers` in a checkout of the Weaklink repository.",
    "mutate": "To confirm that a plan detects a bug, run it against a version of your system "
    "that has one.",
    "--native": "To translate a Compose file for the simulator by hand, see "
    "the guide how-to/compose.md#simulate-the-project",
    "--openapi": "`weaklink init COMMAND` writes a plan with blanks for the requests.",
}


def explain_old_name(name: str, valid_names: Collection[str]) -> str | None:
    """Return what replaces an unknown command or option, or None if it never existed.

    >>> explain_old_name("explore", ["run", "fuzz"])
    '`explore` was renamed to `fuzz`.'
    """
    if name in REMOVED:
        return f"`{name}` was removed. {REMOVED[name]}"
    for old, new in RENAMED:
        if old == name and new in valid_names:
            return f"`{old}` was renamed to `{new}`."
    return None
