"""The versions of the results format, and what makes older results keep their meaning.

A saved plan has only the options that its author set, so it relies on the defaults of the release
that saved it. When it is read, those of them that have changed since are written into it. Its file
is never changed.

A comment in the plan gives its format. The plan therefore keeps its meaning wherever it is read
from: a run, the failure database, merged results, a bundle, or a copy.

To change the format, increase `FORMAT_VERSION`, and add a step for the previous one to `_STEPS`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from weaklink.harness.base.input_limits import MAX_YAML_BYTES
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.contracts.gaps import GapCode
from weaklink.harness.history.formatting import strip_control_chars
from weaklink.harness.history.op import JSON_DECODE_ERRORS
from weaklink.harness.plan.schema import ComponentSpec, Plan, dump_plan
from weaklink.harness.plan.yaml_source import PlanNode, build_tree
from weaklink.nemesis.catalog import LOSE_UNSYNCED, TORN_WRITE

FORMAT_VERSION = 2
OLDEST_FORMAT = 1  # Files without a version have version 0, which was never released.
READABLE_FORMATS = range(OLDEST_FORMAT, FORMAT_VERSION + 1)

_COMMAND_COMMENT = "# Run again with: "
_FORMAT_COMMENT = "# Results format: "
_MAX_EVENT_BYTES = 1 << 16

# None of these demands more of a system than today's default does. See `omit_former_defaults`.
_FORMAT_1_WORKLOAD_DEFAULTS: Mapping[str, Mapping[str, Any]] = {
    "bank": {"stale_reads": True},
    "cas-register": {"delete_ratio": 0.0, "cold_ratio": 0.0},
    "counter": {"distinct_amounts": False, "monotonic_reads": False},
    "lock": {"hold_time": "20ms"},
    "queue": {"put_ratio": 0.5, "duplicates": True},
    "register": {"delete_ratio": 0.0, "cold_ratio": 0.0, "cas_ratio": 0.0},
    "set": {"read_ratio": 0.1, "stale_reads": True},
}
# The checks that had a rule in format 1 which no option restores.
_FORMAT_1_CHANGED_CHECKS = frozenset({"limits", "lock", "queue"})


def dump_saved_plan(plan: Plan, command: str) -> str:
    """Serialize a plan for the results directory, with its format and the command that runs it."""
    line = strip_control_chars(command).replace("\n", " ")
    header = f"{_COMMAND_COMMENT}{line}\n" if command else ""
    return f"{header}{dump_plan(plan)}{_FORMAT_COMMENT}{FORMAT_VERSION}\n"


def find_format_comment(plan_text: bytes) -> int | None:
    r"""Return the format that the text of a plan states, if any.

    >>> find_format_comment(b"seed: 1\n# Results format: 1\n"), find_format_comment(b"seed: 1\n")
    (1, None)
    """
    comment = re.search(rf"(?m)^{_FORMAT_COMMENT}(\d{{1,9}})\r?$".encode(), plan_text)
    return int(comment[1]) if comment else None


def read_plan_format(path: Path) -> int:
    """Return the format of a plan file, or the current one if Weaklink did not save it."""
    text = b""
    with suppress(OSError):
        if path.is_file():  # A pipe can be read only once.
            with path.open("rb") as file:
                text = file.read(MAX_YAML_BYTES)
    if version := find_format_comment(text):
        return version
    # In format 1, a shrunk plan did not state its format.
    return OLDEST_FORMAT if text.startswith(_COMMAND_COMMENT.encode()) else FORMAT_VERSION


def migrate_plan(tree: PlanNode, path: Path) -> None:
    """Edit the tree of the plan file `path`, so that it means what it did when it was saved."""
    for version in range(read_plan_format(path), FORMAT_VERSION):
        _STEPS[version](tree, path.parent)


def has_changed_rules(version: int, check: str, saved_codes: Collection[str]) -> bool:
    """Return whether a check may judge a run differently today, even with its plan migrated.

    Args:
        version: The format of the run's plan.
        check: The name of the check.
        saved_codes: The codes of the findings that the check reported then.
    """
    # In format 1, the checks of the workload also applied the threshold that `coverage` has now.
    missed_threshold = FindingCode.TOO_FEW_OPERATIONS in saved_codes
    return version == 1 and (check in _FORMAT_1_CHANGED_CHECKS or missed_threshold)


def omit_former_defaults(saved: ComponentSpec, current: ComponentSpec) -> ComponentSpec:
    """Return a saved workload without the former defaults that the `current` one does not set.

    They do not make it another test: a failure with them is also a failure without them.

    >>> saved = ComponentSpec("set", {"keys": 2, "stale_reads": True})
    >>> omit_former_defaults(saved, ComponentSpec("set")).options
    {'keys': 2}
    """
    defaults = _FORMAT_1_WORKLOAD_DEFAULTS.get(saved.name, {})
    options = {
        key: value
        for key, value in saved.options.items()
        if key in current.options or (key, value) not in defaults.items()
    }
    return ComponentSpec(saved.name, options)


def _migrate_from_format_1(tree: PlanNode, run_dir: Path) -> None:
    if workload := tree.child("workload"):
        name = _get_name(workload, "name")
        _add_defaults(tree, "workload", _FORMAT_1_WORKLOAD_DEFAULTS.get(name, {}))
        if name == "lock" and _may_have_integer_tokens(run_dir):
            _add_defaults(tree, "workload", {"fencing": True})

    _declare_former_outcomes(tree)
    nemesis = tree.child("nemesis")
    faults = {_get_name(fault, "fault") for _, fault in nemesis.children()} if nemesis else set()
    if TORN_WRITE.name in faults:
        _add_defaults(tree, "driver_options", {"ordered_writes": True})
    # The check `coverage` did not exist, so its gaps kept no run from passing.
    if faults:
        _accept_gap(tree, GapCode.OPERATION_NOT_TESTED)
    if LOSE_UNSYNCED.name in faults:
        _accept_gap(tree, GapCode.DURABILITY_NOT_TESTED)


# The step that converts a plan from each format to the next. It also gets the plan's directory.
_STEPS: Mapping[int, Callable[[PlanNode, Path], None]] = {1: _migrate_from_format_1}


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


def add_former_outcomes(system_options: Mapping[str, Any]) -> Any:
    """Return a system's options as they would be read from a plan in format 1."""
    tree = build_tree(system_options)
    _declare_former_outcomes(tree)
    return tree.to_builtins()


