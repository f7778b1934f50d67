"""The defaults and rules of format 1, which release 0.1.0 wrote."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.history.op import JSON_DECODE_ERRORS
from weaklink.harness.interfaces.system import is_import_path, short_name
from weaklink.harness.plan.migration.prerelease import migrate_from_prerelease
from weaklink.harness.plan.migration.tree_edits import accept_gap, add_defaults, find_name, get_name
from weaklink.harness.plan.yaml_source import PlanNode, build_tree
from weaklink.nemesis.catalog import LOSE_UNSYNCED, TORN_WRITE

_MAX_EVENT_BYTES = 1 << 16

# None of these demands more of a system than today's default does. See `omit_former_defaults`.
_WORKLOAD_DEFAULTS: Mapping[str, Mapping[str, Any]] = {
    "bank": {"stale_reads": True},
    "cas-register": {"delete_ratio": 0.0, "cold_ratio": 0.0},
    "counter": {"distinct_amounts": False, "monotonic_reads": False},
    "lock": {"hold_time": "20ms"},
    "queue": {"put_ratio": 0.5, "duplicates": True},
    "register": {"delete_ratio": 0.0, "cold_ratio": 0.0, "cas_ratio": 0.0},
    "set": {"read_ratio": 0.1, "stale_reads": True},
}
_HTTP_OUTCOMES: Mapping[str, Any] = {
    "fail_if": {"status": "4xx"},
    "unknown_if": {"status": 408},
    "ok_on": [202, 207, 303],
}
# The checks that had a rule in format 1 which no option restores.
_CHANGED_CHECKS = frozenset({"limits", "lock", "queue"})


def migrate_from_format_1(tree: PlanNode, run_dir: Path) -> None:
    """Write the defaults of format 1 into a plan that was saved in `run_dir`."""
    migrate_from_prerelease(tree, run_dir)

    if workload := tree.child("workload"):
        name = get_name(workload, "name")
        add_defaults(tree, "workload", get_workload_defaults(name))
        if name == "lock" and _may_have_integer_tokens(run_dir):
            add_defaults(tree, "workload", {"fencing": True})

    _declare_former_outcomes(tree)
    nemesis = tree.child("nemesis")
    faults = {get_name(fault, "fault") for _, fault in nemesis.children()} if nemesis else set()
    if TORN_WRITE.name in faults:
        add_defaults(tree, "driver_options", {"ordered_writes": True})
    # The check `coverage` did not exist, so its gaps kept no run from passing.
    if faults:
        accept_gap(tree, GapCode.OPERATION_NOT_TESTED)
    if LOSE_UNSYNCED.name in faults:
        accept_gap(tree, GapCode.DURABILITY_NOT_TESTED)
    # These were only remarks of a check that passed.
    system = find_name(tree, "system")
    may_lack_indexes = is_import_path(system) or system == "toy"
    if may_lack_indexes or (system != "zookeeper" and find_name(tree, "workload") == "tree"):
        accept_gap(tree, GapCode.LOGS_NOT_CHECKED)
    if workload and workload.child("level") and find_name(tree, "workload") == "register":
        accept_gap(tree, GapCode.SESSIONS_NOT_MOVED)


def has_changed_rules(version: int, check: str, saved_codes: Collection[str]) -> bool:
    """Return whether a check may judge a run differently today, even with its plan migrated.

    Args:
        version: The format of the run's plan.
        check: The name of the check.
        saved_codes: The codes of the findings that the check reported then.
    """
    # In format 1, the checks of the workload also applied the threshold that `coverage` has now.
    missed_threshold = FindingCode.TOO_FEW_OPERATIONS in saved_codes
    return version == 1 and (check in _CHANGED_CHECKS or missed_threshold)


def add_former_outcomes(system_options: Mapping[str, Any]) -> Any:
    """Return a system's options as they would be read from a plan in format 1."""
    tree = build_tree(system_options)
    _declare_former_outcomes(tree)
    return tree.to_builtins()


def get_workload_defaults(name: str) -> Mapping[str, Any]:
    """Return the options of a workload whose defaults changed after format 1."""
    if name == "operations":
        return {**_HTTP_OUTCOMES, "ok_on": [202, 206, 207, 303]}
    if is_import_path(name) and short_name(name)[0].isupper():  # A `User` class.
        return {**_HTTP_OUTCOMES, "ok_on": [202, 206, 207, 302, 303]}
    return _WORKLOAD_DEFAULTS.get(name, {})


def _may_have_integer_tokens(run_dir: Path) -> bool:
    """Return whether a lock's tokens were integers, or else the run's history does not tell.

    Format 1 took every integer for a fencing token. If the tokens turn out to be something else,
    `fencing` gives no verdict, which is safer than to skip the check.
    """
    path = run_dir / "history.jsonl"
    with suppress(OSError, *JSON_DECODE_ERRORS):
        if path.is_file():
            with path.open("rb") as file:
                for line in iter(partial(file.readline, _MAX_EVENT_BYTES), b""):
                    event = msgspec.json.decode(line, type=dict)
                    if (event.get("type"), event.get("f")) == ("ok", "acquire"):
                        return type(event.get("value")) is int
    return True


def _declare_former_outcomes(node: PlanNode) -> None:
    """Declare in each client below `node` what format 1 assumed about its responses."""
    for key, child in node.children():
        if key == "services":  # One of them may be named `client`.
            for _, service in child.children():
                _declare_former_outcomes(service)
            continue
        if key != "client" or not isinstance(child.value, dict):
            _declare_former_outcomes(child)
            continue
        declarations: dict[str, Any] = {}
        if child.child("redis"):
            scripts = [{"contains": "user_script"}, {"contains": "user_function"}]
            declarations = {"fail_if": {"path": "code"}, "unknown_if": scripts}
        elif child.child("http"):
            declarations = dict(_HTTP_OUTCOMES)
        if requests := child.child("http") or child.child("text"):
            declarations |= _convert_former_mismatches(requests)
        for name, value in declarations.items():
            child.value.setdefault(name, build_tree(value))


def _convert_former_mismatches(requests: PlanNode) -> dict[str, Any]:
    """Keep `fail_on` and `fail_if` meaning an empty queue, or another value. Return new keys."""
    conditions: list[Any] = []
    for f, node in requests.children():
        last = node.value[-1] if isinstance(node.value, list) and node.value else node
        for key in ("fail_on", "fail_if"):
            if not (declared := last.child(key)):
                continue
            if f == "cas":
                value = declared.to_builtins()
                conditions += map(_to_condition, value if isinstance(value, list) else [value])
            elif f in ("dequeue", "receive") and not last.child("not_found_on"):
                last.value.setdefault(key.replace("fail", "not_found"), last.value.pop(key))
    return {"mismatch_if": conditions} if conditions else {}


def _to_condition(declared: Any) -> Any:
    """Convert a status, a text client's template or a condition to a condition."""
    if isinstance(declared, str):
        start, has_placeholder, _ = declared.partition("{")
        return {"contains": start} if has_placeholder and start else {"equals": declared}
    return {"status": declared} if isinstance(declared, int) else declared
