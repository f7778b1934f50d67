"""Give the runs and tallies of formats 1 and 2 an origin, and one table of counts.

They knew a plan only by a *configuration*: its name, its driver, and the options in the command
that reproduces it. That becomes the key, without a digest. Such runs thus still show a fix of each
other's failures, but Weaklink cannot tell whether a later run has tested the same thing.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

_OPTIONS = re.compile(r" --(?:set|time-limit|hosts|episode) (?:'[^']*'|[^\s'])+")
_RUN_TIME = re.compile(r"\d{8}T\d{6}\.\d{3}")
_RUN_DIRECTORY = rf"([^/' ]+/{_RUN_TIME.pattern}[^/' ]*)"
_REPLAYED = re.compile(rf" replay .*?{_RUN_DIRECTORY}")
_REPEATED = re.compile(rf" run .*?{_RUN_DIRECTORY}/(?:plan|shrunk)\.yaml")
_GENERATED_PREFIX = "fuzz-"

_Fields = dict[str, Any]


def derive_origin(plan: str, driver: str, command: str, directory: str) -> _Fields:
    """Return the origin of a run that saved none, in `directory` within its results directory.

    >>> derive_origin("a", "sim", "weaklink replay 'my runs/a/20270105T023000.000'", "")["parent"]
    'a/20270105T023000.000'
    """
    mode = "sim" if driver == "process-sim" else driver
    configuration = f"{plan} --driver {mode}{''.join(_OPTIONS.findall(command))}"
    if replayed := _REPLAYED.search(command):
        return _make_origin(configuration, "replay") | {"parent": replayed[1]}
    repeated = _REPEATED.search(command)
    parent = repeated[1] if repeated else ""
    # The command of a generated live run names the plan in its own directory.
    if _RUN_TIME.search(command) and not (parent and parent == directory):
        return _make_origin(configuration, "rerun") | {"parent": parent}
    return _make_origin(configuration)


def _make_origin(configuration: str, purpose: str = "") -> _Fields:
    driver, _, options = configuration.partition(" --driver ")[2].partition(" ")
    if not purpose:
        purpose = "generated" if configuration.startswith(_GENERATED_PREFIX) else "sample"
    key = {"plan": configuration, "content": "", "driver": driver}
    return {"key": key, "purpose": purpose, "options": options}


def migrate_tally(tally: _Fields) -> None:
    """Add `counts` to the fields of a tally that has none.

    Raises:
        AttributeError, LookupError or TypeError: If the tally is damaged.
    """
    if "counts" in tally:
        return
    rows = [
        row
        for scope, runs in tally.get("plan_files", {}).items()
        for row in _convert_scope(scope, runs, tally)
    ]
    for configuration, passed in tally.get("passed", {}).items():
        scoped = [row for row in rows if row["origin"]["key"]["plan"] == configuration]
        rest = _make_row(configuration, "", tally)
        rest["passed"] = max(0, passed - sum(row["passed"] for row in scoped))
        rest["decided"] = rest["passed"]
        for signature, stats in tally.get("failures", {}).items():
            failed = stats["configurations"].get(configuration, 0)
            if failed and not any(signature in row["failures"] for row in scoped):
                rest["failures"][signature] = _make_occurrences(failed)
        rows.append(rest)
    tally["counts"] = rows
    for stats in tally.get("failures", {}).values():
        stats["has_saved_plan"] = bool(_RUN_TIME.search(stats["reproduce"]))


def _convert_scope(scope: str, runs: _Fields, tally: _Fields) -> Iterator[_Fields]:
    """Yield the rows of the runs to which one file of accepted failures applied."""
    passed = runs.get("passed", {})
    decided = runs.get("decided", {})
    failed = runs.get("failed", {})
    failing = [name for counts in failed.values() for name in counts]
    for name in dict.fromkeys((*passed, *decided, *failing)):
        row = _make_row(name, "" if name in tally.get("passed", {}) else "rerun", tally)
        for signature, counts in failed.items():
            if name in counts:
                described = runs.get("occurrences", {}).get(signature, {}).get(name)
                row["failures"][signature] = described or _make_occurrences(counts[name])
        row["passed"] = passed.get(name, 0)
        most_failed = max((each["failed"] for each in row["failures"].values()), default=0)
        row["decided"] = decided.get(name, row["passed"] + most_failed)
        yield row | {"scope": scope}
    if retried := [signature for signature, counts in failed.items() if not counts]:
        failures = dict.fromkeys(retried, _make_occurrences(1))
        yield _make_row("", "retry", tally) | {"scope": scope, "failures": failures}


def _make_row(configuration: str, purpose: str, tally: Mapping[str, Any]) -> _Fields:
    return {
        "origin": _make_origin(configuration, purpose),
        "plan": configuration.partition(" --driver ")[0],
        "build": _choose_build(configuration, tally),
        "passed": 0,
        "failures": {},
    }


def _choose_build(configuration: str, tally: Mapping[str, Any]) -> _Fields:
    """Return the build that ran a configuration. Most campaigns had only one."""
    for each in tally.get("builds", []):
        if configuration in each.get("passed", {}):
            return dict(each["build"])
    for runs in tally.get("plan_files", {}).values():
        if configuration in runs.get("decided", {}):
            return dict(runs.get("build", {}))
    return next((dict(each["build"]) for each in tally.get("builds", [])), {})


def _make_occurrences(failed: int) -> _Fields:
    return {"configuration": "", "runs": failed, "failed": failed}