def _declare_former_outcomes(node: PlanNode) -> None:
    """Declare in each client below `node` what format 1 assumed about its responses."""
    for key, child in node.children():
        if key != "client" or not isinstance(child.value, dict):
            _declare_former_outcomes(child)
            continue
        declarations: dict[str, Any] = {}
        if child.child("redis"):
            scripts = [{"contains": "user_script"}, {"contains": "user_function"}]
            declarations = {"fail_if": {"path": "code"}, "unknown_if": scripts}
        elif child.child("http"):
            declarations = {
                "fail_if": {"status": "4xx"},
                "unknown_if": {"status": 408},
                "ok_on": [202, 207, 303],
            }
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


def _get_name(component: PlanNode, key: str) -> str:
    """Return the name of a workload or a fault, which is under `key` unless it stands alone."""
    return str((component.child(key) or component).value)


def _add_defaults(tree: PlanNode, section: str, defaults: Mapping[str, Any]) -> None:
    """Add the keys that a top-level mapping lacks. An invalid one is left for the parser."""
    node = tree.value.setdefault(section, PlanNode({}, tree.location))
    if section == "workload" and isinstance(node.value, str) and defaults:
        node.value = {"name": PlanNode(node.value, node.location)}
    if isinstance(node.value, dict):
        for key, value in defaults.items():
            node.value.setdefault(key, PlanNode(value, node.location))


def _accept_gap(tree: PlanNode, code: GapCode) -> None:
    gaps = tree.value.setdefault("accept_gaps", PlanNode([], tree.location))
    if isinstance(gaps.value, list) and code not in gaps.to_builtins():
        gaps.value.append(PlanNode(code.value, gaps.location))
